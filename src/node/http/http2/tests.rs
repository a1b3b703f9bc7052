//! Drives one connection of HTTP/2 by hand, without a socket or a clock.

use raftkv_http2::PREFACE;
use raftkv_interthread::events::{ConnectionId, LoopId};
use raftkv_net::{Dispatcher, PortMemory, PortState, Remote};

use super::*;
use crate::limits::HTTP_BUFFERED_BYTES_MAX;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const END_HEADERS: u8 = 4;

fn frame(kind: u8, flags: u8, stream: StreamId, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Encodes short headers as literals of HPACK.
fn header_block(headers: &[(&str, &str)]) -> Vec<u8> {
    let literal = |(name, value): &(&str, &str)| {
        [&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat()
    };
    headers.iter().flat_map(literal).collect()
}

/// Takes steps at `now` until the connection has no work.
fn settle(connection: &mut Http2Connection, dispatcher: &mut Dispatcher, now: Moment) {
    let memory = PortMemory::unused(HTTP_BUFFERED_BYTES_MAX);
    let port = PortState { now, memory, is_quick_sender: true, ..PortState::default() };
    let id = ConnectionId { slot: 0, generation: 0 };
    loop {
        connection
            .advance(&mut BytesMut::new(), &mut RequestContext::new(dispatcher, id, port, &|| now, Remote::LOCAL));
        #[cfg(feature = "mutants")]
        connection.check_invariants();
        if !connection.has_work() {
            return;
        }
    }
}

#[test]
fn a_stalled_upload_releases_its_reservation_while_the_connection_stays_open() {
    let site = Arc::new(Site::default());
    let reserved = &site.shared.memory.reserved_bytes;
    let mut dispatcher = Dispatcher::new(LoopId::FIRST_OF_HTTP, Arc::clone(&site.shared), Arc::default(), 1 << 16);
    let mut connection = Http2Connection::new(Arc::clone(&site));
    let head = header_block(&[(":method", "PUT"), (":path", "/v1/keys/a"), ("content-length", "500000")]);
    connection.on_bytes(PREFACE);
    connection.on_bytes(&frame(SETTINGS, 0, 0, &[]));
    connection.on_bytes(&frame(HEADERS, END_HEADERS, 1, &head));
    connection.on_bytes(&frame(DATA, 0, 1, &[b'v'; 100]));
    settle(&mut connection, &mut dispatcher, Moment::ZERO);
    assert_eq!(reserved.get(), 499_900);

    while let Some(now) = connection.wakes_at() {
        settle(&mut connection, &mut dispatcher, now);
    }
    assert!(matches!(connection.phase(), ConnectionPhase::Idle { .. }));
    assert_eq!(reserved.get(), 0);
}
