//! Changes of the members on a leader: the links to nodes that join or leave, their data directories, and new addresses.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_api::{ChangeRefusal, MemberChange, MemberRole, Outcome, Request};
use raftkv_base::limits::{HEARTBEAT_INTERVAL, LEVEL_FLOOR, PEER_PROTOCOL_LEVEL};
use raftkv_base::{EntryKind, InstanceId, Member, Space, Term};
use raftkv_interthread::events::{FromNet, ToNet};
use raftkv_raft::{Body, Message, StateDigest};

use crate::Effects;
use crate::testing::{Rig, entry, instance, link_up_with, members, node, put};

/// A leader that has just appended node 6 as a learner, and the effects of that turn. The entry is not committed.
fn with_learner() -> (Rig, Effects) {
    let mut rig = Rig::start(0);
    rig.lead();
    for peer in 2..=5 {
        rig.on_net(link_up_with(peer, PEER_PROTOCOL_LEVEL, 0));
    }
    let change = MemberChange::Add { id: node(6), address: "h:6".into() };
    let effects = rig.ask(Request::ChangeMembers { change, force: false });
    (rig, effects)
}

/// The directory that the log names for node 6, after a tick and a commit of the whole log. `is_new`: node 6 has just
/// connected, and its directory belonged to no cluster. `level`: that of its program.
fn accepted(rig: &mut Rig, level: u32, is_new: bool) -> Option<InstanceId> {
    let (peer, instance) = (node(6), instance(6));
    rig.on_net(FromNet::LinkUp { peer, level, hold: None, data_bytes_max: 0, instance, is_new });
    rig.tick();
    commit_all(rig);
    let members = rig.replica.view().members;
    members.get(peer).expect("node 6 is a learner").instance
}

fn commit_all(rig: &mut Rig) {
    let matched = rig.replica.view().last;
    for voter in [2, 3] {
        rig.receive(voter, 2, Body::AppendAccepted { matched, round: 0 });
    }
}

#[test]
fn the_list_names_a_used_directory_as_the_reason_although_its_node_gets_no_link() {
    let (mut rig, _) = with_learner();
    commit_all(&mut rig);
    assert_eq!(accepted(&mut rig, PEER_PROTOCOL_LEVEL, false), None);
    rig.on_net(FromNet::InboundDown { peer: node(6) });
    let effects = rig.ask(Request::Members);
    let Ok(Outcome::Members(list)) = &super::replies(&effects)[0].1.result else { panic!("{effects:?}") };
    assert_eq!(list.members[5].problem_code, "join_blocked", "{list:?}");
}

#[test]
fn a_voter_is_listed_with_its_vote_until_its_demotion_is_complete() {
    let listed_role = |rig: &mut Rig| {
        let effects = rig.ask(Request::Members);
        let Ok(Outcome::Members(list)) = &super::replies(&effects)[0].1.result else { panic!("{effects:?}") };
        list.members[4].role
    };
    let (mut rig, _) = with_learner();
    commit_all(&mut rig);
    rig.tick();
    rig.ask(Request::ChangeMembers { change: MemberChange::Demote { id: node(5) }, force: false });
    assert!(rig.replica.view().members.is_joint());
    assert_eq!(listed_role(&mut rig), MemberRole::Voter);
    for _ in 0..2 {
        commit_all(&mut rig);
        rig.tick();
    }
    assert_eq!(listed_role(&mut rig), MemberRole::Learner);
}

