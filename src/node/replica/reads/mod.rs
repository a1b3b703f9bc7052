//! Gets each read confirmed, and answers it when the state is new enough. The reads of a turn share one confirmation.
//!
//! | a read is | until |
//! |---|---|
//! | admitted | the turn ends, or the interval under a CPU quota (`pacing`) |
//! | unconfirmed | a majority or the leader names its read index. A forwarded read skips this state if it proves the lead itself |
//! | confirmed | this node has applied that index |
//!
//! | file | content |
//! |---|---|
//! | `queue` | the wait for the read index, and for the applied state |
//! | `replying` | the reply to a confirmed read |
//! | `interleaved` | the reads that keep their places among a connection's writes |
//! | `pacing` | spaces the confirmations under a CPU quota |
//! | `verdicts` | other replies that need the same confirmation |

pub(crate) mod interleaved;
pub(crate) mod pacing;
mod queue;
mod replying;
pub(crate) mod verdicts;

use std::time::Duration;

use raftkv_api::{Reply, Request};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{LeaseId, LogIndex, Moment, Term};
use raftkv_interthread::reads::Permit;
use raftkv_raft::{Outputs, ReadId};

use self::pacing::RoundPacer;
pub use self::queue::ConfirmedBy;
use self::queue::{Batch, ConfirmationQueue};
use self::replying::ReadClock;
use crate::cluster::availability::why_term_uncommitted;
use crate::context::TurnContext;
use crate::control_flow::route::Route;
use crate::effects::{Effects, Recipient};
use crate::forwarding::Forwarder;
use crate::reply;
use crate::time::keep_alives::KeepAlives;

/// All reads that wait in this replica.
#[derive(Debug)]
pub struct PendingReads {
    /// The reads that this node has admitted as the leader, and that have not asked for their confirmation.
    leader_reads: Vec<(Recipient, Request)>,
    /// The reads that this node has admitted as a follower, and that have not asked for their confirmation. No peer has sent them.
    follower_reads: Vec<(Recipient, Request)>,
    queue: ConfirmationQueue<Request>,
    /// The last batch with a forwarded read that has needed a round.
    last_forwarded_round: Option<ReadId>,
}

impl PendingReads {
    pub fn new(request_timeout: Duration) -> PendingReads {
        PendingReads {
            leader_reads: Vec::new(),
            follower_reads: Vec::new(),
            queue: ConfirmationQueue::new(request_timeout),
            last_forwarded_round: None,
        }
    }

    pub fn is_idle(&self) -> bool {
        self.leader_reads.is_empty() && self.follower_reads.is_empty() && self.queue.is_empty()
    }

    #[inline]
    pub fn has_admitted(&self) -> bool {
        !self.leader_reads.is_empty() || !self.follower_reads.is_empty()
    }

    /// Whether reads are admitted, and may wait for further reads. A keep-alive must not wait.
    pub fn may_collect(&self) -> bool {
        self.has_admitted()
            && !self.leader_reads.iter().any(|(_, read)| matches!(Route::from_request(read), Route::KeepAlive(_)))
    }

    pub fn add_as_leader(&mut self, recipient: Recipient, read: Request) {
        self.leader_reads.push((recipient, read));
    }

    pub fn add_as_follower(&mut self, recipient: Recipient, read: Request) {
        self.follower_reads.push((recipient, read));
    }

    /// Sends a ReadIndex request without reads, so that this follower learns the commit index early.
    pub fn request_commit_index(&mut self, turn: &mut TurnContext, out: &mut Outputs) {
        self.queue.add(turn, Vec::new(), ConfirmedBy::Leader, out);
    }

