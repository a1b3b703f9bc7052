//! Leader election, with the paper's RequestVote: who may campaign, who votes for whom, and which votes make a leader.
//!
//! An election has two rounds. In the *PreVote* round, a node asks its peers whether they would vote for it. This
//! changes no state, so a node that can't win never raises the term. In the *Vote* round, votes are binding. A voter
//! answers only after its term and vote are durable. A candidate sends its requests only after its own vote is durable.
//! Otherwise it could crash, forget the vote, and vote for another node in the same term.
//!
//! With slow disks or links, an election takes many election timeouts. These rules let it finish. None of them outlasts
//! its election, so the next one is as quick as the disks and links are then.
//!
//! - A node that stores or has just sent its vote neither campaigns nor grants pre-votes. So no new term begins meanwhile.
//! - A candidate whose timeout has passed asks for pre-votes again, but still counts the votes of its term.
//! - A candidate that loses a vote to another candidate waits for a random number of round trips, so that the votes
//!   don't split again.
//! - If an election takes long, or a disk is slow, a node leaves the first attempt in each term to a lower id.
//! - A new leader waits for the first answers longer than it has waited for its votes.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{HardState, InstanceId, LogIndex, Member, Moment, NodeId, Term};

use super::transfer::CampaignReason;
use super::{Body, COUNTER_MAX, Outputs, Raft, RoleState, quorum};
use crate::limits::{ADAPTIVE_TIMEOUT_MAX, CAMPAIGN_STAGGER};

/// A candidate that has lost a vote waits for up to this many round trips.
const BACKOFF_ROUND_TRIPS_MAX: u32 = 4;
/// An election takes about as long as this many writes.
const ELECTION_WRITES: u32 = 4;
/// The longest time for which a node defers to a lower id. The last voter of a failed election is free by then.
const DEFERRAL_MAX: Duration = Duration::from_secs(4);

/// The votes that a candidate has received, with each voter's data directory.
#[derive(Default)]
pub(super) struct Ballot {
    granted: BTreeMap<NodeId, Grant>,
    /// When the vote requests have left.
    requested_at: Option<Moment>,
}

struct Grant {
    instance: InstanceId,
    log_is_empty: bool,
    suspect: bool,
}

impl Ballot {
    /// The time that an answer which arrives `now` has taken, up to [`ADAPTIVE_TIMEOUT_MAX`].
    pub fn round_trip(&self, now: Moment) -> Duration {
        self.requested_at.map_or(Duration::ZERO, |at| now.since(at).min(ADAPTIVE_TIMEOUT_MAX))
    }

    pub fn instance_of(&self, id: NodeId) -> Option<InstanceId> {
        self.granted.get(&id).map(|grant| grant.instance)
    }
}

/// The kind of majority that elected a leader.
pub(super) enum ElectionQuorum {
    /// A majority of nodes that are sure of their logs. A new cluster needs all nodes.
    IntactMajority,
    /// All voters, although no majority is sure of its log. Acknowledged entries may be gone without a trace if only
    /// the suspect nodes held them.
    AllVoters { suspect: Vec<NodeId> },
}

/// Continues the sentence "it was elected in term 7".
impl fmt::Display for ElectionQuorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ElectionQuorum::AllVoters { suspect } = self else { return Ok(()) };
        let suspect: Vec<String> = suspect.iter().map(NodeId::to_string).collect();
        write!(
            f,
            " by all votes, because no majority is sure of its log: entries that only nodes {} held may be lost",
            suspect.join(" and ")
        )
    }
}

/// A candidate's request for a vote.
pub(super) struct VoteRequest {
    pub from: NodeId,
    pub instance: InstanceId,
    pub term: Term,
    pub last_index: LogIndex,
    pub last_term: Term,
    pub transfer: bool,
}

/// The answer to a vote request or a pre-vote request.
pub(super) struct VoteResponse {
    pub granted: bool,
    pub instance: InstanceId,
    pub log_is_empty: bool,
    pub suspect: bool,
}

