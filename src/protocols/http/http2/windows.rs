//! Chooses the flow-control windows in which a client may send. Runs on an event loop of the HTTP port.
//!
//! A small window costs a distant client further round trips. But a client may fill a wide window at any time, and the node must
//! then store that input. So the wide windows of all connections share an *allowance*, which grows with the port's borrowed memory.
//!
//! | window | is wide for | from 2 GiB of memory on |
//! |---|---|---|
//! | the initial window of each stream | an *active* client; an idle client too, while half of the allowance is free | always wide |
//! | the window of the whole connection | a client that sends much | always wide |
//!
//! A client is active after it has connected, and while it sends. A regular *review* takes the wide windows from clients that have
//! become idle, and returns borrowed memory. While the port is short of memory, each connection narrows its windows at its next step.
//!
//! HTTP/2 can't take back the unused credit of a whole connection. So the allowance only makes a burst unlikely to exceed the budget.
//! The rules of `uploads.rs` bound the memory in any case.

use std::sync::Arc;
use std::time::Duration;

use raftkv_base::{Moment, lowered};
use raftkv_interthread::memory_shares::SharedSum;
use raftkv_net::{PortMemory, PortState};

use crate::limits::{GRPC_CONNECTION_BYTES_MAX, GRPC_STREAM_WINDOW_BYTES};

/// The small windows of this many waiting streams fit into the port's budget.
const WAITING_STREAMS: usize = 1024;
/// The smallest window holds one frame.
const WINDOW_BYTES_MIN: usize = 16 * 1024;
/// The small window of a whole connection holds this many small windows of streams, beside its admitted requests.
const CONNECTION_STREAMS: usize = 64;
/// The wide window of a connection has at least 4 MiB. By default, Linux lets no socket send more in one round trip.
const CONNECTION_WIDENING: usize = 4;
const REVIEW_INTERVAL: Duration = Duration::from_secs(2);

/// The window for a stream whose request of `request_bytes` is admitted. HTTP/2 renews a window only after half of it is used. A
/// fall of the initial window also narrows this one, so it includes a margin.
pub fn admitted_window_bytes(request_bytes: usize) -> u32 {
    (2 * request_bytes + GRPC_STREAM_WINDOW_BYTES) as u32
}

/// The bytes by which all connections of a port have widened their windows. Each kind of window has an allowance of its own, so that
/// a few busy connections can't take the windows of all streams.
#[derive(Clone, Default)]
pub struct OfferedWindows {
    stream_bytes: Arc<SharedSum>,
    connection_bytes: Arc<SharedSum>,
}

/// One window, which is small or wide.
struct Window {
    small_bytes: usize,
    /// The difference between the two sizes.
    widening_bytes: usize,
    is_wide: bool,
    offered_bytes: Arc<SharedSum>,
}

impl Window {
    fn small(small_bytes: usize, wide_bytes: usize, offered_bytes: Arc<SharedSum>) -> Window {
        Window { small_bytes, widening_bytes: wide_bytes - small_bytes, is_wide: false, offered_bytes }
    }

    #[inline]
    fn bytes(&self) -> usize {
        self.small_bytes + if self.is_wide { self.widening_bytes } else { 0 }
    }

    /// Makes the window wide if it fits into `allowance_bytes` beside the windows of the other connections, and otherwise small.
    fn fit_into(&mut self, allowance_bytes: usize) {
        let mut own_bytes = self.bytes() - self.small_bytes;
        self.is_wide = self.offered_bytes.get() - own_bytes + self.widening_bytes <= allowance_bytes;
        self.offered_bytes.replace(&mut own_bytes, self.bytes() - self.small_bytes);
    }
}

impl Drop for Window {
    fn drop(&mut self) {
        self.fit_into(0);
    }
}

/// The two windows of one connection.
pub struct ReceiveWindows {
    stream: Window,
    connection: Window,
    /// The input since the last review.
    received_bytes: usize,
    has_had_review: bool,
    review_at: Option<Moment>,
}

