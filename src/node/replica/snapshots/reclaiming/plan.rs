//! Chooses the next step by which a node frees its disk. Pure.
//!
//! A new snapshot replaces all older snapshots, the full segments, and the trimmed history files. A second snapshot follows later. So
//! the *gain* is the size of those files, less twice the size of a new snapshot. Without a gain, the node does nothing.
//!
//! If the new snapshot does not fit, the node deletes files in this order. It begins only if all steps together free enough space.
//!
//! | the node deletes | it lacks until the disk has space again |
//! |---|---|
//! | the files before the newest snapshot | the fallback for damage to that snapshot |
//! | a prepared segment | the reserve for deletes |
//! | the history files | the past revisions, if the node restarts |

use crate::jobs::DiskUsage;

/// A smaller gain is worth no snapshot, unless it is a whole segment.
const GAIN_BYTES_MIN: u64 = 1024 * 1024;
/// The gain must also reach this fraction of the new snapshot. That bounds the bytes that the node writes for each freed byte.
const GAIN_DIVISOR: u64 = 4;

/// The snapshot that would replace the files.
#[derive(Clone, Copy, Debug)]
pub struct Replacement {
    /// An estimate of its size.
    pub bytes: u64,
    /// It is the newest snapshot on the disk.
    pub exists: bool,
    /// A majority has confirmed the newest snapshot on the disk, or can be expected to.
    pub may_drop_older: bool,
    /// The disk is short of space, so the node may give up a prepared segment and the history files.
    pub is_urgent: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReclaimStep {
    Replace,
    DropOlder,
    RemoveSegment,
    RemoveHistory,
    /// The snapshot would free space, but the disk lacks this many bytes for it.
    Blocked {
        lacking_bytes: u64,
    },
}

impl ReclaimStep {
    pub fn lacking_bytes(self) -> Option<u64> {
        if let ReclaimStep::Blocked { lacking_bytes } = self { Some(lacking_bytes) } else { None }
    }
}

/// `None`: a snapshot would gain too little.
pub fn next_step(usage: &DiskUsage, replacement: Replacement) -> Option<ReclaimStep> {
    let replaced_bytes = usage.older_bytes + usage.newest_bytes + usage.later_log_bytes + usage.trimmed_history_bytes;
    let gain_bytes = replaced_bytes.saturating_sub(replacement.bytes.saturating_mul(2));
    if gain_bytes < GAIN_BYTES_MIN.min(usage.segment_bytes).max(replacement.bytes / GAIN_DIVISOR) {
        return None;
    }
    if replacement.exists || replacement.bytes <= usage.free_bytes {
        return Some(ReclaimStep::Replace);
    }
    // The node must be able to prepare the segment again. Otherwise it would accept no more deletes.
    let regains_segment = usage.free_bytes + gain_bytes >= usage.low_water_bytes;
    let sources = [
        (ReclaimStep::DropOlder, usage.older_bytes, replacement.may_drop_older),
        (
            ReclaimStep::RemoveSegment,
            usage.segment_bytes,
            replacement.is_urgent && usage.has_prepared_segment && regains_segment,
        ),
        (ReclaimStep::RemoveHistory, usage.history_bytes, replacement.is_urgent),
    ];
    let mut usable = sources.into_iter().filter(|(_, bytes, is_usable)| *is_usable && *bytes > 0);
    let obtainable_bytes = usage.free_bytes + usable.clone().map(|(_, bytes, _)| bytes).sum::<u64>();
    match usable.next() {
        Some((step, ..)) if replacement.bytes <= obtainable_bytes => Some(step),
        _ => Some(ReclaimStep::Blocked { lacking_bytes: replacement.bytes - obtainable_bytes }),
    }
}

/// Whether the history files take the space that the next segment lacks.
pub fn history_blocks_log(usage: &DiskUsage) -> bool {
    let lacking_bytes = (usage.low_water_bytes + usage.segment_bytes).saturating_sub(usage.free_bytes);
    (1..=usage.history_bytes).contains(&lacking_bytes)
}

#[cfg(test)]
mod tests {
    use super::ReclaimStep::*;
    use super::*;

    const MIB: u64 = 1024 * 1024;

    /// A snapshot and a log of 100 MiB each, and nothing else.
    fn usage(free_mib: u64) -> DiskUsage {
        DiskUsage {
            free_bytes: free_mib * MIB,
            newest_bytes: 100 * MIB,
            later_log_bytes: 100 * MIB,
            segment_bytes: 32 * MIB,
            low_water_bytes: 16 * MIB,
            ..DiskUsage::default()
        }
    }

    fn of_mib(mib: u64) -> Replacement {
        Replacement { bytes: mib * MIB, exists: false, may_drop_older: true, is_urgent: true }
    }

    #[test]
    fn a_snapshot_must_gain_space_although_a_second_one_follows() {
        let steps = [1, 88, 89, 100, 300].map(|mib| next_step(&usage(1000), of_mib(mib)));
        assert_eq!(steps, [Some(Replace), Some(Replace), None, None, None]);
        let trimmed = DiskUsage { history_bytes: 500 * MIB, trimmed_history_bytes: 100 * MIB, ..usage(1000) };
        assert_eq!([100, 150].map(|mib| next_step(&trimmed, of_mib(mib))), [Some(Replace), None]);
    }

    #[test]
    fn the_node_frees_space_by_the_cheapest_step_and_only_if_all_steps_are_enough() {
        let mut usage = DiskUsage { older_bytes: MIB, has_prepared_segment: true, history_bytes: 2 * MIB, ..usage(0) };
        assert_eq!(next_step(&usage, of_mib(36)), Some(Blocked { lacking_bytes: MIB }));
        assert_eq!(next_step(&usage, of_mib(35)), Some(DropOlder));
        assert_eq!(next_step(&usage, Replacement { may_drop_older: false, ..of_mib(34) }), Some(RemoveSegment));
        assert_eq!(
            next_step(&usage, Replacement { is_urgent: false, ..of_mib(2) }),
            Some(Blocked { lacking_bytes: MIB })
        );
        assert_eq!(next_step(&usage, Replacement { exists: true, ..of_mib(36) }), Some(Replace));
        usage.older_bytes = 0;
        usage.has_prepared_segment = false;
        assert_eq!(next_step(&usage, of_mib(2)), Some(RemoveHistory));
    }

    #[test]
    fn the_reserve_for_deletes_stays_if_the_gain_would_not_restore_it() {
        let usage = DiskUsage { newest_bytes: 12 * MIB, later_log_bytes: 0, has_prepared_segment: true, ..usage(0) };
        assert_eq!(next_step(&usage, of_mib(1)), Some(Blocked { lacking_bytes: MIB }));
    }

    #[test]
    fn the_history_blocks_the_log_only_if_its_space_would_make_a_segment() {
        let blocks = |free, history| history_blocks_log(&DiskUsage { history_bytes: history * MIB, ..usage(free) });
        assert_eq!([blocks(20, 28), blocks(20, 27), blocks(48, 28)], [true, false, false]);
    }
}
