//! Keys and values as text, in the line protocol, the command line and the messages of errors. Every byte string
//! fits on one line, and reads back unchanged.
//!
//! A key or value that nobody can misread is written bare. All others are in double quotes:
//!
//! ```text
//! quoted:  '"' { \n | \r | \t | \" | \\ | \xHH | any other byte } '"'
//! ```
//!
//! A user can type back the printed text. No stored value looks like an answer of another kind. Characters that a
//! reader does not see (`visible.rs`) are written as `\xHH`.

#[rustfmt::skip]
mod unicode;
mod visible;

use bytes::{BufMut, Bytes, BytesMut};
use visible::is_seen_whole;
pub use visible::{Purpose, characters, is_graphic_ascii, is_printable_ascii};

use crate::{Error, ErrorCode};

/// Writes a key. A key of several words gets quotes, and so does `END`, because `END` closes a listing.
pub fn write_key(key: &[u8], out: &mut BytesMut) {
    let is_one_word = is_graphic_ascii(key) || (is_seen_whole(key, Purpose::Name) && !key.contains(&b' '));
    if is_one_word && !is_ambiguous(key) && key != b"END" {
        out.put_slice(key);
    } else {
        write_quoted(key, Purpose::Name, out);
    }
}

/// Whether a key gets quotes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quotes {
    IfNeeded,
    Always,
}

/// Returns a key in the form in which a user can type it.
pub fn key_text(key: &[u8], quotes: Quotes) -> String {
    let mut out = BytesMut::new();
    match quotes {
        Quotes::IfNeeded => write_key(key, &mut out),
        Quotes::Always => write_quoted(key, Purpose::Name, &mut out),
    }
    String::from_utf8(out.to_vec()).expect("what is no UTF-8 was escaped")
}

/// Writes a value.
pub fn write_value(value: &[u8], out: &mut BytesMut) {
    if !is_ambiguous(value) && is_seen_whole(value, Purpose::Prose) {
        out.put_slice(value);
    } else {
        write_quoted(value, Purpose::Prose, out);
    }
}

/// Makes a message fit on one line. `text` may contain any characters: a line end becomes a space, and all other
/// characters that a reader does not see become `\xHH`.
pub fn sentence(text: &str) -> String {
    let mut out = BytesMut::new();
    for (character, seen) in characters(text, Purpose::Prose) {
        match character {
            '\n' | '\r' | '\t' => out.put_u8(b' '),
            _ => write_character(character, seen, &mut out),
        }
    }
    String::from_utf8(out.to_vec()).expect("whole characters were written")
}

/// Whether a reader would take the bare text for something else, or lose a space of it.
fn is_ambiguous(text: &[u8]) -> bool {
    matches!(text, [] | [b' ' | b'"' | b'(', ..] | [.., b' '] | [b'E', b'R', b'R', ..])
}

/// Writes invisible characters, and bytes that are not UTF-8, as `\xHH`.
pub fn write_quoted(bytes: &[u8], purpose: Purpose, out: &mut BytesMut) {
    out.reserve(bytes.len() + 2);
    out.put_u8(b'"');
    for chunk in bytes.utf8_chunks() {
        for (character, seen) in characters(chunk.valid(), purpose) {
            match character {
                '\n' => out.put_slice(b"\\n"),
                '\r' => out.put_slice(b"\\r"),
                '\t' => out.put_slice(b"\\t"),
                '"' => out.put_slice(b"\\\""),
                '\\' => out.put_slice(b"\\\\"),
                _ => write_character(character, seen, out),
            }
        }
        write_hex(chunk.invalid(), out);
    }
    out.put_u8(b'"');
}

fn write_character(character: char, seen: bool, out: &mut BytesMut) {
    let mut buffer = [0; 4];
    let bytes = character.encode_utf8(&mut buffer).as_bytes();
    if seen { out.put_slice(bytes) } else { write_hex(bytes, out) }
}

fn write_hex(bytes: &[u8], out: &mut BytesMut) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    for byte in bytes {
        out.put_slice(&[b'\\', b'x', DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]]);
    }
}

/// A word of a line. A quoted word is never a keyword.
#[derive(Debug, PartialEq, Eq)]
pub struct Word {
    pub bytes: Bytes,
    pub quoted: bool,
}

impl Word {
    /// Whether the word is this keyword, in any case.
    pub fn is(&self, keyword: &str) -> bool {
        !self.quoted && self.bytes.eq_ignore_ascii_case(keyword.as_bytes())
    }
}

