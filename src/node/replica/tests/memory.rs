//! A node whose limits on the memory change while it runs.

use raftkv_api::incident::PeerNote;
use raftkv_base::limits::LEAN_STORAGE_LEVEL;

use super::history_space::flooded_leader;
use super::*;
use crate::MemoryLimits;

fn limit_data(rig: &mut Rig, data_bytes: u64) -> Effects {
    rig.replica.on_memory_limits(MemoryLimits { memory_bytes: 2 * data_bytes, data_bytes });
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
        let mut rig = flooded_leader(LEAN_STORAGE_LEVEL);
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
