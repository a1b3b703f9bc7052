//! Reads a range in slices, with etcd's filters, orders and limit.
//!
//! | stage | work | next stage |
//! |---|---|---|
//! | walking | visits the keys; a limit in the order of the keys ends it early | ordering |
//! | ordering | moves the pairs of another order from their ranking into the answer | counting, after an early end; complete |
//! | counting | finds the size of the whole range | complete |

use std::ops::RangeInclusive;
use std::sync::Arc;

use raftkv_api::access::Home;
use raftkv_api::{KeyRange, Order, RecordMaker, RecordParts};
use raftkv_base::limits::SCAN_VISITS_MAX;
use raftkv_base::{LeaseId, Revision};
use raftkv_kv::{PlainRecord, RangeWalk, RevisionError, StoredRecord, Version, View};

use super::count::Counting;
use super::ranking::Ranking;
use super::written::WrittenKeys;
use super::{require_key, selected_in};
use crate::access::ReadNeeds;
use crate::answer::{ChunkedMessage, LeasedRecord, PairContent, Pairs};
use crate::call::Dialect;
use crate::messages::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::messages::etcdserverpb::{RangeRequest, ResponseHeader};
use crate::state::SlicedRead;
use crate::status::{CallError, Code};
use crate::step::revision_of;

/// The state that a read shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ReadAt {
    /// The revision of the first slice.
    Current,
    /// A client has named this revision, so it must not be compacted.
    Named(Revision),
    At(Revision),
    /// Within the transaction that has made the revision after `before`, and after this many of its writes.
    Within {
        before: Revision,
        written: Arc<WrittenKeys>,
        writes: usize,
    },
}

impl ReadAt {
    /// Call it only after the first slice has replaced [`ReadAt::Current`].
    pub fn earliest(&self) -> Revision {
        match self {
            ReadAt::Current => unreachable!("the first slice chooses a revision"),
            ReadAt::Named(revision) | ReadAt::At(revision) | ReadAt::Within { before: revision, .. } => *revision,
        }
    }

    pub fn of_key(&self, key: &[u8]) -> Revision {
        match self {
            ReadAt::Within { before, written, writes } if written.is_among_first(*writes, key) => before.next(),
            other => other.earliest(),
        }
    }
}

/// The checked parameters of a `RangeRequest`.
#[derive(Clone)]
struct RangeQuery {
    range: KeyRange,
    /// The answer leaves out this many bytes of each key.
    home_bytes: usize,
    /// `None`: only the count.
    content: Option<PairContent>,
    limit: usize,
    target: SortTarget,
    order: Order,
    /// The limit applies to the keys in their own order, before any other order.
    limits_keys: bool,
    modified: RangeInclusive<i64>,
    created: RangeInclusive<i64>,
    /// The walk pauses when the pairs have this size.
    chunk_bytes: usize,
}

impl RangeQuery {
    fn has_filters(&self) -> bool {
        [&self.modified, &self.created].into_iter().any(|bounds| *bounds != bounds_of(0, 0))
    }

    fn admits(&self, parts: RecordParts<'_>) -> bool {
        self.modified.contains(&parts.mod_revision.0.cast_signed())
            && self.created.contains(&parts.create_revision.0.cast_signed())
    }

    fn walking_order(&self) -> Order {
        if self.target == SortTarget::Key { self.order } else { Order::Ascending }
    }
}

fn bounds_of(min: i64, max: i64) -> RangeInclusive<i64> {
    min..=if max == 0 { i64::MAX } else { max }
}

enum RangeStage {
    /// With the rest of the range. `None`: the walk has not begun.
    Walking(Option<KeyRange>),
    Ordering,
    Counting(Counting),
    Complete,
}

pub(crate) struct RangeRead {
    query: RangeQuery,
    instant: ReadAt,
    stage: RangeStage,
    /// The revision of the store at the first slice.
    store_revision: Option<Revision>,
    pairs: Pairs,
    /// `None`: the order is that of the keys.
    ranking: Option<Ranking>,
    /// The keys so far, and those among them that pass the filters.
    count: usize,
    admitted: usize,
    has_ended_early: bool,
    /// The memory of the versions that were copied out of the history.
    copied_bytes: usize,
    largest_copy_bytes: usize,
}

