//! Decides when a client may send a large request. Runs on an event loop of the HTTP port.
//!
//! A large request stalls at its stream's initial flow-control window. Once it is admitted here, the stream reserves
//! memory for the whole request, and opens the window. Until then, the rest of the request stays with the client and
//! costs the node nothing.

use std::sync::atomic::Ordering::Relaxed;

use raftkv_http2::StreamId;

use crate::etcd_node::EtcdNode;
use crate::limits::{GRPC_CONNECTION_BYTES_MAX, GRPC_STREAM_WINDOW_BYTES};

/// The initial windows of this many waiting streams fit into the port's budget.
const WAITING_STREAMS: usize = 1024;
/// The smallest initial window holds one frame.
const WINDOW_BYTES_MIN: usize = 16 * 1024;
/// A request up to this size does not wait behind larger ones. With the full initial window, it would need no admission.
const MODERATE_BYTES_MAX: usize = GRPC_STREAM_WINDOW_BYTES / 2;

/// The initial flow-control window of each stream, at a port with this budget. A longer request costs one more round trip.
pub fn stream_window_bytes(budget_bytes: usize) -> usize {
    1 << (budget_bytes / WAITING_STREAMS).clamp(WINDOW_BYTES_MIN, GRPC_STREAM_WINDOW_BYTES).ilog2()
}

/// The facts for that decision, during one run of one stream.
pub struct UploadAdmission {
    /// A longer request needs admission. It is half of the initial window, because HTTP/2 renews a window only after half of
    /// it is used.
    pub small_bytes_max: usize,
    /// The memory that the streams of this connection have already reserved.
    reserved_bytes: usize,
    /// An older stream of this connection that waits for admission too, and goes first.
    older_waiter: Option<StreamId>,
    was_denied: bool,
}

impl UploadAdmission {
    pub fn new(window_bytes: usize, reserved_bytes: usize, older_waiter: Option<StreamId>) -> UploadAdmission {
        UploadAdmission { small_bytes_max: window_bytes / 2, reserved_bytes, older_waiter, was_denied: false }
    }

    /// Whether the stream has asked for admission in this run, and must wait.
    pub fn was_denied(&self) -> bool {
        self.was_denied
    }

    /// Returns whether the stream may reserve `bytes` for its request. A large request is also denied if it would only
    /// wait for the scheduler after its arrival.
    #[cold]
    pub fn try_admit(&mut self, bytes: usize, node: &EtcdNode<'_, '_>) -> bool {
        let memory = &node.context.port.memory;
        let may_overtake = bytes <= MODERATE_BYTES_MAX && memory.admits_moderate_uploads();
        let has_turn = self.older_waiter.is_none()
            && self.reserved_bytes < GRPC_CONNECTION_BYTES_MAX
            && node.context.may_receive_large()
            && (memory.free_request_bytes() > 0 || (self.is_only_upload(node) && memory.admits_first_upload(0)));
        self.was_denied = !(may_overtake || has_turn);
        !self.was_denied
    }

    fn is_only_upload(&self, node: &EtcdNode<'_, '_>) -> bool {
        self.reserved_bytes == 0 && node.site.uploading_connections.load(Relaxed) == 0
    }
}
