//! The part of gRPC that a load needs: etcd's Put and Range on one HTTP/2 connection, with flow control. It does no input
//! or output. It decodes no headers: a call has failed if it ends without a message.
//!
//! ```text
//! frame:   | length: u24 | type: u8 | flags: u8 | stream: u32 | payload |
//! message: | 0: not compressed | length: u32 | protobuf |
//! ```

use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;
use raftkv_api::{Operation, Request};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;

const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

const INITIAL_WINDOW_SIZE: [u8; 2] = [0, 4];
const CANCEL: u32 = 8;

const FRAME_HEAD_BYTES: usize = 9;
const MESSAGE_HEAD_BYTES: usize = 5;
const SETTING_BYTES: usize = 6;
const PAYLOAD_BYTES_MAX: i64 = 16_384;
const DEFAULT_WINDOW_BYTES: i64 = 65_535;
const RECEIVE_WINDOW_BYTES: u32 = 1 << 30;

/// The method, the scheme and the path, in HPACK.
const PUT_HEADERS: &[u8] = b"\x83\x86\x04\x14/etcdserverpb.KV/Put";
const RANGE_HEADERS: &[u8] = b"\x83\x86\x04\x16/etcdserverpb.KV/Range";
/// The first call enters the other headers into HPACK's table. Later calls name them by their index.
const FIRST_HEADERS: &[u8] = b"\x41\x09localhost\x5f\x10application/grpc\x40\x02te\x08trailers";
const LATER_HEADERS: &[u8] = b"\xc0\xbf\xbe";

/// `PutRequest` and `RangeRequest` begin with fields of the same types.
#[derive(Message)]
struct KeyRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    value_or_range_end: Bytes,
}

/// The unanswered calls of one connection, and the bytes in both directions.
pub struct Calls {
    pub outgoing: BytesMut,
    pub incoming: BytesMut,
    /// In the order of their streams.
    open: VecDeque<Call>,
    next_stream: u32,
    connection_window_bytes: i64,
    initial_window_bytes: i64,
    /// The data that has arrived since the last update of the connection's window.
    received_bytes: u32,
}

struct Call {
    stream: u32,
    unsent: Bytes,
    /// The stream's window minus the initial window, which the server may change at any time.
    credit_bytes: i64,
    has_response: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub struct EndedCall {
    /// Its position among the unanswered calls. Calls end in any order.
    pub position: usize,
    pub has_succeeded: bool,
}

impl Calls {
    pub fn new() -> Calls {
        let mut outgoing = BytesMut::from(PREFACE);
        let window = RECEIVE_WINDOW_BYTES.to_be_bytes();
        put_frame(&mut outgoing, SETTINGS, 0, 0, &[&INITIAL_WINDOW_SIZE[..], &window].concat());
        put_frame(&mut outgoing, WINDOW_UPDATE, 0, 0, &window);
        Calls {
            outgoing,
            incoming: BytesMut::new(),
            open: VecDeque::new(),
            next_stream: 1,
            connection_window_bytes: DEFAULT_WINDOW_BYTES,
            initial_window_bytes: DEFAULT_WINDOW_BYTES,
            received_bytes: 0,
        }
    }

    /// Takes a put, a get, or a scan of a whole range.
    pub fn queue(&mut self, request: &Request) {
        let (method, unsent) = match request {
            Request::Write(Operation::Put { key, value }) => (PUT_HEADERS, message(key, value.clone())),
            Request::Get { key, .. } => (RANGE_HEADERS, message(key, Bytes::new())),
            Request::Scan { scan, .. } => {
                let end = scan.range.end.clone().unwrap_or(Bytes::from_static(b"\0"));
                (RANGE_HEADERS, message(&scan.range.start, end))
            }
            other => unreachable!("no load sends {other:?} in gRPC"),
        };
        let stream = self.next_stream;
        self.next_stream += 2;
        let others = if stream == 1 { FIRST_HEADERS } else { LATER_HEADERS };
        put_frame(&mut self.outgoing, HEADERS, END_HEADERS, stream, &[method, others].concat());
        self.open.push_back(Call { stream, unsent, credit_bytes: 0, has_response: false });
        self.send_data_from(self.open.len() - 1);
    }

    /// Sends as much of the requests as the windows allow.
    fn send_data_from(&mut self, position: usize) {
        for call in self.open.range_mut(position..) {
            while !call.unsent.is_empty() {
                let window_bytes = self.connection_window_bytes.min(self.initial_window_bytes + call.credit_bytes);
                let length = window_bytes.min(PAYLOAD_BYTES_MAX).min(call.unsent.len() as i64);
                if length <= 0 {
                    break;
                }
                let payload = call.unsent.split_to(length as usize);
                let flags = if call.unsent.is_empty() { END_STREAM } else { 0 };
                put_frame(&mut self.outgoing, DATA, flags, call.stream, &payload);
                call.credit_bytes -= length;
                self.connection_window_bytes -= length;
            }
        }
    }

    /// Handles the received frames until a call ends. After an error, the connection can't be used any more.
    pub fn take_ended(&mut self) -> Result<Option<EndedCall>, String> {
        while let Some(mut head) = self.incoming.get(..FRAME_HEAD_BYTES) {
            let length = head.get_uint(3) as usize;
            let (kind, flags, stream) = (head.get_u8(), head.get_u8(), head.get_u32());
            if self.incoming.len() < FRAME_HEAD_BYTES + length {
                break;
            }
            let frame = self.incoming.split_to(FRAME_HEAD_BYTES + length);
            let payload = &frame[FRAME_HEAD_BYTES..];
            if stream == 0 {
                self.on_connection_frame(kind, flags, payload)?;
            } else if let Some(ended) = self.on_stream_frame(kind, flags, stream, payload)? {
                return Ok(Some(ended));
            }
        }
        Ok(None)
    }

