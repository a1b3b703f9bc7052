//! The rules by which a replica judges, when it may lack the latest ones.

use std::sync::Arc;

use raftkv_api::access::{AccessChange, AccessMode, AccessReport, AccessStatus, Caller, NewUser, Secret};
use raftkv_api::{
    Command, CommandKind, Envelope, Instruction, InstructionResult, Routine, RoutineResult, Watch, WatchPoll, WriteId,
};
use raftkv_base::{Entry, HardState, SessionId};
use raftkv_interthread::events::Requester;
use raftkv_interthread::users::check_users_confirmed;
use raftkv_raft::LogTail;

use super::*;
use crate::AccessSettings;

fn entry_of(index: u64, command: Command) -> Entry {
    let envelope = Envelope {
        version: command.version(),
        cluster_time_ms: 0,
        date_ms: 0,
        is_from_redis: false,
        commands: vec![command],
    };
    entry(index, 2, EntryKind::Commands, raftkv_api::protobuf::encode_envelope(&envelope))
}

pub fn add_user(name: &str, roles: &[&str]) -> AccessChange {
    let roles = roles.iter().map(|role| role.to_string()).collect();
    AccessChange::AddUser(NewUser { name: name.into(), roles, ..NewUser::default() })
}

/// Entries 2 to 4: a put, the user root, and the start of authentication.
fn history() -> Vec<Entry> {
    let change = |change: AccessChange| CommandKind::Routine(Arc::new(Routine::new(change.into()))).into();
    let commands = [
        Command::from_write(put()),
        change(add_user("root", &["root"])),
        change(AccessChange::SetMode(AccessMode::On)),
    ];
    (2..).zip(commands).map(|(index, command)| entry_of(index, command)).collect()
}

fn waiting_poll() -> Request {
    let mut poll = WatchPoll::default();
    poll.watch = Watch::key("k").from_revision(Revision(1));
    poll.wait = limits::POLL_WAIT_MAX;
    Request::Changes(Box::new(poll))
}

pub fn ask_as(rig: &mut Rig, user: &str, request: Request) -> Effects {
    let caller =
        rig.shared.served.access().identify_certificate(user).map_or(Caller::ANONYMOUS, |identity| identity.caller);
    let origin = Origin { requester: Requester::local(caller), ..Origin::single(CLIENT, 99) };
    rig.on_net(FromNet::Request { origin, request, if_not_leading: IfNotLeading::Forward, delivered_at: Moment::ZERO })
}

pub fn codes(effects: &Effects) -> Vec<Option<ErrorCode>> {
    replies(effects).into_iter().map(|(_, reply)| code(reply)).collect()
}

#[test]
fn a_node_shows_no_key_while_it_replays_the_time_before_authentication() {
    let mut rig = Rig::start(0);
    rig.follow();
    rig.ask(waiting_poll());
    let mut entries = history();
    let later = entries.split_off(1);
    assert_eq!(codes(&rig.append(2, 2, (1, 1), entries, 4)), []);
    assert_eq!((rig.replica.applied(), rig.shared.served.intact_revision()), (LogIndex(2), None));
    assert_ne!(rig.replica.plan_ticks().extra_tick_at, Some(rig.now));
    assert_eq!(codes(&rig.append(2, 2, (2, 2), later, 4)), [Some(ErrorCode::LoginRequired)]);
    assert_eq!(rig.shared.served.intact_revision(), Some(Revision(1)));
}

#[test]
fn a_restarted_node_hides_its_keys_until_it_has_a_leader_with_users_and_without() {
    for count in [1, 2] {
        let mut entries = vec![entry(1, 1, EntryKind::Members, members().encode())];
        entries.extend(history().into_iter().take(count));
        let (term_runs, last_index) =
            (vec![(LogIndex(1), Term(1)), (LogIndex(2), Term(2))], LogIndex(entries.len() as u64));
        let recovered = Recovered {
            hard_state: HardState { term: Term(2), vote: None },
            log: LogTail { term_runs, last_index, entries, ..LogTail::default() },
            members: vec![(LogIndex(1), Arc::new(members()))],
            ..Recovered::default()
        };
        let mut rig = Rig::recovered(recovered, 0);
        rig.ask(waiting_poll());
        assert_eq!(rig.shared.served.intact_revision(), None);
        rig.engine.end_wait(Origin::single(CLIENT, 0).address);
        rig.now = rig.engine.deadline().unwrap();
        let ended = codes(&rig.tick());
        assert_eq!(ended, [Some(ErrorCode::NoLeader)]);
        assert!(rig.replica.is_idle());
    }
}

