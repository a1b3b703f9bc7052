//! The streams of one connection in HTTP/2: their turns, their resets, their deadlines and their limits.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv::base::limits::{GRPC_MESSAGE_BYTES_MAX, GRPC_STREAM_WINDOW_BYTES, HTTP_BODY_BYTES_MAX, HTTP_DEADLINE};
use raftkv::net::ConnectionPhase;
use raftkv_etcd::messages::etcdserverpb::watch_request::RequestUnion;
use raftkv_etcd::messages::etcdserverpb::{PutRequest, RangeRequest, WatchCreateRequest, WatchRequest};

use super::frames::*;
use super::inflater::Inflater;
use super::targets::{PurePort, peak_bytes, sent_frames};

const MIB: usize = 1024 * 1024;
const PUT: &str = "/etcdserverpb.KV/Put";
const RANGE: &str = "/etcdserverpb.KV/Range";
const WATCH: &str = "/etcdserverpb.Watch/Watch";
const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
const GZIP: &[(&str, &str)] = &[("grpc-encoding", "gzip")];
/// The store answers each write with `outcome_unknown`.
const WRITE_STATUS: &str = "14";

/// A port with one connection. The key `a` has 1 MiB.
struct Peer(PurePort);

impl Peer {
    fn after(greeting: &[u8]) -> Peer {
        let mut port = PurePort::new(vec![b'v'; MIB].into());
        port.connect();
        port.send(0, greeting);
        port.send(0, &frame(SETTINGS, ACK, 0, &[]));
        Peer(port)
    }

    fn new() -> Peer {
        Peer::after(&greeting(WINDOW_BYTES_MAX))
    }

    /// The window of the connection keeps its small default.
    fn on_slow_link() -> Peer {
        let greeting = greeting(WINDOW_BYTES_MAX);
        Peer::after(&greeting[..greeting.len() - window_update(0, 1).len()])
    }

    fn send(&mut self, bytes: &[u8]) {
        self.0.send(0, bytes);
    }

    fn call(&mut self, stream: u32, path: &str, metadata: &[(&str, &str)], body: &[u8]) {
        self.send(&[open(stream, path, metadata), frame(DATA, END_STREAM, stream, body)].concat());
    }

    fn wait(&mut self, seconds: u64) {
        (0..2 * seconds).for_each(|_| self.0.pass_time(Duration::from_millis(500)));
    }

    fn payloads(&self, kind: u8, stream: u32) -> Vec<u8> {
        let frames = sent_frames(&self.0.connections[0].output);
        let wanted = frames.iter().filter(|frame| frame.kind == kind && frame.stream == stream);
        wanted.map(|frame| frame.payload).collect::<Vec<_>>().concat()
    }

    /// The last value of a header or trailer, or nothing.
    fn header(&self, stream: u32, name: &str) -> String {
        let mut inflater = Inflater::new();
        let mut found = BTreeMap::new();
        for frame in sent_frames(&self.0.connections[0].output).iter().filter(|frame| frame.kind == HEADERS) {
            found.extend(inflater.headers(frame.payload).into_iter().filter(|_| frame.stream == stream));
        }
        found.remove(name).unwrap_or_default()
    }

    fn status(&self, stream: u32) -> String {
        self.header(stream, "grpc-status")
    }
}

fn read_of(key: &'static str) -> RangeRequest {
    RangeRequest { key: key.into(), ..Default::default() }
}

fn put_of(value_bytes: usize) -> PutRequest {
    PutRequest { key: "k".into(), value: vec![0; value_bytes].into(), ..Default::default() }
}

fn plain(stream: u32, method: &str, path: &str, headers: &[(&str, &str)]) -> Vec<u8> {
    let fixed = [(":method", method), (":authority", "localhost"), (":path", path), ("x-raftkv", "1")];
    let block: Vec<u8> = fixed.iter().chain(headers).flat_map(|(name, value)| literal(name, value)).collect();
    header_frames(stream, &block, PAYLOAD_BYTES_MAX)
}

fn get(stream: u32, path: &str) -> Vec<u8> {
    [plain(stream, "GET", path, &[]), frame(DATA, END_STREAM, stream, &[])].concat()
}

#[test]
fn an_unread_answer_is_reset_with_a_code_after_which_no_client_repeats_the_request() {
    const INTERNAL_ERROR: [u8; 4] = [0, 0, 0, 2];
    let mut peer = Peer::after(&greeting(0));
    peer.send(&[unary(1, RANGE, &read_of("a")), get(3, "/v1/kv/a")].concat());
    peer.wait(HTTP_DEADLINE.as_secs() + 1);
    assert_eq!([peer.payloads(RESET, 1), peer.payloads(RESET, 3)], [INTERNAL_ERROR; 2]);
}

