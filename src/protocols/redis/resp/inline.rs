//! Commands as plain lines. A connection takes them after its first command in RESP, or if it comes from `redis-cli --pipe`.
//!
//! Spaces part the words. Double quotes take the escapes `\n`, `\r`, `\t`, `\b`, `\a` and `\xFF`; single quotes take only `\'`.

use bytes::{Buf, Bytes, BytesMut};

/// As in Redis.
const LINE_BYTES_MAX: usize = 64 * 1024;
/// `redis-cli --pipe` ends its input with this command.
const PIPE_END: &[u8] = b"\n*2\r\n$4\r\nECHO\r\n$20\r\n";
/// It writes in pieces of this size.
const PIPE_PIECE_BYTES: usize = 16 * 1024;

/// Takes the first line, if it is complete.
pub fn take_line(input: &mut BytesMut) -> Result<Option<Vec<Bytes>>, String> {
    let Some(end) = memchr::memchr(b'\n', &input[..input.len().min(LINE_BYTES_MAX)]) else {
        return if input.len() < LINE_BYTES_MAX { Ok(None) } else { Err("too big inline request".into()) };
    };
    let (mut rest, mut words) = (raftkv_wire::without_mark(&input[..end]).trim_ascii(), Vec::new());
    while !rest.is_empty() {
        words.push(take_word(&mut rest).ok_or("unbalanced quotes in request")?.into());
        rest = rest.trim_ascii_start();
    }
    input.advance(end + 1);
    Ok(Some(words))
}

fn take_word(rest: &mut &[u8]) -> Option<Vec<u8>> {
    let mut word = Vec::new();
    while let Some(&byte) = rest.split_off_first().filter(|byte| !byte.is_ascii_whitespace()) {
        if byte == b'"' || byte == b'\'' {
            take_quoted(rest, byte, &mut word)?;
            return rest.first().is_none_or(u8::is_ascii_whitespace).then_some(word);
        }
        word.push(byte);
    }
    Some(word)
}

fn take_quoted(rest: &mut &[u8], quote: u8, word: &mut Vec<u8>) -> Option<()> {
    let digit = |byte: u8| char::from(byte).to_digit(16).map(|digit| digit as u8);
    loop {
        let (byte, length) = match **rest {
            [b'\\', b'\'', ..] => (b'\'', 2),
            [b'\\', b'x', high, low, ..] if quote == b'"' && digit(high).and(digit(low)).is_some() => {
                (digit(high)? << 4 | digit(low)?, 4)
            }
            [b'\\', letter, ..] if quote == b'"' => {
                (b"nrtba".iter().position(|known| *known == letter).map_or(letter, |at| b"\n\r\t\x08\x07"[at]), 2)
            }
            [byte, ..] if byte == quote => return rest.split_off_first().map(drop),
            [byte, ..] => (byte, 1),
            [] => return None,
        };
        word.push(byte);
        *rest = &rest[length..];
    }
}

/// Whether the first bytes of a connection come from `redis-cli --pipe` with plain `SET` lines. `None`: further bytes may show it.
/// The line protocol has no `SET`, and must keep its answer to that mistake.
pub fn is_pipe(input: &[u8]) -> Option<bool> {
    let begins_with = |line: &[u8], name: &[u8]| {
        let word = line.trim_ascii_start().split_at_checked(name.len());
        word.is_some_and(|(word, rest)| word.eq_ignore_ascii_case(name) && matches!(rest, [b' ' | b'\t', ..]))
    };
    let first_piece = &input[..input.len().min(PIPE_PIECE_BYTES)];
    // The mark may arrive by itself.
    if first_piece == raftkv_wire::BYTE_ORDER_MARK {
        return None;
    }
    if !begins_with(raftkv_wire::without_mark(first_piece), b"set") {
        return Some(false);
    }
    // The line protocol ends the input at memcached's `set`. Here, the lines of its value would run as commands.
    let is_for_lines = |line: &[u8]| begins_with(line, b"put") || raftkv_wire::stores_in_memcached(line);
    if raftkv_wire::without_mark(first_piece).split(|byte| *byte == b'\n').any(is_for_lines) {
        return Some(false);
    }
    (input.len() >= PIPE_PIECE_BYTES || memchr::memmem::find(input, PIPE_END).is_some()).then_some(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Result<Vec<Bytes>, String> {
        take_line(&mut format!("{line}\r\n").as_bytes().into()).map(Option::unwrap)
    }

    #[test]
    fn quotes_and_escapes_work_as_in_redis() {
        assert_eq!(words(r#" set  "a b\x41\n\"" 'c\'\n' "" "#).unwrap(), ["set", "a bA\n\"", "c'\\n", ""]);
        assert!(words(r#"get "a"b"#).is_err() && words("get 'a").is_err());
        assert!(take_line(&mut vec![b'a'; LINE_BYTES_MAX][..].into()).is_err());
    }

    #[test]
    fn only_the_end_of_a_pipe_or_a_long_input_tell_it_from_the_line_protocol() {
        assert_eq!([b"PUT a 1\n", b"SET a 1\n"].map(|input| is_pipe(input)), [Some(false), None]);
        assert_eq!(is_pipe(b"set a 1\n\r\n*2\r\n$4\r\nECHO\r\n$20\r\n"), Some(true));
        assert_eq!(is_pipe("\n SET\ta 1\nEXPIRE a 9\n".repeat(3000).as_bytes()), Some(true));
        assert_eq!(is_pipe("SET a 1\nPUT a 1\n".repeat(3000).as_bytes()), Some(false));
        assert_eq!(is_pipe(format!("set k 0 0 21000\r\n{}", "DEL a\r\n".repeat(3000)).as_bytes()), Some(false));
    }

    #[test]
    fn a_byte_order_mark_alone_decides_nothing() {
        assert_eq!([is_pipe(b"\xef\xbb\xbf"), is_pipe(b"\xef\xbb\xbfPUT")], [None, Some(false)]);
    }
}