impl RangeRead {
    pub fn new(asked: &RangeRequest, dialect: Dialect, home: &Home) -> Result<RangeRead, CallError> {
        require_key(&asked.key)?;
        let (Ok(order), Ok(target)) = (SortOrder::try_from(asked.sort_order), SortTarget::try_from(asked.sort_target))
        else {
            return Err(CallError::of_etcd(Code::InvalidArgument, "invalid sort option"));
        };
        let content = if asked.keys_only { PairContent::WithoutValue } else { PairContent::Whole };
        let mut query = RangeQuery {
            range: selected_in(home, &asked.key, &asked.range_end),
            home_bytes: home.0.len(),
            content: (!asked.count_only).then_some(content),
            limit: usize::try_from(asked.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX),
            target,
            order: if order == SortOrder::Descend { Order::Descending } else { Order::Ascending },
            limits_keys: target == SortTarget::Key,
            modified: bounds_of(asked.min_mod_revision, asked.max_mod_revision),
            created: bounds_of(asked.min_create_revision, asked.max_create_revision),
            chunk_bytes: usize::MAX,
        };
        // Without a sort order, etcd sorts only the first keys. The gateway has always sorted all.
        query.limits_keys |= order == SortOrder::None && !query.has_filters() && dialect == Dialect::Grpc;
        Ok(RangeRead::of(query, revision_of(asked.revision).map_or(ReadAt::Current, ReadAt::Named)))
    }

    /// Reads all pairs of `range`.
    pub fn all(range: KeyRange, home: &Home, instant: ReadAt) -> RangeRead {
        let query = RangeQuery {
            range,
            home_bytes: home.0.len(),
            content: Some(PairContent::Whole),
            limit: usize::MAX,
            target: SortTarget::Key,
            order: Order::Ascending,
            limits_keys: true,
            modified: bounds_of(0, 0),
            created: bounds_of(0, 0),
            chunk_bytes: usize::MAX,
        };
        RangeRead::of(query, instant)
    }

    /// Reads the key of `range` that was created first, or with [`Order::Descending`] last, among those created `before`.
    pub fn by_creation(range: KeyRange, order: Order, before: Option<Revision>) -> RangeRead {
        let created = 0..=before.map_or(i64::MAX, |before| before.0.cast_signed() - 1);
        let all = RangeRead::all(range, &Home::default(), ReadAt::Current).query;
        let query = RangeQuery { limit: 1, target: SortTarget::Create, order, limits_keys: false, created, ..all };
        RangeRead::of(query, ReadAt::Current)
    }

    fn of(query: RangeQuery, instant: ReadAt) -> RangeRead {
        RangeRead {
            instant,
            stage: RangeStage::Walking(None),
            store_revision: None,
            pairs: Pairs::new(query.content.unwrap_or_default(), query.home_bytes),
            ranking: (query.target != SortTarget::Key).then(|| Ranking::new(query.target, query.order, query.limit)),
            count: 0,
            admitted: 0,
            has_ended_early: false,
            copied_bytes: 0,
            largest_copy_bytes: 0,
            query,
        }
    }

    /// Makes each reading end after a chunk of pairs. Take them with [`RangeRead::take_pairs`], and read on.
    pub fn in_chunks_of(mut self, chunk_bytes: usize) -> Result<RangeRead, CallError> {
        if self.query.target != SortTarget::Key || self.query.order != Order::Ascending {
            return Err(CallError::new(Code::Unimplemented, "RangeStream does not support custom sort orders"));
        }
        if self.query.has_filters() {
            return Err(CallError::new(Code::Unimplemented, "RangeStream does not support revision filters"));
        }
        self.query.chunk_bytes = chunk_bytes;
        Ok(self)
    }

    pub fn restarted(&self) -> RangeRead {
        RangeRead::of(self.query.clone(), self.instant.clone())
    }

    pub fn range(&self) -> &KeyRange {
        &self.query.range
    }

    pub fn instant(&self) -> &ReadAt {
        &self.instant
    }

