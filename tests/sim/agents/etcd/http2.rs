//! The client's side of gRPC over HTTP/2, as far as the agents need it. Bytes go in, and bytes come out.
//!
//! The client reopens the window of a stream as it reads. It obeys the server's windows.

use bytes::{Buf, BufMut};

use super::prelude::*;
use crate::inflater::Inflater;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEAD_BYTES: usize = 9;
const FRAME_BYTES_MAX: usize = 16 * 1024;
const MESSAGE_HEAD_BYTES: usize = 5;
const WINDOW_BYTES: u32 = 1 << 30;

// The types of frames, their flags, a setting, and some error codes.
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
const INITIAL_WINDOW_SIZE: u16 = 4;
const NO_ERROR: [u8; 4] = [0; 4];
const REFUSED_STREAM: u32 = 7;
const CANCEL: u32 = 8;

pub struct Http2Client {
    pub output: BytesMut,
    pub has_gone_away: bool,
    has_small_windows: bool,
    inflater: Inflater,
    /// The incomplete message of each stream whose answer has not ended.
    bodies: BTreeMap<StreamId, BytesMut>,
    uploads: BTreeMap<StreamId, Upload>,
    /// The server's initial window of a stream.
    initial_window_bytes: i64,
    connection_window_bytes: i64,
}

/// The sending side of a stream.
#[derive(Default)]
struct Upload {
    unsent: BytesMut,
    /// The increments of the window, less the sent bytes.
    credit_bytes: i64,
    has_ended: bool,
}

impl Http2Client {
    /// `None`: the streams have wide windows.
    pub fn open(small_window_bytes: Option<u32>) -> Http2Client {
        let mut client = Http2Client {
            output: PREFACE.into(),
            has_gone_away: false,
            has_small_windows: small_window_bytes.is_some(),
            inflater: Inflater::new(),
            bodies: BTreeMap::new(),
            uploads: BTreeMap::new(),
            initial_window_bytes: 65_535,
            connection_window_bytes: 65_535,
        };
        let mut settings = Vec::new();
        settings.put_u16(INITIAL_WINDOW_SIZE);
        settings.put_u32(small_window_bytes.unwrap_or(WINDOW_BYTES));
        client.put_frame(SETTINGS, 0, 0, &settings);
        client.put_frame(WINDOW_UPDATE, 0, 0, &WINDOW_BYTES.to_be_bytes());
        client
    }

    fn put_frame(&mut self, kind: u8, flags: u8, stream: StreamId, payload: &[u8]) {
        self.output.put_uint(payload.len() as u64, 3);
        self.output.put_slice(&[kind, flags]);
        self.output.put_u32(stream);
        self.output.put_slice(payload);
    }

    pub fn begin(&mut self, stream: StreamId, path: &str, metadata: &[(&str, &str)]) {
        let fixed = [(":method", "POST"), (":scheme", "http"), (":path", path), ("content-type", "application/grpc")];
        let mut block = Vec::new();
        for (name, value) in fixed.iter().chain(metadata) {
            block.put_u8(0);
            for text in [name, value] {
                assert!(text.len() < 127, "the length takes one byte");
                block.put_u8(text.len() as u8);
                block.put_slice(text.as_bytes());
            }
        }
        self.put_frame(HEADERS, END_HEADERS, stream, &block);
        self.bodies.insert(stream, BytesMut::new());
    }

