//! Applies the commands of a log entry in order. Pure.
//!
//! 1. [`Store::apply_all`] finds the caller of each command. The history records the caller as the author of the new revisions.
//! 2. [`Store::dispatch`] chooses between a command's compact form, which borrows from the entry, and its general form.
//! 3. [`Store::execute`] checks the rights, consults the session, and runs the command.

use raftkv_api::access::{Caller, Needs};
use raftkv_api::protobuf::{LoggedCommand, NumberedOperation};
use raftkv_api::{Action, Command, Operation, WriteId, Written, prefetch};
use raftkv_base::SessionId;

use super::Store;
use crate::apply::ReadsBetweenCommands;
use crate::fingerprint::{fingerprint, operation_fingerprint};
use crate::history::metadata::AuthorId;
use crate::result::CommandResult;
use crate::tree::PREFETCHED_MAX;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Authorization {
    /// The command is known to be allowed, and no quota covers its keys.
    Granted,
    /// The store must still check the quotas, and the rights of this caller.
    Pending(Caller),
}

impl Store {
    /// Applies the commands of an entry in order. Appends their results to `results`, if a client waits for them. The last
    /// command may leave a backlog: see [`Store::settle_some`].
    #[inline]
    pub fn apply_all(&mut self, commands: &[LoggedCommand<'_>], results: Option<&mut Vec<CommandResult>>) {
        self.apply_with_reads(commands, results, None);
    }

    /// Like [`Store::apply_all`], and answers the `reads` at their positions. With reads, `results` must be an empty list.
    #[inline]
    pub(crate) fn apply_with_reads(
        &mut self,
        mut commands: &[LoggedCommand<'_>],
        mut results: Option<&mut Vec<CommandResult>>,
        mut reads: Option<&mut dyn ReadsBetweenCommands>,
    ) {
        if !self.context.is_from_redis() {
            self.redis_only.on_other_commands(|| commands.iter().any(LoggedCommand::may_put));
        }
        // This holds for the whole entry: an entry with callers begins with a caller, and a change of the users has its own entry.
        let has_users =
            self.access.rules().is_in_use() || commands.first().and_then(LoggedCommand::named_caller).is_some();
        let mut caller = Caller::ANONYMOUS;
        let mut author = if LoggedCommand::is_expiry(commands) { AuthorId::EXPIRY } else { AuthorId::ANONYMOUS };
        let mut author_since = self.revisions.current();
        while let Some(first) = commands.first() {
            let mut series = commands;
            if let (Some(reads), Some(results)) = (reads.as_deref_mut(), results.as_deref())
                && let Some(next_read) = self.answer_reads_at(results.len(), reads)
            {
                series = &series[..series.len().min(next_read - results.len())];
            }
            // Most commands need no check of their own, so the store applies a series of them together.
            let granted =
                if has_users { self.access.count_granted(caller, series, &self.expiries) } else { series.len() };
            if granted > 0 {
                self.prefetch_and_dispatch(&commands[..granted], results.as_deref_mut());
                commands = &commands[granted..];
                continue;
            }
            if let Some(next_caller) = first.named_caller() {
                // This command only names the caller of the following commands. The revisions so far belong to the previous caller.
                self.revisions.note_metadata(author_since, author, &self.context);
                caller = next_caller;
                self.context.on_caller(caller);
                author = self.access.author_of(caller);
                author_since = self.revisions.current();
            } else {
                self.dispatch(first, Authorization::Pending(caller), results.as_deref_mut());
            }
            commands = &commands[1..];
        }
        self.revisions.note_metadata(author_since, author, &self.context);
    }

    /// Answers the reads that come after `position` commands. Returns the position of the next read.
    fn answer_reads_at(&mut self, position: usize, reads: &mut dyn ReadsBetweenCommands) -> Option<usize> {
        while reads.next_position()? == position {
            self.settle();
            reads.reply_to_next(self.view());
        }
        reads.next_position()
    }

    /// Prefetches the records of several commands together, so that their cache misses overlap. A busy node has such misses
    /// with few keys too, because the history and the other threads empty the processor's cache.
    fn prefetch_and_dispatch(&mut self, granted: &[LoggedCommand<'_>], mut results: Option<&mut Vec<CommandResult>>) {
        for chunk in granted.chunks(PREFETCHED_MAX) {
            let paths = if chunk.len() > 1 && prefetch::IS_KNOWN {
                self.records.tree().prefetch(chunk.iter().map(|command| first_key(command).unwrap_or_default()))
            } else {
                Default::default()
            };
            for (command, path) in chunk.iter().zip(paths) {
                // The fast path skips `execute`, so the previous command's backlog must end here.
                self.settle();
                self.records.set_next_path(path);
                self.dispatch(command, Authorization::Granted, results.as_deref_mut());
            }
        }
    }

    /// Applies one command in its cheapest form. Only the general form, a [`Command`], enforces quotas.
    #[inline(always)]
    fn dispatch(
        &mut self,
        command: &LoggedCommand<'_>,
        authorization: Authorization,
        results: Option<&mut Vec<CommandResult>>,
    ) {
        let is_granted = authorization == Authorization::Granted;
        let result = match command {
            // The fast path. A simple write has no session, so `execute` would have nothing to check.
            LoggedCommand::Simple(write) if is_granted => {
                let began = self.revisions.current();
                let result = self.write_simple(write);
                self.context.on_simple_write();
                if let Some(results) = results {
                    results.push(self.result_of(result, began));
                }
                return;
            }
            LoggedCommand::Simple(write) => self.execute(&write.to_command(), authorization),
            LoggedCommand::Numbered(write) if is_granted || self.access.quotas().prefix_of(write.key).is_none() => {
                self.execute(write, authorization)
            }
            LoggedCommand::Numbered(write) => self.execute(&write.to_command(), authorization),
            LoggedCommand::Other(command) => self.execute(command.as_ref(), authorization),
        };
        self.context.on_result(&result);
        if let Some(results) = results {
            results.push(result);
        }
    }

    /// Takes one command through all its steps. The command may leave a backlog.
    #[inline(never)]
    pub(super) fn execute(&mut self, command: &impl Executable, authorization: Authorization) -> CommandResult {
        // 1. Finish the backlog of the previous command.
        self.settle();
        // 2. Check the rights before the session, so that a caller who has lost a right can't fetch a stored result.
        if let Authorization::Pending(caller) = authorization
            && let Err(denial) = self.access.admit(caller, command, &self.expiries)
        {
            return CommandResult::Denied(Box::new(denial));
        }
        // 3. Run the command, unless its session has run it before.
        let result = match command.write_id() {
            Some(id) => self.run_in_session(id, command),
            None => command.run_on(self),
        };
        self.access.release();
        result
    }

    /// Makes a write idempotent: the session stores the first result, and answers each retry with that result.
    #[inline(always)]
    fn run_in_session(&mut self, id: WriteId, command: &impl Executable) -> CommandResult {
        let fingerprint = command.fingerprint();
        let stored_or_refused = self.sessions.answer_without_running(id, fingerprint, self.access.current().owner);
        let result = stored_or_refused.unwrap_or_else(|| {
            let result = command.run_on(self);
            self.sessions.keep(id, fingerprint, &result);
            result
        });
        self.work.add_bytes(result.read_bytes());
        result
    }
}

/// A form of a command. Both forms of the same command must have the same fingerprint, effect and result.
pub(super) trait Executable: Needs {
    /// `None`: the command has no session.
    fn write_id(&self) -> Option<WriteId>;
    fn fingerprint(&self) -> u64;
    fn run_on(&self, store: &mut Store) -> CommandResult;
}

impl Executable for Command {
    fn write_id(&self) -> Option<WriteId> {
        let id = WriteId { session: SessionId(self.session), number: self.sequence, confirmed: self.confirmed };
        (self.session != 0).then_some(id)
    }

    fn fingerprint(&self) -> u64 {
        fingerprint(self)
    }

    fn run_on(&self, store: &mut Store) -> CommandResult {
        store.run(self)
    }
}

impl Executable for NumberedOperation<'_> {
    fn write_id(&self) -> Option<WriteId> {
        Some(self.id)
    }

    fn fingerprint(&self) -> u64 {
        operation_fingerprint(self)
    }

    #[inline(always)]
    fn run_on(&self, store: &mut Store) -> CommandResult {
        let written = match self.value {
            Some(value) => {
                store.put(self.key, value);
                Written::Put
            }
            None => store.delete(self.key),
        };
        CommandResult::Written { revision: store.revisions.current(), written: [written].into() }
    }
}

#[inline]
fn first_key<'a>(command: &'a LoggedCommand<'_>) -> Option<&'a [u8]> {
    let command = match command {
        LoggedCommand::Simple(write) => return Some(write.key()),
        LoggedCommand::Numbered(operation) => return Some(operation.key),
        LoggedCommand::Other(command) => command,
    };
    match command.transaction() {
        Some(transaction) => transaction.then.first().and_then(Action::key).map(|key| &key[..]),
        None => command.operations.first().map(Operation::key),
    }
}
