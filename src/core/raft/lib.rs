//! The Raft consensus algorithm, without I/O.
//!
//! **If you know Raft, start with `README.md` in this folder.** Its tables lead from the paper's messages, variables and safety
//! properties to the code and its tests. RequestVote is [`Body::Vote`], AppendEntries is [`Body::Append`], and InstallSnapshot
//! is [`Body::SnapshotPart`].
//!
//! A [`Raft`] is the consensus state of one node. [`Raft::step`] takes one [`Input`], such as a message or a tick, and
//! appends requests to [`Outputs`], such as messages to send or entries to write. The driver, which is the consensus
//! thread in a real node, carries them out. `io.rs` describes this contract on one page.
//!
//! This crate uses no clock, thread, socket, file or global randomness. The same inputs always give the same outputs,
//! so tests can replay every run.
//!
//! Comments cite two texts. "The paper" is Ongaro and Ousterhout, "In search of an understandable consensus algorithm",
//! 2014. "The dissertation" is Ongaro, "Consensus: bridging theory and practice", 2014.
//!
//! # Roles
//!
//! | role | becomes | when |
//! |---|---|---|
//! | Follower | PreCandidate | it heard no leader for an election timeout, and may campaign |
//! | Follower | Candidate | the leader tells it to take over |
//! | PreCandidate | Candidate | a majority would vote for it |
//! | PreCandidate | Follower | it hears a leader of its term, or a later term; or it defers to a lower id |
//! | PreCandidate | Candidate | a late answer to its last vote request arrives; or it defers, and has campaigned in this term |
//! | Candidate | Leader | a majority voted for it, including its own durable vote |
//! | Candidate | PreCandidate | an election timeout passed without a majority |
//! | Candidate | Follower | it hears the leader of its term, or a later term |
//! | PreCandidate, Candidate | Follower | its disk is full or has lost log entries, or a snapshot replaces its state |
//! | Leader | Follower | it hears a later term or no majority (CheckQuorum), or its state is wrong |
//! | Leader | Follower | its disk hangs or is short of space, a majority's disks are fine, and no successor has taken over (`transfer.rs`) |
//! | Leader | Follower | it has no intact state, and a majority has its whole log |
//! | Leader | Follower | a committed change of the members has taken its vote, and no successor has taken over |
//! | Follower | Uncounted | the log assigns this node's id to another data directory, a member says that it was removed, or two histories exist |
//!
//! An *uncounted* node follows the leader and keeps the log, but does not campaign. It votes only for a later log, which may
//! contain its rejoin. It becomes a follower when the log names its directory.
//!
//! # Files
//!
//! | file | topic |
//! |---|---|
//! | `io.rs`, `message.rs` | the contract with the driver; the messages between nodes |
//! | `step.rs` | passes each input to the file that handles it |
//! | `election.rs` | campaigns, votes, and who wins |
//! | `replication.rs`, `progress.rs` | the leader's side of the log; its knowledge of each peer |
//! | `follow.rs` | the follower's side of the log |
//! | `commit.rs` | which entries are committed, and how they reach the state machine |
//! | `reads.rs`, `read_index.rs`, `leader_lease.rs` | linearizable reads: on the leader, elsewhere, and by lease |
//! | `repair/` | a node whose disk has lost part of the log |
//! | `conflict.rs` | a node whose committed entries a leader contradicts |
//! | `install.rs` | a node that gets its state from another node |
//! | `compaction.rs` | when snapshots replace the beginning of the log |
//! | `space.rs` | a node whose disk is full |
//! | `transfer.rs` | how a leader hands over to its successor |
//! | `delays.rs` | how long a silent node may still be at work |
//! | `arriving.rs` | a large message on a narrow link is a sign of life |
//! | `agreement.rs` | whether all nodes have the same state |
//! | `applied.rs` | whether a learner has loaded its state and applied the log |
//! | `round_trip.rs` | how far away a learner is |
//! | `log.rs`, `durability.rs` | terms and entries; which of them are on disk |
//! | `persists.rs` | what goes to the disk, and which messages wait for it |
//! | `membership.rs`, `quorum.rs` | the members; what a majority is |
//! | `changes.rs` | how the members change |
//! | `invariants.rs` | assertions after every step in debug builds |
//! | `safety.rs` | the assertions that release builds check too |
//! | `mutants.rs` | planted bugs, only with the feature `mutants` |
//! | `limits` | the limits of this crate |
//!
//! # Differences from the paper
//!
//! - The leader's disk counts like any other. Any majority of disks commits an entry, and the leader writes in parallel
//!   with the followers (dissertation, section 10.2.1). A message that promises durability waits for the persist that
//!   makes it true. The node's state may have changed by then, but the promise still holds for its disk.
//! - PreVote (section 9.6) and CheckQuorum (section 6.2) are always on. A node that heard a leader within the shortest
//!   election timeout ignores candidates and their terms (section 4.2.3). So a node that returns after a partition does
//!   not depose a working leader.
//! - A new cluster *forms* by a unanimous vote. A node with an empty log needs the votes of all bootstrap members, and
//!   all their logs must be empty. A majority is not enough: a node that missed the first entries and a node with a
//!   wiped directory could elect a leader that lacks committed entries. The first leader records each member's data
//!   directory in the log. From then on only those directories count.
//!
//! # Limits
//!
//! This crate interprets only the entries that name members, and never repeats a proposal. The node above it orders
//! each client's reads after its writes, and answers clients.

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

