//! The dispatcher, without a loop.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::BytesMut;
use raftkv_api::{
    ErrorCode, IfNotLeading, KeyRange, LeaseCommand, Operation, Outcome, Reply, ReplyResult, Request, WatchPoll,
};
use raftkv_base::{LeaseId, Moment, NodeId, Revision};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{CLEAN_UP_PART, ConnectionId, FromNet, LoopId, Origin, ReplyAddress};

use crate::clients::resp_host::resp_host;
use crate::{
    BudgetShare, CallTag, Dispatcher, GetsProgress, OrderedClient, Outgoing, PortState, Recipients, Remote,
    RequestContext, RequestPipeline,
};

fn dispatcher(requests_max: usize) -> (Dispatcher, Arc<SharedState>) {
    let shared = Arc::<SharedState>::default();
    (Dispatcher::new(LoopId::FIRST, Arc::clone(&shared), Arc::default(), requests_max), shared)
}

fn connection(slot: u32) -> ConnectionId {
    ConnectionId { slot, generation: 0 }
}

/// The node's clock shows 100.
fn ask(dispatcher: &mut Dispatcher, slot: u32, call: u32, request: Request) -> Option<ReplyResult> {
    RequestContext::new(dispatcher, connection(slot), PortState::default(), &|| Moment(100), crate::Remote::LOCAL).ask(
        CallTag { call, part: 0 },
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

fn requests(dispatcher: &mut Dispatcher) -> Vec<(Origin, Request)> {
    let request = |event| match event {
        Outgoing::Event { event: FromNet::Request { origin, request, .. }, .. } => (origin, request),
        other => panic!("{other:?}"),
    };
    take_events(dispatcher).filter(|event| !matches!(event, Outgoing::RoundJoined { .. })).map(request).collect()
}

fn take_events(dispatcher: &mut Dispatcher) -> impl Iterator<Item = Outgoing> {
    dispatcher.end_batch();
    dispatcher.take_outgoing()
}

#[derive(Default)]
struct Connections {
    ordered: Option<OrderedClient>,
    /// The slot of each multiplexed connection, with its reply.
    replies: Vec<(u32, ReplyResult)>,
}

impl Recipients for Connections {
    fn ordered(&mut self, _: ConnectionId) -> Option<&mut OrderedClient> {
        self.ordered.as_mut()
    }

    fn has_input(&self, _: ConnectionId) -> bool {
        true
    }

    fn on_reply(&mut self, id: ConnectionId, _: CallTag, reply: ReplyResult) {
        self.replies.push((id.slot, reply));
    }
}

fn reply(dispatcher: &mut Dispatcher, origin: Origin, outcome: Outcome) -> Vec<(u32, ReplyResult)> {
    let mut connections = Connections::default();
    dispatcher.on_reply(&origin, Reply { result: Ok(outcome), leader: None }, &mut connections);
    connections.replies
}

/// An ordered connection that has sent `input`.
fn ordered(dispatcher: &mut Dispatcher, input: &[u8]) -> OrderedClient {
    let pipeline =
        RequestPipeline::new(NodeId::new(1).unwrap(), Arc::default(), resp_host(Default::default(), || 0), 0);
    let mut client = OrderedClient::new(LoopId::FIRST, connection(0), Remote::LOCAL.address, pipeline);
    let mut pending = Vec::new();
    client.pipeline.on_bytes(input);
    decode(dispatcher, &mut client, &mut pending).unwrap();
    dispatcher.submit(&mut client, &mut pending, &|| Moment(100));
    client
}

fn value_at(revision: u64) -> Outcome {
    Outcome::Value { revision: Revision(revision), found: None }
}

fn decode(
    dispatcher: &mut Dispatcher,
    client: &mut crate::OrderedClient,
    pending: &mut Vec<crate::PendingRequest>,
) -> Result<crate::OtherSide, raftkv_api::CloseReason> {
    client.pipeline.decode_and_dispatch(&mut dispatcher.admission, pending)
}

#[test]
fn a_get_shares_only_a_request_that_consensus_has_not_got_yet() {
    let (mut dispatcher, _) = dispatcher(10);
    assert_eq!([1, 2].map(|slot| ask(&mut dispatcher, slot, 1, get())), [None, None]);
    let [(first, _)] = requests(&mut dispatcher)[..] else { panic!("two gets are one request") };
    ask(&mut dispatcher, 3, 1, get());
    let [(second, _)] = requests(&mut dispatcher)[..] else { panic!("a later get needs a later answer") };
    assert_eq!(reply(&mut dispatcher, first, value_at(1)), [(1, Ok(value_at(1))), (2, Ok(value_at(1)))]);
    assert_eq!(reply(&mut dispatcher, second, value_at(2)), [(3, Ok(value_at(2)))]);
}

#[test]
fn a_queued_call_shows_in_the_gauge_and_leaves_with_the_start_of_its_own_wait() {
    let (mut dispatcher, _) = dispatcher(10);
    // Three such requests fill the window.
    dispatcher.set_work_min(1 << 20);
    for call in 1..=5 {
        let clock = || Moment(call.into());
        let caller = raftkv_api::access::Caller(call.into());
        let mut context =
            RequestContext::new(&mut dispatcher, connection(1), PortState::default(), &clock, Remote::LOCAL);
        assert_eq!(context.ask(CallTag { call, part: 0 }, caller, put()), None);
    }
    dispatcher.admit_waiting(|| Moment(100), &mut Connections::default());
    assert_eq!(dispatcher.counters.waiting_requests.load(Relaxed), 2);
    for (origin, _) in requests(&mut dispatcher) {
        reply(&mut dispatcher, origin, Outcome::WriteGroup(vec![Ok(Outcome::Put { revision: Revision(1) })]));
    }
    dispatcher.admit_waiting(|| Moment(200), &mut Connections::default());
    assert_eq!(dispatcher.counters.waiting_requests.load(Relaxed), 0);
    let since = |event| if let Outgoing::Event { queued_at, .. } = event { Some(queued_at.0) } else { None };
    assert_eq!(take_events(&mut dispatcher).filter_map(since).collect::<Vec<_>>(), [4, 5]);
}

#[test]
fn a_get_is_answered_at_once_only_before_the_lease_expires() {
    let (mut dispatcher, shared) = dispatcher(10);
    shared.served.publish(Some(Moment(101)));
    assert_eq!(ask(&mut dispatcher, 1, 1, get()), Some(Ok(value_at(0))));
    shared.served.publish(Some(Moment(100)));
    assert_eq!(ask(&mut dispatcher, 1, 2, get()), None);
}

#[test]
fn the_writes_of_several_connections_are_one_group() {
    let (mut dispatcher, _) = dispatcher(10);
    assert_eq!([1, 2].map(|slot| ask(&mut dispatcher, slot, 1, put())), [None, None]);
    let [(origin, Request::WriteGroup(_))] = requests(&mut dispatcher)[..] else { panic!("the writes are apart") };
    let [first, second] = [1, 2].map(|revision| Ok(Outcome::Put { revision: Revision(revision) }));
    let results = Outcome::WriteGroup(vec![first.clone(), second.clone()]);
    assert_eq!(reply(&mut dispatcher, origin, results), [(1, first), (2, second)]);
}

#[test]
fn requests_beyond_the_limit_get_busy_and_waiting_polls_do_not_count() {
    let (mut dispatcher, _) = dispatcher(1);
    assert!((1..=5).all(|call| ask(&mut dispatcher, 1, call, poll()).is_none()));
    assert_eq!(ask(&mut dispatcher, 1, 6, get()), None);
    assert_eq!(ask(&mut dispatcher, 2, 1, put()).unwrap().unwrap_err().code, ErrorCode::Busy);
    let (origin, _) = requests(&mut dispatcher).pop().unwrap();
    reply(&mut dispatcher, origin, value_at(1));
    assert_eq!(ask(&mut dispatcher, 2, 1, put()), None);
}

#[test]
fn a_close_ends_the_waits_of_its_own_connection() {
    let (mut dispatcher, _) = dispatcher(10);
    for (slot, call) in [(1, 1), (2, 1), (1, 3)] {
        ask(&mut dispatcher, slot, call, poll());
    }
    let sent = requests(&mut dispatcher);
    dispatcher.close_multiplexed(connection(1));
    let ended = |event| if let Outgoing::EndWait(address) = event { address } else { panic!("{event:?}") };
    assert_eq!(take_events(&mut dispatcher).map(ended).collect::<Vec<_>>(), [sent[0].0.address, sent[2].0.address]);
}

#[test]
fn at_the_stop_an_open_write_is_unknown_and_a_later_write_is_refused() {
    let (mut dispatcher, _) = dispatcher(10);
    ask(&mut dispatcher, 1, 1, get());
    ask(&mut dispatcher, 2, 1, put());
    let mut connections = Connections::default();
    dispatcher.stop(&mut connections);
    let codes: Vec<_> = connections.replies.into_iter().map(|(slot, reply)| (slot, reply.unwrap_err().code)).collect();
    assert_eq!(codes, [(1, ErrorCode::ShuttingDown), (2, ErrorCode::OutcomeUnknown)]);
    assert_eq!(ask(&mut dispatcher, 2, 2, put()).unwrap().unwrap_err().code, ErrorCode::ShuttingDown);
}

#[test]
fn both_kinds_of_connections_share_one_confirmation_and_one_limit() {
    let (mut dispatcher, shared) = dispatcher(3);
    shared.served.publish_integrity(true);
    dispatcher.join_group(BudgetShare::new(3, 1));
    let mut frame = BytesMut::new();
    raftkv_wire::encode_request(1, &get(), IfNotLeading::Read, &mut frame);
    let mut connections = Connections { ordered: Some(ordered(&mut dispatcher, &frame)), replies: Vec::new() };
    assert_eq!(ask(&mut dispatcher, 1, 1, get()), None);
    assert_eq!(ask(&mut dispatcher, 1, 2, get()).unwrap().unwrap_err().code, ErrorCode::Busy);
    let [(origin, _)] = requests(&mut dispatcher)[..] else { panic!("both reads wait for one request") };
    assert_eq!(origin.address, ReplyAddress::Confirmation(LoopId::FIRST));
    dispatcher.on_reply(&origin, Reply { result: Ok(value_at(0)), leader: None }, &mut connections);
    assert_eq!(connections.replies, [(1, Ok(value_at(0)))]);
    let (mut client, mut pending) = (connections.ordered.unwrap(), Vec::new());
    client.take_held_reads(&mut pending);
    assert!(dispatcher.read_pending(&mut client, &mut pending, &|| Moment(100), |_| ()).is_some());
    assert_eq!(dispatcher.admission().requests(), 0);
}

#[test]
fn the_next_page_of_a_listing_begins_no_round_while_consensus_has_a_later_read() {
    let (mut dispatcher, shared) = dispatcher(100);
    shared.served.publish_integrity(true);
    let limits = Arc::new(crate::NetLimits { page_keys: 1, ..Default::default() });
    let pipeline = RequestPipeline::new(NodeId::new(1).unwrap(), limits, resp_host(Default::default(), || 0), 0);
    let client = OrderedClient::new(LoopId::FIRST, connection(0), Remote::LOCAL.address, pipeline);
    let mut connections = Connections { ordered: Some(client), replies: Vec::new() };
    let send = |dispatcher: &mut Dispatcher, connections: &mut Connections, input: &[u8]| {
        let (client, mut pending) = (connections.ordered.as_mut().unwrap(), Vec::new());
        client.pipeline.on_bytes(input);
        client.take_held_reads(&mut pending);
        decode(dispatcher, client, &mut pending).unwrap();
        dispatcher.submit(client, &mut pending, &|| Moment(100));
        requests(dispatcher)
    };
    let [(round, _)] = send(&mut dispatcher, &mut connections, b"ANY LIST\nANY GET a\n")[..] else {
        panic!("both reads join a round")
    };
    dispatcher.on_reply(&round, Reply::refused(ErrorCode::NotLeader, "declined", None), &mut connections);
    let [(listing, _), _] = send(&mut dispatcher, &mut connections, b"")[..] else {
        panic!("both reads go to consensus")
    };
    let page = Outcome::Keys { revision: Revision(1), keys: vec!["a".into()], more: true };
    dispatcher.on_reply(&listing, Reply { result: Ok(page), leader: None }, &mut connections);
    let sent = send(&mut dispatcher, &mut connections, b"ANY GET b\n");
    assert!(matches!(sent[..], [(_, Request::List { .. }), (_, Request::Get { .. })]), "{sent:?}");
}

/// Consensus can't apply entries while a batch holds the lock of the state.
#[test]
fn one_confirmation_covers_many_batches_of_a_bounded_size() {
    let (mut dispatcher, shared) = dispatcher(1000);
    shared.served.publish_integrity(true);
    shared.served.publish(Some(Moment(101)));
    let mut client = ordered(&mut dispatcher, b"PING\n");
    client.pipeline.on_bytes(&b"GET k\n".repeat(100));
    let batches = [100, 200, 200].map(|now| dispatcher.read_gets(&mut client, &|| Moment(now)));
    assert_eq!(batches, [GetsProgress::Replied(64), GetsProgress::Replied(36), GetsProgress::NeedsDecoding]);
}

#[test]
fn confirmed_listings_wait_while_the_earlier_replies_are_large() {
    let (mut dispatcher, shared) = dispatcher(1000);
    shared.served.publish_integrity(true);
    let put = |number: u8| Operation::Put { key: vec![number; 1000].into(), value: "v".into() };
    let operations = (0..100).map(put).collect();
    shared.served.write().store.apply(&raftkv_api::Command { operations, ..Default::default() });
    let listing = Request::List { prefix: "".into(), after: None, limit: 100, revision: None };
    let mut frames = BytesMut::new();
    (1..=10).for_each(|id| raftkv_wire::encode_request(id, &listing, IfNotLeading::Read, &mut frames));
    let mut connections = Connections { ordered: Some(ordered(&mut dispatcher, &frames)), replies: Vec::new() };
    let [(round, _)] = requests(&mut dispatcher)[..] else { panic!("the listings have joined one round") };
    dispatcher.on_reply(&round, Reply { result: Ok(value_at(1)), leader: None }, &mut connections);

    let (mut client, mut pending) = (connections.ordered.unwrap(), Vec::new());
    client.take_held_reads(&mut pending);
    let executed =
        std::iter::from_fn(|| dispatcher.read_pending(&mut client, &mut pending, &|| Moment(100), |_| ())).count();
    assert_eq!((executed, pending.len()), (3, 7));
    dispatcher.submit(&mut client, &mut pending, &|| Moment(100));
    assert_eq!((client.held_reads.len(), requests(&mut dispatcher)), (7, vec![]));
}

#[test]
fn a_closed_connection_gives_back_the_reads_that_wait_for_a_round() {
    let (mut dispatcher, _) = dispatcher(100);
    let mut client = ordered(&mut dispatcher, b"ANY GET a\nANY GET b\n");
    dispatcher.close_ordered(&mut client, &mut Vec::new());
    let [(round, _)] = requests(&mut dispatcher)[..] else { panic!("both reads have joined one round") };
    assert_eq!(dispatcher.admission().requests(), 1, "the entry in the round counts until the round ends");
    assert_eq!(reply(&mut dispatcher, round, value_at(1)), []);
    assert_eq!(dispatcher.admission().requests(), 0);
}

#[test]
fn a_closed_connection_gives_back_each_request_once() {
    let (mut dispatcher, _) = dispatcher(100);
    let mut client = ordered(&mut dispatcher, b"GET k\nPUT k 1\nPUT k 2\n");
    assert_eq!(dispatcher.admission().requests(), 3);
    for _ in 0..2 {
        dispatcher.close_ordered(&mut client, &mut Vec::new());
        assert_eq!(dispatcher.admission().requests(), 1, "consensus still has the get");
    }
    let [(origin, _)] = requests(&mut dispatcher)[..] else { panic!("the writes have waited for the get") };
    reply(&mut dispatcher, origin, value_at(1));
    assert_eq!(dispatcher.admission().requests(), 0);
}

/// Three writes of connection 9 fill the window, and each further request counts as large.
fn full_dispatcher() -> (Dispatcher, Arc<SharedState>, Vec<Origin>) {
    let (mut dispatcher, shared) = dispatcher(100);
    dispatcher.set_work_min(1 << 20);
    let mut origins = Vec::new();
    for call in 1..=3 {
        assert_eq!(ask(&mut dispatcher, 9, call, put()), None);
        origins.extend(requests(&mut dispatcher).into_iter().map(|(origin, _)| origin));
    }
    assert_eq!(origins.len(), 3);
    (dispatcher, shared, origins)
}

/// Answers a write, and returns the requests that take its capacity.
fn free_capacity(dispatcher: &mut Dispatcher, origin: Origin, connections: &mut Connections) -> Vec<(Origin, Request)> {
    reply(dispatcher, origin, Outcome::Put { revision: Revision(1) });
    dispatcher.admit_waiting(|| Moment(200), connections);
    requests(dispatcher)
}

#[test]
fn a_keep_alive_passes_the_waiting_writes_except_those_of_its_ordered_connection() {
    let (mut dispatcher, _, origins) = full_dispatcher();
    let keep = Request::Lease(LeaseCommand::Keep(LeaseId(7)));
    let client = ordered(&mut dispatcher, b"PUT k 1\nLEASE KEEP 7\n");
    assert!(!client.pipeline.wants_input());
    ask(&mut dispatcher, 9, 4, put());
    ask(&mut dispatcher, 9, 5, keep.clone());
    assert!(matches!(&requests(&mut dispatcher)[..], [(_, only)] if *only == keep));
    let mut connections = Connections { ordered: Some(client), replies: Vec::new() };
    let admitted = free_capacity(&mut dispatcher, origins[0], &mut connections);
    let admitted = [admitted, free_capacity(&mut dispatcher, origins[1], &mut connections)].concat();
    let own = Vec::from_iter(admitted.into_iter().filter(|(origin, _)| origin.address.connection().is_some()));
    assert!(matches!(&own[..], [(_, Request::WriteGroup(_))]), "{own:?}");
    assert!(connections.ordered.unwrap().pipeline.wants_input());
}

#[test]
fn keep_alives_and_other_writes_of_a_connection_are_never_in_flight_together() {
    let (mut dispatcher, _) = dispatcher(100);
    let client = ordered(&mut dispatcher, b"LEASE GRANT 1h\nLEASE KEEP 7\nLEASE KEEP 8\nLEASE END 7\nLEASE KEEP 7\n");
    let mut connections = Connections { ordered: Some(client), replies: Vec::new() };
    for count in [1, 2, 1, 1] {
        let in_flight = requests(&mut dispatcher);
        assert_eq!(in_flight.len(), count, "{in_flight:?}");
        for (origin, _) in in_flight {
            dispatcher.on_reply(&origin, Reply::refused(ErrorCode::Busy, "any answer", None), &mut connections);
        }
        let (client, mut pending) = (connections.ordered.as_mut().unwrap(), Vec::new());
        decode(&mut dispatcher, client, &mut pending).unwrap();
        dispatcher.submit(client, &mut pending, &|| Moment(100));
    }
}

#[test]
fn the_keep_alives_of_calls_join_no_group() {
    let (mut dispatcher, _) = dispatcher(100);
    let keep = Request::Lease(LeaseCommand::Keep(LeaseId(7)));
    for call in [1, 2] {
        ask(&mut dispatcher, 9, call, keep.clone());
    }
    assert_eq!(Vec::from_iter(requests(&mut dispatcher).into_iter().map(|(_, request)| request)), [keep.clone(), keep]);
}

#[test]
fn a_waiting_request_is_dropped_with_its_connection_its_call_or_its_deadline() {
    let (mut dispatcher, _, origins) = full_dispatcher();
    let mut client = ordered(&mut dispatcher, b"PUT k 1\n");
    let mut context =
        RequestContext::new(&mut dispatcher, connection(1), PortState::default(), &|| Moment(100), Remote::LOCAL);
    for call in [1, 2] {
        context.ask_until(CallTag { call, part: 0 }, Default::default(), put(), Some(Moment(200)));
    }
    assert_eq!(context.withdraw(1), 1);
    dispatcher.close_ordered(&mut client, &mut Vec::new());
    let mut connections = Connections::default();
    assert_eq!(free_capacity(&mut dispatcher, origins[0], &mut connections), []);
    assert!(matches!(&connections.replies[..], [(1, Err(error))] if error.code == ErrorCode::Timeout));
    assert_eq!((dispatcher.waiting().bytes(), dispatcher.admission().requests()), (0, 2));
}

/// Sends `request` from 127.0.0.`host`, on a new connection each time, until it gets `busy`. Returns the number of waiting calls.
fn queue_until_busy(dispatcher: &mut Dispatcher, host: u8, request: &Request) -> usize {
    let remote = Remote { address: [127, 0, 0, host].into(), ..Remote::LOCAL };
    let before = dispatcher.waiting().count();
    for slot in before as u32..20_000 {
        let mut context =
            RequestContext::new(dispatcher, connection(slot), PortState::default(), &|| Moment(100), remote);
        if let Some(reply) = context.ask(CallTag { call: 9, part: 0 }, Default::default(), request.clone()) {
            assert_eq!(reply.unwrap_err().code, ErrorCode::Busy);
            return dispatcher.waiting().count() - before;
        }
    }
    panic!("the waiting calls have no bound");
}

#[test]
fn beyond_the_limit_of_waiting_calls_small_ones_have_a_reserve_and_a_clean_up_is_exempt() {
    let (mut dispatcher, _, _) = full_dispatcher();
    let [small, large] =
        [15_000, 1 << 20].map(|bytes| Request::Write(Operation::Put { key: "k".into(), value: vec![0; bytes].into() }));
    assert_eq!([1, 2].map(|host| queue_until_busy(&mut dispatcher, host, &large)), [128, 0]);
    assert_eq!([1, 2].map(|host| queue_until_busy(&mut dispatcher, host, &small)), [62, 62], "1 MiB for each client");
    let last = connection(dispatcher.waiting().count() as u32 - 1);
    assert_eq!(dispatcher.withdraw_call(last, 9), 1);
    assert_eq!([1, 2].map(|host| queue_until_busy(&mut dispatcher, host, &small)), [0, 1]);
    assert_eq!((3..100).find(|host| queue_until_busy(&mut dispatcher, *host, &small) == 0), Some(17));

    let mut context =
        RequestContext::new(&mut dispatcher, connection(1), PortState::default(), &|| Moment(100), Remote::LOCAL);
    assert_eq!(context.ask(CallTag { call: 1, part: CLEAN_UP_PART }, Default::default(), put()), None);
    assert!(context.is_queued(1));
}

#[test]
fn a_stopping_node_refuses_the_waiting_writes_as_not_applied() {
    let (mut dispatcher, shared, origins) = full_dispatcher();
    let mut connections = Connections { ordered: Some(ordered(&mut dispatcher, b"PUT k 1\n")), replies: Vec::new() };
    ask(&mut dispatcher, 1, 1, put());
    shared.status.publish_stopping();
    assert_eq!(free_capacity(&mut dispatcher, origins[0], &mut connections), []);
    assert!(matches!(&connections.replies[..], [(1, Err(error))] if error.code == ErrorCode::ShuttingDown));
    let mut client = connections.ordered.unwrap();
    decode(&mut dispatcher, &mut client, &mut Vec::new()).unwrap();
    assert!(client.pipeline.requests.output().starts_with(b"ERR shutting_down"));
}

#[test]
fn a_single_small_write_is_light_and_a_deep_pipeline_is_not() {
    let (mut dispatcher, shared) = dispatcher(10_000);
    ordered(&mut dispatcher, &b"PUT k 1\n".repeat(1000));
    ordered(&mut dispatcher, b"GET k\n");
    assert!(!shared.light_writers.has_any(0));
    ordered(&mut dispatcher, b"PUT k 1\n");
    assert_eq!([1, 2].map(|second| shared.light_writers.has_any(second)), [true, false]);
}

#[test]
fn another_address_gets_the_remaining_capacity_only_after_the_next_read_of_a_resumed_connection() {
    let (mut dispatcher, _, origins) = full_dispatcher();
    let mut connections = Connections { ordered: Some(ordered(&mut dispatcher, b"PUT k 1\n")), replies: Vec::new() };
    let remote = Remote { address: [127, 0, 0, 2].into(), ..Remote::LOCAL };
    let larger = Request::Write(Operation::Put { key: "k".into(), value: vec![0; 1000].into() });
    let mut context =
        RequestContext::new(&mut dispatcher, connection(1), PortState::default(), &|| Moment(100), remote);
    context.ask(CallTag { call: 1, part: 0 }, Default::default(), larger);
    reply(&mut dispatcher, origins[0], Outcome::Put { revision: Revision(1) });
    assert!(matches!(free_capacity(&mut dispatcher, origins[1], &mut connections)[..], [(_, Request::WriteGroup(_))]));
    assert!(dispatcher.has_suspended_requests(), "no reply may come to wake the loop");
    dispatcher.begin_turn();
    dispatcher.admit_waiting(|| Moment(200), &mut connections);
    assert!(matches!(&requests(&mut dispatcher)[..], [(_, Request::WriteGroup(group))] if group.cost_bytes() > 1000));
    assert!(!dispatcher.has_suspended_requests());
}

#[test]
fn gets_at_a_revision_are_pipelined_to_a_bounded_depth() {
    let (mut dispatcher, _) = dispatcher(10_000);
    let client = ordered(&mut dispatcher, &b"AT 1 GET k\n".repeat(100));
    let mut connections = Connections { ordered: Some(client), ..Connections::default() };
    // The first replies tell the connection that its values are small.
    for (origin, _) in requests(&mut dispatcher) {
        dispatcher.on_reply(&origin, Reply { result: Ok(value_at(1)), leader: None }, &mut connections);
    }
    let mut pending = Vec::new();
    decode(&mut dispatcher, &mut connections.ordered.unwrap(), &mut pending).unwrap();
    assert_eq!(pending.len(), 32);
}
