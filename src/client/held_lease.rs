//! A lease with a thread that keeps it alive. The thread has a connection of its own.
//!
//! The cluster begins the time to live after the request was sent, and its clock may run faster than the holder's. So the
//! holder counts from the sending, and subtracts the drift. Its clock counts suspended time.
//!
//! | lease | event | next state |
//! |---|---|---|
//! | held | a keep-alive is acknowledged before the deadline | held, with a later deadline |
//! | held | the deadline passes, the cluster has ended the lease, or the required key is gone | lost |
//! | lost | any | lost; the thread sends no further keep-alive |

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use raftkv_api as api;
use raftkv_api::{ErrorCode, LeaseCommand, ReadBy, Request};
use raftkv_base::limits::LEASE_DRIFT_PERCENT;
use raftkv_base::{LeaseId, Moment, time_text};

use super::retry::Failure;
use super::{Client, ClientSettings, Error};

const KEEP_ALIVES_PER_TTL: u32 = 5;
/// A keep-alive waits for this fraction of the time to live. Time then remains for two other nodes.
const ATTEMPTS_PER_TTL: u32 = 4;
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// An election can delay the answer to a grant until the lease is nearly over.
const GRANTS_MAX: usize = 3;
/// A condition variable does not count suspended time, so each wait reads the clock this often.
const WAIT_SLICE: Duration = Duration::from_secs(1);

/// A lease that stays alive while this value exists and the cluster answers. A drop ends the lease, like
/// [`HeldLease::end`]. It blocks for the shorter of the time to live and the client's timeout at most.
#[derive(Debug)]
#[must_use = "a drop ends the lease"]
pub struct HeldLease {
    id: LeaseId,
    ttl: Duration,
    deadline: Arc<LeaseDeadline>,
    /// Ends the thread's current call.
    interrupt: Arc<AtomicBool>,
    /// Ends the lease. `None`: it has done so.
    client: Option<Client>,
}

#[derive(Debug, Default)]
struct LeaseDeadline {
    /// The lease certainly lasts until then. Read the clock under this lock, or a lost lease could come back.
    until: Mutex<Moment>,
    lost: Condvar,
    /// The lease was lost before its deadline.
    is_broken: AtomicBool,
    required_key: OnceLock<Bytes>,
}

impl Client {
    /// Begins a lease, and keeps it alive in a thread.
    pub fn hold_lease(&mut self, ttl: Duration) -> Result<HeldLease, Error> {
        let (id, until) = self.grant_in_time(ttl)?;
        let deadline = Arc::new(LeaseDeadline { until: Mutex::new(until), ..LeaseDeadline::default() });
        let interrupt = Arc::<AtomicBool>::default();
        let sibling = |time: Duration, interrupt| {
            let timeout = time.min(self.settings().timeout);
            self.sibling(ClientSettings { timeout, interrupt, read_by: ReadBy::Leader, ..self.settings().clone() })
        };
        // A repeated keep-alive does no harm, so it needs no session.
        let keeper = sibling(ttl / ATTEMPTS_PER_TTL, Some(interrupt.clone())).without_session();
        let lease = HeldLease { id, ttl, deadline: deadline.clone(), interrupt, client: Some(sibling(ttl, None)) };
        match std::thread::Builder::new().name("raftkv-lease".into()).spawn(move || keep(keeper, id, ttl, &deadline)) {
            Ok(_) => Ok(lease),
            Err(error) => Err(Error::Refused(api::Error::new(
                ErrorCode::Busy,
                format!("the thread for the keep-alives can't start: {error}"),
            ))),
        }
    }

    fn grant_in_time(&mut self, ttl: Duration) -> Result<(LeaseId, Moment), Error> {
        for _ in 0..GRANTS_MAX {
            let (id, until) = with_deadline(ttl, || self.grant_lease(ttl))?;
            if until.since(raftkv_clock::now()) >= ttl / 2 {
                return Ok((id, until));
            }
        }
        Err(too_short(ttl))
    }
}

pub(super) fn too_short(ttl: Duration) -> Error {
    let message =
        format!("the cluster answers too slowly for a lease of {}; use a longer time to live", time_text(ttl));
    Error::Refused(api::Error::new(ErrorCode::LeaseExpired, message))
}

fn without_drift(ttl: Duration) -> Duration {
    ttl / 100 * (100 - LEASE_DRIFT_PERCENT)
}

/// Runs a grant or a keep-alive, and adds the deadline that its answer proves.
fn with_deadline<T>(ttl: Duration, call: impl FnOnce() -> Result<T, Error>) -> Result<(T, Moment), Error> {
    let sent = raftkv_clock::now();
    let answer = call()?;
    #[cfg(feature = "mutants")]
    let sent = mutant_count_from_answer(sent);
    Ok((answer, sent + without_drift(ttl)))
}

/// The thread of a lease.
fn keep(mut client: Client, id: LeaseId, ttl: Duration, deadline: &LeaseDeadline) {
    let due_with_left = without_drift(ttl) - ttl / KEEP_ALIVES_PER_TTL;
    while !deadline.wait_lost(deadline.time_left().saturating_sub(due_with_left).max(RETRY_PAUSE)) {
        match with_deadline(ttl, || client.keep_lease(id)) {
            Ok((_, until)) => {
                deadline.extend(until);
                // The next keep-alive checks again.
                let _ = deadline.check_key(&mut client);
            }
            Err(error) if error.is(ErrorCode::LeaseExpired) => deadline.lose(),
            Err(_) => client.leave(),
        }
    }
}

