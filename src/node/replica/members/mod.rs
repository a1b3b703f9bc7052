//! Changes of the members, as requests of clients and as steps that the leader takes by itself.
//!
//! Each step is one change for `raft::changes`. With each tick, the leader looks for the next step:
//!
//! | the log names | and | the leader |
//! |---|---|---|
//! | a learner without a data directory | the node at its address has a new one | notes this directory |
//! | a joining learner | it keeps up | makes it a voter, and removes the voter that it replaces |
//! | a member at an address | it says that it runs at another one, and has answered there for a while | notes that address |
//! | a member with a data directory | a new directory asks to replace it, and the old one is silent | notes the new directory |
//! | a member | it announces another name or other client URLs | notes them |
//!
//! A *new* directory belongs to no cluster yet. It records the cluster's id once a committed entry names it. So the directory of a
//! removed member is never new, and never counts again.
//!
//! | file | content |
//! |---|---|
//! | `change` | the members after a change |
//! | `rules` | which changes are safe, and the leader's next step |
//! | `list` | the list of members for clients |
//! | `profiles` | the members' names and client URLs in the log |
//! | `rejoin` | a member that has lost its data directory |
//! | `transfer` | leadership transfers |
//! | `urls` | the members' HTTP ports in the state |

pub(crate) mod change;
pub(crate) mod list;
pub(crate) mod profiles;
mod rejoin;
mod rules;
pub(crate) mod transfer;
pub(crate) mod urls;

use std::sync::Arc;
use std::time::Duration;

use raftkv_api::ChangeRefusal::{self, Changing, Lagging, LeaderNotReady, TooManyLearners};
use raftkv_api::{ErrorCode, MemberChange, QuorumFacts, RefusedChange, Reply, Status};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{LEVEL_FLOOR, MEMBER_CHANGES_LEVEL, PROFILES_LEVEL, REJOIN_LEVEL};
use raftkv_base::{ClusterId, InstanceId, LogIndex, Member, MemberProfile, Members, Moment, NodeId, Role, Term};
use raftkv_health::Problem;
use raftkv_interthread::events::KnownMembers;
use raftkv_interthread::status::NodeCondition;
use raftkv_raft::{Fetch, Input, ProposeRefused, Proposed, Recovered};

use crate::cluster::availability::no_space_reply;
use crate::cluster::levels::{lacks_space_for_raise, reach_level};
use crate::cluster::{ClusterState, directory};
use crate::context::TurnContext;
use crate::control_flow::ReplicaConfig;
use crate::effects::{Effects, Recipient};
use crate::members::change::{changed, note_moves, retire_removed};
use crate::members::list::{StopWaiters, members_reply};
use crate::members::profiles::{MemberSettings, ProfilePublisher};
use crate::members::rejoin::{RejoinProgress, RejoinRequester, RejoinRequests};
use crate::members::rules::{next_step, too_many_learners, vacated, why_no_promotion, why_unsafe};
use crate::reply;
use crate::writes::budget::DataBudget;

/// A client that waits until its change is complete.
#[derive(Debug)]
struct PendingChange {
    recipient: Recipient,
    index: LogIndex,
    term: Term,
    deadline: Moment,
}

#[derive(Debug)]
pub struct MembershipManager {
    cluster_name: String,
    cluster_id: Option<ClusterId>,
    /// The cluster's id, and the last entry of the state that names it, until this entry is durable.
    unrecorded: Option<(LogIndex, ClusterId)>,
    /// The members that the net thread knows.
    /// The peers in [`ClusterState`] are exactly these members, without this node.
    known: KnownMembers,
    changes: Vec<PendingChange>,
    /// `None`: this node has only an id and an address.
    settings: Option<MemberSettings>,
    publisher: ProfilePublisher,
    rejoin_requester: RejoinRequester,
    rejoin_requests: RejoinRequests,
    rejoin_progress: RejoinProgress,
    stop_waiters: StopWaiters,
    retires_ids: bool,
    request_timeout: Duration,
}

impl MembershipManager {
    pub fn new(config: &ReplicaConfig, recovered: &Recovered) -> MembershipManager {
        MembershipManager {
            cluster_name: config.cluster_name.clone(),
            cluster_id: recovered.members.last().map(|(_, members)| members.cluster).or(config.cluster),
            unrecorded: None,
            known: KnownMembers::default(),
            changes: Vec::new(),
            settings: None,
            publisher: ProfilePublisher::default(),
            rejoin_requester: RejoinRequester::default(),
            rejoin_requests: RejoinRequests::default(),
            rejoin_progress: RejoinProgress::default(),
            stop_waiters: StopWaiters::default(),
            retires_ids: config.retires_ids,
            request_timeout: config.request_timeout,
        }
    }