    /// Asks for the confirmation of the admitted reads, and reports them to the `pacer`.
    #[inline]
    pub fn confirm_admitted(&mut self, turn: &mut TurnContext, pacer: &mut RoundPacer, effects: &mut Effects) {
        // The request of a loop's read round stands for several reads.
        let count =
            |(recipient, _): &(Recipient, Request)| recipient.origin().map_or(1, |origin| origin.requests.into());
        let reads = self.leader_reads.iter().chain(&self.follower_reads).map(count).sum();
        pacer.on_round(turn.now, reads, !self.queue.is_empty());
        if !self.leader_reads.is_empty() {
            let reads = std::mem::take(&mut self.leader_reads);
            if let Some(problem) = why_term_uncommitted(turn) {
                let why = problem.to_string();
                for (recipient, _) in reads {
                    effects.reply(recipient, reply::read_without_space(&why, turn.cluster.leader()));
                }
            } else {
                self.confirm_as_leader(turn, reads, &mut effects.raft);
            }
        }
        // This node may have become the leader since it admitted these reads. Raft confirms them in that case too.
        if !self.follower_reads.is_empty() {
            let reads = std::mem::take(&mut self.follower_reads);
            self.queue.add(turn, reads, ConfirmedBy::Leader, &mut effects.raft);
        }
    }

    /// Opens a round for the reads that have not proven the lead. Any two forwarded reads may come from one connection, so they must keep
    /// their order.
    fn confirm_as_leader(&mut self, turn: &mut TurnContext, mut reads: Vec<(Recipient, Request)>, out: &mut Outputs) {
        if reads.iter().any(|(recipient, _)| matches!(recipient, Recipient::Peer { proves_lead: false, .. })) {
            self.last_forwarded_round = Some(self.queue.add(turn, reads, ConfirmedBy::Majority, out));
            return;
        }
        let proven = Vec::from_iter(reads.extract_if(.., |(recipient, _)| matches!(recipient, Recipient::Peer { .. })));
        if !proven.is_empty() {
            self.queue.add_proven(
                turn,
                proven,
                self.last_forwarded_round.filter(|_| !mutant(Guard::ProvenReadOrdered)),
            );
        }
        if !reads.is_empty() {
            self.queue.add(turn, reads, ConfirmedBy::Majority, out);
        }
    }

    #[inline]
    pub fn on_confirmed(&mut self, id: ReadId, index: LogIndex) {
        self.queue.confirm(id, index);
    }

    /// Handles the reads whose confirmation has failed. Usually the leader has changed, and they wait for the next leader.
    /// But if this follower still knows a leader, that leader has not answered. The clients then get an error at once.
    pub fn on_failed(&mut self, turn: &TurnContext, forwarder: &mut Forwarder, id: ReadId, effects: &mut Effects) {
        let Some(Batch { items, confirmed_by, deadline, .. }) = self.queue.take_unconfirmed(id) else { return };
        let is_leader_silent = confirmed_by == ConfirmedBy::Leader && turn.cluster.has_leader();
        for (recipient, request) in items {
            if recipient.waits_for_leader() && !is_leader_silent && !turn.cluster.is_draining() {
                // The next leader may be known already, so the read need not wait for a change.
                forwarder.hold(turn, recipient, request, deadline, effects);
                forwarder.release_held();
            } else {
                effects.reply(recipient, reply::read_failed(turn.cluster.id(), confirmed_by, turn.cluster.leader()));
            }
        }
    }

    pub fn has_confirmed(&self) -> bool {
        self.queue.has_confirmed()
    }

    /// Answers the confirmed reads whose index is applied, after the check of their rights. Returns the permitted
    /// logins, backups and keep-alives, which other components must answer. A read of a TTL advances the cluster time.
    pub fn reply_to_confirmed(
        &mut self,
        turn: &mut TurnContext,
        keep_alives: &KeepAlives,
        effects: &mut Effects,
    ) -> Vec<(Recipient, Request)> {
        let readable = self.queue.take_readable(turn);
        let mut waiting = Vec::new();
        if readable.is_empty() {
            return waiting;
        }
        raftkv_base::assert_rule!(turn.state.is_settled(), "reads would see a partly applied entry");
        let leader = turn.cluster.leader();
        let has_diverged = turn.cluster.raft().diverged().is_some();
        let mut clock = ReadClock { now: turn.now, time: &mut turn.time, keep_alives };
        let store = turn.state.store();
        for (recipient, request) in readable.into_iter().flat_map(|batch| batch.items) {
            #[cfg(any(test, feature = "mutants"))]
            turn.ledger.check_read(recipient, turn.state.applied());
            let reply = match Permit::new(store.view(), recipient.caller(), &request) {
                _ if has_diverged => Some(reply::read_of_wrong_state(turn.cluster.id(), leader.clone())),
                Err(refusal) => Some(Reply { result: Err(refusal), leader: leader.clone() }),
                Ok(permit) => replying::read(&turn.state, &mut clock, &permit, leader.clone()),
            };
            match reply {
                Some(reply) => effects.reply(recipient, reply),
                None => waiting.push((recipient, request)),
            }
        }
        waiting
    }

