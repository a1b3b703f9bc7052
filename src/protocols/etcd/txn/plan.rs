//! Checks a Put, DeleteRange or Txn as etcd does, and turns it into a *plan*. Runs on an event loop of the HTTP port.
//!
//! A plan is a tree of checked operations, still in etcd's terms. The call first translates the plan into a request to
//! consensus. Later, the call walks through the plan again to build the response.

use std::collections::BTreeSet;

use bytes::Bytes;
use raftkv_api::access::Home;
use raftkv_api::protobuf::fields::fields;
use raftkv_api::{Comparison, KeyRange};
use raftkv_base::limits::ROUTINE_PARTS_MAX;

use crate::call::Dialect;
use crate::messages::etcdserverpb::compare::{CompareResult, CompareTarget};
use crate::messages::etcdserverpb::request_op::Request as OperationRequest;
use crate::messages::etcdserverpb::{Compare, PutRequest, RequestOp, TxnRequest};
use crate::range::read::RangeRead;
use crate::range::revision::ReadTarget;
use crate::range::{is_serializable, key_range_in, require_key};
use crate::status::{CallError, Code};
use crate::step::Context;

pub(super) const KEY_NOT_FOUND: &str = "etcdserver: key not found";

// The fields of a `TxnRequest` that hold its branches, and the field of a `RequestOp` that holds a nested transaction.
const SUCCESS_FIELD: u32 = 2;
const FAILURE_FIELD: u32 = 3;
const NESTED_TXN_FIELD: u32 = 4;

/// A checked `Compare`.
pub(super) struct TxnCompare {
    pub range: KeyRange,
    pub how: Comparison,
    pub operand: CompareOperand,
}

/// The variant names the compared attribute of a key. The field holds the client's value for the comparison.
pub(super) enum CompareOperand {
    Version(i64),
    CreateRevision(i64),
    ModRevision(i64),
    Value(Bytes),
    Lease(i64),
}

/// A checked `RequestOp`. Its keys begin with the user's key prefix (the *home*).
pub(super) enum TxnOperation {
    Range(Box<RangeRead>),
    Put(PutRequest),
    Delete { range: KeyRange, with_previous: bool },
    Txn { conditions: Vec<TxnCompare>, success: Vec<TxnOperation>, failure: Vec<TxnOperation> },
}

pub(super) struct TxnPlan {
    root: TxnOperation,
    /// The ranges that any branch may read after the write. The write checks the user's right to read these ranges.
    /// Otherwise the write could succeed, and the call would then fail on a refused read. The list is empty for an
    /// anonymous client, because such a client may read either all keys or no key.
    later_reads: Vec<KeyRange>,
    /// All operations are serializable reads.
    is_serializable: bool,
}

impl TxnPlan {
    pub fn new(request: OperationRequest, cx: &Context<'_>) -> Result<TxnPlan, CallError> {
        let is_serializable =
            matches!(&request, OperationRequest::RequestTxn(txn) if has_only_serializable_reads(txn, cx));
        let root = check_operation(request, cx.node.limits().txn_operations_max, cx.call.options.dialect, cx.home())?;
        // Look for duplicate keys last, because etcd reports all other errors first.
        if root.may_run_several() {
            root.check_writes()?;
        }
        let mut later_reads = Vec::new();
        if !cx.caller().is_anonymous() {
            root.list_reads(&mut later_reads);
        }
        Ok(TxnPlan { root, later_reads, is_serializable })
    }

    /// Returns [`TxnPlan::all_reads`] if all operations are serializable reads.
    pub fn serializable_reads(&self) -> Option<Vec<KeyRange>> {
        self.is_serializable.then(|| self.all_reads())
    }

    /// The ranges that the comparisons and the operations of all branches read.
    pub fn all_reads(&self) -> Vec<KeyRange> {
        let mut reads = Vec::new();
        self.root.list_reads(&mut reads);
        self.root.list_compared(&mut reads);
        reads
    }

    /// Whether any comparison covers more than one key.
    pub fn compares_range(&self) -> bool {
        let mut compared = Vec::new();
        self.root.list_compared(&mut compared);
        compared.iter().any(|range| range.only_key().is_none())
    }

    pub fn root(&self) -> &TxnOperation {
        &self.root
    }

    pub fn later_reads(&self) -> &[KeyRange] {
        &self.later_reads
    }
}

