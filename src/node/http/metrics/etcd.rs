//! The metrics `etcd_*`, which etcd's alerts and dashboards read. A metric without a true value here is absent.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use raftkv_api::{ErrorCode, Status, StoredData};
use raftkv_base::{NodeId, Role};
use raftkv_etcd::ETCD_VERSION;
use raftkv_interthread::quota::QuotaUsage;
use raftkv_metrics::PeerCounters;

use super::calls::MethodTotals;
use super::exposition::{Exposition, label};
use crate::port::Site;

pub fn text(status: &Status, stored: Option<&StoredData>, site: &Site) -> String {
    let mut out = Exposition::new("etcd_");
    identity(&mut out, status, site);
    consensus(&mut out, status, site);
    storage(&mut out, status, stored, site);
    revisions(&mut out, status, site);
    operations(&mut out, site);
    watches(&mut out, site);
    clients(&mut out, site);
    peers(&mut out, site);
    out.into_text()
}

/// etcd shows the ids of members in hexadecimal.
fn member_label(name: &str, id: NodeId) -> String {
    label(name, format_args!("{:x}", id.get()))
}

fn identity(out: &mut Exposition, status: &Status, site: &Site) {
    let (minor_version, _) = ETCD_VERSION.rsplit_once('.').expect("a version has three parts");
    out.family("server_version", "The reported version of etcd.", [(label("server_version", ETCD_VERSION), 1)]);
    out.family("cluster_version", "The reported minor version.", [(label("cluster_version", minor_version), 1)]);
    out.family("server_id", "The id of this member.", [(member_label("server_id", status.id), 1)]);
    let members = &site.roster.get().known.members;
    let is_learner = members.get(status.id).is_some() && members.is_listed_as_learner(status.id);
    out.one("server_is_learner", "1 if this member is a learner.", u64::from(is_learner));
}

fn consensus(out: &mut Exposition, status: &Status, site: &Site) {
    out.one("server_has_leader", "1 if this node knows a leader.", u64::from(status.leader.is_some()));
    out.one("server_is_leader", "1 if this node leads.", u64::from(status.role == Role::Leader));
    let changes = site.shared.status.leader_changes();
    out.one("server_leader_changes_seen_total", "Terms in which this node has known a leader.", changes);
    out.untyped("server_proposals_committed_total", "The last committed log entry.", status.commit.0);
    out.untyped("server_proposals_applied_total", "The last applied log entry.", status.applied.0);
    let pending = status.last.0.saturating_sub(status.commit.0);
    out.one("server_proposals_pending", "Entries in this node's log that are not committed.", pending);
    // A refused write was never proposed. A call of gRPC also repeats it many times, which would inflate the count.
    let failed = site.total(|counters| counters.errors(ErrorCode::OutcomeUnknown));
    out.one("server_proposals_failed_total", "Writes of this node's clients with an unknown outcome.", failed);
}

fn storage(out: &mut Exposition, status: &Status, stored: Option<&StoredData>, site: &Site) {
    let of_data = stored.map(|stored| QuotaUsage { used_bytes: stored.data_bytes, limit_bytes: stored.data_bytes_max });
    let usage = site.shared.status.quota.usage().or(of_data);
    let size = usage.map(|usage| usage.used_bytes);
    let quota = usage.map(|usage| usage.limit_bytes).filter(|bytes| *bytes > 0);
    out.one("mvcc_db_total_size_in_bytes", "The size that counts against the quota.", size);
    out.one("mvcc_db_total_size_in_use_in_bytes", "The same size, because freed space never counts.", size);
    out.one("server_quota_backend_bytes", "The size at which the cluster refuses puts.", quota);
    out.untyped("debugging_mvcc_keys_total", "Stored keys.", status.keys);
    let changes = site.shared.served.store().change_counts();
    out.one("mvcc_put_total", "Values that this node has stored.", changes.puts);
    out.one("mvcc_delete_total", "Keys that this node has deleted.", changes.deletes);
    let fsyncs = site.stages.iter().map(|stages| (String::new(), stages.fsyncs.buckets()));
    out.histograms("disk_wal_fsync_duration_seconds", "Time of each fsync of the log.", fsyncs);
}

