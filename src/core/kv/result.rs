//! The result of a command, and the bytes in which a session keeps it. Pure.
//!
//! Snapshots and the digest contain these bytes. So they hold no sentences of a node, which could differ between versions.
//! `api::packing` describes the single values.
//!
//! ```text
//! result   | 1 written, 2 list | revision | list of: 0 put, 1 deleted, 2 absent |
//!          | 3 transaction | revision | option: condition, option: found, length of the value | list of actions |
//!          | 4 not a number | key | start of the value |      | 5 overflow | key | number | amount |
//!          | 6 too many keys |      | 7 reads too much |      | 8 replaces too much |
//!          | 9 lease expired | id |      | 10 too many leases |      | 14 quota exceeded | prefix | quota |
//!          | 11 lease | revision | 0 granted, 1 kept, 2 ended | id, time to live in ms, or number of keys |
//!          | 12 routine | revision | bytes: the result as in `raftkv_api::protobuf::routines` |      | 13 | error of a routine |
//! error of a routine
//!          | one of the results 4 to 10 and 14 |      | 20 refused | sentence |      | 21 reads, 22 stores too much |
//!          | 23 future, 24 compacted, 25 changes compacted | asked revision | current, oldest or first revision |
//! action   | 0 put |   | 1 deleted |   | 2 absent |   | 3 | number |   | 4 | deleted keys |   | 5 | option: found |
//!          | 6 | page |
//! ```

use std::time::Duration;

use bytes::Bytes;
use raftkv_api::access::{PackAccess, UnpackAccess};
use raftkv_api::packing::{Pack, Unpacker};
use raftkv_api::protobuf::routines;
use raftkv_api::views::{ActionResultView, LeaseResultView};
use raftkv_api::{ActionResult, Error, LeaseResult, RoutineResult, TransactionResult, Unmet, Written};
use raftkv_auth::ExceededQuota;
use raftkv_base::limits::{COMMAND_OPERATIONS_MAX, TRANSACTION_KEYS_MAX};
use raftkv_base::{LeaseId, Revision, SessionId, whole_ms};
use smallvec::SmallVec;

use super::routine::RoutineError;
use super::store::view::RevisionError;

/// The result of one command. `revision` is the state's revision after the command. The result of a write does not contain
/// the changed records, because each write would then pay for sharing them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandResult {
    /// One result for each operation, in the same order.
    Written {
        revision: Revision,
        written: SmallVec<Written, 1>,
    },
    /// One result for each operation of a list. Each operation has its own revision.
    List {
        revision: Revision,
        written: Vec<Written>,
    },
    Transaction(Box<TransactionResult>),
    Session {
        revision: Revision,
        id: SessionId,
    },
    Lease {
        revision: Revision,
        result: LeaseResult,
    },
    Routine(Result<Box<RoutineResult>, Box<RoutineError>>),
    /// The command has changed no key.
    Refused(Box<TransactionError>),
    /// The caller lacks a right. No session keeps this result.
    Denied(Box<Error>),
    /// The command's session did not let it run.
    SessionRefusal {
        session: SessionId,
        number: u64,
        why: SessionRefusal,
    },
}

/// Why a transaction or the command of a lease failed.
///
/// No message shows `value_start` or `number`, because a value may be a secret. The format of a session's results needs both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionError {
    NotANumber { key: Bytes, value_start: Bytes },
    Overflow { key: Bytes, number: i64, amount: i64 },
    TooManyKeys,
    ReadsTooMuch,
    ReplacesTooMuch,
    LeaseExpired(LeaseId),
    TooManyLeases,
    QuotaExceeded(ExceededQuota),
}

/// Why a session does not let a write run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionRefusal {
    UnknownSession,
    /// The session no longer knows whether it has run a write with this number.
    Forgotten,
    /// The session has run a different write with this number.
    NumberTaken,
}

impl CommandResult {
    pub(super) fn read_bytes(&self) -> usize {
        match self {
            CommandResult::Transaction(transaction) => transaction.read_bytes(),
            CommandResult::Routine(Ok(result)) => result.returned.read_bytes(),
            _ => 0,
        }
    }

