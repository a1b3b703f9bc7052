//! A watch in a program. It has a connection of its own, and no thread.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use raftkv_api as api;
use raftkv_api::{Change, ErrorCode, Outcome, Request, Watch, WatchCursor};
use raftkv_base::Revision;

use super::call::TIMEOUT_MAX;
use super::retry::Failure;
use super::{Client, Deadline, Error};

/// The longest wait of one poll. A watcher notices a frozen node only after this time.
pub(super) const POLL_WAIT: Duration = Duration::from_secs(5);

/// Delivers each change once and in order, also across nodes. It asks for changes only during its calls.
///
/// An error loses no change, so the caller may try again. Only `revision_compacted` is final.
#[derive(Debug)]
pub struct Watcher {
    client: Client,
    cursor: WatchCursor,
    /// One page at most, and the beginning of a revision that fills several pages.
    received: VecDeque<Change>,
    /// The highest revision that any node has named.
    newest: Revision,
    /// The cluster that has answered the polls so far.
    cluster: Option<String>,
    /// A later poll could succeed in another cluster, so the watcher keeps this error.
    gap: Option<Error>,
}

impl Client {
    /// Begins a watch. A watch from now delivers all writes that begin after this call has returned.
    pub fn watch(&self, watch: Watch) -> Result<Watcher, Error> {
        let client = self.sibling(self.settings().clone());
        let mut watcher = Watcher {
            client,
            cursor: WatchCursor::new(watch),
            received: VecDeque::new(),
            newest: Revision::ZERO,
            cluster: None,
            gap: None,
        };
        watcher.poll(Duration::ZERO)?;
        Ok(watcher)
    }

    /// Sends a poll that may wait for `wait`. Only the first attempt waits, so the retries have the whole timeout.
    pub(super) fn call_waiting(
        &mut self,
        request: impl Fn(Duration) -> Request,
        wait: Duration,
    ) -> Result<Outcome, Error> {
        self.connect()?;
        let interrupt = self.settings().interrupt.clone();
        let until = Instant::now() + wait + self.settings().dial_timeout;
        match self.attempt(&request(wait), Deadline { until, interrupt: interrupt.as_deref() }) {
            Ok(outcome) => Ok(outcome),
            Err(Failure::Final(error)) => Err(error),
            Err(Failure::Again(_) | Failure::Elsewhere(_)) => self.call(&request(Duration::ZERO)),
        }
    }
}

impl Watcher {
    /// Waits for the next revision that changes a watched key. Returns all its changes of watched keys, ordered by key.
    pub fn next_changes(&mut self) -> Result<Vec<Change>, Error> {
        loop {
            if let Some(changes) = self.next_within(TIMEOUT_MAX)? {
                return Ok(changes);
            }
        }
    }

    /// Like [`Watcher::next_changes`], but returns `None` after `wait`. A failing node can add the client's timeout.
    pub fn next_within(&mut self, wait: Duration) -> Result<Option<Vec<Change>>, Error> {
        let until = Instant::now() + wait.min(TIMEOUT_MAX);
        let mut is_current = false;
        loop {
            let (changes, left) = (self.take_revision(), until.saturating_duration_since(Instant::now()));
            if changes.is_some() || (is_current && left.is_zero()) {
                return Ok(changes);
            }
            is_current = self.poll(left.min(POLL_WAIT))?;
        }
    }

    /// The revision from which another watch would continue this one.
    pub fn next_revision(&self) -> Revision {
        self.received.front().map_or(self.first_incomplete(), |change| change.revision)
    }

    fn first_incomplete(&self) -> Revision {
        self.cursor.next_revision().expect("the first poll has named a revision")
    }

    fn take_revision(&mut self) -> Option<Vec<Change>> {
        let revision = Some(self.received.front()?.revision).filter(|revision| *revision < self.first_incomplete())?;
        let count = self.received.partition_point(|change| change.revision == revision);
        Some(self.received.drain(..count).collect())
    }

    /// Returns whether the node had no further changes.
    fn poll(&mut self, wait: Duration) -> Result<bool, Error> {
        self.gap.clone().map_or(Ok(()), Err)?;
        let request = self.cursor.request(wait);
        let (revision, page) = match self.client.call(&request).inspect_err(|_| self.cursor.confirm_next())? {
            Outcome::Changes { revision, page } => (revision, page),
            other => return Err(self.client.unexpected(&request, &other)),
        };
        match (self.cluster.as_deref(), self.client.cluster()) {
            (Some(own), Some(other)) if own != other => {
                let why = format!("the node belongs to {other}, not to {own}");
                return Err(self.end(&why));
            }
            // The page may come from any cluster, so the next poll reads it again.
            (Some(_), None) => return Ok(false),
            (None, named) => self.cluster = named.map(String::from),
            (Some(_), Some(_)) => {}
        }
        if revision < self.newest && request.describe().wait().is_none() {
            return Err(self.end(&format!("the revision went back from {} to {revision}", self.newest)));
        }
        self.newest = self.newest.max(revision);
        self.cursor.advance(revision, &page);
        self.received.extend(page.changes);
        Ok(page.next > revision)
    }

    fn end(&mut self, why: &str) -> Error {
        let message = format!("{why}, so this is another cluster; read the keys again");
        self.gap.insert(Error::Refused(api::Error::new(ErrorCode::RevisionCompacted, message))).clone()
    }
}
