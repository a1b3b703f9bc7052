//! `SLOWLOG`: the slow requests of this node's clients in all protocols, in the shapes of Redis.

use bytes::Bytes;
use raftkv_api::access::Home;
use raftkv_api::{Outcome, Request, SlowCommand, SlowRequest};

use super::table::{ReportInput, unknown_subcommand};
use crate::resp::value::RespValue;
use crate::resp::words::{integer, keyword};

const COUNT_DEFAULT: usize = 10;

const HELP: [&str; 11] = [
    "SLOWLOG <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "GET [<count>]",
    "    Return the newest <count> slow requests of this node (default: 10, -1 means all).",
    "    Entries are made of: id, timestamp, time in microseconds, an array of the command,",
    "    its key and the cause, client IP and port, user name",
    "LEN",
    "    Return the number of slow requests.",
    "RESET",
    "    Forget the slow requests.",
    "HELP",
    "    Print this help.",
];

/// The request for a subcommand. `HELP` and a wrong command only ask for the status, which resets nothing and needs no
/// right.
pub fn request(arguments: &[Bytes]) -> Request {
    match (keyword(&arguments[0]).as_str(), arguments.len()) {
        ("get", 1 | 2) | ("len", 1) => Request::Slow(SlowCommand::List),
        ("reset", 1) => Request::Slow(SlowCommand::Reset),
        _ => Request::Status,
    }
}

pub fn slowlog(ReportInput { scope, outcome, arguments, .. }: ReportInput) -> Result<RespValue, RespValue> {
    let subcommand = keyword(&arguments[0]);
    match (subcommand.as_str(), &arguments[1..], outcome) {
        ("get", count, Outcome::Slow(list)) => {
            let newest = list.requests.iter().take(count.first().map_or(Ok(COUNT_DEFAULT), count_of)?);
            Ok(RespValue::Array(newest.map(|slow| entry(slow, &scope.key_prefix)).collect()))
        }
        ("len", _, Outcome::Slow(list)) => Ok(RespValue::Integer(list.requests.len() as i64)),
        ("reset", _, Outcome::Slow(_)) => Ok(RespValue::OK),
        ("help", [], _) => Ok(RespValue::Array(HELP.map(RespValue::Simple).into())),
        ("get" | "len" | "reset" | "help", ..) => Err(RespValue::wrong_arity(&format!("slowlog|{subcommand}"))),
        _ => Err(unknown_subcommand(&arguments[0])),
    }
}

fn count_of(word: &Bytes) -> Result<usize, RespValue> {
    match integer(word) {
        Ok(-1) => Ok(usize::MAX),
        Ok(count @ 0..) => Ok(count as usize),
        _ => Err(RespValue::error("count should be greater than or equal to -1")),
    }
}

/// One entry of `SLOWLOG GET`. It leaves out a key that lacks `key_prefix`, because the client must not see such keys.
fn entry(slow: &SlowRequest, key_prefix: &Home) -> RespValue {
    let key = slow.key.as_ref().and_then(|key| key.strip_prefix(&key_prefix.0[..]));
    let cut: &[u8] = if slow.is_key_cut { b"..." } else { b"" };
    let mut words = vec![RespValue::bulk(slow.command.to_uppercase())];
    words.extend(key.map(|key| RespValue::bulk(Bytes::from([key, cut].concat()))));
    words.push(RespValue::bulk(format!("({})", slow.sentence)));
    RespValue::Array(vec![
        RespValue::Integer(slow.number.cast_signed()),
        RespValue::Integer((slow.arrived_ms / 1000).cast_signed()),
        RespValue::Integer(i64::try_from(slow.timeline.took.as_micros()).unwrap_or(i64::MAX)),
        RespValue::Array(words),
        RespValue::bulk(slow.client.clone().unwrap_or_default()),
        RespValue::bulk(slow.user.clone().unwrap_or_default()),
    ])
}
