//! Elections among programs. An election is a lock under `election/NAME/` whose holder others can follow.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use raftkv_base::api::{Change, Condition, ErrorCode, IntoBytes, Watch};
use raftkv_base::{LeaseId, Revision};

use super::call::TIMEOUT_MAX;
use super::lock::LockQueue;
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
        Ok(Observer { client: self.sibling(self.settings().clone()), queue, watcher, candidates })
    }
}

fn read_and_watch(client: &mut Client, queue: &LockQueue) -> Result<(Candidates, Watcher), Error> {
    let (revision, candidates) = queue.read(client)?;
    let watcher = client.watch(Watch::prefix(&queue.prefix).from_revision(revision.next()).with_previous())?;
    Ok((candidates.into_iter().map(|candidate| (candidate.place(), candidate)).collect(), watcher))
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
            match self.watcher.next_within(until.saturating_duration_since(Instant::now())) {
                Ok(Some(changes)) => changes.into_iter().for_each(|change| self.on_change(change)),
                Ok(None) => return Ok(false),
                Err(error) if error.is(ErrorCode::RevisionCompacted) => {
                    (self.candidates, self.watcher) = read_and_watch(&mut self.client, &self.queue)?;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    fn on_change(&mut self, Change { key, current, previous, .. }: Change) {
        if let Some(candidate) = previous.and_then(|found| self.queue.candidate(&key, found)) {
            self.candidates.remove(&candidate.place());
        }
        if let Some(candidate) = current.and_then(|found| self.queue.candidate(&key, found)) {
            self.candidates.insert(candidate.place(), candidate);
        }
    }
}
