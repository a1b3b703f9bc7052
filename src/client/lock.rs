//! Locks. The cluster knows only their keys and leases; this file has the protocol.
//!
//! 1. Each candidate puts the key `lock/NAME/LEASE` under its own lease.
//! 2. The key with the least create revision holds the lock. So the candidates take their turns in order.
//! 3. Each other candidate watches the key just before its own, and then reads the queue again.
//!
//! A plain key may have such a name too, for example after an import. It belongs to no lease, and is no candidate.
//!
//! The fencing number is the revision of the read that found the candidate first. The key's create revision would not do:
//! a restored backup can bring back a key that is older than the numbers of later holders.

use std::time::{Duration, Instant};

use bytes::Bytes;
use raftkv_api as api;
use raftkv_api::{Comparison, Condition, ErrorCode, Expected, Found, IntoBytes, KeyRange, Lifetime, Scan, Watch};
use raftkv_base::{LeaseId, Revision};

use super::call::TIMEOUT_MAX;
use super::held_lease::too_short;
use super::{Client, Error, HeldLease};
use crate::limits::LOCK_NAME_BYTES_MAX;

/// A candidate that loses its lease joins the queue again. It gives up after this many early losses in a row.
const EARLY_LOSSES_MAX: usize = 3;

/// A lock that this program has acquired. A drop releases it, like [`Lock::unlock`].
///
/// A stalled program can lose the lock between a check and its next step. So guard each write with [`Lock::condition`] or
/// [`Lock::fencing`].
#[derive(Debug)]
#[must_use = "a drop releases the lock"]
pub struct Lock {
    lease: HeldLease,
    condition: Condition,
    fencing: u64,
}

/// A program that holds, or waits for, a lock or the lead of an election.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Candidate {
    pub lease: LeaseId,
    /// The candidate's description of itself, for example its address.
    pub value: Bytes,
    /// The revision at which it joined the queue.
    pub joined: Revision,
}

impl Candidate {
    /// The order of the queue.
    pub(super) fn place(&self) -> (Revision, LeaseId) {
        (self.joined, self.lease)
    }
}

/// A key whose name is that of a candidate. It may be a plain key.
#[derive(Debug)]
pub(super) struct QueueKey {
    pub(super) candidate: Candidate,
    mod_revision: Revision,
    version: u64,
}

/// The keys of one lock or election.
#[derive(Debug)]
#[doc(hidden)]
pub struct LockQueue {
    pub(super) prefix: Bytes,
}

enum WaitEnd {
    Acquired(Box<Lock>),
    TimeOver,
    PlaceLost,
}

impl Client {
    /// Waits until this program holds the lock `name`. If the program dies, the lock is free after `ttl`. An outage
    /// longer than the client's timeout ends the wait with an error.
    pub fn lock(&mut self, name: impl IntoBytes, ttl: Duration) -> Result<Lock, Error> {
        LockQueue::of_lock(&name.into_bytes())?.acquire(self, &Bytes::new(), ttl)
    }

    /// Like [`Client::lock`], but returns `None` if another program still holds the lock after `wait`.
    pub fn try_lock(&mut self, name: impl IntoBytes, ttl: Duration, wait: Duration) -> Result<Option<Lock>, Error> {
        LockQueue::of_lock(&name.into_bytes())?.acquire_within(self, &Bytes::new(), ttl, wait, &mut |_| {})
    }
}

impl LockQueue {
    #[doc(hidden)]
    pub fn of_lock(name: &[u8]) -> Result<LockQueue, Error> {
        LockQueue::new("lock", name)
    }

    pub(super) fn new(kind: &str, name: &[u8]) -> Result<LockQueue, Error> {
        if !(1..=LOCK_NAME_BYTES_MAX).contains(&name.len()) {
            let message = format!("the name of the {kind} has {} bytes; use 1 to {LOCK_NAME_BYTES_MAX}", name.len());
            return Err(Error::Refused(api::Error::new(ErrorCode::BadArguments, message)));
        }
        Ok(LockQueue { prefix: [kind.as_bytes(), b"/", name, b"/"].concat().into() })
    }

