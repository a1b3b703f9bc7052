//! The production table of shared polls, between the connections of a node and its consensus.

use raftkv_api::Reply;
use raftkv_base::Moment;
use raftkv_net::SharedPolls;
use raftkv_server::node::consensus::ConsensusEvent;
use raftkv_shared::events::{Deliver, FromNet, Origin};

use super::super::faults::Fault;
use super::super::world::World;

/// So few, that other events come between the answers of one shared poll.
const TURN_ANSWERS_MAX: usize = 2;

impl World {
    fn with_shared_polls<T>(
        &mut self,
        at: usize,
        work: impl FnOnce(&mut SharedPolls, Moment, &mut dyn Deliver) -> T,
    ) -> Option<T> {
        let (now, mut events) = (self.nodes[at].clock.now(self.now), Vec::new());
        let result = work(&mut self.net(at)?.shared_polls, now, &mut |event| events.push(event));
        events.into_iter().for_each(|event| self.tell_consensus(at, ConsensusEvent::FromNet(event)));
        Some(result)
    }

    /// Takes the request of a connection, or the end of its wait.
    pub(super) fn pass_to_consensus(&mut self, at: usize, event: FromNet) {
        self.with_shared_polls(at, |polls, now, consensus| polls.pass(now, event, consensus));
    }

    pub(super) fn on_shared_reply(&mut self, at: usize, origin: &Origin, reply: Reply) {
        self.tally.count(Fault::SharedPollAnswered);
        self.with_shared_polls(at, |polls, _, consensus| polls.on_reply(origin, reply, Moment::ZERO, consensus));
    }

    pub(super) fn push_pages(&mut self, at: usize) {
        let answers = self.with_shared_polls(at, |polls, now, consensus| {
            polls.end_overdue(now, usize::MAX, consensus);
            (0..TURN_ANSWERS_MAX).filter_map(|_| polls.answer_next(now, consensus)).collect::<Vec<_>>()
        });
        for answer in answers.into_iter().flatten() {
            self.on_reply(at, answer.origin, answer.reply);
        }
    }
}
