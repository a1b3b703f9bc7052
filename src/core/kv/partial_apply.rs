//! Applies the commands of an entry only up to a revision, for the restore of a continuous backup. A node never does this. Pure.

use raftkv_api::Operation;
use raftkv_api::protobuf::LoggedCommand;
use raftkv_base::Revision;

use super::store::Store;

impl Store {
    /// Like [`Store::apply_all`], but stops as soon as the store has the revision `last`, even in the middle of a list. Rights
    /// and quotas still judge the whole list. After such a stop, no further command may be applied.
    pub fn apply_until(&mut self, commands: Vec<LoggedCommand<'_>>, last: Revision) {
        self.last_revision = Some(last);
        // The command that has named the present caller, and then the next command.
        let mut step = Vec::with_capacity(2);
        for command in commands {
            if self.revision >= last {
                break;
            }
            if command.named_caller().is_some() {
                step = vec![command];
                continue;
            }
            step.push(command);
            self.apply_all(&step, None);
            self.settle();
            step.pop();
        }
        self.last_revision = None;
    }

    /// The operations of a list that take effect. Each of them makes one revision.
    #[inline]
    pub(super) fn wanted_part<'a>(&self, list: &'a [Operation]) -> &'a [Operation] {
        let Some(last) = self.last_revision else { return list };
        &list[..(last.0 - self.revision.0).min(list.len() as u64) as usize]
    }
}

#[cfg(test)]
mod tests {
    use raftkv_api::{Command, CommandKind};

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
