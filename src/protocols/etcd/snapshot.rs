//! The method Snapshot. It passes on a file in etcd's format, which the background thread makes chunk by chunk.
//!
//! The call first waits for a leader, as a read does. If no leader comes, it sends the node's applied state, as etcd always does.

use raftkv_api::{Error, ErrorCode, ImageChunk, Outcome, Request};

use crate::access::identify;
use crate::maintenance::ETCD_VERSION;
use crate::messages::etcdserverpb::SnapshotResponse;
use crate::methods::{Precondition, prepare_store};
use crate::state::confirmation;
use crate::status::{CallError, Code};
use crate::step::{Answer, Context, HandlerStep, StepResult, WakeOn, ask, wait};

/// The SHA-256 at the end of the file. As in etcd, it does not count as remaining bytes.
const HASH_BYTES: u64 = 32;

#[derive(Clone, Copy, PartialEq, Eq)]
enum ImageFreshness {
    /// The image has all writes that were acknowledged before the call.
    Confirmed,
    Stale,
}

/// The user is looked up after the wait, because a node that has just started may not know it yet.
pub(crate) fn snapshot(cx: &mut Context<'_>) -> StepResult {
    if cx.call.options.requires_leader {
        return save_confirmed(cx);
    }
    confirmation(|answer, cx| match answer {
        Err(error) if lacks_quorum(&error) => identify(cx, |(), _| save(ImageFreshness::Stale)),
        _ => save_confirmed(cx),
    })
}

/// Whether a read has failed because no majority works. Full disks can keep a new leader from committing its first entry.
fn lacks_quorum(error: &Error) -> bool {
    matches!(error.code, ErrorCode::NoLeader | ErrorCode::NotLeader | ErrorCode::Timeout | ErrorCode::NoSpace)
}

/// etcd's client repeats this call for ever after UNAVAILABLE, and shows no cause. So a refusal has another code.
pub(crate) fn refusal(why: &str) -> CallError {
    let message = format!(
        "this node saves no snapshot: {why}. If the quorum is lost for good, stop the node, and run raftkv recover on the \
         data directory of a survivor; see raftkv manual recovery"
    );
    CallError::new(Code::FailedPrecondition, message)
}

fn save_confirmed(cx: &mut Context<'_>) -> StepResult {
    identify(cx, |(), cx| prepare_store(Precondition::Store, |_| save(ImageFreshness::Confirmed), cx))
}

fn save(freshness: ImageFreshness) -> StepResult {
    ask(Request::Status, move |answer, cx| {
        let Outcome::Status(status) = answer? else { return Err(CallError::unexpected()) };
        let image = Request::EtcdImage {
            taken_ms: cx.node.unix_ms(),
            cluster_name: status.cluster_name_and_id().0.to_string(),
            may_be_stale: freshness == ImageFreshness::Stale,
        };
        ask(image, move |answer, cx| on_first_chunk(freshness, answer, cx))
    })
}

fn on_first_chunk(freshness: ImageFreshness, answer: Answer, cx: &mut Context<'_>) -> StepResult {
    let may_fall_back = freshness == ImageFreshness::Confirmed && !cx.call.options.requires_leader;
    match answer {
        Err(error) if error.code == ErrorCode::NoSnapshot => Err(refusal(&error.message)),
        // A timeout may also come from a busy disk. The client repeats the call then.
        Err(error) if error.code == ErrorCode::NoLeader && may_fall_back => save(ImageFreshness::Stale),
        answer => on_chunk(freshness, 0, answer, cx),
    }
}

fn on_chunk(freshness: ImageFreshness, earlier_bytes: u64, answer: Answer, cx: &mut Context<'_>) -> StepResult {
    let Outcome::ImageChunk(chunk) = answer? else { return Err(CallError::unexpected()) };
    let image = chunk.image;
    let release = Request::ImageChunk { image, chunk: ImageChunk::RELEASE };
    cx.call.if_canceled = Some(Box::new(release.clone()));
    let sent_bytes = earlier_bytes + chunk.data.len() as u64;
    if !chunk.data.is_empty() {
        cx.send(&SnapshotResponse {
            header: cx.header(chunk.revision),
            remaining_bytes: chunk.bytes.saturating_sub(sent_bytes + HASH_BYTES),
            blob: chunk.data.clone(),
            version: ETCD_VERSION.to_string(),
        });
    }
    let next = Request::ImageChunk { image, chunk: chunk.chunk + 1 };
    if chunk.is_last {
        // The number after the last chunk notes the time of this backup, and releases the image. A stale image must not silence the
        // alert for an old backup.
        let last = if freshness == ImageFreshness::Confirmed { next } else { release };
        return wait(WakeOn::Turn, |_| ask(last, |_, _| Ok(HandlerStep::Done)));
    }
    wait(WakeOn::Turn, move |_| ask(next, move |answer, cx| on_chunk(freshness, sent_bytes, answer, cx)))
}
