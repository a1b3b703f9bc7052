//! Checks the operations of a request as etcd does, and makes the one write that runs them.

use std::collections::BTreeSet;

use bytes::Bytes;
use raftkv_api::access::Home;
use raftkv_api::protobuf::fields::fields;
use raftkv_api::{Action, Attribute, Comparison, Expected, Instruction, KeyRange, NewEnd, Request, RoutineCondition};
use raftkv_base::limits::ROUTINE_PARTS_MAX;
use raftkv_base::{LeaseId, Revision};

use crate::call::Dialect;
use crate::messages::etcdserverpb::compare::{CompareResult, CompareTarget};
use crate::messages::etcdserverpb::request_op::Request as OperationRequest;
use crate::messages::etcdserverpb::{Compare, PutRequest, RequestOp, TxnRequest};
use crate::range::read::{RangeRead, ReadAt};
use crate::range::{is_serializable, require_key, selected_in};
use crate::status::{CallError, Code};
use crate::step::Context;

/// Most conditions or operations in one list, as in etcd. A nested transaction has what the lists around it leave.
const OPERATIONS_MAX: usize = raftkv_base::limits::GATEWAY_OPERATIONS_MAX;
const KEY_NOT_FOUND: &str = "etcdserver: key not found";

/// Which instructions the members of the cluster know.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Level {
    Current,
    /// A member runs a version before `ETCD_LEVEL`. A delete has a limit then, and the history has no holds.
    Older,
}

pub(super) enum Planned {
    Range(Box<RangeRead>),
    Put(PutRequest),
    Delete { range: KeyRange, with_previous: bool },
    Txn { conditions: Vec<RoutineCondition>, success: Vec<Planned>, failure: Vec<Planned> },
}

pub(super) struct Plan {
    root: Planned,
    /// The keys that any branch reads from the history. The write needs the right on them, so a refused read refuses the write.
    /// Empty for an anonymous caller, which has either all rights or none.
    later_reads: Vec<KeyRange>,
    is_serializable: bool,
}

impl Plan {
    pub fn new(asked: OperationRequest, cx: &Context<'_>) -> Result<Plan, CallError> {
        let is_serializable =
            matches!(&asked, OperationRequest::RequestTxn(txn) if has_only_serializable_reads(txn, cx));
        let root = planned(asked, OPERATIONS_MAX, cx.call.options.dialect, cx.home())?;
        // etcd reports all other faults first.
        if let Planned::Txn { .. } = root {
            root.writes()?;
        }
        let mut later_reads = Vec::new();
        if !cx.caller().is_anonymous() {
            root.list_reads(&mut later_reads);
        }
        Ok(Plan { root, later_reads, is_serializable })
    }

    /// The keys of all conditions and operations, if the transaction has only serializable reads.
    pub fn serializable_reads(&self) -> Option<Vec<KeyRange>> {
        let (true, Planned::Txn { conditions, .. }) = (self.is_serializable, &self.root) else { return None };
        let mut reads = Vec::new();
        self.root.list_reads(&mut reads);
        for condition in conditions {
            let RoutineCondition::Each { range, .. } = condition else { return None };
            reads.push(range.clone());
        }
        Some(reads)
    }

    pub fn root(&self) -> &Planned {
        &self.root
    }

    /// A routine returns a branch: that of the transaction, or one whose first result is that of the only operation.
    pub fn request(&self, level: Level) -> Request {
        if let Some(request) = self.root.as_conditional_put(&self.later_reads) {
            return request;
        }
        let root = self.root.instruction(level).expect("the root is no range");
        let hold = (level == Level::Current && self.root.reads_after_write()).then_some(Instruction::HoldHistory);
        // The needs of a branch count even if the other branch runs.
        let rights = self.later_reads.iter().cloned().map(Instruction::RequireRead);
        match root {
            Instruction::If { conditions, mut then, mut otherwise } if matches!(self.root, Planned::Txn { .. }) => {
                then.extend(hold.clone());
                then.extend(rights);
                otherwise.extend(hold);
                Instruction::If { conditions, then, otherwise }.into()
            }
            root => Instruction::all([root].into_iter().chain(hold).chain(rights).collect()).into(),
        }
    }
}

/// A transaction without operations has not asked for old data, so it stays linearizable.
fn has_only_serializable_reads(txn: &TxnRequest, cx: &Context<'_>) -> bool {
    let mut operations = txn.success.iter().chain(&txn.failure).map(|operation| &operation.request).peekable();
    operations.peek().is_some()
        && operations
            .all(|asked| matches!(asked, Some(OperationRequest::RequestRange(range)) if is_serializable(range, cx)))
}

fn invalid(sentence: &str) -> CallError {
    CallError::of_etcd(Code::InvalidArgument, sentence)
}

