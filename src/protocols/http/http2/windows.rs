//! Chooses the flow-control windows in which a client may send. Runs on an event loop of the HTTP port.
//!
//! A small window costs a distant client further round trips, so the windows are wide. A client can't flood the node through them,
//! because its input waits in the socket (`uploads.rs`). But the node must read past all of a connection's waiting streams to complete
//! one request. So a node below 2 GiB offers small windows while its port is short of memory. A client that uses leases never waits
//! in its socket, so it gets wide windows only while those of all clients would fit into half of the port's budget.
//!
//! HTTP/2 can't take back the unused credit of a whole connection. So a shortage narrows only its future credit.

use raftkv_base::lowered;
use raftkv_net::PortState;

use crate::limits::{GRPC_CONNECTION_BYTES_MAX, GRPC_STREAM_WINDOW_BYTES};

/// The small windows of this many waiting streams fit into the port's budget.
const WAITING_STREAMS: usize = 1024;
/// The smallest window holds one frame.
const WINDOW_BYTES_MIN: usize = 16 * 1024;
/// The small window of a whole connection holds this many small windows of streams, beside its admitted requests.
const CONNECTION_STREAMS: usize = 64;
/// The wide window of a connection has at least 4 MiB. By default, Linux lets no socket send more in one round trip.
const CONNECTION_WIDENING: usize = 4;

/// The window for a stream whose request of `request_bytes` is admitted. HTTP/2 renews a window only after half of it is used. A
/// fall of the initial window also narrows this one, so it includes a margin.
pub fn admitted_window_bytes(request_bytes: usize) -> u32 {
    (2 * request_bytes + GRPC_STREAM_WINDOW_BYTES) as u32
}

/// The two windows of one connection.
pub struct ReceiveWindows {
    small_stream_bytes: usize,
    is_wide: bool,
}

impl ReceiveWindows {
    pub fn small(assured_budget_bytes: usize) -> ReceiveWindows {
        let bytes = (assured_budget_bytes / WAITING_STREAMS).clamp(WINDOW_BYTES_MIN, GRPC_STREAM_WINDOW_BYTES);
        ReceiveWindows { small_stream_bytes: 1 << bytes.ilog2(), is_wide: false }
    }

    fn is_large_node(&self) -> bool {
        self.small_stream_bytes == GRPC_STREAM_WINDOW_BYTES
    }

    /// The initial window of each stream.
    #[inline]
    pub fn stream_bytes(&self) -> usize {
        let bytes = if self.is_wide { GRPC_STREAM_WINDOW_BYTES } else { self.small_stream_bytes };
        lowered!("stream_window_bytes", bytes)
    }

    /// The window for all streams together, while the connection's admitted requests have announced `admitted_bytes`. It bounds the
    /// input that a client can send before it learns of a shortage.
    pub fn connection_bytes(&self, admitted_bytes: usize) -> u32 {
        let widening = if self.is_wide || self.is_large_node() { CONNECTION_WIDENING } else { 1 };
        (widening * CONNECTION_STREAMS * self.small_stream_bytes + admitted_bytes).min(GRPC_CONNECTION_BYTES_MAX) as u32
    }

    /// Returns whether the windows have changed.
    #[inline]
    pub fn update(&mut self, port: &PortState, uses_leases: bool) -> bool {
        let is_crowded = || port.clients * GRPC_STREAM_WINDOW_BYTES > port.memory.budget_bytes / 2;
        let must_be_small = self.is_large_node() || port.was_recently_short || (uses_leases && is_crowded());
        std::mem::replace(&mut self.is_wide, !must_be_small) != self.is_wide
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: usize = 1024;
    const MIB: usize = 1024 * KIB;

    #[test]
    fn a_connection_has_small_windows_only_during_a_shortage() {
        let mut windows = ReceiveWindows::small(16 * MIB);
        let steps = [false, false, true, false].map(|was_recently_short| {
            let has_changed = windows.update(&PortState { was_recently_short, ..PortState::default() }, false);
            (has_changed, windows.stream_bytes() / KIB, windows.connection_bytes(0) as usize / KIB)
        });
        assert_eq!(steps, [(true, 128, 4096), (false, 128, 4096), (true, 16, 1024), (true, 128, 4096)]);
    }

    #[test]
    fn in_a_crowd_only_the_clients_that_use_leases_have_small_windows() {
        let window_kib = |(clients, uses_leases)| {
            let mut windows = ReceiveWindows::small(16 * MIB);
            let port = PortState { clients, memory: raftkv_net::PortMemory::unused(16 * MIB), ..PortState::default() };
            windows.update(&port, uses_leases);
            windows.stream_bytes() / KIB
        };
        assert_eq!([(64, true), (65, true), (5000, false)].map(window_kib), [128, 16, 128]);
    }

    #[test]
    fn admitted_requests_widen_the_window_of_a_small_nodes_connection() {
        let mib = |(budget_mib, admitted_mib): (usize, usize)| {
            ReceiveWindows::small(budget_mib * MIB).connection_bytes(admitted_mib * MIB) >> 20
        };
        assert_eq!([(16, 0), (16, 5), (64, 0), (128, 0), (128, 5)].map(mib), [1, 6, 4, 16, 16]);
    }
}
