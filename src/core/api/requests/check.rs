//! The limits of a request. Clients check them before they send a request, and nodes before they admit it.

use std::time::Duration;

use bytes::Bytes;
use raftkv_base::limits::{
    ADDRESS_BYTES_MAX, FOUND_OVERHEAD_BYTES, KEY_BYTES_MAX, ROUTINE_DEPTH_MAX, ROUTINE_PARTS_MAX,
    TRANSACTION_ANSWER_BYTES_MAX, TRANSACTION_BYTES_MAX, TRANSACTION_KEYS_MAX, TTL_MAX, TTL_MIN, VALUE_BYTES_MAX,
    WRITES_BYTES_MAX, WRITES_MAX,
};
use raftkv_base::time_text;

use crate::access::Credentials;
use crate::access::limits::{NAME_BYTES_MAX, PASSWORD_BYTES_MAX, SECRET_BYTES_MAX};
use crate::requests::routine::{Operand, RoutineBounds};
use crate::{
    Action, Condition, Error, ErrorCode, Expected, KeyRange, LeaseCommand, Lifetime, MemberChange, Request, Scan,
    Transaction, WriteId,
};
use crate::{Instruction, Operation, Routine};

impl Request {
    /// Refuses requests that no node would accept, for example an empty key or a value that is too large.
    pub fn check(&self) -> Result<(), Error> {
        match self {
            Request::Write(operation) => check_operation(operation),
            Request::Writes(operations) => check_operations(operations),
            Request::Get { key, .. } | Request::GetAt { key, .. } | Request::KeyTimeLeft(key) => check_key(key),
            Request::Lease(command) => check_lease(*command),
            Request::Changes(poll) => check_range(&poll.watch.range).and_then(|()| check_length("key", &poll.from_key)),
            Request::WatchSet(call) => check_watch_set(call),
            Request::Scan { scan, .. } => check_range(&scan.range),
            Request::Transaction(transaction) => check_transaction(transaction),
            Request::Routine(routine) => check_routine(routine),
            Request::Once { id, write } => check_once(*id, write),
            Request::List { prefix, after, .. } => {
                check_length("prefix", prefix)?;
                after.as_ref().map_or(Ok(()), |after| check_length("key after AFTER", after))
            }
            Request::Script(call) => call.check(),
            Request::Login(credentials) => check_credentials(credentials),
            Request::HashPassword(password) => check_new_password(password.expose()),
            Request::Image { prefix } | Request::ExportImage { prefix } => check_length("prefix", prefix),
            Request::WriteGroup(group) if group.is_empty() => {
                Err(Error::new(ErrorCode::BadArguments, "the run has no write"))
            }
            Request::WriteGroup(_)
            | Request::Status
            | Request::OpenSession
            | Request::LeaseTimeLeft(_)
            | Request::Scrub
            | Request::Latency
            | Request::Load { .. }
            | Request::Slow(_)
            | Request::Trace(_)
            | Request::Snapshot { .. }
            | Request::ImageChunk { .. }
            | Request::WholeImage
            | Request::EtcdImage { .. }
            | Request::OfMember { .. }
            | Request::Log(_)
            | Request::Storage
            | Request::Report
            | Request::Members
            | Request::MembersBeforeStop { .. }
            | Request::Transfer { .. } => Ok(()),
            Request::ChangeMembers { change, .. } | Request::ChangeMembersWithReason { change, .. } => {
                check_change(change)
            }
        }
    }
}

fn check_operation(operation: &Operation) -> Result<(), Error> {
    match operation {
        Operation::Put { key, value } => {
            check_key(key)?;
            check_value(value)
        }
        Operation::Delete { key } => check_key(key),
    }
}

fn check_operations(operations: &[Operation]) -> Result<(), Error> {
    let count = operations.len();
    if count == 0 || count > WRITES_MAX {
        let message = format!("the list has {count} writes, and a list has 1 to {WRITES_MAX}; send several lists");
        return Err(Error::new(ErrorCode::BadArguments, message));
    }
    operations.iter().try_for_each(check_operation)?;
    let bytes: usize = operations.iter().map(Operation::cost_bytes).sum();
    if count > 1 && bytes > WRITES_BYTES_MAX {
        let message = format!("the list has {bytes} bytes, the limit is {WRITES_BYTES_MAX}; send several lists");
        return Err(Error::new(ErrorCode::BadArguments, message));
    }
    Ok(())
}

/// Every node repeats this check when it applies a transaction. So the check must never become stricter.
#[doc(hidden)]
pub fn check_transaction(transaction: &Transaction) -> Result<(), Error> {
    transaction.conditions.iter().try_for_each(check_condition)?;
    transaction.actions().try_for_each(check_action)?;
    check_size(transaction.parts(), transaction.cost_bytes())
}

