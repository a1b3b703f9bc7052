//! The single words of a command: verbs, keywords and numbers. Pure.

use std::str::FromStr;

use bytes::BytesMut;

use super::quote::{Word, write_key};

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

/// The number that `word` spells.
pub fn parsed<T: FromStr>(word: &[u8]) -> Option<T> {
    str::from_utf8(word).ok()?.parse().ok()
}

impl Word {
    /// Whether the word is this keyword, in any case.
    pub(super) fn is(&self, keyword: &str) -> bool {
        !self.quoted && self.bytes.eq_ignore_ascii_case(keyword.as_bytes())
    }
}
