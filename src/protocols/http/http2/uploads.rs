//! Decides when a client may send a large request. Runs on an event loop of the HTTP port.
//!
//! A large request stalls at its stream's initial flow-control window. Once it is admitted here, the stream reserves
//! memory for the whole request, and opens the window. Until then, the rest of the request stays with the client and
//! costs the node nothing. An upload that turns out slow holds only the bytes that have arrived, and waits in its socket like one of
//! HTTP/1.1. It keeps its reservation only if a keep-alive would have to wait behind it.
//!
//! Each waiting stream still holds its initial window. The connection must go on reading for its other calls, so it can't leave
//! these bytes in the socket. If they fill the port's budget, only the oldest waiting stream of each connection stays.

use raftkv_api::{CapacityLimit, Error, ErrorCode};
use raftkv_base::lowered;
use raftkv_http2::StreamId;
use raftkv_interthread::memory_shares::MODERATE_BYTES;
use raftkv_net::UploadClass;

use crate::etcd_node::EtcdNode;
use crate::limits::GRPC_CONNECTION_BYTES_MAX;

/// The facts for that decision, during one run of one stream.
pub struct UploadAdmission {
    /// A longer request needs admission. It is half of the initial window, because HTTP/2 renews a window only after half of
    /// it is used.
    pub small_bytes_max: usize,
    /// The memory that the streams of this connection have already reserved.
    pub reserved_bytes: usize,
    /// An older stream of this connection that waits for admission too, and goes first.
    pub older_waiter: Option<StreamId>,
    pub is_slow: bool,
    /// The stream was denied in this run.
    pub is_waiting: bool,
}

impl UploadAdmission {
    /// Returns whether the stream may reserve `bytes` for its request. A large request is also denied if it would only
    /// wait for the scheduler after its arrival. After an error, the stream must refuse its request.
    #[cold]
    pub fn try_admit(&mut self, bytes: usize, node: &EtcdNode<'_, '_>) -> Result<bool, Error> {
        let memory = &node.context.port.memory;
        let may_overtake = bytes <= lowered!(MODERATE_BYTES) && memory.free_request_bytes(UploadClass::Moderate) > 0;
        // Waiting streams can fill the memory with their initial windows, so one upload at a time may exceed the limit.
        let is_first = self.reserved_bytes == 0 && node.site.shared.memory.expected_input_bytes.get() == 0;
        let class = if self.is_slow { UploadClass::SlowLarge } else { UploadClass::Large };
        let has_turn = self.older_waiter.is_none()
            && self.reserved_bytes < lowered!("stream_window_bytes", GRPC_CONNECTION_BYTES_MAX)
            && node.context.may_receive_large()
            && (memory.free_request_bytes(class) > 0 || (is_first && memory.admits_first_upload(class, 0)));
        let is_admitted = may_overtake || has_turn;
        if !is_admitted && self.older_waiter.is_some() && memory.are_requests_full() {
            node.site.shared.refusals.count(CapacityLimit::Buffers);
            let why =
                "waiting large requests take the memory of the HTTP port; nothing was done; send fewer of them at once";
            return Err(Error::new(ErrorCode::Busy, why));
        }
        if !is_admitted && memory.free_request_bytes(class) == 0 {
            node.context.has_waiting_call.set(true);
        }
        self.is_waiting = !is_admitted;
        Ok(is_admitted)
    }
}