pub fn change(rig: &mut Rig, change: AccessChange) {
    rig.ask(Instruction::from(change).into());
    assert_eq!(codes(&commit(rig)), [None]);
}

#[test]
fn a_leader_that_has_not_applied_its_users_logs_the_list_of_a_user_as_one_command() {
    let mut rig = leader_at(limits::PEER_PROTOCOL_LEVEL);
    let origin = Origin { requester: Requester::local(Caller(3)), ..Origin::single(CLIENT, 99) };
    let request = Request::Writes(vec![raftkv_api::Operation::Delete { key: "k".into() }; 2]);
    let effects = rig.on_net(FromNet::Request {
        origin,
        request,
        if_not_leading: IfNotLeading::Forward,
        delivered_at: Moment::ZERO,
    });
    let logged = raftkv_api::protobuf::decode_envelope(effects.raft.persists[0].entries[0].data.clone()).unwrap();
    let kinds = Vec::from_iter(logged.commands.into_iter().map(|command| command.kind));
    assert_eq!(kinds, [CommandKind::Caller(Caller(3)), CommandKind::List]);
}

#[test]
fn a_leader_refuses_a_request_of_redis_only_if_its_keys_have_another_prefix() {
    let mut rig = leader_at(limits::PEER_PROTOCOL_LEVEL);
    change(&mut rig, AccessChange::SetRedisPrefix("new/".into()));
    let outdated = [RedisMark::EMPTY_PREFIX, RedisMark::from_prefix(b"old/")];
    let valid = [RedisMark::from_prefix(b"new/"), RedisMark::ANY_PREFIX, RedisMark::NONE];
    for (redis_mark, id) in outdated.into_iter().chain(valid).zip(1..) {
        let effects = rig.on_net(FromNet::Forwarded {
            caller: Caller::ANONYMOUS,
            from: node(2),
            instance: instance(2),
            id,
            term: rig.replica.view().term,
            request: put(),
            is_interleaved: false,
            redis_mark,
        });
        let refusal = effects.net.iter().find_map(|event| match event {
            ToNet::ForwardReply { reply, .. } => code(reply),
            _ => None,
        });
        assert_eq!(refusal, outdated.contains(&redis_mark).then_some(ErrorCode::Busy), "{redis_mark:?}");
    }
}

/// A new leader whose last entry before its term sets a prefix for Redis. It has got two writes with the former prefix: one of its own
/// client, and one from node 2.
fn new_leader_with_writes_of_redis() -> Rig {
    let mut rig = Rig::start(0);
    rig.follow();
    let change = CommandKind::Routine(Arc::new(Routine::new(AccessChange::SetRedisPrefix("new/".into()).into())));
    rig.append(2, 2, (1, 1), vec![entry_of(2, change.into())], 1);
    rig.win_term(3, [(2, false), (3, false)]);
    let redis_mark = RedisMark::EMPTY_PREFIX;
    let forwarded = rig.on_net(FromNet::Forwarded {
        caller: Caller::ANONYMOUS,
        from: node(2),
        instance: instance(2),
        id: 7,
        term: Term(3),
        request: put(),
        is_interleaved: false,
        redis_mark,
    });
    let own = rig.on_net(FromNet::Request {
        origin: Origin { redis_mark, ..Origin::single(CLIENT, 99) },
        request: put(),
        if_not_leading: IfNotLeading::Forward,
        delivered_at: Moment::ZERO,
    });
    assert!(forwarded.raft.persists.is_empty() && own.raft.persists.is_empty(), "a write has entered the log");
    rig
}

/// The errors for own clients and for other nodes.
fn refusals(effects: Effects) -> impl Iterator<Item = raftkv_api::Error> {
    effects.net.into_iter().filter_map(|event| match event {
        ToNet::Reply { reply, .. } | ToNet::ForwardReply { reply, .. } => reply.result.err(),
        _ => None,
    })
}

fn assert_that_both_writes_are_busy(refusals: &[raftkv_api::Error], cause: &str) {
    let is_right = |error: &raftkv_api::Error| error.code == ErrorCode::Busy && error.message.contains(cause);
    assert!(refusals.len() == 2 && refusals.iter().all(is_right), "{refusals:?}");
}

