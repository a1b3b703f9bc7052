//! The runs that end without healing, because their faults have left a cluster that needs `raftkv recover`.
//!
//! Such a run passes, but skips the last checks. A bug could hide in these runs, so a long series fails if their share grows.

use crate::disk::reliable_copy;
use crate::healing::HEALS;
use crate::prelude::*;

const UNHEALED_PERCENT_MAX: u64 = 6;
/// With fewer seeds, chance decides whether a series stays below that share.
const SEEDS_MIN: u64 = 500;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unhealed {
    /// A founder was lost before the cluster formed.
    NeverFormed,
    NoIntactMajority,
    NoRightMajority,
    AllVotersDamaged,
    /// No copy of an entry is left.
    EntryLost,
}

#[derive(Default)]
pub struct UnhealedCounts {
    seeds: u64,
    by_reason: BTreeMap<Unhealed, u64>,
}

impl UnhealedCounts {
    pub fn add_seed(&mut self, unhealed: Option<Unhealed>) {
        self.seeds += 1;
        if let Some(reason) = unhealed {
            *self.by_reason.entry(reason).or_default() += 1;
        }
    }

    fn total(&self) -> u64 {
        self.by_reason.values().sum()
    }

    pub fn are_too_many(&self) -> bool {
        self.seeds >= SEEDS_MIN && self.total() * 100 > self.seeds * UNHEALED_PERCENT_MAX
    }
}

impl fmt::Display for UnhealedCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let percent = 100.0 * self.total() as f64 / self.seeds as f64;
        writeln!(
            f,
            "{percent:.1} % of the seeds end without healing, because they need raftkv recover; \
             a series of {SEEDS_MIN} seeds or more fails above {UNHEALED_PERCENT_MAX} %"
        )?;
        self.by_reason.iter().try_for_each(|(reason, seeds)| writeln!(f, "  {seeds:>10}  {reason:?}"))
    }
}

impl World {
    pub fn end_unhealed(&mut self, reason: Unhealed) -> Verdict {
        note!(self, 0, Kind::Phase, 0, "{reason:?}");
        self.liveness.unhealed = Some(reason);
        self.phase = Phase::Over;
        excuse(HEALS)
    }

    /// A loss that a node reports, and that the damage in the simulated world confirms.
    pub fn confirmed_loss(&self) -> Option<Unhealed> {
        (0..self.plan.nodes).find_map(|at| self.confirmed_loss_of(at))
    }

    fn confirmed_loss_of(&self, at: usize) -> Option<Unhealed> {
        let health = self.nodes[at].replica()?.health();
        if !self.nodes[at].is_damaged {
            return None;
        }
        // A suspect founder may have lost the only sign of an earlier cluster, so no new cluster forms with it.
        if health.suspect && self.checks.shadows.iter().all(|shadow| shadow.queued.is_empty()) {
            return Some(Unhealed::NeverFormed);
        }
        let are_all_damaged =
            |members: &Members| members.voters.iter().all(|voter| self.nodes[slot_of(voter.id)].is_damaged);
        if health.nobody_is_intact && self.checks.needed().iter().any(are_all_damaged) {
            return Some(Unhealed::AllVotersDamaged);
        }
        let lost = health.lost?;
        let mut disks = self.nodes.iter().filter_map(|node| self.held_by(&reliable_copy(&node.disk)));
        (!disks.any(|held| held.contains(&(lost.index, lost.term)))).then_some(Unhealed::EntryLost)
    }
}
