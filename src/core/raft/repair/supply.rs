//! Answers a suspect peer that asks for its lost entries. The node sends each entry, or says why it can't.

use std::collections::BTreeSet;

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::REFILL_ENTRIES_MAX;
use raftkv_base::{Entry, EntryId, LogIndex, NodeId, lowered};

use super::{Absence, CatchUpTarget};
use crate::limits::REFILL_WAITING_MAX;
use crate::log::cut;
use crate::{Body, Outputs, Raft, RoleState};

impl Raft {
    /// A peer asks for entries that it has lost. The answer promises nothing, so the peer's term does not matter.
    pub(crate) fn on_refill(&mut self, from: NodeId, wanted: Vec<EntryId>, nonce: u64, out: &mut Outputs) {
        let (mut entries, mut absent) = (Vec::new(), Vec::new());
        for id in wanted.into_iter().take(lowered!(REFILL_ENTRIES_MAX)) {
            match self.absence(id) {
                Some(absence) => absent.push((id, absence)),
                None => match self.log.get(id.index) {
                    Some(entry) => entries.push(entry.clone()),
                    None if self.repair.waiting.len() >= lowered!(REFILL_WAITING_MAX) => {}
                    None if self.delivery.fetch(id.index, id.index, out) => {
                        self.repair.waiting.entry(id).or_default().insert(from);
                    }
                    None => {} // the read failed for now; the peer asks again
                },
            }
        }
        let entries: Vec<Entry> = cut(entries.iter(), self.config.append_bytes_max).cloned().collect();
        let leads = matches!(self.state, RoleState::Leader(_));
        let catch_up_target = leads.then(|| CatchUpTarget { nonce, index: self.log.last_index() });
        if !entries.is_empty() || !absent.is_empty() || leads {
            out.send.push(self.header().message(from, Body::Refilled { entries, absent, catch_up_target }));
        }
    }

    /// `None` if this node has the entry. A node whose end is uncertain may have held any entry, even at a lower index.
    fn absence(&self, id: EntryId) -> Option<Absence> {
        // The log still knows the term of the entry at which it begins, but no longer the entry.
        if id.index <= self.log.start().index && !mutant(Guard::DroppedNotReplaced) {
            return Some(Absence::Dropped);
        }
        match (self.log.matches(id.index, id.term), self.repair.missing.get(&id.index)) {
            (true, None) => None,
            (true, Some(missing)) if missing.offered.is_some() && self.log.get(id.index).is_some() => None,
            (true, Some(_)) => Some(Absence::Lost),
            (false, _) if id.index <= self.commit => Some(Absence::Replaced),
            (false, _) if self.repair.end_uncertain => Some(Absence::Lost),
            (false, _) => Some(Absence::Never),
        }
    }

    /// The node has read entries from its segments, and sends the first one to the peers that wait for it.
    pub(crate) fn send_refilled(&mut self, lo: LogIndex, entries: &[Entry], out: &mut Outputs) {
        let here = |id: &EntryId| id.index == lo;
        let waiting: Vec<(EntryId, BTreeSet<NodeId>)> = self.repair.waiting.extract_if(.., |id, _| here(id)).collect();
        let header = self.header();
        for (id, peers) in waiting {
            let Some(entry) = entries.first().filter(|entry| entry.id() == id) else {
                continue; // the read failed for now; the peers ask again
            };
            for peer in peers {
                let body = Body::Refilled { entries: vec![entry.clone()], absent: Vec::new(), catch_up_target: None };
                out.send.push(header.message(peer, body));
            }
        }
    }
}