#[test]
fn a_new_leader_judges_the_prefix_of_redis_only_after_the_entries_of_earlier_terms() {
    let mut rig = new_leader_with_writes_of_redis();
    let matched = rig.replica.view().last;
    for voter in [2, 3] {
        rig.receive(voter, 3, Body::AppendAccepted { matched, round: 0 });
    }
    assert_eq!(rig.replica.plan_ticks().extra_tick_at, Some(rig.now));
    assert_that_both_writes_are_busy(&Vec::from_iter(refusals(rig.tick())), "has just changed");
}

#[test]
fn a_new_leader_that_commits_nothing_refuses_the_held_requests_of_redis_with_the_cause() {
    let mut rig = new_leader_with_writes_of_redis();
    let (end, mut refused) = (rig.now + 2 * limits::REQUEST_TIMEOUT, Vec::new());
    while rig.now < end {
        rig.now = rig.now + limits::HEARTBEAT_INTERVAL;
        refused.extend(refusals(rig.tick()));
        for voter in [2, 3] {
            let (space, memory) = (raftkv_base::Space::Plenty, raftkv_base::Space::Plenty);
            let alive = Body::HeartbeatReply { round: 0, digest: None, space, promise_ms: 0, memory };
            refused.extend(refusals(rig.receive(voter, 3, alive)));
        }
    }
    assert_that_both_writes_are_busy(&refused, "has not applied its log yet");
}

#[test]
fn authentication_needs_certified_peers_also_within_a_session() {
    let mut rig = leader_at(limits::PEER_PROTOCOL_LEVEL);
    change(&mut rig, add_user("root", &["root"]));
    let enable = Request::from(Instruction::from(AccessChange::SetMode(AccessMode::On)));
    let numbered = enable.clone().numbered(Some(WriteId { session: SessionId(1), number: 1, confirmed: 0 }));
    for request in [enable, numbered] {
        assert_eq!(codes(&rig.ask(request)), [Some(ErrorCode::BadArguments)]);
    }
}

/// Authentication is on, and the user ann has no role.
fn leader_with_users() -> Rig {
    let mut rig = leader_at(limits::PEER_PROTOCOL_LEVEL);
    rig.replica = rig.replica.guarded(AccessSettings { certifies_peers: true, ..AccessSettings::default() });
    for step in [add_user("root", &["root"]), add_user("ann", &[]), AccessChange::SetMode(AccessMode::On)] {
        change(&mut rig, step);
    }
    rig
}

#[test]
fn a_leader_without_a_lease_confirms_a_refusal_and_logs_nothing() {
    let mut rig = leader_with_users();
    let last = rig.replica.view().last;
    let asked = ask_as(&mut rig, "ann", put());
    assert_eq!((codes(&asked), rig.replica.view().last), (vec![], last));
    let round = |event: &ToNet| match event {
        ToNet::Send { message: Message { body: Body::Heartbeat { round, .. }, .. } } => Some(*round),
        _ => None,
    };
    let round = asked.net.iter().find_map(round).expect("the leader asks the majority");
    rig.receive(2, 2, Body::AppendAccepted { matched: last, round });
    assert_eq!(
        codes(&rig.receive(3, 2, Body::AppendAccepted { matched: last, round })),
        [Some(ErrorCode::PermissionDenied)]
    );

    ask_as(&mut rig, "ann", put());
    assert_eq!(codes(&rig.append(3, 3, (last.0, 2), Vec::new(), last.0)), [Some(ErrorCode::NoLeader)]);
}

#[test]
fn two_changes_cannot_remove_the_last_logins_of_root_together_unless_it_has_a_certificate() {
    let mut rig = leader_at(limits::PEER_PROTOCOL_LEVEL);
    let add =
        |label: &str| AccessChange::AddToken { user: "root".into(), label: label.into(), digest: Secret::new(label) };
    let remove = |label: &str| {
        Request::from(Instruction::from(AccessChange::RemoveToken { user: "root".into(), label: label.into() }))
    };
    for step in [add_user("root", &["root"]), add("a"), add("b"), AccessChange::SetMode(AccessMode::Trial)] {
        change(&mut rig, step);
    }
    assert_eq!(codes(&rig.ask(remove("a"))), []);
    assert_eq!(codes(&rig.ask(remove("b"))), [Some(ErrorCode::Busy)]);
    assert_eq!(codes(&commit(&mut rig)), [None]);
    assert_eq!(codes(&rig.ask(remove("b"))), [Some(ErrorCode::BadArguments)]);
    ask_as(&mut rig, "root", remove("b"));
    assert_eq!(codes(&commit(&mut rig)), [None]);
}

