//! Builds the list of members for clients, with the problem of each member.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_api::{MemberList, MemberRole, MemberStatus, Outcome, Reply};
use raftkv_base::{LogIndex, Member, Moment, NodeId};
use raftkv_health::{Consequence, Problem};

use crate::context::TurnContext;
use crate::health::problems::add_member_problems;
use crate::members::rules::{can_read_log, why_no_vote_yet};
use crate::writes::budget::DataBudget;

/// A hook that waits for a safe stop repeats its request every second.
const STOP_WAIT_LIFETIME: Duration = Duration::from_secs(5);

/// The members that wait until they can be stopped, with the time of each last request. They learn here of each other.
/// With authentication, only the requests of `root` count.
#[derive(Debug, Default)]
pub struct StopWaiters(BTreeMap<NodeId, Moment>);

impl StopWaiters {
    pub fn add(&mut self, turn: &TurnContext, id: NodeId) {
        self.0.retain(|_, asked_at| turn.now.since(*asked_at) < STOP_WAIT_LIFETIME);
        if turn.cluster.raft().members().get(id).is_some() {
            self.0.insert(id, turn.now);
        }
    }

    pub fn mark(&self, now: Moment, list: &mut MemberList) {
        for member in &mut list.members {
            member.waits_to_stop =
                self.0.get(&member.id).is_some_and(|asked_at| now.since(*asked_at) < STOP_WAIT_LIFETIME);
        }
    }
}

pub fn members_reply(turn: &TurnContext, budget: &DataBudget) -> Reply {
    turn.cluster.reply(Ok(Outcome::Members(Box::new(member_list(turn, budget)))))
}

pub fn member_list(turn: &TurnContext, budget: &DataBudget) -> MemberList {
    let cluster = &turn.cluster;
    let (view, progress) = (cluster.raft().view(), cluster.raft().progress());
    let members = &view.members;
    let is_in = |set: &[Member], id: NodeId| set.iter().any(|member| member.id == id);
    let mut known_problems = Vec::new();
    add_member_problems(turn, &mut known_problems);
    let mut list = MemberList::default();
    for member in members.all() {
        if list.members.iter().any(|known| known.id == member.id) {
            continue;
        }
        let joining = members.joining.iter().find(|joining| joining.id == member.id);
        let role = match joining {
            _ if is_in(&members.voters, member.id) => MemberRole::Voter,
            // The joint entry of a demotion may still need this vote, so `--safe-to-stop` must not see a learner.
            _ if is_in(&members.outgoing, member.id) && is_in(&members.learners, member.id) => MemberRole::Voter,
            Some(_) => MemberRole::Joining,
            None if is_in(&members.learners, member.id) => MemberRole::Learner,
            None => MemberRole::Leaving,
        };
        let mut status = MemberStatus::new(member.id, cluster.peers().address_for_clients(member), role);
        status.replaces = joining.and_then(|joining| joining.replaces);
        status.profile = members.profiles.get(&member.id).cloned();
        status.matched = match progress.get(&member.id) {
            Some(progress) => progress.matched,
            None if member.id == cluster.id() => view.durable,
            None => LogIndex::ZERO,
        };
        let of_link = link_problem(turn, budget, member.id);
        let known = known_problems.iter().filter(|problem| problem.member().unwrap_or(cluster.id()) == member.id);
        if let Some(problem) = of_link.iter().chain(known).find(|problem| problem.kind().has(Consequence::BlocksStop)) {
            status.problem = problem.in_member_list();
            status.problem_code = problem.kind().row().code.to_string();
        }
        list.members.push(status);
    }
    list.members.sort_by_key(|member| member.id);
    (list.is_changing, list.commit) = (cluster.raft().is_changing(), view.commit);
    list
}

/// A problem of the member `id` that only this list shows.
fn link_problem(turn: &TurnContext, budget: &DataBudget, id: NodeId) -> Option<Problem> {
    let cluster = &turn.cluster;
    if id == cluster.id() {
        return None;
    }
    let peer = cluster.peers().get(&id)?;
    let is_foreign = |(_, is_new): &(_, bool)| !is_new;
    let members = cluster.raft().view().members;
    let new = members.get(id).filter(|member| member.instance.is_none());
    // The members refuse the links of a removed directory, so it also seems silent or down.
    if new.is_some() && peer.is_reached() && peer.directory().as_ref().is_some_and(is_foreign) {
        return Some(Problem::DirectoryUsedBefore);
    }
    if let Some(silence) = cluster.silence_of(id, turn.now) {
        return Some(Problem::MemberSilent { member: id, address: peer.address().clone(), silence });
    }
    if !peer.missing_because().is_empty() {
        return Some(Problem::MemberDown { member: id, why: peer.missing_because().to_string() });
    }
    if new.is_some_and(|member| !can_read_log(cluster, member)) {
        return Some(Problem::VersionTooOld);
    }
    if cluster.raft().progress().get(&id).is_some_and(|progress| !progress.counted) {
        return Some(Problem::MemberUncounted);
    }
    let joining = members.joining.iter().find(|joining| joining.id == id)?;
    why_no_vote_yet(turn, budget, &members, joining)
}
