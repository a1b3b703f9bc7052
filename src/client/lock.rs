//! Distributed locks. The cluster knows no locks, only keys and leases. This file builds a fair lock from them:
//!
//! 1. A *candidate* is a program that wants the lock. Each candidate puts the key `lock/NAME/LEASE` under its own
//!    lease. These keys form the lock's queue.
//! 2. The candidate whose key has the lowest create revision holds the lock. So candidates get the lock in arrival order.
//! 3. Each other candidate watches the key just before its own. When the watched key changes, the candidate reads the
//!    queue again.
//!
//! A *plain key* is named `lock/NAME/LEASE` like a candidate's key, but is not attached to the lease `LEASE`. An import
//! can create such a key. A plain key would block the lock for ever, so the candidates skip it.
//!
//! Each holder gets a *fencing number*, which must be higher than the numbers of all earlier holders. A candidate
//! becomes the holder when a read shows it first in the queue. The revision of that read is the fencing number. The
//! key's create revision would be unsafe, because a restore can bring back an old key. Its create revision would be
//! lower than the numbers that other holders have received in the meantime.

use std::time::{Duration, Instant};

use bytes::Bytes;
use raftkv_api as api;
use raftkv_api::{Comparison, Condition, ErrorCode, Expected, Found, IntoBytes, KeyRange, Lifetime, Scan, Watch};
use raftkv_base::{LeaseId, Revision};

use super::held_lease::ttl_too_short;
use super::settings::TIMEOUT_MAX;
use super::{Client, Error, HeldLease};
use crate::limits::LOCK_NAME_BYTES_MAX;

/// A candidate that loses its lease joins the queue again. A loss is *early* if it comes within two TTLs after the
/// grant. An early loss suggests that the TTL is too short for this cluster. The candidate gives up after this many
/// early losses in a row.
const EARLY_LOSSES_MAX: usize = 3;

/// A lock that this program has acquired. A drop releases it, like [`Lock::unlock`].
///
/// A stalled program can lose the lock between a check and its next step. So protect each write with
/// [`Lock::condition`] or [`Lock::fencing`].
#[derive(Debug)]
#[must_use = "a drop releases the lock"]
pub struct Lock {
    lease: HeldLease,
    condition: Condition,
    fencing: u64,
}

/// A program in the queue of a lock or an election. The first candidate holds the lock, or leads. The other candidates
/// wait.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Candidate {
    pub lease: LeaseId,
    /// The candidate's description of itself, for example its address.
    pub value: Bytes,
    /// The revision at which the candidate joined the queue.
    pub joined: Revision,
}

impl Candidate {
    /// The sort key of the queue. The candidate with the lowest sort key comes first.
    pub(super) fn queue_order(&self) -> (Revision, LeaseId) {
        (self.joined, self.lease)
    }
}

/// A key of the form `PREFIX/LEASE`. It is either a candidate's key or a plain key: see [`LockQueue::is_plain_key`].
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

/// How a candidate's wait in the queue has ended.
enum WaitOutcome {
    Acquired(Box<Lock>),
    TimedOut,
    /// The candidate has lost its lease or its key, and must join the queue again.
    LeaseLost,
}

impl Client {
    /// Waits until this program holds the lock `name`. If the program dies, the lock is free after `ttl`. An outage
    /// longer than the client's timeout ends the wait with an error.
    ///
    /// The library can't stop your code when the lock is lost. So check `lock.lease().time_left()` before each step,
    /// and protect each write with [`Lock::condition`] or [`Lock::fencing`]. A lock uses one connection for its
    /// keep-alives, and another to check its key. The example also shows an election, which is a lock whose holder publishes
    /// a value.
    ///
    /// ```no_run
    /// # mod raftkv { pub use {raftkv_api as api, raftkv_client as client}; }
    /// use std::time::Duration;
    ///
    /// use raftkv::api::{Action, Transaction};
    /// use raftkv::client::{Client, ClientSettings};
    ///
    /// let mut client = Client::new(vec!["localhost:5001".to_string()], ClientSettings::default());
    /// let ttl = Duration::from_secs(10);
    ///
    /// let lock = client.lock("report", ttl).unwrap(); // `try_lock` limits the wait.
    /// let write = Transaction::new().when(lock.condition()).then(Action::put("report", "done"));
    /// assert!(client.transact(write).unwrap().is_committed(), "the lock was lost");
    /// lock.unlock().unwrap();
    ///
    /// let leadership = client.elect("scheduler", "10.0.0.7:80", ttl).unwrap(); // Waits until this program leads.
    /// while !leadership.lease().wait_lost(Duration::from_secs(1)) {
    ///     println!("leading with the fencing number {}", leadership.fencing());
    /// }
    /// leadership.resign().unwrap();
    ///
    /// let mut observer = client.observe("scheduler").unwrap();
    /// loop {
    ///     println!("the leader is {:?}", observer.leader().map(|leader| &leader.value));
    ///     observer.wait_changed(Duration::MAX).unwrap();
    /// }
    /// ```
    pub fn lock(&mut self, name: impl IntoBytes, ttl: Duration) -> Result<Lock, Error> {
        LockQueue::for_lock(&name.into_bytes())?.acquire(self, &Bytes::new(), ttl)
    }

