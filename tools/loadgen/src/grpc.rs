//! The tools' client for gRPC: calls on one HTTP/2 connection, with flow control. `loadgen`, `compare` and `cost` use it. The
//! client does no input or output. It decodes no headers, so a call counts as refused if it ends without a message.
//!
//! The instruction counts in `bench/instructions.md` depend on the bytes that this client sends. A test of `cost` pins them.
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

/// `:method: POST` and `:scheme: http`, by their indexes in HPACK's static table.
const POST_HTTP: &[u8] = b"\x83\x86";
/// The first byte of a `:path` header. The server adds the first kind to its dynamic table, and not the second kind.
const PATH_WITH_INDEXING: u8 = 0x44;
const PATH_WITHOUT_INDEXING: u8 = 0x04;
/// `:authority`, `content-type` and `te`. The server adds all three to its dynamic table.
const COMMON_HEADERS: &[u8] = b"\x41\x09localhost\x5f\x10application/grpc\x40\x02te\x08trailers";
const COMMON_HEADER_COUNT: u8 = 3;
/// The name of the header with etcd's token. The server adds this header to its dynamic table too.
const TOKEN_NAME: &[u8] = b"\x40\x05token";
/// The byte that names the newest entry of the dynamic table. The next higher byte names the entry before it.
const NEWEST_ENTRY: u8 = 0xbe;

pub const PUT_PATH: &str = "/etcdserverpb.KV/Put";
pub const RANGE_PATH: &str = "/etcdserverpb.KV/Range";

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
    headers: HeaderEncoder,
    responses: Responses,
    /// In the order of their streams.
    open: VecDeque<Call>,
    next_stream: u32,
    connection_window_bytes: i64,
    initial_window_bytes: i64,
    /// The data that has arrived since the last update of the connection's window.
    received_bytes: u32,
}

/// Whether the caller wants the responses. A load discards them, because a copy would cost the processor time of the load.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Responses {
    Keep,
    Discard,
}

/// Encodes the headers of calls with HPACK. The first call enters its headers into the server's dynamic table. Later calls
/// name these headers by their indexes, as real clients do.
struct HeaderEncoder {
    token: Option<String>,
    /// The path of the first call. It is the only path in the table.
    indexed_path: Option<&'static str>,
}

struct Call {
    stream: u32,
    unsent: Bytes,
    /// The flags of the frame with the last unsent byte.
    last_flags: u8,
    /// The stream's window minus the initial window, which the server may change at any time.
    credit_bytes: i64,
    /// The received data. It is `None` until the first data arrives.
    response: Option<Vec<u8>>,
}

#[derive(Debug, PartialEq, Eq)]
pub struct EndedCall {
    /// Its position among the unanswered calls. Calls end in any order.
    pub position: usize,
    pub result: CallResult,
}

#[derive(Debug, PartialEq, Eq)]
pub enum CallResult {
    /// The response in protobuf. It is empty with [`Responses::Discard`].
    Response(Vec<u8>),
    /// The call has ended without a message.
    Refused,
    /// The server has reset the stream. The bytes are its error code.
    Reset(Vec<u8>),
}

impl HeaderEncoder {
    fn encode(&mut self, path: &'static str) -> Vec<u8> {
        let mut block = POST_HTTP.to_vec();
        let Some(indexed_path) = self.indexed_path else {
            self.indexed_path = Some(path);
            block.push(PATH_WITH_INDEXING);
            put_string(&mut block, path);
            block.extend_from_slice(COMMON_HEADERS);
            if let Some(token) = &self.token {
                block.extend_from_slice(TOKEN_NAME);
                put_string(&mut block, token);
            }
            return block;
        };
        // The path is the oldest entry of the table, and the other headers follow it.
        let path_entry = NEWEST_ENTRY + COMMON_HEADER_COUNT + u8::from(self.token.is_some());
        if path == indexed_path {
            block.push(path_entry);
        } else {
            block.push(PATH_WITHOUT_INDEXING);
            put_string(&mut block, path);
        }
        block.extend((NEWEST_ENTRY..path_entry).rev());
        block
    }
}

