//! The service KV.

use prost::Message;
use raftkv_etcd::messages::etcdserverpb::request_op::Request;
use raftkv_etcd::messages::etcdserverpb::response_op::Response;

use super::client::ended;
use super::*;

/// Kubernetes' update: a put if the key has this revision, or else a read.
fn update(key: &str, mod_revision: i64, value: &str) -> TxnRequest {
    let target = compare::CompareTarget::Mod.into();
    TxnRequest {
        compare: vec![Compare { key: bytes(key), target, mod_revision, ..Default::default() }],
        success: vec![operation(Request::RequestPut(put_of(key, value)))],
        failure: vec![operation(Request::RequestRange(range_of(key)))],
    }
}

#[test]
fn revisions_begin_at_one_and_rise_only_with_a_change() {
    let (_site, mut client) = single_node();
    assert_eq!(revision(&client.range(range_of("a")).header), 1);
    assert_eq!(client.put("a", "first"), 2);
    let updated: TxnResponse = client.call(TXN, &update("a", 2, "second"));
    assert_eq!((updated.succeeded, revision(&updated.header)), (true, 3));

    let refused: TxnResponse = client.call(TXN, &update("a", 2, "third"));
    assert_eq!((refused.succeeded, revision(&refused.header)), (false, 3));
    let Some(Response::ResponseRange(read)) = &refused.responses[0].response else { panic!("{refused:?}") };
    let pair = &read.kvs[0];
    assert_eq!((&pair.value[..], pair.create_revision, pair.mod_revision, pair.version), (&b"second"[..], 2, 3, 2));

    for (key, expected) in [("absent", (0, 3)), ("a", (1, 4))] {
        let answer = client.delete(range_of(key));
        assert_eq!((answer.deleted, revision(&answer.header)), expected);
    }
}

#[test]
fn the_count_ignores_the_limit_and_follows_the_revision() {
    let (_site, mut client) = single_node();
    let filled = client.fill("k", 300, "v");
    client.delete(RangeRequest { range_end: bytes("k/00100"), ..range_below("k") });
    let now = client.put("k/new", "v");
    for (at, limit, expected) in [
        (0, 10, (10, 201, true)),
        (0, 200, (200, 201, true)),
        (0, 201, (201, 201, false)),
        (filled, 10, (10, 300, true)),
        (filled, 0, (300, 300, false)),
        (filled + 1, 200, (200, 200, false)),
    ] {
        let answer = client.range(RangeRequest { revision: at, limit, ..range_below("k") });
        assert_eq!((answer.kvs.len(), answer.count, answer.more), expected, "revision {at}, limit {limit}");
        assert_eq!(revision(&answer.header), now);
    }

    client.compact(filled);
    let at = |revision| RangeRequest { revision, count_only: true, ..range_below("k") };
    let counted = client.range(at(filled));
    assert_eq!((counted.kvs.len(), counted.count), (0, 300));
    let compacted = ended(11, "etcdserver: mvcc: required revision has been compacted");
    assert_eq!(client.refusal(RANGE, &at(filled - 1)), compacted);
    let future = ended(11, "etcdserver: mvcc: required revision is a future revision");
    assert_eq!(client.refusal(RANGE, &at(now + 1)), future);
}

#[test]
fn a_past_version_keeps_its_lease() {
    let (_site, mut client) = single_node();
    client.grant(7);
    client.grant(8);
    let versions = [7, 8, 0].map(|lease| {
        let answer: PutResponse = client.call(PUT, &PutRequest { lease, ..put_of("a", "v") });
        (revision(&answer.header), lease)
    });
    client.call::<()>("/etcdserverpb.Lease/LeaseRevoke", &LeaseRevokeRequest { id: 7 });
    for (revision, lease) in versions {
        assert_eq!(client.range(RangeRequest { revision, ..range_of("a") }).kvs[0].lease, lease);
    }
}

#[test]
fn a_request_may_have_one_and_a_half_mebibytes() {
    let (_site, mut client) = single_node();
    let put_with = |request_bytes: usize| {
        let put = put_of("a", &"v".repeat(request_bytes - 7));
        assert_eq!(put.encoded_len(), request_bytes);
        put
    };
    let largest = put_with(1536 * 1024);
    client.call::<PutResponse>(PUT, &largest);
    assert_eq!(client.refusal(PUT, &put_with(1536 * 1024 + 1)), ended(3, "etcdserver: request is too large"));
    let too_long = ended(8, "grpc: received message larger than max (2097153 vs. 2097152)");
    assert_eq!(client.refusal(PUT, &put_with(2048 * 1024 + 1)), too_long);
    assert!(client.range(range_of("a")).kvs[0].value == largest.value);
}

#[test]
fn a_range_above_16_mebibytes_comes_whole_and_as_a_stream() {
    let (_site, mut client) = single_node();
    let value = "v".repeat(1 << 20);
    (0..17).for_each(|number| _ = client.put(&numbered_key("k", number), &value));
    let whole = client.range(range_below("k"));
    assert_eq!((whole.kvs.len(), whole.count, whole.more), (17, 17, false));
    assert!(whole.kvs.iter().all(|pair| pair.value == value));

    let stream = client.begin("/etcdserverpb.KV/RangeStream", &RangeRequest { limit: 16, ..range_below("k") });
    let mut chunks = Vec::new();
    while let Ok(RangeStreamResponse { range_response }) = client.try_receive(stream) {
        chunks.push(range_response.unwrap());
    }
    assert_eq!(client.end_of(stream), ended(0, ""));
    assert!(chunks.iter().flat_map(|chunk| &chunk.kvs).eq(&whole.kvs[..16]));
    let last = chunks.pop().unwrap();
    assert_eq!((revision(&last.header), last.count, last.more), (18, 17, true));
    assert!(!chunks.is_empty());
    assert!(chunks.iter().all(|chunk| chunk.header.is_none() && chunk.count == 0 && !chunk.more));
}
