//! The sentences for the errors of the store. Reads and writes share them. Pure.
//!
//! No sentence shows a stored value, because clients write errors into their logs.

use raftkv_api::quoting::{Quotes, key_text};
use raftkv_api::{Error, ErrorCode, Outcome, RoutineResult, Watch};
use raftkv_auth::{ExceededQuota, QuotaBound};
use raftkv_base::limits::{
    COMPARED_BYTES_PER_KEY, COMPARED_KEYS_MAX, LEASES_MAX, ROUTINE_ANSWER_BYTES_MAX, ROUTINE_STORED_BYTES_MAX,
    TRANSACTION_ANSWER_BYTES_MAX, TRANSACTION_KEYS_MAX, TRANSACTION_REPLACED_BYTES_MAX,
};
use raftkv_base::{Revision, mebibytes};
use raftkv_kv::{RevisionError, RoutineError, TransactionError};

pub fn routine_outcome(result: Result<RoutineResult, RoutineError>) -> Result<Outcome, Error> {
    result.map(|result| Outcome::Routine(Box::new(result))).map_err(routine_error)
}

pub fn routine_error(error: RoutineError) -> Error {
    let beyond = |code, verb, limit: usize| {
        let limit = mebibytes(limit as u64);
        Error::new(
            code,
            format!("the command would {verb} more than {limit}, which is the limit; nothing was changed; split it"),
        )
    };
    match error {
        RoutineError::Transaction(refusal) => transaction_error(&refusal),
        RoutineError::Revision(error) => revision_error(error),
        RoutineError::Refused(sentence) => Error::new(ErrorCode::BadArguments, String::from_utf8_lossy(&sentence)),
        RoutineError::ScriptLimit { counted, limit } => Error::new(
            ErrorCode::TooManyKeys,
            format!("the script has more than {limit} {counted}, which is the limit; nothing was changed; split it"),
        ),
        RoutineError::ComparesTooMuch => Error::new(
            ErrorCode::TooManyKeys,
            format!(
                "the comparisons would visit more than {COMPARED_KEYS_MAX} keys, which is the limit; each \
                 {COMPARED_BYTES_PER_KEY} compared bytes count as one more key; nothing was changed; use fewer comparisons, or \
                 smaller ranges"
            ),
        ),
        RoutineError::ReadsTooMuch => beyond(ErrorCode::ResultTooLarge, "read", ROUTINE_ANSWER_BYTES_MAX),
        RoutineError::StoresTooMuch => beyond(ErrorCode::TransactionTooLarge, "store", ROUTINE_STORED_BYTES_MAX),
    }
}

pub fn transaction_error(refusal: &TransactionError) -> Error {
    let (code, what, way_out) = match refusal {
        TransactionError::NotANumber { key, .. } => {
            let what =
                format!("the value of the key {} is no whole number of 64 bits", key_text(key, Quotes::IfNeeded));
            (ErrorCode::NotANumber, what, "store a number there, or delete the key")
        }
        TransactionError::Overflow { key, amount, .. } => {
            let (key, least, most) = (key_text(key, Quotes::IfNeeded), i64::MIN, i64::MAX);
            let what = format!("adding {amount} to the key {key} leaves the range {least} to {most}");
            (ErrorCode::Overflow, what, "add less, or reset the counter")
        }
        TransactionError::TooManyKeys => {
            let what = format!("the command would touch more than {TRANSACTION_KEYS_MAX} keys, which is the limit");
            (ErrorCode::TooManyKeys, what, "use fewer keys at once, or several smaller ranges")
        }
        TransactionError::ReadsTooMuch => {
            let what = format!(
                "the transaction would read more than {TRANSACTION_ANSWER_BYTES_MAX} bytes, which is the limit"
            );
            (ErrorCode::ResultTooLarge, what, "read the keys outside the transaction, at one revision")
        }
        TransactionError::ReplacesTooMuch => {
            let limit = mebibytes(TRANSACTION_REPLACED_BYTES_MAX as u64);
            let what = format!(
                "the command would compare, copy, replace or delete more than {limit} of values, which is the limit"
            );
            (ErrorCode::TransactionTooLarge, what, "use fewer keys at once")
        }
        TransactionError::LeaseExpired(id) => {
            (ErrorCode::LeaseExpired, format!("lease {id} has ended, or never existed"), "ask for a new lease")
        }
        TransactionError::QuotaExceeded(ExceededQuota { prefix, quota, bound }) => {
            let may_be = |candidate| bound.is_none_or(|bound| bound == candidate);
            let keys = (quota.keys > 0 && may_be(QuotaBound::Keys)).then(|| format!("--keys {}", quota.keys));
            let bytes = (quota.bytes > 0 && may_be(QuotaBound::Bytes)).then(|| format!("--bytes {}", quota.bytes));
            let (prefix, bounds) =
                (key_text(prefix, Quotes::Always), Vec::from_iter(keys.into_iter().chain(bytes)).join(" or "));
            let what = format!("the keys with the prefix {prefix} would exceed their quota at its bound {bounds}");
            (ErrorCode::QuotaExceeded, what, "delete keys there, or raise the bound with raftkv quota change")
        }
        TransactionError::TooManyLeases => {
            let what =
                format!("the cluster has {LEASES_MAX} leases, which is the limit, or this user has its share of them");
            (ErrorCode::TooManyLeases, what, "let keys share a lease, or give each key a time to live")
        }
    };
    Error::new(code, format!("{what}; nothing was changed; {way_out}"))
}

/// Refuses a watch from a revision beyond the next one. `current` must come from a linearizable read, because a node may lag.
///
/// Such a revision comes from another cluster, or from a history that a restore has replaced. Clients retry after
/// `revision_future`, and would then miss all changes up to that revision. After `revision_compacted`, they read the keys again.
pub fn check_watch_start(watch: &Watch, current: Revision) -> Result<(), Error> {
    let Some(from) = watch.from.filter(|from| *from > current.next()) else { return Ok(()) };
    let message = format!(
        "the watch begins at revision {from}, but the store is only at revision {current}, so that revision may be from another \
         cluster; read the keys again, and watch from the revision after that read"
    );
    Err(Error::new(ErrorCode::RevisionCompacted, message))
}

pub fn revision_error(error: RevisionError) -> Error {
    let code = match error {
        RevisionError::Compacted { .. } | RevisionError::ChangesCompacted { .. } => ErrorCode::RevisionCompacted,
        RevisionError::Future { .. } => ErrorCode::RevisionFuture,
    };
    Error::new(code, error.to_string())
}
