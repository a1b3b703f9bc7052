//! The keep-alives that a leader answers without a write, and when their leases end.

use raftkv_api::access::{AccessChange, AccessMode, Caller};
use raftkv_api::{
    Action, CommandKind, Comparison, Instruction, InstructionResult, KeyRange, LeaseCommand, LeaseResult, Lifetime,
    RoutineCondition,
};
use raftkv_base::LeaseId;
use raftkv_base::limits::HEARTBEAT_INTERVAL;

use super::access::{add_user, ask_as, change, codes};
use super::expiry::envelopes;
use super::long_entries::fill;
use super::*;
use crate::AccessSettings;
use crate::limits::TURN_APPLIED_KEYS_MAX;

const LEASE: LeaseId = LeaseId(7);
const TTL_MS: u64 = 2000;
const KEEP: Request = Request::Lease(LeaseCommand::Keep(LEASE));
const END: Request = Request::Lease(LeaseCommand::End(LEASE));
const STEP_MS: u64 = HEARTBEAT_INTERVAL.as_millis() as u64;
const OK: [Option<ErrorCode>; 1] = [None];
const EXPIRED: [Option<ErrorCode>; 1] = [Some(ErrorCode::LeaseExpired)];
const NO_REPLY: [Option<ErrorCode>; 0] = [];

fn grant(ttl_ms: u64) -> Request {
    Instruction::Grant { id: LEASE, ttl_ms }.into()
}

/// Nodes 2 and 3 send `body` in the present term. Returns the effects of the second message.
fn from_majority(rig: &mut Rig, body: Body) -> Effects {
    let term = rig.replica.view().term.0;
    rig.receive(2, term, body.clone());
    rig.receive(3, term, body)
}

fn commit_all(rig: &mut Rig) -> Effects {
    let matched = rig.replica.view().last;
    from_majority(rig, Body::AppendAccepted { matched, round: 0 })
}

fn write(rig: &mut Rig, write: Request) {
    assert_eq!(codes(&rig.ask(write)), NO_REPLY, "it needs the log");
    assert_eq!(codes(&commit_all(rig)), OK);
}

/// The majority answers the heartbeats in `sent`, with promises.
fn reply_to_heartbeats(rig: &mut Rig, sent: &Effects) -> Effects {
    let round = |event: &ToNet| match event {
        ToNet::Send { message: Message { body: Body::Heartbeat { round, .. }, .. } } => Some(*round),
        _ => None,
    };
    let round = sent.net.iter().find_map(round).expect("the leader has sent heartbeats");
    let space = Space::Plenty;
    from_majority(rig, Body::HeartbeatReply { round, digest: None, space, promise_ms: 100, memory: space })
}

/// Lets time pass under a leader with a leader lease. The followers' disks complete nothing.
fn pass_stalled(rig: &mut Rig, ms: u64) {
    for _ in 0..ms / STEP_MS {
        rig.now = rig.now + HEARTBEAT_INTERVAL;
        let sent = rig.tick();
        reply_to_heartbeats(rig, &sent);
    }
}

fn pass(rig: &mut Rig, ms: u64) {
    for _ in 0..ms / STEP_MS {
        pass_stalled(rig, STEP_MS);
        commit_all(rig);
    }
}

/// Returns the last time from now on at which [`LEASE`] still exists.
fn remaining_ms(rig: &mut Rig) -> u64 {
    let has_ended = |_: &u64| {
        pass(rig, STEP_MS);
        rig.replica.store().view().lease_count() == 0
    };
    (0..5 * TTL_MS).step_by(STEP_MS as usize).find(has_ended).expect("the lease ends")
}

/// The time left that a client is told. Both kinds of reads must agree.
fn reported_ms(rig: &mut Rig) -> u64 {
    let reads = [Request::LeaseTimeLeft(LEASE), Instruction::Lease { id: LEASE, with_keys: false }.into()];
    let outcomes = reads.map(|read| {
        let sent = rig.ask(read);
        replies(&reply_to_heartbeats(rig, &sent))[0].1.result.clone().unwrap()
    });
    let [Outcome::TimeLeft { left: Some(left), .. }, Outcome::Routine(result)] = &outcomes else {
        panic!("{outcomes:?}")
    };
    let InstructionResult::Lease { left_ms, .. } = result.returned else { panic!("{result:?}") };
    assert_eq!(left.time, Duration::from_millis(left_ms));
    left_ms
}

