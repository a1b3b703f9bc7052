//! Counts the keys of a range at any readable revision.
//!
//! The tree knows the present count at once. The count of a past revision follows from it by undoing the changes since. If there
//! are more changes than keys, a walk through the range is the shorter way.

use std::convert::Infallible;

use bytes::Bytes;
use raftkv_api::{KeyRange, Order};
use raftkv_base::Revision;
use raftkv_base::limits::SCAN_VISITS_MAX;
use raftkv_kv::{RangeWalk, View};

use super::read::ReadAt;

/// The searches for the ends of a range take as long as this many visits.
const SEARCH_VISITS: usize = 16;

pub(super) struct Counting {
    count: isize,
    strategy: CountStrategy,
}

enum CountStrategy {
    /// `count` began as that of the revision `until`. The changes before `next` are undone.
    Undoing { next: (Revision, Bytes), until: Revision },
    /// The keys of this range are not counted yet.
    Walking(KeyRange),
}

impl Counting {
    pub fn begin(view: View<'_>, range: &KeyRange, instant: &ReadAt) -> Counting {
        let (count, earliest) = (view.count(range), instant.earliest());
        if (count as u64) < view.revision().0.saturating_sub(earliest.0) {
            return Counting { count: 0, strategy: CountStrategy::Walking(range.clone()) };
        }
        let strategy = CountStrategy::Undoing { next: (earliest.next(), Bytes::new()), until: view.revision() };
        Counting { count: count.cast_signed(), strategy }
    }

    /// Returns the count after the last slice. The caller has checked that the instant is readable.
    pub fn count_some(
        &mut self,
        view: View<'_>,
        range: &KeyRange,
        instant: &ReadAt,
        visits: &mut usize,
    ) -> Option<usize> {
        *visits += SEARCH_VISITS;
        let count = &mut self.count;
        match &mut self.strategy {
            CountStrategy::Walking(rest) => {
                let walk = RangeWalk { range: rest, order: Order::Ascending, earliest: instant.earliest() };
                let add = |_, _: &mut usize| {
                    *count += 1;
                    Ok::<_, Infallible>(true)
                };
                if let Ok(Some(next)) = view.walk(walk, |key| instant.of_key(key), visits, add) {
                    rest.start = Bytes::copy_from_slice(next);
                    return None;
                }
            }
            CountStrategy::Undoing { next, until } => {
                for change in view.changes_from(next.0, &next.1).take_while(|change| change.revision <= *until) {
                    if *visits >= SCAN_VISITS_MAX {
                        *next = (change.revision, Bytes::copy_from_slice(change.key));
                        return None;
                    }
                    *visits += 1;
                    if range.contains(change.key) && change.revision > instant.of_key(change.key) {
                        *count += isize::from(change.previous.is_some()) - isize::from(view.is_put(change, visits));
                    }
                }
            }
        }
        Some(count.cast_unsigned())
    }
}
