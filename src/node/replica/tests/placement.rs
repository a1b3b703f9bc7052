//! How fitness reports and transfers reach leader placement.

use raftkv_api::fitness::{Fitness, FitnessReport};
use raftkv_api::incident::PeerNote;

use super::long_entries::{leader_with_comparisons, run_until_readable};
use super::*;

fn leader() -> Rig {
    let mut rig = leader_at(limits::PEER_PROTOCOL_LEVEL);
    rig.replica = rig.replica.placing_leader(0);
    rig
}

/// Whether the leader hands over within 3 s, while node 2 reports a higher priority.
fn hands_over(rig: &mut Rig, is_ready: bool, suspended_term: Term) -> bool {
    let fitness = Fitness { priority: 1, is_ready, quorum_round_trip: Some(Duration::ZERO), ..Fitness::default() };
    (0..60).any(|_| {
        rig.now = rig.now + Duration::from_millis(50);
        commit(rig);
        let report = FitnessReport {
            sent: Moment(u64::MAX),
            echo: Some(rig.now),
            fitness,
            suspended_term,
            has_light_writers: false,
        };
        rig.on_net(FromNet::Told { from: node(2), note: PeerNote::FitnessReport(Box::new(report)) });
        rig.tick()
            .net
            .iter()
            .any(|event| matches!(event, ToNet::Send { message: Message { body: Body::TakeOver { .. }, .. } }))
    })
}

#[test]
fn only_a_ready_member_gets_the_lead_and_a_failed_attempt_is_not_repeated_at_once() {
    let mut rig = leader();
    assert!(!hands_over(&mut rig, false, Term::ZERO));
    assert!(hands_over(&mut rig, true, Term::ZERO));
    assert!(!hands_over(&mut rig, true, Term::ZERO));
    assert_eq!(rig.replica.view().leader, Some(node(1)));
}

#[test]
fn a_leader_hands_over_only_after_its_long_entries() {
    let mut rig = leader_with_comparisons(100);
    rig.replica = rig.replica.placing_leader(0);
    assert!(!hands_over(&mut rig, true, Term::ZERO));
    while run_until_readable(&mut rig, Duration::ZERO) > 0 {
        rig.now = rig.now + Duration::from_millis(1);
        commit(&mut rig);
    }
    assert!(hands_over(&mut rig, true, Term::ZERO));
}

#[test]
fn a_suspension_holds_only_in_its_term() {
    assert!(!hands_over(&mut leader(), true, Term(2)));
    assert!(hands_over(&mut leader(), true, Term(1)));
}

#[test]
fn a_transfer_to_the_leader_itself_suspends_priorities() {
    let mut rig = leader();
    rig.ask(Request::Transfer { to: Some(node(1)) });
    assert!(!hands_over(&mut rig, true, Term::ZERO));
}

#[test]
fn reports_tell_of_the_own_light_writers_and_not_of_those_of_a_peer() {
    let tells = |rig: &mut Rig| {
        rig.now = rig.now + Duration::from_millis(250);
        rig.tick().net.iter().find_map(|event| match event {
            ToNet::Tell { note: PeerNote::FitnessReport(report), .. } => Some(report.has_light_writers),
            _ => None,
        })
    };
    let mut rig = leader();
    let second = rig.shared.status.cluster_second();
    let report = FitnessReport {
        sent: rig.now,
        echo: None,
        fitness: Fitness::default(),
        suspended_term: Term::ZERO,
        has_light_writers: true,
    };
    rig.on_net(FromNet::Told { from: node(2), note: PeerNote::FitnessReport(Box::new(report)) });
    assert!(rig.shared.light_writers.has_any(second));
    assert_eq!(tells(&mut rig), Some(false));
    rig.shared.light_writers.note_own(second);
    assert_eq!(tells(&mut rig), Some(true));
}

#[test]
fn a_stopping_leader_hands_over_to_the_highest_priority() {
    let mut rig = leader();
    let fitness = Fitness { priority: 1, is_ready: true, ..Fitness::default() };
    let report =
        FitnessReport { sent: rig.now, echo: None, fitness, suspended_term: Term::ZERO, has_light_writers: false };
    rig.on_net(FromNet::Told { from: node(3), note: PeerNote::FitnessReport(Box::new(report)) });
    let successor = rig.turn(crate::Replica::stop).net.iter().find_map(|event| match event {
        ToNet::Send { message: Message { to, body: Body::TakeOver { .. }, .. } } => Some(*to),
        _ => None,
    });
    assert_eq!(successor, Some(node(3)));
}

#[test]
fn a_leader_hands_over_only_after_the_backlog_of_its_links() {
    let mut rig = leader();
    rig.now = rig.now + Duration::from_millis(50);
    rig.tick();
    let space = Space::Plenty;
    rig.receive(4, 2, Body::HeartbeatReply { round: 0, digest: None, space, promise_ms: 0, memory: space });
    assert!(!hands_over(&mut rig, true, Term::ZERO));
    assert!(hands_over(&mut rig, true, Term::ZERO));
}
