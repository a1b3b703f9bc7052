//! The frames of HTTP/2, as a client of gRPC writes them. The fuzz tests use this file too.
//!
//! ```text
//! frame:   | length: 3 | kind: 1 | flags: 1 | stream: 4 | payload |
//! message: | 0 | length: 4 | protobuf |
//! ```
#![allow(dead_code)] // each test program uses its own part of this

pub const DATA: u8 = 0;
pub const HEADERS: u8 = 1;
pub const RESET: u8 = 3;
pub const SETTINGS: u8 = 4;
pub const PING: u8 = 6;
pub const GOAWAY: u8 = 7;
pub const WINDOW_UPDATE: u8 = 8;
pub const CONTINUATION: u8 = 9;

pub const END_STREAM: u8 = 1;
pub const ACK: u8 = 1;
pub const END_HEADERS: u8 = 4;

pub const HEAD_BYTES: usize = 9;
pub const PAYLOAD_BYTES_MAX: usize = 16 * 1024;
pub const INITIAL_WINDOW_SETTING: [u8; 2] = [0, 4];
pub const DEFAULT_WINDOW_BYTES: u32 = 65_535;
pub const WINDOW_BYTES_MAX: u32 = i32::MAX as u32;

pub fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// The first bytes of a client. The server may send `window_bytes` on each stream, and any amount on the connection.
pub fn greeting(window_bytes: u32) -> Vec<u8> {
    let settings = frame(SETTINGS, 0, 0, &[&INITIAL_WINDOW_SETTING[..], &window_bytes.to_be_bytes()].concat());
    let window = window_update(0, WINDOW_BYTES_MAX - DEFAULT_WINDOW_BYTES);
    [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &settings, &window].concat()
}

/// A header without compression. Its name and its value must be short.
pub fn literal(name: &str, value: &str) -> Vec<u8> {
    assert!(name.len() < 127 && value.len() < 127);
    [&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat()
}

pub fn request_headers(path: &str, metadata: &[(&str, &str)]) -> Vec<u8> {
    let fixed = [
        (":method", "POST"),
        (":scheme", "http"),
        (":path", path),
        (":authority", "localhost"),
        ("content-type", "application/grpc"),
    ];
    fixed.iter().chain(metadata).flat_map(|(name, value)| literal(name, value)).collect()
}

pub fn open(stream: u32, path: &str, metadata: &[(&str, &str)]) -> Vec<u8> {
    frame(HEADERS, END_HEADERS, stream, &request_headers(path, metadata))
}

pub fn cancel(stream: u32) -> Vec<u8> {
    frame(RESET, 0, stream, &8u32.to_be_bytes())
}

pub fn window_update(stream: u32, bytes: u32) -> Vec<u8> {
    frame(WINDOW_UPDATE, 0, stream, &bytes.to_be_bytes())
}

pub fn message_prefix(length: usize) -> Vec<u8> {
    [&[0][..], &(length as u32).to_be_bytes()].concat()
}

pub fn with_prefix(message: &impl prost::Message) -> Vec<u8> {
    [message_prefix(message.encoded_len()), message.encode_to_vec()].concat()
}

/// A whole call whose request fits one frame.
pub fn unary(stream: u32, path: &str, request: &impl prost::Message) -> Vec<u8> {
    [open(stream, path, &[]), frame(DATA, END_STREAM, stream, &with_prefix(request))].concat()
}
