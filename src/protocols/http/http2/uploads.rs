//! Decides when a client may send a large request. Runs on an event loop of the HTTP port.
//!
//! A large request stalls at its stream's initial flow-control window. Once it is admitted here, the stream reserves
//! memory for the whole request, and opens the window. Until then, the rest of the request stays with the client and
//! costs the node nothing.
//!
//! Each waiting stream still holds its initial window. The connection must go on reading for its other calls, so it can't leave
//! these bytes in the socket. If they fill the port's budget, only the oldest waiting stream of each connection stays.

use std::sync::atomic::Ordering::Relaxed;

use raftkv_api::{CapacityLimit, Error, ErrorCode};
use raftkv_base::lowered;
use raftkv_http2::StreamId;

use crate::etcd_node::EtcdNode;
use crate::limits::{GRPC_CONNECTION_BYTES_MAX, GRPC_STREAM_WINDOW_BYTES};

/// A request up to this size does not wait behind larger ones. With the full initial window, it would need no admission.
const MODERATE_BYTES_MAX: usize = GRPC_STREAM_WINDOW_BYTES / 2;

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
    /// wait for the scheduler after its arrival. After an error, the stream must refuse its request.
    #[cold]
    pub fn try_admit(&mut self, bytes: usize, node: &EtcdNode<'_, '_>) -> Result<bool, Error> {
        let memory = &node.context.port.memory;
        let may_overtake =
            bytes <= lowered!("stream_window_bytes", MODERATE_BYTES_MAX) && memory.admits_moderate_uploads();
        let has_turn = self.older_waiter.is_none()
            && self.reserved_bytes < lowered!("stream_window_bytes", GRPC_CONNECTION_BYTES_MAX)
            && node.context.may_receive_large()
            && (memory.free_request_bytes() > 0 || (self.is_only_upload(node) && memory.admits_only_upload()));
        let is_admitted = may_overtake || has_turn;
        if !is_admitted && self.older_waiter.is_some() && memory.are_requests_full() {
            node.site.shared.refusals.count(CapacityLimit::Buffers);
            let why =
                "waiting large requests take the memory of the HTTP port; nothing was done; send fewer of them at once";
            return Err(Error::new(ErrorCode::Busy, why));
        }
        self.was_denied = !is_admitted;
        Ok(is_admitted)
    }

    fn is_only_upload(&self, node: &EtcdNode<'_, '_>) -> bool {
        self.reserved_bytes == 0 && node.site.uploading_connections.load(Relaxed) == 0
    }
}
