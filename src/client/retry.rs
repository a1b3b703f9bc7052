//! The client's retry loop. It pauses between attempts, and stops at the deadline or after an interrupt.
//!
//! The loop knows no requests and no nodes. Each attempt decides whether another attempt is safe.

use std::time::Duration;

use raftkv_api::ErrorCode;
use raftkv_base::Random;

use super::{Deadline, Error};

/// The backoff begins at the minimum, and doubles after each attempt up to the maximum. Each pause is a random time
/// between half of the backoff and the whole backoff.
pub(super) const BACKOFF_MIN: Duration = Duration::from_millis(10);
pub(super) const BACKOFF_MAX: Duration = Duration::from_millis(200);
const STEADY_PAUSE: Duration = Duration::from_millis(20);

/// The error of one attempt, and the decision whether to try again.
pub(super) enum Failure {
    /// Another attempt would be unsafe or useless.
    Final(Error),
    /// Another attempt is safe. If no time is left for another attempt, the call returns this error.
    Retry(Error),
    /// The request was certainly not applied, and this node would refuse it again. The client asks each other node
    /// once.
    TryOtherNode(Error),
}

impl Failure {
    pub(super) fn retry_if_temporary(error: Error) -> Failure {
        if error.is_temporary() { Failure::Retry(error) } else { Failure::Final(error) }
    }

    pub(super) fn error(&self) -> &Error {
        let (Failure::Final(error) | Failure::Retry(error) | Failure::TryOtherNode(error)) = self;
        error
    }
}

/// How long the loop pauses between attempts, and when it gives up.
pub(super) enum RetryPacing<'a> {
    /// Growing random pauses, for calls to the whole cluster. The loop ends if the next pause would reach the deadline.
    Backoff(&'a mut Random),
    /// Equal pauses, for calls to one node. The loop ends if the next pause would reach the deadline.
    Steady,
    /// Equal pauses, for calls that wait for one node. The loop never ends before the deadline.
    SteadyUntilDeadline,
}

impl RetryPacing<'_> {
    /// The pause before the next attempt. Returns `None` if the loop must give up.
    fn next_pause(&mut self, backoff: Duration, deadline: Deadline<'_>) -> Option<Duration> {
        let ends_in_time = |pause: Duration| raftkv_clock::instant() + pause < deadline.until;
        match self {
            RetryPacing::Backoff(random) => {
                let pause = random.between(backoff / 2, backoff);
                ends_in_time(pause).then(|| pause.min(longest_pause(deadline.time_left(), backoff)))
            }
            RetryPacing::Steady => ends_in_time(STEADY_PAUSE).then_some(STEADY_PAUSE),
            RetryPacing::SteadyUntilDeadline => ends_in_time(Duration::ZERO).then_some(STEADY_PAUSE),
        }
    }
}

/// Repeats `attempt` until it succeeds, its failure is final, or the deadline comes.
pub(super) fn retry<T>(
    deadline: Deadline<'_>,
    mut pacing: RetryPacing<'_>,
    mut attempt: impl FnMut() -> Result<T, Failure>,
) -> Result<T, Error> {
    let mut backoff = BACKOFF_MIN;
    // The error of the previous attempt, if that error was `Unreachable` or `busy`.
    let mut previous_cause = None;
    loop {
        let error = match attempt() {
            Ok(done) => return Ok(done),
            Err(Failure::Final(error)) => return Err(error),
            Err(Failure::Retry(error) | Failure::TryOtherNode(error)) => error,
        };
        let pause = pacing.next_pause(backoff, deadline);
        if deadline.is_interrupted() {
            return Err(Error::Interrupted);
        }
        let is_unreachable = matches!(error, Error::Unreachable { .. });
        let Some(pause) = pause else {
            // If the deadline has cut the last attempt short, its error only says that the time ran out. The previous
            // error names the real cause, such as a revoked certificate.
            let is_cut_short = is_unreachable && deadline.has_passed();
            return Err(previous_cause.filter(|_| is_cut_short).unwrap_or(error));
        };
        let backs_off = matches!(pacing, RetryPacing::Backoff(_));
        previous_cause = ((is_unreachable || error.is(ErrorCode::Busy)) && backs_off).then_some(error);
        deadline.pause(pause);
        backoff = (backoff * 2).min(BACKOFF_MAX);
    }
}

/// Limits a pause, so that the next attempt still has time to get its answer. Without this limit, the client could send
/// a write just before the deadline. The write would end with an unknown outcome, even if the node was about to refuse
/// it.
///
/// The limit reserves half of `backoff` for the attempt. A random pause takes at least as long, so no further pause
/// fits before the deadline. So the attempt after a shortened pause is the last attempt.
fn longest_pause(time_left: Duration, backoff: Duration) -> Duration {
    time_left.saturating_sub(backoff / 2)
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
