//! Gives the leases more time after an outage, in which their holders could not renew them. This file decides when. The
//! amount is a format constant: see `kv/expiry/mod.rs`.
//!
//! | outage | event | next state |
//! |---|---|---|
//! | closed | the cluster may have had no leader for [`OUTAGE_MIN`] | open |
//! | open, also at the start of the process | this node leads, and proposes the extension or needs none | closed |
//! | open | this node follows a leader, whose duty the extension is | closed |
//! | open | this node applies a timestamp of its present leader, which has therefore done that duty | closed |
//!
//! A leader gives no entry a timestamp while the outage is open. A timestamp could make a lease expire, and nothing
//! renews an expired lease.

use std::time::Duration;

use raftkv_base::Moment;

/// An ordinary election is shorter, and clients allow for it.
const OUTAGE_MIN: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct Outage {
    /// The outage ends once this node has followed a leader for half of [`OUTAGE_MIN`].
    is_open: bool,
    /// Since when this node follows a leader.
    following_since: Option<Moment>,
}

impl Outage {
    /// A process can't know how long the cluster was down before its start.
    pub fn at_start() -> Outage {
        Outage { is_open: true, following_since: None }
    }

    pub fn is_open(&self) -> bool {
        self.is_open
    }

    pub fn close(&mut self) {
        self.is_open = false;
    }

    pub fn on_tick(&mut self, now: Moment, leaderless_for: Option<Duration>, is_following: bool) {
        self.following_since = is_following.then(|| self.following_since.unwrap_or(now));
        if leaderless_for.is_some_and(|time| time > OUTAGE_MIN) {
            self.is_open = true;
        }
        // A leader that fails at once may not have committed its extension.
        if self.following_since.is_some_and(|since| now.since(since) > OUTAGE_MIN / 2) {
            self.is_open = false;
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &crate::context::TurnContext) {
        if let Some(since) = self.following_since {
            turn.check_past("the first tick with a leader", since);
            let followed = turn.ledger.ticked_at().since(since);
            assert!(!self.is_open || followed <= OUTAGE_MIN / 2, "the outage is open after {followed:?} with a leader");
        }
    }
}