    pub(super) fn pack(&self, out: &mut Vec<u8>) {
        match self {
            CommandResult::Written { revision, written } => out.tag(1).number(revision.0).list(written, pack_written),
            CommandResult::List { revision, written } => out.tag(2).number(revision.0).list(written, pack_written),
            CommandResult::Transaction(transaction) => {
                let TransactionResult { revision, unmet, results } = &**transaction;
                out.tag(3).number(revision.0).option(unmet.as_ref(), pack_unmet).list(results, pack_action)
            }
            CommandResult::Refused(refusal) => pack_refusal(out, refusal),
            CommandResult::Routine(Ok(result)) => {
                out.tag(12).number(result.revision.0).sized(&routines::encode_result(result))
            }
            CommandResult::Routine(Err(error)) => pack_routine_error(out.tag(13), error),
            CommandResult::Lease { revision, result } => pack_lease(out.tag(11).number(revision.0), *result),
            CommandResult::Session { .. } | CommandResult::SessionRefusal { .. } | CommandResult::Denied(_) => {
                unreachable!("a session keeps only the results of writes that have run")
            }
        };
    }

    pub(super) fn unpack(bytes: &[u8]) -> Option<CommandResult> {
        let mut from = Unpacker(bytes);
        let written = |from: &mut Unpacker<'_>| from.list(COMMAND_OPERATIONS_MAX, unpack_written);
        let result = match from.tag()? {
            1 => CommandResult::Written { revision: Revision(from.number()?), written: written(&mut from)?.into() },
            2 => CommandResult::List { revision: Revision(from.number()?), written: written(&mut from)? },
            3 => CommandResult::Transaction(Box::new(TransactionResult {
                revision: Revision(from.number()?),
                unmet: from.option(unpack_unmet)?,
                results: from.list(TRANSACTION_KEYS_MAX, unpack_action)?,
            })),
            11 => CommandResult::Lease { revision: Revision(from.number()?), result: unpack_lease(&mut from)? },
            12 => CommandResult::Routine(Ok(routines::decode_result(from.revision()?, from.sized()?)?.into())),
            13 => CommandResult::Routine(Err(unpack_routine_error(&mut from)?.into())),
            tag => CommandResult::Refused(Box::new(unpack_refusal(tag, &mut from)?)),
        };
        from.end(result)
    }
}

fn pack_refusal<'o>(out: &'o mut Vec<u8>, refusal: &TransactionError) -> &'o mut Vec<u8> {
    match refusal {
        TransactionError::NotANumber { key, value_start } => out.tag(4).sized(key).sized(value_start),
        TransactionError::Overflow { key, number, amount } => out.tag(5).sized(key).signed(*number).signed(*amount),
        TransactionError::TooManyKeys => out.tag(6),
        TransactionError::ReadsTooMuch => out.tag(7),
        TransactionError::ReplacesTooMuch => out.tag(8),
        TransactionError::LeaseExpired(id) => out.tag(9).number(id.0),
        TransactionError::TooManyLeases => out.tag(10),
        TransactionError::QuotaExceeded(ExceededQuota { prefix, quota, bound: _ }) => {
            out.tag(14).sized(prefix).quota(*quota)
        }
    }
}

fn unpack_refusal(tag: u8, from: &mut Unpacker<'_>) -> Option<TransactionError> {
    Some(match tag {
        4 => TransactionError::NotANumber { key: from.bytes()?, value_start: from.bytes()? },
        5 => TransactionError::Overflow { key: from.bytes()?, number: from.signed()?, amount: from.signed()? },
        6 => TransactionError::TooManyKeys,
        7 => TransactionError::ReadsTooMuch,
        8 => TransactionError::ReplacesTooMuch,
        9 => TransactionError::LeaseExpired(LeaseId(from.number()?)),
        10 => TransactionError::TooManyLeases,
        14 => {
            TransactionError::QuotaExceeded(ExceededQuota { prefix: from.bytes()?, quota: from.quota()?, bound: None })
        }
        _ => return None,
    })
}

