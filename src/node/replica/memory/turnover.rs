//! Notices a history that holds only a few seconds of writes. Pure.
//!
//! A watcher whose page waits for memory would lose its events in such a history. So the event loops then give stalled watchers
//! less time (`net/clients/eviction.rs`).

use std::time::Duration;

use raftkv_base::{Moment, Revision};

/// The history is short if it drops a revision within this time. The usual wait for a stalled watcher takes half as long.
const SHORT_HISTORY_AGE: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub struct HistoryTurnover {
    /// A recent moment, and the newest revision at that moment.
    sample: Option<(Moment, Revision)>,
    short_until: Moment,
}

impl HistoryTurnover {
    /// Takes the present ends of the history. Returns whether the history is short.
    pub fn observe(&mut self, now: Moment, oldest: Revision, newest: Revision) -> bool {
        self.sample.take_if(|(at, _)| now.since(*at) > SHORT_HISTORY_AGE);
        if self.sample.take_if(|(_, revision)| *revision < oldest).is_some() {
            self.short_until = now + SHORT_HISTORY_AGE;
        }
        self.sample.get_or_insert((now, newest));
        now < self.short_until
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &crate::context::TurnContext) {
        turn.check_within("the report of a short history", self.short_until, SHORT_HISTORY_AGE);
        if let Some((at, _)) = self.sample {
            turn.check_past("the sample of the history", at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The history gets one revision in each second, and keeps `kept` of them. Returns the verdict of each second.
    fn verdicts(turnover: &mut HistoryTurnover, seconds: std::ops::Range<u64>, kept: u64) -> Vec<bool> {
        Vec::from_iter(seconds.map(|second| {
            let now = Moment::ZERO + Duration::from_secs(second);
            turnover.observe(now, Revision(second - kept), Revision(second))
        }))
    }

    #[test]
    fn a_history_counts_as_short_only_while_it_drops_recent_revisions() {
        let mut turnover = HistoryTurnover::default();
        assert!(!verdicts(&mut turnover, 100..200, 20).contains(&true));
        assert!(!verdicts(&mut turnover, 200..300, 3)[5..].contains(&false));
        assert!(!verdicts(&mut turnover, 300..400, 20)[10..].contains(&true));
    }
}