/// Every node repeats this check when it applies a routine. So the check must never become stricter.
#[doc(hidden)]
pub fn check_routine(routine: &Routine) -> Result<(), Error> {
    routine.try_each_operand(|operand| match operand {
        Operand::Key(key) => check_key(key),
        Operand::Value(value) => check_value(value),
        Operand::Range(range) => check_range(range),
    })?;
    let bad_arguments = |message| Error::new(ErrorCode::BadArguments, message);
    match routine.root() {
        Instruction::ChangeAccess(change) => change.check().map_err(bad_arguments)?,
        Instruction::DescribeAccess(query) => query.check().map_err(bad_arguments)?,
        Instruction::Survey(prefix) => check_length("prefix", prefix)?,
        Instruction::DeleteList(part) if part.keys.is_empty() => {
            return Err(bad_arguments("a part of a list needs at least one key".to_string()));
        }
        _ if routine.demands().is_about_access => {
            return Err(bad_arguments("a command for users or roles can't be part of a transaction".to_string()));
        }
        _ => {}
    }
    let &RoutineBounds { parts, depth, cost_bytes, .. } = routine.demands();
    for (count, what, limit) in [
        (parts, "steps", ROUTINE_PARTS_MAX),
        (depth, "nested levels", ROUTINE_DEPTH_MAX),
        (cost_bytes, "bytes", TRANSACTION_BYTES_MAX),
    ] {
        if count > limit {
            let message = format!("the command or transaction has {count} {what}, the limit is {limit}; split it");
            return Err(Error::new(ErrorCode::TransactionTooLarge, message));
        }
    }
    Ok(())
}

/// A session keeps the result of its routine, so the result has the limit of a transaction's. Every node repeats this check.
#[doc(hidden)]
pub fn check_numbered_routine(routine: &Routine) -> Result<(), Error> {
    let demands = routine.demands();
    if !demands.writes {
        return Err(Error::new(ErrorCode::BadArguments, "only writes and transactions get a number in a session"));
    }
    if let Instruction::DeleteList(_) = routine.root() {
        return Err(Error::new(
            ErrorCode::BadArguments,
            "a session can't keep the result of a list's delete; use no session",
        ));
    }
    if demands.compares_in_slices {
        let message = "a session can't keep the result of a comparison in slices; use no session";
        return Err(Error::new(ErrorCode::BadArguments, message));
    }
    if demands.reply_bytes + demands.parts * FOUND_OVERHEAD_BYTES > TRANSACTION_ANSWER_BYTES_MAX {
        let message = format!(
            "the command may read more than the {TRANSACTION_ANSWER_BYTES_MAX} bytes that a session keeps; read one key at \
             most, or use no session"
        );
        return Err(Error::new(ErrorCode::ResultTooLarge, message));
    }
    Ok(())
}

/// Checks the number of a transaction's conditions and actions, and its bytes.
#[doc(hidden)]
pub fn check_size(parts: usize, bytes: usize) -> Result<(), Error> {
    if parts > TRANSACTION_KEYS_MAX {
        let message = format!(
            "the transaction has {parts} conditions and operations, the limit is {TRANSACTION_KEYS_MAX}; split it"
        );
        return Err(Error::new(ErrorCode::TooManyKeys, message));
    }
    if bytes > TRANSACTION_BYTES_MAX {
        let message = format!(
            "the transaction has {bytes} bytes with its conditions, the limit is {TRANSACTION_BYTES_MAX}; split it, \
             or compare revisions in place of values"
        );
        return Err(Error::new(ErrorCode::TransactionTooLarge, message));
    }
    Ok(())
}

#[doc(hidden)]
pub fn check_condition(condition: &Condition) -> Result<(), Error> {
    check_key(&condition.key)?;
    if let Expected::Value(_, value) = &condition.expected { check_value(value) } else { Ok(()) }
}

fn check_action(action: &Action) -> Result<(), Error> {
    match action {
        Action::PutExpiring { key, value, lifetime: Lifetime::Ttl(ttl) } => {
            check_key(key).and_then(|()| check_value(value)).and_then(|()| check_ttl(*ttl))
        }
        Action::Put { key, value } | Action::PutExpiring { key, value, .. } => {
            check_key(key).and_then(|()| check_value(value))
        }
        Action::Delete { key } | Action::Add { key, .. } | Action::Get { key } => check_key(key),
        Action::DeleteRange(range) | Action::Scan(Scan { range, .. }) => check_range(range),
    }
}