/// Its [`LEASE`] has been renewed without a write until now, long after its deadline in the log.
fn leader_with_holder() -> Rig {
    leader_with_holder_at(LEVEL_FLOOR)
}

fn leader_with_holder_at(level: u32) -> Rig {
    let mut rig = leader_at(level);
    write(&mut rig, grant(TTL_MS));
    write(&mut rig, KEEP);
    for _ in 0..4 {
        pass(&mut rig, TTL_MS / 2);
        assert_eq!(codes(&rig.ask(KEEP)), OK);
    }
    rig
}

/// This node loses the lead, and wins a later term. Its first entry of that term is applied, and no later one.
fn fail_over(rig: &mut Rig) {
    let term = rig.replica.view().term.0;
    rig.receive(2, term + 1, Body::AppendAccepted { matched: LogIndex::ZERO, round: 0 });
    rig.win_term(term + 2, [(2, false), (3, false)]);
    commit_all(rig);
    rig.tick();
}

#[test]
fn a_steady_holder_causes_no_entry() {
    let mut rig = leader_with_holder();
    write(&mut rig, Action::put_expiring("k", "v", Lifetime::Lease(LEASE)).into_request(Vec::new()));
    let last = rig.replica.view().last;
    let kept =
        Outcome::Lease { revision: Revision(1), result: LeaseResult::Kept { ttl: Duration::from_millis(TTL_MS) } };
    for _ in 0..10 {
        pass(&mut rig, TTL_MS);
        assert_eq!(replies(&rig.ask(KEEP))[0].1.result, Ok(kept.clone()));
    }
    assert_eq!(rig.replica.view().last, last);
}

#[test]
fn an_idle_leader_plans_to_wake_for_the_end_of_a_lease_before_its_next_heartbeat() {
    let mut rig = leader_with_holder();
    let end = rig.now + Duration::from_millis(TTL_MS + 1);
    pass(&mut rig, TTL_MS);
    assert_eq!(rig.replica.plan_ticks().idle_until, Some(end));
}

#[test]
fn a_dead_holders_lease_ends_on_time() {
    let mut rig = leader_with_holder();
    pass(&mut rig, 500);
    // No tick has seen these milliseconds.
    rig.now = rig.now + Duration::from_millis(20);
    assert_eq!(reported_ms(&mut rig), TTL_MS - 520);
    assert_eq!(remaining_ms(&mut rig), TTL_MS - 550);
    let refused = rig.ask(KEEP);
    assert_eq!((codes(&refused), refused.raft.persists.len()), (EXPIRED.to_vec(), 0));
}

#[test]
fn the_first_keep_alive_goes_through_the_log() {
    let mut rig = leader_at(LEVEL_FLOOR);
    write(&mut rig, grant(TTL_MS));
    pass(&mut rig, 500);
    write(&mut rig, KEEP);
    assert_eq!(remaining_ms(&mut rig), TTL_MS);
}

#[test]
fn keep_alives_are_answered_beside_a_blocked_write() {
    let mut rig = leader_with_holder();
    rig.ask(put());
    for id in 0..4 {
        pass_stalled(&mut rig, TTL_MS / 2);
        assert_eq!(codes(&rig.ask(KEEP)), OK);
        let forwarded = FromNet::Forwarded {
            caller: Default::default(),
            from: node(2),
            instance: crate::testing::instance(2),
            id,
            term: Term(2),
            request: KEEP,
            is_interleaved: false,
            redis_mark: RedisMark::NONE,
        };
        let replies = rig.on_net(forwarded).net;
        assert!(matches!(replies[..], [ToNet::ForwardReply { reply: Reply { result: Ok(_), .. }, .. }]), "{replies:?}");
    }
    assert!(rig.replica.store().view().is_empty(), "the put is still blocked");
}

#[test]
fn a_paused_leader_answers_only_after_a_majority_has_confirmed_its_lead() {
    let mut rig = leader_with_holder();
    rig.now = rig.now + Duration::from_secs(3600);
    let asked = rig.ask(KEEP);
    assert_eq!((codes(&asked), asked.raft.persists.len()), (NO_REPLY.to_vec(), 0));
    assert_eq!(codes(&reply_to_heartbeats(&mut rig, &asked)), OK, "the pause of all nodes counts as a second");

    rig.now = rig.now + Duration::from_secs(3600);
    assert_eq!(codes(&rig.ask(KEEP)), NO_REPLY);
    rig.on_net(link_up(3));
    let last = rig.replica.view().last.0;
    let deposed = rig.append(3, 3, (last, 2), Vec::new(), last);
    assert_eq!(codes(&deposed), NO_REPLY);
    forwarded(&deposed);
}

