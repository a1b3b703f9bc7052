//! The sets of watches that connections in frames have. `proto/raftkv.proto` has the rules of their calls.
//!
//! A set holds no changes: the history is its only buffer. One search serves all its watches, and its page has each change once.

use std::collections::{BTreeMap, BTreeSet};

use raftkv_api::access::{Caller, Need};
use raftkv_api::{Error, ErrorCode, KeyRange, SetId, Watch, WatchSetCall, WatchSetPage};
use raftkv_base::Revision;
use raftkv_base::limits::{SCAN_PAGE_BYTES_MAX, SCAN_VISITS_MAX, WATCH_SET_CALL_WATCHES_MAX, WATCH_SET_WATCHES_MAX};
use raftkv_interthread::events::{Origin, ReplyAddress};
use raftkv_interthread::reads::{Permit, revision_error};
use raftkv_interthread::watch_index::WatchIndex;
use raftkv_kv::{KeyChange, RevisionError, View};

use crate::set::{SetMember, WatchSet, Watches, watch_bytes};

/// Most watches that one page judges or ends.
const TURN_WATCHES_MAX: usize = 256;
/// Most watches that one turn adds or frees. A write of another client waits for several turns.
pub(crate) const TURN_INDEXED_WATCHES_MAX: usize = 32;
/// Most groups of lagging watches in a set. The removal of a watch visits each group.
const LAGGING_GROUPS_MAX: usize = 64;
/// So many bytes of a page count as one visit.
const VISIT_BYTES: usize = SCAN_PAGE_BYTES_MAX / SCAN_VISITS_MAX;

const _: () = assert!(TURN_WATCHES_MAX <= WATCH_SET_CALL_WATCHES_MAX);

#[derive(Debug)]
pub struct ConnectionSets {
    open: BTreeMap<ReplyAddress, OpenSet>,
    /// The sets that have ended. Each turn frees some of their watches.
    closed: Vec<WatchSet<SetWatch>>,
    /// It counts the memory of the sets in all engines.
    index: WatchIndex,
}

#[derive(Debug)]
struct OpenSet {
    caller: Caller,
    /// See [`WatchSetCall::number`].
    number: u64,
    set: WatchSet<SetWatch>,
    /// The watches of the last change that are not in `set` yet. Their memory is reserved.
    additions: std::vec::IntoIter<(i64, SetWatch)>,
    /// The number of changes of the users, and the first watch that their rules have not judged yet.
    judging: (u64, Option<i64>),
    /// The watches that the history has left behind. They end before the next search.
    compacted: Vec<i64>,
    /// The last revision that a search has skipped, because the history lacked it or a value was damaged.
    last_skipped: Revision,
    /// The last page has ended within a revision.
    is_unfinished: bool,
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
pub enum Polled {
    Page(WatchSetPage),
    /// No event up to the present revision. The page is for a poll that must not wait.
    Nothing(WatchSetPage),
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

