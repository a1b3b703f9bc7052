//! Notices a line after which a value may follow on further lines: a line of another protocol, or one with an open quote. Pure.
//!
//! A connection speaks lines because of its first bytes. A proxy's header or an inline command of Redis can precede the requests of
//! another protocol, whose values may contain any lines. Nobody can tell these lines from commands, so the input must end before them.
//! In each protocol, a line that is no command precedes the first value:
//!
//! | protocol | line |
//! |---|---|
//! | Redis's RESP | `*3` or `$5`: the length of an array or a string |
//! | frames, HTTP/2, version 2 of the PROXY protocol | begins with the high bytes of a length, or is a zero byte |
//! | HTTP/1 | the header `Host:` |
//! | version 1 of the PROXY protocol | begins with `PROXY` |
//! | memcached | a storage command, such as `set key 0 0 5` |

use raftkv_api::{Error, ErrorCode};

use super::commands::parse_line;
use super::encoding::without_mark;
use super::reader::is_condition;
use super::words::parsed;

pub(super) const OPEN_QUOTE: &str =
    "a quote is opened and never closed; inside quotes, write \\n for a line end and \\\" for a quote";

/// The storage commands of memcached, and how many numbers follow their key at least.
const MEMCACHED_COMMANDS: [(&str, usize); 7] =
    [("set", 3), ("add", 3), ("replace", 3), ("append", 3), ("prepend", 3), ("cas", 4), ("ms", 1)];

/// Refuses a line of another protocol, or with an open quote. The caller must run no later line. `line` has no LF or CRLF.
pub fn check_protocol(line: &[u8]) -> Result<(), Error> {
    let (cause, way_out) = match without_mark(line) {
        [b'*' | b'$', length @ ..] if !length.is_empty() && length.iter().all(u8::is_ascii_digit) => (
            "belongs to Redis's protocol",
            "send such input to a node with redis-cli --pipe, and begin it with a command in RESP, such as *0",
        ),
        [0, ..] | [1, 0, ..] => ("has zero bytes", "send no text before a frame, and save text as UTF-8"),
        line if names_host(line) => ("belongs to HTTP", "the option --http opens a port for HTTP"),
        line if line.starts_with(b"PROXY ") => {
            ("is a header of the PROXY protocol", "turn that protocol off in the load balancer")
        }
        line if stores_in_memcached(line) => ("is a storage command of memcached", "use PUT key value"),
        line if leaves_quote_open(line) => {
            let message = format!("{OPEN_QUOTE}; later lines could be parts of the value, so none of them runs");
            return Err(Error::new(ErrorCode::BadArguments, message));
        }
        _ => return Ok(()),
    };
    let message =
        format!("this line {cause}, so later lines could be parts of a value, and none of them runs; {way_out}");
    Err(Error::new(ErrorCode::UnknownCommand, message))
}

/// Whether the line is the header `Host` of HTTP.
pub(super) fn names_host(line: &[u8]) -> bool {
    line.get(..5).is_some_and(|start| start.eq_ignore_ascii_case(b"Host:"))
}

/// Whether the line is a storage command of memcached, whose value follows on the next lines.
pub fn stores_in_memcached(line: &[u8]) -> bool {
    let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    let verb = words.next().unwrap_or_default();
    let command = MEMCACHED_COMMANDS.iter().find(|(name, _)| verb.eq_ignore_ascii_case(name.as_bytes()));
    command.is_some_and(|(_, numbers)| words.skip(1).map_while(parsed::<i128>).count() >= *numbers)
}

/// Whether a malformed line ends inside quotes. In a well-formed line, a lone quote is data, as in `PUT k say "hello`.
pub(super) fn leaves_quote_open(line: &[u8]) -> bool {
    let line = line.trim_ascii_start();
    let is_malformed = |error: Error| matches!(error.code, ErrorCode::BadArguments | ErrorCode::UnknownCommand);
    ends_inside_quotes(line) && parse_line(line).is_err_and(is_malformed) && !is_condition(line)
}

/// Counts the unescaped quotes, from the first one that begins a word.
fn ends_inside_quotes(line: &[u8]) -> bool {
    let begins_word = |at: &usize| line[..*at].last().is_none_or(u8::is_ascii_whitespace);
    let Some(first) = memchr::memchr_iter(b'"', line).find(begins_word) else { return false };
    let mut is_inside = false;
    let mut bytes = line[first..].iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_inside = !is_inside,
            b'\\' if is_inside => _ = bytes.next(),
            _ => {}
        }
    }
    is_inside
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_input_ends_where_a_value_may_follow() {
        for line in [
            r#"PUT note "first line"#,
            r#"PUT note "C:\path"#,
            r#"PUT note "ends in \""#,
            r#"PUT "a key" "say "hello" and"#,
            r#"IF VALUE "old"#,
            r#"SET k "a"#,
            "set k 0 0 13",
            "add k 0 -1 13 noreply",
            "cas k 0 0 13 18446744073709551615",
            "ms k 13 T60",
        ] {
            assert!(check_protocol(line.as_bytes()).is_err(), "{line}");
        }
    }

    #[test]
    fn the_input_goes_on_after_a_quote_that_is_data_or_closed() {
        for line in [
            r#"PUT k say "hello"#,
            "\tPUT k say \"hello",
            r#"PUT k  "v"#,
            r#"PUT k "ends in \\""#,
            r#"PUT k "v";"#,
            r#"LOGIN ada a "b"#,
            r#"IF VALUE "old" k"1"#,
            r#"SET size 5""#,
            "PUT k 0 0 13",
            "ADD k 1",
            "SET k 1 EX 30",
        ] {
            assert_eq!(check_protocol(line.as_bytes()), Ok(()), "{line}");
        }
    }
}