fn pack_routine_error<'o>(out: &'o mut Vec<u8>, error: &RoutineError) -> &'o mut Vec<u8> {
    match *error {
        RoutineError::Transaction(ref refusal) => pack_refusal(out, refusal),
        RoutineError::Refused(ref sentence) => out.tag(20).sized(sentence),
        RoutineError::ReadsTooMuch => out.tag(21),
        RoutineError::StoresTooMuch => out.tag(22),
        RoutineError::ScriptLimit { .. } => unreachable!("no session runs a script"),
        RoutineError::ComparesTooMuch => unreachable!("no session compares in slices"),
        RoutineError::Revision(RevisionError::Future { asked, current }) => {
            out.tag(23).number(asked.0).number(current.0)
        }
        RoutineError::Revision(RevisionError::Compacted { asked, oldest }) => {
            out.tag(24).number(asked.0).number(oldest.0)
        }
        RoutineError::Revision(RevisionError::ChangesCompacted { asked, first }) => {
            out.tag(25).number(asked.0).number(first.0)
        }
    }
}

fn unpack_routine_error(from: &mut Unpacker<'_>) -> Option<RoutineError> {
    Some(match from.tag()? {
        20 => RoutineError::Refused(from.bytes()?),
        21 => RoutineError::ReadsTooMuch,
        22 => RoutineError::StoresTooMuch,
        23 => RoutineError::Revision(RevisionError::Future { asked: from.revision()?, current: from.revision()? }),
        24 => RoutineError::Revision(RevisionError::Compacted { asked: from.revision()?, oldest: from.revision()? }),
        25 => {
            RoutineError::Revision(RevisionError::ChangesCompacted { asked: from.revision()?, first: from.revision()? })
        }
        tag => RoutineError::Transaction(unpack_refusal(tag, from)?),
    })
}

fn pack_lease(out: &mut Vec<u8>, result: LeaseResult) -> &mut Vec<u8> {
    match result.view() {
        LeaseResultView::Granted(id) => out.tag(0).number(id.0),
        LeaseResultView::Kept { ttl } => out.tag(1).number(whole_ms(ttl)),
        LeaseResultView::Ended { keys } => out.tag(2).number(keys),
    }
}

fn unpack_lease(from: &mut Unpacker<'_>) -> Option<LeaseResult> {
    match (from.tag()?, from.number()?) {
        (0, id) => Some(LeaseResult::Granted(LeaseId(id))),
        (1, ttl_ms) => Some(LeaseResult::Kept { ttl: Duration::from_millis(ttl_ms) }),
        (2, keys) => Some(LeaseResult::Ended { keys }),
        _ => None,
    }
}

fn pack_written<'o>(out: &'o mut Vec<u8>, written: &Written) -> &'o mut Vec<u8> {
    out.tag(written.to_byte())
}

fn unpack_written(from: &mut Unpacker<'_>) -> Option<Written> {
    Written::from_byte(from.tag()?)
}

fn pack_unmet<'o>(out: &'o mut Vec<u8>, unmet: &Unmet) -> &'o mut Vec<u8> {
    out.number(unmet.condition as u64).option(unmet.found.as_ref(), Pack::found).number(unmet.value_bytes as u64)
}

fn unpack_unmet(from: &mut Unpacker<'_>) -> Option<Unmet> {
    let (condition, found) = (from.number()?.try_into().ok()?, from.option(Unpacker::found)?);
    Some(Unmet { condition, found, value_bytes: from.number()?.try_into().ok()? })
}

fn pack_action<'o>(out: &'o mut Vec<u8>, result: &ActionResult) -> &'o mut Vec<u8> {
    match result.view() {
        ActionResultView::Put => out.tag(0),
        ActionResultView::Deleted { existed } => out.tag(if *existed { 1 } else { 2 }),
        ActionResultView::Number(number) => out.tag(3).number(number.cast_unsigned()),
        ActionResultView::DeletedRange { count } => out.tag(4).number(*count),
        ActionResultView::Value(found) => out.tag(5).option(found.as_ref(), Pack::found),
        ActionResultView::Scanned(page) => out.tag(6).page(page),
    }
}

fn unpack_action(from: &mut Unpacker<'_>) -> Option<ActionResult> {
    Some(match from.tag()? {
        0 => ActionResult::Put,
        tag @ (1 | 2) => ActionResult::Deleted { existed: tag == 1 },
        3 => ActionResult::Number(from.number()?.cast_signed()),
        4 => ActionResult::DeletedRange { count: from.number()? },
        5 => ActionResult::Value(from.option(Unpacker::found)?),
        6 => ActionResult::Scanned(from.page()?),
        _ => return None,
    })
}
