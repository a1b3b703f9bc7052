//! Reads the log and the state of a stopped node like a start, and changes nothing on disk. `raftkv recover` uses it.

use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::Mutex;
use raftkv_base::{ClusterId, EntryId, LogIndex};

use super::{Found, ReadSoFar, check_never_used, missing_term};
use crate::disk::Disk;
use crate::error::{Damage, OpenError};
use crate::snapshot::{LoadedState, SNAPSHOT_DIR};
use crate::wal::WalSettings;
use crate::wal::reader::LogReader;

/// The stored data of a stopped node.
pub struct StoredLog {
    /// The state of the newest intact snapshot. `None`: there is none, and the log goes back to the first entry.
    pub state: Option<LoadedState>,
    /// Reads the entries after the snapshot.
    pub reader: LogReader,
    pub last: EntryId,
    /// The first lost entry after the snapshot.
    pub missing: Option<LogIndex>,
    /// The log may have had more entries after the last one.
    pub end_uncertain: bool,
    /// The directory is damaged, or was, and the repair is not complete.
    pub is_damaged: bool,
    /// When the last part of the log was written. A start writes it again.
    pub written_at: Option<SystemTime>,
}

impl StoredLog {
    /// `cluster` is that of the directory.
    pub fn read(
        disk: &Arc<dyn Disk>,
        cluster: ClusterId,
        report: &mut dyn FnMut(ReadSoFar),
    ) -> Result<StoredLog, OpenError> {
        let settings = WalSettings { log_memory_bytes_max: 0, ..WalSettings::default() };
        let Found { snapshots, slots, suspect_file, log, .. } = Found::read(disk, &settings, Some(cluster), report)?;
        let Some((scanned, state)) = log else {
            check_never_used(slots.as_ref(), Some(cluster), suspect_file.as_ref())?;
            return Err(missing_term().into());
        };
        let end_uncertain = scanned.end_uncertain();
        let map = scanned.replay.map;
        if state.is_none() && map.start().index > LogIndex::ZERO {
            let what = format!("no snapshot is sound: {}", snapshots.damaged.join("; "));
            return Err(Damage::new(SNAPSHOT_DIR, what).into());
        }
        let applied = state.as_ref().map_or(LogIndex::ZERO, |state| state.about.last.index);
        let missing = map.missing().iter().map(|lost| lost.index).find(|index| *index > applied);
        let last = EntryId { index: map.last(), term: map.last_term() };
        let is_damaged =
            suspect_file.is_some() || end_uncertain || !map.damaged().is_empty() || !snapshots.damaged.is_empty();
        let written_at = disk.written_at(&scanned.active.name())?;
        let reader = LogReader::new(Arc::clone(disk), Arc::new(Mutex::new(map)));
        Ok(StoredLog { state, reader, last, missing, end_uncertain, is_damaged, written_at })
    }
}
