//! Reads the history as a series of changes, for watches. Pure.

use bytes::Bytes;
use raftkv_api::{Change, ChangePage, KeyRange, WatchPoll};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{CHANGE_PAGE_BYTES_MAX, CHANGE_PAGE_CHANGES_MAX, SCAN_PAGE_BYTES_MAX, SCAN_VISITS_MAX};
use raftkv_base::{Revision, lowered};

use super::history::KeyChange;
use super::store::view::{RevisionError, View};
use super::stored::Version;

/// A reader that wants only some keys searches for the next of them after this many other changes in one revision.
const MISSES_BEFORE_SKIP: u32 = 64;

/// Tells such a reader when a search in the history costs less than further steps. One revision can have millions of changes.
#[derive(Debug, Default)]
pub struct SkipCounter {
    revision: Revision,
    misses: u32,
}

impl SkipCounter {
    /// Counts an unwanted change of `revision`. Returns whether the reader should skip now.
    #[inline]
    pub fn on_miss(&mut self, revision: Revision) -> bool {
        if revision != self.revision {
            *self = SkipCounter { revision, misses: 0 };
        }
        self.misses += 1;
        self.misses.is_multiple_of(MISSES_BEFORE_SKIP)
    }
}

impl<'a> View<'a> {
    /// All changes from `key` of revision `from` on, ordered by revision and key. `from` must not be before
    /// [`View::first_watchable`].
    pub fn changes_from(self, from: Revision, key: &[u8]) -> impl Iterator<Item = KeyChange<'a>> + use<'a> {
        let of_oldest = self.history().and_then(|history| history.changes_of_oldest(from, key));
        let later = self.history().map(|history| history.changes_from(from, key));
        of_oldest.into_iter().flatten().chain(later.into_iter().flatten())
    }

    /// Divides `range` into parts, in the order in which `revision` has written them. Within a part, the keys were written in
    /// ascending order. `None`: the history keeps no order for this revision.
    #[inline]
    pub fn write_order(self, revision: Revision, range: &KeyRange) -> Option<Vec<KeyRange>> {
        self.history()?.write_orders().divide(revision, range)
    }

    /// The first revision whose changed keys are known.
    pub fn first_watchable(self) -> Revision {
        let knows_oldest = self.history().is_some_and(|history| history.oldest_keys().is_some());
        if knows_oldest { self.oldest_revision() } else { self.oldest_revision().next() }
    }

    /// Whether `range` is one existing key without a change from the revision `from` on. Its watch misses nothing if it skips
    /// the trimmed history. A client's compaction and a restore still end such a watch, because clients rely on that.
    pub fn is_unchanged_key(self, range: &KeyRange, from: Revision) -> bool {
        let record = range.only_key().and_then(|key| self.get(key));
        record.is_some_and(|record| record.mod_revision() < from)
            && from > self.readable_from()
            && Some(from) >= self.compacted()
    }

    /// Whether `change` has left its key present. Adds its work to `visits`.
    pub fn is_put(self, change: KeyChange<'_>, visits: &mut usize) -> bool {
        change.is_put || self.version_at(change.key, change.revision, visits).is_some()
    }

    /// The change of `key` at `revision` with its values. Adds its work to `visits`.
    #[inline]
    pub fn read_change(
        self,
        revision: Revision,
        key: &[u8],
        previous: Option<Version<'a>>,
        visits: &mut usize,
    ) -> Result<Change, RevisionError> {
        let compacted = |_| RevisionError::ChangesCompacted { asked: revision, first: revision.next() };
        let current = self.found(self.version_at(key, revision, visits), visits).map_err(compacted)?;
        let previous = self.found(previous, visits).map_err(compacted)?;
        Ok(Change::new(revision, Bytes::copy_from_slice(key), current, previous))
    }

    /// The next page of a watch. Adds its work to `visits`.
    pub fn changes(self, poll: &WatchPoll, visits: &mut usize) -> Result<ChangePage, RevisionError> {
        self.changes_up_to(poll, self.revision(), visits)
    }

    /// Like [`View::changes`], for a caller that knows that the watch has no change after the revision `quiet_after`.
    pub fn changes_up_to(
        self,
        poll: &WatchPoll,
        quiet_after: Revision,
        visits: &mut usize,
    ) -> Result<ChangePage, RevisionError> {
        let WatchPoll { watch, from_key, .. } = poll;
        let from = watch.from.unwrap_or(self.revision().next()).max(Revision(1));
        if from > self.revision() {
            return Ok(ChangePage::new(Vec::new(), from, from_key.clone()));
        }
        if from > quiet_after || (from <= self.oldest_revision() && self.is_unchanged_key(&watch.range, from)) {
            return Ok(ChangePage::new(Vec::new(), self.revision().next(), Bytes::new()));
        }
        // etcd's calls may lack the previous values of their first revision.
        let of_oldest =
            self.history().filter(|_| poll.is_for_etcd()).and_then(|history| history.changes_of_oldest(from, from_key));
        let history = self
            .history()
            .filter(|history| history.oldest() < from || of_oldest.is_some() || mutant(Guard::WatchGapReported));
        let history =
            history.ok_or(RevisionError::ChangesCompacted { asked: from, first: self.oldest_revision().next() })?;
        let (mut changes, mut bytes, mut last, visits_max) = (Vec::new(), 0, from, *visits + lowered!(SCAN_VISITS_MAX));
        let mut of_oldest = of_oldest.into_iter().flatten();
        let mut later = history.changes_from(from, from_key);
        let mut skips = SkipCounter::default();
        while let Some(KeyChange { revision, key, previous, .. }) = of_oldest.next().or_else(|| later.next()) {
            if revision > quiet_after {
                break;
            }
            if revision > last && (bytes >= lowered!(SCAN_PAGE_BYTES_MAX) || *visits >= visits_max) {
                return Ok(ChangePage::new(changes, revision, Bytes::new()));
            }
            (last, *visits) = (revision, *visits + 1);
            if !watch.range.contains(key) {
                if skips.on_miss(revision) && revision > history.oldest() {
                    later = if *key < *watch.range.start {
                        history.changes_from(revision, &watch.range.start)
                    } else {
                        history.changes_from(revision.next(), &[])
                    };
                }
                continue;
            }
            if poll.only_signals {
                return Ok(ChangePage::new(changes, revision, Bytes::new()));
            }
            // Clients and peers of all versions refuse a page with more changes.
            if bytes >= lowered!(CHANGE_PAGE_BYTES_MAX) || changes.len() == CHANGE_PAGE_CHANGES_MAX {
                return Ok(ChangePage::new(changes, revision, Bytes::copy_from_slice(key)));
            }
            let previous = previous.filter(|_| watch.with_previous);
            let mut change = self.read_change(revision, key, previous, visits)?;
            change.lease = poll.with_leases.then(|| self.lease_of(&change.key, revision)).flatten();
            bytes += change.cost_bytes();
            changes.push(change);
        }
        Ok(ChangePage::new(changes, self.revision().next(), Bytes::new()))
    }
}
