//! Translates a plan into a routine, which can express every request of etcd.

use bytes::Bytes;
use raftkv_api::{Attribute, Expiry, Instruction, KeyRange, Request, RoutineCondition};
use raftkv_base::LeaseId;

use super::plan::{CompareOperand, KEY_NOT_FOUND, TxnCompare, TxnOperation, TxnPlan};
use crate::messages::etcdserverpb::PutRequest;
use crate::range::read::ReadAt;

/// The instructions that all members of the cluster know.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum InstructionSet {
    Current,
    /// Like `Current`, for a write whose comparisons exceed the limits of a transaction. It gets a log entry of its own.
    LargeComparisons,
    /// A member runs a version before `ETCD_LEVEL`. A delete has a limit then, and the history has no holds.
    Older,
}

/// The routine returns a branch. For a Put or a DeleteRange, the first result in the branch belongs to the operation.
pub(super) fn translate(plan: &TxnPlan, level: InstructionSet) -> Request {
    let root = plan.root().instruction(level).expect("the root is no range");
    let hold = (level != InstructionSet::Older && plan.root().reads_after_write()).then_some(Instruction::HoldHistory);
    // The needs of a branch count even if the other branch runs.
    let rights = plan.later_reads().iter().cloned().map(Instruction::RequireRead);
    match root {
        Instruction::If { conditions, mut then, mut otherwise } if matches!(plan.root(), TxnOperation::Txn { .. }) => {
            then.extend(hold.clone());
            then.extend(rights);
            then.extend((level == InstructionSet::LargeComparisons).then_some(Instruction::CompareInSlices));
            otherwise.extend(hold);
            Instruction::If { conditions, then, otherwise }.into()
        }
        root => Instruction::all([root].into_iter().chain(hold).chain(rights).collect()).into(),
    }
}

impl TxnOperation {
    fn has(&self, is_wanted: fn(&TxnOperation) -> bool) -> bool {
        match self {
            TxnOperation::Txn { success, failure, .. } => {
                success.iter().chain(failure).any(|inner| inner.has(is_wanted))
            }
            other => is_wanted(other),
        }
    }

    /// Whether one run can both write and read. Any other run can simply be repeated if the history drops its revision.
    fn reads_after_write(&self) -> bool {
        let writes: fn(&TxnOperation) -> bool = |operation| !matches!(operation, TxnOperation::Range(_));
        let reads: fn(&TxnOperation) -> bool = |operation| match operation {
            TxnOperation::Put(put) => put.prev_kv,
            TxnOperation::Delete { with_previous, .. } => *with_previous,
            TxnOperation::Range(_) | TxnOperation::Txn { .. } => true,
        };
        let does_both =
            |branch: &[TxnOperation]| [reads, writes].iter().all(|kind| branch.iter().any(|inner| inner.has(*kind)));
        match self {
            TxnOperation::Txn { success, failure, .. } => does_both(success) || does_both(failure),
            single => does_both(std::slice::from_ref(single)),
        }
    }

    /// Returns `None` for a read of the current revision.
    fn instruction(&self, level: InstructionSet) -> Option<Instruction> {
        Some(match self {
            TxnOperation::Range(read) => match (read.instant(), level) {
                (ReadAt::Named(revision), InstructionSet::Older) => {
                    let nothing = raftkv_api::Scan::count(KeyRange::between("", ""));
                    Instruction::Page { scan: Box::new(nothing), at: Some(*revision) }
                }
                (ReadAt::Named(revision), _) => Instruction::RequireRevision(*revision),
                _ => return None,
            },
            TxnOperation::Put(put) => put_instruction(put),
            TxnOperation::Delete { range, .. } => match (range.only_key(), level) {
                (Some(key), _) => Instruction::Delete(key.clone()),
                (None, InstructionSet::Older) => Instruction::DeleteRange(range.clone()),
                (None, _) => Instruction::Clear(range.clone()),
            },
            TxnOperation::Txn { conditions, success, failure } => {
                let branch = |operations: &[TxnOperation]| {
                    operations.iter().filter_map(|inner| inner.instruction(level)).collect()
                };
                let conditions = conditions.iter().map(condition).collect();
                Instruction::If { conditions, then: branch(success), otherwise: branch(failure) }
            }
        })
    }
}

fn condition(compare: &TxnCompare) -> RoutineCondition {
    let attribute = match &compare.operand {
        CompareOperand::Version(number) => Attribute::Version(*number),
        CompareOperand::CreateRevision(number) => Attribute::Created(*number),
        CompareOperand::ModRevision(number) => Attribute::Modified(*number),
        CompareOperand::Value(value) => Attribute::Value(value.clone()),
        CompareOperand::Lease(id) => Attribute::Lease(*id),
    };
    RoutineCondition::Each { range: compare.range.clone(), how: compare.how, attribute }
}

pub(crate) fn expiry_of_lease(lease: i64) -> Expiry {
    if lease == 0 { Expiry::Never } else { Expiry::Lease(LeaseId(lease.cast_unsigned())) }
}

fn put_instruction(put: &PutRequest) -> Instruction {
    let key = || put.key.clone();
    let end = if put.ignore_lease { Expiry::Kept } else { expiry_of_lease(put.lease) };
    let retime = || Instruction::Retime { key: key(), end };
    let write =
        if put.ignore_value { retime() } else { Instruction::Put { key: key(), value: put.value.clone(), end } };
    if !put.ignore_value && !put.ignore_lease {
        return write;
    }
    // A missing lease is reported before a missing key.
    let otherwise = vec![retime(), Instruction::Refuse(Bytes::from_static(KEY_NOT_FOUND.as_bytes()))];
    Instruction::If { conditions: vec![RoutineCondition::Exists(key())], then: vec![write], otherwise }
}
