//! The lines of standard input or of a file. The caller may ask whether there is another line, without waiting for it.
//!
//! A read from a pipe blocks, so a thread of its own reads ahead. The memory is bounded: [`CHUNKS_MAX`] chunks of
//! [`CHUNK_BYTES`], and one line.
//!
//! UTF-16 with a byte-order mark becomes UTF-8. All other input passes unchanged, because keys and values may be any bytes.

use std::io::{self, ErrorKind, Read};

use bytes::{Bytes, BytesMut};
use crossbeam_channel::{Receiver, TryRecvError, bounded};
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};
use raftkv_api::{Error, ErrorCode};
use raftkv_base::limits::LINE_BYTES_MAX;

use crate::output::print_error;

/// Bytes of one read: as many as a pipe holds.
const CHUNK_BYTES: usize = 64 * 1024;
/// Most chunks that the thread reads ahead.
const CHUNKS_MAX: usize = 16;
const UTF16_MARK_BYTES: u64 = 2;

const INVALID_UTF16: &str = "the input is UTF-16, and this line has an invalid character; this line and the lines after it were not run; save the file as UTF-8";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    ForLine,
    No,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    /// A line without its end.
    Line(Bytes),
    /// No line has arrived yet.
    Nothing,
    /// This line can't be read. The input ends here.
    Fault(Error),
    End,
}

/// The state of the input after a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    LineEnd,
    /// The input ends without a line end.
    Missing,
    /// The line is too long, and goes on in the next part. Only [`Lines::in_parts`] gives parts.
    Continued,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Content {
    /// Commands, which all begin like the lines of an export so far.
    Puts,
    Commands,
    /// The caller judges long lines and missing line ends.
    Parts,
}

pub struct Lines {
    chunks: Receiver<io::Result<Vec<u8>>>,
    /// Only UTF-16 has a decoder.
    decoder: Option<Decoder>,
    /// Decoded text that has not been taken yet.
    text: BytesMut,
    /// The text has no LF before this offset.
    scanned: usize,
    line_bytes_max: usize,
    content: Content,
    /// Of the last line that was taken.
    ending: Ending,
    /// Number of the last line that was taken. The first line has number 1.
    number: u64,
    /// Why the input after `text` can't be decoded.
    fault: Option<Error>,
    ended: bool,
    bytes_read: u64,
}

impl Lines {
    /// Starts to read `input`, whose lines are commands.
    pub fn from_reader(input: impl Read + Send + 'static) -> io::Result<Lines> {
        Lines::start(Content::Puts, LINE_BYTES_MAX, input)
    }

    /// Starts to read `input`. A line that is longer than `line_bytes_max` may come in several parts with one number.
    pub fn in_parts(line_bytes_max: usize, input: impl Read + Send + 'static) -> io::Result<Lines> {
        Lines::start(Content::Parts, line_bytes_max, input)
    }

    fn start(content: Content, line_bytes_max: usize, mut input: impl Read + Send + 'static) -> io::Result<Lines> {
        let (to_lines, chunks) = bounded(CHUNKS_MAX);
        let read_ahead = move || {
            let mut buffer = vec![0; CHUNK_BYTES];
            loop {
                let chunk = match input.read(&mut buffer) {
                    Ok(0) => return,
                    Ok(length) => Ok(buffer[..length].to_vec()),
                    Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                    Err(error) => Err(error),
                };
                let failed = chunk.is_err();
                if to_lines.send(chunk).is_err() || failed {
                    return;
                }
            }
        };
        std::thread::Builder::new().name("input".to_string()).spawn(read_ahead)?;
        Ok(Lines {
            chunks,
            decoder: None,
            text: BytesMut::new(),
            scanned: 0,
            line_bytes_max,
            content,
            ending: Ending::LineEnd,
            number: 0,
            fault: None,
            ended: false,
            bytes_read: 0,
        })
    }

    pub fn number(&self) -> u64 {
        self.number
    }

    pub fn ending(&self) -> Ending {
        self.ending
    }

    /// How much of the input was read for the lines so far.
    pub fn bytes_read(&self) -> u64 {
        self.bytes_read
    }

