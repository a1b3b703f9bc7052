//! Finds the clients that have stopped sending their request, or reading their answers. Pure.
//!
//! The event loop observes each client once in each *sweep*. Time is counted in sweeps, so a pause of the process counts against
//! no client.

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

use std::time::Duration;

use super::socket_buffers::KernelMemory;

/// Less input is no progress. Otherwise a client could keep the memory of its incomplete request with single bytes.
pub const PROGRESS_BYTES_MIN: u64 = 8 * 1024;
/// A client that reads again after this many sweeps is slow, and not stalled.
const SLOW_READER_SWEEPS_MIN: u32 = 8;

/// The kinds of clients, by the time for which they may make no progress. TCP shows a reader's progress only in steps of about
/// 100 KB, so readers get more time than senders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StalledClient {
    Sender,
    Reader,
    Watcher,
    /// It has gone on reading after an earlier pause.
    SlowReader,
}

impl StalledClient {
    pub fn deadline(self, jam_deadline: Duration) -> Duration {
        jam_deadline.saturating_mul(match self {
            StalledClient::Sender => 2,
            StalledClient::Reader => 6,
            StalledClient::Watcher => 10,
            StalledClient::SlowReader => 40,
        })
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
    pub has_output: bool,
}

#[derive(Debug, Default)]
pub struct ClientProgress {
    /// The values at the last progress.
    read_bytes: u64,
    output: (u64, usize),
    sweeps_without_sending: u32,
    sweeps_without_reading: u32,
    grace: RetransmissionGrace,
    pub is_slow_reader: bool,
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
        let output = (now.written_bytes, now.kernel.output_bytes);
        let has_read = std::mem::replace(&mut self.output, output) != output;
        let owes_reading = now.has_output || now.kernel.output_bytes > 0;
        self.is_slow_reader |= has_read && self.sweeps_without_reading >= SLOW_READER_SWEEPS_MIN;
        // A client of Redis may send its whole pipeline before it reads.
        if has_read || has_sent || !owes_reading {
            self.sweeps_without_reading = 0;
        } else {
            self.sweeps_without_reading += 1;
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

    pub fn sweeps_without_reading(&self) -> u32 {
        self.sweeps_without_reading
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
                has_output: true,
            });
        }
        (progress.sweeps_without_sending(), progress.sweeps_without_reading())
    }

    #[test]
    fn a_client_that_reads_again_after_a_pause_is_slow() {
        let mut progress = ClientProgress::default();
        let after = |written_bytes| Observation { written_bytes, has_output: true, ..Observation::default() };
        (0..20).for_each(|_| progress.observe(&after(1)));
        assert!(!progress.is_slow_reader);
        progress.observe(&after(2));
        assert!(progress.is_slow_reader);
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
        assert_eq!([stalls(0, 0), stalls(1, 1), stalls(PROGRESS_BYTES_MIN, 0)], [(5, 4), (5, 0), (0, 0)]);
    }
}
