//! Finds out which protocol a new connection speaks, because one port serves frames, lines and Redis's RESP.
//!
//! [`Detection`] is the first [`Protocol`] of each pipeline. It inspects the first bytes of the input, and then
//! replaces itself with the real protocol. All bytes stay in the input for that protocol. The connection's event loop
//! runs this code. The code does no I/O and reads no clock.
//!
//! | start of the input | protocol |
//! |---|---|
//! | `00`, `01` | frames; the byte is the high byte of the first frame's length |
//! | printable, CR, LF | lines |
//! | `SET `, also after a byte-order mark | RESP if the input comes from `redis-cli --pipe` (see `resp::inline`); otherwise lines |
//! | byte-order mark of UTF-8 | lines |
//! | byte-order mark of UTF-16 or UTF-32 | refused, with an error that names the cause |
//! | `*` | Redis's protocol, RESP |
//! | `16` | refused; this byte begins a TLS handshake, which a node with certificates handles before this code runs |
//! | any other byte | refused |

use std::sync::Arc;

use bytes::BytesMut;
use raftkv_api::{CloseReason, Reply};
use raftkv_base::NodeId;
use raftkv_redis::{Resp, RespHost, is_pipe};
use raftkv_wire::BYTE_ORDER_MARK;
use raftkv_wire::protocol::{AnswerRemainder, Frames, Lines, Next, Protocol, frames, lines};

#[derive(Debug)]
pub struct Detection {
    answering: NodeId,
    page_keys: usize,
    resp_host: Arc<dyn RespHost>,
    connection: u64,
    wait: PipeWait,
}

/// Both `redis-cli --pipe` and a client of the line protocol may begin with `SET `. The detection then waits briefly
/// for further bytes that show the difference. This enum is the state of that wait.
///
/// | state | event | next state |
/// |---|---|---|
/// | `NotStarted` | the input fits both protocols | `Running` |
/// | `Running` | the loop's short deadline passes | `Over`; the connection speaks lines |
#[derive(Debug, PartialEq, Eq)]
enum PipeWait {
    NotStarted,
    Running,
    Over,
}

impl Detection {
    /// `answering` is the id of this node, and `page_keys` is the largest number of keys in one page of a listing. For
    /// `connection`, see [`Resp::new`].
    pub fn new(answering: NodeId, page_keys: usize, resp_host: Arc<dyn RespHost>, connection: u64) -> Detection {
        Detection { answering, page_keys, resp_host, connection, wait: PipeWait::NotStarted }
    }

    fn resp(&self) -> Next {
        Next::Speak(Box::new(Resp::new(self.resp_host.clone(), self.connection)))
    }

    /// Chooses the protocol for input that is text. `is_whole` says that no more input follows.
    fn text(&mut self, input: &[u8], is_whole: bool) -> Next {
        match is_pipe(input) {
            Some(true) => self.resp(),
            None if !is_whole && self.wait != PipeWait::Over => {
                self.wait = PipeWait::Running;
                Next::Incomplete
            }
            Some(false) | None => Next::Speak(Box::new(Lines::new(self.page_keys))),
        }
    }

    /// Chooses the protocol for input that may begin with a byte-order mark. Waits for the rest of an incomplete mark.
    fn detect_by_byte_order_mark(&mut self, input: &[u8], is_whole: bool) -> Next {
        if input.starts_with(BYTE_ORDER_MARK) {
            return match input.get(BYTE_ORDER_MARK.len()) {
                Some(0x00 | 0x01) => {
                    frames::bad_frame(self.answering, "there is a byte-order mark before the first frame".to_string())
                }
                _ => self.text(input, is_whole),
            };
        }
        if raftkv_wire::looks_wide(input) {
            return lines::too_wide();
        }
        let may_be_mark = [BYTE_ORDER_MARK, b"\xff\xfe", b"\xfe\xff"].iter().any(|mark| mark.starts_with(input));
        if may_be_mark && !is_whole { Next::Incomplete } else { Next::Close(CloseReason::UnknownProtocol) }
    }
}

impl Protocol for Detection {
    fn next(&mut self, input: &mut BytesMut, is_whole: bool) -> Next {
        match input.first() {
            None => Next::Incomplete,
            Some(0x00 | 0x01) => Next::Speak(Box::new(Frames::new(self.answering))),
            Some(0xef | 0xfe | 0xff) => self.detect_by_byte_order_mark(input, is_whole),
            Some(b'*') => self.resp(),
            Some(0x16) => Next::Close(CloseReason::ReservedProtocol),
            Some(b' '..=b'~' | b'\r' | b'\n') => self.text(input, is_whole),
            Some(_) => Next::Close(CloseReason::UnknownProtocol),
        }
    }

    /// The detection decodes no request, so the pipeline never calls this method. Without a protocol, no answer could
    /// be encoded anyway.
    fn answer(&mut self, _: &Reply, _: &mut BytesMut) -> AnswerRemainder {
        AnswerRemainder::Close
    }

    fn announced_bytes(&self, input: &[u8]) -> usize {
        frames::announced_bytes(input)
    }

    fn awaits_detection(&self) -> bool {
        self.wait == PipeWait::Running
    }

    fn decide(&mut self) {
        self.wait = PipeWait::Over;
    }

    fn is_client(&self) -> bool {
        false
    }

    fn held_bytes(&self) -> usize {
        0
    }
}
