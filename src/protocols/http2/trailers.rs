//! Writes a constant trailer without libnghttp2. Every successful call of gRPC ends with one: `grpc-status: 0`. Pure.
//!
//! The library needs over 1,000 instructions to queue, compress and send a header block. So `callbacks` tells it that
//! the response has no trailers, and the library sets the flag END_STREAM on the last DATA frame. `callbacks` then
//! clears that flag, and appends the HEADERS frame from this file, which ends the stream instead.
//!
//! The library never learns of that frame, and need not. Flow control ignores HEADERS frames. The field is a literal
//! without indexing (RFC 7541, section 6.2.2), so HPACK's dynamic table stays unchanged on both sides.
//!
//! ```text
//! HEADERS  | head of the frame | 0 | length u7 | name | length u7 | value |
//! ```

use bytes::BytesMut;

use crate::long_fields::{END_HEADERS, HEADERS, frame_head};
use crate::{Header, HeaderBlock, StreamId};

pub const END_STREAM: u8 = 0x01;
const LITERAL_WITHOUT_INDEXING: u8 = 0;
/// The longest string whose length HPACK encodes in one byte.
const STRING_BYTES_MAX: usize = 126;
/// The initial size of HPACK's dynamic table. The library never uses a larger table.
const TABLE_BYTES: u32 = 4096;

/// Decides which trailers of a connection bypass the library.
#[derive(Clone, Copy, Debug, Default)]
pub struct TrailerPolicy {
    /// The client has reduced the size of the dynamic table. The next header block must then announce the new size (RFC
    /// 9113, section 4.3.1). Only the library does that, so it sends all further trailers of this connection.
    has_table_shrunk: bool,
}

impl TrailerPolicy {
    /// Takes the client's SETTINGS_HEADER_TABLE_SIZE.
    pub fn on_table_size(&mut self, bytes: u32) {
        self.has_table_shrunk |= bytes < TABLE_BYTES;
    }

    /// Returns `None` if the library must send these trailers.
    pub fn literal_of(self, trailers: HeaderBlock<'_>) -> Option<LiteralTrailer> {
        let HeaderBlock::Static([field @ (name, value)]) = trailers else { return None };
        let is_short = name.len().max(value.len()) <= STRING_BYTES_MAX;
        (is_short && !self.has_table_shrunk).then_some(LiteralTrailer(field))
    }
}

pub struct LiteralTrailer(&'static Header<'static>);

impl LiteralTrailer {
    /// Appends the frame that ends `stream`.
    pub fn write(self, stream: StreamId, out: &mut BytesMut) {
        let (name, value) = self.0;
        let before_name = [LITERAL_WITHOUT_INDEXING, name.len() as u8];
        let before_value = [value.len() as u8];
        let payload_bytes = before_name.len() + name.len() + before_value.len() + value.len();
        out.extend_from_slice(&frame_head(payload_bytes, HEADERS, END_HEADERS | END_STREAM, stream.cast_unsigned()));
        out.extend_from_slice(&before_name);
        out.extend_from_slice(name.as_bytes());
        out.extend_from_slice(&before_value);
        out.extend_from_slice(value.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::long_fields::{HEAD_BYTES, frame};
    use crate::{Connection, Http2Settings, PREFACE, Streams};

    const DATA: u8 = 0;
    const RST_STREAM: u8 = 3;
    const SETTINGS: u8 = 4;

    /// The unsent body of the only stream.
    struct Response {
        body: BytesMut,
        is_complete: bool,
        is_closed: bool,
    }

    impl Streams for Response {
        fn on_header(&mut self, _: StreamId, _: &[u8], _: &[u8]) {}
        fn on_open(&mut self, _: StreamId) {}
        fn on_data(&mut self, _: StreamId, _: &[u8]) {}
        fn on_input_end(&mut self, _: StreamId) {}

        fn on_close(&mut self, _: StreamId) {
            self.is_closed = true;
        }

        fn send_body(
            &mut self,
            _: StreamId,
            take: &mut dyn FnMut(&mut BytesMut),
            end: &mut dyn FnMut(HeaderBlock<'_>),
        ) -> bool {
            take(&mut self.body);
            if self.is_complete && self.body.is_empty() {
                end(HeaderBlock::Static(&[("grpc-status", "0")]));
            }
            true
        }
    }

    /// Returns the frames after the headers of a response. The client sends `later_input` between the headers and the
    /// body.
    fn end_of_response(request_flags: u8, later_input: &[u8], body: &[u8]) -> BytesMut {
        let mut connection = Connection::new(Http2Settings {
            streams_max: 1,
            stream_window_bytes: 65_535,
            connection_window_bytes: 65_535,
            resets_burst: 10,
            resets_per_second: 10,
        });
        let mut response = Response { body: BytesMut::new(), is_complete: false, is_closed: false };
        let request = frame(HEADERS, END_HEADERS | request_flags, 1, b"\x83");
        connection.receive(&[PREFACE, &frame(SETTINGS, 0, 0, &[]), &request].concat(), &mut response).unwrap();
        connection.respond(1, HeaderBlock::Static(&[(":status", "200")]));
        connection.send(&mut BytesMut::new(), usize::MAX, &mut response).unwrap();
        connection.receive(later_input, &mut response).unwrap();
        connection.send(&mut BytesMut::new(), usize::MAX, &mut response).unwrap();

        response.body = body.into();
        response.is_complete = true;
        connection.resume(1);
        let mut out = BytesMut::new();
        connection.send(&mut out, usize::MAX, &mut response).unwrap();
        assert!(response.is_closed);
        out
    }

    fn trailer() -> Vec<u8> {
        frame(HEADERS, END_HEADERS | END_STREAM, 1, b"\x00\x0bgrpc-status\x010")
    }

    #[test]
    fn only_the_trailer_ends_the_stream() {
        let body = [7; 20_000];
        let (first, rest) = body.split_at(16 * 1024);
        let frames = [frame(DATA, 0, 1, first), frame(DATA, 0, 1, rest), trailer()];
        assert_eq!(end_of_response(END_STREAM, &[], &body), frames.concat());
    }

    #[test]
    fn no_empty_frame_precedes_the_trailer() {
        assert_eq!(end_of_response(END_STREAM, &[], &[]), trailer());
    }

    #[test]
    fn an_unfinished_request_is_reset_after_the_trailer() {
        assert_eq!(end_of_response(0, &[], &[]), [trailer(), frame(RST_STREAM, 0, 1, &[0; 4])].concat());
    }

    #[test]
    fn the_trailer_announces_a_shrunk_table_even_if_the_table_has_grown_again() {
        const TABLE_SIZE_ZERO: u8 = 0x20;
        let setting = |table_bytes: u32| [&[0, 1][..], &table_bytes.to_be_bytes()].concat();
        let settings = frame(SETTINGS, 0, 0, &[setting(0), setting(TABLE_BYTES)].concat());
        assert_eq!(end_of_response(END_STREAM, &settings, &[])[HEAD_BYTES], TABLE_SIZE_ZERO);
    }
}
