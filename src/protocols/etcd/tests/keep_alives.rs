//! The shortest lease, and a stream of keep-alives of which one waits for a stalled disk.

use std::time::Duration;

use raftkv_api::ReplyResult;

use super::node::{Caller, Follower};
use super::{LEASE, node_with_lease};
use crate::messages::etcdserverpb::*;

const SWEEP: Duration = Duration::from_millis(500);
const BLOCKED: i64 = 8;
const KEEP: LeaseKeepAliveRequest = LeaseKeepAliveRequest { id: LEASE };

/// The first keep-alive of the stream has no answer. Its lease is [`BLOCKED`].
fn blocked_stream() -> (Follower, Caller) {
    let mut node = node_with_lease();
    node.call::<()>("/etcdserverpb.Lease/LeaseGrant", &LeaseGrantRequest { id: BLOCKED, ttl: 600 });
    node.is_overloaded = true;
    let stream = node.begin("/etcdserverpb.Lease/LeaseKeepAlive", &LeaseKeepAliveRequest { id: BLOCKED });
    node.is_overloaded = false;
    (node, stream)
}

/// Takes the blocked request out of the scheduler's queue, and returns its later answer.
fn admit(node: &mut Follower) -> ReplyResult {
    let (request, _) = node.queued.pop().expect("a keep-alive waits");
    Ok(node.write(request))
}

fn sweep(node: &mut Follower, stream: &mut Caller) {
    node.now = node.now + SWEEP;
    stream.call.on_sweep(node);
    node.run(stream);
}

fn responded(stream: &mut Caller) -> Vec<i64> {
    std::iter::from_fn(|| stream.receive::<LeaseKeepAliveResponse>()).map(|response| response.id).collect()
}

#[test]
fn responses_keep_their_order_behind_a_short_write() {
    let (mut node, mut stream) = blocked_stream();
    node.send(&mut stream, &KEEP);
    stream.call.on_sweep(&mut node);
    node.run(&mut stream);
    assert_eq!(responded(&mut stream), [0; 0]);
    stream.call.on_reply(0, admit(&mut node));
    node.run(&mut stream);
    assert_eq!(responded(&mut stream), [BLOCKED, LEASE]);
}

#[test]
fn later_keep_alives_overtake_a_blocked_one_and_each_gets_one_response() {
    let (mut node, mut stream) = blocked_stream();
    let late_answer = admit(&mut node);
    for _ in 0..40 {
        node.send(&mut stream, &KEEP);
        node.send(&mut stream, &KEEP);
        sweep(&mut node, &mut stream);
        assert_eq!(responded(&mut stream), [LEASE; 2]);
    }
    stream.call.on_reply(0, late_answer);
    node.send(&mut stream, &KEEP);
    assert_eq!((responded(&mut stream), stream.end), (vec![BLOCKED, LEASE], None));
}

#[test]
fn further_keep_alives_do_not_keep_a_stream_open_at_a_node_that_hangs() {
    let (mut node, mut stream) = blocked_stream();
    node.is_overloaded = true;
    for _ in 0..20 {
        node.queued.clear();
        node.send(&mut stream, &KEEP);
        sweep(&mut node, &mut stream);
    }
    assert!(matches!(stream.end, Some(Err(_))), "{:?}", stream.end);
}

#[test]
fn the_shortest_lease_outlasts_an_election_timeout() {
    for (election_timeout_ms, asked_s, granted_s) in
        [(150, 1, 2), (1000, 0, 2), (2000, 2, 3), (5000, 5, 8), (5000, 9, 9)]
    {
        let mut node = node_with_lease();
        node.election_timeout = Duration::from_millis(election_timeout_ms);
        for id in [0, 99] {
            let granted: LeaseGrantResponse =
                node.call("/etcdserverpb.Lease/LeaseGrant", &LeaseGrantRequest { id, ttl: asked_s });
            assert_eq!(granted.ttl, granted_s, "{election_timeout_ms} ms");
        }
    }
}
