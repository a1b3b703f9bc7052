//! The chunks and the sort options of RangeStream.

use bytes::BytesMut;
use raftkv_api::{Operation, Request};
use raftkv_base::limits::SCAN_VISITS_MAX;

use super::node::Follower;
use super::node_with_lease;
use crate::Code;
use crate::messages::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::messages::etcdserverpb::*;

const RANGE_STREAM: &str = "/etcdserverpb.KV/RangeStream";

fn sorted(target: SortTarget, order: SortOrder) -> RangeRequest {
    let (sort_target, sort_order) = (target.into(), order.into());
    RangeRequest { key: "a".into(), range_end: "z".into(), sort_target, sort_order, ..Default::default() }
}

/// All messages of a call whose output exceeds its buffer.
fn messages<A: prost::Message + Default>(node: &mut Follower, path: &str, request: &RangeRequest) -> Vec<A> {
    let mut caller = node.begin(path, request);
    let mut received = BytesMut::new();
    while caller.end.is_none() {
        received.extend_from_slice(&caller.call.output().split());
        node.run(&mut caller);
    }
    assert_eq!(caller.end, Some(Ok(())));
    received.extend_from_slice(caller.call.output());
    *caller.call.output() = received;
    std::iter::from_fn(|| caller.receive()).collect()
}

#[test]
fn a_stream_with_a_sort_target_and_no_order_has_the_answer_of_a_range_in_chunks() {
    let mut node = node_with_lease();
    for (key, byte) in [("e", 1), ("c", 4), ("a", 3), ("d", 0), ("b", 2), ("c", 4)] {
        let put = PutRequest { key: key.into(), value: vec![byte; 300_000].into(), ..Default::default() };
        node.call::<()>("/etcdserverpb.KV/Put", &put);
    }
    for target in [SortTarget::Key, SortTarget::Version, SortTarget::Create, SortTarget::Mod, SortTarget::Value] {
        for limit in [0, 3] {
            let request = RangeRequest { limit, ..sorted(target, SortOrder::None) };
            let whole: RangeResponse = messages(&mut node, "/etcdserverpb.KV/Range", &request).remove(0);
            let chunks = messages::<RangeStreamResponse>(&mut node, RANGE_STREAM, &request);
            let chunks = Vec::from_iter(chunks.into_iter().filter_map(|chunk| chunk.range_response));
            assert!(chunks.iter().all(|chunk| chunk.kvs.len() <= 2), "{target:?}");
            let kvs = chunks.iter().flat_map(|chunk| chunk.kvs.clone()).collect();
            assert!(RangeResponse { kvs, ..chunks.last().unwrap().clone() } == whole, "{target:?}, limit {limit}");
        }
    }
}

#[test]
fn a_stream_refuses_each_explicit_order_but_that_of_the_keys() {
    let mut node = node_with_lease();
    for (target, order, end) in [
        (SortTarget::Key, SortOrder::Ascend, Ok(())),
        (SortTarget::Key, SortOrder::Descend, Err(Code::Unimplemented)),
        (SortTarget::Create, SortOrder::Ascend, Err(Code::Unimplemented)),
    ] {
        assert_eq!(node.begin(RANGE_STREAM, &sorted(target, order)).end.unwrap().map_err(|status| status.code), end);
    }
}

/// Returns the revision of the last put. Two of these pairs fill a chunk.
fn put_large(node: &mut Follower, keys: &[&'static str]) -> i64 {
    for &key in keys {
        node.write(Request::Write(Operation::Put { key: key.into(), value: vec![1; 300_000].into() }));
    }
    node.leader.view().revision().0.cast_signed()
}

/// kube-apiserver stops reading at the last pair of its page, and takes the revision from that message.
#[track_caller]
fn assert_header_comes_with_last_pair(node: &mut Follower, request: &RangeRequest) {
    let whole: RangeResponse = messages(node, "/etcdserverpb.KV/Range", request).remove(0);
    let last = messages::<RangeStreamResponse>(node, RANGE_STREAM, request).pop().unwrap().range_response.unwrap();
    assert!(last.kvs.last() == whole.kvs.last(), "{request:?}");
    assert_eq!((last.header, last.more, last.count), (whole.header, whole.more, whole.count), "{request:?}");
}

#[test]
fn the_header_comes_with_the_last_pair_even_if_that_pair_fills_a_chunk() {
    let mut node = node_with_lease();
    put_large(&mut node, &["d", "c", "b", "a"]);
    for target in [SortTarget::Key, SortTarget::Mod] {
        for limit in 0..=5 {
            assert_header_comes_with_last_pair(&mut node, &RangeRequest { limit, ..sorted(target, SortOrder::None) });
        }
    }
}

#[test]
fn the_header_comes_with_the_last_pair_even_if_the_walk_needs_further_slices() {
    let mut node = node_with_lease();
    let revision = put_large(&mut node, &["a", "b"]);
    for number in 0..SCAN_VISITS_MAX {
        node.write(Request::Write(Operation::Put { key: format!("later/{number}").into(), value: "".into() }));
    }
    for limit in [0, 2, 3] {
        let request = RangeRequest { limit, revision, ..sorted(SortTarget::Key, SortOrder::None) };
        assert_header_comes_with_last_pair(&mut node, &request);
    }
}
