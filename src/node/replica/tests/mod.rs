//! Which replies clients get from a replica, and when.

mod access;
mod catching_up;
mod distant;
mod expiry;
mod former_leader;
mod history_space;
mod images;
mod installing;
mod interleaved_reads;
mod keep_alives;
mod leases;
mod ledger;
mod long_entries;
mod lost_history;
mod members;
mod memory;
mod narrow_links;
mod pacing;
mod placement;
mod problems;
mod proven_reads;
mod quota;
mod rejoin;
mod routines;
mod scripts;
mod snapshot_requests;
mod snapshots;
mod split_votes;
mod staggering;
mod stalls;
mod transactions;
mod two_histories;
mod urls;
mod watches;
mod write_groups;

use std::time::Duration;

use bytes::Bytes;
use raftkv_api::{ErrorCode, IfNotLeading, Operation, Outcome, Reply, Request, Written};
use raftkv_base::limits::LEVEL_FLOOR;
use raftkv_base::{ClusterId, EntryKind, LogIndex, Moment, Revision, Space, Term, limits};
use raftkv_interthread::events::{FromNet, Origin, RedisMark, ToNet};
use raftkv_raft::{Acked, Body, Check, DiskEvent, Message, Recovered, StateDigest};

use super::testing::{CLIENT, Rig, entry, get, instance, link_up, link_up_with, members, node, noop, put};
use super::{ApplyPolicy, Effects};

fn replies(effects: &Effects) -> Vec<(u64, &Reply)> {
    let reply = |event| match event {
        &ToNet::Reply { origin, ref reply, .. } => Some((origin.sequence, reply)),
        _ => None,
    };
    effects.net.iter().filter_map(reply).collect()
}

/// A leader whose last peer knows only `level`.
fn leader_at(level: u32) -> Rig {
    let mut rig = Rig::start(0);
    rig.lead_below_floor();
    for peer in 2..=5 {
        rig.on_net(link_up_with(peer, if peer == 5 { level } else { limits::PEER_PROTOCOL_LEVEL }, 0));
    }
    rig.tick();
    commit(&mut rig);
    rig
}

/// Commits the whole log. Returns the effects of that turn.
fn commit(rig: &mut Rig) -> Effects {
    let matched = rig.replica.view().last;
    rig.receive(2, 2, Body::AppendAccepted { matched, round: 0 });
    rig.receive(3, 2, Body::AppendAccepted { matched, round: 0 })
}

fn opened_round(effects: &Effects) -> Option<u64> {
    effects.net.iter().find_map(|event| match event {
        ToNet::Send { message: Message { body: Body::Heartbeat { round, .. }, .. } } => Some(*round),
        _ => None,
    })
}

fn echo(rig: &mut Rig, from: u32, round: u64) -> Effects {
    let (space, memory) = (Space::Plenty, Space::Plenty);
    rig.receive(from, 2, Body::HeartbeatReply { round, digest: None, space, promise_ms: 0, memory })
}

fn forwarded(effects: &Effects) -> u64 {
    let id = |event: &ToNet| if let ToNet::Forward { id, .. } = event { Some(*id) } else { None };
    effects.net.iter().find_map(id).expect("it is passed on")
}

fn code(reply: &Reply) -> Option<ErrorCode> {
    reply.result.as_ref().err().map(|error| error.code)
}

#[test]
fn a_write_whose_entry_was_replaced_is_refused_only_once_the_replacement_is_committed() {
    let mut rig = Rig::start(0);
    rig.lead();
    assert!(replies(&rig.ask(put())).is_empty());
    // Nodes 4 and 5 have no entry 3. They can still elect node 2, for example, which may have entry 3 of term 2.
    let truncated = rig.append(3, 3, (2, 2), vec![noop(3, 3)], 2);
    assert!(replies(&truncated).is_empty(), "nothing is certain yet: {:?}", truncated.net);
    let committed = rig.append(3, 3, (3, 3), Vec::new(), 3);
    let replies = replies(&committed);
    assert_eq!(replies.len(), 1);
    assert_eq!((replies[0].0, code(replies[0].1)), (1, Some(ErrorCode::NoLeader)));
}

