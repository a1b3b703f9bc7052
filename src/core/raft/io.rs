//! The contract between consensus and its driver: what goes into [`Raft::step`](super::Raft::step), what comes out, and
//! what the driver must do with it.
//!
//! Consensus itself does no I/O. It only returns requests, and the driver carries them out. In a real node the driver
//! is the consensus thread; in tests it is a simulator. The driver's loop:
//!
//! ```text
//! loop {
//!     let event = inbox.receive_until(next_tick);          // a message, a request, a completion, or the next tick
//!     raft.step(clock.now(), input_of(event), &mut out);   // any number of steps, then:
//!     for p in out.persists  { wal.queue(p) }              // in order, without gaps
//!     for m in out.send      { net.send(m) }               // at once, in parallel with the disk
//!     for e in out.committed { kv.apply(e) }               // in order, each exactly once since the start
//!     for f in out.fetches   { background.read(f) }        // in any order; DiskEvent::Fetched has the entries
//!     for e in out.refilled  { background.repair(e) }      // DiskEvent::Repaired follows once the entry is durable
//!     if out.cleared         { background.remove_suspect_file() }   // the log is complete again
//!     if out.conflict        { background.record_conflict() }      // two histories exist
//!     if out.snapshot_is_due { background.write(kv.freeze()) }     // DiskEvent::SnapshotTaken
//!     if out.log_begins_after { background.drop_log() }            // old segments and snapshots
//!     if out.right_until     { background.remove_snapshots() }     // those of a wrong state
//!     for r in out.snapshot_reads { background.read_snapshot(r) }  // DiskEvent::SnapshotRead
//!     for p in out.snapshot_parts { background.store(p) }          // DiskEvent::PartStored, later SnapshotChecked
//!     for t in out.useless_transfers { background.forget_parts(t) } // the file of a received snapshot
//!     if out.adopted         { kv.drop_state() }           // see duty 9
//!     answer(out.proposed, out.reads_ready, out.reads_failed, out.truncated_from);
//! }
//! the wal, first in, first out:   write, fdatasync, THEN send Persist::promises(batch), THEN DiskEvent::Persisted
//! ```
//!
//! The driver's duties:
//! 1. Make persists durable in their order. Send the `messages` of a persist only after this persist and all earlier
//!    ones are durable. These messages promise durability: append acknowledgements, votes, and vote *requests*. A
//!    persist without entries and hard state only delays its messages.
//! 2. `Persisted { seq }` acknowledges `seq` and all earlier persists. It names no log index, because a later persist
//!    can overwrite an index while the fsync of the old entry is in flight. It may wait for the next input while
//!    [`super::Raft::awaits_disk`] is false.
//! 3. The first entry of a persist may have an index that is already on disk. It then replaces the log from that index
//!    on. Apply `cut_from` before the entries of the same persist: the disk no longer has to restore lost entries from
//!    there on.
//! 4. Apply `committed` in order; it has no gaps. An entry can be committed before the local fsync, because a majority
//!    of the disks holds it. A follower may defer them. [`super::Raft::take_back`] returns entries for which a turn has
//!    no time.
//! 5. The network may lose or repeat messages. `LinkDown` speeds up recovery after a loss, but is optional.
//! 6. `now` never goes back. Sample it after you take the input from its queue, and before any output of the step
//!    leaves. Promises and leases count from `now` (see `lease.rs`).
//! 7. Send `Tick` at least every `Config::heartbeat / 2`, because only ticks check timeouts, and also at
//!    [`super::Raft::wakes_at`]. If more than `Config::heartbeat` passes between two ticks, the node was stalled, and has
//!    not read the messages of that time. Send the next tick at once while [`super::Raft::has_undelivered`] is true: one
//!    step hands out a bounded number of bytes. A driver without open requests may postpone a tick until
//!    [`super::Raft::idle_until`], if it then calls [`super::Raft::on_tick_postponed`].
//! 8. Send `Damaged` only after the suspect file is durable. Remove the suspect file only on `cleared`. Send
//!    `Space` whenever the free space on the disk reaches another level.
//! 9. After `adopted`, the old state must not be read. A persist of the same step has `install`. Once the wal has
//!    installed that snapshot, load its state, and then send `StateLoaded`.
//! 10. Take a snapshot when the log has grown much, and report it by `SnapshotTaken`. Remove the log and snapshots only on
//!     `log_begins_after`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftkv_base::{
    Entry, EntryId, EntryKind, HardState, InstanceId, LogIndex, Members, NodeId, PersistSeq, Role, Space, Term,
};