impl Raft {
    pub(super) fn reset_election_deadline(&mut self, now: Moment) {
        let least = self.config.election_timeout_min;
        let timeout = self.random.between(least, self.config.election_timeout_max);
        let learned = if self.leader.is_some() { self.delays.extra(least) } else { Duration::ZERO };
        self.election_deadline = now + timeout + learned + self.deference();
        self.has_caught_up = false;
    }

    /// The connection on which the leader sends broke. Mostly its process has ended, so this node asks the others as soon as
    /// its promise allows. They know better if the leader still works.
    pub(super) fn on_unheard(&mut self, now: Moment, peer: NodeId) {
        self.forget_connected_leader(peer);
        if self.other_leader() != Some(peer) || !self.deference().is_zero() {
            return;
        }
        self.leader_is_gone = true;
        let others = self.membership.voting_peers();
        let first = others.iter().filter(|id| **id < self.config.id && **id != peer).count();
        let stagger = CAMPAIGN_STAGGER * u32::try_from(first).unwrap_or(u32::MAX);
        self.election_deadline = self.election_deadline.min(self.free_at(now) + stagger);
    }

    /// The time from which on this node may campaign, since its promise has ended.
    fn free_at(&self, now: Moment) -> Moment {
        if mutant(Guard::PromiseOutlivesLink) { now } else { now.max(self.promised_until) }
    }

    /// Becomes or stays a follower of `leader`, or a follower without a known leader.
    pub(super) fn become_follower(
        &mut self,
        now: Moment,
        term: Term,
        leader: Option<NodeId>,
        why: String,
        out: &mut Outputs,
    ) {
        if term > self.hard_state.term {
            self.hard_state = HardState { term, vote: None };
            self.verified = LogIndex::ZERO;
        }
        if let RoleState::Leader(leading) = &mut self.state {
            out.reads_failed.extend(leading.reads.drain(..).filter_map(|read| read.own()));
            self.agreement.on_leadership_lost();
            self.reset_election_deadline(now);
        }
        self.state = RoleState::Follower;
        self.leader = leader;
        self.announce(why, out);
    }

    /// Campaigns when the election timeout has passed without a leader or a result. A node that was stalled, for
    /// example because it got too little processor time, first reads the messages of the stall. One of them may be a
    /// heartbeat.
    pub(super) fn maybe_campaign(&mut self, now: Moment, was_stalled: bool, out: &mut Outputs) {
        let caught_up_at = now + self.config.heartbeat / 2;
        let may_be_unread = !self.membership.is_alone() && !self.leader_is_gone;
        let is_short = was_stalled && self.election_deadline < caught_up_at && may_be_unread;
        if is_short && !std::mem::replace(&mut self.has_caught_up, true) {
            self.election_deadline = caught_up_at;
        }
        if now < self.election_deadline || self.has_promised(now) {
            return;
        }
        if matches!(self.state, RoleState::Candidate(_)) && !self.is_hard_state_durable() {
            return; // the vote requests still wait for the disk, and would in a new term, too
        }
        self.reset_election_deadline(now);
        let silence = self.describe_silence(now);
        if !self.may_campaign(now) || self.is_voting(now) {
            self.become_follower(now, self.hard_state.term, None, silence, out);
        } else {
            #[cfg(feature = "mutants")]
            if self.mutant_skip_pre_vote(now, out) {
                return;
            }
            self.start_pre_vote(now, silence, out);
        }
    }

    pub fn may_campaign(&self, now: Moment) -> bool {
        let disk_hangs = self.durability.stall(now, self.config.persist_stall).is_some();
        self.membership.may_lead(self.commit)
            && self.is_electable()
            && !disk_hangs
            && self.hard_state.term.0 < COUNTER_MAX
    }

