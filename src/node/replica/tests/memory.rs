//! A node whose limits on the memory change while it runs, or whose log was written for more memory.

use raftkv_api::Envelope;
use raftkv_api::incident::PeerNote;
use raftkv_api::protobuf::encode_envelope;
use raftkv_base::limits::LEAN_STORAGE_LEVEL;
use raftkv_interthread::open_lists::ListPart;

use super::history_space::flooded_leader;
use super::*;
use crate::testing::put_entry;
use crate::{MemoryLimits, MemoryUse};

const MB: u64 = 1_000_000;

fn limits_of(memory_bytes: u64) -> MemoryLimits {
    let data_bytes = memory_bytes / 2;
    MemoryLimits { memory_bytes, usable_bytes: memory_bytes, data_bytes, default_data_bytes: data_bytes }
}

fn limit_data(rig: &mut Rig, data_bytes: u64) -> Effects {
    rig.replica.on_memory_limits(limits_of(2 * data_bytes));
    rig.tick()
}

fn announced(effects: Effects) -> Option<u64> {
    effects.net.into_iter().find_map(|event| match event {
        ToNet::Tell { to: None, note: PeerNote::DataLimit { bytes, .. } } => Some(bytes),
        _ => None,
    })
}

fn is_added(rig: &mut Rig, key: &'static str) -> bool {
    let effects = rig.ask(Request::Write(Operation::Put { key: key.into(), value: vec![0; 30_000].into() }));
    commit(rig);
    replies(&effects).is_empty()
}

fn history_bytes(rig: &Rig) -> u64 {
    rig.replica.store().view().history().unwrap().stored_bytes()
}

#[test]
fn a_lower_limit_of_any_voter_refuses_growth_and_trims_the_history_until_it_rises_again() {
    let of_leader = |rig: &mut Rig, bytes| drop(limit_data(rig, bytes));
    let of_follower = |rig: &mut Rig, bytes| {
        rig.on_net(FromNet::Told { from: node(5), note: PeerNote::DataLimit { sent: rig.now, bytes } });
        rig.tick();
    };
    for set_limit in [of_leader, of_follower] {
        let mut rig = flooded_leader(LEVEL_FLOOR);
        set_limit(&mut rig, 100_000);
        assert!(is_added(&mut rig, "a") && history_bytes(&rig) > 50_000);
        set_limit(&mut rig, 20_000);
        assert!(!is_added(&mut rig, "b") && history_bytes(&rig) <= 3000);
        assert!(rig.replica.store().view().get(b"a").is_some());
        set_limit(&mut rig, 100_000);
        assert!(is_added(&mut rig, "b"));
    }
}

#[test]
fn a_sample_of_the_memory_publishes_the_spare_memory_and_a_history_that_drops_recent_writes() {
    let mut rig = flooded_leader(LEVEL_FLOOR);
    rig.replica.on_memory_limits(limits_of(1000 * MB));
    let sample = |rig: &mut Rig| {
        let memory = MemoryUse { resident: 300 * MB, limit: 1000 * MB };
        rig.turn(|replica, effects| replica.on_resident(memory, effects));
        rig.shared.memory.has_short_history()
    };
    assert!(!sample(&mut rig));
    assert_eq!(rig.shared.memory.shares().spare_bytes() as u64 / MB, 400 - 75, "the history will take its share");
    assert!(is_added(&mut rig, "a") && is_added(&mut rig, "a") && is_added(&mut rig, "a"));
    limit_data(&mut rig, 1);
    commit(&mut rig);
    assert!(sample(&mut rig));
}

struct ListOfAllKeys;

impl ListPart for ListOfAllKeys {
    fn kept_bytes_max(&self) -> usize {
        usize::MAX
    }

    fn free_some(&mut self, _: &mut usize) {}
}

#[test]
fn a_defragmentation_ends_an_open_list_only_if_its_copies_do_not_fit_and_buffers_cause_none() {
    for (limit, buffer_bytes, is_ended) in [(100 * MB, 0, false), (MB, 0, true), (MB, MB, false)] {
        let mut rig = flooded_leader(LEVEL_FLOOR);
        assert!(is_added(&mut rig, "a"));
        let mut list = rig.shared.open_lists.open();
        list.park(Box::new(ListOfAllKeys), 0);
        rig.shared.memory.reply_bytes.replace(&mut 0, buffer_bytes as usize);
        for resident in [0, limit / 100 * 89] {
            rig.turn(|replica, effects| replica.on_resident(MemoryUse { resident, limit }, effects));
        }
        for _ in 0..5 {
            rig.now = rig.now + Duration::from_millis(10);
            rig.tick();
        }
        assert_eq!(list.take::<ListOfAllKeys>().is_none(), is_ended);
    }
}

