//! Finds the clients that have stopped sending their request, or reading their answers. Pure.
//!
//! The event loop observes each client once in each *sweep*. Time is counted in sweeps, so a pause of the process counts against
//! no client.

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

use std::time::Duration;

use super::socket_buffers::KernelMemory;
use crate::{AnswerKind, PortMemory};

/// Less input is no progress. Otherwise a client could keep the memory of its incomplete request with single bytes.
pub const PROGRESS_BYTES_MIN: u64 = 8 * 1024;
/// A client that reads again after such a pause is slow, and not stalled.
const SLOW_READER_PAUSE_MIN: Duration = Duration::from_millis(800);

/// The kinds of clients, by the time for which they may make no progress. TCP shows a reader's progress only in steps of about
/// 100 KB, so readers get more time than senders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StalledClient {
    Sender,
    Reader,
    Watcher,
    /// A watcher that holds up the pages of other watchers, while the history is too short for a longer wait.
    BlockingWatcher,
    /// A reader or a watcher that has read again after a pause. It reads in steps.
    SlowReader,
}

impl StalledClient {
    /// The kind of a watcher that holds memory for which answers wait.
    pub fn of_watcher(memory: &PortMemory, has_short_history: bool) -> StalledClient {
        if has_short_history && !memory.has_memory_for(AnswerKind::WatchPage) {
            StalledClient::BlockingWatcher
        } else {
            StalledClient::Watcher
        }
    }

    pub fn deadline(self, jam_deadline: Duration) -> Duration {
        jam_deadline.saturating_mul(match self {
            StalledClient::BlockingWatcher => 1,
            StalledClient::Sender => 2,
            StalledClient::Reader => 6,
            StalledClient::Watcher => 10,
            StalledClient::SlowReader => 60,
        })
    }
}

/// The time for which a client has left its output unread. The owner calls one of the two `on_` methods in each sweep.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadSilence {
    sweeps: u32,
    /// The longest silence after which the client has read again.
    pause_sweeps_max: u32,
}

impl ReadSilence {
    #[inline]
    pub fn on_progress(&mut self) {
        self.pause_sweeps_max = self.pause_sweeps_max.max(std::mem::take(&mut self.sweeps));
    }

    pub fn on_silence(&mut self) {
        self.sweeps += 1;
    }

    pub fn sweeps(self) -> u32 {
        self.sweeps
    }

    /// Whether this `reader` has stopped. The first sweep may come right after the last progress, and does not count.
    pub fn is_stall(self, reader: StalledClient, jam_deadline: Duration, sweep_interval: Duration) -> bool {
        let is_slow = sweep_interval * self.pause_sweeps_max >= SLOW_READER_PAUSE_MIN;
        let reader = if is_slow { StalledClient::SlowReader } else { reader };
        sweep_interval * self.sweeps > reader.deadline(jam_deadline)
    }
}

/// The state of a connection at a sweep.
#[derive(Default)]
pub struct Observation {
    /// Running totals of the socket's bytes.
    pub read_bytes: u64,
    pub written_bytes: u64,
    /// The kernel's output falls as the client reads, long before the socket takes more.
    pub kernel: KernelMemory,
    /// The node leaves input in the socket.
    pub has_unread_input: bool,
    /// The node waits for the rest of a request.
    pub owes_input: bool,
    /// Output waits for space in the socket. Output that waits for the loop's turn is not the client's fault.
    pub has_blocked_output: bool,
}

#[derive(Debug, Default)]
pub struct ClientProgress {
    /// The socket's total at the last progress in sending.
    read_bytes: u64,
    /// The written bytes that had left the kernel's buffer at the last sweep, less the kernel's overhead.
    delivered_bytes: i64,
    sweeps_without_sending: u32,
    pub read_silence: ReadSilence,
    grace: RetransmissionGrace,
}

/// While the node does not read, the kernel may drop input. The client's TCP then doubles its pauses between retransmissions.
/// So after the wait, the client may be silent for as long as it has waited.
#[derive(Debug, Default)]
struct RetransmissionGrace {
    sweeps: u32,
    /// Any input beyond this running total has arrived after the wait.
    held_until_bytes: u64,
}

impl RetransmissionGrace {
    fn observe(&mut self, now: &Observation) {
        if now.read_bytes > self.held_until_bytes {
            self.sweeps = 0;
        }
        if now.has_unread_input && now.kernel.drops > 0 {
            self.sweeps += 1;
            self.held_until_bytes = now.read_bytes + now.kernel.input_bytes as u64;
        } else {
            self.sweeps = self.sweeps.saturating_sub(1);
        }
    }
}

