//! Membership changes by joint consensus, one at a time (dissertation, chapter 4).
//!
//! The driver names the members that it wants. If the voters stay the same, one entry is enough. Otherwise the change takes
//! two entries:
//!
//! ```text
//! voters 1 2 3 --appended--> joint: majorities of 1 2 3 and of 1 2 4 --committed--> voters 1 2 4 --committed--> done
//! ```
//!
//! The leader appends the second entry by itself, also a leader that has taken over in the middle. A leader begins a change
//! only when all earlier ones are committed, and an entry of its own term is, too. Otherwise two leaders could change the
//! members in different ways, and each could commit entries with a majority of its own.
//!
//! A leader that is no longer a voter leads until the second entry is committed, but does not count itself. Then it accepts
//! nothing more, and steps down when all its entries are committed.
//!
//! A new voter was a learner before. It *keeps up* if it answers, and has got everything that was in the log an election
//! timeout ago, apart from the delay that its distance causes (`round_trip`). So the cluster does not have to wait for a backlog
//! when another node fails. It must also have loaded its state and applied the log (`applied`).
//!
//! # Rejoin
//!
//! A voter is an id with a data directory. In a *rejoin*, a voter that has lost its directory gets a new one. The ids stay the
//! same, but the voters change, so the change is joint. With a single entry, node 1 and the new directory of node 3 could
//! elect one leader, while node 2 and the old directory elect another.
//!
//! The old directory may return at any time. Both directories then receive messages for their id, and a stored vote names only
//! that id. These rules keep them apart:
//!
//! | rule | danger without it |
//! |---|---|
//! | In the joint entry, the rejoining id does not count among the outgoing voters. The other voters alone must form that majority. | A count by id would let the new directory stand in for the old one. |
//! | A node repeats its vote only for the same directory. | One voter could elect both directories in one term. |
//! | The new directory campaigns only after the joint entry. | Its leadership would gain nothing, and a leader counts itself by its id. |
//! | A vote names the directory that has asked for it. | The old directory could count the votes for the new one. |
//! | The new directory votes even before its log has the change. | The change can be committed without it, and the next election may need its vote. |
//!
//! **Limit.** If all voters that have the change lose it with the end of their logs, a returning old directory can win their
//! unanimous election (see `repair`). That election reports that acknowledged writes may be lost.
//!
//! `tests/model` explores these rules and this limit.

use std::sync::Arc;

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{EntryKind, InstanceId, LogIndex, Member, Members, Moment, NodeId, Space};

use super::progress::Progress;
use super::{Outputs, ProposeRefused, Proposed, Raft, RoleState};

/// How far a learner is behind. The leader notes the end of its log, and measures how long the learner needs to get there.
#[derive(Clone, Copy, Debug)]
pub(super) struct CatchUpRound {
    goal: LogIndex,
    since: Moment,
    /// The learner has reached the last goal in time.
    pub keeps_up: bool,
}

impl CatchUpRound {
    fn begin(now: Moment, goal: LogIndex, keeps_up: bool) -> CatchUpRound {
        CatchUpRound { goal, since: now, keeps_up }
    }
}

impl Raft {
    /// The members of [`Raft::view`], without its cost.
    #[inline]
    pub fn members(&self) -> &Arc<Members> {
        self.membership.current()
    }

    /// The index of the entry that names the current members. 0 if no entry does.
    pub fn members_index(&self) -> LogIndex {
        self.membership.latest()
    }

    /// The last committed entry that names the members.
    pub fn members_committed(&self) -> LogIndex {
        self.membership.named_at(self.commit).map_or(LogIndex::ZERO, |(index, _)| *index)
    }

    /// Whether the log names this node with its data directory.
    pub fn is_member(&self) -> bool {
        self.is_among(self.membership.current())
    }

    /// Whether any entry of the log names this node with its data directory.
    pub fn was_member(&self) -> bool {
        self.membership.was_member()
    }

    /// Whether the committed entries name this node with its data directory.
    pub fn is_committed_member(&self) -> bool {
        self.membership.named_at(self.commit).is_some_and(|(_, members)| self.is_among(members))
    }

    fn is_among(&self, members: &Members) -> bool {
        members.get(self.config.id).is_some_and(|own| own.instance == Some(self.config.instance))
    }

    /// On a leader: the data directory that answers for `peer` if the log names another one, and the time since which no other
    /// directory has answered.
    pub fn foreign_directory_of(&self, peer: NodeId) -> Option<(InstanceId, Moment)> {
        let RoleState::Leader(leading) = &self.state else { return None };
        let progress = leading.peers.get(&peer)?;
        let known = self.membership.current().get(peer)?.instance?;
        Some((progress.instance.filter(|instance| *instance != known)?, progress.tracked_since))
    }

    /// The committed entry that has removed this node, according to another member or to this node's own log.
    pub fn removed_at(&self) -> Option<LogIndex> {
        self.membership.removed_at().or_else(|| self.membership.left_at(self.commit))
    }

    pub(super) fn on_removed(&mut self, now: Moment, at: LogIndex, out: &mut Outputs) {
        self.membership.on_removed(at);
        if self.membership.removed_at().is_some() {
            let why = "the cluster has removed it".to_string();
            self.become_follower(now, self.hard_state.term, None, why, out);
        }
    }

    pub(super) fn on_withdraw(&mut self, now: Moment, out: &mut Outputs) {
        self.membership.withdraw();
        self.become_follower(now, self.hard_state.term, None, "it is the wrong cluster".to_string(), out);
    }

