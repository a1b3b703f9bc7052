//! The end of a lead: leadership transfer and CheckQuorum. If possible, the leader chooses its successor, so that no election
//! timeout passes (dissertation, section 3.10).
//!
//! ```text
//! leader:    accepts no more proposals, and gives up its lease for the rest of the term
//!              | TakeOver: the last entry of the leader's log
//! successor: campaigns as soon as its log has this entry, without a pre-vote
//!              | Vote with `transfer`: the voters don't protect the old leader, and their promises to it don't count
//! ```
//!
//! A leader transfers its leadership at the operator's request, before its process stops, and when a change of the members has
//! taken its vote. It also does so when its disk hangs or is short of space, and a majority's disks are fine. The replica asks for a
//! transfer when another member is much faster, or has a higher priority.
//!
//! If no successor leads after an election timeout, the leader accepts proposals again. `TakeOver` may still arrive later,
//! and then depose the leader at any time. That is safe, because the leader has no lease in this term any more: it confirms
//! each read with a majority.
//!
//! A version that does not know `TakeOver` never gets it. Then the transfer ends without a successor.

use std::cmp::Reverse;

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{LogIndex, Member, Moment, NodeId, Term};

use super::progress::Mode;
use super::{Body, EntryId, LeaderState, Outputs, Raft, RoleState, quorum};

/// A transfer in progress.
#[derive(Debug)]
pub(super) struct Transfer {
    to: NodeId,
    until: Moment,
    /// The leader must step down even if there is no successor.
    must_end: Option<String>,
}

/// Why a node campaigns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CampaignReason {
    /// It hears no leader.
    Silence,
    /// The leader has told it to take over.
    Transfer,
}

impl Raft {
    /// Whether this node leads, but accepts no proposals because it waits for its successor.
    pub fn is_handing_over(&self) -> bool {
        self.hands_over_to().is_some()
    }

    pub fn hands_over_to(&self) -> Option<NodeId> {
        let RoleState::Leader(leading) = &self.state else { return None };
        leading.transfer.as_ref().map(|transfer| transfer.to)
    }

    /// The voter that can lead soonest: of those that keep up with the log, the one that holds most of it. `may_lead` can
    /// exclude others.
    pub fn successor(&self, now: Moment, may_lead: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let RoleState::Leader(leading) = &self.state else { return None };
        let voters = self.membership.current().voters.iter().map(|voter| voter.id);
        let fit = voters.filter(|id| self.why_unfit(now, *id).is_none() && may_lead(*id));
        fit.max_by_key(|id| (leading.peers.get(id).map(|progress| progress.matched), Reverse(*id)))
    }