impl ClientProgress {
    pub fn observe(&mut self, now: &Observation) {
        self.grace.observe(now);
        let has_sent = now.read_bytes >= self.read_bytes + PROGRESS_BYTES_MIN;
        if has_sent || !now.owes_input || self.awaits_retransmission() {
            self.read_bytes = now.read_bytes;
            self.sweeps_without_sending = 0;
        } else {
            self.sweeps_without_sending += 1;
        }
        // A write alone shows no progress, because the kernel also takes small messages for a client that has stopped.
        let delivered_bytes = now.written_bytes as i64 - now.kernel.output_bytes as i64;
        let has_read = std::mem::replace(&mut self.delivered_bytes, delivered_bytes) < delivered_bytes;
        let owes_reading = now.has_blocked_output || now.kernel.output_bytes > 0;
        // A client of Redis may send its whole pipeline before it reads.
        if has_read || has_sent || !owes_reading {
            self.read_silence.on_progress();
        } else {
            self.read_silence.on_silence();
        }
    }

    /// Whether the client's silence may be the node's fault.
    #[inline]
    pub fn awaits_retransmission(&self) -> bool {
        self.grace.sweeps > 0
    }

    pub fn sweeps_without_sending(&self) -> u32 {
        self.sweeps_without_sending
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sweeps without sending and without reading, after five sweeps with these rates.
    fn stalls(sent_bytes: u64, acknowledged_bytes: usize) -> (u32, u32) {
        let mut progress = ClientProgress::default();
        for sweep in 1..=5 {
            progress.observe(&Observation {
                read_bytes: sweep as u64 * sent_bytes,
                written_bytes: 1000,
                kernel: KernelMemory { output_bytes: 1000 - sweep * acknowledged_bytes, ..KernelMemory::default() },
                has_unread_input: false,
                owes_input: true,
                has_blocked_output: true,
            });
        }
        (progress.sweeps_without_sending(), progress.read_silence.sweeps())
    }

    #[test]
    fn a_watcher_that_has_read_again_after_a_pause_gets_the_longest_deadline() {
        let deadline_s = |pause_s: u32| {
            let mut silence = ReadSilence::default();
            (0..pause_s).for_each(|_| silence.on_silence());
            silence.on_progress();
            while !silence.is_stall(StalledClient::Watcher, Duration::from_millis(500), Duration::from_secs(1)) {
                silence.on_silence();
            }
            silence.sweeps() - 1
        };
        assert_eq!([0, 1, 100].map(deadline_s), [5, 30, 30]);
    }

    #[test]
    fn a_watcher_gets_less_time_only_while_waiting_pages_are_about_to_leave_the_history() {
        let kind = |(eighths, has_short_history): (usize, bool)| {
            let memory = PortMemory { answer_bytes: eighths << 20, ..PortMemory::unused(8 << 20) };
            StalledClient::of_watcher(&memory, has_short_history)
        };
        let expected = [StalledClient::Watcher, StalledClient::Watcher, StalledClient::BlockingWatcher];
        assert_eq!([(5, false), (4, true), (5, true)].map(kind), expected);
    }

    #[test]
    fn a_client_whose_packets_were_dropped_may_be_silent_for_as_long_as_it_has_waited() {
        let stalled_sweeps = |(drops, read_bytes)| {
            let mut progress = ClientProgress::default();
            let kernel = KernelMemory { input_bytes: 1000, output_bytes: 0, drops };
            (0..20).for_each(|_| {
                progress.observe(&Observation { kernel, has_unread_input: true, ..Observation::default() })
            });
            (0..30).for_each(|_| {
                progress.observe(&Observation { read_bytes, owes_input: true, ..Observation::default() })
            });
            progress.sweeps_without_sending()
        };
        assert_eq!([(1, 900), (0, 900), (1, 2000)].map(stalled_sweeps), [11, 30, 30]);
    }

    #[test]
    fn any_reading_is_progress_but_sending_single_bytes_is_not() {
        assert_eq!([stalls(0, 0), stalls(1, 1), stalls(PROGRESS_BYTES_MIN, 0)], [(5, 5), (5, 0), (0, 0)]);
    }

    #[test]
    fn output_that_only_piles_up_in_the_kernel_is_no_progress() {
        let mut progress = ClientProgress::default();
        for bytes in [1000, 2000, 3000] {
            let kernel = KernelMemory { output_bytes: bytes, ..KernelMemory::default() };
            progress.observe(&Observation { written_bytes: bytes as u64, kernel, ..Observation::default() });
        }
        assert_eq!(progress.read_silence.sweeps(), 3);
    }
}
