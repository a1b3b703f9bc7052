//! Builds the response to etcd's Put, DeleteRange or Txn from the result of its write. Runs on an event loop of the
//! HTTP port.
//!
//! 1. The *plan* is the tree of the request's operations. [`BranchReplay`] follows those branches of the plan that the
//!    store has taken. The replay lists the reads that the response needs: the ranges, and the old values for
//!    `prev_kv`.
//! 2. [`TxnOutcome`] runs these reads on the history. The reads run in short *slices*, and release the state's lock
//!    between them.
//! 3. [`TxnOutcome::into_response`] nests the results in the shape of the request.

use std::sync::Arc;
use std::vec;

use raftkv_api::access::Home;
use raftkv_api::{InstructionResult, KeyRange, RoutineResult, TransactionResult};
use raftkv_base::{Revision, lowered};
use raftkv_kv::View;

use super::plan::TxnOperation;
use crate::access::ReadNeeds;
use crate::answer::{ChunkedMessage, Pairs};
use crate::messages::etcdserverpb::ResponseHeader;
use crate::range::read::RangeRead;
use crate::range::revision::ReadAt;
use crate::range::written::WrittenKeys;
use crate::state::SlicedRead;
use crate::status::CallError;

/// One slice reads at most this many single keys.
const SLICE_KEYS_MAX: usize = 128;

// The fields of a `PutResponse`, a `DeleteRangeResponse` and a `TxnResponse`.
const PREV_KV_FIELD: u32 = 2;
const DELETED_FIELD: u32 = 2;
const PREV_KVS_FIELD: u32 = 3;
const SUCCEEDED_FIELD: u32 = 2;
const RESPONSES_FIELD: u32 = 3;

/// An operation that has run.
struct Performed {
    /// The revision for the operation's own header. As in etcd, operations before the transaction's first change show
    /// the old revision. The first change and all later operations show the new revision.
    revision: Revision,
    kind: PerformedKind,
}

/// The kind of an operation that has run. Each `Range` has one entry in [`TxnOutcome::reads`]. A put or a delete also
/// has an entry there if `with_previous` is set. The entries are in the order of the operations.
enum PerformedKind {
    Range,
    Put { with_previous: bool },
    Delete { deleted: i64, with_previous: bool },
    Txn { succeeded: bool, operations: Vec<Performed> },
}

/// The operations that have run, and the reads for their response.
pub(super) struct TxnOutcome {
    root: PerformedKind,
    /// The revision after the transaction.
    revision: Revision,
    has_written: bool,
    reads: Vec<RangeRead>,
    /// The number of complete reads.
    done: usize,
    /// The memory of the complete reads.
    done_bytes: usize,
}

/// Follows the operations in the order in which the store has run them.
struct BranchReplay<'a> {
    home: &'a Home,
    /// The revision before the transaction.
    before: Revision,
    /// The keys that the operations so far have written.
    written: Vec<KeyRange>,
    reads: Vec<RangeRead>,
    /// The reads that follow a write. Each entry has the position in `reads`, and the number of writes before that
    /// read.
    reads_after_writes: Vec<(usize, usize)>,
}

