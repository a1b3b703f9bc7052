//! Chooses the flow-control windows in which a client may send. Runs on an event loop of the HTTP port.
//!
//! A small window costs a distant client further round trips, so the windows are wide. A client can't flood the node through them,
//! because its input waits in the socket (`uploads.rs`). But the node must read past all of a connection's waiting streams to complete
//! one request. So a node below 2 GiB offers small windows while its port is short of memory.
//!
//! HTTP/2 can't take back the unused credit of a whole connection. So that window is wide only while its client sends much.

use std::time::Duration;

use raftkv_base::{Moment, lowered};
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
/// The time within which a client must send half of its connection's small window to get the wide one.
const INPUT_PERIOD: Duration = Duration::from_secs(2);

/// The window for a stream whose request of `request_bytes` is admitted. HTTP/2 renews a window only after half of it is used. A
/// fall of the initial window also narrows this one, so it includes a margin.
pub fn admitted_window_bytes(request_bytes: usize) -> u32 {
    (2 * request_bytes + GRPC_STREAM_WINDOW_BYTES) as u32
}

/// The two windows of one connection.
pub struct ReceiveWindows {
    small_stream_bytes: usize,
    small_connection_bytes: usize,
    is_stream_wide: bool,
    is_connection_wide: bool,
    /// The input of the period that lasts until `period_end`.
    received_bytes: usize,
    period_end: Moment,
}

impl ReceiveWindows {
    pub fn small(assured_budget_bytes: usize) -> ReceiveWindows {
        let bytes = (assured_budget_bytes / WAITING_STREAMS).clamp(WINDOW_BYTES_MIN, GRPC_STREAM_WINDOW_BYTES);
        let small_stream_bytes = 1 << bytes.ilog2();
        let is_large_node = small_stream_bytes == GRPC_STREAM_WINDOW_BYTES;
        let connection_streams = if is_large_node { 2 * CONNECTION_STREAMS } else { CONNECTION_STREAMS };
        ReceiveWindows {
            small_stream_bytes,
            small_connection_bytes: connection_streams * small_stream_bytes,
            is_stream_wide: false,
            is_connection_wide: false,
            received_bytes: 0,
            period_end: Moment::ZERO,
        }
    }

    /// The initial window of each stream.
    #[inline]
    pub fn stream_bytes(&self) -> usize {
        let bytes = if self.is_stream_wide { GRPC_STREAM_WINDOW_BYTES } else { self.small_stream_bytes };
        lowered!("stream_window_bytes", bytes)
    }

    /// The window for all streams together, while the connection's admitted requests have announced `admitted_bytes`. It bounds the
    /// input that a client can send before it learns of a shortage.
    pub fn connection_bytes(&self, admitted_bytes: usize) -> u32 {
        let widening = if self.is_connection_wide { CONNECTION_WIDENING } else { 1 };
        (widening * self.small_connection_bytes + admitted_bytes).min(GRPC_CONNECTION_BYTES_MAX) as u32
    }

    #[inline]
    pub fn on_input(&mut self, bytes: usize) {
        self.received_bytes += bytes;
    }

    /// Returns whether a window has changed.
    #[inline]
    pub fn update(&mut self, port: &PortState) -> bool {
        self.small_stream_bytes < GRPC_STREAM_WINDOW_BYTES && self.update_on_small_node(port)
    }

    fn update_on_small_node(&mut self, port: &PortState) -> bool {
        let before = (self.is_stream_wide, self.is_connection_wide);
        let sends_much = self.received_bytes >= self.small_connection_bytes / 2;
        self.is_connection_wide |= sends_much;
        if self.period_end <= port.unpaused_time() {
            self.is_connection_wide = sends_much;
            self.period_end = port.unpaused_time() + INPUT_PERIOD;
            self.received_bytes = 0;
        }
        self.is_stream_wide = !port.was_recently_short;
        self.is_connection_wide &= self.is_stream_wide;
        before != (self.is_stream_wide, self.is_connection_wide)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: usize = 1024;
    const MIB: usize = 1024 * KIB;

    /// Returns the windows of the stream and of the connection afterwards, in KiB.
    fn send(windows: &mut ReceiveWindows, bytes: usize, port: PortState) -> (usize, usize) {
        windows.on_input(bytes);
        windows.update(&port);
        (windows.stream_bytes() / KIB, windows.connection_bytes(0) as usize / KIB)
    }

    #[test]
    fn a_busy_connection_has_small_windows_only_during_a_shortage() {
        let mut windows = ReceiveWindows::small(16 * MIB);
        let sizes = [false, true, false].map(|was_recently_short| {
            send(&mut windows, MIB, PortState { was_recently_short, ..PortState::default() })
        });
        assert_eq!(sizes, [(128, 4096), (16, 1024), (128, 4096)]);
    }

    #[test]
    fn the_window_of_a_connection_is_wide_only_while_its_client_sends_much() {
        let mut windows = ReceiveWindows::small(16 * MIB);
        let sizes = [(0, 100), (0, MIB), (1, 100), (1, 100), (2, 100)].map(|(periods, bytes)| {
            send(&mut windows, bytes, PortState { now: Moment::ZERO + INPUT_PERIOD * periods, ..PortState::default() })
        });
        assert_eq!(sizes, [(128, 1024), (128, 4096), (128, 4096), (128, 4096), (128, 1024)]);
    }

    #[test]
    fn admitted_requests_widen_the_window_of_a_small_nodes_connection() {
        let mib = |(budget_mib, admitted_mib): (usize, usize)| {
            ReceiveWindows::small(budget_mib * MIB).connection_bytes(admitted_mib * MIB) >> 20
        };
        assert_eq!([(16, 0), (16, 5), (64, 0), (128, 0), (128, 5)].map(mib), [1, 6, 4, 16, 16]);
    }
}
