//! An agent that does the tasks of `drills::long_entries`.
//!
//! Like etcd's clients, it waits for the answer to a keep-alive before it sends the next one. A repeated keep-alive would renew
//! the lease, and so hide an answer that comes too late.

use raftkv_api::{Attribute, Comparison};

use super::{Behaviour, Call};
use crate::drills::long_entries::{LongEntryTask, TTL};
use crate::prelude::*;

/// With this many conditions, a routine takes about 15 turns.
const COMPARISONS: usize = 40;
const ABSENT_KEY: Bytes = Bytes::from_static(b"absent");

#[derive(Default)]
pub struct LongEntryClient {
    /// The unfinished task, and the beginning of its round.
    task: Option<(LongEntryTask, Time)>,
}

impl LongEntryClient {
    /// A task ends with its round.
    fn current_task(&self, world: &World) -> Option<LongEntryTask> {
        let round = world.course.long_entry.as_ref()?;
        self.task.filter(|(_, began_at)| *began_at == round.began_at).map(|(task, _)| task)
    }
}

/// Its conditions hold for each of the filler's keys. The delete sends it through the log.
fn long_comparison() -> Request {
    let (range, attribute) = (KeyRange::prefix(BULK_PREFIX), Attribute::Version(i64::MAX));
    let conditions = vec![RoutineCondition::Each { range, how: Comparison::Less, attribute }; COMPARISONS];
    Instruction::when(conditions, vec![Instruction::Delete(ABSENT_KEY), Instruction::CompareInSlices]).into()
}

impl Behaviour for LongEntryClient {
    fn request(&mut self, world: &mut World) -> Request {
        let unfinished = self.current_task(world);
        let round = world.course.long_entry.as_mut().expect("the agent has work");
        let task = unfinished.or_else(|| round.tasks.pop_front()).expect("the agent has work");
        self.task = Some((task, round.began_at));
        match task {
            LongEntryTask::Send(command) => Request::Lease(command),
            LongEntryTask::KeepUntilEnd(id) => Request::Lease(LeaseCommand::Keep(id)),
            LongEntryTask::CompareUntilEnd => long_comparison(),
        }
    }

    fn on_reply(&mut self, world: &mut World, _: &Call, answer: &Answer) -> Result<Time, Violation> {
        let Some((task, round)) = self.current_task(world).zip(world.course.long_entry.as_mut()) else { return Ok(0) };
        match task {
            LongEntryTask::KeepUntilEnd(id) => {
                ensure("a long entry costs no live holder its lease", answer.is_ok(), || {
                    format!("a keep-alive of lease {id} got {answer:?}")
                })?;
                return Ok(TTL.as_nanos() as Time / 3);
            }
            LongEntryTask::CompareUntilEnd => return Ok(0),
            LongEntryTask::Send(_) => {
                if let Ok(Outcome::Lease { result: LeaseResult::Granted(id), .. }) = answer {
                    round.lease = Some(*id);
                }
            }
        }
        self.task = None;
        Ok(0)
    }

    fn has_work(&self, world: &mut World) -> bool {
        let has_tasks = world.course.long_entry.as_ref().is_some_and(|round| !round.tasks.is_empty());
        has_tasks || self.current_task(world).is_some()
    }
}