    /// Why `id` can't take over the lead from this leader now.
    pub fn why_unfit(&self, now: Moment, id: NodeId) -> Option<&'static str> {
        let RoleState::Leader(leading) = &self.state else { return Some("this node does not lead") };
        let Some(member) = self.membership.current().voters.iter().find(|member| member.id == id) else {
            return Some("it is no voter");
        };
        let Some(progress) = leading.peers.get(&id) else { return Some("it leads already") };
        let is_heard = progress.heard_at.is_some_and(|at| now.since(at) < self.config.election_timeout_min);
        match () {
            () if progress.instance.is_some() && !progress.counts(member) => {
                Some("it runs on another data directory than the cluster knows")
            }
            () if self.membership.current().is_rejoining(id) => Some("its rejoin is not complete yet"),
            () if !is_heard => Some("it does not answer"),
            () if progress.went_back_from.is_some() => Some("it runs on an old copy of its data directory"),
            () if progress.mode != Mode::Replicate && !mutant(Guard::SuccessorCurrent) => {
                Some("it does not have all the data yet")
            }
            () if progress.space > self.space => Some("its disk has less room than that of the leader"),
            () => None,
        }
    }

    /// Begins to hand over the lead to `to`. `must_end`: why this node must step down even without a successor.
    pub(super) fn on_transfer(&mut self, now: Moment, to: NodeId, must_end: Option<String>, out: &mut Outputs) {
        if self.is_handing_over() || self.why_unfit(now, to).is_some() {
            return;
        }
        let last = EntryId { index: self.log.last_index(), term: self.log.last_term() };
        let RoleState::Leader(leading) = &mut self.state else { return };
        let why = match &must_end {
            Some(why) => format!("it hands over to node {to}, because {why}"),
            None => format!("it hands over to node {to}"),
        };
        leading.transfer = Some(Transfer { to, until: now + self.config.election_timeout_max, must_end });
        leading.has_transferred = true;
        out.send.push(self.header().message(to, Body::TakeOver { last }));
        self.announce(why, out);
    }

    /// Why this leader must hand over, if its disk hangs. Its heartbeats would keep the others from electing a working leader.
    ///
    /// An election needs the disks of a majority. Without them, the leader stays, and still serves reads and keep-alives.
    pub(super) fn why_hung(&mut self, now: Moment) -> Option<String> {
        let RoleState::Leader(leading) = &mut self.state else { return None };
        let Some(stall) = self.durability.stall(now, self.config.persist_stall) else {
            leading.hung_at_index = None;
            return None;
        };
        let hung_at_index = *leading.hung_at_index.get_or_insert(self.log.last_index());
        let RoleState::Leader(leading) = &self.state else { return None };
        let can_elect = self.other_disks_hold(now, leading, hung_at_index) || mutant(Guard::HungLeaderAwaitsDisks);
        (can_elect && !self.is_cluster_full(now, leading) && !mutant(Guard::HungDiskStepsDown))
            .then(|| format!("its own disk has not answered for {} ms", stall.as_millis()))
    }

    /// Whether a majority without this leader answers, and has written the log up to `index`. That is the log's end when the leader
    /// noticed the stall. An earlier entry would prove less, because the other disks may have stalled after it.
    ///
    /// A peer that waits for data from this leader's disk can prove nothing, and counts too. Another leader could serve it.
    fn other_disks_hold(&self, now: Moment, leading: &LeaderState, index: LogIndex) -> bool {
        let held = |member: &Member| {
            let progress = leading.peers.get(&member.id)?;
            let awaits_this_disk = matches!(progress.mode, Mode::Fetching | Mode::Snapshot);
            let held = if awaits_this_disk { index } else { progress.matched };
            (progress.counts(member) && self.hears(now, progress)).then_some(held)
        };
        quorum::reached(self.membership.current(), held).is_some_and(|held| held >= index)
    }

    /// Why this leader must step down, if it hears no majority. It could lead for ever beside its successor.
    pub(super) fn why_unheard(&mut self, now: Moment) -> Option<String> {
        let RoleState::Leader(leading) = &self.state else { return None };
        let heard = |member: &Member| if member.id == self.config.id { Some(now) } else { leading.heard_at(member) };
        let heard = quorum::reached(self.membership.current(), heard);
        let silence = heard.map(|heard_at| now.since(heard_at));
        let RoleState::Leader(leading) = &mut self.state else { return None };
        let before = std::mem::replace(&mut leading.silence, silence.unwrap_or_default());
        if silence.is_some_and(|silence| silence < before) {
            self.delays.learn(now, before.saturating_sub(self.config.heartbeat));
        }
        let most = self.config.election_timeout_max;
        match silence {
            _ if mutant(Guard::MajorityLeads) => None,
            Some(_) if now < leading.answers_due => None,
            Some(silence) if silence < most + self.delays.extra(most) => None,
            Some(_) if self.has_majority_with_backlogged(now) => None,
            Some(silence) => Some(format!("no majority was heard for {} ms", silence.as_millis())),
            None => Some("no majority of the nodes has the data directory that the cluster knows".to_string()),
        }
    }

    /// The last term in which this node had to give up the lead, for example because its disk has stalled.
    pub fn resigned_term(&self) -> Option<Term> {
        self.resigned_term
    }

    /// This leader must not go on. It looks for a successor first, so that clients need not wait for an election timeout.
    pub(super) fn resign(&mut self, now: Moment, why: String, out: &mut Outputs) {
        self.resigned_term = Some(self.hard_state.term);
        match self.successor(now, |_| true) {
            Some(to) => self.on_transfer(now, to, Some(why), out),
            None => self.become_follower(now, self.hard_state.term, None, why, out),
        }
    }

    /// With each tick of a leader: ends a transfer that has found no successor. Returns whether this node still leads.
    pub(super) fn maybe_end_transfer(&mut self, now: Moment, out: &mut Outputs) -> bool {
        let RoleState::Leader(leading) = &mut self.state else { return false };
        let Some(Transfer { to, must_end, .. }) = leading.transfer.take_if(|transfer| now >= transfer.until) else {
            return true;
        };
        match must_end {
            Some(why) => self.become_follower(now, self.hard_state.term, None, why, out),
            None => self.announce(format!("node {to} has not taken over"), out),
        }
        matches!(self.state, RoleState::Leader(_))
    }

    /// The leader tells this node to take over. Its last entries may still be on their way.
    pub(super) fn on_take_over(&mut self, now: Moment, from: NodeId, last: EntryId, out: &mut Outputs) {
        if self.leader == Some(from) && from != self.config.id {
            self.told_to_lead = Some((self.hard_state.term, last));
            self.maybe_take_over(now, out);
        }
    }

    /// Campaigns if the leader of this term has told this node to, and the log has all of the leader's entries.
    pub(super) fn maybe_take_over(&mut self, now: Moment, out: &mut Outputs) {
        let Some((term, last)) = self.told_to_lead else { return };
        if term != self.hard_state.term || self.leader.is_none() {
            self.told_to_lead = None; // another leader may lead by now
        } else if self.log.matches(last.index, last.term) || mutant(Guard::SuccessorCurrent) {
            self.told_to_lead = None;
            if self.may_campaign(now) {
                self.leader = None;
                self.start_vote(now, CampaignReason::Transfer, out);
            }
        }
    }
}
