//! Draws when which node is killed, and when it starts again. Only one node is away at a time. Pure.

use std::time::Duration;

use raftkv_base::Random;

const AWAY_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kill {
    /// From 0.
    pub node: usize,
    pub at: Duration,
    pub back_at: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    Kill(usize),
    StartAgain(usize),
}

impl Kill {
    pub fn events(self) -> [(Duration, Event); 2] {
        [(self.at, Event::Kill(self.node)), (self.back_at, Event::StartAgain(self.node))]
    }
}

/// One kill in the first half of each period of `every` minutes. The node is back before the period ends.
pub fn draw(seed: u64, minutes: u32, every: u32, nodes: usize) -> Vec<Kill> {
    let periods = minutes.checked_div(every).unwrap_or(0);
    let (mut random, period) = (Random::new(seed), Duration::from_secs(60) * every);
    let kill = |number| {
        let at = period * number + random.between(period / 10, period / 2);
        let away = random.between(period / 20, period / 4).min(AWAY_MAX);
        let node = random.below(nodes as u64) as usize;
        Kill { node, at, back_at: at + away }
    };
    (0..periods).map(kill).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_period_has_one_kill_and_all_nodes_are_back_at_its_end() {
        for seed in 0..50 {
            let kills = draw(seed, 61, 5, 3);
            assert_eq!(kills.len(), 12);
            for (kill, number) in kills.iter().zip(0..) {
                let period = Duration::from_secs(300);
                assert!(kill.at > period * number && kill.at < kill.back_at && kill.back_at < period * (number + 1));
            }
        }
        let spared = (0..3).find(|node| draw(1, 1000, 1, 3).iter().all(|kill| kill.node != *node));
        assert_eq!(spared, None);
    }

    #[test]
    fn no_node_is_killed_without_a_period() {
        assert_eq!(draw(1, 60, 0, 3), []);
    }
}
