//! Reads a range of keys, with etcd's filters, sort orders and limit. The method Range, the reads of a transaction, and
//! the queues of locks all use this file. Runs on an event loop of the HTTP port.
//!
//! The read runs in short *slices*. Each slice holds the read lock of the state, and `visits` counts the keys and
//! versions that the slice has looked at. If the client sorts by anything but the key, a heap (the *ranking*) sorts the
//! pairs.
//!
//! | stage | work | next stage |
//! |---|---|---|
//! | walking | visits the keys, and collects the pairs that pass the filters | sorting |
//! | sorting | moves the pairs from the ranking into the answer; no work if they are sorted by key | complete, or counting |
//! | counting | counts all keys of the range | complete |
//!
//! etcd's response counts all keys of the range, even those beyond the limit. A walk that reaches the end of the range
//! has counted them on its way. So the last stage runs only if the walk has stopped at the limit, or if the client
//! wants only the count.

use raftkv_api::access::Home;
use raftkv_api::{KeyRange, Order, RecordMaker, RecordParts};
use raftkv_base::limits::SCAN_VISITS_MAX;
use raftkv_base::{LeaseId, Revision, lowered};
use raftkv_interthread::open_lists::ListPart;
use raftkv_kv::{PlainRecord, RangeWalk, RevisionError, StoredRecord, Version, View};

use super::count::Counting;
use super::query::RangeQuery;
use super::ranking::Ranking;
use super::revision::{ReadAt, ReadTarget};
use crate::access::ReadNeeds;
use crate::answer::{ChunkedMessage, LeasedRecord, PairContent, Pairs};
use crate::call::Dialect;
use crate::messages::etcdserverpb::range_request::SortTarget;
use crate::messages::etcdserverpb::{RangeRequest, ResponseHeader};
use crate::state::SlicedRead;
use crate::status::{CallError, Code};
use crate::step::revision_of;

// The fields of a `RangeResponse`.
pub(super) const KVS_FIELD: u32 = 2;
const MORE_FIELD: u32 = 3;
const COUNT_FIELD: u32 = 4;

enum RangeStage {
    /// Holds the part of the range that the walk has not visited yet, or `None` before the first slice.
    Walking(Option<KeyRange>),
    Sorting,
    Counting(Counting),
    Complete,
}

pub(crate) struct RangeRead {
    query: RangeQuery,
    target: ReadTarget,
    stage: RangeStage,
    /// The revision of the store at the first slice. The response's header shows this revision, even for a read of an
    /// older revision.
    store_revision: Option<Revision>,
    pairs: Pairs,
    /// Collects the pairs during the walk if the client sorts by anything but the key.
    ranking: Option<Ranking>,
    /// The number of keys in the range so far.
    count: usize,
    /// The number of those keys that have passed the filters.
    matched: usize,
    has_stopped_at_limit: bool,
    /// The pairs fill a chunk, and the walk has stopped before a further pair of the response.
    has_stopped_after_chunk: bool,
    /// The memory of the versions that the read had to copy. For all other versions, the read only refers to the
    /// store's records.
    copied_bytes: usize,
    largest_copy_bytes: usize,
}

impl RangeRead {
    pub fn new(request: &RangeRequest, dialect: Dialect, home: &Home) -> Result<RangeRead, CallError> {
        let query = RangeQuery::new(request, dialect, home)?;
        Ok(RangeRead::with_target(query, revision_of(request.revision).map_or(ReadTarget::Current, ReadTarget::Named)))
    }

    /// Reads all pairs of `range` at `revision`.
    pub fn all(range: KeyRange, home: &Home, revision: Revision) -> RangeRead {
        RangeRead::with_target(RangeQuery::all(range, home), ReadTarget::Fixed(ReadAt::Revision(revision)))
    }

    /// Reads the oldest key of `range`, or with [`Order::Descending`] the newest. With `before`, it considers only the
    /// keys that were created before that revision.
    pub fn by_creation(range: KeyRange, order: Order, before: Option<Revision>) -> RangeRead {
        let query = RangeQuery {
            limit: 1,
            sort_target: SortTarget::Create,
            order,
            stops_at_limit: false,
            created: 0..=before.map_or(i64::MAX, |before| before.0.cast_signed() - 1),
            ..RangeQuery::all(range, &Home::default())
        };
        RangeRead::with_target(query, ReadTarget::Current)
    }