use super::{CommitRecord, HistoryConflict, LeaderLeaseConfig, Message};

/// The settings of a node. Durations and bounds may differ between nodes.
#[derive(Clone, Debug)]
pub struct Config {
    pub id: NodeId,
    pub instance: InstanceId,
    /// All members from the operator's flags, including this node, ordered by id. They count only until the log has a
    /// Members entry. `cluster` is the new cluster's id if this node becomes its first leader.
    pub bootstrap: Members,
    pub election_timeout_min: Duration,
    pub election_timeout_max: Duration,
    pub heartbeat: Duration,
    /// Leader leases. With `None`, the node neither asks for promises nor gives them.
    pub lease: Option<LeaderLeaseConfig>,
    /// The longest promise that any node of the cluster may ever have given: `limits::PROMISE_MAX`, or less in tests.
    /// This is not a setting, because a node that starts must respect promises from before, under whatever settings it
    /// gave them.
    pub promise_max: Duration,
    /// A leader steps down, and other nodes don't campaign, when their own disk has not acknowledged the oldest persist
    /// for this long.
    pub persist_stall: Duration,
    pub append_bytes_max: usize,
    pub window_bytes_max: usize,
    pub window_messages_max: usize,
    pub log_memory_bytes_max: usize,
    pub uncommitted_bytes_max: usize,
    /// The seed for election timeouts and for the first numbers of requests to peers.
    pub seed: u64,
}

/// The result of recovery. Everything in it is durable.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    pub hard_state: HardState,
    pub log: LogTail,
    /// The state includes the log up to here. If this is before the beginning of the log, there is no state that the log
    /// could change, and another node must send one.
    pub applied: LogIndex,
    /// The last Members entry up to `applied`, and every later one in the log, ascending. After a truncation the previous
    /// one counts again. Entries with lost content are not included.
    pub members: Vec<(LogIndex, Arc<Members>)>,
    pub damage: LogDamage,
    /// The [`Outputs::conflict`] of an earlier process.
    pub conflict: Option<HistoryConflict>,
    /// A [`Raft::commit_record`](super::Raft::commit_record) of an earlier process.
    pub commit: Option<CommitRecord>,
}

impl Recovered {
    /// Whether all snapshots are damaged that replace the beginning of the log.
    pub fn lacks_state(&self) -> bool {
        self.applied < self.log.start.index
    }
}

/// The damage that recovery found in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogDamage {
    /// The directory has the suspect file: the disk lost something, and the repair is not complete.
    pub suspect: bool,
    /// The log may have had more entries after its last one.
    pub end_uncertain: bool,
    /// Log entries whose content is lost, ascending.
    pub missing: Vec<MissingEntry>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MissingEntry {
    pub index: LogIndex,
    pub term: Term,
    /// CRC-32 of the entry's data, if it is still known.
    pub checksum: Option<u32>,
}

/// The log on disk: the term of each entry, but only the last entries themselves.
#[derive(Clone, Debug, Default)]
pub struct LogTail {
    /// The last entry before the log's beginning. This entry and all before it are committed. Only a snapshot has them.
    pub start: EntryId,
    /// (first index of the run, term) after the beginning, ascending in both. The runs give the term of every index in
    /// little memory, because terms rarely change.
    pub term_runs: Vec<(LogIndex, Term)>,
    pub last_index: LogIndex,
    /// The last entries, consecutive up to `last_index`, with at most `log_memory_bytes_max` in total. All of them come
    /// after the last missing entry.
    pub entries: Vec<Entry>,
}

/// Names a batch of reads. The driver chooses the id, and gets it back in `reads_ready` or `reads_failed`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadId(pub u64);

