//! The cluster's time, and the entries that make keys expire.

use raftkv_api::{Action, Command, CommandKind, Envelope, Instruction, LeaseCommand, Lifetime};
use raftkv_base::limits::ETCD_LEVEL;

use super::*;

fn put_for(ttl_ms: u64) -> Request {
    Action::put_expiring("k", "v", Lifetime::Ttl(Duration::from_millis(ttl_ms))).into_request(Vec::new())
}

pub(super) fn envelopes(effects: Effects) -> Vec<Envelope> {
    let entries = effects.raft.persists.into_iter().flat_map(|persist| persist.entries);
    let commands = entries.filter(|entry| entry.kind == EntryKind::Commands);
    commands.map(|entry| raftkv_api::protobuf::decode_envelope(entry.data).unwrap()).collect()
}

/// Ticks until the leader proposes something. Returns the time until then, in ms.
fn await_proposal(rig: &mut Rig) -> u64 {
    let proposes = |_: &u64| {
        commit(rig);
        rig.now = rig.now + Duration::from_millis(10);
        envelopes(rig.tick()).iter().any(|envelope| envelope.commands == [CommandKind::Expire.into()])
    };
    (10..100_000).step_by(10).find(proposes).expect("the leader proposes an expiry")
}

#[test]
fn a_key_stays_until_the_leaders_entry_is_applied() {
    let mut rig = leader_at(LEVEL_FLOOR);
    rig.ask(put_for(100));
    assert_eq!((await_proposal(&mut rig), rig.replica.store().view().len()), (110, 1));
    assert!(envelopes(rig.tick()).is_empty(), "one entry is enough");
    commit(&mut rig);
    assert!(rig.replica.store().view().is_empty());
}

#[test]
fn an_idle_leader_plans_to_wake_for_an_expiry_before_its_next_heartbeat() {
    let mut rig = leader_at(LEVEL_FLOOR);
    rig.ask(put_for(100));
    commit(&mut rig);
    let put_at = rig.now;
    rig.now = put_at + Duration::from_millis(80);
    assert!(envelopes(rig.tick()).is_empty());
    rig.now = rig.replica.plan_ticks().idle_until.expect("nothing waits");
    assert_eq!(rig.now.since(put_at), Duration::from_millis(101));
    assert_eq!(envelopes(rig.tick())[0].commands, [CommandKind::Expire.into()]);
}

#[test]
fn an_idle_log_gets_timestamps_while_a_key_can_expire() {
    let mut rig = leader_at(LEVEL_FLOOR);
    rig.ask(put_for(8000));
    assert_eq!(await_proposal(&mut rig), 1000);
}

#[test]
fn a_peer_that_connects_gets_a_timestamp_at_once() {
    let mut rig = leader_at(LEVEL_FLOOR);
    rig.ask(put_for(8000));
    commit(&mut rig);
    let link_up = FromNet::LinkUp {
        peer: node(2),
        level: LEVEL_FLOOR,
        hold: None,
        data_bytes_max: 0,
        instance: instance(2),
        is_new: false,
    };
    rig.replica.begin_turn(rig.now);
    rig.replica.on_net(link_up, &mut Effects::default());
    assert_eq!(await_proposal(&mut rig), 10);
}

#[test]
fn a_new_leader_writes_no_timestamp_before_it_has_applied_the_older_entries() {
    let mut rig = Rig::start(0);
    rig.assume_floor();
    rig.win([(2, false), (3, false)]);
    assert_eq!(envelopes(rig.ask(put()))[0].cluster_time_ms, 0);
    commit(&mut rig);
    assert_ne!(envelopes(rig.ask(put()))[0].cluster_time_ms, 0);
}

/// The first command of a leader that had a lease of 1 s, and then has known no leader for `leaderless_ms`.
fn first_command_after_outage(leaderless_ms: u64) -> CommandKind {
    let mut rig = leader_at(LEVEL_FLOOR);
    rig.ask(Request::Lease(LeaseCommand::Grant { ttl: Duration::from_secs(1) }));
    commit(&mut rig);
    rig.receive(2, 3, Body::AppendAccepted { matched: LogIndex::ZERO, round: 0 });
    for _ in 0..leaderless_ms / 10 {
        rig.now = rig.now + Duration::from_millis(10);
        rig.tick();
    }
    rig.win_term(4, [(2, false), (3, false)]);
    let next_command = |_| {
        let matched = rig.replica.view().last;
        let mut made = Vec::new();
        for peer in [2, 3] {
            made.extend(envelopes(rig.receive(peer, 4, Body::AppendAccepted { matched, round: 0 })));
        }
        rig.now = rig.now + Duration::from_millis(10);
        made.into_iter().chain(envelopes(rig.tick())).flat_map(|envelope| envelope.commands).next()
    };
    (0..200).find_map(next_command).expect("the leader proposes something").kind
}

#[test]
fn after_a_long_outage_the_leader_extends_the_leases_before_any_expires() {
    let is_extension = |kind| matches!(kind, CommandKind::Routine(routine) if matches!(routine.root(), Instruction::ExtendLeases { .. }));
    assert!(is_extension(first_command_after_outage(1900)), "the election timeout counts too");
    assert_eq!(first_command_after_outage(500), CommandKind::Expire);
}

#[test]
fn a_node_that_has_just_started_assumes_no_outage_after_a_timestamp_of_its_leader() {
    for (cluster_time_ms, extends) in [(0, true), (5, false)] {
        let grant = Command::from_write(Request::Lease(LeaseCommand::Grant { ttl: Duration::from_secs(60) }));
        let envelope = Envelope {
            version: grant.version(),
            cluster_time_ms,
            commands: vec![grant],
            date_ms: 0,
            is_from_redis: false,
        };
        let entries = vec![
            entry(2, 2, EntryKind::Level, ETCD_LEVEL.to_be_bytes().to_vec().into()),
            entry(3, 2, EntryKind::Commands, raftkv_api::protobuf::encode_envelope(&envelope)),
        ];
        let mut rig = Rig::start(0);
        rig.follow();
        rig.append(2, 2, (1, 1), entries, 3);
        rig.win_term(3, [(2, false), (3, false)]);
        let matched = rig.replica.view().last;
        let mut made = Vec::new();
        for peer in [2, 3] {
            made.extend(envelopes(rig.receive(peer, 3, Body::AppendAccepted { matched, round: 0 })));
        }
        made.extend(envelopes(rig.tick()));
        let mut routines = made.iter().flat_map(|envelope| &envelope.commands).filter_map(Command::routine);
        assert_eq!(routines.any(|routine| matches!(routine.root(), Instruction::ExtendLeases { .. })), extends);
    }
}
