//! The operator, who changes the members of the cluster while faults go on. Also the new nodes, which ask to be taken in.
//!
//! Both ask like clients: each request goes to some node over a connection of its own, and the production code forwards it
//! to the leader. The operator reads the members from the committed entries.
//!
//! ```text
//! slot absent --starts with an empty directory--> asks to join --> learner --> voter --> removed --> slot absent
//! ```
//!
//! A node goes on for a while after its removal. Then its directory is deleted, and the slot is free for a new node with
//! the same id.

use raftkv_api::{Applied, MemberChange};
use raftkv_disk::DiskRates;

use crate::checkers::members::{Change, ids};
use crate::node::url_of;
use crate::plan::Program;
use crate::prelude::*;

/// How long the operator waits for an answer, and a new node.
const WAIT_MAX: Time = 5 * SECOND;

/// The number of the operator among those who ask. The node in place 0 has number 1.
const OPERATOR: usize = 0;

/// Somebody who asks for changes, one after the other.
#[derive(Default)]
struct Asker {
    /// The open connection, and what was asked there.
    asked: Option<(u32, MemberChange)>,
    input: BytesMut,
}

pub struct Operator {
    random: Random,
    askers: Vec<Asker>,
    /// The voters that a request without a clear answer may still take away.
    leaving: BTreeSet<NodeId>,
    /// The next request, if a problem has called for one.
    ordered: Option<MemberChange>,
}

pub fn slot_of(id: NodeId) -> usize {
    id.get() as usize - 1
}

/// How the totals of a run count a change.
fn counted(change: &Change) -> Fault {
    let Change { before, after } = change;
    let sets = [&before.voters, &after.voters, &before.learners, &after.learners];
    let [old, new, old_learners, new_learners] = sets.map(|set| BTreeSet::from_iter(ids(set)));
    if change.rejoiner().is_some_and(|id| new.contains(&id)) {
        return Fault::VoterRejoined;
    }
    let has_left = old.difference(&new).next();
    match (new.difference(&old).next(), has_left) {
        (Some(_), Some(_)) => Fault::VoterReplaced,
        (Some(_), None) => Fault::VoterAdded,
        (None, Some(left)) if new_learners.contains(left) => Fault::VoterDemoted,
        (None, Some(_)) => Fault::VoterRemoved,
        (None, None) if new_learners.difference(&old_learners).next().is_some() => Fault::LearnerAdded,
        (None, None) if old_learners.difference(&new_learners).next().is_some() => Fault::LearnerRemoved,
        (None, None) => Fault::LearnerNoted,
    }
}

impl Operator {
    pub fn new(seed: u64, nodes: usize) -> Operator {
        let askers = (0..=nodes).map(|_| Asker::default()).collect();
        Operator { random: Random::new(seed), askers, leaving: BTreeSet::new(), ordered: None }
    }
}

impl World {
    /// The operator begins, and the spare nodes arrive one after the other.
    pub fn begin_changes(&mut self) {
        let Some(changes) = self.plan.changes else { return };
        for at in changes.founders..self.plan.nodes {
            (self.nodes[at].joins, self.nodes[at].is_absent) = (true, true);
            if self.plan.unstarted == Some(at) {
                let delay = self.operator.random.skewed(SECOND, 10 * SECOND);
                self.set_timer(Timer::Asker(1 + at), delay);
            } else if changes.every < NEVER {
                self.leave_absent(at, SECOND / 2, 10 * SECOND);
            }
        }
        if changes.every < NEVER {
            self.set_timer(Timer::Asker(OPERATOR), SECOND);
        }
    }

    /// No process runs in this slot for a while.
    fn leave_absent(&mut self, at: usize, low: Time, high: Time) {
        self.nodes[at].is_absent = true;
        let delay = self.operator.random.skewed(low, high);
        self.schedule(delay, Event::Arrive(at));
    }

    pub fn on_arrive(&mut self, at: usize) {
        if self.faults_are_on {
            self.nodes[at].is_absent = false;
            self.start(at);
        }
    }