    fn key(&self, lease: LeaseId) -> Bytes {
        [&self.prefix, lease.to_string().as_bytes()].concat().into()
    }

    /// `None` for other keys, for example those of the lock `a/b` in the queue of the lock `a`.
    pub(super) fn queue_key(&self, key: &[u8], found: &Found) -> Option<QueueKey> {
        let lease = LeaseId(str::from_utf8(key.strip_prefix(&self.prefix[..])?).ok()?.parse().ok()?);
        (self.key(lease) == key).then(|| QueueKey {
            candidate: Candidate { lease, joined: found.create_revision, value: found.value.clone().into() },
            mod_revision: found.mod_revision,
            version: found.version,
        })
    }

    /// Whether the key is certainly no candidate. The history has no leases, so a key that has changed since counts as one.
    pub(super) fn is_plain(&self, client: &mut Client, queued: &QueueKey) -> Result<bool, Error> {
        let (lease, key) = (queued.candidate.lease, self.key(queued.candidate.lease));
        if client.key_time_left(key.clone())?.is_some_and(|left| left.lease == Some(lease)) {
            return Ok(false);
        }
        // A put may have taken a holder's key from its lease. That holder runs on as long as the lease.
        if queued.version > 1 && client.lease_time_left(lease)?.is_some() {
            return Ok(false);
        }
        Ok(client.get(key)?.is_some_and(|found| found.mod_revision == queued.mod_revision))
    }

    fn first_candidate<'a>(
        &self,
        client: &mut Client,
        keys: impl Iterator<Item = &'a QueueKey>,
    ) -> Result<Option<&'a Candidate>, Error> {
        for queued in keys {
            if !self.is_plain(client, queued)? {
                return Ok(Some(&queued.candidate));
            }
        }
        Ok(None)
    }

    /// The current revision and its keys, in the order of the queue.
    pub(super) fn read(&self, client: &mut Client) -> Result<(Revision, Vec<QueueKey>), Error> {
        let (mut revision, mut keys) = (Revision::ZERO, Vec::new());
        for page in client.scan(Scan::pairs(KeyRange::prefix(&self.prefix)), None) {
            let (at, page) = page?;
            revision = at;
            keys.extend(page.pairs.iter().filter_map(|(key, found)| self.queue_key(key, found)));
        }
        keys.sort_by_key(|queued| queued.candidate.place());
        Ok((revision, keys))
    }

    pub(super) fn acquire(&self, client: &mut Client, value: &Bytes, ttl: Duration) -> Result<Lock, Error> {
        loop {
            if let Some(lock) = self.acquire_within(client, value, ttl, TIMEOUT_MAX, &mut |_| {})? {
                return Ok(lock);
            }
        }
    }

    /// Passes the holder to `on_held` before each wait.
    #[doc(hidden)]
    pub fn acquire_within(
        &self,
        client: &mut Client,
        value: &Bytes,
        ttl: Duration,
        wait: Duration,
        on_held: &mut dyn FnMut(&Candidate),
    ) -> Result<Option<Lock>, Error> {
        let (until, mut early_losses) = (Instant::now() + wait.min(TIMEOUT_MAX), 0);
        while early_losses < EARLY_LOSSES_MAX {
            let (lease, began) = (client.hold_lease(ttl)?, Instant::now());
            let end = match client.put_expiring(self.key(lease.id()), value.clone(), Lifetime::Lease(lease.id())) {
                Ok(_) => self.await_turn(client, lease, until, on_held)?,
                Err(error) if error.is(ErrorCode::LeaseExpired) => WaitEnd::PlaceLost,
                Err(error) => return Err(error),
            };
            match end {
                WaitEnd::Acquired(lock) => return Ok(Some(*lock)),
                WaitEnd::TimeOver => return Ok(None),
                WaitEnd::PlaceLost => early_losses = if began.elapsed() < 2 * ttl { early_losses + 1 } else { 0 },
            }
        }
        Err(too_short(ttl))
    }

    fn await_turn(
        &self,
        client: &mut Client,
        lease: HeldLease,
        until: Instant,
        on_held: &mut dyn FnMut(&Candidate),
    ) -> Result<WaitEnd, Error> {
        let key = self.key(lease.id());
        lease.require_key(key.clone());
        loop {
            let (revision, keys) = self.read(client)?;
            let Some(place) = keys.iter().position(|queued| queued.candidate.lease == lease.id()) else {
                return Ok(WaitEnd::PlaceLost);
            };
            let holder = self.first_candidate(client, keys[..place].iter())?;
            if !lease.await_fresh() {
                return Ok(WaitEnd::PlaceLost);
            }
            let Some(holder) = holder else {
                let joined = keys[place].candidate.joined;
                #[cfg(feature = "mutants")]
                let revision = mutant_fence_by_joining(revision, joined);
                let Revision(fencing) = revision;
                let condition = Condition::new(key, Expected::Created(Comparison::Equal, joined));
                return Ok(WaitEnd::Acquired(Box::new(Lock { lease, condition, fencing })));
            };
            on_held(holder);
            if Instant::now() >= until {
                return Ok(WaitEnd::TimeOver);
            }
            let between = keys[..place].iter().rev().take_while(|queued| queued.candidate.place() > holder.place());
            let predecessor = self.first_candidate(client, between)?.unwrap_or(holder);
            let predecessor = Watch::key(self.key(predecessor.lease)).from_revision(revision.next());
            match await_change(client, predecessor, &lease, until) {
                Err(error) if !error.is(ErrorCode::RevisionCompacted) => return Err(error),
                _ => {}
            }
        }
    }
}