    fn with_target(query: RangeQuery, target: ReadTarget) -> RangeRead {
        let needs_ranking = query.sort_target != SortTarget::Key;
        RangeRead {
            target,
            stage: RangeStage::Walking(None),
            store_revision: None,
            pairs: Pairs::new(query.content.unwrap_or_default(), query.home_bytes),
            ranking: needs_ranking.then(|| Ranking::new(query.sort_target, query.order, query.limit)),
            count: 0,
            matched: 0,
            has_stopped_at_limit: false,
            has_stopped_after_chunk: false,
            copied_bytes: 0,
            largest_copy_bytes: 0,
            query,
        }
    }

    /// Makes [`SlicedRead::run`] return whenever the pairs have reached `chunk_bytes`, and a further pair follows.
    /// Take them with [`RangeRead::take_chunk`], and run the read again until it [is complete](RangeRead::is_complete).
    pub fn in_chunks_of(mut self, chunk_bytes: usize) -> Result<RangeRead, CallError> {
        if self.query.has_filters() {
            return Err(CallError::new(Code::Unimplemented, "RangeStream does not support revision filters"));
        }
        self.query.chunk_bytes = chunk_bytes;
        Ok(self)
    }

    /// A new read with the same request.
    pub fn restarted(&self) -> RangeRead {
        RangeRead::with_target(self.query.clone(), self.target.clone())
    }

    pub fn range(&self) -> &KeyRange {
        &self.query.range
    }

    pub fn target(&self) -> &ReadTarget {
        &self.target
    }

    /// Builds a new read of the same request for a transaction. The new read shows the state `at`. If the request names
    /// a revision, the read shows that revision instead. The transaction has already checked that revision against
    /// compactions.
    pub fn in_transaction(&self, at: ReadAt) -> RangeRead {
        let at = if let ReadTarget::Named(revision) = self.target { ReadAt::Revision(revision) } else { at };
        RangeRead::with_target(self.query.clone(), ReadTarget::Fixed(at))
    }

    pub fn is_single_key(&self) -> bool {
        self.query.range.only_key().is_some()
    }

    pub fn is_complete(&self) -> bool {
        matches!(self.stage, RangeStage::Complete)
    }

    pub fn store_revision(&self) -> Revision {
        self.store_revision.unwrap_or_default()
    }

    pub fn take_pairs(&mut self) -> Pairs {
        self.copied_bytes = 0;
        let content = self.pairs.content;
        std::mem::replace(&mut self.pairs, Pairs::new(content, self.query.home_bytes))
    }

    /// Whether a sorted read holds more pairs than one chunk. Such a read has no pair before it has visited all keys.
    pub fn has_sorted_chunk(&self) -> bool {
        self.ranking.is_some() && self.pairs.len() > 1 && self.pairs.encoded_bytes() > self.query.chunk_bytes
    }

    /// Takes the pairs for the next message of a stream. The last pair stays for [`RangeRead::into_response`].
    pub fn take_chunk(&mut self) -> Pairs {
        if self.ranking.is_none() {
            return self.take_pairs();
        }
        let mut chunk = Pairs::new(self.pairs.content, self.query.home_bytes);
        while chunk.encoded_bytes() < self.query.chunk_bytes
            && self.pairs.len() > 1
            && let Some(pair) = self.pairs.pop_front()
        {
            chunk.push_back(pair);
        }
        chunk
    }

    /// Builds the `RangeResponse`.
    pub fn into_response(self, header: ResponseHeader) -> ChunkedMessage {
        let more = self.matched > self.query.limit;
        ChunkedMessage::with_header(header)
            .with_pairs(KVS_FIELD, self.pairs)
            .with_number(MORE_FIELD, more.into())
            .with_number(COUNT_FIELD, self.count as u64)
    }

