//! Decides which changes of the members are safe, and which step the leader takes next. No function here changes any state.

use std::time::Duration;

use raftkv_api::ChangeRefusal::{Lagging, TooManyLearners, VotersMissing};
use raftkv_api::{MemberChange, RefusedChange};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::CLUSTER_MEMBERS_MAX;
use raftkv_base::words::nodes;
use raftkv_base::{Joining, Member, Members, NodeId, is_dialable, is_same_address};
use raftkv_health::Problem;

use crate::cluster::ClusterState;
use crate::cluster::levels::level_in_log;
use crate::cluster::peers::PeerLink;
use crate::context::TurnContext;
use crate::members::change::{identified, moved, promoted};
use crate::writes::budget::DataBudget;

/// A member that has answered at another address for this long has moved for good.
const MOVED_AFTER: Duration = Duration::from_secs(3);

/// Whether the member runs a version that can read every entry of the log. A level counts before it is applied, because the
/// leader may have appended it without waiting for this member.
pub fn can_read_log(cluster: &ClusterState, member: &Member) -> bool {
    cluster.levels().below(level_in_log(cluster), cluster.id(), [member]).is_empty()
}

/// Why `change` exceeds the limit for learners that wait for a promotion.
pub fn too_many_learners(members: &Members, change: &MemberChange, learners_max: usize) -> Option<String> {
    let learners = members.learners.len().saturating_sub(members.joining.len());
    let is_refused = matches!(change, MemberChange::AddByUrls { stays_learner: true, .. }) && learners >= learners_max;
    is_refused
        .then(|| format!("the cluster takes {learners_max} {TooManyLearners}; promote one, or raise --max-learners"))
}

/// Why the learner `id` would weaken the cluster as a voter.
pub fn why_no_promotion(cluster: &ClusterState, id: NodeId) -> Option<String> {
    // The leader measures the directory that answers, and the vote would go to the one that the log names.
    if cluster.raft().foreign_directory_of(id).is_some() {
        return Some(format!(
            "node {id} {Lagging} on the data directory that the cluster knows: it runs on another one, which would not count; \
             the log of that node says what to do"
        ));
    }
    let why = format!("node {id} {Lagging}, so writes could have to wait for it; --force makes it a voter now");
    (!cluster.raft().keeps_up(id)).then_some(why)
}

/// Why the cluster could write nothing after the change, or only until the next node fails.
pub fn why_unsafe(
    turn: &TurnContext,
    members: &Members,
    wanted: &Members,
    change: &MemberChange,
) -> Option<RefusedChange> {
    if let MemberChange::Move { id, address } = change
        && *id != turn.cluster.id()
        && turn.cluster.is_responsive(turn.now, *id)
        && let Some(current) = turn.cluster.peers().address_of(*id).filter(|current| !is_same_address(current, address))
    {
        return Some(RefusedChange::other(format!(
            "node {id} answers at {current}, and a wrong address would cut it off; when it starts at {address}, it says so \
             itself; use --force to change the address before"
        )));
    }
    let missing: Vec<NodeId> =
        wanted.voters.iter().map(|voter| voter.id).filter(|id| !turn.cluster.is_responsive(turn.now, *id)).collect();
    // The client would take the new member for a voter, although it gets no vote while another voter is missing.
    if matches!(change, MemberChange::AddByUrls { stays_learner: false, .. }) {
        let message = format!("{} {VotersMissing}; start or remove the missing nodes first", nodes(&missing)?);
        return Some(RefusedChange::new(VotersMissing, message));
    }
    if members.voters.len() == wanted.voters.len() && members.voters.iter().all(|voter| wanted.voters.contains(voter)) {
        return None;
    }
    if wanted.voters.len() - missing.len() > wanted.voters.len() / 2 {
        return None;
    }
    let left = nodes(&wanted.voters.iter().map(|voter| voter.id).collect::<Vec<_>>())?;
    let message = format!(
        "the cluster could write nothing afterwards: its voters would be {left}, and {} {VotersMissing}; \
         start the missing nodes first, or use --force",
        nodes(&missing)?
    );
    Some(RefusedChange::new(VotersMissing, message))
}