/// Every node repeats this check when it applies the command.
#[doc(hidden)]
pub fn check_lease(command: LeaseCommand) -> Result<(), Error> {
    if let LeaseCommand::Grant { ttl } = command { check_ttl(ttl) } else { Ok(()) }
}

fn check_ttl(ttl: Duration) -> Result<(), Error> {
    if (TTL_MIN..=TTL_MAX).contains(&ttl) {
        return Ok(());
    }
    let [ttl, least, most] = [ttl, TTL_MIN, TTL_MAX].map(time_text);
    Err(Error::new(ErrorCode::BadArguments, format!("the time to live is {ttl}; use one from {least} to {most}")))
}

/// A bound may have one zero byte more than a key: the range after the longest key begins there.
fn check_range(range: &KeyRange) -> Result<(), Error> {
    let mut bounds = [&range.start].into_iter().chain(&range.end);
    bounds.try_for_each(|bound| check_length("prefix or bound of the range", bound.trim_suffix(&[0])))
}

fn check_watch_set(call: &crate::WatchSetCall) -> Result<(), Error> {
    let (watches, watches_max) =
        (call.add.len().max(call.remove.len()), raftkv_base::limits::WATCH_SET_CALL_WATCHES_MAX);
    if watches > watches_max {
        let message = format!("a request adds or removes {watches} watches, the limit is {watches_max}; send several");
        return Err(Error::new(ErrorCode::BadArguments, message));
    }
    call.add.iter().try_for_each(|(_, watch)| check_range(&watch.range))
}

fn check_once(WriteId { session, number, confirmed }: WriteId, write: &Request) -> Result<(), Error> {
    let refuse = |code, message: &str| Err(Error::new(code, message));
    if let Request::Once { .. } = write {
        return refuse(ErrorCode::BadArguments, "the write has two numbers in a session; give it one");
    }
    if let Request::Routine(routine) = write {
        check_numbered_routine(routine)?;
    } else if !write.describe().fits_session() {
        return refuse(ErrorCode::BadArguments, "only writes and transactions get a number in a session");
    }
    if session.0 == 0 {
        return refuse(ErrorCode::SessionExpired, "no session has the id 0; open a session, and use its id");
    }
    if number <= confirmed {
        let message = format!("the write has the number {number}; use a number above {confirmed}");
        return refuse(ErrorCode::BadArguments, &message);
    }
    write.check()
}

fn check_credentials(Credentials { user, secret, .. }: &Credentials) -> Result<(), Error> {
    if user.len() > NAME_BYTES_MAX || secret.expose().len() > SECRET_BYTES_MAX {
        let message = format!("a name has at most {NAME_BYTES_MAX} bytes, and a password or token {SECRET_BYTES_MAX}");
        return Err(Error::new(ErrorCode::LoginFailed, message));
    }
    Ok(())
}

fn check_new_password(password: &[u8]) -> Result<(), Error> {
    if password.len() > PASSWORD_BYTES_MAX {
        let message = format!("the password has more than {PASSWORD_BYTES_MAX} bytes; use a shorter one, or a token");
        return Err(Error::new(ErrorCode::BadArguments, message));
    }
    Ok(())
}

fn check_change(change: &MemberChange) -> Result<(), Error> {
    match change.address().filter(|address| address.is_empty() || address.len() > ADDRESS_BYTES_MAX) {
        None => Ok(()),
        Some(address) => {
            let message = format!(
                "the address of the member has {} bytes, and it must have 1 to {ADDRESS_BYTES_MAX}; write HOST:PORT",
                address.len()
            );
            Err(Error::new(ErrorCode::BadArguments, message))
        }
    }
}

/// Checks a key that is to be written, read or deleted.
#[inline]
pub fn check_key(key: &[u8]) -> Result<(), Error> {
    if key.is_empty() {
        return Err(Error::new(ErrorCode::BadArguments, "the key is empty; a key has at least one byte"));
    }
    check_length("key", key)
}

#[doc(hidden)]
pub fn check_length(what: &str, key: &[u8]) -> Result<(), Error> {
    if key.len() > KEY_BYTES_MAX {
        let length = key.len();
        let message = format!("the {what} has {length} bytes, the limit is {KEY_BYTES_MAX}; use a shorter one");
        return Err(Error::new(ErrorCode::KeyTooLarge, message));
    }
    Ok(())
}

#[doc(hidden)]
#[inline]
pub fn check_value(value: &Bytes) -> Result<(), Error> {
    if value.len() > VALUE_BYTES_MAX {
        let length = value.len();
        let message = format!("the value has {length} bytes, the limit is {VALUE_BYTES_MAX}; store it in parts");
        return Err(Error::new(ErrorCode::ValueTooLarge, message));
    }
    Ok(())
}
