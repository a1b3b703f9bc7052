//! Many watches on one connection, without a thread.
//!
//! The node keeps the set. This side remembers where each watch goes on, so that it can build the set again on any node.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use raftkv_api as api;
use raftkv_api::{Change, ErrorCode, Outcome, Request, Watch, WatchSetCall, WatchSetPage};
use raftkv_base::Revision;
use raftkv_base::limits::WATCH_SET_CALL_WATCHES_MAX;

use super::call::TIMEOUT_MAX;
use super::watcher::POLL_WAIT;
use super::{Client, Error};

/// How often one call builds the set again before it gives up, for example because the nodes keep failing.
const REBUILDS_MAX: usize = 8;
/// No watch has this id. A request that removes it changes nothing, but the node must confirm it.
const UNUSED_ID: u64 = 0;

/// Names a watch in its [`WatchSet`]. A set never uses an id twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WatchId(u64);

/// An item that a [`WatchSet`] delivers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WatchEvent {
    /// All changes of one revision in the range of `watch`, ordered by key.
    Changed { watch: WatchId, changes: Vec<Change> },
    /// The set has removed `watch`, for example with `revision_compacted` or `permission_denied`. The other watches go on.
    Ended { watch: WatchId, error: api::Error },
}

/// Delivers each change to each of its watches once and in order, also across nodes. It asks for changes only during its calls.
///
/// An error of a call loses no change, so the caller may try again.
#[derive(Debug)]
pub struct WatchSet {
    client: Client,
    /// The `from` of each watch follows its events.
    watches: BTreeMap<u64, Watch>,
    /// The watches whose end waits in `ready`.
    ended: BTreeSet<u64>,
    last_id: u64,
    /// The caller has got the ids up to this one.
    begun_id: u64,
    /// See [`WatchSetCall::number`].
    number: u64,
    /// The node has all watches up to this id.
    sent_id: u64,
    /// The watches that the node still has, although the caller has removed them.
    removed: Vec<u64>,
    /// The watches up to this id have all their events up to this revision.
    complete: (u64, Revision),
    /// The events of pages that have ended within a revision.
    unfinished: Vec<(Change, Vec<u64>)>,
    ready: VecDeque<WatchEvent>,
    /// The cluster of the watches.
    cluster: Option<String>,
    /// The highest revision that a node has named.
    newest: Revision,
}

impl Client {
    /// An empty set of watches, with a connection of its own. It connects when it gets its first watch.
    pub fn watch_set(&self) -> WatchSet {
        WatchSet {
            client: self.sibling(self.settings().clone()),
            watches: BTreeMap::new(),
            ended: BTreeSet::new(),
            last_id: 0,
            begun_id: 0,
            number: 0,
            sent_id: 0,
            removed: Vec::new(),
            complete: (0, Revision::ZERO),
            unfinished: Vec::new(),
            ready: VecDeque::new(),
            cluster: None,
            newest: Revision::ZERO,
        }
    }
}

impl WatchSet {
    /// Begins a watch. A watch from now delivers all writes that begin after this call has returned.
    pub fn add(&mut self, watch: Watch) -> Result<WatchId, Error> {
        Ok(self.add_all([watch])?[0])
    }

    /// Like [`WatchSet::add`], with one request for each 1,024 watches. After an error, the set has none of them.
    pub fn add_all(&mut self, watches: impl IntoIterator<Item = Watch>) -> Result<Vec<WatchId>, Error> {
        let first_id = self.last_id + 1;
        for watch in watches {
            self.last_id += 1;
            self.watches.insert(self.last_id, watch);
        }
        let ids = (first_id..=self.last_id).map(WatchId);
        let added = self.with_rebuilds(|set| set.send_changes(first_id));
        if added.is_err() {
            ids.clone().for_each(|id| _ = self.remove(id));
        }
        self.begun_id = self.last_id;
        added.map(|()| ids.collect())
    }

    /// Ends a watch, and drops its undelivered events. Returns whether the set had it. The next call tells the node.
    pub fn remove(&mut self, WatchId(id): WatchId) -> bool {
        let has_existed = self.watches.remove(&id).is_some();
        if has_existed && id <= self.sent_id {
            self.removed.push(id);
        }
        has_existed
    }

