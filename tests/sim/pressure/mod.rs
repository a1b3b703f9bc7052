//! Runs under memory pressure: many clients with large values at one node of 256 MiB.
//!
//! A run of a whole cluster has small values, because its checkers keep them all. These runs have the real sizes and limits. They
//! use the production event loops of both ports on the simulated kernel, and a model in place of consensus.
//!
//! | file | content |
//! |---|---|
//! | `mix` | the clients and the state of the node that a seed draws |
//! | `client`, `conversation` | when a client sends and reads; its requests and answers in each protocol |
//! | `node` | the event loops, the model of consensus, and the node's use of memory |
//!
//! This file has the properties. Each [`Scenario`] aims at one of them.

mod client;
mod conversation;
mod mix;
mod node;

use std::net::Ipv4Addr;
use std::process::ExitCode;

use parking_lot::Mutex;
use raftkv_base::lowered_limits::lower;
use raftkv_net::EvictionCause;
use simulated_sockets::{Host, Kernel, Settings, SharedKernel};

use self::client::{Behavior, PressureClient};
use self::mix::{Mix, Scenario};
use self::node::{MEMORY_BYTES, PressedNode};
use crate::checkers::judgements::Judgements;
use crate::prelude::*;
use crate::runs;

const NOBODY_WAITS: &str = "nobody waits or is closed for lack of memory while memory is free";
const ARRIVED_BYTES_COUNT: &str = "a request holds only its arrived bytes, and incomplete ones don't block each other";
const QUICK_PASSES_SLOW: &str = "a quick client never waits for a slow one";
const OWN_WAIT_IS_EXCUSED: &str = "the node's own wait never counts against a client";
const MEMORY_HOLDS: &str = "the clients' buffers fit into the node's memory";

const TICK: Time = MILLI;
/// The longest wait that counts as a moment.
const MOMENT: Time = SECOND;
/// A run ends before the deadlines for an incomplete request and an unread answer.
const RUN_MAX: Time = 28 * SECOND;
/// Covers a stall of consensus, its backlog, and the sweeps after a shortage.
const IDLE_AFTER: Time = 10 * SECOND;
/// One after the other, at most three slow uploads would end within a run.
const SLOW_UPLOADS_MIN: usize = 6;
/// The timed clients have a machine of their own, so they share no link with the load.
const NODE_MACHINE: usize = 0;
const LOAD_MACHINE: usize = 1;
const TIMED_MACHINE: usize = 2;

struct PressureRun {
    mix: Mix,
    now: Time,
    kernel: SharedKernel,
    node: PressedNode,
    clients: Vec<PressureClient>,
}

impl PressureRun {
    fn new(mix: Mix, random: &mut Random) -> PressureRun {
        let settings = Settings {
            delay: Box::new(|random, _, _| random.within(50 * MICRO, 200 * MICRO)),
            bytes_per_second: 125_000_000,
            buffer_bytes: 128 * 1024,
            segments_per_split: 64,
        };
        let kernel = Kernel::new(TIMED_MACHINE + 1, settings, random.split());
        let node = PressedNode::start(&kernel, &mix);
        let members = mix.groups.iter().flat_map(|group| std::iter::repeat_n(group, group.count));
        let clients = members.map(|group| {
            let at = if group.behavior == Behavior::Timed { TIMED_MACHINE } else { LOAD_MACHINE };
            let (process, ip) = (ProcessId { at, epoch: 0 }, Ipv4Addr::new(127, 0, 0, 1 + at as u8).into());
            PressureClient::connect(&Host { kernel: kernel.clone(), process, ip, on_call: drop }, group, random)
        });
        PressureRun { clients: clients.collect(), mix, now: 0, kernel, node }
    }

