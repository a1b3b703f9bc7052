//! The lease in the applied state. It depends on the log alone.
//!
//! | lease | command | next state |
//! |---|---|---|
//! | any | `KeepAlive` | marked, with the deadline one TTL later |
//! | marked, at or after its deadline | `RemoveMark` | over |
//! | marked | `NoteRenewal` | marked, with the deadline of that renewal if it is later |
//! | marked | `RemoveAllMarks` | plain, with the deadline one TTL later |
//! | plain | `ExtendAfterOutage` | extended, if that gives it more time |
//! | plain, extended | any with a timestamp at or after the deadline | over |

use super::Ticks;
use super::scenario::{Guard, Scenario};

/// The time that a lease has after an outage. It is less than each TTL, so it can't stand in for the TTL of a failover.
pub(super) const OUTAGE_EXTENSION: Ticks = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Command {
    KeepAlive,
    RemoveMark,
    RemoveAllMarks,
    /// The entry has no timestamp. `now` is the cluster time at which the outage has ended.
    ExtendAfterOutage {
        now: Ticks,
    },
    /// Precedes a write that reads the time left. `end` is the end after the leader's last renewal from memory.
    NoteRenewal {
        end: Ticks,
    },
    /// Only brings a timestamp. It also stands for all writes of other clients.
    Expire,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Entry {
    pub command: Command,
    pub timestamp: Option<Ticks>,
    /// The real time since the proposal.
    pub age: Ticks,
}

impl Entry {
    pub fn move_origin(&mut self, origin: Ticks) {
        self.timestamp = self.timestamp.map(|timestamp| timestamp - origin);
        match &mut self.command {
            Command::ExtendAfterOutage { now } => *now -= origin,
            Command::NoteRenewal { end } => *end = end.saturating_sub(origin),
            _ => {}
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Status {
    Plain,
    Extended,
    /// The deadline is only a lower bound of the end.
    Marked,
    Over,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Store {
    /// The greatest applied timestamp.
    pub time: Ticks,
    pub deadline: Ticks,
    pub status: Status,
}

impl Store {
    pub fn is_marked(&self) -> bool {
        self.status == Status::Marked
    }

    pub fn is_live(&self) -> bool {
        self.status != Status::Over
    }

    pub fn apply(&mut self, scenario: &Scenario, entry: Entry) {
        self.time = self.time.max(entry.timestamp.unwrap_or(0));
        self.expire(scenario);
        if !self.is_live() {
            return;
        }
        match entry.command {
            Command::KeepAlive => self.keep_alive(scenario),
            Command::RemoveMark => self.remove_mark(scenario),
            Command::RemoveAllMarks => self.remove_inherited_mark(scenario),
            Command::ExtendAfterOutage { now } => self.extend_after_outage(scenario, now),
            Command::NoteRenewal { end } if self.is_marked() => self.deadline = self.deadline.max(end),
            Command::NoteRenewal { .. } | Command::Expire => {}
        }
        self.expire(scenario);
    }

    fn expire(&mut self, scenario: &Scenario) {
        let stays_live = self.is_marked() && !scenario.mutant(Guard::MarkedLeaseStaysLive);
        if self.deadline <= self.time && !stays_live {
            self.status = Status::Over;
        }
    }

    fn keep_alive(&mut self, scenario: &Scenario) {
        self.deadline = self.time + scenario.ttl;
        self.status = if scenario.mutant(Guard::KeepAliveMarks) { Status::Plain } else { Status::Marked };
    }

    fn remove_mark(&mut self, scenario: &Scenario) {
        if self.is_marked() && (self.deadline <= self.time || scenario.mutant(Guard::LoggedKeepAliveWins)) {
            self.status = Status::Over;
        }
    }

    fn remove_inherited_mark(&mut self, scenario: &Scenario) {
        if !self.is_marked() {
            return;
        }
        if !scenario.mutant(Guard::InheritedLeaseGetsTtl) {
            self.deadline = self.time + scenario.ttl;
        }
        if !scenario.mutant(Guard::ExtensionRemovesMark) {
            let keeps_grace = !scenario.mutant(Guard::InheritedLeaseKeepsGrace);
            self.status = if keeps_grace { Status::Plain } else { Status::Extended };
        }
    }

    fn extend_after_outage(&mut self, scenario: &Scenario, now: Ticks) {
        let is_skipped = match self.status {
            Status::Plain => false,
            Status::Marked => !scenario.mutant(Guard::OutageSkipsMarked),
            Status::Extended => !scenario.mutant(Guard::GraceGivenOnce),
            Status::Over => true,
        };
        if !is_skipped && self.deadline < now + OUTAGE_EXTENSION {
            self.deadline = now + OUTAGE_EXTENSION;
            self.status = Status::Extended;
        }
    }

    /// The state in a backup, and after `recover`. Each live lease is plain.
    pub fn image(mut self, scenario: &Scenario) -> Store {
        if self.is_marked() && !scenario.mutant(Guard::BackupRenewsMarkedLease) {
            self.deadline = self.time + scenario.ttl;
        }
        if self.is_live() {
            self.status = Status::Plain;
        }
        self.expire(scenario);
        self
    }

    /// The state in the base of a continuous backup.
    pub fn base(self, scenario: &Scenario) -> Store {
        if scenario.mutant(Guard::BaseKeepsMarks) { self.image(scenario) } else { self }
    }

    /// All deadlines in the past have the same effects.
    pub fn move_origin(&mut self, origin: Ticks) {
        self.time -= origin;
        self.deadline = self.deadline.saturating_sub(origin);
    }
}
