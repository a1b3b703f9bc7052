//! The sets of watches that connections in frames have in this node. Pure; runs on the consensus thread.
//!
//! A set holds no changes: the history is its only buffer. One search serves all its watches, and its page has each change once.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftkv_api::access::{Caller, Need};
use raftkv_api::range_index::watch_bytes;
use raftkv_api::{Change, Error, ErrorCode, KeyRange, SetId, Watch, WatchSetCall, WatchSetPage};
use raftkv_base::Revision;
use raftkv_base::limits::{SCAN_PAGE_BYTES_MAX, SCAN_VISITS_MAX, WATCH_SET_CALL_WATCHES_MAX, WATCH_SET_WATCHES_MAX};
use raftkv_kv::watch_groups::{Groups, Watches};
use raftkv_kv::{KeyChange, RevisionError, View};
use raftkv_shared::events::{Origin, ReplyAddress};
use raftkv_shared::reads::{RegisteredSet, WatchedSets, revision_error};

/// Most watches that one turn judges, ends or frees for one set.
const TURN_WATCHES_MAX: usize = 256;
/// Most groups of lagging watches in a set. The removal of a watch visits each group.
const LAGGING_GROUPS_MAX: usize = 64;
/// So many bytes of a page count as one visit.
const VISIT_BYTES: usize = SCAN_PAGE_BYTES_MAX / SCAN_VISITS_MAX;

const _: () = assert!(TURN_WATCHES_MAX <= WATCH_SET_CALL_WATCHES_MAX);

#[derive(Debug, Default)]
pub struct WatchSets {
    open: BTreeMap<ReplyAddress, OpenSet>,
    /// The sets that have ended. Each turn frees some of their watches.
    closed: Vec<OpenSet>,
    /// The sum of [`OpenSet::bytes`].
    bytes: usize,
}

#[derive(Debug)]
struct OpenSet {
    caller: Caller,
    /// See [`WatchSetCall::number`].
    number: u64,
    watches: BTreeMap<i64, SetWatch>,
    bytes: usize,
    groups: Groups,
    registered: RegisteredSet,
    /// The number of changes of the users, and the first watch that their rules have not judged yet.
    judging: (u64, Option<i64>),
    /// The watches that the history has left behind. They end before the next search.
    compacted: Vec<i64>,
    /// The last page has ended within a revision.
    is_unfinished: bool,
}

#[derive(Debug)]
struct SetWatch {
    range: KeyRange,
    from: Revision,
    with_previous: bool,
}

/// What a poll has found.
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

impl WatchSets {
    pub fn has_closed(&self) -> bool {
        !self.closed.is_empty()
    }

    #[cfg(test)]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// A new set must exist from the arrival of its first request on, so that the end of the connection finds it.
    pub fn begin(&mut self, origin: &Origin, index: &WatchedSets) {
        self.close(origin.address);
        let set = OpenSet {
            caller: origin.requester.caller,
            number: 0,
            watches: BTreeMap::new(),
            bytes: 0,
            groups: Groups::default(),
            registered: index.register(),
            judging: (0, None),
            compacted: Vec::new(),
            is_unfinished: false,
        };
        self.open.insert(origin.address, set);
    }

    pub fn close(&mut self, address: ReplyAddress) {
        self.closed.extend(self.open.remove(&address).filter(|set| !set.watches.is_empty()));
    }

    pub fn free_some(&mut self) {
        let Some(set) = self.closed.last_mut() else { return };
        let bytes_before = set.bytes;
        for id in Vec::from_iter(set.watches.keys().copied().take(TURN_WATCHES_MAX)) {
            set.remove(id);
        }
        self.bytes -= bytes_before - set.bytes;
        if set.watches.is_empty() {
            self.closed.pop();
        }
    }

    fn find(&mut self, origin: &Origin, number: u64) -> Result<&mut OpenSet, Error> {
        let set = self.open.get_mut(&origin.address);
        set.filter(|set| set.number == number && set.caller == origin.requester.caller).ok_or_else(no_such_set)
    }

    /// The set of a poll in the shared index, and the first revision that it has not searched.
    pub fn place(&mut self, origin: &Origin, number: u64) -> Result<(SetId, Revision), Error> {
        self.find(origin, number).map(|set| (set.registered.id(), set.groups.complete_revision().next()))
    }

