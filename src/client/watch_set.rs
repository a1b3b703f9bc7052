//! Follows many watches on one connection, without a thread.
//!
//! The node keeps a copy of the set for this connection. The client sends two kinds of requests. An *update* adds and removes
//! watches, and is a linearizable read. A *poll* fetches events from the node's own state.
//!
//! The node's copy ends with the connection, and the next request then fails with `session_expired`. The client then
//! *rebuilds* the copy: it sends all watches again, to any node. The client remembers the next revision of each watch,
//! so a rebuild loses no event.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use raftkv_api as api;
use raftkv_api::{Change, ErrorCode, Outcome, Request, Watch, WatchSetCall, WatchSetPage};
use raftkv_base::limits::WATCH_SET_CALL_WATCHES_MAX;
use raftkv_base::{Revision, lowered};

use super::settings::TIMEOUT_MAX;
use super::watcher::{Backlog, POLL_WAIT};
use super::{Client, Error};

/// One call gives up after this many rebuilds. A call may need many rebuilds if the nodes keep failing.
const REBUILDS_MAX: usize = 8;
/// No watch has this id. Removing this id changes nothing. But the update that removes it forces the node to make a
/// linearizable read.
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

/// A set of watches. The set delivers the changes of each watch once and in order, even if the client moves to another
/// node. The set asks for changes only while one of its methods runs.
///
/// A failed call loses no change, so the caller may try again.
#[derive(Debug)]
pub struct WatchSet {
    client: Client,
    /// The watches by id. The `from` of each watch is the revision after its last received event.
    watches: BTreeMap<u64, Watch>,
    /// The ids of the ended watches. Each of these watches has a [`WatchEvent::Ended`] in `ready`. The watch stays in
    /// `watches` until the caller takes that event.
    ended: BTreeSet<u64>,
    /// The id of the newest watch. Ids count up from 1.
    last_id: u64,
    /// The value of `last_id` when [`WatchSet::add_all`] last returned. Higher ids belong to the watches that the
    /// caller is adding now.
    last_returned_id: u64,
    node_copy: NodeCopy,
    /// The events that the caller has not taken yet.
    ready: VecDeque<WatchEvent>,
    /// The cluster that has answered so far.
    cluster: Option<String>,
    /// The highest revision in any answer so far.
    highest_revision: Revision,
}

/// The client's knowledge of the node's copy of the set. A rebuild resets it.
#[derive(Debug, Default)]
struct NodeCopy {
    /// How many requests for this copy have succeeded. Each request carries this count as its number. The number 0
    /// makes the node begin a new copy.
    request_count: u64,
    /// The node has received all watches up to this id.
    last_sent_id: u64,
    /// The watches that the node still has, although the caller has removed them.
    pending_removals: Vec<u64>,
    progress: Option<Progress>,
    /// The events of one revision may span several pages. This list collects the events until the revision is complete.
    /// Each change comes with the ids of its watches.
    partial_events: Vec<(Change, Vec<u64>)>,
}

/// The node has sent all events up to `revision`, for all watches up to `last_id`.
#[derive(Debug)]
struct Progress {
    last_id: u64,
    revision: Revision,
}

impl Client {
    /// An empty set of watches, with a connection of its own. It connects when it gets its first watch.
    ///
    /// The node sends each change only once, even if several watches of the set cover its key.
    ///
    /// ```no_run
    /// # mod raftkv { pub use {raftkv_api as api, raftkv_client as client}; }
    /// use raftkv::api::Watch;
    /// use raftkv::client::{Client, ClientSettings, WatchEvent};
    ///
    /// let client = Client::new(vec!["localhost:5001".to_string()], ClientSettings::default());
    /// let mut set = client.watch_set();
    /// set.add_all((0..1000).map(|tenant| Watch::prefix(format!("tenants/{tenant}/")))).unwrap();
    /// loop {
    ///     match set.next_event().unwrap() {
    ///         WatchEvent::Changed { watch, changes } => println!("{watch:?}: {} changes", changes.len()),
    ///         WatchEvent::Ended { watch, error } => println!("{watch:?} has ended: {error}"),
    ///         _ => {}
    ///     }
    /// }
    /// ```
    pub fn watch_set(&self) -> WatchSet {
        WatchSet {
            client: self.sibling(self.settings().clone()),
            watches: BTreeMap::new(),
            ended: BTreeSet::new(),
            last_id: 0,
            last_returned_id: 0,
            node_copy: NodeCopy::default(),
            ready: VecDeque::new(),
            cluster: None,
            highest_revision: Revision::ZERO,
        }
    }
}