impl ReceiveWindows {
    pub fn small(assured_budget_bytes: usize, offered: OfferedWindows) -> ReceiveWindows {
        let bytes = (assured_budget_bytes / WAITING_STREAMS).clamp(WINDOW_BYTES_MIN, GRPC_STREAM_WINDOW_BYTES);
        let stream_bytes = 1 << bytes.ilog2();
        let connection_bytes = if stream_bytes == GRPC_STREAM_WINDOW_BYTES {
            GRPC_CONNECTION_BYTES_MAX
        } else {
            CONNECTION_STREAMS * stream_bytes
        };
        let wide_connection_bytes = (CONNECTION_WIDENING * connection_bytes).min(GRPC_CONNECTION_BYTES_MAX);
        let [small_bytes, wide_bytes] =
            [stream_bytes, GRPC_STREAM_WINDOW_BYTES].map(|bytes| lowered!("stream_window_bytes", bytes));
        ReceiveWindows {
            stream: Window::small(small_bytes, wide_bytes, offered.stream_bytes),
            connection: Window::small(connection_bytes, wide_connection_bytes, offered.connection_bytes),
            received_bytes: 0,
            has_had_review: false,
            review_at: None,
        }
    }

    /// The initial window of each stream.
    #[inline]
    pub fn stream_bytes(&self) -> usize {
        self.stream.bytes()
    }

    /// The window for all streams together, while the connection's admitted requests take `reserved_bytes`. It bounds the input
    /// that a client can send before it learns of a shortage.
    pub fn connection_bytes(&self, reserved_bytes: usize) -> u32 {
        (self.connection.bytes() + reserved_bytes).min(GRPC_CONNECTION_BYTES_MAX) as u32
    }

    /// When the connection must call [`ReceiveWindows::update`], even if its client is silent.
    #[inline]
    pub fn review_at(&self) -> Option<Moment> {
        self.review_at
    }

    #[inline]
    pub fn on_input(&mut self, bytes: usize) {
        self.received_bytes += bytes;
    }

    /// Returns whether a window has changed.
    #[inline]
    pub fn update(&mut self, port: &PortState) -> bool {
        let is_always_wide = self.stream.widening_bytes == 0;
        !is_always_wide && self.update_on_small_node(port)
    }

    fn update_on_small_node(&mut self, port: &PortState) -> bool {
        let before = (self.stream.is_wide, self.connection.is_wide);
        let now = port.unpaused_time();
        let is_review = self.review_at.take_if(|at| *at <= now).is_some();
        let may_narrow = is_review || port.was_recently_short;
        self.has_had_review |= is_review;
        let (stream_allowance, connection_allowance) =
            if port.was_recently_short { (0, 0) } else { self.allowances_bytes(&port.memory) };
        for (window, allowance_bytes) in
            [(&mut self.stream, stream_allowance), (&mut self.connection, connection_allowance)]
        {
            if may_narrow || !window.is_wide {
                window.fit_into(allowance_bytes);
            }
        }
        if is_review {
            self.received_bytes = 0;
        }
        // The first windows fit on any node. Their idle connections need no timer.
        let is_assured = self.stream.offered_bytes.get() <= port.memory.assured_bytes / 8;
        if self.received_bytes > 0 || self.connection.is_wide || (self.stream.is_wide && !is_assured) {
            self.review_at.get_or_insert(now + REVIEW_INTERVAL);
        }
        before != (self.stream.is_wide, self.connection.is_wide)
    }

