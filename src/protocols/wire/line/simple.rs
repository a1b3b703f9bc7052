//! Finds the simple requests among the lines: `GET`, `PUT` and `DELETE` with single spaces and without quotes. Pure.
//!
//! `commands.rs` defines the meaning of all lines, and reads every line that this file declines.

use raftkv_api::{IfNotLeading, SIMPLE_BYTES_MAX, SimpleAction, SimpleRequest, SimpleWrite};

/// The request on the first line of `input`, if the line has its LF and the request is simple.
#[inline]
pub fn simple_line(input: &[u8]) -> Option<SimpleRequest<'_>> {
    let has_verb = |verb: &[u8]| input.get(..verb.len()).is_some_and(|start| start.eq_ignore_ascii_case(verb));
    let (action, line_bytes) = if has_verb(b"GET ") {
        let (key, line_bytes) = arguments(input, b"GET ".len())?;
        (SimpleAction::Get(whole_word(key)?), line_bytes)
    } else if has_verb(b"PUT ") {
        let (words, line_bytes) = arguments(input, b"PUT ".len())?;
        let (key, value) = key_and_value(words)?;
        (SimpleAction::Write(SimpleWrite::Put { key, value }), line_bytes)
    } else if has_verb(b"DELETE ") {
        let (key, line_bytes) = arguments(input, b"DELETE ".len())?;
        (SimpleAction::Write(SimpleWrite::Delete { key: whole_word(key)? }), line_bytes)
    } else {
        return None;
    };
    SimpleRequest::checked(action, IfNotLeading::Forward, line_bytes)
}

/// The key and the value of a `PUT` without quotes, of any size. `line` has no line end. The caller checks the limits.
pub fn simple_put(line: &[u8]) -> Option<(&[u8], &[u8])> {
    key_and_value(line.strip_prefix(b"PUT ")?)
}

#[inline(always)]
fn key_and_value(words: &[u8]) -> Option<(&[u8], &[u8])> {
    let space = memchr::memchr(b' ', words)?;
    Some((unquoted(&words[..space])?, unquoted(&words[space + 1..])?))
}

/// The text between the verb and the line end, and the length of the whole line.
#[inline(always)]
fn arguments(input: &[u8], verb_bytes: usize) -> Option<(&[u8], usize)> {
    let end = memchr::memchr(b'\n', &input[..input.len().min(SIMPLE_BYTES_MAX)])?;
    let words = &input[verb_bytes..end];
    Some((words.trim_suffix(b"\r"), end + 1))
}

#[inline(always)]
fn unquoted(text: &[u8]) -> Option<&[u8]> {
    text.first().is_some_and(|first| *first != b'"').then_some(text)
}

#[inline(always)]
fn whole_word(text: &[u8]) -> Option<&[u8]> {
    unquoted(text).filter(|word| memchr::memchr(b' ', word).is_none())
}
