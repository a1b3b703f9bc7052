//! Pushes the page of a shared poll to its watchers. Net thread.
//!
//! The pushes of a turn follow the answers to all other requests, and have a budget of their own. So a write that wakes
//! thousands of watchers delays other clients by one budget at most.

use std::sync::Arc;
use std::time::{Duration, Instant};

use raftkv_api::Reply;
use raftkv_base::Moment;
use raftkv_shared::events::{Deliver, FromNet, LoopId, Origin, reply_cost_bytes};
use raftkv_shared::reads::Served;

use crate::event_loop::Net;
use crate::{PollAnswer, SharedPolls};

/// The shared polls of a loop, on the loop's clock.
pub struct Pushing {
    pub polls: SharedPolls,
    /// The moment zero of `polls`.
    began: Instant,
}

impl Pushing {
    pub fn new(owner: LoopId, served: Arc<Served>, now: Instant) -> Pushing {
        Pushing { polls: SharedPolls::new(owner, served), began: now }
    }

    fn moment(&self, now: Instant) -> Moment {
        Moment::ZERO + (now - self.began)
    }

    /// See [`SharedPolls::pass`].
    #[inline(never)]
    pub fn pass(&mut self, now: Instant, event: FromNet, consensus: &mut dyn Deliver) {
        self.polls.pass(self.moment(now), event, consensus);
    }

    #[inline]
    pub fn deadline(&self) -> Option<Instant> {
        self.polls.deadline().map(|until| self.began + Duration::from_nanos(until.0))
    }
}

impl Net {
    #[inline(never)]
    pub(crate) fn on_shared_reply(&mut self, origin: &Origin, reply: Reply, ready: Moment) {
        self.pushing.polls.on_reply(origin, reply, ready, &mut *self.to_consensus);
    }

    #[inline(never)]
    pub(crate) fn push_pages(&mut self) {
        let (now, count_max) = (self.pushing.moment(self.now), self.limits.turn_connections_max);
        self.pushing.polls.end_overdue(now, count_max, &mut *self.to_consensus);
        self.spent_bytes = 0;
        for _ in 0..count_max {
            if !self.pushing.polls.has_answers() || self.spent_bytes >= self.limits.turn_client_bytes_max {
                return;
            }
            self.push_page(now);
        }
    }

    fn push_page(&mut self, now: Moment) {
        if let Some(PollAnswer { origin, reply, ready }) = self.pushing.polls.answer_next(now, &mut *self.to_consensus)
        {
            // The copy of a page is work, even if its watcher has no room for it.
            self.spent_bytes += reply_cost_bytes(&reply);
            self.finish_at_once(|net| net.on_reply(origin, reply, ready));
        }
    }

    /// Consensus has ended. Its last pages tell the watchers how far they have come. The stop refuses all other polls.
    pub(crate) fn push_last_pages(&mut self) {
        while self.pushing.polls.has_answers() {
            self.push_page(self.pushing.moment(self.now));
        }
    }
}
