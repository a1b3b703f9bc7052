//! Recognizes a [redirected](crate::redirection) call that keeps returning to this member. Its client has no other
//! endpoint that works, and would soon use up its attempts. The event loops of the HTTP port share one table.
//!
//! gRPC does not number the attempts of a call. So two attempts count as one call if they have the same connection,
//! method, message and deadline. A fast loop of equal calls without a deadline also looks like one call. Such a mistake
//! only delays a call that its client repeats anyway.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_base::{Moment, lowered};

use crate::methods::Method;

/// A call is *returning* after this many holds. With a second endpoint that works, all those attempts reach this member
/// for less than one call in 10,000.
const RETURNING_HOLDS: u32 = 18;
/// The table forgets a new call after this many holds without an attempt.
const NEW_CALL_HOLDS: u32 = RETURNING_HOLDS / 2;
/// The table keeps an older call for this many holds. In a cluster without a quorum, the call's next attempts wait for
/// long at the other members.
const OLD_CALL_HOLDS: u32 = 1000;
/// Each attempt sends its remaining time, so the deadlines of one call differ by the delays of the network.
const DEADLINE_TOLERANCE: Duration = Duration::from_millis(250);
/// The table takes about 1 MiB then. A further call never counts as returning.
const CALLS_MAX: usize = 16 * 1024;
const PURGE_INTERVAL: Duration = Duration::from_secs(1);

/// The checksum of a call's message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Fingerprint(u32);

impl Fingerprint {
    pub fn from_message(message: &[u8]) -> Fingerprint {
        Fingerprint(crc32fast::hash(message))
    }
}

/// One attempt of a call, at a member that is cut off.
pub struct CallAttempt {
    pub(crate) method: Method,
    pub(crate) fingerprint: Fingerprint,
    pub(crate) deadline: Option<Moment>,
    /// The time for which the member holds an attempt before it redirects the call.
    pub(crate) hold: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct CallKey {
    connection: u64,
    method: usize,
    fingerprint: Fingerprint,
    /// The last field, so that similar deadlines are neighbours.
    deadline: Option<Moment>,
}

#[derive(Clone, Copy)]
struct Sightings {
    first: Moment,
    kept_until: Moment,
}

#[derive(Default)]
pub struct ReturningCalls {
    calls: BTreeMap<CallKey, Sightings>,
    purge_at: Moment,
}

impl ReturningCalls {
    /// Notes that `attempt` waits on `connection`. Returns whether its call is returning.
    pub fn note(&mut self, connection: u64, attempt: &CallAttempt, now: Moment) -> bool {
        if now >= self.purge_at {
            self.purge_at = now + PURGE_INTERVAL;
            self.calls.retain(|_, sightings| now < sightings.kept_until);
        }
        let CallAttempt { method, fingerprint, deadline, hold } = *attempt;
        let own_key = CallKey { connection, method: method.index(), fingerprint, deadline };
        let (key, first) = match self.find(own_key, now) {
            Some((key, sightings)) => (key, sightings.first),
            None if self.calls.len() >= lowered!("returning_calls_max", CALLS_MAX) => return false,
            None => (own_key, now),
        };
        let age = now.since(first);
        let kept_holds = if age < hold * NEW_CALL_HOLDS { NEW_CALL_HOLDS } else { OLD_CALL_HOLDS };
        self.calls.insert(key, Sightings { first, kept_until: now + hold * kept_holds });
        age >= hold * RETURNING_HOLDS
    }

    fn find(&self, key: CallKey, now: Moment) -> Option<(CallKey, Sightings)> {
        let earliest = CallKey { deadline: key.deadline.map(|at| at - DEADLINE_TOLERANCE), ..key };
        let latest = CallKey { deadline: key.deadline.map(|at| at + DEADLINE_TOLERANCE), ..key };
        let mut similar = self.calls.range(earliest..=latest).map(|(key, sightings)| (*key, *sightings));
        similar.find(|(_, sightings)| now < sightings.kept_until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOLD: Duration = Duration::from_millis(70);

    fn read(message: &[u8], deadline: Option<Moment>) -> CallAttempt {
        CallAttempt { method: Method::RANGE, fingerprint: Fingerprint::from_message(message), deadline, hold: HOLD }
    }

    /// Whether any of 100 attempts at this `interval` counts as returning. `attempt` also gives the connection.
    fn is_recognized(interval: Duration, attempt: impl Fn(u32, Moment) -> (u64, CallAttempt)) -> bool {
        let mut table = ReturningCalls::default();
        (0..100).any(|number| {
            let now = Moment::ZERO + interval * number;
            let (connection, attempt) = attempt(number, now);
            table.note(connection, &attempt, now)
        })
    }

    #[test]
    fn attempts_are_one_call_although_the_network_shifts_their_deadlines() {
        let deadline = |number| Moment::ZERO + Duration::from_secs(60) + HOLD * (number % 3);
        assert!(is_recognized(HOLD, |number, _| (1, read(b"a", Some(deadline(number + 1))))));
        assert!(is_recognized(HOLD, |_, _| (1, read(b"a", None))));
    }

    #[test]
    fn another_deadline_message_or_connection_and_a_long_pause_each_mark_a_new_call() {
        assert!(!is_recognized(HOLD, |_, now| (1, read(b"a", Some(now + Duration::from_secs(60))))));
        assert!(!is_recognized(HOLD, |number, _| (1, read(&number.to_le_bytes(), None))));
        assert!(!is_recognized(HOLD, |number, _| (number.into(), read(b"a", None))));
        assert!(!is_recognized(Duration::from_secs(1), |_, _| (1, read(b"a", None))));
    }

    #[test]
    fn the_table_is_bounded_and_forgets_its_calls() {
        let mut table = ReturningCalls::default();
        for connection in 0..=CALLS_MAX as u64 {
            table.note(connection, &read(b"a", None), Moment::ZERO);
        }
        assert_eq!(table.calls.len(), CALLS_MAX);
        table.note(0, &read(b"b", None), Moment::ZERO + PURGE_INTERVAL);
        assert_eq!(table.calls.len(), 1);
    }
}
