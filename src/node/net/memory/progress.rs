//! Finds the clients that send slowly, and those that have stopped sending their request or reading their replies. Pure.
//!
//! The event loop observes each client once in each *sweep*. Time is counted in sweeps, so a pause of the process counts against
//! no client.

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

use std::time::Duration;

use crate::memory::ledger::UPLOAD_START_BYTES;
use crate::memory::socket_buffers::KernelMemory;
use crate::{PortMemory, ReplyKind};

/// Less input is no progress. Otherwise a client could keep the memory of its incomplete request with single bytes.
const PROGRESS_BYTES_MIN: u64 = 1024;
/// An upload is slow if less than this has arrived between two sweeps.
const QUICK_UPLOAD_BYTES_MIN: usize = 256 * 1024;
/// The first upload of a connection counts as slow after it has waited for this many sweeps.
const FIRST_UPLOAD_WAIT_SWEEPS: u32 = 6;
/// A client whose last upload was quick may pause for this many sweeps, for example to repeat a lost packet.
const QUICK_CLIENT_PAUSE_SWEEPS: u32 = 3;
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
    /// The kind of a watcher that holds memory for which replies wait.
    pub fn for_watcher(memory: &PortMemory, has_short_history: bool) -> StalledClient {
        if has_short_history && !memory.has_memory_for(ReplyKind::WatchPage) {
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

/// The time for which a client has left its output unread. In each sweep, the owner notes progress or counts the sweep.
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

    /// Whether this `reader` has stopped. The first sweep may come right after the last progress, and does not count.
    pub fn is_stall(self, reader: StalledClient, jam_deadline: Duration, sweep_interval: Duration) -> bool {
        let is_slow = sweep_interval * self.pause_sweeps_max >= SLOW_READER_PAUSE_MIN;
        let reader = if is_slow { StalledClient::SlowReader } else { reader };
        sweep_interval * self.sweeps > reader.deadline(jam_deadline)
    }
}

/// The state of a connection at a sweep.
#[derive(Clone, Copy, Debug, Default)]
pub struct Observation {
    /// Running totals of the socket's bytes.
    pub read_bytes: u64,
    pub written_bytes: u64,
    /// The kernel's output falls as the client reads, long before the socket takes more.
    pub kernel: KernelMemory,
    /// The node leaves input in the socket for lack of memory, and has done so at this many earlier sweeps in a row.
    pub awaits_turn: bool,
    pub wait_sweeps: u32,
    /// The wait is so new that even a quick client may not have filled its socket yet.
    pub has_just_queued: bool,
    pub request_number: u64,
    /// The arrived bytes of the request, if the node waits for its rest.
    pub owed_bytes: Option<usize>,
    /// Output waits for space in the socket. Output that waits for the loop's turn is not the client's fault.
    pub has_blocked_output: bool,
}

#[derive(Debug, Default)]
pub struct ClientProgress {
    last: Observation,
    pub read_silence: ReadSilence,
    /// [`Observation::read_bytes`] at the last progress of the owed request. All input counts, because the streams of HTTP/2 share a link.
    progress_bytes: u64,
    pub sweeps_without_sending: u32,
    slow_sweeps: u32,
    slow_request: Option<u64>,
    /// The request that follows the client's last large one, and whether that large one was slow.
    next_request: u64,
    was_slow: Option<bool>,
}

impl ClientProgress {
    pub fn observe(&mut self, now: Observation) {
        let last = std::mem::replace(&mut self.last, now);
        let same_request = last.request_number == now.request_number;
        let arrived_bytes = now.owed_bytes.unwrap_or(0);
        let bytes_before = last.owed_bytes.filter(|before| same_request && now.owed_bytes >= Some(*before));
        let has_uploaded = bytes_before.is_some() && now.read_bytes >= self.progress_bytes + PROGRESS_BYTES_MIN;
        self.sweeps_without_sending += 1;
        if has_uploaded || bytes_before.is_none() {
            self.progress_bytes = now.read_bytes;
            self.sweeps_without_sending = 0;
        }
        let sends_slowly = bytes_before.is_some_and(|before| arrived_bytes < before + QUICK_UPLOAD_BYTES_MIN);
        self.slow_sweeps = if sends_slowly { self.slow_sweeps + 1 } else { 0 };
        // A quick client sends the start of an upload at once or not at all.
        let has_slow_start = has_uploaded && arrived_bytes <= UPLOAD_START_BYTES;
        let slow_sweeps_max = if self.is_known_as_quick() && !has_slow_start { QUICK_CLIENT_PAUSE_SWEEPS } else { 0 };
        if self.slow_sweeps > slow_sweeps_max || (now.awaits_turn && same_request && self.seems_slow(&last, &now)) {
            self.slow_request = Some(now.request_number);
        }
        let has_sent = has_uploaded || now.read_bytes - last.read_bytes >= PROGRESS_BYTES_MIN;
        // A write alone shows no progress, because the kernel also takes small messages for a client that has stopped.
        let has_read =
            now.written_bytes + last.kernel.output_bytes as u64 > last.written_bytes + now.kernel.output_bytes as u64;
        let owes_reading = now.has_blocked_output || now.kernel.output_bytes > 0;
        // A client may send its whole pipeline before it reads. So it can't read while the node holds up its input.
        if has_read || has_sent || !owes_reading {
            self.read_silence.on_progress();
        } else if !now.awaits_turn {
            self.read_silence.sweeps += 1;
        }
    }

    /// Judges a waiting upload. Hundreds of slow ones would hold up a quick client for long, if each first needed a turn to show its
    /// rate. A quick client fills its socket at once. A small socket shows nothing, so the client's last upload counts too.
    fn seems_slow(&self, last: &Observation, now: &Observation) -> bool {
        let has_grown = last.read_bytes == now.read_bytes && last.kernel.input_bytes < now.kernel.input_bytes;
        let is_filling = has_grown && !last.has_just_queued;
        last.awaits_turn && (is_filling || self.was_slow.unwrap_or(now.wait_sweeps >= FIRST_UPLOAD_WAIT_SWEEPS))
    }

    /// Notes that the node holds up the client's input. Little input until the next sweep does not make the upload slow.
    pub fn on_wait(&mut self) {
        self.last.owed_bytes = None;
    }

    /// Records whether the finished request was slow. The verdict must not stay, because all transactions of Redis share one number.
    pub fn on_request_end(&mut self, next_request: u64) {
        if std::mem::replace(&mut self.next_request, next_request) != next_request {
            self.was_slow = Some(self.slow_request.take().is_some());
        }
    }

    pub fn is_known_as_quick(&self) -> bool {
        self.was_slow == Some(false)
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
            progress.observe(Observation {
                read_bytes: (sweep * sent_bytes) as u64,
                written_bytes: 1000,
                kernel: KernelMemory { input_bytes: 0, output_bytes: 1000 - sweep * acknowledged_bytes },
                owed_bytes: Some(sweep * sent_bytes),
                has_blocked_output: true,
                ..Observation::default()
            });
        }
        (progress.sweeps_without_sending, progress.read_silence.sweeps)
    }

    #[test]
    fn a_socket_that_a_sweep_finds_half_full_at_the_start_of_a_wait_makes_no_upload_slow() {
        for has_just_queued in [true, false] {
            let mut progress = ClientProgress::default();
            for (input_bytes, has_just_queued) in [(20_000, has_just_queued), (32_000, false), (32_000, false)] {
                let kernel = KernelMemory { input_bytes, output_bytes: 0 };
                progress.observe(Observation { kernel, awaits_turn: true, has_just_queued, ..Observation::default() });
            }
            assert_eq!(progress.is_slow(0), !has_just_queued);
        }
    }

    #[test]
    fn a_watcher_that_has_read_again_after_a_pause_gets_the_longest_deadline() {
        let deadline_s = |pause_s: u32| {
            let mut silence = ReadSilence { sweeps: pause_s, ..ReadSilence::default() };
            silence.on_progress();
            while !silence.is_stall(StalledClient::Watcher, Duration::from_millis(500), Duration::from_secs(1)) {
                silence.sweeps += 1;
            }
            silence.sweeps - 1
        };
        assert_eq!([0, 1, 100].map(deadline_s), [5, 30, 30]);
    }

    #[test]
    fn a_watcher_gets_less_time_only_while_waiting_pages_are_about_to_leave_the_history() {
        let kind = |(eighths, has_short_history): (usize, bool)| {
            let memory = PortMemory { reply_bytes: eighths << 20, ..PortMemory::unused(8 << 20) };
            StalledClient::for_watcher(&memory, has_short_history)
        };
        let expected = [StalledClient::Watcher, StalledClient::Watcher, StalledClient::BlockingWatcher];
        assert_eq!([(5, false), (4, true), (5, true)].map(kind), expected);
    }

    #[test]
    fn a_client_is_not_silent_while_the_node_holds_up_its_input() {
        let mut progress = ClientProgress::default();
        for awaits_turn in [false, true, true, false] {
            progress.observe(Observation { awaits_turn, has_blocked_output: true, ..Observation::default() });
        }
        assert_eq!(progress.read_silence.sweeps, 2);
    }

    /// The sweeps until the request 2 counts as slow, up to 10. `was_slow` describes the client's earlier upload.
    fn sweeps_until_slow(was_slow: Option<bool>, at_sweep: impl Fn(u32) -> Observation) -> Option<u32> {
        let mut progress = ClientProgress::default();
        if let Some(was_slow) = was_slow {
            progress.slow_request = was_slow.then_some(1);
            progress.on_request_end(2);
        }
        (0..10).find(|sweep| {
            progress.observe(Observation { request_number: 2, ..at_sweep(*sweep) });
            progress.is_slow(2)
        })
    }

    #[test]
    fn an_upload_is_slow_if_little_arrives_in_a_sweep_but_a_quick_client_may_pause() {
        let sweeps = |(was_slow, first_bytes, bytes): (_, usize, usize)| {
            sweeps_until_slow(was_slow, |sweep| Observation {
                read_bytes: (first_bytes + sweep as usize * bytes) as u64,
                owed_bytes: Some(first_bytes + sweep as usize * bytes),
                ..Observation::default()
            })
        };
        assert_eq!([(None, 0, 6000), (Some(true), 0, 600_000)].map(sweeps), [Some(1), None]);
        let of_quick_client =
            [(100_000, 6000), (1, 0), (1, 6000)].map(|(first, bytes)| sweeps((Some(false), first, bytes)));
        assert_eq!(of_quick_client, [Some(4), Some(4), Some(1)]);
    }

    #[test]
    fn a_waiting_upload_is_slow_if_its_socket_still_fills_or_its_client_has_not_been_quick() {
        let sweeps = |(was_slow, bytes): (_, usize)| {
            sweeps_until_slow(was_slow, |wait_sweeps| {
                let kernel = KernelMemory { input_bytes: 9000 + wait_sweeps as usize * bytes, output_bytes: 0 };
                Observation { awaits_turn: true, wait_sweeps, kernel, ..Observation::default() }
            })
        };
        let clients = [(Some(false), 4000), (Some(true), 0), (None, 0), (Some(false), 0)];
        assert_eq!(clients.map(sweeps), [Some(1), Some(1), Some(FIRST_UPLOAD_WAIT_SWEEPS), None]);
    }

    #[test]
    fn any_reading_is_progress_but_sending_single_bytes_is_not() {
        assert_eq!([stalls(0, 0), stalls(1, 1), stalls(PROGRESS_BYTES_MIN as usize, 0)], [(4, 5), (4, 0), (0, 0)]);
    }

    #[test]
    fn an_upload_has_not_stalled_while_other_streams_take_its_link() {
        let mut progress = ClientProgress::default();
        for read_bytes in [10_000, 20_000, 30_000] {
            progress.observe(Observation { read_bytes, owed_bytes: Some(5000), ..Observation::default() });
        }
        assert_eq!(progress.sweeps_without_sending, 0);
    }

    #[test]
    fn output_that_only_piles_up_in_the_kernel_is_no_progress() {
        let mut progress = ClientProgress::default();
        for bytes in [1000, 2000, 3000] {
            progress.observe(Observation {
                written_bytes: bytes as u64,
                kernel: KernelMemory { input_bytes: 0, output_bytes: bytes },
                ..Observation::default()
            });
        }
        assert_eq!(progress.read_silence.sweeps, 3);
    }
}
