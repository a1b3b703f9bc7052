//! Each follower shows the leader's alarm about a lack of space. Probes and etcd's operators ask any node for that alarm.

use raftkv_interthread::status::NodeCondition;

use crate::bounds::ALARM_DELAY_MAX;
use crate::plan::Program;
use crate::prelude::*;

impl World {
    /// The node's term, and whether it shows the alarm. `None`: the node does not work under a leader, or its version is older.
    fn alarm_of(&self, at: usize) -> Option<(Term, bool)> {
        let node = &self.nodes[at];
        let running = node.running()?;
        let view = running.replica().view();
        let works = view.leader.is_some() && node.paused_until <= self.now && node.program == Program::NEWEST;
        works.then(|| (view.term, running.actors.net.shared.status.conditions.has(NodeCondition::Full)))
    }

    pub(super) fn check_alarms(&mut self) -> Verdict {
        let earlier = std::mem::take(&mut self.availability.lacks_alarm_since);
        let Some(leader) = self.leader_slot() else { return Ok(()) };
        let (Some((term, true)), Some(members)) = (self.alarm_of(leader), self.checks.roster.members()) else {
            return Ok(());
        };
        for at in 0..self.plan.nodes {
            if self.alarm_of(at) == Some((term, false))
                && self.has_seat(at, members)
                && self.is_path_clear(leader, at)
                && !self.shares_id(leader)
                && !self.shares_id(at)
            {
                self.availability.lacks_alarm_since.insert(at, earlier.get(&at).copied().unwrap_or(self.now));
            }
        }
        let late = self.availability.lacks_alarm_since.iter().find(|(_, since)| self.now > **since + ALARM_DELAY_MAX);
        ensure("a follower shows its leader's alarm about space", late.is_none(), || {
            format!("node {} has the alarm; the slot that lacks it, and since when: {late:?}", leader + 1)
        })
    }
}
