//! The windows of several loops, against a model of a cluster with group commit.

use std::collections::VecDeque;
use std::net::Ipv4Addr;

use raftkv_api::access::UserId;
use raftkv_api::{Error, Outcome};
use raftkv_base::Revision;

use super::*;

const STEP_US: u64 = 100;
const BYTES_PER_US: u64 = 20;
const WRITE: Demand = Demand { class: RequestClass::Writes, memory_bytes: 32_000, work_bytes: 0 };

fn enqueue(scheduler: &mut Scheduler<()>) {
    enqueue_from(scheduler, 0);
}

fn enqueue_from(scheduler: &mut Scheduler<()>, connection: u64) {
    scheduler.enqueue(
        RequestClass::Writes,
        Flow::new(UserId::NOBODY, Ipv4Addr::LOCALHOST.into(), connection),
        WRITE.cost(),
        (),
    );
}

/// A request passes a processor, waits for the running fsync and for its own, and takes a round trip.
#[derive(Default)]
struct Cluster {
    fsync_us: u64,
    round_trip_us: u64,
    objective: Objective,
    loops: Vec<Scheduler<()>>,
    now_us: u64,
    busy_until_us: u64,
    /// The time of the reply, the time of the admission, the loop and the charge.
    in_flight: VecDeque<(u64, u64, usize, Charge)>,
}

#[derive(Debug)]
struct Figures {
    /// For each loop, in percent of the processor's capacity.
    rates: Vec<u64>,
    delay_max_us: u64,
}

impl Cluster {
    fn add_flooded_loop(&mut self) {
        self.loops.push(Scheduler::default());
        enqueue(self.loops.last_mut().unwrap());
    }

    fn run(&mut self, seconds: u64) -> Figures {
        let mut figures = Figures { rates: vec![0; self.loops.len()], delay_max_us: 0 };
        for _ in 0..seconds * 1_000_000 / STEP_US {
            self.now_us += STEP_US;
            while let Some(&(_, sent, at, charge)) = self.in_flight.front().filter(|first| first.0 <= self.now_us) {
                self.in_flight.pop_front();
                self.loops[at].on_reply(charge, &Ok(Outcome::Put { revision: Revision(1) }));
                figures.rates[at] += WRITE.cost();
                figures.delay_max_us = figures.delay_max_us.max(self.now_us - sent);
            }
            (0..self.loops.len()).for_each(|at| self.admit(at));
        }
        figures.rates.iter_mut().for_each(|bytes| *bytes /= seconds * BYTES_PER_US * 10_000);
        figures
    }

    fn admit(&mut self, at: usize) {
        let scheduler = &mut self.loops[at];
        scheduler.tick(Moment(self.now_us * 1000), self.now_us / 1_000_000, self.objective);
        while let Some((_, part)) = scheduler.next() {
            self.busy_until_us = self.busy_until_us.max(self.now_us) + WRITE.cost() / BYTES_PER_US;
            let replied = self.busy_until_us.next_multiple_of(self.fsync_us) + self.fsync_us + self.round_trip_us;
            self.in_flight.push_back((replied, self.now_us, at, scheduler.admit(part, WRITE)));
            enqueue(scheduler);
        }
    }
}

#[test]
fn the_window_fills_a_fast_disk_a_slow_disk_and_a_long_link_without_a_long_queue() {
    // One cluster passes all cases, so the window must follow each change.
    let mut cluster = Cluster::default();
    cluster.add_flooded_loop();
    for (fsync_us, round_trip_us, delay_max_us) in [(50_000, 0, 450_000), (500, 0, 60_000), (500, 30_000, 130_000)] {
        cluster.fsync_us = fsync_us;
        cluster.round_trip_us = round_trip_us;
        cluster.objective = Objective::Throughput;
        cluster.run(16);
        let alone = cluster.run(16);
        assert!(alone.rates[0] >= 90, "{fsync_us}, {round_trip_us}: {alone:?}");
        cluster.objective = Objective::Latency;
        cluster.run(1);
        let shared = cluster.run(16);
        assert!(shared.rates[0] >= 80 && shared.delay_max_us < delay_max_us, "{fsync_us}, {round_trip_us}: {shared:?}");
    }
}

#[test]
fn late_loops_get_their_share_and_do_not_push_the_delay_up() {
    let mut cluster =
        Cluster { fsync_us: 500, round_trip_us: 30_000, objective: Objective::Latency, ..Cluster::default() };
    for _ in 0..3 {
        cluster.add_flooded_loop();
        cluster.run(10);
    }
    cluster.run(20);
    let figures = cluster.run(16);
    assert!(figures.rates.iter().all(|rate| *rate >= 20) && figures.delay_max_us < 250_000, "{figures:?}");
}

#[test]
fn small_requests_and_keep_alives_have_bounded_capacity_beside_a_full_window() {
    let mut scheduler = Scheduler::<()>::default();
    let mut admitted = |demand| (0..100_000).take_while(|_| scheduler.try_admit(demand).is_some()).count();
    assert_eq!(admitted(Demand { memory_bytes: 1 << 20, ..WRITE }), 3);
    assert_eq!(admitted(Demand { memory_bytes: 1024, ..WRITE }), 48);
    assert_eq!(admitted(Demand { class: RequestClass::KeepAlives, memory_bytes: 1024, work_bytes: 0 }), 1024 + 48);
}

#[test]
fn all_waiters_go_on_only_if_a_request_times_out_and_none_is_served() {
    for (other_reply, released) in
        [(Ok(Outcome::Put { revision: Revision(1) }), 2), (Err(Error::new(ErrorCode::Busy, "")), 100)]
    {
        let mut scheduler = Scheduler::default();
        let charges = Vec::from_iter(std::iter::from_fn(|| scheduler.try_admit(WRITE)));
        (0..100).for_each(|connection| enqueue_from(&mut scheduler, connection));
        scheduler.on_reply(charges[0], &other_reply);
        scheduler.on_reply(charges[1], &Err(Error::new(ErrorCode::OutcomeUnknown, "")));
        scheduler.tick(Moment::ZERO + STALL_TIME, 0, Objective::Latency);
        let admitted = std::iter::from_fn(|| scheduler.next().map(|(_, part)| scheduler.admit(part, WRITE)));
        assert_eq!(admitted.count(), released);
    }
}

#[test]
fn the_waiters_go_on_if_consensus_hangs() {
    for (later_second, is_admitted) in [(5, true), (6, false)] {
        let mut scheduler = Scheduler::default();
        while scheduler.try_admit(WRITE).is_some() {}
        enqueue(&mut scheduler);
        scheduler.tick(Moment::ZERO, 5, Objective::Latency);
        scheduler.tick(Moment::ZERO + HANG_TIME, later_second, Objective::Latency);
        assert_eq!(scheduler.next().is_some(), is_admitted);
    }
}
