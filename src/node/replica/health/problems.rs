//! Describes the problems that the Raft state shows: damaged logs, full disks and silent peers.

use raftkv_base::words::nodes;
use raftkv_base::{EntryId, NodeId, OptionNames, Space, SpaceShortage, counted};
use raftkv_raft::Health;

use crate::cluster::availability::{NOBODY_IS_INTACT, every_copy_is_bad};
use crate::cluster::{ClusterState, directory};

/// Whether this node's log is complete, and no node's state is known to be wrong.
pub fn is_intact(cluster: &ClusterState) -> bool {
    cluster.raft().diverged().is_none() && cluster.raft().differing().is_empty() && !cluster.raft().is_suspect()
}

/// Why this node counts in no quorum, and the next step.
pub fn uncounted_problem(cluster: &ClusterState, names: OptionNames) -> Option<String> {
    let why = cluster.raft().why_uncounted(names)?;
    if cluster.is_removed() {
        return Some(directory::why_replaced(cluster, names).unwrap_or(why));
    }
    let problem = format!("{why}; {}", directory::advice(cluster, names));
    Some(if cluster.has_leader() { format!("{problem}. {}", describe_lost_vote(cluster)) } else { problem })
}

/// The effect on the cluster while this node does not count.
fn describe_lost_vote(cluster: &ClusterState) -> String {
    let voters = cluster.raft().view().members.voters.len();
    match voters.saturating_sub(1).checked_sub(voters / 2 + 1) {
        Some(spare) => {
            let failures = counted(spare as u64 + 1, "more node fails", "more nodes fail");
            format!("Until then, the cluster stops when {failures}")
        }
        None => "Until then, the cluster can't continue".to_string(),
    }
}

/// A leader reports this problem until its leadership ends, because its reader may have missed the log line about
/// the election.
pub fn data_loss_problem(cluster: &ClusterState) -> Option<String> {
    let nodes = nodes(cluster.raft().elected_past())?;
    let term = cluster.raft().view().term;
    Some(format!(
        "it leads term {term} by the votes of all, because no majority had an intact log: acknowledged writes may \
         be lost if only {nodes} held them; check your last writes"
    ))
}

pub fn disk_space_problem(cluster: &ClusterState, node: NodeId, space: Space) -> String {
    if node != cluster.id() {
        let how = if space == Space::Low { "nearly full" } else { "full" };
        return if cluster.peers().is_down(node) {
            format!("the disk of node {node} was {how} at its last report")
        } else {
            format!("the disk of node {node} is {how} (its own status says why)")
        };
    }
    let (how, what) = match space {
        Space::Low => ("nearly full", "while it leads, or a majority is short of space, only deletes are accepted"),
        _ => ("full", "it accepts no new log entries, and can't campaign"),
    };
    match cluster.shortage() {
        Some(SpaceShortage { is_full: false, what: why }) => {
            format!("it can't create the next part of its log ({why}): {what}; fix that, and it continues by itself")
        }
        shortage => {
            let why = shortage.as_ref().map_or(String::new(), |shortage| format!(" ({})", shortage.what));
            let deletes = if space == Space::Low { " or delete enough keys" } else { "" };
            format!(
                "its disk is {how}{why}: {what}; make room in the file system of its data directory{deletes}, and it \
                 continues by itself"
            )
        }
    }
}

pub fn log_problems(cluster: &ClusterState) -> Vec<String> {
    let Health { suspect, end_uncertain, missing, first_missing, lost, nobody_is_intact } = cluster.raft().health();
    let mut problems = Vec::new();
    if !suspect {
        return problems;
    }
    problems.extend(lost.map(every_copy_is_bad));
    if let Some(EntryId { index, .. }) = first_missing {
        let entries = counted(missing as u64, "log entry", "log entries");
        let what = match lost {
            Some(_) => "its vote does not count until all are restored",
            None => "lost entries are fetched from the other nodes, and its vote does not count until then",
        };
        problems.push(format!("its disk has lost {entries}, the first is {index}: {what}"));
    } else if nobody_is_intact {
        problems.push(NOBODY_IS_INTACT.to_string());
    } else if end_uncertain {
        problems.push(
            "its disk has lost the end of its log: until it has caught up with the leader, its vote counts only \
             together with all others"
                .to_string(),
        );
    } else {
        problems.push("a part of its log was damaged; no log entry is missing".to_string());
    }
    problems
}

/// Describes a peer that does not answer although its connection is up.
pub fn describe_silence(peer: NodeId, address: &str) -> String {
    format!(
        "node {peer} at {address} answers nothing though its connection is up: its process is stopped or its machine \
         hangs, or its messages do not arrive"
    )
}
