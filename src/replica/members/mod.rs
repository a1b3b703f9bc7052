//! Changes of the members, as requests of clients and as steps that the leader takes by itself.
//!
//! Each step is one change for `raft::changes`. With each tick, the leader looks for the next step:
//!
//! | the log names | and | the leader |
//! |---|---|---|
//! | a learner without a data directory | the node at its address has a new one | notes this directory |
//! | a joining learner | it keeps up | makes it a voter, and removes the voter that it replaces |
//! | a member at an address | it says that it runs at another one, and has answered there for a while | notes that address |
//!
//! A *new* directory belongs to no cluster yet. Only members get the log, and with it the id of the cluster. So a removed
//! directory that has data is never new, and never counts again.
//!
//! | file | content |
//! |---|---|
//! | `change` | the members after a change |
//! | `peers` | the addresses and connections of the other members |
//! | `levels` | which new features all members can read |
//! | `urls` | the members' HTTP ports in the state |
//! | `handover` | how this node hands over the lead |
//! | `wrong_cluster` | how a cluster of one notices that it exists by mistake |

pub(crate) mod change;
pub(crate) mod handover;
pub(crate) mod levels;
pub(crate) mod peers;
pub(crate) mod urls;
pub(crate) mod wrong_cluster;

use std::sync::Arc;
use std::time::Duration;

use change::{changed, identified, moved, note_moves, promoted, retire_removed};
use peers::PeerLink;
use raftkv_api::{ErrorCode, MemberChange, MemberList, MemberRole, MemberStatus, Outcome, Reply, Request};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::{CLUSTER_MEMBERS_MAX, MEMBER_CHANGES_LEVEL, RETIRED_IDS_LEVEL};
use raftkv_base::{
    Joining, LogIndex, Member, Members, Moment, NodeId, Role, Space, Term, is_dialable, is_same_address,
};
use raftkv_raft::{Fetch, Input, ProposeRefused, Proposed};
use raftkv_shared::events::KnownMembers;

use super::problems::nodes;
use super::requests::in_progress::Waiter;
use super::requests::reply;
use super::{Effects, Replica};

/// A member that has answered at another address for this long has moved for good.
const MOVED_AFTER: Duration = Duration::from_secs(3);

/// A client that waits until its change is complete.
#[derive(Debug)]
pub(super) struct PendingChange {
    waiter: Waiter,
    index: LogIndex,
    term: Term,
    deadline: Moment,
}

impl Replica {
    /// Whether only learners can wait for this read of the log. A repair asks for single entries.
    pub fn is_only_for_learners(&self, Fetch { lo, hi }: Fetch) -> bool {
        let (view, progress) = (self.raft.view(), self.raft.progress());
        let has_it = |id: NodeId| id == self.id || progress.get(&id).is_some_and(|peer| peer.matched >= lo);
        view.role == Role::Leader
            && lo < hi
            && lo <= self.applied
            && view.members.voting().all(|voter| has_it(voter.id))
    }

    /// Answers a request about the members, or about who leads, while this node leads.
    pub(super) fn on_members_request(&mut self, now: Moment, waiter: Waiter, request: &Request, effects: &mut Effects) {
        if let Err(refusal) = self.check_members_request(waiter, request) {
            return self.refuse(waiter, refusal, effects);
        }
        let done = match request {
            Request::Transfer { to } => return self.on_transfer_request(now, waiter, *to, effects),
            Request::ChangeMembers { change, force } => self.begin_change(now, change, *force, effects),
            _ => Ok(None),
        };
        match done {
            Ok(Some(Proposed { index, term })) => {
                let deadline = now + self.request_timeout;
                self.changes.push(PendingChange { waiter, index, term, deadline });
            }
            Ok(None) => reply::answer(waiter, self.members_reply(now), &mut effects.net),
            Err(reply) => reply::answer(waiter, reply, &mut effects.net),
        }
    }

    /// `Ok(None)`: the members are like that already.
    fn begin_change(
        &mut self,
        now: Moment,
        change: &MemberChange,
        force: bool,
        effects: &mut Effects,
    ) -> Result<Option<Proposed>, Reply> {
        let refused = |why: String| Reply::refused(ErrorCode::BadArguments, why, self.leader());
        if self.raft.is_changing() {
            return Err(reply::busy("another change of the members is not complete yet", self.leader()));
        }
        let members = self.raft.view().members;
        let Some(wanted) = changed(&members, change, &self.vacated(now)).map_err(refused)? else { return Ok(None) };
        if let MemberChange::Promote { id } = change
            && !force
            && !self.raft.keeps_up(*id)
        {
            let why = format!(
                "node {id} does not keep up with the log yet, so writes could have to wait for it; --force makes it a voter now"
            );
            return Err(reply::busy(&why, self.leader()));
        }
        let why_not = match force {
            true => self.older_members(&wanted, false),
            false => self.older_members(&wanted, true).or_else(|| self.why_unwise(now, &members, &wanted, change)),
        };
        match why_not {
            Some(why) => Err(refused(why)),
            None => self.propose_members(now, wanted, effects).map(Some).map_err(|why| match why {
                ProposeRefused::NotLeader => reply::write_replaced(self.id, self.leader()),
                ProposeRefused::NoSpace => self.no_space(now),
                ProposeRefused::Busy => reply::busy("the leader can't change the members yet", self.leader()),
            }),
        }
    }

