//! Finds the reads of the operations that have run, does them, and builds the answer.

use std::sync::Arc;
use std::vec;

use raftkv_api::access::Home;
use raftkv_api::{InstructionResult, KeyRange, RoutineResult, TransactionResult};
use raftkv_base::Revision;
use raftkv_kv::View;

use super::plan::TxnOperation;
use crate::access::ReadNeeds;
use crate::answer::{ChunkedMessage, Pairs};
use crate::messages::etcdserverpb::ResponseHeader;
use crate::range::read::{RangeRead, ReadAt};
use crate::range::written::WrittenKeys;
use crate::state::SlicedRead;
use crate::status::CallError;

/// Most reads of single keys in one slice.
const SLICE_KEYS_MAX: usize = 128;

/// An operation that has run. `revision` is that of its own header: the new revision from the first change on.
struct Performed {
    revision: Revision,
    kind: PerformedKind,
}

/// A range, and an operation `with_previous`, each own the next of the reads.
enum PerformedKind {
    Range,
    Put { with_previous: bool },
    Delete { deleted: i64, with_previous: bool },
    Txn { succeeded: bool, operations: Vec<Performed> },
}

pub(super) struct TxnReport {
    root: PerformedKind,
    /// The revision after the transaction.
    revision: Revision,
    has_written: bool,
    reads: Vec<RangeRead>,
    /// The number of complete reads, and their memory.
    done: usize,
    done_bytes: usize,
}

/// Follows the operations in their order.
struct BranchReplay<'a> {
    home: &'a Home,
    before: Revision,
    /// The keys that the operations so far have written.
    written: Vec<KeyRange>,
    reads: Vec<RangeRead>,
    /// The positions of the reads that must show earlier writes, each with the number of these writes.
    reads_after_writes: Vec<(usize, usize)>,
}

impl<'a> BranchReplay<'a> {
    fn new(before: Revision, home: &'a Home) -> BranchReplay<'a> {
        BranchReplay { home, before, written: Vec::new(), reads: Vec::new(), reads_after_writes: Vec::new() }
    }

    fn revision(&self) -> Revision {
        if self.written.is_empty() { self.before } else { self.before.next() }
    }

    /// Lets the last read show the writes so far.
    fn show_writes(&mut self) {
        if !self.written.is_empty() {
            self.reads_after_writes.push((self.reads.len() - 1, self.written.len()));
        }
    }

    fn into_reads(self) -> Vec<RangeRead> {
        let BranchReplay { before, written, mut reads, reads_after_writes, .. } = self;
        if !reads_after_writes.is_empty() {
            let written = Arc::new(WrittenKeys::new(written));
            for (position, writes) in reads_after_writes {
                reads[position] = reads[position].at(ReadAt::Within { before, written: Arc::clone(&written), writes });
            }
        }
        reads
    }

    /// `returned` is the result of the operation's instruction, if the operation has one.
    fn perform(
        &mut self,
        operation: &TxnOperation,
        returned: Option<InstructionResult>,
    ) -> Result<Performed, CallError> {
        let kind = match (operation, returned) {
            (TxnOperation::Range(read), _) => {
                self.reads.push(read.at(ReadAt::At(self.before)));
                if operation.is_current_read() {
                    self.show_writes();
                }
                PerformedKind::Range
            }
            (TxnOperation::Put(put), Some(_)) => {
                let range = KeyRange::key(&put.key);
                self.reads
                    .extend(put.prev_kv.then(|| RangeRead::all(range.clone(), self.home, ReadAt::At(self.before))));
                self.written.push(range);
                PerformedKind::Put { with_previous: put.prev_kv }
            }
            (TxnOperation::Delete { range, with_previous }, Some(InstructionResult::Number(deleted))) => {
                let with_previous = *with_previous && deleted > 0;
                if with_previous {
                    self.reads.push(RangeRead::all(range.clone(), self.home, ReadAt::At(self.before)));
                    self.show_writes();
                }
                self.written.extend((deleted > 0).then(|| range.clone()));
                PerformedKind::Delete { deleted, with_previous }
            }
            (TxnOperation::Txn { success, failure, .. }, Some(InstructionResult::Branch { held, results })) => {
                let operations = self.perform_all(if held { success } else { failure }, results)?;
                return Ok(Performed {
                    revision: Revision::ZERO,
                    kind: PerformedKind::Txn { succeeded: held, operations },
                });
            }
            _ => return Err(CallError::unexpected()),
        };
        Ok(Performed { revision: self.revision(), kind })
    }

    fn perform_all(
        &mut self,
        operations: &[TxnOperation],
        results: Vec<InstructionResult>,
    ) -> Result<Vec<Performed>, CallError> {
        let mut results = results.into_iter();
        let one = |operation: &TxnOperation| {
            let returned = if operation.is_current_read() { None } else { results.next() };
            self.perform(operation, returned)
        };
        operations.iter().map(one).collect()
    }
}

impl TxnReport {
    pub fn of_routine(root: &TxnOperation, result: RoutineResult, home: &Home) -> Result<TxnReport, CallError> {
        let mut replay = BranchReplay::new(result.began, home);
        let returned = match (root, result.returned) {
            (TxnOperation::Txn { .. }, branch) => Some(branch),
            (_, InstructionResult::Branch { results, .. }) => results.into_iter().next(),
            _ => None,
        };
        let root = replay.perform(root, returned)?;
        let has_written = result.revision > result.began;
        Ok(TxnReport {
            root: root.kind,
            revision: result.revision,
            has_written,
            reads: replay.into_reads(),
            done: 0,
            done_bytes: 0,
        })
    }