/// One acknowledgement can cover messages that the leader sent at different times.
#[test]
fn each_append_is_measured_to_the_acknowledgement_that_covers_it() {
    let mut rig = Rig::start(0);
    rig.lead();
    let acked = |rig: &mut Rig, from, matched| {
        let body = Body::AppendAccepted { matched: LogIndex(matched), round: 0 };
        rig.receive(from, 2, body).raft.acked
    };
    rig.ask(put());
    rig.now = rig.now + Duration::from_millis(3);
    rig.ask(put());
    rig.now = rig.now + Duration::from_millis(4);
    let after = |peer, millis| Acked { peer: node(peer), after: Duration::from_millis(millis) };
    assert_eq!(acked(&mut rig, 2, 4), [after(2, 7), after(2, 4)]);
    assert_eq!(acked(&mut rig, 2, 4), [], "it says it again");
    assert_eq!(acked(&mut rig, 3, 3), [after(3, 7)]);
}

/// The net thread answers these requests. Consensus does not know the latencies.
#[test]
fn a_request_for_latencies_that_comes_to_consensus_is_refused() {
    let mut rig = Rig::start(0);
    rig.lead();
    let effects = rig.ask(Request::Latency);
    assert_eq!(code(replies(&effects)[0].1), Some(ErrorCode::BadArguments));
    let forwarded = FromNet::Forwarded {
        caller: Default::default(),
        from: node(2),
        instance: instance(2),
        id: 7,
        term: Term(2),
        request: Request::Latency,
        is_interleaved: false,
        redis_mark: RedisMark::NONE,
    };
    let effects = rig.on_net(forwarded);
    let [ToNet::ForwardReply { id: 7, reply, .. }] = &effects.net[..] else { panic!("{effects:?}") };
    assert_eq!(code(reply), Some(ErrorCode::BadArguments));
}

#[test]
fn a_write_that_was_replaced_here_and_committed_from_another_log_is_acknowledged() {
    let mut rig = Rig::start(0);
    rig.lead();
    let asked = rig.ask(put());
    let own = asked.raft.persists[0].entries[0].clone();
    assert_eq!((own.index, own.term), (LogIndex(3), Term(2)));
    rig.append(3, 3, (2, 2), vec![noop(3, 3)], 2);
    let back = rig.append(2, 4, (2, 2), vec![own, noop(4, 4)], 4);
    let replies = replies(&back);
    assert!(matches!(replies[..], [(1, Reply { result: Ok(Outcome::Put { .. }), .. })]), "{replies:?}");
}

/// Two puts of a key, and a delete between them.
fn list() -> Request {
    let (key, value) = (Bytes::from_static(b"k"), Bytes::from_static(b"v"));
    let put = Operation::Put { key: key.clone(), value };
    Request::Writes(vec![put.clone(), Operation::Delete { key }, put])
}

#[test]
fn a_list_shares_an_entry_with_other_writes_and_gets_one_reply() {
    let mut rig = Rig::start(0);
    rig.lead();
    let mut effects = Effects::default();
    for (sequence, request) in (1..).zip([put(), list(), put()]) {
        let (origin, if_not_leading) = (Origin::single(CLIENT, sequence), IfNotLeading::Forward);
        let request = FromNet::Request { origin, request, if_not_leading, delivered_at: Moment::ZERO };
        rig.replica.begin_turn(rig.now);
        rig.replica.on_net(request, &mut effects);
    }
    rig.replica.end_turn(ApplyPolicy::Now, &mut effects);
    assert_eq!(effects.raft.persists.iter().map(|persist| persist.entries.len()).sum::<usize>(), 1);
    rig.persisted(effects.raft.persists[0].seq, &mut effects);
    let committed = rig.receive(2, 2, Body::AppendAccepted { matched: LogIndex(3), round: 0 });
    let committed = [committed, rig.receive(3, 2, Body::AppendAccepted { matched: LogIndex(3), round: 0 })];
    let outcomes =
        committed.iter().flat_map(replies).map(|(sequence, reply)| (sequence, reply.result.clone().unwrap()));
    let written = vec![Written::Put, Written::Deleted { existed: true }, Written::Put];
    let expected = [
        (1, Outcome::Put { revision: Revision(1) }),
        (2, Outcome::Writes { revision: Revision(4), written }),
        (3, Outcome::Put { revision: Revision(5) }),
    ];
    assert_eq!(outcomes.collect::<Vec<_>>(), expected);
}