    /// Like [`Client::lock`], but returns `None` if another program still holds the lock after `wait`.
    pub fn try_lock(&mut self, name: impl IntoBytes, ttl: Duration, wait: Duration) -> Result<Option<Lock>, Error> {
        LockQueue::for_lock(&name.into_bytes())?.acquire_within(self, &Bytes::new(), ttl, wait, &mut |_| {})
    }
}

impl LockQueue {
    #[doc(hidden)]
    pub fn for_lock(name: &[u8]) -> Result<LockQueue, Error> {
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

    /// Parses a key of the form `PREFIX/LEASE`. Returns `None` for any other key. Other keys can occur: the keys of the
    /// lock `a/b` also begin with the prefix of the lock `a`.
    pub(super) fn parse_key(&self, key: &[u8], found: &Found) -> Option<QueueKey> {
        let suffix = str::from_utf8(key.strip_prefix(&self.prefix[..])?).ok()?;
        let lease = LeaseId(suffix.parse().ok()?);
        // The comparison excludes other spellings of the number, such as `007`.
        (self.key(lease) == key).then(|| QueueKey {
            candidate: Candidate { lease, joined: found.create_revision, value: found.value.clone().into() },
            mod_revision: found.mod_revision,
            version: found.version,
        })
    }

    /// Whether `queued` is certainly a plain key, which the candidates may skip.
    ///
    /// The history does not record leases, so this function can only inspect the key's present state. The key may have
    /// changed since the caller read the queue. The function then treats the key as a candidate's key.
    pub(super) fn is_plain_key(&self, client: &mut Client, queued: &QueueKey) -> Result<bool, Error> {
        let lease = queued.candidate.lease;
        let key = self.key(lease);
        let belongs_to_lease = client.key_time_left(key.clone())?.is_some_and(|left| left.lease == Some(lease));
        if belongs_to_lease {
            return Ok(false);
        }
        // A put by another client may have detached a holder's key from its lease. That holder does not notice, and keeps
        // working as long as its lease exists. Skipping its key would give the lock to a second holder.
        let was_overwritten = queued.version > 1;
        if was_overwritten && client.lease_time_left(lease)?.is_some() {
            return Ok(false);
        }
        let is_unchanged = client.get(key)?.is_some_and(|found| found.mod_revision == queued.mod_revision);
        Ok(is_unchanged)
    }

    /// Returns the first candidate in `keys`. Skips plain keys.
    fn first_candidate<'a>(
        &self,
        client: &mut Client,
        keys: impl Iterator<Item = &'a QueueKey>,
    ) -> Result<Option<&'a Candidate>, Error> {
        for queued in keys {
            if !self.is_plain_key(client, queued)? {
                return Ok(Some(&queued.candidate));
            }
        }
        Ok(None)
    }

    /// Reads the queue. Returns the revision of the read, and the keys in the queue's order.
    pub(super) fn read(&self, client: &mut Client) -> Result<(Revision, Vec<QueueKey>), Error> {
        let mut revision = Revision::ZERO;
        let mut keys = Vec::new();
        for page in client.scan(Scan::pairs(KeyRange::prefix(&self.prefix)), None) {
            let (page_revision, page) = page?;
            revision = page_revision;
            keys.extend(page.pairs.iter().filter_map(|(key, found)| self.parse_key(key, found)));
        }
        keys.sort_by_key(|queued| queued.candidate.queue_order());
        Ok((revision, keys))
    }

    pub(super) fn acquire(&self, client: &mut Client, value: &Bytes, ttl: Duration) -> Result<Lock, Error> {
        loop {
            if let Some(lock) = self.acquire_within(client, value, ttl, TIMEOUT_MAX, &mut |_| {})? {
                return Ok(lock);
            }
        }
    }

    /// Joins the queue with `value`, and waits for the lock. Returns `None` if the time `wait` passes first. Whenever a
    /// read of the queue shows another holder, this method passes that holder to `on_held`.
    #[doc(hidden)]
    pub fn acquire_within(
        &self,
        client: &mut Client,
        value: &Bytes,
        ttl: Duration,
        wait: Duration,
        on_held: &mut dyn FnMut(&Candidate),
    ) -> Result<Option<Lock>, Error> {
        let until = raftkv_clock::instant() + wait.min(TIMEOUT_MAX);
        let mut early_losses = 0;
        while early_losses < EARLY_LOSSES_MAX {
            let lease = client.hold_lease(ttl)?;
            let granted_at = raftkv_clock::instant();
            let outcome = match client.put_expiring(self.key(lease.id()), value.clone(), Lifetime::Lease(lease.id())) {
                Ok(_) => self.wait_in_queue(client, lease, until, on_held)?,
                Err(error) if error.is(ErrorCode::LeaseExpired) => WaitOutcome::LeaseLost,
                Err(error) => return Err(error),
            };
            match outcome {
                WaitOutcome::Acquired(lock) => return Ok(Some(*lock)),
                WaitOutcome::TimedOut => return Ok(None),
                WaitOutcome::LeaseLost if raftkv_clock::instant() - granted_at < 2 * ttl => early_losses += 1,
                WaitOutcome::LeaseLost => early_losses = 0,
            }
        }
        Err(ttl_too_short(ttl))
    }

    /// Waits until no candidate is ahead of the key of `lease`, or until the time `until`.
    fn wait_in_queue(
        &self,
        client: &mut Client,
        lease: HeldLease,
        until: Instant,
        on_held: &mut dyn FnMut(&Candidate),
    ) -> Result<WaitOutcome, Error> {
        let key = self.key(lease.id());
        lease.require_key(key.clone());
        loop {
            let (revision, keys) = self.read(client)?;
            let Some(position) = keys.iter().position(|queued| queued.candidate.lease == lease.id()) else {
                return Ok(WaitOutcome::LeaseLost);
            };
            let ahead = &keys[..position];
            let holder = self.first_candidate(client, ahead.iter())?;
            // The reads may have taken long. The lease may now be about to expire, which would make the lock useless to
            // the caller.
            if !lease.await_renewal() {
                return Ok(WaitOutcome::LeaseLost);
            }
            let Some(holder) = holder else {
                let joined = keys[position].candidate.joined;
                #[cfg(feature = "mutants")]
                let revision = mutant_fence_by_joining(revision, joined);
                let Revision(fencing) = revision;
                let condition = Condition::new(key, Expected::Created(Comparison::Equal, joined));
                return Ok(WaitOutcome::Acquired(Box::new(Lock { lease, condition, fencing })));
            };
            on_held(holder);
            if raftkv_clock::instant() >= until {
                return Ok(WaitOutcome::TimedOut);
            }
            let predecessor = self.predecessor(client, ahead, holder)?;
            let watch = Watch::key(self.key(predecessor.lease)).from_revision(revision.next());
            // The history may have dropped the watch's start revision. That error does no harm, because the next read
            // of the queue shows the missed changes.
            if let Err(error) = await_change(client, watch, &lease, until)
                && !error.is(ErrorCode::RevisionCompacted)
            {
                return Err(error);
            }
        }
    }

    /// Returns the candidate to watch: the last candidate among the keys `ahead`. `holder` is the first candidate among
    /// these keys.
    fn predecessor<'a>(
        &self,
        client: &mut Client,
        ahead: &'a [QueueKey],
        holder: &'a Candidate,
    ) -> Result<&'a Candidate, Error> {
        let back_to_holder =
            ahead.iter().rev().take_while(|queued| queued.candidate.queue_order() > holder.queue_order());
        Ok(self.first_candidate(client, back_to_holder)?.unwrap_or(holder))
    }
}

