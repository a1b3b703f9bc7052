//! The watch sets of the connections that use frames, raftkv's binary protocol. A *set* holds many watches, and each
//! connection has at most one set. Runs inside the watch engine.
//!
//! A client sends calls that add or remove watches. It also sends *polls*, which fetch a *page* with the events of all
//! its watches. `proto/raftkv.proto` has the rules of these calls. One search of the history serves the whole set. The
//! page lists each change once, with the ids of the watches that cover its key.
//!
//! A set can have 100,000 watches. So this file adds, checks and frees only a few watches at a time, to keep each turn
//! of the event loop short. All sets of a node share one memory budget, which the watch index counts.

use std::collections::{BTreeMap, BTreeSet};

use raftkv_api::access::{Caller, Need};
use raftkv_api::{Error, ErrorCode, KeyRange, SetId, Watch, WatchSetCall, WatchSetPage};
use raftkv_base::limits::{SCAN_PAGE_BYTES_MAX, SCAN_VISITS_MAX, WATCH_SET_CALL_WATCHES_MAX, WATCH_SET_WATCHES_MAX};
use raftkv_base::{Revision, lowered};
use raftkv_interthread::events::{Origin, ReplyAddress};
use raftkv_interthread::reads::{Permit, check_watch_start, revision_error};
use raftkv_interthread::watch_index::WatchIndex;
use raftkv_kv::{KeyChange, RevisionError, View};

use crate::set::{SetMember, WatchSet, Watches, watch_bytes};

/// One poll checks the rights of at most this many watches, and cancels at most this many.
const TURN_WATCHES_MAX: usize = 256;
/// The most watches that one turn of the loop adds or frees. The number is small, because this work delays each turn.
/// Another client's write needs several turns, so the delays add up.
pub(crate) const TURN_INDEXED_WATCHES_MAX: usize = 32;
/// The most lagging groups in a set. A *lagging group* holds watches that still read older revisions. Removing a watch
/// looks into each group, so this limit keeps the removal cheap.
const LAGGING_GROUPS_MAX: usize = 64;
/// A *visit* is the unit of work in a search, about one step in the history. Reading this many bytes of events also
/// counts as one visit. So the limit on visits also limits the size of a page.
const VISIT_BYTES: usize = SCAN_PAGE_BYTES_MAX / SCAN_VISITS_MAX;

const _: () = assert!(TURN_WATCHES_MAX <= WATCH_SET_CALL_WATCHES_MAX);

#[derive(Debug)]
pub struct ConnectionSets {
    open: BTreeMap<ReplyAddress, OpenSet>,
    /// The sets whose connection has closed or has begun another set. Each turn frees some of their watches.
    closed: Vec<WatchSet<SetWatch>>,
    /// Registers the ranges of the sets, and counts their memory.
    index: WatchIndex,
}

#[derive(Debug)]
struct OpenSet {
    caller: Caller,
    /// The number that the set's next call must carry. See [`WatchSetCall::number`].
    number: u64,
    set: WatchSet<SetWatch>,
    /// The new watches of the last call, which wait to be added to `set`. Their memory is already reserved.
    additions: std::vec::IntoIter<(i64, SetWatch)>,
    rights_check: RightsCheck,
    /// The *compacted* watches. Each needs a revision that the history has dropped. The set cancels these watches
    /// before its next search.
    compacted: Vec<i64>,
    /// The last revision that a search has skipped, because the history lacked it or a value was damaged.
    last_skipped: Revision,
    /// The last page has stopped in the middle of a revision.
    is_unfinished: bool,
}

/// After each change of users or roles, the set checks the rights of all its watches again. This check can take several
/// polls.
#[derive(Debug, Default)]
struct RightsCheck {
    /// How often users and roles had changed when the last check began.
    access_changes: u64,
    /// The check continues with this watch. It is `None` when the check is complete.
    next_watch: Option<i64>,
}

