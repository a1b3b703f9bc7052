//! Reads of the store: now, or at a revision of the history. Changes nothing.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use raftkv_api::access::Caller;
use raftkv_api::{Command, Found, KeyRange, Order, Record, Scan, ScanPage};
use raftkv_auth::{Access, Authorizer};
use raftkv_base::limits::{SCAN_PAGE_BYTES_MAX, SCAN_VISITS_MAX};
use raftkv_base::{LeaseId, NodeId, Revision, lowered};

use super::Store;
use crate::digest::Digest;
use crate::expiry::tables::{Expiries, KeyExpiry};
use crate::fingerprint::fingerprint;
use crate::history::History;
use crate::keys::KeySearch;
use crate::ranges::{PageFiller, merged};
use crate::retention::Retention;
use crate::stored::{PlainRecord, StoredRecord, Version};
use crate::tree::{PREFETCHED_MAX, Tree};

/// An answer separates the keys of a page. So each key counts this much more than its own length.
pub(crate) const KEY_OVERHEAD_BYTES: usize = 4;

/// A page of a listing. All its keys are as of `revision`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyPage {
    /// In ascending order.
    pub keys: Vec<Bytes>,
    /// Whether the listing has more keys after this page.
    pub more: bool,
    pub revision: Revision,
}

/// Why a read as of a given revision can't be answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RevisionError {
    #[error("revision {asked} does not exist yet, the current one is {current}; ask later, or without a revision")]
    Future { asked: Revision, current: Revision },
    #[error("the state at revision {asked} is no longer available; the oldest revision left is {oldest}")]
    Compacted { asked: Revision, oldest: Revision },
    #[error(
        "the changes from revision {asked} on are no longer complete; read the keys again; a watch can resume from \
         revision {first}"
    )]
    ChangesCompacted { asked: Revision, first: Revision },
}

/// The keys that [`View::walk`] visits.
#[derive(Clone, Copy, Debug)]
pub struct RangeWalk<'a> {
    pub range: &'a KeyRange,
    pub order: Order,
    /// No key is read at an earlier revision.
    pub earliest: Revision,
}

/// The state at one revision.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    store: &'a Store,
}

/// Other modules of this crate read the components through these methods.
impl<'a> View<'a> {
    #[inline]
    pub(super) fn new(store: &'a Store) -> View<'a> {
        View { store }
    }

    #[inline]
    pub(crate) fn records(self) -> &'a Tree<Record> {
        self.store.records.tree()
    }

    #[inline]
    pub(crate) fn expiries(self) -> &'a Expiries {
        &self.store.expiries
    }

    #[inline]
    pub(crate) fn retention(self) -> &'a Retention {
        &self.store.retention
    }

    #[inline]
    pub(crate) fn level(self) -> u32 {
        self.store.context.level()
    }

    #[inline]
    pub(crate) fn time_ms(self) -> u64 {
        self.store.context.time_ms()
    }

    pub(crate) fn has_previous_held(self) -> bool {
        self.store.context.has_previous_held()
    }

    #[inline]
    pub(crate) fn is_settled(self) -> bool {
        self.store.is_settled()
    }

    /// [`Store::has_copies`] is true while the result lives.
    pub(crate) fn count_copy(self) -> Arc<()> {
        Arc::clone(&self.store.copies)
    }
}

impl<'a> View<'a> {
    /// Whether the session of `command` has run exactly this command, and still keeps its result.
    pub fn has_kept_result(self, command: &Command) -> bool {
        self.store.sessions.has_result(command.session, command.sequence, fingerprint(command))
    }

    #[inline]
    pub fn revision(self) -> Revision {
        self.store.revisions.current()
    }

    /// The first revision whose state can be read. A restored cluster begins with it. The old cluster may have used earlier
    /// revisions for other writes, and clients may remember them. So a read as of an earlier revision is refused, even if
    /// the value has not changed since.
    #[inline]
    pub fn readable_from(self) -> Revision {
        self.store.revisions.readable_from()
    }

    /// The first revision whose whole state can be read.
    #[inline]
    pub fn oldest_revision(self) -> Revision {
        self.history().map_or(self.revision(), History::oldest)
    }

    /// The revision up to which the cluster has trimmed its history. Unlike [`View::oldest_revision`], it is equal on all nodes.
    #[inline]
    pub fn trimmed_revision(self) -> Revision {
        self.history().map_or(self.revision(), History::trimmed)
    }

