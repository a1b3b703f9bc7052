//! Names the invisible characters that people paste from web pages and chats, such as a no-break space.
//!
//! This module never changes or refuses an input. If the input is invalid, the caller adds the character to its error.
//! If the input is valid, the character keeps its meaning, and the caller warns. No sentence quotes the input, which may
//! be a secret.

use std::sync::Once;

use raftkv_api::Error;
use raftkv_api::quoting::is_printable_ascii;
use raftkv_base::text::decode_file;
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

    /// A line that is binary data, or text in another encoding, has no result. A byte-order mark at the start of a line
    /// doesn't count, because the parsers skip it.
    #[inline]
    pub fn in_line(number: u64, line: &[u8]) -> Option<Invisible> {
        // An import asks for each line, and most lines are printable ASCII.
        if is_printable_ascii(line) {
            return None;
        }
        Invisible::in_str(number, as_utf8(without_mark(line))?)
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
        format!("{subject} has the invisible character U+{code_point:04X} ({})", name(self.character))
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
    if let Some(invisible) = as_utf8(secret).and_then(Invisible::in_text) {
        warn(&format!("warning: {}, which counts as a part of the secret", invisible.about(source)));
    }
}

/// Like [`decode_file`], which takes each zero byte for a sign of another encoding. This function names a stray one.
pub fn decode_typed_file(content: &[u8]) -> Result<String, String> {
    decode_file(content).map_err(|error| {
        let before_zero = as_utf8(content).and_then(|text| text.split_once('\0')).map(|(before, _)| before);
        let Some(before) = before_zero else { return error.to_string() };
        let line = 1 + before.matches('\n').count() as u64;
        Invisible { character: '\0', line, column: 0 }.about(&format!("line {line}"))
    })
}

/// `None`: the bytes are in another encoding. UTF-16 without a byte-order mark is often valid UTF-8 with many zeros.
fn as_utf8(bytes: &[u8]) -> Option<&str> {
    let zeros = bytes.iter().filter(|byte| **byte == 0).count();
    str::from_utf8(bytes).ok().filter(|_| zeros * 4 < bytes.len())
}

/// Unicode's name, or the kind of a rare character.
fn name(character: char) -> &'static str {
    match character {
        '\0' => "null",
        '\u{8}' => "backspace",
        '\u{b}' => "vertical tab",
        '\u{c}' => "form feed",
        '\u{1a}' => "substitute, Ctrl-Z",
        '\u{1b}' => "escape",
        '\u{7f}' => "delete",
        '\u{85}' => "next line",
        '\u{a0}' => "no-break space",
        '\u{ad}' => "soft hyphen",
        '\u{34f}' => "combining grapheme joiner",
        '\u{61c}' => "Arabic letter mark",
        '\u{180e}' => "Mongolian vowel separator",
        '\u{2000}' => "en quad",
        '\u{2001}' => "em quad",
        '\u{2002}' => "en space",
        '\u{2003}' => "em space",
        '\u{2007}' => "figure space",
        '\u{2008}' => "punctuation space",
        '\u{2009}' => "thin space",
        '\u{200a}' => "hair space",
        '\u{200b}' => "zero-width space",
        '\u{200c}' => "zero-width non-joiner",
        '\u{200d}' => "zero-width joiner",
        '\u{200e}' => "left-to-right mark",
        '\u{200f}' => "right-to-left mark",
        '\u{2028}' => "line separator",
        '\u{2029}' => "paragraph separator",
        '\u{202a}' => "left-to-right embedding",
        '\u{202b}' => "right-to-left embedding",
        '\u{202c}' => "pop directional formatting",
        '\u{202d}' => "left-to-right override",
        '\u{202e}' => "right-to-left override",
        '\u{202f}' => "narrow no-break space",
        '\u{2060}' => "word joiner",
        '\u{2066}' => "left-to-right isolate",
        '\u{2067}' => "right-to-left isolate",
        '\u{2068}' => "first strong isolate",
        '\u{2069}' => "pop directional isolate",
        '\u{2800}' => "blank Braille pattern",
        '\u{3000}' => "ideographic space",
        '\u{feff}' => "byte-order mark",
        '\u{fffc}' => "object replacement character",
        '\u{115f}' | '\u{1160}' | '\u{3164}' | '\u{ffa0}' => "Hangul filler",
        '\u{fe00}'..='\u{fe0f}' | '\u{e0100}'..='\u{e01ef}' => "variation selector",
        '\u{e0001}'..='\u{e007f}' => "tag character",
        '\u{e000}'..='\u{f8ff}' | '\u{f0000}'.. => "private-use character",
        _ if character.is_control() => "control character",
        _ if character.is_whitespace() => "special space",
        _ => "format character, lone accent or unassigned code",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_invisible_character_is_named_with_its_line_and_column() {
        for (text, place, named) in [
            ("a\n\u{e4} =\u{a0}1\u{200b}", (2, 4), "U+00A0 (no-break space)"),
            ("a\u{feff}b", (1, 2), "U+FEFF (byte-order mark)"),
            ("\r\n\n\u{202e}", (3, 1), "U+202E (right-to-left override)"),
            ("a\u{1}", (1, 2), "U+0001 (control character)"),
            ("a\u{e0041}", (1, 2), "U+E0041 (tag character)"),
        ] {
            let expected = format!("line {} has the invisible character {named} in column {}", place.0, place.1);
            assert_eq!(Invisible::in_text(text).unwrap().with_line(), expected);
        }
    }

    #[test]
    fn ordinary_text_and_other_encodings_have_no_invisible_character() {
        for line in ["a\tb\r", "\u{feff}na\u{ef}ve", "\u{1f469}\u{200d}\u{1f4bb}", "P\0U\0T\0", ""] {
            assert_eq!(Invisible::in_line(1, line.as_bytes()), None, "{line:?}");
        }
        assert_eq!(Invisible::in_line(1, b"caf\xe9\x01"), None);
    }

    #[test]
    fn a_stray_zero_byte_is_told_from_another_encoding() {
        assert_eq!(
            decode_typed_file(b"a = 1\nb = 2\0").unwrap_err(),
            "line 2 has the invisible character U+0000 (null)"
        );
        assert!(decode_typed_file(b"a\0=\x001\0").unwrap_err().contains("encoding"));
    }
}
