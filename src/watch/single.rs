//! Single watches, as sets of one. All polls for the same range share one set, and equal polls share one page and its encodings.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftkv_api::{ChangePage, Error, KeyRange, PageEncodings, SetId, WatchPoll};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::{Moment, Revision};
use raftkv_shared::reads::{Permit, revision_error};
use raftkv_shared::watch_index::{RegisteredSet, WatchIndex};

/// A set stays in the index for up to this time after its last poll, because the watcher usually polls again.
const IDLE_TIME: Duration = Duration::from_secs(1);
/// Reached: the oldest idle set leaves the index, and the next poll for its range registers it again.
pub const IDLE_SETS_MAX: usize = 1024;

#[derive(Debug, Default)]
pub struct SingleWatches {
    ids: BTreeMap<KeyRange, SetId>,
    sets: BTreeMap<SetId, SetOfOne>,
    /// The sets that have lost their last poll, each with the time of its check. A set may have got a new poll since.
    idle: VecDeque<(Moment, SetId)>,
    last_page: Option<SharedPage>,
    /// The encodings of earlier pages. They must outlive the encoding of the answers that share them.
    earlier_encodings: Vec<Arc<PageEncodings>>,
}

#[derive(Debug)]
struct SetOfOne {
    range: KeyRange,
    registered: RegisteredSet,
    polls: usize,
    is_listed_as_idle: bool,
}

impl Drop for SetOfOne {
    fn drop(&mut self) {
        self.registered.remove(&self.range);
    }
}

/// A page, and the poll and the state for which it was read.
#[derive(Debug)]
struct SharedPage {
    set: SetId,
    poll: WatchPoll,
    quiet_after: Revision,
    revision: Revision,
    page: ChangePage,
    encodings: Arc<PageEncodings>,
}

impl SharedPage {
    /// A search that has found nothing up to its revision would find nothing up to the `present` one.
    fn copy_at(&self, present: Revision) -> (Revision, ChangePage) {
        if self.page.changes.is_empty() && self.page.next > self.revision {
            return (present, ChangePage::new(Vec::new(), present.next(), Bytes::new()));
        }
        (self.revision, self.page.clone())
    }

    fn answers(&self, poll: &WatchPoll, set: SetId, quiet_after: Revision) -> bool {
        let options = |poll: &WatchPoll| [poll.watch.with_previous, poll.with_leases, poll.only_signals];
        self.set == set
            && self.quiet_after == quiet_after
            && (self.poll.watch.from == poll.watch.from || !holds(Guard::SharedPageFits))
            && self.poll.from_key == poll.from_key
            && options(&self.poll) == options(poll)
    }
}

impl SingleWatches {
    pub fn is_empty(&self) -> bool {
        self.sets.is_empty()
    }

    /// Returns the set for a new poll of `range`.
    pub fn join(&mut self, range: &KeyRange, index: &WatchIndex) -> SetId {
        if let Some(&id) = self.ids.get(range) {
            self.sets.get_mut(&id).expect("both maps have the same sets").polls += 1;
            return id;
        }
        // The copy lets the client's input buffer go.
        let end = range.end.as_deref().map(Bytes::copy_from_slice);
        let range = KeyRange { start: Bytes::copy_from_slice(&range.start), end };
        let mut registered = index.register();
        registered.add(&range);
        let id = registered.id();
        self.ids.insert(range.clone(), id);
        self.sets.insert(id, SetOfOne { range, registered, polls: 1, is_listed_as_idle: false });
        id
    }

    /// A poll of this set has left the engine.
    pub fn leave(&mut self, now: Moment, id: SetId) {
        let set = self.sets.get_mut(&id).expect("a set outlives its polls");
        set.polls -= 1;
        if set.polls == 0 && !std::mem::replace(&mut set.is_listed_as_idle, true) {
            self.idle.push_back((now + IDLE_TIME, id));
            self.free_idle(now);
        }
    }

    /// The time at which [`SingleWatches::free_idle`] has work.
    pub fn deadline(&self) -> Option<Moment> {
        self.idle.front().map(|(at, _)| *at)
    }

    pub fn free_idle(&mut self, now: Moment) {
        while let Some(&(_, id)) = self.idle.front().filter(|(at, _)| *at <= now || self.idle.len() > IDLE_SETS_MAX) {
            self.idle.pop_front();
            let set = self.sets.get_mut(&id).expect("only this function removes sets");
            set.is_listed_as_idle = false;
            if set.polls == 0 {
                self.ids.remove(&set.range);
                self.sets.remove(&id);
            }
        }
    }

    /// Returns the poll's page, and the revision at which it was read. `set` has had no change after `quiet_after`.
    pub fn page(
        &mut self,
        permit: &Permit<'_, WatchPoll>,
        set: SetId,
        quiet_after: Revision,
        visits: &mut usize,
    ) -> Result<(Revision, ChangePage), Error> {
        let (view, poll) = (permit.view(), permit.read());
        if let Some(shared) = self.last_page.as_ref().filter(|shared| shared.answers(poll, set, quiet_after)) {
            return Ok(shared.copy_at(view.revision()));
        }
        let visits_before = *visits;
        let revision = view.revision();
        let mut page = view.changes_up_to(poll, quiet_after, visits).map_err(revision_error)?;
        if *visits > visits_before && self.sets[&set].polls > 1 {
            let encodings = page.share();
            let shared = SharedPage { set, poll: poll.clone(), quiet_after, revision, page: page.clone(), encodings };
            self.earlier_encodings.extend(self.last_page.replace(shared).map(|earlier| earlier.encodings));
        }
        Ok((revision, page))
    }

    #[inline]
    pub fn has_shared_page(&self) -> bool {
        self.last_page.is_some()
    }

    /// All answers so far are encoded.
    pub fn free_earlier_encodings(&mut self) {
        self.earlier_encodings.clear();
    }

    pub fn free_shared_page(&mut self) {
        self.last_page = None;
    }
}
