//! Answers queries about the past from the history. `api::past` defines them. Pure.
//!
//! A page visits at most [`SCAN_VISITS_MAX`] versions, and ends after the element that reaches [`SCAN_PAGE_BYTES_MAX`].

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_api::access::UserId;
use raftkv_api::past::{
    Author, DatedRevision, Difference, DifferencePage, KeyState, KeyVersion, PastAnswer, PastExpiry, PastQuery,
    VersionPage,
};
use raftkv_api::restored_revision::is_restored_after;
use raftkv_api::{KeyRange, Order};
use raftkv_base::Revision;
use raftkv_base::limits::{SCAN_PAGE_BYTES_MAX, SCAN_VISITS_MAX};

use super::expiry::tables::KeyExpiry;
use super::history::History;
use super::history::metadata::{AuthorId, ChangeMetadata, DatePosition};
use super::ranges::merged;
use super::store::view::{RevisionError, View};
use super::stored::Version;

/// The search for a user's name looks at this many users in the time of one visit.
const USERS_PER_VISIT: usize = 16;

impl<'a> View<'a> {
    /// `now_ms` is the cluster time.
    pub fn query_past(self, query: &PastQuery, now_ms: u64) -> Result<PastAnswer, RevisionError> {
        Ok(match query {
            PastQuery::Versions { key, until } => {
                PastAnswer::Versions(self.versions(key, Revision::ZERO, until.unwrap_or(self.revision()))?)
            }
            PastQuery::RevisionAt { date_ms } => PastAnswer::Revision(self.revision_at(*date_ms)),
            PastQuery::Differences { range, from, to } => PastAnswer::Differences(DifferencePage {
                cluster_time_ms: now_ms,
                ..self.differences(range, *from, to.unwrap_or(self.revision()))?
            }),
        })
    }

    /// All versions of `key` from the revision `first` on, the newest first. Its work has no bound, so no node may call it.
    pub fn versions_from(self, key: &[u8], first: Revision) -> Result<Vec<KeyVersion>, RevisionError> {
        let is_unchanged = self.get(key).is_some_and(|record| record.mod_revision() < first);
        let mut next = (!is_unchanged).then_some(self.revision());
        let mut versions = Vec::new();
        while let Some(until) = next {
            let page = self.versions(key, first, until)?;
            versions.extend(page.versions);
            next = page.next;
        }
        Ok(versions)
    }

    fn versions(self, key: &[u8], first: Revision, mut until: Revision) -> Result<VersionPage, RevisionError> {
        // The oldest version of a key may be older than the history.
        let oldest = self.oldest_revision();
        if until < oldest
            && self.version_at(key, oldest, &mut 0).is_some_and(|last| last.record.mod_revision() <= until)
        {
            until = oldest;
        }
        self.check_revision(until)?;
        let (mut page, mut names) = (VersionPage::default(), BTreeMap::new());
        let (mut visits, mut bytes) = (0, 0);
        while visits < SCAN_VISITS_MAX && bytes < SCAN_PAGE_BYTES_MAX {
            visits += 1;
            let found = self.found(self.version_at(key, until, &mut visits), &mut visits)?;
            let deletion = || self.history()?.deletion_until(key, until);
            let revision = found.as_ref().map(|found| found.mod_revision).or_else(deletion);
            let Some(revision) = revision.filter(|revision| *revision >= first) else {
                return Ok(page);
            };
            let metadata = self.history().and_then(|history| history.metadata().of_revision(revision));
            let author = metadata.map_or(Author::Unknown, |metadata| {
                names.entry(metadata.author.0).or_insert_with(|| self.author(metadata.author, &mut visits)).clone()
            });
            let version = KeyVersion {
                revision,
                date_ms: metadata.and_then(date_of),
                author,
                value: found.map(|found| found.value),
            };
            bytes += version.cost_bytes();
            page.versions.push(version);
            if revision <= oldest {
                return Ok(page);
            }
            until = revision.prev();
        }
        Ok(VersionPage { next: Some(until), ..page })
    }

    fn author(self, id: AuthorId, visits: &mut usize) -> Author {
        match id {
            AuthorId::ANONYMOUS => Author::Anonymous,
            AuthorId::EXPIRY => Author::Expiry,
            AuthorId::RESCUE => Author::Rescue,
            AuthorId(user) => {
                *visits += self.access().user_count() / USERS_PER_VISIT;
                self.access().name_of(UserId(user)).map_or(Author::RemovedUser, |name| Author::User(name.to_string()))
            }
        }
    }

