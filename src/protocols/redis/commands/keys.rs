//! The plans of the commands for keys of any type, and for all keys.

use bytes::Bytes;
use raftkv_api::redis::{Cursor, Resume};
use raftkv_api::{Instruction, KeyRange, RoutineCondition, Scan};

use super::databases::{across, key_in, over_range, parse_number};
use super::plan::{AnswerShape, PlanResult};
use crate::glob::Glob;
use crate::limits::RESP_SCAN_KEYS_MAX;
use crate::resp::value::RespValue;
use crate::resp::words::{RespCall, integer, keyword, shown};

/// The default of `COUNT`, as in Redis.
const SCAN_KEYS: u64 = 10;

/// A branch that holds if the key exists.
pub fn existence(key: &Bytes) -> Instruction {
    Instruction::when(vec![RoutineCondition::Exists(key.clone())], Vec::new())
}

pub fn exists(call: RespCall) -> PlanResult {
    AnswerShape::Count.plan(Instruction::all(call.arguments.iter().map(existence).collect()))
}

pub fn type_of(call: RespCall) -> PlanResult {
    AnswerShape::either(RespValue::Simple("string"), RespValue::Simple("none")).plan(existence(&call.key()))
}

pub fn del(call: RespCall) -> PlanResult {
    match call.arguments {
        [key] => AnswerShape::Plain.plan(Instruction::Delete(key.clone())),
        keys => AnswerShape::Count.plan(Instruction::all(keys.iter().cloned().map(Instruction::Delete).collect())),
    }
}

/// Moves the first key to the second. The list is empty if both are the same key.
fn moving(call: RespCall) -> Vec<Instruction> {
    let (from, to) = (call.key(), call.word(1));
    if from == to { Vec::new() } else { vec![Instruction::Move { from, to }] }
}

pub fn rename(call: RespCall) -> PlanResult {
    AnswerShape::either(RespValue::OK, RespValue::error("no such key"))
        .plan(Instruction::when(vec![RoutineCondition::Exists(call.key())], moving(call)))
}

pub fn renamenx(call: RespCall) -> PlanResult {
    let unless_taken = Instruction::when(vec![RoutineCondition::Absent(call.word(1))], moving(call));
    AnswerShape::Renamed.plan(Instruction::when(vec![RoutineCondition::Exists(call.key())], vec![unless_taken]))
}

pub fn copy(call: RespCall) -> PlanResult {
    let mut target = call.scope.database;
    let mut replaces = false;
    let mut options = call.arguments[2..].iter();
    while let Some(option) = options.next() {
        match keyword(option).as_str() {
            "replace" => replaces = true,
            "db" => target = parse_number(options.next().ok_or_else(RespValue::syntax_error)?)?,
            _ => return Err(RespValue::syntax_error()),
        }
    }
    let (from, to) = (key_in(call.scope.database, call.key()), key_in(target, call.word(1)));
    if from == to {
        return Err(RespValue::error("source and destination objects are the same"));
    }
    let conditions = Vec::from_iter((!replaces).then(|| RoutineCondition::Absent(to.clone())));
    across(call, target, AnswerShape::Count, Instruction::when(conditions, vec![Instruction::Copy { from, to }]))
}

fn listing(range: KeyRange, limit: u64) -> Instruction {
    Instruction::Scan { scan: Box::new(Scan::keys(range).limit(limit)), at: None }
}

pub fn keys(call: RespCall) -> PlanResult {
    let glob = Glob::new(&call.key())?;
    over_range(call, glob.range(), AnswerShape::Keys(glob), |range| listing(range, 0))
}

pub fn scan(call: RespCall) -> PlanResult {
    let cursor = Cursor(shown(&call.key()).parse().map_err(|_| RespValue::error("invalid cursor"))?);
    let mut pattern = &b"*"[..];
    let mut count = SCAN_KEYS;
    let mut wants_strings = true;
    for option in call.arguments[1..].chunks(2) {
        match (keyword(&option[0]).as_str(), option.get(1)) {
            ("match", Some(word)) => pattern = word,
            ("count", Some(word)) if integer(word)? > 0 => {
                count = integer(word)?.unsigned_abs().min(RESP_SCAN_KEYS_MAX)
            }
            ("type", Some(word)) => wants_strings = keyword(word) == "string",
            _ => return Err(RespValue::syntax_error()),
        }
    }
    let glob = Glob::new(pattern)?;
    // The node remembers the key of each recent cursor that it has given out.
    let known = call.host.key_of_cursor(cursor);
    let range = glob.range();
    let shape = AnswerShape::Scanned { cursor, glob: wants_strings.then_some(glob) };
    let from = Resume::new(cursor, known);
    let scan_on = |range| Instruction::ScanOn { scan: Box::new(Scan::keys(range).limit(count)), from: from.clone() };
    over_range(call, range, shape, scan_on)
}

pub fn randomkey(call: RespCall) -> PlanResult {
    over_range(call, KeyRange::default(), AnswerShape::RandomKey, |range| listing(range, RESP_SCAN_KEYS_MAX))
}
