//! Sorts the records by their mod revisions, in bounded steps and with two bytes of memory for each record.
//!
//! This is a merge sort. A *run* consists of records with consecutive ranks, so it stores only their distances from its first rank.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io;

use raftkv_base::Revision;

use crate::source::SnapshotSource;

const RUN_RECORDS: u64 = 4096;

/// The next record of a run. The records of one revision come in the order of their keys.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RunHead {
    revision: Revision,
    run: usize,
    position: usize,
}

#[derive(Default)]
pub struct SortedRuns {
    runs: Vec<Vec<u16>>,
    unstarted: RunMerge,
}

impl SortedRuns {
    /// Sorts the next run of a source with so many records. Returns false if no run was left.
    pub fn sort_next(&mut self, source: &mut impl SnapshotSource, records: u64) -> io::Result<bool> {
        let run = self.runs.len();
        let start = run as u64 * RUN_RECORDS;
        let mut sorted = Vec::new();
        for (distance, rank) in (0..).zip(start..records.min(start + RUN_RECORDS)) {
            sorted.push((source.mod_revision(rank)?, distance));
        }
        sorted.sort_unstable();
        let Some(&(revision, _)) = sorted.first() else { return Ok(false) };
        self.unstarted.0.push(Reverse(RunHead { revision, run, position: 0 }));
        self.runs.push(sorted.iter().map(|(_, distance)| *distance).collect());
        Ok(true)
    }

    pub fn merge(&self) -> RunMerge {
        self.unstarted.clone()
    }

    fn rank(&self, run: usize, position: usize) -> Option<u64> {
        self.runs[run].get(position).map(|distance| run as u64 * RUN_RECORDS + u64::from(*distance))
    }
}

/// One pass over all records, in the order of their revisions.
#[derive(Clone, Default)]
pub struct RunMerge(BinaryHeap<Reverse<RunHead>>);

impl RunMerge {
    pub fn next_rank(&mut self, runs: &SortedRuns, source: &mut impl SnapshotSource) -> io::Result<Option<u64>> {
        let Some(Reverse(RunHead { run, position, .. })) = self.0.pop() else { return Ok(None) };
        if let Some(successor) = runs.rank(run, position + 1) {
            self.0.push(Reverse(RunHead { revision: source.mod_revision(successor)?, run, position: position + 1 }));
        }
        Ok(runs.rank(run, position))
    }
}