    /// Removes the keep-alives for which a majority has confirmed the lead, whether or not their index is applied.
    pub fn take_confirmed_keep_alives(&mut self) -> Vec<(Recipient, LeaseId, Request)> {
        let lease_of = |request: &Request| match Route::from_request(request) {
            Route::KeepAlive(id) => Some(id),
            _ => None,
        };
        let taken = self.queue.take_confirmed(|request| lease_of(request).is_some());
        taken.into_iter().filter_map(|(recipient, request)| Some((recipient, lease_of(&request)?, request))).collect()
    }

    /// Removes the reads that this node has admitted as the leader, unless this node still leads.
    #[inline]
    pub fn take_stale(&mut self, leads_in: Option<Term>) -> Vec<(Recipient, Request)> {
        if leads_in.is_some() { Vec::new() } else { std::mem::take(&mut self.leader_reads) }
    }

    pub fn has_leader_reads(&self) -> bool {
        !self.leader_reads.is_empty()
    }

    /// Removes the reads that this node has taken as the leader, confirmed or not. [`PendingReads::take_stale`] takes those
    /// that are only admitted.
    pub fn take_leader_reads(&mut self) -> Vec<(Recipient, Request)> {
        self.take_reads_by(ConfirmedBy::Majority)
    }

    /// Removes the reads that this node has taken as a follower, confirmed or not.
    pub fn take_follower_reads(&mut self) -> Vec<(Recipient, Request)> {
        let mut reads = self.take_reads_by(ConfirmedBy::Leader);
        reads.append(&mut self.follower_reads);
        reads
    }

    /// Removes the reads that `confirmed_by` confirms, oldest first, so that another node can answer them. Backups
    /// stay, because they must show the state of this node.
    fn take_reads_by(&mut self, confirmed_by: ConfirmedBy) -> Vec<(Recipient, Request)> {
        let batches = self.queue.batches().filter(|batch| batch.confirmed_by == confirmed_by);
        let is_movable = |(_, request): &mut (Recipient, Request)| !Route::from_request(request).exports_data();
        batches.flat_map(|batch| batch.items.extract_if(.., is_movable)).collect()
    }

    /// Moves the deadlines of all waiting reads.
    pub fn postpone(&mut self, time: Duration) {
        self.queue.postpone(time);
    }

    /// Refuses the reads whose deadline is `cutoff` or earlier.
    pub fn expire(&mut self, turn: &TurnContext, cutoff: Moment, effects: &mut Effects) {
        for recipient in self.queue.take_expired(cutoff) {
            let why = why_term_uncommitted(turn).map(|problem| problem.to_string());
            effects.reply(recipient, reply::read_expired(why.as_deref(), turn.cluster.leader()));
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        self.queue.check_invariants(turn);
        let of_peer = self.follower_reads.iter().find(|(recipient, _)| recipient.origin().is_none());
        assert!(of_peer.is_none(), "this node reads as a follower for another node: {of_peer:?}");
    }

    /// Call this only while another node leads.
    #[cfg(any(test, feature = "mutants"))]
    pub fn check_following(&self) {
        assert!(self.leader_reads.is_empty(), "a follower keeps the reads of a leader: {:?}", self.leader_reads);
        self.queue.check_following();
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn request_count(&self) -> usize {
        self.leader_reads.len() + self.follower_reads.len() + self.queue.request_count()
    }
}