    /// Prepares the first slice.
    fn begin(&mut self, view: View<'_>, at: &ReadAt) -> Result<(), CallError> {
        self.store_revision = Some(view.revision());
        if let ReadTarget::Named(revision) = self.target {
            view.check_uncompacted(revision)?;
        }
        let wants_only_count = self.query.content.is_none();
        if wants_only_count && !self.is_single_key() {
            self.stage = RangeStage::Counting(Counting::begin(view, &self.query.range, at));
        }
        Ok(())
    }

    /// Counts the key of `version`. Keeps the key-value pair if the response may need that pair. Returns false if the
    /// walk must stop before this key. The walk goes one key beyond the limit, because the response says whether there
    /// are `more` keys.
    fn visit(
        &mut self,
        view: View<'_>,
        version: Version<'_>,
        maker: &mut RecordMaker,
        visits: &mut usize,
    ) -> Result<bool, RevisionError> {
        self.has_stopped_at_limit = self.query.stops_at_limit && self.matched > self.query.limit;
        if self.has_stopped_at_limit {
            return Ok(false);
        }
        // A read in chunks has no filters, so each key below the limit becomes a pair.
        if self.pairs.encoded_bytes() >= self.query.chunk_bytes && self.matched < self.query.limit {
            self.has_stopped_after_chunk = true;
            return Ok(false);
        }
        self.count += 1;
        let parts = version.record.without_value();
        if self.query.content.is_none() || !self.query.passes_filters(parts) {
            return Ok(true);
        }
        self.matched += 1;
        let may_be_wanted = match &self.ranking {
            // `parts` lacks the value, so a ranking by value can decide only in `add`.
            Some(ranking) => self.query.sort_target == SortTarget::Value || ranking.admits(parts),
            None => self.matched <= self.query.limit,
        };
        if may_be_wanted {
            match version.record {
                StoredRecord::Compressed(_) => self.add_compressed(view, version, maker, visits)?,
                _ => self.add(view.plain(version, visits)?, view.lease_of_version(version), maker),
            }
        }
        Ok(true)
    }

    #[inline]
    fn add(&mut self, record: PlainRecord<'_>, lease: LeaseId, maker: &mut RecordMaker) {
        if self.ranking.as_ref().is_some_and(|ranking| !ranking.admits(record.parts())) {
            return;
        }
        if !matches!(record, PlainRecord::Shared(_)) {
            self.count_copy(record.parts().key.len() + record.parts().value.len());
        }
        let pair = LeasedRecord { record: record.into_record(maker), lease };
        match &mut self.ranking {
            Some(ranking) => ranking.push(pair),
            None => self.pairs.push_back(pair),
        }
    }

    /// Adds a version whose value is compressed. A ranking needs the plain value at once. Without a ranking, the value
    /// stays compressed until the client is ready to read it.
    #[cold]
    fn add_compressed(
        &mut self,
        view: View<'_>,
        version: Version<'_>,
        maker: &mut RecordMaker,
        visits: &mut usize,
    ) -> Result<(), RevisionError> {
        let parts = version.record.without_value();
        let lease = view.lease_of_version(version);
        if self.pairs.content == PairContent::WithoutValue && self.query.sort_target != SortTarget::Value {
            self.add(PlainRecord::Copied(parts), lease, maker);
        } else if self.ranking.is_none()
            && let Some(chain) = view.chain_of(version, visits)
        {
            self.count_copy(parts.key.len() + chain.held_bytes());
            *visits += chain.visits();
            let pair = LeasedRecord { record: maker.restore(parts), lease };
            self.pairs.push_compressed(pair, version.record.value_bytes(), chain);
        } else {
            self.add(view.plain(version, visits)?, lease, maker);
        }
        Ok(())
    }

    fn count_copy(&mut self, content_bytes: usize) {
        let bytes = content_bytes + size_of::<RecordParts<'_>>();
        self.copied_bytes += bytes;
        self.largest_copy_bytes = self.largest_copy_bytes.max(bytes);
    }

