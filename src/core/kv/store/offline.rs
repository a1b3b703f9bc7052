//! Applies commands outside a running node: in a restore, a test or a benchmark. These calls leave no backlog. Pure.

use raftkv_api::access::Caller;
use raftkv_api::protobuf::LoggedCommand;
use raftkv_api::{Command, CommandKind};
use raftkv_base::Revision;

use super::Store;
use super::entries::Authorization;
use crate::history::metadata::AuthorId;
use crate::result::CommandResult;

impl Store {
    /// Applies a command of a client without a user.
    pub fn apply(&mut self, command: &Command) -> CommandResult {
        self.apply_as(Caller::ANONYMOUS, command)
    }

    pub fn apply_as(&mut self, caller: Caller, command: &Command) -> CommandResult {
        let began = self.revisions.current();
        let author = if command.kind == CommandKind::Expire { AuthorId::EXPIRY } else { self.access.author_of(caller) };
        self.context.on_caller(caller);
        self.redis_only.on_other_commands(|| command.may_grow());
        let mut result = self.execute(command, Authorization::Pending(caller));
        self.context.on_result(&result);
        self.revisions.note_metadata(began, author, &self.context);
        self.finish_command(Some(&mut result));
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

#[cfg(test)]
mod tests {
    use raftkv_api::protobuf::{encode_envelope, read_envelope};
    use raftkv_api::{Envelope, Expiry, Instruction, Operation, Request, RoutineCondition};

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

    fn put_if(conditions: Vec<RoutineCondition>, key: &'static str) -> LoggedCommand<'static> {
        let put = Instruction::Put { key: key.into(), value: "v".into(), expiry: Expiry::Never };
        Command::from_write(Request::from(Instruction::when(conditions, vec![put]))).into()
    }

    #[test]
    fn a_routine_follows_only_a_held_routine_of_its_own_entry_and_caller_also_in_a_restore() {
        let chained = |key| put_if(vec![RoutineCondition::PreviousHeld], key);
        let caller = |caller| LoggedCommand::from(Command::from(CommandKind::Caller(caller)));
        let commands = vec![Operation::Put { key: "a".into(), value: "v".into() }.into()];
        let encoded = encode_envelope(&Envelope { version: 1, commands, ..Envelope::default() });
        let simple_put = || read_envelope(&encoded).unwrap().commands.remove(0);
        assert!(matches!(simple_put(), LoggedCommand::Simple(_)));
        let applications: [fn(&mut Store, Vec<LoggedCommand<'_>>); 2] =
            [|store, entry| store.apply_all(&entry, None), |store, entry| store.apply_until(entry, Revision(99))];
        for apply in applications {
            let mut store = Store::new();
            for entry in [
                vec![caller(Caller::NODE), put_if(Vec::new(), "a"), chained("b"), chained("c")],
                vec![caller(Caller::NODE), chained("after the entry's start")],
                vec![put_if(vec![RoutineCondition::Absent("a".into())], "a"), chained("after a failure")],
                vec![put_if(Vec::new(), "a"), simple_put(), chained("after a put")],
                vec![
                    caller(Caller::NODE),
                    put_if(Vec::new(), "d"),
                    caller(Caller::ANONYMOUS),
                    chained("after another caller"),
                ],
            ] {
                store.on_time(1);
                apply(&mut store, entry);
            }
            assert!(["a", "b", "c", "d"].iter().all(|key| store.view().get(key.as_bytes()).is_some()));
            assert_eq!(store.view().len(), 4);
        }
    }
}