/// Whether all operations of `txn` are serializable reads. A transaction without any operation stays linearizable,
/// because its client has not agreed to stale data.
fn has_only_serializable_reads(txn: &TxnRequest, cx: &Context<'_>) -> bool {
    let mut operations = txn.success.iter().chain(&txn.failure).map(|operation| &operation.request).peekable();
    operations.peek().is_some()
        && operations
            .all(|request| matches!(request, Some(OperationRequest::RequestRange(range)) if is_serializable(range, cx)))
}

fn invalid(sentence: &str) -> CallError {
    CallError::with_etcd_sentence(Code::InvalidArgument, sentence)
}

/// Refuses an encoded `TxnRequest` with too many elements, before prost decodes it. An empty operation takes two bytes
/// in the message, but a hundred times as much memory after decoding.
pub(super) fn check_element_count(message: &[u8]) -> Result<(), CallError> {
    // The outermost transaction stays out of the list, so that a request without nesting allocates nothing.
    let mut outermost = Some(message);
    let mut unvisited = Vec::new();
    let mut count = 0;
    while let Some(txn) = outermost.take().or_else(|| unvisited.pop()) {
        for field in fields(txn) {
            count += 1;
            if count > ROUTINE_PARTS_MAX {
                return Err(invalid("too many operations in txn request"));
            }
            let operation =
                field.content.filter(|_| matches!(field.number, SUCCESS_FIELD | FAILURE_FIELD)).unwrap_or_default();
            let nested = fields(operation).filter(|inner| inner.number == NESTED_TXN_FIELD);
            unvisited.extend(nested.filter_map(|inner| inner.content));
        }
    }
    Ok(())
}

fn check_operation(
    request: OperationRequest,
    operations_max: usize,
    dialect: Dialect,
    home: &Home,
) -> Result<TxnOperation, CallError> {
    Ok(match request {
        OperationRequest::RequestRange(range) => TxnOperation::Range(Box::new(RangeRead::new(&range, dialect, home)?)),
        OperationRequest::RequestPut(mut put) => {
            require_key(&put.key)?;
            if put.ignore_value && !put.value.is_empty() {
                return Err(invalid("value is provided"));
            }
            if put.ignore_lease && put.lease != 0 {
                return Err(invalid("lease is provided"));
            }
            home.enter_key(&mut put.key);
            TxnOperation::Put(put)
        }
        OperationRequest::RequestDeleteRange(delete) => {
            require_key(&delete.key)?;
            TxnOperation::Delete {
                range: key_range_in(home, &delete.key, &delete.range_end),
                with_previous: delete.prev_kv,
            }
        }
        OperationRequest::RequestTxn(txn) => check_txn(txn, operations_max, dialect, home)?,
    })
}

fn check_txn(
    TxnRequest { compare, success, failure }: TxnRequest,
    operations_max: usize,
    dialect: Dialect,
    home: &Home,
) -> Result<TxnOperation, CallError> {
    let longest = compare.len().max(success.len()).max(failure.len());
    let remaining = operations_max.checked_sub(longest).ok_or_else(|| invalid("too many operations in txn request"))?;
    // As in etcd, a nested transaction gets the remainder of its parent's limit. In the JSON gateway, a nested
    // transaction gets the whole limit, as in raftkv's released versions.
    let nested_max = if dialect == Dialect::Gateway { operations_max } else { remaining };
    let branch = |operations: Vec<RequestOp>| {
        let check = |RequestOp { request }| {
            check_operation(request.ok_or_else(|| CallError::invalid(KEY_NOT_FOUND))?, nested_max, dialect, home)
        };
        operations.into_iter().map(check).collect::<Result<Vec<_>, _>>()
    };
    let conditions = compare.into_iter().map(|compare| check_compare(compare, home)).collect::<Result<_, _>>()?;
    Ok(TxnOperation::Txn { conditions, success: branch(success)?, failure: branch(failure)? })
}

fn check_compare(compare: Compare, home: &Home) -> Result<TxnCompare, CallError> {
    require_key(&compare.key)?;
    let unknown = |_| CallError::invalid("the comparison has an unknown result or target");
    let how = match CompareResult::try_from(compare.result).map_err(unknown)? {
        CompareResult::Equal => Comparison::Equal,
        CompareResult::Greater => Comparison::Greater,
        CompareResult::Less => Comparison::Less,
        CompareResult::NotEqual => Comparison::NotEqual,
    };
    let operand = match CompareTarget::try_from(compare.target).map_err(unknown)? {
        CompareTarget::Version => CompareOperand::Version(compare.version),
        CompareTarget::Create => CompareOperand::CreateRevision(compare.create_revision),
        CompareTarget::Mod => CompareOperand::ModRevision(compare.mod_revision),
        CompareTarget::Value => CompareOperand::Value(compare.value),
        CompareTarget::Lease => CompareOperand::Lease(compare.lease),
    };
    Ok(TxnCompare { range: key_range_in(home, &compare.key, &compare.range_end), how, operand })
}

