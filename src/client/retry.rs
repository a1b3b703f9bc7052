//! The client's retry loop. It owns the pauses, the deadline and the interruption.
//!
//! The loop knows no requests and no nodes. Each attempt decides whether another attempt is safe.

use std::time::{Duration, Instant};

use raftkv_base::Random;

use super::{Deadline, Error};

/// The limit of the pause between two attempts begins at the minimum, and doubles up to the maximum. Each pause is
/// random, between half of the limit and the limit.
pub(super) const BACKOFF_MIN: Duration = Duration::from_millis(10);
pub(super) const BACKOFF_MAX: Duration = Duration::from_millis(200);
const STEADY_PAUSE: Duration = Duration::from_millis(20);

/// How one attempt failed.
pub(super) enum Failure {
    /// Another attempt would be unsafe or useless.
    Final(Error),
    /// Another attempt is safe. If there is no time for one, the call returns this error.
    Again(Error),
    /// The request was certainly not applied, and this node would refuse it again. The client asks each other node
    /// once.
    Elsewhere(Error),
}

impl Failure {
    pub(super) fn error(&self) -> &Error {
        let (Failure::Final(error) | Failure::Again(error) | Failure::Elsewhere(error)) = self;
        error
    }
}

/// The pauses between attempts, and the time of the last attempt.
pub(super) enum RetryPacing<'a> {
    /// Growing random pauses, for calls to the whole cluster. The loop ends if the next pause would reach the deadline.
    Backoff(&'a mut Random),
    /// Equal pauses, for calls to one node. The loop ends if the next pause would reach the deadline.
    Steady,
    /// Equal pauses, for calls that wait for one node. The loop never ends before the deadline.
    SteadyUntilDeadline,
}

/// Repeats `attempt` until it succeeds, its failure is final, or `deadline` ends.
pub(super) fn retry<T>(
    deadline: Deadline<'_>,
    mut pacing: RetryPacing<'_>,
    mut attempt: impl FnMut() -> Result<T, Failure>,
) -> Result<T, Error> {
    let mut backoff = BACKOFF_MIN;
    let mut earlier = None;
    loop {
        let error = match attempt() {
            Ok(done) => return Ok(done),
            Err(Failure::Final(error)) => return Err(error),
            Err(Failure::Again(error) | Failure::Elsewhere(error)) => error,
        };
        let pause = match &mut pacing {
            RetryPacing::Backoff(random) => random.between(backoff / 2, backoff),
            RetryPacing::Steady | RetryPacing::SteadyUntilDeadline => STEADY_PAUSE,
        };
        if deadline.is_interrupted() {
            return Err(Error::Interrupted);
        }
        let time_needed = if matches!(pacing, RetryPacing::SteadyUntilDeadline) { Duration::ZERO } else { pause };
        let is_unreachable = matches!(error, Error::Unreachable { .. });
        if Instant::now() + time_needed >= deadline.until {
            // An attempt that the deadline has cut short would hide the cause, such as a revoked certificate.
            let is_cut_short = is_unreachable && Instant::now() >= deadline.until;
            return Err(earlier.filter(|_| is_cut_short).unwrap_or(error));
        }
        let backs_off = matches!(pacing, RetryPacing::Backoff(_));
        earlier = (is_unreachable && backs_off).then_some(error);
        let left = deadline.until.saturating_duration_since(Instant::now());
        deadline.pause(if backs_off { pause.min(longest_pause(left, backoff)) } else { pause });
        backoff = (backoff * 2).min(BACKOFF_MAX);
    }
}

/// The last attempt needs time for its answer. Otherwise the deadline would turn a certain refusal into an unknown
/// outcome. It gets the shortest pause of `backoff`, so that no further attempt fits after it.
fn longest_pause(left: Duration, backoff: Duration) -> Duration {
    left.saturating_sub(backoff / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_attempt_has_time_for_its_answer() {
        let longest = |left_ms| longest_pause(Duration::from_millis(left_ms), BACKOFF_MAX);
        assert_eq!(longest(151), Duration::from_millis(51));
        assert_eq!(longest(99), Duration::ZERO);
        assert!(longest(300) >= BACKOFF_MAX, "earlier pauses keep their length");
    }
}
