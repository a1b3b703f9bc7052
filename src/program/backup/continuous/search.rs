//! Finds the base for a moment, and builds the state of that moment. Changes nothing on disk.
//!
//! The search takes the newest backup chain that has the moment. In it, the replay begins with the last intact base
//! before the moment. The search refuses a target that fits several states: the end or a revision of several histories, or an
//! ambiguous date.

use std::path::Path;

use raftkv_base::{ClusterId, Revision};
use raftkv_kv::Store;

use super::base::OpenBase;
use super::catalog::{BackupPart, Catalog, without_base};
use super::changes::ChangesReader;
use super::continuity::{end_of, histories, start_of};
use super::dates::{ChainPosition, find_ambiguity};
use super::gaps::{Continuity, Gap, check_gaps, load_first_intact};
use super::key_spaces::{MovedKeySpace, moved_key_spaces, restore_key_spaces};
use super::latest_access::{LatestAccess, LostAccess, NoLatestRoot, RestoredUsers};
use super::replay::{ChainReplay, RecoveryTarget, ReplayOutcome, ReplayPosition, RestorePoint};
use crate::encryption::Keyring;
use crate::error::ReadError;
use crate::host::ReadObserver;

/// The parts of the state that the caller needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SearchPurpose {
    Keys,
    /// Also the leases and the users. They change without a revision, so only a date identifies the end of a restore window.
    Restore(RestoredUsers),
}

/// A finding that the user should know before trusting the state.
#[derive(Debug)]
pub enum SearchWarning {
    /// The search has skipped a file, or a part of it.
    Skipped(ReadError),
    /// The state belongs to this cluster, and the directory also has a newer one.
    FromEarlierCluster(ClusterId),
    /// The latest state belongs to the cluster `series`, but earlier clusters or histories in the directory had data.
    FromNewerCluster {
        series: String,
        earlier: Vec<EarlierCluster>,
    },
    /// The state follows a gap, and nothing proves that it continues the data before that gap.
    UnprovenGap(EarlierCluster),
    /// The state has the latest users, which differ from those of its moment.
    LatestAccessKept,
    /// The state has the users of its moment, which differ from the latest ones.
    LostAccess(LostAccess),
    MovedKeySpace(MovedKeySpace),
}

#[derive(Debug)]
pub struct EarlierCluster {
    /// The name of the cluster, and the first digits of its id.
    pub series: String,
    /// The date of its last restore point, if that can be read.
    pub last_date_ms: Option<u64>,
}

#[derive(Debug, thiserror::Error)]
pub enum SearchError {
    #[error(transparent)]
    Unreadable(#[from] ReadError),
    #[error("the backup does not have this moment")]
    NotFound(NearestPoints),
    /// Has the end of each history with data, the oldest first.
    #[error("the moment fits several histories")]
    SeveralHistories(Vec<EarlierCluster>),
    #[error("a clock has gone back, so the date fits the revisions {first} to {last}")]
    AmbiguousDate { first: Revision, last: Revision },
    #[error("authentication was on at this moment, but can't be on with the latest users")]
    NoLatestRoot,
    #[error("damage hides the latest changes, which may have removed users or turned authentication on")]
    LatestAccessUnknown,
}

/// The restore points around a target that the backup does not have.
#[derive(Clone, Copy, Debug)]
pub struct NearestPoints {
    pub before: Option<RestorePoint>,
    pub after: Option<RestorePoint>,
    pub fallback: Fallback,
}

/// The target with which another search reaches [`NearestPoints::before`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fallback {
    ByRevision,
    ByDate,
    Latest,
    /// The directory has several clusters, so the user must choose one first.
    Ambiguous,
}

