//! The fast path for transactions without ranges, and for answers that only report writes.

use bytes::Bytes;
use raftkv_base::Revision;

use super::answers::{DeleteDone, PutDone};
use super::operation;
use crate::protobuf::fields::{Fields, Message, Reader};
use crate::{Action, ActionResult, Comparison, Condition, Expected, Transaction, TransactionResult};

/// Whether this file can write the transaction.
pub fn is_frequent(transaction: &Transaction) -> bool {
    transaction.actions().all(|action| action.key().is_some()) && !transaction.has_lifetimes()
}

/// Whether this file can write the result.
pub fn is_frequent_result(result: &TransactionResult) -> bool {
    let is_write = |result: &ActionResult| {
        matches!(result, ActionResult::Put | ActionResult::Deleted { .. } | ActionResult::Number(_))
    };
    result.is_committed() && result.results.iter().all(is_write)
}

/// The form of a `sint64`.
fn zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)).cast_unsigned()
}

fn signed(zigzag: u64) -> i64 {
    (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed()
}

impl Message for Transaction {
    fn write(&self, out: &mut impl Fields) {
        self.conditions.iter().for_each(|condition| out.message(1, condition));
        self.then.iter().for_each(|action| out.message(2, action));
        self.otherwise.iter().for_each(|action| out.message(3, action));
    }
}

impl Message for Condition {
    fn write(&self, out: &mut impl Fields) {
        ConditionOn(&self.key, &self.expected).write(out);
    }
}

/// A `Condition` whose key is borrowed.
pub struct ConditionOn<'a>(pub &'a [u8], pub &'a Expected);

impl Message for ConditionOn<'_> {
    #[inline(always)]
    fn write(&self, out: &mut impl Fields) {
        out.bytes(1, self.0);
        let (how, field, number) = match self.1 {
            Expected::Exists => (Comparison::Equal, 3, 1),
            Expected::Absent => (Comparison::Equal, 3, 0),
            Expected::Value(how, value) => {
                out.number(2, *how as u64);
                return out.present_bytes(4, value);
            }
            Expected::Version(how, version) => (*how, 5, *version),
            Expected::Revision(how, revision) => (*how, 6, revision.0),
            Expected::Created(how, revision) => (*how, 7, revision.0),
            Expected::Number(how, number) => (*how, 8, zigzag(*number)),
        };
        out.number(2, how as u64);
        out.present_number(field, number);
    }
}

impl Message for Action {
    fn write(&self, out: &mut impl Fields) {
        match self {
            Action::Put { key, value } => out.message(1, &KeyAction { key, value, amount: 0 }),
            Action::Delete { key } => out.message(2, &KeyAction { key, value: &[], amount: 0 }),
            Action::Add { key, amount } => out.message(3, &KeyAction { key, value: &[], amount: *amount }),
            Action::Get { key } => out.present_bytes(5, key),
            Action::DeleteRange(_) | Action::Scan(_) | Action::PutExpiring { .. } => {
                unreachable!("prost writes ranges and lifetimes")
            }
        }
    }
}

/// A `Put`, `Delete` or `Add`. An empty value and the amount 0 are left out, so field 2 appears once at most.
struct KeyAction<'a> {
    key: &'a [u8],
    value: &'a [u8],
    amount: i64,
}

impl Message for KeyAction<'_> {
    fn write(&self, out: &mut impl Fields) {
        out.bytes(1, self.key);
        out.bytes(2, self.value);
        out.number(2, zigzag(self.amount));
    }
}

impl Message for ActionResult {
    fn write(&self, out: &mut impl Fields) {
        match self {
            ActionResult::Put => out.message(1, &PutDone),
            ActionResult::Deleted { existed } => out.message(2, &DeleteDone { existed: *existed }),
            ActionResult::Number(number) => out.present_number(3, zigzag(*number)),
            _ => unreachable!("prost writes the results of reads and ranges"),
        }
    }
}

/// Most elements of a list that the fast path reads. Longer lists go to prost, after the check of their counts.
const ELEMENTS_MAX: usize = 128;

/// Reads all elements of the repeated `field`.
fn repeated<T>(message: &mut Reader<'_>, field: u32, read: impl Fn(&mut Reader<'_>) -> Option<T>) -> Option<Vec<T>> {
    let count = message.count_next(field).filter(|count| *count <= ELEMENTS_MAX)?;
    let mut elements = Vec::with_capacity(count);
    while let Some(mut fields) = message.message(field)? {
        elements.push(read(&mut fields)?);
        fields.end()?;
    }
    Some(elements)
}

/// `own` turns a part of the message into the transaction's own bytes.
pub fn transaction(mut message: Reader<'_>, own: impl Fn(&[u8]) -> Bytes + Copy) -> Option<Transaction> {
    let conditions = repeated(&mut message, 1, |fields| condition(fields, own))?;
    let then = repeated(&mut message, 2, |fields| action(fields, own))?;
    let otherwise = repeated(&mut message, 3, |fields| action(fields, own))?;
    message.end()?;
    Some(Transaction { conditions, then, otherwise })
}

fn condition(fields: &mut Reader<'_>, own: impl Fn(&[u8]) -> Bytes) -> Option<Condition> {
    Some(Condition { key: own(fields.bytes(1)?), expected: expected(fields, own)? })
}

/// Reads the fields of a `Condition` after its key.
#[inline(always)]
pub fn expected(fields: &mut Reader<'_>, own: impl Fn(&[u8]) -> Bytes) -> Option<Expected> {
    let how = *Comparison::ALL.get(fields.number_32(2)? as usize)?;
    Some(if let Some(exists) = fields.present_number(3)? {
        (how == Comparison::Equal && exists <= 1).then_some(if exists == 0 {
            Expected::Absent
        } else {
            Expected::Exists
        })?
    } else if let Some(value) = fields.present_bytes(4)? {
        Expected::Value(how, own(value))
    } else if let Some(version) = fields.present_number(5)? {
        Expected::Version(how, version)
    } else if let Some(revision) = fields.present_number(6)? {
        Expected::Revision(how, Revision(revision))
    } else if let Some(revision) = fields.present_number(7)? {
        Expected::Created(how, Revision(revision))
    } else {
        Expected::Number(how, signed(fields.present_number(8)??))
    })
}

#[inline(always)]
fn action(fields: &mut Reader<'_>, own: impl Fn(&[u8]) -> Bytes + Copy) -> Option<Action> {
    if let Some(operation) = operation(fields, [1, 2], own)? {
        return Some(operation.into());
    }
    let Some(mut add) = fields.message(3)? else { return Some(Action::Get { key: own(fields.present_bytes(5)??) }) };
    let action = Action::Add { key: own(add.bytes(1)?), amount: signed(add.number(2)?) };
    add.end().map(|()| action)
}

pub fn result(revision: Revision, mut message: Reader<'_>) -> Option<TransactionResult> {
    let results = repeated(&mut message, 2, |fields| {
        if let Some(put) = fields.message(1)? {
            return put.end().map(|()| ActionResult::Put);
        }
        let Some(mut deleted) = fields.message(2)? else {
            return Some(ActionResult::Number(signed(fields.present_number(3)??)));
        };
        let existed = deleted.flag(1)?;
        deleted.end().map(|()| ActionResult::Deleted { existed })
    })?;
    message.end()?;
    Some(TransactionResult { revision, unmet: None, results })
}