#[test]
fn a_small_answer_overtakes_a_large_answer() {
    let streamed = unary(1, "/etcdserverpb.KV/RangeStream", &read_of("a"));
    for large in [unary(1, RANGE, &read_of("a")), streamed, get(1, "/v1/kv/a")] {
        let mut peer = Peer::on_slow_link();
        peer.send(&large);
        peer.send(&unary(3, RANGE, &read_of("absent")));
        (0..4).for_each(|_| peer.send(&window_update(0, 16 * 1024)));
        assert_eq!(peer.status(3), "0");
        peer.send(&window_update(0, MIB as u32));
        assert!(peer.payloads(DATA, 1).len() >= MIB);
    }
}

#[test]
fn a_steady_flow_of_new_calls_does_not_starve_an_old_stream() {
    let mut peer = Peer::on_slow_link();
    peer.send(&unary(1, RANGE, &read_of("a")));
    let mut halfway_bytes = 0;
    for number in 1..=14 {
        peer.send(&[unary(2 * number + 1, RANGE, &read_of("a")), window_update(0, 32 * 1024)].concat());
        if number == 4 {
            halfway_bytes = peer.payloads(DATA, 1).len();
        }
    }
    assert!(peer.payloads(DATA, 1).len() > halfway_bytes);
}

#[test]
fn unread_ranges_hold_up_no_put() {
    let mut peer = Peer::after(&greeting(1024));
    (0..20).for_each(|number| peer.send(&unary(2 * number + 1, RANGE, &read_of("a"))));
    peer.send(&unary(101, PUT, &put_of(1)));
    assert_eq!(peer.status(101), WRITE_STATUS);
}

#[test]
fn a_call_ends_at_its_deadline_and_asks_nothing_after_it() {
    let mut peer = Peer::new();
    peer.call(1, PUT, &[("grpc-timeout", "0n")], &with_prefix(&put_of(1)));
    assert_eq!((&*peer.status(1), peer.0.requests), ("4", 0));
    let timeouts = [(3, "2S"), (5, "2000m"), (7, "2000000u"), (9, "1M"), (11, "99999999H"), (13, "2")];
    timeouts.iter().for_each(|(stream, timeout)| peer.send(&open(*stream, WATCH, &[("grpc-timeout", timeout)])));
    peer.wait(1);
    assert_eq!(timeouts.map(|(stream, _)| peer.status(stream)), [""; 6]);
    peer.wait(2);
    assert_eq!(timeouts.map(|(stream, _)| peer.status(stream)), ["4", "4", "4", "", "", ""]);
}

#[test]
fn large_metadata_fail_only_their_call() {
    let long = "x".repeat(300_000);
    let cases = [vec![("baggage", &long[..65_537])], vec![(&*long, &*long)], vec![("many", &long[..1000]); 300]];
    for metadata in cases {
        let block = request_headers(RANGE, &metadata);
        for (fragment_bytes, piece_bytes) in [(PAYLOAD_BYTES_MAX, MIB), (1001, 7)] {
            let mut peer = Peer::new();
            header_frames(1, &block, fragment_bytes).chunks(piece_bytes).for_each(|piece| peer.0.feed(0, piece));
            peer.call(3, RANGE, &[("baggage", &long[..60_000])], &with_prefix(&read_of("absent")));
            assert_eq!([peer.status(1), peer.status(3)], ["8", "0"]);
        }
    }
}

#[test]
fn the_table_of_headers_stays_right_after_a_long_field_at_any_frame_boundary() {
    const PADDED_WITH_PRIORITY: u8 = 0x28;
    const NEWEST_ENTRY: u8 = 0x80 | 62;
    let indexed = |name, value| [&[0x40], &literal(name, value)[1..]].concat();
    let (head, long) = (request_headers(RANGE, &[]), "x".repeat(70_000));
    let block = [head.clone(), indexed("a", &long), indexed("grpc-timeout", "0n")].concat();
    for boundary in head.len()..head.len() + 9 {
        let mut peer = Peer::new();
        peer.send(&frame(
            HEADERS,
            PADDED_WITH_PRIORITY,
            1,
            &[&[2, 0, 0, 0, 0, 9], &block[..boundary], &[0, 0]].concat(),
        ));
        block[boundary..].chunks(PAYLOAD_BYTES_MAX).for_each(|part| peer.send(&frame(CONTINUATION, 0, 1, part)));
        peer.send(&frame(CONTINUATION, END_HEADERS, 1, &[]));
        peer.send(&frame(HEADERS, END_HEADERS, 3, &[&head[..], &[NEWEST_ENTRY]].concat()));
        peer.wait(1);
        assert_eq!([peer.status(1), peer.status(3)], ["8", "4"]);
    }
}

