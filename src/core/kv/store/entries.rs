//! Applies the commands of a log entry in order. Pure.
//!
//! Each command takes these steps:
//! 1. The store works off the backlog of the command before.
//! 2. If the store has users, it checks the rights of the caller.
//! 3. If the command has a session that has run it before, the session answers with the kept result.
//! 4. Otherwise, `commands` or `single_key` runs the command.
//!
//! After the last command of each caller, the history notes the date and the author of the new revisions.

use raftkv_api::access::{Caller, Needs};
use raftkv_api::protobuf::{LoggedCommand, NumberedOperation};
use raftkv_api::{Action, Command, CommandKind, Operation, WriteId, Written, prefetch};
use raftkv_base::{Revision, SessionId};

use super::Store;
use crate::fingerprint::{fingerprint, operation_fingerprint};
use crate::history::metadata::AuthorId;
use crate::result::CommandResult;
use crate::tree::PREFETCHED_MAX;

impl Store {
    /// Runs a command of a client without a user, unless its session has run it before.
    pub fn apply(&mut self, command: &Command) -> CommandResult {
        self.apply_as(Caller::ANONYMOUS, command)
    }

    pub fn apply_as(&mut self, caller: Caller, command: &Command) -> CommandResult {
        let began = self.revisions.current();
        let author = if command.kind == CommandKind::Expire { AuthorId::EXPIRY } else { self.access.author_of(caller) };
        let mut result = self.begin_as(caller, command);
        self.revisions.note_metadata(began, author, &self.context);
        self.finish_command(Some(&mut result));
        result
    }

    /// Runs a command whose caller has been judged. It may leave a backlog.
    fn begin(&mut self, command: &Command) -> CommandResult {
        if command.session == 0 {
            return self.run(command);
        }
        let id =
            WriteId { session: SessionId(command.session), number: command.sequence, confirmed: command.confirmed };
        self.run_once(id, fingerprint(command), |store| store.run(command))
    }

    /// Like [`Store::begin`] with the general form. The key must be under no quota.
    #[inline(never)]
    fn write_numbered(&mut self, operation: &NumberedOperation<'_>) -> CommandResult {
        self.run_once(operation.id, operation_fingerprint(operation), |store| {
            let written = match operation.value {
                Some(value) => {
                    store.put(operation.key, value);
                    Written::Put
                }
                None => store.delete(operation.key),
            };
            CommandResult::Written { revision: store.revisions.current(), written: [written].into() }
        })
    }

    /// Calls `run`, unless the session refuses the write or has its result.
    #[inline(always)]
    fn run_once(
        &mut self,
        id: WriteId,
        fingerprint: u64,
        run: impl FnOnce(&mut Store) -> CommandResult,
    ) -> CommandResult {
        let result =
            self.sessions.answer_without_running(id, fingerprint, self.access.current().owner).unwrap_or_else(|| {
                let result = run(self);
                self.sessions.keep(id, fingerprint, &result);
                result
            });
        self.work.add_bytes(result.read_bytes());
        result
    }