    pub fn next(&mut self, wait: Wait) -> io::Result<Next> {
        loop {
            if let Some(at) = memchr::memchr(b'\n', &self.text[self.scanned..]) {
                let end = self.scanned + at;
                let mut line = self.text.split_to(end + 1);
                line.truncate(end);
                return Ok(self.take(line, Ending::LineEnd));
            }
            self.scanned = self.text.len();
            if self.scanned > self.line_bytes_max + 1 {
                let line = self.text.split();
                return Ok(self.take(line, Ending::Continued));
            }
            if let Some(error) = self.fault.take() {
                self.number += u64::from(self.ending != Ending::Continued);
                return Ok(self.end_with(error));
            }
            if self.ended {
                if self.text.is_empty() {
                    return Ok(Next::End);
                }
                let line = self.text.split();
                return Ok(self.take_last(line));
            }
            let chunk = match wait {
                Wait::ForLine => self.chunks.recv().map_err(|_| TryRecvError::Disconnected),
                Wait::No => self.chunks.try_recv(),
            };
            match chunk {
                Ok(Ok(bytes)) => {
                    self.append(&bytes);
                    self.bytes_read += bytes.len() as u64;
                }
                Ok(Err(error)) => return Err(unreadable(&error)),
                Err(TryRecvError::Empty) => return Ok(Next::Nothing),
                Err(TryRecvError::Disconnected) => {
                    self.ended = true;
                    self.append(&[]);
                }
            }
        }
    }

    /// Adds the next bytes of the input to the text.
    fn append(&mut self, bytes: &[u8]) {
        let Some(decoder) = &mut self.decoder else {
            self.text.extend_from_slice(bytes);
            if self.bytes_read < UTF16_MARK_BYTES && self.number == 0 {
                self.detect_utf16();
            }
            return;
        };
        let start = self.text.len();
        let bytes_max = decoder.max_utf8_buffer_length_without_replacement(bytes.len()).expect("a chunk is small");
        self.text.resize(start + bytes_max, 0);
        // The reader of `encoding_rs_io` would replace an invalid character, and an import would store the replacement.
        let (result, _, written) =
            decoder.decode_to_utf8_without_replacement(bytes, &mut self.text[start..], self.ended);
        self.text.truncate(start + written);
        if result != DecoderResult::InputEmpty {
            self.fault = Some(Error::new(ErrorCode::BadArguments, INVALID_UTF16));
        }
    }

    /// The text must be the start of the input.
    fn detect_utf16(&mut self) {
        if let Some((encoding, _)) = Encoding::for_bom(&self.text).filter(|(encoding, _)| *encoding != UTF_8) {
            self.decoder = Some(encoding.new_decoder_with_bom_removal());
            self.scanned = 0;
            let start = self.text.split();
            self.append(&start);
        }
    }

    /// The last line, which has no LF.
    fn take_last(&mut self, line: BytesMut) -> Next {
        if let Some(error) = raftkv_wire::check_returns(&line).err().filter(|_| self.number == 0) {
            self.number = 1;
            return self.end_with(error);
        }
        // The CR of a CRLF proves that the line is whole.
        let ending = if line.ends_with(b"\r") { Ending::LineEnd } else { Ending::Missing };
        let may_be_cut = ending == Ending::Missing && !line.ends_with(b"\"");
        let next = self.take(line, ending);
        if may_be_cut && self.content == Content::Puts && matches!(next, Next::Line(_)) {
            print_error(&format!(
                "line {} has no line end; if the input is a cut export, its value is cut",
                self.number
            ));
        }
        next
    }

    fn take(&mut self, mut line: BytesMut, ending: Ending) -> Next {
        self.number += u64::from(self.ending != Ending::Continued);
        self.ending = ending;
        self.scanned = 0;
        if self.content == Content::Puts && !line.starts_with(b"PUT ") {
            self.content = Content::Commands;
        }
        if line.ends_with(b"\r") && ending != Ending::Continued {
            line.truncate(line.len() - 1);
        }
        if self.content != Content::Parts
            && let Err(error) = raftkv_wire::check_protocol(&line)
        {
            return self.end_with(error);
        }
        if line.len() <= self.line_bytes_max || self.content == Content::Parts {
            return Next::Line(line.freeze());
        }
        let limit = self.line_bytes_max;
        let message = format!("the line is longer than {limit} bytes, the limit; the rest of the input is not read");
        let too_long = Error::new(ErrorCode::LineTooLong, message);
        // A large file whose lines end in CR alone is one long line, too.
        let returns = raftkv_wire::check_returns(&line).err().filter(|_| self.number == 1);
        self.end_with(returns.unwrap_or(too_long))
    }

    /// After such a fault, the start of the next command is unknown.
    fn end_with(&mut self, error: Error) -> Next {
        (self.ended, self.fault, self.text) = (true, None, BytesMut::new());
        self.scanned = 0;
        Next::Fault(error)
    }
}