    /// Whether the node in this slot has the data directory that the member had when it was taken in.
    pub fn has_seat(&self, at: usize, members: &Members) -> bool {
        let member = members.get(self.nodes[at].id);
        member.is_some_and(|member| member.instance.is_some() && member.instance == self.checks.shadows[at].instance)
    }

    /// Whether these nodes can lead, commit and elect, whoever the members are after the changes in progress.
    pub fn are_enough(&self, some: &[usize]) -> bool {
        let needed = self.checks.needed();
        if self.checks.roster.members().is_none() {
            return (0..self.plan.founders()).all(|at| some.contains(&at)); // a cluster forms with all its members
        }
        if self.plan.rejoins.is_some() {
            return needed.iter().all(|members| self.are_enough_directories(some, members));
        }
        needed.iter().all(|members| is_quorum(members, |member| some.contains(&slot_of(member.id))))
    }

    // ---- changes that are committed ------------------------------------------------------------------------

    pub fn on_members_changed(&mut self, change: &Change) {
        let fault = counted(change);
        self.tally.count(fault);
        let (name, voters, learners) = (fault.name(), ids(&change.after.voters), ids(&change.after.learners));
        note!(self, 0, Kind::Members, voters.len() as u64, "{name}: voters {voters:?}, learners {learners:?}");
        self.operator.leaving.retain(|id| voters.contains(id));
        self.tally.count_if(Fault::MemberNamed, change.after.profiles.values().any(|profile| !profile.name.is_empty()));
        if let Some(id) = self.plan.unstarted.map(|at| self.nodes[at].id) {
            self.tally
                .count_if(Fault::UnstartedAdded, change.before.get(id).is_none() && change.after.get(id).is_some());
        }
        for member in change.before.all().filter(|member| change.after.get(member.id).is_none()) {
            let at = slot_of(member.id);
            if self.plan.unstarted == Some(at) {
                self.set_timer(Timer::Asker(1 + at), SECOND);
                continue;
            }
            self.nodes[at].removed = self.checks.shadows[at].instance;
            let delay = self.operator.random.skewed(10 * MILLI, 10 * SECOND);
            self.schedule(delay, Event::Retire(at));
        }
    }

    /// Stops a removed node and deletes its directory. A new node starts in its slot later.
    pub fn on_retire(&mut self, at: usize) {
        let Some(removed) = self.nodes[at].removed.take().filter(|_| self.faults_are_on) else { return };
        let shadow = &self.checks.shadows[at];
        let is_member = self.checks.needed().iter().any(|members| self.has_seat(at, members));
        if is_member || shadow.instance != Some(removed) {
            return; // it has returned, or a new node is in its slot already
        }
        if shadow.queued.is_empty() {
            return self.ask_to_join(at); // it never got any data
        }
        note!(self, at + 1, Kind::Members, 0, "its directory is deleted");
        self.tally.count(Fault::Returned);
        self.clear_slot(at);
        self.leave_absent(at, 50 * MILLI, 5 * SECOND);
    }

    /// The next process in this slot is a new node, which joins the cluster.
    pub fn clear_slot(&mut self, at: usize) {
        self.empty(at);
        let node = &mut self.nodes[at];
        (node.is_damaged, node.is_wiped, node.is_wrong, node.spoils_snapshot) = (false, false, false, false);
        node.lost.clear();
        node.disk.set_rates(DiskRates::default()); // the new node has an intact disk, until it fails
        node.joins = true;
        if node.program != Program::NEWEST {
            self.upgrade(at);
        }
    }

    // ---- requests ------------------------------------------------------------------------------------------

    /// A node with an empty directory has started. It asks until the cluster takes it in, like `node::start::joining`.
    /// Some nodes wait for the operator.
    pub fn ask_to_join(&mut self, at: usize) {
        let is_listed = self.checks.roster.member(self.nodes[at].id).is_some();
        if self.operator.random.below(4) > 0 || is_listed || self.phase == Phase::Healing {
            self.set_timer(Timer::Asker(1 + at), MILLI);
        }
    }