#[test]
fn a_list_that_was_replaced_is_refused_as_a_whole() {
    let mut rig = Rig::start(0);
    rig.lead();
    assert!(replies(&rig.ask(list())).is_empty());
    let committed = rig.append(3, 3, (2, 2), vec![noop(3, 3)], 3);
    let [(1, reply)] = replies(&committed)[..] else { panic!("{committed:?}") };
    assert_eq!(code(reply), Some(ErrorCode::NoLeader));
}

#[test]
fn a_write_that_was_replaced_and_never_settled_is_of_unknown_outcome() {
    let mut rig = Rig::start(0);
    rig.lead();
    rig.ask(put());
    rig.append(3, 3, (2, 2), vec![noop(3, 3)], 2);
    rig.now = rig.now + Duration::from_secs(6);
    let late = rig.tick();
    let replies = replies(&late);
    assert_eq!(replies.len(), 1);
    assert_eq!((replies[0].0, code(replies[0].1)), (1, Some(ErrorCode::OutcomeUnknown)));
}

#[test]
fn a_reply_to_a_request_from_before_a_restart_reaches_no_client() {
    let mut before = Rig::start(1000);
    before.follow();
    let old = forwarded(&before.ask(put()));
    let mut after = Rig::start(2000);
    after.follow();
    let new = forwarded(&after.ask(get()));
    let forward_reply = |id| {
        let reply = Reply { result: Ok(Outcome::Put { revision: raftkv_base::Revision(1) }), leader: None };
        FromNet::ForwardReply { from: node(2), id, reply }
    };
    assert!(replies(&after.on_net(forward_reply(old))).is_empty());
    assert_eq!(replies(&after.on_net(forward_reply(new))).len(), 1);
}

/// Node 2 leads term 2, and entry 2 is committed.
fn following() -> Rig {
    let mut rig = Rig::start(0);
    rig.follow();
    rig.append(2, 2, (1, 1), vec![noop(2, 2)], 2);
    rig
}

/// Sends a read that node 1 must answer even as a follower.
fn read_here(rig: &mut Rig, sequence: u64) -> Effects {
    let (origin, if_not_leading) = (Origin::single(CLIENT, sequence), IfNotLeading::Read);
    let request = FromNet::Request { origin, request: get(), if_not_leading, delivered_at: Moment::ZERO };
    rig.on_net(request)
}

fn read_index_token(effects: &Effects) -> Option<u64> {
    effects.net.iter().find_map(|event| match event {
        ToNet::Send { message: Message { body: Body::ReadIndex { token }, .. } } => Some(*token),
        _ => None,
    })
}

#[test]
fn a_follower_answers_a_read_once_it_has_applied_the_read_index() {
    let mut rig = following();
    let asked = read_here(&mut rig, 1);
    let token = read_index_token(&asked).expect("it asks node 2");
    assert!(replies(&asked).is_empty());
    let told = rig.receive(2, 2, Body::ReadIndexReply { token, index: LogIndex(3) });
    assert!(replies(&told).is_empty(), "entry 3 is not here yet");
    let applied = rig.append(2, 2, (2, 2), vec![noop(3, 2)], 3);
    let [(1, Reply { result: Ok(Outcome::Value { .. }), leader })] = &replies(&applied)[..] else {
        panic!("{applied:?}")
    };
    assert_eq!(leader.as_ref().map(|leader| leader.id), Some(node(2)));
}

