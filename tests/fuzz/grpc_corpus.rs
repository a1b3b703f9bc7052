//! Valid connections in gRPC, for the target `grpc_session`.

use bytes::Bytes;
use raftkv::base::Random;
use raftkv_etcd::Method;
use raftkv_etcd::messages::etcdserverpb::request_op::Request;
use raftkv_etcd::messages::etcdserverpb::watch_request::RequestUnion;
use raftkv_etcd::messages::etcdserverpb::*;

use super::frames::*;

fn key(random: &mut Random) -> Bytes {
    vec![b'a' + random.below(4) as u8].into()
}

fn range(random: &mut Random) -> RangeRequest {
    let [limit, revision, sort_order, sort_target] = [3, 6, 3, 5].map(|bound| random.below(bound) as i32);
    RangeRequest {
        key: key(random),
        range_end: "z".into(),
        limit: limit.into(),
        revision: revision.into(),
        sort_order,
        sort_target,
        ..Default::default()
    }
}

fn txn(random: &mut Random) -> TxnRequest {
    let put = PutRequest { key: key(random), value: "value".into(), ..Default::default() };
    TxnRequest {
        compare: vec![Compare { key: key(random), version: 1, ..Default::default() }],
        success: vec![RequestOp { request: Some(Request::RequestRange(range(random))) }],
        failure: vec![RequestOp { request: Some(Request::RequestPut(put)) }],
    }
}

fn watch(stream: u32, random: &mut Random) -> Vec<u8> {
    let RangeRequest { key, range_end, revision, .. } = range(random);
    let create = WatchCreateRequest { key, range_end, start_revision: revision, prev_kv: true, ..Default::default() };
    let mut input = open(stream, "/etcdserverpb.Watch/Watch", &[("hasleader", "true")]);
    for request in [
        RequestUnion::CreateRequest(create),
        RequestUnion::ProgressRequest(WatchProgressRequest {}),
        RequestUnion::CancelRequest(WatchCancelRequest { watch_id: random.below(2) as i64 }),
    ] {
        input.extend(frame(DATA, 0, stream, &with_prefix(&WatchRequest { request_union: Some(request) })));
    }
    input
}

/// Headers in two frames, and the beginning of a large message.
fn large_put(stream: u32) -> Vec<u8> {
    let headers = request_headers("/etcdserverpb.KV/Put", &[]);
    let (first, rest) = headers.split_at(20);
    let data = frame(DATA, 0, stream, &message_prefix(100_000));
    [frame(HEADERS, 0, stream, first), frame(CONTINUATION, END_HEADERS, stream, rest), data].concat()
}

fn call(stream: u32, random: &mut Random) -> Vec<u8> {
    match random.below(7) {
        0 => unary(stream, "/etcdserverpb.KV/Range", &range(random)),
        1 => unary(stream, "/etcdserverpb.KV/RangeStream", &range(random)),
        2 => unary(stream, "/etcdserverpb.KV/Txn", &txn(random)),
        3 => watch(stream, random),
        4 => large_put(stream),
        _ => {
            let methods: Vec<Method> = Method::all().collect();
            let method = methods[random.below(methods.len() as u64) as usize];
            unary(stream, method.path(), &RangeRequest { key: key(random), ..Default::default() })
        }
    }
}

pub fn grpc_session(random: &mut Random) -> Vec<u8> {
    // Most inputs have ordinary circumstances.
    let flags = random.next() & random.next();
    let mut input = vec![30 + random.below(200) as u8, flags as u8];
    input.extend(greeting([0, 100, DEFAULT_WINDOW_BYTES][random.below(3) as usize]));
    input.extend(frame(SETTINGS, ACK, 0, &[]));
    for stream in (1..=random.below(3) as u32 + 1).map(|number| 2 * number - 1) {
        input.extend(call(stream, random));
        input.extend(match random.below(4) {
            0 => cancel(stream),
            1 => frame(PING, 0, 0, &[0; 8]),
            _ => window_update(stream, 1 + random.below(2000) as u32),
        });
    }
    input
}

/// The same connections. The owner of the streams only echoes them, until a mutation changes its choices.
pub fn http2_connection(random: &mut Random) -> Vec<u8> {
    let mut input = grpc_session(random);
    input.splice(1..2, [0; 8].map(|_| random.next() as u8 | 8));
    input
}