    /// Whether the election of this term still waits for this node's disk, or for the vote that it has just sent.
    fn is_voting(&self, now: Moment) -> bool {
        let is_in_transit = self.leader.is_none() && now < self.vote_in_transit_until;
        (!self.is_hard_state_durable() || is_in_transit) && !mutant(Guard::SlowVoteAwaited)
    }

    /// This follower's term and vote have become durable. Nodes with faster disks may be asking for pre-votes already, and
    /// a grant must not reach them before the first message of the new leader.
    pub(super) fn on_vote_sent(&mut self, now: Moment) {
        if self.hard_state.vote.is_some() && self.leader.is_none() {
            self.vote_in_transit_until = now + self.durability.write_time();
        }
    }

    fn describe_silence(&self, now: Moment) -> String {
        let silence = now.since(self.leader_heard_at).as_millis();
        match self.leader {
            Some(leader) if self.leader_is_gone => format!("the connection from leader {leader} broke"),
            Some(leader) => format!("no heartbeat from node {leader} for {silence} ms"),
            None if self.membership.is_alone() => "it is the only voter".to_string(),
            None => format!("no leader for {silence} ms"),
        }
    }

    fn start_pre_vote(&mut self, now: Moment, why: String, out: &mut Outputs) {
        let votes = match std::mem::replace(&mut self.state, RoleState::Follower) {
            RoleState::Candidate(votes) => Some(votes),
            RoleState::PreCandidate { votes, .. } => votes,
            RoleState::Follower | RoleState::Leader(_) => None,
        };
        self.state = RoleState::PreCandidate { pre_votes: Ballot::default(), votes };
        self.leader = None;
        self.announce(why, out);
        let body = Body::PreVote {
            proposed: self.hard_state.term.next(),
            last_index: self.log.last_index(),
            last_term: self.log.last_term(),
        };
        let header = self.header();
        out.send.extend(self.membership.voting_peers().into_iter().map(|peer| header.message(peer, body.clone())));
        self.count_own_vote(now, out);
    }

    pub(super) fn start_vote(&mut self, now: Moment, reason: CampaignReason, out: &mut Outputs) {
        self.hard_state = HardState { term: self.hard_state.term.next(), vote: Some(self.config.id) };
        self.verified = LogIndex::ZERO;
        self.state = RoleState::Candidate(Ballot::default());
        self.reset_election_deadline(now);
        let why = match reason {
            CampaignReason::Silence => "a majority would vote for it",
            CampaignReason::Transfer => "the leader hands over to it",
        };
        self.announce(why.to_string(), out);
        let (last_index, last_term) = (self.log.last_index(), self.log.last_term());
        let body = Body::Vote { last_index, last_term, transfer: reason == CampaignReason::Transfer };
        let header = self.header();
        for peer in self.membership.voting_peers() {
            self.send_when_durable(now, LogIndex::ZERO, header.message(peer, body.clone()), out);
        }
        #[cfg(feature = "mutants")]
        self.mutant_count_unsynced_vote(now, out);
    }

    /// The wal has made something durable. If this includes the candidate's vote for itself, that vote counts now.
    pub(super) fn on_own_vote_durable(&mut self, now: Moment, out: &mut Outputs) {
        if self.is_hard_state_durable()
            && let RoleState::Candidate(ballot) = &mut self.state
            && ballot.instance_of(self.config.id).is_none()
        {
            ballot.requested_at = Some(now);
            self.reset_election_deadline(now); // the vote requests leave only now
            self.count_own_vote(now, out);
        }
    }

    pub(super) fn count_own_vote(&mut self, now: Moment, out: &mut Outputs) {
        let (instance, log_is_empty) = (self.config.instance, self.log.is_empty());
        let reply = VoteResponse { granted: true, instance, log_is_empty, suspect: self.repair.is_suspect() };
        self.count_vote(now, self.config.id, reply, out);
    }

