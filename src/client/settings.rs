//! The settings of a client: its time limits, the nodes that may answer reads, and the flag that interrupts a call.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use raftkv_api::ReadBy;
use raftkv_base::Random;

use super::Deadline;

/// The client caps each timeout at this value. Callers write `Duration::MAX` for "no timeout", and adding
/// `Duration::MAX` to an `Instant` would panic.
pub(super) const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

#[derive(Clone, Debug)]
pub struct ClientSettings {
    /// Time limit for one call, including connecting and retries.
    pub timeout: Duration,
    /// Time limit for connecting to one address. The wait for the node's first answer gets the same time. With
    /// credentials, both limits are three times as long.
    pub dial_timeout: Duration,
    /// The nodes that may answer reads. With `Any`, the client stays with the node that it has reached. This node
    /// answers reads itself, even if it does not lead.
    pub read_by: ReadBy,
    /// Seed of the random pauses between attempts. With 0, the default, each client draws a seed of its own, so that
    /// clients don't retry at the same moments.
    pub seed: u64,
    /// Another thread or a signal handler can set this flag to `true`, to end the current call. The client never sets
    /// the flag back to `false`.
    pub interrupt: Option<Arc<AtomicBool>>,
}

impl Default for ClientSettings {
    fn default() -> ClientSettings {
        ClientSettings {
            timeout: Duration::from_secs(5),
            dial_timeout: Duration::from_secs(1),
            read_by: ReadBy::Leader,
            seed: 0,
            interrupt: None,
        }
    }
}

impl ClientSettings {
    /// The generator for the pauses of a new client.
    pub(super) fn random(&self) -> Random {
        // The standard library gives each `RandomState` other keys, which stem from the system's entropy.
        Random::new(if self.seed == 0 { RandomState::new().hash_one(()) } else { self.seed })
    }

    /// The deadline of a call that begins now.
    pub(super) fn deadline(&self) -> Deadline<'_> {
        self.deadline_in(self.timeout)
    }

    /// A deadline that lies `time` from now, with the caller's interrupt flag.
    pub(super) fn deadline_in(&self, time: Duration) -> Deadline<'_> {
        Deadline { until: raftkv_clock::instant() + time, interrupt: self.interrupt.as_deref() }
    }
}
