//! Finds the version that a key had at a revision, by a walk back from the index or from the current record. Pure.

use raftkv_api::Record;
use raftkv_base::Revision;

use super::History;
use crate::stored::Version;

impl History {
    /// The record of `key` at revision `at`, which must be readable. Adds the steps of the walk to `visits`.
    pub(crate) fn record_at<'a>(
        &'a self,
        key: &[u8],
        current: Option<&'a Record>,
        at: Revision,
        visits: &mut usize,
    ) -> Option<Version<'a>> {
        self.walk_back(key, current, at, visits, |_| {})
    }

    /// Like [`History::record_at`]. Shows each version of the walk to `on_version`, the newest first and the result last.
    #[inline]
    pub(super) fn walk_back<'a>(
        &'a self,
        key: &[u8],
        current: Option<&'a Record>,
        at: Revision,
        visits: &mut usize,
        mut on_version: impl FnMut(Version<'a>),
    ) -> Option<Version<'a>> {
        let current = current.map(Version::current);
        if current.is_some_and(|version| version.record.mod_revision() <= at) {
            return current.inspect(|version| on_version(*version));
        }
        let indexed = self.index.first_after(&self.versions, key, at);
        let mut version = indexed.map_or(current, |revision| self.replaced_by(revision, key))?;
        if version.record.without_value().create_revision > at {
            return None;
        }
        while version.record.mod_revision() > at {
            on_version(version);
            *visits += 1;
            version = self.replaced_by(version.record.mod_revision(), key)?;
        }
        on_version(version);
        Some(version)
    }

    fn replaced_by(&self, revision: Revision, key: &[u8]) -> Option<Version<'_>> {
        let version = self.versions.get(self.versions.partition_point(|version| version.is_before(revision, key)))?;
        (version.replacement().revision == revision && version.record().key() == key).then(|| version.to_version())
    }
}