#[test]
fn reads_beyond_the_open_read_index_requests_share_the_next_one() {
    let mut rig = following();
    let first = read_index_token(&read_here(&mut rig, 1)).unwrap();
    let unasked = (2..100).find(|sequence| read_index_token(&read_here(&mut rig, *sequence)).is_none()).unwrap();
    assert_eq!(read_index_token(&read_here(&mut rig, unasked + 1)), None);
    let told = rig.receive(2, 2, Body::ReadIndexReply { token: first, index: LogIndex(2) });
    assert_eq!(replies(&told).iter().map(|(sequence, _)| *sequence).collect::<Vec<_>>(), [1]);
    let second = read_index_token(&told).expect("two reads wait");
    assert_ne!(first, second);
    let again = rig.receive(2, 2, Body::ReadIndexReply { token: first, index: LogIndex(2) });
    assert!(replies(&again).is_empty(), "it says the same again");
    let told = rig.receive(2, 2, Body::ReadIndexReply { token: second, index: LogIndex(2) });
    assert_eq!(
        replies(&told).iter().map(|(sequence, _)| *sequence).collect::<Vec<_>>(),
        Vec::from_iter(2..=unasked + 1)
    );
}

#[test]
fn a_read_that_no_leader_confirms_waits_for_the_next_leader() {
    let mut rig = following();
    let first = read_index_token(&read_here(&mut rig, 1)).unwrap();
    let lost = rig.receive(3, 3, Body::Vote { last_index: LogIndex(9), last_term: Term(2), transfer: false });
    assert!(replies(&lost).is_empty(), "it still hears its leader");
    rig.now = rig.now + Duration::from_millis(500);
    rig.receive(3, 3, Body::Vote { last_index: LogIndex(9), last_term: Term(2), transfer: false });
    assert!(replies(&read_here(&mut rig, 2)).is_empty() && !rig.replica.is_idle());
    let led = rig.append(3, 3, (2, 2), vec![noop(3, 3)], 2);
    let second = read_index_token(&led).expect("both reads ask the new leader");
    assert_ne!(first, second);
    let told = rig.receive(3, 3, Body::ReadIndexReply { token: second, index: LogIndex(2) });
    assert_eq!(replies(&told).iter().map(|(sequence, _)| *sequence).collect::<Vec<_>>(), [1, 2]);
}

#[test]
fn a_node_with_a_wrong_state_forwards_reads_and_answers_none() {
    let mut rig = following();
    let token = read_index_token(&read_here(&mut rig, 1)).unwrap();
    rig.receive(2, 2, Body::ReadIndexReply { token, index: LogIndex(3) });
    let agreed = Some(StateDigest { index: LogIndex(2), digest: !rig.replica.store().view().digest() });
    let check = Check { asked: LogIndex::ZERO, agreed };
    rig.receive(2, 2, Body::Heartbeat { commit: LogIndex(2), round: 1, check, promise_ms: 0 });
    let applied = rig.append(2, 2, (2, 2), vec![noop(3, 2)], 3);
    let [(1, reply)] = replies(&applied)[..] else { panic!("{applied:?}") };
    assert_eq!(code(reply), Some(ErrorCode::NoLeader));
    forwarded(&read_here(&mut rig, 2));
}

#[test]
fn a_committed_entry_that_cant_be_applied_is_fatal_and_no_later_entry_is_applied() {
    let mut rig = Rig::start(0);
    let garbage = entry(2, 2, EntryKind::Commands, Bytes::from_static(b"\xff\xff\xff"));
    let effects = rig.append(2, 2, (1, 1), vec![garbage, noop(3, 2)], 3);
    let fatal = effects.fatal.expect("no node may skip it");
    assert_eq!(fatal.index, LogIndex(2));
}