/// Builds the state of the continuous backup in `directory` at `target`, with its history and its sessions. Damage that hides
/// the latest state is an error for [`RecoveryTarget::End`].
pub fn state_at(
    directory: &Path,
    target: RecoveryTarget,
    purpose: SearchPurpose,
    mut keyring: Keyring,
    observer: &dyn ReadObserver,
    on_warning: &dyn Fn(SearchWarning),
) -> Result<(Store, ReplayPosition), SearchError> {
    let catalog = Catalog::read_backup(directory)?;
    let gaps = check_gaps(&catalog, &mut keyring, observer)?;
    let mut search = PointSearch {
        gaps,
        target,
        purpose,
        keyring,
        observer,
        on_warning,
        faults: Vec::new(),
        before: None,
        later: Vec::new(),
        latest_access: None,
        is_latest_access_hidden: false,
        highest_revision: Revision::ZERO,
    };
    match target {
        RecoveryTarget::Date(date_ms) => search.check_date(&catalog, date_ms)?,
        _ => search.check_histories(&catalog)?,
    }
    let needs_latest_access = target != RecoveryTarget::End && purpose != SearchPurpose::Keys;
    let history_ends = if needs_latest_access { search.history_ends(&catalog) } else { Vec::new() };
    let mut has_lost_end = false;
    for chain in catalog.chains().rev() {
        if target == RecoveryTarget::End && !chain.iter().any(BackupPart::is_base) {
            on_warning(SearchWarning::Skipped(without_base(chain)));
        }
        if history_ends.contains(&chain[0].chain) {
            search.latest_access = None;
            search.is_latest_access_hidden = false;
        }
        if needs_latest_access && search.latest_access.is_none() {
            search.record_latest_access(chain)?;
        }
        match search.search_chain(chain)? {
            ChainMatch::Reached(replay) if has_lost_end => {
                search.before = Some(replay.position.point);
                break;
            }
            ChainMatch::Reached(mut replay) => {
                search.warn(&catalog, &chain[0], &replay);
                search.choose_access(&mut replay)?;
                replay.position.highest_revision = search.highest_revision;
                return Ok((replay.store, replay.position));
            }
            ChainMatch::EndsEarlier if target == RecoveryTarget::End => break,
            // After the data directories were put back, an older backup chain has later revisions.
            ChainMatch::EndsEarlier => {}
            ChainMatch::BeginsLater => {
                has_lost_end |= target == RecoveryTarget::End && chain.iter().any(BackupPart::is_base)
            }
        }
    }
    Err(search.into_error(&catalog))
}

/// The relation of a backup chain to the target.
enum ChainMatch<'a> {
    Reached(Box<ChainReplay<'a>>),
    EndsEarlier,
    /// The backup chain begins after the target, or has no intact base.
    BeginsLater,
}

struct PointSearch<'a> {
    observer: &'a dyn ReadObserver,
    on_warning: &'a dyn Fn(SearchWarning),
    target: RecoveryTarget,
    purpose: SearchPurpose,
    keyring: Keyring,
    gaps: Vec<Gap>,
    faults: Vec<ReadError>,
    /// The nearest moment before the target.
    before: Option<RestorePoint>,
    /// The bases after the target, the nearest last.
    later: Vec<BackupPart>,
    /// The users at the last intact moment of the history that the search has come to.
    latest_access: Option<LatestAccess>,
    /// Damage hides the later moments of that history.
    is_latest_access_hidden: bool,
    /// See [`ReplayPosition::highest_revision`].
    highest_revision: Revision,
}

impl<'a> PointSearch<'a> {
    /// Fails if the target fits several histories. The latest state may belong to an empty cluster that has formed after a disaster.
    fn check_histories(&mut self, catalog: &Catalog) -> Result<(), SearchError> {
        let histories = histories(catalog, &self.gaps, &mut self.keyring);
        if histories.len() < 2 {
            return Ok(());
        }
        let mut fitting_count = 0;
        let mut ends = Vec::new();
        for (at, history) in histories.iter().enumerate() {
            let end = history.iter().rev().find_map(|chain| self.describe_cluster(chain));
            let competes = end.is_some() || at + 1 == histories.len();
            if competes && history.iter().any(|chain| self.may_have_target(chain)) {
                fitting_count += 1;
            }
            ends.extend(end);
        }
        if fitting_count > 1 { Err(SearchError::SeveralHistories(ends)) } else { Ok(()) }
    }

