//! A lease with a thread that keeps it alive. The keep-alives have a connection of their own.
//!
//! The *holder* is the program that owns the lease. The holder must never rely on a lease that has expired in the
//! cluster. The cluster starts the time to live (TTL) at some moment after the holder has sent the request. The
//! cluster's clock may also run faster. So the holder counts the TTL from the moment at which it sent the request, and
//! subtracts the allowed clock drift. The holder's clock also counts the time in which its machine is suspended.
//!
//! A lease can have a *required key*, such as the key of a lock. The lease counts as lost if that key is deleted.
//!
//! | lease | event | next state |
//! |---|---|---|
//! | held | a keep-alive is acknowledged before the expiry | held, with a later expiry |
//! | held | the expiry passes, the cluster has revoked the lease, or the required key is gone | lost |
//! | lost | any | lost; the thread sends no further keep-alive |

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use raftkv_api as api;
use raftkv_api::{ErrorCode, LeaseCommand, ReadBy, Request};
use raftkv_base::limits::LEASE_DRIFT_PERCENT;
use raftkv_base::{LeaseId, Moment, time_text};

use super::retry::Failure;
use super::threads::{self, Monitored};
use super::{Client, ClientSettings, Error};

const KEEP_ALIVES_PER_TTL: u32 = 5;
/// The timeout of one keep-alive is the TTL divided by `ATTEMPTS_PER_TTL`. If a node hangs, time remains to try two
/// other nodes.
const ATTEMPTS_PER_TTL: u32 = 4;
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// An election can delay the answer to a grant until the lease has nearly expired. The client then asks for a new
/// lease, and makes at most this many attempts.
const GRANT_ATTEMPTS_MAX: usize = 3;
/// The timeout of a condition variable stands still while the machine is suspended. So a waiting thread wakes up at
/// this interval to read the clock.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A lease that stays alive while this value exists and the cluster answers. A drop revokes the lease, like
/// [`HeldLease::end`]. The drop blocks for at most the time to live or the client's timeout, whichever is shorter.
#[derive(Debug)]
#[must_use = "a drop ends the lease"]
pub struct HeldLease {
    id: LeaseId,
    ttl: Duration,
    validity: Arc<LeaseValidity>,
    /// Interrupts the current call of the keep-alive thread.
    interrupt: Arc<AtomicBool>,
    /// The client that revokes the lease. It is `None` after the revocation.
    client: Option<Client>,
}

/// How long the lease is certainly valid. The holder shares this state with the keep-alive thread.
#[derive(Debug, Default)]
struct LeaseValidity {
    /// The lease certainly lasts until this moment. An earlier loss wakes the waiting threads.
    ///
    /// Read the clock only while holding this mutex. Otherwise the keep-alive thread could read the clock just before
    /// the expiry. The holder could then see the lease expire, and the thread would extend the lost lease afterwards.
    until: Monitored<Moment>,
    /// Whether the lease was lost before `until`, because it was revoked or its required key was deleted.
    is_broken: AtomicBool,
    /// The lease counts as lost if this key is deleted. A `Lock` stores its own key here.
    required_key: OnceLock<Bytes>,
    /// The error of the last keep-alive, if it has failed.
    failure: Mutex<Option<Error>>,
}

impl Client {
    /// Grants a lease, and keeps it alive in a thread.
    ///
    /// ```no_run
    /// # mod raftkv { pub use {raftkv_api as api, raftkv_client as client}; }
    /// use std::time::Duration;
    ///
    /// use raftkv::api::Lifetime;
    /// use raftkv::client::{Client, ClientSettings};
    ///
    /// let mut client = Client::new(vec!["localhost:5001".to_string()], ClientSettings::default());
    /// client.put_expiring("code", "4711", Lifetime::Ttl(Duration::from_secs(30))).unwrap();
    /// loop {
    ///     let lease = client.hold_lease(Duration::from_secs(10)).unwrap();
    ///     client.put_expiring("services/web/1", "10.0.0.7:80", Lifetime::Lease(lease.id())).unwrap();
    ///     lease.wait_lost(Duration::MAX); // After a long outage, the service registers again.
    /// }
    /// ```
    pub fn hold_lease(&mut self, ttl: Duration) -> Result<HeldLease, Error> {
        let (id, until) = self.grant_in_time(ttl)?;
        let validity = Arc::new(LeaseValidity { until: Monitored::new(until), ..LeaseValidity::default() });
        let interrupt = Arc::<AtomicBool>::default();
        let keeper = self.sibling_for_lease(ttl / ATTEMPTS_PER_TTL, Some(interrupt.clone()));
        let revoker = self.sibling_for_lease(ttl, None);
        let lease = HeldLease { id, ttl, validity: validity.clone(), interrupt, client: Some(revoker) };
        match threads::spawn("raftkv-lease", move || keep_alive(keeper, id, ttl, &validity)) {
            Ok(()) => Ok(lease),
            Err(error) => Err(Error::Refused(api::Error::new(
                ErrorCode::Busy,
                format!("the thread for the keep-alives can't start: {error}"),
            ))),
        }
    }

