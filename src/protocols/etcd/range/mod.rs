//! Implements etcd's methods Range and RangeStream. All of Kubernetes' gets and lists are calls of Range. Runs on an
//! event loop of the HTTP port.
//!
//! A call takes three steps, and each may wait:
//!
//! 1. [`find_needed_revision`] learns which revision this node must have applied, so that the read is not stale.
//! 2. [`SlicedRead::run`] waits for that revision, and reads the node's own state. The read runs in short *slices*, and
//!    releases the state's lock between them.
//! 3. [`ChunkedMessage::send`] writes the response as fast as the client reads it.
//!
//! Range does not use the scans of raftkv's other protocols. These scans return one page of bounded size, and the
//! client must ask for the next page. etcd's clients expect the whole range in one response, with its count, its
//! filters and its sort order.
//!
//! | file | content |
//! |---|---|
//! | `get` | the fast path for one key without options |
//! | `health` | the read of `etcdctl endpoint health`, at a member that is stalled or lacks its vote |
//! | `query`, `revision` | the options of a request; the state that a read shows |
//! | `read` | reads a range in slices; transactions and locks use it too |
//! | `ranking`, `count` | sorts by anything but the key; counts the keys of a range |
//! | `written` | lets the reads of a transaction see its earlier writes |

mod count;
mod get;
mod health;
mod query;
mod ranking;
pub(crate) mod read;
pub(crate) mod revision;
pub(crate) mod written;

use raftkv_api::access::Home;
use raftkv_api::{KeyRange, ListingRestarts};
use raftkv_base::{Revision, lowered};

use self::get::KeyRead;
use self::read::{KVS_FIELD, RangeRead};
use self::revision::ReadTarget;
use crate::access::{authorize_by_consensus, needs_consensus_check};
use crate::answer::{ChunkedMessage, ResponseKind};
use crate::list_memory::park;
use crate::messages::etcdserverpb::RangeRequest;
use crate::messages::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::methods::take_request;
use crate::state::{SlicedRead, confirm_revision};
use crate::status::{CallError, Code};
use crate::step::{Context, StepResult, WakeOn, wait};

/// The field of a `RangeStreamResponse` that holds its `RangeResponse`.
const RANGE_RESPONSE_FIELD: u32 = 1;
/// RangeStream sends a message whenever its pairs have reached this size.
const CHUNK_BYTES: usize = 512 * 1024;

/// Converts etcd's form of a range. An empty `range_end` selects only `key`. A single zero byte selects all keys from
/// `key` on.
pub(crate) fn key_range(key: &bytes::Bytes, range_end: &bytes::Bytes) -> KeyRange {
    match &range_end[..] {
        [] => KeyRange::key(key),
        [0] => KeyRange { start: key.clone(), end: None },
        _ => KeyRange { start: key.clone(), end: Some(range_end.clone()) },
    }
}

/// Like [`key_range`], but puts the user's key prefix (the *home*) before each key.
pub(crate) fn key_range_in(home: &Home, key: &bytes::Bytes, range_end: &bytes::Bytes) -> KeyRange {
    let mut range = key_range(key, range_end);
    if !home.is_none() {
        home.enter_range(&mut range);
    }
    range
}

pub(crate) fn require_key(key: &[u8]) -> Result<(), CallError> {
    if key.is_empty() {
        Err(CallError::with_etcd_sentence(Code::InvalidArgument, "key is not provided"))
    } else {
        Ok(())
    }
}

/// Whether the read may show a stale state. The JSON gateway ignores the option `serializable`, as in raftkv's released
/// versions.
pub(crate) fn is_serializable(request: &RangeRequest, cx: &Context<'_>) -> bool {
    request.serializable && !cx.is_gateway()
}

/// A read for a `RangeRequest`: either a [`KeyRead`] or a [`RangeRead`].
trait RequestedRead: SlicedRead {
    fn first_key(&self) -> &[u8];
    fn to_range(&self) -> KeyRange;
}

impl RequestedRead for RangeRead {
    fn first_key(&self) -> &[u8] {
        &self.range().start
    }

    fn to_range(&self) -> KeyRange {
        self.range().clone()
    }
}