impl WatchSet {
    /// Starts a watch. If `watch` has no start revision, the set delivers every write that begins after this method
    /// returns.
    ///
    /// A watch that starts at a past revision must first catch up. After 64 such calls, the next call can get `busy`
    /// until you read the set's events. To avoid that, add these watches together with [`WatchSet::add_all`].
    pub fn add(&mut self, watch: Watch) -> Result<WatchId, Error> {
        Ok(self.add_all([watch])?[0])
    }

    /// Like [`WatchSet::add`], but adds up to 1,024 watches with each request. After an error, no new watch remains in
    /// the set.
    pub fn add_all(&mut self, watches: impl IntoIterator<Item = Watch>) -> Result<Vec<WatchId>, Error> {
        let first_id = self.last_id + 1;
        for watch in watches {
            self.last_id += 1;
            self.watches.insert(self.last_id, watch);
        }
        let ids = (first_id..=self.last_id).map(WatchId);
        let added = self.with_rebuilds(WatchSet::send_updates);
        self.last_returned_id = self.last_id;
        if let Err(error) = added {
            for id in ids {
                self.remove(id);
            }
            return Err(error);
        }
        Ok(ids.collect())
    }

    /// Ends a watch, and drops its undelivered events. Returns whether the set had the watch. The node learns of the
    /// removal with the set's next update.
    pub fn remove(&mut self, WatchId(id): WatchId) -> bool {
        let has_existed = self.watches.remove(&id).is_some();
        if has_existed && id <= self.node_copy.last_sent_id {
            self.node_copy.pending_removals.push(id);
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

    /// Like [`WatchSet::next_event`], but returns `None` after `wait`. If a node fails, the call can exceed `wait` by
    /// the client's timeout.
    pub fn next_within(&mut self, wait: Duration) -> Result<Option<WatchEvent>, Error> {
        let until = raftkv_clock::instant() + wait.min(TIMEOUT_MAX);
        let mut backlog = Backlog::Possible;
        loop {
            if let Some(event) = self.take_ready() {
                return Ok(Some(event));
            }
            let time_left = until.saturating_duration_since(raftkv_clock::instant());
            if backlog == Backlog::Empty && time_left.is_zero() {
                return Ok(None);
            }
            backlog = self.with_rebuilds(|set| {
                set.send_updates()?;
                // An update may have ended a watch. Skip the poll in that case, so that the caller gets the event at
                // once.
                if set.ready.is_empty() { set.poll(time_left.min(POLL_WAIT)) } else { Ok(Backlog::Possible) }
            })?;
        }
    }

    /// Takes the next event. Skips the events of watches that the caller has removed.
    fn take_ready(&mut self) -> Option<WatchEvent> {
        while let Some(event) = self.ready.pop_front() {
            let is_wanted = match &event {
                WatchEvent::Changed { watch: WatchId(id), .. } => self.watches.contains_key(id),
                WatchEvent::Ended { watch: WatchId(id), .. } => {
                    self.ended.remove(id);
                    self.watches.remove(id).is_some()
                }
            };
            if is_wanted {
                return Some(event);
            }
        }
        None
    }

    /// Runs `work`. If the node has no copy of the set, prepares a rebuild, and runs `work` again.
    fn with_rebuilds<T>(&mut self, mut work: impl FnMut(&mut WatchSet) -> Result<T, Error>) -> Result<T, Error> {
        for _ in 0..REBUILDS_MAX {
            match work(self) {
                Err(error) if error.is(ErrorCode::SessionExpired) => self.prepare_rebuild(),
                result => return result,
            }
        }
        work(self)
    }

    /// Forgets the node's copy, so that the next update sends all watches again.
    fn prepare_rebuild(&mut self) {
        let lost_copy = std::mem::take(&mut self.node_copy);
        // A watch without events still has its old `from`, and the history may have dropped that revision by now. The
        // node has sent all events up to `revision`, so move each watch past `revision`.
        if let Some(Progress { last_id, revision }) = lost_copy.progress {
            for (_, watch) in self.watches.range_mut(..=last_id) {
                watch.from = watch.from.max(Some(revision.next()));
            }
        }
    }

    /// Sends updates until the node's copy equals the set.
    ///
    /// A rebuild sends the existing watches again, but the user may have lost the permission for one of them. Or the
    /// node belongs to another cluster, which lacks the revision of a watch. The node then refuses the whole update. This
    /// function halves the update until it has found the refused watch, and ends only that watch. If the node refuses a
    /// watch that the caller is adding now, this function returns the error.
    fn send_updates(&mut self) -> Result<(), Error> {
        let mut additions_max = lowered!(WATCH_SET_CALL_WATCHES_MAX);
        loop {
            let update = self.next_update(additions_max);
            if update.is_poll() {
                // Nothing is left to add or to remove.
                return Ok(());
            }
            let first_old_id = update.add.first().map(|(id, _)| *id).filter(|id| *id <= self.last_returned_id);
            match (self.send_update(&update), first_old_id) {
                (Ok(()), _) => additions_max = lowered!(WATCH_SET_CALL_WATCHES_MAX).min(2 * additions_max),
                (Err(Error::Refused(error)), Some(id))
                    if matches!(error.code, ErrorCode::PermissionDenied | ErrorCode::RevisionCompacted) =>
                {
                    additions_max = update.add.len().div_ceil(2);
                    if update.add.len() == 1 {
                        self.end_watch(id, error);
                    }
                }
                (Err(error), _) => return Err(error),
            }
        }
    }

    /// Builds the next update. The update adds the oldest unsent watches, and carries the newest pending removals.
    fn next_update(&self, additions_max: usize) -> WatchSetCall {
        let NodeCopy { request_count, last_sent_id, pending_removals, .. } = &self.node_copy;
        let unsent = self.watches.range(last_sent_id + 1..).filter(|(id, _)| !self.ended.contains(id));
        let first_removal = pending_removals.len().saturating_sub(lowered!(WATCH_SET_CALL_WATCHES_MAX));
        WatchSetCall {
            number: *request_count,
            add: unsent.take(additions_max).map(|(id, watch)| (*id, watch.clone())).collect(),
            remove: pending_removals[first_removal..].to_vec(),
            wait: Duration::ZERO,
        }
    }

    fn send_update(&mut self, update: &WatchSetCall) -> Result<(), Error> {
        let request = Request::WatchSet(Box::new(update.clone()));
        let begins_copy = update.number == 0;
        if begins_copy {
            request.check().map_err(Error::Refused)?;
            // Connect first, to learn the leader from the node's status. The call below then moves to the leader before
            // it sends the watches. Moving after the call would lose the node's copy, and cost a rebuild.
            self.client.connect()?;
        }
        let outcome = self.client.call(&request)?;
        let (revision, _) = self.accept_answer(&request, outcome)?;
        if begins_copy {
            self.check_cluster(revision)?;
        }
        let removals = &mut self.node_copy.pending_removals;
        removals.truncate(removals.len() - update.remove.len());
        for (id, _) in &update.add {
            self.node_copy.last_sent_id = *id;
            if let Some(watch) = self.watches.get_mut(id) {
                // A watch without a start revision begins after the update's revision. Store that start, because a
                // rebuild must use the same start.
                watch.from.get_or_insert(revision.next());
            }
        }
        Ok(())
    }

    /// A node has just begun a new copy of the set. This function checks that the node belongs to the same cluster as
    /// the earlier nodes. `revision` comes from a linearizable read, so it never goes back within one cluster.
    ///
    /// In another cluster, the revisions of the watches mean nothing. So this function then ends all watches, except
    /// the watches that the caller is adding now.
    fn check_cluster(&mut self, revision: Revision) -> Result<(), Error> {
        let answering = self.client.cluster().map(String::from);
        let has_other_name =
            matches!((&self.cluster, &answering), (Some(known), Some(answering)) if known != answering);
        let is_same_cluster = !has_other_name && revision >= self.highest_revision;
        self.highest_revision = revision;
        if is_same_cluster {
            self.cluster = answering.or(self.cluster.take());
            return Ok(());
        }
        self.cluster = answering;
        let message = "the nodes at these addresses belong to another cluster now; read the keys again";
        let error = api::Error::new(ErrorCode::RevisionCompacted, message);
        let old_ids: Vec<u64> = self.watches.range(..=self.last_returned_id).map(|(id, _)| *id).collect();
        for id in old_ids {
            self.end_watch(id, error.clone());
        }
        // The node's copy still has the ended watches. This error makes `with_rebuilds` replace the copy.
        Err(Error::Refused(api::Error::new(ErrorCode::SessionExpired, message)))
    }

    /// Counts a successful request, and returns the revision and the page of its answer.
    fn accept_answer(&mut self, request: &Request, outcome: Outcome) -> Result<(Revision, WatchSetPage), Error> {
        let Outcome::WatchSet { revision, page } = outcome else {
            return Err(self.client.on_mismatched_answer(request, &outcome));
        };
        self.node_copy.request_count += 1;
        Ok((revision, *page))
    }

    /// Queues the [`WatchEvent::Ended`] of a watch, unless the watch has ended or was removed already.
    fn end_watch(&mut self, id: u64, error: api::Error) {
        if self.watches.contains_key(&id) && self.ended.insert(id) {
            self.ready.push_back(WatchEvent::Ended { watch: WatchId(id), error });
        }
    }

    /// Fetches one page of events. If the node has no event yet, it delays its answer by at most `wait`.
    fn poll(&mut self, wait: Duration) -> Result<Backlog, Error> {
        let number = self.node_copy.request_count;
        let make_poll = |wait| Request::WatchSet(Box::new(WatchSetCall { number, wait, ..WatchSetCall::default() }));
        let outcome = self.client.long_poll(make_poll, wait)?;
        let (revision, page) = self.accept_answer(&make_poll(wait), outcome)?;
        let has_all_events = page.complete >= revision;
        // A poll without events has two possible causes: the cluster is idle, or the node has stopped applying the log.
        // So after such a poll, the client sends an update that changes nothing. A stalled node can't answer the
        // update, which is a linearizable read. The client then moves to another node.
        let looks_idle = page.events.is_empty() && has_all_events && revision <= self.highest_revision;
        if looks_idle && !wait.is_zero() {
            self.node_copy.pending_removals.push(UNUSED_ID);
        }
        self.highest_revision = self.highest_revision.max(revision);
        for (id, error) in page.ended {
            self.end_watch(id, error);
        }
        self.node_copy.partial_events.extend(page.events);
        if page.is_unfinished {
            return Ok(Backlog::Possible);
        }
        let events = std::mem::take(&mut self.node_copy.partial_events);
        for events_of_revision in events.chunk_by(|(one, _), (next, _)| one.revision == next.revision) {
            self.queue_revision(events_of_revision);
        }
        // `page.complete` is zero while some watches still read older revisions.
        if page.complete > Revision::ZERO {
            self.node_copy.progress = Some(Progress { last_id: self.node_copy.last_sent_id, revision: page.complete });
        }
        Ok(if has_all_events { Backlog::Empty } else { Backlog::Possible })
    }

    /// Queues one [`WatchEvent::Changed`] for each watch that has a change in `events`. `events` are the changes of one
    /// whole revision, each with the ids of its watches.
    fn queue_revision(&mut self, events: &[(Change, Vec<u64>)]) {
        let mut by_watch: Vec<(u64, &Change)> =
            events.iter().flat_map(|(change, ids)| ids.iter().map(move |id| (*id, change))).collect();
        // The sort is stable, so the changes of each watch stay ordered by key.
        by_watch.sort_by_key(|(id, _)| *id);
        for events_of_watch in by_watch.chunk_by(|(one, _), (next, _)| one == next) {
            let (id, first_change) = events_of_watch[0];
            if self.ended.contains(&id) {
                continue;
            }
            let Some(watch) = self.watches.get_mut(&id) else { continue };
            watch.from = Some(first_change.revision.next());
            let mut changes: Vec<Change> = events_of_watch.iter().map(|(_, change)| (*change).clone()).collect();
            // The node sends each change once for all watches, so a change may carry a previous value that only another
            // watch has asked for.
            if !watch.with_previous {
                changes.iter_mut().for_each(|change| change.previous = None);
            }
            self.ready.push_back(WatchEvent::Changed { watch: WatchId(id), changes });
        }
    }
}
