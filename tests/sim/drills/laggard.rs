//! The drill about snapshots for other nodes.
//!
//! One node is cut off until the others have dropped the log that it needs. Then it gets a snapshot in parts. Between two
//! of its parts, the leader or the node itself is lost for a while, or the node's disk is full.
//!
//! In some rounds, the leader itself is cut off, just as it changes the members. The snapshot must then take that change away.

use raftkv_api::MemberChange;

use crate::nemesis::across;
use crate::prelude::*;

const CUT_MAX: Time = 6 * SECOND;

impl World {
    /// The change must never be committed. So the other two nodes must be able to elect a leader before the faults end.
    fn may_supersede_change(&self) -> bool {
        let last = self.checks.commit.last();
        let is_current = |node: &Node| node.replica().is_some_and(|replica| replica.view().last >= last);
        self.now + 2 * CUT_MAX < self.plan.faults_end() && self.nodes[..self.plan.nodes].iter().all(is_current)
    }

    pub(super) fn leave_laggard_behind(&mut self) {
        let mut delay = self.random.within(2 * SECOND, CUT_MAX);
        if self.random.one_in(3) && self.may_supersede_change() {
            let [leader, _, third] = self.cast();
            let change = MemberChange::Demote { id: self.nodes[third].id };
            self.order_directly(leader, Request::ChangeMembers { change, force: false });
            self.course.cast.swap(0, 1);
            // After a short cut, entries replace the change in place of a snapshot.
            delay = self.random.pick(&[delay, 100 * MILLI]);
        }
        let [leader, laggard, third] = self.cast();
        self.cut(across(&[laggard], &[leader, third]));
        self.stage_in(1, delay);
    }

    /// Stage 2 waits for the first part of a snapshot. If the log goes back far enough, there is none.
    pub(super) fn let_laggard_in(&mut self) {
        let [_, laggard, _] = self.cast();
        let led_term = self.checks.shadows[laggard].queued.last().copied();
        let has_change = self.checks.members_in_log_of(laggard).is_some_and(|members| members.is_joint());
        if has_change && self.checks.commit.term(self.checks.commit.last()) <= led_term {
            return self.stage_in(1, 100 * MILLI);
        }
        // The change must not return from the disk either.
        if has_change {
            let delay = self.random.within(100 * MILLI, SECOND);
            self.schedule_for(laggard, delay, ProcessEvent::Shot(Fault::Killed));
        }
        self.cut(Vec::new());
        self.stage_in(2, 2 * SECOND);
    }

    /// A node has stored a part of a snapshot.
    pub fn on_drill_part(&mut self, at: usize) {
        if self.plan.drill == Some(Drill::Laggard)
            && self.course.stage == 2
            && self.course.cast.get(1) == Some(&at)
            && self.faults_are_on
        {
            let delay = self.random.skewed(MILLI / 10, 40 * MILLI);
            self.stage_in(3, delay);
        }
    }

    pub(super) fn disturb_laggard(&mut self) {
        let [leader, laggard, third] = self.cast();
        // In the last round, the sender never returns, and the other two nodes must serve alone.
        if self.now + 2 * CUT_MAX > self.plan.faults_end() {
            let sender = self.leader_slot().filter(|at| *at != laggard).unwrap_or(leader);
            self.course.stays_down = Some(sender);
            return self.kill(sender);
        }
        let lasts = self.random.skewed(10 * MILLI, SECOND);
        match self.random.below(6) {
            0 => self.leave_down(leader, lasts),
            1 => self.cut(across(&[leader], &[laggard, third])),
            2 => self.leave_down(laggard, lasts),
            3 => {
                self.leave_down(laggard, lasts);
                self.nodes[laggard].disk.lose_power();
            }
            4 => {
                self.leave_down(leader, lasts);
                self.leave_down(laggard, lasts / 2);
            }
            _ => self.fill_disk(laggard, 0, lasts),
        }
        self.stage_in(4, 2 * self.plan.election_time() + lasts);
    }
}