#[derive(Debug)]
struct SetWatch {
    range: KeyRange,
    from: Revision,
    with_previous: bool,
}

impl SetMember for SetWatch {
    fn range(&self) -> &KeyRange {
        &self.range
    }

    fn from(&self) -> Revision {
        self.from
    }
}

/// The result of a poll.
pub enum SetPoll {
    Page(WatchSetPage),
    /// The set has no event up to the present revision. If the poll must not wait, it gets this empty page.
    Idle(WatchSetPage),
}

fn no_such_set() -> Error {
    Error::new(
        ErrorCode::SessionExpired,
        "this connection has no set of watches with this number; add the watches again",
    )
}

impl ConnectionSets {
    pub fn new(index: WatchIndex) -> ConnectionSets {
        ConnectionSets { open: BTreeMap::new(), closed: Vec::new(), index }
    }

    pub fn has_closed(&self) -> bool {
        !self.closed.is_empty()
    }

    /// Replaces the connection's set with an empty set.
    ///
    /// The engine calls this method before consensus has confirmed the set's first call. The connection may close
    /// before that confirmation. If the engine created the set only after such a close, nothing would ever free the
    /// set.
    pub fn begin(&mut self, origin: &Origin) {
        self.close(origin.address);
        let open = OpenSet {
            caller: origin.requester.caller,
            number: 0,
            set: WatchSet::new(&self.index),
            additions: Vec::new().into_iter(),
            rights_check: RightsCheck::default(),
            compacted: Vec::new(),
            last_skipped: Revision::ZERO,
            is_unfinished: false,
        };
        self.open.insert(origin.address, open);
    }

    pub fn close(&mut self, address: ReplyAddress) {
        let Some(open) = self.open.remove(&address) else { return };
        self.index.lock().release_bytes(open.additions_bytes());
        if !open.set.watches().is_empty() {
            self.closed.push(open.set);
        }
    }

    /// Frees some watches of a closed set.
    pub fn free_some(&mut self) {
        let Some(set) = self.closed.last_mut() else { return };
        let bytes_before = set.bytes();
        for id in Vec::from_iter(set.watches().keys().copied().take(lowered!(TURN_INDEXED_WATCHES_MAX))) {
            set.remove(id);
        }
        self.index.lock().release_bytes(bytes_before - set.bytes());
        if set.watches().is_empty() {
            self.closed.pop();
        }
    }

    /// Returns the id of the set that a call refers to. The call must come from the set's user, and must carry the
    /// set's next [number](WatchSetCall::number).
    pub fn id_of(&self, origin: &Origin, number: u64) -> Result<SetId, Error> {
        let is_meant = |open: &&OpenSet| open.number == number && open.caller == origin.requester.caller;
        self.open.get(&origin.address).filter(is_meant).map(|open| open.set.id()).ok_or_else(no_such_set)
    }

    /// Returns `None` if the connection has closed, or has begun another set.
    fn find(&mut self, address: ReplyAddress, id: SetId) -> Option<&mut OpenSet> {
        self.open.get_mut(&address).filter(|open| open.set.id() == id)
    }

    /// Applies a call that consensus has confirmed. Removes the watches in `call.remove`, and queues the new watches
    /// for [`ConnectionSets::add_some`].
    ///
    /// The call must have passed [`ConnectionSets::id_of`], and the set's previous change must be complete.
    pub fn change(&mut self, origin: &Origin, permit: &Permit<'_, WatchSetCall>) -> Result<(), Error> {
        let (view, call) = (permit.view(), permit.read());
        let open = self.open.get_mut(&origin.address).ok_or_else(no_such_set)?;
        call.add.iter().try_for_each(|(_, watch)| check_watch_start(watch, view.revision()))?;
        open.check_limits(call, view)?;
        let added_bytes: usize = call.add.iter().map(|(_, watch)| watch_bytes(&watch.range)).sum();
        if !self.index.lock().reserve_bytes(added_bytes) {
            let budget_mib = self.index.lock().status().sets_bytes_max >> 20;
            let message = format!("the watches of this node take their {budget_mib} MiB; ask another node");
            return Err(Error::new(ErrorCode::Busy, message));
        }
        let bytes_before = open.set.bytes();
        open.change(call, view);
        self.index.lock().release_bytes(bytes_before - open.set.bytes());
        Ok(())
    }

