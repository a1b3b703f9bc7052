//! An agent that fills the store with many keys, leaves it full for a while, and then deletes them at once. In the drill about
//! long entries, the drill chooses the moment of the delete.
//!
//! After the faults, it takes the next step for a store that is reported as full: it deletes its keys, and compacts the history.

use raftkv_health::{Problem, ProblemKind};

use super::{Behaviour, Call};
use crate::drills::long_entries;
use crate::prelude::*;

/// With this many small keys, a delete takes several turns.
const SMALL_KEYS: usize = 300;
const SMALL_KEYS_AT_ONCE: usize = 50;
const LARGE_VALUE_BYTES: usize = 6 * 1024;
/// The store stays full for so many attempts.
const REFUSALS_MAX: u32 = 6;

#[derive(Default)]
pub struct Filler {
    refusals: u32,
    /// Some fillings outlast the time for which the nodes remember an alarm.
    stays_full: bool,
    /// The last request has deleted the keys.
    has_deleted: bool,
}

impl Filler {
    pub const FEATURES: [Feature; 4] =
        [Feature::LargeDeletes, Feature::FullStore, Feature::EtcdQuota, Feature::EtcdCompaction];
}

fn puts(first: usize, count: usize, value: Bytes) -> Request {
    let put = |number| Action::Put { key: format!("{BULK_PREFIX}{number}").into(), value: value.clone() };
    (first..first + count).map(put).fold(Transaction::new(), Transaction::then).into()
}

fn small_keys_wanted(world: &World) -> usize {
    if world.plan.drill == Some(Drill::LongEntry) { long_entries::DELETED_KEYS } else { SMALL_KEYS }
}

/// In its drill, the filler fills the store between the rounds, and deletes its keys once in each round.
fn has_work_in_drill(world: &World) -> bool {
    let keys = world.checks.bulk_keys();
    match &world.course.long_entry {
        Some(round) => round.is_delete_due && keys > 0,
        None => keys < small_keys_wanted(world),
    }
}

fn is_store_reported_full(world: &mut World) -> bool {
    use ProblemKind::{DataNearLimit, HistoryNearLimit, MemoryNearlyFull, NoSpace};
    let mut problems =
        world.nodes.iter_mut().filter_map(Node::running_mut).flat_map(|running| running.replica().known_problems());
    problems.any(|problem| matches!(problem.kind(), NoSpace | DataNearLimit | HistoryNearLimit | MemoryNearlyFull))
}

/// Then no node can fetch that part, and only a trim ends the problem.
fn have_all_lost_history(world: &mut World) -> bool {
    let is_loss = |problem: &Problem| problem.kind() == ProblemKind::HistoryLost;
    world.nodes.iter().filter_map(Node::replica).all(|replica| replica.known_problems().iter().any(is_loss))
}

impl Behaviour for Filler {
    fn request(&mut self, world: &mut World) -> Request {
        let (plan, keys) = (&world.plan, world.checks.bulk_keys());
        let compacts = plan.features.has_any(&[Feature::EtcdQuota, Feature::EtcdCompaction])
            || (!world.faults_are_on && world.checks.model.latest.compacted.is_some());
        if std::mem::take(&mut self.has_deleted) && compacts {
            return Instruction::Compact(world.checks.model.revision()).into();
        }
        let may_fill =
            world.faults_are_on && self.refusals < if self.stays_full { 8 * REFUSALS_MAX } else { REFUSALS_MAX };
        if may_fill && plan.has(Feature::LargeDeletes) && keys < small_keys_wanted(world) {
            return puts(keys, SMALL_KEYS_AT_ONCE, Bytes::new());
        }
        if may_fill && plan.features.has_any(&[Feature::FullStore, Feature::EtcdQuota]) {
            // A value that can't be compressed.
            return puts(keys, 1, (0..LARGE_VALUE_BYTES / 8).flat_map(|_| world.random.next().to_be_bytes()).collect());
        }
        Transaction::new().then(Action::DeleteRange(KeyRange::prefix(BULK_PREFIX))).into()
    }

    fn on_reply(&mut self, world: &mut World, call: &Call, _: &Answer) -> Result<Time, Violation> {
        Ok(match &call.request {
            Request::Transaction(transaction) if transaction.lone_range_delete().is_none() => {
                world.random.below(100 * MILLI)
            }
            Request::Transaction(_) => {
                *self = Filler { refusals: 0, stays_full: world.random.one_in(3), has_deleted: true };
                world.random.below(if world.faults_are_on { 4 * SECOND } else { MILLI })
            }
            _ => world.random.below(2 * SECOND),
        })
    }

    fn has_work(&self, world: &mut World) -> bool {
        if world.faults_are_on && world.plan.drill == Some(Drill::LongEntry) {
            has_work_in_drill(world)
        } else if world.faults_are_on {
            world.has_its_users() && world.plan.features.has_any(&Filler::FEATURES)
        } else {
            is_store_reported_full(world) || have_all_lost_history(world)
        }
    }

    fn certificate(&self) -> Option<&'static str> {
        Some(raftkv_auth::ROOT)
    }

    fn on_no_space(&mut self) {
        self.refusals += 1;
    }
}