    /// Applies the commands of an entry in order. Appends their results to `results`, if somebody waits for them. The last
    /// command may leave the store unsettled: see [`Store::settle_some`].
    #[inline]
    pub fn apply_all(&mut self, commands: &[LoggedCommand<'_>], results: Option<&mut Vec<CommandResult>>) {
        let began = self.revisions.current();
        // An envelope with callers begins with one. A change of users has an entry of its own.
        if self.access.rules().is_in_use() || commands.first().and_then(LoggedCommand::named_caller).is_some() {
            self.apply_authorized(commands, results);
        } else {
            self.apply_unchecked(commands, results);
            self.revisions.note_metadata(began, author_without_caller(commands), &self.context);
        }
    }

    /// Applies commands that need no check of their caller.
    ///
    /// The store prefetches the records of several commands together, so that their cache misses overlap. A busy node has
    /// such misses with few keys too, because the history and the other threads empty the processor's cache.
    fn apply_unchecked(&mut self, commands: &[LoggedCommand<'_>], mut results: Option<&mut Vec<CommandResult>>) {
        for chunk in commands.chunks(PREFETCHED_MAX) {
            let paths = if chunk.len() > 1 && prefetch::IS_KNOWN {
                self.records.tree().prefetch(chunk.iter().map(|command| first_key(command).unwrap_or_default()))
            } else {
                Default::default()
            };
            for (command, path) in chunk.iter().zip(paths) {
                self.settle();
                self.records.set_next_path(path);
                match (command, &mut results) {
                    (LoggedCommand::Simple(write), results) => {
                        let began = self.revisions.current();
                        let result = self.write_simple(write);
                        if let Some(results) = results {
                            results.push(self.result_of(result, began));
                        }
                    }
                    (LoggedCommand::Numbered(operation), Some(results)) => results.push(self.write_numbered(operation)),
                    (LoggedCommand::Numbered(operation), None) => drop(self.write_numbered(operation)),
                    (LoggedCommand::Other(command), Some(results)) => results.push(self.begin(command)),
                    (LoggedCommand::Other(command), None) => drop(self.begin(command)),
                }
            }
        }
    }

    /// Applies each command in the name of its caller. A store whose users have never changed does not come here.
    fn apply_authorized(&mut self, mut commands: &[LoggedCommand<'_>], mut results: Option<&mut Vec<CommandResult>>) {
        let mut caller = Caller::ANONYMOUS;
        let (mut began, mut author) = (self.revisions.current(), author_without_caller(commands));
        while let Some(first) = commands.first() {
            let free = self.access.free_writes(caller, commands, &self.expiries);
            if free > 0 {
                self.apply_unchecked(&commands[..free], results.as_deref_mut());
            } else if let Some(named) = first.named_caller() {
                self.revisions.note_metadata(began, author, &self.context);
                began = self.revisions.current();
                author = self.access.author_of(named);
                caller = named;
            } else {
                let result = match first {
                    LoggedCommand::Simple(write) => self.begin_as(caller, &write.to_command()),
                    LoggedCommand::Numbered(operation) if self.access.quotas().prefix_of(operation.key).is_none() => {
                        self.run_as(caller, &operation.without_session(), |store| store.write_numbered(operation))
                    }
                    LoggedCommand::Numbered(operation) => self.begin_as(caller, &operation.to_command()),
                    LoggedCommand::Other(command) => self.begin_as(caller, command),
                };
                if let Some(results) = &mut results {
                    results.push(result);
                }
            }
            commands = &commands[free.max(1)..];
        }
        self.revisions.note_metadata(began, author, &self.context);
    }

    fn begin_as(&mut self, caller: Caller, command: &Command) -> CommandResult {
        self.run_as(caller, command, |store| store.begin(command))
    }

    /// The check comes before the session, so that a kept result never outlives its right.
    fn run_as(
        &mut self,
        caller: Caller,
        command: &impl Needs,
        run: impl FnOnce(&mut Store) -> CommandResult,
    ) -> CommandResult {
        self.settle();
        if let Err(denial) = self.access.admit(caller, command, &self.expiries) {
            return CommandResult::Denied(Box::new(denial));
        }
        let result = run(self);
        self.access.release();
        result
    }

    /// Like [`Store::apply_all`], but stops as soon as the store has the revision `last`, even in the middle of a list. Rights
    /// and quotas still judge the whole list. After such a stop, no further command may be applied. Only the restore of a
    /// continuous backup calls this, never a node.
    pub fn apply_until(&mut self, commands: Vec<LoggedCommand<'_>>, last: Revision) {
        self.revisions.stop_at(Some(last));
        // The command that has named the present caller, and then the next command.
        let mut step = Vec::with_capacity(2);
        for command in commands {
            if self.revisions.current() >= last {
                break;
            }
            if command.named_caller().is_some() {
                step = vec![command];
                continue;
            }
            step.push(command);
            self.apply_all(&step, None);
            self.finish_command(None);
            step.pop();
        }
        self.revisions.stop_at(None);
    }
}

/// The leader gives each expiry an entry of its own.
#[inline]
fn author_without_caller(commands: &[LoggedCommand<'_>]) -> AuthorId {
    if LoggedCommand::is_expiry(commands) { AuthorId::EXPIRY } else { AuthorId::ANONYMOUS }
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

#[cfg(test)]
mod tests {
    use super::*;

    fn puts(kind: CommandKind, keys: &[&'static str]) -> LoggedCommand<'static> {
        let operations = keys.iter().map(|key| Operation::Put { key: (*key).into(), value: "v".into() }).collect();
        Command { kind, operations, ..Command::default() }.into()
    }

    #[test]
    fn a_list_stops_after_any_operation_and_an_atomic_command_does_not() {
        for (last, keys) in [(0, 0), (1, 2), (2, 3), (3, 4), (4, 5), (5, 6), (9, 6)] {
            let mut store = Store::new();
            let (together, list) = (puts(CommandKind::Plain, &["a", "b"]), puts(CommandKind::List, &["c", "d", "e"]));
            store.apply_until(vec![together, list, puts(CommandKind::Plain, &["f"])], Revision(last));
            assert_eq!((store.view().revision(), store.view().len()), (Revision(last.min(5)), keys));
        }
    }
}
