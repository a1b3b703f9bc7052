//! Finds out whether the state after a gap continues the stored changes of the same cluster. Holds one state in memory at a time.
//!
//! A cluster that was reset to old copies soon overtakes the stored changes, and its positions in the log then show an ordinary gap. But
//! its keys carry revisions. A version from before the gap must be in the stored state too, and so must a key that was created
//! before the gap. If the cluster's history still reaches back to the stored revision, the two states can be compared whole.
//!
//! Nothing else proves the continuity. Both histories use the same terms, and a digest or a checksum can be extended across the gap
//! only with the missed changes.

use std::collections::HashSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use raftkv_api::{KeyRange, Order, RecordParts};
use raftkv_base::{ClusterId, Revision};
use raftkv_kv::{RangeWalk, RevisionError, Store, Version, View};

use super::base::OpenBase;
use super::catalog::{BackupPart, Catalog};
use super::continuity::{end_of, start_of};
use super::replay::{ChainReplay, RecoveryTarget, ReplayOutcome};
use crate::encryption::Keyring;
use crate::error::ReadError;
use crate::host::ReadObserver;

/// Whether the state after a gap descends from the state before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Continuity {
    /// The later state had exactly the stored keys at the stored revision.
    Proven,
    /// The history of the later state begins after the stored revision, or a state can't be read.
    Unproven,
    /// The two states belong to different histories.
    Contradicted,
}

/// A gap between two backup chains of one cluster.
#[derive(Clone, Copy, Debug)]
pub struct Gap {
    pub earlier_chain: u64,
    pub later_chain: u64,
    pub continuity: Continuity,
}

/// Checks each gap within a cluster, the oldest first. The caller's own replay reports damaged files.
pub fn check_gaps(
    catalog: &Catalog,
    keyring: &mut Keyring,
    observer: &dyn ReadObserver,
) -> Result<Vec<Gap>, ReadError> {
    let chains = Vec::from_iter(catalog.restorable_chains());
    let mut gaps = Vec::new();
    for [earlier, later] in chains.array_windows().filter(|[earlier, later]| earlier[0].series == later[0].series) {
        let continuity = compare_chains(earlier, later, keyring, observer);
        if observer.is_interrupted() {
            return Err(ReadError::Interrupted);
        }
        gaps.push(Gap { earlier_chain: earlier[0].chain, later_chain: later[0].chain, continuity });
    }
    Ok(gaps)
}

fn compare_chains(
    earlier: &[BackupPart],
    later: &[BackupPart],
    keyring: &mut Keyring,
    observer: &dyn ReadObserver,
) -> Continuity {
    if end_of(earlier, keyring).zip(start_of(later, keyring)).is_some_and(|((end, _), start)| !start.continues(end)) {
        return Continuity::Contradicted;
    }
    let Some(stored) = StoredKeys::at_end_of(earlier, keyring, observer) else { return Continuity::Unproven };
    load_first_intact(later.iter(), later, keyring, observer)
        .map_or(Continuity::Unproven, |replay| stored.compare(&replay.store))
}

/// Loads the first intact base among `parts`, which belong to `chain`.
pub fn load_first_intact<'a, 'p>(
    parts: impl Iterator<Item = &'p BackupPart>,
    chain: &[BackupPart],
    keyring: &mut Keyring,
    observer: &'a dyn ReadObserver,
) -> Option<ChainReplay<'a>> {
    let load = |part| OpenBase::open(part, keyring).and_then(|base| ChainReplay::begin(base, chain, observer)).ok();
    parts.filter(|part| part.is_base()).find_map(load)
}

/// Hashes of the keys at the end of a backup chain.
pub struct StoredKeys {
    pub cluster: ClusterId,
    revision: Revision,
    /// The number of changes of users, which make no revision.
    access_changes: u64,
    versions: HashSet<u64>,
    creations: HashSet<u64>,
}

impl StoredKeys {
    /// `None`: the chain gives no state that can be trusted.
    pub fn at_end_of(chain: &[BackupPart], keyring: &mut Keyring, observer: &dyn ReadObserver) -> Option<StoredKeys> {
        let mut replay = load_first_intact(chain.iter().rev(), chain, keyring, observer)?;
        if let ReplayOutcome::Diverged(_) = replay.run(RecoveryTarget::End, keyring).ok()? {
            return None;
        }
        let (cluster, view) = (replay.position.cluster(), replay.store.view());
        let mut keys = StoredKeys {
            cluster,
            revision: view.revision(),
            access_changes: view.access().changes(),
            versions: HashSet::new(),
            creations: HashSet::new(),
        };
        let add = |record: RecordParts<'_>| {
            keys.versions.insert(version_hash(record));
            keys.creations.insert(creation_hash(record));
        };
        for_each_record(view, view.revision(), add).ok()?;
        Some(keys)
    }

    /// `later` is a state of the same cluster.
    pub fn compare(&self, later: &Store) -> Continuity {
        let view = later.view();
        if view.revision() < self.revision || view.access().changes() < self.access_changes {
            return Continuity::Contradicted;
        }
        let nearest = view.oldest_revision().max(self.revision);
        let mut count = 0;
        let mut do_all_fit = true;
        let walked = for_each_record(view, nearest, |record| {
            count += 1;
            do_all_fit &= self.fits(record);
        });
        let is_whole = walked.is_ok() && nearest == self.revision;
        if !do_all_fit || (is_whole && count != self.versions.len()) {
            Continuity::Contradicted
        } else if is_whole {
            Continuity::Proven
        } else {
            Continuity::Unproven
        }
    }

    /// Whether a later state of the same history can have `record`.
    fn fits(&self, record: RecordParts<'_>) -> bool {
        if record.mod_revision <= self.revision {
            return self.versions.contains(&version_hash(record));
        }
        record.create_revision > self.revision || self.creations.contains(&creation_hash(record))
    }
}

fn for_each_record(view: View<'_>, at: Revision, mut visit: impl FnMut(RecordParts<'_>)) -> Result<(), RevisionError> {
    let mut take = |version: Version<'_>, _: &mut usize| {
        visit(view.plain(version, &mut 0)?.parts());
        Ok::<_, RevisionError>(true)
    };
    let mut rest = Some(KeyRange::prefix(""));
    while let Some(range) = rest {
        let walk = RangeWalk { range: &range, order: Order::Ascending, earliest: at };
        let next = view.walk(walk, |_| at, &mut 0, &mut take)?;
        rest = next.map(|key| KeyRange { start: key.to_vec().into(), end: None });
    }
    Ok(())
}

fn version_hash(RecordParts { key, value, create_revision, mod_revision, version }: RecordParts<'_>) -> u64 {
    hash((key, value, create_revision.0, mod_revision.0, version))
}

fn creation_hash(record: RecordParts<'_>) -> u64 {
    hash((record.key, record.create_revision.0))
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}
