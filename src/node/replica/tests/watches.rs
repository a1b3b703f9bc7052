//! When the polls of watches get their replies.

use raftkv_api::{KeyRange, Watch, WatchCursor, WatchPoll, WatchSetCall};
use raftkv_base::limits::{EXPIRY_LEVEL, POLL_WAIT_MAX};
use raftkv_kv::{LoadedState, SnapshotAbout, Store};

use super::*;
use crate::HistoryBudget;
use crate::testing::{members, noop};

fn waiting_poll() -> Box<WatchPoll> {
    Box::new({
        let mut poll = WatchPoll::default();
        poll.watch = Watch::key("k").from_revision(Revision(1));
        poll.wait = POLL_WAIT_MAX;
        poll
    })
}

/// The revisions of the changes in each reply to a poll.
fn pages(effects: &Effects) -> Vec<Vec<u64>> {
    let page = |(_, reply): (u64, &Reply)| match reply.result.as_ref().unwrap() {
        Outcome::Changes { page, .. } => Some(page.changes.iter().map(|change| change.revision.0).collect()),
        _ => None,
    };
    replies(effects).into_iter().filter_map(page).collect()
}

#[test]
fn a_waiting_poll_outlasts_the_trim_of_other_keys() {
    let mut rig = leader_at(LEVEL_FLOOR);
    rig.replica = rig.replica.keeping_history(HistoryBudget { bytes_max: 0, ..HistoryBudget::default() });
    rig.ask(Request::Changes(waiting_poll()));
    rig.ask(Request::Write(Operation::Put { key: "other".into(), value: "v".into() }));
    assert!([commit(&mut rig), rig.tick(), commit(&mut rig), rig.ask(put())].iter().all(|turn| pages(turn).is_empty()));
    assert_eq!(rig.replica.store().view().oldest_revision(), Revision(1));
    assert_eq!(pages(&commit(&mut rig)), [[2]]);
}

#[test]
fn the_poll_of_a_closed_connection_leaves_nothing_behind() {
    let mut rig = leader_at(LEVEL_FLOOR);
    assert!(pages(&rig.ask(Request::Changes(waiting_poll()))).is_empty() && rig.shared.watch_index.has_sets());
    rig.engine.close(Origin::single(CLIENT, 0).address);
    assert_eq!(pages(&rig.tick()).len(), 1);
    rig.now = rig.engine.deadline().unwrap();
    rig.tick();
    assert!(!rig.shared.watch_index.has_sets());
}

#[test]
fn a_follower_asks_the_leader_where_now_is() {
    let mut rig = Rig::start(0);
    rig.follow();
    let effects = rig.ask_with(WatchCursor::new(Watch::key("k")).request(POLL_WAIT_MAX), IfNotLeading::Read);
    assert!(replies(&effects).is_empty() && !rig.replica.is_idle());
}

#[test]
fn a_waiting_poll_gets_the_changes_in_an_installed_state() {
    let mut rig = leader_at(LEVEL_FLOOR);
    assert!(pages(&rig.ask(Request::Changes(waiting_poll()))).is_empty());
    let mut store = Store::new();
    store.on_level(EXPIRY_LEVEL);
    store.apply(&Operation::Put { key: "k".into(), value: "v".into() }.into());
    let last = noop(rig.replica.applied().0, 2).id();
    let about = SnapshotAbout::new(&store.freeze(), last, EXPIRY_LEVEL, 0, (LogIndex(1), members().into()));
    let effects = rig.turn(|replica, _| replica.restore(LoadedState { about, store }));
    assert_eq!(pages(&effects), [[1]]);
}

#[test]
fn a_follower_asks_for_the_commit_of_a_watched_key_and_of_no_other() {
    let mut rig = Rig::start(0);
    rig.follow();
    rig.append(2, 2, (1, 1), vec![entry(2, 2, EntryKind::Level, EXPIRY_LEVEL.to_be_bytes().to_vec().into())], 2);
    rig.ask(Request::Changes(waiting_poll()));
    let mut token_after = |index, key: &'static str| {
        let commands = vec![Operation::Put { key: key.into(), value: "v".into() }.into()];
        let data = raftkv_api::protobuf::encode_envelope(&raftkv_api::Envelope {
            version: 1,
            cluster_time_ms: 1,
            date_ms: 0,
            is_from_redis: false,
            commands,
        });
        let effects = rig.append(2, 2, (index - 1, 2), vec![entry(index, 2, EntryKind::Commands, data)], 2);
        effects.net.into_iter().find_map(|event| match event {
            ToNet::Send { message: Message { body: Body::ReadIndex { token }, .. } } => Some(token),
            _ => None,
        })
    };
    assert_eq!(token_after(3, "other"), None);
    let token = token_after(4, "k").expect("the follower asks");
    assert_eq!(pages(&rig.receive(2, 2, Body::ReadIndexReply { token, index: LogIndex(4) })), [[2]]);
}

