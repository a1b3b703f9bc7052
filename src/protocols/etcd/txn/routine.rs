//! Translates a *plan* into a *routine*. A plan is the checked form of etcd's Put, DeleteRange or Txn. A routine is an
//! atomic program that the store runs. A routine can express every plan. Runs on an event loop of the HTTP port.
//!
//! The routine holds the comparisons and the writes. The routine reads no range, because the call reads the ranges
//! afterwards from the history. The routine only ensures that these later reads can succeed. It checks the user's
//! rights and the requested revisions, and keeps the node from trimming the needed history.

use bytes::Bytes;
use raftkv_api::{Attribute, Expiry, Instruction, Request, RoutineCondition};
use raftkv_base::LeaseId;

use super::plan::{CompareOperand, KEY_NOT_FOUND, TxnCompare, TxnOperation, TxnPlan};
use crate::messages::etcdserverpb::PutRequest;
use crate::range::revision::ReadTarget;

/// The limit on the keys that a routine compares. A call starts with `Usual`, and lifts it if the node refuses the routine.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ComparisonLimit {
    Usual,
    /// Such a routine gets a log entry of its own.
    Lifted,
}

/// Whether the keys of each write follow those of the `previous` write. Both branches of a nested transaction count, so
/// the store may still find that the writes were sorted.
fn are_writes_sorted<'a>(operations: &'a [TxnOperation], previous: &mut Option<&'a TxnOperation>) -> bool {
    operations.iter().all(|operation| {
        let first_key = match operation {
            TxnOperation::Range(_) => return true,
            TxnOperation::Txn { success, failure, .. } => {
                return are_writes_sorted(success, previous) && are_writes_sorted(failure, previous);
            }
            TxnOperation::Put(put) => &put.key,
            // An inverted range has no key, and its end must not count as the last written key.
            TxnOperation::Delete { range, .. } if !range.contains(&range.start) => return true,
            TxnOperation::Delete { range, .. } => &range.start,
        };
        match previous.replace(operation) {
            Some(TxnOperation::Put(put)) => put.key < *first_key,
            Some(TxnOperation::Delete { range, .. }) => range.end.as_ref().is_some_and(|end| end <= first_key),
            _ => true,
        }
    })
}

/// Builds the routine for `plan`. The routine's result is always a branch, which lists the results of its instructions.
/// For a Put or a DeleteRange, the first result in that list belongs to the operation.
pub(super) fn translate(plan: &TxnPlan, limit: ComparisonLimit) -> Request {
    let root = plan.root().instruction().expect("the root is no range");
    let hold = plan.root().reads_after_write().then_some(Instruction::HoldHistory);
    // Consensus always checks the rights of both branches, although only one branch runs. So it is enough to list
    // `rights` in one branch.
    let rights = plan.later_reads().iter().cloned().map(Instruction::RequireRead);
    match (root, plan.root()) {
        (Instruction::If { conditions, mut then, mut otherwise }, TxnOperation::Txn { success, failure, .. }) => {
            // Watches get the events by key, unless the routine asks for the order of its operations.
            let is_sorted = [success, failure].iter().all(|branch| are_writes_sorted(branch, &mut None));
            then.extend(hold.clone());
            then.extend(rights);
            then.extend((limit == ComparisonLimit::Lifted).then_some(Instruction::CompareInSlices));
            then.extend((!is_sorted).then_some(Instruction::KeepWriteOrder));
            otherwise.extend(hold);
            Instruction::If { conditions, then, otherwise }.into()
        }
        (root, _) => Instruction::all([root].into_iter().chain(hold).chain(rights).collect()).into(),
    }
}

impl TxnOperation {
    /// Whether `is_wanted` holds for this operation or, in a transaction, for any operation in its branches.
    fn contains(&self, is_wanted: fn(&TxnOperation) -> bool) -> bool {
        match self {
            TxnOperation::Txn { success, failure, .. } => {
                success.iter().chain(failure).any(|inner| inner.contains(is_wanted))
            }
            other => is_wanted(other),
        }
    }

    fn is_write(&self) -> bool {
        matches!(self, TxnOperation::Put(_) | TxnOperation::Delete { .. })
    }

    fn reads_history(&self) -> bool {
        match self {
            TxnOperation::Put(put) => put.prev_kv,
            TxnOperation::Delete { with_previous, .. } => *with_previous,
            TxnOperation::Range(_) | TxnOperation::Txn { .. } => true,
        }
    }

    /// Whether one branch both writes and reads. The leader must then keep the history until the call has read it. A
    /// branch that only reads does not need this protection: if the node trims the history, the call runs the
    /// transaction again.
    fn reads_after_write(&self) -> bool {
        let does_both = |branch: &[TxnOperation]| {
            branch.iter().any(|inner| inner.contains(TxnOperation::reads_history))
                && branch.iter().any(|inner| inner.contains(TxnOperation::is_write))
        };
        match self {
            TxnOperation::Txn { success, failure, .. } => does_both(success) || does_both(failure),
            single => does_both(std::slice::from_ref(single)),
        }
    }

    /// Returns `None` for a read of the current revision, which needs no instruction.
    fn instruction(&self) -> Option<Instruction> {
        Some(match self {
            TxnOperation::Range(read) => match read.target() {
                ReadTarget::Named(revision) => Instruction::RequireRevision(*revision),
                _ => return None,
            },
            TxnOperation::Put(put) => put_instruction(put),
            TxnOperation::Delete { range, .. } => match range.only_key() {
                Some(key) => Instruction::Delete(key.clone()),
                None => Instruction::Clear(range.clone()),
            },
            TxnOperation::Txn { conditions, success, failure } => {
                let branch =
                    |operations: &[TxnOperation]| operations.iter().filter_map(TxnOperation::instruction).collect();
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
    let expiry = if put.ignore_lease { Expiry::Kept } else { expiry_of_lease(put.lease) };
    let retime = || Instruction::Retime { key: key(), expiry };
    let write =
        if put.ignore_value { retime() } else { Instruction::Put { key: key(), value: put.value.clone(), expiry } };
    if !put.ignore_value && !put.ignore_lease {
        return write;
    }
    // `ignore_value` and `ignore_lease` need an existing key. If both the key and the lease are missing, etcd reports
    // the missing lease. So `Retime` comes first, and fails for a missing lease. Otherwise `Refuse` reports the missing
    // key.
    let otherwise = vec![retime(), Instruction::Refuse(Bytes::from_static(KEY_NOT_FOUND.as_bytes()))];
    Instruction::If { conditions: vec![RoutineCondition::Exists(key())], then: vec![write], otherwise }
}
