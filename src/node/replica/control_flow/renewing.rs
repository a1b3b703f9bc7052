//! Answers the keep-alives that need no write. `time::keep_alives` decides which ones these are.
//!
//! Such a reply comes from this node's state, so the node confirms its lead as for a read. A leader lease does that at once.
//! Without it, the keep-alive waits among the reads for a majority. The verdict and the check of permissions follow the
//! confirmation, so they include each acknowledged revocation and each acknowledged change of the users.
//!
//! A long entry holds up all reads, and may outlast a short TTL. But it changes no marked lease. So a confirmed keep-alive need not
//! wait for it, unless the unapplied entries may revoke the lease or change the users. A follower may have applied those already.

use std::time::Duration;

use raftkv_api::{LeaseResult, Outcome, Request};
use raftkv_base::LeaseId;
use raftkv_base::guard::{Guard, mutant};
use raftkv_interthread::reads::transaction_error;

use crate::context::TurnContext;
use crate::control_flow::Replica;
use crate::effects::{Effects, Recipient};
use crate::time::keep_alives::timed_keys::timed_keys;
use crate::time::keep_alives::{KeepAliveVerdict, KeepAlives};
use crate::writes::proposal::Proposal;
use crate::writes::proposer::batch::{WriteBatch, refused_reply};

/// The next step of a keep-alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeepAliveStep {
    Replied,
    /// A majority must confirm that this node still leads.
    Confirm,
    Propose,
}

impl Replica {
    /// Takes a keep-alive for the lease `id`. This node leads.
    #[inline(never)]
    pub(super) fn accept_keep_alive(
        &mut self,
        recipient: Recipient,
        id: LeaseId,
        request: &Request,
        effects: &mut Effects,
    ) -> KeepAliveStep {
        if !self.keep_alives.is_renewing(&self.turn) {
            return KeepAliveStep::Propose;
        }
        if self.turn.now < self.turn.state.shared().served.until() || mutant(Guard::KeepAliveConfirmed) {
            return self.try_reply_to_keep_alive(recipient, id, request, effects);
        }
        let now_ms = self.turn.advance_time();
        match self.keep_alives.judge(&self.turn, id, now_ms) {
            KeepAliveVerdict::Renew(lease) => {
                // The keep-alive has come in time, so the lease must outlast the confirmation.
                if self.access.enforce(&self.turn.state, recipient, request).is_ok() {
                    self.keep_alives.renew(lease, now_ms);
                }
                KeepAliveStep::Confirm
            }
            KeepAliveVerdict::Refuse(_) => KeepAliveStep::Confirm,
            KeepAliveVerdict::Propose => KeepAliveStep::Propose,
        }
    }

    /// Serves a keep-alive after [`KeepAliveStep::Confirm`]. The lease may have been revoked meanwhile, or reached its next end.
    pub(super) fn serve_confirmed_keep_alive(
        &mut self,
        recipient: Recipient,
        id: LeaseId,
        request: &Request,
        effects: &mut Effects,
    ) {
        if self.try_reply_to_keep_alive(recipient, id, request, effects) == KeepAliveStep::Propose {
            self.propose_keep_alive(recipient, request.clone());
        }
    }

    /// Serves the confirmed keep-alives while a long entry is partly applied. Those that it can't renew go through the log.
    #[cold]
    pub(super) fn serve_keep_alives_beside_long_entry(&mut self, effects: &mut Effects) {
        let keep_alives = self.reads.take_confirmed_keep_alives();
        if keep_alives.is_empty() {
            return;
        }
        let revoked = self.writes.revoked_leases();
        let are_rights_final = self.turn.cluster.last_access_change() <= self.turn.state.applied();
        let is_intact = self.turn.cluster.raft().diverged().is_none();
        let now_ms = self.turn.advance_time();
        for (recipient, id, request) in keep_alives {
            // A keep-alive needs the confirmation of the lead, but not the applied index.
            #[cfg(any(test, feature = "mutants"))]
            self.turn.ledger.check_read(recipient, raftkv_base::LogIndex(u64::MAX));
            let is_unaffected =
                (are_rights_final && !revoked.contains(&id)) || mutant(Guard::OvertakingKeepAliveSeesLog);
            let verdict = self.keep_alives.judge(&self.turn, id, now_ms);
            // A refusal is not final, because an unapplied entry may grant the lease.
            if is_intact && is_unaffected && matches!(verdict, KeepAliveVerdict::Renew(_)) {
                self.serve_confirmed_keep_alive(recipient, id, &request, effects);
            } else {
                self.propose_keep_alive(recipient, request);
            }
        }
    }

    /// If this node accepts no proposals any more, the next turn passes the request on like any other write.
    fn propose_keep_alive(&mut self, recipient: Recipient, request: Request) {
        self.proposer.add(Proposal::new(self.turn.cluster.term(), recipient, request));
    }

    /// The lead must be confirmed.
    fn try_reply_to_keep_alive(
        &mut self,
        recipient: Recipient,
        id: LeaseId,
        request: &Request,
        effects: &mut Effects,
    ) -> KeepAliveStep {
        let now_ms = self.turn.advance_time();
        let lease = match self.keep_alives.judge(&self.turn, id, now_ms) {
            KeepAliveVerdict::Renew(lease) => Ok(lease),
            KeepAliveVerdict::Refuse(refusal) => Err(transaction_error(&refusal)),
            KeepAliveVerdict::Propose => return KeepAliveStep::Propose,
        };
        let permission = if mutant(Guard::KeepAlivePermitted) {
            Ok(())
        } else {
            self.access.enforce(&self.turn.state, recipient, request)
        };
        let reply = permission.and(lease).map(|lease| {
            self.keep_alives.renew(lease, now_ms);
            let result = LeaseResult::Kept { ttl: Duration::from_millis(lease.ttl_ms) };
            Outcome::Lease { revision: self.turn.state.revision(), result }
        });
        effects.reply(recipient, self.turn.cluster.reply(reply));
        KeepAliveStep::Replied
    }
}

/// Logs the renewals on which the batch's writes depend, so that they precede these writes. If the log refuses that entry, the
/// writes get the same refusal. They would otherwise judge by an outdated deadline.
#[inline(never)]
pub(super) fn log_renewals(
    turn: &mut TurnContext,
    keep_alives: &mut KeepAlives,
    batch: &mut WriteBatch<'_>,
    effects: &mut Effects,
) {
    let keys = timed_keys(batch.commands_outside_groups());
    if keys.is_empty() {
        return;
    }
    let logged = keep_alives.log_renewals(turn, &keys, effects);
    if let Err(refused) = logged {
        let refusal = refused_reply(turn, refused);
        batch.refuse_if(&refusal, effects, |commands| !timed_keys(commands).is_empty());
    }
}