    /// A new set must exist from the arrival of its first request on, so that the end of the connection finds it.
    pub fn begin(&mut self, origin: &Origin) {
        self.close(origin.address);
        let open = OpenSet {
            caller: origin.requester.caller,
            number: 0,
            set: WatchSet::new(&self.index),
            additions: Vec::new().into_iter(),
            judging: (0, None),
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

    pub fn free_some(&mut self) {
        let Some(set) = self.closed.last_mut() else { return };
        let bytes_before = set.bytes();
        for id in Vec::from_iter(set.watches().keys().copied().take(TURN_INDEXED_WATCHES_MAX)) {
            set.remove(id);
        }
        self.index.lock().release_bytes(bytes_before - set.bytes());
        if set.watches().is_empty() {
            self.closed.pop();
        }
    }

    /// The set of a call with this [number](WatchSetCall::number).
    pub fn id_of(&self, origin: &Origin, number: u64) -> Result<SetId, Error> {
        let is_meant = |open: &&OpenSet| open.number == number && open.caller == origin.requester.caller;
        self.open.get(&origin.address).filter(is_meant).map(|open| open.set.id()).ok_or_else(no_such_set)
    }

    /// `None`: the connection has closed, or has begun another set.
    fn find(&mut self, address: ReplyAddress, id: SetId) -> Option<&mut OpenSet> {
        self.open.get_mut(&address).filter(|open| open.set.id() == id)
    }

    /// Removes watches, and queues the new ones for [`ConnectionSets::add_some`]. The call is confirmed, and has passed
    /// [`ConnectionSets::id_of`]. The set's previous change is complete.
    pub fn change(&mut self, origin: &Origin, permit: &Permit<'_, WatchSetCall>) -> Result<(), Error> {
        let (view, call) = (permit.view(), permit.read());
        let open = self.open.get_mut(&origin.address).ok_or_else(no_such_set)?;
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
        self.index.lock().release_bytes(reserved_bytes - open.set.bytes());
        if open.additions.len() > 0 {
            return false;
        }
        open.additions = Vec::new().into_iter();
        true
    }

    /// The present watches of this set have no event before `revision`.
    pub fn skip_to(&mut self, address: ReplyAddress, id: SetId, revision: Revision) {
        if let Some(open) = self.find(address, id) {
            open.set.skip_to(revision);
        }
    }

    /// Does a bounded part of the search for a poll. The set has had no change after `quiet_after`.
    pub fn poll(
        &mut self,
        address: ReplyAddress,
        id: SetId,
        permit: &Permit<'_, WatchSetCall>,
        quiet_after: Revision,
        visits: &mut usize,
    ) -> Result<Polled, Error> {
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

    /// The poll of this connection gets a page.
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
        if self.set.lagging_groups() >= LAGGING_GROUPS_MAX && call.add.iter().any(is_old) {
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
            self.judging = (view.access().changes(), None);
        }
        self.set.restart_if_empty(view.revision());
        let additions = call.add.iter().map(|(id, watch)| {
            let from = watch.from.unwrap_or(view.revision().next()).max(Revision(1));
            (id.cast_signed(), SetWatch { range: watch.range.clone(), from, with_previous: watch.with_previous })
        });
        self.additions = Vec::from_iter(additions).into_iter();
    }

    fn poll(&mut self, view: View<'_>, visits: &mut usize) -> Result<Polled, Error> {
        // A snapshot replaces the state, or has replaced it with an older one. A search could then repeat events.
        if view.revision() < self.set.complete_revision() {
            return Err(no_such_set());
        }
        let mut page = WatchSetPage { is_unfinished: self.is_unfinished, ..WatchSetPage::default() };
        if self.judge_some(view, &mut page) || self.end_some_compacted(view, &mut page) {
            *visits += SCAN_VISITS_MAX;
            return Ok(Polled::Page(page));
        }
        // The oldest revision lacks its previous values.
        let first = view.oldest_revision().next();
        let mut damaged = BTreeMap::new();
        let found = self.set.search(view, first, visits, |watches, change, ids| {
            add_event(&mut page, &mut damaged, view, watches, change, ids)
        });
        let found = found.unwrap_or_default();
        self.compacted = found.compacted;
        if !self.compacted.is_empty() {
            // A refill may lower the oldest revision before these watches end.
            self.last_skipped = self.last_skipped.max(first.prev());
        }
        if !damaged.is_empty() {
            self.end_damaged(damaged, &mut page);
        }
        // The client must drop the unfinished revision of a compacted watch, so the end of that watch comes first.
        page.is_unfinished = found.is_unfinished || (self.is_unfinished && !self.compacted.is_empty());
        let was_unfinished = std::mem::replace(&mut self.is_unfinished, page.is_unfinished);
        if self.set.lagging_groups() == 0 && self.compacted.is_empty() && !page.is_unfinished {
            page.complete = self.set.complete_revision();
        }
        let is_at_rest = page.events.is_empty()
            && !was_unfinished
            && self.set.lagging_groups() == 0
            && self.compacted.is_empty()
            && self.set.complete_revision() >= view.revision();
        Ok(if is_at_rest { Polled::Nothing(page) } else { Polled::Page(page) })
    }

    /// Treats the watches that have missed an event as compacted. They get no event of this page, so that no client sees a gap.
    #[cold]
    fn end_damaged(&mut self, damaged: BTreeMap<u64, Revision>, page: &mut WatchSetPage) {
        page.events.retain_mut(|(_, ids)| {
            ids.retain(|id| !damaged.contains_key(id));
            !ids.is_empty()
        });
        for (id, revision) in damaged {
            self.compacted.push(id.cast_signed());
            self.last_skipped = self.last_skipped.max(revision);
        }
    }

    /// Ends some watches that new rules refuse. Returns whether there was work.
    fn judge_some(&mut self, view: View<'_>, page: &mut WatchSetPage) -> bool {
        if self.judging.0 != view.access().changes() {
            self.judging = (view.access().changes(), Some(i64::MIN));
        }
        let Some(first) = self.judging.1 else { return false };
        let (authorizer, mut watches) = (view.authorizer(self.caller), self.set.watches().range(first..));
        for (id, watch) in watches.by_ref().take(TURN_WATCHES_MAX) {
            page.ended
                .extend(authorizer.enforce(&Need::watch(&watch.range)).err().map(|error| (id.cast_unsigned(), error)));
        }
        self.judging.1 = watches.next().map(|(id, _)| *id);
        for (id, _) in &page.ended {
            self.set.remove(id.cast_signed());
        }
        true
    }

    /// Returns whether there was work.
    fn end_some_compacted(&mut self, view: View<'_>, page: &mut WatchSetPage) -> bool {
        let (ids, first) = (
            self.compacted.split_off(self.compacted.len().saturating_sub(TURN_WATCHES_MAX)),
            view.oldest_revision().max(self.last_skipped).next(),
        );
        for &id in &ids {
            // The client may have replaced the watch meanwhile.
            if let Some(asked) = self.set.watches().get(&id).map(|watch| watch.from).filter(|from| *from < first) {
                page.ended.push((id.cast_unsigned(), revision_error(RevisionError::ChangesCompacted { asked, first })));
                self.set.remove(id);
            }
        }
        !ids.is_empty()
    }
}

/// Adds `change` to the page, for those of the watches `ids` that have begun. Returns its work as a number of visits.
/// If a value is damaged, these watches go into `damaged` instead.
fn add_event(
    page: &mut WatchSetPage,
    damaged: &mut BTreeMap<u64, Revision>,
    view: View<'_>,
    watches: &Watches<SetWatch>,
    change: KeyChange<'_>,
    ids: &[i64],
) -> usize {
    let KeyChange { revision, key, previous, .. } = change;
    let mut begun = Vec::with_capacity(ids.len());
    let mut with_previous = false;
    for (id, watch) in ids.iter().map(|id| (id, &watches[id])).filter(|(_, watch)| watch.from <= revision) {
        begun.push(id.cast_unsigned());
        with_previous |= watch.with_previous;
    }
    if begun.is_empty() {
        return 0;
    }
    let mut visits = 0;
    match view.read_change(revision, key, previous.filter(|_| with_previous), &mut visits) {
        Ok(change) => {
            visits += change.cost_bytes() / VISIT_BYTES;
            page.events.push((change, begun));
        }
        Err(_) => damaged.extend(begun.into_iter().map(|id| (id, revision))),
    }
    visits
}