#[test]
fn a_revocation_during_the_confirmation_refuses_the_keep_alive() {
    let mut rig = leader_with_holder();
    rig.now = rig.now + Duration::from_millis(200);
    let asked = rig.ask(KEEP);
    write(&mut rig, END);
    assert_eq!(codes(&reply_to_heartbeats(&mut rig, &asked)), EXPIRED);
}

#[test]
fn a_keep_alive_that_comes_in_time_saves_its_lease_during_the_confirmation() {
    let mut rig = leader_with_holder();
    pass(&mut rig, TTL_MS - 200);
    rig.now = rig.now + Duration::from_millis(150);
    let asked = rig.ask(KEEP);
    rig.now = rig.now + Duration::from_millis(100);
    rig.tick();
    assert_eq!(codes(&reply_to_heartbeats(&mut rig, &asked)), OK);
    assert_eq!(remaining_ms(&mut rig), TTL_MS);
}

#[test]
fn a_keep_alive_whose_confirmation_outlasts_the_ttl_goes_through_the_log() {
    let mut rig = leader_at(LEVEL_FLOOR);
    write(&mut rig, grant(200));
    write(&mut rig, KEEP);
    rig.now = rig.now + Duration::from_millis(150);
    let asked = rig.ask(KEEP);
    rig.now = rig.now + Duration::from_millis(250);
    assert_eq!(codes(&reply_to_heartbeats(&mut rig, &asked)), NO_REPLY);
    rig.tick();
    assert_eq!(codes(&commit_all(&mut rig)), EXPIRED);
}

/// The delete that `begin_long_delete` begins takes this many turns.
const LONG_DELETE_TURNS: u64 = 16;
/// Three such steps outlast the TTL, and the cluster's clock counts each of them whole.
const LONG_STEP: Duration = Duration::from_millis(900);

fn fill_for_long_delete(rig: &mut Rig) {
    fill(rig, LONG_DELETE_TURNS * TURN_APPLIED_KEYS_MAX);
}

fn long_delete() -> Request {
    Instruction::Clear(KeyRange::prefix("k")).into()
}

fn begin_long_delete(rig: &mut Rig) {
    fill_for_long_delete(rig);
    rig.ask(long_delete());
    commit_all(rig);
    assert!(rig.replica.runs_long_command());
}

/// Returns the replies of the turn that completes the delete.
fn finish_long_delete(rig: &mut Rig) -> Vec<Option<ErrorCode>> {
    loop {
        let replies = codes(&rig.tick());
        if !rig.replica.runs_long_command() {
            return replies;
        }
    }
}

#[test]
fn a_holder_keeps_its_lease_beside_an_entry_that_outlasts_the_ttl() {
    let mut rig = leader_with_holder();
    begin_long_delete(&mut rig);
    let last = rig.replica.view().last;
    for _ in 0..3 {
        rig.now = rig.now + LONG_STEP;
        let asked = rig.ask(KEEP);
        assert_eq!(codes(&asked), NO_REPLY, "a majority must confirm the lead");
        assert_eq!(codes(&reply_to_heartbeats(&mut rig, &asked)), OK);
        assert!(rig.replica.runs_long_command());
    }
    assert_eq!(rig.replica.view().last, last);
    finish_long_delete(&mut rig);
    assert_eq!(remaining_ms(&mut rig), TTL_MS);
}

#[test]
fn a_keep_alive_beside_a_long_entry_overtakes_neither_a_revocation_nor_a_change_of_the_users() {
    for (pending, expected) in [(END, EXPIRED), (Instruction::from(add_user("ann", &[])).into(), OK)] {
        let mut rig = leader_with_holder_at(limits::PEER_PROTOCOL_LEVEL);
        begin_long_delete(&mut rig);
        rig.ask(pending);
        commit_all(&mut rig);
        let asked = rig.ask(KEEP);
        assert_eq!(codes(&reply_to_heartbeats(&mut rig, &asked)), NO_REPLY);
        assert!(rig.replica.runs_long_command());
        finish_long_delete(&mut rig);
        rig.tick();
        assert_eq!(codes(&commit_all(&mut rig)), expected);
    }
}

