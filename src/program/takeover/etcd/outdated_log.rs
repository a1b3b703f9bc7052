//! Fences the log that a takeover of version 0.3.1 has left in `--wal-dir`. After a rollback, etcd would replay that log onto the
//! restored data, and lose every later write.
//!
//! The same folder may hold the log of a restored member instead, which etcd needs. That log can have the same member id and
//! cluster id. So a log gets the fence only if it was last written before the takeover, and fits the database from that time.

use std::fs::File;
use std::time::SystemTime;

use raftkv_base::guard::{Guard, mutant};
use raftkv_disk::{LOG_FENCE, TakeoverDirectory, fence_log};

use super::database::DatabaseFacts;
use super::{current_log_paths, lock_log, read_log};
use crate::error::TakeoverError;

/// A failure is only a warning, because the node does not need that folder.
pub(crate) fn fence_outdated_log(directory: &TakeoverDirectory) {
    if let Err(why) = fence_if_outdated(directory) {
        let folder = directory.log_folder();
        log::warn!(
            "etcd's log in {0} gets no fence: {why}. If it is from before the takeover, etcd must never start with it again; run: \
             mkdir {0}/{LOG_FENCE}",
            folder.display()
        );
    }
}

fn fence_if_outdated(directory: &TakeoverDirectory) -> Result<(), TakeoverError> {
    let folder = directory.log_folder();
    let files = lock_log(current_log_paths(directory)?)?;
    if files.is_empty() {
        return Ok(());
    }
    // A takeover by a later version has fenced its log, so somebody has put this log there since.
    let (identity, taken_over) = directory.flat_origin().ok_or_else(possibly_restored)?;
    let applied = match directory.database_folder() {
        Some(snap_dir) => DatabaseFacts::read(&File::open(snap_dir.join("db"))?)?.applied,
        None => 0,
    };
    // Only the owner and the length of the log matter here. With all entries marked as applied, the reader keeps no request.
    let log = read_log(&files, u64::MAX)?;
    let mut written = SystemTime::UNIX_EPOCH;
    for (_, file) in &files {
        written = written.max(file.metadata()?.modified()?);
    }
    let is_own = log.owner.is_some_and(|owner| owner.member >> 32 == u64::from(identity.node.get()));
    let precedes_takeover = written <= taken_over && log.last_index().max(log.commit) >= applied;
    let is_taken_over = is_own && precedes_takeover;
    if !is_taken_over && !mutant(Guard::RestoredLogUnfenced) {
        return Err(possibly_restored());
    }
    fence_log(&folder)?;
    log::info!("etcd can no longer start with its outdated log in {}", folder.display());
    Ok(())
}

fn possibly_restored() -> TakeoverError {
    TakeoverError::Refused("it may belong to a restored member".to_string())
}
