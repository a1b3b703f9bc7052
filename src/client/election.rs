//! Elections among programs. An election is a lock under `election/NAME/` whose holder others can follow.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftkv_api::{Change, Condition, ErrorCode, IntoBytes, Watch};
use raftkv_base::{LeaseId, Revision};

use super::call::TIMEOUT_MAX;
use super::lock::{LockQueue, QueueKey};
use super::{Candidate, Client, Error, HeldLease, Lock, Watcher};

const KIND: &str = "election";

/// This program leads an election. A drop resigns.
#[derive(Debug)]
#[must_use = "a drop resigns"]
pub struct Leadership(Lock);

/// Follows the leader of an election. It learns of changes only during its calls.
#[derive(Debug)]
pub struct Observer {
    client: Client,
    queue: LockQueue,
    watcher: Watcher,
    candidates: Candidates,
    /// The changes of one revision. They stay here if the check of their keys fails.
    unchecked: Vec<Change>,
}

type Candidates = BTreeMap<(Revision, LeaseId), Candidate>;

impl Client {
    /// Waits until this program leads the election `name`. Observers then see `value`. If the program dies, the next
    /// candidate leads after `ttl`. An outage longer than the client's timeout ends the wait with an error.
    pub fn elect(&mut self, name: impl IntoBytes, value: impl IntoBytes, ttl: Duration) -> Result<Leadership, Error> {
        LockQueue::new(KIND, &name.into_bytes())?.acquire(self, &value.into_bytes(), ttl).map(Leadership)
    }

    /// Begins to follow the leader of the election `name`.
    pub fn observe(&mut self, name: impl IntoBytes) -> Result<Observer, Error> {
        let queue = LockQueue::new(KIND, &name.into_bytes())?;
        let (candidates, watcher) = read_and_watch(self, &queue)?;
        Ok(Observer {
            client: self.sibling(self.settings().clone()),
            queue,
            watcher,
            candidates,
            unchecked: Vec::new(),
        })
    }
}

fn read_and_watch(client: &mut Client, queue: &LockQueue) -> Result<(Candidates, Watcher), Error> {
    let (revision, keys) = queue.read(client)?;
    let mut candidates = Candidates::new();
    for queued in keys {
        if !queue.is_plain(client, &queued)? {
            candidates.insert(queued.candidate.place(), queued.candidate);
        }
    }
    let watcher = client.watch(Watch::prefix(&queue.prefix).from_revision(revision.next()).with_previous())?;
    Ok((candidates, watcher))
}

/// A plain key may have got another value since the change that showed it as `queued`.
fn was_plain(client: &mut Client, queue: &LockQueue, key: &Bytes, queued: &QueueKey) -> Result<bool, Error> {
    let now = client.get(key.clone())?.and_then(|found| queue.queue_key(key, &found));
    let same = now.filter(|now| now.candidate.joined == queued.candidate.joined);
    same.map_or(Ok(false), |now| queue.is_plain(client, &now))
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

    /// The lease tells how long this program leads at least, and waits for the loss of the lead.
    pub fn lease(&self) -> &HeldLease {
        self.0.lease()
    }

    /// Lets the next candidate lead. After an error, it leads when the lease expires.
    pub fn resign(self) -> Result<(), Error> {
        self.0.unlock()
    }
}

impl Observer {
    /// The leader as of the last change that this observer has reported. `None`: the election has no candidate.
    pub fn leader(&self) -> Option<&Candidate> {
        self.candidates.values().next()
    }

    /// Waits until [`Observer::leader`] changes, for `wait` at most. Returns whether it has changed. An observer that lags
    /// by more than the history skips to the current leader.
    pub fn wait_changed(&mut self, wait: Duration) -> Result<bool, Error> {
        let (until, before) = (Instant::now() + wait.min(TIMEOUT_MAX), self.leader().cloned());
        while self.leader() == before.as_ref() {
            if !self.unchecked.is_empty() {
                self.apply_changes()?;
                continue;
            }
            match self.watcher.next_within(until.saturating_duration_since(Instant::now())) {
                Ok(Some(changes)) => self.unchecked = changes,
                Ok(None) => return Ok(false),
                Err(error) if error.is(ErrorCode::RevisionCompacted) => {
                    (self.candidates, self.watcher) = read_and_watch(&mut self.client, &self.queue)?;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    /// Applies all unchecked changes, or none of them.
    fn apply_changes(&mut self) -> Result<(), Error> {
        let mut joined = Vec::new();
        for Change { key, current, .. } in &self.unchecked {
            if let Some(queued) = current.as_ref().and_then(|found| self.queue.queue_key(key, found))
                && !was_plain(&mut self.client, &self.queue, key, &queued)?
            {
                joined.push((queued.candidate.place(), queued.candidate));
            }
        }
        for Change { key, previous, .. } in self.unchecked.drain(..) {
            if let Some(queued) = previous.and_then(|found| self.queue.queue_key(&key, &found)) {
                self.candidates.remove(&queued.candidate.place());
            }
        }
        self.candidates.extend(joined);
        Ok(())
    }
}