    fn propose_members(
        &mut self,
        now: Moment,
        mut wanted: Members,
        effects: &mut Effects,
    ) -> Result<Proposed, ProposeRefused> {
        if self.level() >= MEMBER_CHANGES_LEVEL {
            note_moves(&self.raft.view().members, self.raft.members_index(), &mut wanted);
        }
        if self.retires_ids && self.level_in_log() >= RETIRED_IDS_LEVEL {
            retire_removed(&self.raft.view().members, &mut wanted);
        }
        self.raft.step(now, Input::ChangeMembers(Arc::new(wanted)), &mut effects.raft);
        effects.raft.proposed.take().expect("a change is answered in its own step")
    }

    /// Why `wanted` needs another version on some members first. `is_strict`: also members count whose version is unknown.
    fn older_members(&self, wanted: &Members, is_strict: bool) -> Option<String> {
        if self.level() >= MEMBER_CHANGES_LEVEL {
            return None;
        }
        // A learner gets the log only after this node has reached it, and by then its version is known.
        let mut older = self.levels.below(MEMBER_CHANGES_LEVEL, self.id, &wanted.voters);
        let learners = self.levels.below(MEMBER_CHANGES_LEVEL, self.id, &wanted.learners);
        older.extend(learners.into_iter().filter(|(_, level)| level.is_some()));
        let named = |is_known: bool| {
            let ids: Vec<NodeId> =
                older.iter().filter(|(_, level)| level.is_some() == is_known).map(|(id, _)| *id).collect();
            nodes(&ids)
        };
        if let Some(old) = named(true) {
            return Some(format!("{old} can't change members with its version of raftkv; update it first"));
        }
        let unknown = named(false).filter(|_| is_strict)?;
        Some(format!(
            "this node has not reached {unknown} since it started, and does not know whether its version can change members; \
             remove it first, or use --force"
        ))
    }

    /// Whether the member runs a version that knows all that the log may have.
    fn can_read_log(&self, member: &Member) -> bool {
        self.levels.below(self.level(), self.id, [member]).is_empty()
    }

    /// Whether the member answers this leader, from the data directory that the cluster knows.
    fn answers(&self, now: Moment, id: NodeId) -> bool {
        let counts = || self.raft.progress().get(&id).is_none_or(|progress| progress.counted);
        id == self.id || (!self.is_down(id) && self.silence_of(id, now).is_none() && counts())
    }

    /// Why the cluster could write nothing after the change, or only until the next node fails.
    fn why_unwise(&self, now: Moment, members: &Members, wanted: &Members, change: &MemberChange) -> Option<String> {
        if let MemberChange::Move { id, address } = change
            && *id != self.id
            && self.answers(now, *id)
            && let Some(current) = self.peer_address(*id).filter(|current| !is_same_address(current, address))
        {
            return Some(format!(
                "node {id} answers at {current}, and a wrong address would cut it off; when it starts at {address}, it says so \
                 itself; use --force to change the address before"
            ));
        }
        if members.voters.len() == wanted.voters.len()
            && members.voters.iter().all(|voter| wanted.voters.contains(voter))
        {
            return None;
        }
        let missing: Vec<NodeId> =
            wanted.voters.iter().map(|voter| voter.id).filter(|id| !self.answers(now, *id)).collect();
        if wanted.voters.len() - missing.len() > wanted.voters.len() / 2 {
            return None;
        }
        let left = nodes(&wanted.voters.iter().map(|voter| voter.id).collect::<Vec<_>>())?;
        Some(format!(
            "the cluster could write nothing afterwards: its voters would be {left}, and {} can't be reached, or only \
             with another data directory; start the missing nodes first, or use --force",
            nodes(&missing)?
        ))
    }

    /// With each tick: answers the clients whose change is complete, and takes the next step.
    pub(super) fn tend_members(&mut self, now: Moment, effects: &mut Effects) {
        if !self.changes.is_empty() {
            self.answer_changes(now, effects);
        }
        if self.raft.role() != Role::Leader || !self.raft.may_change_members(now) {
            return;
        }
        if let Some(wanted) = self.next_step(now)
            && self.older_members(&wanted, false).is_none()
        {
            // Without room for the entry, the next tick tries again.
            let _ = self.propose_members(now, wanted, effects);
        }
    }

