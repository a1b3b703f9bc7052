//! Implements etcd's method Snapshot, which `etcdctl snapshot save` calls. The background thread encodes an *image* (a
//! copy of the state) as a database file of etcd, chunk by chunk. This handler passes the chunks on. Runs on an event
//! loop of the HTTP port.
//!
//! The call first asks for a *confirmation*, which is a linearizable read without a key. The image then has all
//! acknowledged writes. If the cluster has no leader, the call sends a *stale* image of the node's applied state
//! instead. etcd always sends its applied state, and operators rely on this after the loss of the quorum.
//!
//! | step | waits for | next step |
//! |---|---|---|
//! | `snapshot` | a confirmation | `save_confirmed`; without a quorum, `save` with a stale image |
//! | `save_confirmed` | the call's user and the store's revision | `save` |
//! | `save` | the node's status, which has the cluster's name | `request_image` |
//! | `request_image` | the first chunk | `on_first_chunk` |
//! | `on_first_chunk` | | `send_chunk`; `save` with a stale image if the leader is gone |
//! | `send_chunk` | the client to read the chunk | `request_chunk`; `finish_image` after the last chunk |
//! | `request_chunk` | the next chunk | `send_chunk` |

use raftkv_api::{Error, ErrorCode, ImageChunk, Outcome, Request};

use crate::access::{TokenUse, identify};
use crate::maintenance::ETCD_VERSION;
use crate::messages::etcdserverpb::SnapshotResponse;
use crate::methods::{Precondition, prepare_store};
use crate::state::request_confirmation;
use crate::status::{CallError, Code};
use crate::step::{Context, HandlerStep, ReplyResult, StepResult, WakeOn, ask, wait};

/// The file ends with a SHA-256 hash. As in etcd, `remaining_bytes` does not include it.
const HASH_BYTES: u64 = 32;

#[derive(Clone, Copy, PartialEq, Eq)]
enum ImageFreshness {
    /// The image has all writes that were acknowledged before the call.
    Confirmed,
    /// The image has the writes that this node has applied.
    Stale,
}

/// Starts the call. The call looks for its user only after the confirmation, because a node that has just started may
/// not know that user yet.
pub(crate) fn snapshot(cx: &mut Context<'_>) -> StepResult {
    if cx.call.options.requires_leader {
        return save_confirmed(cx);
    }
    request_confirmation(|answer, cx| match answer {
        Err(error) if lacks_quorum(&error) => identify(TokenUse::Call, cx, |(), _| save(ImageFreshness::Stale)),
        _ => save_confirmed(cx),
    })
}

/// Whether a confirmation has failed because no majority of the members works. The error `no_space` counts too, because
/// full disks can keep a new leader from committing its first entry.
fn lacks_quorum(error: &Error) -> bool {
    matches!(error.code, ErrorCode::NoLeader | ErrorCode::NotLeader | ErrorCode::Timeout | ErrorCode::NoSpace)
}

/// The error for a node that can't save a snapshot. The error avoids the code UNAVAILABLE. After that code, etcd's
/// client would repeat the call for ever without showing the cause.
pub(crate) fn refusal(why: &str) -> CallError {
    let message = format!(
        "this node saves no snapshot: {why}. If the quorum is lost for good, stop the node, and run raftkv recover on the \
         data directory of a survivor; see raftkv manual on-call#disaster-recovery"
    );
    CallError::new(Code::FailedPrecondition, message)
}

fn save_confirmed(cx: &mut Context<'_>) -> StepResult {
    identify(TokenUse::Call, cx, |(), cx| prepare_store(Precondition::Store, |_| save(ImageFreshness::Confirmed), cx))
}

fn save(freshness: ImageFreshness) -> StepResult {
    ask(Request::Status, move |answer, cx| request_image(freshness, answer, cx))
}

fn request_image(freshness: ImageFreshness, answer: ReplyResult, cx: &mut Context<'_>) -> StepResult {
    let Outcome::Status(status) = answer? else { return Err(CallError::unexpected()) };
    let image = Request::EtcdImage {
        taken_ms: cx.node.unix_ms(),
        cluster_name: status.cluster_name_and_id().0.to_string(),
        may_be_stale: freshness == ImageFreshness::Stale,
    };
    ask(image, move |answer, cx| on_first_chunk(freshness, answer, cx))
}

fn on_first_chunk(freshness: ImageFreshness, answer: ReplyResult, cx: &mut Context<'_>) -> StepResult {
    let may_fall_back = freshness == ImageFreshness::Confirmed && !cx.call.options.requires_leader;
    match answer {
        Err(error) if error.code == ErrorCode::NoSnapshot => Err(refusal(&error.message)),
        // Don't fall back after a timeout, which may only mean a busy disk. The client then repeats the call.
        Err(error) if error.code == ErrorCode::NoLeader && may_fall_back => save(ImageFreshness::Stale),
        answer => send_chunk(freshness, 0, answer, cx),
    }
}

/// `earlier_bytes` is the size of the chunks that the call has already sent.
fn send_chunk(freshness: ImageFreshness, earlier_bytes: u64, answer: ReplyResult, cx: &mut Context<'_>) -> StepResult {
    let Outcome::ImageChunk(chunk) = answer? else { return Err(CallError::unexpected()) };
    let image = chunk.image;
    let release = Request::ImageChunk { image, chunk: ImageChunk::RELEASE };
    cx.call.clean_up = Some(Box::new(release.clone()));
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
        // The request `next` asks for a chunk beyond the end. The node then releases the image, and records the time of
        // a successful backup. A stale image must not silence the alert about an old backup. So for a stale image, the
        // call sends only `release`.
        let last = if freshness == ImageFreshness::Confirmed { next } else { release };
        return wait(WakeOn::NextTurn, |_| finish_image(last));
    }
    wait(WakeOn::NextTurn, move |_| request_chunk(freshness, sent_bytes, next))
}

fn request_chunk(freshness: ImageFreshness, earlier_bytes: u64, request: Request) -> StepResult {
    ask(request, move |answer, cx| send_chunk(freshness, earlier_bytes, answer, cx))
}

/// The client has the whole file, so the call succeeds even if this last request fails.
fn finish_image(request: Request) -> StepResult {
    ask(request, |_, _| Ok(HandlerStep::Done))
}
