//! The plan of a command, and the way from its result to Redis's answer.

use bytes::Bytes;

use super::RespHost;
use super::expiry::TimeForm;
use super::glob::Glob;
use super::value::RespValue;
use crate::api::{Outcome, ScanPage};
use crate::base::limits::VALUE_BYTES_MAX;
use crate::base::{Instruction, InstructionFault, Yield};

pub struct CommandPlan {
    pub instruction: Instruction,
    pub shape: Shape,
}

/// The error is the answer to wrong arguments.
pub type Planned = Result<CommandPlan, RespValue>;

impl CommandPlan {
    /// A command that needs no store.
    pub fn fixed(answer: RespValue) -> CommandPlan {
        CommandPlan { instruction: Instruction::nothing(), shape: Shape::Fixed(answer) }
    }
}

/// How a [`Yield`] becomes an answer.
#[derive(Debug)]
pub enum Shape {
    Fixed(RespValue),
    /// The yield itself. A branch is an array.
    Plain,
    /// The first answer if the claims of the branch held, and otherwise the second.
    Either(Box<[RespValue; 2]>),
    /// The first yield of a branch.
    First,
    /// The number of yields that are 1, or branches that held.
    Count,
    /// An absent key has the length 0.
    Length,
    /// A part of the value, with the indexes of `GETRANGE`.
    Slice(i64, i64),
    Time(TimeForm),
    /// Like `Count`, but an absent key is an error.
    Renamed,
    Keys(Glob),
    /// With `None`, no key matches.
    Scanned {
        cursor: u64,
        glob: Option<Glob>,
    },
    RandomKey,
    Flushed,
    /// One shape for each command of a transaction.
    Exec(Vec<Shape>),
}

impl Shape {
    pub fn of(self, instruction: Instruction) -> Planned {
        Ok(CommandPlan { instruction, shape: self })
    }

    pub fn either(held: RespValue, otherwise: RespValue) -> Shape {
        Shape::Either(Box::new([held, otherwise]))
    }

    /// 1 if the claims held, and otherwise 0.
    pub fn flag() -> Shape {
        Shape::either(RespValue::Integer(1), RespValue::Integer(0))
    }

    pub fn held_bytes(&self) -> usize {
        match self {
            Shape::Fixed(RespValue::Bulk(value)) => value.len(),
            Shape::Fixed(RespValue::Error(sentence)) => sentence.len(),
            Shape::Either(answers) => size_of_val(&**answers),
            Shape::Keys(glob) | Shape::Scanned { glob: Some(glob), .. } => glob.held_bytes(),
            Shape::Exec(shapes) => shapes.iter().map(Shape::held_bytes).sum::<usize>() + size_of_val(&shapes[..]),
            _ => 0,
        }
    }

    pub fn of_outcome(&self, outcome: &Outcome, host: &dyn RespHost) -> RespValue {
        match outcome {
            Outcome::Value { found: Some(found), .. } => self.answer(&Yield::Value(found.value.clone()), host),
            Outcome::Value { found: None, .. } => self.answer(&Yield::Nothing, host),
            Outcome::Deleted { existed, .. } => RespValue::Integer((*existed).into()),
            Outcome::Routine(result) => self.answer(&result.yielded, host),
            _ => RespValue::unexpected(),
        }
    }

    fn answer(&self, yielded: &Yield, host: &dyn RespHost) -> RespValue {
        use RespValue::{Array, Integer, Nil};
        match (self, yielded) {
            (Shape::Fixed(answer), _) => answer.clone(),
            (Shape::Flushed, _) => RespValue::OK,
            (Shape::Either(answers), Yield::Branch { held, .. }) => answers[usize::from(!held)].clone(),
            (Shape::First, Yield::Branch { yields, .. }) => yields.first().map_or(Nil, plain),
            (Shape::Renamed, Yield::Branch { held: false, .. }) => RespValue::error("no such key"),
            (Shape::Count | Shape::Renamed, Yield::Branch { yields, .. }) => Integer(
                yields
                    .iter()
                    .filter(|inner| matches!(inner, Yield::Number(1) | Yield::Branch { held: true, .. }))
                    .count() as i64,
            ),
            (Shape::Length, Yield::Nothing) => Integer(0),
            (Shape::Slice(..), Yield::Nothing) => RespValue::bulk(""),
            (Shape::Slice(start, end), Yield::Value(value)) => RespValue::bulk(slice(value, *start, *end)),
            (Shape::Time(_), Yield::Nothing) => Integer(-2),
            (Shape::Time(form), Yield::Number(left_ms @ 0..)) => Integer(form.show(*left_ms, host)),
            (Shape::Keys(glob), Yield::Page { page, .. }) => matching(page, Some(glob)),
            (Shape::Scanned { cursor, glob }, Yield::Page { page, .. }) => {
                let next = page.next.as_ref().map_or(0, |key| host.new_cursor(key, *cursor));
                Array(vec![RespValue::bulk(next.to_string()), matching(page, glob.as_ref())])
            }
            (Shape::RandomKey, Yield::Page { page, .. }) => page
                .pairs
                .get(host.random_below(page.pairs.len().max(1)))
                .map_or(Nil, |(key, _)| RespValue::bulk(key.clone())),
            (Shape::Exec(_), Yield::Branch { held: false, .. }) => RespValue::NilArray,
            (Shape::Exec(shapes), Yield::Branch { yields, .. }) => {
                Array(shapes.iter().zip(yields).map(|(shape, inner)| shape.answer(inner, host)).collect())
            }
            _ => plain(yielded),
        }
    }
}

fn plain(yielded: &Yield) -> RespValue {
    match yielded {
        Yield::Done => RespValue::OK,
        Yield::Nothing => RespValue::Nil,
        Yield::Number(number) => RespValue::Integer(*number),
        Yield::Value(value) => RespValue::Bulk(value.clone()),
        Yield::Branch { yields, .. } => RespValue::Array(yields.iter().map(plain).collect()),
        Yield::Fault(InstructionFault::NoInteger) => RespValue::no_integer(),
        Yield::Fault(InstructionFault::NoDecimal) => RespValue::no_float(),
        Yield::Fault(InstructionFault::Overflow) => RespValue::error("increment or decrement would overflow"),
        Yield::Fault(InstructionFault::ValueTooLarge) => {
            RespValue::error(format_args!("string exceeds maximum allowed size ({VALUE_BYTES_MAX} bytes)"))
        }
        Yield::Page { .. } | Yield::Lease { .. } | Yield::Leases(_) => RespValue::unexpected(),
    }
}

fn matching(page: &ScanPage, glob: Option<&Glob>) -> RespValue {
    RespValue::Array(
        glob.into_iter().flat_map(|glob| glob.keys_in(page)).map(Bytes::clone).map(RespValue::bulk).collect(),
    )
}

/// A negative index counts from the end. Both indexes belong to the slice.
fn slice(value: &[u8], start: i64, end: i64) -> &[u8] {
    if end < start && start < 0 {
        return &[];
    }
    let [start, end] =
        [start, end].map(|index| if index < 0 { index + value.len() as i64 } else { index }.max(0) as usize);
    value.get(start..value.len().min(end + 1)).unwrap_or_default()
}
