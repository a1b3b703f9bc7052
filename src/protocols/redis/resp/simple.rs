//! Finds the simple requests among Redis's commands, without copying their words.
//!
//! `commands::table` and the plans define the meaning of all commands, and read every command that this file declines. So this file
//! declines whatever could be an error.

use raftkv_api::decimal::parse_integer;
use raftkv_api::{IfNotLeading, SimpleAction, SimpleRequest, SimpleWrite};

/// A longer TTL could overflow when it is added to the time of day.
const TTL_MS_MAX: i64 = 1 << 50;

/// The first command of `input`, if it is complete and simple.
#[inline]
pub fn simple_command(input: &[u8]) -> Option<SimpleRequest<'_>> {
    let [b'*', count @ b'2'..=b'5', b'\r', b'\n', rest @ ..] = input else { return None };
    let mut words = [&b""[..]; 5];
    let (words, mut rest) = (&mut words[..usize::from(count - b'0')], rest);
    for word in words.iter_mut() {
        *word = take_word(&mut rest)?;
    }
    let input_bytes = input.len() - rest.len();
    match *words {
        [name, key] if is(name, "get") => {
            SimpleRequest::checked(SimpleAction::Get(key), IfNotLeading::Read, input_bytes)
        }
        _ => SimpleRequest::checked(SimpleAction::Write(write_of(words)?), IfNotLeading::Forward, input_bytes),
    }
}

#[inline(always)]
fn write_of<'a>(words: &[&'a [u8]]) -> Option<SimpleWrite<'a>> {
    let expiring = |key, value, time, unit_ms: i64| {
        let ttl_ms = parse_integer(time)?.checked_mul(unit_ms).filter(|ms| (1..=TTL_MS_MAX).contains(ms))?;
        Some(SimpleWrite::PutExpiring { key, value, ttl_ms: ttl_ms.unsigned_abs() })
    };
    Some(match *words {
        [name, key, value] if is(name, "set") => SimpleWrite::Put { key, value },
        [name, key, value, unit, time] if is(name, "set") && is(unit, "ex") => expiring(key, value, time, 1000)?,
        [name, key, value, unit, time] if is(name, "set") && is(unit, "px") => expiring(key, value, time, 1)?,
        [name, key, time, value] if is(name, "setex") => expiring(key, value, time, 1000)?,
        [name, key] if is(name, "del") => SimpleWrite::Delete { key },
        [name, key] if is(name, "incr") => SimpleWrite::Add { key, amount: 1 },
        [name, key] if is(name, "decr") => SimpleWrite::Add { key, amount: -1 },
        [name, key, amount] if is(name, "incrby") => SimpleWrite::Add { key, amount: parse_integer(amount)? },
        _ => return None,
    })
}

/// `keyword` has only letters in lower case.
#[inline(always)]
fn is(word: &[u8], keyword: &str) -> bool {
    word.len() == keyword.len() && word.iter().zip(keyword.bytes()).all(|(byte, letter)| byte | 0x20 == letter)
}

/// Takes a word of 1 to 9999 bytes, with its length and its line ends.
#[inline(always)]
fn take_word<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let [b'$', first @ b'1'..=b'9', ref behind @ ..] = **rest else { return None };
    let (mut length, mut behind) = (usize::from(first - b'0'), behind);
    while let [digit @ b'0'..=b'9', ref others @ ..] = *behind
        && length < 1000
    {
        length = length * 10 + usize::from(digit - b'0');
        behind = others;
    }
    let (word, behind) = behind.strip_prefix(b"\r\n")?.split_at_checked(length)?;
    *rest = behind.strip_prefix(b"\r\n")?;
    Some(word)
}
