//! Tells the protocols whether this node still hears a quorum. Pure; runs with each tick of the consensus thread.
//!
//! These conditions only decide where a client's request waits. No rule of Raft depends on them.

use std::time::Duration;

use raftkv_base::NodeId;
use raftkv_interthread::status::{NodeCondition, NodeConditions};

use crate::cluster::availability::{election_time, has_lost_leader};
use crate::context::TurnContext;

/// A busy machine can cause a shorter silence, whatever the election timeout is.
const SILENCE_MIN: Duration = Duration::from_secs(1);

pub fn publish_quorum_contact(turn: &TurnContext, conditions: &NodeConditions) {
    conditions.publish(NodeCondition::QuorumSilent, is_quorum_silent(turn));
    conditions.publish(NodeCondition::CutOff, is_cut_off(turn));
}

/// Whether this node still knows a leader, but a new write would probably never be confirmed. Raft gives up on the
/// leader only after up to two election timeouts, or later on a busy machine.
fn is_quorum_silent(turn: &TurnContext) -> bool {
    let silence = SILENCE_MIN.max(turn.cluster.raft().election_timeout_min());
    match turn.cluster.raft().term_and_leader().1 {
        None => false,
        Some(leader) if leader == turn.cluster.id() => !hears_majority(turn, silence),
        Some(leader) => turn.cluster.peers().has_no_link(leader) || !hears(turn, leader, silence),
    }
}

/// Whether this node has had no leader, and has heard no majority, for longer than an election takes. In a slow
/// election, the voters still hear each other's pre-votes.
fn is_cut_off(turn: &TurnContext) -> bool {
    has_lost_leader(turn) && !hears_majority(turn, election_time(&turn.cluster))
}

/// While the voters change, only the new voters count here.
fn hears_majority(turn: &TurnContext, within: Duration) -> bool {
    let voters = &turn.cluster.raft().view().members.voters;
    let heard = voters.iter().filter(|voter| voter.id == turn.cluster.id() || hears(turn, voter.id, within));
    heard.count() > voters.len() / 2
}

/// A new node may follow a leader that its log does not list yet. The node records no messages of such a leader, so
/// the leader counts as heard.
fn hears(turn: &TurnContext, peer: NodeId, within: Duration) -> bool {
    turn.cluster.peers().get(&peer).is_none_or(|link| turn.now.since(link.heard_at()) < within)
}

#[cfg(test)]
mod tests {
    use raftkv_base::Term;
    use raftkv_base::limits::ELECTION_TAKES_MAX;
    use raftkv_interthread::events::FromNet;
    use raftkv_interthread::status::NodeCondition::{CutOff, LeaderLost, QuorumSilent};
    use raftkv_raft::Body;

    use super::*;
    use crate::testing::{Rig, node};

    const TICK: Duration = Duration::from_millis(25);

    fn has(rig: &Rig, condition: NodeCondition) -> bool {
        rig.shared.status.conditions.has(condition)
    }

    /// Ticks until the node has lost its leader. Meanwhile the voters in `heard` refuse its pre-votes.
    fn lose_leader(rig: &mut Rig, heard: &[u32]) {
        let start = rig.now;
        while !has(rig, LeaderLost) {
            assert!(!has(rig, CutOff));
            rig.now = rig.now + TICK;
            for voter in heard {
                let (granted, log_is_empty, suspect) = (false, false, false);
                rig.receive(
                    *voter,
                    2,
                    Body::PreVoteReply { proposed: Term(3), granted, log_is_empty, suspect, wait_ms: 0 },
                );
            }
            rig.tick();
        }
        assert!(rig.now.since(start) > ELECTION_TAKES_MAX);
    }

    #[test]
    fn a_follower_and_a_leader_in_a_minority_are_cut_off_after_the_time_of_an_election() {
        for take_role in [Rig::follow, Rig::lead] {
            let mut rig = Rig::start(0);
            take_role(&mut rig);
            lose_leader(&mut rig, &[5]);
            assert!(has(&rig, CutOff));
        }
    }

    #[test]
    fn a_node_that_hears_a_majority_is_not_cut_off_in_a_slow_election() {
        let mut rig = Rig::start(0);
        rig.follow();
        lose_leader(&mut rig, &[4, 5]);
        assert!(!has(&rig, CutOff));
    }

    #[test]
    fn the_quorum_of_a_follower_is_silent_as_soon_as_its_link_to_the_leader_is_down() {
        let mut rig = Rig::start(0);
        rig.follow();
        rig.tick();
        assert!(!has(&rig, QuorumSilent));
        rig.on_net(FromNet::LinkDown { peer: node(2), why: "the connection was reset".to_string() });
        rig.tick();
        assert!(has(&rig, QuorumSilent));
    }

    /// A late tick makes a follower wait for its unread messages, so it keeps its leader for this tick.
    #[test]
    fn the_quorum_is_silent_before_a_follower_gives_up_on_its_leader() {
        let mut rig = Rig::start(0);
        rig.follow();
        rig.tick();
        rig.now = rig.now + Duration::from_secs(1);
        rig.tick();
        assert_eq!(rig.replica.view().leader, Some(node(2)));
        assert!(has(&rig, QuorumSilent));
        rig.follow();
        rig.tick();
        assert!(!has(&rig, QuorumSilent));
    }
}