    fn may_have_target(&mut self, chain: &[BackupPart]) -> bool {
        let RecoveryTarget::Revision(revision) = self.target else { return true };
        start_of(chain, &mut self.keyring).is_some_and(|start| start.revision <= revision)
            && end_of(chain, &mut self.keyring).is_some_and(|(end, _)| revision <= end.revision)
    }

    fn check_date(&mut self, catalog: &Catalog, date_ms: u64) -> Result<(), SearchError> {
        let Some([first, last]) = find_ambiguity(catalog, date_ms, &mut self.keyring, self.observer)? else {
            return Ok(());
        };
        let (first, last) = (self.revision_at(first)?, self.revision_at(last)?);
        if first == last { Ok(()) } else { Err(SearchError::AmbiguousDate { first, last }) }
    }

    /// The revision at this position, or the nearest one that can be restored.
    fn revision_at(&mut self, ChainPosition { chain, index }: ChainPosition) -> Result<Revision, ReadError> {
        let mut bases = chain.iter().filter(|part| part.is_base());
        let base = bases.clone().rfind(|base| base.index <= index).or_else(|| bases.next());
        let base = OpenBase::open(base.ok_or_else(|| without_base(chain))?, &mut self.keyring)?;
        let mut replay = ChainReplay::begin(base, chain, self.observer)?;
        replay.run(RecoveryTarget::Entry(index), &mut self.keyring)?;
        Ok(replay.position.point.revision)
    }

    /// The number of the last backup chain of each history.
    fn history_ends(&mut self, catalog: &Catalog) -> Vec<u64> {
        let histories = histories(catalog, &self.gaps, &mut self.keyring);
        histories.iter().filter_map(|history| history.last()).map(|chain| chain[0].chain).collect()
    }

    /// Replays the end of `chain`. This comes before the search in it, so that only one state is in memory.
    fn record_latest_access(&mut self, chain: &[BackupPart]) -> Result<(), ReadError> {
        let Some(mut replay) = load_first_intact(chain.iter().rev(), chain, &mut self.keyring, self.observer) else {
            self.is_latest_access_hidden = true;
            return Ok(());
        };
        self.is_latest_access_hidden |= replay.run(RecoveryTarget::End, &mut self.keyring)? != ReplayOutcome::Reached;
        self.highest_revision = self.highest_revision.max(replay.position.point.revision);
        self.latest_access = Some(LatestAccess::from_store(&replay.store, replay.position.level()));
        Ok(())
    }

    /// `replay` has reached the target.
    fn choose_access(&mut self, replay: &mut ChainReplay) -> Result<(), SearchError> {
        if self.is_latest_access_hidden && self.purpose == SearchPurpose::Restore(RestoredUsers::Latest) {
            return Err(SearchError::LatestAccessUnknown);
        }
        let earlier = replay.store.view().access();
        let Some(mut latest) = self.latest_access.take() else { return Ok(()) };
        let (users_warning, spaces) = if self.purpose == SearchPurpose::Restore(RestoredUsers::OfMoment) {
            let warning = latest.differs_from(earlier).then(|| SearchWarning::LostAccess(latest.loss_with(earlier)));
            (warning, moved_key_spaces(earlier, &latest.rules))
        } else {
            let warning = latest.differs_from(earlier).then_some(SearchWarning::LatestAccessKept);
            latest.keep_authentication_of(earlier).map_err(|NoLatestRoot| SearchError::NoLatestRoot)?;
            let spaces = restore_key_spaces(earlier, &mut latest.rules);
            if warning.is_some() || !spaces.is_empty() {
                replay.position.replace_access(latest);
            }
            (warning, spaces)
        };
        users_warning.into_iter().chain(spaces.into_iter().map(SearchWarning::MovedKeySpace)).for_each(self.on_warning);
        Ok(())
    }

