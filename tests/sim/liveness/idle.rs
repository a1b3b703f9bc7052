//! A node whose clients have all left keeps no state for them. The `check_idle` methods of the product assert that.

use crate::bounds::IDLE_AFTER;
use crate::prelude::*;

impl World {
    /// Call this when the cluster has healed. No client acts afterwards.
    pub fn check_idle(&mut self) -> Verdict {
        self.timers.values_mut().for_each(|setting| *setting += 1);
        self.close_all_connections();
        self.run_for(2 * self.plan.request_timeout.as_nanos() as Time + IDLE_AFTER)?;
        if raftkv_base::guard::asserting() {
            self.tally.count(Fault::IdleChecked);
            self.nodes.iter().filter_map(Node::replica).for_each(Replica::check_idle);
            self.check_idle_loops()?;
        }
        Ok(())
    }
}
