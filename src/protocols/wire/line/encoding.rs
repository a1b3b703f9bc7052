//! Text as editors save it: with a byte-order mark, as UTF-16, or with other line ends.
//!
//! The line protocol reads UTF-8 with or without a mark. It refuses other text with an error that names the cause.

use raftkv_api::Error;

use super::commands::parse_line;
use raftkv_api::quoting::bad_arguments;

/// U+FEFF in UTF-8.
pub const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Skips the byte-order mark at the start of a line. Some editors put it at the start of a file, so in concatenated
/// files any line may have one or more.
pub fn without_mark(mut line: &[u8]) -> &[u8] {
    while let Some(rest) = line.strip_prefix(BYTE_ORDER_MARK) {
        line = rest;
    }
    line
}

/// Whether these first bytes of a connection are text in UTF-16 or UTF-32.
pub fn looks_wide(start: &[u8]) -> bool {
    // The first byte after the length of a frame is never 0, because protobuf has no field 0.
    let has_mark = [&b"\xff\xfe"[..], b"\xfe\xff", b"\0\0\xfe\xff\0"].iter().any(|mark| start.starts_with(mark));
    has_mark || matches!(start, [0, b' '..=b'~', 0, b' '..=b'~', 0, ..])
}

/// The reply to text in UTF-16 or UTF-32.
pub fn too_wide() -> Error {
    bad_arguments("the text has zero bytes; save it as UTF-8")
}

/// Refuses lines that end in CR alone, as some editors save them. `text` is a whole input without any LF, so it would
/// run as one command. But a value may contain CRs, too. The test is whether most lines after the first CR are
/// commands.
pub fn check_returns(text: &[u8]) -> Result<(), Error> {
    const LINES_TRIED: usize = 16;
    let lines = text.split(|byte| *byte == b'\r').skip(1).filter(|line| !line.trim_ascii().is_empty());
    let (commands, others): (Vec<&[u8]>, Vec<&[u8]>) =
        lines.take(LINES_TRIED).partition(|line| parse_line(line).is_ok());
    if commands.len() <= others.len() {
        return Ok(());
    }
    Err(bad_arguments(
        "the lines end in CR alone, so they are one long line; nothing was done: end the lines with LF, for example with \
         tr '\\r' '\\n'",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_that_end_in_cr_alone_are_told_from_values_with_a_cr() {
        for lines in ["PUT a 1\rPUT b 2\r", "PUT a 1\rget a", "GET a\r\rLIST\rFLY\rPING\r"] {
            let error = check_returns(lines.as_bytes()).unwrap_err();
            assert!(error.message.contains("end in CR alone"), "{error}");
        }
        for value in [
            "PUT a 1",
            "PUT a 1\r",
            "PUT a 1\r\r\r",
            "PUT a one\rtwo",
            "PUT a Put it there.\rAny news?\rList of things",
        ] {
            assert_eq!(check_returns(value.as_bytes()), Ok(()), "{value:?}");
        }
    }
}