    fn sibling_for_lease(&self, timeout: Duration, interrupt: Option<Arc<AtomicBool>>) -> Client {
        let timeout = timeout.min(self.settings().timeout);
        self.sibling(ClientSettings { timeout, interrupt, read_by: ReadBy::Leader, ..self.settings().clone() })
    }

    /// Grants a lease, and returns its id and its expiry. At least half of the TTL must remain when the answer arrives.
    /// Otherwise the client asks for a new lease.
    fn grant_in_time(&mut self, ttl: Duration) -> Result<(LeaseId, Moment), Error> {
        for _ in 0..GRANT_ATTEMPTS_MAX {
            let (id, until) = with_expiry(ttl, || self.grant_lease(ttl))?;
            if until.since(raftkv_clock::now()) >= ttl / 2 {
                return Ok((id, until));
            }
        }
        Err(ttl_too_short(ttl))
    }
}

pub(super) fn ttl_too_short(ttl: Duration) -> Error {
    let message =
        format!("the cluster answers too slowly for a lease of {}; use a longer time to live", time_text(ttl));
    Error::Refused(api::Error::new(ErrorCode::LeaseExpired, message))
}

fn without_drift(ttl: Duration) -> Duration {
    ttl / 100 * (100 - LEASE_DRIFT_PERCENT)
}

/// Runs a grant or a keep-alive. Returns the answer, and the moment until which the lease is now certainly valid.
fn with_expiry<T>(ttl: Duration, call: impl FnOnce() -> Result<T, Error>) -> Result<(T, Moment), Error> {
    let sent = raftkv_clock::now();
    let answer = call()?;
    Ok((answer, lease_valid_until(ttl, sent..raftkv_clock::now())))
}

/// The moment until which a lease is certainly valid after a successful grant or keep-alive. `call` lasts from the sending to the
/// answer.
fn lease_valid_until(ttl: Duration, call: Range<Moment>) -> Moment {
    #[cfg(feature = "mutants")]
    let call = mutant_count_from_answer(call);
    call.start + without_drift(ttl)
}

/// The keep-alive thread. It runs until the lease is lost.
fn keep_alive(mut client: Client, id: LeaseId, ttl: Duration, validity: &LeaseValidity) {
    let time_left_at_keep_alive = without_drift(ttl) - ttl / KEEP_ALIVES_PER_TTL;
    // A read waits for the cluster's long requests, and its timeout closes the connection. The login of a new connection waits for
    // them too. So the keep-alives must not share a connection with the reads of the required key.
    let mut reader = client.clone();
    loop {
        let pause = validity.time_left().saturating_sub(time_left_at_keep_alive).max(RETRY_PAUSE);
        if validity.wait_lost(pause) {
            return;
        }
        let renewal = with_expiry(ttl, || client.keep_lease(id));
        *validity.failure() = renewal.as_ref().err().cloned();
        match renewal {
            Ok((_, until)) => {
                validity.extend(until);
                // A node at its limit of connections refuses the reader for ever, and a deleted key would go unnoticed.
                // After any other failure, the thread checks the key again after the next keep-alive.
                if validity.check_key(&mut reader).is_err_and(|error| error.is(ErrorCode::Busy)) {
                    let _ = validity.check_key(&mut client);
                }
            }
            Err(error) if error.is(ErrorCode::LeaseExpired) => validity.lose(),
            Err(_) => client.leave_node(),
        }
    }
}

impl LeaseValidity {
    fn failure(&self) -> MutexGuard<'_, Option<Error>> {
        self.failure.lock().expect("no holder of this lock panics")
    }

    fn time_left(&self) -> Duration {
        self.until.lock().since(raftkv_clock::now())
    }

    /// Moves the expiry to `later`, unless the lease is lost already.
    fn extend(&self, later: Moment) {
        let mut until = self.until.lock();
        if raftkv_clock::now() < *until {
            *until = later;
        }
    }

    /// Reads the required key, and marks the lease as lost if the key is gone.
    fn check_key(&self, client: &mut Client) -> Result<(), Error> {
        if let Some(key) = self.required_key.get()
            && client.get(key.clone())?.is_none()
        {
            self.lose();
        }
        Ok(())
    }

    fn lose(&self) {
        let mut until = self.until.lock();
        if raftkv_clock::now() < *until {
            self.is_broken.store(true, Ordering::Relaxed);
        }
        *until = Moment::ZERO;
        self.until.notify_all();
    }

    /// Waits until the lease is lost, for `wait` at most. Returns whether it is lost.
    fn wait_lost(&self, wait: Duration) -> bool {
        let end_of_wait = raftkv_clock::now() + wait;
        let mut until = self.until.lock();
        loop {
            let now = raftkv_clock::now();
            if now >= *until {
                return true;
            }
            if now >= end_of_wait {
                return false;
            }
            let slice = end_of_wait.min(*until).since(now).min(CLOCK_CHECK_INTERVAL);
            until = self.until.wait(until, slice);
        }
    }
}

