//! An agent that runs one watch after another with the production cursor. A watch goes on across connections and nodes.

use std::time::Duration;

use raftkv_api::{KeyRange, Outcome, Request, Watch, WatchCursor};
use raftkv_base::Revision;

use super::super::chance::Chance;
use super::super::checkers::Violation;
use super::super::checkers::watches::Delivery;
use super::super::faults::Fault;
use super::super::plan::{MILLI, SECOND};
use super::super::world::{Time, World};
use super::{Behaviour, Call};
use crate::model::Answer;

pub struct CheckedWatch {
    pub cursor: WatchCursor,
    delivery: Delivery,
}

impl CheckedWatch {
    pub fn new(watch: Watch) -> CheckedWatch {
        CheckedWatch { cursor: WatchCursor::new(watch.clone()), delivery: Delivery::new(watch) }
    }

    /// Returns the number of delivered changes. `None`: a trim has ended the watch.
    pub fn on_answer(&mut self, world: &mut World, call: &Call, answer: &Answer) -> Result<Option<usize>, Violation> {
        let Ok(Outcome::Changes { revision, page }) = answer else {
            world.tally.count(Fault::WatchCompacted);
            return self.delivery.on_compacted(&world.checks.model, &world.checks.past, call.route).map(|()| None);
        };
        self.delivery.on_page(&world.checks.model, call.floor, page)?;
        world.tally.add(Fault::WatchFromNow, u64::from(self.cursor.next_revision().is_none()));
        world.tally.add(Fault::ChangeDelivered, page.changes.len() as u64);
        self.cursor.advance(*revision, page);
        Ok(Some(page.changes.len()))
    }
}

#[derive(Default)]
pub struct Watcher {
    watch: Option<CheckedWatch>,
    /// This watcher always waits in the node that lags most, because that node may install a snapshot.
    seeks_laggards: bool,
    /// The watchers of the crowd watch the same keys, so that they share their polls if their options are equal.
    is_in_crowd: bool,
}

impl Watcher {
    pub fn of_laggards() -> Watcher {
        Watcher { seeks_laggards: true, ..Watcher::default() }
    }

    pub fn in_crowd() -> Watcher {
        Watcher { is_in_crowd: true, ..Watcher::of_laggards() }
    }
}

/// No range includes the key `UNREAD`.
fn draw_watch(world: &mut World) -> Watch {
    let (random, newest) = (&mut world.random, world.checks.model.revision());
    let oldest = world.checks.model.oldest();
    let keys = ["k0", "k1", "lock/", "t/0", "t0", "t1", "t3"];
    let [one, other] = [(); 2].map(|()| keys[random.index(keys.len())]);
    let mut watch = match random.below(3) {
        0 => Watch::key(one),
        1 => Watch::prefix(&one[..1]),
        _ => Watch::range(KeyRange::between(one.min(other), one.max(other))),
    };
    let from = match random.below(6) {
        0 => Some((oldest.0 + 2).saturating_sub(random.below(5))),
        1 => Some(random.within(oldest.0, newest.0)),
        2 => Some(newest.0 + random.below(10)),
        _ => None,
    };
    watch.from = from.map(|from| Revision(from.max(1)));
    watch.with_previous = random.below(2) == 0;
    watch
}

impl Behaviour for Watcher {
    fn request(&mut self, world: &mut World) -> Request {
        let watch = self.watch.get_or_insert_with(|| {
            let mut watch = draw_watch(world);
            if self.is_in_crowd {
                watch = Watch::new(KeyRange::key("k0"), watch.from, watch.with_previous);
            }
            CheckedWatch::new(watch)
        });
        if self.seeks_laggards {
            watch.cursor.skip_confirmation();
        }
        watch.cursor.request(Duration::from_millis(world.random.within(100, 3000)))
    }

    fn on_answer(&mut self, world: &mut World, call: &Call, answer: &Answer) -> Result<Time, Violation> {
        let watch = self.watch.as_mut().expect("the watch has sent the poll");
        if watch.on_answer(world, call, answer)?.is_none() || world.random.below(8) == 0 {
            self.watch = None;
        }
        let pause_max = if world.random.below(40) == 0 { 4 * SECOND } else { 200 * MILLI };
        Ok(world.random.below(pause_max))
    }

    fn wanted_node(&self, world: &mut World) -> Option<usize> {
        if !self.seeks_laggards {
            return None;
        }
        let applied = |at: usize| Some((world.nodes[at].running()?.replica().applied(), at));
        (0..world.plan.nodes).filter_map(applied).min().map(|(_, at)| at)
    }
}
