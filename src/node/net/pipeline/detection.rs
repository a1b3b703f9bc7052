//! Finds out which protocol a new connection speaks, because one port serves them all.
//!
//! [`Detection`] is the first [`Protocol`] of each pipeline. It inspects the first byte, or the byte-order mark that
//! begins with it, and then replaces itself with the real protocol. All bytes stay in the input for that protocol. The
//! connection's event loop runs this code. It is pure.
//!
//! | first byte | protocol |
//! |---|---|
//! | `00`, `01` | frames: the high byte of a length |
//! | printable, CR, LF | lines |
//! | `SET `, also after a byte-order mark | RESP if it is `redis-cli --pipe`: see `resp::inline`; lines after a short wait |
//! | byte-order mark of UTF-8 | lines |
//! | byte-order mark of UTF-16 or UTF-32 | none; the client gets the cause |
//! | `*` | Redis's protocol, RESP |
//! | `16` | none; a node with certificates has taken TLS off before |
//! | others | none |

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

/// The wait for the bytes that tell `redis-cli --pipe` from a client of the line protocol. Both may begin with `SET `.
///
/// | state | event | next state |
/// |---|---|---|
/// | `Unbegun` | the input fits both protocols | `Running` |
/// | `Running` | the loop's short deadline passes | `Over`; the connection speaks lines |
#[derive(Debug, PartialEq, Eq)]
enum PipeWait {
    Unbegun,
    Running,
    Over,
}

impl Detection {
    /// `answering` is the id of this node, and `page_keys` the most keys in one page of a listing. For `connection`,
    /// see [`Resp::new`].
    pub fn new(answering: NodeId, page_keys: usize, resp_host: Arc<dyn RespHost>, connection: u64) -> Detection {
        Detection { answering, page_keys, resp_host, connection, wait: PipeWait::Unbegun }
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
    fn by_mark(&mut self, input: &[u8], is_whole: bool) -> Next {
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
            Some(0xef | 0xfe | 0xff) => self.by_mark(input, is_whole),
            Some(b'*') => self.resp(),
            Some(0x16) => Next::Close(CloseReason::ReservedProtocol),
            Some(b' '..=b'~' | b'\r' | b'\n') => self.text(input, is_whole),
            Some(_) => Next::Close(CloseReason::UnknownProtocol),
        }
    }

    /// The detection yields no request, so it is never asked for an answer. It has no encoding for one either.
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
