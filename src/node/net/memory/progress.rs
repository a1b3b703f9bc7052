//! Finds the clients that send slowly, and those that have stopped sending their request or reading their answers. Pure.
//!
//! The event loop observes each client once in each *sweep*. Time is counted in sweeps, so a pause of the process counts against
//! no client.

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

use std::time::Duration;

use crate::{AnswerKind, PortMemory};

/// Less input is no progress. Otherwise a client could keep the memory of its incomplete request with single bytes.
const PROGRESS_BYTES_MIN: usize = 1024;
/// An upload is slow if less than this has arrived between two sweeps.
const QUICK_UPLOAD_BYTES_MIN: usize = 64 * 1024;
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
    pub sweeps: u32,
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
    pub kernel_output_bytes: usize,
    /// The node leaves input in the socket for lack of memory.
    pub awaits_turn: bool,
    /// The number of the request for whose rest the node waits, and its arrived bytes.
    pub owed: Option<(u64, usize)>,
    /// Output waits for space in the socket. Output that waits for the loop's turn is not the client's fault.
    pub has_blocked_output: bool,
}

#[derive(Debug, Default)]
pub struct ClientProgress {
    /// The socket's total at the last sweep.
    read_bytes: u64,
    /// The written bytes that had left the kernel's buffer at the last sweep, less the kernel's overhead.
    delivered_bytes: i64,
    pub read_silence: ReadSilence,
    /// See [`Observation::owed`].
    owed: Option<(u64, usize)>,
    /// The arrived bytes of the owed request at its last progress.
    progress_bytes: usize,
    pub sweeps_without_sending: u32,
    slow_request: Option<u64>,
}

impl ClientProgress {
    pub fn observe(&mut self, now: &Observation) {
        let arrived_bytes = now.owed.map_or(0, |(_, bytes)| bytes);
        let before = std::mem::replace(&mut self.owed, now.owed);
        let same_request = before.filter(|(before, bytes)| {
            now.owed.is_some_and(|(request, _)| request == *before) && arrived_bytes >= *bytes
        });
        if let Some((request, bytes_before)) = same_request
            && arrived_bytes < bytes_before + QUICK_UPLOAD_BYTES_MIN
        {
            self.slow_request = Some(request);
        }
        let has_uploaded = same_request.is_some() && arrived_bytes >= self.progress_bytes + PROGRESS_BYTES_MIN;
        self.sweeps_without_sending += 1;
        if has_uploaded || same_request.is_none() {
            self.progress_bytes = arrived_bytes;
            self.sweeps_without_sending = 0;
        }
        let input_bytes = now.read_bytes - std::mem::replace(&mut self.read_bytes, now.read_bytes);
        let has_sent = has_uploaded || input_bytes >= PROGRESS_BYTES_MIN as u64;
        // A write alone shows no progress, because the kernel also takes small messages for a client that has stopped.
        let delivered_bytes = now.written_bytes as i64 - now.kernel_output_bytes as i64;
        let has_read = std::mem::replace(&mut self.delivered_bytes, delivered_bytes) < delivered_bytes;
        let owes_reading = now.has_blocked_output || now.kernel_output_bytes > 0;
        // A client may send its whole pipeline before it reads. So it can't read while the node holds up its input.
        if has_read || has_sent || !owes_reading {
            self.read_silence.on_progress();
        } else if !now.awaits_turn {
            self.read_silence.on_silence();
        }
    }

    /// Notes that the node holds up the client's input. Little input until the next sweep does not make the upload slow.
    pub fn on_wait(&mut self) {
        self.owed = None;
    }

    /// All transactions of Redis have the same number, so the next one must not inherit the verdict.
    pub fn on_request_end(&mut self) {
        self.slow_request = None;
    }

    pub fn is_slow(&self, request_number: u64) -> bool {
        self.slow_request == Some(request_number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sweeps without sending and without reading, after five sweeps with these rates.
    fn stalls(sent_bytes: usize, acknowledged_bytes: usize) -> (u32, u32) {
        let mut progress = ClientProgress::default();
        for sweep in 1..=5 {
            progress.observe(&Observation {
                read_bytes: (sweep * sent_bytes) as u64,
                written_bytes: 1000,
                kernel_output_bytes: 1000 - sweep * acknowledged_bytes,
                awaits_turn: false,
                owed: Some((0, sweep * sent_bytes)),
                has_blocked_output: true,
            });
        }
        (progress.sweeps_without_sending, progress.read_silence.sweeps)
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
            silence.sweeps - 1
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
    fn a_client_is_not_silent_while_the_node_holds_up_its_input() {
        let mut progress = ClientProgress::default();
        for awaits_turn in [false, true, true, false] {
            progress.observe(&Observation { awaits_turn, has_blocked_output: true, ..Observation::default() });
        }
        assert_eq!(progress.read_silence.sweeps, 2);
    }

    #[test]
    fn an_upload_is_slow_if_little_of_it_arrives_in_a_whole_sweep() {
        let is_slow = |(request, bytes)| {
            let mut progress = ClientProgress::default();
            progress.observe(&Observation { owed: Some((1, 0)), ..Observation::default() });
            progress.observe(&Observation { owed: Some((request, bytes)), ..Observation::default() });
            progress.is_slow(request)
        };
        assert_eq!([(1, 6000), (1, 600_000), (2, 6000)].map(is_slow), [true, false, false]);
    }

    #[test]
    fn any_reading_is_progress_but_sending_single_bytes_is_not() {
        assert_eq!([stalls(0, 0), stalls(1, 1), stalls(PROGRESS_BYTES_MIN, 0)], [(4, 5), (4, 0), (0, 0)]);
    }

    #[test]
    fn output_that_only_piles_up_in_the_kernel_is_no_progress() {
        let mut progress = ClientProgress::default();
        for bytes in [1000, 2000, 3000] {
            progress.observe(&Observation {
                written_bytes: bytes as u64,
                kernel_output_bytes: bytes,
                ..Observation::default()
            });
        }
        assert_eq!(progress.read_silence.sweeps, 3);
    }
}