/// An event for the node.
#[derive(Clone, Debug)]
pub enum Input {
    /// Time has passed.
    Tick,
    /// A message from a peer. `message.instance` comes from the link's handshake.
    Message(Message),
    /// A new entry: `Commands`, or a `Level`. `Outputs::proposed` has the answer after the same step.
    Propose {
        kind: EntryKind,
        data: Bytes,
    },
    /// The members that the cluster is to have, which are not joint. `Outputs::proposed` has the answer after the same step.
    /// It is `Busy` if no change can begin now. The change is complete when `Raft::is_changing` is false again.
    ChangeMembers(Arc<Members>),
    /// A member says that this node is no member since the committed entry at `at`.
    Removed {
        at: LogIndex,
    },
    /// This node is alone in a cluster that exists by mistake. It gives up the lead, and campaigns no more.
    Withdraw,
    /// A batch of linearizable reads for the leader (ReadIndex, Raft dissertation, section 6.4). They are ready once a
    /// majority has confirmed that this node still led after they arrived.
    Read {
        id: ReadId,
    },
    /// A batch of linearizable reads for any node. A node that does not lead asks its leader for the read index.
    ReadHere {
        id: ReadId,
    },
    /// Messages to `peer` may have been lost.
    LinkDown {
        peer: NodeId,
    },
    /// The connection on which `peer` sends to this node broke. Its process may have ended.
    Unheard {
        peer: NodeId,
    },
    /// A large message of `peer` makes progress, but is not complete yet. See `arriving.rs`.
    Arriving {
        peer: NodeId,
    },
    /// `peer` has refused a forwarded request, because it does not lead. See `arriving.rs`.
    NotLeading {
        peer: NodeId,
    },
    /// Hands over the lead to `to`, if this node leads and `Raft::why_unfit` has no objection. See `transfer.rs`.
    Transfer {
        to: NodeId,
    },
    Disk(DiskEvent),
}

/// A report from the node's disk.
#[derive(Clone, Debug)]
pub enum DiskEvent {
    /// The wal has made `seq` and all earlier persists durable.
    Persisted { seq: PersistSeq },
    /// The answer to a `Fetch`: consecutive entries from `lo` on. No entries mean that the read failed for now.
    Fetched { lo: LogIndex, entries: Vec<Entry> },
    /// The disk has lost the content of these entries. A queued persist may already replace some of them.
    Damaged { missing: Vec<MissingEntry> },
    /// The answer to `Outputs::refilled`. `done` are durable again. `refused` were not the entries that the disk had
    /// lost.
    Repaired { done: Vec<LogIndex>, refused: Vec<LogIndex> },
    /// A snapshot is durable. `last` is the last entry that it includes, and `before` that of the snapshot before it.
    SnapshotTaken { last: EntryId, before: Option<EntryId> },
    /// A snapshot on this node's disk is damaged, or gone. `newest` is the last entry of the newest intact one.
    SnapshotDamaged { newest: Option<EntryId> },
    /// The state after the entry at `index` is damaged in this node's memory.
    StateDamaged { index: LogIndex },
    /// The answer to `Outputs::snapshot_reads`.
    SnapshotRead { to: NodeId, part: SnapshotPart },
    /// The parts of a snapshot up to `stored` are on the disk, in answer to `Outputs::snapshot_parts`.
    PartStored { transfer: u64, stored: u64, is_complete: bool },
    /// A complete snapshot was checked. `members` are the last ones that it includes; `None` if it is unusable.
    SnapshotChecked { transfer: u64, last: EntryId, members: Option<(LogIndex, Arc<Members>)> },
    /// The state machine has the state of the adopted snapshot, up to the entry at `index`.
    StateLoaded { index: LogIndex },
    /// The free space on this node's disk has reached another level. A node starts with `Plenty`.
    Space(Space),
}