    fn next_step(&self, now: Moment) -> Option<Members> {
        let members = self.raft.view().members;
        for learner in members.learners.iter().filter(|learner| learner.instance.is_none()) {
            if let Some((instance, is_new)) = self.peers.get(&learner.id).and_then(|peer| peer.directory)
                && (is_new || !holds(Guard::RemovedStaysOut))
                && self.can_read_log(learner)
            {
                return Some(identified(&members, learner.id, instance));
            }
        }
        for joining in &members.joining {
            let may_vote = self.raft.keeps_up(joining.id) && self.answers(now, joining.id);
            if may_vote && self.why_no_vote_yet(now, &members, joining).is_none() {
                return Some(promoted(&members, joining.id));
            }
        }
        let reached = self
            .peers
            .iter()
            .filter(|(id, peer)| peer.has_moved() && peer.is_steady(now, MOVED_AFTER) && !self.is_down(**id));
        let own = self.has_moved(&members).then_some((self.id, &self.own_address));
        let mut addresses = reached.map(|(id, peer)| (*id, &peer.address)).chain(own);
        addresses.find_map(|(id, address)| moved(&members, id, address, &self.vacated(now)).ok().flatten())
    }

    /// The members that don't answer at their address in the log, so that another node may have it. Otherwise two nodes could
    /// never swap their addresses, and no node could take the place of a dead one.
    fn vacated(&self, now: Moment) -> Vec<NodeId> {
        let has_left =
            |id: NodeId, peer: &PeerLink| peer.has_moved() || self.is_down(id) || self.silence_of(id, now).is_some();
        let peers = self.peers.iter().filter(|(id, peer)| has_left(**id, peer)).map(|(id, _)| *id);
        peers.chain(self.has_moved(&self.raft.view().members).then_some(self.id)).collect()
    }

    /// Whether this node runs at another address than `members` list for it.
    fn has_moved(&self, members: &Members) -> bool {
        let is_listed_elsewhere =
            members.get(self.id).is_some_and(|own| !is_same_address(&own.address, &self.own_address));
        is_listed_elsewhere && is_dialable(&self.own_address)
    }

    /// Why a learner that keeps up gets no vote yet. While a voter is missing, another one makes the cluster weaker: more nodes
    /// must then be up.
    fn why_no_vote_yet(&self, now: Moment, members: &Members, joining: &Joining) -> Option<String> {
        let id = joining.id;
        if !self.has_memory_for_data(id) {
            return Some("it has too little memory for the data; give it more, and see --data-mib".to_string());
        }
        if joining.replaces.is_some() {
            return None;
        }
        if members.voters.len() >= CLUSTER_MEMBERS_MAX {
            return Some(format!("the cluster has {CLUSTER_MEMBERS_MAX} voters, which is the limit; remove one"));
        }
        let missing = members.voters.iter().map(|voter| voter.id).find(|voter| !self.answers(now, *voter))?;
        Some(format!(
            "it votes when node {missing} is back; if that one is lost, run raftkv member replace {missing} {id}"
        ))
    }

    fn answer_changes(&mut self, now: Moment, effects: &mut Effects) {
        let commit = self.raft.view().commit;
        for change in std::mem::take(&mut self.changes) {
            let is_there = self.raft.term_at(change.index).is_none_or(|term| term == change.term);
            let reply = match change.index <= commit {
                _ if !is_there => reply::write_replaced(self.id, self.leader()),
                true if !self.raft.is_changing() => self.members_reply(now),
                _ if now >= change.deadline => self.unknown_change(),
                _ => {
                    self.changes.push(change);
                    continue;
                }
            };
            reply::answer(change.waiter, reply, &mut effects.net);
        }
    }

    fn unknown_change(&self) -> Reply {
        let message = "the change is not complete yet, and may still take effect; see raftkv member list";
        Reply::refused(ErrorCode::OutcomeUnknown, message, self.leader())
    }

    /// The node stops.
    pub(super) fn give_up_changes(&mut self, effects: &mut Effects) {
        for change in std::mem::take(&mut self.changes) {
            reply::answer(change.waiter, self.unknown_change(), &mut effects.net);
        }
    }

    fn members_reply(&self, now: Moment) -> Reply {
        Reply { result: Ok(Outcome::Members(Box::new(self.member_list(now)))), leader: self.leader() }
    }

