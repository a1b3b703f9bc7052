//! Decides when a client may send a large request. Runs on an event loop of the HTTP port.
//!
//! A large request stalls at its stream's initial flow-control window. Once it is admitted here, the stream reserves
//! memory for the whole request, and opens the window. Until then, the rest of the request stays with the client and
//! costs the node nothing.

use std::sync::atomic::Ordering::Relaxed;

use raftkv_http2::StreamId;

use crate::etcd_node::EtcdNode;
use crate::limits::GRPC_CONNECTION_BYTES_MAX;
use crate::port::{SPARE_MEMORY_END_BYTES, has_memory};

/// The facts for that decision, during one run of one stream.
pub struct UploadAdmission {
    /// The memory that the streams of this connection have already reserved.
    reserved_bytes: usize,
    /// An older stream of this connection that waits for admission too, and goes first.
    older_waiter: Option<StreamId>,
    was_denied: bool,
}

impl UploadAdmission {
    pub fn new(reserved_bytes: usize, older_waiter: Option<StreamId>) -> UploadAdmission {
        UploadAdmission { reserved_bytes, older_waiter, was_denied: false }
    }

    /// Whether the stream has asked for admission in this run, and must wait.
    pub fn was_denied(&self) -> bool {
        self.was_denied
    }

    /// Returns whether the stream may reserve the memory for its request. The request is also denied if it would only
    /// wait for the scheduler after its arrival.
    #[cold]
    pub fn try_admit(&mut self, node: &EtcdNode<'_, '_>) -> bool {
        let is_granted = self.older_waiter.is_none()
            && self.reserved_bytes < GRPC_CONNECTION_BYTES_MAX
            && node.context.may_receive_large()
            && (has_memory(&node.context.port) || self.may_use_spare_memory(node));
        self.was_denied = !is_granted;
        is_granted
    }

    /// The waiting streams hold memory too, because each has received its initial window. They could fill the port, and
    /// then wait for each other for ever. So one request at a time may use the spare memory, if nothing else will free
    /// any.
    fn may_use_spare_memory(&self, node: &EtcdNode<'_, '_>) -> bool {
        self.reserved_bytes == 0
            && node.site.uploading_connections.load(Relaxed) == 0
            && !node.context.has_backlog()
            && node.context.port.buffered_bytes < SPARE_MEMORY_END_BYTES
    }
}
