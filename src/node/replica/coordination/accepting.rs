//! The leader's step of the router: it accepts a request, and checks the rights of a write.

use std::sync::Arc;

use raftkv_api::{Answer, Error, Request};
use raftkv_base::{Step, Term};

use crate::coordination::Replica;
use crate::coordination::renewing::KeepAliveStep;
use crate::coordination::router::Destination;
use crate::effects::{Effects, Recipient};
use crate::route::ClusterRoute;

impl Replica {
    /// Accepts a request as the leader of `term`, if the caller has the rights. A read's rights are checked at its answer.
    #[inline(always)]
    pub(super) fn accept(
        &mut self,
        term: Term,
        recipient: Recipient,
        route: ClusterRoute<'_>,
        request: &Request,
        effects: &mut Effects,
    ) -> Destination {
        let destination = match route {
            ClusterRoute::Write => self.accept_write(term, recipient, request, effects),
            ClusterRoute::KeepAlive(id) => match self.accept_keep_alive(recipient, id, request, effects) {
                KeepAliveStep::Answered => Destination::Done,
                KeepAliveStep::Confirm => Destination::LeaderReads,
                KeepAliveStep::Propose => self.accept_write(term, recipient, request, effects),
            },
            ClusterRoute::Script(call) => {
                match self.check_write(recipient, request) {
                    Ok(()) => self.scripts.add(&self.turn, term, recipient, Arc::clone(call), effects),
                    Err(refusal) => self.refuse_write(recipient, Err(refusal), effects),
                }
                Destination::Done
            }
            ClusterRoute::Read(_) => Destination::LeaderReads,
            ClusterRoute::Members(route) => {
                self.serve_members(recipient, route, request, effects);
                return Destination::Done;
            }
        };
        Step::Admitted.pass(format_args!("{recipient:?}"));
        destination
    }

    #[inline(always)]
    fn accept_write(
        &mut self,
        term: Term,
        recipient: Recipient,
        write: &Request,
        effects: &mut Effects,
    ) -> Destination {
        if !self.access.is_in_use() {
            // A new leader may not have applied its users yet. Their rights and quotas must still judge a list as a whole.
            let has_user = !recipient.caller().is_anonymous();
            return if has_user { Destination::UndividedProposals(term) } else { Destination::Proposals(term) };
        }
        match self.check_write(recipient, write) {
            Ok(()) => Destination::UndividedProposals(term),
            Err(refusal) => {
                let refusal = self.access.refusal_of(&self.turn.state, recipient, write, refusal);
                self.refuse_write(recipient, refusal, effects);
                Destination::Done
            }
        }
    }

    #[inline]
    fn check_write(&mut self, recipient: Recipient, write: &Request) -> Result<(), Error> {
        self.access.check_write(&self.turn, &self.proposer, recipient, write)
    }

    /// Refuses a write that lacks a right. Without a leader lease, another node may lead already, and may have granted the
    /// right. The refusal then waits until a majority has confirmed that this node still leads.
    fn refuse_write(&mut self, recipient: Recipient, refusal: Answer, effects: &mut Effects) {
        let served = &self.turn.state.shared().served;
        let has_lease = self.turn.now < served.until();
        if has_lease || served.access().is_unauthenticated(recipient.caller()) {
            effects.reply(recipient, self.turn.cluster.reply(refusal));
        } else {
            self.verdicts.add_as_leader(recipient, refusal);
        }
    }
}