    fn count_vote(&mut self, now: Moment, from: NodeId, reply: VoteResponse, out: &mut Outputs) {
        let (RoleState::PreCandidate { pre_votes: ballot, .. } | RoleState::Candidate(ballot)) = &mut self.state else {
            return;
        };
        if !reply.granted {
            return;
        }
        let VoteResponse { instance, log_is_empty, suspect, .. } = reply;
        ballot.granted.insert(from, Grant { instance, log_is_empty, suspect });
        match &self.state {
            RoleState::PreCandidate { pre_votes: ballot, .. } if self.won(ballot).is_some() => {
                self.start_vote(now, CampaignReason::Silence, out);
            }
            // No voter is sure of the end of its log.
            RoleState::PreCandidate { pre_votes: ballot, .. } if self.has_every_vote(ballot) => {
                self.repair.note_nobody_is_intact()
            }
            RoleState::Candidate(ballot) => {
                let Some(won) = self.won(ballot) else { return };
                let RoleState::Candidate(ballot) = std::mem::replace(&mut self.state, RoleState::Follower) else {
                    return;
                };
                self.become_leader(now, &ballot, &won, out);
            }
            _ => {}
        }
    }

    /// Decides whether the votes so far win the election. Normally this takes a majority of the members in the log,
    /// each with the data directory that the log has recorded. A candidate with an empty log forms a new cluster: it
    /// needs the votes of all members, and all their logs must be empty. Votes of suspect nodes count only if all
    /// members vote for the candidate (see `repair`).
    fn won(&self, ballot: &Ballot) -> Option<ElectionQuorum> {
        let members = self.membership.current();
        if self.log.is_empty() && !mutant(Guard::FormationByAll) {
            let all = |id| ballot.granted.get(&id).is_some_and(|grant| grant.log_is_empty && !grant.suspect);
            return members.voters.iter().all(|member| all(member.id)).then_some(ElectionQuorum::IntactMajority);
        }
        let granted = |member: &Member| {
            let counts = |grant: &&Grant| member.instance == Some(grant.instance) || mutant(Guard::FormationByAll);
            ballot.granted.get(&member.id).filter(counts)
        };
        let is_intact = |grant: &&Grant| !grant.suspect || mutant(Guard::SuspectVoteApart);
        let intact = |member: &Member| granted(member).filter(is_intact).map(|_| ());
        if quorum::reached(members, intact).is_some() {
            return Some(ElectionQuorum::IntactMajority);
        }
        let suspect = members.voters.iter().filter(|member| intact(member).is_none()).map(|member| member.id);
        let suspect: Vec<NodeId> = suspect.collect();
        let one_is_intact = suspect.len() < members.voters.len() || mutant(Guard::IntactNodeElects);
        let by_every_vote = self.has_every_vote(ballot) && one_is_intact && !mutant(Guard::EveryVoteElects);
        by_every_vote.then_some(ElectionQuorum::AllVoters { suspect })
    }

    /// Whether all voters have voted for this node, including suspect ones.
    fn has_every_vote(&self, ballot: &Ballot) -> bool {
        self.membership.current().voting().all(|member| {
            let instance = ballot.instance_of(member.id);
            instance.is_some() && instance == member.instance
        })
    }

    /// Whether this node hears a working leader. If so, it does not help to replace the leader.
    fn hears_leader(&self, now: Moment) -> bool {
        if mutant(Guard::HeardLeaderProtected) {
            return false;
        }
        match self.state {
            RoleState::Leader(_) => true, // a leader that hears no majority steps down
            _ => {
                let (silence, least) = (now.since(self.leader_heard_at), self.config.election_timeout_min);
                self.leader.is_some() && !self.leader_is_gone && silence < least + self.delays.extra(least)
            }
        }
    }

