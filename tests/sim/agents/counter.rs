//! An agent that raises a shared counter like a client of Redis: it reads, and then writes if the key is unchanged.
//!
//! Its routines also change the keys of the tenants, which may expire. Its lists of keys have one part. It leaves some of them
//! unfinished, so that snapshots hold staged parts. Some routines compare the tenants' keys in slices.

use bytes::Bytes;
use raftkv_api::routine::ListPart;
use raftkv_api::{Attribute, Comparison, Instruction, InstructionResult, KeyRange, Outcome, Request, RoutineCondition};

use super::super::chance::Chance;
use super::super::checkers::model::Answer;
use super::super::checkers::scripts::COUNTER;
use super::super::checkers::transactions::TAG_PREFIX;
use super::super::checkers::{Violation, ensure};
use super::super::plan::MILLI;
use super::super::world::{Time, World};
use super::{Behaviour, Call};

#[derive(Default)]
pub struct Counter {
    /// The result of the last read.
    condition: Option<RoutineCondition>,
}

impl Behaviour for Counter {
    fn request(&mut self, world: &mut World) -> Request {
        let Some(condition) = self.condition.take() else { return Instruction::Get(COUNTER).into() };
        let key = Bytes::from(format!("e{}", world.random.below(8)));
        if world.asked.is_multiple_of(5) {
            let is_last = world.asked.is_multiple_of(2);
            let part = ListPart { list: world.asked, number: 0, is_last, keys: vec![key, "e0".into()] };
            return Instruction::DeleteList(Box::new(part)).into();
        }
        let other = match world.random.below(3) {
            0 => Instruction::Delete(key),
            1 => Instruction::Add { key, amount: 1 },
            _ => Instruction::Splice { key, offset: None, bytes: "x".into() },
        };
        let tag = Instruction::Get(format!("{TAG_PREFIX}agent-{}", world.asked).into());
        if world.asked.is_multiple_of(7) {
            let range = KeyRange::between(format!("e{}", world.random.below(8)), "e8");
            let are_young = RoutineCondition::Each { range, how: Comparison::Less, attribute: Attribute::Version(3) };
            return Instruction::when(vec![are_young], vec![other, tag, Instruction::CompareInSlices]).into();
        }
        Instruction::when(vec![condition], vec![other, Instruction::Add { key: COUNTER, amount: 1 }, tag]).into()
    }

    fn on_answer(&mut self, world: &mut World, call: &Call, answer: &Answer) -> Result<Time, Violation> {
        if let (false, Ok(Outcome::Routine(read))) = (call.request.is_write(), answer) {
            let found = world.checks.model.get(&COUNTER, read.revision);
            let expected =
                found.map_or(InstructionResult::Nothing, |found| InstructionResult::Value(found.value.clone()));
            ensure("a routine reads the state of its revision", read.returned == expected, || format!("{read:?}"))?;
            self.condition = Some(found.map_or(RoutineCondition::Absent(COUNTER), |_| RoutineCondition::Unchanged {
                key: COUNTER,
                since: read.revision,
            }));
        }
        Ok(world.random.within(10 * MILLI, 500 * MILLI))
    }
}
