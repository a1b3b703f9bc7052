//! Chooses the flow-control windows in which a client may send. Runs on an event loop of the HTTP port.
//!
//! A small window costs a distant client further round trips. But a client may fill a wide window at any time, and the node must read
//! that input to reach the connection's other calls. So the wide windows of all connections must fit into a share of the budget. Idle
//! clients leave half of that share. While its port is short of memory, the node offers only small windows.
//!
//! HTTP/2 can't take back the unused credit of a whole connection. So a shortage narrows only its future credit.

use raftkv_base::lowered;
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
/// A client with fewer [`ReceiveWindows::recent_bytes`] is idle. Keep-alives stay below this amount.
const ACTIVE_BYTES_MIN: usize = 1024;
/// A new client counts as active for its first four sweeps, because it has connected in order to send.
const NEW_CLIENT_BYTES: usize = 8 * ACTIVE_BYTES_MIN;

/// The two windows of one connection.
#[derive(Default)]
pub struct ReceiveWindows {
    pub small_stream_bytes: usize,
    is_wide: bool,
    /// The connection's part of the share for wide windows. It is 0 unless `is_wide`.
    pub offered_bytes: usize,
    /// The client's input. Each sweep of the connection halves it.
    pub recent_bytes: usize,
}

impl ReceiveWindows {
    pub fn small(assured_budget_bytes: usize) -> ReceiveWindows {
        let bytes = (assured_budget_bytes / WAITING_STREAMS).clamp(WINDOW_BYTES_MIN, GRPC_STREAM_WINDOW_BYTES);
        ReceiveWindows {
            small_stream_bytes: 1 << bytes.ilog2(),
            recent_bytes: NEW_CLIENT_BYTES,
            ..ReceiveWindows::default()
        }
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
        let widening = if self.is_wide { CONNECTION_WIDENING } else { 1 };
        (widening * CONNECTION_STREAMS * self.small_stream_bytes + admitted_bytes).min(GRPC_CONNECTION_BYTES_MAX) as u32
    }

    /// Returns whether the windows have changed. `offered` is the used part of the port's share.
    #[inline]
    pub fn update(&mut self, port: &PortState, offered: &SharedSum) -> bool {
        let widening_bytes = GRPC_STREAM_WINDOW_BYTES - self.small_stream_bytes;
        let is_wide = !port.was_recently_short && (widening_bytes == 0 || self.fits(&port.memory, offered));
        if is_wide == self.is_wide {
            return false;
        }
        self.is_wide = is_wide;
        offered.replace(&mut self.offered_bytes, if is_wide { widening_bytes } else { 0 });
        true
    }

    fn fits(&self, memory: &PortMemory, offered: &SharedSum) -> bool {
        let share_bytes = memory.budget_bytes - memory.assured_bytes / 2;
        let bytes_max = if self.recent_bytes >= ACTIVE_BYTES_MIN { share_bytes } else { share_bytes / 2 };
        offered.get() - self.offered_bytes < bytes_max
    }

    /// Whether the client may lose its part of the share when it becomes idle.
    pub fn needs_sweep(&self) -> bool {
        self.offered_bytes > 0 && self.recent_bytes >= ACTIVE_BYTES_MIN
    }
}

#[cfg(feature = "mutants")]
impl ReceiveWindows {
    pub fn check_invariants(&self, offered: &SharedSum) {
        let (small_bytes, own_bytes, port_bytes) = (self.small_stream_bytes, self.offered_bytes, offered.get());
        assert!(
            small_bytes.is_power_of_two() && (WINDOW_BYTES_MIN..=GRPC_STREAM_WINDOW_BYTES).contains(&small_bytes),
            "the small window has {small_bytes} bytes"
        );
        let widening_bytes = if self.is_wide { GRPC_STREAM_WINDOW_BYTES - small_bytes } else { 0 };
        assert_eq!(own_bytes, widening_bytes, "a connection's part of the wide windows differs from its window");
        assert!(own_bytes <= port_bytes, "a connection has widened by {own_bytes} bytes, and its port by {port_bytes}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: usize = 1024;
    const MIB: usize = 1024 * KIB;

    #[test]
    fn a_connection_has_small_windows_only_during_a_shortage() {
        let (mut windows, offered) = (ReceiveWindows::small(16 * MIB), SharedSum::default());
        let port = PortState { memory: PortMemory::unused(16 * MIB), ..PortState::default() };
        let steps = [false, false, true, false].map(|was_recently_short| {
            let has_changed = windows.update(&PortState { was_recently_short, ..port }, &offered);
            (has_changed, windows.stream_bytes() / KIB, windows.connection_bytes(0) as usize / KIB)
        });
        assert_eq!(steps, [(true, 128, 4096), (false, 128, 4096), (true, 16, 1024), (true, 128, 4096)]);
    }

    #[test]
    fn clients_have_a_share_of_wide_windows_of_which_the_idle_ones_leave_half() {
        let offered = SharedSum::default();
        let mut port = PortState { memory: PortMemory::unused(16 * MIB), ..PortState::default() };
        let mut clients = Vec::from_iter((0..200).map(|_| ReceiveWindows::small(16 * MIB)));
        let count_wide = |clients: &mut [ReceiveWindows], port: &PortState, recent_bytes| {
            for windows in clients.iter_mut() {
                windows.recent_bytes = recent_bytes;
                windows.update(port, &offered);
            }
            clients.iter().filter(|windows| windows.stream_bytes() == 128 * KIB).count()
        };
        assert_eq!(count_wide(&mut clients, &port, 50), 37);
        assert_eq!(count_wide(&mut clients[100..], &port, 8 * KIB), 37);
        assert_eq!([0, 100, 199].map(|client| clients[client].needs_sweep()), [false, true, false]);
        assert_eq!(count_wide(&mut clients, &port, 50), 37);
        port.was_recently_short = true;
        assert_eq!(count_wide(&mut clients, &port, 8 * KIB), 0);
        assert_eq!(offered.get(), 0);
    }

    #[test]
    fn the_windows_of_a_large_node_need_no_share_and_no_sweep() {
        let offered = SharedSum::default();
        let mut windows = ReceiveWindows { recent_bytes: MIB, ..ReceiveWindows::small(128 * MIB) };
        assert!(windows.update(&PortState::default(), &offered));
        assert_eq!((offered.get(), windows.needs_sweep()), (0, false));
    }

    #[test]
    fn admitted_requests_widen_the_small_window_of_a_connection() {
        let mib = |(budget_mib, admitted_mib): (usize, usize)| {
            ReceiveWindows::small(budget_mib * MIB).connection_bytes(admitted_mib * MIB) >> 20
        };
        assert_eq!([(16, 0), (16, 5), (64, 0), (128, 0), (128, 5)].map(mib), [1, 6, 4, 8, 13]);
    }
}
