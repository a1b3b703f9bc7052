//! Finds the JSON values in an input, across lines and parts of lines. Holds one value at a time, so an array may have any
//! size. The caller parses each value.

use bytes::{Buf, Bytes};

use super::commands::CR_ALONE;
use super::records::{Input, RECORD_BYTES_MAX};
use super::{ImportError, wrong};
use crate::input::lines::Ending;

const UNCLOSED: &str = "the input ends before its JSON is closed, so it is incomplete; export or copy it again";

/// The unread rest of the current part.
pub struct Scanner(pub Bytes);

/// The state within one value.
#[derive(Default)]
struct Nesting {
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl Nesting {
    /// The length of the value's rest, if the value ends in `bytes`.
    fn end_in(&mut self, bytes: &[u8]) -> Option<usize> {
        for (at, byte) in bytes.iter().enumerate() {
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'"' => self.is_in_string = !self.is_in_string,
                _ if self.is_in_string => self.is_escaped = *byte == b'\\',
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' | b',' | b':' | b' ' | b'\t' | b'\r' if self.depth == 0 => return Some(at),
                b'}' | b']' => self.depth -= 1,
                _ => {}
            }
            if self.depth == 0 && !self.is_in_string && b"\"}]".contains(byte) {
                return Some(at + 1);
            }
        }
        None
    }
}

/// The number of fields of a valid object, with each repetition of a name. `object` begins with its brace.
pub fn count_fields(object: &[u8]) -> usize {
    let mut nesting = Nesting::default();
    let mut count = 0;
    for until_colon in object.split_inclusive(|byte| *byte == b':') {
        nesting.end_in(until_colon);
        count += usize::from(nesting.depth == 1 && !nesting.is_in_string);
    }
    count
}

impl Scanner {
    /// The next byte after white space.
    pub fn peek(&mut self, input: &mut Input) -> Result<u8, ImportError> {
        loop {
            self.0.advance(self.0.len() - self.0.trim_ascii_start().len());
            if let Some(byte) = self.0.first() {
                return Ok(*byte);
            }
            self.refill(input)?;
        }
    }

    /// Takes the next byte if it is `byte`.
    pub fn take(&mut self, byte: u8, input: &mut Input) -> Result<bool, ImportError> {
        let is_next = self.peek(input)? == byte;
        self.0.advance(usize::from(is_next));
        Ok(is_next)
    }

    /// Takes the comma after an element, or `closing`. Returns whether another element follows.
    pub fn has_next(&mut self, closing: u8, input: &mut Input) -> Result<bool, ImportError> {
        if self.take(closing, input)? {
            return Ok(false);
        }
        if self.take(b',', input)? {
            return Ok(true);
        }
        input.refuse(format!("no valid JSON: a comma or {} is missing", char::from(closing)))
    }

    /// The text of the next value, in UTF-8.
    pub fn value(&mut self, input: &mut Input) -> Result<Vec<u8>, ImportError> {
        self.peek(input)?;
        let (mut text, mut nesting, first_line) = (Vec::new(), Nesting::default(), input.line());
        loop {
            let end = nesting.end_in(&self.0);
            let part = self.0.split_to(end.unwrap_or(self.0.len()));
            if text.len() + part.len() > RECORD_BYTES_MAX {
                return Err(ImportError::too_long(first_line));
            }
            text.extend_from_slice(&part);
            if end.is_some() {
                break;
            }
            match input.ending() {
                Ending::LineEnd if nesting.is_in_string => {
                    return input.refuse("no valid JSON: a string is not closed on its line; the line may be cut");
                }
                Ending::LineEnd if nesting.depth == 0 => break,
                Ending::LineEnd => text.push(b'\n'),
                Ending::Missing | Ending::Continued => {}
            }
            self.refill(input)?;
        }
        if let Err(error) = str::from_utf8(&text) {
            let line = first_line + text[..error.valid_up_to()].iter().filter(|byte| **byte == b'\n').count() as u64;
            let why = "the line is not UTF-8; convert the text, for example with iconv -f windows-1252 -t utf-8";
            return Err(ImportError::at(line, wrong(why)));
        }
        Ok(text)
    }

    /// Only white space may follow an array or object on its last line.
    pub fn finish(mut self, input: &mut Input) -> Result<(), ImportError> {
        loop {
            if !self.0.trim_ascii().is_empty() {
                return input.refuse(text_after(&self.0));
            }
            if input.ending() != Ending::Continued {
                return Ok(());
            }
            let Some(part) = input.next_part()? else { return Ok(()) };
            self.0 = part;
        }
    }

    fn refill(&mut self, input: &mut Input) -> Result<(), ImportError> {
        self.0 = input.next_part()?.ok_or_else(|| ImportError::cut(input.line(), UNCLOSED))?;
        Ok(())
    }
}

/// The cause of `rest`, which follows a complete array or object on its line.
fn text_after(rest: &[u8]) -> &'static str {
    if rest.iter().take_while(|byte| byte.is_ascii_whitespace()).any(|byte| *byte == b'\r') {
        return CR_ALONE;
    }
    "no valid JSON: text follows the closing bracket; begin each object on a new line, for example with jq -c ."
}
