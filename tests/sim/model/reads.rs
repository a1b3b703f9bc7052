//! The answers of the model to reads and watches. They change nothing.

use std::ops::Range;

use raftkv_api::Change;
use raftkv_api::access::Quota;

use super::draft::{Draft, keys_max, page, use_of};
use crate::limits::read_of_cut_page;
use crate::prelude::*;

impl Model {
    /// Whether `outcome` is a right answer to `read` at `revision`.
    pub fn gives(&self, read: &Request, revision: Revision, outcome: &Outcome) -> bool {
        *outcome == self.read(read_of_cut_page(read, outcome).as_ref().unwrap_or(read), revision)
    }

    /// The keys with `prefix`, and their bytes, as a quota counts them.
    pub fn use_of(&self, prefix: &[u8], revision: Revision) -> Quota {
        use_of(self.pairs(&range_of_prefix(prefix), revision))
    }

    pub fn read(&self, request: &Request, revision: Revision) -> Outcome {
        match request {
            Request::Get { key, .. } | Request::GetAt { key, .. } => {
                Outcome::Value { revision, found: self.get(key, revision).cloned() }
            }
            Request::Scan { scan, .. } => {
                Outcome::Scanned { revision, page: Box::new(page(self.pairs(&scan.range, revision), scan)) }
            }
            Request::List { prefix, after, limit, .. } => {
                let range = range_of_prefix(prefix);
                let keys = self.pairs(&range, revision).map(|(key, _)| key.clone());
                let mut listed = keys.filter(|key| after.as_ref().is_none_or(|after| key > after));
                let keys = listed.by_ref().take(keys_max(*limit)).collect();
                Outcome::Keys { revision, keys, more: listed.next().is_some() }
            }
            other => unreachable!("{other:?} is no read"),
        }
    }

    pub fn read_routine(
        &self,
        state: &State,
        caller: Caller,
        root: &Instruction,
    ) -> Result<InstructionResult, ErrorCode> {
        Draft::new(self, state, caller).perform(root)
    }

    /// The changes that `watch` selects in `revisions`.
    pub fn changes(&self, watch: &Watch, revisions: Range<Revision>) -> Vec<Change> {
        let mut changes = BTreeMap::new();
        for (key, versions) in self.versions_in(&watch.range) {
            for version in versions.iter().filter(|version| revisions.contains(&version.revision)) {
                let previous = self.get(key, version.revision.prev()).filter(|_| watch.with_previous).cloned();
                let change = Change::new(version.revision, key.clone(), version.found.clone(), previous);
                changes.insert((version.revision, key), change);
            }
        }
        changes.into_values().collect()
    }
}
