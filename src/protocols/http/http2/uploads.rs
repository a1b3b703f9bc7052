//! Decides when a client may send a large request. Runs on an event loop of the HTTP port.
//!
//! A large request stalls at its stream's initial flow-control window, until it is admitted here. Each connection may have one
//! such *upload*, and further ones while their rest fits into the memory. An upload holds only the bytes that have arrived. While
//! memory is short, it waits in its socket, as in all other protocols (`net/memory/upload_queue.rs`).
//!
//! A lease could end while its keep-alive waits in the socket. So a connection that uses leases *reserves* the memory for an upload
//! before it opens the window. Decompression waits for the same condition, because its result does not pass through the socket.
//!
//! Each waiting stream holds its initial window. If such streams fill the port's budget, only the oldest of each connection stays.

use raftkv_api::{CapacityLimit, Error, ErrorCode};
use raftkv_base::lowered;
use raftkv_http2::StreamId;
use raftkv_interthread::memory_shares::MODERATE_BYTES;
use raftkv_net::UploadClass;

use crate::etcd_node::EtcdNode;
use crate::limits::GRPC_CONNECTION_BYTES_MAX;

/// The state of a connection's uploads, during one run of one stream.
pub struct UploadAdmission {
    /// A longer request needs admission. It is half of the initial window, because HTTP/2 renews a window only after half of
    /// it is used.
    pub small_bytes_max: usize,
    /// The announced size of this connection's uploads, and the part of it that has not arrived.
    pub admitted_bytes: usize,
    pub missing_bytes: usize,
    /// An older stream of this connection that waits for admission too, and goes first.
    pub older_waiter: Option<StreamId>,
    pub needs_reservation: bool,
    /// The results of this run: the size of the requests that were admitted, and whether one was denied.
    pub added_bytes: usize,
    pub is_waiting: bool,
}

impl UploadAdmission {
    /// Returns whether the stream may receive a request of `bytes`. A large request is also denied if it would only
    /// wait for the scheduler after its arrival. After an error, the stream must refuse its request.
    #[cold]
    pub fn try_admit(&mut self, bytes: usize, node: &EtcdNode<'_, '_>) -> Result<bool, Error> {
        let memory = &node.context.port.memory;
        let class = UploadClass { is_large: bytes > lowered!(MODERATE_BYTES), is_slow: false };
        // The other connections with leases can still fill their wide windows, and the node must read that input.
        let offered_bytes = if self.needs_reservation { node.site.lease_window_bytes.get() } else { 0 };
        let has_memory = memory.free_request_bytes(class) > self.missing_bytes + offered_bytes;
        // Waiting streams can fill the memory with their initial windows, so one reservation at a time may exceed the limit.
        let may_exceed = || node.site.shared.memory.reserved_bytes.get() == 0 && memory.admits_first_upload(class, 0);
        let is_first = self.admitted_bytes == 0 && (!self.needs_reservation || may_exceed());
        let has_turn = self.older_waiter.is_none()
            && self.admitted_bytes < lowered!("stream_window_bytes", GRPC_CONNECTION_BYTES_MAX)
            && node.context.may_receive_large();
        let may_overtake = has_memory && !class.is_large;
        let is_admitted = may_overtake || (has_turn && (has_memory || is_first));
        if !is_admitted && self.older_waiter.is_some() && memory.are_requests_full() {
            node.site.shared.refusals.count(CapacityLimit::Buffers);
            let why =
                "waiting large requests take the memory of the HTTP port; nothing was done; send fewer of them at once";
            return Err(Error::new(ErrorCode::Busy, why));
        }
        if !is_admitted && !has_memory {
            node.context.has_waiting_call.set(true);
        }
        self.added_bytes += if is_admitted { bytes } else { 0 };
        self.is_waiting = !is_admitted;
        Ok(is_admitted)
    }
}