    /// Adds and removes watches. `call` is confirmed, and has passed the rules of `view`. All sets may take `bytes_max`.
    pub fn change(
        &mut self,
        origin: &Origin,
        call: &WatchSetCall,
        view: View<'_>,
        bytes_max: usize,
    ) -> Result<(), Error> {
        let added_bytes: usize = call.add.iter().map(|(_, watch)| watch_bytes(&watch.range)).sum();
        let is_full = added_bytes > 0 && self.bytes + added_bytes > bytes_max;
        let set = self.find(origin, call.number)?;
        let is_old = |(_, watch): &(u64, Watch)| watch.from.is_some_and(|from| from <= view.revision());
        if set.groups.lagging_groups() >= LAGGING_GROUPS_MAX && call.add.iter().any(is_old) {
            let message =
                "too many watches of this set still catch up; read their events before you add another old one";
            return Err(Error::new(ErrorCode::Busy, message));
        }
        let leaving = call.remove.iter().chain(call.add.iter().map(|(id, _)| id));
        let leaving: BTreeSet<_> = leaving.filter(|id| set.watches.contains_key(&id.cast_signed())).collect();
        if set.watches.len() - leaving.len() + call.add.len() > WATCH_SET_WATCHES_MAX {
            let message =
                format!("a set has at most {WATCH_SET_WATCHES_MAX} watches; begin another set on another connection");
            return Err(Error::new(ErrorCode::TooManyKeys, message));
        }
        if is_full {
            let message = format!("the watches of this node take their {} MiB; ask another node", bytes_max >> 20);
            return Err(Error::new(ErrorCode::Busy, message));
        }
        let bytes_before = set.bytes;
        set.change(call, view);
        let bytes = set.bytes;
        self.bytes = self.bytes + bytes - bytes_before;
        Ok(())
    }

    /// The present watches of this connection have no event before `revision`.
    pub fn skip_to(&mut self, address: ReplyAddress, revision: Revision) {
        if let Some(set) = self.open.get_mut(&address) {
            set.groups.skip_to(revision);
        }
    }

    /// Does a bounded part of the search for a poll.
    pub fn poll(&mut self, origin: &Origin, view: View<'_>, visits: &mut usize) -> Result<Polled, Error> {
        let set = self.open.get_mut(&origin.address).ok_or_else(no_such_set)?;
        let bytes_before = set.bytes;
        let polled = set.poll(view, visits);
        self.bytes -= bytes_before - set.bytes;
        polled
    }

    /// The poll of this connection gets a page.
    pub fn count_page(&mut self, address: ReplyAddress) {
        if let Some(set) = self.open.get_mut(&address) {
            set.number += 1;
        }
    }
}

impl OpenSet {
    fn change(&mut self, call: &WatchSetCall, view: View<'_>) {
        self.number += 1;
        call.remove.iter().for_each(|id| self.remove(id.cast_signed()));
        if self.watches.is_empty() {
            self.groups = Groups::after(view.revision());
            self.judging = (view.access().changes(), None);
        }
        for (id, watch) in &call.add {
            let (id, range) = (id.cast_signed(), watch.range.clone());
            let from = watch.from.unwrap_or(view.revision().next()).max(Revision(1));
            self.remove(id);
            self.bytes += watch_bytes(&range);
            self.groups.add(id, &range, from);
            self.registered.add(&range);
            self.watches.insert(id, SetWatch { range, from, with_previous: watch.with_previous });
        }
    }

    fn remove(&mut self, id: i64) {
        if let Some(SetWatch { range, .. }) = self.watches.remove(&id) {
            self.bytes -= watch_bytes(&range);
            self.groups.remove(id, &range);
            self.registered.remove(&range);
        }
    }

