//! The lines of `raftkv status` about stored data: the snapshot, the log, the data, the disk and the long operations of each
//! node, and the backups of the cluster.

use std::time::{Duration, SystemTime};

use raftkv_api::release::Compatibility;
use raftkv_api::{
    ContinuousBackup, ErrorCode, HistoryRetention, QuotaSummary, StoredData, StoredSnapshot, TakenBackup,
};
use raftkv_base::{NodeId, Role};
use raftkv_client::{Client, ClusterStatus, Error, Seen};
use raftkv_health::reports_of;
use raftkv_json::{backup_json, compatibility_json, continuous_backup_json, quota_summary_json, storage_json};
use serde_json::{Value, json};

use super::rejoins::Rejoins;
use super::{compatibility, history, leadership, notices};
use crate::output::print_error;
use crate::output::readable::Style;
use crate::output::table::aligned;

/// A healthy backup service lags less than this, even after the loss of its node.
const BACKUP_LAG_WARNING: Duration = Duration::from_secs(10);

/// The nodes of a cluster status, and their storage.
pub struct Stored<'a> {
    pub nodes: Vec<(&'a Seen, Option<StoredData>)>,
    /// The user lacks the role monitor. The nodes have then left some parts of their status empty, too.
    pub is_denied: bool,
}

/// A node that does not answer in time is shown without these figures.
pub fn ask<'a>(client: &Client, cluster_status: &'a ClusterStatus) -> Stored<'a> {
    let answers = ask_each(client, cluster_status);
    let is_denied =
        answers.iter().any(|answer| matches!(answer, Some(Err(error)) if error.is(ErrorCode::PermissionDenied)));
    let nodes =
        cluster_status.nodes.iter().zip(answers).map(|(seen, answer)| (seen, answer.and_then(Result::ok))).collect();
    Stored { nodes, is_denied }
}

/// Asks all nodes at the same time. The answers have the order of the nodes. `None`: the node has sent no status.
pub fn ask_each(client: &Client, cluster_status: &ClusterStatus) -> Vec<Option<Result<StoredData, Error>>> {
    std::thread::scope(|scope| {
        let nodes = cluster_status.nodes.iter();
        let threads = Vec::from_iter(
            nodes.map(|seen| seen.status.is_ok().then(|| scope.spawn(|| client.storage(&seen.address)))),
        );
        threads.into_iter().map(|thread| Some(thread?.join().expect("asking for the storage does not panic"))).collect()
    })
}

/// Replaces the empty parts of a status, which a reader would take for facts.
pub fn mark_withheld(status: &mut Value) {
    for field in ["keys", "digest", "problems", "problem_details", "notices", "scrub"] {
        if let Some(value) = status.get_mut(field) {
            *value = Value::Null;
        }
    }
}

