//! The messages between nodes.

use raftkv_base::{Entry, EntryId, InstanceId, LogIndex, NodeId, Space, Term};

use super::agreement::{Check, StateDigest};
use super::io::SnapshotPart;
use super::repair::{Absence, CatchUpTarget};

/// A message between two nodes. `term` is always the sender's current term, even in answers to a pre-vote. If a
/// rejection carried another term, elections could get stuck.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    pub from: NodeId,
    pub to: NodeId,
    /// The sender's data directory. The link's handshake names it, and `net` adds it to each message that arrives. A
    /// message from a directory that the cluster does not know under `from` counts in no quorum.
    pub instance: InstanceId,
    pub term: Term,
    pub body: Body,
}

/// The paper's RPCs and their results as one-way messages, and raftkv's own messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// Asks for a vote in the term `proposed`, without effect on the receiver (dissertation, section 9.6).
    PreVote { proposed: Term, last_index: LogIndex, last_term: Term },
    /// `log_is_empty`: the voter's own log is empty. A new cluster forms only if this is true for every member.
    /// `suspect`: the voter's disk has lost part of its log. The vote counts only if every voter votes for the
    /// candidate. `wait_ms`: the voter would grant the vote after this time, when its promise to the old leader ends. 0:
    /// there is no such time.
    PreVoteReply { proposed: Term, granted: bool, log_is_empty: bool, suspect: bool, wait_ms: u32 },
    /// The paper's RequestVote. It leaves only after the candidate's own term and vote are durable. `transfer`: the leader
    /// asked for this election.
    Vote { last_index: LogIndex, last_term: Term, transfer: bool },
    /// The result of RequestVote. `candidate`: the data directory that has asked. It is `None` from a version without rejoins.
    VoteReply { granted: bool, log_is_empty: bool, suspect: bool, candidate: Option<InstanceId> },
    /// The paper's AppendEntries: consecutive entries after (`prev_index`, `prev_term`). `round` is the leader's latest round.
    Append { prev_index: LogIndex, prev_term: Term, entries: Vec<Entry>, commit: LogIndex, round: u64 },
    /// AppendEntries has succeeded: the follower's log up to `matched` equals the leader's, and is durable. `matched` is never
    /// after the prefix that the append verified. The message leaves only after this prefix and the term are durable.
    AppendAccepted { matched: LogIndex, round: u64 },
    /// AppendEntries has failed: the follower has no entry at `prev_index`, or one of another term. `hint_index` and `hint_term`
    /// name its last entry at or below `prev_index` whose term is at most the leader's `prev_term`. The leader goes back to this
    /// entry. `suspect`: the follower's disk has lost part of its log, and perhaps entries that it had acknowledged.
    AppendRejected { prev_index: LogIndex, hint_index: LogIndex, hint_term: Term, round: u64, suspect: bool },
    /// Replaces the paper's empty AppendEntries, and overtakes queued entries. `commit` is at most the index up to which the
    /// leader knows the receiver's log to match. `check` compares the states of the nodes. `promise_ms`: the time during which
    /// the receiver must not help another node to lead; 0 asks for no promise.
    Heartbeat { commit: LogIndex, round: u64, check: Check, promise_ms: u32 },
    /// `digest`: the digest of the state that `check` asked for, if the sender knows it. `space`: the free space on the
    /// sender's disk. `promise_ms`: the time that the sender grants of the promise in the heartbeat of `round`.
    /// `memory`: see [`super::Raft::note_memory`].
    HeartbeatReply { round: u64, digest: Option<StateDigest>, space: Space, promise_ms: u32, memory: Space },
    /// Asks the leader up to which index the sender must apply the log before it answers its waiting reads. Has no
    /// effect on the leader's log or term. The answer echoes `token`.
    ReadIndex { token: u64 },
    /// Answers a ReadIndex request: apply the log up to `index`, which is committed. The sender has proven that it
    /// still led after the reads of that request had arrived. One token marks a commit index update (see `read_index`).
    ReadIndexReply { token: u64, index: LogIndex },
    /// Asks for entries that the sender's disk has lost. Has no effect on the receiver's state.
    Refill { wanted: Vec<EntryId>, nonce: u64 },
    /// The requested entries that fit into a message, and those that the sender can't give. A leader adds the end of
    /// its log.
    Refilled { entries: Vec<Entry>, absent: Vec<(EntryId, Absence)>, catch_up_target: Option<CatchUpTarget> },
    /// The leader's log begins after `start`, and the receiver needs an earlier entry. It must get a snapshot.
    LogDropped { start: LogIndex },
    /// Asks for the part at `offset` of the snapshot that ends with `last`. The receiver may answer with the first part
    /// of another snapshot, if that one includes the entry at `at_least`. The receiver learns that `last` is committed.
    SnapshotWanted { at_least: LogIndex, last: EntryId, offset: u64 },
    /// The paper's InstallSnapshot. Unlike in the paper, the receiver asks for each part, with `SnapshotWanted`.
    SnapshotPart(SnapshotPart),
    /// The dissertation's TimeoutNow: the leader gives up the lead. The receiver campaigns as soon as its log has the entry `last`.
    TakeOver { last: EntryId },
}

impl Message {
    /// The size of the message in a queue, in bytes. All budgets for messages use it.
    pub fn cost_bytes(&self) -> usize {
        let entries = match &self.body {
            Body::Append { entries, .. } => entries.iter().map(Entry::cost_bytes).sum(),
            Body::Refilled { entries, absent, .. } => {
                entries.iter().map(Entry::cost_bytes).sum::<usize>() + size_of_val(&absent[..])
            }
            Body::Refill { wanted, .. } => size_of_val(&wanted[..]),
            Body::SnapshotPart(part) => part.data.len(),
            _ => 0,
        };
        entries + 128
    }
}
