//! The plans of the commands for strings and counters.

use bytes::Bytes;
use raftkv_api::decimal::Decimal;
use raftkv_api::{Expiry, Instruction, RoutineCondition};

use super::expiry::{self, TimeForm};
use super::plan::{AnswerShape, PlanResult};
use crate::resp::value::RespValue;
use crate::resp::words::{RespCall, integer, keyword};

pub fn get(call: RespCall) -> PlanResult {
    AnswerShape::Plain.of(Instruction::Get(call.key()))
}

pub fn mget(call: RespCall) -> PlanResult {
    AnswerShape::Plain.of(Instruction::all(call.arguments.iter().cloned().map(Instruction::Get).collect()))
}

pub fn strlen(call: RespCall) -> PlanResult {
    AnswerShape::Length.of(Instruction::Length(call.key()))
}

pub fn getrange(call: RespCall) -> PlanResult {
    AnswerShape::Slice(integer(&call.word(1))?, integer(&call.word(2))?).of(Instruction::Get(call.key()))
}

/// The options of `SET` and `GETEX`. An option may repeat, but excludes the others of its group.
#[derive(Default)]
struct StringOptions<'a> {
    /// `NX` or `XX`.
    condition: Option<String>,
    /// The option about the TTL: one with a time, `KEEPTTL` or `PERSIST`.
    lifetime: Option<String>,
    time: Option<(TimeForm, &'a Bytes)>,
    /// `GET`: the command answers with the old value.
    gets: bool,
}

impl<'a> StringOptions<'a> {
    /// `flags` are the command's options without a value.
    fn parse(words: &'a [Bytes], flags: &[&str]) -> Result<StringOptions<'a>, RespValue> {
        let mut options = StringOptions::default();
        let mut words = words.iter();
        while let Some(option) = words.next().map(|word| keyword(word)) {
            match TimeForm::of_option(&option) {
                Some(form) => options.time = Some((form, words.next().ok_or_else(RespValue::syntax_error)?)),
                None if flags.contains(&option.as_str()) => {}
                None => return Err(RespValue::syntax_error()),
            }
            let group = if option == "nx" || option == "xx" { &mut options.condition } else { &mut options.lifetime };
            if option == "get" {
                options.gets = true;
            } else if *group.get_or_insert_with(|| option.clone()) != option {
                return Err(RespValue::syntax_error());
            }
        }
        Ok(options)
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
    AnswerShape::First.of(Instruction::all(vec![Instruction::Get(call.key()), change]))
}

pub fn set(call: RespCall) -> PlanResult {
    let options = StringOptions::parse(&call.arguments[2..], &["nx", "xx", "get", "keepttl"])?;
    let write = match options.ttl_ms(call)? {
        // The date of expiry has passed.
        Some(..=0) => Instruction::Delete(call.key()),
        Some(ms) => put(call.arguments, Expiry::AfterMs(ms.unsigned_abs())),
        None => put(call.arguments, if options.lifetime.is_some() { Expiry::Kept } else { Expiry::Never }),
    };
    let condition = options.condition.map(|option| {
        if option == "nx" { RoutineCondition::Absent(call.key()) } else { RoutineCondition::Exists(call.key()) }
    });
    if condition.is_none() && !options.gets && matches!(write, Instruction::Put { .. }) {
        return AnswerShape::Plain.of(write);
    }
    let write = Instruction::when(condition.into_iter().collect(), vec![write]);
    if options.gets { after_get(call, write) } else { AnswerShape::either(RespValue::OK, RespValue::Nil).of(write) }
}

pub fn setex(call: RespCall, form: TimeForm) -> PlanResult {
    let expiry = Expiry::AfterMs(form.parse_positive(&call.word(1), call)?.unsigned_abs());
    AnswerShape::Plain.of(Instruction::Put { key: call.key(), value: call.word(2), expiry })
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
        Err(error) => AnswerShape::either(error, RespValue::Nil).of(super::keys::existence(&call.key())),
    }
}

fn puts(call: RespCall) -> Result<Vec<Instruction>, RespValue> {
    if !call.arguments.len().is_multiple_of(2) {
        return Err(RespValue::wrong_arity(call.name));
    }
    Ok(call.arguments.chunks(2).map(|pair| put(pair, Expiry::Never)).collect())
}

pub fn mset(call: RespCall) -> PlanResult {
    AnswerShape::First.of(Instruction::all(puts(call)?))
}

pub fn msetnx(call: RespCall) -> PlanResult {
    AnswerShape::flag().of(Instruction::when(
        call.arguments.iter().step_by(2).cloned().map(RoutineCondition::Absent).collect(),
        puts(call)?,
    ))
}

pub fn append(call: RespCall) -> PlanResult {
    AnswerShape::Plain.of(Instruction::Splice { key: call.key(), offset: None, bytes: call.word(1) })
}

pub fn setrange(call: RespCall) -> PlanResult {
    let offset = u64::try_from(integer(&call.word(1))?).map_err(|_| RespValue::error("offset is out of range"))?;
    match call.word(2) {
        bytes if bytes.is_empty() => strlen(call),
        bytes => AnswerShape::Plain.of(Instruction::Splice { key: call.key(), offset: Some(offset), bytes }),
    }
}

/// `INCR`, `DECR` and their relatives. The amount is the second argument, or 1. `sign` is -1 for a decrement.
pub fn count(call: RespCall, sign: i64) -> PlanResult {
    let amount = call.arguments.get(1).map_or(Ok(1), |word| integer(word))?.checked_mul(sign);
    AnswerShape::Plain.of(Instruction::Add {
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
        .of(Instruction::AddDecimal { key: call.key(), amount: Decimal::parse(&word).ok_or_else(refusal)? })
}