/// The requests of a step to the driver. Steps append to it; the driver empties it.
#[derive(Debug, Default)]
pub struct Outputs {
    pub persists: Vec<Persist>,
    pub send: Vec<Message>,
    pub committed: Vec<Entry>,
    pub proposed: Option<Result<Proposed, ProposeRefused>>,
    pub reads_ready: Vec<ReadReady>,
    /// Reads that were not confirmed: this node lost its leadership, knows no leader, got no answer from the leader, or
    /// has a wrong state. Clients can safely repeat them.
    pub reads_failed: Vec<ReadId>,
    pub fetches: Vec<Fetch>,
    /// Entries that the disk has lost, to be written back in their old positions.
    pub refilled: Vec<Entry>,
    /// No entry is missing, and the end of the log is certain. The driver can remove the suspect file.
    pub cleared: bool,
    /// Two histories exist. The driver must record that durably, for [`Recovered::conflict`].
    pub conflict: Option<HistoryConflict>,
    /// Nobody needs the log up to here any more, nor the snapshots that end before this entry.
    pub log_begins_after: Option<EntryId>,
    /// This node needs a snapshot of its own state at once, to replace a lost entry. The driver also takes snapshots by itself.
    pub snapshot_is_due: bool,
    /// This node's state is wrong. So may be its snapshots that end after this entry: a restart must not load them.
    pub right_until: Option<LogIndex>,
    /// Parts of a snapshot that peers ask for.
    pub snapshot_reads: Vec<SnapshotRead>,
    /// Parts of a snapshot for this node, to be written to the disk. The number names the transfer. A new transfer
    /// replaces the one before.
    pub snapshot_parts: Vec<(u64, SnapshotPart)>,
    /// The parts of these transfers are of no use, nor are the snapshots that they make.
    pub useless_transfers: Vec<u64>,
    /// The snapshot up to this entry replaces the state. `DiskEvent::StateLoaded` follows.
    pub adopted: Option<EntryId>,
    /// This log has replaced its entries from here on; the lowest index of all steps. Proposals in the old entries may
    /// still take effect from another node's log, until a committed entry rules that out.
    pub truncated_from: Option<LogIndex>,
    pub role_changes: Vec<RoleChange>,
    /// Acknowledged appends, for latency metrics only.
    pub acked: Vec<Acked>,
}

/// A peer has acknowledged an append message of this leader. `after` is the time since the leader sent it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acked {
    pub peer: NodeId,
    pub after: Duration,
}

/// A part of a snapshot file, on its way to another node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotPart {
    /// The last entry that the snapshot includes. It names the snapshot.
    pub last: EntryId,
    /// The size of all parts together.
    pub bytes_total: u64,
    pub offset: u64,
    pub data: Bytes,
}

/// A request of another node for a part of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotRead {
    pub to: NodeId,
    /// A snapshot that ends before this entry does not help the node.
    pub at_least: LogIndex,
    /// A majority has the same state as this node up to here. A later snapshot may be wrong, and is only the second choice.
    pub confirmed: LogIndex,
    /// The snapshot of which the node has the bytes before `offset`.
    pub last: EntryId,
    pub offset: u64,
}

/// A snapshot of another node becomes this node's state. It is on the disk already, but has no effect yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Install {
    pub last: EntryId,
    /// The log does not have the snapshot's last entry. The snapshot replaces the whole log.
    pub replaces_log: bool,
}

/// A request to the wal: make this durable, then send `messages`, then acknowledge `seq`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Persist {
    pub seq: PersistSeq,
    /// Comes before `entries`. The wal makes such a persist durable by itself.
    pub install: Option<Install>,
    /// The log was cut here. The disk no longer has to restore lost entries from this index on.
    pub cut_from: Option<LogIndex>,
    /// Must be durable before `entries`.
    pub hard_state: Option<HardState>,
    /// Consecutive.
    pub entries: Vec<Entry>,
    pub messages: Vec<Message>,
}

/// The position of a proposal in the log. Index, term, and the position inside the entry identify a waiting client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Proposed {
    pub index: LogIndex,
    pub term: Term,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposeRefused {
    NotLeader,
    /// The entries in progress have reached `uncommitted_bytes_max`.
    Busy,
    /// [`super::Raft::usable_space`] is `Exhausted`.
    NoSpace,
}

/// Answer the reads of `id` once `index` is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadReady {
    pub id: ReadId,
    pub index: LogIndex,
}

/// Read entries `lo..=hi` from the segments: as many as fit into `FETCH_BYTES_MAX`, but at least one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fetch {
    pub lo: LogIndex,
    pub hi: LogIndex,
}

/// A new role, term or leader, for the operator's log and for other parts of the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoleChange {
    pub role: Role,
    pub term: Term,
    pub leader: Option<NodeId>,
    /// The reason, for example "no heartbeat from node 2 for 212 ms".
    pub why: String,
}

/// The state of consensus for the rest of the node. It is cheap enough to take after every batch of steps.
#[derive(Clone, Debug)]
pub struct RaftView {
    pub role: Role,
    pub term: Term,
    pub leader: Option<NodeId>,
    pub commit: LogIndex,
    pub last: LogIndex,
    pub durable: LogIndex,
    pub members: Arc<Members>,
}
