//! The audit log names each key and each change of the users that the model has seen, with the right user, and no failed write.
//! Two nodes that record events for an entry record the same ones, also after a restart.

use raftkv_api::access::AccessChange;
use raftkv_interthread::audit::{AuditEvent, Detail, EventTime};

use crate::prelude::*;

/// A command that has succeeded in the model.
#[derive(Debug)]
pub struct ModelledWrite {
    user: Option<String>,
    revision: Revision,
    changed_keys: Vec<Bytes>,
    changes_users: bool,
}

fn detail<'a>(event: &'a AuditEvent, wanted: &str) -> Option<&'a Detail> {
    event.details.iter().find(|(name, _)| *name == wanted).map(|(_, detail)| detail)
}

/// The revocation of a lease stands for its keys.
fn names_key(event: &AuditEvent, key: &Bytes) -> bool {
    let bound = |name| if let Some(Detail::Key(bound)) = detail(event, name) { Some(bound) } else { None };
    let is_in_range = bound("from").is_some_and(|from| from <= key) && bound("before").is_none_or(|end| key < end);
    bound("key") == Some(key) || is_in_range || detail(event, "lease").is_some()
}

impl ModelledWrite {
    /// Describes the command that `model` has just run. A repeated write names the `revision` of its first copy.
    pub fn last_of(model: &Model, caller: Caller, revision: Revision, root: Option<&Instruction>) -> ModelledWrite {
        let user = model.latest.users.user_of(caller).map(|user| user.name.clone());
        let user = user.or_else(|| (caller == Caller::NODE).then(|| "(node)".to_string()));
        let mut changed_keys = model.changed_keys.clone();
        // The audit log names the keys of a list with their own parts.
        if let Some(Instruction::DeleteList(part)) = root {
            changed_keys.retain(|key| part.keys.contains(key));
        }
        let changes_users = matches!(root, Some(Instruction::ChangeAccess(change)) if !matches!(**change, AccessChange::SetSigningKey(_)));
        ModelledWrite { user, revision, changed_keys, changes_users }
    }

    fn has_caused(&self, event: &AuditEvent) -> bool {
        event.user == self.user && detail(event, "revision") == Some(&Detail::Number(self.revision.0))
    }

    fn is_named_by(&self, events: &[AuditEvent]) -> bool {
        let own = Vec::from_iter(events.iter().filter(|event| self.has_caused(event)));
        self.changed_keys.iter().all(|key| own.iter().any(|event| names_key(event, key)))
            && (!self.changes_users || own.iter().any(|event| event.event != "write"))
    }
}

#[derive(Default)]
pub struct Audit {
    /// By the index of the entry: the first node that has recorded it, and its events.
    entries: BTreeMap<u64, (NodeId, Vec<AuditEvent>)>,
    /// The committed entries with commands that no node has applied yet.
    unapplied: BTreeMap<LogIndex, Vec<ModelledWrite>>,
}

impl Audit {
    /// `None`: the command has failed.
    pub fn on_command(&mut self, index: LogIndex, write: Option<ModelledWrite>) {
        self.unapplied.entry(index).or_default().extend(write);
    }

    /// The first node that applies an entry can't have skipped it by a snapshot. So it must have recorded the events.
    pub fn on_applied(&mut self, applied: LogIndex) -> Verdict {
        for (index, writes) in self.unapplied.extract_if(..=applied, |_, _| true) {
            let events = self.entries.get(&index.0).map_or(&[][..], |(_, events)| events);
            let is_complete = writes.iter().all(|write| write.is_named_by(events));
            let is_true = events.iter().all(|event| writes.iter().any(|write| write.has_caused(event)));
            ensure("the audit log names the writes of the model", is_complete && is_true, || {
                format!("for entry {index}, it has {events:?}, and the model has {writes:?}")
            })?;
        }
        Ok(())
    }

    /// Takes the events of one turn. They include all events of an entry, or none.
    pub fn on_events(&mut self, id: NodeId, events: Vec<AuditEvent>) -> Verdict {
        let mut by_entry = BTreeMap::<u64, Vec<AuditEvent>>::new();
        for mut event in events {
            let Some(&Detail::Number(index)) = detail(&event, "index") else {
                continue;
            };
            // These two say when this node has applied the entry.
            event.details.retain(|(name, _)| *name != "applied");
            if event.time == EventTime::Now {
                event.time = EventTime::Unknown;
            }
            by_entry.entry(index).or_default().push(event);
        }
        for (index, events) in by_entry {
            let (first, known) = self.entries.entry(index).or_insert_with(|| (id, events.clone()));
            ensure("all nodes audit an entry alike", *known == events, || {
                format!("for entry {index}, node {first} has {known:?}, and node {id} has {events:?}")
            })?;
        }
        Ok(())
    }
}
