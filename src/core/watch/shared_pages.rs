//! Lets the watchers of one key range share a search of the history. Without sharing, a write to a key with a thousand
//! watchers would be read and encoded a thousand times. Runs inside the watch engine.
//!
//! A *poll* is one request of a watch: it waits for changes, and gets a *page* of events. All polls for the same range
//! belong to one *set*. Equal polls share the page and its encodings. This file serves only single watches, which have
//! one range each.
//!
//! A stored page stays correct while the store changes, but it may lack the latest events. A poll gets a copy in three
//! cases:
//!
//! - The page is full, so a new search would return the same events.
//! - The watched keys have not changed since the search.
//! - The poll arrived before the search, so the page has all events that existed at the poll's arrival.
//!
//! Watchers that share a page continue from the same revision, and so they share their next page too.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use raftkv_api::{Change, ChangePage, Error, PageEncodings, SetId, WatchPoll};
use raftkv_base::Revision;
use raftkv_base::guard::{Guard, mutant};
use raftkv_interthread::memory_shares::MemoryShares;
use raftkv_interthread::reads::{Permit, revision_error};

use crate::limits::SHARED_PAGES_BYTES_MAX;

/// The memory of a page without its changes.
const PAGE_OVERHEAD_BYTES: usize = 1024;

/// The engine numbers the pages that it stores. Each poll records the latest number when it arrives. A page with a
/// higher number was read after the poll arrived.
pub type PageNumber = u64;

/// The facts about a poll's set at the time of its search.
#[derive(Clone, Copy, Debug)]
pub struct SearchedSet {
    pub id: SetId,
    /// No key of the set has changed after this revision.
    pub quiet_after: Revision,
    pub has_other_polls: bool,
}

/// The fields of a poll that determine its page. Polls with equal selections get equal events.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PollSelection {
    set: SetId,
    from: Option<Revision>,
    options: [bool; 3],
    from_key: Option<Box<[u8]>>,
}

impl PollSelection {
    fn new(poll: &WatchPoll, set: SetId) -> PollSelection {
        PollSelection {
            set,
            from: poll.watch.from.filter(|_| !mutant(Guard::SharedPageFits)),
            options: [poll.watch.with_previous, poll.with_leases, poll.only_signals],
            from_key: (!poll.from_key.is_empty()).then(|| poll.from_key[..].into()),
        }
    }
}

#[derive(Debug)]
struct SharedPage {
    number: PageNumber,
    quiet_after: Revision,
    revision: Revision,
    page: ChangePage,
    /// Keeps the cached encodings alive. The copies of the page hold only a weak reference to them.
    _encodings: Arc<PageEncodings>,
}

impl SharedPage {
    /// Returns the page for a further poll, with the revision of its answer. Returns `None` if that poll needs a new
    /// search.
    fn copy(&self, arrival: PageNumber, set: SearchedSet, present: Revision) -> Option<(Revision, ChangePage)> {
        let is_full = self.page.next <= self.revision;
        let is_current = self.quiet_after == set.quiet_after;
        if is_current && !is_full && self.page.changes.is_empty() {
            // The keys are still unchanged, so the poll may skip to the present revision.
            return Some((present, ChangePage::new(Vec::new(), present.next(), Bytes::new())));
        }
        let was_read_after_arrival = arrival < self.number;
        (is_full || is_current || was_read_after_arrival).then(|| (self.revision, self.page.clone()))
    }
}

#[derive(Debug, Default)]
pub struct SharedPages {
    pages: BTreeMap<PollSelection, SharedPage>,
    bytes: usize,
    last_number: PageNumber,
}

impl SharedPages {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.pages.is_empty()
    }

    pub fn is_full(&self, shares: MemoryShares) -> bool {
        self.bytes >= SHARED_PAGES_BYTES_MAX.min(shares.shared_pages_bytes())
    }

    pub fn clear(&mut self) {
        self.pages.clear();
        self.bytes = 0;
    }

    pub fn last_number(&self) -> PageNumber {
        self.last_number
    }

    /// Returns the poll's page, and the revision at which the page was read. It searches the history unless a stored
    /// page fits. `arrival` is the value that [`SharedPages::last_number`] had when the poll arrived.
    pub fn page(
        &mut self,
        permit: &Permit<'_, WatchPoll>,
        arrival: PageNumber,
        set: SearchedSet,
        visits: &mut usize,
    ) -> Result<(Revision, ChangePage), Error> {
        let (view, poll) = (permit.view(), permit.read());
        let revision = view.revision();
        let selection = PollSelection::new(poll, set.id);
        if let Some(copy) = self.pages.get(&selection).and_then(|shared| shared.copy(arrival, set, revision)) {
            return Ok(copy);
        }
        let visits_before = *visits;
        let mut page = view.changes_up_to(poll, set.quiet_after, visits).map_err(revision_error)?;
        // Store the page only if another poll may want it. If the search has taken no step in the history, storing its
        // page would save no work.
        if set.has_other_polls && *visits > visits_before {
            self.last_number += 1;
            self.bytes += PAGE_OVERHEAD_BYTES + poll.from_key.len();
            self.bytes += page.changes.iter().map(Change::cost_bytes).sum::<usize>();
            let _encodings = page.share();
            let number = self.last_number;
            let shared = SharedPage { number, quiet_after: set.quiet_after, revision, page: page.clone(), _encodings };
            self.pages.insert(selection, shared);
        }
        Ok((revision, page))
    }
}
