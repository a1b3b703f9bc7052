//! Creates the log of a new node. If the node had a log before, its absence is damage.

use std::collections::VecDeque;
use std::io;

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{ClusterId, Term};
use raftkv_raft::Recovered;

use super::names::Names;
use super::{Recovery, RecoveryReport};
use crate::disk::{Disk, is_full};
use crate::error::{Damage, NoSpaceForLog, OpenError};
use crate::snapshot::FoundSnapshots;
use crate::wal::WalSettings;
use crate::wal::map::{LogMap, LogOrigin};
use crate::wal::prepare::prepare_at_once;
use crate::wal::sector::SectorTag;
use crate::wal::segment::{FIRST_SEQUENCE, SEGMENT_HEADER_BYTES, WAL_DIR};
use crate::wal::slots::{SlotsFound, TermSlots};
use crate::wal::suspect_file::SuspectFile;

/// Returns an error if this node had a log before. A missing log is then damage, not a first start. SAFETY: a node that
/// starts again from an emptied directory could vote twice in one term.
pub(crate) fn check_never_used(
    slots: Option<&SlotsFound>,
    cluster: Option<ClusterId>,
    suspect_file: Option<&SuspectFile>,
) -> Result<(), OpenError> {
    if mutant(Guard::LostLogNoticed) {
        return Ok(());
    }
    let gone = |what: String| Err(Damage::new(WAL_DIR, format!("the log is gone, although {what}")).into());
    if let Some(cluster) = cluster {
        return gone(format!("this node belongs to cluster {cluster}"));
    }
    if suspect_file.is_some() {
        return gone("it was marked as damaged".into());
    }
    match slots.map(|slots| slots.state().term) {
        Some(term) if term > Term::ZERO => gone(format!("this node took part in term {term}")),
        _ => Ok(()),
    }
}

/// Creates the term file before the first segment. Segments without a term file are damage. A term file without
/// segments is an interrupted first start.
pub(super) fn create(disk: &dyn Disk, names: &Names, settings: &WalSettings) -> io::Result<Recovery> {
    names.remove_unfinished(disk)?;
    names.remove_outdated(disk)?;
    let slots = TermSlots::create(disk)?;
    disk.create_dir(WAL_DIR)?;
    disk.sync_dir("")?;
    let active = prepare_at_once(disk, FIRST_SEQUENCE, settings.segment_bytes);
    let active = active.map_err(|error| if is_full(&error) { too_small(error, settings) } else { error })?;
    Ok(Recovery {
        slots,
        active,
        offset: SEGMENT_HEADER_BYTES,
        ready: VecDeque::new(),
        tag: SectorTag { incarnation: 1, batch: 1 },
        previous: None,
        map: LogMap::new(LogOrigin::default()),
        suspect_file: None,
        recovered: Recovered::default(),
        snapshots: FoundSnapshots::default(),
        state: None,
        report: RecoveryReport { created: true, segments: 1, ..RecoveryReport::default() },
    })
}

/// Adds the space that a new log needs to the error of the full disk.
fn too_small(source: io::Error, settings: &WalSettings) -> io::Error {
    NoSpaceForLog { segment_bytes: settings.segment_bytes, source }.into()
}

#[cfg(test)]
mod tests {
    use raftkv_base::{OptionNames, Worded};

    use super::*;
    use crate::wal::recovery::tests::{refusal, settings};
    use crate::{MemoryDisk, Wal};

    #[test]
    fn a_new_log_on_a_disk_that_is_too_small_says_how_much_it_needs() {
        let disk = MemoryDisk::new();
        disk.set_capacity(20 * 1024);
        let error = refusal(&disk);
        assert!(matches!(&error, OpenError::Io(error) if is_full(error)), "{error}");
        for said in ["begins with a segment of less than 0.1 MiB", "16 MiB free", "--segment-mib"] {
            assert!(error.to_string().contains(said), "{said:?} is missing: {error}");
        }
        let in_capitals = OptionNames::new(|option| option.long().to_uppercase());
        let said = error.in_directory("d --segment-mib".as_ref()).worded(in_capitals);
        assert!(said.starts_with("data directory d --segment-mib: ") && said.ends_with("(SEGMENT-MIB)"), "{said}");
        disk.set_capacity(u64::MAX);
        assert!(Wal::open(disk.attach(), settings(), None).is_ok(), "the remains of the first attempt are in the way");
    }
}