    /// Whether a change of the members is not complete yet.
    pub fn is_changing(&self) -> bool {
        self.membership.latest() > self.commit || self.membership.current().is_joint()
    }

    /// Whether this node leads, and may begin a change of the members now.
    pub fn may_change_members(&self, now: Moment) -> bool {
        let is_done = !self.is_changing() || mutant(Guard::OneChangeAtOnce);
        let has_committed_in_term = !self.awaits_first_commit() || mutant(Guard::ChangeAfterOwnEntry);
        self.may_propose(now).is_ok() && is_done && has_committed_in_term
    }

    /// Begins the change to `wanted`, which is not joint.
    pub(super) fn on_change_members(&mut self, now: Moment, wanted: &Members, out: &mut Outputs) {
        if !self.may_change_members(now) {
            let refused = self.may_propose(now).err().unwrap_or(ProposeRefused::Busy);
            out.proposed = Some(Err(refused));
            return;
        }
        let current = self.membership.current();
        let vote = |member: &Member| (member.id, member.instance.filter(|_| !mutant(Guard::RejoinIsJoint)));
        let votes = |members: &Members| members.voters.iter().map(vote).collect::<Vec<_>>();
        let outgoing = if votes(current) == votes(wanted) { Vec::new() } else { current.voters.clone() };
        let mut next = Members { outgoing, ..wanted.clone() };
        next.keep_profiles_of_outgoing(current);
        let index = self.append_own(now, EntryKind::Members, next.encode(), out);
        out.proposed = Some(Ok(Proposed { index, term: self.hard_state.term }));
    }

    /// With each tick of a leader: ends a joint change whose first entry is committed, and a lead without a vote.
    pub(super) fn maybe_end_change(&mut self, now: Moment, out: &mut Outputs) {
        if self.awaits_first_commit() || self.membership.latest() > self.commit {
            return;
        }
        let members = self.membership.current();
        if members.is_joint() {
            // The entry is small, so it need not wait for the clients' entries.
            if self.usable_space(now) < Space::Exhausted && !self.leads_without_state() {
                let last = members.without_outgoing();
                self.append_own(now, EntryKind::Members, last.encode(), out);
            }
        } else if self.is_leaving() && self.commit == self.log.last_index() {
            self.send_heartbeats(out); // the others learn that the change is committed
            self.resign(now, "it is no longer a voter of the cluster".to_string(), out);
        }
    }

    /// Whether a committed change has taken this node's vote. As a leader, it accepts no more entries, and steps down when the
    /// last one is committed. Otherwise clients would wait for entries whose fate this node never learns.
    pub(super) fn is_leaving(&self) -> bool {
        let members = self.membership.current();
        let has_vote = members.is_joint() || members.is_voter(self.config.id);
        !has_vote && self.membership.latest() <= self.commit && !mutant(Guard::RemovedLeaderLeaves)
    }

    /// On a leader: knows the progress of exactly those nodes that the log names.
    pub(super) fn follow_members(&mut self, now: Moment) {
        let (peers, next) = (self.membership.peers(), self.log.last_index().next());
        let RoleState::Leader(leading) = &mut self.state else { return };
        leading.peers.retain(|id, _| peers.contains(id));
        for peer in peers {
            leading.peers.entry(peer).or_insert_with(|| Progress::new(next, now));
        }
    }

    /// With each heartbeat of a leader: measures how fast the learners get the log. A voter on a foreign directory counts as
    /// a learner here, because it may ask for a rejoin.
    pub(super) fn measure_learners(&mut self, now: Moment) {
        let last = self.log.last_index();
        // A learner's disk need not be faster than the leader's. An entry waits for the current fsync, and for its own.
        let timeout = self.config.election_timeout_min + 2 * self.durability.write_time();
        let silence = self.config.election_timeout_max;
        let RoleState::Leader(leading) = &mut self.state else { return };
        let members = self.membership.current();
        for member in members.voters.iter().chain(&members.learners) {
            let Some(progress) = leading.peers.get_mut(&member.id) else { continue };
            if progress.counts(member) && members.is_voter(member.id) {
                progress.catch_up = None;
                continue;
            }
            let is_silent = progress.heard_at.is_none_or(|at| now.since(at) > silence);
            if !is_silent && !progress.round_trip.is_measuring() {
                leading.round += 1;
                progress.round_trip.begin(leading.round, now);
            }
            // An entry may wait one round trip for the answer to a probe, or for room in the window. It then needs another.
            let timeout = timeout + 2 * progress.round_trip.time(silence);
            let is_late = |catch_up: &CatchUpRound| is_silent || now.since(catch_up.since) > timeout;
            match &mut progress.catch_up {
                Some(catch_up) if progress.matched >= catch_up.goal => {
                    progress.catch_up =
                        Some(CatchUpRound::begin(now, last, !is_late(catch_up) && progress.matched > LogIndex::ZERO));
                }
                Some(catch_up) => catch_up.keeps_up &= !is_late(catch_up),
                None => progress.catch_up = Some(CatchUpRound::begin(now, last, false)),
            }
        }
    }

    /// Whether the learner gets and applies the log as fast as it grows, according to this leader.
    pub fn keeps_up(&self, learner: NodeId) -> bool {
        let RoleState::Leader(leading) = &self.state else { return false };
        let catch_up = leading.peers.get(&learner).and_then(|progress| progress.catch_up);
        (catch_up.is_some_and(|catch_up| catch_up.keeps_up) && self.has_applied(learner))
            || mutant(Guard::PromotedWhenCurrent)
    }
}