#[test]
fn a_forwarded_status_request_is_answered() {
    let mut rig = Rig::start(0);
    rig.lead();
    let request = Request::Status;
    let forwarded = FromNet::Forwarded {
        caller: Default::default(),
        from: node(2),
        instance: instance(2),
        id: 7,
        term: Term(2),
        request,
        is_interleaved: false,
        redis_mark: RedisMark::NONE,
    };
    let effects = rig.on_net(forwarded);
    let status = |event: &ToNet| {
        matches!(event, ToNet::ForwardReply { id: 7, reply: Reply { result: Ok(Outcome::Status(_)), .. }, .. })
    };
    assert!(effects.net.iter().any(status), "{:?}", effects.net);
}

/// The README promises this, so that a program can go to the leader itself.
#[test]
fn a_refusal_names_the_leader_also_if_the_link_to_it_refused_the_request() {
    let mut rig = Rig::start(0);
    rig.follow();
    let origin = Origin::single(CLIENT, 9);
    let not_forwarded = rig.on_net(FromNet::Request {
        origin,
        request: get(),
        if_not_leading: IfNotLeading::Refuse,
        delivered_at: Moment::ZERO,
    });
    let id = forwarded(&rig.ask(get()));
    let reply = Reply::refused(ErrorCode::Busy, "the link is full", None);
    let not_sent = rig.on_net(FromNet::Unsent { to: node(2), id, reply });
    for (effects, expected) in [(not_forwarded, ErrorCode::NotLeader), (not_sent, ErrorCode::Busy)] {
        let [(_, reply)] = replies(&effects)[..] else { panic!("{effects:?}") };
        let leader = reply.leader.as_ref().map(|leader| leader.id);
        assert_eq!((code(reply), leader), (Some(expected), Some(node(2))));
    }
}

#[test]
fn a_node_that_does_not_lead_certainly_refuses_forwarded_requests() {
    for request in [put(), get()] {
        let mut rig = Rig::start(0);
        let forwarded = FromNet::Forwarded {
            caller: Default::default(),
            from: node(2),
            instance: instance(2),
            id: 7,
            term: Term(1),
            request,
            is_interleaved: false,
            redis_mark: RedisMark::NONE,
        };
        let effects = rig.on_net(forwarded);
        let [ToNet::ForwardReply { to, id: 7, reply, .. }] = &effects.net[..] else { panic!("{effects:?}") };
        let error = reply.result.as_ref().unwrap_err();
        assert_eq!((*to, error.code), (node(2), ErrorCode::NoLeader));
        assert!(error.message.contains("nothing was done"), "{}", error.message);
    }
}

/// The request may have been delayed while other nodes led, and its client may have sent newer requests.
#[test]
fn a_write_that_was_forwarded_in_another_term_is_refused_and_never_proposed() {
    let mut rig = Rig::start(0);
    rig.lead();
    for (term, is_taken) in [(1, false), (3, false), (2, true)] {
        let forwarded = FromNet::Forwarded {
            caller: Default::default(),
            from: node(2),
            instance: instance(2),
            id: term,
            term: Term(term),
            request: put(),
            is_interleaved: false,
            redis_mark: RedisMark::NONE,
        };
        let effects = rig.on_net(forwarded);
        let refused = |event: &ToNet| match event {
            ToNet::ForwardReply { reply, .. } => code(reply) == Some(ErrorCode::NoLeader),
            _ => false,
        };
        assert_eq!(effects.net.iter().any(refused), !is_taken, "term {term}: {:?}", effects.net);
        assert_eq!(!effects.raft.persists.is_empty(), is_taken, "term {term}");
    }
}

