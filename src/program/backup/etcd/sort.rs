//! Finds the newest change of each key, in the order of the keys. This is an external merge sort with bounded memory.
//!
//! A *run* is a temporary file with changes in ascending order of their keys, each key once. It holds no values:
//!
//! ```text
//! big-endian:
//!   | key length u16 | offset in the snapshot u64, 0 for a delete | length there u64 | lease u64, or 0 | key | ...
//! ```

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};

use raftkv_base::LeaseId;
use raftkv_base::limits::KEY_BYTES_MAX;
use raftkv_bbolt::Extent;

use super::{Workspace, be_u64};

/// The memory for changes that are in no run yet. At this limit, they are written as a run.
pub(super) const SORT_BYTES_MAX: usize = 8 * 1024 * 1024;
/// An estimate of the memory of a change without its key.
const CHANGE_OVERHEAD_BYTES: usize = 128;
/// Most runs of one generation. At this limit, they merge into one run of the next generation.
const GENERATION_RUNS_MAX: usize = 16;
const HEADER_BYTES: usize = 26;

/// A put in etcd's history. `None` stands for a delete.
#[derive(Clone, Copy)]
pub(super) struct Put {
    pub extent: Extent,
    pub lease: Option<LeaseId>,
}

type Change = (Vec<u8>, Option<Put>);

pub(super) struct Sorter<F> {
    pending: BTreeMap<Vec<u8>, Option<Put>>,
    pending_bytes: usize,
    pending_bytes_max: usize,
    /// The oldest run comes first. A run's generation is the number of merges that made it.
    runs: Vec<(u32, SortedRun<F>)>,
}

impl<F: Read + Write + Seek> Sorter<F> {
    pub fn new(pending_bytes_max: usize) -> Sorter<F> {
        Sorter { pending: BTreeMap::new(), pending_bytes: 0, pending_bytes_max, runs: Vec::new() }
    }

    /// Takes the changes from the oldest to the newest.
    pub fn add(&mut self, key: &[u8], put: Option<Put>, workspace: &mut impl Workspace<File = F>) -> io::Result<()> {
        let key = bounded_key(key);
        let bytes = key.len() + CHANGE_OVERHEAD_BYTES;
        if self.pending.insert(key, put).is_none() {
            self.pending_bytes += bytes;
        }
        if self.pending_bytes < self.pending_bytes_max {
            return Ok(());
        }
        self.write_pending(workspace)?;
        while let Some(first) = self.runs.len().checked_sub(GENERATION_RUNS_MAX)
            && self.runs[first].0 == self.runs[self.runs.len() - 1].0
        {
            let generation = self.runs[first].0 + 1;
            let merged = self.merge_from(first, workspace)?;
            self.runs.push((generation, merged));
        }
        Ok(())
    }

    pub fn finish(mut self, workspace: &mut impl Workspace<File = F>) -> io::Result<SortedRun<F>> {
        self.write_pending(workspace)?;
        self.merge_from(0, workspace)
    }

    fn write_pending(&mut self, workspace: &mut impl Workspace<File = F>) -> io::Result<()> {
        let mut output = BufWriter::new(workspace.temporary_file()?);
        for (key, put) in std::mem::take(&mut self.pending) {
            write_change(&mut output, &key, put)?;
        }
        self.pending_bytes = 0;
        self.runs.push((0, SortedRun::from_writer(output)?));
        Ok(())
    }

    /// Removes the runs from `first` on, and returns their merge.
    fn merge_from(&mut self, first: usize, workspace: &mut impl Workspace<File = F>) -> io::Result<SortedRun<F>> {
        let mut runs: Vec<SortedRun<F>> = self.runs.drain(first..).map(|(_, run)| run).collect();
        let mut heads = runs.iter_mut().map(SortedRun::next).collect::<io::Result<Vec<_>>>()?;
        let mut output = BufWriter::new(workspace.temporary_file()?);
        // `min_by` returns the first of equal keys, so the newest run must come first.
        while let Some((key, put)) = heads.iter().rev().flatten().min_by(|one, other| one.0.cmp(&other.0)).cloned() {
            workspace.on_progress(0)?;
            write_change(&mut output, &key, put)?;
            for (head, run) in heads.iter_mut().zip(&mut runs) {
                if head.as_ref().is_some_and(|(other, _)| *other == key) {
                    *head = run.next()?;
                }
            }
        }
        SortedRun::from_writer(output)
    }
}

/// Replaces the end of a key above raftkv's limit by a hash. Such a key is no obstacle if etcd has deleted it since.
fn bounded_key(key: &[u8]) -> Vec<u8> {
    if key.len() <= KEY_BYTES_MAX {
        return key.to_vec();
    }
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    [&key[..KEY_BYTES_MAX], &hasher.finish().to_be_bytes()[..]].concat()
}

fn write_change(output: &mut impl Write, key: &[u8], put: Option<Put>) -> io::Result<()> {
    output.write_all(&u16::try_from(key.len()).expect("the key is bounded").to_be_bytes())?;
    let numbers = put.map_or([0; 3], |Put { extent, lease }| [extent.at, extent.bytes, lease.map_or(0, |id| id.0)]);
    output.write_all(numbers.map(u64::to_be_bytes).as_flattened())?;
    output.write_all(key)
}

pub(super) struct SortedRun<F>(BufReader<F>);

impl<F: Read + Write + Seek> SortedRun<F> {
    fn from_writer(output: BufWriter<F>) -> io::Result<SortedRun<F>> {
        let mut run = SortedRun(BufReader::new(output.into_inner().map_err(io::IntoInnerError::into_error)?));
        run.rewind()?;
        Ok(run)
    }

    pub fn rewind(&mut self) -> io::Result<()> {
        self.0.rewind()
    }

    pub fn next(&mut self) -> io::Result<Option<Change>> {
        if self.0.fill_buf()?.is_empty() {
            return Ok(None);
        }
        let mut header = [0; HEADER_BYTES];
        self.0.read_exact(&mut header)?;
        let mut key = vec![0; usize::from(u16::from_be_bytes([header[0], header[1]]))];
        self.0.read_exact(&mut key)?;
        let [at, bytes, lease] = [2, 10, 18].map(|field| be_u64(&header, field));
        let put = Put { extent: Extent { at, bytes }, lease: (lease != 0).then_some(LeaseId(lease)) };
        Ok(Some((key, (at != 0).then_some(put))))
    }
}
