//! Planted bugs, which only the feature `mutants` compiles. Each function changes nothing while its guard holds.
//! `tests/MUTANTS.md` names the test that finds each bug.
//!
//! A bug that needs the private items of a module stays there, in a function whose name begins with `mutant_`.

use std::io;

use raftkv_base::LogIndex;
use raftkv_base::guard::{Guard, mutant};
use raftkv_raft::LogTail;

use super::disk::{Disk, DiskFile};
use super::error::{Damage, OpenError};
use crate::wal::prepare::check_space;
use crate::wal::sector::SectorLocation;
use crate::wal::segment::segment_name;

pub(super) fn demand_space_at_start(disk: &dyn Disk, segment_bytes: u64) -> io::Result<()> {
    if mutant(Guard::StartWithoutSpace) { check_space(disk, segment_bytes) } else { Ok(()) }
}

pub(super) fn retry_failed_sync(synced: io::Result<()>, file: &dyn DiskFile) -> io::Result<()> {
    if mutant(Guard::SyncTriedOnce) { synced.or_else(|_| file.sync_data()) } else { synced }
}

pub(super) fn refuse_torn_tail(location: SectorLocation) -> Result<(), OpenError> {
    if !mutant(Guard::TornTailAccepted) {
        return Ok(());
    }
    Err(Damage::at(segment_name(location.segment), location.offset, "a write did not finish").into())
}

/// Applies entries again that the loaded snapshot includes.
pub(super) fn replay_whole_log(applied: LogIndex, log: &LogTail) -> LogIndex {
    if mutant(Guard::AppliedIsLoaded) { log.start.index } else { applied }
}
