//! Reads between the writes of one connection.

use raftkv_api::access::Caller;

use super::*;

/// A step of a pipeline: a put of this value into the key `k`, or an interleaved get of that key.
type Step = Option<&'static str>;

const GET: Step = None;

fn request_of(step: Step) -> Request {
    step.map_or_else(get, |value| Request::Write(Operation::Put { key: "k".into(), value: value.into() }))
}

/// One turn takes these requests of an own client, and numbers them from `first` on.
fn send(rig: &mut Rig, first: u64, steps: &[Step]) -> Effects {
    rig.turn(|replica, effects| {
        for (sequence, step) in (first..).zip(steps) {
            let origin = Origin { is_interleaved: step.is_none(), ..Origin::single(CLIENT, sequence) };
            let (request, if_not_leading) = (request_of(*step), IfNotLeading::Forward);
            replica.on_net(FromNet::Request { origin, request, if_not_leading, delivered_at: Moment::ZERO }, effects);
        }
    })
}

/// Like [`send`], for a client of node 2.
fn forward(rig: &mut Rig, first: u64, steps: &[Step]) -> Effects {
    rig.turn(|replica, effects| {
        for (id, step) in (first..).zip(steps) {
            let (from, instance, term, caller) = (node(2), instance(2), Term(2), Caller::ANONYMOUS);
            let (request, is_interleaved) = (request_of(*step), step.is_none());
            replica.on_net(
                FromNet::Forwarded {
                    from,
                    instance,
                    id,
                    term,
                    caller,
                    request,
                    is_interleaved,
                    redis_mark: RedisMark::NONE,
                },
                effects,
            );
        }
    })
}

/// The replies in their order, such as `3 b`: the request's number, and the value that it has read, `put`, or its error.
fn replies(effects: &Effects) -> Vec<String> {
    let shown = |event: &ToNet| {
        let (ToNet::Reply { origin: Origin { sequence: number, .. }, reply, .. }
        | ToNet::ForwardReply { id: number, reply, .. }) = event
        else {
            return None;
        };
        Some(match &reply.result {
            Ok(Outcome::Value { found: Some(found), .. }) => {
                format!("{number} {}", String::from_utf8_lossy(&found.value))
            }
            Ok(_) => format!("{number} put"),
            Err(error) => format!("{number} {}", error.code.as_str()),
        })
    };
    effects.net.iter().filter_map(shown).collect()
}

fn sorted_replies(effects: &Effects) -> Vec<String> {
    let mut replies = replies(effects);
    replies.sort();
    replies
}

/// Nodes 2 and 3 answer the round that `effects` has opened.
fn confirm_lead(rig: &mut Rig, effects: &Effects) -> Effects {
    let round = opened_round(effects).expect("an unplaced read opens a round");
    echo(rig, 2, round);
    echo(rig, 3, round)
}

fn leader() -> Rig {
    leader_at(limits::PIPELINES_LEVEL)
}

#[test]
fn each_read_sees_the_writes_before_it_and_all_share_one_entry() {
    for deliver in [send, forward] {
        let mut rig = leader();
        let before = rig.replica.view().last;
        let sent = deliver(&mut rig, 1, &[Some("a"), GET, GET, Some("b"), GET, Some("c")]);
        assert_eq!((replies(&sent), opened_round(&sent), rig.replica.view().last), (vec![], None, before.next()));
        assert_eq!(sorted_replies(&commit(&mut rig)), ["1 put", "2 a", "3 a", "4 put", "5 b", "6 put"]);
        assert!(rig.replica.is_idle());
    }
}

#[test]
fn a_confirmed_read_still_waits_for_the_earlier_writes() {
    let mut rig = leader();
    let sent = send(&mut rig, 1, &[Some("a"), GET]);
    assert_eq!(replies(&confirm_lead(&mut rig, &sent)), [""; 0]);
    assert_eq!(replies(&commit(&mut rig)), ["1 put", "2 a"]);
}

#[test]
fn a_write_of_a_later_turn_is_hidden_from_a_read_that_waits_for_its_round() {
    let mut rig = leader();
    let sent = send(&mut rig, 1, &[Some("a"), GET]);
    send(&mut rig, 3, &[Some("b")]);
    assert_eq!(replies(&commit(&mut rig)), ["1 put", "2 a", "3 put"]);
    assert_eq!(replies(&confirm_lead(&mut rig, &sent)), [""; 0]);
}

