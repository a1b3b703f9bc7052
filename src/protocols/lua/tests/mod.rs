//! Runs scripts against a fake command runner.

mod answers;
mod isolation;
mod libraries;
mod limits;
mod patterns;

use std::time::Duration;

use bytes::Bytes;
use raftkv_redis::{Abort, Interpreter, RespValue, RespVersion, Script, sha1_hex};

use crate::STEPS_MAX;
use crate::budget::Limits;
use crate::engine::Engine;

/// A slow machine must not change the outcome of a test, so time is no limit here.
fn engine_with_steps(steps: u64) -> Engine {
    Engine::new(Limits { time: Duration::MAX, steps })
}

fn engine() -> Engine {
    engine_with_steps(STEPS_MAX)
}

fn fake_command(words: &[Bytes]) -> Result<RespValue, Abort> {
    Ok(match &words[0][..] {
        b"words" => RespValue::Array(words[1..].iter().cloned().map(RespValue::bulk).collect()),
        b"count" => RespValue::Integer(words.len() as i64),
        b"ok" => RespValue::OK,
        b"nil" => RespValue::Nil,
        b"map" => RespValue::Map(vec![("a", RespValue::Double("1.5".into()))]),
        b"set" => RespValue::Set(vec![RespValue::bulk("a")]),
        b"written" => RespValue::Written { count: 3, elements: "$2\r\n\r\n\r\n$-1\r\n*1\r\n:7\r\n".into() },
        b"abort" => return Err(Abort("from the runner".into())),
        _ => RespValue::Error("WRONGTYPE no".into()),
    })
}

fn run(engine: &mut Engine, source: &str) -> Result<RespValue, Abort> {
    let source = Bytes::copy_from_slice(source.as_bytes());
    engine
        .run(Script { source: &source, keys: &["key".into()], arguments: &["a".into(), "b".into()] }, &mut fake_command)
}

/// The answer in version 3 of the protocol, on one line, with `SHA` for the script's name.
fn answer(engine: &mut Engine, source: &str) -> String {
    let answer = run(engine, source).unwrap_or_else(|abort| panic!("{source}: {abort:?}"));
    let text = String::from_utf8_lossy(&answer.encoded(RespVersion::Three)).replace("\r\n", " ");
    text.trim_end().replace(&sha1_hex(source.as_bytes()), "SHA")
}

#[track_caller]
fn assert_answers(cases: &[(&str, &str)]) {
    let mut engine = engine();
    for (source, expected) in cases {
        assert_eq!(answer(&mut engine, source), *expected, "{source}");
    }
}

/// Each script fails in its first line with the given sentence of Lua.
#[track_caller]
fn assert_errors(cases: &[(&str, &str)]) {
    for (source, sentence) in cases {
        assert_answers(&[(source, &format!("-ERR user_script:1: {sentence} script: SHA, on @user_script:1."))]);
    }
}
