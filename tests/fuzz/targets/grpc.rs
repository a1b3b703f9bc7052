//! The target for HTTP/2 and gRPC. It runs all unsafe code of `src/protocols/http2`, so libFuzzer should run it with a sanitizer.

use std::time::Duration;

use bytes::Buf;
use raftkv::net::ConnectionPhase;

use super::port::PurePort;

const GOAWAY: u8 = 7;

/// The bits of the second byte choose the circumstances.
const LACKS_CERTIFICATE: u8 = 1;
const SHORT_OF_MEMORY: u8 = 2;
const SLOW_CLIENT: u8 = 4;
const DRAINS_MIDWAY: u8 = 8;
/// Two pieces arrive in each turn.
const BUSY_LOOP: u8 = 16;
/// Other clients fill the window for writes, until the end of the input or until the connection has closed.
const FULL_WINDOW: u8 = 32;
const FULL_WINDOW_UNTIL_CLOSE: u8 = 64;

pub struct SentFrame<'a> {
    pub kind: u8,
    pub stream: u32,
    pub payload: &'a [u8],
}

/// Panics unless `output` consists of whole frames.
pub fn sent_frames(mut output: &[u8]) -> Vec<SentFrame<'_>> {
    let mut frames = Vec::new();
    while !output.is_empty() {
        let length = output.get_uint(3) as usize;
        let kind = output.get_u8();
        let _flags = output.get_u8();
        let stream = output.get_u32();
        frames.push(SentFrame { kind, stream, payload: &output[..length] });
        output.advance(length);
    }
    frames
}

/// The session must come to rest, send only whole frames, and leave no poll, waiting call or charge behind.
pub fn grpc_session(bytes: &[u8]) -> bool {
    let [piece_size, flags, input @ ..] = bytes else { return false };
    // Other input would reach HTTP/1, which has its own targets.
    if !input.starts_with(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n") {
        return false;
    }
    let mut port = PurePort::new(vec![b'v'; 300].into());
    if flags & (FULL_WINDOW | FULL_WINDOW_UNTIL_CLOSE) != 0 {
        port.fill_window();
    }
    port.state.lacks_certificate = flags & LACKS_CERTIFICATE != 0;
    if flags & SHORT_OF_MEMORY != 0 {
        let memory = &mut port.state.memory;
        memory.request_bytes = 2 * memory.budget_bytes;
        memory.reply_bytes = memory.budget_bytes;
    }
    let pause = Duration::from_millis(if flags & SLOW_CLIENT != 0 { 600 } else { 1 });
    let client = port.connect();
    let pieces = input.chunks(1 + usize::from(*piece_size));
    let midway = pieces.len() / 2;
    for (number, piece) in pieces.enumerate() {
        port.state.is_draining = flags & DRAINS_MIDWAY != 0 && number > midway;
        port.feed(client, piece);
        if flags & BUSY_LOOP == 0 || number % 2 == 1 {
            port.pass_time(pause);
        }
    }
    port.pass_time(pause);
    if flags & FULL_WINDOW_UNTIL_CLOSE == 0 {
        port.release_writes();
    }
    let is_broken = matches!(port.connections[client].protocol.phase(), ConnectionPhase::Broken(_));
    port.close(client);
    port.release_writes();
    assert_eq!(port.waiting_polls(), 0);
    assert!(port.is_drained());
    let frames = sent_frames(&port.connections[client].output);
    !is_broken && frames.iter().all(|frame| frame.kind != GOAWAY || frame.payload[4..8] == [0; 4])
}