#[test]
fn a_long_entry_does_not_extend_the_lease_of_a_silent_holder() {
    let mut rig = leader_with_holder();
    begin_long_delete(&mut rig);
    pass_stalled(&mut rig, 2 * STEP_MS);
    finish_long_delete(&mut rig);
    assert_eq!(remaining_ms(&mut rig), TTL_MS - 2 * STEP_MS);
}

#[test]
fn a_long_entry_revives_no_lease_whose_end_is_in_the_log() {
    let mut rig = leader_at(LEVEL_FLOOR);
    fill_for_long_delete(&mut rig);
    write(&mut rig, grant(TTL_MS));
    // The leader looks at the newest mark again after the delete.
    write(&mut rig, KEEP);
    rig.ask(long_delete());
    let delete = rig.replica.view().last;
    pass_stalled(&mut rig, TTL_MS + 2 * STEP_MS);
    assert!(rig.replica.view().last > delete, "the leader has proposed the end");
    from_majority(&mut rig, Body::AppendAccepted { matched: delete, round: 0 });
    assert!(rig.replica.runs_long_command());
    finish_long_delete(&mut rig);
    pass_stalled(&mut rig, STEP_MS);
    assert_eq!(codes(&rig.ask(KEEP)), NO_REPLY);
    assert_eq!(codes(&commit_all(&mut rig)), EXPIRED);
}

#[test]
fn a_first_keep_alive_that_waits_for_a_long_entry_counts_from_its_reply() {
    let mut rig = leader_at(LEVEL_FLOOR);
    let ttl_ms = 2 * STEP_MS;
    write(&mut rig, grant(ttl_ms));
    begin_long_delete(&mut rig);
    assert_eq!(rig.ask(KEEP).raft.persists.len(), 1);
    commit_all(&mut rig);
    pass_stalled(&mut rig, ttl_ms + STEP_MS);
    assert!(rig.replica.runs_long_command());
    finish_long_delete(&mut rig);
    rig.tick();
    assert_eq!(rig.replica.applied(), rig.replica.view().commit);
    rig.tick();
    assert_eq!(remaining_ms(&mut rig), ttl_ms);
}

#[test]
fn a_keep_alive_that_waits_for_a_long_entry_gets_its_ttl_while_another_lease_ends() {
    let mut rig = leader_at(LEVEL_FLOOR);
    fill_for_long_delete(&mut rig);
    let abandoned = LeaseId(8);
    write(&mut rig, Instruction::Grant { id: abandoned, ttl_ms: TTL_MS }.into());
    write(&mut rig, Request::Lease(LeaseCommand::Keep(abandoned)));
    write(&mut rig, grant(TTL_MS));
    rig.ask(long_delete());
    rig.ask(KEEP);
    let keep_alive = rig.replica.view().last;
    pass_stalled(&mut rig, TTL_MS + 2 * STEP_MS);
    assert!(rig.replica.view().last > keep_alive, "the leader has proposed the other end");
    from_majority(&mut rig, Body::AppendAccepted { matched: keep_alive, round: 0 });
    finish_long_delete(&mut rig);
    rig.tick();
    assert_eq!(rig.replica.applied(), keep_alive);
    rig.tick();
    assert_eq!(remaining_ms(&mut rig), TTL_MS);
}

#[test]
fn a_lease_does_not_end_between_a_long_entry_and_the_keep_alive_that_has_waited_for_it() {
    let mut rig = leader_with_holder_at(limits::PEER_PROTOCOL_LEVEL);
    begin_long_delete(&mut rig);
    // The change of the users sends the keep-alive through the log.
    rig.ask(Instruction::from(add_user("ann", &[])).into());
    commit_all(&mut rig);
    pass_stalled(&mut rig, STEP_MS);
    let asked = rig.ask(KEEP);
    assert_eq!(codes(&reply_to_heartbeats(&mut rig, &asked)), NO_REPLY);
    finish_long_delete(&mut rig);
    pass_stalled(&mut rig, TTL_MS + STEP_MS);
    assert_eq!(codes(&commit_all(&mut rig)), OK);
    rig.tick();
    assert_eq!(remaining_ms(&mut rig), TTL_MS);
}

#[test]
fn the_removal_of_a_mark_gets_the_first_capacity_of_a_full_log() {
    let mut rig = leader_with_holder();
    let large = Request::Write(Operation::Put { key: "k".into(), value: vec![0; 1 << 20].into() });
    while !rig.ask(large.clone()).raft.persists.is_empty() {}
    let last = rig.replica.view().last;
    pass_stalled(&mut rig, TTL_MS + STEP_MS);
    assert_eq!(rig.replica.view().last, last);
    commit_all(&mut rig);
    // The next turn has no tick, and a client's write.
    rig.ask(large);
    assert_eq!(rig.replica.view().last.0, last.0 + 3, "the removal and the expiry go with the write");
}

