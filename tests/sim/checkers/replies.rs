//! Each client gets its own answer: the log has, at the revision of the answer, what the answer says. A write that was
//! certainly refused never happens, and no write happens twice.

use raftkv_api::Written;

use crate::prelude::*;

const PROPERTY: &str = "no answer goes to the wrong client";
const ONCE: &str = "each write happens at most once, and a refused write never";

/// The plain writes of the committed log.
#[derive(Default)]
pub struct Replies {
    writes: BTreeMap<Revision, (Operation, Written)>,
    /// The revision of each value. Values are unique in a run.
    put_at: BTreeMap<Bytes, Revision>,
}

impl Replies {
    /// The model has run a plain write, or a list of them.
    pub fn on_committed(&mut self, operations: &[Operation], outcome: &Outcome) -> Verdict {
        let (last, written) = match outcome {
            Outcome::Put { revision } => (revision, vec![Written::Put]),
            Outcome::Deleted { revision, existed } => (revision, vec![Written::Deleted { existed: *existed }]),
            Outcome::Writes { revision, written } => (revision, written.clone()),
            other => unreachable!("{other:?} answers no plain write"),
        };
        let revisions = (last.0 + 1 - operations.len() as u64..).map(Revision);
        let mut writes = revisions.zip(operations).zip(written);
        writes.try_for_each(|((revision, operation), written)| self.on_write(revision, operation.clone(), written))
    }

    fn on_write(&mut self, revision: Revision, operation: Operation, written: Written) -> Verdict {
        self.writes.insert(revision, (operation.clone(), written));
        let Operation::Put { value, .. } = operation else { return Ok(()) };
        let before = self.put_at.insert(value.clone(), revision);
        ensure(ONCE, before.is_none(), || {
            format!("{} was put at revision {} and again at {revision}", shown(&value), before.unwrap_or_default())
        })
    }

    pub fn revision_of_put(&self, value: &Bytes) -> Option<Revision> {
        self.put_at.get(value).copied()
    }

    /// The client was told that this put was certainly not applied.
    pub fn check_refused(&self, value: &Bytes) -> Verdict {
        ensure(ONCE, !self.put_at.contains_key(value), || {
            format!("the put of {} was certainly refused, but happened", shown(value))
        })
    }

    /// Compares the answer to `asked` with the log, at the revision that the answer names.
    pub fn on_reply(&self, model: &Model, asked: &Request, outcome: &Outcome) -> Verdict {
        let revision = revision_of(outcome).unwrap_or_default();
        ensure(PROPERTY, revision <= model.revision(), || {
            format!("{outcome:?} is of a revision that is not committed")
        })?;
        let logged = self.writes.get(&revision);
        let holds = match (asked, outcome) {
            (Request::Write(operation), Outcome::Put { .. }) => logged.is_some_and(|(found, _)| found == operation),
            (Request::Write(operation), Outcome::Deleted { existed, .. }) => {
                logged.is_some_and(|found| *found == (operation.clone(), Written::Deleted { existed: *existed }))
            }
            (Request::Write(_), _) => false,
            (read, _) => model.gives(read, revision, outcome),
        };
        ensure(PROPERTY, holds, || {
            format!("{asked:?} was answered {outcome:?}; at that revision the log has {logged:?}")
        })
    }
}

pub fn revision_of(outcome: &Outcome) -> Option<Revision> {
    match outcome {
        Outcome::Put { revision }
        | Outcome::Deleted { revision, .. }
        | Outcome::Value { revision, .. }
        | Outcome::Scanned { revision, .. }
        | Outcome::TimeLeft { revision, .. }
        | Outcome::Keys { revision, .. } => Some(*revision),
        Outcome::Routine(result) => Some(result.revision),
        // The writes of a list are checked one by one. Other answers do not depend on the stored data.
        _ => None,
    }
}

fn shown(value: &Bytes) -> String {
    let end = value.iter().position(|byte| *byte == b'.').unwrap_or(value.len()).min(40);
    String::from_utf8_lossy(&value[..end]).into_owned()
}
