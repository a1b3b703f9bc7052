//! The production watch engine, between the dispatchers of a node and its consensus.

use raftkv_base::Moment;
use raftkv_interthread::events::Deliver;
use raftkv_net::Outgoing;
use raftkv_watch::{WatchBudget, WatchEngine};

use crate::faults::Fault;
use crate::world::World;

/// So small, that other events come between the answers for one change.
const TURN_BUDGET: WatchBudget = WatchBudget { polls_max: 2, ..WatchBudget::UNLIMITED };

impl World {
    fn with_watch_engine(&mut self, at: usize, work: impl FnOnce(&mut WatchEngine, Moment, &mut dyn Deliver)) {
        let now = self.nodes[at].clock.now(self.now);
        let Some(net) = self.net(at) else { return };
        let mut events = Vec::new();
        work(&mut net.watches, now, &mut |event| events.push(event));
        events.into_iter().for_each(|event| self.deliver(at, event));
    }

    pub(super) fn pass_on(&mut self, at: usize, outgoing: Outgoing) {
        self.with_watch_engine(at, |engine, now, consensus| outgoing.pass_on(|| now, engine, consensus));
    }

    pub(super) fn on_watch_signal(&mut self, at: usize) {
        self.tally.count(Fault::WatchSignaled);
        self.with_watch_engine(at, |engine, _, _| engine.on_signal());
    }

    pub(super) fn serve_watchers(&mut self, at: usize) {
        let mut answers = Vec::new();
        self.with_watch_engine(at, |engine, now, consensus| engine.serve(now, TURN_BUDGET, &mut answers, consensus));
        answers.into_iter().for_each(|(origin, reply)| self.on_reply(at, origin, reply));
    }
}
