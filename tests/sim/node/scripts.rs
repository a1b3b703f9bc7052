//! The worker that runs scripts. A random time passes before a job, and another one before its results.

use bytes::Bytes;
use raftkv_redis::{Abort, CommandRunner, Interpreter, RespValue, Script};
use raftkv_workers::consensus::ConsensusEvent;
use raftkv_workers::event_sink::EventSink;

use super::super::faults::Fault;
use super::super::world::World;
use super::Actor;
use super::channels::take_due;

pub struct NoLua;

impl Interpreter for NoLua {
    fn compile(&mut self, _: &Bytes) -> Result<(), RespValue> {
        unreachable!("no agent sends Lua")
    }

    fn run(&mut self, _: Script<'_>, _: &mut CommandRunner<'_>) -> Result<RespValue, Abort> {
        unreachable!("no agent sends Lua")
    }
}

impl World {
    pub(super) fn run_scripts(&mut self, at: usize) {
        let Some((actors, mut exits)) = self.turn(at, Actor::Scripts) else { return };
        let mut jobs = Vec::new();
        take_due(&mut exits.channels.scripts, exits.now, exits.random, &mut jobs, 1);
        let Some(job) = jobs.pop() else { return };
        let has_time = exits.random.below(4) > 0;
        exits.to_consensus(ConsensusEvent::ScriptResults(actors.scripts.run(&job, 0, || has_time)));
        self.tally.add(Fault::ScriptSawPending, u64::from(job.settled_before < job.scripts[0].number));
    }
}