    pub fn send(&mut self, stream: StreamId, message: &[u8]) {
        let framed = [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat();
        self.uploads.entry(stream).or_default().unsent.extend(framed);
        self.send_within_window(stream);
    }

    pub fn end(&mut self, stream: StreamId) {
        self.uploads.entry(stream).or_default().has_ended = true;
        self.send_within_window(stream);
    }

    fn send_within_window(&mut self, stream: StreamId) {
        let Some(mut upload) = self.uploads.remove(&stream) else { return };
        let window_bytes =
            (self.initial_window_bytes + upload.credit_bytes).clamp(0, self.connection_window_bytes) as usize;
        let mut data = upload.unsent.split_to(upload.unsent.len().min(window_bytes));
        upload.credit_bytes -= data.len() as i64;
        self.connection_window_bytes -= data.len() as i64;
        while data.len() > FRAME_BYTES_MAX {
            self.put_frame(DATA, 0, stream, &data.split_to(FRAME_BYTES_MAX));
        }
        if upload.has_ended && upload.unsent.is_empty() {
            return self.put_frame(DATA, END_STREAM, stream, &data);
        }
        if !data.is_empty() {
            self.put_frame(DATA, 0, stream, &data);
        }
        self.uploads.insert(stream, upload);
    }

    pub fn cancel(&mut self, stream: StreamId) {
        self.uploads.remove(&stream);
        self.put_frame(RST_STREAM, 0, stream, &CANCEL.to_be_bytes());
    }

    fn on_settings(&mut self, mut settings: &[u8]) {
        while !settings.is_empty() {
            if let (INITIAL_WINDOW_SIZE, bytes) = (settings.get_u16(), settings.get_u32()) {
                self.initial_window_bytes = bytes.into();
            }
        }
        self.put_frame(SETTINGS, ACK, 0, &[]);
        self.send_all_within_windows();
    }

    fn send_all_within_windows(&mut self) {
        Vec::from_iter(self.uploads.keys().copied()).into_iter().for_each(|stream| self.send_within_window(stream));
    }

    /// Takes the complete frames off `input`.
    pub fn receive(&mut self, input: &mut BytesMut) -> Vec<(StreamId, Received)> {
        let mut received = Vec::new();
        while let Some(mut head) = input.get(..FRAME_HEAD_BYTES) {
            let frame_bytes = FRAME_HEAD_BYTES + head.get_uint(3) as usize;
            let (kind, flags, stream) = (head.get_u8(), head.get_u8(), head.get_u32());
            if input.len() < frame_bytes {
                break;
            }
            let payload = input.split_to(frame_bytes).split_off(FRAME_HEAD_BYTES);
            match kind {
                DATA => {
                    if self.has_small_windows && !payload.is_empty() {
                        self.put_frame(WINDOW_UPDATE, 0, stream, &(payload.len() as u32).to_be_bytes());
                    }
                    let body = self.bodies.entry(stream).or_default();
                    body.unsplit(payload);
                    received.extend(std::iter::from_fn(|| Some((stream, Received::Message(take_message(body)?)))));
                }
                HEADERS if flags & END_STREAM != 0 => {
                    self.bodies.remove(&stream);
                    received.push((stream, Received::End(status_in(self.inflater.headers(&payload)))));
                }
                // Later headers refer to these.
                HEADERS => drop(self.inflater.headers(&payload)),
                // A server that has answered may reset the stream, because the end of the request has not arrived yet.
                RST_STREAM if payload[..] == NO_ERROR && !self.bodies.contains_key(&stream) => {}
                RST_STREAM => {
                    let may_repeat = matches!((&payload[..]).get_u32(), REFUSED_STREAM | CANCEL);
                    received.push((stream, Received::Reset { may_repeat }));
                }
                SETTINGS if flags & ACK == 0 => self.on_settings(&payload),
                WINDOW_UPDATE if stream == 0 => {
                    self.connection_window_bytes += i64::from((&payload[..]).get_u32());
                    self.send_all_within_windows();
                }
                WINDOW_UPDATE => {
                    self.uploads
                        .entry(stream)
                        .and_modify(|upload| upload.credit_bytes += i64::from((&payload[..]).get_u32()));
                    self.send_within_window(stream);
                }
                PING if flags & ACK == 0 => self.put_frame(PING, ACK, 0, &payload),
                GOAWAY => {
                    assert_eq!(payload[4..8], NO_ERROR, "the server blames this client, which sends only valid frames");
                    self.has_gone_away = true;
                }
                _ => {}
            }
        }
        received
    }
}

fn take_message(body: &mut BytesMut) -> Option<Bytes> {
    let bytes = MESSAGE_HEAD_BYTES + body.get(1..MESSAGE_HEAD_BYTES)?.get_u32() as usize;
    (body.len() >= bytes).then(|| body.split_to(bytes).freeze().slice(MESSAGE_HEAD_BYTES..))
}

fn status_in(mut trailers: BTreeMap<String, String>) -> Result<(), Status> {
    let code = trailers["grpc-status"].parse().expect("a status is a number");
    if code == 0 {
        return Ok(());
    }
    Err(Status {
        code,
        message: trailers.remove("grpc-message").unwrap_or_default(),
        cause: trailers.remove("raftkv-cause").unwrap_or_default(),
        is_in_doubt: trailers.contains_key("grpc-retry-pushback-ms"),
    })
}
