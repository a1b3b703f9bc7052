//! Reads how far the files of a backup chain reach, and whether a later position can continue them. Builds no state.
//!
//! A *history* is the sequence of the states of one cluster, and of the successors that restores and recoveries have made of it.
//! An unrelated cluster has another history. So does a cluster whose nodes were reset to old copies of their directories.

use raftkv_base::{ClusterId, EntryId, Revision};

use super::base::OpenBase;
use super::catalog::{BackupPart, Catalog, without_base};
use super::changes::{ChangesError, ChangesReader, Checkpoint};
use super::gaps::{Continuity, Gap};
use crate::encryption::Keyring;
use crate::error::ReadError;

/// Checks that the last base of `chain` is intact, and that the changes lead from it to the last file.
pub fn check_since_last_base(chain: &[BackupPart], keyring: &mut Keyring) -> Result<(), ReadError> {
    let base = chain.iter().rfind(|part| part.is_base()).ok_or_else(|| without_base(chain))?;
    OpenBase::open(base, keyring)?.check()?;
    let mut reached = base.index;
    let mut files = chain.iter().filter(|part| !part.is_base() && part.index >= base.index).peekable();
    while let Some(part) = files.next() {
        if part.index > reached {
            return Err(
                ChangesError::EntriesMissing { name: part.name(), first: reached.next(), last: part.index }.into()
            );
        }
        if files.peek().is_some()
            && let Ok(mut reader) = ChangesReader::open(&part.path, keyring)
        {
            while let Ok(Some(_)) = reader.next() {
                reached = reached.max(reader.last.index);
            }
        }
    }
    Ok(())
}

/// A state that a cluster has had.
#[derive(Clone, Copy, Debug)]
pub struct HistoryPosition {
    pub cluster: ClusterId,
    pub last: EntryId,
    pub revision: Revision,
}

impl HistoryPosition {
    fn from_base(base: &OpenBase) -> HistoryPosition {
        let about = base.image.about();
        HistoryPosition { cluster: about.members.1.cluster, last: about.last, revision: about.revision }
    }

    /// Whether this state can follow `earlier` in one history. A cluster that was reset passes once it has overtaken `earlier`,
    /// so [`super::gaps`] also compares the keys.
    pub fn continues(self, earlier: HistoryPosition) -> bool {
        if self.cluster != earlier.cluster {
            return self.cluster.shares_lineage_with(earlier.cluster) && self.revision > earlier.revision;
        }
        self.last.index >= earlier.last.index
            && self.last.term >= earlier.last.term
            && self.revision >= earlier.revision
    }
}

/// The first readable base of `chain`.
pub fn start_of(chain: &[BackupPart], keyring: &mut Keyring) -> Option<HistoryPosition> {
    let mut bases = chain.iter().filter(|part| part.is_base());
    bases.find_map(|part| OpenBase::open(part, keyring).ok()).map(|base| HistoryPosition::from_base(&base))
}

/// The last readable base or checkpoint of `chain`, with its date in ms since 1970.
pub fn end_of(chain: &[BackupPart], keyring: &mut Keyring) -> Option<(HistoryPosition, u64)> {
    chain.iter().rev().find_map(|part| {
        if part.is_base() {
            let base = OpenBase::open(part, keyring).ok()?;
            return Some((HistoryPosition::from_base(&base), base.image.head().taken_ms));
        }
        let mut reader = ChangesReader::open(&part.path, keyring).ok()?;
        let mut end = None;
        while let Ok(Some(page)) = reader.next() {
            if let Some(Checkpoint { revision, .. }) = page.checkpoint {
                end = Some((
                    HistoryPosition { cluster: reader.start.cluster, last: reader.last, revision },
                    page.date_ms,
                ));
            }
        }
        end
    })
}

/// Groups the backup chains that have a base by their histories, the oldest first.
pub fn histories<'a>(catalog: &'a Catalog, gaps: &[Gap], keyring: &mut Keyring) -> Vec<Vec<&'a [BackupPart]>> {
    let chains = Vec::from_iter(catalog.restorable_chains());
    let is_continued = |earlier: &&[BackupPart], later: &&[BackupPart]| match gaps
        .iter()
        .find(|gap| gap.later_chain == later[0].chain)
    {
        Some(gap) => gap.continuity != Continuity::Contradicted,
        None => {
            end_of(earlier, keyring).zip(start_of(later, keyring)).is_some_and(|((end, _), start)| start.continues(end))
        }
    };
    chains.chunk_by(is_continued).map(<[_]>::to_vec).collect()
}
