//! The limits that a seed may lower. A run has few keys and requests, so it would reach none of their usual values.

use raftkv_base::Random;

use crate::chance::Chance;
use crate::features::Feature;
use crate::plan::Plan;

/// The name that the code passes to `raftkv_base::lowered!`, and the range of the lowered value. A new limit needs only a row.
const LIMITS: &[(&str, u64, u64)] = &[("slice_visits_max", 2, 32), ("FRAGMENT_BYTES_MAX", 40, 2000)];

pub type Limits = Vec<(&'static str, u64)>;

pub fn draw(plan: &Plan, random: &mut Random) -> Limits {
    let mut limits = Limits::new();
    for &(name, low, high) in LIMITS {
        if random.below(2) == 0 {
            limits.push((name, random.skewed(low, high)));
        }
    }
    // The features could not act within a run at the usual limits.
    limits.push(("compaction_interval_s", 2));
    limits.extend(plan.sessions_max.map(|sessions| ("SESSIONS_MAX", sessions)));
    limits.extend(plan.has(Feature::LargeDeletes).then_some(("applied_keys_max", 32)));
    limits.extend(plan.memory_bytes_min.map(|bytes| ("RETAINED_BYTES_MIN", bytes / 64)));
    limits
}