#[test]
fn the_directory_learns_its_cluster_only_once_the_entry_that_names_it_is_durable_here() {
    let mut rig = Rig::recovered(Recovered::default(), 0);
    let entries = vec![entry(1, 1, EntryKind::Members, members().encode())];
    let append = Body::Append {
        prev_index: LogIndex::ZERO,
        prev_term: Term::ZERO,
        entries,
        commit: LogIndex(1), // a majority without this node has the entry
        round: 0,
    };
    let message = Message { from: node(2), to: node(1), instance: instance(2), term: Term(1), body: append };
    let mut effects = Effects::default();
    rig.replica.begin_turn(rig.now);
    rig.replica.on_net(FromNet::Raft { message }, &mut effects);
    rig.replica.end_turn(ApplyPolicy::Now, &mut effects);
    assert!(effects.members.is_some(), "it is applied");
    assert_eq!(effects.record_cluster, None);
    let seq = effects.raft.persists.last().expect("it is persisted").seq;
    rig.replica.begin_turn(rig.now);
    rig.replica.on_disk(DiskEvent::Persisted { seq }, &mut effects);
    rig.replica.end_turn(ApplyPolicy::Now, &mut effects);
    assert_eq!(effects.record_cluster, Some(ClusterId(1)));
}

#[test]
fn writes_that_the_old_leader_gives_back_keep_their_order() {
    let mut rig = following();
    let delete = Request::Write(Operation::Delete { key: "k".into() });
    let sent = |effects: &Effects| {
        let forwards = effects.net.iter().filter_map(|event| match event {
            ToNet::Forward { id, request, .. } => Some((*id, request.clone())),
            _ => None,
        });
        forwards.collect::<Vec<_>>()
    };
    let ids = [put(), delete.clone()].map(|write| sent(&rig.ask(write))[0].0);
    let [first, second] = ids.map(|id| {
        let reply = Reply::refused(ErrorCode::NoLeader, "late", None);
        FromNet::ForwardReply { from: node(2), id, reply }
    });
    let (prev_index, prev_term, commit) = (LogIndex(2), Term(2), LogIndex(2));
    let body = Body::Append { prev_index, prev_term, entries: vec![], commit, round: 0 };
    let message = Message { from: node(3), to: node(1), instance: instance(3), term: Term(3), body };
    let effects = rig.turn(|replica, effects| {
        for event in [first, FromNet::Raft { message }, second] {
            replica.on_net(event, effects);
        }
    });
    let again: Vec<Request> = sent(&effects).into_iter().map(|(_, request)| request).collect();
    assert_eq!(again, [put(), delete]);
}

#[test]
fn requests_of_a_turn_in_which_the_lead_is_lost_go_to_the_next_leader() {
    let mut rig = Rig::start(0);
    rig.lead();
    rig.on_net(link_up(3));
    let mut effects = Effects::default();
    for (sequence, request) in [(1, put()), (2, get())] {
        let origin = Origin::single(CLIENT, sequence);
        let request =
            FromNet::Request { origin, request, if_not_leading: IfNotLeading::Forward, delivered_at: Moment::ZERO };
        rig.replica.begin_turn(rig.now);
        rig.replica.on_net(request, &mut effects);
    }
    let body = Body::Heartbeat { commit: LogIndex::ZERO, round: 0, check: Check::default(), promise_ms: 0 };
    let message = Message { from: node(3), to: node(1), instance: instance(3), term: Term(5), body };
    rig.replica.begin_turn(rig.now);
    rig.replica.on_net(FromNet::Raft { message }, &mut effects);
    rig.replica.end_turn(ApplyPolicy::Now, &mut effects);
    let forwarded = effects.net.iter().filter_map(|event| match event {
        ToNet::Forward { to, term, request, .. } => Some((*to, *term, request)),
        _ => None,
    });
    assert_eq!(forwarded.collect::<Vec<_>>(), [(node(3), Term(5), &put()), (node(3), Term(5), &get())]);
    assert!(replies(&effects).is_empty());
}