mod agreement;
mod applied;
mod arriving;
mod changes;
mod commit;
mod compaction;
mod conflict;
mod delays;
mod durability;
mod election;
mod follow;
mod install;
mod invariants;
pub mod io;
mod leader_lease;
#[doc(hidden)]
pub mod limits;
mod log;
mod membership;
pub mod message;
#[cfg(feature = "mutants")]
mod mutants;
mod persists;
mod progress;
mod quorum;
mod read_index;
mod reads;
mod repair;
mod replication;
mod round_trip;
mod safety;
mod space;
mod step;
mod transfer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use agreement::Agreement;
pub use agreement::{Check, StateDigest};
use commit::Delivery;
use compaction::Compaction;
pub use conflict::{CommitRecord, HistoryConflict};
use delays::Delays;
use durability::Durability;
use election::Ballot;
pub use io::{
    Acked, Config, DiskEvent, Fetch, Input, Install, LogDamage, LogTail, MissingEntry, Outputs, Persist,
    ProposeRefused, Proposed, RaftView, ReadId, ReadReady, Recovered, RoleChange, SnapshotPart, SnapshotRead,
};
pub use leader_lease::LeaderLeaseConfig;
use log::Log;
use membership::Membership;
pub use message::{Body, Message};
pub use raftkv_base::EntryId;
use raftkv_base::{HardState, InstanceId, LogIndex, Members, Moment, NodeId, OptionNames, Random, Role, Space, Term};
use read_index::ReadIndexRequests;
use repair::Repair;
pub use repair::{Absence, CatchUpTarget, Health};
use replication::LeaderState;
pub use replication::PeerProgress;

/// Messages with a higher term or index are refused, so that counters never overflow. At a million increments a second,
/// a node would take 290,000 years to reach this value.
const COUNTER_MAX: u64 = u64::MAX / 2;

/// The consensus state of one node: the paper's consensus module.
pub struct Raft {
    config: Config,
    random: Random,
    /// The paper's currentTerm and votedFor. `durability` knows whether they are durable.
    hard_state: HardState,
    /// The data directory that has got this node's last vote since the start. The stored vote names only its id.
    voted_directory: Option<InstanceId>,
    log: Log,
    durability: Durability,
    membership: Membership,
    state: RoleState,
    /// The leader of the current term, if this node knows it.
    leader: Option<NodeId>,
    leader_heard_at: Moment,
    /// The connection on which the leader sends broke, and the leader was not heard since.
    leader_is_gone: bool,
    /// The last known leader and its term, also after its timeout.
    last_leader: Option<(Term, NodeId)>,
    /// The same, but `None` once that leader's connection has broken, or it has campaigned.
    connected_leader: Option<(Term, NodeId)>,
    delays: Delays,
    /// Until then, a large message of each peer counts as still arriving.
    arriving_until: BTreeMap<NodeId, Moment>,
    /// See [`Raft::resigned_term`].
    resigned_term: Option<Term>,
    /// The leader of this term has told this node to take over when its log has this entry.
    told_to_lead: Option<(Term, EntryId)>,
    /// Up to here, an append of the current term's leader has shown that this log equals the leader's.
    verified: LogIndex,
    election_deadline: Moment,
    /// Until then, this node's vote may be on its way to the candidate.
    vote_in_transit_until: Moment,
    /// The last term whose election this node has left to a lower id for a while.
    deferred_term: Term,
    ticked_at: Moment,
    /// The node was stalled until its election deadline was near or over, and got extra time to read the messages of
    /// the stall.
    has_caught_up: bool,
    /// Until then, this node helps no other node to become leader (see `lease`).
    promised_until: Moment,
    /// The paper's commitIndex: the last entry that this node knows to be committed.
    commit: LogIndex,
    /// The commit index that an earlier process has recorded. It only serves to notice another history (see `conflict`).
    recorded_commit: LogIndex,
    /// The paper's leaderCommit: the commit index in the last append of a leader.
    leader_commit: LogIndex,
    delivery: Delivery,
    read_index_requests: ReadIndexRequests,
    repair: Repair,
    conflict: Option<HistoryConflict>,
    agreement: Agreement,
    compaction: Compaction,
    install: install::StateNeed,
    /// The free space on this node's disk.
    space: Space,
    /// See [`Raft::note_memory`].
    memory: Space,
    /// The time at which this node last gave up the lead because other nodes had more space.
    handed_over_at: Option<Moment>,
    announced: (Role, Term, Option<NodeId>),
    /// See [`Raft::naming_options`].
    option_names: OptionNames,
}

