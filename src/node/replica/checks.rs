//! The assertions that the invariants of several components share. Only the unit tests and the simulator compile this file.

use std::time::Duration;

use raftkv_base::{LogIndex, Moment, Role, Term};

use crate::context::TurnContext;
use crate::effects::Recipient;

impl TurnContext {
    /// Asserts that `deadline` is after the last tick, which ends each wait that is due, and at most `wait_max` from now.
    #[track_caller]
    pub fn check_deadline(&self, subject: &str, deadline: Moment, wait_max: Duration) {
        let ticked_at = self.ledger.ticked_at();
        assert!(
            deadline > ticked_at,
            "{subject} has outlasted its deadline {deadline:?} and the tick at {ticked_at:?}"
        );
        self.check_within(subject, deadline, wait_max);
    }

    /// Asserts that `end` is at most `wait_max` from now. Unlike a deadline, `end` may lie before the last tick.
    #[track_caller]
    pub fn check_within(&self, subject: &str, end: Moment, wait_max: Duration) {
        assert!(
            end <= self.now + wait_max,
            "{subject} lasts until {end:?}, more than {wait_max:?} after {:?}",
            self.now
        );
    }

    #[track_caller]
    pub fn check_past(&self, subject: &str, time: Moment) {
        assert!(time <= self.now, "{subject} has the time {time:?}, but it is {:?}", self.now);
    }

    #[track_caller]
    pub fn check_term(&self, subject: &str, term: Term) {
        assert!(term <= self.cluster.term(), "{subject} has the term {term}, but it is term {}", self.cluster.term());
    }

    /// Asserts that an entry which this node has proposed is in its log, as long as it leads that term.
    #[track_caller]
    pub fn check_own_entry(&self, subject: &str, (term, index): (Term, LogIndex)) {
        self.check_term(subject, term);
        let raft = self.cluster.raft();
        if raft.role() == Role::Leader && term == self.cluster.term() && index > raft.log_start().index {
            assert_eq!(raft.term_at(index), Some(term), "{subject} is entry {index}, which this leader's log lacks");
        }
    }
}

/// The number of `recipients` that are clients or peers. A script's write does not count, because `Scripts` owns that request.
pub fn count_requests(recipients: impl Iterator<Item = Recipient>) -> usize {
    recipients.filter(|recipient| !matches!(recipient, Recipient::Script { .. })).count()
}
