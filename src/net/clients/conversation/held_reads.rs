//! The reads of one connection that wait in [`crate::ReadRounds`]. Pure.
//!
//! A later read must never show an older state than an earlier one. So each later request of the connection also joins a round,
//! while an earlier one waits there. And after one request has gone on to consensus, all later ones in the rounds follow it.

use raftkv_api::{IfNotLeading, Reply, Request};
use raftkv_shared::reads::Served;

use super::Conversation;
use super::reads::read_some;
use crate::{Admission, Asked, Confirmation};

#[derive(Debug, Default)]
pub(super) struct HeldReads {
    /// How many results of [`Conversation::hold_reads`] have not come back.
    batches: u32,
    /// A request of an earlier batch has gone to consensus.
    is_diverted: bool,
}

fn may_be_held(asked: &Asked) -> bool {
    asked.if_not_leading == IfNotLeading::Read && asked.request.describe().is_short_read()
}

impl Conversation {
    pub fn has_held_reads(&self) -> bool {
        self.held.batches > 0
    }

    /// Takes all of `asked` if they should wait in a round. Pass them to [`Conversation::answer_held`] after the round.
    pub fn hold_reads(&mut self, served: &Served, asked: &mut Vec<Asked>) -> Option<Vec<Asked>> {
        let first = asked.first()?;
        if self.held.batches == 0 {
            if !first.at_once || !may_be_held(first) || !served.may_read_unseen(self.caller(), &first.request) {
                return None;
            }
            self.held.is_diverted = false;
        }
        self.held.batches += 1;
        Some(asked.split_off(0))
    }

    /// Answers the first requests of `held`, and shows each reply to `on_reply`. The caller passes the others to consensus.
    pub fn answer_held(
        &mut self,
        held: &mut Vec<Asked>,
        confirmation: &Confirmation,
        served: &Served,
        admission: &mut Admission,
        mut on_reply: impl FnMut(&Request, &Reply),
    ) {
        self.held.batches -= 1;
        let count = if self.held.is_diverted { 0 } else { held.iter().take_while(|asked| may_be_held(asked)).count() };
        let mut answered = 0;
        while answered < count {
            let reads = &held[answered..count];
            let replies = match confirmation {
                Confirmation::Given { revision, leader } => {
                    served.read_confirmed(self.caller(), *revision, |view| read_some(view, leader.as_ref(), reads))
                }
                Confirmation::Failed(refusal) => Some(vec![refusal.clone(); reads.len()]),
                Confirmation::Declined => None,
            };
            let Some(replies) = replies else { break };
            answered += replies.len();
            for (asked, reply) in reads.iter().zip(replies) {
                on_reply(&asked.request, &reply);
                admission.give_back(asked.admitted as usize);
                self.requests.on_reply(asked.sequence, reply, admission);
            }
        }
        held.drain(..answered);
        self.held.is_diverted |= !held.is_empty();
    }
}