/// Refuses a `TxnRequest` before prost allocates its lists. Two bytes of a message can take a hundred times that memory.
pub(super) fn check_element_count(message: &[u8]) -> Result<(), CallError> {
    let (mut unvisited, mut count) = (vec![message], 0);
    while let Some(txn) = unvisited.pop() {
        for field in fields(txn) {
            count += 1;
            if count > ROUTINE_PARTS_MAX {
                return Err(invalid("too many operations in txn request"));
            }
            let operation = field.content.filter(|_| matches!(field.number, 2 | 3)).unwrap_or_default();
            unvisited.extend(fields(operation).filter(|inner| inner.number == 4).filter_map(|inner| inner.content));
        }
    }
    Ok(())
}

fn planned(asked: OperationRequest, room: usize, dialect: Dialect, home: &Home) -> Result<Planned, CallError> {
    Ok(match asked {
        OperationRequest::RequestRange(range) => Planned::Range(Box::new(RangeRead::new(&range, dialect, home)?)),
        OperationRequest::RequestPut(mut put) => {
            require_key(&put.key)?;
            if put.ignore_value && !put.value.is_empty() {
                return Err(invalid("value is provided"));
            }
            if put.ignore_lease && put.lease != 0 {
                return Err(invalid("lease is provided"));
            }
            home.enter_key(&mut put.key);
            Planned::Put(put)
        }
        OperationRequest::RequestDeleteRange(delete) => {
            require_key(&delete.key)?;
            Planned::Delete { range: selected_in(home, &delete.key, &delete.range_end), with_previous: delete.prev_kv }
        }
        OperationRequest::RequestTxn(txn) => planned_txn(txn, room, dialect, home)?,
    })
}

fn planned_txn(
    TxnRequest { compare, success, failure }: TxnRequest,
    room: usize,
    dialect: Dialect,
    home: &Home,
) -> Result<Planned, CallError> {
    let longest = compare.len().max(success.len()).max(failure.len());
    let left = room.checked_sub(longest).ok_or_else(|| invalid("too many operations in txn request"))?;
    // The gateway has always given each list the whole limit.
    let left = if dialect == Dialect::Gateway { room } else { left };
    let branch = |operations: Vec<RequestOp>| {
        let one = |RequestOp { request }| {
            planned(request.ok_or_else(|| CallError::invalid(KEY_NOT_FOUND))?, left, dialect, home)
        };
        operations.into_iter().map(one).collect::<Result<Vec<_>, _>>()
    };
    let conditions = compare.into_iter().map(|compare| condition(compare, home)).collect::<Result<_, _>>()?;
    Ok(Planned::Txn { conditions, success: branch(success)?, failure: branch(failure)? })
}

fn condition(compare: Compare, home: &Home) -> Result<RoutineCondition, CallError> {
    require_key(&compare.key)?;
    let unknown = |_| CallError::invalid("the comparison has an unknown result or target");
    let how = match CompareResult::try_from(compare.result).map_err(unknown)? {
        CompareResult::Equal => Comparison::Equal,
        CompareResult::Greater => Comparison::Greater,
        CompareResult::Less => Comparison::Less,
        CompareResult::NotEqual => Comparison::NotEqual,
    };
    let attribute = match CompareTarget::try_from(compare.target).map_err(unknown)? {
        CompareTarget::Version => Attribute::Version(compare.version),
        CompareTarget::Create => Attribute::Created(compare.create_revision),
        CompareTarget::Mod => Attribute::Modified(compare.mod_revision),
        CompareTarget::Value => Attribute::Value(compare.value),
        CompareTarget::Lease => Attribute::Lease(compare.lease),
    };
    Ok(RoutineCondition::Each { range: selected_in(home, &compare.key, &compare.range_end), how, attribute })
}

/// The keys that some operations may write.
#[derive(Default)]
struct WriteSet<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Vec<&'a KeyRange>,
}

impl<'a> WriteSet<'a> {
    fn conflicts_with(&self, other: &WriteSet<'_>) -> bool {
        let deletes_put = |one: &WriteSet<'_>, other: &WriteSet<'_>| {
            one.deletes.iter().any(|range| other.puts.range::<[u8], _>(range.bounds()).next().is_some())
        };
        !self.puts.is_disjoint(&other.puts) || deletes_put(self, other) || deletes_put(other, self)
    }