    fn member_list(&self, now: Moment) -> MemberList {
        let (view, progress) = (self.raft.view(), self.raft.progress());
        let members = &view.members;
        let is_in = |set: &[Member], id: NodeId| set.iter().any(|member| member.id == id);
        let mut list = MemberList::default();
        for member in members.all() {
            if list.members.iter().any(|known| known.id == member.id) {
                continue;
            }
            let joining = members.joining.iter().find(|joining| joining.id == member.id);
            let role = match joining {
                _ if is_in(&members.voters, member.id) => MemberRole::Voter,
                Some(_) => MemberRole::Joining,
                None if is_in(&members.learners, member.id) => MemberRole::Learner,
                None => MemberRole::Leaving,
            };
            let mut status = MemberStatus::new(member.id, Arc::clone(&member.address), role);
            status.replaces = joining.and_then(|joining| joining.replaces);
            status.matched = match progress.get(&member.id) {
                Some(progress) => progress.matched,
                None if member.id == self.id => view.durable,
                None => LogIndex::ZERO,
            };
            status.problem = self.member_problem(now, member.id).unwrap_or_default();
            list.members.push(status);
        }
        list.members.sort_by_key(|member| member.id);
        (list.is_changing, list.commit) = (self.raft.is_changing(), view.commit);
        list
    }

    fn member_problem(&self, now: Moment, id: NodeId) -> Option<String> {
        self.link_problem(now, id).or_else(|| {
            let (_, space) = self.raft.short_of_room().find(|(short, _)| *short == id)?;
            Some(if space == Space::Low { "its disk is nearly full" } else { "its disk is full" }.to_string())
        })
    }

    fn link_problem(&self, now: Moment, id: NodeId) -> Option<String> {
        if id == self.id {
            return None;
        }
        let peer = self.peers.get(&id)?;
        let is_foreign = |(_, is_new): &(_, bool)| !is_new;
        let members = self.raft.view().members;
        let new = members.get(id).filter(|member| member.instance.is_none());
        if let Some(silence) = self.silence_of(id, now) {
            return Some(format!("silent for {:.1} s", silence.as_secs_f64()));
        }
        if !peer.missing_because().is_empty() {
            return Some(peer.missing_because().to_string());
        }
        if new.is_some() && peer.directory.as_ref().is_some_and(is_foreign) {
            return Some("its data directory was used before; start it with an empty one".to_string());
        }
        if new.is_some_and(|member| !self.can_read_log(member)) {
            return Some("its version of raftkv can't read the data of this cluster; update it".to_string());
        }
        if self.raft.progress().get(&id).is_some_and(|progress| !progress.counted) {
            return Some(
                "it runs on another data directory than the cluster knows, and counts in no majority".to_string(),
            );
        }
        if self.raft.went_back().any(|node| node == id) {
            return Some("it runs on an old copy of its data directory".to_string());
        }
        let joining = members.joining.iter().find(|joining| joining.id == id)?;
        self.why_no_vote_yet(now, &members, joining)
    }

    /// The members in the log, and those that leave with an entry that is not committed yet. A leader that removes itself
    /// needs its links until the others have that entry.
    fn connected_members(&self) -> Arc<Members> {
        let view = self.raft.view();
        if self.raft.members_index() <= view.commit {
            return view.members;
        }
        let Some((_, before)) = self.raft.members_at(view.commit) else { return view.members };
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
        Arc::new(Members { outgoing, ..Members::clone(&view.members) })
    }

    /// Tells the net thread about the members in the log, also before they are committed. A change can need the new nodes, so
    /// somebody must connect to them first.
    pub(super) fn announce_members(&mut self, effects: &mut Effects) {
        let (members, index) = (self.connected_members(), self.raft.members_index());
        let committed = self.raft.members_committed();
        if index > committed && !holds(Guard::DialedWhenNamed) {
            return;
        }
        let is_same = Arc::ptr_eq(&members, &self.known.members) || members == self.known.members;
        if is_same && (index, committed) == (self.known.index, self.known.committed) {
            return;
        }
        self.take_addresses(&members);
        self.known = KnownMembers { members, index, committed };
        effects.known_members = Some(self.known.clone());
    }

    /// Whether the cluster has removed this node.
    pub fn is_removed(&self) -> bool {
        self.raft.removed_at().is_some()
    }

    /// Why this node serves no client, if it is no member of the cluster.
    pub(super) fn why_no_member(&self) -> Option<String> {
        if self.wrong_cluster.is_some() {
            return self.wrong_cluster.clone();
        }
        if self.raft.role() == Role::Leader || self.raft.is_changing() || self.raft.members_index() == LogIndex::ZERO {
            return None;
        }
        let view = self.raft.view();
        if view.members.get(self.id).is_some() && self.raft.removed_at().is_none() {
            return None;
        }
        let (id, others) =
            (self.id, view.members.voters.iter().map(|voter| voter.id).filter(|voter| *voter != self.id));
        let others = nodes(&others.collect::<Vec<_>>()).unwrap_or_else(|| "another node".to_string());
        Some(format!("node {id} is no member of the cluster; ask {others}"))
    }
}