fn revisions(out: &mut Exposition, status: &Status, site: &Site) {
    out.one("debugging_mvcc_current_revision", "The revision of this node's data.", status.revision.0);
    let compacted = site.shared.served.store().view().compacted();
    out.head("debugging_mvcc_compact_revision", "gauge", "The revision of the last compaction, or -1.");
    out.sample("debugging_mvcc_compact_revision", "", compacted.map_or(-1, |revision| revision.0.cast_signed()));
}

/// The store does not count reads and transactions, so these figures come from the calls.
fn operations(out: &mut Exposition, site: &Site) {
    let calls = |name| MethodTotals::named(name, site);
    let ranges = calls("KV/Range").succeeded() + calls("KV/RangeStream").succeeded();
    out.one("mvcc_range_total", "Ranges that this node has answered.", ranges);
    out.one("mvcc_txn_total", "Transactions that this node has answered.", calls("KV/Txn").succeeded());
    let durations = |name| calls(name).durations.map(|buckets| (String::new(), buckets));
    out.histograms("mvcc_hash_duration_seconds", "Time of each call of Hash.", durations("Maintenance/Hash"));
    out.histograms("mvcc_hash_rev_duration_seconds", "Time of each call of HashKV.", durations("Maintenance/HashKV"));
}

fn watches(out: &mut Exposition, site: &Site) {
    let streams = MethodTotals::named("Watch/Watch", site).open();
    out.untyped("debugging_mvcc_watch_stream_total", "Open streams of the service Watch.", streams);
    let counters = &site.shared.watch_counters;
    out.untyped("debugging_mvcc_watcher_total", "Watches in these streams.", counters.watches.load(Relaxed));
    let slow = counters.slow_watches.load(Relaxed);
    out.untyped("debugging_mvcc_slow_watcher_total", "Watches with events that wait to be sent.", slow);
    out.one("debugging_mvcc_events_total", "Events that these watches have got.", counters.sent_events.load(Relaxed));
}

fn clients(out: &mut Exposition, site: &Site) {
    let received = site.total(|counters| counters.calls.received_bytes.load(Relaxed));
    out.one("network_client_grpc_received_bytes_total", "Size of the messages from clients of gRPC.", received);
    let sent = site.total(|counters| counters.calls.sent_bytes.load(Relaxed));
    out.one("network_client_grpc_sent_bytes_total", "Size of the messages to clients of gRPC.", sent);
    let checks = &site.shared.health_counters;
    out.untyped("server_health_success", "Requests for /health that found no fault.", checks.passed.load(Relaxed));
    out.untyped("server_health_failures", "Requests for /health that found a fault.", checks.failed.load(Relaxed));
}

fn peers(out: &mut Exposition, site: &Site) {
    let roster = site.roster.get();
    let by_peer = |name: &'static str, counter: fn(&PeerCounters) -> &AtomicU64| {
        roster.peer_counters.iter().map(move |(id, peer)| (member_label(name, *id), counter(peer).load(Relaxed)))
    };
    out.family("network_peer_sent_bytes_total", "Traffic to the peer.", by_peer("To", |peer| &peer.sent_bytes));
    let received = by_peer("From", |peer| &peer.received_bytes);
    out.family("network_peer_received_bytes_total", "Traffic from the peer.", received);
    let failures = by_peer("To", |peer| &peer.failures);
    out.family("network_peer_sent_failures_total", "Lost links, and failed attempts to connect.", failures);
    let times = roster.peer_counters.iter().map(|(id, peer)| (member_label("To", *id), peer.round_trips.buckets()));
    out.histograms("network_peer_round_trip_time_seconds", "Round trips to the peer, without its disk.", times);
}
