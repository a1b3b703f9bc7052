//! Calls at a port that is short of memory for answers.

use std::time::Duration;

use raftkv_api::{Operation, Request};
use raftkv_base::limits::WATCH_SETS_BYTES_MIN;

use super::node::Follower;
use super::{WATCH, create_request, put, watch_request};
use crate::CallHost;
use crate::messages::etcdserverpb::watch_request::RequestUnion;
use crate::messages::etcdserverpb::*;

const WAIT: Duration = Duration::from_millis(100);

/// The key `k` has a small value at revision 2, and a large one at revision 3.
fn short_node() -> Follower {
    let mut node = Follower::new();
    put(&mut node, "k");
    node.write(Request::Write(Operation::Put { key: "k".into(), value: vec![1; 20_000].into() }));
    node.meanwhile(|_| ());
    node.free_bytes = 1000;
    node
}

#[test]
fn a_large_read_holds_no_memory_while_it_waits_for_it() {
    for range_end in ["", "l"] {
        let mut node = short_node();
        let request = RangeRequest { key: "k".into(), range_end: range_end.into(), ..Default::default() };
        let mut caller = node.begin("/etcdserverpb.KV/Range", &request);
        node.pass(WAIT, &mut caller);
        assert!(caller.end.is_none() && caller.call.reply_bytes() < 100, "{}", caller.call.reply_bytes());
        node.free_bytes = usize::MAX;
        node.pass(WAIT, &mut caller);
        assert_eq!(caller.receive::<RangeResponse>().unwrap().kvs[0].value.len(), 20_000);
    }
}

#[test]
fn only_a_large_event_waits_for_memory() {
    let mut node = short_node();
    let create = WatchCreateRequest { key: "k".into(), start_revision: 2, ..Default::default() };
    let mut caller = node.begin(WATCH, &watch_request(RequestUnion::CreateRequest(create)));
    for (free_bytes, revision) in [(1000, 2), (30_000, 3)] {
        node.free_bytes = free_bytes;
        node.pass(WAIT, &mut caller);
        let events = std::iter::from_fn(|| caller.receive::<WatchResponse>()).flat_map(|response| response.events);
        assert_eq!(Vec::from_iter(events.map(|event| event.kv.unwrap().mod_revision)), [revision]);
    }
}

#[test]
fn watches_are_refused_beyond_their_share_until_a_stream_ends() {
    let mut node = Follower::new();
    let index = node.watch_index();
    let first = node.begin(WATCH, &create_request());
    let used_bytes = index.lock().sets_bytes();
    assert!(index.lock().reserve_bytes(WATCH_SETS_BYTES_MIN - used_bytes));
    let mut is_refused = || node.begin(WATCH, &create_request()).receive::<WatchResponse>().unwrap().canceled;
    assert!(is_refused());
    drop(first);
    assert!(!is_refused());
}
