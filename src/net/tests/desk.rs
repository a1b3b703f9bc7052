//! The desk of a port of sessions, without a loop.

use std::sync::Arc;
use std::time::Duration;

use raftkv_api::{ErrorCode, KeyRange, Operation, Outcome, Reply, Request, WatchPoll};
use raftkv_base::limits::{ETCD_LEVEL, RUNS_LEVEL};
use raftkv_base::{Moment, Revision};
use raftkv_shared::events::{ConnectionId, FromNet, Origin, ReplyAddress};
use raftkv_shared::reads::Served;

use crate::{Answer, Circumstances, Desk, Tag};

fn desk(level: u32, requests_max: usize) -> (Desk, Arc<Served>) {
    let served = Arc::<Served>::default();
    served.publish_level(level);
    (Desk::new(Arc::clone(&served), Arc::default(), requests_max), served)
}

fn connection(slot: u32) -> ConnectionId {
    ConnectionId { slot, generation: 0 }
}

/// The node's clock shows 100.
fn ask(desk: &mut Desk, slot: u32, call: u32, request: Request) -> Option<Answer> {
    desk.visit(connection(slot), Circumstances::default(), &|| Moment(100), crate::Remote::LOCAL).ask(
        Tag { call, part: 0 },
        Default::default(),
        request,
    )
}

fn get() -> Request {
    Request::Get { key: "k".into(), revision: None }
}

fn put() -> Request {
    Request::Write(Operation::Put { key: "k".into(), value: "v".into() })
}

fn poll() -> Request {
    Request::Changes(Box::new(WatchPoll::signal(KeyRange::default(), Revision(1), Duration::from_secs(1))))
}

fn requests(desk: &mut Desk) -> Vec<(Origin, Request)> {
    let request = |event| match event {
        FromNet::Request { origin, request, .. } if matches!(origin.address, ReplyAddress::Ticket(..)) => {
            (origin, request)
        }
        other => panic!("{other:?}"),
    };
    desk.take_events().map(request).collect()
}

/// The slot of each asker, with its answer.
fn answer(desk: &mut Desk, origin: Origin, outcome: Outcome) -> Vec<(u32, Answer)> {
    let mut passed = Vec::new();
    desk.on_reply(origin, Reply { result: Ok(outcome), leader: None }, |id, _, answer| passed.push((id.slot, answer)));
    passed
}

fn value_at(revision: u64) -> Outcome {
    Outcome::Value { revision: Revision(revision), found: None }
}

#[test]
fn a_get_shares_only_a_request_that_consensus_has_not_got_yet() {
    let (mut desk, _) = desk(ETCD_LEVEL, 10);
    assert_eq!([1, 2].map(|slot| ask(&mut desk, slot, 1, get())), [None, None]);
    let [(first, _)] = requests(&mut desk)[..] else { panic!("two gets are one request") };
    ask(&mut desk, 3, 1, get());
    let [(second, _)] = requests(&mut desk)[..] else { panic!("a later get needs a later answer") };
    assert_eq!(answer(&mut desk, first, value_at(1)), [(1, Ok(value_at(1))), (2, Ok(value_at(1)))]);
    assert_eq!(answer(&mut desk, second, value_at(2)), [(3, Ok(value_at(2)))]);
}

#[test]
fn a_get_is_answered_at_once_only_before_the_end_of_the_lease() {
    let (mut desk, served) = desk(ETCD_LEVEL, 10);
    served.publish(Some(Moment(101)));
    assert_eq!(ask(&mut desk, 1, 1, get()), Some(Ok(value_at(0))));
    served.publish(Some(Moment(100)));
    assert_eq!(ask(&mut desk, 1, 2, get()), None);
}

#[test]
fn the_writes_of_several_connections_are_one_run_once_all_members_can_read_it() {
    for (level, count) in [(RUNS_LEVEL, 2), (ETCD_LEVEL, 1)] {
        let (mut desk, _) = desk(level, 10);
        assert_eq!([1, 2].map(|slot| ask(&mut desk, slot, 1, put())), [None, None]);
        let sent = requests(&mut desk);
        assert_eq!(sent.len(), count);
        if let [(origin, Request::Run(_))] = sent[..] {
            let [first, second] = [1, 2].map(|revision| Ok(Outcome::Put { revision: Revision(revision) }));
            let results = Outcome::Run(vec![first.clone(), second.clone()]);
            assert_eq!(answer(&mut desk, origin, results), [(1, first), (2, second)]);
        }
    }
}

#[test]
fn requests_beyond_the_limit_get_busy_and_waiting_polls_do_not_count() {
    let (mut desk, _) = desk(ETCD_LEVEL, 1);
    assert!((1..=5).all(|call| ask(&mut desk, 1, call, poll()).is_none()));
    assert_eq!(ask(&mut desk, 1, 6, get()), None);
    assert_eq!(ask(&mut desk, 2, 1, put()).unwrap().unwrap_err().code, ErrorCode::Busy);
    let (origin, _) = requests(&mut desk).pop().unwrap();
    answer(&mut desk, origin, value_at(1));
    assert_eq!(ask(&mut desk, 2, 1, put()), None);
}

#[test]
fn a_close_ends_the_waits_of_its_own_connection() {
    let (mut desk, _) = desk(ETCD_LEVEL, 10);
    for (slot, call) in [(1, 1), (2, 1), (1, 3)] {
        ask(&mut desk, slot, call, poll());
    }
    let sent = requests(&mut desk);
    desk.on_close(connection(1));
    let ended = |event| if let FromNet::EndWait { address } = event { address } else { panic!("{event:?}") };
    assert_eq!(desk.take_events().map(ended).collect::<Vec<_>>(), [sent[0].0.address, sent[2].0.address]);
}

#[test]
fn at_the_stop_an_open_write_is_unknown_and_a_later_one_is_refused() {
    let (mut desk, _) = desk(ETCD_LEVEL, 10);
    ask(&mut desk, 1, 1, get());
    ask(&mut desk, 2, 1, put());
    let mut codes = Vec::new();
    desk.stop(|id, _, answer| codes.push((id.slot, answer.unwrap_err().code)));
    assert_eq!(codes, [(1, ErrorCode::ShuttingDown), (2, ErrorCode::OutcomeUnknown)]);
    assert_eq!(ask(&mut desk, 2, 2, put()).unwrap().unwrap_err().code, ErrorCode::ShuttingDown);
}
