//! Checks the options of a request to etcd's method Range, and holds them in the form that the read needs. Runs on an
//! event loop of the HTTP port.

use std::ops::RangeInclusive;

use raftkv_api::access::Home;
use raftkv_api::{KeyRange, Order, RecordParts};

use super::{key_range_in, require_key};
use crate::answer::PairContent;
use crate::call::Dialect;
use crate::messages::etcdserverpb::RangeRequest;
use crate::messages::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::status::{CallError, Code};

/// A filter that every revision passes.
const ANY_REVISION: RangeInclusive<i64> = 0..=i64::MAX;

#[derive(Clone)]
pub(super) struct RangeQuery {
    /// The keys to read. They begin with the user's key prefix (the *home*).
    pub range: KeyRange,
    /// The length of the home. The response omits the home from each key.
    pub home_bytes: usize,
    /// Whether the pairs in the response have their values. It is `None` if the client wants only the count.
    pub content: Option<PairContent>,
    /// The maximum number of key-value pairs in the response.
    pub limit: usize,
    pub sort_target: SortTarget,
    pub order: Order,
    /// Whether the read may stop walking through the keys at the limit. It is false if sorting could still move a later
    /// key into the response.
    pub stops_at_limit: bool,
    /// The filter for a key's `mod_revision`.
    pub modified: RangeInclusive<i64>,
    /// The filter for a key's `create_revision`.
    pub created: RangeInclusive<i64>,
    /// RangeStream sends a message whenever its pairs have reached this size.
    pub chunk_bytes: usize,
}

impl RangeQuery {
    #[inline]
    pub fn new(request: &RangeRequest, dialect: Dialect, home: &Home) -> Result<RangeQuery, CallError> {
        require_key(&request.key)?;
        let (Ok(order), Ok(sort_target)) =
            (SortOrder::try_from(request.sort_order), SortTarget::try_from(request.sort_target))
        else {
            return Err(CallError::with_etcd_sentence(Code::InvalidArgument, "invalid sort option"));
        };
        let content = if request.keys_only { PairContent::WithoutValue } else { PairContent::Whole };
        let mut query = RangeQuery {
            range: key_range_in(home, &request.key, &request.range_end),
            home_bytes: home.0.len(),
            content: (!request.count_only).then_some(content),
            limit: usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX),
            sort_target,
            order: if order == SortOrder::Descend { Order::Descending } else { Order::Ascending },
            stops_at_limit: sort_target == SortTarget::Key,
            modified: filter_of(request.min_mod_revision, request.max_mod_revision),
            created: filter_of(request.min_create_revision, request.max_create_revision),
            chunk_bytes: usize::MAX,
        };
        // If a request has a sort target but no sort order, etcd applies the limit first, and sorts only those keys.
        // Over gRPC, raftkv behaves like etcd. The JSON gateway sorts all keys, as in raftkv's released versions.
        query.stops_at_limit |= order == SortOrder::None && !query.has_filters() && dialect == Dialect::Grpc;
        Ok(query)
    }

    /// Selects all pairs of `range`, in the order of their keys.
    pub fn all(range: KeyRange, home: &Home) -> RangeQuery {
        RangeQuery {
            range,
            home_bytes: home.0.len(),
            content: Some(PairContent::Whole),
            limit: usize::MAX,
            sort_target: SortTarget::Key,
            order: Order::Ascending,
            stops_at_limit: true,
            modified: ANY_REVISION,
            created: ANY_REVISION,
            chunk_bytes: usize::MAX,
        }
    }

    #[inline]
    pub fn has_filters(&self) -> bool {
        self.modified != ANY_REVISION || self.created != ANY_REVISION
    }

    #[inline]
    pub fn passes_filters(&self, parts: RecordParts<'_>) -> bool {
        self.modified.contains(&parts.mod_revision.0.cast_signed())
            && self.created.contains(&parts.create_revision.0.cast_signed())
    }

    /// The direction in which the read walks through the keys.
    #[inline]
    pub fn walking_order(&self) -> Order {
        if self.sort_target == SortTarget::Key { self.order } else { Order::Ascending }
    }
}

/// In a request, a maximum of 0 means no maximum.
fn filter_of(min: i64, max: i64) -> RangeInclusive<i64> {
    min..=if max == 0 { i64::MAX } else { max }
}
