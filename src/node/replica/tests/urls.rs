//! The leader's entries with the URLs of the members' HTTP ports.

use raftkv_api::Instruction;

use super::*;

/// Returns the number of entries that the leader appends in the ten ticks after node 2 has announced `url`.
fn announce(rig: &mut Rig, url: &str) -> u64 {
    let before = rig.replica.view().last;
    rig.on_net(FromNet::HttpUrl { node: node(2), url: url.to_string() });
    for _ in 0..10 {
        rig.tick();
        commit(rig);
    }
    rig.replica.view().last.0 - before.0
}

#[test]
fn each_change_of_a_url_takes_one_entry() {
    let mut rig = leader_at(LEVEL_FLOOR);
    for (url, entries) in [("http://a:1", 1), ("http://a:1", 0), ("http://b:1", 1), ("http://a:1", 1)] {
        assert_eq!(announce(&mut rig, url), entries);
        assert_eq!(rig.replica.store().view().url_of(node(2)).unwrap(), url);
    }
}

#[test]
fn a_url_that_the_state_drops_is_not_proposed_again() {
    let mut rig = leader_at(LEVEL_FLOOR);
    for former in 100..164 {
        rig.ask(Instruction::NoteUrl { node: node(former), url: "http://former:1".into() }.into());
        commit(&mut rig);
    }
    assert_eq!(announce(&mut rig, "http://a:1"), 1);
    assert_eq!(rig.replica.store().view().url_of(node(2)), None);
    assert_eq!(announce(&mut rig, "http://a:1"), 0);
}
