//! Every version that each key of the model has ever had.

use crate::prelude::*;

pub struct Version {
    pub revision: Revision,
    /// `None`: this revision has deleted the key.
    pub found: Option<Found>,
    pub lease: Option<LeaseId>,
}

/// The versions of each key have ascending revisions.
#[derive(Default)]
pub struct Versions(BTreeMap<Bytes, Vec<Version>>);

pub fn is_in(range: &KeyRange, key: &[u8]) -> bool {
    range.start[..] <= *key && range.end.as_ref().is_none_or(|end| *key < end[..])
}

fn latest_until(versions: &[Version], revision: Revision) -> Option<&Version> {
    versions[..versions.partition_point(|version| version.revision <= revision)].last()
}

impl Versions {
    pub fn push(&mut self, key: Bytes, version: Version) {
        self.0.entry(key).or_default().push(version);
    }

    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.0.keys()
    }

    pub fn at(&self, key: &[u8], revision: Revision) -> Option<&Version> {
        latest_until(self.0.get(key)?, revision)
    }

    pub fn get(&self, key: &[u8], revision: Revision) -> Option<&Found> {
        self.at(key, revision)?.found.as_ref()
    }

    pub fn of_range<'a>(&'a self, range: &KeyRange) -> impl Iterator<Item = (&'a Bytes, &'a Vec<Version>)> {
        self.0.range(range.start.clone()..).take_while(|(key, _)| is_in(range, key))
    }

    /// The keys of `range` that exist at `revision`.
    pub fn pairs<'a>(&'a self, range: &KeyRange, revision: Revision) -> impl Iterator<Item = (&'a Bytes, &'a Found)> {
        self.of_range(range)
            .filter_map(move |(key, versions)| Some((key, latest_until(versions, revision)?.found.as_ref()?)))
    }
}