/// The role of this node, with the state that only this role needs.
enum RoleState {
    Follower,
    /// `votes`: the node has campaigned in the current term, and late votes can still elect it.
    PreCandidate {
        pre_votes: Ballot,
        votes: Option<Ballot>,
    },
    Candidate(Ballot),
    Leader(Box<LeaderState>),
}

/// The fields that every message of this node begins with: its sender, and the sender's term.
#[derive(Clone, Copy)]
struct MessageHeader {
    from: NodeId,
    instance: InstanceId,
    term: Term,
}

impl MessageHeader {
    fn message(self, to: NodeId, body: Body) -> Message {
        Message { from: self.from, to, instance: self.instance, term: self.term, body }
    }
}

impl Raft {
    /// A node after recovery: a follower that knows no leader, and no committed entry after the applied ones.
    pub fn new(config: Config, recovered: Recovered, now: Moment) -> Raft {
        let lacks_state = recovered.lacks_state();
        let log = Log::new(recovered.log);
        let applied = recovered.applied.max(log.start().index);
        let mut hard_state = recovered.hard_state;
        if hard_state.term < log.last_term() {
            hard_state = HardState { term: log.last_term(), vote: None };
        }
        let mut membership = Membership::new(&config, recovered.members);
        if recovered.conflict.is_some() {
            membership.withdraw();
        }
        let role = if membership.is_uncounted() { Role::Uncounted } else { Role::Follower };
        let random = Random::new(config.seed ^ (u64::from(config.id.get()) << 32));
        // Draws from a copy, so that these numbers don't change the sequence of election timeouts.
        let mut numbers = random.clone();
        let repair = Repair::new(recovered.damage, numbers.next());
        let read_index_requests = ReadIndexRequests::new(numbers.next());
        // The state of a start is that of a snapshot.
        let newest = log.term(applied).filter(|_| applied > LogIndex::ZERO && !lacks_state);
        let newest = newest.map(|term| EntryId { index: applied, term });
        let install = match lacks_state {
            true => install::StateNeed::without_state(applied),
            false => install::StateNeed::default(),
        };
        let mut raft = Raft {
            random,
            durability: Durability::new(log.last_index(), recovered.hard_state),
            announced: (role, hard_state.term, None),
            config,
            hard_state,
            voted_directory: None,
            log,
            membership,
            state: RoleState::Follower,
            leader: None,
            leader_heard_at: now,
            leader_is_gone: false,
            last_leader: None,
            connected_leader: None,
            delays: Delays::default(),
            arriving_until: BTreeMap::new(),
            resigned_term: None,
            told_to_lead: None,
            verified: applied,
            election_deadline: now,
            vote_in_transit_until: Moment::ZERO,
            deferred_term: Term::ZERO,
            ticked_at: now,
            has_caught_up: false,
            promised_until: Moment::ZERO,
            commit: applied,
            recorded_commit: LogIndex::ZERO,
            leader_commit: LogIndex::ZERO,
            delivery: Delivery::new(applied),
            read_index_requests,
            repair,
            conflict: recovered.conflict,
            agreement: Agreement::default(),
            compaction: Compaction::new(newest),
            install,
            space: Space::Plenty,
            memory: Space::Plenty,
            handed_over_at: None,
            option_names: OptionNames::OF_NODE,
        };
        #[cfg(feature = "mutants")]
        raft.mutant_commit_recovered_log();
        raft.restore_commit_record(recovered.commit);
        raft.restore_commit_of_conflict();
        raft.remember_promise(now);
        if !raft.membership.is_alone() {
            raft.reset_election_deadline(now);
        }
        invariants::check(&raft);
        raft
    }

    /// The reason of each [`RoleChange`] calls options by these names.
    pub fn naming_options(self, option_names: OptionNames) -> Raft {
        Raft { option_names, ..self }
    }

    pub fn view(&self) -> RaftView {
        RaftView {
            role: self.role(),
            term: self.hard_state.term,
            leader: self.serving_leader(),
            commit: self.commit,
            last: self.log.last_index(),
            durable: self.durability.durable_index(),
            members: Arc::clone(self.membership.current()),
        }
    }

    /// The term and the leader of [`Raft::view`], without the cost of the members.
    #[inline]
    pub fn term_and_leader(&self) -> (Term, Option<NodeId>) {
        (self.hard_state.term, self.serving_leader())
    }

    /// The commit index of [`Raft::view`].
    #[inline]
    pub fn commit_index(&self) -> LogIndex {
        self.commit
    }