    /// `None`: the cluster's feature level has no history yet.
    #[inline]
    pub fn history(self) -> Option<&'a History> {
        self.store.revisions.history()
    }

    /// Equal states have equal digests (see `digest`).
    pub fn digest(self) -> u64 {
        self.digest_with(self.store.auxiliary_digest())
    }

    /// The digest of [`Store::freeze_for_log`].
    pub fn digest_for_log(self) -> u64 {
        self.digest_with(self.store.auxiliary_digest_for_log())
    }

    /// The digest of the current records together with an `auxiliary` state.
    #[inline]
    pub(crate) fn digest_with(self, auxiliary: Digest) -> u64 {
        self.store.records.digest().plus(auxiliary).at(self.revision())
    }

    #[inline]
    pub fn access(self) -> &'a Access {
        self.store.access.rules()
    }

    /// Decides for `caller`, by the rules of this state.
    #[inline]
    pub fn authorizer(self, caller: Caller) -> Authorizer<'a> {
        self.access().authorizer(caller, self.expiries())
    }

    /// See [`raftkv_api::RoutineCondition::RedisOnly`].
    pub fn is_redis_only(self) -> bool {
        self.store.redis_only.covers(self.records())
    }

    /// The URL that a member has announced for its HTTP port.
    pub fn url_of(self, node: NodeId) -> Option<&'a Bytes> {
        self.store.urls.get(node)
    }

    /// The number of keys.
    #[inline]
    pub fn len(self) -> usize {
        self.records().len()
    }

    #[inline]
    pub fn is_empty(self) -> bool {
        self.records().is_empty()
    }

    /// An estimate of the memory that all keys and values take, in bytes: the sum of [`record_bytes`](crate::record_bytes),
    /// and the lifetimes and leases.
    #[inline]
    pub fn bytes(self) -> u64 {
        self.store.records.bytes() + self.store.expiries.bytes()
    }

    /// The memory of the data and of the stored history.
    pub fn data_and_history_bytes(self) -> u64 {
        self.bytes() + self.history().map_or(0, History::stored_bytes)
    }

    pub fn get(self, key: &[u8]) -> Option<&'a Record> {
        self.records().get(key)
    }

    /// Searches for `key`, but stops before it compares whole keys, so that the caller can prefetch the record.
    pub fn seek<'k>(self, key: &'k [u8]) -> KeySearch<'a, 'k, Record> {
        self.records().seek(key)
    }

    /// Refuses a revision whose whole state can't be read.
    pub fn check_revision(self, asked: Revision) -> Result<(), RevisionError> {
        self.check_revision_from(self.oldest_revision(), asked)
    }

    pub(crate) fn check_revision_from(self, oldest: Revision, asked: Revision) -> Result<(), RevisionError> {
        match oldest {
            _ if asked > self.revision() => Err(RevisionError::Future { asked, current: self.revision() }),
            oldest if asked < oldest => Err(RevisionError::Compacted { asked, oldest }),
            _ => Ok(()),
        }
    }

    /// The record of `key` as of revision `at`, or now for `None`. A record that has not changed since `at` needs no
    /// history. See also [`View::readable_from`].
    #[inline]
    pub fn get_at(self, key: &[u8], at: Option<Revision>) -> Result<Option<PlainRecord<'a>>, RevisionError> {
        let current = self.get(key);
        let stored = current.map(PlainRecord::Shared);
        let Some(at) = at else { return Ok(stored) };
        let is_unchanged = current.is_some_and(|record| record.mod_revision() <= at);
        if is_unchanged && (self.readable_from()..=self.revision()).contains(&at) {
            return Ok(stored);
        }
        self.check_revision(at)?;
        self.version_from(key, current, at, &mut 0).map(|version| self.plain(version, &mut 0)).transpose()
    }

    /// The `version` as a client gets it. Adds the work of a decompression to `visits`.
    #[inline]
    pub(crate) fn found(
        self,
        version: Option<Version<'a>>,
        visits: &mut usize,
    ) -> Result<Option<Found>, RevisionError> {
        version.map(|version| Ok(self.plain(version, visits)?.found())).transpose()
    }

    /// One page of a scan as of revision `at`.
    pub fn scan(self, scan: &Scan, at: Revision) -> Result<ScanPage, RevisionError> {
        self.scan_within(scan, at, lowered!(SCAN_PAGE_BYTES_MAX), &mut 0)
    }

    /// Adds its work to `visits`.
    pub(crate) fn scan_within(
        self,
        scan: &Scan,
        at: Revision,
        bytes_max: usize,
        visits: &mut usize,
    ) -> Result<ScanPage, RevisionError> {
        self.check_revision(at)?;
        let mut page = PageFiller::new(scan, bytes_max);
        let walk = RangeWalk { range: &scan.range, order: scan.order, earliest: at };
        let add = |version: Version<'_>, visits: &mut usize| {
            let record = match version.record {
                StoredRecord::Compressed(_) if !page.needs_value() => {
                    PlainRecord::Copied(version.record.without_value())
                }
                _ => self.plain(version, visits)?,
            };
            Ok(page.add(&record))
        };
        Ok(match self.walk(walk, |_| at, visits, add)? {
            Some(next) => page.end_before(next),
            None => page.end(),
        })
    }

    /// Offers each key of a range to `take`, in its version at the revision `at(key)`, which must be readable. Stops when `take`
    /// declines a version, or when `visits` reaches [`SCAN_VISITS_MAX`]. Returns the key with which the walk goes on.
    /// `take` adds its own work to the visits.
    #[inline]
    pub fn walk<E>(
        self,
        RangeWalk { range, order, earliest }: RangeWalk<'a>,
        at: impl Fn(&[u8]) -> Revision,
        visits: &mut usize,
        mut take: impl FnMut(Version<'a>, &mut usize) -> Result<bool, E>,
    ) -> Result<Option<&'a [u8]>, E> {
        let history = self.history().filter(|_| earliest < self.revision());
        let indexed = history.map(|history| history.indexed_keys(range, order));
        let indexed = indexed.into_iter().flatten().map(|key| (key, ()));
        for (key, current, _) in merged(self.records(), range, order, indexed) {
            if *visits >= SCAN_VISITS_MAX {
                return Ok(Some(key));
            }
            *visits += 1;
            let version = match history {
                Some(history) => history.record_at(key, current, at(key), visits),
                None => current.map(Version::current),
            };
            if let Some(version) = version
                && !take(version, visits)?
            {
                return Ok(Some(key));
            }
        }
        Ok(None)
    }

    /// Like [`View::walk`], in ascending order at the current revision. It compares no key, and prefetches the next records, so it is
    /// several times as fast for a long range. But its start takes longer.
    pub(crate) fn walk_current<E>(
        self,
        range: &KeyRange,
        visits: &mut usize,
        mut take: impl FnMut(Version<'a>, &mut usize) -> Result<bool, E>,
    ) -> Result<Option<&'a [u8]>, E> {
        let (count, start) = (self.count(range), Bound::Included(&range.start[..]));
        let mut ahead = self.records().iter_from(start).skip(PREFETCHED_MAX);
        for record in self.records().iter_from(start).take(count) {
            if let Some(later) = ahead.next() {
                later.prefetch_count();
            }
            if *visits >= SCAN_VISITS_MAX {
                return Ok(Some(record.key()));
            }
            *visits += 1;
            if !take(Version::current(record), visits)? {
                return Ok(Some(record.key()));
            }
        }
        Ok(None)
    }

    /// The version of `key` at the revision `at`, which must be readable. Adds its work to `visits`.
    #[inline]
    pub fn version_at(self, key: &[u8], at: Revision, visits: &mut usize) -> Option<Version<'a>> {
        self.version_from(key, self.get(key), at, visits)
    }

    /// Like [`View::version_at`], for a caller that has the `current` record.
    #[inline]
    pub(crate) fn version_from(
        self,
        key: &[u8],
        current: Option<&'a Record>,
        at: Revision,
        visits: &mut usize,
    ) -> Option<Version<'a>> {
        match self.history() {
            Some(history) => history.record_at(key, current, at, visits),
            None => current.map(Version::current),
        }
    }

    /// 0: the version has no lease.
    #[inline]
    pub fn lease_of_version(self, version: Version<'_>) -> LeaseId {
        self.expiry_of_version(version).and_then(KeyExpiry::lease).unwrap_or(LeaseId(0))
    }

    #[inline]
    pub(crate) fn expiry_of_version(self, version: Version<'_>) -> Option<KeyExpiry> {
        match version.replacement {
            Some(replacement) => replacement.expiry(),
            None => self.store.expiries.expiry_of(version.record.key()),
        }
    }

    /// The number of keys in `range`. Its cost does not depend on that number.
    pub fn count(self, range: &KeyRange) -> usize {
        let below_end = range.end.as_ref().map_or(self.len(), |end| self.records().count_below(end));
        below_end.saturating_sub(self.records().count_below(&range.start))
    }

    pub fn first_key_in(self, range: &KeyRange) -> Option<&'a [u8]> {
        let first = self.records().iter_from(Bound::Included(&range.start)).next()?;
        Some(first.key()).filter(|key| range.contains(key))
    }

    /// The keys that start with `prefix` and are greater than `after`. A page has at most `limit` keys (0: no limit)
    /// and at most `bytes_max` bytes, but always the first key. Each key counts its length and `KEY_OVERHEAD_BYTES`.
    pub fn list(self, prefix: &[u8], after: Option<&[u8]>, limit: usize, bytes_max: usize) -> KeyPage {
        let start = match after {
            Some(after) if after >= prefix => Bound::Excluded(after),
            _ => Bound::Included(prefix),
        };
        let limit = if limit == 0 { usize::MAX } else { limit };
        let mut page = KeyPage { keys: Vec::new(), more: false, revision: self.revision() };
        let mut bytes = 0;
        for key in self.records().iter_from(start).map(Record::key).take_while(|key| key.starts_with(prefix)) {
            bytes += key.len() + KEY_OVERHEAD_BYTES;
            if page.keys.len() == limit || (bytes > bytes_max && !page.keys.is_empty()) {
                page.more = true;
                break;
            }
            page.keys.push(Bytes::copy_from_slice(key));
        }
        page
    }
}