    /// `replay` has reached the target in the backup chain of `part`.
    fn warn(&mut self, catalog: &Catalog, part: &BackupPart, replay: &ChainReplay) {
        self.warn_about_faults();
        if catalog.parts.last().is_some_and(|newest| newest.series == part.series) {
            self.warn_about_newer_cluster(catalog, part.chain);
        } else {
            (self.on_warning)(SearchWarning::FromEarlierCluster(replay.position.cluster()));
        }
        self.warn_about_unproven_gaps(catalog, part.chain);
    }

    /// Warns if the backup chain with the number `found` belongs to the newest of several clusters or histories. Even a restore may have
    /// gone back to an earlier moment, so the cluster before it can have later data.
    fn warn_about_newer_cluster(&mut self, catalog: &Catalog, found: u64) {
        let histories = histories(catalog, &self.gaps, &mut self.keyring);
        let mut clusters =
            histories.iter().flat_map(|history| history.chunk_by(|one, next| one[0].series == next[0].series));
        let Some(newest) = clusters.next_back().map(|chains| &chains[0][0]).filter(|first| first.chain <= found) else {
            return;
        };
        let earlier = Vec::from_iter(clusters.filter_map(|chains| self.describe_cluster(chains.last()?)));
        if !earlier.is_empty() {
            (self.on_warning)(SearchWarning::FromNewerCluster { series: newest.series.clone(), earlier });
        }
    }

    /// Warns of each unproven gap before the backup chain with the number `found`.
    fn warn_about_unproven_gaps(&mut self, catalog: &Catalog, found: u64) {
        for chain in catalog.chains().filter(|chain| chain[0].chain < found) {
            if self.gaps.iter().any(|gap| gap.earlier_chain == chain[0].chain && gap.continuity == Continuity::Unproven)
                && let Some(earlier) = self.describe_cluster(chain)
            {
                (self.on_warning)(SearchWarning::UnprovenGap(earlier));
            }
        }
    }

    fn warn_about_faults(&mut self) {
        self.faults.drain(..).map(SearchWarning::Skipped).for_each(self.on_warning);
    }

    /// Returns `None` if the cluster has never had data, because nobody would restore it.
    fn describe_cluster(&mut self, chain: &[BackupPart]) -> Option<EarlierCluster> {
        if self.has_stayed_empty(chain) {
            return None;
        }
        let last_date_ms = end_of(chain, &mut self.keyring).map(|(_, date_ms)| date_ms);
        Some(EarlierCluster { series: chain[0].series.clone(), last_date_ms })
    }

    /// Replays the backup chain only up to its first write. A cluster with users is not empty.
    fn has_stayed_empty(&mut self, chain: &[BackupPart]) -> bool {
        let base =
            chain.iter().rfind(|part| part.is_base()).and_then(|part| OpenBase::open(part, &mut self.keyring).ok());
        let empty_base = base.filter(|base| RestorePoint::from_base(base).revision == Revision::ZERO);
        let Some(mut replay) = empty_base.and_then(|base| ChainReplay::begin(base, chain, self.observer).ok()) else {
            return false;
        };
        let stop = replay.run(RecoveryTarget::Revision(Revision(1)), &mut self.keyring);
        matches!(stop, Ok(ReplayOutcome::Short))
            && replay.damage.is_empty()
            && replay.store.view().access().changes() == 0
    }