    fn poll(&mut self, view: View<'_>, visits: &mut usize) -> Result<Polled, Error> {
        // A snapshot replaces the state, or has replaced it with an older one. A search could then repeat events.
        if view.revision() < self.groups.complete_revision() {
            return Err(no_such_set());
        }
        let mut page = WatchSetPage { is_unfinished: self.is_unfinished, ..WatchSetPage::default() };
        if self.judge_some(view, &mut page) || self.end_some_compacted(view, &mut page) {
            *visits += SCAN_VISITS_MAX;
            return Ok(Polled::Page(page));
        }
        let mut search = Search { watches: &self.watches, view, events: Vec::new() };
        let found = self.groups.search(view, &mut search, visits).unwrap_or_default();
        page.events = search.events;
        self.compacted = found.compacted;
        // The client must drop the unfinished revision of a compacted watch, so the end of that watch comes first.
        page.is_unfinished = found.is_unfinished || (self.is_unfinished && !self.compacted.is_empty());
        let was_unfinished = std::mem::replace(&mut self.is_unfinished, page.is_unfinished);
        if !self.groups.has_laggards() && self.compacted.is_empty() && !page.is_unfinished {
            page.complete = self.groups.complete_revision();
        }
        let is_at_rest = page.events.is_empty()
            && !was_unfinished
            && !self.groups.has_laggards()
            && self.compacted.is_empty()
            && self.groups.complete_revision() >= view.revision();
        Ok(if is_at_rest { Polled::Nothing(page) } else { Polled::Page(page) })
    }

    /// Ends some watches that new rules refuse. Returns whether there was work.
    fn judge_some(&mut self, view: View<'_>, page: &mut WatchSetPage) -> bool {
        if self.judging.0 != view.access().changes() {
            self.judging = (view.access().changes(), Some(i64::MIN));
        }
        let Some(first) = self.judging.1 else { return false };
        let (judge, mut watches) = (view.judge(self.caller), self.watches.range(first..));
        for (id, watch) in watches.by_ref().take(TURN_WATCHES_MAX) {
            page.ended.extend(judge.enforce(&Need::watch(&watch.range)).err().map(|error| (id.cast_unsigned(), error)));
        }
        self.judging.1 = watches.next().map(|(id, _)| *id);
        page.ended.iter().for_each(|(id, _)| self.remove(id.cast_signed()));
        true
    }

    /// Returns whether there was work.
    fn end_some_compacted(&mut self, view: View<'_>, page: &mut WatchSetPage) -> bool {
        let (ids, first) = (
            self.compacted.split_off(self.compacted.len().saturating_sub(TURN_WATCHES_MAX)),
            view.oldest_revision().next(),
        );
        for &id in &ids {
            // The client may have replaced the watch meanwhile.
            if let Some(asked) = self.watches.get(&id).map(|watch| watch.from).filter(|from| *from < first) {
                page.ended.push((id.cast_unsigned(), revision_error(RevisionError::ChangesCompacted { asked, first })));
                self.remove(id);
            }
        }
        !ids.is_empty()
    }
}

struct Search<'a> {
    watches: &'a BTreeMap<i64, SetWatch>,
    view: View<'a>,
    events: Vec<(Change, Vec<u64>)>,
}

impl Watches for Search<'_> {
    fn range(&self, id: i64) -> &KeyRange {
        &self.watches[&id].range
    }

    fn from(&self, id: i64) -> Revision {
        self.watches[&id].from
    }

    /// The oldest revision lacks its previous values.
    fn first(&self, view: View<'_>) -> Revision {
        view.oldest_revision().next()
    }

    fn on_change(&mut self, KeyChange { revision, key, previous, .. }: KeyChange<'_>, ids: &[i64]) -> usize {
        let (mut begun, mut with_previous, mut visits) = (Vec::with_capacity(ids.len()), false, 0);
        for (id, watch) in ids.iter().map(|id| (id, &self.watches[id])).filter(|(_, watch)| watch.from <= revision) {
            begun.push(id.cast_unsigned());
            with_previous |= watch.with_previous;
        }
        if begun.is_empty() {
            return 0;
        }
        let current = self.view.version_at(key, revision, &mut visits).map(|version| version.record.found());
        let previous = previous.filter(|_| with_previous).map(|version| version.record.found());
        let change = Change::new(revision, Bytes::copy_from_slice(key), current, previous);
        visits += change.cost_bytes() / VISIT_BYTES;
        self.events.push((change, begun));
        visits
    }
}