    fn on_connection_frame(&mut self, kind: u8, flags: u8, payload: &[u8]) -> Result<(), String> {
        match kind {
            SETTINGS if flags & ACK == 0 => {
                for size in payload.chunks(SETTING_BYTES).filter_map(|it| it.strip_prefix(&INITIAL_WINDOW_SIZE)) {
                    self.initial_window_bytes = window_size(size)?;
                }
                put_frame(&mut self.outgoing, SETTINGS, ACK, 0, &[]);
            }
            PING if flags & ACK == 0 => put_frame(&mut self.outgoing, PING, ACK, 0, payload),
            WINDOW_UPDATE => self.connection_window_bytes += window_size(payload)?,
            GOAWAY => return Err(format!("the server ends the connection: {}", payload.escape_ascii())),
            _ => {}
        }
        self.send_data_from(0);
        Ok(())
    }

    fn on_stream_frame(
        &mut self,
        kind: u8,
        flags: u8,
        stream: u32,
        payload: &[u8],
    ) -> Result<Option<EndedCall>, String> {
        if kind == DATA {
            self.renew_window(payload.len() as u32);
        }
        let Ok(position) = self.open.binary_search_by_key(&stream, |call| call.stream) else { return Ok(None) };
        let call = &mut self.open[position];
        match kind {
            DATA => call.has_response |= !payload.is_empty(),
            WINDOW_UPDATE => {
                call.credit_bytes += window_size(payload)?;
                self.send_data_from(position);
            }
            HEADERS if flags & END_STREAM != 0 => {
                if !call.unsent.is_empty() {
                    put_frame(&mut self.outgoing, RST_STREAM, 0, stream, &CANCEL.to_be_bytes());
                }
                return Ok(self
                    .open
                    .remove(position)
                    .map(|call| EndedCall { position, has_succeeded: call.has_response }));
            }
            RST_STREAM => return Ok(self.open.remove(position).map(|_| EndedCall { position, has_succeeded: false })),
            _ => {}
        }
        Ok(None)
    }

    fn renew_window(&mut self, data_bytes: u32) {
        self.received_bytes += data_bytes;
        if self.received_bytes >= RECEIVE_WINDOW_BYTES / 2 {
            put_frame(&mut self.outgoing, WINDOW_UPDATE, 0, 0, &self.received_bytes.to_be_bytes());
            self.received_bytes = 0;
        }
    }
}

fn window_size(mut bytes: &[u8]) -> Result<i64, String> {
    bytes.try_get_u32().map(i64::from).map_err(|error| format!("the size of a window: {error}"))
}

fn message(key: &Bytes, value_or_range_end: Bytes) -> Bytes {
    let request = KeyRequest { key: key.clone(), value_or_range_end };
    let mut bytes = Vec::with_capacity(MESSAGE_HEAD_BYTES + request.encoded_len());
    bytes.put_u8(0);
    bytes.put_u32(request.encoded_len() as u32);
    request.encode(&mut bytes).expect("a vector grows");
    bytes.into()
}

fn put_frame(out: &mut BytesMut, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    out.put_uint(payload.len() as u64, 3);
    out.put_slice(&[kind, flags]);
    out.put_u32(stream);
    out.put_slice(payload);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(value_bytes: usize) -> Request {
        Request::Write(Operation::Put { key: "k".into(), value: vec![0; value_bytes].into() })
    }

    fn receive(calls: &mut Calls, kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Option<(usize, bool)> {
        put_frame(&mut calls.incoming, kind, flags, stream, payload);
        calls.take_ended().unwrap().map(|ended| (ended.position, ended.has_succeeded))
    }

    #[test]
    fn calls_end_in_any_order_and_succeed_only_with_a_message() {
        let mut calls = Calls::new();
        (0..3).for_each(|_| calls.queue(&put(1)));
        assert_eq!(receive(&mut calls, DATA, 0, 3, &[0; 5]), None);
        assert_eq!(receive(&mut calls, HEADERS, END_STREAM, 3, &[]), Some((1, true)));
        assert_eq!(receive(&mut calls, RST_STREAM, 0, 3, &[0; 4]), None);
        assert_eq!(receive(&mut calls, HEADERS, END_STREAM, 5, &[]), Some((1, false)));
        assert_eq!(receive(&mut calls, RST_STREAM, 0, 1, &[0; 4]), Some((0, false)));
    }

    #[test]
    fn a_large_request_waits_for_both_windows() {
        let mut calls = Calls::new();
        calls.queue(&put(100_000));
        let unsent_bytes = calls.open[0].unsent.len();
        receive(&mut calls, WINDOW_UPDATE, 0, 1, &10_u32.to_be_bytes());
        assert_eq!(calls.open[0].unsent.len(), unsent_bytes);
        receive(&mut calls, WINDOW_UPDATE, 0, 0, &100_000_u32.to_be_bytes());
        assert_eq!(calls.open[0].unsent.len(), unsent_bytes - 10);
        receive(&mut calls, SETTINGS, 0, 0, &[0, 4, 1, 0, 0, 0]);
        assert!(calls.open[0].unsent.is_empty());
    }
}
