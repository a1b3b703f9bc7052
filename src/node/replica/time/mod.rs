//! Cluster time, and the commands that the leader proposes as it passes.
//!
//! | file | content |
//! |---|---|
//! | `cluster_clock` | the time in log entries |
//! | `calendar` | the dates in log entries |
//! | `expiry` | when keys and leases expire |
//! | `keep_alives` | how the leader renews leases without a write |
//! | `outage` | more time for leases after a time without a leader |
//! | `trimming` | how much history stays |
//! | `compaction` | automatic compactions of a history that stays until then |
//! | `first_revision` | moves a new store to revision 1 |
//! | `lost_history` | whether this node lacks a part of it |
//! | `refilling` | fetches that part from the peers |

mod calendar;
mod cluster_clock;
pub(crate) mod compaction;
pub(crate) mod expiry;
pub(crate) mod first_revision;
pub(crate) mod keep_alives;
mod lost_history;
mod outage;
pub(crate) mod refilling;
pub(crate) mod trimming;

use std::sync::Arc;

use raftkv_api::access::Caller;
use raftkv_api::{Command, CommandKind, EntryTimes, Envelope, Instruction, Routine};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{LOGGED_RENEWALS_ENVELOPE_VERSION, MARKED_LEASES_ENVELOPE_VERSION};
use raftkv_base::{Moment, Role, Term};
use raftkv_raft::{ProposeRefused, Proposed};

use crate::cluster::ClusterState;
use crate::cluster::levels::reach_level;
use crate::context::TurnContext;
use crate::effects::Effects;
use crate::time::calendar::Calendar;
use crate::time::cluster_clock::ClusterClock;
use crate::time::outage::Outage;

/// Timestamps the entries of a leader, and follows the timestamps on other nodes.
#[derive(Debug)]
pub struct ClusterTime {
    /// The clock is never behind an applied timestamp, or this node's next timestamp would go back.
    clock: ClusterClock,
    calendar: Calendar,
    outage: Outage,
}

impl ClusterTime {
    pub fn at_start() -> ClusterTime {
        ClusterTime { clock: ClusterClock::default(), calendar: Calendar::default(), outage: Outage::at_start() }
    }

    pub fn set_wall_clock(&mut self, wall_clock: fn(Moment) -> u64) {
        self.calendar = Calendar::new(wall_clock);
    }

    pub fn now_ms(&self) -> u64 {
        self.clock.now_ms()
    }

    /// See [`ClusterClock::local_time_of`].
    pub fn local_time_of(&self, timestamp_ms: u64) -> Option<Moment> {
        self.clock.local_time_of(timestamp_ms)
    }

    pub fn date_ms(&mut self, now: Moment) -> u64 {
        self.calendar.date_ms(now)
    }

    /// Returns the new cluster time.
    pub fn advance(&mut self, now: Moment) -> u64 {
        self.clock.advance(now);
        self.clock.now_ms()
    }

    /// Continues from the timestamp of a snapshot.
    pub fn restore(&mut self, now: Moment, timestamp_ms: u64) {
        self.clock.learn(timestamp_ms, now);
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        let applied_time_ms = turn.state.applied_time_ms();
        // A timestamp is at least 1, because 0 stands for none.
        let now_ms = self.now_ms().max(1);
        assert!(
            now_ms >= applied_time_ms,
            "the cluster time {now_ms} is behind the applied timestamp {applied_time_ms}"
        );
        self.clock.check_invariants(turn);
        self.outage.check_invariants(turn);
    }
}

/// These steps of the cluster time depend on the node's role and on its applied entries.
impl TurnContext {
    /// Whether this node leads, and may give entries a timestamp.
    pub fn may_timestamp(&self) -> bool {
        (self.state.has_applied_own_entry(&self.cluster) && !self.time.outage.is_open())
            || (mutant(Guard::TimestampAfterOwnEntry) && self.cluster.raft().role() == Role::Leader)
    }

    /// The timestamp for an entry that this leader proposes now.
    pub fn timestamp_ms(&mut self) -> u64 {
        self.time.clock.advance(self.now);
        if self.may_timestamp() { self.time.clock.now_ms().max(1) } else { 0 }
    }

    /// This node has applied an entry of `term` with this timestamp. A leader's own entries never set its clock, not even
    /// while it hands over. The clock could then jump forward, and shorten the leases that the leader has renewed without a write.
    pub fn on_timestamp(&mut self, term: Term, timestamp_ms: u64) {
        let is_own = self.cluster.raft().role() == Role::Leader && self.cluster.term() == term;
        if timestamp_ms > 0 && !is_own {
            self.time.clock.learn(self.state.applied_time_ms(), self.now);
            // Otherwise a hand-over to a node that has just started would use up the grace periods.
            if self.time.outage.is_open() && is_term_of_known_leader(&self.cluster, term) {
                self.time.outage.close();
            }
        }
    }

    /// The times of an entry that this leader proposes now.
    pub fn entry_times(&mut self) -> EntryTimes {
        EntryTimes { cluster_time_ms: self.timestamp_ms(), date_ms: self.time.calendar.date_ms(self.now) }
    }

    /// Proposes a command that no client waits for.
    pub fn propose_with_timestamp(
        &mut self,
        kind: CommandKind,
        effects: &mut Effects,
    ) -> Result<Proposed, ProposeRefused> {
        let command = Command::from(kind);
        // Entries that are not applied yet may turn authentication on. The leader relies on the success of its entries about marks.
        let is_about_marks =
            matches!(command.version(), MARKED_LEASES_ENVELOPE_VERSION | LOGGED_RENEWALS_ENVELOPE_VERSION);
        let needs_caller =
            is_about_marks || (self.state.has_had_users() && matches!(command.kind, CommandKind::Routine(_)));
        let caller = needs_caller.then(|| CommandKind::Caller(Caller::NODE).into());
        let commands: Vec<Command> = caller.into_iter().chain([command]).collect();
        let version = commands.iter().map(Command::version).max().expect("it has a command");
        reach_level(Envelope::level_of(version), self, effects)?;
        let EntryTimes { cluster_time_ms, date_ms } = self.entry_times();
        let envelope = Envelope { version, cluster_time_ms, commands, date_ms, is_from_redis: false };
        self.cluster.propose(self.now, raftkv_api::protobuf::encode_envelope(&envelope), &mut effects.raft)
    }

    pub fn track_outage(&mut self) {
        // A node notices the loss of its leader only after an election timeout.
        let leaderless_for = self
            .cluster
            .leaderless_since()
            .map(|since| self.now.since(since) + self.cluster.raft().election_timeout_max());
        self.time.outage.on_tick(
            self.now,
            leaderless_for,
            self.cluster.raft().term_and_leader().1.is_some_and(|id| id != self.cluster.id()),
        );
    }

    pub fn maybe_extend_leases(&mut self, effects: &mut Effects) {
        if !self.time.outage.is_open() || !self.state.has_applied_own_entry(&self.cluster) {
            return;
        }
        if self.state.store().view().has_leases() {
            self.time.clock.advance(self.now);
            let extend = Routine::new(Instruction::ExtendLeases { now_ms: self.time.clock.now_ms() });
            // Without space in the log, the leases get no extension. A wait could block the deletes that free space.
            let _ = self.propose_with_timestamp(CommandKind::Routine(Arc::new(extend)), effects);
        }
        self.time.outage.close();
    }
}

fn is_term_of_known_leader(cluster: &ClusterState, term: Term) -> bool {
    let (present_term, leader) = cluster.raft().term_and_leader();
    term == present_term && leader.is_some()
}