/// The caller reports failed reads and failed writes alike, so the message says that this was a read.
fn unreadable(error: &io::Error) -> io::Error {
    let message = match error.kind() {
        ErrorKind::IsADirectory => {
            "standard input is a directory, not a file; use raftkv client < FILE, or raftkv import FILE".to_string()
        }
        _ => format!("the input can't be read: {error}"),
    };
    io::Error::new(error.kind(), message)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn all(input: impl Read + Send + 'static) -> Vec<(u64, Next)> {
        let mut lines = Lines::from_reader(input).unwrap();
        let mut found = Vec::new();
        loop {
            match lines.next(Wait::ForLine).unwrap() {
                Next::End => return found,
                next => found.push((lines.number(), next)),
            }
        }
    }

    fn line(text: &'static str) -> Next {
        Next::Line(text.into())
    }

    #[test]
    fn lines_come_without_their_ends_and_with_their_numbers() {
        let found = all(&b"\xef\xbb\xbfa\r\n\nb\rc\nd"[..]);
        assert_eq!(found, [(1, line("\u{feff}a")), (2, line("")), (3, line("b\rc")), (4, line("d"))]);
        assert_eq!(all(&b""[..]), []);
        assert_eq!(all(&b"\xff\xfea\0\n\0b\0"[..]), [(1, line("a")), (2, line("b"))]);
    }

    #[test]
    fn only_a_mark_at_the_start_selects_utf_16_wherever_a_read_ends() {
        for (input, expected) in [
            (&b"\xff\xfe\xe9\0\n\0\x3d\xd8\0\xde"[..], ["\u{e9}".as_bytes(), "\u{1f600}".as_bytes()]),
            (b"\xfe\xff\0\xe9\0\n\xd8\x3d\xde\0", ["\u{e9}".as_bytes(), "\u{1f600}".as_bytes()]),
            (b"\n\xff\xfea\0", [b"", b"\xff\xfea\0"]),
            (b"\xff\n\xfe\xff", [b"\xff", b"\xfe\xff"]),
        ] {
            let [first, second] = expected.map(Bytes::from_static);
            let expected = [(1, Next::Line(first)), (2, Next::Line(second))];
            for at in 0..input.len() {
                assert_eq!(all(input[..at].chain(&input[at..])), expected, "{input:?} {at}");
            }
        }
    }

    #[test]
    fn a_fault_ends_the_input_after_the_lines_before_it() {
        let fault = |input: &'static [u8]| {
            let mut found = all(input);
            let Some((number, Next::Fault(error))) = found.pop() else { panic!("{found:?}") };
            (found.len(), number, error)
        };
        for input in [&b"\xff\xfea\0\n\0b\0\0\xd8c\0\n\0d\0\n\0"[..], b"\xff\xfea\0\n\0b\0c"] {
            assert_eq!(fault(input), (1, 2, Error::new(ErrorCode::BadArguments, INVALID_UTF16)));
        }
        for utf_32 in [b"\xff\xfe\0\0a\0\0\0\n\0\0\0", b"\0\0\xfe\xff\0\0\0a\0\0\0\n"] {
            let (before, _, error) = fault(utf_32);
            assert!(before == 0 && error.message.contains("has zero bytes"), "{error}");
        }
        let (before, number, error) = fault(b"PUT a 1\rPUT b 2\r");
        assert_eq!((before, number, error.code), (0, 1, ErrorCode::BadArguments));
        // With an LF somewhere, a CR is data.
        assert_eq!(all(&b"PING\nPUT a 1\rPUT b 2\r"[..]), [(1, line("PING")), (2, line("PUT a 1\rPUT b 2"))]);
    }

    #[test]
    fn an_endless_line_is_refused_before_it_fills_the_memory() {
        let found = all(std::io::repeat(b'x'));
        let [(1, Next::Fault(error))] = &found[..] else { panic!("{} lines", found.len()) };
        assert_eq!(error.code, ErrorCode::LineTooLong);
    }

    #[test]
    fn the_parts_of_a_long_line_have_one_number() {
        let input = io::repeat(b'x').take(3 * CHUNK_BYTES as u64).chain(&b"\ny"[..]);
        let mut lines = Lines::in_parts(10, input).unwrap();
        let mut found = Vec::new();
        while let Next::Line(_) = lines.next(Wait::ForLine).unwrap() {
            found.push((lines.number(), lines.ending()));
        }
        found.dedup();
        assert_eq!(found, [(1, Ending::Continued), (1, Ending::LineEnd), (2, Ending::Missing)]);
    }

    #[test]
    fn the_caller_need_not_wait_for_the_next_line() {
        let (reader, mut writer) = io::pipe().unwrap();
        writer.write_all(b"a\nb").unwrap();
        let mut lines = Lines::from_reader(reader).unwrap();
        assert_eq!(lines.next(Wait::ForLine).unwrap(), line("a"));
        assert_eq!(lines.next(Wait::No).unwrap(), Next::Nothing);
        writer.write_all(b"c\n").unwrap();
        assert_eq!(lines.next(Wait::ForLine).unwrap(), line("bc"));
    }
}