#[test]
fn a_compressed_message_is_bounded_and_checked() {
    let mut peer = Peer::new();
    let bomb = compressed(&put_of(3 * GRPC_MESSAGE_BYTES_MAX));
    let ((), allocated) = peak_bytes(|| peer.call(1, PUT, GZIP, &bomb));
    assert!(allocated < 4 * GRPC_MESSAGE_BYTES_MAX, "{allocated}");
    let mut message = compressed(&put_of(1));
    peer.call(3, PUT, &[("grpc-encoding", "snappy")], &message);
    *message.last_mut().unwrap() ^= 1;
    peer.call(5, PUT, GZIP, &message);
    assert_eq!(peer.0.requests, 0);
    peer.call(7, PUT, GZIP, &with_prefix(&put_of(1)));
    assert_eq!([1, 3, 5, 7].map(|stream| peer.status(stream)), ["8", "12", "13", WRITE_STATUS]);
}

#[test]
fn only_a_large_decompressed_message_waits_for_memory() {
    let mut peer = Peer::new();
    peer.0.state.memory.request_bytes = 2 * peer.0.state.memory.budget_bytes;
    peer.0.state.memory.backlog_bytes = peer.0.state.memory.budget_bytes;
    peer.call(1, PUT, GZIP, &compressed(&put_of(100_000)));
    peer.call(3, PUT, GZIP, &compressed(&put_of(1000)));
    assert_eq!([peer.status(1), peer.status(3)], ["", WRITE_STATUS]);
    peer.0.state.memory.request_bytes = 0;
    peer.wait(1);
    assert_eq!(peer.status(1), WRITE_STATUS);
}

#[test]
fn a_faulty_plain_request_fails_alone_and_writes_nothing() {
    let mut peer = Peer::new();
    let long = "x".repeat(70_000);
    let cases = [
        ("content-length", "4", "400"),
        ("content-length", "5000000", "413"),
        ("Origin", "http://other.test", "400"),
        ("origin", "http://other.test", "403"),
        (":path", "/v1/kv/other", "400"),
        ("cookie", &long, "431"),
    ];
    for (stream, (name, value, status)) in (1..).step_by(2).zip(cases) {
        peer.send(
            &[plain(stream, "PUT", "/v1/kv/k", &[(name, value)]), frame(DATA, END_STREAM, stream, b"abc")].concat(),
        );
        assert_eq!(peer.header(stream, ":status"), status, "{name}");
    }
    peer.send(&plain(101, "PUT", "/v1/kv/k", &[("expect", "100-continue")]));
    assert_eq!(peer.header(101, ":status"), "100");
    (0..=HTTP_BODY_BYTES_MAX / PAYLOAD_BYTES_MAX)
        .for_each(|_| peer.send(&frame(DATA, 0, 101, &[0; PAYLOAD_BYTES_MAX])));
    assert_eq!((&*peer.header(101, ":status"), peer.0.requests), ("413", 0));
    assert!(peer.payloads(RESET, 101).is_empty(), "the client has time to read the refusal");
    peer.wait(2);
    assert_eq!(peer.payloads(RESET, 101), [0; 4]);
}

#[test]
fn a_plain_watch_counts_as_a_watch_until_its_reset() {
    let mut peer = Peer::new();
    peer.send(&get(1, "/v1/watch?key=absent"));
    assert_eq!((peer.0.waiting_polls(), peer.0.connections[0].protocol.phase()), (1, ConnectionPhase::LongLived));
    peer.send(&cancel(1));
    assert_eq!(peer.0.waiting_polls(), 0);
    assert!(matches!(peer.0.connections[0].protocol.phase(), ConnectionPhase::Idle { .. }));
}

#[test]
fn the_last_goaway_covers_a_write_that_has_no_answer_yet() {
    let mut peer = Peer::new();
    peer.0.feed(0, &unary(5, PUT, &put_of(1)));
    let connection = &mut peer.0.connections[0];
    connection.protocol.announce_close(&mut connection.output);
    assert_eq!(peer.payloads(GOAWAY, 0), [0, 0, 0, 5, 0, 0, 0, 0]);
}