impl HeldLease {
    pub fn id(&self) -> LeaseId {
        self.id
    }

    /// The time for which the lease is certainly valid, even if no node answers any more. Zero means that the lease is
    /// lost for good.
    pub fn time_left(&self) -> Duration {
        self.validity.time_left()
    }

    /// Waits until the lease is lost, for `wait` at most. Returns whether it is lost.
    pub fn wait_lost(&self, wait: Duration) -> bool {
        self.validity.wait_lost(wait)
    }

    /// Revokes the lease, and deletes its keys. After an error, the lease expires by itself.
    pub fn end(mut self) -> Result<(), Error> {
        self.revoke()
    }

    /// Whether the lease was lost before its expiry. A revocation or the deletion of the required key causes such a
    /// loss. This method asks no node. It reports the result of the last keep-alive or the last check of the key.
    #[doc(hidden)]
    pub fn is_broken(&self) -> bool {
        self.validity.is_broken.load(Ordering::Relaxed)
    }

    /// The error of the last keep-alive, if it has failed.
    #[doc(hidden)]
    pub fn keep_alive_failure(&self) -> Option<Error> {
        self.validity.failure().clone()
    }

    /// Waits until the lease has at least half of its TTL left. Returns whether the lease is still held.
    pub(super) fn await_renewal(&self) -> bool {
        while self.time_left() < self.ttl / 2 && !self.wait_lost(RETRY_PAUSE) {}
        !self.time_left().is_zero()
    }

    /// Sets the required key. The lease counts as lost as soon as a check finds that `key` is deleted.
    pub(super) fn require_key(&self, key: Bytes) {
        self.validity.required_key.get_or_init(|| key);
    }

    /// Checks at once whether the required key still exists. The keep-alive thread checks the key only after each
    /// keep-alive.
    pub(super) fn check_key(&mut self) -> Result<(), Error> {
        match &mut self.client {
            Some(client) if !self.validity.time_left().is_zero() => self.validity.check_key(client),
            _ => Ok(()),
        }
    }

    /// Stops the keep-alive thread, and revokes the lease. A second call does nothing.
    fn revoke(&mut self) -> Result<(), Error> {
        self.validity.lose();
        self.interrupt.store(true, Ordering::Relaxed);
        match self.client.take() {
            Some(mut client) => revoke_without_session(&mut client, self.id),
            None => Ok(()),
        }
    }
}

/// Revokes the lease, and retries after an unknown outcome. The retries need no session, because revoking a lease twice
/// does no harm. A session for each unlock would cost a durable write, and would evict the sessions of other clients.
fn revoke_without_session(client: &mut Client, id: LeaseId) -> Result<(), Error> {
    let request = Request::Lease(LeaseCommand::End(id));
    // The connected node may hang, so each attempt leaves half of the time for the other nodes.
    let revoked = client.with_retries(|client, deadline| match client.attempt(&request, deadline.half()) {
        Err(Failure::Final(error @ Error::OutcomeUnknown { .. })) => {
            client.leave_node();
            Err(Failure::Retry(error))
        }
        other => other,
    });
    match revoked {
        Ok(_) => Ok(()),
        // The lease has expired by itself, or an earlier attempt has revoked it.
        Err(error) if error.is(ErrorCode::LeaseExpired) => Ok(()),
        Err(error) => Err(error),
    }
}

impl Drop for HeldLease {
    fn drop(&mut self) {
        // After an error, the lease expires by itself.
        let _ = self.revoke();
    }
}

/// A planted bug: the client trusts its lease for longer than the cluster keeps it.
#[cfg(feature = "mutants")]
fn mutant_count_from_answer(call: Range<Moment>) -> Range<Moment> {
    use raftkv_base::guard::{Guard, mutant};

    if mutant(Guard::LeaseFromSending) { call.end..call.end } else { call }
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
        let (arrived, until) = with_expiry(Duration::from_secs(10), slow_call).unwrap();
        assert!((before..=arrived).contains(&(until - Duration::from_secs(9))));
    }

    #[test]
    fn a_late_answer_does_not_bring_a_lost_lease_back() {
        let validity = LeaseValidity { until: Monitored::new(raftkv_clock::now()), ..LeaseValidity::default() };
        validity.extend(raftkv_clock::now() + Duration::from_secs(60));
        assert!(validity.wait_lost(Duration::ZERO));
    }
}
