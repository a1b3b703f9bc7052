//! Runs the pacer against a model of a leader with group commit. Times are in microseconds.

use std::collections::VecDeque;

use raftkv_base::Random;

use super::controller::LONE_REQUESTS_MIN;
use super::*;

const STEP: u64 = 100;
const MS: u64 = 1000;
const SECOND: u64 = 1000 * MS;

#[derive(Clone, Copy, Debug)]
enum Machine {
    /// Each fsync takes this long.
    Steady(u64),
    /// The disk allows 250 fsyncs a second, in periods of this length.
    Throttled(u64),
    /// The disk stands still for 40 of each 130 ms, whatever its load.
    StallingDisk,
    /// The same, but only in one of six such times.
    RarelyStallingDisk,
    /// The same, but only until this time.
    BrieflyStallingDisk(u64),
    /// Like `StallingDisk`, for the whole machine.
    StallingHost,
}

#[derive(Clone, Copy)]
enum Clients {
    /// 500 writes a second, at random moments.
    OpenLoop,
    ClosedLoop(usize),
}

#[derive(Default)]
struct Leader {
    pacer: BatchPacer,
    now: u64,
    /// The arrival of each open write. Each write counts as an entry.
    open: VecDeque<u64>,
    proposed: u64,
    committed: u64,
    /// The end of the running fsync, and its last entry.
    fsync: Option<(u64, u64)>,
    fsyncs_in_period: u64,
}

#[derive(Debug)]
struct Figures {
    p99: u64,
    /// The time for which writes have waited for their batch.
    collecting: u64,
}

impl Leader {
    fn run(&mut self, machine: Machine, clients: Clients, seconds: u64) -> Figures {
        let mut random = Random::new(self.now);
        let mut latencies = Vec::new();
        let mut collecting = 0;
        for _ in 0..seconds * SECOND / STEP {
            self.now += STEP;
            let has_arrival = match clients {
                Clients::OpenLoop => random.next().is_multiple_of(2 * MS / STEP),
                Clients::ClosedLoop(count) => self.open.len() < count,
            };
            self.open.extend(has_arrival.then_some(self.now));
            if matches!(machine, Machine::StallingHost) && self.is_in_stall() {
                continue;
            }
            if let Some((_, last)) = self.fsync.take_if(|(end, _)| *end <= self.now) {
                latencies.extend(self.open.drain(..(last - self.committed) as usize).map(|arrival| self.now - arrival));
                self.committed = last;
            }
            collecting += self.turn();
            self.begin_fsync(machine);
        }
        latencies.sort_unstable();
        Figures { p99: latencies[latencies.len() * 99 / 100], collecting }
    }

    fn is_in_stall(&self) -> bool {
        self.now % (130 * MS) >= 90 * MS
    }

    /// Returns the time for which this turn lets writes wait.
    fn turn(&mut self) -> u64 {
        let now = Moment(self.now * 1000);
        self.pacer.tick(now, Duration::ZERO);
        self.pacer.on_turn(now, LogIndex(self.committed));
        let queued = self.committed + self.open.len() as u64 - self.proposed;
        if queued == 0 {
            return 0;
        }
        if let Some(until) = self.pacer.collects_until(now) {
            assert!(until.since(now) <= INTERVAL_MAX);
            return STEP;
        }
        self.proposed += queued;
        self.pacer.on_batch(now, LogIndex(self.proposed), queued as usize);
        0
    }

    fn begin_fsync(&mut self, machine: Machine) {
        let may_begin = match machine {
            Machine::Throttled(period) => {
                if self.now.is_multiple_of(period) {
                    self.fsyncs_in_period = 0;
                }
                self.fsyncs_in_period < 250 * period / SECOND
            }
            Machine::StallingDisk => !self.is_in_stall(),
            Machine::RarelyStallingDisk => !(self.is_in_stall() && (self.now / (130 * MS)).is_multiple_of(6)),
            Machine::BrieflyStallingDisk(until) => !(self.is_in_stall() && self.now < until),
            Machine::Steady(_) | Machine::StallingHost => true,
        };
        if may_begin && self.fsync.is_none() && self.proposed > self.committed {
            let takes = if let Machine::Steady(takes) = machine { takes } else { 700 };
            self.fsync = Some((self.now + takes, self.proposed));
            self.fsyncs_in_period += 1;
        }
    }
}