    /// The operator asks for `change` once, unless it waits for an answer.
    pub fn order_change(&mut self, change: MemberChange) {
        if self.operator.askers[OPERATOR].asked.is_none() {
            self.checks.roster.allow_changes();
            self.operator.ordered = Some(change);
            self.set_timer(Timer::Asker(OPERATOR), 0);
        }
    }

    /// As with etcdctl, a member with URLs may stay a learner.
    fn addition_of_unstarted(&mut self, at: usize) -> MemberChange {
        let (id, address) = (self.nodes[at].id, self.nodes[at].address());
        if self.plan.has(Feature::EtcdNames) {
            let stays_learner = self.operator.random.one_in(2);
            MemberChange::AddByUrls { id, peer_urls: [url_of(&address)].into(), stays_learner }
        } else {
            MemberChange::Add { id, address }
        }
    }

    pub fn on_ask(&mut self, who: usize) {
        self.end_question(who);
        let change = match who.checked_sub(1) {
            None if self.operator.ordered.is_some() => self.operator.ordered.take(),
            None if self.faults_are_on => self.draw_change(),
            None => return,
            Some(at) if self.plan.unstarted == Some(at) => {
                if !self.faults_are_on || self.checks.roster.member(self.nodes[at].id).is_some() {
                    return;
                }
                Some(self.addition_of_unstarted(at))
            }
            Some(at) if !self.nodes[at].is_up() => return, // its next start asks again
            Some(at) => {
                let (id, address) = (self.nodes[at].id, self.nodes[at].address());
                self.checks.shadows[at].instance.map(|instance| MemberChange::Join { id, address, instance })
            }
        };
        let others: Vec<usize> = (0..self.plan.nodes).filter(|at| self.nodes[*at].is_up() && at + 1 != who).collect();
        let Some((change, at)) = change.zip(self.operator.random.try_pick(&others)) else {
            return self.set_timer(Timer::Asker(who), SECOND / 10);
        };
        note!(self, 0, Kind::Ask, who as u64, "n{} for {change:?}", at + 1);
        if let MemberChange::Remove { id } | MemberChange::Demote { id } = change {
            self.operator.leaving.insert(id);
        }
        let request = Request::ChangeMembers { change: change.clone(), force: false };
        let conn = self.open_connection(self.clients.len() + who, at);
        self.operator.askers[who].asked = Some((conn, change));
        self.send_frame(conn, 0, &request, IfNotLeading::Forward);
        self.set_timer(Timer::Asker(who), WAIT_MAX);
    }

    fn end_question(&mut self, who: usize) {
        let asker = &mut self.operator.askers[who];
        asker.input.clear();
        if let Some((conn, _)) = asker.asked.take() {
            self.close_to_server(conn);
        }
    }

    /// Something has arrived on a connection of the operator or of a new node.
    pub fn on_input_for_asker(&mut self, who: usize, conn: u32, received: &SocketInput) {
        let asker = &mut self.operator.askers[who];
        let Some((_, change)) = asker.asked.clone().filter(|(open, _)| *open == conn) else { return };
        let changes = self.plan.changes.filter(|_| who == OPERATOR);
        let pause = changes.map_or(SECOND, |changes| changes.every.min(SECOND));
        let SocketInput::Bytes(bytes) = received else { return self.set_timer(Timer::Asker(who), pause) };
        asker.input.extend_from_slice(bytes);
        let Some((_, answer)) = take_frame(&mut asker.input) else { return };
        let refusal = answer.err();
        let shown = refusal.as_ref().map_or("done".to_string(), ToString::to_string);
        note!(self, 0, Kind::Answer, who as u64, "to {change:?}: {shown}");
        self.end_question(who);
        if let MemberChange::Remove { id } | MemberChange::Demote { id } = change
            && refusal.as_ref().is_some_and(|error| error.code.applied() == Applied::No)
        {
            self.operator.leaving.remove(&id);
        }
        if who == OPERATOR || refusal.is_some() {
            let delay = self.operator.random.within(pause / 2, pause * 3 / 2);
            self.set_timer(Timer::Asker(who), delay);
        } else if !self.faults_are_on {
            // Until then, the node repeats its request, like a late copy of it.
            self.cancel_timer(Timer::Asker(who));
        }
    }

