//! Decides when a large request gets its memory, and with it the window of its stream.

use std::sync::atomic::Ordering::Relaxed;

use raftkv_http2::StreamId;

use crate::etcd_node::EtcdNode;
use crate::limits::GRPC_CONNECTION_BYTES_MAX;
use crate::port::{SPARE_MEMORY_END_BYTES, has_memory};

/// The large requests of a connection, during one run of a stream.
pub struct UploadRoom {
    reserved_bytes: usize,
    older_waiter: Option<StreamId>,
    is_awaited: bool,
}

impl UploadRoom {
    pub fn new(reserved_bytes: usize, older_waiter: Option<StreamId>) -> UploadRoom {
        UploadRoom { reserved_bytes, older_waiter, is_awaited: false }
    }

    /// Whether the stream has asked in vain.
    pub fn is_awaited(&self) -> bool {
        self.is_awaited
    }

    /// Returns whether the stream may reserve the memory for its request.
    #[cold]
    pub fn try_take(&mut self, node: &EtcdNode<'_, '_>) -> bool {
        let is_granted = self.older_waiter.is_none()
            && self.reserved_bytes < GRPC_CONNECTION_BYTES_MAX
            && node.context.may_receive_large()
            && (has_memory(&node.context.port) || self.may_use_spare_memory(node));
        self.is_awaited = !is_granted;
        is_granted
    }

    /// The first windows of the waiting streams take memory too. So one request goes on, or they would all wait for each other.
    fn may_use_spare_memory(&self, node: &EtcdNode<'_, '_>) -> bool {
        self.reserved_bytes == 0
            && node.site.uploading_connections.load(Relaxed) == 0
            && !node.context.has_backlog()
            && node.context.port.buffered_bytes < SPARE_MEMORY_END_BYTES
    }
}