impl Stored<'_> {
    pub fn tell_denial(&self) {
        if self.is_denied {
            print_error("the problems and the storage of the nodes are not shown, because they need the role monitor");
        }
    }

    pub fn known(&self) -> impl Iterator<Item = (&Seen, &StoredData)> {
        self.nodes.iter().filter_map(|(seen, storage)| Some((*seen, storage.as_ref()?)))
    }

    /// The last backup of the cluster, and the node that gave it.
    fn last_backup(&self) -> Option<(Option<NodeId>, TakenBackup)> {
        let backups = self.known().filter_map(|(seen, storage)| Some((seen.id, storage.backup?)));
        backups.max_by_key(|(_, backup)| backup.ended_ms)
    }

    /// The continuous backup, and the node that it has polled last.
    fn continuous_backup(&self) -> Option<(Option<NodeId>, ContinuousBackup)> {
        let known = self.known().filter_map(|(seen, storage)| Some((seen.id, storage.continuous_backup?)));
        known.min_by_key(|(_, backup)| backup.since_poll)
    }

    /// The answers, ordered by how well their nodes know the cluster. The leader's answer comes last.
    fn by_authority(&self) -> impl DoubleEndedIterator<Item = &StoredData> {
        let mut known = Vec::from_iter(self.known());
        known.sort_by_key(|(seen, _)| {
            seen.status.as_ref().ok().map(|status| (status.term, status.role == Role::Leader, status.applied))
        });
        known.into_iter().map(|(_, storage)| storage)
    }

    /// Only the leader's limits apply. `None`: its version does not report them.
    fn history_retention(&self) -> Option<HistoryRetention> {
        self.by_authority().next_back()?.history_retention
    }

    pub fn quotas(&self) -> Option<&QuotaSummary> {
        self.by_authority().rev().find_map(|storage| storage.quotas.as_ref())
    }

    fn compatibility(&self) -> Option<Compatibility> {
        compatibility::of_cluster(self.by_authority().filter_map(|storage| storage.compatibility.as_ref()))
    }

    /// The lines after the table of nodes. Empty if no node knows its storage. They name no key, so a support archive may hold them.
    pub fn lines(&self, now: SystemTime, style: Style) -> String {
        let retention = self.history_retention();
        let header = ["ID", "SNAPSHOT", "LOG", "DATA", "DATA MAX", "DISK FREE", "HISTORY", "MEMORY MAX"];
        let mut rows = vec![header.map(String::from)];
        rows.extend(self.known().map(|(seen, storage)| row(seen, storage, retention.as_ref(), now, style)));
        if rows.len() == 1 {
            return String::new();
        }
        let mut lines = format!("\n{}\n", aligned(&rows));
        if let Some(retention) = &retention {
            lines += &history::lines(retention, now, style);
            let size = self.by_authority().next_back().and_then(|leader| leader.history);
            lines += size.and_then(|size| history::line_about_excess(size, retention)).unwrap_or_default();
        }
        lines.extend(
            self.compatibility().map(|known| format!("data readable by: raftkv {} and later\n", known.oldest_reader)),
        );
        lines += &format!("continuous backup: {}\n", self.continuous_backup_text(style));
        lines += &format!("last backup: {}\n", self.last_backup_text(now, style));
        lines.extend(self.known().filter_map(|(seen, storage)| {
            let date = style.date(storage.certificate_expires_ms?);
            Some(format!("certificate of node {}: expires {date}\n", seen.id?))
        }));
        lines.extend(self.known().filter_map(progress));
        lines.extend(
            self.known()
                .filter_map(|(seen, storage)| Some(leadership::lines(seen.id?, storage.leadership.as_ref()?, style))),
        );
        lines + &self.rejoins().lines(style) + &notices::lines(self.known().map(|(_, storage)| storage))
    }

    fn last_backup_text(&self, now: SystemTime, style: Style) -> String {
        match self.last_backup() {
            Some((node, TakenBackup { revision, ended_ms, .. })) => {
                let node = node.map_or_else(String::new, |node| format!(", from node {node}"));
                format!("{}, revision {revision}{node}", style.ago(ended_ms, now))
            }
            None if self.continuous_backup().is_some_and(|(_, backup)| backup.is_running()) => {
                "the continuous one".to_string()
            }
            None if self.known().count() == self.nodes.len() => "none".to_string(),
            None if style == Style::Terminal => {
                "none that these nodes know of; raftkv verify checks the backups that you have".to_string()
            }
            None => "none that these nodes know of".to_string(),
        }
    }

    fn continuous_backup_text(&self, style: Style) -> String {
        let Some((_, backup)) = self.continuous_backup() else { return "none that these nodes know of".to_string() };
        let lag = style.duration(backup.lag);
        if !backup.is_running() {
            // Scripts search for both "not running" and "stopped on purpose".
            let cause = if backup.is_stopped { "; stopped on purpose, or by a reboot" } else { "" };
            format!("not running, last seen {} ago, lag {lag}{cause}", style.duration(backup.since_poll))
        } else if backup.lag >= BACKUP_LAG_WARNING {
            format!("running, lag {lag}; it is behind or has lost its files, so read its log")
        } else {
            format!("running, lag {lag}")
        }
    }

    fn rejoins(&self) -> Rejoins {
        Rejoins::reported_by(self.known().map(|(_, storage)| storage))
    }

    /// Adds the same facts to the JSON of the cluster status.
    pub fn add_to(&self, cluster_status: &mut Value) {
        let nodes = cluster_status["nodes"].as_array_mut().into_iter().flatten();
        for (node, (seen, storage)) in nodes.zip(&self.nodes) {
            if let Ok(status) = &seen.status {
                raftkv_json::add_health(node, &reports_of(status, storage.as_ref()));
            }
            if self.is_denied {
                mark_withheld(node);
            }
            node["storage"] = storage.as_ref().map_or(Value::Null, storage_json);
            let placement = storage.as_ref().and_then(|storage| storage.leadership.as_ref());
            node["leadership"] = placement.map_or(Value::Null, leadership::to_json);
        }
        let last = self.last_backup().map(|(node, backup)| {
            let mut last = backup_json(&backup);
            last["node"] = json!(node.map(NodeId::get));
            last
        });
        cluster_status["last_backup"] = json!(last);
        cluster_status["quotas"] = json!(self.quotas().map(quota_summary_json));
        cluster_status["compatibility"] = json!(self.compatibility().as_ref().map(compatibility_json));
        cluster_status["rejoins"] = self.rejoins().to_json();
        let continuous = self.continuous_backup().map(|(node, backup)| {
            let mut continuous = continuous_backup_json(&backup);
            continuous["node"] = json!(node.map(NodeId::get));
            continuous
        });
        cluster_status["continuous_backup"] = json!(continuous);
    }
}

