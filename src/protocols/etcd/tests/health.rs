//! The read of `etcdctl endpoint health` at a member that waits for its vote, or is stalled.

use std::time::Duration;

use super::node::GRPC;
use super::node_with_lease;
use crate::messages::etcdserverpb::RangeRequest;
use crate::{CallOptions, ClientLibrary, Code};

const RANGE: &str = "/etcdserverpb.KV/Range";
const GO: CallOptions = CallOptions { library: ClientLibrary::Go, ..GRPC };

fn check() -> RangeRequest {
    RangeRequest { key: "health".into(), ..Default::default() }
}

#[test]
fn the_health_check_passes_only_with_the_vote() {
    for (gets_vote, end) in [(false, Err(Code::Unavailable)), (true, Ok(()))] {
        let mut node = node_with_lease();
        node.awaits_vote = true;
        let mut caller = node.begin_with(GO, RANGE, &check());
        assert_eq!(caller.end, None);
        node.awaits_vote = !gets_vote;
        node.pass(Duration::from_secs(1), &mut caller);
        assert_eq!(caller.end.unwrap().map_err(|status| status.code), end);
    }
}

#[test]
fn the_health_check_fails_while_a_stall_lasts() {
    for (lasts, end) in [(true, Err(Code::Unavailable)), (false, Ok(()))] {
        let mut node = node_with_lease();
        node.reports_stall = true;
        let mut caller = node.begin_with(GO, RANGE, &check());
        node.reports_stall = lasts;
        node.pass(Duration::from_secs(1), &mut caller);
        assert_eq!(caller.end.unwrap().map_err(|status| status.code), end);
    }
}

#[test]
fn a_member_without_its_vote_serves_all_other_reads() {
    let mut node = node_with_lease();
    node.awaits_vote = true;
    for (options, request) in [
        (GO, RangeRequest { key: "healthy".into(), ..check() }),
        (GO, RangeRequest { range_end: "i".into(), ..check() }),
        (GO, RangeRequest { serializable: true, ..check() }),
        (GRPC, check()),
    ] {
        assert_eq!(node.begin_with(options, RANGE, &request).end, Some(Ok(())), "{request:?}");
    }
}