/// The keys that a group of operations may put or delete.
#[derive(Default)]
struct WriteSet<'a> {
    puts: BTreeSet<&'a [u8]>,
    deleted_keys: BTreeSet<&'a [u8]>,
    deleted_ranges: Vec<&'a KeyRange>,
}

impl<'a> WriteSet<'a> {
    /// Whether one set puts a key that the other set puts or deletes. Two deletes of one key are allowed.
    fn conflicts_with(&self, other: &WriteSet<'_>) -> bool {
        let deletes_put = |one: &WriteSet<'_>, other: &WriteSet<'_>| {
            let has_put = |range: &&KeyRange| other.puts.range::<[u8], _>(range.bounds()).next().is_some();
            !other.puts.is_empty()
                && (!one.deleted_keys.is_disjoint(&other.puts) || one.deleted_ranges.iter().any(has_put))
        };
        !self.puts.is_disjoint(&other.puts) || deletes_put(self, other) || deletes_put(other, self)
    }

    fn with(mut self, other: WriteSet<'a>) -> WriteSet<'a> {
        self.puts.extend(other.puts);
        self.deleted_keys.extend(other.deleted_keys);
        self.deleted_ranges.extend(other.deleted_ranges);
        self
    }

    /// Collects the writes of one branch. Fails if two of its operations conflict.
    fn from_branch(operations: &'a [TxnOperation]) -> Result<WriteSet<'a>, CallError> {
        let mut earlier = WriteSet::default();
        for operation in operations {
            let own = operation.check_writes()?;
            if earlier.conflicts_with(&own) {
                return Err(invalid("duplicate key given in txn request"));
            }
            earlier = earlier.with(own);
        }
        Ok(earlier)
    }
}

impl TxnOperation {
    /// Whether any path through the branches runs more than one operation. Only then can two writes conflict.
    fn may_run_several(&self) -> bool {
        let TxnOperation::Txn { success, failure, .. } = self else { return false };
        [success, failure].iter().any(|branch| branch.len() > 1 || branch.iter().any(TxnOperation::may_run_several))
    }

    /// Returns the keys that the operation may write. Fails if two operations on one path through the branches
    /// conflict.
    fn check_writes(&self) -> Result<WriteSet<'_>, CallError> {
        Ok(match self {
            TxnOperation::Range(_) => WriteSet::default(),
            TxnOperation::Put(put) => WriteSet { puts: [&put.key[..]].into(), ..WriteSet::default() },
            TxnOperation::Delete { range, .. } => match range.only_key() {
                Some(key) => WriteSet { deleted_keys: [&key[..]].into(), ..WriteSet::default() },
                None => WriteSet { deleted_ranges: vec![range], ..WriteSet::default() },
            },
            TxnOperation::Txn { success, failure, .. } => {
                WriteSet::from_branch(success)?.with(WriteSet::from_branch(failure)?)
            }
        })
    }

    fn list_reads(&self, reads: &mut Vec<KeyRange>) {
        match self {
            TxnOperation::Range(read) => reads.push(read.range().clone()),
            TxnOperation::Put(put) => reads.extend(put.prev_kv.then(|| KeyRange::key(&put.key))),
            TxnOperation::Delete { range, with_previous } => reads.extend(with_previous.then(|| range.clone())),
            TxnOperation::Txn { success, failure, .. } => {
                success.iter().chain(failure).for_each(|inner| inner.list_reads(reads));
            }
        }
    }

    fn list_compared(&self, compared: &mut Vec<KeyRange>) {
        if let TxnOperation::Txn { conditions, success, failure } = self {
            compared.extend(conditions.iter().map(|compare| compare.range.clone()));
            success.iter().chain(failure).for_each(|inner| inner.list_compared(compared));
        }
    }

    /// Whether the operation is a range without a named revision. Such an operation stays out of the log.
    pub fn is_current_read(&self) -> bool {
        matches!(self, TxnOperation::Range(read) if *read.target() == ReadTarget::Current)
    }
}
