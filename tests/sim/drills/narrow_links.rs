//! The drill with narrow links: one value takes several election timeouts to arrive, and no heartbeat can overtake it.

use crate::prelude::*;

/// The share of each of four followers in 1 Mbit/s, which is the least rate that the manual promises to bear.
const BYTES_PER_SECOND: u64 = 31_000;
/// Nearly the largest entry of a run.
const VALUE_BYTES: usize = 28_000;

impl World {
    pub(super) fn send_large_value(&mut self, leader: usize) {
        self.course.term = self.led_term(leader);
        (0..self.plan.nodes).for_each(|to| self.network.paths.clog(leader, to, BYTES_PER_SECOND));
        let value = format!("{:.<VALUE_BYTES$}", format!("large-{}", self.now)).into();
        self.order_directly(leader, Request::Write(Operation::Put { key: UNREAD.into(), value }));
        self.stage_in(1, 4 * SECOND);
    }

    pub(super) fn check_leader_stayed(&mut self) -> Verdict {
        let leader = self.course.cast[0];
        (0..self.plan.nodes).for_each(|to| self.network.paths.unclog(leader, to));
        self.carry_out();
        ensure("a link's progress keeps the leader", self.led_term(leader) == self.course.term, || {
            self.describe_nodes()
        })
    }
}