    pub fn len(&self) -> usize {
        self.watches.len()
    }

    pub fn is_empty(&self) -> bool {
        self.watches.is_empty()
    }

    /// Waits for the next event of any watch.
    pub fn next_event(&mut self) -> Result<WatchEvent, Error> {
        loop {
            if let Some(event) = self.next_within(TIMEOUT_MAX)? {
                return Ok(event);
            }
        }
    }

    /// Like [`WatchSet::next_event`], but returns `None` after `wait`. A failing node can add the client's timeout.
    pub fn next_within(&mut self, wait: Duration) -> Result<Option<WatchEvent>, Error> {
        let until = Instant::now() + wait.min(TIMEOUT_MAX);
        let mut is_current = false;
        loop {
            if let Some(event) = self.take_ready() {
                return Ok(Some(event));
            }
            let left = until.saturating_duration_since(Instant::now());
            if is_current && left.is_zero() {
                return Ok(None);
            }
            is_current = self.with_rebuilds(|set| {
                set.send_changes(u64::MAX)?;
                if set.ready.is_empty() { set.poll(left.min(POLL_WAIT)) } else { Ok(false) }
            })?;
        }
    }

    fn take_ready(&mut self) -> Option<WatchEvent> {
        std::iter::from_fn(|| self.ready.pop_front()).find(|event| match event {
            WatchEvent::Changed { watch, .. } => self.watches.contains_key(&watch.0),
            WatchEvent::Ended { watch, .. } => self.ended.remove(&watch.0) && self.watches.remove(&watch.0).is_some(),
        })
    }

    /// Repeats `work` with a new set, if the node lacks this one.
    fn with_rebuilds<T>(&mut self, mut work: impl FnMut(&mut WatchSet) -> Result<T, Error>) -> Result<T, Error> {
        for _ in 0..REBUILDS_MAX {
            match work(self) {
                Err(error) if error.is(ErrorCode::SessionExpired) => self.forget_node(),
                result => return result,
            }
        }
        work(self)
    }

    fn forget_node(&mut self) {
        let (last_id, complete) = std::mem::take(&mut self.complete);
        for watch in self.watches.range_mut(..=last_id).map(|(_, watch)| watch) {
            watch.from = watch.from.max(Some(complete.next()));
        }
        self.number = 0;
        self.sent_id = 0;
        self.removed.clear();
        self.unfinished.clear();
    }

    /// Sends the watches that the node lacks, and those that it should drop. A refusal ends an older watch alone. It is an error
    /// for the watches from `first_new_id` on.
    fn send_changes(&mut self, first_new_id: u64) -> Result<(), Error> {
        let mut count = WATCH_SET_CALL_WATCHES_MAX;
        loop {
            let unsent = self.watches.range(self.sent_id + 1..).filter(|(id, _)| !self.ended.contains(id));
            let add: Vec<_> = unsent.take(count).map(|(id, watch)| (*id, watch.clone())).collect();
            let remove = self.removed[self.removed.len().saturating_sub(WATCH_SET_CALL_WATCHES_MAX)..].to_vec();
            let call = WatchSetCall { number: self.number, add, remove, wait: Duration::ZERO };
            if call.is_poll() {
                return Ok(());
            }
            match (self.change(&call), &call.add[..]) {
                (Err(Error::Refused(error)), [(id, _), rest @ ..])
                    if error.code == ErrorCode::PermissionDenied && *id < first_new_id =>
                {
                    count = call.add.len().div_ceil(2);
                    if rest.is_empty() {
                        self.end(*id, error);
                    }
                }
                (result, _) => {
                    result?;
                    count = WATCH_SET_CALL_WATCHES_MAX.min(2 * count);
                }
            }
        }
    }

