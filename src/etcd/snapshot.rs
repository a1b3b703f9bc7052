//! The method Snapshot. It passes on a file in etcd's format, which the background thread makes chunk by chunk.

use raftkv_api::{ImageChunk, Outcome, Request};

use crate::maintenance::ETCD_VERSION;
use crate::messages::etcdserverpb::SnapshotResponse;
use crate::status::CallError;
use crate::step::{Answer, Context, HandlerStep, StepResult, WakeOn, ask, wait};

/// The SHA-256 at the end of the file. As in etcd, it does not count as remaining bytes.
const HASH_BYTES: u64 = 32;

pub(crate) fn snapshot(_: &mut Context<'_>) -> StepResult {
    ask(Request::Status, |answer, cx| {
        let Outcome::Status(status) = answer? else { return Err(CallError::unexpected()) };
        let cluster_name = status.cluster_name_and_id().0.to_string();
        ask(Request::EtcdImage { taken_ms: cx.node.unix_ms(), cluster_name }, |answer, cx| on_chunk(0, answer, cx))
    })
}

fn on_chunk(earlier_bytes: u64, answer: Answer, cx: &mut Context<'_>) -> StepResult {
    let Outcome::ImageChunk(chunk) = answer? else { return Err(CallError::unexpected()) };
    let image = chunk.image;
    cx.call.if_canceled = Some(Box::new(Request::ImageChunk { image, chunk: ImageChunk::RELEASE }));
    let sent_bytes = earlier_bytes + chunk.data.len() as u64;
    if !chunk.data.is_empty() {
        cx.send(&SnapshotResponse {
            header: cx.header(chunk.revision),
            remaining_bytes: chunk.bytes.saturating_sub(sent_bytes + HASH_BYTES),
            blob: chunk.data.clone(),
            version: ETCD_VERSION.to_string(),
        });
    }
    // The number after the last chunk notes the time of this backup, and releases the image.
    let next = Request::ImageChunk { image, chunk: chunk.chunk + 1 };
    if chunk.is_last {
        return wait(WakeOn::Turn, |_| ask(next, |_, _| Ok(HandlerStep::Done)));
    }
    wait(WakeOn::Turn, move |_| ask(next, move |answer, cx| on_chunk(sent_bytes, answer, cx)))
}