/// Takes the next word and the spaces before it off `rest`. The space after the word stays. `None`: there is no further
/// word.
pub fn take_word(rest: &mut &[u8]) -> Result<Option<Word>, Error> {
    let spaces = rest.iter().take_while(|byte| **byte == b' ').count();
    *rest = &rest[spaces..];
    match rest.first() {
        None => Ok(None),
        Some(b'"') => {
            let bytes = unquote(rest)?;
            if !matches!(rest.first(), None | Some(b' ')) {
                return Err(text_after_word(rest));
            }
            Ok(Some(Word { bytes, quoted: true }))
        }
        Some(_) => {
            let length = rest.iter().position(|byte| *byte == b' ').unwrap_or(rest.len());
            let (word, behind) = rest.split_at(length);
            *rest = behind;
            Ok(Some(Word { bytes: Bytes::copy_from_slice(word), quoted: false }))
        }
    }
}

/// Reads a value: the rest of the line. Quotes count only if the value begins with one.
pub fn read_value(mut rest: &[u8]) -> Result<Bytes, Error> {
    if rest.first() != Some(&b'"') {
        return Ok(Bytes::copy_from_slice(rest));
    }
    let value = unquote(&mut rest)?;
    if !rest.is_empty() && is_white_space(rest) {
        return Err(bad_arguments("white space follows the closing quote; remove it, or move it inside the quotes"));
    }
    if !rest.is_empty() {
        return Err(bad_arguments("a closing quote must end the line; write \\\" for a quote inside"));
    }
    Ok(value)
}

/// The error for `rest`, which directly follows the closing quote of a word.
fn text_after_word(rest: &[u8]) -> Error {
    if String::from_utf8_lossy(rest).starts_with(char::is_whitespace) {
        return bad_arguments("a tab or similar white space follows the closing quote; use a plain space");
    }
    bad_arguments("a closing quote must end its word; write \\\" for a quote inside")
}

fn is_white_space(bytes: &[u8]) -> bool {
    str::from_utf8(bytes).is_ok_and(|text| text.trim().is_empty())
}

/// Takes a quoted string off the start of `rest`.
fn unquote(rest: &mut &[u8]) -> Result<Bytes, Error> {
    let mut bytes = rest.iter().copied().enumerate().skip(1);
    let mut value = Vec::new();
    while let Some((position, byte)) = bytes.next() {
        match byte {
            b'"' => {
                *rest = &rest[position + 1..];
                return Ok(value.into());
            }
            b'\\' => value.push(unescape(bytes.by_ref().map(|(_, byte)| byte))?),
            byte => value.push(byte),
        }
    }
    Err(bad_arguments("a quote is opened and never closed; write \\\" for a quote inside"))
}

/// Reads the characters after a backslash.
fn unescape(mut bytes: impl Iterator<Item = u8>) -> Result<u8, Error> {
    let hex_digit = |bytes: &mut dyn Iterator<Item = u8>| bytes.next().and_then(|b| char::from(b).to_digit(16));
    match bytes.next() {
        Some(b'n') => Ok(b'\n'),
        Some(b'r') => Ok(b'\r'),
        Some(b't') => Ok(b'\t'),
        Some(byte @ (b'"' | b'\\')) => Ok(byte),
        Some(b'x') => match (hex_digit(&mut bytes), hex_digit(&mut bytes)) {
            (Some(high), Some(low)) => Ok((high * 16 + low) as u8),
            _ => Err(bad_arguments("\\x in quotes needs two hexadecimal digits, as in \\x00")),
        },
        _ => Err(bad_arguments("a backslash in quotes is followed by n, r, t, \", \\ or xHH")),
    }
}

pub fn bad_arguments(message: impl Into<String>) -> Error {
    Error::new(ErrorCode::BadArguments, message)
}

#[cfg(test)]
mod tests {
    use raftkv_base::Random;

    use super::*;
    use crate::testing;

    fn key(bytes: &[u8]) -> Vec<u8> {
        let mut out = BytesMut::new();
        write_key(bytes, &mut out);
        out.to_vec()
    }

    fn value(bytes: &[u8]) -> Vec<u8> {
        let mut out = BytesMut::new();
        write_value(bytes, &mut out);
        out.to_vec()
    }

    fn read_key(mut line: &[u8]) -> Result<Option<Word>, Error> {
        take_word(&mut line)
    }

    #[test]
    fn a_plain_word_gets_no_quotes() {
        for plain in ["a", "user:17", "naïve", "a\\b", "it's", "a\"b", "(", "OK", "PONG", "END1", "Error", "日本"] {
            let expected = if plain == "(" { "\"(\"" } else { plain };
            assert_eq!(key(plain.as_bytes()), expected.as_bytes());
            assert_eq!(value(plain.as_bytes()), expected.as_bytes());
        }
        assert_eq!(value(b"two words"), b"two words");
        assert_eq!(value(b"END"), b"END");
    }

