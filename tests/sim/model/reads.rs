//! The answers of the model to reads and watches. They change nothing.

use std::ops::Range;

use raftkv_api::Change;
use raftkv_api::access::Quota;

use super::draft::{Draft, keys_max, page, use_of};
use crate::limits::read_of_cut_page;
use crate::prelude::*;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseState {
    pub ttl: Duration,
    pub keys: Vec<Bytes>,
}

impl Model {
    pub fn get(&self, key: &[u8], revision: Revision) -> Option<&Found> {
        self.versions.get(key, revision)
    }

    /// The keys of `range` that exist at `revision`, in ascending order.
    pub fn pairs<'a>(&'a self, range: &KeyRange, revision: Revision) -> impl Iterator<Item = (&'a Bytes, &'a Found)> {
        self.versions.pairs(range, revision)
    }

    /// Whether `outcome` is a right answer to `read` at `revision`.
    pub fn gives(&self, read: &Request, revision: Revision, outcome: &Outcome) -> bool {
        *outcome == self.read(read_of_cut_page(read, outcome).as_ref().unwrap_or(read), revision)
    }

    /// All keys that have ever existed.
    pub fn all_keys(&self) -> impl Iterator<Item = &Bytes> {
        self.versions.keys()
    }

    pub fn lease_of(&self, key: &[u8], revision: Revision) -> Option<LeaseId> {
        self.versions.at(key, revision)?.lease
    }

    /// The lease after each committed entry from `index` on. `None`: it is not live there.
    pub fn leases_since(&self, index: LogIndex, id: LeaseId) -> impl Iterator<Item = Option<LeaseState>> {
        self.states_since(index).iter().map(move |State { lifetimes, .. }| {
            Some(LeaseState { ttl: lifetimes.live(id).ok()?.ttl, keys: lifetimes.keys_of(id) })
        })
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
        Draft::new(&self.versions, state, caller).perform(root)
    }

    /// The changes that `watch` selects in `revisions`.
    pub fn changes(&self, watch: &Watch, revisions: Range<Revision>) -> Vec<Change> {
        let mut changes = BTreeMap::new();
        for (key, versions) in self.versions.of_range(&watch.range) {
            for version in versions.iter().filter(|version| revisions.contains(&version.revision)) {
                let previous = self.get(key, version.revision.prev()).filter(|_| watch.with_previous).cloned();
                let change = Change::new(version.revision, key.clone(), version.found.clone(), previous);
                changes.insert((version.revision, key), change);
            }
        }
        changes.into_values().collect()
    }
}