    /// The allowances of this client for the two windows. A client needs a wide window once it sends half of the small one,
    /// because HTTP/2 renews a window only then.
    fn allowances_bytes(&self, memory: &PortMemory) -> (usize, usize) {
        let borrowed_bytes = memory.budget_bytes.saturating_sub(memory.assured_bytes);
        let allowance_bytes = memory.assured_bytes / 4 + borrowed_bytes;
        let is_active = !self.has_had_review || self.received_bytes >= self.stream.small_bytes / 2;
        let sends_much = self.received_bytes >= self.connection.small_bytes / 2;
        (
            if is_active { allowance_bytes } else { allowance_bytes / 2 },
            if sends_much { memory.assured_bytes / 4 + borrowed_bytes / 4 } else { 0 },
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: usize = 1024;
    const MIB: usize = 1024 * KIB;

    /// The connections of a node of 256 MiB.
    struct Port {
        state: PortState,
        offered: OfferedWindows,
        connections: Vec<ReceiveWindows>,
    }

    impl Port {
        fn borrowing(bytes: usize) -> Port {
            let memory = PortMemory { budget_bytes: 16 * MIB + bytes, ..PortMemory::unused(16 * MIB) };
            Port {
                state: PortState { memory, ..PortState::default() },
                offered: Default::default(),
                connections: Vec::new(),
            }
        }

        fn connect(&mut self, count: usize) {
            for _ in 0..count {
                self.connections.push(ReceiveWindows::small(self.state.memory.assured_bytes, self.offered.clone()));
                self.send(self.connections.len() - 1, 100);
            }
        }

        /// Returns the windows of the stream and of the connection afterwards, in KiB.
        fn send(&mut self, connection: usize, bytes: usize) -> (usize, usize) {
            let windows = &mut self.connections[connection];
            windows.on_input(bytes);
            windows.update(&self.state);
            (windows.stream_bytes() / KIB, windows.connection_bytes(0) as usize / KIB)
        }

        fn review(&mut self) {
            self.state.now = self.state.now + REVIEW_INTERVAL;
            for windows in self.connections.iter_mut().filter(|windows| windows.review_at().is_some()) {
                windows.update(&self.state);
            }
        }

        fn wide_count(&self) -> usize {
            self.connections.iter().filter(|windows| windows.stream_bytes() == GRPC_STREAM_WINDOW_BYTES).count()
        }
    }

    #[test]
    fn a_busy_connection_has_small_windows_only_during_a_shortage() {
        let mut port = Port::borrowing(0);
        port.connect(1);
        let windows = [false, true, false].map(|is_short| {
            port.state.was_recently_short = is_short;
            port.send(0, MIB)
        });
        assert_eq!(windows, [(128, 4096), (16, 1024), (128, 4096)]);
    }

    #[test]
    fn idle_connections_leave_wide_windows_for_new_and_for_active_ones() {
        let mut port = Port::borrowing(0);
        port.connect(1000);
        assert_eq!(port.wide_count(), 36);
        port.review();
        assert_eq!(port.wide_count(), 18);
        assert_eq!([port.send(999, 100), port.send(999, 8 * KIB)], [(16, 1024), (128, 1024)]);
        port.connect(1);
        assert_eq!(port.wide_count(), 20);
    }

    #[test]
    fn silent_connections_return_their_wide_windows_with_the_borrowed_memory() {
        let mut port = Port::borrowing(40 * MIB);
        port.connect(200);
        (0..3).for_each(|_| port.review());
        assert_eq!(port.wide_count(), 200);
        port.state.memory.budget_bytes = 16 * MIB;
        (0..2).for_each(|_| port.review());
        assert_eq!(port.wide_count(), 18);
        assert!(port.connections.iter().all(|windows| windows.review_at().is_none()));
    }

    #[test]
    fn a_wide_window_of_a_connection_goes_to_the_next_client_when_its_own_client_pauses_or_leaves() {
        let mut port = Port::borrowing(0);
        port.connect(2);
        assert_eq!([0, 1].map(|connection| port.send(connection, MIB).1), [4096, 1024]);
        (0..2).for_each(|_| port.review());
        assert_eq!([1, 0].map(|connection| port.send(connection, MIB).1), [4096, 1024]);
        port.connections.pop();
        assert_eq!(port.send(0, 1).1, 4096);
    }

    #[test]
    fn admitted_requests_widen_the_window_of_a_small_nodes_connection() {
        let mib = |(budget_mib, reserved_mib): (usize, usize)| {
            ReceiveWindows::small(budget_mib * MIB, OfferedWindows::default()).connection_bytes(reserved_mib * MIB)
                >> 20
        };
        assert_eq!([(16, 0), (16, 5), (64, 0), (128, 0), (128, 5)].map(mib), [1, 6, 4, 16, 16]);
    }
}
