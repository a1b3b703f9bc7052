//! The plan of a command, and the way from its result to Redis's answer.

use bytes::Bytes;
use raftkv_api::access::Home;
use raftkv_api::redis::Cursor;
use raftkv_api::{Instruction, InstructionFault, InstructionResult, Outcome, ScanPage};
use raftkv_base::limits::VALUE_BYTES_MAX;

use super::expiry::TimeForm;
use crate::glob::Glob;
use crate::host::PlanHost;
use crate::resp::value::RespValue;

/// The work of a command: an instruction for the store, and the way from its result to the answer.
pub struct CommandPlan {
    pub instruction: Instruction,
    pub shape: AnswerShape,
    pub missing_prefix: MissingPrefix,
}

/// The prefix that the keys of a plan still lack: see `databases`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingPrefix {
    /// The client's key prefix, and the prefix of its database.
    Database,
    /// Only the client's key prefix.
    Client,
}

/// The error is the answer to wrong arguments.
pub type PlanResult = Result<CommandPlan, RespValue>;

impl CommandPlan {
    /// A command that needs no store.
    pub fn fixed(answer: RespValue) -> CommandPlan {
        CommandPlan {
            instruction: Instruction::nothing(),
            shape: AnswerShape::Fixed(answer),
            missing_prefix: MissingPrefix::Client,
        }
    }
}

/// How an [`InstructionResult`] becomes an answer. The result of a *branch* says whether its conditions held, and lists
/// the results of its instructions.
#[derive(Debug)]
pub enum AnswerShape {
    Fixed(RespValue),
    /// The result itself. A branch is an array.
    Plain,
    /// The first answer if the conditions of the branch held, and otherwise the second.
    Either(Box<[RespValue; 2]>),
    /// The first result of a branch.
    First,
    /// The number of results that are 1, or branches that held.
    Count,
    /// An absent key has the length 0.
    Length,
    /// A part of the value, with the indexes of `GETRANGE`.
    Slice(i64, i64),
    /// The TTL of a key, in this form.
    Time(TimeForm),
    /// Like `Count`, but an absent key is an error.
    Renamed,
    /// The keys of a page that match the pattern.
    Keys(Glob),
    /// The next cursor of `SCAN`, and the matching keys of its page. Without a `glob`, no key matches.
    Scanned {
        cursor: Cursor,
        glob: Option<Glob>,
    },
    RandomKey,
    /// The number of subscriptions in the cluster.
    Published(Bytes),
    /// The inner shape gets the last result of a branch.
    Last(Box<AnswerShape>),
    /// The inner shape gets the keys without this prefix.
    Within(Home, Box<AnswerShape>),
    /// One shape for each command of a transaction.
    Exec(Vec<AnswerShape>),
}

impl AnswerShape {
    pub fn plan(self, instruction: Instruction) -> PlanResult {
        Ok(CommandPlan { instruction, shape: self, missing_prefix: MissingPrefix::Database })
    }

    pub fn either(held: RespValue, otherwise: RespValue) -> AnswerShape {
        AnswerShape::Either(Box::new([held, otherwise]))
    }

    /// 1 if the conditions held, and otherwise 0.
    pub fn flag() -> AnswerShape {
        AnswerShape::either(RespValue::Integer(1), RespValue::Integer(0))
    }

    /// The shape without its wrappers.
    pub fn innermost(&self) -> &AnswerShape {
        if let AnswerShape::Last(inner) | AnswerShape::Within(_, inner) = self { inner.innermost() } else { self }
    }

    /// The shape after the keys of its plan have got `prefix`.
    pub fn within(self, prefix: Home) -> AnswerShape {
        match self.innermost() {
            AnswerShape::Keys(_) | AnswerShape::Scanned { .. } | AnswerShape::RandomKey => {
                AnswerShape::Within(prefix, Box::new(self))
            }
            AnswerShape::Published(channel) => AnswerShape::Published([&prefix.0[..], channel].concat().into()),
            _ => self,
        }
    }

    pub fn held_bytes(&self) -> usize {
        match self {
            AnswerShape::Fixed(RespValue::Bulk(value)) => value.len(),
            AnswerShape::Fixed(RespValue::Error(sentence)) => sentence.len(),
            AnswerShape::Either(answers) => size_of_val(&**answers),
            AnswerShape::Keys(glob) | AnswerShape::Scanned { glob: Some(glob), .. } => glob.held_bytes(),
            AnswerShape::Published(channel) => channel.len(),
            AnswerShape::Last(inner) | AnswerShape::Within(_, inner) => size_of::<AnswerShape>() + inner.held_bytes(),
            AnswerShape::Exec(shapes) => {
                shapes.iter().map(AnswerShape::held_bytes).sum::<usize>() + size_of_val(&shapes[..])
            }
            _ => 0,
        }
    }

    pub fn of_outcome(&self, outcome: &Outcome, host: &dyn PlanHost) -> RespValue {
        match outcome {
            Outcome::Value { found: Some(found), .. } => {
                self.answer(&InstructionResult::Value(found.value.clone()), host)
            }
            Outcome::Value { found: None, .. } => self.answer(&InstructionResult::Nothing, host),
            Outcome::Put { .. } => RespValue::OK,
            Outcome::Deleted { existed, .. } => RespValue::Integer((*existed).into()),
            Outcome::Routine(result) => self.answer(&result.returned, host),
            _ => RespValue::unexpected(),
        }
    }

