//! Reports the refusals at each [`CapacityLimit`] in the log, and as problems. Waits for memory get a notice. Pure.

use std::time::Duration;

use raftkv_api::CapacityLimit;
use raftkv_base::limits::WARNING_PAUSE;
use raftkv_base::{Moment, OptionNames, Worded};
use raftkv_health::Problem;
use raftkv_interthread::counters::RefusalCounts;

/// After this time without a refusal, the overload is over, and only a notice remains.
const OVER_AFTER: Duration = Duration::from_secs(3);
/// The notice ends this long after the last refusal.
const SHOWN_FOR: Duration = Duration::from_secs(120);

/// The total of one limit's refusals at some time.
#[derive(Clone, Copy, Debug, Default)]
struct Reading {
    at: Moment,
    total: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct LimitHistory {
    last_rise: Reading,
    /// The total of this reading is at most the total of `last_rise`.
    last_warning: Reading,
}

#[derive(Debug, Default)]
pub struct RefusalReport {
    limits: [LimitHistory; CapacityLimit::ALL.len()],
    /// The total of the waits for memory, and the time of its last rise.
    memory_wait: (Duration, Moment),
}

impl RefusalReport {
    pub fn tick(&mut self, now: Moment, counts: &RefusalCounts, names: OptionNames) {
        if counts.memory_wait() > self.memory_wait.0 {
            self.memory_wait = (counts.memory_wait(), now);
        }
        for (limit, LimitHistory { last_rise, last_warning }) in CapacityLimit::ALL.into_iter().zip(&mut self.limits) {
            let total = counts.total(limit);
            if total == last_warning.total {
                continue;
            }
            if total > last_rise.total {
                *last_rise = Reading { at: now, total };
            }
            if last_warning.total == 0 || now.since(last_warning.at) >= WARNING_PAUSE {
                *last_warning = Reading { at: now, total };
                log::warn!("{}", Problem::Refusals { limit, total, is_over: false }.worded(names));
            }
        }
    }

    pub fn add_problems(&self, now: Moment, counts: &RefusalCounts, problems: &mut Vec<Problem>) {
        let (waited, risen_at) = self.memory_wait;
        if !waited.is_zero() && now.since(risen_at) < SHOWN_FOR {
            problems.push(Problem::MemoryWait(waited));
        }
        for (limit, LimitHistory { last_rise, .. }) in CapacityLimit::ALL.into_iter().zip(&self.limits) {
            let total = counts.total(limit);
            if total == 0 {
                continue;
            }
            let age = if total > last_rise.total { Duration::ZERO } else { now.since(last_rise.at) };
            if age < SHOWN_FOR {
                problems.push(Problem::Refusals { limit, total, is_over: age >= OVER_AFTER });
            }
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self) {
        for history in &self.limits {
            assert!(
                history.last_warning.total <= history.last_rise.total,
                "a warning names unseen refusals: {history:?}"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use raftkv_health::ProblemKind::{MemoryWait, Overloaded, RateLimited, WasOverloaded};

    use super::*;

    #[test]
    fn a_refusal_under_load_is_a_problem_while_it_lasts_and_a_rate_limit_is_only_a_notice() {
        let (mut report, counts, mut now) = (RefusalReport::default(), RefusalCounts::default(), Moment::ZERO);
        let kinds = |report: &RefusalReport, now| {
            let mut problems = Vec::new();
            report.add_problems(now, &counts, &mut problems);
            Vec::from_iter(problems.iter().map(Problem::kind))
        };
        for limit in CapacityLimit::ALL.repeat(2) {
            let [at_once, later] =
                if limit == CapacityLimit::UserRate { [RateLimited; 2] } else { [Overloaded, WasOverloaded] };
            assert_eq!(kinds(&report, now), []);
            counts.count(limit);
            assert_eq!(kinds(&report, now), [at_once]);
            report.tick(now, &counts, OptionNames::OF_NODE);
            assert_eq!(kinds(&report, now + OVER_AFTER / 2), [at_once]);
            assert_eq!(kinds(&report, now + OVER_AFTER), [later]);
            now = now + SHOWN_FOR;
        }
        counts.add_memory_wait(Duration::from_millis(100));
        report.tick(now, &counts, OptionNames::OF_NODE);
        assert_eq!([kinds(&report, now), kinds(&report, now + SHOWN_FOR)], [vec![MemoryWait], vec![]]);
    }
}
