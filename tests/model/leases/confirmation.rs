//! How a leader confirms that no successor was elected when a request arrived: by a round, or by its leader lease.
//!
//! One countdown stands for the promises of a majority, because each election needs a voter of that majority. A heartbeat
//! arrives at once, since a later arrival would only prolong the promise. Its echo takes any time.

use super::Ticks;
use super::scenario::{Guard, Scenario};

/// The voters whose promises make the leader lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Voters {
    promise_left: Ticks,
}

impl Voters {
    /// `TakeOver` may arrive at any time after the attempt of a transfer, also if the leader has abandoned it.
    pub fn may_depose(&self, scenario: &Scenario, leader: &Confirmation) -> bool {
        self.promise_left == 0 || leader.has_transferred || scenario.mutant(Guard::PromiseKept)
    }

    pub fn promise(&mut self, scenario: &Scenario) {
        self.promise_left = scenario.promise;
    }

    /// Promises are not on disk.
    pub fn restart(&mut self, scenario: &Scenario) {
        self.promise_left = if scenario.mutant(Guard::PromiseRemembered) { 0 } else { scenario.promise };
    }

    pub fn tick(&mut self) {
        self.promise_left = self.promise_left.saturating_sub(1);
    }
}

/// A leader's side of the confirmation. Its clock also counts a pause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Confirmation {
    /// The rest of the promise whose echo is on its way. With 0, no echo is on its way.
    echo_left: Ticks,
    pub leader_lease_left: Ticks,
    pub has_transferred: bool,
    /// The rest of the TTL since the arrival of the confirmed keep-alive that awaits its answer. With 0, none does.
    pub keep_alive_left: Ticks,
}

impl Confirmation {
    pub fn has_leader_lease(&self, scenario: &Scenario) -> bool {
        self.leader_lease_left > 0 && (!self.has_transferred || scenario.mutant(Guard::LeaseEndsWithTransfer))
    }

    pub fn awaits_echo(&self) -> bool {
        self.echo_left > 0
    }

    pub fn has_keep_alive(&self) -> bool {
        self.keep_alive_left > 0
    }

    /// The echo of an earlier heartbeat is lost.
    pub fn send_heartbeat(&mut self, scenario: &Scenario) {
        self.echo_left = scenario.promise;
    }

    pub fn receive_echo(&mut self, scenario: &Scenario) {
        let promised = if scenario.mutant(Guard::LeaseFromRequest) { scenario.promise } else { self.echo_left };
        self.leader_lease_left = self.leader_lease_left.max(promised);
        self.echo_left = 0;
    }

    pub fn tick(&mut self) {
        self.echo_left = self.echo_left.saturating_sub(1);
        self.leader_lease_left = self.leader_lease_left.saturating_sub(1);
        self.keep_alive_left = self.keep_alive_left.saturating_sub(1);
    }
}
