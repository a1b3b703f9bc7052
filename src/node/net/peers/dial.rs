//! The pauses between attempts to connect to a peer, and the result of looking up its name. The first event loop uses both.

use std::net::SocketAddr;
use std::time::Duration;

use raftkv_base::{NodeId, Random};

/// The mean pause while no process answers at a peer's address. The peer may restart without its data, and form a new
/// cluster of its own. This node must reach the peer before that cluster serves clients, so the pause is short. See
/// `PEERS_AWAITED` in `replica/cluster/wrong_cluster.rs`.
const SHORT_PAUSE: Duration = Duration::from_millis(100);

/// Exponential backoff for the attempts to connect. The nominal pause doubles each time, from `min` to `max`. The real
/// pause is a random time between 0.5 and 1.5 times the nominal pause. Several nodes may lose their connections at the
/// same moment. Without this jitter, all their further attempts would coincide too.
#[derive(Debug)]
pub struct Backoff {
    min: Duration,
    max: Duration,
    /// The next nominal pause. It lies between `min` and `max`.
    next: Duration,
}

impl Backoff {
    pub fn new(min: Duration, max: Duration) -> Backoff {
        Backoff { min, max, next: min }
    }

    /// Returns the pause for this attempt, and doubles the next one.
    pub fn pause(&mut self, random: &mut Random) -> Duration {
        let pause = self.next;
        self.next = (pause * 2).min(self.max);
        random.between(pause / 2, pause * 3 / 2)
    }

    /// Like [`Backoff::pause`], but limits the pause to about [`SHORT_PAUSE`].
    pub(crate) fn short_pause(&mut self, random: &mut Random) -> Duration {
        self.pause(random).min(random.between(SHORT_PAUSE / 2, SHORT_PAUSE * 3 / 2))
    }

    /// Starts again from the shortest pause.
    pub fn reset(&mut self) {
        self.next = self.min;
    }
}

/// The result of a look-up.
#[derive(Debug)]
pub struct Resolved {
    pub peer: NodeId,
    /// The number of the connection attempt that started this look-up. The loop ignores the result for an earlier
    /// attempt.
    pub dial: u64,
    /// At least one address, or the reason why the look-up failed.
    pub addresses: Result<Vec<SocketAddr>, String>,
}

#[cfg(any(test, feature = "mutants"))]
impl Backoff {
    pub(super) fn is_shortest(&self) -> bool {
        self.next == self.min
    }

    pub(super) fn check_invariants(&self) {
        // The settings allow a `min` above `max`.
        let bounds = self.min.min(self.max)..=self.min.max(self.max);
        assert!(bounds.contains(&self.next), "the pause is out of bounds: {self:?}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_doubles_to_its_bound_with_half_of_jitter_and_starts_over_after_success() {
        let (min, max) = (Duration::from_millis(50), Duration::from_secs(1));
        for seed in 0..100 {
            let (mut backoff, mut random) = (Backoff::new(min, max), Random::new(seed));
            for expected_ms in [50, 100, 200, 400, 800, 1000, 1000, 1000] {
                let expected = Duration::from_millis(expected_ms);
                let pause = backoff.pause(&mut random);
                assert!((expected / 2..=expected * 3 / 2).contains(&pause), "seed {seed}: {pause:?} for {expected:?}");
            }
            backoff.reset();
            assert!(backoff.pause(&mut random) <= min * 3 / 2, "seed {seed}");
        }
    }
}