impl Calls {
    /// Begins a connection. Each call carries `token`, which logs the client in to etcd's services.
    pub fn new(token: Option<&str>, responses: Responses) -> Calls {
        let mut outgoing = BytesMut::from(PREFACE);
        let window = RECEIVE_WINDOW_BYTES.to_be_bytes();
        put_frame(&mut outgoing, SETTINGS, 0, 0, &[&INITIAL_WINDOW_SIZE[..], &window].concat());
        put_frame(&mut outgoing, WINDOW_UPDATE, 0, 0, &window);
        Calls {
            outgoing,
            incoming: BytesMut::new(),
            headers: HeaderEncoder { token: token.map(String::from), indexed_path: None },
            responses,
            open: VecDeque::new(),
            next_stream: 1,
            connection_window_bytes: DEFAULT_WINDOW_BYTES,
            initial_window_bytes: DEFAULT_WINDOW_BYTES,
            received_bytes: 0,
        }
    }

    /// Queues a put, a get, or a scan of a whole range, as a call of etcd's Put or Range.
    pub fn queue_request(&mut self, request: &Request) {
        let (path, key, value_or_range_end) = match request {
            Request::Write(Operation::Put { key, value }) => (PUT_PATH, key, value.clone()),
            Request::Get { key, .. } => (RANGE_PATH, key, Bytes::new()),
            Request::Scan { scan, .. } => {
                (RANGE_PATH, &scan.range.start, scan.range.end.clone().unwrap_or(Bytes::from_static(b"\0")))
            }
            other => unreachable!("no load sends {other:?} in gRPC"),
        };
        let request = KeyRequest { key: key.clone(), value_or_range_end };
        let mut message = message_head(request.encoded_len());
        request.encode(&mut message).expect("a vector grows");
        self.queue_messages(path, message, END_STREAM);
    }

    /// Queues a call of the method at `path`. `request` is in protobuf.
    pub fn queue(&mut self, path: &'static str, request: &[u8]) {
        let mut message = message_head(request.len());
        message.extend_from_slice(request);
        self.queue_messages(path, message, END_STREAM);
    }

    /// Queues a call whose stream stays open after these `requests`, such as a watch.
    pub fn queue_stream(&mut self, path: &'static str, requests: &[Vec<u8>]) {
        let mut messages = Vec::new();
        for request in requests {
            messages.extend(message_head(request.len()));
            messages.extend_from_slice(request);
        }
        self.queue_messages(path, messages, 0);
    }

    /// Takes the whole messages that [`Calls::take_ended`] has collected for the oldest open call.
    pub fn take_streamed(&mut self) -> Vec<Vec<u8>> {
        let mut messages = Vec::new();
        let Some(received) = self.open.front_mut().and_then(|call| call.response.as_mut()) else { return messages };
        let mut rest = &received[..];
        while let Some(([_, length @ ..], body)) = rest.split_first_chunk::<MESSAGE_HEAD_BYTES>()
            && let Some((message, after)) = body.split_at_checked(u32::from_be_bytes(*length) as usize)
        {
            messages.push(message.to_vec());
            rest = after;
        }
        received.drain(..received.len() - rest.len());
        messages
    }