pub fn next_step(turn: &TurnContext, budget: &DataBudget) -> Option<Members> {
    let cluster = &turn.cluster;
    let members = cluster.raft().view().members;
    for learner in members.learners.iter().filter(|learner| learner.instance.is_none()) {
        if let Some((instance, is_new)) = cluster.peers().get(&learner.id).and_then(|peer| peer.directory())
            && (is_new || mutant(Guard::RemovedStaysOut))
            && turn.state.has_applied_own_entry(cluster) // an earlier leader may have raised the level
            && can_read_log(cluster, learner)
        {
            return Some(identified(&members, learner.id, instance));
        }
    }
    for joining in &members.joining {
        let may_vote = cluster.raft().keeps_up(joining.id) && cluster.is_responsive(turn.now, joining.id);
        if may_vote && why_no_vote_yet(turn, budget, &members, joining).is_none() {
            return Some(promoted(&members, joining.id));
        }
    }
    // A process on a foreign directory must not take the address of the member, which may return.
    let is_member = |id: NodeId| !cluster.peers().is_down(id) && cluster.raft().foreign_directory_of(id).is_none();
    let reached = cluster
        .peers()
        .iter()
        .filter(|(id, peer)| peer.has_moved() && peer.is_steady(turn.now, MOVED_AFTER) && is_member(**id));
    let own = has_moved(cluster, &members).then_some((cluster.id(), cluster.own_address()));
    // The inherited addresses go first, so a log that has noted a move leads to no other cluster any more.
    let announced =
        cluster.peers().with_inherited_address().chain(reached.map(|(id, peer)| (*id, peer.address()))).chain(own);
    // Only an operator changes peer URLs. The member runs at its old address until its restart.
    let mut addresses = announced.filter(|(id, _)| !members.profiles.contains_key(id));
    addresses.find_map(|(id, address)| moved(&members, id, address, &vacated(turn)).ok().flatten())
}

/// The members that don't answer at their address in the log, so that another node may have it. Otherwise two nodes could
/// never swap their addresses, and no node could replace a dead node.
pub fn vacated(turn: &TurnContext) -> Vec<NodeId> {
    let cluster = &turn.cluster;
    let has_left = |id: NodeId, peer: &PeerLink| {
        peer.has_moved() || cluster.peers().is_down(id) || cluster.silence_of(id, turn.now).is_some()
    };
    let peers = cluster.peers().iter().filter(|(id, peer)| has_left(**id, peer)).map(|(id, _)| *id);
    peers.chain(has_moved(cluster, &cluster.raft().view().members).then_some(cluster.id())).collect()
}

/// Whether this node runs at another address than `members` list for it.
fn has_moved(cluster: &ClusterState, members: &Members) -> bool {
    let is_listed_elsewhere =
        members.get(cluster.id()).is_some_and(|own| !is_same_address(&own.address, cluster.own_address()));
    is_listed_elsewhere && is_dialable(cluster.own_address())
}

/// Why a learner that keeps up gets no vote yet. While a voter is missing, a further voter makes the cluster weaker: more nodes
/// must then be up.
pub fn why_no_vote_yet(
    turn: &TurnContext,
    budget: &DataBudget,
    members: &Members,
    joining: &Joining,
) -> Option<Problem> {
    let id = joining.id;
    if !budget.has_memory_for_data(&turn.state, id) {
        return Some(Problem::TooLittleMemoryToVote);
    }
    if joining.replaces.is_some() {
        return None;
    }
    if members.voters.len() >= CLUSTER_MEMBERS_MAX {
        return Some(Problem::TooManyVoters);
    }
    let missing =
        members.voters.iter().map(|voter| voter.id).find(|voter| !turn.cluster.is_responsive(turn.now, *voter))?;
    Some(Problem::VoteAwaitsVoter { joining: id, missing })
}