const THROTTLED: Machine = Machine::Throttled(100 * MS);

fn pacing_leader() -> Leader {
    let mut leader = Leader::default();
    assert!(leader.run(THROTTLED, Clients::OpenLoop, 3).collecting > 0);
    leader
}

#[test]
fn pacing_shortens_the_tail_whatever_the_period_of_the_limit() {
    for (clients, periods_ms) in [(Clients::OpenLoop, [40, 100, 1000]), (Clients::ClosedLoop(8), [40, 100, 300])] {
        for period_ms in periods_ms {
            let [paced, unpaced] = [true, false].map(|may_pace| {
                let mut leader = Leader::default();
                if !may_pace {
                    leader.pacer.controller.suspend_for_ever();
                }
                leader.run(Machine::Throttled(period_ms * MS), clients, 6);
                leader.run(Machine::Throttled(period_ms * MS), clients, 20).p99
            });
            assert!(paced < unpaced / 2, "period of {period_ms} ms: a p99 of {paced} us instead of {unpaced} us");
        }
    }
}

#[test]
fn no_write_waits_for_a_slow_disk_or_a_host_that_stalls() {
    for machine in [Machine::Steady(300), Machine::Steady(4 * MS), Machine::Steady(30 * MS), Machine::StallingHost] {
        for clients in [Clients::OpenLoop, Clients::ClosedLoop(64)] {
            assert_eq!(Leader::default().run(machine, clients, 10).collecting, 0, "{machine:?}");
        }
    }
}

#[test]
fn a_disk_that_turns_slow_starts_no_pacing() {
    let mut leader = Leader::default();
    leader.run(Machine::Steady(300), Clients::OpenLoop, 1);
    assert_eq!(leader.run(Machine::Steady(30 * MS), Clients::OpenLoop, 10).collecting, 0);
}

#[test]
fn a_lone_writer_does_not_wait() {
    assert_eq!(Leader::default().run(THROTTLED, Clients::ClosedLoop(1), 10).collecting, 0);
    let after_others = pacing_leader().run(THROTTLED, Clients::ClosedLoop(1), 10);
    assert!(Duration::from_micros(after_others.collecting) <= LONE_REQUESTS_MIN * INTERVAL_MAX, "{after_others:?}");
}

#[test]
fn pacing_ends_within_seconds_after_the_limit() {
    let mut leader = pacing_leader();
    leader.run(Machine::Steady(700), Clients::OpenLoop, 8);
    assert_eq!(leader.run(Machine::Steady(700), Clients::OpenLoop, 5).collecting, 0);
}

#[test]
fn pacing_is_suspended_if_it_does_not_shorten_the_stalls_and_is_tried_again_later() {
    let mut leader = Leader::default();
    assert!(leader.run(Machine::StallingDisk, Clients::OpenLoop, 5).collecting > 0);
    assert_eq!(leader.run(Machine::StallingDisk, Clients::OpenLoop, 15).collecting, 0);
    assert!(leader.run(THROTTLED, Clients::OpenLoop, 10).collecting > 0);
}

#[test]
fn rare_stalls_with_another_cause_do_not_sustain_the_pacing_after_the_limit() {
    let mut leader = pacing_leader();
    leader.run(Machine::RarelyStallingDisk, Clients::OpenLoop, 14);
    assert_eq!(leader.run(Machine::RarelyStallingDisk, Clients::OpenLoop, 10).collecting, 0);
}

#[test]
fn the_tail_of_a_burst_at_a_throttled_idle_leader_is_shorter_than_a_stall() {
    let burst = Leader::default().run(THROTTLED, Clients::OpenLoop, 6);
    assert!(burst.p99 < 30 * MS, "{burst:?}");
}

#[test]
fn passing_stalls_slow_two_writers_only_briefly_whether_or_not_they_outlast_the_probe() {
    for (until, seconds) in [(300 * MS, 1), (700 * MS, 2)] {
        let mut leader = Leader::default();
        assert!(leader.run(Machine::BrieflyStallingDisk(until), Clients::ClosedLoop(2), seconds).collecting > 0);
        assert_eq!(leader.run(Machine::Steady(700), Clients::ClosedLoop(2), 5).collecting, 0);
    }
}
