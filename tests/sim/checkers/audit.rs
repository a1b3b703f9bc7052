//! Two nodes that record events for an entry record the same ones, also after a restart.

use std::collections::BTreeMap;

use raftkv_base::NodeId;
use raftkv_interthread::audit::{AuditEvent, Detail, EventTime};

use super::{Verdict, ensure};

#[derive(Default)]
pub struct Audit {
    /// By the index of the entry: the first node that has recorded it, and its events.
    entries: BTreeMap<u64, (NodeId, Vec<AuditEvent>)>,
}

impl Audit {
    /// Takes the events of one turn. They include all events of an entry, or none.
    pub fn on_events(&mut self, id: NodeId, events: Vec<AuditEvent>) -> Verdict {
        let mut by_entry = BTreeMap::<u64, Vec<AuditEvent>>::new();
        for mut event in events {
            let Some(&(_, Detail::Number(index))) = event.details.iter().find(|(name, _)| *name == "index") else {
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