    /// Adds up to `watches_max` queued watches. Returns whether the set's change is complete.
    pub fn add_some(&mut self, address: ReplyAddress, watches_max: usize) -> bool {
        let Some(open) = self.open.get_mut(&address).filter(|open| open.additions.len() > 0) else { return true };
        let mut reserved_bytes = open.set.bytes();
        for (id, watch) in open.additions.by_ref().take(watches_max) {
            reserved_bytes += watch_bytes(&watch.range);
            open.set.add(id, watch);
        }
        // A new watch may have replaced an old one with the same id. Release the memory of the replaced watches.
        self.index.lock().release_bytes(reserved_bytes - open.set.bytes());
        if open.additions.len() > 0 {
            return false;
        }
        open.additions = Vec::new().into_iter();
        true
    }

    /// See [`WatchSet::skip_to`].
    pub fn skip_to(&mut self, address: ReplyAddress, id: SetId, revision: Revision) {
        if let Some(open) = self.find(address, id) {
            open.set.skip_to(revision);
        }
    }

    /// Does a bounded part of the search for a poll. No key of the set has changed after `quiet_after`.
    pub fn poll(
        &mut self,
        address: ReplyAddress,
        id: SetId,
        permit: &Permit<'_, WatchSetCall>,
        quiet_after: Revision,
        visits: &mut usize,
    ) -> Result<SetPoll, Error> {
        let open = self.find(address, id).ok_or_else(no_such_set)?;
        assert_eq!(open.additions.len(), 0, "a search would pass the events of the missing watches");
        if quiet_after <= open.set.complete_revision() {
            open.set.skip_to(permit.view().revision().next());
        }
        let bytes_before = open.set.bytes();
        let polled = open.poll(permit.view(), visits);
        let freed_bytes = bytes_before - open.set.bytes();
        self.index.lock().release_bytes(freed_bytes);
        polled
    }

    /// An empty page that leaves the set where it is. Returns `None` if a search would find no event anyway.
    pub fn page_before_changes(
        &mut self,
        address: ReplyAddress,
        id: SetId,
        quiet_after: Revision,
    ) -> Option<WatchSetPage> {
        let open = self.find(address, id)?;
        let may_have_events = quiet_after > open.set.complete_revision() || open.set.lagging_groups() > 0;
        may_have_events.then(|| WatchSetPage { is_unfinished: open.is_unfinished, ..WatchSetPage::default() })
    }

    /// Counts a page as a successful call, so that the set expects the next [number](WatchSetCall::number).
    pub fn count_page(&mut self, address: ReplyAddress) {
        if let Some(open) = self.open.get_mut(&address) {
            open.number += 1;
        }
    }
}

impl Drop for ConnectionSets {
    fn drop(&mut self) {
        let sets = self.open.values().map(|open| &open.set).chain(&self.closed);
        let additions = self.open.values().map(OpenSet::additions_bytes);
        self.index.lock().release_bytes(sets.map(WatchSet::bytes).chain(additions).sum());
    }
}

impl OpenSet {
    fn additions_bytes(&self) -> usize {
        self.additions.as_slice().iter().map(|(_, watch)| watch_bytes(&watch.range)).sum()
    }

