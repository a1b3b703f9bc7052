//! Follows the changes of one key or range. A [`Watcher`] has a connection of its own, and no thread.
//!
//! The watcher sends a series of *polls*. Each poll waits at the node for changes, and returns a *page* of them.

use std::collections::VecDeque;
use std::time::Duration;

use raftkv_api as api;
use raftkv_api::{Change, ChangePage, ErrorCode, KeyRange, Outcome, Request, Watch, WatchCursor};
use raftkv_base::Revision;

use super::settings::TIMEOUT_MAX;
use super::{Client, Error};

/// The longest wait of one poll. A watcher notices a frozen node only after this time.
pub(super) const POLL_WAIT: Duration = Duration::from_secs(5);

/// Whether the node has further changes after a poll.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Backlog {
    /// The client has received all changes that the node had.
    Empty,
    /// The node may have more changes, so the client must poll again before it reports a timeout.
    Possible,
}

/// Delivers each change once and in order, even if the client moves to another node. The watcher asks for changes only
/// while one of its methods runs.
///
/// An error loses no change, so the caller may try again. Only `revision_compacted` is final.
#[derive(Debug)]
pub struct Watcher {
    client: Client,
    range: KeyRange,
    /// The start of the next poll.
    cursor: WatchCursor,
    /// The received changes that the caller has not taken yet. They fill at most one page, unless a single revision
    /// spans several pages.
    received: VecDeque<Change>,
    /// The highest revision in any answer so far.
    highest_revision: Revision,
    /// The cluster that has answered the polls so far.
    cluster: Option<String>,
    /// An answer from another cluster ends the watch with this error. All later polls return the same error.
    /// Otherwise a later poll could succeed in the other cluster, and the caller would not notice the missed changes.
    final_error: Option<Error>,
    /// The iterator has returned an error that no retry repairs.
    has_iteration_ended: bool,
}

impl Client {
    /// Starts a watch. If `watch` has no start revision, the watcher delivers every write that begins after this
    /// method returns.
    ///
    /// The watcher returns all changes of a revision at once, so the delete of a large range needs memory for all
    /// deleted keys. By default, the watcher notices a frozen node after 6 s.
    ///
    /// ```no_run
    /// # mod raftkv { pub use {raftkv_api as api, raftkv_client as client}; }
    /// use raftkv::api::Watch;
    /// use raftkv::client::Client;
    ///
    /// let client = Client::from_addresses(["localhost:5001"]);
    /// for changes in client.watch(Watch::prefix("services/").with_previous()).unwrap() {
    ///     // All changes of one revision.
    ///     for change in changes.unwrap() {
    ///         println!("{:?}: {:?} after {:?}", change.key, change.current, change.previous);
    ///     }
    /// }
    /// ```
    pub fn watch(&self, watch: Watch) -> Result<Watcher, Error> {
        let client = self.clone();
        let mut watcher = Watcher {
            client,
            range: watch.range.clone(),
            cursor: WatchCursor::new(watch),
            received: VecDeque::new(),
            highest_revision: Revision::ZERO,
            cluster: None,
            final_error: None,
            has_iteration_ended: false,
        };
        watcher.poll(Duration::ZERO)?;
        Ok(watcher)
    }
}

/// Each item is the result of [`Watcher::next_changes`]. The iteration goes on after an error that can pass, such as an outage. It
/// ends after any other error, such as `revision_compacted`, a refused login or an interrupt.
impl Iterator for Watcher {
    type Item = Result<Vec<Change>, Error>;

    fn next(&mut self) -> Option<Result<Vec<Change>, Error>> {
        if self.has_iteration_ended {
            return None;
        }
        let changes = self.next_changes();
        self.has_iteration_ended = changes.as_ref().is_err_and(|error| !error.is_temporary());
        Some(changes)
    }
}

impl Watcher {
    /// Waits for the next revision that changes a watched key. Returns all changes of watched keys in that revision,
    /// ordered by key.
    pub fn next_changes(&mut self) -> Result<Vec<Change>, Error> {
        loop {
            if let Some(changes) = self.next_within(TIMEOUT_MAX)? {
                return Ok(changes);
            }
        }
    }

    /// Like [`Watcher::next_changes`], but returns `None` after `wait`. If a node fails, the call can exceed `wait` by
    /// the client's timeout.
    pub fn next_within(&mut self, wait: Duration) -> Result<Option<Vec<Change>>, Error> {
        let until = raftkv_clock::instant() + wait.min(TIMEOUT_MAX);
        let mut backlog = Backlog::Possible;
        loop {
            if let Some(changes) = self.take_revision() {
                return Ok(Some(changes));
            }
            let time_left = until.saturating_duration_since(raftkv_clock::instant());
            if backlog == Backlog::Empty && time_left.is_zero() {
                return Ok(None);
            }
            backlog = self.poll(time_left.min(POLL_WAIT))?;
        }
    }