#[test]
fn the_ranges_of_plain_watches_count_in_the_memory_of_the_port() {
    let mut peer = Peer::new();
    let path = format!("/v1/watch?prefix={}", "x".repeat(4000));
    (0..100).for_each(|number| peer.send(&get(1 + 2 * number, &path)));
    assert_eq!(peer.0.waiting_polls(), 100);
    assert!(peer.0.connections[0].protocol.held_bytes() >= 100 * 2 * 4000);
}

// ---- overload ----------------------------------------------------------------------------------------------

/// The next stream after [`Peer::with_backlog`].
const LATE: u32 = 101;

impl Peer {
    /// Consensus answers no write, and the client sends large puts until one gets no window. Returns that stream too.
    fn with_backlog() -> (Peer, u32) {
        let mut peer = Peer::new();
        peer.0.hold_writes();
        let throttled = (1..LATE).step_by(2).find(|stream| !peer.try_large_put(*stream));
        (peer, throttled.expect("the backlog is bounded"))
    }

    /// Sends more than the first frame only if the stream gets its window.
    fn try_large_put(&mut self, stream: u32) -> bool {
        let message = with_prefix(&put_of(MIB));
        let mut frames = message.chunks(PAYLOAD_BYTES_MAX).map(|part| frame(DATA, 0, stream, part));
        self.send(&[open(stream, PUT, &[]), frames.next().unwrap()].concat());
        let has_window = self.has_window(stream);
        frames.take_while(|_| has_window).for_each(|frame| self.send(&frame));
        has_window
    }

    fn has_window(&self, stream: u32) -> bool {
        !self.payloads(WINDOW_UPDATE, stream).is_empty()
    }

    /// Opens a connection in HTTP/1, and sends a put with only `sent_bytes` of its body.
    fn begin_http1_put(&mut self, bytes: usize, sent_bytes: usize) -> usize {
        let client = self.0.connect();
        let head = format!("PUT /v1/kv/k HTTP/1.1\r\nX-Raftkv: 1\r\nContent-Length: {bytes}\r\n\r\n");
        self.0.send(client, (head + &"v".repeat(sent_bytes)).as_bytes());
        client
    }
}

#[test]
fn requests_outlast_a_long_backlog_and_the_oldest_upload_goes_on_first() {
    let (mut peer, throttled) = Peer::with_backlog();
    let queued = throttled - 2;
    let plain = peer.begin_http1_put(20_000, 20_000);
    peer.wait(2 * HTTP_DEADLINE.as_secs());
    assert!(peer.status(queued).is_empty() && peer.0.connections[plain].output.is_empty());
    assert!(peer.payloads(RESET, throttled).is_empty() && !peer.has_window(throttled));
    peer.0.release_writes();
    assert!(peer.status(queued) == WRITE_STATUS && !peer.0.connections[plain].output.is_empty());
    assert!(!peer.try_large_put(LATE));
    peer.wait(1);
    assert!(peer.has_window(throttled) && peer.has_window(LATE));
}

#[test]
fn an_unread_answer_is_reset_only_after_the_throttling_of_its_connection_has_ended() {
    let mut peer = Peer::after(&greeting(0));
    peer.send(&unary(1, RANGE, &read_of("a")));
    peer.0.hold_writes();
    assert!((3..LATE).step_by(2).any(|stream| !peer.try_large_put(stream)));
    peer.wait(2 * HTTP_DEADLINE.as_secs());
    assert!(peer.payloads(RESET, 1).is_empty(), "the client's window update may lie unread");
    peer.0.release_writes();
    peer.wait(HTTP_DEADLINE.as_secs() + 1);
    assert!(!peer.payloads(RESET, 1).is_empty());
}

#[test]
fn a_queued_call_leaves_at_its_cancel_or_deadline() {
    let (mut peer, throttled) = Peer::with_backlog();
    let queued = peer.0.queued_requests();
    peer.call(LATE, PUT, &[("grpc-timeout", "1S")], &with_prefix(&put_of(15_000)));
    peer.send(&cancel(throttled - 2));
    peer.wait(2);
    assert_eq!((&*peer.status(LATE), peer.0.queued_requests()), ("4", queued - 1));
}

#[test]
fn the_wait_for_memory_does_not_count_against_the_deadline_of_a_body() {
    let mut peer = Peer::new();
    let client = peer.begin_http1_put(MIB, 1);
    for has_awaited_turn in [true, false] {
        peer.0.state.has_awaited_turn = has_awaited_turn;
        peer.wait(2 * HTTP_DEADLINE.as_secs());
        assert_eq!(peer.0.connections[client].protocol.wants_input(), has_awaited_turn);
    }
}

