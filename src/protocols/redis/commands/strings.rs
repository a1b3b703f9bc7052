//! The plans of the commands for strings and counters.

use std::mem::discriminant;

use bytes::Bytes;
use raftkv_api::decimal::Decimal;
use raftkv_api::{Comparison, Expiry, Instruction, RoutineCondition};

use super::comparisons::{refusal_of_digests, value_condition};
use super::expiry::{self, TimeForm};
use super::plan::{AnswerShape, PlanResult};
use crate::resp::value::RespValue;
use crate::resp::words::{RespCall, integer, keyword};

pub fn get(call: RespCall) -> PlanResult {
    AnswerShape::Plain.plan(Instruction::Get(call.key()))
}

pub fn mget(call: RespCall) -> PlanResult {
    AnswerShape::Plain.plan(Instruction::all(call.arguments.iter().cloned().map(Instruction::Get).collect()))
}

pub fn strlen(call: RespCall) -> PlanResult {
    AnswerShape::Length.plan(Instruction::Length(call.key()))
}

pub fn getrange(call: RespCall) -> PlanResult {
    AnswerShape::Slice(integer(&call.word(1))?, integer(&call.word(2))?).plan(Instruction::Get(call.key()))
}

/// `NX`, `XX`, `IFEQ` or `IFNE`.
#[derive(Clone, Copy)]
enum SetCondition<'a> {
    Absent,
    Exists,
    Equal(&'a Bytes),
    NotEqual(&'a Bytes),
}

/// The options of `SET` and `GETEX`. An option may repeat, but excludes the others of its group.
#[derive(Default)]
struct StringOptions<'a> {
    condition: Option<SetCondition<'a>>,
    /// The option about the TTL: one with a time, `KEEPTTL` or `PERSIST`.
    lifetime: Option<String>,
    time: Option<(TimeForm, &'a Bytes)>,
    /// `GET`: the command answers with the old value.
    gets: bool,
}

impl<'a> StringOptions<'a> {
    /// `allowed` are the command's options, apart from those with a time.
    fn parse(words: &'a [Bytes], allowed: &[&str]) -> Result<StringOptions<'a>, RespValue> {
        let mut options = StringOptions::default();
        let mut words = words.iter();
        while let Some(option) = words.next().map(|word| keyword(word)) {
            let mut value = || words.next().ok_or_else(RespValue::syntax_error);
            match TimeForm::from_option(&option) {
                Some(form) => options.time = Some((form, value()?)),
                None if allowed.contains(&option.as_str()) => {}
                None => return Err(RespValue::syntax_error()),
            }
            match option.as_str() {
                "get" => options.gets = true,
                "nx" => options.set_condition(SetCondition::Absent)?,
                "xx" => options.set_condition(SetCondition::Exists)?,
                "ifeq" => options.set_condition(SetCondition::Equal(value()?))?,
                "ifne" => options.set_condition(SetCondition::NotEqual(value()?))?,
                "ifdeq" | "ifdne" => return Err(refusal_of_digests()),
                _ if options.lifetime.as_ref().is_some_and(|earlier| *earlier != option) => {
                    return Err(RespValue::syntax_error());
                }
                _ => options.lifetime = Some(option),
            }
        }
        Ok(options)
    }

    fn set_condition(&mut self, condition: SetCondition<'a>) -> Result<(), RespValue> {
        match self.condition.replace(condition) {
            Some(earlier) if discriminant(&earlier) != discriminant(&condition) => Err(RespValue::syntax_error()),
            _ => Ok(()),
        }
    }

    fn ttl_ms(&self, call: RespCall) -> Result<Option<i64>, RespValue> {
        self.time.map(|(form, word)| form.parse_positive(word, call)).transpose()
    }
}

fn put(pair: &[Bytes], expiry: Expiry) -> Instruction {
    Instruction::Put { key: pair[0].clone(), value: pair[1].clone(), expiry }
}

/// The plan of a command that answers with the value before its `change`.
fn after_get(call: RespCall, change: Instruction) -> PlanResult {
    AnswerShape::First.plan(Instruction::all(vec![Instruction::Get(call.key()), change]))
}

pub fn set(call: RespCall) -> PlanResult {
    let options =
        StringOptions::parse(&call.arguments[2..], &["nx", "xx", "get", "keepttl", "ifeq", "ifne", "ifdeq", "ifdne"])?;
    let write = match options.ttl_ms(call)? {
        // The date of expiry has passed.
        Some(..=0) => Instruction::Delete(call.key()),
        Some(ms) => put(call.arguments, Expiry::AfterMs(ms.unsigned_abs())),
        None => put(call.arguments, if options.lifetime.is_some() { Expiry::Kept } else { Expiry::Never }),
    };
    let conditions = match options.condition {
        None if !options.gets && matches!(write, Instruction::Put { .. }) => return AnswerShape::Plain.plan(write),
        None => Vec::new(),
        Some(SetCondition::Absent) => vec![RoutineCondition::Absent(call.key())],
        Some(SetCondition::Exists) => vec![RoutineCondition::Exists(call.key())],
        Some(SetCondition::Equal(value) | SetCondition::NotEqual(value)) => {
            vec![value_condition(&call.key(), Comparison::Equal, value)]
        }
    };
    // `IFNE` also writes an absent key, which fails each comparison. So it takes the other branch of `IFEQ`.
    let (branch, [held, failed]) = if let Some(SetCondition::NotEqual(_)) = options.condition {
        (Instruction::If { conditions, then: Vec::new(), otherwise: vec![write] }, [RespValue::Nil, RespValue::OK])
    } else {
        (Instruction::when(conditions, vec![write]), [RespValue::OK, RespValue::Nil])
    };
    if options.gets { after_get(call, branch) } else { AnswerShape::either(held, failed).plan(branch) }
}

pub fn setex(call: RespCall, form: TimeForm) -> PlanResult {
    let expiry = Expiry::AfterMs(form.parse_positive(&call.word(1), call)?.unsigned_abs());
    AnswerShape::Plain.plan(Instruction::Put { key: call.key(), value: call.word(2), expiry })
}

pub fn getset(call: RespCall) -> PlanResult {
    after_get(call, put(call.arguments, Expiry::Never))
}

pub fn getdel(call: RespCall) -> PlanResult {
    after_get(call, Instruction::Delete(call.key()))
}

pub fn getex(call: RespCall) -> PlanResult {
    let options = StringOptions::parse(&call.arguments[1..], &["persist"])?;
    match options.ttl_ms(call) {
        Ok(Some(ms)) => after_get(call, expiry::expire_after(call.key(), ms)),
        Ok(None) if options.lifetime.is_some() => after_get(call, expiry::persist(call)?.instruction),
        Ok(None) => get(call),
        // Redis looks at the time only if the key exists.
        Err(error) => AnswerShape::either(error, RespValue::Nil).plan(super::keys::existence(&call.key())),
    }
}

fn puts(call: RespCall) -> Result<Vec<Instruction>, RespValue> {
    if !call.arguments.len().is_multiple_of(2) {
        return Err(RespValue::wrong_arity(call.name));
    }
    Ok(call.arguments.chunks(2).map(|pair| put(pair, Expiry::Never)).collect())
}

pub fn mset(call: RespCall) -> PlanResult {
    AnswerShape::First.plan(Instruction::all(puts(call)?))
}

pub fn msetnx(call: RespCall) -> PlanResult {
    AnswerShape::flag().plan(Instruction::when(
        call.arguments.iter().step_by(2).cloned().map(RoutineCondition::Absent).collect(),
        puts(call)?,
    ))
}

pub fn append(call: RespCall) -> PlanResult {
    AnswerShape::Plain.plan(Instruction::Splice { key: call.key(), offset: None, bytes: call.word(1) })
}

pub fn setrange(call: RespCall) -> PlanResult {
    let offset = u64::try_from(integer(&call.word(1))?).map_err(|_| RespValue::error("offset is out of range"))?;
    match call.word(2) {
        bytes if bytes.is_empty() => strlen(call),
        bytes => AnswerShape::Plain.plan(Instruction::Splice { key: call.key(), offset: Some(offset), bytes }),
    }
}

/// `INCR`, `DECR` and their relatives. The amount is the second argument, or 1. `sign` is -1 for a decrement.
pub fn count(call: RespCall, sign: i64) -> PlanResult {
    let amount = call.arguments.get(1).map_or(Ok(1), |word| integer(word))?.checked_mul(sign);
    AnswerShape::Plain.plan(Instruction::Add {
        key: call.key(),
        amount: amount.ok_or_else(|| RespValue::error("decrement would overflow"))?,
    })
}

pub fn incrbyfloat(call: RespCall) -> PlanResult {
    let word = call.word(1);
    let refusal = || match str::from_utf8(&word).ok().and_then(|text| text.parse::<f64>().ok()) {
        Some(number) if number.is_infinite() => RespValue::error("increment would produce NaN or Infinity"),
        Some(number) if number.abs() > 1e21 => RespValue::error("value is out of range; the limit is 1.7e21"),
        _ => RespValue::no_float(),
    };
    AnswerShape::Plain
        .plan(Instruction::AddDecimal { key: call.key(), amount: Decimal::parse(&word).ok_or_else(refusal)? })
}