    /// The first revision that this watcher has not delivered yet. To resume without a gap, start a new watch at this
    /// revision.
    pub fn next_revision(&self) -> Revision {
        self.received.front().map_or(self.first_incomplete(), |change| change.revision)
    }

    /// Asks for the newest revision of the cluster.
    #[doc(hidden)]
    pub fn newest_revision(&mut self) -> Result<Revision, Error> {
        self.poll(Duration::ZERO)?;
        Ok(self.highest_revision)
    }

    /// The addresses of the present members, if one of the caller's addresses has left the cluster.
    #[doc(hidden)]
    pub fn replaced_addresses(&self) -> Option<Vec<String>> {
        let current = Vec::from_iter(self.client.addresses.current().cloned());
        (current != self.client.addresses()).then_some(current)
    }

    /// Whether an answer from another cluster has ended the watch.
    #[doc(hidden)]
    pub fn has_met_other_cluster(&self) -> bool {
        self.final_error.is_some()
    }

    /// The first revision that may still lack changes. The watcher has received all changes of the earlier revisions.
    fn first_incomplete(&self) -> Revision {
        self.cursor.next_revision().expect("the first poll has named a revision")
    }

    /// Takes the changes of the oldest received revision, if all of them have arrived.
    fn take_revision(&mut self) -> Option<Vec<Change>> {
        let revision = self.received.front()?.revision;
        if revision >= self.first_incomplete() {
            return None;
        }
        let count = self.received.partition_point(|change| change.revision == revision);
        Some(self.received.drain(..count).collect())
    }

    /// Fetches one page of changes. If the node has no change yet, it delays its answer by at most `wait`.
    fn poll(&mut self, wait: Duration) -> Result<Backlog, Error> {
        if let Some(error) = &self.final_error {
            return Err(error.clone());
        }
        let request = self.cursor.request(wait);
        let answer = self.ask(&request);
        // Another cluster refuses a revision that it lacks. Only an answer shows that cause, so ask without a revision.
        let has_begun = self.cluster.is_some() || self.highest_revision > Revision::ZERO;
        if has_begun
            && self.final_error.is_none()
            && answer.as_ref().is_err_and(|error| error.is(ErrorCode::RevisionCompacted))
        {
            self.ask(&WatchCursor::new(Watch::range(self.range.clone())).request(Duration::ZERO))?;
        }
        let Some((revision, page)) = answer? else { return Ok(Backlog::Possible) };
        self.cursor.advance(revision, &page);
        self.received.extend(page.changes);
        Ok(if page.next > revision { Backlog::Empty } else { Backlog::Possible })
    }

    /// Sends a poll, and checks that the watcher's cluster has answered. `None`: the caller must poll again.
    fn ask(&mut self, request: &Request) -> Result<Option<(Revision, Box<ChangePage>)>, Error> {
        let (revision, page) = match self.client.call(request) {
            Ok(Outcome::Changes { revision, page }) => (revision, page),
            Ok(other) => return Err(self.client.on_mismatched_answer(request, &other)),
            Err(error) => {
                // The next poll may reach another cluster. Make that poll a linearizable read. The check below then
                // notices if the revision has decreased.
                self.cursor.confirm_next();
                return Err(error);
            }
        };
        match (self.cluster.as_deref(), self.client.cluster()) {
            (Some(known), Some(answering)) if known != answering => {
                let why = format!("the node belongs to {answering}, not to {known}");
                return Err(self.end_in_other_cluster(&why));
            }
            (Some(_), Some(_)) => {}
            // The client can't tell which cluster has sent the page. Drop the page, so that the next poll reads it again.
            (Some(_), None) => return Ok(None),
            (None, answering) => self.cluster = answering.map(String::from),
        }
        // A poll without a wait is a linearizable read, so its revision never goes back within one cluster. A waiting poll
        // may show an older revision, because a lagging node answers it from its own state.
        let is_linearizable = request.describe().wait().is_none();
        if is_linearizable && revision < self.highest_revision {
            let why = format!("the revision went back from {} to {revision}", self.highest_revision);
            return Err(self.end_in_other_cluster(&why));
        }
        self.highest_revision = self.highest_revision.max(revision);
        Ok(Some((revision, page)))
    }

    /// Ends the watch for good, and returns the error for the caller.
    fn end_in_other_cluster(&mut self, why: &str) -> Error {
        let message = format!("{why}, so this is another cluster; read the keys again");
        let error = Error::Refused(api::Error::new(ErrorCode::RevisionCompacted, message));
        self.final_error = Some(error.clone());
        error
    }
}
