//! Describes the problems of this node and their solutions. The status, the operator's log, and errors for clients use
//! these sentences. Nothing here changes the replica.

use std::time::Duration;

use raftkv_api::Reply;
use raftkv_base::limits::{ELECTION_TAKES_MAX, RIVAL_MEMORY};
use raftkv_base::{LogIndex, Moment, NodeId, Role, Shortage, Space, counted};
use raftkv_raft::{EntryId, Health};

use super::Replica;
use crate::requests::reply;

const NOBODY_IS_SOUND: &str = "every voter has lost the end of its log, and the last acknowledged writes may be lost: \
                               the cluster can't continue without a node whose disk is sound";

impl Replica {
    /// Whether this node knows no problem: not with its own disk and state, not with the free space and state of other
    /// nodes, and not with its election.
    pub fn is_sound(&self) -> bool {
        self.is_intact()
            && self.short_of_room().next().is_none()
            && self.has_memory()
            && self.raft.elected_past().is_empty()
            && self.raft.went_back().next().is_none()
            && !self.snapshot_is_damaged
            && self.snapshot_refused.is_none()
    }

    /// Whether this node's log is complete, and no node's state is known to be wrong.
    pub fn is_intact(&self) -> bool {
        self.raft.diverged().is_none() && self.raft.differing().is_empty() && !self.raft.is_suspect()
    }

    /// Whether the cluster can't continue without a missing disk, or must not continue. Waiting does not help then.
    pub fn is_stuck(&self) -> bool {
        let Health { lost, nobody_is_sound, .. } = self.raft.health();
        lost.is_some() || nobody_is_sound || self.wrong_cluster.is_some()
    }

    /// The problems of this node's disk, state and place in the cluster, with their solutions.
    pub fn problems(&self, now: Moment) -> Vec<String> {
        let mut problems = self.log_problems();
        problems.extend(self.wrong_cluster.clone());
        problems.extend(self.loss());
        problems.extend(self.access.problem());
        problems.extend(self.beyond_repair.iter().map(|what| {
            format!(
                "its log is damaged beyond repair, {what}: it works until it stops, but may not start again, so keep it \
                 running, and save the data with raftkv backup"
            )
        }));
        let refused = self.snapshot_refused.iter();
        problems.extend(refused.map(|why| format!("it can't write a snapshot, so its log grows: {why}")));
        if self.snapshot_is_damaged {
            problems.push(
                "a snapshot on its disk is damaged: the node replaces it by a new one, at the latest 30 s after the next \
                 write, if the disk has room"
                    .to_string(),
            );
        }
        problems.extend(self.raft.why_uncounted().map(|why| match self.raft.removed_at() {
            Some(_) => why,
            None => format!("{why}. {}", self.without_its_directory()),
        }));
        let is_recent = |(at, _): &&(Moment, String)| now.since(*at) < RIVAL_MEMORY;
        problems.extend(self.rivals.values().filter(is_recent).map(|(_, text)| text.clone()));
        problems.extend(self.raft.short_of_room().map(|(node, space)| self.room_problem(node, space)));
        problems.extend(self.memory_problems(now));
        problems.extend(self.why_unopened(now));
        problems.extend(self.raft.went_back().map(|node| {
            format!(
                "node {node} had lost log entries that it had acknowledged, and got them again from this node: it was \
                 probably started on an older copy of its data directory, which can cost acknowledged writes; keep only \
                 its latest directory"
            )
        }));
        if let Some(index) = self.raft.diverged() {
            problems.push(format!(
                "its state differs from the majority's after log entry {index}, so it can't lead; it gets the data from \
                 another node, or from its disk after a restart (run the same version on all nodes, and test this \
                 machine's memory)"
            ));
        }
        for (node, index) in self.raft.differing().iter().filter(|(node, _)| **node != self.id) {
            problems.push(format!("the state of node {node} differs from the majority's after log entry {index}"));
        }
        problems
    }

