//! Decodes the files that people save. Pure.
//!
//! [`Decoder`] reads a stream of keys and values. [`decode_file`] reads a whole file that must be text.
//!
//! Windows editors and PowerShell save text as UTF-16, with a byte-order mark in the first bytes. The decoder turns
//! such text into UTF-8. All other input passes unchanged, because keys and values may be any bytes.
//!
//! | first bytes | encoding |
//! |---|---|
//! | `FF FE` | UTF-16, little-endian |
//! | `FE FF` | UTF-16, big-endian |
//! | `FF FE 00 00` | UTF-32, little-endian |
//! | `00 00 FE FF` | UTF-32, big-endian |
//! | others | bytes |

use bytes::{BufMut, BytesMut};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Encoding {
    /// The first bytes may still become a mark.
    #[default]
    Unknown,
    Bytes,
    Wide {
        unit_bytes: usize,
        endian: Endian,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Endian {
    Little,
    Big,
}

/// Longer marks come first, because one of them starts with a shorter mark.
const MARKS: [(&[u8], usize, Endian); 4] = [
    (b"\xff\xfe\0\0", 4, Endian::Little),
    (b"\0\0\xfe\xff", 4, Endian::Big),
    (b"\xff\xfe", 2, Endian::Little),
    (b"\xfe\xff", 2, Endian::Big),
];

/// Why a file is no text. The sentence quotes nothing, because the file may hold a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("its encoding is unknown; save it as UTF-8")]
pub struct UnknownEncoding;

/// Text in UTF-16 or UTF-32 has bytes that are no character.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct InvalidCharacter {
    pub message: String,
}

/// The text of a file, without byte-order marks at the start of its lines, and with LF at their ends.
pub fn decode_file(content: &[u8]) -> Result<String, UnknownEncoding> {
    let (mut decoder, mut decoded) = (Decoder::new(), BytesMut::new());
    decoder.decode(content, &mut decoded).and_then(|()| decoder.finish(&mut decoded)).map_err(|_| UnknownEncoding)?;
    let text = str::from_utf8(&decoded).map_err(|_| UnknownEncoding)?;
    // UTF-16 without a mark is valid UTF-8 with many zeros.
    if text.contains('\0') {
        return Err(UnknownEncoding);
    }
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    Ok(text.split_inclusive('\n').map(|line| line.trim_start_matches('\u{feff}')).collect())
}

#[derive(Debug, Default)]
pub struct Decoder {
    encoding: Encoding,
    /// The first bytes of an incomplete mark or code unit.
    begun: Vec<u8>,
    /// The offset of `begun` in the input.
    offset: u64,
    /// The first half of a surrogate pair.
    high: Option<u16>,
}

impl Decoder {
    pub fn new() -> Decoder {
        Decoder::default()
    }

    /// Appends the decoded `bytes` to `out`. After an error, `out` has all text before the fault, and decoding must
    /// stop.
    pub fn decode(&mut self, bytes: &[u8], out: &mut BytesMut) -> Result<(), InvalidCharacter> {
        if self.encoding == Encoding::Bytes {
            out.put_slice(bytes);
            return Ok(());
        }
        self.begun.extend_from_slice(bytes);
        if self.encoding == Encoding::Unknown && MARKS.iter().any(|(mark, ..)| is_a_part(&self.begun, mark)) {
            return Ok(());
        }
        self.decode_begun(out)
    }

    /// Call this at the end of the input. An error means that the input ends within a character.
    pub fn finish(&mut self, out: &mut BytesMut) -> Result<(), InvalidCharacter> {
        self.decode_begun(out)?;
        match self.begun.is_empty() && self.high.is_none() {
            true => Ok(()),
            false => Err(self.fault()),
        }
    }

    fn decode_begun(&mut self, out: &mut BytesMut) -> Result<(), InvalidCharacter> {
        if self.encoding == Encoding::Unknown {
            let found = MARKS.iter().find(|(mark, ..)| self.begun.starts_with(mark));
            let wide = |&(mark, unit_bytes, endian): &(&[u8], usize, Endian)| {
                self.begun.drain(..mark.len());
                self.offset += mark.len() as u64;
                Encoding::Wide { unit_bytes, endian }
            };
            self.encoding = found.map_or(Encoding::Bytes, wide);
        }
        let Encoding::Wide { unit_bytes, endian } = self.encoding else {
            out.put_slice(&std::mem::take(&mut self.begun));
            return Ok(());
        };
        let begun = std::mem::take(&mut self.begun);
        let mut units = begun.chunks_exact(unit_bytes);
        for unit in &mut units {
            let number = unit.iter().enumerate().fold(0, |number, (position, byte)| {
                let position = if endian == Endian::Little { position } else { unit_bytes - 1 - position };
                number | u32::from(*byte) << (8 * position)
            });
            self.take_unit(number, unit_bytes, out)?;
            self.offset += unit_bytes as u64;
        }
        self.begun = units.remainder().to_vec();
        Ok(())
    }

    fn take_unit(&mut self, unit: u32, unit_bytes: usize, out: &mut BytesMut) -> Result<(), InvalidCharacter> {
        let character = match (self.high, unit) {
            (None, 0xd800..0xdc00) if unit_bytes == 2 => {
                self.high = Some(unit as u16);
                return Ok(());
            }
            (Some(high), 0xdc00..0xe000) => {
                self.high = None;
                char::from_u32(0x10000 + ((u32::from(high) - 0xd800) << 10) + (unit - 0xdc00))
            }
            (Some(_), _) => None,
            (None, unit) => char::from_u32(unit),
        };
        let character = character.ok_or_else(|| self.fault())?;
        out.put_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        Ok(())
    }

    fn fault(&self) -> InvalidCharacter {
        let name = if matches!(self.encoding, Encoding::Wide { unit_bytes: 4, .. }) { "UTF-32" } else { "UTF-16" };
        let at = self.offset - if self.high.is_some() { 2 } else { 0 };
        let message = format!(
            "the input is {name}, and there is no valid character at byte {at}; this line and the lines after it were \
             not run; save the file as UTF-8"
        );
        InvalidCharacter { message }
    }
}

/// Whether more bytes may complete `mark`.
fn is_a_part(begun: &[u8], mark: &[u8]) -> bool {
    begun.len() < mark.len() && mark.starts_with(begun)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "\u{feff}PUT a \u{e9}\u{1f600}\r\nGET a\n";

    /// Encodes text as UTF-16 or UTF-32. The text starts with its mark.
    fn written(text: &str, unit_bytes: usize, end: Endian) -> Vec<u8> {
        let units: Vec<u32> = match unit_bytes {
            2 => text.encode_utf16().map(u32::from).collect(),
            _ => text.chars().map(u32::from).collect(),
        };
        let bytes = |unit: &u32| match end {
            Endian::Little => unit.to_le_bytes()[..unit_bytes].to_vec(),
            Endian::Big => unit.to_be_bytes()[4 - unit_bytes..].to_vec(),
        };
        units.iter().flat_map(bytes).collect()
    }

    /// Decodes the input in pieces of this size.
    fn decoded(input: &[u8], piece_bytes: usize) -> (String, Result<(), String>) {
        let (mut decoder, mut out) = (Decoder::new(), BytesMut::new());
        let mut pieces = input.chunks(piece_bytes);
        let result =
            pieces.try_for_each(|piece| decoder.decode(piece, &mut out)).and_then(|()| decoder.finish(&mut out));
        (String::from_utf8_lossy(&out).into_owned(), result.map_err(|error| error.message))
    }

    #[test]
    fn text_with_a_mark_becomes_utf_8_from_pieces_of_any_size() {
        for (unit_bytes, end) in [(2, Endian::Little), (2, Endian::Big), (4, Endian::Little), (4, Endian::Big)] {
            let input = written(TEXT, unit_bytes, end);
            for piece_bytes in 1..=input.len() {
                let expected = (TEXT.trim_start_matches('\u{feff}').to_string(), Ok(()));
                assert_eq!(decoded(&input, piece_bytes), expected, "{unit_bytes} {end:?} {piece_bytes}");
            }
        }
    }

    #[test]
    fn a_file_gives_the_same_text_in_every_form_or_names_its_encoding_as_the_cause() {
        let wide = written("\u{feff}a\r\n\u{e9}\r\n", 2, Endian::Little);
        for content in
            ["a\n\u{e9}\n".as_bytes(), "a\r\u{e9}\r".as_bytes(), "\u{feff}a\n\u{feff}\u{e9}\n".as_bytes(), &wide]
        {
            assert_eq!(decode_file(content).as_deref(), Ok("a\n\u{e9}\n"), "{content:?}");
        }
        for content in [&b"a\n\xe9\n"[..], b"a\0b\0", &wide[..wide.len() - 1]] {
            assert_eq!(decode_file(content), Err(UnknownEncoding), "{content:?}");
        }
    }

    #[test]
    fn all_other_bytes_stay_as_they_are() {
        for input in [&b""[..], b"\xff", b"\0", b"\0\0\xfe", b"GET a\n", b"\xef\xbb\xbfGET a\n", b"G\0E\0T\0"] {
            let (mut decoder, mut out) = (Decoder::new(), BytesMut::new());
            input.iter().for_each(|byte| decoder.decode(&[*byte], &mut out).unwrap());
            decoder.finish(&mut out).unwrap();
            assert_eq!(out, input);
        }
    }

    #[test]
    fn an_invalid_character_is_reported_with_its_offset() {
        let lone_half = [&written("\u{feff}a", 2, Endian::Little)[..], b"\x00\xd8", b"b\0"].concat();
        let second_half = [&written("\u{feff}a", 2, Endian::Big)[..], b"\xdc\x00"].concat();
        let cut = [&written("\u{feff}a", 2, Endian::Little)[..], b"b"].concat();
        let beyond = [&written("\u{feff}a", 4, Endian::Little)[..], b"\0\0\x11\0"].concat();
        for (input, at) in [(lone_half, 4), (second_half, 4), (cut, 4), (beyond, 8)] {
            for piece_bytes in 1..=input.len() {
                let (text, result) = decoded(&input, piece_bytes);
                let why = result.unwrap_err();
                assert!(text == "a" && why.contains(&format!("no valid character at byte {at};")), "{text:?} {why}");
            }
        }
    }
}