    #[test]
    fn an_ambiguous_word_is_quoted() {
        for (bytes, quoted) in [
            (&b""[..], &b"\"\""[..]),
            (b" a", b"\" a\""),
            (b"a ", b"\"a \""),
            (b"\"a", b"\"\\\"a\""),
            (b"(nil)", b"\"(nil)\""),
            (b"ERR no_leader", b"\"ERR no_leader\""),
            (b"ERROR", b"\"ERROR\""),
            (b"a\nb\r\t", b"\"a\\nb\\r\\t\""),
            (b"a\n\\", b"\"a\\n\\\\\""),
            (b"\0\x1b[2J\x7f", b"\"\\x00\\x1b[2J\\x7f\""),
            (b"caf\xe9", b"\"caf\\xe9\""),
            ("\u{85}".as_bytes(), b"\"\\xc2\\x85\""),
            ("pump\u{200b}1".as_bytes(), b"\"pump\\xe2\\x80\\x8b1\""),
            ("\u{301}a".as_bytes(), b"\"\\xcc\\x81a\""),
            ("é\n".as_bytes(), "\"é\\n\"".as_bytes()),
        ] {
            assert_eq!(value(bytes), quoted, "{bytes:?}");
            assert_eq!(key(bytes), quoted, "{bytes:?}");
        }
        assert_eq!(key(b"two words"), b"\"two words\"");
        assert_eq!(key(b"END"), b"\"END\"");
    }

    #[test]
    fn a_sentence_stays_on_its_line_and_hides_nothing() {
        assert_eq!(sentence("a\r\nb\t\u{1b}[2J \u{202e}c \"d\""), "a  b \\x1b[2J \\xe2\\x80\\xaec \"d\"");
    }

    /// Checks the rules that the manual promises to users.
    fn is_no_other_answer(printed: &[u8], is_key: bool) {
        let text = std::str::from_utf8(printed).expect("what is printed is UTF-8");
        assert!(!text.is_empty() && !text.contains(char::is_control), "{text:?} is one line that a terminal may see");
        if !text.starts_with('"') {
            assert!(!text.starts_with('(') && !text.starts_with("ERR"), "{text:?} could be another answer");
            assert_eq!(text.trim_matches(' '), text, "the ends of {text:?} can be seen");
            assert!(!is_key || (text != "END" && !text.contains(' ')), "{text:?} is one word and ends no listing");
        }
    }

    #[test]
    fn every_byte_string_survives_as_key_and_as_value() {
        let every_byte = (0..=255).map(|byte| Bytes::from(vec![byte]));
        let random = (0..20_000).map(|seed| testing::bytes(&mut Random::new(seed), 0));
        for bytes in every_byte.chain(random) {
            let (key, value) = (key(&bytes), value(&bytes));
            is_no_other_answer(&key, true);
            is_no_other_answer(&value, false);
            assert_eq!(read_value(&value), Ok(bytes.clone()), "{bytes:?}");
            assert_eq!(read_key(&key).unwrap().unwrap().bytes, bytes, "{bytes:?}");
            let line = [b"  ", &key[..], b" rest"].concat();
            let mut rest = &line[..];
            assert_eq!(take_word(&mut rest).unwrap().unwrap().bytes, bytes, "{bytes:?}");
            assert_eq!(rest, b" rest");
        }
    }

    #[test]
    fn a_quote_must_close_where_its_word_or_line_ends() {
        for wrong in ["\"", "\"a", "\"a\\\"", "\"a\"b", "\"a\\q\"", "\"\\x1\"", "\"\\xzz\"", "\"a\\"] {
            assert_eq!(read_value(wrong.as_bytes()).unwrap_err().code, ErrorCode::BadArguments, "{wrong}");
            assert_eq!(read_key(wrong.as_bytes()).unwrap_err().code, ErrorCode::BadArguments, "{wrong}");
        }
        for spaced in ["\"a\" ", "\"a\"\t ", "\"a\"\u{a0}"] {
            assert!(read_value(spaced.as_bytes()).unwrap_err().message.starts_with("white space follows"), "{spaced}");
        }
        assert!(read_key(b"\"a\"\tb").unwrap_err().message.contains("plain space"));
        assert!(read_key(b"\"a\" ").is_ok());
        assert_eq!(read_value(b"\"\\x00\\xFf\""), Ok(Bytes::from_static(b"\0\xff")));
    }
}
