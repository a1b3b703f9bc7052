//! The target for the wrapper of libnghttp2 alone. The owner of the streams also makes calls that gRPC's session never makes:
//! safe code must not be able to corrupt memory by any order of calls.

use std::collections::{BTreeMap, BTreeSet};

use bytes::BytesMut;
use raftkv_http2::{Connection, HeaderBlock, Http2Settings, StreamId, Streams};

const SETTINGS: Http2Settings = Http2Settings {
    streams_max: 4,
    stream_window_bytes: 1024,
    connection_window_bytes: 100_000,
    resets_burst: 1000,
    resets_per_second: 1000,
};

/// Answers each request with its own data.
#[derive(Default)]
struct Echo {
    /// The unsent body of each open stream, and whether it is complete.
    open: BTreeMap<StreamId, (BytesMut, bool)>,
    unanswered: BTreeSet<StreamId>,
    last: StreamId,
}

impl Streams for Echo {
    fn on_header(&mut self, stream: StreamId, name: &[u8], value: &[u8]) {
        assert!(stream > self.last, "a header belongs to a request that is not open yet");
        // The copy lets a sanitizer check both slices.
        std::hint::black_box([name, value].concat());
    }

    fn on_open(&mut self, stream: StreamId) {
        assert!(stream > self.last, "a stream opens once");
        self.last = stream;
        self.open.insert(stream, Default::default());
        self.unanswered.insert(stream);
    }

    fn on_data(&mut self, stream: StreamId, data: &[u8]) {
        self.open.get_mut(&stream).expect("data belongs to an open stream").0.extend_from_slice(data);
    }

    fn on_input_end(&mut self, stream: StreamId) {
        self.open.entry(stream).and_modify(|(_, is_complete)| *is_complete = true);
    }

    fn on_close(&mut self, stream: StreamId) {
        self.open.remove(&stream);
    }

    fn send_body(
        &mut self,
        stream: StreamId,
        take: &mut dyn FnMut(&mut BytesMut),
        end: &mut dyn FnMut(HeaderBlock<'_>),
    ) -> bool {
        let Some((body, is_complete)) = self.open.get_mut(&stream) else { return false };
        take(body);
        if body.is_empty() && *is_complete {
            // A constant trailer bypasses the library, so every second stream has one.
            if stream % 4 == 1 {
                end(HeaderBlock::Static(&[("grpc-status", "0")]));
            } else {
                end(HeaderBlock::Borrowed(&[("grpc-status", &0.to_string())]));
            }
        }
        true
    }
}

/// Makes one call for a stream that may be open, closed or unknown.
fn act(choice: u8, connection: &mut Connection, echo: &mut Echo) {
    let stream = StreamId::from(choice >> 4);
    match choice % 16 {
        0 => connection.respond(stream, HeaderBlock::Borrowed(&[(":status", &200.to_string())])),
        1 => connection.respond_and_end(stream, &[(":status", "200"), ("empty", "")]),
        2 => connection.reset(stream),
        3 => connection.set_window(stream, 200_000),
        4 => connection.consume(stream, 600),
        5 => connection.go_away(),
        6 => echo.open.entry(stream).or_default().1 = true,
        7 => connection.resume(stream),
        8 => connection.send_continue(stream),
        _ => {
            for id in std::mem::take(&mut echo.unanswered) {
                connection.respond(id, HeaderBlock::Static(&[(":status", "200")]));
            }
            echo.open.keys().for_each(|id| connection.resume(*id));
        }
    }
}

pub fn http2_connection(bytes: &[u8]) -> bool {
    let Some(([piece_size, choices @ ..], input)) = bytes.split_first_chunk::<9>() else { return false };
    let (mut connection, mut echo) = (Connection::new(SETTINGS), Echo::default());
    let mut out = BytesMut::new();
    for (piece, choice) in input.chunks(1 + usize::from(*piece_size)).zip(choices.iter().cycle()) {
        // A piece has its own allocation, so that a sanitizer sees a pointer that the library keeps.
        if connection.receive(&Box::<[u8]>::from(piece), &mut echo).is_err() {
            return false;
        }
        act(*choice, &mut connection, &mut echo);
        out.clear();
        if connection.send(&mut out, usize::from(*choice), &mut echo).is_err() {
            return false;
        }
    }
    echo.last > 0
}