    /// The effect on the cluster while this node does not count.
    fn without_its_directory(&self) -> String {
        let voters = self.raft.view().members.voters.len();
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
    fn loss(&self) -> Option<String> {
        let nodes = nodes(self.raft.elected_past())?;
        let term = self.raft.view().term;
        Some(format!(
            "it leads term {term} by the votes of all, because no majority had an intact log: acknowledged writes may \
             be lost if only {nodes} held them; check your last writes"
        ))
    }

    /// Why the first entry of this leader's term is not committed and reads have to wait, if the reason is a lack of
    /// space.
    pub(super) fn why_unopened(&self, now: Moment) -> Option<String> {
        if !self.raft.is_unopened() || self.raft.room(now) < Space::Exhausted {
            return None;
        }
        let full = self.raft.short_of_room().filter(|(_, space)| *space == Space::Exhausted);
        let nodes = nodes(&full.map(|(node, _)| node).collect::<Vec<NodeId>>())?;
        Some(format!(
            "the first log entry of node {}'s term {} waits for space on the disks of {nodes}, and all reads and \
             writes wait for this entry: make room there",
            self.id,
            self.raft.view().term
        ))
    }

    /// The wait for another node's snapshot, and its progress. The log has lines about the start without a sound snapshot,
    /// and about the progress. So this is a problem only in the status.
    pub(super) fn incompleteness(&self) -> Option<String> {
        if let Some((from, percent)) = self.incomplete_state() {
            let stage = if self.is_loading_state() { "; they are on its disk, and it loads them" } else { "" };
            return Some(format!("it gets its data from node {from}: {percent} %{stage}"));
        }
        if self.lacks_snapshot() {
            return Some(without_snapshot("its disk"));
        }
        let waits = self.raft.needs_snapshot() && self.raft.diverged().is_none();
        waits.then(|| {
            "it waits for the data from another node, because the others have removed log entries that it lacks"
                .to_string()
        })
    }

    /// Whether this node has started without a sound snapshot, and gets no data from another node yet. It may lead for a
    /// moment, so that the others get its log.
    pub(super) fn lacks_snapshot(&self) -> bool {
        self.raft.lacks_state() && self.raft.needs_snapshot() && self.raft.state_source().is_none()
    }

    /// The peers that keep their connections but don't answer.
    pub(super) fn silences(&self, now: Moment) -> impl Iterator<Item = String> {
        self.silent_peers(now).map(|(peer, address)| silence(peer, address))
    }

    fn room_problem(&self, node: NodeId, space: Space) -> String {
        if node != self.id {
            let how = if space == Space::Low { "nearly full" } else { "full" };
            return match self.is_down(node) {
                true => format!("the disk of node {node} was {how} at its last report"),
                false => format!("the disk of node {node} is {how} (its own status says why)"),
            };
        }
        let (how, what) = match space {
            Space::Low => ("nearly full", "while it leads, or a majority is short of space, only deletes are accepted"),
            _ => ("full", "it accepts no new log entries, and can't campaign"),
        };
        match &self.shortage {
            Some(Shortage { is_full: false, what: why }) => {
                format!(
                    "it can't create the next part of its log ({why}): {what}; fix that, and it continues by itself"
                )
            }
            shortage => {
                let why = shortage.as_ref().map_or(String::new(), |shortage| format!(" ({})", shortage.what));
                format!(
                    "its disk is {how}{why}: {what}; make room in the file system of its data directory, and it \
                     continues by itself"
                )
            }
        }
    }

    /// Why this node can't campaign although its log is complete: it has no space for the first entry of its term.
    fn why_it_does_not_stand(&self) -> Option<String> {
        let is_own = |(node, space): &(NodeId, Space)| (*node, *space) == (self.id, Space::Exhausted);
        self.raft.short_of_room().find(is_own)?;
        let id = self.id;
        Some(match &self.shortage {
            Some(Shortage { is_full: false, what }) => {
                format!("node {id} can't campaign, because it can't create the next part of its log ({what}); fix that")
            }
            shortage => {
                let why = shortage.as_ref().map_or(String::new(), |shortage| format!(" ({})", shortage.what));
                format!(
                    "node {id} can't campaign, because its disk is full{why}; make room in the file system of its data \
                     directory"
                )
            }
        })
    }

    fn log_problems(&self) -> Vec<String> {
        let Health { suspect, end_uncertain, missing, first_missing, lost, nobody_is_sound } = self.raft.health();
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
        } else if nobody_is_sound {
            problems.push(NOBODY_IS_SOUND.to_string());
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

    /// Whether this node was started to join a cluster, and knows none of its members yet.
    pub(super) fn awaits_a_cluster(&self) -> bool {
        self.raft.members_index() == LogIndex::ZERO && self.raft.view().members.voters.is_empty()
    }

    /// A snapshot from a member shows that the cluster has taken this node in, although the node knows no members yet.
    pub(super) fn admission_problem(&self) -> Option<String> {
        (self.awaits_a_cluster() && self.incomplete_state().is_none()).then(|| self.why_no_leader())
    }

    /// Why there may be no leader, as a part of a sentence.
    pub fn why_no_leader(&self) -> String {
        if let Some(why) = &self.wrong_cluster {
            return why.clone();
        }
        let view = self.raft.view();
        let Health { lost, nobody_is_sound, missing, end_uncertain, suspect, .. } = self.raft.health();
        let needed = "an election needs a majority of the members";
        let id = self.id;
        match lost {
            Some(lost) => every_copy_is_bad(lost),
            None if nobody_is_sound => NOBODY_IS_SOUND.to_string(),
            _ if self.raft.removed_at().is_some() => format!("the cluster has removed node {id}"),
            _ if self.awaits_a_cluster() => {
                format!(
                    "node {id} belongs to no cluster yet, and waits until the nodes in its option --join take it in"
                )
            }
            _ if view.role == Role::Uncounted => {
                format!("the cluster knows another data directory for node {id}, so this node counts in no quorum")
            }
            _ if self.lacks_snapshot() => without_snapshot(&format!("the disk of node {id}")),
            _ if missing > 0 => {
                let entries = counted(missing as u64, "log entry", "log entries");
                format!("{needed}, and node {id}, whose disk has lost {entries}, has no vote until all are restored")
            }
            _ if end_uncertain => {
                format!(
                    "{needed}, and node {id}, whose disk has lost the end of its log, votes only together with all \
                     others"
                )
            }
            _ if view.last == LogIndex::ZERO && !suspect => {
                "a new cluster forms once all its members have answered".to_string()
            }
            _ => match self.why_it_does_not_stand() {
                Some(why) => format!("{needed}, and {why}"),
                None => needed.to_string(),
            },
        }
    }

    /// The answer for a client while this node knows no leader. It contains the known reasons, and whether the client
    /// should try again.
    pub(super) fn no_leader(&self, now: Moment) -> Reply {
        let view = self.raft.view();
        let why = self.why_no_leader();
        if self.is_stuck() {
            return reply::no_leader(self.id, &why);
        }
        if self.lacks_snapshot() && view.role != Role::Uncounted {
            return reply::no_leader(self.id, &format!("{why}; {}", self.who_is_missing()));
        }
        let (members, missing) = (self.peers.len() + 1, self.peers_down().count());
        let needed = if view.last == LogIndex::ZERO { members } else { members / 2 + 1 };
        // If this node's vote does not count, or counts only together with all others, every other node is needed.
        let is_short_of_votes = members - missing < needed || (self.raft.is_suspect() && missing > 0);
        let leaderless = self.leaderless_since.map_or(Duration::ZERO, |since| now.since(since));
        let way_out = match view.role {
            _ if self.awaits_a_cluster() => "ask a node of that cluster".to_string(),
            Role::Uncounted => "ask another node".to_string(),
            _ if is_short_of_votes => "start the missing nodes, and try again".to_string(),
            _ if self.why_it_does_not_stand().is_some() => {
                "if the other disks are full too, there is no leader until there is room".to_string()
            }
            _ if leaderless >= ELECTION_TAKES_MAX => format!(
                "there has been none for {} s, which is longer than an election takes: raftkv status shows the \
                 cause, such as a full or damaged disk",
                leaderless.as_secs()
            ),
            _ => "an election takes part of a second, try again".to_string(),
        };
        reply::no_leader(self.id, &format!("{why}; {}; {way_out}", self.who_is_missing()))
    }
}

/// Formats ids as `node 1` or `nodes 1 and 2`. Returns `None` for an empty list.
pub(super) fn nodes(ids: &[NodeId]) -> Option<String> {
    let (last, others) = ids.split_last()?;
    if others.is_empty() {
        return Some(format!("node {last}"));
    }
    let others: Vec<String> = others.iter().map(NodeId::to_string).collect();
    Some(format!("nodes {} and {last}", others.join(", ")))
}

/// Describes a peer that does not answer although its connection is up.
pub fn silence(peer: NodeId, address: &str) -> String {
    format!(
        "node {peer} at {address} answers nothing though its connection is up: its process is stopped or its machine \
         hangs, or its messages do not arrive"
    )
}

/// Describes a node that has no sound snapshot, and whose log does not go back to the first entry.
pub(super) fn without_snapshot(disk: &str) -> String {
    format!(
        "no snapshot on {disk} is sound: the node serves no client before another one has sent it the data; start all \
         nodes, and if none has a sound snapshot, fill a new cluster from a backup (raftkv manual troubleshooting)"
    )
}

fn every_copy_is_bad(EntryId { index, term }: EntryId) -> String {
    format!(
        "every copy of log entry {index} of term {term} is bad, and it may have been acknowledged: nothing goes on \
         without it; bring back the disks of nodes that are down, or another disk that held the entry"
    )
}
