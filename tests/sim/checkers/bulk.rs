//! The model of the many keys that fill a store. Each of their writes makes one revision, and a delete counts all of them.
//!
//! The main model copies all its keys for each transaction, so these keys stay apart. No other client reads them.

use std::collections::BTreeSet;

use bytes::Bytes;
use raftkv_api::{Action, Command, Instruction};
use raftkv_base::{LogIndex, Revision};

use super::model::Model;
use super::{Verdict, ensure};

pub const BULK_PREFIX: &str = "z/";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BulkEffect {
    Put(usize),
    Deleted(usize),
}

#[derive(Default)]
pub struct Bulk {
    keys: BTreeSet<Bytes>,
    /// Each committed write, with the revision after it.
    effects: Vec<(LogIndex, Revision, BulkEffect)>,
}

fn is_bulk(key: &Bytes) -> bool {
    key.starts_with(BULK_PREFIX.as_bytes())
}

impl Bulk {
    pub fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// Returns false if the command is about other keys.
    pub fn on_committed(&mut self, model: &mut Model, index: LogIndex, command: &Command) -> bool {
        let actions = command.transaction().map_or(&[][..], |transaction| &transaction.then);
        let effect = match (actions.first(), command.routine().map(|routine| routine.root())) {
            (Some(Action::Put { key, .. }), _) if is_bulk(key) => self.put(actions),
            (Some(Action::DeleteRange(range)), _) | (_, Some(Instruction::Clear(range))) if is_bulk(&range.start) => {
                BulkEffect::Deleted(std::mem::take(&mut self.keys).len())
            }
            _ => return false,
        };
        if effect != BulkEffect::Deleted(0) {
            model.skip_revision();
        }
        self.effects.push((index, model.revision(), effect));
        true
    }

    fn put(&mut self, actions: &[Action]) -> BulkEffect {
        for action in actions {
            let Action::Put { key, .. } = action else { unreachable!("the filler sends only puts together") };
            self.keys.insert(key.clone());
        }
        BulkEffect::Put(actions.len())
    }

    /// Whether the committed entry at `index` deletes some of these keys.
    pub fn is_delete(&self, index: LogIndex) -> bool {
        self.effects.iter().any(|(at, _, effect)| *at == index && matches!(effect, BulkEffect::Deleted(1..)))
    }

    /// `committed` was the last committed entry when the client sent its request.
    pub fn on_answer(&self, committed: LogIndex, revision: Revision, effect: BulkEffect) -> Verdict {
        let since = &self.effects[self.effects.partition_point(|(index, ..)| *index <= committed)..];
        let is_explained = since.iter().any(|(_, at, done)| (*at, *done) == (revision, effect));
        ensure("a large write takes effect as a whole", is_explained, || {
            format!("the answer is {effect:?} at revision {revision}, and the model has {since:?}")
        })
    }
}