    pub fn answer(&self, returned: &InstructionResult, host: &dyn PlanHost) -> RespValue {
        use RespValue::{Array, Integer, Nil};
        match (self, returned) {
            (AnswerShape::Fixed(answer), _) => answer.clone(),
            (AnswerShape::Published(channel), _) => Integer(host.receivers(channel) as i64),
            (AnswerShape::Last(inner), InstructionResult::Branch { results, .. }) => {
                results.last().map_or_else(RespValue::unexpected, |last| inner.answer(last, host))
            }
            (AnswerShape::Within(prefix, inner), _) => {
                let mut returned = returned.clone();
                prefix.leave_instruction(&mut returned);
                inner.answer(&returned, host)
            }
            (AnswerShape::Either(answers), InstructionResult::Branch { held, .. }) => {
                answers[usize::from(!held)].clone()
            }
            (AnswerShape::First, InstructionResult::Branch { results, .. }) => results.first().map_or(Nil, plain),
            (AnswerShape::Renamed, InstructionResult::Branch { held: false, .. }) => RespValue::error("no such key"),
            (AnswerShape::Count | AnswerShape::Renamed, InstructionResult::Branch { results, .. }) => {
                Integer(results.iter().filter(|result| is_success(result)).count() as i64)
            }
            (AnswerShape::Length, InstructionResult::Nothing) => Integer(0),
            (AnswerShape::Slice(..), InstructionResult::Nothing) => RespValue::bulk(""),
            (AnswerShape::Slice(start, end), InstructionResult::Value(value)) => {
                RespValue::bulk(slice(value, *start, *end))
            }
            (AnswerShape::Time(_), InstructionResult::Nothing) => Integer(-2),
            (AnswerShape::Time(form), InstructionResult::Number(left_ms @ 0..)) => Integer(form.show(*left_ms, host)),
            (AnswerShape::Keys(glob), InstructionResult::Page { page, .. }) => matching(page, Some(glob)),
            (AnswerShape::Scanned { cursor, glob }, _) => scanned(returned, *cursor, glob.as_ref(), host),
            (AnswerShape::RandomKey, InstructionResult::Page { page, .. }) => random_key(page, host),
            (AnswerShape::Exec(_), InstructionResult::Branch { held: false, .. }) => RespValue::NilArray,
            (AnswerShape::Exec(shapes), InstructionResult::Branch { results, .. }) => {
                Array(shapes.iter().zip(results).map(|(shape, inner)| shape.answer(inner, host)).collect())
            }
            _ => plain(returned),
        }
    }
}

fn is_success(result: &InstructionResult) -> bool {
    matches!(result, InstructionResult::Number(1) | InstructionResult::Branch { held: true, .. })
}

fn random_key(page: &ScanPage, host: &dyn PlanHost) -> RespValue {
    let position = host.random_below(page.pairs.len().max(1));
    page.pairs.get(position).map_or(RespValue::Nil, |(key, _)| RespValue::bulk(key.clone()))
}

fn plain(returned: &InstructionResult) -> RespValue {
    match returned {
        InstructionResult::Done => RespValue::OK,
        InstructionResult::Nothing => RespValue::Nil,
        InstructionResult::Number(number) => RespValue::Integer(*number),
        InstructionResult::Value(value) => RespValue::Bulk(value.clone()),
        InstructionResult::Branch { results, .. } => RespValue::Array(results.iter().map(plain).collect()),
        InstructionResult::Fault(InstructionFault::NoInteger) => RespValue::no_integer(),
        InstructionResult::Fault(InstructionFault::NoDecimal) => RespValue::no_float(),
        InstructionResult::Fault(InstructionFault::Overflow) => {
            RespValue::error("increment or decrement would overflow")
        }
        InstructionResult::Fault(InstructionFault::ValueTooLarge) => {
            RespValue::error(format_args!("string exceeds maximum allowed size ({VALUE_BYTES_MAX} bytes)"))
        }
        InstructionResult::Page { .. }
        | InstructionResult::Lease { .. }
        | InstructionResult::Leases(_)
        | InstructionResult::LeasePage(_)
        | InstructionResult::Past(_)
        | InstructionResult::Survey(_)
        | InstructionResult::Access(_) => RespValue::unexpected(),
    }
}

/// The answer to `SCAN`. The store returns a page and the next cursor.
fn scanned(returned: &InstructionResult, previous: Cursor, glob: Option<&Glob>, host: &dyn PlanHost) -> RespValue {
    use InstructionResult::{Branch, Number, Page};
    let Branch { results, .. } = returned else { return RespValue::unexpected() };
    let [Page { page, .. }, Number(next)] = &results[..] else { return RespValue::unexpected() };
    let next = Cursor(next.cast_unsigned());
    if let Some(key) = &page.next {
        host.keep_cursor(next, key, previous);
    }
    RespValue::Array(vec![RespValue::bulk(next.0.to_string()), matching(page, glob)])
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
