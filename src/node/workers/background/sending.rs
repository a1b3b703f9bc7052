//! Paces the snapshots that this node sends to other nodes, and the old log that it sends to learners. It only keeps the requests
//! and the time; it reads no file.
//!
//! While clients write, all transfers together get [`BYTES_PER_SECOND`]. They also get the growth of the log: once for each
//! waiting request, and once more. So the pace never keeps a receiver from gaining on the log.
//!
//! A receiver asks for one part at a time, so a distant one gets larger parts. It still gets at most `SNAPSHOT_PART_BYTES` in
//! each round trip.

use std::collections::VecDeque;
use std::time::Duration;

use raftkv_base::Moment;
use raftkv_disk::BLOCK_BYTES;
use raftkv_raft::{Fetch, SnapshotRead};

const BYTES_PER_SECOND: u64 = 64 * 1024 * 1024;
/// The size of a paced part, on a fast link. The net thread serves nobody else while it copies a part.
const PART_BYTES: u64 = 128 * 1024;
/// The time in which a transfer earns one such part.
const PART_INTERVAL: Duration = Duration::from_nanos(PART_BYTES * 1_000_000_000 / BYTES_PER_SECOND);
/// Transfers run at full speed after the log has not grown for this time.
const QUIET_AFTER: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(super) enum WantedPart {
    Snapshot(SnapshotRead),
    /// Consensus asks only once, so each of these needs its reply.
    Log(Fetch),
}

#[derive(Default)]
pub(super) struct SnapshotSender {
    /// At most one request of each node for a snapshot.
    asked: VecDeque<WantedPart>,
    sent_at: Moment,
    /// The size of the log at the last part.
    log_bytes: u64,
    /// Until then, clients count as writing.
    paced_until: Moment,
}

impl SnapshotSender {
    pub fn ask(&mut self, wanted: WantedPart) {
        if let WantedPart::Snapshot(read) = &wanted {
            self.asked.retain(|earlier| !matches!(earlier, WantedPart::Snapshot(earlier) if earlier.to == read.to));
        }
        self.asked.push_back(wanted);
    }

    pub fn due_at(&self) -> Option<Moment> {
        let interval = if self.sent_at < self.paced_until { PART_INTERVAL } else { Duration::ZERO };
        self.asked.front().map(|_| self.sent_at + interval)
    }

    /// The next request whose time has come, and the most bytes for its part: whole blocks.
    pub fn take_due(&mut self, now: Moment, log_bytes: u64) -> Option<(WantedPart, u64)> {
        self.due_at().filter(|at| *at <= now)?;
        let grown = log_bytes.saturating_sub(std::mem::replace(&mut self.log_bytes, log_bytes));
        let elapsed = now.since(std::mem::replace(&mut self.sent_at, now));
        if grown > 0 {
            self.paced_until = now + QUIET_AFTER;
        }
        let for_growth = (self.asked.len() as u64 + 1) * grown;
        let earned = PART_BYTES.max((elapsed.as_secs_f64() * BYTES_PER_SECOND as f64) as u64) + for_growth;
        let bytes_max = if now < self.paced_until { earned.next_multiple_of(BLOCK_BYTES) } else { u64::MAX };
        Some((self.asked.pop_front()?, bytes_max))
    }
}

#[cfg(test)]
mod tests {
    use raftkv_base::limits::SNAPSHOT_PART_BYTES;
    use raftkv_base::{EntryId, LogIndex};
    use raftkv_replica::testing::node;

    use super::*;

    fn request(to: u32) -> WantedPart {
        let (at_least, confirmed) = (LogIndex(1), LogIndex(1));
        WantedPart::Snapshot(SnapshotRead { to: node(to), at_least, confirmed, last: EntryId::default(), offset: 0 })
    }

    /// The MiB that a receiver gets in 1 s, if it needs `round_trip` to ask for the next part.
    fn mebibytes_sent(round_trip: Duration, log_mib_per_second: u64) -> u64 {
        let (mut sender, mut now, mut sent) = (SnapshotSender::default(), Moment::ZERO, 0);
        while now < Moment::ZERO + Duration::from_secs(1) {
            sender.ask(request(2));
            now = sender.due_at().unwrap().max(now + round_trip);
            let log_bytes = (log_mib_per_second << 20) * now.0 / 1_000_000_000;
            sent += sender.take_due(now, log_bytes).unwrap().1.min(SNAPSHOT_PART_BYTES as u64);
        }
        sent >> 20
    }

    #[test]
    fn only_writes_limit_a_transfer_and_it_stays_faster_than_the_log() {
        let [fast, slow] = [1, 40].map(Duration::from_millis);
        assert_eq!([fast, slow].map(|round_trip| mebibytes_sent(round_trip, 0)), [1000, 25]);
        assert_eq!([fast, slow].map(|round_trip| mebibytes_sent(round_trip, 1)), [66, 25]);
        assert!((66..69).contains(&mebibytes_sent(Duration::from_micros(3800), 1)));
        assert!((264..268).contains(&mebibytes_sent(fast, 100)));
    }

    #[test]
    fn each_of_many_receivers_gets_more_than_the_log_grows_between_its_turns() {
        let mut sender = SnapshotSender::default();
        (2..=8).map(request).for_each(|wanted| sender.ask(wanted));
        let grown = 100_000;
        let (_, bytes_max) = sender.take_due(Moment::ZERO + PART_INTERVAL, grown).unwrap();
        assert!(bytes_max > 7 * grown, "{bytes_max}");
    }

    #[test]
    fn receivers_take_turns_and_a_repeated_request_replaces_the_first() {
        let mut sender = SnapshotSender::default();
        let log = |lo| WantedPart::Log(Fetch { lo: LogIndex(lo), hi: LogIndex(9) });
        [request(2), request(3), log(1), log(5), request(3)].into_iter().for_each(|wanted| sender.ask(wanted));
        let mut next = |now| match sender.take_due(now, 1) {
            Some((WantedPart::Snapshot(read), _)) => format!("node {}", read.to),
            Some((WantedPart::Log(fetch), _)) => format!("entry {}", fetch.lo),
            None => "none".to_string(),
        };
        let times = [0, 0, 1, 2, 3, 4].map(|parts| Moment::ZERO + parts * PART_INTERVAL);
        assert_eq!(times.map(&mut next), ["node 2", "none", "entry 1", "entry 5", "node 3", "none"]);
    }
}
