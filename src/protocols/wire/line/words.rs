//! The single words of a command: verbs, keywords and numbers. Pure.

use std::str::FromStr;

use bytes::BytesMut;

use raftkv_api::quoting::write_key;

/// Takes the first word. Quotes have no meaning in a verb.
pub fn take_verb<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let start = rest.iter().position(|byte| *byte != b' ')?;
    let length = rest[start..].iter().position(|byte| *byte == b' ').unwrap_or(rest.len() - start);
    let verb = &rest[start..start + length];
    *rest = &rest[start + length..];
    Some(verb)
}

/// The beginning of the user's text, for an error message of one line.
pub fn shown(word: &[u8]) -> String {
    const SHOWN_BYTES_MAX: usize = 40;
    let mut out = BytesMut::new();
    write_key(&word[..word.len().min(SHOWN_BYTES_MAX)], &mut out);
    String::from_utf8_lossy(&out).into_owned()
}

/// An unknown verb for an error message. A line of another file, such as `PASSWORD=...` or a token, is one such verb,
/// and messages end up in logs. So the text ends before a value could begin.
pub fn shown_verb(verb: &[u8]) -> String {
    /// No mistyped command is longer.
    const VERB_BYTES_MAX: usize = 20;
    let separator = verb.iter().position(|byte| b"=:,".contains(byte));
    let second_tab = verb.iter().enumerate().filter(|(_, byte)| **byte == b'\t').nth(1).map(|(at, _)| at);
    match separator.into_iter().chain(second_tab).min().map(|at| at + 1).filter(|end| *end < verb.len()) {
        Some(end) if end <= VERB_BYTES_MAX => format!("{}...", shown(&verb[..end])),
        None if verb.len() <= VERB_BYTES_MAX => shown(verb),
        _ => "the first word".to_string(),
    }
}

/// The number that `word` spells.
pub fn parsed<T: FromStr>(word: &[u8]) -> Option<T> {
    str::from_utf8(word).ok()?.parse().ok()
}
