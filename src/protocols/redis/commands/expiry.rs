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
    pub fn of_option(option: &str) -> Option<TimeForm> {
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

    /// A stored date has moved by the time that its write took. So a date this near to it counts as equal.
    fn tolerance_ms(self) -> i64 {
        match self {
            TimeForm::Seconds | TimeForm::Millis => 0,
            TimeForm::DateSeconds => 250,
            TimeForm::DateMillis => 25,
        }
    }

    /// Returns the ms from now until the time in `word`.
    fn parse(self, word: &[u8], call: RespCall) -> Result<i64, RespValue> {
        let (ms, now_ms) = (integer(word)?.checked_mul(self.unit_ms()), call.host.unix_ms());
        let date_ms = if self.is_date() { ms } else { ms.and_then(|ms| ms.checked_add(now_ms)) };
        date_ms.map(|date_ms| date_ms.saturating_sub(now_ms)).ok_or_else(|| invalid_time(call))
    }

    pub fn parse_positive(self, word: &[u8], call: RespCall) -> Result<i64, RespValue> {
        if integer(word)? > 0 { self.parse(word, call) } else { Err(invalid_time(call)) }
    }

    /// Rounds to the nearest unit.
    pub fn show(self, left_ms: i64, host: &dyn PlanHost) -> i64 {
        left_ms.saturating_add(if self.is_date() { host.unix_ms() } else { 0 } + self.unit_ms() / 2) / self.unit_ms()
    }
}

fn invalid_time(call: RespCall) -> RespValue {
    RespValue::error(format_args!("invalid expire time in '{}' command", call.name))
}

pub fn end_after(key: Bytes, ms: i64) -> Instruction {
    if ms > 0 { Instruction::Retime { key, end: Expiry::AfterMs(ms.unsigned_abs()) } } else { Instruction::Delete(key) }
}

pub fn expire(call: RespCall, form: TimeForm) -> PlanResult {
    let mut given = [false; 4];
    for word in &call.arguments[2..] {
        let option = keyword(word);
        let at = ["nx", "xx", "gt", "lt"].iter().position(|known| *known == option);
        given[at.ok_or_else(|| RespValue::error(format_args!("Unsupported option {}", shown(word))))?] = true;
    }
    let incompatible =
        |options| Err(RespValue::error(format_args!("{options} options at the same time are not compatible")));
    let ms = match given {
        [true, others @ ..] if others.contains(&true) => return incompatible("NX and XX, GT or LT"),
        [.., true, true] => return incompatible("GT and LT"),
        _ => form.parse(&call.word(1), call)?,
    };
    let comparisons = [
        (Comparison::Equal, None),
        (Comparison::NotEqual, None),
        (Comparison::Less, Some(ms.saturating_sub(form.tolerance_ms()))),
        (Comparison::Greater, Some(ms.saturating_add(form.tolerance_ms()))),
    ];
    let conditions = comparisons.into_iter().zip(given).filter(|(_, is_given)| *is_given);
    let conditions = conditions.map(|((how, ms), _)| RoutineCondition::Life { key: call.key(), how, ms }).collect();
    AnswerShape::Count.of(Instruction::when(conditions, vec![end_after(call.key(), ms)]))
}

pub fn persist(call: RespCall) -> PlanResult {
    let expires = RoutineCondition::Life { key: call.key(), how: Comparison::NotEqual, ms: None };
    AnswerShape::Count
        .of(Instruction::when(vec![expires], vec![Instruction::Retime { key: call.key(), end: Expiry::Never }]))
}

pub fn time_left(call: RespCall, form: TimeForm) -> PlanResult {
    AnswerShape::Time(form).of(Instruction::TimeLeft(call.key()))
}