/// The line about a node's long operations. `None`: none of them runs.
fn progress((seen, storage): (&Seen, &StoredData)) -> Option<String> {
    let shown = |(name, percent): (&str, Option<u32>)| Some(format!("{name} {} %", percent?));
    let running: Vec<String> = storage.progress.by_name().into_iter().filter_map(shown).collect();
    let node = seen.id.filter(|_| !running.is_empty())?;
    Some(format!("in progress on node {node}: {}\n", running.join(", ")))
}

fn row(
    seen: &Seen,
    storage: &StoredData,
    retention: Option<&HistoryRetention>,
    now: SystemTime,
    style: Style,
) -> [String; 8] {
    let size = |bytes| style.large_size(bytes);
    let unknown = || "-".to_string();
    [
        seen.id.map_or_else(unknown, |id| id.to_string()),
        match storage.snapshot {
            None => "none".to_string(),
            Some(StoredSnapshot { taken_ms: 0, index, .. }) => format!("up to entry {index}"),
            Some(StoredSnapshot { taken_ms, .. }) => style.ago(taken_ms, now),
        },
        if storage.log_bytes == 0 { unknown() } else { size(storage.log_bytes) },
        size(storage.data_bytes),
        if storage.data_bytes_max == 0 { unknown() } else { size(storage.data_bytes_max) },
        storage.disk_free.map_or_else(unknown, size),
        storage.history.map_or_else(unknown, |history| history::cell(history, retention, style)),
        storage.memory_bytes_max.map_or_else(unknown, size),
    ]
}

#[cfg(test)]
mod tests {
    use raftkv_base::{LogIndex, Revision, Role};

    use super::*;
    use crate::cluster::status::tests::{node, silent};

    const MIB: u64 = 1024 * 1024;
    const GIB: u64 = 1024 * MIB;