    pub fn configure(&mut self, settings: Option<MemberSettings>) {
        self.settings = settings;
    }

    pub fn on_profile(&mut self, cluster: &ClusterState, from: NodeId, profile: MemberProfile) {
        self.publisher.on_note(cluster, from, profile);
    }

    pub fn rejoin_requests(&mut self) -> &mut RejoinRequests {
        &mut self.rejoin_requests
    }

    pub fn stop_waiters(&mut self) -> &mut StopWaiters {
        &mut self.stop_waiters
    }

    pub fn rejoin_problem(&self, turn: &TurnContext) -> Option<Problem> {
        self.rejoin_progress.problem(turn)
    }

    pub fn is_idle(&self) -> bool {
        self.changes.is_empty()
    }

    pub fn cluster_name(&self) -> &str {
        &self.cluster_name
    }

    pub fn quorum_facts(&self, cluster: &ClusterState) -> QuorumFacts {
        let view = cluster.raft().view();
        let ids = |set: &[Member]| set.iter().map(|member| member.id).collect();
        let mut facts = QuorumFacts::default();
        facts.last_term = cluster.raft().term_at(view.last).unwrap_or_default();
        facts.voters = ids(&view.members.voters);
        facts.outgoing_voters = ids(&view.members.outgoing);
        facts.rejoining_voters = facts.voters.iter().copied().filter(|id| view.members.is_rejoining(*id)).collect();
        facts.has_history_conflict = cluster.raft().history_conflict().is_some();
        facts.runs_as_etcd = self.settings.is_some();
        facts.directory = Some(cluster.directory().instance);
        let newest_directory = |member: &Member| Some((member.id, view.members.get(member.id)?.instance?));
        facts.member_directories = view.members.all().filter_map(newest_directory).collect();
        facts
    }

    /// The cluster's name and id, as the status shows them.
    pub fn cluster_label(&self) -> String {
        match self.cluster_id {
            Some(id) => format!("{} {id}", self.cluster_name),
            None => format!("{} {}", self.cluster_name, Status::UNFORMED),
        }
    }

    /// Takes the cluster's id from the applied state, which includes the entry at `index`.
    pub fn learn_cluster_id(&mut self, index: LogIndex, members: &Members) {
        self.cluster_id = Some(members.cluster);
        self.unrecorded = Some((index, members.cluster));
    }

    /// The data directory has the cluster's id already.
    pub fn on_cluster_id_recorded(&mut self) {
        self.unrecorded = None;
    }

    /// See [`Effects::record_cluster`].
    #[inline]
    pub fn maybe_record_cluster_id(&mut self, cluster: &mut ClusterState, effects: &mut Effects) {
        // A node that follows under an id of another directory is no member. It may still join with its own directory.
        // The entry of a rejoin may be truncated until it is committed, and the directory must then still be new.
        if self.unrecorded.is_some()
            && cluster.raft().is_member()
            && cluster.raft().is_committed_member()
            && let Some((_, id)) = self.unrecorded.take_if(|(index, _)| *index <= cluster.raft().durable_index())
        {
            effects.record_cluster = Some(id);
            cluster.directory_mut().knows_cluster = true;
        }
    }

    /// Answers `recipient` when the entry of its change is complete.
    pub fn await_change(&mut self, now: Moment, recipient: Recipient, Proposed { index, term }: Proposed) {
        self.changes.push(PendingChange { recipient, index, term, deadline: now + self.request_timeout });
    }

    /// `Ok(None)`: the change is in effect already.
    pub fn begin_change(
        &self,
        turn: &mut TurnContext,
        change: &MemberChange,
        force: bool,
        effects: &mut Effects,
    ) -> Result<Option<Proposed>, RefusedChange> {
        if turn.cluster.raft().is_changing() {
            return Err(busy(Changing, &Changing.to_string()));
        }
        let members = turn.cluster.raft().view().members;
        let Some(wanted) = changed(&members, change, &vacated(turn))? else { return Ok(None) };
        if let MemberChange::Promote { id } = change
            && !force
            && let Some(why) = why_no_promotion(&turn.cluster, *id)
        {
            return Err(busy(Lagging, &why));
        }
        let settings = self.settings.as_ref();
        if let Some(why) = settings.and_then(|settings| too_many_learners(&members, change, settings.learners_max)) {
            return Err(RefusedChange::new(TooManyLearners, why));
        }
        let is_unprotected = settings.is_some_and(|settings| !settings.protects_quorum)
            && matches!(change, MemberChange::AddByUrls { .. } | MemberChange::Remove { .. });
        let why_not = if force || is_unprotected { None } else { why_unsafe(turn, &members, &wanted, change) };
        match why_not {
            Some(refused) => Err(refused),
            None => self.propose_members(turn, wanted, effects).map(Some).map_err(|why| match why {
                ProposeRefused::NotLeader => without_reason(reply::write_replaced(turn.cluster.id(), None)),
                ProposeRefused::NoSpace => without_reason(no_space_reply(turn)),
                ProposeRefused::Busy => busy(LeaderNotReady, &LeaderNotReady.to_string()),
            }),
        }
    }

