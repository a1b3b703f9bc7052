//! The lists of keys that clients delete in several parts. No key is deleted before the last part.

use std::rc::Rc;

use raftkv_api::routine::ListPart;

use super::draft::Draft;
use crate::prelude::*;

/// The store drops a list that has waited this long for its next part.
const IDLE_MS_MAX: u64 = 60_000;

/// By the caller and the number of the list.
pub type StagedLists = BTreeMap<(Caller, u64), StagedList>;

#[derive(Clone, Default)]
pub struct StagedList {
    pub parts: u64,
    keys: Vec<Bytes>,
    extended_ms: u64,
}

impl Draft<'_> {
    pub(super) fn delete_list(&mut self, part: &ListPart) -> InstructionResult {
        let (id, now_ms) = ((self.caller, part.list), self.state.lifetimes.time_ms);
        let lists = Rc::make_mut(&mut self.state.lists);
        let mut list = lists.remove(&id).filter(|list| now_ms < list.extended_ms + IDLE_MS_MAX).unwrap_or_default();
        if part.number != list.parts {
            return InstructionResult::Nothing;
        }
        list.keys.extend_from_slice(&part.keys);
        if !part.is_last {
            lists.insert(id, StagedList { parts: list.parts + 1, extended_ms: now_ms, ..list });
            return InstructionResult::Done;
        }
        let deleted = self.delete_all(&list.keys);
        // A list of several parts makes a revision even if it deletes nothing.
        if deleted == 0 && part.number > 0 {
            self.state.revision = self.state.revision.next();
        }
        InstructionResult::Number(deleted.cast_signed())
    }
}