    // ---- the operator's choice -----------------------------------------------------------------------------

    /// These faults matter only while the members change, and chance would seldom bring them at the right time.
    fn maybe_strike_by_role(&mut self) {
        match self.operator.random.below(32) {
            _ if self.plan.nemeses.is_empty() || self.has_write_gap() => {}
            0 => self.leave_bare_quorum(),
            1..5 => self.maybe_leave_leader_with_learners(),
            _ => {}
        }
    }

    /// A change that the leader should refuse: it takes the vote of a needed voter, or gives a vote to a faulty learner.
    fn draw_dangerous_change(&mut self, members: &Members) -> Option<MemberChange> {
        let leader = self.leader_slot().filter(|_| self.operator.random.one_in(2))?;
        let live = members.voters.iter().filter(|voter| !self.is_missing(leader, voter, self.now));
        let live = Vec::from_iter(live.map(|voter| voter.id));
        if members.voters.len() >= 3 && 2 * live.len() == members.voters.len() + 1 && self.operator.leaving.is_empty() {
            self.tally.count(Fault::AskedToLoseQuorum);
            let id = self.operator.random.try_pick(&live)?;
            let removes = self.operator.random.one_in(2);
            return Some(if removes { MemberChange::Remove { id } } else { MemberChange::Demote { id } });
        }
        let started = members.learners.iter().filter(|learner| learner.instance.is_some()).map(|learner| learner.id);
        let unfit = Vec::from_iter(started.filter(|id| !self.availability.conditions[slot_of(*id)].is_fit));
        let id = self.operator.random.try_pick(&unfit).filter(|_| self.operator.random.one_in(2))?;
        self.tally.count(Fault::AskedToPromoteUnfit);
        Some(MemberChange::Promote { id })
    }

    /// The operator first removes members that have lost their directories. Where nodes rejoin, it mostly leaves them to that.
    fn draw_change(&mut self) -> Option<MemberChange> {
        let changes = self.plan.changes?;
        let members = self.checks.roster.members()?.clone();
        let is_lost = |member: &&Member| {
            let at = slot_of(member.id);
            let is_refused = self.nodes[at].has_refused();
            is_refused || (member.instance.is_some() && !self.has_seat(at, &members))
        };
        let lost: Vec<NodeId> = members.all().filter(is_lost).map(|member| member.id).collect();
        if !lost.is_empty() && (self.plan.rejoins.is_none() || self.operator.random.one_in(16)) {
            return self.operator.random.try_pick(&lost).map(|id| MemberChange::Remove { id });
        }
        self.maybe_strike_by_role();
        if let Some(change) = self.draw_dangerous_change(&members) {
            return Some(change);
        }
        let (voters, learners) = (ids(&members.voters), ids(&members.learners));
        let is_spare = |at: &usize| self.nodes[*at].is_up() && members.get(self.nodes[*at].id).is_none();
        let spare: Vec<NodeId> = (0..self.plan.nodes).filter(is_spare).map(|at| self.nodes[at].id).collect();
        let (operator, address) = (&mut self.operator, |at: usize| self.nodes[at].address());
        let may_lose_voter = voters.len() > changes.voters_min + operator.leaving.len();
        match operator.random.below(12) {
            0..2 => operator.random.try_pick(&spare).map(|id| MemberChange::Add { id, address: address(slot_of(id)) }),
            2..6 if may_lose_voter => operator.random.try_pick(&voters).map(|id| MemberChange::Remove { id }),
            6 => operator.random.try_pick(&learners).map(|id| MemberChange::Remove { id }),
            7..9 => {
                let new = operator.random.try_pick(&[&spare[..], &learners].concat())?;
                let address = spare.contains(&new).then(|| address(slot_of(new)));
                operator.random.try_pick(&voters).map(|old| MemberChange::Replace { old, new, address })
            }
            9 if may_lose_voter => operator.random.try_pick(&voters).map(|id| MemberChange::Demote { id }),
            _ => operator.random.try_pick(&learners).map(|id| MemberChange::Promote { id }),
        }
    }
}