    /// The date from which the history is complete: that of the oldest revision, or else of the first change after it.
    pub fn oldest_date_ms(self) -> Option<u64> {
        let (queue, oldest) = (self.history()?.metadata(), self.oldest_revision());
        queue.of_revision(oldest).or_else(|| queue.after_revision(oldest)).and_then(date_of)
    }

    /// The state at a date is the state before the first change with a later date. If the clock has gone back behind that later date, the
    /// change may have come before the wanted date too.
    fn revision_at(self, date_ms: u64) -> DatedRevision {
        let Some(history) = self.history() else { return DatedRevision::TooOld { oldest_date_ms: None } };
        let queue = history.metadata();
        let DatePosition { first_after, last_until } = queue.position_of(date_ms);
        let before =
            |metadata: Option<ChangeMetadata>| metadata.map_or(self.revision(), |metadata| metadata.from.prev());
        let first = before(first_after);
        let found = || match first_after.and_then(|metadata| queue.first_setback_behind(metadata)) {
            Some(setback) => DatedRevision::Ambiguous { first, last: setback.from.prev() },
            None => DatedRevision::Found(first),
        };
        match last_until {
            Some(metadata) if metadata.from > first => {
                DatedRevision::Ambiguous { first, last: before(queue.after_revision(metadata.from)) }
            }
            Some(_) if first >= history.oldest() => found(),
            None if self.is_unchanged_until(history, first) && !is_restored_after(self.readable_from(), date_ms) => {
                found()
            }
            _ => DatedRevision::TooOld { oldest_date_ms: queue.iter_from(0).next().and_then(date_of) },
        }
    }

    /// Whether the state at `revision` is the one with which the cluster has begun.
    fn is_unchanged_until(self, history: &History, revision: Revision) -> bool {
        history.oldest() == self.readable_from() && history.first_change().is_none_or(|first| first > revision)
    }

    fn differences(
        self,
        range: &'a KeyRange,
        from: Option<Revision>,
        to: Revision,
    ) -> Result<DifferencePage, RevisionError> {
        from.into_iter().chain([to]).try_for_each(|revision| self.check_revision(revision))?;
        let indexed = self.history().map(|history| history.indexed_keys(range, Order::Ascending));
        let indexed = indexed.into_iter().flatten().map(|key| (key, ()));
        let (mut page, mut visits, mut bytes) = (DifferencePage::default(), 0, 0);
        for (key, current, _) in merged(self.records(), range, Order::Ascending, indexed) {
            if visits >= SCAN_VISITS_MAX || bytes >= SCAN_PAGE_BYTES_MAX {
                page.next = Some(Bytes::copy_from_slice(key));
                break;
            }
            visits += 1;
            let old = from.and_then(|from| self.version_from(key, current, from, &mut visits));
            let new = self.version_from(key, current, to, &mut visits);
            let written = |version: Option<Version<'_>>| version.map(|version| version.record.mod_revision());
            if written(old) == written(new) {
                continue;
            }
            let [old, new] =
                [old, new].map(|version| version.map(|version| self.state_of(version, &mut visits)).transpose());
            let difference = Difference { key: Bytes::copy_from_slice(key), old: old?, new: new? };
            // The comparison of equal values takes time, too.
            bytes += difference.cost_bytes();
            if difference.old != difference.new {
                page.differences.push(difference);
            }
        }
        Ok(page)
    }

    fn state_of(self, version: Version<'a>, visits: &mut usize) -> Result<KeyState, RevisionError> {
        let expiry = match self.expiry_of_version(version) {
            None => PastExpiry::Never,
            Some(KeyExpiry::DeadlineMs(deadline_ms)) => PastExpiry::DeadlineMs(deadline_ms),
            Some(KeyExpiry::Lease(id)) => PastExpiry::Lease(id),
        };
        Ok(KeyState { value: self.plain(version, visits)?.found().value, expiry })
    }
}

fn date_of(metadata: ChangeMetadata) -> Option<u64> {
    Some(metadata.date_ms).filter(|date_ms| *date_ms > 0)
}