    fn run(&mut self) -> Verdict {
        while self.now < self.mix.duration_min || self.clients.iter().any(PressureClient::is_awaited) {
            self.tick()?;
            let awaited = self.clients.iter().find(|client| self.now > RUN_MAX && client.is_awaited());
            ensure(self.property(), awaited.is_none(), || format!("it never ends: {awaited:?}"))?;
        }
        if self.mix.scenario.has_slow_clients() {
            let finished = self.clients.iter().filter(|client| client.has_finished_slow_upload()).count();
            ensure(ARRIVED_BYTES_COUNT, finished >= SLOW_UPLOADS_MIN, || {
                format!("only {finished} slow uploads have ended")
            })?;
        }
        let mut pipelines =
            self.clients.iter().filter(|client| client.group.behavior == Behavior::Pipelines).peekable();
        let has_survivor = pipelines.peek().is_none() || pipelines.any(|client| client.failure.is_none());
        ensure(OWN_WAIT_IS_EXCUSED, has_survivor, || "the node has ended all clients of a circle".into())?;
        self.check_idle()
    }

    /// All clients vanish, also those that wait for memory. The node must then keep nothing for them.
    fn check_idle(&mut self) -> Verdict {
        self.clients.drain(..).for_each(PressureClient::reset);
        (0..IDLE_AFTER / TICK).try_for_each(|_| self.tick())?;
        self.node.expect_idle(self.now);
        self.tick()
    }

    fn tick(&mut self) -> Verdict {
        self.now += TICK;
        let mut kernel = self.kernel.lock();
        while let Some(due) = kernel.next_due().filter(|due| *due < self.now) {
            kernel.advance(due);
        }
        kernel.advance(self.now);
        drop(kernel);
        for (remote, cause) in self.node.run(self.now)? {
            if let Some(client) = self.clients.iter_mut().find(|client| client.address == remote) {
                client.eviction = Some(cause);
            }
        }
        let used_bytes = self.node.used_bytes();
        ensure(MEMORY_HOLDS, used_bytes < MEMORY_BYTES, || format!("the node uses {} MiB", used_bytes >> 20))?;
        self.clients.iter_mut().for_each(|client| client.run(self.now));
        self.clients.iter().try_for_each(|client| self.check_client(client))
    }

    fn property(&self) -> &'static str {
        match self.mix.scenario {
            Scenario::FreeMemory => NOBODY_WAITS,
            Scenario::Announcements | Scenario::IncompleteRequests => ARRIVED_BYTES_COUNT,
            Scenario::SlowClients | Scenario::SlowingClients => QUICK_PASSES_SLOW,
            Scenario::Circle | Scenario::StalledConsensus => OWN_WAIT_IS_EXCUSED,
        }
    }

    fn check_client(&self, client: &PressureClient) -> Verdict {
        let has_ample_memory = matches!(self.mix.scenario, Scenario::FreeMemory | Scenario::Announcements);
        let behavior = client.group.behavior;
        let is_timed = behavior == Behavior::Timed || (has_ample_memory && behavior == Behavior::Steady);
        let is_late = (is_timed && client.delay(self.now) > MOMENT) || client.small_call_delay(self.now) > MOMENT;
        let may_end = !has_ample_memory
            && match behavior {
                Behavior::Timed | Behavior::Steady | Behavior::Parallel => false,
                Behavior::StopsSending | Behavior::StopsReading => true,
                Behavior::Pipelines => client.eviction == Some(EvictionCause::CircularWait),
            };
        let has_ended = client.failure.is_some() || client.eviction.is_some();
        if is_late || (has_ended && !may_end) {
            let what = format!("after {} ms: {client:?}", self.now / MILLI);
            return Err(Violation { property: self.property(), what });
        }
        Ok(())
    }
}

/// Runs `seeds` seeds, beginning with `from`. A single seed also prints its mix.
pub fn many(seeds: u64, from: u64) -> ExitCode {
    runs::keep_panics();
    let total = Mutex::new((Judgements::default(), 0));
    runs::on_all_cores(from..from + seeds, |seed| {
        let mut random = Random::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
        let mix = Mix::draw(seed, &mut random);
        if seeds == 1 {
            println!("{mix:#?}");
        }
        lower(Vec::new());
        let verdict = runs::catch_assertions(|| PressureRun::new(mix, &mut random).run());
        let (judgements, failed) = &mut *total.lock();
        judgements.merge(&Judgements::take());
        if let Err(violation) = verdict {
            println!("seed {seed} FAILED: {violation}\nto repeat it: tools/sim --pressure --seed {seed}");
            *failed += 1;
        }
    });
    let (judgements, failed) = total.into_inner();
    println!("{judgements}under memory pressure: {} passed, {failed} failed", seeds - failed);
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
