//! Passes a request that this node serves to its component, and checks the rights of a write.

use std::sync::Arc;

use raftkv_api::{Error, ReplyResult, Request};
use raftkv_base::Step;

use crate::control_flow::Replica;
use crate::control_flow::renewing::KeepAliveStep;
use crate::control_flow::route::Route;
use crate::effects::{Effects, Recipient};
use crate::writes::proposal::Proposal;

impl Replica {
    /// The router has checked that this node may serve the request. The rights of a read are checked later, at its reply.
    #[inline(always)]
    pub(super) fn accept(&mut self, recipient: Recipient, request: Request, effects: &mut Effects) {
        match Route::from_request(&request) {
            Route::Status(route) => return self.serve_status(recipient, route, effects),
            Route::Node(route) => return self.serve_node(recipient, route, effects),
            Route::Members(route) => return self.serve_members(recipient, route, &request, effects),
            Route::Write => self.accept_write(recipient, request, effects),
            Route::KeepAlive(id) => match self.accept_keep_alive(recipient, id, &request, effects) {
                KeepAliveStep::Replied => {}
                KeepAliveStep::Confirm => self.reads.add_as_leader(recipient, request),
                KeepAliveStep::Propose => self.accept_write(recipient, request, effects),
            },
            Route::Script(call) => match self.check_write(recipient, &request) {
                Ok(()) => self.scripts.add(&self.turn, recipient, Arc::clone(call), effects),
                Err(refusal) => self.refuse_write(recipient, Err(refusal), effects),
            },
            Route::Read(_) if recipient.is_interleaved() => {
                self.interleaved_reads.add(self.turn.cluster.term(), recipient, request, self.request_deadline())
            }
            Route::Read(_) | Route::Login(_) | Route::Backup(_) => self.reads.add_as_leader(recipient, request),
        }
        Step::Admitted.pass(format_args!("{recipient:?}"));
    }

    #[inline(always)]
    fn accept_write(&mut self, recipient: Recipient, write: Request, effects: &mut Effects) {
        if self.access.is_in_use()
            && let Err(refusal) = self.check_write(recipient, &write)
        {
            let refusal = self.access.refusal_of(&self.turn.state, recipient, &write, refusal);
            return self.refuse_write(recipient, refusal, effects);
        }
        // Rights and quotas must judge a list of writes as a whole. A new leader may not have applied its users yet, so a named
        // caller also shows that the cluster has users.
        let term = self.turn.cluster.term();
        let mut proposal = if self.access.is_in_use() || !recipient.caller().is_anonymous() {
            Proposal::undivided(term, recipient, write)
        } else {
            Proposal::new(term, recipient, write)
        };
        proposal.earlier_reads = self.interleaved_reads.arrivals();
        self.proposer.add(proposal);
    }

    #[inline]
    fn check_write(&mut self, recipient: Recipient, write: &Request) -> Result<(), Error> {
        self.access.check_write(&self.turn, &self.proposer, recipient, write)
    }

    /// Refuses a write that lacks a right. Without a leader lease, another node may lead already, and may have granted the
    /// right. The refusal then waits until a majority has confirmed that this node still leads.
    fn refuse_write(&mut self, recipient: Recipient, refusal: ReplyResult, effects: &mut Effects) {
        let served = &self.turn.state.shared().served;
        let has_lease = self.turn.now < served.until();
        if has_lease || served.access().is_unauthenticated(recipient.caller()) {
            effects.reply(recipient, self.turn.cluster.reply(refusal));
        } else {
            self.verdicts.add_as_leader(recipient, refusal);
        }
    }
}