impl<'a> BranchReplay<'a> {
    fn new(before: Revision, home: &'a Home) -> BranchReplay<'a> {
        BranchReplay { home, before, written: Vec::new(), reads: Vec::new(), reads_after_writes: Vec::new() }
    }

    fn revision(&self) -> Revision {
        if self.written.is_empty() { self.before } else { self.before.next() }
    }

    /// Records that the last entry of `reads` must see the transaction's writes so far.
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
                let at = ReadAt::WithinTxn { before, written: Arc::clone(&written), writes };
                reads[position] = reads[position].in_transaction(at);
            }
        }
        reads
    }

    /// Replays one operation. `returned` is the store's result for that operation. It is `None` for a read of the
    /// current revision, because the store does not run such a read.
    fn perform(
        &mut self,
        operation: &TxnOperation,
        returned: Option<InstructionResult>,
    ) -> Result<Performed, CallError> {
        let kind = match (operation, returned) {
            (TxnOperation::Range(read), _) => {
                self.reads.push(read.in_transaction(ReadAt::Revision(self.before)));
                if operation.is_current_read() {
                    self.show_writes();
                }
                PerformedKind::Range
            }
            (TxnOperation::Put(put), Some(_)) => {
                let range = KeyRange::key(&put.key);
                if put.prev_kv {
                    self.reads.push(RangeRead::all(range.clone(), self.home, self.before));
                }
                self.written.push(range);
                PerformedKind::Put { with_previous: put.prev_kv }
            }
            (TxnOperation::Delete { range, with_previous }, Some(InstructionResult::Number(deleted))) => {
                let with_previous = *with_previous && deleted > 0;
                if with_previous {
                    self.reads.push(RangeRead::all(range.clone(), self.home, self.before));
                    self.show_writes();
                }
                if deleted > 0 {
                    self.written.push(range.clone());
                }
                PerformedKind::Delete { deleted, with_previous }
            }
            (TxnOperation::Txn { success, failure, .. }, Some(InstructionResult::Branch { held, results })) => {
                let operations = self.perform_all(if held { success } else { failure }, results)?;
                // etcd leaves the header of a nested transaction empty.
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
        let perform_next = |operation: &TxnOperation| {
            let returned = if operation.is_current_read() { None } else { results.next() };
            self.perform(operation, returned)
        };
        operations.iter().map(perform_next).collect()
    }
}

impl TxnOutcome {
    pub fn from_routine(root: &TxnOperation, result: RoutineResult, home: &Home) -> Result<TxnOutcome, CallError> {
        let mut replay = BranchReplay::new(result.began, home);
        let returned = match (root, result.returned) {
            (TxnOperation::Txn { .. }, branch) => Some(branch),
            (_, InstructionResult::Branch { results, .. }) => results.into_iter().next(),
            _ => None,
        };
        let root = replay.perform(root, returned)?;
        let has_written = result.revision > result.began;
        Ok(TxnOutcome {
            root: root.kind,
            revision: result.revision,
            has_written,
            reads: replay.into_reads(),
            done: 0,
            done_bytes: 0,
        })
    }

    /// Builds the outcome of a compare-and-swap. If the comparison has failed, the store has changed nothing. The call
    /// then runs the reads of the failure branch at the revision of the comparison.
    pub fn from_compare_and_swap(
        root: &TxnOperation,
        result: &TransactionResult,
        home: &Home,
    ) -> Result<TxnOutcome, CallError> {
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
        Ok(TxnOutcome { root, revision, has_written: succeeded, reads, done: 0, done_bytes: 0 })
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

    pub fn into_response(self, header: ResponseHeader) -> ChunkedMessage {
        self.root.into_message(header, &mut self.reads.into_iter())
    }
}

impl SlicedRead for TxnOutcome {
    const IS_LIST: bool = true;

    fn needs(&self) -> ReadNeeds {
        ReadNeeds::Ranges(self.reads.iter().map(|read| read.range().clone()).collect())
    }

    fn read_some(&mut self, view: View<'_>, visits: &mut usize) -> Result<bool, CallError> {
        for read in self.reads[self.done..].iter_mut().take(lowered!(SLICE_KEYS_MAX)) {
            if !read.read_some(view, visits)? {
                break;
            }
            self.done += 1;
            self.done_bytes += read.gathered_bytes();
            // A range may have used the whole budget of this slice.
            if !read.is_single_key() {
                break;
            }
        }
        Ok(self.done == self.reads.len())
    }

    fn gathered_bytes(&self) -> usize {
        self.done_bytes + self.reads.get(self.done).map_or(0, RangeRead::gathered_bytes)
    }

    fn kept_bytes_max(&self) -> usize {
        self.reads.iter().map(RangeRead::kept_bytes_max).fold(0, usize::saturating_add)
    }

    fn free_some(&mut self, count: &mut usize) {
        self.reads.iter_mut().for_each(|read| read.free_some(count));
    }
}

impl PerformedKind {
    /// The field of a `ResponseOp` that holds the response to this kind of operation.
    fn field(&self) -> u32 {
        match self {
            PerformedKind::Range => 1,
            PerformedKind::Put { .. } => 2,
            PerformedKind::Delete { .. } => 3,
            PerformedKind::Txn { .. } => 4,
        }
    }

    /// Builds the response to this operation. It takes the results of its reads from `reads`.
    fn into_message(self, header: ResponseHeader, reads: &mut vec::IntoIter<RangeRead>) -> ChunkedMessage {
        let mut previous = |is_wanted: bool| {
            let read = if is_wanted { reads.next() } else { None };
            read.map_or_else(Pairs::default, |mut read| read.take_pairs())
        };
        match self {
            PerformedKind::Put { with_previous } => {
                ChunkedMessage::with_header(header).with_pairs(PREV_KV_FIELD, previous(with_previous))
            }
            PerformedKind::Delete { deleted, with_previous } => ChunkedMessage::with_header(header)
                .with_number(DELETED_FIELD, deleted.cast_unsigned())
                .with_pairs(PREV_KVS_FIELD, previous(with_previous)),
            PerformedKind::Range => reads.next().expect("each range has a read").into_response(header),
            PerformedKind::Txn { succeeded, operations } => {
                let mut response = ChunkedMessage::with_header(header).with_number(SUCCEEDED_FIELD, succeeded.into());
                for Performed { revision, kind } in operations {
                    let header = ResponseHeader { revision: revision.0.cast_signed(), ..ResponseHeader::default() };
                    response = response.with_oneof(RESPONSES_FIELD, kind.field(), kind.into_message(header, reads));
                }
                response
            }
        }
    }
}