    /// The same read at `instant`, unless it names its own revision.
    pub fn at(&self, instant: ReadAt) -> RangeRead {
        let instant = if let ReadAt::Named(revision) = self.instant { ReadAt::At(revision) } else { instant };
        RangeRead::of(self.query.clone(), instant)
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

    /// The fields of a `RangeResponse`.
    pub fn into_answer(self, header: ResponseHeader) -> ChunkedMessage {
        let more = self.admitted > self.query.limit;
        ChunkedMessage::after(header)
            .with_pairs(2, self.pairs)
            .with_number(3, more.into())
            .with_number(4, self.count as u64)
    }

    fn begin(&mut self, view: View<'_>) -> Result<(), CallError> {
        self.store_revision = Some(view.revision());
        match self.instant {
            ReadAt::Current => self.instant = ReadAt::At(view.revision()),
            ReadAt::Named(revision) => view.check_uncompacted(revision)?,
            ReadAt::At(_) | ReadAt::Within { .. } => {}
        }
        if self.query.content.is_none() && !self.is_single_key() {
            self.stage = RangeStage::Counting(Counting::begin(view, &self.query.range, &self.instant));
        }
        Ok(())
    }

    /// Returns false if the walk must stop before this version.
    fn take(
        &mut self,
        view: View<'_>,
        version: Version<'_>,
        maker: &mut RecordMaker,
        visits: &mut usize,
    ) -> Result<bool, RevisionError> {
        self.has_ended_early = self.query.limits_keys && self.admitted > self.query.limit;
        if self.has_ended_early || self.pairs.encoded_bytes() >= self.query.chunk_bytes {
            return Ok(false);
        }
        self.count += 1;
        let parts = version.record.without_value();
        if self.query.content.is_none() || !self.query.admits(parts) {
            return Ok(true);
        }
        self.admitted += 1;
        let may_be_wanted = match &self.ranking {
            Some(ranking) => self.query.target == SortTarget::Value || ranking.admits(parts),
            None => self.admitted <= self.query.limit,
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

    /// Only a ranking needs the plain value now. Otherwise the value stays compressed until the client can take it.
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
        if self.pairs.content == PairContent::WithoutValue && self.query.target != SortTarget::Value {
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

    fn walk(
        &mut self,
        view: View<'_>,
        rest: Option<KeyRange>,
        visits: &mut usize,
    ) -> Result<RangeStage, RevisionError> {
        let maker = &mut RecordMaker::default();
        if let Some(key) = self.query.range.only_key() {
            *visits += 1;
            if let Some(version) = view.version_at(key, self.instant.of_key(key), visits) {
                self.take(view, version, maker, visits)?;
            }
            return Ok(RangeStage::Ordering);
        }
        let (range, order) = (rest.unwrap_or_else(|| self.query.range.clone()), self.query.walking_order());
        let instant = self.instant.clone();
        let walk = RangeWalk { range: &range, order, earliest: instant.earliest() };
        let take = |version, visits: &mut usize| self.take(view, version, maker, visits);
        Ok(match view.walk(walk, |key| instant.of_key(key), visits, take)? {
            Some(next) if !self.has_ended_early => RangeStage::Walking(Some(range.clone().starting_at(next, order))),
            _ => RangeStage::Ordering,
        })
    }

    fn order(&mut self, view: View<'_>) -> RangeStage {
        if self.ranking.as_mut().is_some_and(|ranking| !ranking.move_some(SCAN_VISITS_MAX, &mut self.pairs)) {
            RangeStage::Ordering
        } else if self.has_ended_early {
            RangeStage::Counting(Counting::begin(view, &self.query.range, &self.instant))
        } else {
            RangeStage::Complete
        }
    }
}

impl SlicedRead for RangeRead {
    fn needs(&self) -> ReadNeeds {
        ReadNeeds::Range(self.query.range.clone())
    }

    fn read_some(&mut self, view: View<'_>, visits: &mut usize) -> Result<bool, CallError> {
        if self.store_revision.is_none() {
            self.begin(view)?;
        }
        view.check_revision(self.instant.earliest())?;
        if let RangeStage::Walking(rest) = &mut self.stage {
            let rest = rest.take();
            self.stage = self.walk(view, rest, visits)?;
        }
        if let RangeStage::Ordering = self.stage {
            let ordered = self.pairs.len();
            self.stage = self.order(view);
            *visits += self.pairs.len() - ordered;
        }
        if let RangeStage::Counting(counting) = &mut self.stage
            && let Some(count) = counting.count_some(view, &self.query.range, &self.instant, visits)
        {
            self.count = count;
            self.stage = RangeStage::Complete;
        }
        let has_chunk =
            matches!(self.stage, RangeStage::Walking(_)) && self.pairs.encoded_bytes() >= self.query.chunk_bytes;
        Ok(self.is_complete() || has_chunk)
    }

    fn gathered_bytes(&self) -> usize {
        let ranked_bytes = self.ranking.as_ref().map_or(0, Ranking::held_bytes);
        self.pairs.len() * size_of::<LeasedRecord>() + ranked_bytes + self.copied_bytes.min(self.copied_bytes_max())
    }
}

impl RangeRead {
    /// A ranking with a limit drops most copies again.
    fn copied_bytes_max(&self) -> usize {
        self.query.limit.saturating_mul(self.largest_copy_bytes)
    }
}