    /// Visits the next keys of the range, and returns the next stage.
    fn walk(
        &mut self,
        view: View<'_>,
        at: &ReadAt,
        rest: Option<KeyRange>,
        visits: &mut usize,
    ) -> Result<RangeStage, RevisionError> {
        let maker = &mut RecordMaker::default();
        if let Some(key) = self.query.range.only_key() {
            *visits += 1;
            if let Some(version) = view.version_at(key, at.of_key(key), visits) {
                self.visit(view, version, maker, visits)?;
            }
            return Ok(RangeStage::Sorting);
        }
        let range = rest.unwrap_or_else(|| self.query.range.clone());
        let order = self.query.walking_order();
        let walk = RangeWalk { range: &range, order, earliest: at.earliest() };
        let visit = |version, visits: &mut usize| self.visit(view, version, maker, visits);
        Ok(match view.walk(walk, |key| at.of_key(key), visits, visit)? {
            Some(next) if !self.has_stopped_at_limit => {
                RangeStage::Walking(Some(range.clone().starting_at(next, order)))
            }
            _ => RangeStage::Sorting,
        })
    }

    /// Moves some pairs out of the ranking, and returns the next stage.
    fn sort(&mut self, view: View<'_>, at: &ReadAt) -> RangeStage {
        if self.ranking.as_mut().is_some_and(|ranking| !ranking.move_some(lowered!(SCAN_VISITS_MAX), &mut self.pairs)) {
            RangeStage::Sorting
        } else if self.has_stopped_at_limit {
            RangeStage::Counting(Counting::begin(view, &self.query.range, at))
        } else {
            RangeStage::Complete
        }
    }

    /// An upper bound for the memory of the copies that the read still holds. `copied_bytes` can be far too high,
    /// because a ranking with a limit drops most of its copies again.
    fn copied_bytes_max(&self) -> usize {
        self.query.limit.saturating_mul(self.largest_copy_bytes)
    }
}

impl SlicedRead for RangeRead {
    const IS_LIST: bool = true;

    fn needs(&self) -> ReadNeeds {
        ReadNeeds::Range(self.query.range.clone())
    }

    fn read_some(&mut self, view: View<'_>, visits: &mut usize) -> Result<bool, CallError> {
        let at = &self.target.fix(self.store_revision.unwrap_or(view.revision()));
        if self.store_revision.is_none() {
            self.begin(view, at)?;
        }
        // The node may have trimmed its history since the last slice.
        view.check_revision(at.earliest())?;
        if let RangeStage::Walking(rest) = &mut self.stage {
            let rest = rest.take();
            self.stage = self.walk(view, at, rest, visits)?;
        }
        if let RangeStage::Sorting = self.stage {
            let pairs_before = self.pairs.len();
            self.stage = self.sort(view, at);
            *visits += self.pairs.len() - pairs_before;
        }
        if let RangeStage::Counting(counting) = &mut self.stage
            && let Some(count) = counting.count_some(view, &self.query.range, at, visits)
        {
            self.count = count;
            self.stage = RangeStage::Complete;
        }
        Ok(self.is_complete() || std::mem::take(&mut self.has_stopped_after_chunk))
    }

    fn gathered_bytes(&self) -> usize {
        let ranked_bytes = self.ranking.as_ref().map_or(0, Ranking::held_bytes);
        self.pairs.len() * size_of::<LeasedRecord>() + ranked_bytes + self.copied_bytes.min(self.copied_bytes_max())
    }

    fn kept_bytes_max(&self) -> usize {
        let ranked_bytes = self.ranking.as_ref().map_or(0, Ranking::record_bytes);
        self.pairs.record_bytes_max().saturating_add(ranked_bytes + self.gathered_bytes())
    }

    fn free_some(&mut self, count: &mut usize) {
        if let Some(ranking) = self.ranking.take() {
            self.pairs.add_for_freeing(ranking.into_unsorted());
        }
        self.pairs.free_some(count);
    }
}

impl ListPart for RangeRead {
    fn kept_bytes_max(&self) -> usize {
        SlicedRead::kept_bytes_max(self)
    }

    fn free_some(&mut self, count: &mut usize) {
        SlicedRead::free_some(self, count);
    }
}