#[test]
fn one_upload_goes_on_in_increments_while_waiting_streams_take_the_memory() {
    let mut peer = Peer::at_full_node();
    for stream in [1, 3] {
        peer.send(&[open(stream, PUT, &[]), frame(DATA, 0, stream, &message_prefix(MIB))].concat());
    }
    let mut sent_bytes = message_prefix(MIB).len();
    let allowed_kib = [(); 4].map(|()| {
        peer.widen_window();
        let allowed_bytes = peer.allowed_bytes(1);
        let held_bytes = peer.0.connections[0].protocol.held_bytes();
        assert!((allowed_bytes..allowed_bytes + 4096).contains(&held_bytes), "the window has a reservation");
        let part = vec![0; allowed_bytes - std::mem::replace(&mut sent_bytes, allowed_bytes)];
        part.chunks(PAYLOAD_BYTES_MAX).for_each(|part| peer.send(&frame(DATA, 0, 1, part)));
        assert_eq!(peer.allowed_bytes(1), allowed_bytes, "only the loop grants an increment");
        assert_eq!(peer.0.connections[0].protocol.pending_input().unreserved_bytes, Some(0));
        allowed_bytes / 1024
    });
    assert_eq!((allowed_kib, peer.has_window(3)), ([16, 48, 112, 240], false));
    assert!(peer.0.connections[0].protocol.reset_uploads());
    peer.wait(1);
    peer.widen_window();
    assert!(!peer.payloads(RESET, 1).is_empty() && peer.has_window(3), "a stalled upload gives way");
}

#[test]
fn the_window_of_an_upload_holds_a_whole_frame_after_late_padding() {
    const PADDED: u8 = 0x8;
    let mut peer = Peer::at_full_node();
    let prefix = message_prefix(MIB);
    peer.send(&[open(1, PUT, &[]), frame(DATA, 0, 1, &prefix)].concat());
    peer.widen_window();
    let first_bytes = peer.allowed_bytes(1);
    vec![0; first_bytes - prefix.len()].chunks(PAYLOAD_BYTES_MAX).for_each(|part| peer.send(&frame(DATA, 0, 1, part)));
    peer.widen_window();
    peer.send(&frame(DATA, 0, 1, &[0; 100]));
    let padded = frame(DATA, PADDED, 1, &[&[255][..], &[0; PAYLOAD_BYTES_MAX - 1]].concat());
    let (data, padding) = padded.split_at(padded.len() - 255);
    peer.send(data);
    peer.send(padding);
    let sent_bytes = first_bytes + 100 + PAYLOAD_BYTES_MAX;
    let window_bytes = peer.allowed_bytes(1) - sent_bytes;
    assert!(window_bytes >= PAYLOAD_BYTES_MAX, "{window_bytes}");
}

#[test]
fn only_ample_memory_is_reserved_for_a_large_upload_that_may_be_slow() {
    let has_window = |(used_mib, bytes, is_quick_sender): (usize, usize, bool)| {
        let mut peer = Peer::at_full_node();
        peer.0.state.memory.request_bytes = used_mib * MIB;
        peer.0.state.is_quick_sender = is_quick_sender;
        peer.send(&[open(1, PUT, &[]), frame(DATA, 0, 1, &message_prefix(bytes))].concat());
        peer.has_window(1)
    };
    assert_eq!(
        [(0, MIB, false), (2, MIB, false), (2, MIB, true), (11, MIB, true)].map(has_window),
        [true, false, true, false]
    );
    assert_eq!([(11, 100_000, false), (12, 100_000, false), (13, 100_000, true)].map(has_window), [true, false, true]);
}

#[test]
fn a_stream_that_waits_for_memory_has_no_deadline() {
    let mut peer = Peer::at_full_node();
    for stream in [1, 3] {
        peer.send(&[open(stream, PUT, &[]), frame(DATA, 0, stream, &message_prefix(MIB))].concat());
    }
    // Too much is in use for a whole reservation, although uploads don't take turns yet.
    peer.0.state.memory.request_bytes = 3 * MIB;
    let are_reset = |peer: &Peer| [1, 3].map(|stream| !peer.payloads(RESET, stream).is_empty());
    peer.wait(2 * HTTP_DEADLINE.as_secs());
    assert_eq!(are_reset(&peer), [false, false]);
    peer.widen_window();
    peer.wait(HTTP_DEADLINE.as_secs() + 1);
    assert_eq!(are_reset(&peer), [true, false]);
}