    pub(super) fn on_pre_vote(
        &mut self,
        now: Moment,
        from: NodeId,
        instance: InstanceId,
        proposed: Term,
        (last_index, last_term): (LogIndex, Term),
        out: &mut Outputs,
    ) {
        if self.ignores((from, instance), (last_term, last_index)) {
            return;
        }
        self.forget_connected_leader(from);
        let is_covered = self.log.is_covered_by(last_index, last_term);
        let would_grant = proposed > self.hard_state.term
            && self.has_vote((last_term, last_index))
            && self.may_vote()
            && !self.hears_leader(now)
            && !self.is_voting(now)
            && (is_covered || mutant(Guard::VoteForCompleteLog));
        let granted = would_grant && !self.has_promised(now);
        let wait = if would_grant { self.promised_until.since(now) } else { Duration::ZERO };
        let wait_ms = u32::try_from(wait.as_micros().div_ceil(1000)).unwrap_or(u32::MAX);
        if self.leader_is_gone {
            self.avoid_split_vote(now, from, is_covered, out);
        }
        if granted && from < self.config.id {
            self.maybe_defer_to(now, from, out);
        }
        let (log_is_empty, suspect) = (self.log.is_empty(), self.repair.is_suspect());
        let body = Body::PreVoteReply { proposed, granted, log_is_empty, suspect, wait_ms };
        let header = self.header();
        #[cfg(feature = "mutants")]
        let header = crate::mutants::hide_later_term(header, proposed);
        out.send.push(header.message(from, body));
    }

    /// Node `from` campaigns after the leader's process has ended. This node should not campaign at the same time, unless it
    /// has entries that the other one lacks. `is_covered`: it has none.
    fn avoid_split_vote(&mut self, now: Moment, from: NodeId, is_covered: bool, out: &mut Outputs) {
        if !is_covered {
            // A lagging node asks again and again. If that ended a deferral, all others would campaign together in each term.
            if self.deferred_term <= self.hard_state.term {
                self.election_deadline = self.election_deadline.min(self.free_at(now));
            }
            return;
        }
        if matches!(self.state, RoleState::PreCandidate { votes: None, .. }) && from < self.config.id {
            self.become_follower(now, self.hard_state.term, None, format!("node {from} campaigns, too"), out);
        }
        if matches!(self.state, RoleState::Follower) {
            self.election_deadline = self.election_deadline.max(now + self.config.heartbeat);
        }
    }

    /// Postpones this node's campaign by the time of a slow election, because the random timeouts are too short to prevent
    /// a split vote. It does so once in a term, because `candidate` may be unable to win.
    fn maybe_defer_to(&mut self, now: Moment, candidate: NodeId, out: &mut Outputs) {
        let election_time = now.since(self.leader_heard_at).max(self.durability.write_time() * ELECTION_WRITES);
        if election_time <= 2 * self.config.election_timeout_max || self.deferred_term > self.hard_state.term {
            return;
        }
        self.deferred_term = self.hard_state.term.next();
        self.election_deadline = self.election_deadline.max(now + election_time.min(DEFERRAL_MAX));
        if let RoleState::PreCandidate { votes, .. } = &mut self.state {
            self.state = votes.take().map_or(RoleState::Follower, RoleState::Candidate);
            self.announce(format!("node {candidate} campaigns, too"), out);
        }
    }

    pub(super) fn on_pre_vote_reply(
        &mut self,
        now: Moment,
        from: NodeId,
        proposed: Term,
        reply: VoteResponse,
        wait_ms: u32,
        out: &mut Outputs,
    ) {
        if !matches!(self.state, RoleState::PreCandidate { .. }) || proposed != self.hard_state.term.next() {
            return;
        }
        if !reply.granted && wait_ms > 0 {
            let at = now + Duration::from_millis(wait_ms.into());
            self.election_deadline = self.election_deadline.min(at);
        }
        self.count_vote(now, from, reply, out);
    }