    fn with(mut self, other: WriteSet<'a>) -> WriteSet<'a> {
        self.puts.extend(other.puts);
        self.deletes.extend(other.deletes);
        self
    }

    fn of_branch(operations: &'a [Planned]) -> Result<WriteSet<'a>, CallError> {
        operations.iter().try_fold(WriteSet::default(), |earlier, operation| {
            let own = operation.writes()?;
            if earlier.conflicts_with(&own) {
                Err(invalid("duplicate key given in txn request"))
            } else {
                Ok(earlier.with(own))
            }
        })
    }
}

impl Planned {
    /// Fails if two operations that can both run write one key.
    fn writes(&self) -> Result<WriteSet<'_>, CallError> {
        Ok(match self {
            Planned::Range(_) => WriteSet::default(),
            Planned::Put(put) => WriteSet { puts: [&put.key[..]].into(), deletes: Vec::new() },
            Planned::Delete { range, .. } => WriteSet { puts: BTreeSet::new(), deletes: vec![range] },
            Planned::Txn { success, failure, .. } => WriteSet::of_branch(success)?.with(WriteSet::of_branch(failure)?),
        })
    }

    fn list_reads(&self, reads: &mut Vec<KeyRange>) {
        match self {
            Planned::Range(read) => reads.push(read.range().clone()),
            Planned::Put(put) => reads.extend(put.prev_kv.then(|| KeyRange::key(&put.key))),
            Planned::Delete { range, with_previous } => reads.extend(with_previous.then(|| range.clone())),
            Planned::Txn { success, failure, .. } => {
                success.iter().chain(failure).for_each(|inner| inner.list_reads(reads));
            }
        }
    }

    fn has(&self, is_wanted: fn(&Planned) -> bool) -> bool {
        match self {
            Planned::Txn { success, failure, .. } => success.iter().chain(failure).any(|inner| inner.has(is_wanted)),
            other => is_wanted(other),
        }
    }

    /// Whether one run can both write and read. Any other run can simply be repeated if the history drops its revision.
    fn reads_after_write(&self) -> bool {
        let writes: fn(&Planned) -> bool = |operation| !matches!(operation, Planned::Range(_));
        let reads: fn(&Planned) -> bool = |operation| match operation {
            Planned::Put(put) => put.prev_kv,
            Planned::Delete { with_previous, .. } => *with_previous,
            Planned::Range(_) | Planned::Txn { .. } => true,
        };
        let does_both =
            |branch: &[Planned]| [reads, writes].iter().all(|kind| branch.iter().any(|inner| inner.has(*kind)));
        match self {
            Planned::Txn { success, failure, .. } => does_both(success) || does_both(failure),
            single => does_both(std::slice::from_ref(single)),
        }
    }

    /// Whether [`Planned::instruction`] gives one.
    pub fn has_instruction(&self) -> bool {
        !matches!(self, Planned::Range(read) if *read.instant() == ReadAt::Current)
    }

    fn instruction(&self, level: Level) -> Option<Instruction> {
        Some(match self {
            Planned::Range(read) => match (read.instant(), level) {
                (ReadAt::Named(revision), Level::Current) => Instruction::RequireRevision(*revision),
                (ReadAt::Named(revision), Level::Older) => {
                    let nothing = raftkv_api::Scan::count(KeyRange::between("", ""));
                    Instruction::Page { scan: Box::new(nothing), at: Some(*revision) }
                }
                _ => return None,
            },
            Planned::Put(put) => put_instruction(put),
            Planned::Delete { range, .. } => match (range.only_key(), level) {
                (Some(key), _) => Instruction::Delete(key.clone()),
                (None, Level::Current) => Instruction::Clear(range.clone()),
                (None, Level::Older) => Instruction::DeleteRange(range.clone()),
            },
            Planned::Txn { conditions, success, failure } => {
                let branch =
                    |operations: &[Planned]| operations.iter().filter_map(|inner| inner.instruction(level)).collect();
                Instruction::If { conditions: conditions.clone(), then: branch(success), otherwise: branch(failure) }
            }
        })
    }

    /// Kubernetes creates and updates nearly all objects in this way, which the store applies without a draft.
    fn as_conditional_put(&self, later_reads: &[KeyRange]) -> Option<Request> {
        let Planned::Txn { conditions, success, failure } = self else { return None };
        let ([RoutineCondition::Each { range, how, attribute }], [Planned::Put(put)]) = (&conditions[..], &success[..])
        else {
            return None;
        };
        let is_plain = put.lease == 0 && !(put.prev_kv || put.ignore_value || put.ignore_lease);
        if !is_plain || range.only_key() != Some(&put.key) || failure.iter().any(Planned::has_instruction) {
            return None;
        }
        // The comparison needs the right to read only its own key.
        if later_reads.iter().any(|read| read != range) {
            return None;
        }
        let expected = match *attribute {
            Attribute::Modified(number) => Expected::Revision(*how, Revision(number.try_into().ok()?)),
            Attribute::Created(number) => Expected::Created(*how, Revision(number.try_into().ok()?)),
            Attribute::Version(number) => Expected::Version(*how, number.try_into().ok()?),
            Attribute::Value(_) | Attribute::Lease(_) => return None,
        };
        Some(Action::Put { key: put.key.clone(), value: put.value.clone() }.into_request(vec![expected]))
    }
}

pub(crate) fn end_of_lease(lease: i64) -> NewEnd {
    if lease == 0 { NewEnd::Never } else { NewEnd::Lease(LeaseId(lease.cast_unsigned())) }
}

fn put_instruction(put: &PutRequest) -> Instruction {
    let key = || put.key.clone();
    let end = if put.ignore_lease { NewEnd::Kept } else { end_of_lease(put.lease) };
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