#[test]
fn announcements_of_a_client_that_may_be_slow_reserve_little_memory() {
    let mut peer = Peer::at_full_node();
    peer.0.state.memory.request_bytes = 3 * MIB;
    for stream in (1..LATE).step_by(4) {
        peer.send(&[open(stream, PUT, &[]), frame(DATA, 0, stream, &message_prefix(100_000))].concat());
        peer.send(&plain(stream + 2, "PUT", "/v1/kv/k", &[("content-length", "20000")]));
    }
    assert_eq!(Vec::from_iter((1..LATE).step_by(2).filter(|stream| peer.has_window(*stream))), [1]);
}

#[test]
fn a_plain_body_and_the_messages_of_a_streaming_call_complete_in_increments() {
    let message = with_prefix(&WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(WatchCreateRequest {
            key: vec![b'k'; 300_000].into(),
            ..Default::default()
        })),
    });
    let length = message.len().to_string();
    let heads = [
        plain(1, "PUT", "/v1/kv/k", &[("content-length", &length)]),
        plain(1, "PUT", "/v1/kv/k", &[]),
        open(1, WATCH, &[]),
    ];
    for head in heads {
        let mut peer = Peer::at_full_node();
        peer.send(&head);
        let mut sent_bytes = 0;
        while sent_bytes < message.len() {
            let end = peer.allowed_bytes(1).min(message.len()).min(sent_bytes + PAYLOAD_BYTES_MAX);
            assert!(sent_bytes < end && peer.allowed_bytes(1) <= 2 * (sent_bytes + PAYLOAD_BYTES_MAX));
            peer.send(&frame(DATA, 0, 1, &message[std::mem::replace(&mut sent_bytes, end)..end]));
            peer.widen_window();
        }
        peer.send(&frame(DATA, END_STREAM, 1, &[]));
        assert_ne!(peer.header(1, ":status"), "");
        assert_eq!(peer.0.connections[0].protocol.pending_input().bytes, 0);
    }
}

#[test]
fn an_upload_keeps_its_place_while_moderate_ones_of_its_connection_pass_it() {
    let mut peer = Peer::at_full_node();
    peer.0.state.is_quick_sender = true;
    peer.send(&[open(1, PUT, &[]), frame(DATA, 0, 1, &message_prefix(MIB))].concat());
    let number = peer.0.connections[0].protocol.pending_input().request_number;
    peer.send(&open(3, PUT, &[]));
    with_prefix(&put_of(100_000)).chunks(PAYLOAD_BYTES_MAX).for_each(|part| peer.send(&frame(DATA, 0, 3, part)));
    assert_eq!((&*peer.status(3), peer.has_window(1)), (WRITE_STATUS, false));
    assert_eq!(peer.0.connections[0].protocol.pending_input().request_number, number);
}

#[test]
fn the_loop_sees_a_new_request_only_when_an_upload_has_ended() {
    let mut peer = Peer::new();
    let number = |peer: &Peer| peer.0.connections[0].protocol.pending_input().request_number;
    let begin = |stream| [open(stream, PUT, &[]), frame(DATA, 0, stream, &message_prefix(MIB))].concat();
    peer.send(&begin(1));
    let first = number(&peer);
    peer.send(&begin(3));
    assert_eq!(number(&peer), first);
    peer.send(&[cancel(1), begin(5)].concat());
    assert_ne!(number(&peer), first);
}

#[test]
fn an_upload_that_has_arrived_owes_nothing_even_before_its_next_step() {
    let mut peer = Peer::new();
    let message = with_prefix(&put_of(200_000));
    let mut frames = message.chunks(PAYLOAD_BYTES_MAX).map(|part| frame(DATA, 0, 1, part));
    peer.send(&[open(1, PUT, &[]), frames.next().unwrap()].concat());
    let protocol = &mut peer.0.connections[0].protocol;
    assert_eq!(protocol.pending_input().incomplete_bytes, PAYLOAD_BYTES_MAX);
    frames.for_each(|frame| _ = protocol.on_bytes(&frame));
    assert_eq!(protocol.pending_input().incomplete_bytes, 0);
}

#[test]
fn a_message_whose_compressed_bytes_were_admitted_still_waits_for_the_memory_to_decompress() {
    let mut peer = Peer::at_full_node();
    peer.0.state.memory.request_bytes = 0;
    let value = Vec::from_iter((0..200_000u32).map(|at| (at.wrapping_mul(at) >> 13) as u8));
    let message = compressed(&PutRequest { value: value.into(), ..put_of(0) });
    let (begin, rest) = message.split_at(PAYLOAD_BYTES_MAX);
    peer.send(&[open(1, PUT, GZIP), frame(DATA, 0, 1, begin)].concat());
    assert!(peer.has_window(1));
    peer.0.state.memory.request_bytes = 2 * peer.0.state.memory.budget_bytes;
    peer.0.state.memory.backlog_bytes = peer.0.state.memory.budget_bytes;
    rest.chunks(PAYLOAD_BYTES_MAX).for_each(|part| peer.send(&frame(DATA, 0, 1, part)));
    peer.send(&frame(DATA, END_STREAM, 1, &[]));
    assert_eq!(peer.status(1), "");
    peer.0.state.memory.request_bytes = 0;
    peer.wait(1);
    assert_eq!(peer.status(1), WRITE_STATUS);
}

