//! Chooses the flow-control windows in which a client may send. Runs on an event loop of the HTTP port.
//!
//! A request beyond the initial window of its stream costs a distant client a further round trip. But each offered window is memory
//! that the client may fill at any time. So on a small node, only a limited number of connections have the full window:
//!
//! | initial window | event | next state |
//! |---|---|---|
//! | small | memory is not short, and the full windows take less than 1/8 of the port's budget | full |
//! | small | memory is not short, they take less than 1/4, and this client has sent a large request | full |
//! | full | memory is short | small |
//!
//! From 2 GiB of memory on, the small window is as large as the full one.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use raftkv_net::PortState;

use crate::limits::{GRPC_CONNECTION_BYTES_MAX, GRPC_STREAM_WINDOW_BYTES};

/// The small windows of this many waiting streams fit into the port's budget.
const WAITING_STREAMS: usize = 1024;
/// The smallest window holds one frame.
const WINDOW_BYTES_MIN: usize = 16 * 1024;
/// On a small node, the window of a whole connection holds this many small windows, beside its admitted requests.
const CONNECTION_STREAMS: usize = 64;

/// The window for a stream whose request of `request_bytes` is admitted. HTTP/2 renews a window only after half of it is used. A
/// fall of the initial window also narrows this one, so it includes a margin.
pub fn admitted_window_bytes(request_bytes: usize) -> u32 {
    (2 * request_bytes + GRPC_STREAM_WINDOW_BYTES) as u32
}

/// The initial window of the streams of one connection.
pub struct InitialWindow {
    bytes: usize,
    small_bytes: usize,
    has_had_upload: bool,
    /// The number of the port's connections whose window is above the small size.
    full_windows: Arc<AtomicUsize>,
}

impl InitialWindow {
    pub fn small(assured_budget_bytes: usize, full_windows: Arc<AtomicUsize>) -> InitialWindow {
        let bytes = (assured_budget_bytes / WAITING_STREAMS).clamp(WINDOW_BYTES_MIN, GRPC_STREAM_WINDOW_BYTES);
        let small_bytes = 1 << bytes.ilog2();
        InitialWindow { bytes: small_bytes, small_bytes, has_had_upload: false, full_windows }
    }

    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The window for all streams of the connection together, while its admitted requests take `reserved_bytes`. It bounds the
    /// input that a client can send in full windows before it learns of a shortage.
    pub fn connection_bytes(&self, reserved_bytes: usize) -> u32 {
        if self.small_bytes == GRPC_STREAM_WINDOW_BYTES {
            return GRPC_CONNECTION_BYTES_MAX as u32;
        }
        (CONNECTION_STREAMS * self.small_bytes + reserved_bytes) as u32
    }

    pub fn on_upload(&mut self) {
        self.has_had_upload = true;
    }

    /// Returns whether the window has changed.
    #[inline]
    pub fn update(&mut self, port: &PortState) -> bool {
        let before = self.bytes;
        if port.was_recently_short {
            self.narrow();
        } else if self.bytes < GRPC_STREAM_WINDOW_BYTES {
            self.widen_within(port.memory.budget_bytes);
        }
        self.bytes != before
    }

    fn widen_within(&mut self, budget_bytes: usize) {
        let bytes_max = if self.has_had_upload { budget_bytes / 4 } else { budget_bytes / 8 };
        if self.full_windows.load(Relaxed) * GRPC_STREAM_WINDOW_BYTES < bytes_max {
            self.full_windows.fetch_add(1, Relaxed);
            self.bytes = GRPC_STREAM_WINDOW_BYTES;
        }
    }

    fn narrow(&mut self) {
        if std::mem::replace(&mut self.bytes, self.small_bytes) > self.small_bytes {
            self.full_windows.fetch_sub(1, Relaxed);
        }
    }
}

impl Drop for InitialWindow {
    fn drop(&mut self) {
        self.narrow();
    }
}

#[cfg(test)]
mod tests {
    use raftkv_net::PortMemory;

    use super::*;

    const BUDGET_BYTES: usize = 16 << 20;

    fn kib_after_update(window: &mut InitialWindow, was_recently_short: bool) -> usize {
        window.update(&PortState {
            memory: PortMemory::unused(BUDGET_BYTES),
            was_recently_short,
            ..PortState::default()
        });
        window.bytes() / 1024
    }

    #[test]
    fn a_connection_has_the_small_window_only_during_a_shortage() {
        let mut window = InitialWindow::small(BUDGET_BYTES, Arc::default());
        assert_eq!([false, true, false].map(|is_short| kib_after_update(&mut window, is_short)), [128, 16, 128]);
    }

    #[test]
    fn only_admitted_requests_widen_the_window_of_a_small_nodes_connection() {
        let mib = |(budget_mib, reserved_mib): (usize, usize)| {
            InitialWindow::small(budget_mib << 20, Arc::default()).connection_bytes(reserved_mib << 20) >> 20
        };
        assert_eq!([(16, 0), (16, 5), (64, 0), (128, 0), (128, 5)].map(mib), [1, 6, 4, 16, 16]);
    }

    #[test]
    fn the_full_windows_are_limited_and_idle_clients_leave_half_of_them_to_those_with_large_requests() {
        let full_windows = Arc::<AtomicUsize>::default();
        let mut windows =
            Vec::from_iter((0..100).map(|_| InitialWindow::small(BUDGET_BYTES, Arc::clone(&full_windows))));
        let count_full = |windows: &mut [InitialWindow]| {
            windows.iter_mut().map(|window| kib_after_update(window, false)).filter(|kib| *kib == 128).count()
        };
        assert_eq!(count_full(&mut windows), 16);
        windows.iter_mut().for_each(InitialWindow::on_upload);
        assert_eq!(count_full(&mut windows), 32);
        windows.drain(..32);
        assert_eq!(count_full(&mut windows), 32);
    }
}
