//! An agent that always waits for changes in the node that lags most, because that node may install a snapshot. The client library
//! would leave such a node. All these agents watch the same key, so they share their polls if their options are equal.

use raftkv_api::WatchCursor;

use super::{Behaviour, Call};
use crate::checkers::watches::Delivery;
use crate::prelude::*;

#[derive(Default)]
pub struct LaggardWatcher {
    watch: Option<(WatchCursor, Delivery)>,
}

impl Behaviour for LaggardWatcher {
    fn request(&mut self, world: &mut World) -> Request {
        let (cursor, _) = self.watch.get_or_insert_with(|| {
            let mut watch = Workload::draw(world, |workload| workload.watch());
            watch.range = KeyRange::key("k0");
            (WatchCursor::new(watch.clone()), Delivery::new(watch))
        });
        cursor.skip_confirmation();
        cursor.request(Duration::from_millis(world.random.within(100, 3000)))
    }

    fn on_reply(&mut self, world: &mut World, call: &Call, answer: &Answer) -> Result<Time, Violation> {
        let (mut cursor, mut delivery) = self.watch.take().expect("the watch has sent the poll");
        if let Ok(Outcome::Changes { revision, page }) = answer {
            delivery.on_page(&world.checks.model, call.floor, page)?;
            cursor.advance(*revision, page);
            self.watch = (world.random.below(8) > 0).then_some((cursor, delivery));
        } else {
            delivery.on_compacted(&world.checks.model, &world.checks.past, call.route)?;
        }
        Ok(world.random.below(200 * MILLI))
    }

    fn wanted_node(&self, world: &mut World) -> Option<usize> {
        let applied = |at: usize| Some((world.nodes[at].replica()?.applied(), at));
        (0..world.plan.nodes).filter_map(applied).min().map(|(_, at)| at)
    }
}
