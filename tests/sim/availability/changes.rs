//! A leader accepts no change after which the voters that answer it are no quorum. It gives no vote to a silent or lagging learner.
//!
//! The operator never uses `--force`.

use crate::bounds::{PAUSE_AFTERMATH, QUICK_WRITE_MAX, SLOW_WRITE_MAX};
use crate::prelude::*;

const LIVE_QUORUM: &str = "an accepted change of the members keeps a live quorum";
const KEEPS_UP: &str = "a new voter answers and keeps up";

impl World {
    /// The leader in slot `leader` has appended an entry with these members. It has sent the entry to nobody yet.
    pub fn on_members_appended(&mut self, leader: usize, members: &Members) {
        if members.is_joint()
            && let Err(violation) = self.check_change(leader, members)
        {
            self.availability.violation.get_or_insert(violation);
        }
    }

    fn check_change(&self, leader: usize, joint: &Members) -> Verdict {
        let is_new = |voter: &&Member| joint.outgoing.iter().all(|old| old.instance != voter.instance);
        let new_voter = joint.voters.iter().find(is_new);
        let missing = |set: &[Member]| {
            Vec::from_iter(set.iter().filter(|voter| self.is_missing(leader, voter, self.now)).map(|voter| voter.id))
        };
        let is_live = |set: &[Member]| 2 * missing(set).len() < set.len();
        if let Some(voter) = new_voter {
            self.check_new_voter(leader, voter)?;
            if !is_live(&joint.outgoing) {
                return excuse(LIVE_QUORUM); // the quorum was lost before, and a live replacement does no harm
            }
        }
        ensure(LIVE_QUORUM, is_live(&joint.voters), || {
            format!("node {} misses {:?}, and appends {joint:?}", leader + 1, missing(&joint.voters))
        })
    }

    fn check_new_voter(&self, leader: usize, voter: &Member) -> Verdict {
        ensure(KEEPS_UP, !self.is_silent(leader, voter, self.now), || {
            format!("node {} gives a vote to node {}, which is silent", leader + 1, voter.id)
        })?;
        // A leader that was paused or deposed acts on its last measurement.
        if self.leader_slot() != Some(leader) || self.nodes[leader].consensus_paused_until + PAUSE_AFTERMATH > self.now
        {
            return excuse(KEEPS_UP);
        }
        let was_quick = self.faults_are_on
            && self.availability.conditions[leader].disturbed_at + self.lag_max(SLOW_WRITE_MAX) < self.now;
        let lag_max = self.lag_max(if was_quick { QUICK_WRITE_MAX } else { SLOW_WRITE_MAX });
        let goal = self.commit_before(lag_max);
        ensure(KEEPS_UP, self.may_have_acknowledged(voter, goal), || {
            format!("node {} gets a vote without entry {goal}, which is {} ms old", voter.id, lag_max / MILLI)
        })
    }

    /// The leader measures in rounds, and judges by the last complete one. A round may take an election timeout, two writes of the
    /// leader, and two round trips of up to an election timeout.
    fn lag_max(&self, write_time: Time) -> Time {
        let round = (self.plan.election_timeout_min + self.plan.heartbeat).as_nanos() as Time;
        2 * (round + 2 * write_time + 2 * self.plan.election_time())
    }
}
