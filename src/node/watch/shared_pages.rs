//! Lets equal polls share one search of the history, its page, and the encodings of that page.
//!
//! A page stays correct while the state moves on, but it may lack the latest changes. So a poll that arrives after a search
//! shares the page only if a new search would find no more. The watchers of a shared page go on from the same revision, and so
//! share their next page too.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use raftkv_api::{Change, ChangePage, Error, PageEncodings, SetId, WatchPoll};
use raftkv_base::Revision;
use raftkv_base::guard::{Guard, holds};
use raftkv_interthread::reads::{Permit, revision_error};

use crate::limits::SHARED_PAGES_BYTES_MAX;

/// The memory of a page without its changes.
const PAGE_OVERHEAD_BYTES: usize = 1024;

/// Counts the kept pages. It orders the arrival of a poll among the searches.
pub type PageNumber = u64;

/// The facts about a poll's set at the time of its search.
#[derive(Clone, Copy, Debug)]
pub struct SearchedSet {
    pub id: SetId,
    /// The set has had no change after this revision.
    pub quiet_after: Revision,
    pub has_other_polls: bool,
}

/// Polls with equal selections get equal changes.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PollSelection {
    set: SetId,
    from: Option<Revision>,
    options: [bool; 3],
    from_key: Option<Box<[u8]>>,
}

impl PollSelection {
    fn of(poll: &WatchPoll, set: SetId) -> PollSelection {
        PollSelection {
            set,
            from: poll.watch.from.filter(|_| holds(Guard::SharedPageFits)),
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
    /// The copies of the page hold only a weak reference.
    _encodings: Arc<PageEncodings>,
}

impl SharedPage {
    fn copy(&self, arrival: PageNumber, set: SearchedSet, present: Revision) -> Option<(Revision, ChangePage)> {
        let is_full = self.page.next <= self.revision;
        let is_current = self.quiet_after == set.quiet_after;
        if is_current && !is_full && self.page.changes.is_empty() {
            return Some((present, ChangePage::new(Vec::new(), present.next(), Bytes::new())));
        }
        (is_full || is_current || arrival < self.number).then(|| (self.revision, self.page.clone()))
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

    pub fn is_full(&self) -> bool {
        self.bytes >= SHARED_PAGES_BYTES_MAX
    }

    pub fn clear(&mut self) {
        self.pages.clear();
        self.bytes = 0;
    }

    pub fn last_number(&self) -> PageNumber {
        self.last_number
    }

    /// Returns the poll's page, and the revision at which it was read. `arrival`: the last number when the poll arrived.
    pub fn page(
        &mut self,
        permit: &Permit<'_, WatchPoll>,
        arrival: PageNumber,
        set: SearchedSet,
        visits: &mut usize,
    ) -> Result<(Revision, ChangePage), Error> {
        let (view, poll) = (permit.view(), permit.read());
        let revision = view.revision();
        let selection = PollSelection::of(poll, set.id);
        if let Some(copy) = self.pages.get(&selection).and_then(|shared| shared.copy(arrival, set, revision)) {
            return Ok(copy);
        }
        let visits_before = *visits;
        let mut page = view.changes_up_to(poll, set.quiet_after, visits).map_err(revision_error)?;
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