    fn check_limits(&self, call: &WatchSetCall, view: View<'_>) -> Result<(), Error> {
        let is_old = |(_, watch): &(u64, Watch)| watch.from.is_some_and(|from| from <= view.revision());
        if self.set.lagging_groups() >= lowered!(LAGGING_GROUPS_MAX) && call.add.iter().any(is_old) {
            let message =
                "too many watches of this set still catch up; read their events before you add another old one";
            return Err(Error::new(ErrorCode::Busy, message));
        }
        let leaving = call.remove.iter().chain(call.add.iter().map(|(id, _)| id));
        let leaving: BTreeSet<_> = leaving.filter(|id| self.set.watches().contains_key(&id.cast_signed())).collect();
        if self.set.watches().len() - leaving.len() + call.add.len() > WATCH_SET_WATCHES_MAX {
            let message =
                format!("a set has at most {WATCH_SET_WATCHES_MAX} watches; begin another set on another connection");
            return Err(Error::new(ErrorCode::TooManyKeys, message));
        }
        Ok(())
    }

    fn change(&mut self, call: &WatchSetCall, view: View<'_>) {
        self.number += 1;
        for id in &call.remove {
            self.set.remove(id.cast_signed());
        }
        if self.set.watches().is_empty() {
            // The call's new watches have just passed the present rules, and no older watch is left to check.
            self.rights_check = RightsCheck { access_changes: view.access().changes(), next_watch: None };
        }
        self.set.restart_if_empty(view.revision());
        let additions = call.add.iter().map(|(id, watch)| {
            let from = watch.from.unwrap_or(view.revision().next()).max(Revision(1));
            (id.cast_signed(), SetWatch { range: watch.range.clone(), from, with_previous: watch.with_previous })
        });
        self.additions = Vec::from_iter(additions).into_iter();
    }

    fn poll(&mut self, view: View<'_>, visits: &mut usize) -> Result<SetPoll, Error> {
        // The node's revision can be older than the set's revision, during or after the installation of a snapshot. A
        // search could then repeat events, so the client must begin a new set.
        if view.revision() < self.set.complete_revision() {
            return Err(no_such_set());
        }
        let mut page = WatchSetPage { is_unfinished: self.is_unfinished, ..WatchSetPage::default() };
        if self.recheck_some_rights(view, &mut page) || self.cancel_some_compacted(view, &mut page) {
            *visits += SCAN_VISITS_MAX;
            return Ok(SetPoll::Page(page));
        }
        let was_unfinished = self.is_unfinished;
        self.search(view, &mut page, visits);
        let all_watches_are_current = self.set.lagging_groups() == 0 && self.compacted.is_empty();
        if all_watches_are_current && !page.is_unfinished {
            page.complete = self.set.complete_revision();
        }
        // After an unfinished page, the next page must not wait, even if it is empty. That page tells the client that
        // the revision is complete.
        let is_idle = page.events.is_empty()
            && !was_unfinished
            && all_watches_are_current
            && self.set.complete_revision() >= view.revision();
        Ok(if is_idle { SetPoll::Idle(page) } else { SetPoll::Page(page) })
    }

    /// Adds the events of one search to `page`, and notes the watches that can't continue.
    fn search(&mut self, view: View<'_>, page: &mut WatchSetPage, visits: &mut usize) {
        // An event may need the previous value of its key. The history lacks the previous values for its oldest
        // revision, so the search begins after that revision.
        let first_readable = view.oldest_revision().next();
        let mut damaged = BTreeMap::new();
        let found = self.set.search(view, first_readable, visits, |watches, change, ids| {
            add_event(page, &mut damaged, view, watches, change, ids)
        });
        let found = found.unwrap_or_default();
        self.compacted = found.compacted;
        if !self.compacted.is_empty() {
            // Remember which revisions the search has skipped. A repair may restore them before the next page cancels
            // the compacted watches. These watches must still be canceled, because they have missed events.
            self.last_skipped = self.last_skipped.max(first_readable.prev());
        }
        if !damaged.is_empty() {
            self.mark_damaged(damaged, page);
        }
        // A compacted watch may have got only a part of the unfinished revision, and the client must drop that part. So
        // the revision counts as unfinished until a page has canceled the watch.
        page.is_unfinished = found.is_unfinished || (self.is_unfinished && !self.compacted.is_empty());
        self.is_unfinished = page.is_unfinished;
    }

