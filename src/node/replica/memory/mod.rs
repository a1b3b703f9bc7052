//! The limits that follow from this node's memory, and how much of its state fits. The limits may change while the node runs. Pure.
//!
//! The leader keeps the state within the memory of each voter (`writes::budget`). That does not protect a node whose state was
//! written for more memory. So a node also checks by itself, while it loads a snapshot and while it applies the log.
//!
//! | file | content |
//! |---|---|
//! | `allowance` | tells the store how much memory its deletes may take |
//! | `announcer` | tells the peers a changed limit on the data |
//! | `enforcer` | keeps the state within the memory while the node applies the log |
//! | `freeing` | frees the memory of large trims in steps |
//! | `lists` | ends the open lists that keep too many old records |
//! | `turnover` | notices a history that holds only a few seconds of writes |

mod allowance;
pub(crate) mod announcer;
pub(crate) mod enforcer;
pub(crate) mod freeing;
pub(crate) mod lists;
pub(crate) mod turnover;

use raftkv_base::limits::HISTORY_DATA_PERCENT;
use raftkv_base::{NodeOption, OptionNames, mebibytes};

use crate::limits::MEMORY_FULL_PERCENT;
use crate::time::trimming::retained_bytes_min;
use crate::writes::budget::history::capacity::MEMORY_TARGET_PERCENT;

const MIB: u64 = 1024 * 1024;
/// After its replay, a node can't use up this much memory or disk space in a second. With such headroom, samples are rare, and a
/// tick spares the estimate.
pub const AMPLE_HEADROOM_BYTES: u64 = 2048 * MIB;
/// The data don't fit from this share of the usable memory on, in percent. The pages of the program's code count as resident,
/// and are a further margin, because the kernel drops them before it kills a process.
const EXHAUSTED_PERCENT: u64 = 98;
/// The history leaves this much memory for the threads, the connections and the log of a node that has just started. A small
/// node leaves an eighth of its memory.
const STARTUP_RESERVE_BYTES: u64 = 32 * MIB;

/// The limits in force, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryLimits {
    /// The memory that the process may use.
    pub memory_bytes: u64,
    /// The part of it that the process can really get. The kernel and other processes need some of a machine's memory.
    pub usable_bytes: u64,
    /// The memory that the data may take.
    pub data_bytes: u64,
    /// The memory that the data could take without `--data-mib`.
    pub default_data_bytes: u64,
}

impl MemoryLimits {
    /// Whether the memory is used up, and the current data are the reason. Data within their default limit never are: the resident
    /// memory also has freed pages, and the memory of a program that embeds the node.
    pub fn is_exhausted_by(self, data_bytes: u64, resident_bytes: u64) -> bool {
        data_bytes > self.default_data_bytes && resident_bytes >= self.usable_bytes / 100 * EXHAUSTED_PERCENT
    }

    /// The memory for a history of `history_bytes` beside `data_bytes`, in a process that has `resident_bytes` without it.
    ///
    /// A history that a running node would accept stays whole. A longer one is cut to the target for the memory, because a report
    /// of short memory would make the leader trim it for good.
    pub fn history_bytes_max(self, data_bytes: u64, history_bytes: u64, resident_bytes: u64) -> u64 {
        let free_bytes = (self.usable_bytes / 100 * MEMORY_FULL_PERCENT).saturating_sub(resident_bytes);
        let accepted_bytes =
            history_bytes_within(self.data_bytes, data_bytes).min(free_bytes - allocator_overhead(free_bytes));
        let target_bytes = self.history_target_bytes(resident_bytes);
        if history_bytes <= accepted_bytes { accepted_bytes.max(target_bytes) } else { target_bytes }
    }

    /// The size to which an eviction cuts the history, in a process that has `resident_bytes` without it.
    fn history_target_bytes(self, resident_bytes: u64) -> u64 {
        let reserve_bytes = STARTUP_RESERVE_BYTES.min(self.usable_bytes / 8);
        let free_bytes =
            (self.usable_bytes / 100 * MEMORY_TARGET_PERCENT).saturating_sub(reserve_bytes + resident_bytes);
        retained_bytes_min().max(free_bytes - allocator_overhead(free_bytes))
    }

    /// The space that the default limits promise to the history beside `data_bytes`.
    fn assured_history_bytes(self, data_bytes: u64) -> u64 {
        history_bytes_within(self.default_data_bytes, data_bytes)
    }

    /// Why the node stops, and the way out. The current data take at least `data_bytes`.
    pub fn describe_exhaustion(self, data_bytes: u64, names: OptionNames) -> String {
        let [data, limit, usable] =
            [data_bytes, self.memory_bytes, self.usable_bytes].map(|bytes| mebibytes(bytes / MIB * MIB));
        let others = if usable == limit { String::new() } else { format!(", of which it can get {usable}") };
        format!(
            "the current data need about {data} or more, and don't fit into this node's memory of {limit}{others}; no data were \
             deleted; give the node more memory, at best 2.5 times its data: raise the limit of its container or service, \
             and {} if it is set",
            names.name(NodeOption::MemoryMib)
        )
    }
}

/// The space that a limit on the data leaves for the history beside `data_bytes`.
fn history_bytes_within(limit_bytes: u64, data_bytes: u64) -> u64 {
    (limit_bytes / 100).saturating_mul(100 + HISTORY_DATA_PERCENT).saturating_sub(data_bytes)
}

/// The most by which the real memory of records exceeds their estimated `bytes`.
fn allocator_overhead(bytes: u64) -> u64 {
    bytes / 16
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_that_a_running_node_accepts_stays_whole_and_a_longer_one_is_cut_to_the_target() {
        let memory_bytes = 256 * MIB;
        let limits = MemoryLimits {
            memory_bytes,
            usable_bytes: memory_bytes,
            data_bytes: 170 * MIB,
            default_data_bytes: 102 * MIB,
        };
        let kept_mib =
            |history_mib: u64| history_mib.min(limits.history_bytes_max(MIB, history_mib * MIB, 35 * MIB) / MIB);
        assert_eq!([100, 169, 200].map(kept_mib), [100, 169, 141]);
    }
}