    fn propose_members(
        &self,
        turn: &mut TurnContext,
        mut wanted: Members,
        effects: &mut Effects,
    ) -> Result<Proposed, ProposeRefused> {
        // On a full disk the floor waits, and a change that the old level has must not.
        let needed =
            if lacks_space_for_raise(turn) { level_of(turn.cluster.raft().members(), &wanted) } else { LEVEL_FLOOR };
        reach_level(needed, turn, effects)?;
        note_moves(&turn.cluster.raft().view().members, turn.cluster.raft().members_index(), &mut wanted);
        if self.retires_ids {
            retire_removed(&turn.cluster.raft().view().members, &mut wanted);
        }
        turn.step_raft(Input::ChangeMembers(Arc::new(wanted)), effects);
        effects.raft.proposed.take().expect("a change is answered in its own step")
    }

    /// Answers the clients whose change is complete, and takes the next step.
    pub fn tick(&mut self, turn: &mut TurnContext, budget: &DataBudget, effects: &mut Effects) {
        if !self.changes.is_empty() {
            self.reply_to_changes(turn, budget, effects);
        }
        if self.settings.is_some() {
            follow_own_entry(turn);
        }
        self.publisher.tick(turn, self.settings.as_ref(), effects);
        self.rejoin_requester.tick(turn, effects);
        self.rejoin_progress.tick(turn);
        if turn.cluster.raft().role() != Role::Leader || !turn.cluster.raft().may_change_members(turn.now) {
            return;
        }
        let wanted = next_step(turn, budget)
            .or_else(|| self.rejoin_requests.next_step(turn))
            .or_else(|| self.publisher.next_step(turn));
        if let Some(wanted) = wanted {
            // Without space for the entry, the next tick tries again.
            let _ = self.propose_members(turn, wanted, effects);
        }
    }

    fn reply_to_changes(&mut self, turn: &TurnContext, budget: &DataBudget, effects: &mut Effects) {
        let cluster = &turn.cluster;
        let commit = cluster.raft().view().commit;
        for change in std::mem::take(&mut self.changes) {
            let is_there = cluster.raft().term_at(change.index).is_none_or(|term| term == change.term);
            let reply = match change.index <= commit {
                _ if !is_there => reply::write_replaced(cluster.id(), cluster.leader()),
                true if !cluster.raft().is_changing() => members_reply(turn, budget),
                _ if turn.now >= change.deadline => unknown_change(cluster),
                _ => {
                    self.changes.push(change);
                    continue;
                }
            };
            effects.reply(change.recipient, reply);
        }
    }

    /// The node stops.
    pub fn give_up(&mut self, cluster: &ClusterState, effects: &mut Effects) {
        for change in std::mem::take(&mut self.changes) {
            effects.reply(change.recipient, unknown_change(cluster));
        }
    }