    fn queue_messages(&mut self, path: &'static str, messages: Vec<u8>, last_flags: u8) {
        let stream = self.next_stream;
        self.next_stream += 2;
        put_frame(&mut self.outgoing, HEADERS, END_HEADERS, stream, &self.headers.encode(path));
        self.open.push_back(Call { stream, unsent: messages.into(), last_flags, credit_bytes: 0, response: None });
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
                let flags = if call.unsent.is_empty() { call.last_flags } else { 0 };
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
        let result = match kind {
            DATA if !payload.is_empty() => {
                let response = call.response.get_or_insert_default();
                if self.responses == Responses::Keep {
                    response.extend_from_slice(payload);
                }
                return Ok(None);
            }
            WINDOW_UPDATE => {
                call.credit_bytes += window_size(payload)?;
                self.send_data_from(position);
                return Ok(None);
            }
            HEADERS if flags & END_STREAM != 0 => {
                if !call.unsent.is_empty() {
                    put_frame(&mut self.outgoing, RST_STREAM, 0, stream, &CANCEL.to_be_bytes());
                }
                match call.response.take() {
                    Some(data) => CallResult::Response(data.get(MESSAGE_HEAD_BYTES..).unwrap_or_default().to_vec()),
                    None => CallResult::Refused,
                }
            }
            RST_STREAM => CallResult::Reset(payload.to_vec()),
            _ => return Ok(None),
        };
        self.open.remove(position);
        Ok(Some(EndedCall { position, result }))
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

/// The head of a message, in a buffer with the capacity for the whole message.
fn message_head(protobuf_bytes: usize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(MESSAGE_HEAD_BYTES + protobuf_bytes);
    bytes.put_u8(0);
    bytes.put_u32(protobuf_bytes as u32);
    bytes
}

/// Appends a string of HPACK, without Huffman coding.
fn put_string(block: &mut Vec<u8>, text: &str) {
    assert!(text.len() < 127, "a longer string would need a length of several bytes");
    block.push(text.len() as u8);
    block.extend_from_slice(text.as_bytes());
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
        calls.take_ended().unwrap().map(|ended| (ended.position, matches!(ended.result, CallResult::Response(_))))
    }

    #[test]
    fn calls_end_in_any_order_and_succeed_only_with_a_message() {
        let mut calls = Calls::new(None, Responses::Discard);
        (0..3).for_each(|_| calls.queue_request(&put(1)));
        assert_eq!(receive(&mut calls, DATA, 0, 3, &[0; 5]), None);
        assert_eq!(receive(&mut calls, HEADERS, END_STREAM, 3, &[]), Some((1, true)));
        assert_eq!(receive(&mut calls, RST_STREAM, 0, 3, &[0; 4]), None);
        assert_eq!(receive(&mut calls, HEADERS, END_STREAM, 5, &[]), Some((1, false)));
        assert_eq!(receive(&mut calls, RST_STREAM, 0, 1, &[0; 4]), Some((0, false)));
    }

    #[test]
    fn a_stream_stays_open_and_yields_only_whole_messages() {
        let mut calls = Calls::new(None, Responses::Keep);
        calls.queue_stream("/a", &[vec![7]]);
        assert!(calls.outgoing.ends_with(&[DATA, 0, 0, 0, 0, 1, 0, 0, 0, 0, 1, 7]));
        receive(&mut calls, DATA, 0, 1, b"\0\0\0\0\x01a\0\0\0\0\x02b");
        assert_eq!(calls.take_streamed(), [b"a"]);
        receive(&mut calls, DATA, 0, 1, b"c\0\0");
        assert_eq!(calls.take_streamed(), [b"bc"]);
    }

    #[test]
    fn only_a_path_that_differs_from_the_first_path_is_spelled_out_again() {
        let mut headers = HeaderEncoder { token: None, indexed_path: None };
        assert_eq!(headers.encode("/a"), [b"\x83\x86\x44\x02/a", COMMON_HEADERS].concat());
        assert_eq!(headers.encode("/b"), b"\x83\x86\x04\x02/b\xc0\xbf\xbe");
        assert_eq!(headers.encode("/a"), b"\x83\x86\xc1\xc0\xbf\xbe");
    }

    #[test]
    fn a_large_request_waits_for_both_windows() {
        let mut calls = Calls::new(None, Responses::Discard);
        calls.queue_request(&put(100_000));
        let unsent_bytes = calls.open[0].unsent.len();
        receive(&mut calls, WINDOW_UPDATE, 0, 1, &10_u32.to_be_bytes());
        assert_eq!(calls.open[0].unsent.len(), unsent_bytes);
        receive(&mut calls, WINDOW_UPDATE, 0, 0, &100_000_u32.to_be_bytes());
        assert_eq!(calls.open[0].unsent.len(), unsent_bytes - 10);
        receive(&mut calls, SETTINGS, 0, 0, &[0, 4, 1, 0, 0, 0]);
        assert!(calls.open[0].unsent.is_empty());
    }
}
