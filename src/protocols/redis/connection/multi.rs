//! Transactions. `WATCH` reads the revision, and `EXEC` checks that no later revision has changed a watched key.
//!
//! | state | command | next state |
//! |---|---|---|
//! | closed | `MULTI` | open |
//! | open, aborted | a command for the store | the same, with the command in the queue |
//! | open | an unknown command, wrong arity, a `SELECT` of no database, or a full queue | aborted |
//! | open, aborted | `EXEC`, `DISCARD`, `RESET` | closed, without watched keys; only an open queue runs |

use std::collections::BTreeMap;
use std::mem::take;

use bytes::Bytes;
use raftkv_api::{Error, ErrorCode, Instruction, Outcome, Request, RoutineCondition, check_key};
use raftkv_base::Revision;
use raftkv_base::limits::{TRANSACTION_BYTES_MAX, TRANSACTION_KEYS_MAX};

use super::{HandlerResult, PendingCommand, Resp, scripts};
use crate::commands::comparisons;
use crate::commands::databases::parse_number;
use crate::commands::plan::AnswerShape;
use crate::commands::table::{self, Handler, RespCommand};
use crate::resp::value::RespValue;
use crate::resp::words::held_bytes;

/// A command with its arguments.
pub type Queued = (&'static RespCommand, Vec<Bytes>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum MultiState {
    #[default]
    Closed,
    Open,
    /// Further commands are still queued, as in Redis, but `EXEC` runs none of them.
    Aborted,
}

/// The transaction of one connection, and its watched keys.
#[derive(Debug, Default)]
pub struct Multi {
    state: MultiState,
    queue: Vec<Queued>,
    /// Each key with the revision at which its `WATCH` ran.
    watched: BTreeMap<Bytes, Revision>,
    /// A `WATCH` has failed. A client that pipelines may not look at that error, and its transaction would run without
    /// the check. So `EXEC` fails too.
    has_failed_watch: bool,
    /// Memory of the queue and of the watched keys.
    bytes: usize,
}

impl Multi {
    pub fn is_open(&self) -> bool {
        self.state != MultiState::Closed
    }

    pub fn held_bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the answer to a command that the table has refused with `error`.
    pub fn on_wrong_command(&mut self, name: &[u8], error: RespValue) -> RespValue {
        if name.eq_ignore_ascii_case(b"exec") {
            *self = Multi::default();
            return RespValue::Error(
                "EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command".into(),
            );
        }
        self.abort(error)
    }

    pub fn abort(&mut self, error: RespValue) -> RespValue {
        if self.is_open() {
            self.state = MultiState::Aborted;
        }
        error
    }

    pub fn queue(&mut self, command: &'static RespCommand, arguments: &[Bytes]) -> Result<RespValue, RespValue> {
        match command.handler {
            // Redis would run the later commands in the wrong database.
            Handler::Select if let Err(error) = parse_number(&arguments[0]) => Err(self.abort(error)),
            Handler::Read(_) | Handler::Write(_) | Handler::Select | Handler::Scripting => {
                self.push(command, arguments)
            }
            _ => Err(self.abort(RespValue::error("Command not allowed inside a transaction"))),
        }
    }

    fn push(&mut self, command: &'static RespCommand, arguments: &[Bytes]) -> Result<RespValue, RespValue> {
        let count = self.queue.len() + 1;
        self.check_capacity(count, "commands", arguments, "split it, or send a pipeline without MULTI")
            .map_err(|error| self.abort(error))?;
        self.bytes += held_bytes(arguments);
        self.queue.push((command, arguments.to_vec()));
        Ok(RespValue::Simple("QUEUED"))
    }

    /// Bounds the memory of the transaction until `EXEC`, which checks the exact size. `counted` names the things of
    /// which there would be `count`.
    fn check_capacity(&self, count: usize, counted: &str, words: &[Bytes], way_out: &str) -> Result<(), RespValue> {
        let message = if count > TRANSACTION_KEYS_MAX {
            format!("a transaction has at most {TRANSACTION_KEYS_MAX} {counted}; {way_out}")
        } else if self.bytes + held_bytes(words) > 2 * TRANSACTION_BYTES_MAX {
            format!("a transaction has at most {TRANSACTION_BYTES_MAX} bytes; {way_out}")
        } else {
            return Ok(());
        };
        Err((&Error::new(ErrorCode::TransactionTooLarge, message)).into())
    }