#[test]
fn only_a_changed_limit_is_announced_and_a_new_link_gets_it_again() {
    let mut rig = Rig::following_to_entry_4();
    rig.replica = rig.replica.limited(Some(100_000));
    assert_eq!(announced(limit_data(&mut rig, 100_000)), None);
    assert_eq!(announced(limit_data(&mut rig, 50_000)), Some(50_000));
    assert_eq!(announced(rig.tick()), None);
    rig.on_net(link_up(4));
    assert_eq!(announced(rig.tick()), Some(50_000));
    rig.now = rig.now + Duration::from_secs(10);
    assert_eq!(announced(rig.tick()), Some(50_000));
}

/// A follower whose leader has committed up to entry `commit`. It gets no later sample of its memory.
fn small_follower(commit: u64, limits: MemoryLimits) -> Rig {
    let mut rig = Rig::start(0);
    rig.follow();
    rig.replica.on_memory_limits(limits);
    let memory = MemoryUse { resident: 2 * MB, limit: limits.memory_bytes };
    rig.turn(|replica, effects| replica.on_resident(memory, effects));
    rig.append(
        2,
        2,
        (1, 1),
        vec![entry(2, 2, EntryKind::Level, Bytes::copy_from_slice(&LEAN_STORAGE_LEVEL.to_be_bytes()))],
        commit,
    );
    rig
}

/// Applies the next entry, with a value of 131 kB. Returns the effects of the following tick.
fn apply_put(rig: &mut Rig, key: u64) -> Effects {
    let index = rig.replica.view().last.0 + 1;
    let commands = vec![Operation::Put { key: key.to_string().into(), value: vec![0; 131_000].into() }.into()];
    let data = encode_envelope(&Envelope { version: 1, commands, ..Envelope::default() });
    rig.append(2, 2, (index - 1, 2), vec![raftkv_base::Entry { data, ..put_entry(index, 2, 0) }], index);
    rig.tick()
}

fn asks_for_history(effects: Effects) -> bool {
    effects.net.iter().any(|event| matches!(event, ToNet::Tell { note: PeerNote::HistoryWanted { .. }, .. }))
}

/// Replays 150 versions, which take about 39 MB with the log.
fn replay_versions(limits: MemoryLimits) -> Rig {
    let mut rig = small_follower(150, limits);
    while rig.replica.applied() < LogIndex(152) {
        let effects = apply_put(&mut rig, 0);
        assert!(effects.out_of_memory.is_none() && !asks_for_history(effects));
        assert!(history_bytes(&rig) < limits.usable_bytes / 2);
    }
    rig
}

#[test]
fn a_replay_evicts_the_history_that_does_not_fit_and_only_more_memory_begins_a_refill() {
    let busy_machine = MemoryLimits { usable_bytes: 40 * MB, ..limits_of(1000 * MB) };
    for limits in [limits_of(40 * MB), busy_machine] {
        let mut rig = replay_versions(limits);
        assert!(history_bytes(&rig) > 7 * MB);
        assert_eq!(rig.replica.store().view().trimmed_revision(), Revision::ZERO);
        rig.replica.on_memory_limits(MemoryLimits { usable_bytes: 41 * MB, ..limits });
        assert!(!asks_for_history(apply_put(&mut rig, 0)));
        let status = format!("{:?}", replies(&rig.ask(Request::Status)));
        assert!(status.contains("it has no memory for the history before revision"), "{status}");
        rig.replica.on_memory_limits(limits_of(1000 * MB));
        rig.turn(|replica, effects| replica.on_resident(MemoryUse { resident: 30 * MB, limit: 1000 * MB }, effects));
        assert!(asks_for_history(rig.tick()));
    }
}

#[test]
fn a_replay_keeps_a_history_that_a_running_node_accepts() {
    let rig = replay_versions(limits_of(49 * MB));
    assert_eq!(rig.replica.store().view().oldest_revision(), Revision::ZERO);
}

#[test]
fn data_beyond_the_memory_stop_a_replay_but_not_a_voter_that_has_caught_up() {
    let stop = |commit| {
        let mut rig = small_follower(commit, limits_of(40 * MB));
        (0..170).find_map(|key| apply_put(&mut rig, key).out_of_memory)
    };
    let why = stop(1000).unwrap();
    assert!(why.contains("don't fit into this node's memory of 38 MiB") && why.contains("far more data"), "{why}");
    assert_eq!(stop(2), None);
}

#[test]
fn the_assured_share_of_the_sockets_costs_no_put() {
    let is_admitted = |(resident_mb, socket_mb): (u64, u64)| {
        let mut rig = flooded_leader(LEVEL_FLOOR);
        rig.replica.on_memory_limits(limits_of(1000 * MB));
        rig.shared.memory.socket_bytes.replace(&mut 0, (socket_mb * MB) as usize);
        // These buffers explain the resident memory, so the node expects nothing from a defragmentation.
        rig.shared.memory.reply_bytes.replace(&mut 0, (resident_mb * MB) as usize);
        let memory = MemoryUse { resident: resident_mb * MB, limit: 1000 * MB };
        rig.turn(|replica, effects| replica.on_resident(memory, effects));
        rig.tick();
        is_added(&mut rig, "a")
    };
    assert_eq!([(870, 50), (870, 70), (920, 0)].map(is_admitted), [true, false, false]);
}
