//! Pushes the page of a shared poll to its watchers. Net thread.
//!
//! The pushes of a turn follow the answers to all other requests, and have a budget of their own. So a write that wakes
//! thousands of watchers delays other clients by one budget at most.

use std::sync::Arc;
use std::time::{Duration, Instant};

use raftkv_base::Moment;
use raftkv_shared::events::{Deliver, FromNet, LoopId, reply_cost_bytes};
use raftkv_shared::reads::Served;

use crate::clients::Clients;
use crate::connections::ConnectionTable;
use crate::connections::work_queues::QueueKind;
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

impl Clients {
    #[inline(never)]
    pub(super) fn push_pages(&mut self, table: &mut ConnectionTable, consensus: &mut dyn Deliver) {
        let (now, count_max) = (self.pushing.moment(table.now()), self.limits.turn_connections_max);
        self.pushing.polls.end_overdue(now, count_max, consensus);
        self.budget.renew();
        for _ in 0..count_max {
            if !self.pushing.polls.has_answers() || self.budget.is_spent() {
                return;
            }
            self.push_page(table, consensus, now);
        }
    }

    fn push_page(&mut self, table: &mut ConnectionTable, consensus: &mut dyn Deliver, now: Moment) {
        if let Some(PollAnswer { origin, reply, ready }) = self.pushing.polls.answer_next(now, consensus) {
            // The copy of a page is work, even if its watcher has no room for it.
            self.budget.spend(reply_cost_bytes(&reply));
            // The watcher is finished at once, unless it has its place on the list already.
            let earlier = table.touched_count(QueueKind::Clients);
            self.on_reply(table, consensus, origin, reply, ready);
            if let Some(id) = table.take_touched_client(earlier) {
                self.finish(table, consensus, id);
            }
        }
    }

    /// Consensus has ended. Its last pages tell the watchers how far they have come. The stop refuses all other polls.
    pub(super) fn push_last_pages(&mut self, table: &mut ConnectionTable, consensus: &mut dyn Deliver) {
        while self.pushing.polls.has_answers() {
            self.push_page(table, consensus, self.pushing.moment(table.now()));
        }
    }
}