    /// Takes the answer to the read of a `WATCH`, which names the present revision.
    pub fn on_watched(
        &mut self,
        keys: Vec<Bytes>,
        outcome: Result<&Outcome, RespValue>,
    ) -> Result<RespValue, RespValue> {
        let added = self.add_watched(keys, outcome);
        self.has_failed_watch |= added.is_err();
        added.map(|()| RespValue::OK)
    }

    fn add_watched(&mut self, mut keys: Vec<Bytes>, outcome: Result<&Outcome, RespValue>) -> Result<(), RespValue> {
        let Outcome::Routine(result) = outcome? else { return Err(RespValue::unexpected()) };
        keys.iter().try_for_each(|key| check_key(key)).map_err(|error| RespValue::from(&error))?;
        keys.retain(|key| !self.watched.contains_key(key));
        self.check_capacity(self.watched.len() + keys.len(), "watched keys", &keys, "watch fewer keys")?;
        self.bytes += held_bytes(&keys);
        self.watched.extend(keys.into_iter().map(|key| (key, result.revision)));
        Ok(())
    }
}

pub fn begin(resp: &mut Resp, _: &[Bytes]) -> HandlerResult {
    if resp.multi.is_open() {
        return Err(RespValue::error("MULTI calls can not be nested"));
    }
    resp.multi.state = MultiState::Open;
    Ok(resp.answer_now(&RespValue::OK))
}

pub fn discard(resp: &mut Resp, _: &[Bytes]) -> HandlerResult {
    if !resp.multi.is_open() {
        return Err(RespValue::error("DISCARD without MULTI"));
    }
    resp.multi = Multi::default();
    Ok(resp.answer_now(&RespValue::OK))
}

pub fn watch(resp: &mut Resp, keys: &[Bytes]) -> HandlerResult {
    if resp.multi.is_open() {
        return Err(RespValue::error("WATCH inside MULTI is not allowed"));
    }
    let (prefix, mut keys) = (resp.scope.database_prefix(), keys.to_vec());
    keys.iter_mut().for_each(|key| prefix.enter_key(key));
    // The empty routine only reads the present revision.
    resp.ask(Instruction::nothing().into(), PendingCommand::Watch(keys))
}

pub fn unwatch(resp: &mut Resp, _: &[Bytes]) -> HandlerResult {
    if resp.multi.is_open() {
        let (_, command) = table::named(b"unwatch").expect("the table has it");
        return resp.multi.push(command, &[]).map(|queued| resp.answer_now(&queued));
    }
    resp.multi = Multi::default();
    Ok(resp.answer_now(&RespValue::OK))
}

/// Joins the queued commands into one routine, whose conditions are the watched keys.
pub fn exec(resp: &mut Resp, _: &[Bytes]) -> HandlerResult {
    if !resp.multi.is_open() {
        return Err(RespValue::error("EXEC without MULTI"));
    }
    let Multi { state, queue, watched, has_failed_watch, .. } = take(&mut resp.multi);
    if state == MultiState::Aborted || has_failed_watch {
        return Err(RespValue::Error("EXECABORT Transaction discarded because of previous errors.".into()));
    }
    if queue.iter().any(|(command, _)| matches!(command.handler, Handler::Scripting)) {
        return scripts::run_transaction(resp, queue, watched.into_iter().collect());
    }
    let mut scope = resp.scope.clone();
    let plans = queue.iter().map(|(command, arguments)| {
        command.plan(arguments, &resp.host, &mut scope).expect("each queued command has a plan")
    });
    let (instructions, shapes): (Vec<_>, _) = plans.map(|plan| (plan.instruction, plan.shape)).unzip();
    comparisons::check_order(&instructions)?;
    let conditions = watched.into_iter().map(|(key, since)| RoutineCondition::Unchanged { key, since }).collect();
    let request = Request::from(Instruction::when(conditions, instructions));
    if let Err(Error { code: code @ ErrorCode::TransactionTooLarge, message }) = request.check() {
        return Err((&Error::new(code, format!("{message}, or send a pipeline without MULTI"))).into());
    }
    if scope.database == resp.scope.database {
        return resp.ask(request, PendingCommand::Shaped(AnswerShape::Exec(shapes)));
    }
    resp.ask(request, PendingCommand::ExecWithSelect(Box::new(AnswerShape::Exec(shapes)), scope.database))
}
