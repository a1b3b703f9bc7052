//! The metrics of a node in the text format of Prometheus. Units are seconds and bytes. An unknown figure has no sample.

use std::fmt::{Display, Write};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use raftkv_api::access::AccessMode;
use raftkv_api::{CapacityLimit, Cause, ClientShare, CloseReason, ErrorCode, Status, StoredData};
use raftkv_base::{Members, Role};
use raftkv_metrics::slow::Recorder;
use raftkv_metrics::{BUCKET_BOUNDS_US, NetCounters, Stages};
use raftkv_workers::host::memory::resident;

use super::port::Site;

pub fn text(status: &Status, stored: Option<&StoredData>, site: &Site) -> String {
    let mut out = Exposition::default();
    out.consensus(status);
    out.clients(site);
    out.users(site);
    stored.into_iter().for_each(|stored| out.storage(stored));
    out.continuous_backup(site);
    site.stages.iter().for_each(|stages| out.stages(stages, &site.roster.get().known.members));
    site.stages.iter().for_each(|stages| out.slow(&stages.recorder));
    resident().into_iter().for_each(|bytes| out.process(bytes));
    out.0
}

/// The rank tells apart the clients whose names are withheld.
pub fn shares_text(shares: &[ClientShare]) -> String {
    let labelled = (1u64..).zip(shares).map(|(rank, share)| {
        let user = label("user", share.user.as_deref().unwrap_or_default());
        let address = label("address", share.address.as_deref().unwrap_or_default());
        ([label("rank", rank), user, address].join(","), share)
    });
    let mut out = Exposition::default();
    out.head("client_share_ratio", "gauge", "The largest shares of clients in this node's recent work.");
    labelled.clone().for_each(|(labels, share)| out.sample("client_share_ratio", &labels, share.ratio()));
    let costs = labelled.map(|(labels, share)| (labels, share.cost_bytes_per_second));
    out.family("client_cost_bytes_per_second", "The recent cost of the clients with the largest shares.", costs);
    out.0
}

#[derive(Default)]
struct Exposition(String);

