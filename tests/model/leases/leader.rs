//! The leader's memory of the lease, which lasts for one term, and the decisions that follow from it.

use super::Ticks;
use super::confirmation::Confirmation;
use super::scenario::{Guard, Scenario};
use super::store::{Command, Store};

/// The entry by which a new leader removes the marks of its predecessors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum InheritedMarks {
    /// The log may refuse the entry for any time.
    RemovalDue,
    RemovalProposed {
        timestamp: Ticks,
    },
    /// The entry is applied, or no lease was marked.
    Gone,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Leader {
    /// The cluster time.
    pub clock: Ticks,
    pub inherited_marks: InheritedMarks,
    /// One TTL after the last renewal from memory. It is 0 once the clock has reached it.
    renewed_until: Ticks,
    /// Whether the leader has proposed the removal of the mark since it applied the last keep-alive.
    has_proposed_removal: bool,
    pub confirmation: Confirmation,
}

impl Leader {
    pub fn new(clock: Ticks, inherited_marks: InheritedMarks) -> Leader {
        Leader {
            clock,
            inherited_marks,
            renewed_until: 0,
            has_proposed_removal: false,
            confirmation: Confirmation::default(),
        }
    }

    /// Whether this leader has seen all keep-alives that a mark stands for.
    pub fn owns_marks(&self) -> bool {
        self.inherited_marks == InheritedMarks::Gone
    }

    pub fn end(&self, store: &Store) -> Ticks {
        store.deadline.max(self.renewed_until)
    }

    /// Whether a confirmed keep-alive needs no entry.
    pub fn may_renew(&self, scenario: &Scenario, store: &Store) -> bool {
        (self.owns_marks() || scenario.mutant(Guard::RenewalAfterInheritedMarks))
            && (store.is_marked() || scenario.mutant(Guard::RenewalOnlyIfMarked))
            && (self.clock < self.end(store) || scenario.mutant(Guard::RenewalBeforeEnd))
    }

    pub fn renew(&mut self, scenario: &Scenario) {
        let now = if scenario.mutant(Guard::RenewalFromNow) { self.clock.saturating_sub(1) } else { self.clock };
        if !scenario.mutant(Guard::RenewalRemembered) {
            self.renewed_until = now + scenario.ttl;
        }
    }

    /// The entry that tells the log about the last renewal from memory, if the log lacks it.
    pub fn unlogged_renewal(&self, store: &Store) -> Option<Command> {
        let is_unlogged = self.owns_marks() && store.is_marked() && self.renewed_until > store.deadline;
        is_unlogged.then_some(Command::NoteRenewal { end: self.renewed_until })
    }

    pub fn time_left(&self, scenario: &Scenario, store: &Store) -> Ticks {
        let end = match self.inherited_marks {
            _ if !store.is_marked() => store.deadline,
            _ if scenario.mutant(Guard::ReportUntilEnd) => self.clock + scenario.ttl,
            InheritedMarks::RemovalDue => self.clock + scenario.ttl,
            InheritedMarks::RemovalProposed { timestamp } => store.deadline.max(timestamp + scenario.ttl),
            InheritedMarks::Gone => self.end(store),
        };
        end.saturating_sub(self.clock)
    }

    pub fn on_proposed(&mut self, command: Command) {
        match command {
            Command::RemoveAllMarks => self.inherited_marks = InheritedMarks::RemovalProposed { timestamp: self.clock },
            Command::RemoveMark => self.has_proposed_removal = true,
            _ => {}
        }
    }

    pub fn on_applied(&mut self, scenario: &Scenario, command: Command) {
        match command {
            Command::RemoveAllMarks => self.inherited_marks = InheritedMarks::Gone,
            Command::KeepAlive if !scenario.mutant(Guard::LoggedKeepAliveAdopted) => self.has_proposed_removal = false,
            _ => {}
        }
    }

    /// The commands that the leader must propose by itself now.
    pub fn due_commands(&self, scenario: &Scenario, store: &Store) -> impl Iterator<Item = Command> + use<> {
        let removes_all =
            self.inherited_marks == InheritedMarks::RemovalDue && !scenario.mutant(Guard::InheritedRemovalRetried);
        let removes_mark = store.is_marked()
            && self.clock >= self.end(store)
            && !self.has_proposed_removal
            && (self.owns_marks() || scenario.mutant(Guard::RemovalAfterInheritedMarks))
            && !scenario.mutant(Guard::SilentLeaseUnmarked);
        let expires = !store.is_marked() && self.clock >= store.deadline;
        [
            removes_all.then_some(Command::RemoveAllMarks),
            removes_mark.then_some(Command::RemoveMark),
            expires.then_some(Command::Expire),
        ]
        .into_iter()
        .flatten()
    }

    pub fn advance_clock(&mut self) {
        self.clock += 1;
        if self.renewed_until <= self.clock {
            self.renewed_until = 0;
        }
    }

    pub fn move_origin(&mut self, origin: Ticks) {
        self.clock -= origin;
        if let InheritedMarks::RemovalProposed { timestamp } = &mut self.inherited_marks {
            *timestamp -= origin;
        }
        self.renewed_until = self.renewed_until.saturating_sub(origin);
    }

    pub fn depose(self, scenario: &Scenario, store: &Store) -> DeposedLeader {
        DeposedLeader {
            may_renew: self.may_renew(scenario, store),
            time_left: self.time_left(scenario, store),
            confirmation: self.confirmation,
        }
    }
}

/// A leader that does not know of the later term. Its applied state and its cluster time stand still, and so do its decisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct DeposedLeader {
    pub may_renew: bool,
    pub time_left: Ticks,
    pub confirmation: Confirmation,
}

impl DeposedLeader {
    /// No majority echoes its rounds any more. So while `guard` holds, only the leader lease can admit a request.
    pub fn admits(&self, scenario: &Scenario, guard: Guard) -> bool {
        self.confirmation.has_leader_lease(scenario) || scenario.mutant(guard)
    }

    pub fn may_still_answer(&self, scenario: &Scenario) -> bool {
        self.confirmation.has_keep_alive()
            || self.confirmation.awaits_echo()
            || self.admits(scenario, Guard::KeepAliveConfirmed)
            || self.admits(scenario, Guard::ReportConfirmed)
    }
}