/// Waits for a change, for the loss of `lease`, or for the time `until`.
fn await_change(client: &Client, watch: Watch, lease: &HeldLease, until: Instant) -> Result<(), Error> {
    let mut watcher = client.watch(watch)?;
    loop {
        let wait = until.saturating_duration_since(Instant::now()).min(lease.time_left());
        if wait.is_zero() || watcher.next_within(wait)?.is_some() {
            return Ok(());
        }
    }
}

impl Lock {
    /// A number above those of all earlier holders, also after a restore. Send it with each write to another system. That
    /// system must refuse a number below the highest that it has seen.
    pub fn fencing(&self) -> u64 {
        self.fencing
    }

    /// A condition for transactions. It holds only while this program has the lock.
    pub fn condition(&self) -> Condition {
        self.condition.clone()
    }

    /// Whether the lock's lease has time left. After `false`, the lock is lost for good.
    pub fn is_held(&self) -> bool {
        !self.lease.time_left().is_zero()
    }

    /// The lease of the lock. It tells how long the lock lasts at least, and waits for its loss.
    pub fn lease(&self) -> &HeldLease {
        &self.lease
    }

    /// Releases the lock. After an error, the lock becomes free when its lease expires.
    pub fn unlock(self) -> Result<(), Error> {
        self.lease.end()
    }

    /// Asks the cluster whether somebody has broken the lock before its lease could expire.
    #[doc(hidden)]
    pub fn check_broken(&mut self) -> Result<bool, Error> {
        self.lease.check_key().map(|()| self.lease.is_broken())
    }
}

/// A planted bug: a candidate from a backup gets an old fencing token.
#[cfg(feature = "mutants")]
fn mutant_fence_by_joining(acquired: Revision, joined: Revision) -> Revision {
    use raftkv_base::guard::{Guard, holds};

    if holds(Guard::FencingByRevision) { acquired } else { joined }
}