#[test]
fn the_removal_of_a_mark_names_its_caller_because_pending_entries_may_turn_authentication_on() {
    let mut rig = leader_with_holder();
    pass(&mut rig, TTL_MS);
    rig.now = rig.now + HEARTBEAT_INTERVAL;
    let removal = envelopes(rig.tick()).remove(0);
    assert_eq!(removal.commands[0], CommandKind::Caller(Caller::NODE).into());
}

#[test]
fn a_keep_alive_after_the_proposed_removal_is_refused() {
    let mut rig = leader_with_holder();
    pass_stalled(&mut rig, TTL_MS + STEP_MS);
    assert_eq!(codes(&rig.ask(KEEP)), NO_REPLY);
    assert_eq!(codes(&commit_all(&mut rig)), EXPIRED);
}

#[test]
fn a_keep_alive_in_the_log_before_the_removal_renews_the_lease_for_one_ttl() {
    let mut rig = leader_with_holder();
    pass(&mut rig, TTL_MS);
    rig.now = rig.now + Duration::from_millis(STEP_MS);
    assert_eq!(codes(&rig.ask(KEEP)), NO_REPLY);
    let with_keep_alive = rig.replica.view().last;
    pass_stalled(&mut rig, STEP_MS);
    assert!(rig.replica.view().last > with_keep_alive, "the removal follows");
    assert_eq!(codes(&from_majority(&mut rig, Body::AppendAccepted { matched: with_keep_alive, round: 0 })), OK);
    pass_stalled(&mut rig, 500);
    assert_eq!(codes(&rig.ask(KEEP)), OK);
    assert_eq!(remaining_ms(&mut rig), TTL_MS);
}

#[test]
fn a_failover_gives_a_full_ttl_and_the_next_failover_gives_nothing() {
    let mut rig = leader_with_holder();
    fail_over(&mut rig);
    assert_eq!(reported_ms(&mut rig), TTL_MS);
    let end = rig.now + Duration::from_millis(TTL_MS);
    pass(&mut rig, 500);
    fail_over(&mut rig);
    let left_ms = end.since(rig.now).as_millis() as u64;
    assert_eq!(remaining_ms(&mut rig), left_ms / STEP_MS * STEP_MS);
}

#[test]
fn an_outage_after_a_failover_gives_one_grace_period() {
    let mut rig = leader_with_holder_at(LEVEL_FLOOR);
    fail_over(&mut rig);
    commit_all(&mut rig);
    for is_live in [true, false] {
        let term = rig.replica.view().term.0;
        rig.receive(2, term + 1, Body::AppendAccepted { matched: LogIndex::ZERO, round: 0 });
        for _ in 0..2 * TTL_MS / STEP_MS {
            rig.now = rig.now + HEARTBEAT_INTERVAL;
            rig.tick();
        }
        let term = rig.replica.view().term.0;
        rig.win_term(term + 1, [(2, false), (3, false)]);
        commit_all(&mut rig);
        pass(&mut rig, TTL_MS / 2);
        assert_eq!(rig.replica.store().view().has_leases(), is_live);
    }
}

#[test]
fn a_write_reads_the_exact_time_of_a_lease_and_does_not_lengthen_it() {
    let mut rig = leader_with_holder_at(LEVEL_FLOOR);
    write(&mut rig, Action::put_expiring("k", "v", Lifetime::Lease(LEASE)).into_request(Vec::new()));
    pass(&mut rig, 500);
    let left = RoutineCondition::Ttl { key: "k".into(), how: Comparison::Equal, ms: Some(TTL_MS.cast_signed() - 500) };
    let timed_write = Request::from(Instruction::when(vec![left], vec![Instruction::Delete("other".into())]));
    for entries in [2, 1] {
        assert_eq!(envelopes(rig.ask(timed_write.clone())).len(), entries, "the log needs each renewal once");
        let reply = replies(&commit_all(&mut rig))[0].1.result.clone();
        assert!(matches!(&reply, Ok(Outcome::Routine(result)) if result.returned.has_held()), "{reply:?}");
    }
    assert_eq!(remaining_ms(&mut rig), TTL_MS - 500);
}