    pub(super) fn on_vote(&mut self, now: Moment, request: VoteRequest, out: &mut Outputs) {
        let VoteRequest { from, term, last_index, last_term, .. } = request;
        let last = if request.transfer { (Term::ZERO, LogIndex::ZERO) } else { (last_term, last_index) };
        if self.ignores((from, request.instance), last) {
            return;
        }
        if term > self.hard_state.term {
            if (self.hears_leader(now) || self.has_promised(now)) && !request.transfer {
                return; // the later term would depose a working leader
            }
            self.become_follower(now, term, None, format!("node {from} campaigns in term {term}"), out);
        }
        let (log_is_empty, suspect) = (self.log.is_empty(), self.repair.is_suspect());
        let header = self.header();
        let candidate = Some(request.instance);
        let granted = self.grants(now, &request);
        let reply = header.message(from, Body::VoteReply { granted, log_is_empty, suspect, candidate });
        if !granted {
            return out.send.push(reply);
        }
        self.hard_state.vote = Some(from);
        self.voted_directory = Some(request.instance);
        self.become_follower(now, term, None, format!("it votes for node {from} in term {term}"), out);
        self.reset_election_deadline(now);
        self.send_when_durable(now, LogIndex::ZERO, reply, out);
    }

    /// Whether the log assigns the candidate's id to another data directory. This does not matter if the candidate's log, which
    /// ends with `last`, is later than this one. Then the id may have returned with a new directory, and perhaps only this
    /// candidate can lead.
    fn ignores(&self, (from, instance): (NodeId, InstanceId), last: (Term, LogIndex)) -> bool {
        self.membership.is_foreign_instance(from, instance) && last <= (self.log.last_term(), self.log.last_index())
    }

    /// Whether this node may vote for a candidate whose log ends with `last`. A node can be a voter without knowing it, because
    /// its log may lack the latest members. The candidate knows them, and counts only the votes that matter.
    fn has_vote(&self, last: (Term, LogIndex)) -> bool {
        if self.membership.is_uncounted() {
            let may_have_rejoined = last > (self.log.last_term(), self.log.last_index());
            return may_have_rejoined && !self.membership.has_left() && !mutant(Guard::RejoinerVotes);
        }
        self.membership.is_voter() || !mutant(Guard::LearnerVotes)
    }

    fn grants(&self, now: Moment, request: &VoteRequest) -> bool {
        request.term == self.hard_state.term
            && (!self.has_promised(now) || request.transfer)
            && self.has_vote((request.last_term, request.last_index))
            && self.may_vote()
            && self.leader.is_none()
            && (self.is_vote_free_for(request) || mutant(Guard::VoteOnce))
            && (self.log.is_covered_by(request.last_index, request.last_term) || mutant(Guard::VoteForCompleteLog))
    }

    /// Whether this node has voted for nobody else in its term. Two directories may campaign under one id. After a restart, the
    /// node no longer knows which of them has got its vote, and repeats the vote for neither.
    fn is_vote_free_for(&self, request: &VoteRequest) -> bool {
        let is_same_directory = self.voted_directory == Some(request.instance) || mutant(Guard::VoteForOneDirectory);
        self.hard_state.vote.is_none_or(|vote| vote == request.from && is_same_directory)
    }

    pub(super) fn on_vote_reply(&mut self, now: Moment, from: NodeId, reply: VoteResponse, out: &mut Outputs) {
        if let RoleState::PreCandidate { votes, .. } = &mut self.state
            && let Some(votes) = votes.take()
        {
            self.state = RoleState::Candidate(votes);
            self.reset_election_deadline(now);
            self.announce(format!("node {from} has answered its vote request late"), out);
        }
        let RoleState::Candidate(ballot) = &self.state else { return };
        // A refusal waits for no disk, so it measures the link.
        let round_trip = ballot.round_trip(now);
        if !reply.granted && round_trip > self.config.heartbeat {
            let backoff = self.random.between(round_trip, round_trip * BACKOFF_ROUND_TRIPS_MAX);
            self.election_deadline = self.election_deadline.max(now + backoff);
        }
        self.count_vote(now, from, reply, out);
    }
}
