//! Lets a range delete that stands alone remove any number of keys. Pure; runs on the consensus thread.
//!
//! Clients send such a delete as a transaction, whose limit on keys is part of the log's format. The leader logs the
//! instruction [`Instruction::Clear`] instead, like etcd's DeleteRange. The client gets the reply of a transaction.
//!
//! A session recognizes a repeated write by its logged form. So the form must not depend on the number of keys, which
//! the first copy changes, nor on which member leads.

use std::sync::Arc;

use raftkv_api::{
    Action, ActionResult, Command, CommandKind, Error, ErrorCode, Instruction, InstructionResult, Outcome, ReplyResult,
    Routine, Transaction, TransactionResult,
};
use raftkv_base::limits::MARKED_LEASES_LEVEL;
use raftkv_kv::CommandResult;

use crate::cluster::levels::level_in_log;
use crate::context::TurnContext;
use crate::reply;
use crate::state_machine::StateMachine;

/// Whether the applied state shows the form of each earlier copy of a write. Unapplied entries of an earlier leader may
/// hold a copy in either form, or raise the level. And a transaction may precede this leader's unapplied entry for the level.
pub fn can_choose_form(turn: &TurnContext) -> bool {
    turn.state.has_applied_own_entry(&turn.cluster) && level_in_log(&turn.cluster) == turn.cluster.level()
}

/// Every leader lifts the limit from this level on. Only a full disk keeps old data below it, and the delete must then still work.
pub const LARGE_RANGE_DELETES_LEVEL: u32 = MARKED_LEASES_LEVEL;

/// Gives a lone range delete the form without a limit. Returns whether it has changed `command`.
pub fn lift_limit(command: &mut Command, state: &StateMachine) -> bool {
    let Some(range) = command.transaction().and_then(Transaction::lone_range_delete) else { return false };
    // An earlier copy has run as a transaction: in a write group, or in the log of an older release.
    if state.store().view().has_kept_result(command) {
        return false;
    }
    command.kind = CommandKind::Routine(Arc::new(Routine::new(Instruction::Clear(range.clone()))));
    true
}

/// The reverse of [`lift_limit`].
pub fn restore(command: &mut Command) {
    if let Some(Instruction::Clear(range)) = command.routine().map(Routine::root) {
        command.kind = CommandKind::Transaction(Arc::new(Transaction::new().then(Action::DeleteRange(range.clone()))));
    }
}

/// The reply to a command that [`lift_limit`] has changed.
#[cold]
pub fn reply(result: CommandResult) -> ReplyResult {
    let Outcome::Routine(routine) = reply::for_command(result)? else { return Err(Error::unexpected_reply()) };
    let InstructionResult::Number(count) = routine.returned else { return Err(Error::unexpected_reply()) };
    let results = vec![ActionResult::DeletedRange { count: count.unsigned_abs() }];
    Ok(Outcome::Transaction(Box::new(TransactionResult { revision: routine.revision, unmet: None, results })))
}

/// Adds the way out to the refusal of a transaction whose ranges have too many keys.
#[cold]
pub fn with_advice(mut refusal: Error) -> Error {
    if refusal.code == ErrorCode::TooManyKeys {
        refusal.message += "; a range delete without conditions and other operations has no limit";
    }
    refusal
}