    fn at_ms(ms: u64) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(ms)
    }

    fn storage(backup_ms: Option<u64>) -> StoredData {
        let (index, revision) = (LogIndex(12), Revision(9));
        {
            let mut stored = StoredData::default();
            stored.certificate_expires_ms = None;
            stored.snapshot = Some({
                let mut snapshot = StoredSnapshot::default();
                snapshot.index = index;
                snapshot.revision = revision;
                snapshot.keys = 3;
                snapshot.bytes = 16384;
                snapshot.taken_ms = 1_000_000;
                snapshot
            });
            stored.backup = backup_ms.map(|ended_ms| TakenBackup::new(index, Revision(ended_ms / 1000), ended_ms));
            stored.log_bytes = 96 * MIB;
            stored.disk_free = Some(120 * GIB + 5);
            stored.disk_total = Some(500 * GIB);
            stored.data_bytes = MIB / 2;
            stored.data_bytes_max = 3 * GIB;
            stored.memory_bytes_max = Some(5 * GIB);
            stored.history = Some(raftkv_api::HistorySize::new(64 * MIB, 6 * MIB, GIB));
            stored
        }
    }

    #[test]
    fn a_node_with_long_operations_has_a_line_about_them() {
        let seen = [node(1, Role::Leader, 4), node(2, Role::Follower, 4)];
        let mut busy = storage(None);
        busy.progress.snapshot = Some(0);
        busy.progress.defragmentation = Some(75);
        let nodes = vec![(&seen[0], Some(storage(None))), (&seen[1], Some(busy))];
        let stored = Stored { nodes, is_denied: false };
        let lines = stored.lines(at_ms(0), Style::Pipe);
        assert!(lines.ends_with("none\nin progress on node 2: snapshot 0 %, defragmentation 75 %\n"), "{lines}");
        let mut cluster_status = json!({ "nodes": [{}, {}] });
        stored.add_to(&mut cluster_status);
        let progress = json!({ "snapshot": 0, "backup": null, "install": null, "defragmentation": 75 });
        assert_eq!(cluster_status["nodes"][1]["storage"]["progress"], progress);
    }

    #[test]
    fn each_node_that_knows_its_storage_has_a_row_and_the_cluster_has_one_last_backup() {
        let seen = [node(1, Role::Leader, 4), node(2, Role::Follower, 4), silent(3)];
        let new = {
            let mut stored = storage(Some(1_500_000));
            stored.data_bytes_max = 0;
            stored.memory_bytes_max = None;
            stored.disk_free = None;
            stored.history = None;
            stored.snapshot = None;
            stored
        };
        let nodes = vec![(&seen[0], Some(storage(Some(1_200_000)))), (&seen[1], Some(new)), (&seen[2], None)];
        let stored = Stored { nodes, is_denied: false };
        assert_eq!(
            stored.lines(at_ms(1_512_000), Style::Pipe),
            "
ID  SNAPSHOT   LOG     DATA     DATA MAX  DISK FREE  HISTORY      MEMORY MAX
1   8m32s ago  96 MiB  0.5 MiB  3072 MiB  120 GiB    64 MiB of ?  5120 MiB
2   none       96 MiB  0.5 MiB  -         -          -            -

continuous backup: none that these nodes know of
last backup: 12s ago, revision 1500, from node 2
"
        );
        let mut cluster_status = json!({ "leader": null, "nodes": [{ "id": 1 }, { "id": 2 }, { "id": 3 }] });
        stored.add_to(&mut cluster_status);
        assert_eq!(
            cluster_status["last_backup"],
            json!({ "node": 2, "index": 12, "revision": 1500, "ended_ms": 1_500_000 })
        );
        assert_eq!(cluster_status["nodes"][0]["storage"]["snapshot"]["taken_ms"], 1_000_000);
        assert_eq!(cluster_status["nodes"][1]["storage"]["data_bytes_max"], Value::Null);
        assert_eq!(cluster_status["nodes"][2], json!({ "id": 3, "storage": null, "leadership": null }));
    }

    #[test]
    fn without_a_backup_the_line_says_whether_all_nodes_were_asked() {
        let seen = [node(1, Role::Leader, 4), silent(2)];
        let last =
            |nodes| Stored { nodes, is_denied: false }.lines(at_ms(0), Style::Pipe).lines().last().map(str::to_string);
        assert_eq!(last(vec![(&seen[0], Some(storage(None)))]).as_deref(), Some("last backup: none"));
        let some = last(vec![(&seen[0], Some(storage(None))), (&seen[1], None)]);
        assert_eq!(some.as_deref(), Some("last backup: none that these nodes know of"));
    }

    #[test]
    fn the_latest_poll_tells_whether_the_continuous_backup_runs() {
        let seen = [node(1, Role::Leader, 4), node(2, Role::Follower, 4)];
        let polled = |seconds| {
            let mut stored = storage(None);
            stored.continuous_backup =
                Some(ContinuousBackup::new(Duration::from_secs(seconds), Duration::from_secs(seconds + 2)));
            Some(stored)
        };
        for (seconds, expected) in [
            (1, ": running, lag 3s\nlast backup: the continuous one\n"),
            (9, ": not running, last seen 9s ago, lag 11s\nlast backup: none\n"),
        ] {
            let stored = Stored { nodes: vec![(&seen[0], polled(50)), (&seen[1], polled(seconds))], is_denied: false };
            assert!(stored.lines(at_ms(0), Style::Pipe).contains(expected), "{}", stored.lines(at_ms(0), Style::Pipe));
        }
    }

    #[test]
    fn a_cluster_of_older_nodes_gets_no_lines() {
        let seen = [node(1, Role::Leader, 4)];
        let stored = Stored { nodes: vec![(&seen[0], None)], is_denied: false };
        assert_eq!(stored.lines(at_ms(0), Style::Pipe), "");
    }

    #[test]
    fn each_row_has_the_history_limit_of_the_leader() {
        let seen = [node(1, Role::Follower, 4), node(2, Role::Leader, 4), node(3, Role::Leader, 3)];
        let limited = |mebibytes| {
            let mut retention = HistoryRetention::default();
            retention.plain_bytes_max = Some(mebibytes * MIB);
            let mut stored = storage(None);
            stored.history_retention = Some(retention);
            Some(stored)
        };
        let nodes = seen.iter().zip([10, 2048, 30].map(limited)).collect();
        let lines = Stored { nodes, is_denied: false }.lines(at_ms(0), Style::Terminal);
        assert_eq!(lines.matches("64 MiB of 2 GiB").count(), 3, "{lines}");
    }
}