#[test]
fn a_learner_that_runs_on_another_directory_is_not_promoted() {
    for directory in [instance(6), InstanceId(106)] {
        let (mut rig, _) = with_learner();
        commit_all(&mut rig);
        accepted(&mut rig, PEER_PROTOCOL_LEVEL, true);
        // While this voter is missing, the leader promotes nobody by itself.
        rig.on_net(FromNet::LinkDown { peer: node(5), why: "it is down".to_string() });
        for _ in 0..5 {
            rig.now = rig.now + HEARTBEAT_INTERVAL;
            rig.tick();
            commit_all(&mut rig);
            let matched = rig.replica.view().last;
            rig.receive(4, 2, Body::AppendAccepted { matched, round: 0 });
            let digest =
                Some(StateDigest { index: rig.replica.applied(), digest: rig.replica.store().view().digest() });
            let (space, memory) = (Space::Plenty, Space::Plenty);
            let applied = Body::HeartbeatReply { round: 0, digest, space, promise_ms: 0, memory };
            for body in [Body::AppendAccepted { matched, round: 0 }, applied] {
                let message = Message { from: node(6), to: node(1), instance: directory, term: Term(2), body };
                rig.on_net(FromNet::Raft { message });
            }
        }
        assert!(!rig.replica.view().members.is_voter(node(6)));
        rig.ask(Request::ChangeMembers { change: MemberChange::Promote { id: node(6) }, force: false });
        assert_eq!(rig.replica.view().members.is_voter(node(6)), directory == instance(6));
    }
}

#[test]
fn a_new_member_is_dialed_before_its_entry_is_committed() {
    let (_, effects) = with_learner();
    let known = effects.known_members.expect("the net thread gets the members");
    assert!(known.members.get(node(6)).is_some() && known.index > known.committed, "{known:?}");
}

#[test]
fn a_directory_that_was_used_before_is_not_taken_in() {
    let (mut rig, _) = with_learner();
    assert_eq!(accepted(&mut rig, PEER_PROTOCOL_LEVEL, false), None, "the entry of the learner is not committed yet");
    assert_eq!(accepted(&mut rig, PEER_PROTOCOL_LEVEL, false), None);
    assert_eq!(accepted(&mut rig, PEER_PROTOCOL_LEVEL, true), Some(instance(6)));
}

#[test]
fn a_removed_directory_is_not_taken_in_again_over_the_same_connection() {
    let (mut rig, _) = with_learner();
    accepted(&mut rig, PEER_PROTOCOL_LEVEL, false);
    assert_eq!(accepted(&mut rig, PEER_PROTOCOL_LEVEL, true), Some(instance(6)));
    for change in [MemberChange::Remove { id: node(6) }, MemberChange::Add { id: node(6), address: "h:6".into() }] {
        rig.ask(Request::ChangeMembers { change, force: false });
        commit_all(&mut rig);
    }
    rig.tick();
    commit_all(&mut rig);
    assert_eq!(rig.replica.view().members.get(node(6)).expect("node 6 is a learner").instance, None);
}

#[test]
fn a_node_whose_version_can_t_read_the_log_is_not_taken_in() {
    let (mut rig, _) = with_learner();
    accepted(&mut rig, PEER_PROTOCOL_LEVEL, false);
    accepted(&mut rig, PEER_PROTOCOL_LEVEL, false);
    assert_eq!(rig.replica.level(), PEER_PROTOCOL_LEVEL, "all members know it");
    assert_eq!(accepted(&mut rig, PEER_PROTOCOL_LEVEL - 1, true), None);
    assert_eq!(accepted(&mut rig, PEER_PROTOCOL_LEVEL, true), Some(instance(6)));
}

/// A leader whose voters have announced the level before the latest one, and whose members include node 6 as a learner.
fn with_learner_before_upgrade() -> Rig {
    let mut rig = Rig::start(0);
    rig.lead();
    announce_voters(&mut rig, PEER_PROTOCOL_LEVEL - 1);
    commit_all(&mut rig);
    let change = MemberChange::Add { id: node(6), address: "h:6".into() };
    rig.ask(Request::ChangeMembers { change, force: false });
    commit_all(&mut rig);
    rig
}

fn announce_voters(rig: &mut Rig, level: u32) {
    for peer in 2..=5 {
        rig.on_net(link_up_with(peer, level, 0));
    }
    rig.tick();
}

