//! Plans the kills, the replacements and the renewals of a run. No step touches the permanent node's process. Pure.

use std::time::Duration;

use raftkv_base::Random;

use super::NODES;

const AWAY_MAX: Duration = Duration::from_secs(60);
/// The number of positions after that of the permanent node.
const OTHER_NODES: usize = NODES - 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Kills a node, and starts it again after `away`.
    Kill { position: usize, away: Duration },
    /// Replaces a machine, and then hands the lead to the node at `leader_position`.
    Replace { position: usize, leader_position: usize },
    /// Renews the tokens and the certificates, and rotates the audit logs.
    Renew,
}

/// The time from one step of each kind to the next. An interval of zero turns that kind off.
#[derive(Clone, Copy, Debug)]
pub struct Intervals {
    pub kill: Duration,
    pub replace: Duration,
    pub renew: Duration,
}

/// Returns the steps with their times, in order. Each whole interval of the run has one step of its kind.
pub fn draw(seed: u64, run: Duration, intervals: Intervals) -> Vec<(Duration, Step)> {
    let Intervals { kill, replace, renew } = intervals;
    let mut random = Random::new(seed);
    let mut steps = Vec::new();
    for start in starts(run, kill) {
        let at = start + random.between(kill / 10, kill / 2);
        let away = random.between(kill / 20, kill / 4).min(AWAY_MAX);
        let position = 1 + random.below(OTHER_NODES as u64) as usize;
        steps.push((at, Step::Kill { position, away }));
    }
    for (number, start) in starts(run, replace).enumerate() {
        // The lead goes round. So the permanent node serves in both roles, and some replacements destroy the leader.
        let step = Step::Replace { position: 1 + number % OTHER_NODES, leader_position: (number + 2) % NODES };
        steps.push((start + replace / 2, step));
    }
    steps.extend(starts(run, renew).map(|start| (start + renew / 2, Step::Renew)));
    steps.sort_by_key(|(at, _)| *at);
    steps
}

/// The start of each whole interval.
fn starts(run: Duration, interval: Duration) -> impl Iterator<Item = Duration> {
    let count = run.as_secs().checked_div(interval.as_secs()).unwrap_or(0);
    (0..count as u32).map(move |number| interval * number)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::soak::cluster::PERMANENT_POSITION;

    const MINUTE: Duration = Duration::from_secs(60);
    const OFF: Intervals = Intervals { kill: Duration::ZERO, replace: Duration::ZERO, renew: Duration::ZERO };

    #[test]
    fn each_interval_has_one_kill_and_all_nodes_are_back_at_its_end() {
        let interval = 5 * MINUTE;
        for seed in 0..50 {
            let steps = draw(seed, 61 * MINUTE, Intervals { kill: interval, ..OFF });
            assert_eq!(steps.len(), 12);
            for ((at, step), number) in steps.into_iter().zip(0..) {
                let Step::Kill { away, .. } = step else { panic!("seed {seed}: {step:?}") };
                assert!(at > interval * number && at + away < interval * (number + 1), "seed {seed}");
            }
        }
    }

    #[test]
    fn only_the_permanent_node_is_spared() {
        for intervals in [Intervals { kill: MINUTE, ..OFF }, Intervals { replace: MINUTE, ..OFF }] {
            let mut is_spared = [true; NODES];
            for (_, step) in draw(1, 1000 * MINUTE, intervals) {
                if let Step::Kill { position, .. } | Step::Replace { position, .. } = step {
                    is_spared[position] = false;
                }
            }
            assert_eq!(is_spared, std::array::from_fn(|position| position == PERMANENT_POSITION));
        }
    }

    #[test]
    fn a_replacement_destroys_the_leader_and_the_permanent_node_leads_afterwards() {
        let steps = draw(1, 2 * MINUTE, Intervals { replace: MINUTE, ..OFF });
        assert_eq!(steps[0].1, Step::Replace { position: 1, leader_position: 2 });
        assert_eq!(steps[1].1, Step::Replace { position: 2, leader_position: PERMANENT_POSITION });
    }

    #[test]
    fn nothing_happens_without_an_interval() {
        assert_eq!(draw(1, 60 * MINUTE, OFF), []);
    }
}
