//! A client of HTTP/2 can't make its session grow without bound, and other clients are served meanwhile.
//!
//! The event loop closes the largest connection when the port's memory is full. That defence needs a true count, so each test
//! also compares `held_bytes` with the allocator's figure. The allocator does not see the memory of libnghttp2.

use std::time::Duration;

use raftkv::base::limits::{GRPC_CONNECTION_BYTES_MAX, GRPC_MESSAGE_BYTES_MAX, GRPC_STREAMS_MAX, HTTP_DEADLINE};
use raftkv_etcd::messages::etcdserverpb::RangeRequest;

use super::frames::*;
use super::targets::{PurePort, peak_bytes, sent_frames};

const MIB: usize = 1024 * 1024;
const RANGE: &str = "/etcdserverpb.KV/Range";
const WATCH: &str = "/etcdserverpb.Watch/Watch";
/// The index of the connection that misbehaves.
const FLOODER: usize = 0;

fn port_with_flooder(window_bytes: u32) -> PurePort {
    let mut port = PurePort::new(vec![b'v'; MIB].into());
    assert_eq!(port.connect(), FLOODER);
    port.send(FLOODER, &greeting(window_bytes));
    port.send(FLOODER, &frame(SETTINGS, ACK, 0, &[]));
    port
}

fn streams(count: u32) -> impl Iterator<Item = u32> {
    (0..count).map(|number| 2 * number + 1)
}

fn read_of(key: &'static str) -> RangeRequest {
    RangeRequest { key: key.into(), ..Default::default() }
}

fn held_bytes(port: &PurePort) -> usize {
    port.connections[FLOODER].protocol.held_bytes()
}

/// Sends the pieces until the connection ends, and drops the output. Returns the most memory that the session has reported.
fn flood(port: &mut PurePort, pieces: impl Iterator<Item = Vec<u8>>) -> usize {
    let (reported, allocated) = peak_bytes(|| {
        let mut reported = 0;
        for piece in pieces {
            if !port.connections[FLOODER].is_open() {
                break;
            }
            port.send(FLOODER, &piece);
            port.connections[FLOODER].output.clear();
            reported = reported.max(held_bytes(port));
        }
        reported
    });
    assert!(allocated < reported + 2 * MIB, "the session reports {reported} bytes, but holds {allocated}");
    reported
}

fn is_served(port: &mut PurePort, client: usize, stream: u32) -> bool {
    port.send(client, &unary(stream, RANGE, &read_of("a")));
    let frames = sent_frames(&port.connections[client].output);
    let answer = frames.iter().filter(|frame| frame.kind == DATA && frame.stream == stream);
    answer.map(|frame| frame.payload.len()).sum::<usize>() > MIB
}

fn serves_another_client(port: &mut PurePort) -> bool {
    let client = port.connect();
    port.send(client, &greeting(WINDOW_BYTES_MAX));
    is_served(port, client, 1)
}

fn resets_after_the_deadline(port: &mut PurePort) -> usize {
    let step = Duration::from_millis(500);
    (0..HTTP_DEADLINE.as_millis() / step.as_millis() + 2).for_each(|_| port.pass_time(step));
    sent_frames(&port.connections[FLOODER].output).iter().filter(|frame| frame.kind == RESET).count()
}

/// The library's limit on the rate of resets reads the real clock. So the connection may end or go on.
#[test]
fn streams_that_are_opened_and_reset_leave_nothing_behind() {
    let mut port = port_with_flooder(WINDOW_BYTES_MAX);
    let pieces = streams(3 * GRPC_STREAMS_MAX).flat_map(|stream| [open(stream, WATCH, &[]), cancel(stream)]);
    assert!(flood(&mut port, pieces) < MIB);
    assert!(port.waiting_polls() <= 1);
    assert!(serves_another_client(&mut port));
}

#[test]
fn headers_without_an_end_close_the_connection() {
    let mut port = port_with_flooder(WINDOW_BYTES_MAX);
    port.send(FLOODER, &frame(HEADERS, 0, 1, &request_headers(RANGE, &[])));
    let further = frame(CONTINUATION, 0, 1, &literal("name", "value").repeat(100));
    assert!(flood(&mut port, std::iter::repeat_n(further, raftkv_http2::CONTINUATIONS_MAX + 1)) < MIB);
    assert!(!port.connections[FLOODER].is_open());
    assert!(serves_another_client(&mut port));
}

#[test]
fn streams_beyond_the_limit_close_the_connection() {
    let mut port = port_with_flooder(WINDOW_BYTES_MAX);
    let reported = flood(&mut port, streams(GRPC_STREAMS_MAX + 1).map(|stream| open(stream, RANGE, &[])));
    assert!(reported < 32 * MIB, "{reported}");
    assert!(!port.connections[FLOODER].is_open());
    assert!(serves_another_client(&mut port));
}

#[test]
fn a_client_that_reads_no_answers_to_its_pings_is_stopped() {
    let mut port = port_with_flooder(WINDOW_BYTES_MAX);
    let is_stopped = (0..10_000).any(|_| {
        port.feed(FLOODER, &frame(PING, 0, 0, &[0; 8]));
        !port.connections[FLOODER].protocol.wants_input()
    });
    assert!(is_stopped && held_bytes(&port) < 2 * MIB);
    assert!(serves_another_client(&mut port));
}

#[test]
fn answers_for_a_closed_window_wait_unwritten_and_are_reset() {
    let mut port = port_with_flooder(0);
    let reported = flood(&mut port, streams(500).map(|stream| unary(stream, RANGE, &read_of("a"))));
    assert!(reported < 3 * GRPC_CONNECTION_BYTES_MAX, "{reported}");
    assert!(serves_another_client(&mut port));
    assert!(resets_after_the_deadline(&mut port) > 0);
    assert!(held_bytes(&port) < 3 * GRPC_CONNECTION_BYTES_MAX);
}

#[test]
fn only_a_few_half_sent_messages_get_their_memory_and_each_is_reset_after_its_turn() {
    const MESSAGES: u32 = 500;
    let mut port = port_with_flooder(WINDOW_BYTES_MAX);
    let beginning = [message_prefix(GRPC_MESSAGE_BYTES_MAX), vec![0; 10_000]].concat();
    let half_sent = |stream| [open(stream, "/etcdserverpb.KV/Put", &[]), frame(DATA, 0, stream, &beginning)].concat();
    let reported = flood(&mut port, streams(MESSAGES).map(half_sent));
    assert!(reported < 2 * GRPC_CONNECTION_BYTES_MAX, "{reported}");
    assert!(is_served(&mut port, FLOODER, 2 * MESSAGES + 1));
    assert!(serves_another_client(&mut port));
    let admitted = GRPC_CONNECTION_BYTES_MAX.div_ceil(GRPC_MESSAGE_BYTES_MAX);
    assert_eq!([(); 2].map(|()| resets_after_the_deadline(&mut port)), [admitted, 2 * admitted]);
}
