//! Collects the versions of one key during a replay. The log trims the history, so the collector looks after each entry.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use raftkv_api::past::KeyVersion;
use raftkv_base::Revision;
use raftkv_kv::Store;

use super::verification::RestoreWindow;

#[derive(Clone, Copy)]
pub struct VersionCollector<'a> {
    pub key: &'a [u8],
    /// A restore window keeps only this many of its newest versions.
    pub limit: usize,
}

impl VersionCollector<'_> {
    /// Adds the versions of `store` that are newer than all `versions`.
    pub fn collect(self, store: &Store, versions: &mut VecDeque<KeyVersion>) {
        let first = versions.front().map_or(Revision::ZERO, |newest| newest.revision.next());
        let new = store.view().versions_from(self.key, first).expect("the digest of the base has verified its history");
        new.into_iter().rev().for_each(|version| versions.push_front(version));
        versions.truncate(self.limit);
    }
}

/// A base includes the cluster's history. So the base after a gap may repeat versions from before the gap.
pub fn remove_repeated_versions(windows: &mut [RestoreWindow]) {
    let mut seen = BTreeSet::new();
    for RestoreWindow { versions, from, .. } in windows {
        versions.retain(|version| {
            let is_new = seen.insert((version.revision, version.value.clone().map(Bytes::from)));
            // Another cluster may write the same value at the same revision.
            is_new || version.revision > from.revision
        });
    }
}