#[test]
fn a_follower_with_certificates_asks_its_leader_before_it_refuses_an_anonymous_client() {
    for (certifies_peers, at_once) in [(false, vec![Some(ErrorCode::LoginRequired)]), (true, vec![])] {
        let mut rig = Rig::start(0);
        rig.replica = rig.replica.guarded(AccessSettings { certifies_peers, ..AccessSettings::default() });
        rig.follow();
        rig.append(2, 2, (1, 1), history(), 4);
        assert_eq!(codes(&rig.ask(put())), at_once);
    }
}

#[test]
fn the_poll_of_a_missing_set_needs_a_login_first() {
    let mut rig = Rig::start(0);
    rig.follow();
    rig.append(2, 2, (1, 1), history(), 4);
    let poll = raftkv_api::WatchSetCall { number: 1, ..Default::default() };
    assert_eq!(codes(&rig.ask(Request::WatchSet(Box::new(poll)))), [Some(ErrorCode::LoginRequired)]);
}

#[test]
fn a_trial_of_the_rules_counts_each_waiting_poll_that_lacks_a_right() {
    let mut rig = Rig::start(0);
    rig.follow();
    let mut entries = history();
    let trial = Routine::new(AccessChange::SetMode(AccessMode::Trial).into());
    entries[2] = entry_of(4, CommandKind::Routine(Arc::new(trial)).into());
    rig.append(2, 2, (1, 1), entries, 4);
    for count in 1..=2 {
        rig.ask(waiting_poll());
        assert_eq!(rig.shared.access_counters.trial_refusals.load(std::sync::atomic::Ordering::Relaxed), count);
    }
}

#[test]
fn only_root_may_wait_for_a_hand_over_that_has_begun() {
    let mut rig = leader_with_users();
    let transfer = Request::Transfer { to: Some(node(2)) };
    assert_eq!(codes(&ask_as(&mut rig, "root", transfer.clone())), []);
    assert_eq!(rig.replica.view().leader, None);
    assert_eq!(codes(&ask_as(&mut rig, "ann", transfer.clone())), [Some(ErrorCode::PermissionDenied)]);
    assert_eq!(codes(&ask_as(&mut rig, "root", transfer)), []);
}

#[test]
fn a_new_leader_that_has_not_applied_the_first_user_hands_over_for_nobody() {
    let mut rig = Rig::start(0);
    rig.follow();
    rig.append(2, 2, (1, 1), history(), 1);
    rig.win_term(3, [(2, false), (3, false)]);
    assert_eq!(codes(&rig.ask(Request::Transfer { to: Some(node(2)) })), [Some(ErrorCode::Busy)]);
}

fn follower_with_users() -> Rig {
    let mut rig = Rig::start(0);
    rig.follow();
    rig.append(2, 2, (1, 1), history().into_iter().take(1).collect(), 2);
    rig.tick();
    rig
}

fn status_with(changes: u64) -> Outcome {
    let returned =
        InstructionResult::Access(AccessReport::Status(AccessStatus { mode: AccessMode::On, changes }).into());
    let revision = Revision(1);
    Outcome::Routine(RoutineResult { began: revision, revision, oldest: revision, returned }.into())
}

#[test]
fn a_follower_doubts_its_users_if_the_leader_has_counted_more_changes() {
    let rig = follower_with_users();
    let of_leader = status_with(rig.shared.served.access().changes() + 1);
    assert_eq!(check_users_confirmed(&rig.shared, Ok(of_leader)).unwrap_err().code, ErrorCode::NoLeader);
}

#[test]
fn a_follower_doubts_its_users_as_soon_as_it_forwards_its_reads() {
    let mut rig = follower_with_users();
    let confirmation = status_with(rig.shared.served.access().changes());
    assert_eq!(check_users_confirmed(&rig.shared, Ok(confirmation.clone())), Ok(()));
    rig.receive(2, 2, Body::LogDropped { start: LogIndex(9) });
    rig.ask_with(Request::for_revision(), IfNotLeading::Read);
    assert_eq!(check_users_confirmed(&rig.shared, Ok(confirmation)).unwrap_err().code, ErrorCode::NoLeader);
}