#[test]
fn a_read_between_writes_that_a_full_disk_refuses_is_answered_after_a_round() {
    let mut rig = leader();
    send(&mut rig, 1, &[Some("a")]);
    commit(&mut rig);
    rig.on_disk(DiskEvent::Space(Space::Exhausted));
    let sent = send(&mut rig, 2, &[Some("b"), GET, Some("c")]);
    assert_eq!(replies(&sent), ["2 no_space", "4 no_space"]);
    assert_eq!(replies(&confirm_lead(&mut rig, &sent)), ["3 a"]);
}

#[test]
fn a_read_whose_entry_is_not_committed_in_time_gets_busy_and_never_an_unknown_outcome() {
    let mut rig = leader();
    send(&mut rig, 1, &[Some("a"), GET, Some("b")]);
    let stopped = rig.turn(|replica, effects| replica.give_up(effects));
    assert_eq!(sorted_replies(&stopped), ["1 outcome_unknown", "2 busy", "3 outcome_unknown"]);
}

/// The peer repeats a request only after the replies to all earlier ones.
#[test]
fn a_replaced_entry_returns_its_reads_and_writes_in_their_order() {
    let mut rig = leader();
    let last = rig.replica.view().last.0;
    forward(&mut rig, 1, &[Some("a"), GET, Some("b"), GET, Some("c")]);
    assert_eq!(replies(&rig.append(3, 3, (last, 2), vec![noop(last + 1, 3)], last)), [""; 0], "nothing is certain yet");
    let refused = replies(&rig.append(3, 3, (last + 1, 3), Vec::new(), last + 1));
    assert_eq!(refused, [1, 2, 3, 4, 5].map(|id| format!("{id} no_leader")));
}

#[test]
fn a_former_leader_answers_the_reads_of_an_entry_that_its_successor_commits() {
    let mut rig = leader();
    send(&mut rig, 1, &[Some("a"), GET, Some("b")]);
    let last = rig.replica.view().last.0;
    let committed = rig.append(3, 3, (last, 2), vec![noop(last + 1, 3)], last + 1);
    assert_eq!(sorted_replies(&committed), ["1 put", "2 a", "3 put"]);
}

#[test]
fn a_leader_that_hands_over_returns_an_unplaced_read_only_after_the_hand_over() {
    let mut rig = leader();
    forward(&mut rig, 1, &[Some("a"), GET]);
    assert_eq!(replies(&rig.turn(|replica, effects| replica.stop(effects))), [""; 0]);
    assert_eq!(replies(&commit(&mut rig)), ["1 put"]);
    let last = rig.replica.view().last.0;
    assert_eq!(replies(&rig.append(3, 3, (last, 2), Vec::new(), last)), ["2 shutting_down"]);
}

/// The ids of the forwarded requests, each with whether it is an interleaved read.
fn forwards(effects: &Effects) -> Vec<(u64, bool)> {
    let of_event = |event: &ToNet| match event {
        ToNet::Forward { id, is_interleaved, .. } => Some((*id, *is_interleaved)),
        _ => None,
    };
    effects.net.iter().filter_map(of_event).collect()
}

#[test]
fn a_follower_does_not_repeat_a_read_whose_later_writes_may_have_taken_effect() {
    let mut rig = following();
    send(&mut rig, 1, &[Some("a"), GET, Some("b")]);
    let lost = rig.on_net(FromNet::InboundUp { peer: node(2) });
    assert_eq!(replies(&lost), ["1 outcome_unknown", "2 busy", "3 outcome_unknown"]);
    assert_eq!(forwards(&rig.tick()), []);
}

#[test]
fn a_follower_repeats_returned_reads_and_writes_in_their_order() {
    let mut rig = following();
    let sent = forwards(&send(&mut rig, 1, &[Some("a"), GET, Some("b")]));
    assert_eq!(forwards(&rig.append(3, 3, (2, 2), Vec::new(), 2)), [], "the old leader may still answer");
    assert_eq!(forwards(&send(&mut rig, 4, &[GET])), [], "a later read must not overtake them");
    let mut repeated = Vec::new();
    for (id, _) in sent {
        let reply = Reply::refused(ErrorCode::NoLeader, "nothing was done", None);
        repeated.extend(forwards(&rig.on_net(FromNet::ForwardReply { from: node(2), id, reply })));
    }
    assert_eq!(Vec::from_iter(repeated.iter().map(|(_, is_read)| *is_read)), [false, true, false, true]);
}