impl LeaseDeadline {
    fn until(&self) -> MutexGuard<'_, Moment> {
        self.until.lock().expect("no holder of this lock panics")
    }

    fn time_left(&self) -> Duration {
        self.until().since(raftkv_clock::now())
    }

    fn extend(&self, later: Moment) {
        let mut until = self.until();
        if raftkv_clock::now() < *until {
            *until = later;
        }
    }

    fn check_key(&self, client: &mut Client) -> Result<(), Error> {
        if let Some(key) = self.required_key.get()
            && client.get(key.clone())?.is_none()
        {
            self.lose();
        }
        Ok(())
    }

    fn lose(&self) {
        let mut until = self.until();
        self.is_broken.fetch_or(raftkv_clock::now() < *until, Ordering::Relaxed);
        *until = Moment::ZERO;
        self.lost.notify_all();
    }

    fn wait_lost(&self, wait: Duration) -> bool {
        let (end, mut until) = (raftkv_clock::now() + wait, self.until());
        loop {
            let now = raftkv_clock::now();
            if now >= end.min(*until) {
                return now >= *until;
            }
            let slice = end.min(*until).since(now).min(WAIT_SLICE);
            until = self.lost.wait_timeout(until, slice).expect("no holder of this lock panics").0;
        }
    }
}

impl HeldLease {
    pub fn id(&self) -> LeaseId {
        self.id
    }

    /// The lease does not expire within this time, even if no node answers any more. Zero: the lease is lost for good.
    pub fn time_left(&self) -> Duration {
        self.deadline.time_left()
    }

    /// Waits until the lease is lost, for `wait` at most. Returns whether it is lost.
    pub fn wait_lost(&self, wait: Duration) -> bool {
        self.deadline.wait_lost(wait)
    }

    /// Ends the lease, and deletes its keys. After an error, the lease expires by itself.
    pub fn end(mut self) -> Result<(), Error> {
        self.end_once()
    }

    /// Whether somebody has ended the lease or deleted its required key, while it had time left. The last check counts.
    #[doc(hidden)]
    pub fn is_broken(&self) -> bool {
        self.deadline.is_broken.load(Ordering::Relaxed)
    }

    /// Waits for a keep-alive if little time is left. Returns whether the lease is still held.
    pub(super) fn await_fresh(&self) -> bool {
        while self.time_left() < self.ttl / 2 && !self.wait_lost(RETRY_PAUSE) {}
        !self.time_left().is_zero()
    }

    /// The lease counts as lost after somebody has deleted `key`.
    pub(super) fn require_key(&self, key: Bytes) {
        self.deadline.required_key.get_or_init(|| key);
    }

    /// Reads the required key now, and not only after the next keep-alive.
    pub(super) fn check_key(&mut self) -> Result<(), Error> {
        let client = self.client.as_mut().filter(|_| !self.deadline.time_left().is_zero());
        client.map_or(Ok(()), |client| self.deadline.check_key(client))
    }

    fn end_once(&mut self) -> Result<(), Error> {
        self.deadline.lose();
        self.interrupt.store(true, Ordering::Relaxed);
        self.client.take().map_or(Ok(()), |mut client| end_without_session(&mut client, self.id))
    }
}

/// A repeated end does no harm. A session for each unlock would cost a durable write, and displace the sessions of others.
fn end_without_session(client: &mut Client, id: LeaseId) -> Result<(), Error> {
    let request = Request::Lease(LeaseCommand::End(id));
    // This node may hang, so half of the time remains for the others.
    let ended = client.with_retries(|client, deadline| match client.attempt(&request, deadline.half()) {
        Err(Failure::Final(error @ Error::OutcomeUnknown { .. })) => {
            client.leave();
            Err(Failure::Again(error))
        }
        other => other,
    });
    match ended {
        Err(error) if !error.is(ErrorCode::LeaseExpired) => Err(error),
        _ => Ok(()),
    }
}

impl Drop for HeldLease {
    fn drop(&mut self) {
        // After an error, the lease expires by itself.
        let _ = self.end_once();
    }
}

/// A planted bug: the client trusts its lease for longer than the cluster keeps it.
#[cfg(feature = "mutants")]
fn mutant_count_from_answer(sent: Moment) -> Moment {
    use raftkv_base::guard::{Guard, holds};

    if holds(Guard::LeaseFromSending) { sent } else { raftkv_clock::now() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_counts_from_the_sending_less_the_drift() {
        let slow_call = || {
            let arrived = raftkv_clock::now();
            while raftkv_clock::now() == arrived {}
            Ok(arrived)
        };
        let before = raftkv_clock::now();
        let (arrived, until) = with_deadline(Duration::from_secs(10), slow_call).unwrap();
        assert!((before..=arrived).contains(&(until - Duration::from_secs(9))));
    }

    #[test]
    fn a_late_answer_does_not_bring_a_lost_lease_back() {
        let deadline = LeaseDeadline { until: Mutex::new(raftkv_clock::now()), ..LeaseDeadline::default() };
        deadline.extend(raftkv_clock::now() + Duration::from_secs(60));
        assert!(deadline.wait_lost(Duration::ZERO));
    }
}
