//! Runs the watch engine of an event loop, and writes the engine's replies to the watchers.
//!
//! A watcher sends a *poll*: a request that waits for changes of keys. The engine answers with a *page* of changes,
//! which it reads from the store's history.
//!
//! A *turn* is one pass through the loop. In each turn, the loop reads the pages, then writes the replies to all other
//! requests, and then writes the pages. The pages have a separate work budget. So a put that wakes thousands of
//! watchers delays other clients by one budget at most.
//!
//! The loop reads the pages first, so that the event for a put can leave directly after the put's acknowledgement.

use std::sync::Arc;
use std::time::{Duration, Instant};

use raftkv_api::Reply;
use raftkv_base::Moment;
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{Deliver, LoopId, Origin};
use raftkv_interthread::watch_index::EngineId;
use raftkv_watch::{WatchBudget, WatchEngine};

use crate::clients::Clients;
use crate::connections::ConnectionTable;
use crate::connections::work_queues::QueueKind;
use crate::{Outgoing, ReplyKind};

/// The watch engine of a loop. This type converts between the loop's clock and the engine's.
pub struct LoopWatches {
    pub engine: WatchEngine,
    /// The instant that is time zero for `engine`.
    began: Instant,
    /// The pages that this turn has read and not written yet.
    replies: Vec<(Origin, Reply)>,
}

impl LoopWatches {
    pub fn new(loop_id: LoopId, shared: Arc<SharedState>, now: Instant) -> LoopWatches {
        LoopWatches { engine: WatchEngine::new(EngineId(loop_id.0.into()), shared), began: now, replies: Vec::new() }
    }

    /// See [`Outgoing::dispatch`].
    #[inline]
    pub fn dispatch(&mut self, now: Instant, outgoing: Outgoing, consensus: &mut dyn Deliver) {
        outgoing.dispatch(|| Moment::ZERO + (now - self.began), &mut self.engine, consensus);
    }

    /// See [`WatchEngine::takes_reply`].
    #[inline]
    pub fn takes_reply(&mut self, origin: &Origin, reply: &Reply) -> bool {
        self.engine.takes_reply(origin, reply)
    }

    #[inline]
    pub fn has_work(&self) -> bool {
        self.engine.has_work()
    }

    #[inline]
    pub fn deadline(&self) -> Option<Instant> {
        if !self.engine.is_active() {
            return None;
        }
        self.engine.deadline().map(|until| self.began + Duration::from_nanos(until.0))
    }
}

impl Clients {
    /// Tells the engine that consensus has applied a change to a watched key.
    pub fn on_watch_signal(&mut self) {
        self.watches.engine.on_signal();
    }

    /// Lets the engine read pages from the history, for the polls that it can answer now.
    #[inline]
    pub fn read_pages(&mut self, table: &ConnectionTable, consensus: &mut dyn Deliver) {
        if self.watches.engine.is_active() {
            self.serve_engine(table, consensus);
        }
    }

    #[inline(never)]
    fn serve_engine(&mut self, table: &ConnectionTable, consensus: &mut dyn Deliver) {
        let now = Moment::ZERO + (table.now() - self.watches.began);
        let budget = WatchBudget {
            polls_max: self.limits.turn_connections_max,
            bytes_max: self.limits.turn_client_bytes_max,
            page_bytes_max: table.backpressure.ledger.port.admitted_bytes(ReplyKind::WatchPage),
        };
        self.watches.engine.serve(now, budget, &mut self.watches.replies, consensus);
        if self.watches.engine.awaits_memory() {
            table.backpressure.ledger.pool.count_wait();
        }
    }

    /// Writes the pages from [`Clients::read_pages`] to their connections.
    #[inline]
    pub fn write_pages(&mut self, table: &mut ConnectionTable, consensus: &mut dyn Deliver) {
        if !self.watches.replies.is_empty() {
            self.reply_to_watchers(table, consensus);
        }
    }

    #[inline(never)]
    fn reply_to_watchers(&mut self, table: &mut ConnectionTable, consensus: &mut dyn Deliver) {
        let mut replies = std::mem::take(&mut self.watches.replies);
        self.budget.renew();
        for (origin, reply) in replies.drain(..) {
            // The *write list* holds the connections with output, and this turn has already served that list. A page
            // may add its watcher to the list. In that case, write to the watcher now. A watcher that was already on
            // the list keeps its position.
            let earlier = table.to_write_count(QueueKind::Clients);
            self.on_reply(table, origin, reply, Moment::ZERO);
            if let Some(id) = table.take_client_to_write(earlier) {
                self.write_replies(table, consensus, id);
            }
        }
        self.watches.replies = replies;
    }

    /// Answers the waiting polls a last time, because consensus has ended. Each page tells its watcher the revision at
    /// which to resume. [`Clients::stop`] refuses all polls that remain.
    pub(super) fn write_last_pages(&mut self, table: &mut ConnectionTable, consensus: &mut dyn Deliver) {
        self.watches.engine.stop();
        while self.watches.has_work() {
            self.read_pages(table, consensus);
            self.write_pages(table, consensus);
        }
    }
}

#[cfg(any(test, feature = "mutants"))]
impl LoopWatches {
    /// The loop takes its next turn at `wakes_at`, unless an event comes earlier.
    pub fn check_invariants(&self, wakes_at: Option<Instant>) {
        #[cfg(feature = "mutants")]
        self.engine.check_invariants();
        assert!(self.replies.is_empty(), "{} pages were not written in their turn", self.replies.len());
        if let Some(due) = self.deadline() {
            assert!(
                wakes_at.is_some_and(|at| at <= due),
                "the loop wakes at {wakes_at:?}, but a poll is due at {due:?}"
            );
        }
    }
}
