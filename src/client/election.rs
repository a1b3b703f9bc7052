//! Lets the programs that use a cluster elect a leader among themselves. These elections have nothing to do with Raft's
//! own elections.
//!
//! An election is a lock (`lock.rs`) with the prefix `election/NAME/`. Each *candidate* has one key with this prefix,
//! and these keys form the lock's queue. The first candidate holds the lock, and leads. An [`Observer`] watches the
//! queue to follow the leader.
//!
//! A *plain key* is named like a candidate's key, but is not attached to the lease in its name. A plain key does not
//! count as a candidate.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use raftkv_api::{Change, Condition, ErrorCode, IntoBytes, Watch};
use raftkv_base::{LeaseId, Revision};

use super::lock::{LockQueue, QueueKey};
use super::settings::TIMEOUT_MAX;
use super::{Candidate, Client, Error, HeldLease, Lock, Watcher};

/// This program's lead in an election. If the program drops this value, it resigns.
#[derive(Debug)]
#[must_use = "a drop resigns"]
pub struct Leadership(Lock);

/// Follows the leader of an election. The observer learns of changes only while [`Observer::wait_changed`] runs.
#[derive(Debug)]
pub struct Observer {
    client: Client,
    queue: LockQueue,
    watcher: Watcher,
    candidates: Candidates,
    /// The changes of one revision that still have to be applied to `candidates`. To apply these changes, the observer
    /// needs further reads. If a read fails, the changes stay here for the next call.
    pending_changes: Vec<Change>,
}

/// The candidates by [`Candidate::queue_order`]. The first candidate leads.
type Candidates = BTreeMap<(Revision, LeaseId), Candidate>;

impl Client {
    /// Waits until this program leads the election `name`. Observers then see `value`. If the program dies, the next
    /// candidate leads after `ttl`. An outage longer than the client's timeout ends the wait with an error.
    ///
    /// The command `raftkv elect` takes part in the same elections.
    pub fn elect(&mut self, name: impl IntoBytes, value: impl IntoBytes, ttl: Duration) -> Result<Leadership, Error> {
        LockQueue::for_election(&name.into_bytes())?.acquire(self, &value.into_bytes(), ttl).map(Leadership)
    }

    /// Begins to follow the leader of the election `name`.
    pub fn observe(&mut self, name: impl IntoBytes) -> Result<Observer, Error> {
        LockQueue::for_election(&name.into_bytes())?.observe(self)
    }
}

impl LockQueue {
    #[doc(hidden)]
    pub fn for_election(name: &[u8]) -> Result<LockQueue, Error> {
        LockQueue::new("election", name)
    }

    /// Begins to follow the first candidate.
    #[doc(hidden)]
    pub fn observe(self, client: &mut Client) -> Result<Observer, Error> {
        let (candidates, watcher) = read_and_watch(client, &self)?;
        Ok(Observer {
            client: client.sibling(client.settings().clone()),
            queue: self,
            watcher,
            candidates,
            pending_changes: Vec::new(),
        })
    }
}

/// Reads the current candidates, and begins a watch for all later changes of the queue.
fn read_and_watch(client: &mut Client, queue: &LockQueue) -> Result<(Candidates, Watcher), Error> {
    let (revision, keys) = queue.read(client)?;
    let mut candidates = Candidates::new();
    for queued in keys {
        if !queue.is_plain_key(client, &queued)? {
            candidates.insert(queued.candidate.queue_order(), queued.candidate);
        }
    }
    let watcher = client.watch(Watch::prefix(&queue.prefix).from_revision(revision.next()).with_previous())?;
    Ok((candidates, watcher))
}

/// Whether `key` was a plain key at the time of a past change. `queued` is the key's state after that change.
///
/// [`LockQueue::is_plain_key`] can judge only a key's present version, and a plain key may have been overwritten since
/// the change. So this function reads the present version first. If the key has been deleted in the meantime, it counts
/// as a candidate. The observer removes that candidate later, when it applies the deletion.
fn was_plain_key(client: &mut Client, queue: &LockQueue, key: &Bytes, queued: &QueueKey) -> Result<bool, Error> {
    match client.get(key.clone())?.and_then(|found| queue.parse_key(key, &found)) {
        Some(present) if present.candidate.joined == queued.candidate.joined => queue.is_plain_key(client, &present),
        _ => Ok(false),
    }
}

impl Leadership {
    /// See [`Lock::fencing`].
    pub fn fencing(&self) -> u64 {
        self.0.fencing()
    }

    /// A condition for transactions. It holds only while this program leads.
    pub fn condition(&self) -> Condition {
        self.0.condition()
    }

    /// The lease behind the lead. Use it to learn the guaranteed remaining time as leader, or to wait for the loss of
    /// the lead.
    pub fn lease(&self) -> &HeldLease {
        self.0.lease()
    }

    /// Lets the next candidate lead. If this call fails, the next candidate leads as soon as the lease expires.
    pub fn resign(self) -> Result<(), Error> {
        self.0.unlock()
    }
}

impl Observer {
    /// The last leader that this observer has seen. Returns `None` if the election has no candidate.
    pub fn leader(&self) -> Option<&Candidate> {
        self.candidates.values().next()
    }

    /// Waits until [`Observer::leader`] changes, for `wait` at most. Returns whether the leader has changed. If the
    /// history has dropped changes that the observer needs, the observer skips to the current leader.
    pub fn wait_changed(&mut self, wait: Duration) -> Result<bool, Error> {
        let until = raftkv_clock::instant() + wait.min(TIMEOUT_MAX);
        let before = self.leader().cloned();
        while self.leader() == before.as_ref() {
            if !self.pending_changes.is_empty() {
                self.apply_changes()?;
                continue;
            }
            match self.watcher.next_within(until.saturating_duration_since(raftkv_clock::instant())) {
                Ok(Some(changes)) => self.pending_changes = changes,
                Ok(None) => return Ok(false),
                Err(error) if error.is(ErrorCode::RevisionCompacted) => {
                    (self.candidates, self.watcher) = read_and_watch(&mut self.client, &self.queue)?;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    /// Applies all pending changes to `candidates`. This method finishes all reads before it changes `candidates`. So a
    /// failed read leaves `candidates` unchanged.
    fn apply_changes(&mut self) -> Result<(), Error> {
        let mut joined = Vec::new();
        for Change { key, current, .. } in &self.pending_changes {
            if let Some(queued) = current.as_ref().and_then(|found| self.queue.parse_key(key, found))
                && !was_plain_key(&mut self.client, &self.queue, key, &queued)?
            {
                joined.push((queued.candidate.queue_order(), queued.candidate));
            }
        }
        for Change { key, previous, .. } in self.pending_changes.drain(..) {
            if let Some(queued) = previous.and_then(|found| self.queue.parse_key(&key, &found)) {
                self.candidates.remove(&queued.candidate.queue_order());
            }
        }
        self.candidates.extend(joined);
        Ok(())
    }
}