fn label(name: &str, value: impl Display) -> String {
    format!("{name}=\"{}\"", value.to_string().replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
}

fn reason_label(reason: CloseReason) -> String {
    match reason {
        // Released dashboards and alerts use this label.
        CloseReason::BufferBudgetFull => "jam".to_string(),
        _ => snake_case(&format!("{reason:?}")),
    }
}

fn snake_case(name: &str) -> String {
    let words =
        name.chars().flat_map(|letter| letter.is_uppercase().then_some('_').into_iter().chain(letter.to_lowercase()));
    words.skip(1).collect()
}

impl Exposition {
    fn head(&mut self, name: &str, kind: &str, help: &str) {
        writeln!(self.0, "# HELP raftkv_{name} {help}\n# TYPE raftkv_{name} {kind}").expect("a string grows");
    }

    fn sample(&mut self, name: &str, labels: &str, value: impl Display) {
        let (open, close) = if labels.is_empty() { ("", "") } else { ("{", "}") };
        writeln!(self.0, "raftkv_{name}{open}{labels}{close} {value}").expect("a string grows");
    }

    /// The usual name, which `etcdctl check datascale` looks for.
    fn process(&mut self, resident_bytes: u64) {
        const NAME: &str = "process_resident_memory_bytes";
        writeln!(self.0, "# HELP {NAME} Resident memory.\n# TYPE {NAME} gauge\n{NAME} {resident_bytes}")
            .expect("a string grows");
    }

    /// A name that ends in `_total` makes a counter, any other a gauge.
    fn family(&mut self, name: &str, help: &str, samples: impl IntoIterator<Item = (String, u64)>) {
        self.head(name, if name.ends_with("_total") { "counter" } else { "gauge" }, help);
        samples.into_iter().for_each(|(labels, value)| self.sample(name, &labels, value));
    }

    fn one(&mut self, name: &str, help: &str, value: impl Into<Option<u64>>) {
        self.family(name, help, value.into().map(|value| (String::new(), value)));
    }

    fn consensus(&mut self, status: &Status) {
        let (name, id) = status.cluster_name_and_id();
        let about = [
            label("id", status.id),
            label("cluster_name", name),
            label("cluster_id", id.unwrap_or(Status::UNFORMED)),
            label("version", &status.version),
        ];
        self.family("node_info", "The node, its cluster and its version.", [(about.join(","), 1)]);
        let roles = [Role::Leader, Role::Follower, Role::PreCandidate, Role::Candidate, Role::Uncounted];
        self.family(
            "role",
            "1 for the role of this node.",
            roles.map(|role| (label("role", role.as_str()), (role == status.role).into())),
        );
        self.one("has_leader", "1 if this node knows a leader.", u64::from(status.leader.is_some()));
        self.one("term", "The term. Each election raises it.", status.term.0);
        self.one("uptime_seconds", "Time since the start of this node.", status.uptime.as_secs());
        self.one("problems", "Problems that raftkv status shows for this node.", status.problems.len() as u64);
        self.one("revision", "The revision of this node's data.", status.revision.0);
        self.one("keys", "Stored keys.", status.keys);
        self.one("commit_index", "The last committed log entry.", status.commit.0);
        self.one(
            "apply_lag_entries",
            "Committed entries that are not applied.",
            status.commit.0.saturating_sub(status.applied.0),
        );
        let peers = || status.peers.iter().map(|peer| (label("peer", peer.id), peer));
        self.family(
            "peer_up",
            "1 if this node has a link to the peer.",
            peers().map(|(id, peer)| (id, peer.down_because.is_empty().into())),
        );
        let lags = peers().filter_map(|(id, peer)| Some((id, status.commit.0.saturating_sub(peer.matched?.0))));
        self.family("peer_lag_entries", "On the leader: committed entries that the peer lacks.", lags);
        self.one("scrub_passes_total", "Complete checks of the disk.", status.scrub.passes);
        self.one("damage_found_total", "Damaged places on the disk.", status.scrub.damaged);
    }

    fn users(&mut self, site: &Site) {
        let (mode, counters) = (site.shared.served.access_mode(), &site.shared.access_counters);
        let modes = AccessMode::ALL.map(|other| (label("mode", other.as_str()), (other == mode).into()));
        self.family("authentication", "1 for the mode of authentication.", modes);
        self.one("logins_total", "Successful logins at this node.", counters.logins.load(Relaxed));
        self.one(
            "trial_refusals_total",
            "Requests that a trial of authentication has let pass without their right.",
            counters.trial_refusals.load(Relaxed),
        );
        let dropped = site.audit.as_ref().map(|sink| sink.dropped());
        self.one("audit_dropped_total", "Lines that the audit log lacks.", dropped);
    }

    fn clients(&mut self, site: &Site) {
        let events = |counter: fn(&NetCounters) -> &AtomicU64| site.total(|counters| counter(counters).load(Relaxed));
        let present =
            |gauge: fn(&NetCounters) -> &AtomicUsize| site.total(|counters| gauge(counters).load(Relaxed) as u64);
        let requests = [("read", events(|counters| &counters.reads)), ("write", events(|counters| &counters.writes))];
        self.family(
            "requests_total",
            "Requests of this node's clients.",
            requests.map(|(kind, count)| (label("kind", kind), count)),
        );
        let errors =
            ErrorCode::ALL.iter().map(|code| (label("code", code), site.total(|counters| counters.errors(*code))));
        self.family("request_errors_total", "Admitted requests that got an error.", errors);
        let waiting = present(|counters| &counters.waiting_requests);
        self.one("admission_waiting_requests", "Requests that wait for their turn.", waiting);
        let windows = [
            (label("kind", "read"), present(|counters| &counters.read_window_bytes)),
            (label("kind", "write"), present(|counters| &counters.write_window_bytes)),
        ];
        self.family("admission_window_bytes", "The cost that all event loops together admit at a time.", windows);
        self.one("watchers", "Watches that wait for a change.", present(|counters| &counters.watchers));
        self.one("connections", "Open connections of clients and peers.", present(|counters| &counters.open));
        self.one("connections_accepted_total", "Accepted connections.", events(|counters| &counters.accepted));
        let closed = CloseReason::ALL
            .iter()
            .map(|reason| (label("reason", reason_label(*reason)), site.total(|counters| counters.closed(*reason))));
        self.family("connections_closed_total", "Closed connections.", closed);
        let refusals = CapacityLimit::ALL
            .map(|limit| (label("limit", snake_case(&format!("{limit:?}"))), site.shared.refusals.total(limit)));
        self.family("limit_refusals_total", "Connections and requests that were refused at a limit.", refusals);
        self.one("buffered_bytes", "Memory of the connections' buffers.", present(|counters| &counters.buffered_bytes));
    }

    fn continuous_backup(&mut self, site: &Site) {
        self.head("backup_lag_seconds", "gauge", "Age of the latest moment that a continuous backup has stored.");
        if let Some(backup) = site.shared.status.continuous_backup(raftkv_clock::now()) {
            self.sample("backup_lag_seconds", "", format_args!("{:.3}", backup.lag.as_secs_f64()));
        }
    }

    fn storage(&mut self, stored: &StoredData) {
        let seconds = |ms: Option<u64>| ms.filter(|ms| *ms > 0).map(|ms| ms / 1000);
        self.one("data_bytes", "Memory of the keys and values.", stored.data_bytes);
        self.one(
            "data_limit_bytes",
            "Memory that the keys and values may take.",
            Some(stored.data_bytes_max).filter(|bytes| *bytes > 0),
        );
        let history = stored.history;
        self.one("history_bytes", "Memory of the past versions.", history.map(|size| size.stored_bytes));
        self.one(
            "history_limit_bytes",
            "Memory that the past versions may take.",
            history.map(|size| size.stored_bytes_max),
        );
        self.one(
            "history_plain_bytes",
            "Size of the past versions without compression.",
            history.map(|size| size.plain_bytes),
        );
        self.one("log_bytes", "Size of the log, with its prepared and spare segments.", stored.log_bytes);
        self.one("disk_free_bytes", "Free space on the disk of the data.", stored.disk_free);
        self.one("disk_size_bytes", "Size of that disk.", stored.disk_total);
        self.one(
            "snapshot_bytes",
            "Size of the newest snapshot, with its history files.",
            stored.snapshot.map(|snapshot| snapshot.bytes),
        );
        self.one(
            "snapshot_timestamp_seconds",
            "Date of the newest snapshot.",
            seconds(stored.snapshot.map(|snapshot| snapshot.taken_ms)),
        );
        self.one(
            "backup_timestamp_seconds",
            "Date of the last backup from this node.",
            seconds(stored.backup.map(|backup| backup.ended_ms)),
        );
        self.one(
            "certificate_expiry_timestamp_seconds",
            "Date at which this node's certificate expires.",
            seconds(stored.certificate_expires_ms),
        );
    }

    fn slow(&mut self, recorder: &Recorder) {
        let counts = Cause::ALL.map(|cause| (label("cause", cause.as_str()), recorder.counted(cause)));
        self.family("slow_requests_total", "Slow requests of this node's clients, by their main cause.", counts);
        self.head("slow_threshold_seconds", "gauge", "A request is slow from this duration on.");
        self.sample("slow_threshold_seconds", "", recorder.threshold().as_secs_f64());
    }

    fn stages(&mut self, stages: &Stages, members: &Members) {
        self.head("stage_duration_seconds", "histogram", "Time in each stage of a request.");
        for (stage, peer, buckets) in stages.buckets(members) {
            let mut labels = label("stage", stage.name().replace(' ', "_"));
            labels.extend(peer.map(|peer| format!(",{}", label("peer", peer))));
            let bounds = BUCKET_BOUNDS_US
                .iter()
                .map(|bound_us| label("le", *bound_us as f64 / 1e6))
                .chain([label("le", "+Inf")]);
            for (bound, count) in bounds.zip(&buckets.cumulative) {
                self.sample("stage_duration_seconds_bucket", &format!("{labels},{bound}"), count);
            }
            self.sample("stage_duration_seconds_sum", &labels, buckets.sum.as_secs_f64());
            self.sample("stage_duration_seconds_count", &labels, buckets.cumulative[BUCKET_BOUNDS_US.len()]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_user_stays_inside_its_label() {
        let mut share = ClientShare::default();
        share.user = Some("a\"\\\n".to_string());
        share.permille = 250;
        let text = shares_text(&[share]);
        assert!(text.contains(r#"raftkv_client_share_ratio{rank="1",user="a\"\\\n",address=""} 0.25"#), "{text}");
    }
}