    fn search_chain(&mut self, chain: &[BackupPart]) -> Result<ChainMatch<'a>, ReadError> {
        // A base of the wanted revision is later than its write. So it is only the second choice.
        let mut equal = Vec::new();
        let mut found = ChainMatch::BeginsLater;
        for part in chain.iter().rev().filter(|part| part.is_base()) {
            let Some(base) = self.open(part) else { continue };
            let point = RestorePoint::from_base(&base);
            let target = self.target;
            match target {
                RecoveryTarget::Revision(revision) if point.revision == revision => equal.push(part),
                RecoveryTarget::Revision(revision) if point.revision > revision => self.record_later(part),
                RecoveryTarget::Date(date_ms) if self.includes_later(&base, chain, date_ms) => self.record_later(part),
                _ => {
                    let Some(replay) = self.load(base, chain)? else { continue };
                    found = self.replay(replay)?;
                    break;
                }
            }
        }
        while let Some(part) = equal.pop().filter(|_| !matches!(found, ChainMatch::Reached(_))) {
            let Some(base) = self.open(part) else { continue };
            if let Some(replay) = self.load(base, chain)? {
                found = ChainMatch::Reached(Box::new(replay));
            }
        }
        Ok(found)
    }

    fn record_later(&mut self, base: &BackupPart) {
        // After a nearer moment before the target was found, older backup chains have no nearer one after it.
        if self.before.is_none() {
            self.later.push(base.clone());
        }
    }

    /// Whether `base` may include an entry after this date. The leader's clock can be ahead of the clock that has dated the base.
    fn includes_later(&mut self, base: &OpenBase, chain: &[BackupPart], date_ms: u64) -> bool {
        if RestorePoint::from_base(base).date_ms > date_ms {
            return true;
        }
        let changes = chain.iter().find(|part| !part.is_base() && part.index == base.part.index);
        let reader = changes.and_then(|part| ChangesReader::open(&part.path, &mut self.keyring).ok());
        reader.is_some_and(|reader| reader.start.date_ms > date_ms)
    }

    fn open(&mut self, part: &BackupPart) -> Option<OpenBase> {
        OpenBase::open(part, &mut self.keyring).map_err(|fault| self.faults.push(fault)).ok()
    }

    /// `None`: the base is damaged.
    fn load(&mut self, base: OpenBase, chain: &[BackupPart]) -> Result<Option<ChainReplay<'a>>, ReadError> {
        match ChainReplay::begin(base, chain, self.observer) {
            Err(error) if self.observer.is_interrupted() => Err(error),
            loaded => Ok(loaded.map_err(|fault| self.faults.push(fault)).ok()),
        }
    }

    fn replay(&mut self, mut replay: ChainReplay<'a>) -> Result<ChainMatch<'a>, ReadError> {
        let stop = replay.run(self.target, &mut self.keyring)?;
        self.faults.extend(replay.damage.drain(..).map(ReadError::Changes));
        let end = match stop {
            ReplayOutcome::Reached => return Ok(ChainMatch::Reached(Box::new(replay))),
            ReplayOutcome::Short => replay.position.point,
            ReplayOutcome::Diverged(checked) => checked,
        };
        self.before.get_or_insert(end);
        Ok(ChainMatch::EndsEarlier)
    }

    fn fallback(&self, catalog: &Catalog) -> Fallback {
        let has_newest_base = catalog.chains().next_back().is_some_and(|chain| chain.iter().any(BackupPart::is_base));
        let has_one_cluster = catalog.parts.iter().all(|part| part.series == catalog.parts[0].series);
        match self.purpose {
            SearchPurpose::Keys => Fallback::ByRevision,
            SearchPurpose::Restore(_) if !has_one_cluster && self.later.is_empty() => Fallback::Ambiguous,
            SearchPurpose::Restore(_) if has_newest_base && self.faults.is_empty() && self.later.is_empty() => {
                Fallback::Latest
            }
            SearchPurpose::Restore(_) => Fallback::ByDate,
        }
    }

    /// Ends a search that has missed its target.
    fn into_error(mut self, catalog: &Catalog) -> SearchError {
        let after = self.later.iter().rev().find_map(|part| {
            let mut base = OpenBase::open(part, &mut self.keyring).ok()?;
            base.check().ok().map(|()| RestorePoint::from_base(&base))
        });
        match (self.before, after) {
            (Some(_), None) => self.warn_about_newer_cluster(catalog, u64::MAX),
            // No base can be read. All files then have the same fault, such as a wrong key.
            (None, None) if !self.faults.is_empty() => return self.faults.swap_remove(0).into(),
            _ => {}
        }
        let nearest = NearestPoints { before: self.before, after, fallback: self.fallback(catalog) };
        self.warn_about_faults();
        SearchError::NotFound(nearest)
    }
}