    /// Tells the net thread about the members in the log, also before they are committed. A change can need the new nodes, so
    /// this node must connect to them first.
    pub fn announce(&mut self, cluster: &mut ClusterState, effects: &mut Effects) {
        let index = cluster.raft().members_index();
        let committed = cluster.raft().members_committed();
        if index > committed && mutant(Guard::DialedWhenNamed) {
            return;
        }
        let has_same_indexes = (index, committed) == (self.known.index, self.known.committed);
        // Nearly every turn ends here.
        if has_same_indexes && index == committed && Arc::ptr_eq(cluster.raft().members(), &self.known.members) {
            return;
        }
        let members = connected_members(cluster);
        if has_same_indexes && members == self.known.members {
            return;
        }
        let me = cluster.id();
        cluster.peers_mut().set_members(me, &members);
        self.known = KnownMembers { members, index, committed };
        effects.known_members = Some(self.known.clone());
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        let cluster = &turn.cluster;
        let (members, peers) = (&self.known.members, cluster.peers());
        let mut others = members.all().map(|member| member.id).filter(|id| *id != cluster.id());
        assert_eq!(others.find(|id| peers.get(id).is_none()), None, "a known member is no peer");
        let stranger = peers.iter().map(|(id, _)| *id).find(|id| *id == cluster.id() || members.get(*id).is_none());
        assert_eq!(stranger, None, "a peer is this node itself, or no known member");
        for change in &self.changes {
            turn.check_deadline("a change of the members", change.deadline, self.request_timeout);
            turn.check_own_entry("a change of the members", (change.term, change.index));
        }
        if let Some((_, id)) = self.unrecorded {
            assert_eq!(self.cluster_id, Some(id), "the directory would record the id of another cluster");
        }
        self.rejoin_requester.check_invariants(turn);
        self.rejoin_progress.check_invariants(turn);
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn request_count(&self) -> usize {
        self.changes.len()
    }
}

/// A member with a profile takes its address from the log, and its process ends after its removal.
fn follow_own_entry(turn: &mut TurnContext) {
    let listed = turn.cluster.raft().members().get(turn.cluster.id()).map(|own| &own.address);
    if let Some(address) = listed.filter(|listed| *listed != turn.cluster.own_address()).cloned() {
        turn.cluster.set_own_address(address);
        turn.state.shared().served.write().me = Some(turn.cluster.me());
    }
    if turn.cluster.is_removed() && directory::successor(&turn.cluster).is_none() {
        turn.state.shared().status.conditions.publish(NodeCondition::RemovalConfirmed, true);
    }
}

/// A member says that the committed entry at `at` lacks this node. After a snapshot, only this message proves the removal.
/// `replaced_by`: the member still exists with that directory. The process then goes on, so that `status` can name the next step.
pub fn on_removed(turn: &mut TurnContext, at: LogIndex, replaced_by: Option<InstanceId>, effects: &mut Effects) {
    turn.step_raft(Input::Removed { at }, effects);
    turn.cluster.directory_mut().replaced_by = replaced_by;
    if at >= turn.cluster.raft().members_index() && replaced_by.is_none() {
        turn.state.shared().status.conditions.publish(NodeCondition::RemovalConfirmed, true);
    }
}

/// The lowest feature level whose log can have the change from `present` to `wanted`.
fn level_of(present: &Members, wanted: &Members) -> u32 {
    let joint = Members { outgoing: present.voters.clone(), ..wanted.clone() };
    if joint.voters.iter().any(|voter| joint.is_rejoining(voter.id)) {
        REJOIN_LEVEL
    } else if wanted.profiles.is_empty() {
        MEMBER_CHANGES_LEVEL
    } else {
        PROFILES_LEVEL
    }
}

fn without_reason(refusal: Reply) -> RefusedChange {
    RefusedChange::from_plain_error(refusal.result.expect_err("a refusal has an error"))
}

fn busy(reason: ChangeRefusal, why: &str) -> RefusedChange {
    RefusedChange { reason: Some(reason), ..without_reason(reply::busy(why, None)) }
}

fn unknown_change(cluster: &ClusterState) -> Reply {
    let message = "the change is not complete yet, and may still take effect";
    Reply::refused(ErrorCode::OutcomeUnknown, message, cluster.leader())
}

/// The members in the log, and those that leave with an entry that is not committed yet. A leader that removes itself
/// needs its links until the others have that entry.
fn connected_members(cluster: &ClusterState) -> Arc<Members> {
    let view = cluster.raft().view();
    if cluster.raft().members_index() <= view.commit {
        return view.members;
    }
    let Some((_, before)) = cluster.raft().members_at(view.commit) else { return view.members };
    let mut leaving: Vec<Member> = Vec::new();
    for member in before.all() {
        if view.members.get(member.id).is_none() && !leaving.iter().any(|other| other.id == member.id) {
            leaving.push(member.clone());
        }
    }
    if leaving.is_empty() {
        return view.members;
    }
    let outgoing = view.members.outgoing.iter().cloned().chain(leaving).collect();
    let mut connected = Members { outgoing, ..Members::clone(&view.members) };
    connected.keep_profiles_of_outgoing(&before);
    Arc::new(connected)
}

/// Whether only learners can wait for this read of the log. A repair asks for single entries.
pub fn is_only_for_learners(turn: &TurnContext, Fetch { lo, hi }: Fetch) -> bool {
    let (view, progress) = (turn.cluster.raft().view(), turn.cluster.raft().progress());
    let has_it = |id: NodeId| id == turn.cluster.id() || progress.get(&id).is_some_and(|peer| peer.matched >= lo);
    view.role == Role::Leader
        && lo < hi
        && lo <= turn.state.applied()
        && view.members.voting().all(|voter| has_it(voter.id))
}
