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

/// A header without compression.
pub fn literal(name: &str, value: &str) -> Vec<u8> {
    let mut field = vec![0];
    for text in [name, value] {
        field.push(text.len().min(127) as u8);
        if let Some(excess) = text.len().checked_sub(127) {
            prost::encoding::encode_varint(excess as u64, &mut field);
        }
        field.extend_from_slice(text.as_bytes());
    }
    field
}

pub fn header_frames(stream: u32, block: &[u8], fragment_bytes: usize) -> Vec<u8> {
    let mut frames = Vec::new();
    for (at, fragment) in block.chunks(fragment_bytes).enumerate() {
        let flags = if (at + 1) * fragment_bytes >= block.len() { END_HEADERS } else { 0 };
        frames.extend(frame(if at == 0 { HEADERS } else { CONTINUATION }, flags, stream, fragment));
    }
    frames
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
    header_frames(stream, &request_headers(path, metadata), PAYLOAD_BYTES_MAX)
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

/// A message in gzip, with its prefix.
pub fn compressed(message: &impl prost::Message) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    std::io::Write::write_all(&mut encoder, &message.encode_to_vec()).unwrap();
    let packed = encoder.finish().unwrap();
    [&[1], &message_prefix(packed.len())[1..], &packed].concat()
}

/// A whole call whose request fits one frame.
pub fn unary(stream: u32, path: &str, request: &impl prost::Message) -> Vec<u8> {
    [open(stream, path, &[]), frame(DATA, END_STREAM, stream, &with_prefix(request))].concat()
}