    /// The durable index of [`Raft::view`].
    #[inline]
    pub fn durable_index(&self) -> LogIndex {
        self.durability.durable_index()
    }

    /// The commit index in the last append of a leader. It may be beyond this node's log.
    pub fn leader_commit(&self) -> LogIndex {
        self.leader_commit
    }

    /// The next time after `now` at which this node needs a tick: when its promise has ended, and it may campaign.
    pub fn wakes_at(&self, now: Moment) -> Option<Moment> {
        if matches!(self.state, RoleState::Leader(_)) {
            return None;
        }
        Some(self.election_deadline.max(self.promised_until)).filter(|at| *at > now)
    }

    /// The time of the next heartbeat: when a leader must send it, or when a follower should have got it. Before this time, ticks
    /// matter only for open requests, and at [`Raft::wakes_at`]. `None`: each tick matters, because the lead is not settled.
    #[inline]
    pub fn idle_until(&self) -> Option<Moment> {
        match &self.state {
            RoleState::Leader(leading) => leading.transfer.is_none().then_some(leading.heartbeat_due),
            RoleState::Follower if self.leader.is_some() && !self.leader_is_gone => {
                // Allow a quarter more, because the leader sends with its first tick after the interval.
                Some(self.leader_heard_at + self.config.heartbeat + self.config.heartbeat / 4)
            }
            RoleState::Follower | RoleState::PreCandidate { .. } | RoleState::Candidate(_) => None,
        }
    }

    /// The driver has postponed the next tick on purpose, within [`Raft::idle_until`]. That time is no stall.
    pub fn on_tick_postponed(&mut self, by: Duration) {
        self.ticked_at = self.ticked_at + by;
    }

    /// Why this node counts in no quorum. `None` if it counts, or if the entries that it still lacks may make it count.
    pub fn why_uncounted(&self, names: OptionNames) -> Option<String> {
        match self.removed_at() {
            Some(at) => Some(self.membership.why_removed(at, names)),
            None if self.log.last_index() < self.leader_commit => None,
            None => self.membership.why_foreign_instance(),
        }
    }

    /// Delays the first election until `at`.
    pub fn campaign_after(&mut self, at: Moment) {
        self.election_deadline = self.election_deadline.max(at);
    }

    /// The shortest silence of a leader after which its followers elect another one.
    pub fn election_timeout_min(&self) -> Duration {
        self.config.election_timeout_min
    }

    pub fn election_timeout_max(&self) -> Duration {
        self.config.election_timeout_max
    }

    /// The term of the entry at `index`; `None` after the end of the log, and before its beginning.
    pub fn term_at(&self, index: LogIndex) -> Option<Term> {
        self.log.term(index)
    }

    /// The last entry before the beginning of the log.
    pub fn log_start(&self) -> EntryId {
        self.log.start()
    }

    /// The members according to the entries up to `index`, and the index of their entry. `None`: no entry names them.
    pub fn members_at(&self, index: LogIndex) -> Option<(LogIndex, Arc<Members>)> {
        self.membership.named_at(index).cloned()
    }

    /// Bytes of entries in memory, and whether the node still needs all of them there.
    pub fn log_bytes(&self) -> (usize, bool) {
        (self.log.entries_bytes(), self.log.first_held() > self.settled())
    }

    #[inline]
    pub fn role(&self) -> Role {
        match self.state {
            RoleState::Follower if self.membership.is_uncounted() => Role::Uncounted,
            RoleState::Follower => Role::Follower,
            RoleState::PreCandidate { .. } => Role::PreCandidate,
            RoleState::Candidate(_) => Role::Candidate,
            RoleState::Leader(_) if self.leads_without_state() => Role::Candidate,
            RoleState::Leader(_) => Role::Leader,
        }
    }

    /// The leader that may serve clients, as far as this node knows.
    fn serving_leader(&self) -> Option<NodeId> {
        self.leader.filter(|_| !self.leads_without_state() && !self.is_handing_over())
    }

    /// The leader, if it is another node.
    fn other_leader(&self) -> Option<NodeId> {
        self.leader.filter(|leader| *leader != self.config.id)
    }

    fn header(&self) -> MessageHeader {
        MessageHeader { from: self.config.id, instance: self.config.instance, term: self.hard_state.term }
    }

    /// Reports a change of the role, the leader, or a known leader's term.
    fn announce(&mut self, why: String, out: &mut Outputs) {
        let current = (self.role(), self.hard_state.term, self.serving_leader());
        let (role, term, leader) = self.announced;
        if (role, leader) == (current.0, current.2) && (term == current.1 || leader.is_none()) {
            return;
        }
        self.announced = current;
        out.role_changes.push(RoleChange { role: current.0, term: current.1, leader: current.2, why });
    }
}