#[test]
fn a_write_that_reads_the_time_of_a_lease_behind_a_long_entry_does_not_lengthen_it() {
    let mut rig = leader_with_holder_at(LEVEL_FLOOR);
    write(&mut rig, Action::put_expiring("held", "v", Lifetime::Lease(LEASE)).into_request(Vec::new()));
    begin_long_delete(&mut rig);
    pass_stalled(&mut rig, STEP_MS);
    let asked = rig.ask(KEEP);
    assert_eq!(codes(&reply_to_heartbeats(&mut rig, &asked)), OK);
    let left = RoutineCondition::Ttl { key: "held".into(), how: Comparison::Greater, ms: Some(0) };
    let timed_write = Instruction::when(vec![left], vec![Instruction::Delete("other".into())]);
    assert_eq!(envelopes(rig.ask(timed_write.into())).len(), 2, "the renewal precedes the write");
    assert!(rig.replica.runs_long_command());
    pass_stalled(&mut rig, 500);
    assert_eq!(remaining_ms(&mut rig), TTL_MS - 500);
}

#[test]
fn a_new_leader_logs_keep_alives_until_it_has_removed_the_marks() {
    let mut rig = leader_at(LEVEL_FLOOR);
    write(&mut rig, grant(TTL_MS));
    write(&mut rig, KEEP);
    fail_over(&mut rig);
    pass_stalled(&mut rig, 500);
    write(&mut rig, KEEP);
    pass(&mut rig, 500);
    assert_eq!(codes(&rig.ask(KEEP)), OK);
    assert_eq!(remaining_ms(&mut rig), TTL_MS);
}

#[test]
fn a_failed_hand_over_keeps_the_ends_and_the_clock() {
    let mut rig = leader_with_holder();
    rig.ask(put());
    pass_stalled(&mut rig, 100);
    rig.ask(Request::Transfer { to: Some(node(2)) });
    assert_eq!(rig.replica.view().leader, None);
    // The put has an older timestamp, and is applied during the hand-over.
    pass(&mut rig, 400);
    assert_eq!((rig.replica.view().leader, reported_ms(&mut rig)), (Some(node(1)), TTL_MS - 500));
    let asked = rig.ask(KEEP);
    assert_eq!(codes(&asked), NO_REPLY, "the successor may still take over");
    assert_eq!(codes(&reply_to_heartbeats(&mut rig, &asked)), OK);
    assert_eq!(remaining_ms(&mut rig), TTL_MS);
}

#[test]
fn a_new_lease_does_not_inherit_the_end_of_a_revoked_lease_with_its_id() {
    let mut rig = leader_with_holder();
    for request in [END, grant(TTL_MS / 4), KEEP] {
        write(&mut rig, request);
    }
    assert_eq!(remaining_ms(&mut rig), TTL_MS / 4);
}

#[test]
fn the_leader_forgets_a_revoked_lease_before_its_end() {
    let mut rig = leader_with_holder();
    write(&mut rig, END);
    pass(&mut rig, 2 * STEP_MS);
    assert_eq!(rig.replica.keep_alives().row_count(), 0);
}

#[test]
fn each_keep_alive_needs_its_permission() {
    let mut rig = leader_at(LEVEL_FLOOR);
    rig.replica = rig.replica.guarded(AccessSettings { certifies_peers: true, ..AccessSettings::default() });
    let users = [add_user("root", &["root"]), add_user("ann", &[]), add_user("bob", &[])];
    for step in users.into_iter().chain([AccessChange::SetMode(AccessMode::On)]) {
        change(&mut rig, step);
    }
    for request in [grant(TTL_MS), KEEP] {
        ask_as(&mut rig, "ann", request);
        assert_eq!(codes(&commit_all(&mut rig)), OK);
    }
    pass(&mut rig, 500);
    assert_eq!(codes(&ask_as(&mut rig, "ann", KEEP)), OK);
    pass(&mut rig, 500);
    assert_eq!(codes(&ask_as(&mut rig, "bob", KEEP)), [Some(ErrorCode::PermissionDenied)]);
    // Without a leader lease, the refusal waits for the confirmation.
    rig.now = rig.now + Duration::from_millis(200);
    let asked = ask_as(&mut rig, "bob", KEEP);
    assert_eq!(codes(&reply_to_heartbeats(&mut rig, &asked)), [Some(ErrorCode::PermissionDenied)]);
    assert_eq!(remaining_ms(&mut rig), TTL_MS - 700);
}
