//! The worker that runs scripts. A random time passes before a job, and another one before its results.

use raftkv_redis::{Abort, CommandRunner, Interpreter, RespValue, Script};
use raftkv_workers::event_sink::EventSink;

use super::channels::take_due;
use crate::prelude::*;

/// Runs lists of commands, such as `INCR,?;GET,?`, and returns their replies. Each `?` takes the next key or argument.
pub struct NoLua;

impl Interpreter for NoLua {
    fn compile(&mut self, _: &Bytes) -> Result<(), RespValue> {
        Ok(())
    }

    fn run(&mut self, script: Script<'_>, run_command: &mut CommandRunner<'_>) -> Result<RespValue, Abort> {
        let mut parameters = script.keys.iter().chain(script.arguments);
        let mut replies = Vec::new();
        for command in script.source.split(|byte| *byte == b';') {
            let words = command.split(|byte| *byte == b',').map(|word| match word {
                b"?" => parameters.next().expect("the client sends each parameter").clone(),
                _ => script.source.slice_ref(word),
            });
            replies.push(run_command(&Vec::from_iter(words))?);
        }
        Ok(RespValue::Array(replies))
    }
}

impl World {
    pub(super) fn run_scripts(&mut self, at: usize) {
        let Some((actors, mut outbox)) = self.turn(at, Actor::Scripts) else { return };
        let Some(job) = take_due(&mut outbox.channels.scripts, outbox.now, outbox.random, 1).pop() else { return };
        let has_time = outbox.random.below(4) > 0;
        outbox.to_consensus(ConsensusEvent::ScriptResults(actors.scripts.run(&job, 0, || has_time)));
        self.tally.count_if(Fault::ScriptSawPending, job.settled_before < job.scripts[0].number);
    }
}