    /// A compare-and-swap has either done its put, or has changed nothing and runs the reads of its failure branch.
    pub fn of_compare_and_swap(
        root: &TxnOperation,
        result: &TransactionResult,
        home: &Home,
    ) -> Result<TxnReport, CallError> {
        let TxnOperation::Txn { failure, .. } = root else { return Err(CallError::unexpected()) };
        let revision = result.revision;
        let succeeded = result.is_committed();
        let (operations, reads) = if succeeded {
            (vec![Performed { revision, kind: PerformedKind::Put { with_previous: false } }], Vec::new())
        } else {
            let mut replay = BranchReplay::new(revision, home);
            (replay.perform_all(failure, Vec::new())?, replay.into_reads())
        };
        let root = PerformedKind::Txn { succeeded, operations };
        Ok(TxnReport { root, revision, has_written: succeeded, reads, done: 0, done_bytes: 0 })
    }

    pub fn revision(&self) -> Revision {
        self.revision
    }

    pub fn has_written(&self) -> bool {
        self.has_written
    }

    pub fn has_reads(&self) -> bool {
        !self.reads.is_empty()
    }

    pub fn into_answer(self, header: ResponseHeader) -> ChunkedMessage {
        self.root.answer(header, &mut self.reads.into_iter())
    }
}

impl SlicedRead for TxnReport {
    fn needs(&self) -> ReadNeeds {
        ReadNeeds::Ranges(self.reads.iter().map(|read| read.range().clone()).collect())
    }

    fn read_some(&mut self, view: View<'_>, visits: &mut usize) -> Result<bool, CallError> {
        for read in self.reads[self.done..].iter_mut().take(SLICE_KEYS_MAX) {
            if !read.read_some(view, visits)? {
                break;
            }
            self.done += 1;
            self.done_bytes += read.gathered_bytes();
            if !read.is_single_key() {
                break;
            }
        }
        Ok(self.done == self.reads.len())
    }

    fn gathered_bytes(&self) -> usize {
        self.done_bytes + self.reads.get(self.done).map_or(0, RangeRead::gathered_bytes)
    }
}

impl PerformedKind {
    /// The field of a `ResponseOp` that holds its answer.
    fn field(&self) -> u32 {
        match self {
            PerformedKind::Range => 1,
            PerformedKind::Put { .. } => 2,
            PerformedKind::Delete { .. } => 3,
            PerformedKind::Txn { .. } => 4,
        }
    }

    fn answer(self, header: ResponseHeader, reads: &mut vec::IntoIter<RangeRead>) -> ChunkedMessage {
        let mut previous = |is_wanted: bool| {
            let read = if is_wanted { reads.next() } else { None };
            read.map_or_else(Pairs::default, |mut read| read.take_pairs())
        };
        match self {
            PerformedKind::Put { with_previous } => {
                ChunkedMessage::after(header).with_pairs(2, previous(with_previous))
            }
            PerformedKind::Delete { deleted, with_previous } => ChunkedMessage::after(header)
                .with_number(2, deleted.cast_unsigned())
                .with_pairs(3, previous(with_previous)),
            PerformedKind::Range => reads.next().expect("each range has a read").into_answer(header),
            PerformedKind::Txn { succeeded, operations } => {
                let mut answer = ChunkedMessage::after(header).with_number(2, succeeded.into());
                for Performed { revision, kind } in operations {
                    let header = ResponseHeader { revision: revision.0.cast_signed(), ..ResponseHeader::default() };
                    answer = answer.with_oneof(3, kind.field(), kind.answer(header, reads));
                }
                answer
            }
        }
    }
}
