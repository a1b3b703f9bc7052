//! Watches that begin before the oldest revision of the history.

use raftkv_base::Revision;

use super::node::Follower;
use super::{WATCH, put, watch_request};
use crate::messages::etcdserverpb::watch_request::RequestUnion;
use crate::messages::etcdserverpb::*;

/// The key `config` has revision 2, and the history begins at revision 6.
fn trimmed_node() -> Follower {
    let mut node = Follower::new();
    assert_eq!(["config", "other", "other", "other", "other"].map(|key| put(&mut node, key)), [2, 3, 4, 5, 6]);
    node.meanwhile(|node| node.trim(Revision(6)));
    node
}

/// Creates a watch, puts its key, and returns the message after `created`.
fn first_message(mut node: Follower, key: &'static str, range_end: &'static str, start_revision: i64) -> WatchResponse {
    let create =
        WatchCreateRequest { key: key.into(), range_end: range_end.into(), start_revision, ..Default::default() };
    let mut caller = node.begin(WATCH, &watch_request(RequestUnion::CreateRequest(create)));
    assert!(caller.receive::<WatchResponse>().unwrap().created);
    node.meanwhile(|node| assert_eq!(put(node, key), 7));
    node.run(&mut caller);
    caller.receive().unwrap()
}

#[test]
fn the_watch_of_an_unchanged_key_resumes_after_a_trim() {
    let events = first_message(trimmed_node(), "config", "", 3).events;
    assert_eq!(Vec::from_iter(events.into_iter().map(|event| event.kv.unwrap().mod_revision)), [7]);
}

#[test]
fn a_watch_that_may_have_missed_a_change_ends_as_compacted() {
    for (key, range_end, start) in [("config", "", 2), ("config", "d", 3), ("absent", "", 3)] {
        let message = first_message(trimmed_node(), key, range_end, start);
        assert!(message.canceled && message.compact_revision > start, "{key} {range_end} {start}: {message:?}");
    }
}

#[test]
fn a_compaction_by_a_client_ends_the_watch_of_an_unchanged_key() {
    let mut node = trimmed_node();
    let compaction = CompactionRequest { revision: 6, ..Default::default() };
    node.meanwhile(|node| node.call("/etcdserverpb.KV/Compact", &compaction));
    assert_eq!(first_message(node, "config", "", 3).compact_revision, 6);
}
