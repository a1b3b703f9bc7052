//! Names the invisible characters that people paste from web pages and chats, such as a no-break space.
//!
//! This module never changes or refuses an input. If the input is invalid, the caller adds the character to its error.
//! If the input is valid, the character keeps its meaning, and the caller warns. No sentence quotes the input, which may
//! be a secret.

use std::sync::Once;

use raftkv_api::Error;
use raftkv_api::quoting::is_printable_ascii;
use raftkv_wire::{Purpose, characters, without_mark};

use crate::warnings::warn;

/// The first invisible character of a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Invisible {
    character: char,
    /// The first line and the first column have number 1.
    pub line: u64,
    column: usize,
}

impl Invisible {
    /// Tabs and line ends don't count, because people type them on purpose. Nor do the joiners within emoji and words.
    pub fn in_text(text: &str) -> Option<Invisible> {
        text.split('\n').zip(1..).find_map(|(line, number)| Invisible::in_str(number, line))
    }

    /// A line that is not UTF-8 has no result. A byte-order mark at the start of a line doesn't count, because the parsers skip it.
    #[inline]
    pub fn in_line(number: u64, line: &[u8]) -> Option<Invisible> {
        // An import asks for each line, and most lines are printable ASCII.
        if is_printable_ascii(line) {
            return None;
        }
        Invisible::in_str(number, str::from_utf8(without_mark(line)).ok()?)
    }

    fn in_str(line: u64, text: &str) -> Option<Invisible> {
        let mut columns = characters(text, Purpose::Prose).zip(1..);
        let ((character, _), column) =
            columns.find(|((character, is_seen), _)| !is_seen && !matches!(character, '\t' | '\r' | '\n'))?;
        Some(Invisible { character, line, column })
    }

    /// Says that `subject` has this character.
    pub fn about(&self, subject: &str) -> String {
        let code_point = u32::from(self.character);
        format!("{subject} has the invisible character U+{code_point:04X}")
    }

    /// Like [`Invisible::about`], with the column. Not for secrets.
    pub fn with_column(&self, subject: &str) -> String {
        format!("{} in column {}", self.about(subject), self.column)
    }

    /// Like [`Invisible::with_column`], with the line as the subject.
    pub fn with_line(&self) -> String {
        self.with_column(&format!("line {}", self.line))
    }

    /// Adds this character to the error of its line.
    pub fn add_to(&self, error: Error) -> Error {
        Error::new(error.code, format!("{}; {}", error.message, self.with_line()))
    }

    /// Warns about a valid line of commands or data. Only the first such line gets a warning, because real data may have
    /// these characters on each line.
    pub fn warn_once(&self) {
        static WARNED: Once = Once::new();
        WARNED.call_once(|| {
            let fact = self.with_line();
            warn(&format!("warning: {fact}, which counts as data; later lines get no such warning"));
        });
    }
}

/// Warns if a password, a passphrase or a token has an invisible character. `source` says where the secret comes from.
pub fn warn_about_secret(secret: &[u8], source: &str) {
    if let Some(invisible) = str::from_utf8(secret).ok().and_then(Invisible::in_text) {
        warn(&format!("warning: {}, which counts as a part of the secret", invisible.about(source)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_invisible_character_is_named_with_its_line_and_column() {
        for (text, place, named) in [
            ("a\n\u{e4} =\u{a0}1\u{200b}", (2, 4), "U+00A0"),
            ("a\u{feff}b", (1, 2), "U+FEFF"),
            ("\r\n\n\u{202e}", (3, 1), "U+202E"),
            ("a\u{1}", (1, 2), "U+0001"),
            ("a\u{e0041}", (1, 2), "U+E0041"),
        ] {
            let expected = format!("line {} has the invisible character {named} in column {}", place.0, place.1);
            assert_eq!(Invisible::in_text(text).unwrap().with_line(), expected);
        }
    }

    #[test]
    fn ordinary_text_and_other_encodings_have_no_invisible_character() {
        for line in ["a\tb\r", "\u{feff}na\u{ef}ve", "\u{1f469}\u{200d}\u{1f4bb}", ""] {
            assert_eq!(Invisible::in_line(1, line.as_bytes()), None, "{line:?}");
        }
        assert_eq!(Invisible::in_line(1, b"caf\xe9\x01"), None);
    }
}