#[test]
fn a_connection_without_memory_gets_only_probes_and_figures() {
    let mut peer = Peer::new();
    peer.0.state.lacks_memory = true;
    peer.send(&[unary(1, RANGE, &read_of("a")), get(3, "/v1/kv/a"), get(5, "/version")].concat());
    peer.call(7, "/grpc.health.v1.Health/Check", &[], &message_prefix(0));
    assert_eq!([peer.status(1), peer.header(3, ":status"), peer.header(5, ":status")], ["14", "503", "200"]);
    assert_eq!([1, 7].map(|stream| peer.header(stream, "grpc-message") == raftkv::net::LACKS_MEMORY), [true, false]);
    peer.send(&[plain(9, "POST", "/v3/kv/range", &[]), frame(DATA, END_STREAM, 9, b"{}")].concat());
    assert!(String::from_utf8(peer.payloads(DATA, 9)).unwrap().contains(r#""code":14"#));
    peer.send(&open(11, RANGE, &[]));
    peer.send(&frame(DATA, END_STREAM, 11, &[&message_prefix(8)[..], b"\x0a\x06health"].concat()));
    assert_eq!(peer.status(11), "0", "etcdctl's health check passes");
}

#[test]
fn a_range_without_memory_ends_if_the_leader_is_lost_before_its_message() {
    let mut peer = Peer::new();
    peer.0.state.lacks_memory = true;
    peer.send(&open(1, RANGE, &[("hasleader", "true")]));
    peer.0.lose_leader();
    peer.wait(1);
    assert_eq!([peer.status(1), peer.header(1, "grpc-message")], ["14", "etcdserver: no leader"]);
}

#[test]
fn an_upload_is_not_stalled_while_its_connection_sends_another_one() {
    let mut peer = Peer::new();
    for stream in [1, 3] {
        peer.send(&[open(stream, PUT, &[]), frame(DATA, 0, stream, &message_prefix(MIB))].concat());
    }
    let before = peer.0.connections[0].protocol.pending_input();
    peer.send(&frame(DATA, 0, 1, &[0; 16_000]));
    let after = peer.0.connections[0].protocol.pending_input();
    assert_eq!(
        (after.request_number, after.incomplete_bytes),
        (before.request_number, before.incomplete_bytes + 16_000)
    );
}

impl Peer {
    /// The connection has got the full window from a small node.
    fn at_small_node() -> Peer {
        let mut port = PurePort::new(Default::default());
        port.make_small();
        port.connect();
        port.send(0, &greeting(WINDOW_BYTES_MAX));
        port.send(0, &frame(SETTINGS, ACK, 0, &[]).repeat(2));
        Peer(port)
    }

    /// The connection has small windows, and no large upload fits into the port's memory.
    fn at_full_node() -> Peer {
        let mut peer = Peer::at_small_node();
        peer.0.state.was_recently_short = true;
        peer.0.state.memory.request_bytes = peer.0.state.memory.budget_bytes / 4 * 3;
        peer.send(&frame(PING, 0, 0, &[0; 8]));
        peer.send(&frame(SETTINGS, ACK, 0, &[]));
        peer
    }

    /// Grants an increment, as the loop does at the upload's turn.
    fn widen_window(&mut self) {
        self.0.connections[0].protocol.widen_window(0);
        self.send(&[]);
    }

    /// The bytes that the client may send on `stream` in total.
    fn allowed_bytes(&self, stream: u32) -> usize {
        let last_number = |bytes: &[u8]| u32::from_be_bytes(*bytes.last_chunk().unwrap()) as usize;
        last_number(&self.payloads(SETTINGS, 0))
            + self.payloads(WINDOW_UPDATE, stream).chunks(4).map(last_number).sum::<usize>()
    }
}

#[test]
fn a_request_that_has_begun_in_the_full_window_completes_after_a_shortage_has_narrowed_it() {
    for value_bytes in [20_000, 60_000, 70_000, MIB] {
        let mut peer = Peer::at_small_node();
        assert_eq!(peer.allowed_bytes(1), GRPC_STREAM_WINDOW_BYTES);
        let message = with_prefix(&put_of(value_bytes));
        let (begin, rest) = message.split_at(PAYLOAD_BYTES_MAX);
        peer.send(&[open(1, PUT, &[]), frame(DATA, 0, 1, begin)].concat());
        peer.0.state.was_recently_short = true;
        peer.wait(1);
        peer.send(&frame(SETTINGS, ACK, 0, &[]));
        assert_eq!(peer.allowed_bytes(3), PAYLOAD_BYTES_MAX);
        assert!(peer.allowed_bytes(1) >= message.len(), "{value_bytes}");
        rest.chunks(PAYLOAD_BYTES_MAX).for_each(|part| peer.send(&frame(DATA, 0, 1, part)));
        assert_eq!(peer.status(1), WRITE_STATUS, "{value_bytes}");
    }
}

#[test]
fn a_frame_within_the_former_window_may_follow_the_acknowledgement_of_the_narrow_one() {
    let mut peer = Peer::at_small_node();
    peer.send(&open(1, KEEP_ALIVE, &[]));
    peer.0.state.memory.request_bytes = peer.0.state.memory.budget_bytes / 4 * 3;
    peer.0.state.memory.backlog_bytes = peer.0.state.memory.budget_bytes / 2;
    let message = with_prefix(&put_of(MIB));
    let mut frames = message.chunks(PAYLOAD_BYTES_MAX).map(|part| frame(DATA, 0, 3, part));
    peer.0.state.was_recently_short = true;
    peer.send(&[open(3, PUT, &[]), frames.next().unwrap()].concat());
    peer.send(&frame(SETTINGS, ACK, 0, &[]));
    frames.by_ref().take(GRPC_STREAM_WINDOW_BYTES / PAYLOAD_BYTES_MAX - 1).for_each(|late| peer.send(&late));
    assert!(peer.payloads(GOAWAY, 0).is_empty() && peer.payloads(RESET, 3).is_empty());
    peer.send(&frames.next().unwrap());
    assert!(!peer.payloads(GOAWAY, 0).is_empty(), "the former window still is a limit");
}

#[test]
fn waiting_uploads_that_exhaust_the_memory_hold_up_neither_the_oldest_one_nor_a_keep_alive() {
    let mut peer = Peer::at_small_node();
    peer.send(&open(1, KEEP_ALIVE, &[]));
    peer.0.state.memory.request_bytes = 2 * peer.0.state.memory.budget_bytes;
    peer.0.state.memory.backlog_bytes = peer.0.state.memory.budget_bytes;
    peer.0.state.memory.is_exempt_share_full = true;
    for stream in [3, 5, 7] {
        peer.send(&[open(stream, PUT, &[]), frame(DATA, 0, stream, &message_prefix(MIB))].concat());
    }
    peer.send(&plain(9, "PUT", "/v1/kv/k", &[]));
    (0..4).for_each(|_| peer.send(&frame(DATA, 0, 9, &[0; PAYLOAD_BYTES_MAX])));
    peer.wait(1);
    assert_eq!([peer.status(3), peer.status(5), peer.status(7), peer.header(9, ":status")], ["", "", "8", "503"]);
    assert!(peer.0.connections[0].protocol.wants_input() && !peer.has_window(3));
    peer.send(&cancel(3));
    peer.wait(1);
    (0..8).for_each(|_| peer.send(&frame(DATA, 0, 5, &[0; 16_000])));
    peer.widen_window();
    assert!(peer.has_window(5));
}

#[test]
fn new_watches_leave_the_memory_for_one_upload() {
    let mut peer = Peer::at_full_node();
    peer.0.state.memory.request_bytes = peer.0.state.memory.budget_bytes;
    peer.send(&open(1, WATCH, &[]));
    peer.send(&[open(3, PUT, &[]), frame(DATA, 0, 3, &message_prefix(MIB))].concat());
    peer.widen_window();
    assert!(peer.status(1) == "8" && peer.has_window(3));
}

#[test]
fn a_small_answer_does_not_wait_for_the_memory_of_large_ones() {
    for (value_bytes, must_wait) in [(20_000, false), (MIB, true)] {
        let mut port = PurePort::new(vec![b'v'; value_bytes].into());
        port.state.memory.reply_bytes = port.state.memory.reply_bytes_max(raftkv::net::ReplyKind::Read);
        let client = port.connect();
        port.send(client, b"GET /v1/kv/a HTTP/1.1\r\n\r\n");
        assert_eq!(port.connections[client].output.is_empty(), must_wait);
    }
}
