//! The methods Range and RangeStream. `read` has the work, which transactions and locks share. `get` reads one key
//! without options. `written` tells the reads of a transaction about its earlier writes.

mod count;
mod get;
mod ranking;
pub(crate) mod read;
pub(crate) mod written;

use raftkv_api::access::Home;
use raftkv_api::{KeyRange, ListingRestarts};
use raftkv_base::Revision;

use self::get::KeyRead;
use self::read::{RangeRead, ReadAt};
use crate::access::{ask_verdict, needs_verdict};
use crate::answer::ChunkedMessage;
use crate::messages::etcdserverpb::RangeRequest;
use crate::methods::request;
use crate::state::{SlicedRead, confirm};
use crate::status::{CallError, Code};
use crate::step::{Context, StepResult, WakeOn, wait};

/// A message of RangeStream ends after this many bytes.
const CHUNK_BYTES: usize = 512 * 1024;

/// The keys that a `key` and a `range_end` select.
pub(crate) fn selected(key: &bytes::Bytes, range_end: &bytes::Bytes) -> KeyRange {
    match &range_end[..] {
        [] => KeyRange::key(key),
        [0] => KeyRange { start: key.clone(), end: None },
        _ => KeyRange { start: key.clone(), end: Some(range_end.clone()) },
    }
}

/// Like [`selected`], below the caller's home.
pub(crate) fn selected_in(home: &Home, key: &bytes::Bytes, range_end: &bytes::Bytes) -> KeyRange {
    let mut range = selected(key, range_end);
    if !home.is_none() {
        home.enter_range(&mut range);
    }
    range
}

pub(crate) fn require_key(key: &[u8]) -> Result<(), CallError> {
    if key.is_empty() { Err(CallError::of_etcd(Code::InvalidArgument, "key is not provided")) } else { Ok(()) }
}

/// The gateway's reads have always been linearizable.
pub(crate) fn is_serializable(asked: &RangeRequest, cx: &Context<'_>) -> bool {
    asked.serializable && !cx.is_gateway()
}

/// The read of a `RangeRequest`.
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

/// Goes on with the revision that the state must have.
fn when_current<R: RequestedRead>(
    asked: &RangeRequest,
    read: R,
    cx: &mut Context<'_>,
    then: impl FnOnce(R, Revision, &mut Context<'_>) -> StepResult + Send + 'static,
) -> StepResult {
    cx.node.note_read(read.first_key());
    if needs_verdict(|| read.needs(), cx) {
        return ask_verdict(read.to_range(), |needed, cx| then(read, needed, cx));
    }
    let needed = if is_serializable(asked, cx) {
        Some(cx.node.known_revision().max(Revision(1)))
    } else {
        cx.node.confirm_by_lease()
    };
    match needed {
        Some(needed) => then(read, needed, cx),
        None => confirm(|needed, cx| then(read, needed, cx)),
    }
}

pub(crate) fn range(cx: &mut Context<'_>) -> StepResult {
    let mut asked: RangeRequest = request(cx)?;
    if let Some(read) = KeyRead::take_from(&mut asked, cx) {
        return when_current(&asked, read, cx, KeyRead::respond);
    }
    let read = RangeRead::new(&asked, cx.call.options.dialect, cx.home())?;
    when_current(&asked, read, cx, |read, needed, cx| read_whole(read, needed, ListingRestarts::default(), cx))
}

fn read_whole(read: RangeRead, needed: Revision, mut restarts: ListingRestarts, cx: &mut Context<'_>) -> StepResult {
    let fresh = read.restarted_if_current();
    read.run(needed, cx, move |read, cx| match (read, fresh) {
        (Ok(read), _) => {
            let header = cx.header_at(read.store_revision());
            read.into_answer(header).finish(cx)
        }
        // The history has dropped the revision of the first slice.
        (Err(status), Some(fresh)) if status.is_compacted() => {
            restarts.try_another()?;
            read_whole(fresh, needed, restarts, cx)
        }
        (Err(status), _) => Err(status),
    })
}

pub(crate) fn range_stream(cx: &mut Context<'_>) -> StepResult {
    let asked: RangeRequest = request(cx)?;
    let read = RangeRead::new(&asked, cx.call.options.dialect, cx.home())?.in_chunks_of(CHUNK_BYTES)?;
    when_current(&asked, read, cx, read_chunk)
}

fn read_chunk(read: RangeRead, needed: Revision, cx: &mut Context<'_>) -> StepResult {
    read.run(needed, cx, move |read, cx| {
        let mut read = read?;
        if read.is_complete() {
            let header = cx.header_at(read.store_revision());
            return ChunkedMessage::default().with_nested(1, read.into_answer(header)).finish(cx);
        }
        let chunk = ChunkedMessage::default().with_pairs(2, read.take_pairs());
        ChunkedMessage::default()
            .with_nested(1, chunk)
            .send(cx, move |_| wait(WakeOn::Turn, move |cx| read_chunk(read, needed, cx)))
    })
}

impl RangeRead {
    /// The same read before its first slice, if it reads a range at the current revision.
    fn restarted_if_current(&self) -> Option<RangeRead> {
        (self.instant() == &ReadAt::Current && !self.is_single_key()).then(|| self.restarted())
    }
}
