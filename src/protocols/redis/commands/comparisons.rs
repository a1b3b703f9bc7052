//! The writes that depend on a key's value: `SET` and `DELEX` with `IFEQ` or `IFNE`, and `DELIFEQ`.
//!
//! They use the condition of etcd's comparisons. That condition sees the state before its
//! routine. A transaction is one routine, so it must not compare a key after a write of that key. Scripts, and transactions
//! with a script, have no such limit, because the leader runs their commands one by one.

use std::collections::BTreeSet;

use bytes::Bytes;
use raftkv_api::routine::Operand;
use raftkv_api::{Attribute, Comparison, Instruction, KeyRange, RoutineCondition};

use super::keys;
use super::plan::{AnswerShape, PlanResult};
use crate::resp::value::RespValue;
use crate::resp::words::{RespCall, keyword};

/// An absent key fails this condition, even with [`Comparison::NotEqual`].
pub fn value_condition(key: &[u8], how: Comparison, value: &Bytes) -> RoutineCondition {
    RoutineCondition::Each { range: KeyRange::key(key), how, attribute: Attribute::Value(value.clone()) }
}

/// The answer to the options `IFDEQ` and `IFDNE`.
pub fn refusal_of_digests() -> RespValue {
    RespValue::error("digests are not supported; compare the value itself with IFEQ or IFNE")
}

fn delete_if(call: RespCall, how: Comparison, value: &Bytes) -> PlanResult {
    let condition = value_condition(&call.key(), how, value);
    AnswerShape::flag().plan(Instruction::when(vec![condition], vec![Instruction::Delete(call.key())]))
}

pub fn delifeq(call: RespCall) -> PlanResult {
    delete_if(call, Comparison::Equal, &call.word(1))
}

pub fn delex(call: RespCall) -> PlanResult {
    let (option, value) = match call.arguments {
        [_] => return keys::del(call),
        [_, option, value] => (keyword(option), value),
        _ => return Err(RespValue::wrong_arity(call.name)),
    };
    match option.as_str() {
        "ifeq" => delete_if(call, Comparison::Equal, value),
        "ifne" => delete_if(call, Comparison::NotEqual, value),
        "ifdeq" | "ifdne" => Err(refusal_of_digests()),
        _ => {
            // Redis looks at the option only if the key exists.
            let error = RespValue::error("Invalid condition. Use IFEQ or IFNE");
            AnswerShape::either(error, RespValue::Integer(0)).plan(keys::existence(&call.key()))
        }
    }
}

/// Refuses a transaction in which a comparison would miss an earlier write. `commands` has one instruction for each command.
pub fn check_order(commands: &[Instruction]) -> Result<(), RespValue> {
    let mut later = LaterComparisons::default();
    let Some(position) = commands.iter().rposition(|command| later.conflict_with(command)) else { return Ok(()) };
    Err(RespValue::Error(format!(
        "EXECABORT Transaction discarded because its command {} may write a key that a later IFEQ, IFNE or DELIFEQ \
         compares; put the comparison first, or use a script",
        position + 1
    )))
}

/// The compared keys that a walk from the end of a transaction has passed.
#[derive(Default)]
struct LaterComparisons<'a> {
    keys: BTreeSet<&'a [u8]>,
}

impl<'a> LaterComparisons<'a> {
    /// Whether any branch of `instruction` writes a compared key. It then adds the instruction's own comparisons.
    fn conflict_with(&mut self, instruction: &'a Instruction) -> bool {
        let Instruction::If { conditions, then, otherwise } = instruction else {
            return !self.keys.is_empty() && self.are_written_by(instruction);
        };
        let has_conflict = then.iter().chain(otherwise).rev().any(|inner| self.conflict_with(inner));
        for condition in conditions {
            if let RoutineCondition::Each { range, .. } = condition {
                self.keys.insert(&range.start);
            }
        }
        has_conflict
    }

    fn are_written_by(&self, instruction: &Instruction) -> bool {
        use Instruction::*;
        match instruction {
            Get(_) | Length(_) | TimeLeft(_) | Count(_) | Scan { .. } | ScanOn { .. } | Publish { .. } => false,
            Copy { to, .. } => self.keys.contains(&to[..]),
            // Each other instruction counts as a write, so that a new command can't cause a wrong answer.
            _ => {
                let mut is_written = false;
                instruction.operands(&mut |operand| is_written |= self.overlap(operand));
                is_written
            }
        }
    }

    fn overlap(&self, operand: Operand<'_>) -> bool {
        match operand {
            Operand::Key(key) => self.keys.contains(&key[..]),
            Operand::Range(range) => self.keys.range::<[u8], _>(range.bounds()).next().is_some(),
            Operand::Value(_) => false,
        }
    }
}
