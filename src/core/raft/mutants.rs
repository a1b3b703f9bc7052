//! Planted bugs, which only the feature `mutants` compiles. Each function changes nothing while its guard holds.
//! `tests/MUTANTS.md` names the test that finds each bug.
//!
//! A bug that needs the private items of a module stays there, in a function whose name begins with `mutant_`.

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{LogIndex, Moment, PersistSeq, Term};

use super::transfer::CampaignReason;
use super::{Body, LeaderLeaseConfig, Message, MessageHeader, Outputs, Raft};

impl Raft {
    /// Takes the whole log for durable or verified, instead of the part up to `index`.
    pub(super) fn mutant_end_of_log(&self, guard: Guard, index: LogIndex) -> LogIndex {
        if mutant(guard) { self.log.last_index() } else { index }
    }

    pub(super) fn mutant_commit_recovered_log(&mut self) {
        self.commit = self.mutant_end_of_log(Guard::RestartCommitsNothing, self.commit);
    }

    /// Returns whether the node has begun an election without a pre-vote.
    pub(super) fn mutant_skip_pre_vote(&mut self, now: Moment, out: &mut Outputs) -> bool {
        if !mutant(Guard::PreVoteFirst) {
            return false;
        }
        self.leader = None;
        self.start_vote(now, CampaignReason::Silence, out);
        true
    }

    pub(super) fn mutant_count_unsynced_vote(&mut self, now: Moment, out: &mut Outputs) {
        if mutant(Guard::VoteRequestAfterDurable) {
            self.count_own_vote(now, out);
        }
    }
}

/// Keeps a pre-candidate from learning that its term is outdated.
pub(super) fn hide_later_term(mut header: MessageHeader, proposed: Term) -> MessageHeader {
    if mutant(Guard::PreVoteTermNamed) {
        header.term = header.term.min(Term(proposed.0.saturating_sub(1)));
    }
    header
}

pub(super) fn complete_all_persists(completed: PersistSeq, last_queued: PersistSeq) -> PersistSeq {
    if mutant(Guard::CompletionCoversItsPart) { last_queued } else { completed }
}

pub(super) fn acknowledge_unsynced_install(accepted: Option<&Message>, out: &mut Outputs) {
    if mutant(Guard::InstallDurable) {
        out.send.extend(accepted.cloned());
    }
}

pub(super) fn leaves_before_sync(message: &Message) -> bool {
    match message.body {
        Body::Vote { .. } => mutant(Guard::VoteRequestAfterDurable),
        Body::VoteReply { .. } => mutant(Guard::VoteAfterDurable),
        _ => mutant(Guard::AckAfterDurable),
    }
}

pub(super) fn assume_full_promise(granted_ms: u32, lease: LeaderLeaseConfig) -> u32 {
    if mutant(Guard::GivenPromiseBelieved) { lease.promise_ms() } else { granted_ms }
}

pub(super) fn start_lease_at_reply(sent_at: Option<Moment>, now: Moment) -> Option<Moment> {
    if mutant(Guard::LeaseFromRequest) { Some(now) } else { sent_at }
}

pub(super) fn assume_quorum(echoed_round: Option<u64>, latest_round: u64) -> Option<u64> {
    if mutant(Guard::ReadWithQuorum) { Some(latest_round) } else { echoed_round }
}

pub(super) fn ignore_read_index(index: LogIndex) -> LogIndex {
    if mutant(Guard::FollowerReadsApplied) { LogIndex::ZERO } else { index }
}