/// Calls `then` with the revision that this node must have applied before it may run `read`.
///
/// | case | the needed revision |
/// |---|---|
/// | consensus must authorize the read | comes with that authorization |
/// | the read is serializable | is the highest revision that this port has noted for its calls |
/// | this node holds a leader lease | is this node's own revision |
/// | otherwise | comes from a linearizable read without a key, through consensus |
fn find_needed_revision<R: RequestedRead>(
    request: &RangeRequest,
    read: R,
    cx: &mut Context<'_>,
    then: impl FnOnce(R, Revision, &mut Context<'_>) -> StepResult + Send + 'static,
) -> StepResult {
    cx.node.note_read(read.first_key());
    if needs_consensus_check(|| read.needs(), cx) {
        return authorize_by_consensus(read.to_range(), |needed, cx| then(read, needed, cx));
    }
    let needed = if is_serializable(request, cx) {
        Some(cx.node.known_revision().max(Revision(1)))
    } else {
        cx.node.confirm_by_lease()
    };
    match needed {
        Some(needed) => then(read, needed, cx),
        None => confirm_revision(|needed, cx| then(read, needed, cx)),
    }
}

pub(crate) fn range(cx: &mut Context<'_>) -> StepResult {
    let request: RangeRequest = take_request(cx)?;
    if health::is_failing_check(&request, cx) {
        return health::read_when_healthy(request);
    }
    read_range(request, cx)
}

#[inline(always)]
fn read_range(mut request: RangeRequest, cx: &mut Context<'_>) -> StepResult {
    if let Some(read) = KeyRead::take_from(&mut request, cx) {
        return find_needed_revision(&request, read, cx, KeyRead::read_and_respond);
    }
    let read = RangeRead::new(&request, cx.call.options.dialect, cx.home())?;
    find_needed_revision(&request, read, cx, |read, needed, cx| {
        read_whole(read, needed, ListingRestarts::default(), cx)
    })
}

/// Reads the whole range, and sends it as one response.
///
/// The node may trim its history between two slices, and so drop the revision that the read shows. A client that has
/// asked for the current revision must not get an error for this. So its read starts again, a few times at most.
fn read_whole(read: RangeRead, needed: Revision, mut restarts: ListingRestarts, cx: &mut Context<'_>) -> StepResult {
    let may_restart = *read.target() == ReadTarget::Current && !read.is_single_key();
    let next_attempt = may_restart.then(|| read.restarted());
    read.run(needed, cx, move |read, cx| match (read, next_attempt) {
        (Ok(read), _) => {
            let header = cx.header_at(read.store_revision());
            read.into_response(header).finish_as(ResponseKind::UnaryRead, cx)
        }
        (Err(status), Some(next_attempt)) if status.is_compacted() => {
            restarts.try_another()?;
            read_whole(next_attempt, needed, restarts, cx)
        }
        (Err(status), _) => Err(status),
    })
}

/// RangeStream alternates between [`read_chunk`] and [`send_chunk`] until the read is complete.
pub(crate) fn range_stream(cx: &mut Context<'_>) -> StepResult {
    let request: RangeRequest = take_request(cx)?;
    let read = RangeRead::new(&request, cx.call.options.dialect, cx.home())?;
    // As in etcd, a sort target without an order is accepted. The stream then has the pairs that Range would return.
    let is_by_key = (request.sort_target(), request.sort_order()) == (SortTarget::Key, SortOrder::Ascend);
    if !is_by_key && request.sort_order() != SortOrder::None {
        return Err(CallError::new(Code::Unimplemented, "RangeStream does not support custom sort orders"));
    }
    let read = read.in_chunks_of(lowered!("range_chunk_bytes", CHUNK_BYTES))?;
    find_needed_revision(&request, read, cx, read_chunk)
}

fn read_chunk(read: RangeRead, needed: Revision, cx: &mut Context<'_>) -> StepResult {
    read.run(needed, cx, move |read, cx| send_chunk(read?, needed, cx))
}

/// Sends the pairs that the read has collected. Only the last message has the header and the count. That message
/// must also have the last pair, because kube-apiserver stops reading as soon as its page is full.
fn send_chunk(mut read: RangeRead, needed: Revision, cx: &mut Context<'_>) -> StepResult {
    if read.is_complete() && !read.has_sorted_chunk() {
        let header = cx.header_at(read.store_revision());
        return ChunkedMessage::default().with_nested(RANGE_RESPONSE_FIELD, read.into_response(header)).finish(cx);
    }
    let chunk = ChunkedMessage::default().with_pairs(KVS_FIELD, read.take_chunk());
    let parked = park(read, cx);
    let read_next = move |cx: &mut Context<'_>| {
        let read = parked.take(cx)?;
        if read.is_complete() { send_chunk(read, needed, cx) } else { read_chunk(read, needed, cx) }
    };
    ChunkedMessage::default().with_nested(RANGE_RESPONSE_FIELD, chunk).send(cx, |_| wait(WakeOn::NextTurn, read_next))
}