/// Node 1 leads. Nodes 2 and 3 have answered its heartbeat with a promise.
fn leader_with_lease() -> Rig {
    let mut rig = Rig::start(1);
    rig.lead();
    rig.now = rig.now + limits::HEARTBEAT_INTERVAL;
    rig.tick();
    for from in [2, 3] {
        rig.receive(
            from,
            2,
            Body::HeartbeatReply {
                round: 1,
                digest: None,
                space: Space::Plenty,
                promise_ms: 100,
                memory: Space::Plenty,
            },
        );
    }
    rig
}

#[test]
fn a_leader_publishes_its_lease_and_withdraws_it_in_the_turn_in_which_it_steps_down() {
    let mut rig = leader_with_lease();
    assert_eq!(rig.shared.served.until(), rig.now + Duration::from_millis(90));
    rig.receive(4, 3, Body::AppendAccepted { matched: LogIndex(2), round: 0 });
    assert_eq!(rig.shared.served.until(), Moment::ZERO);
}

#[test]
fn a_node_that_is_about_to_stop_has_no_lease() {
    let mut rig = leader_with_lease();
    rig.turn(|replica, effects| replica.stop(effects));
    assert_eq!(rig.shared.served.until(), Moment::ZERO);
}

#[test]
fn a_leader_that_has_not_applied_all_that_is_committed_has_no_lease() {
    let mut rig = leader_with_lease();
    let value = Bytes::from(vec![0; 64 * 1024]);
    for _ in 0..100 {
        rig.ask(Request::Write(Operation::Put { key: "k".into(), value: value.clone() }));
    }
    let last = rig.replica.view().last;
    for from in [2, 3] {
        rig.receive(from, 2, Body::AppendAccepted { matched: last, round: 1 });
    }
    assert!(rig.replica.applied() < last, "a turn applies no more than some megabytes");
    assert_eq!(
        (rig.replica.view().commit, rig.shared.served.until()),
        (last, Moment::ZERO),
        "a follower may know of it"
    );
    rig.tick();
    assert_eq!(rig.replica.applied(), last);
    assert_eq!(rig.shared.served.until(), rig.now + Duration::from_millis(90));
}

#[test]
fn a_forwarded_write_enters_the_log_only_in_its_term() {
    let mut rig = Rig::start(0);
    rig.lead();
    for (term, last) in [(1, 2), (2, 3)] {
        rig.on_net(FromNet::Forwarded {
            caller: Default::default(),
            from: node(2),
            instance: instance(2),
            id: term,
            term: Term(term),
            request: put(),
            is_interleaved: false,
            redis_mark: RedisMark::NONE,
        });
        assert_eq!(rig.replica.view().last, LogIndex(last), "the write is meant for term {term}");
    }
}

#[test]
fn a_follower_can_apply_a_forwarded_write_before_its_result_arrives() {
    let mut leader = Rig::start(0);
    leader.lead();
    for id in [7, 8] {
        let forwarded = FromNet::Forwarded {
            caller: Default::default(),
            from: node(2),
            instance: instance(2),
            id,
            term: Term(2),
            request: put(),
            is_interleaved: false,
            redis_mark: RedisMark::NONE,
        };
        leader.on_net(forwarded);
    }
    let accepted = Body::AppendAccepted { matched: LogIndex(4), round: 0 };
    let events: Vec<ToNet> =
        [2, 3].into_iter().flat_map(|from| leader.receive(from, 2, accepted.clone()).net).collect();
    let [.., ToNet::Send { message }, ToNet::ForwardReply { id: 7, .. }, ToNet::ForwardReply { id: 8, .. }] =
        &events[..]
    else {
        panic!("one notice comes before both results: {events:?}")
    };

    let mut follower = Rig::start(0);
    follower.append(
        2,
        2,
        (1, 1),
        vec![noop(2, 2), super::testing::put_entry(3, 2, 1), super::testing::put_entry(4, 2, 1)],
        2,
    );
    follower.receive(3, 1, message.body.clone());
    assert_eq!(follower.replica.applied(), LogIndex(2), "only the leader's notice counts");
    follower.receive(2, 2, message.body.clone());
    assert_eq!(follower.replica.applied(), LogIndex(4));
}
