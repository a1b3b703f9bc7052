//! The plans of the commands for lifetimes.
//!
//! The store knows no dates. So the node that gets a command turns a date into a duration, by its own clock.

use bytes::Bytes;
use raftkv_api::{Comparison, Expiry, Instruction, RoutineCondition};

use super::plan::{AnswerShape, PlanResult};
use crate::host::PlanHost;
use crate::resp::value::RespValue;
use crate::resp::words::{RespCall, integer, keyword, shown};

/// The unit of a time in a command, and whether the time counts from now or from 1970.
#[derive(Clone, Copy, Debug)]
pub enum TimeForm {
    Seconds,
    Millis,
    DateSeconds,
    DateMillis,
}

impl TimeForm {
    pub fn from_option(option: &str) -> Option<TimeForm> {
        match option {
            "ex" => Some(TimeForm::Seconds),
            "px" => Some(TimeForm::Millis),
            "exat" => Some(TimeForm::DateSeconds),
            "pxat" => Some(TimeForm::DateMillis),
            _ => None,
        }
    }

    fn unit_ms(self) -> i64 {
        if matches!(self, TimeForm::Seconds | TimeForm::DateSeconds) { 1000 } else { 1 }
    }

    fn is_date(self) -> bool {
        matches!(self, TimeForm::DateSeconds | TimeForm::DateMillis)
    }

    /// The store keeps a TTL, so a stored date has moved by the time that its write took. `GT` and `LT` therefore take
    /// two dates this close together as equal.
    fn tolerance_ms(self) -> i64 {
        match self {
            TimeForm::Seconds | TimeForm::Millis => 0,
            TimeForm::DateSeconds => 250,
            TimeForm::DateMillis => 25,
        }
    }

    /// Returns the ms from now until the time in `word`.
    fn parse(self, word: &[u8], call: RespCall) -> Result<i64, RespValue> {
        let ms = integer(word)?.checked_mul(self.unit_ms());
        let now_ms = call.host.unix_ms();
        let date_ms = if self.is_date() { ms } else { ms.and_then(|ms| ms.checked_add(now_ms)) };
        date_ms.map(|date_ms| date_ms.saturating_sub(now_ms)).ok_or_else(|| invalid_time(call))
    }

    pub fn parse_positive(self, word: &[u8], call: RespCall) -> Result<i64, RespValue> {
        if integer(word)? > 0 { self.parse(word, call) } else { Err(invalid_time(call)) }
    }

    /// Converts a TTL into this form, rounded to the nearest unit.
    pub fn show(self, left_ms: i64, host: &dyn PlanHost) -> i64 {
        let start_ms = if self.is_date() { host.unix_ms() } else { 0 };
        left_ms.saturating_add(start_ms + self.unit_ms() / 2) / self.unit_ms()
    }
}

fn invalid_time(call: RespCall) -> RespValue {
    RespValue::error(format_args!("invalid expire time in '{}' command", call.name))
}

/// Gives the key a TTL of `ms`, or deletes it if that time has passed.
pub fn expire_after(key: Bytes, ms: i64) -> Instruction {
    if ms > 0 {
        Instruction::Retime { key, expiry: Expiry::AfterMs(ms.unsigned_abs()) }
    } else {
        Instruction::Delete(key)
    }
}

/// The options of `EXPIRE`. Each is a condition on the key's present TTL.
#[derive(Default)]
struct ExpireOptions {
    /// The key has no TTL.
    nx: bool,
    /// The key has a TTL.
    xx: bool,
    /// The new TTL is greater than the present one.
    gt: bool,
    /// The new TTL is less than the present one.
    lt: bool,
}

impl ExpireOptions {
    fn parse(words: &[Bytes]) -> Result<ExpireOptions, RespValue> {
        let mut options = ExpireOptions::default();
        for word in words {
            match keyword(word).as_str() {
                "nx" => options.nx = true,
                "xx" => options.xx = true,
                "gt" => options.gt = true,
                "lt" => options.lt = true,
                _ => return Err(RespValue::error(format_args!("Unsupported option {}", shown(word)))),
            }
        }
        let incompatible =
            |names| RespValue::error(format_args!("{names} options at the same time are not compatible"));
        if options.nx && (options.xx || options.gt || options.lt) {
            return Err(incompatible("NX and XX, GT or LT"));
        }
        if options.gt && options.lt {
            return Err(incompatible("GT and LT"));
        }
        Ok(options)
    }
}

pub fn expire(call: RespCall, form: TimeForm) -> PlanResult {
    let options = ExpireOptions::parse(&call.arguments[2..])?;
    let ms = form.parse(&call.word(1), call)?;
    // Each row compares the present TTL with a time. `None` stands for a key that never expires.
    let comparisons = [
        (options.nx, Comparison::Equal, None),
        (options.xx, Comparison::NotEqual, None),
        (options.gt, Comparison::Less, Some(ms.saturating_sub(form.tolerance_ms()))),
        (options.lt, Comparison::Greater, Some(ms.saturating_add(form.tolerance_ms()))),
    ];
    let conditions = comparisons.into_iter().filter(|(is_given, ..)| *is_given);
    let conditions = conditions.map(|(_, how, ms)| RoutineCondition::Ttl { key: call.key(), how, ms }).collect();
    AnswerShape::Count.plan(Instruction::when(conditions, vec![expire_after(call.key(), ms)]))
}

pub fn persist(call: RespCall) -> PlanResult {
    let expires = RoutineCondition::Ttl { key: call.key(), how: Comparison::NotEqual, ms: None };
    AnswerShape::Count
        .plan(Instruction::when(vec![expires], vec![Instruction::Retime { key: call.key(), expiry: Expiry::Never }]))
}

pub fn time_left(call: RespCall, form: TimeForm) -> PlanResult {
    AnswerShape::Time(form).plan(Instruction::TimeLeft(call.key()))
}