    /// Handles the watches that have missed an event because its value is damaged. A later page cancels these watches
    /// like compacted watches. This method also removes their other events from `page`, because a client must never see
    /// the events after a gap.
    #[cold]
    fn mark_damaged(&mut self, damaged: BTreeMap<u64, Revision>, page: &mut WatchSetPage) {
        page.events.retain_mut(|(_, ids)| {
            ids.retain(|id| !damaged.contains_key(id));
            !ids.is_empty()
        });
        for (id, revision) in damaged {
            self.compacted.push(id.cast_signed());
            self.last_skipped = self.last_skipped.max(revision);
        }
    }

    /// Checks some watches against changed access rules, and cancels the watches that the rules refuse. Returns whether
    /// it has done any work.
    fn recheck_some_rights(&mut self, view: View<'_>, page: &mut WatchSetPage) -> bool {
        if self.rights_check.access_changes != view.access().changes() {
            self.rights_check = RightsCheck { access_changes: view.access().changes(), next_watch: Some(i64::MIN) };
        }
        let Some(first) = self.rights_check.next_watch else { return false };
        let authorizer = view.authorizer(self.caller);
        let mut watches = self.set.watches().range(first..);
        for (id, watch) in watches.by_ref().take(lowered!(TURN_WATCHES_MAX)) {
            if let Err(refusal) = authorizer.enforce(&Need::watch(&watch.range)) {
                page.ended.push((id.cast_unsigned(), refusal));
            }
        }
        self.rights_check.next_watch = watches.next().map(|(id, _)| *id);
        for (id, _) in &page.ended {
            self.set.remove(id.cast_signed());
        }
        true
    }

    /// Cancels some of the compacted watches. Returns whether it has done any work.
    fn cancel_some_compacted(&mut self, view: View<'_>, page: &mut WatchSetPage) -> bool {
        let ids = self.compacted.split_off(self.compacted.len().saturating_sub(lowered!(TURN_WATCHES_MAX)));
        let first = view.oldest_revision().max(self.last_skipped).next();
        for &id in &ids {
            // Since the search, the client may have removed the watch. It may also have reused the id for a watch that
            // starts at a readable revision.
            if let Some(asked) = self.set.watches().get(&id).map(|watch| watch.from).filter(|from| *from < first) {
                page.ended.push((id.cast_unsigned(), revision_error(RevisionError::ChangesCompacted { asked, first })));
                self.set.remove(id);
            }
        }
        !ids.is_empty()
    }
}

/// Adds `change` to the page, and returns the cost as a number of visits.
///
/// `ids` are the watches that cover the changed key. Only the watches that start at or before the change receive the
/// event. If a value is damaged, this function adds no event, and records the receivers in `damaged`.
fn add_event(
    page: &mut WatchSetPage,
    damaged: &mut BTreeMap<u64, Revision>,
    view: View<'_>,
    watches: &Watches<SetWatch>,
    change: KeyChange<'_>,
    ids: &[i64],
) -> usize {
    let KeyChange { revision, key, previous, .. } = change;
    let mut receivers = Vec::with_capacity(ids.len());
    let mut with_previous = false;
    for (id, watch) in ids.iter().map(|id| (id, &watches[id])).filter(|(_, watch)| watch.from <= revision) {
        receivers.push(id.cast_unsigned());
        with_previous |= watch.with_previous;
    }
    if receivers.is_empty() {
        return 0;
    }
    let mut visits = 0;
    match view.read_change(revision, key, previous.filter(|_| with_previous), &mut visits) {
        Ok(change) => {
            visits += change.cost_bytes() / VISIT_BYTES;
            page.events.push((change, receivers));
        }
        Err(_) => damaged.extend(receivers.into_iter().map(|id| (id, revision))),
    }
    visits
}