#[test]
fn a_learner_that_has_never_started_blocks_no_level_and_is_refused_with_an_older_program() {
    let mut rig = with_learner_before_upgrade();
    announce_voters(&mut rig, PEER_PROTOCOL_LEVEL);
    assert_eq!(accepted(&mut rig, PEER_PROTOCOL_LEVEL - 1, true), None, "the level is in the log, and not applied yet");
    assert_eq!(rig.replica.level(), PEER_PROTOCOL_LEVEL);
    assert_eq!(accepted(&mut rig, PEER_PROTOCOL_LEVEL - 1, true), None);
    assert_eq!(accepted(&mut rig, PEER_PROTOCOL_LEVEL, true), Some(instance(6)));
}

#[test]
fn a_learner_without_a_directory_blocks_the_level_once_it_has_announced_an_older_one() {
    let mut rig = with_learner_before_upgrade();
    assert_eq!(accepted(&mut rig, PEER_PROTOCOL_LEVEL - 1, false), None);
    announce_voters(&mut rig, PEER_PROTOCOL_LEVEL);
    commit_all(&mut rig);
    assert_eq!(rig.replica.level(), PEER_PROTOCOL_LEVEL - 1);
}

#[test]
fn a_silent_learner_with_a_directory_blocks_the_level() {
    for (directory, level) in [(None, PEER_PROTOCOL_LEVEL), (Some(instance(6)), LEVEL_FLOOR)] {
        let mut rig = Rig::start(0);
        let mut listed = members();
        listed.learners.push(Member { id: node(6), instance: directory, address: "h:6".into() });
        rig.append(2, 1, (1, 1), vec![entry(2, 1, EntryKind::Members, listed.encode())], 2);
        rig.win([(2, false), (3, false)]);
        commit_all(&mut rig);
        announce_voters(&mut rig, PEER_PROTOCOL_LEVEL);
        commit_all(&mut rig);
        assert_eq!(rig.replica.level(), level, "{directory:?}");
    }
}

/// The address of node 2 in the log of a new leader, some time after node 2 has answered at `new:2`.
fn noted_after(time: Duration, is_announced: bool) -> String {
    let mut rig = Rig::start(0);
    for peer in 2..=5 {
        rig.on_net(link_up_with(peer, PEER_PROTOCOL_LEVEL, 0));
    }
    rig.on_net(FromNet::Moved { peer: node(2), address: "new:2".into(), is_announced });
    rig.now = rig.now + time;
    rig.lead();
    rig.tick();
    let members = rig.replica.view().members;
    members.get(node(2)).expect("it is a member").address.to_string()
}

#[test]
fn the_log_gets_a_new_address_when_the_member_has_answered_there_for_a_while() {
    assert_eq!(noted_after(Duration::ZERO, true), "h:2");
    assert_eq!(noted_after(Duration::from_secs(3), true), "new:2");
    assert_eq!(noted_after(Duration::from_secs(3), false), "h:2", "it may be another name of the same address");
}

/// Its silence would otherwise keep the cluster at the floor for ever.
#[test]
fn a_member_that_was_never_heard_can_be_removed_and_then_the_level_rises() {
    let mut rig = Rig::start(0);
    rig.lead();
    for peer in 2..=4 {
        rig.on_net(link_up_with(peer, PEER_PROTOCOL_LEVEL, 0));
    }
    rig.ask(Request::ChangeMembers { change: MemberChange::Remove { id: node(5) }, force: false });
    for _ in 0..4 {
        let matched = rig.replica.view().last;
        for voter in [2, 3, 4] {
            rig.receive(voter, 2, Body::AppendAccepted { matched, round: 0 });
        }
        rig.tick();
    }
    let members = rig.replica.view().members;
    assert!(!members.is_joint() && members.get(node(5)).is_none(), "{members:?}");
    assert_eq!(rig.replica.level(), PEER_PROTOCOL_LEVEL);
}

