//! The end of the faults in a seed with rejoins.
//!
//! If a majority has its directories, it must complete every pending rejoin. Otherwise all nodes run without faults for a while,
//! and must commit nothing. Then the old directories return, and the cluster must serve again.

use raftkv_base::limits::REJOIN_LEVEL;

use super::{Standing, VolumeEvent};
use crate::prelude::*;

/// An outage lasts this much longer than the silence after which a rejoin could begin.
const OUTAGE: Time = 4 * SECOND;

impl World {
    /// Most replaced directories give way to their successors. The others go on disturbing.
    pub(super) fn settle_volumes(&mut self) {
        self.volumes.rests = true;
        for at in self.slots_where(|world, at| world.standing(at) == Standing::Replaced) {
            if !self.volumes.random.one_in(4) {
                self.return_seat(at);
            }
        }
        if self.volumes.random.one_in(2) {
            self.return_replaced_directory();
        }
    }

    /// Chance seldom leaves a node on a replaced directory, and only that state makes the operator bring the right one back.
    fn return_replaced_directory(&mut self) {
        let slots = self.slots_where(|world, at| world.is_expendable(at) && world.replaced_position(at).is_some());
        if let Some(at) = self.volumes.random.try_pick(&slots)
            && let Some(position) = self.replaced_position(at)
        {
            self.return_directory(at, position);
        }
    }

    /// The last kept directory of this slot that the members have named once.
    fn replaced_position(&self, at: usize) -> Option<usize> {
        let was_named = |instance| self.checks.roster.has_named(instance);
        self.nodes[at].kept.iter().rposition(|directory| directory.shadow.instance.is_some_and(was_named))
    }

    /// Some seeds lose further volumes or machines at the last moment. Then the outage or the check of liveness begins.
    pub fn end_faults_with_rejoins(&mut self) -> Verdict {
        let Some(rejoins) = self.plan.rejoins.filter(|_| self.wipes_volumes()) else { return self.end_faults() };
        // A leader may be about to promote a learner, and could not know that its volume has just gone.
        let losses = if self.plan.changes.is_some() { 0 } else { self.volumes.random.pick(&[0, 0, 0, 1, 1, 2]) };
        for _ in 0..losses {
            let seated = self.slots_where(|world, at| world.standing(at) == Standing::Seated);
            match self.volumes.random.try_pick(&seated) {
                Some(at) if self.plan.has(Feature::TwoProcesses) && self.may_hang(at) => self.replace_hung_process(at),
                Some(at) => self.lose_volume(at),
                None => {}
            }
        }
        if !self.has_lost_majority() {
            return self.end_faults();
        }
        self.faults_are_on = false;
        self.tally.count(Fault::MajorityLost);
        note!(self, 0, Kind::Phase, 3, "faults end, but no majority has its directories");
        for at in 0..self.plan.nodes {
            self.nodes[at].repair_disk();
            self.start(at);
        }
        let last = self.checks.matching.last_index();
        self.schedule(rejoins.silence + OUTAGE, Event::Volumes(VolumeEvent::EndOutage(last)));
        self.heal();
        Ok(())
    }

    /// Whether too few voters have their directories, whichever change of the members is committed.
    fn has_lost_majority(&self) -> bool {
        let has_majority = |members: &Members| is_quorum(&members.without_outgoing(), |member| self.is_mounted(member));
        let needed = self.checks.needed();
        !needed.is_empty() && !needed.iter().any(has_majority)
    }

    /// Acknowledgements that were in flight may have committed the entries up to `last`.
    pub(super) fn end_outage(&mut self, last: LogIndex) -> Verdict {
        let commit = self.checks.commit.last();
        ensure("a cluster that has lost a majority of its directories stays stopped", commit <= last, || {
            format!("the logs ended at entry {last}, and entry {commit} is committed")
        })?;
        for at in self.slots_where(World::is_seat_kept) {
            self.return_seat(at);
        }
        self.end_faults()
    }

    /// The operator brings back the voters' directories, because the others are too few for a rejoin.
    pub fn return_voters(&mut self) {
        // A leader could still act on the request of a directory that leaves now, and take the vote from the returning one.
        for at in self.slots_where(|world, at| world.nodes[at].leads()) {
            self.kill(at);
        }
        let voters = Vec::from_iter(self.checks.needed().into_iter().flat_map(|members| members.voters));
        for voter in &voters {
            if !voters.iter().any(|other| other.id == voter.id && self.is_mounted(other)) {
                self.return_member(voter);
            }
        }
    }

    /// Whether the nodes in `some` can lead, commit and elect under `members`, by their directories.
    ///
    /// A node with a damaged log may need the votes of all voters. If any directory is missing, the undamaged nodes must
    /// therefore be enough. One is always missing during a rejoin, and its id counts for no outgoing voter.
    pub fn are_enough_directories(&self, some: &[usize], members: &Members) -> bool {
        let is_there = |member: &Member| some.contains(&slot_of(member.id)) && self.is_mounted(member);
        let are_all_there = members.voting().all(is_there);
        let counting = self.slots_with(|at| some.contains(&at) && (are_all_there || !self.nodes[at].is_damaged));
        self.is_quorum_of(counting, members)
    }

    /// Whether a healed majority must give the node in this slot its seat.
    pub fn awaits_rejoin(&self, at: usize) -> bool {
        self.plan.rejoins.is_some() && self.checks.level >= REJOIN_LEVEL && self.standing(at) == Standing::New
    }
}
