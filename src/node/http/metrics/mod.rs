//! The metrics of a node in the text format of Prometheus. Units are seconds and bytes. An unknown figure has no sample.
//!
//! | file | content |
//! |---|---|
//! | this one | the metrics `raftkv_*` |
//! | `quotas` | the metrics about the prefixes' quotas |
//! | `etcd`, `calls` | the metrics under etcd's names: `etcd_*`; `grpc_server_*` |
//! | `process` | the standard metrics `process_*` |
//! | `exposition` | the text format |

mod calls;
mod etcd;
mod exposition;
mod process;
mod quotas;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::SystemTime;

pub use calls::CallMeter;
use exposition::{Exposition, label};
use raftkv_api::access::AccessMode;
use raftkv_api::health::ProblemReport;
use raftkv_api::release::Compatibility;
use raftkv_api::{CapacityLimit, Cause, ClientShare, CloseReason, ErrorCode, Status, StoredData};
use raftkv_base::{Members, Role};
use raftkv_health::reports_of;
use raftkv_metrics::slow::Recorder;
use raftkv_metrics::{NetCounters, Stages};

use super::port::Site;

pub fn text(status: &Status, stored: Option<&StoredData>, site: &Site) -> String {
    let mut out = Exposition::new("raftkv_");
    consensus(&mut out, status);
    problems(&mut out, &reports_of(status, stored));
    let rejoins = site.shared.cluster_events.rejoins_total();
    out.one(
        "member_rejoins_total",
        "The members that have rejoined with a new data directory since this node's start.",
        rejoins,
    );
    clients(&mut out, site);
    users(&mut out, site);
    if let Some(stored) = stored {
        storage(&mut out, stored);
        history(&mut out, stored);
        compatibility(&mut out, stored.compatibility.as_ref());
        quotas::write(&mut out, stored.quotas.as_ref(), &site.rules);
    }
    continuous_backup(&mut out, site);
    if let Some(stages) = &site.stages {
        stage_durations(&mut out, stages, &site.roster.get().known.members);
        slow(&mut out, &stages.recorder);
    }
    [out.into_text(), process::text(), etcd::text(status, stored, site), calls::text(site)].concat()
}

fn problems(out: &mut Exposition, reports: &[ProblemReport]) {
    let faults = reports.iter().filter(|report| !report.is_notice()).count();
    out.one("problems", "The number of problems that raftkv status shows for this node.", faults as u64);
    let mut counts = BTreeMap::new();
    for report in reports {
        let labels = [label("code", &report.code), label("severity", report.severity.as_str())].join(",");
        *counts.entry(labels).or_default() += 1;
    }
    out.family(
        "problems_by_code",
        "The present problems and notices of this node. A code that does not occur has no series.",
        counts,
    );
}

fn compatibility(out: &mut Exposition, compatibility: Option<&Compatibility>) {
    let oldest = compatibility.map(|known| (label("release", known.oldest_reader), 1));
    out.family("oldest_compatible_release", "1 for the oldest release that can read this node's data.", oldest);
    let holds = compatibility.into_iter().flat_map(Compatibility::holders_by_release);
    let holds = holds.map(|(release, holders)| (label("release", release), holders.len() as u64));
    out.family(
        "upgrade_holds",
        "The number of members that hold the upgrade at this release. Without a hold, there is no series.",
        holds,
    );
}

