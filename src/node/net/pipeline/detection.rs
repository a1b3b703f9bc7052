//! Finds out which protocol a new connection speaks, because one port serves frames, lines and Redis's RESP.
//!
//! The other nodes (*peers*) use the same port, and send frames too. A peer's first frame is a *hello*, so the detection
//! decodes the first frame itself. The connection's event loop runs this code. The code does no I/O and reads no clock.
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
//!
//! Text can also precede the requests of another protocol. The line protocol then closes the connection at their first line.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use raftkv_api::CloseReason;
use raftkv_base::NodeId;
use raftkv_base::limits::{FRAME_BYTES_MAX, HELLO_BYTES_MAX};
use raftkv_redis::{Resp, RespHost, is_pipe};
use raftkv_wire::protocol::{Frames, Lines, frames, lines};
use raftkv_wire::{BYTE_ORDER_MARK, ClientRequest, FRAME_HEADER_BYTES, FirstFrame, Hello, input};

#[derive(Debug)]
pub struct Detection {
    replying_node: NodeId,
    page_keys: usize,
    resp_host: Arc<dyn RespHost>,
    connection: u64,
    state: DetectionState,
}

/// | state | event | next state |
/// |---|---|---|
/// | `Started` | the first byte begins a frame | `AwaitingFirstFrame` |
/// | `Started` | the input fits both lines and `redis-cli --pipe` | `Ambiguous` |
/// | `Ambiguous` | the loop's short deadline passes | `TimedOut`; the connection speaks lines |
#[derive(Debug, PartialEq, Eq)]
enum DetectionState {
    Started,
    AwaitingFirstFrame,
    Ambiguous,
    TimedOut,
}

/// The result of [`Detection::inspect`].
pub(super) enum Detected {
    /// The detection needs more input.
    Incomplete,
    Lines(Box<Lines>),
    Redis(Box<Resp>),
    /// A client has sent this request as its first frame.
    Frames(Box<Frames>, ClientRequest),
    Peer(Box<Hello>),
    /// The connection sends this error, and closes.
    Malformed(Bytes, CloseReason),
    /// The connection closes without a reply, because the other side would not understand it.
    Unsupported(CloseReason),
}

impl Detection {
    /// `replying_node` is the id of this node, and `page_keys` is the largest number of keys in one page of a listing. For
    /// `connection`, see [`Resp::new`].
    pub fn new(replying_node: NodeId, page_keys: usize, resp_host: Arc<dyn RespHost>, connection: u64) -> Detection {
        Detection { replying_node, page_keys, resp_host, connection, state: DetectionState::Started }
    }

    /// Applies the table at the top of this file. Removes a complete first frame from `input`, and leaves all other bytes.
    pub(super) fn inspect(&mut self, input: &mut BytesMut, is_input_ended: bool) -> Detected {
        match input.first() {
            None => Detected::Incomplete,
            Some(0x00 | 0x01) => self.take_first_frame(input),
            Some(0xef | 0xfe | 0xff) => self.inspect_byte_order_mark(input, is_input_ended),
            Some(b'*') => self.redis(),
            Some(0x16) => Detected::Unsupported(CloseReason::ReservedProtocol),
            Some(b' '..=b'~' | b'\r' | b'\n') => self.inspect_text(input, is_input_ended),
            Some(_) => Detected::Unsupported(CloseReason::UnknownProtocol),
        }
    }

    pub(super) fn awaits_first_frame(&self) -> bool {
        self.state == DetectionState::AwaitingFirstFrame
    }

    /// Whether the incomplete frame in `input` may be a peer's hello. A hello has a shorter deadline than other frames.
    pub fn may_be_hello(&self, input: &[u8]) -> bool {
        self.awaits_first_frame()
            && input::announced_bytes(input, FRAME_BYTES_MAX) <= FRAME_HEADER_BYTES + HELLO_BYTES_MAX
    }

    /// Whether the input fits two protocols: both `redis-cli --pipe` and a client of the line protocol may begin with
    /// `SET `. The loop then waits briefly for further bytes, and calls [`Detection::time_out`] if none come.
    pub fn is_ambiguous(&self) -> bool {
        self.state == DetectionState::Ambiguous
    }

    pub fn time_out(&mut self) {
        self.state = DetectionState::TimedOut;
    }

    /// Tells a client from a peer. The frame's content decides, never the sender's address.
    fn take_first_frame(&mut self, input: &mut BytesMut) -> Detected {
        self.state = DetectionState::AwaitingFirstFrame;
        if raftkv_wire::looks_wide(input) {
            return too_wide();
        }
        match input::take_with(input, raftkv_wire::take_first) {
            Ok(None) => Detected::Incomplete,
            Ok(Some(FirstFrame::Client(request))) => {
                Detected::Frames(Box::new(Frames::new(self.replying_node)), request)
            }
            Ok(Some(FirstFrame::Hello(hello))) => Detected::Peer(Box::new(hello)),
            Err(error) => self.bad_frame(error.0),
        }
    }

    fn inspect_text(&mut self, input: &[u8], is_input_ended: bool) -> Detected {
        match is_pipe(input) {
            Some(true) => self.redis(),
            None if !is_input_ended && self.state != DetectionState::TimedOut => {
                self.state = DetectionState::Ambiguous;
                Detected::Incomplete
            }
            Some(false) | None => Detected::Lines(Box::new(Lines::new(self.page_keys))),
        }
    }

    /// Chooses the protocol for input that may begin with a byte-order mark. Waits for the rest of an incomplete mark.
    fn inspect_byte_order_mark(&mut self, input: &[u8], is_input_ended: bool) -> Detected {
        if input.starts_with(BYTE_ORDER_MARK) {
            return match input.get(BYTE_ORDER_MARK.len()) {
                Some(0x00 | 0x01) => self.bad_frame("there is a byte-order mark before the first frame".to_string()),
                _ => self.inspect_text(input, is_input_ended),
            };
        }
        if raftkv_wire::looks_wide(input) {
            return too_wide();
        }
        let may_be_mark = [BYTE_ORDER_MARK, b"\xff\xfe", b"\xfe\xff"].iter().any(|mark| mark.starts_with(input));
        if may_be_mark && !is_input_ended {
            Detected::Incomplete
        } else {
            Detected::Unsupported(CloseReason::UnknownProtocol)
        }
    }

    fn redis(&self) -> Detected {
        Detected::Redis(Box::new(Resp::new(self.resp_host.clone(), self.connection)))
    }

    fn bad_frame(&self, why: String) -> Detected {
        Detected::Malformed(frames::bad_frame(self.replying_node, why), CloseReason::BadFrame)
    }
}

/// Refuses text in UTF-16 or UTF-32.
fn too_wide() -> Detected {
    Detected::Malformed(lines::error(raftkv_wire::too_wide()), CloseReason::UnknownProtocol)
}
