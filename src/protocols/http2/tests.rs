//! Flow control for frames that cross a change of the initial window.

use super::long_fields::frame;
use super::*;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

struct ReceivedBytes(usize);

impl Streams for ReceivedBytes {
    fn on_header(&mut self, _: StreamId, _: &[u8], _: &[u8]) {}
    fn on_open(&mut self, _: StreamId) {}
    fn on_input_end(&mut self, _: StreamId) {}
    fn on_close(&mut self, _: StreamId) {}

    fn on_data(&mut self, _: StreamId, data: &[u8]) {
        self.0 += data.len();
    }

    fn send_body(&mut self, _: StreamId, _: &mut dyn FnMut(&mut BytesMut), _: &mut dyn FnMut(HeaderBlock<'_>)) -> bool {
        true
    }
}

/// Whether a body arrives whole. The client sends `early_bytes` before it acknowledges the first SETTINGS, and then `late_bytes`.
fn accepts(stream_window_bytes: u32, early_bytes: usize, late_bytes: usize) -> bool {
    let mut connection = Connection::new(Http2Settings {
        streams_max: 1,
        stream_window_bytes,
        connection_window_bytes: 1 << 20,
        resets_burst: 10,
        resets_per_second: 10,
    });
    let data = |bytes| Vec::from_iter(vec![7; bytes].chunks(16_384).flat_map(|part| frame(DATA, 0, 1, part)));
    let opening = [PREFACE, &frame(SETTINGS, 0, 0, &[]), &frame(HEADERS, END_HEADERS, 1, b"\x83")].concat();
    let mut received = ReceivedBytes(0);
    for input in [opening, data(early_bytes), frame(SETTINGS, ACK, 0, &[]), data(late_bytes)] {
        connection.receive(&input, &mut received).unwrap();
        connection.send(&mut BytesMut::new(), usize::MAX, &mut received).unwrap();
    }
    !connection.is_over() && received.0 == early_bytes + late_bytes
}

#[test]
fn data_within_the_default_window_may_follow_the_acknowledgement_of_a_narrower_one() {
    for window_bytes in [16_384, 32_768] {
        for early_bytes in [0, 4096, 32_768, 65_534] {
            assert!(accepts(window_bytes, early_bytes, 65_535 - early_bytes), "{window_bytes}, {early_bytes}");
            assert!(!accepts(window_bytes, early_bytes, 65_536 - early_bytes), "{window_bytes}, {early_bytes}");
        }
    }
}