/// Waits for a change, for the loss of `lease`, or for the time `until`.
fn await_change(client: &Client, watch: Watch, lease: &HeldLease, until: Instant) -> Result<(), Error> {
    let mut watcher = client.watch(watch)?;
    loop {
        let wait = until.saturating_duration_since(raftkv_clock::instant()).min(lease.time_left());
        if wait.is_zero() || watcher.next_within(wait)?.is_some() {
            return Ok(());
        }
    }
}

impl Lock {
    /// The fencing number. It is higher than the numbers of all earlier holders, even after a restore.
    ///
    /// Send the number with each write to another system. That system must remember the highest number that it has
    /// seen. It must refuse writes with a lower number.
    pub fn fencing(&self) -> u64 {
        self.fencing
    }

    /// A condition for transactions. It holds only while this program has the lock.
    pub fn condition(&self) -> Condition {
        self.condition.clone()
    }

    /// Whether the lock's lease has time left. Once this method returns `false`, the lock is lost for good.
    pub fn is_held(&self) -> bool {
        !self.lease.time_left().is_zero()
    }

    /// The lease of the lock. Use it to learn the lock's guaranteed remaining time, or to wait for the loss of the
    /// lock.
    pub fn lease(&self) -> &HeldLease {
        &self.lease
    }

    /// Releases the lock. After an error, the lock becomes free when its lease expires.
    pub fn unlock(self) -> Result<(), Error> {
        self.lease.end()
    }

    /// Whether another client has broken the lock while its lease had time left. A client breaks a lock by deleting its
    /// key or by revoking its lease. This method reads the key from the cluster.
    #[doc(hidden)]
    pub fn check_broken(&mut self) -> Result<bool, Error> {
        self.lease.check_key()?;
        Ok(self.lease.is_broken())
    }
}

/// A planted bug, which the tests must find: a candidate that a restore has brought back gets an old fencing number.
#[cfg(feature = "mutants")]
fn mutant_fence_by_joining(acquired: Revision, joined: Revision) -> Revision {
    use raftkv_base::guard::{Guard, mutant};

    if mutant(Guard::FencingByRevision) { joined } else { acquired }
}
