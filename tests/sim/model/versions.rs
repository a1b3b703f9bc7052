//! Every version that each key of the model has ever had.

use crate::prelude::*;

pub struct Version {
    pub revision: Revision,
    /// `None`: this revision has deleted the key.
    pub found: Option<Found>,
    pub lease: Option<LeaseId>,
}

pub fn is_in(range: &KeyRange, key: &[u8]) -> bool {
    range.start[..] <= *key && range.end.as_ref().is_none_or(|end| *key < end[..])
}

fn latest_until(versions: &[Version], revision: Revision) -> Option<&Version> {
    versions[..versions.partition_point(|version| version.revision <= revision)].last()
}

impl Model {
    /// All keys that have ever existed.
    pub fn all_keys(&self) -> impl Iterator<Item = &Bytes> {
        self.versions.keys()
    }

    pub(super) fn version_at(&self, key: &[u8], revision: Revision) -> Option<&Version> {
        latest_until(self.versions.get(key)?, revision)
    }

    pub fn get(&self, key: &[u8], revision: Revision) -> Option<&Found> {
        self.version_at(key, revision)?.found.as_ref()
    }

    pub fn lease_of(&self, key: &[u8], revision: Revision) -> Option<LeaseId> {
        self.version_at(key, revision)?.lease
    }

    pub(super) fn versions_in<'a>(&'a self, range: &KeyRange) -> impl Iterator<Item = (&'a Bytes, &'a Vec<Version>)> {
        self.versions.range(range.start.clone()..).take_while(|(key, _)| is_in(range, key))
    }

    /// The keys of `range` that exist at `revision`, in ascending order.
    pub fn pairs<'a>(&'a self, range: &KeyRange, revision: Revision) -> impl Iterator<Item = (&'a Bytes, &'a Found)> {
        self.versions_in(range)
            .filter_map(move |(key, versions)| Some((key, latest_until(versions, revision)?.found.as_ref()?)))
    }
}
