//! The method Snapshot. It sends the file that `raftkv backup` writes, and then its SHA-256, which etcd's client expects.

use bytes::Bytes;
use orion::hazardous::hash::sha2::sha256::Sha256;
use raftkv_api::{ImageChunk, Outcome, Request};
use raftkv_disk::ImageHead;

use crate::maintenance::ETCD_VERSION;
use crate::messages::etcdserverpb::SnapshotResponse;
use crate::status::CallError;
use crate::step::{Answer, Context, HandlerStep, StepResult, WakeOn, ask, wait};

/// In place of the number of a chunk: the node may forget the image.
const RELEASE: u32 = u32::MAX;

struct Download {
    hasher: Sha256,
    sent_bytes: u64,
    /// The head of the file, until the node has begun the image.
    head: Option<Bytes>,
}

pub(crate) fn snapshot(_: &mut Context<'_>) -> StepResult {
    ask(Request::Status, |answer, cx| {
        let Outcome::Status(status) = answer? else { return Err(CallError::unexpected()) };
        let head = ImageHead { taken_ms: cx.node.unix_ms(), cluster_name: status.cluster_name_and_id().0.to_string() };
        let download = Download { hasher: Sha256::new(), sent_bytes: 0, head: Some(head.encode().into()) };
        ask(Request::Image { prefix: Bytes::new() }, |answer, cx| download.on_chunk(answer, cx))
    })
}

impl Download {
    fn on_chunk(mut self, answer: Answer, cx: &mut Context<'_>) -> StepResult {
        let Outcome::ImageChunk(chunk) = answer? else { return Err(CallError::unexpected()) };
        let image = chunk.image;
        cx.call.if_canceled = Some(Box::new(Request::ImageChunk { image, chunk: RELEASE }));
        for blob in self.head.take().into_iter().chain([chunk.data.clone()]) {
            self.hasher.update(&blob).expect("the hash is not finished");
            self.send(blob, &chunk, cx);
        }
        // The number after the last chunk notes the time of this backup, and releases the image.
        let next = Request::ImageChunk { image, chunk: chunk.chunk + 1 };
        if !chunk.is_last {
            return wait(WakeOn::Turn, |_| ask(next, |answer, cx| self.on_chunk(answer, cx)));
        }
        let hash = Bytes::copy_from_slice(self.hasher.finalize().expect("the hash is not finished").as_ref());
        cx.send(&SnapshotResponse { blob: hash, version: ETCD_VERSION.to_string(), ..SnapshotResponse::default() });
        wait(WakeOn::Turn, |_| ask(next, |_, _| Ok(HandlerStep::Done)))
    }

    fn send(&mut self, blob: Bytes, chunk: &ImageChunk, cx: &mut Context<'_>) {
        self.sent_bytes += blob.len() as u64;
        let remaining_bytes = chunk.bytes.saturating_sub(self.sent_bytes).max(1);
        let (header, version) = (cx.header(chunk.revision), ETCD_VERSION.to_string());
        cx.send(&SnapshotResponse { header, remaining_bytes, blob, version });
    }
}