/// Adds a watch to the set. Returns the error codes of all replies that this causes.
fn add_to_set(rig: &mut Rig, number: u64, watch: Watch) -> Vec<Option<ErrorCode>> {
    turns_of_adding(rig, number, watch).iter().flat_map(replies).map(|(_, reply)| code(reply)).collect()
}

fn turns_of_adding(rig: &mut Rig, number: u64, watch: Watch) -> Vec<Effects> {
    let call = WatchSetCall { number, add: vec![(number + 1, watch)], ..WatchSetCall::default() };
    let mut turns = vec![rig.ask_with(Request::WatchSet(Box::new(call)), IfNotLeading::Read)];
    let heartbeats = turns[0].net.iter().filter_map(|event| match event {
        ToNet::Send { message: Message { body: Body::Heartbeat { round, .. }, .. } } => Some(*round),
        _ => None,
    });
    let round = heartbeats.max().expect("a change of a set is confirmed like a read");
    for voter in [2, 3] {
        let (space, memory) = (Space::Plenty, Space::Plenty);
        turns.push(rig.receive(voter, 2, Body::HeartbeatReply { round, digest: None, space, promise_ms: 0, memory }));
    }
    turns
}

#[test]
fn an_old_watch_that_joins_a_waiting_set_gets_the_changes_that_the_set_has_slept_through() {
    let mut rig = leader_at(LEVEL_FLOOR);
    add_to_set(&mut rig, 0, Watch::key("a"));
    let poll = WatchSetCall { number: 1, wait: POLL_WAIT_MAX, ..WatchSetCall::default() };
    rig.ask_with(Request::WatchSet(Box::new(poll)), IfNotLeading::Read);
    rig.ask(Request::Write(Operation::Put { key: "b".into(), value: "v".into() }));
    commit(&mut rig);
    let turns = turns_of_adding(&mut rig, 1, Watch::key("b").from_revision(Revision(1)));
    let events = turns.iter().flat_map(replies).flat_map(|(_, reply)| match &reply.result {
        Ok(Outcome::WatchSet { page, .. }) => page.events.iter().map(|(change, ids)| (change.revision, ids.clone())),
        other => panic!("{other:?}"),
    });
    assert_eq!(Vec::from_iter(events), [(Revision(1), vec![2])]);
}

#[test]
fn a_replaced_set_gives_its_share_of_the_budget_back() {
    let mut rig = leader_at(LEVEL_FLOOR);
    add_to_set(&mut rig, 0, Watch::key("a"));
    let of_one_key = rig.shared.watch_index.lock().sets_bytes();
    add_to_set(&mut rig, 1, Watch::range(KeyRange::between("a1", "c")));
    assert!(rig.shared.watch_index.lock().sets_bytes() > 2 * of_one_key, "such a range needs more than a key");
    add_to_set(&mut rig, 0, Watch::key("b"));
    rig.tick();
    assert_eq!(rig.shared.watch_index.lock().sets_bytes(), of_one_key);
}

#[test]
fn a_change_of_a_set_ends_its_waiting_poll() {
    let mut rig = leader_at(LEVEL_FLOOR);
    assert_eq!(add_to_set(&mut rig, 0, Watch::key("a")), [None]);
    let poll = WatchSetCall { number: 1, wait: POLL_WAIT_MAX, ..WatchSetCall::default() };
    assert!(replies(&rig.ask_with(Request::WatchSet(Box::new(poll)), IfNotLeading::Read)).is_empty());
    assert_eq!(add_to_set(&mut rig, 1, Watch::key("b")).len(), 2, "the poll would sleep through a change of b");
}

/// Old watches share a group until a poll has searched for them. The history is too long for any group to catch up.
#[test]
fn a_set_takes_a_bounded_number_of_old_watches_that_still_catch_up() {
    let mut rig = leader_at(LEVEL_FLOOR);
    for _ in 0..100 {
        rig.ask(Request::Write(Operation::Put { key: "k".into(), value: vec![0; 300_000].into() }));
        commit(&mut rig);
    }
    let is_refused = |number: &u64| {
        if add_to_set(&mut rig, *number, Watch::key("k").from_revision(Revision(1))) == [Some(ErrorCode::Busy)] {
            return true;
        }
        let poll = WatchSetCall { number: number + 1, ..WatchSetCall::default() };
        let page = rig.ask_with(Request::WatchSet(Box::new(poll)), IfNotLeading::Read);
        assert_eq!(Vec::from_iter(replies(&page).into_iter().map(|(_, reply)| code(reply))), [None]);
        false
    };
    let refused = (0..1000).step_by(2).find(is_refused).expect("the number of groups has a limit");
    assert!(refused / 2 >= 64, "only {} old watches were taken", refused / 2);
    assert_eq!(add_to_set(&mut rig, refused, Watch::key("k")), [None], "a watch from now on is no burden");
}