/// The rank tells apart the clients whose names are withheld.
pub fn shares_text(shares: &[ClientShare]) -> String {
    let labelled = (1u64..).zip(shares).map(|(rank, share)| {
        let user = label("user", share.user.as_deref().unwrap_or_default());
        let address = label("address", share.address.as_deref().unwrap_or_default());
        ([label("rank", rank), user, address].join(","), share)
    });
    let mut out = Exposition::new("raftkv_");
    out.head(
        "client_share_ratio",
        "gauge",
        "The fraction of this node's recent load that each of its five largest clients causes. Only root sees the \
         names and addresses of other users.",
    );
    labelled.clone().for_each(|(labels, share)| out.sample("client_share_ratio", &labels, share.ratio()));
    let costs = labelled.map(|(labels, share)| (labels, share.cost_bytes_per_second));
    out.family("client_cost_bytes_per_second", "The recent load that each of the five largest clients causes.", costs);
    out.into_text()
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

fn consensus(out: &mut Exposition, status: &Status) {
    let (name, id) = status.cluster_name_and_id();
    let about = [
        label("id", status.id),
        label("cluster_name", name),
        label("cluster_id", id.unwrap_or(Status::UNFORMED)),
        label("version", &status.version),
    ];
    out.family("node_info", "Always 1. The labels identify the node.", [(about.join(","), 1)]);
    let roles = [Role::Leader, Role::Follower, Role::PreCandidate, Role::Candidate, Role::Uncounted];
    out.family(
        "role",
        "1 for the role of this node.",
        roles.map(|role| (label("role", role.as_str()), (role == status.role).into())),
    );
    out.one("has_leader", "1 if this node knows a leader.", u64::from(status.leader.is_some()));
    out.one("term", "The term. Each election raises it.", status.term.0);
    out.one("uptime_seconds", "Time since the start of this node.", status.uptime.as_secs());
    out.one("revision", "The revision of this node's data.", status.revision.0);
    out.one("keys", "Stored keys.", status.keys);
    out.one("commit_index", "The last committed log entry.", status.commit.0);
    out.one(
        "apply_lag_entries",
        "The committed entries that this node has not applied yet.",
        status.commit.0.saturating_sub(status.applied.0),
    );
    let peers = || status.peers.iter().map(|peer| (label("peer", peer.id), peer));
    out.family(
        "peer_up",
        "1 if this node has a connection to the peer.",
        peers().map(|(id, peer)| (id, peer.down_because.is_empty().into())),
    );
    // A leader knows nothing about the log of a peer that has been down since the election.
    let known =
        peers().filter(|(_, peer)| peer.down_because.is_empty() || peer.matched.is_some_and(|index| index.0 > 0));
    let lags = known.filter_map(|(id, peer)| Some((id, status.commit.0.saturating_sub(peer.matched?.0))));
    out.family(
        "peer_lag_entries",
        "The committed entries that the peer lacks. Only the leader reports them, if it knows them.",
        lags,
    );
    out.one("scrub_passes_total", "The completed checks of this node's files.", status.scrub.passes);
    out.one("damage_found_total", "The damaged places that this node has found on its disk.", status.scrub.damaged);
}

fn users(out: &mut Exposition, site: &Site) {
    let (mode, counters) = (site.shared.served.access_mode(), &site.shared.access_counters);
    let modes = AccessMode::ALL.map(|other| (label("mode", other.as_str()), (other == mode).into()));
    out.family("authentication", "1 for the current mode of authentication: off, trial or on.", modes);
    out.one("logins_total", "Successful logins at this node.", counters.logins.load(Relaxed));
    out.one(
        "trial_refusals_total",
        "The requests that a trial of authentication has let pass, and that full authentication would refuse.",
        counters.trial_refusals.load(Relaxed),
    );
    let dropped = site.audit.as_ref().map(|sink| sink.dropped());
    out.one("audit_dropped_total", "The lines that the audit log has lost.", dropped);
}

fn clients(out: &mut Exposition, site: &Site) {
    let events = |counter: fn(&NetCounters) -> &AtomicU64| site.total(|counters| counter(counters).load(Relaxed));
    let present = |gauge: fn(&NetCounters) -> &AtomicUsize| site.total(|counters| gauge(counters).load(Relaxed) as u64);
    let requests = [("read", events(|counters| &counters.reads)), ("write", events(|counters| &counters.writes))];
    out.family(
        "requests_total",
        "The reads and writes of this node's clients, including probes. A transaction or a batch of writes counts as \
         one write.",
        requests.map(|(kind, count)| (label("kind", kind), count)),
    );
    let errors = ErrorCode::ALL.iter().map(|code| (label("code", code), site.total(|counters| counters.errors(*code))));
    out.family(
        "request_errors_total",
        "The requests that got an error, except malformed requests. Refusals at the limit on unanswered requests \
         count in raftkv_limit_refusals_total instead.",
        errors,
    );
    let waiting = present(|counters| &counters.waiting_requests);
    out.one(
        "admission_waiting_requests",
        "The requests that wait for admission. Requests that the node has not read from their sockets don't count.",
        waiting,
    );
    let windows = [
        (label("kind", "read"), present(|counters| &counters.read_window_bytes)),
        (label("kind", "write"), present(|counters| &counters.write_window_bytes)),
    ];
    out.family(
        "admission_window_bytes",
        "How many bytes of reads or of writes the node works on at once, in all its threads together.",
        windows,
    );
    out.one(
        "watchers",
        "The watches that wait for a change. All watches of one gRPC stream or of one watch set count as one.",
        present(|counters| &counters.watchers),
    );
    out.one("connections", "Open connections of clients and peers.", present(|counters| &counters.open));
    out.one(
        "connections_accepted_total",
        "The accepted connections, on the node's port and on the HTTP port.",
        events(|counters| &counters.accepted),
    );
    let closed = CloseReason::ALL
        .iter()
        .map(|reason| (label("reason", reason_label(*reason)), site.total(|counters| counters.closed(*reason))));
    out.family(
        "connections_closed_total",
        "The closed connections. The reason unauthenticated means a client without a valid certificate. The reason \
         hello_refused means a node that was rejected as a peer.",
        closed,
    );
    let refusals = CapacityLimit::ALL
        .map(|limit| (label("limit", snake_case(&format!("{limit:?}"))), site.shared.refusals.total(limit)));
    out.family(
        "limit_refusals_total",
        "The connections and requests that a limit has refused or delayed. The limits are connections, \
         http_connections, http_watches, address, open_files, buffers, requests, watches, queues, logins and \
         user_rate.",
        refusals,
    );
    out.one("buffered_bytes", "Memory of the connections' buffers.", present(|counters| &counters.buffered_bytes));
    let help = "The time for which connections have waited for the memory of their port, sampled every 100 ms.";
    out.head("memory_wait_seconds_total", "counter", help);
    out.sample("memory_wait_seconds_total", "", site.shared.refusals.memory_wait().as_secs_f64());
}

fn continuous_backup(out: &mut Exposition, site: &Site) {
    let backup = site.shared.status.continuous_backup(raftkv_clock::now());
    let stopped_at = backup.filter(|backup| backup.is_stopped).map(|backup| SystemTime::now() - backup.since_poll);
    let stopped_s = stopped_at.map(|date| raftkv_clock::unix_ms(date) / 1000);
    out.one(
        "backup_stop_timestamp_seconds",
        "The date at which a signal stopped the continuous backup. The node reports this date \
         until the backup reads from it again.",
        stopped_s,
    );
    out.head(
        "backup_lag_seconds",
        "gauge",
        "How far the continuous backup is behind. Use the minimum over all nodes, because only the node that the \
         backup reads from knows the present lag.",
    );
    if let Some(backup) = backup {
        out.sample("backup_lag_seconds", "", format_args!("{:.3}", backup.lag.as_secs_f64()));
    }
}

fn storage(out: &mut Exposition, stored: &StoredData) {
    let seconds = |ms: Option<u64>| ms.filter(|ms| *ms > 0).map(|ms| ms / 1000);
    out.one("data_bytes", "The memory of the current keys and values.", stored.data_bytes);
    out.one(
        "data_limit_bytes",
        "The data limit: the memory that the keys and values may take.",
        Some(stored.data_bytes_max).filter(|bytes| *bytes > 0),
    );
    out.one("memory_limit_bytes", "The memory that the process may use now.", stored.memory_bytes_max);
    out.one(
        "log_bytes",
        "The size of the log on disk, including the space that is prepared for new entries.",
        stored.log_bytes,
    );
    out.one("disk_free_bytes", "The free space on the disk with the data directory.", stored.disk_free);
    out.one("disk_size_bytes", "The size of the disk with the data directory.", stored.disk_total);
    out.one(
        "snapshot_bytes",
        "Size of the newest snapshot, with its history files.",
        stored.snapshot.map(|snapshot| snapshot.bytes),
    );
    out.one(
        "snapshot_timestamp_seconds",
        "Date of the newest snapshot.",
        seconds(stored.snapshot.map(|snapshot| snapshot.taken_ms)),
    );
    out.one(
        "backup_timestamp_seconds",
        "The date of the last backup that was read from this node.",
        seconds(stored.backup.map(|backup| backup.ended_ms)),
    );
    out.one(
        "certificate_expiry_timestamp_seconds",
        "The first date at which one of this node's certificates for clients and peers expires, or its authority.",
        seconds(stored.certificate_expires_ms),
    );
}

fn history(out: &mut Exposition, stored: &StoredData) {
    let (size, retention) = (stored.history, stored.history_retention);
    out.one("history_bytes", "The memory that the compressed history takes.", size.map(|size| size.stored_bytes));
    out.one(
        "history_limit_bytes",
        "The memory that the current data leave for the history. For the history limit, which is usually far lower, \
         use raftkv_history_plain_limit_bytes.",
        size.map(|size| size.stored_bytes_max),
    );
    out.one("history_plain_bytes", "The uncompressed size of the history.", size.map(|size| size.plain_bytes));
    out.one(
        "history_plain_limit_bytes",
        "The history limit, which bounds the uncompressed size. Only the leader's limit applies. A history at its \
         limit is normal.",
        retention.and_then(|retention| retention.plain_bytes_max),
    );
    out.one(
        "history_oldest_revision",
        "The oldest revision that a read or an undo can reach at this node.",
        retention.map(|retention| retention.oldest_revision.0),
    );
    out.one(
        "history_oldest_timestamp_seconds",
        "Date from which this node's history is complete.",
        retention.and_then(|retention| retention.oldest_date_ms).map(|date_ms| date_ms / 1000),
    );
}

fn slow(out: &mut Exposition, recorder: &Recorder) {
    let counts = Cause::ALL.map(|cause| (label("cause", cause.as_str()), recorder.counted(cause)));
    out.family(
        "slow_requests_total",
        "The slow requests of this node's clients, by their main cause. For requests that a full slow log skips, the \
         cause is an estimate.",
        counts,
    );
    out.head("slow_threshold_seconds", "gauge", "The duration from which a request counts as slow.");
    out.sample("slow_threshold_seconds", "", recorder.threshold().as_secs_f64());
}

fn stage_durations(out: &mut Exposition, stages: &Stages, members: &Members) {
    let series = stages.buckets(members).map(|(stage, peer, buckets)| {
        let mut labels = label("stage", stage.name().replace(' ', "_"));
        labels.extend(peer.map(|peer| format!(",{}", label("peer", peer))));
        (labels, buckets)
    });
    out.histograms("stage_duration_seconds", "The latency of each stage of a request.", series);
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
