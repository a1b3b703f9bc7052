//! An agent that sends routines like a client of Redis. It raises a shared counter: it reads, and then writes if the key is unchanged.
//! Its other routines use the shared keys in every way.

use super::{Behaviour, Call};
use crate::checkers::scripts::COUNTER;
use crate::prelude::*;

#[derive(Default)]
pub struct Counter {
    /// The revision at which the agent has just read the counter.
    read_at: Option<Revision>,
}

fn read_counter() -> Request {
    Instruction::Get(COUNTER).into()
}

impl Behaviour for Counter {
    fn request(&mut self, world: &mut World) -> Request {
        let mut random = world.random.split();
        let mut workload = Workload::new(world, &mut random);
        match self.read_at.take() {
            Some(since) => {
                let then = vec![workload.writing_instruction(), Instruction::Add { key: COUNTER, amount: 1 }];
                Instruction::when(vec![RoutineCondition::Unchanged { key: COUNTER, since }], then).into()
            }
            None if workload.random.one_in(6) => read_counter(),
            None => workload.routine(),
        }
    }

    fn on_reply(&mut self, world: &mut World, call: &Call, answer: &Answer) -> Result<Time, Violation> {
        if let Ok(Outcome::Routine(read)) = answer
            && call.request == read_counter()
        {
            self.read_at = Some(read.revision);
        }
        Ok(world.random.within(10 * MILLI, 500 * MILLI))
    }
}