    fn change(&mut self, call: &WatchSetCall) -> Result<(), Error> {
        let request = Request::WatchSet(Box::new(call.clone()));
        if call.number == 0 {
            request.check().map_err(Error::Refused)?;
            // The greeting names the leader, and the call then moves there. A later move would lose the whole set.
            self.client.connect()?;
        }
        let outcome = self.client.call(&request)?;
        let (revision, _) = self.page_in(&request, outcome)?;
        if call.number == 0 {
            self.check_cluster(revision)?;
        }
        self.removed.truncate(self.removed.len() - call.remove.len());
        for (id, _) in &call.add {
            self.sent_id = *id;
            if let Some(watch) = self.watches.get_mut(id) {
                watch.from.get_or_insert(revision.next());
            }
        }
        Ok(())
    }

    /// Ends all watches that have begun, if the node of a new set belongs to another cluster. `revision` is confirmed.
    fn check_cluster(&mut self, revision: Revision) -> Result<(), Error> {
        let named = self.client.cluster().map(String::from);
        let is_other = revision < self.newest
            || self.cluster.as_ref().zip(named.as_ref()).is_some_and(|(known, named)| known != named);
        self.newest = revision;
        if !is_other {
            self.cluster = named.or(self.cluster.take());
            return Ok(());
        }
        self.cluster = named;
        let message = "the nodes at these addresses belong to another cluster now; read the keys again";
        let error = api::Error::new(ErrorCode::RevisionCompacted, message);
        for id in Vec::from_iter(self.watches.range(..=self.begun_id).map(|(id, _)| *id)) {
            self.end(id, error.clone());
        }
        // The node's set has these watches, so another set must replace it.
        Err(Error::Refused(api::Error::new(ErrorCode::SessionExpired, message)))
    }

    fn page_in(&mut self, request: &Request, outcome: Outcome) -> Result<(Revision, WatchSetPage), Error> {
        let Outcome::WatchSet { revision, page } = outcome else {
            return Err(self.client.unexpected(request, &outcome));
        };
        self.number += 1;
        Ok((revision, *page))
    }

    fn end(&mut self, id: u64, error: api::Error) {
        if self.watches.contains_key(&id) && self.ended.insert(id) {
            self.ready.push_back(WatchEvent::Ended { watch: WatchId(id), error });
        }
    }

    /// Returns whether the node had no further events.
    fn poll(&mut self, wait: Duration) -> Result<bool, Error> {
        let number = self.number;
        let request = |wait| Request::WatchSet(Box::new(WatchSetCall { number, wait, ..WatchSetCall::default() }));
        let outcome = self.client.call_waiting(request, wait)?;
        let (revision, page) = self.page_in(&request(wait), outcome)?;
        // A node that has stopped applying the log looks like an idle one. Only a confirmed request exposes it.
        if !wait.is_zero() && page.events.is_empty() && page.complete >= revision && revision <= self.newest {
            self.removed.push(UNUSED_ID);
        }
        self.newest = self.newest.max(revision);
        page.ended.into_iter().for_each(|(id, error)| self.end(id, error));
        self.unfinished.extend(page.events);
        if page.is_unfinished {
            return Ok(false);
        }
        let events = std::mem::take(&mut self.unfinished);
        events
            .chunk_by(|(one, _), (next, _)| one.revision == next.revision)
            .for_each(|events| self.on_revision(events));
        if page.complete > Revision::ZERO {
            self.complete = (self.sent_id, page.complete);
        }
        Ok(page.complete >= revision)
    }

    /// `events` are all events of their revision for their watches.
    fn on_revision(&mut self, events: &[(Change, Vec<u64>)]) {
        let mut by_watch: Vec<_> =
            events.iter().flat_map(|(change, ids)| ids.iter().map(move |id| (*id, change))).collect();
        by_watch.sort_by_key(|(id, _)| *id);
        for own in by_watch.chunk_by(|(one, _), (next, _)| one == next) {
            let (id, first) = own[0];
            let Some(watch) = self.watches.get_mut(&id).filter(|_| !self.ended.contains(&id)) else { continue };
            watch.from = Some(first.revision.next());
            let mut changes: Vec<Change> = own.iter().map(|(_, change)| (*change).clone()).collect();
            if !watch.with_previous {
                changes.iter_mut().for_each(|change| change.previous = None);
            }
            self.ready.push_back(WatchEvent::Changed { watch: WatchId(id), changes });
        }
    }
}
