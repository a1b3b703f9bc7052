//! Decides whether a frame that is still arriving shows that its sender is alive. Pure.
//!
//! No message overtakes a frame, and the largest entry takes 13 s at 1 Mbit/s. So the links report such a frame to consensus, in
//! place of the heartbeats and replies that wait behind it.
//!
//! The rule is a token bucket. Each received byte adds the time that it takes at [`RATE_MIN_BYTES_PER_S`], and the frame counts while
//! time is left. So a link may deliver in bursts, or wait for a retransmission, but a trickle never counts.

use std::time::Duration;

use raftkv_base::Moment;

/// The pause between two reports. It is half of the default heartbeat interval. A frame that arrives faster causes no report.
pub(super) const REPORT_INTERVAL: Duration = Duration::from_millis(25);
/// Four followers that share 1 Mbit/s each get a little more.
const RATE_MIN_BYTES_PER_S: u64 = 24_000;
/// The bucket's capacity, and also its largest deficit. A failure in the middle of a frame delays the election by up to this time.
const BUCKET_CAPACITY: Duration = Duration::from_secs(1);
/// A first read of this size starts with a full bucket. A large frame begins with a burst, which overflows the queue of a narrow link.
/// So its first packet is often followed by a wait for retransmissions.
pub(super) const FULL_PACKET_BYTES_MIN: usize = 1000;

/// Where the input of a link ends after a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InputEnd {
    BetweenFrames,
    WithinFrame,
}

/// The progress of the input on one inbound link.
#[derive(Debug)]
pub(super) struct Arrival {
    read_at: Moment,
    end: InputEnd,
    /// The input counts as a sign of life until then. It is at most [`BUCKET_CAPACITY`] after `read_at`.
    counts_until: Moment,
}

impl Arrival {
    pub fn new(now: Moment) -> Arrival {
        Arrival { read_at: now, end: InputEnd::BetweenFrames, counts_until: now }
    }

    /// The time of the last input.
    pub fn read_at(&self) -> Moment {
        self.read_at
    }

    #[inline]
    pub fn on_read(&mut self, now: Moment, bytes: usize, end: InputEnd) {
        // A link that pauses between its bursts also pauses after the last burst of a frame.
        let follows_pause = self.end == InputEnd::WithinFrame && now.since(self.read_at) >= REPORT_INTERVAL;
        self.counts_until = if end == InputEnd::WithinFrame || follows_pause {
            let earliest = match self.end {
                InputEnd::WithinFrame => now - BUCKET_CAPACITY,
                InputEnd::BetweenFrames if bytes >= FULL_PACKET_BYTES_MIN => now + BUCKET_CAPACITY,
                InputEnd::BetweenFrames => now,
            };
            let added = Duration::from_micros(bytes as u64 * 1_000_000 / RATE_MIN_BYTES_PER_S);
            (self.counts_until.max(earliest) + added).min(now + BUCKET_CAPACITY)
        } else {
            now
        };
        self.read_at = now;
        self.end = end;
    }

    #[inline]
    pub fn is_progressing(&self, now: Moment) -> bool {
        now < self.counts_until
    }
}

#[cfg(any(test, feature = "mutants"))]
impl Arrival {
    pub fn check_invariants(&self, now: Moment) {
        assert!(self.read_at <= now, "{self:?} lies after {now:?}");
        assert!(self.counts_until <= self.read_at + BUCKET_CAPACITY, "the bucket overflows: {self:?}");
    }
}

#[cfg(test)]
mod tests {
    use super::InputEnd::{BetweenFrames, WithinFrame};
    use super::*;

    fn at(ms: u64) -> Moment {
        Moment::ZERO + Duration::from_millis(ms)
    }

    /// A frame gets `bytes` every `pause_ms` during `period_ms`. Returns the milliseconds in which it counts.
    fn counted_ms(arrival: &mut Arrival, period_ms: std::ops::Range<u64>, bytes: usize, pause_ms: u64) -> usize {
        let counts = |ms: &u64| {
            if ms.is_multiple_of(pause_ms) {
                arrival.on_read(at(*ms), bytes, WithinFrame);
            }
            arrival.is_progressing(at(*ms))
        };
        period_ms.filter(counts).count()
    }

    #[test]
    fn a_frame_counts_without_a_gap_at_one_megabit_in_packets_or_bursts_and_at_a_quarter_of_that() {
        for (bytes, pause_ms) in [(1448, 12), (32_768, 263), (65_536, 525), (1448, 49)] {
            assert_eq!(counted_ms(&mut Arrival::new(at(0)), 0..10_000, bytes, pause_ms), 10_000, "{bytes}");
        }
    }

    #[test]
    fn a_trickle_does_not_count_even_after_a_quick_beginning_but_a_recovered_link_does() {
        for (bytes, pause_ms) in [(1, 1), (100, 10), (1448, 120), (8192, 1000)] {
            let mut arrival = Arrival::new(at(0));
            arrival.on_read(at(0), 1 << 20, WithinFrame);
            counted_ms(&mut arrival, 0..3000, bytes, pause_ms);
            assert_eq!(counted_ms(&mut arrival, 3000..60_000, bytes, pause_ms), 0, "{bytes}");
            counted_ms(&mut arrival, 60_000..60_300, 1448, 12);
            assert!(arrival.is_progressing(at(60_300)), "{bytes}");
        }
    }

    #[test]
    fn only_a_full_first_packet_excuses_a_wait_for_retransmissions() {
        assert_eq!([1448, 24].map(|bytes| counted_ms(&mut Arrival::new(at(0)), 0..5000, bytes, 5000)), [1000, 1]);
    }

    #[test]
    fn a_complete_frame_excuses_a_silence_only_on_a_link_that_has_paused_within_it() {
        for (last_read_ms, is_excused) in [(1, false), (263, true)] {
            let mut arrival = Arrival::new(at(0));
            arrival.on_read(at(0), 32_768, WithinFrame);
            arrival.on_read(at(last_read_ms), 30_000, BetweenFrames);
            assert_eq!(arrival.is_progressing(at(last_read_ms + 240)), is_excused);
            arrival.on_read(at(600), 40, BetweenFrames);
            assert!(!arrival.is_progressing(at(600)));
        }
    }
}
