//! Notices a line that belongs to another protocol. Pure.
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

use raftkv_api::{Error, ErrorCode};

use super::encoding::without_mark;

/// Refuses a line of another protocol. The caller must run no later line. `line` has no LF or CRLF.
pub fn check_protocol(line: &[u8]) -> Result<(), Error> {
    let (cause, way_out) = match without_mark(line) {
        [b'*' | b'$', length @ ..] if !length.is_empty() && length.iter().all(u8::is_ascii_digit) => (
            "belongs to Redis's protocol",
            "send such input to a node with redis-cli --pipe, and begin it with a command in RESP, such as *0",
        ),
        [0, ..] | [1, 0, ..] => {
            ("begins like a binary frame or UTF-16", "send no text before a frame, and save text as UTF-8")
        }
        line if names_host(line) => ("belongs to HTTP", "the option --http opens a port for HTTP"),
        line if line.starts_with(b"PROXY ") => {
            ("is a header of the PROXY protocol", "turn that protocol off in the load balancer")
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