/// A leader that removes itself can commit the change only while the others still answer it.
#[test]
fn a_member_that_leaves_keeps_its_links_until_the_change_is_committed() {
    let mut rig = Rig::start(0);
    rig.lead();
    for peer in 2..=5 {
        rig.on_net(link_up_with(peer, PEER_PROTOCOL_LEVEL, 0));
    }
    let mut known = Vec::new();
    known.extend(
        rig.ask(Request::ChangeMembers { change: MemberChange::Remove { id: node(5) }, force: false }).known_members,
    );
    for _ in 0..4 {
        let matched = rig.replica.view().last;
        for voter in [2, 3, 4] {
            known.extend(rig.receive(voter, 2, Body::AppendAccepted { matched, round: 0 }).known_members);
        }
        known.extend(rig.tick().known_members);
    }
    let (last, before) = known.split_last().expect("the net thread gets the members");
    assert!(last.members.get(node(5)).is_none(), "{last:?}");
    assert!(before.len() > 1 && before.iter().all(|known| known.members.get(node(5)).is_some()), "{before:?}");
}

/// The leader has heard from node 6 for a second, while it committed a put with each heartbeat. Node 6 has each entry on its disk at
/// once. With `applies`, it applies an entry between two heartbeats. Returns whether it has a vote.
fn is_promoted(applies: bool) -> bool {
    let (mut rig, _) = with_learner();
    accepted(&mut rig, PEER_PROTOCOL_LEVEL, false);
    accepted(&mut rig, PEER_PROTOCOL_LEVEL, true);
    let mut digests = BTreeMap::new();
    for _ in 0..20 {
        let applied_by_learner = rig.replica.applied();
        rig.ask(put());
        commit_all(&mut rig);
        rig.receive(6, 2, Body::AppendAccepted { matched: rig.replica.view().last, round: 0 });
        digests.insert(rig.replica.applied(), rig.replica.store().view().digest());
        rig.now = rig.now + HEARTBEAT_INTERVAL;
        for event in rig.tick().net {
            let ToNet::Send { message: Message { to, body: Body::Heartbeat { round, check, .. }, .. } } = event else {
                continue;
            };
            let has_state = to != node(6) || (applies && check.asked <= applied_by_learner);
            let digest = digests.get(&check.asked).filter(|_| has_state);
            let digest = digest.map(|digest| StateDigest { index: check.asked, digest: *digest });
            let (space, memory) = (Space::Plenty, Space::Plenty);
            rig.receive(to.get(), 2, Body::HeartbeatReply { round, digest, space, promise_ms: 0, memory });
        }
    }
    rig.replica.view().members.is_voter(node(6))
}

#[test]
fn a_learner_gets_its_vote_only_after_it_has_applied_the_log_also_under_load() {
    assert_eq!([false, true].map(is_promoted), [false, true]);
}

#[test]
fn a_refusal_names_its_reason_on_request_whatever_the_address_says() {
    let reason = |rig: &mut Rig, change: MemberChange| {
        let plain = rig.ask(Request::ChangeMembers { change: change.clone(), force: false });
        let coded = rig.ask(Request::ChangeMembersWithReason { change, force: false });
        let Ok(Outcome::ChangeRefused(refused)) = &super::replies(&coded)[0].1.result else { panic!("{coded:?}") };
        assert_eq!(super::replies(&plain)[0].1.result, Err(refused.error.clone()));
        refused.reason
    };
    let (mut rig, _) = with_learner();
    assert_eq!(reason(&mut rig, MemberChange::Remove { id: node(9) }), Some(ChangeRefusal::Changing));
    commit_all(&mut rig);
    assert_eq!(reason(&mut rig, MemberChange::Remove { id: node(9) }), Some(ChangeRefusal::UnknownMember));
    let address = format!("{}:1", ChangeRefusal::OnlyVoter).into();
    assert_eq!(reason(&mut rig, MemberChange::Add { id: node(2), address }), None);
}
