//! Keeps the service from adding another [history](super::continuity) to its directory.
//!
//! A cluster that was reset to old copies soon overtakes the stored changes. A restarted service would then see an ordinary gap. So the
//! service remembers the reset in an empty file, `CLUSTER-ID.two-histories`, until the cluster continues the stored changes again.

use std::io;
use std::path::{Path, PathBuf};

use raftkv_base::ClusterId;
use raftkv_disk::sync_directory;

use super::catalog::Catalog;
use super::continuity::{HistoryPosition, end_of};
use crate::encryption::Keyring;
use crate::new_file::named;

/// Why the state of the nodes does not belong into the directory.
#[derive(Debug, thiserror::Error)]
pub enum OtherHistory {
    #[error("it has the backup of another cluster, {0}")]
    Cluster(ClusterId),
    #[error("it has changes that the nodes have forgotten, as after a start on old copies of their data directories")]
    Reset,
}

pub struct StoredHistory {
    directory: PathBuf,
    /// The latest stored state. `None`: the directory has no readable state.
    end: Option<HistoryPosition>,
}

impl StoredHistory {
    pub fn read(directory: &Path, catalog: &Catalog, keyring: &mut Keyring) -> StoredHistory {
        let end = catalog.chains().rev().find_map(|chain| end_of(chain, keyring));
        StoredHistory { directory: directory.to_path_buf(), end: end.map(|(position, _)| position) }
    }

    pub fn on_stored(&mut self, position: HistoryPosition) {
        self.end = Some(position);
    }

    /// Says why no backup chain may begin at `start`, which is a state of the cluster `series`.
    pub fn refusal(&self, series: &str, start: HistoryPosition) -> io::Result<Option<OtherHistory>> {
        match self.end {
            Some(end) if end.cluster != start.cluster => {
                Ok((!start.continues(end)).then_some(OtherHistory::Cluster(end.cluster)))
            }
            Some(end) if !start.continues(end) || self.marker(series).exists() => self.on_reset(series).map(Some),
            Some(_) | None => Ok(None),
        }
    }

    /// The nodes contradict the stored changes.
    pub fn on_reset(&self, series: &str) -> io::Result<OtherHistory> {
        let marker = self.marker(series);
        std::fs::write(&marker, "").map_err(|error| named(&marker, &error))?;
        sync_directory(&self.directory).map(|_| OtherHistory::Reset)
    }

    /// The nodes continue the stored changes without a gap.
    pub fn on_continued(&self, series: &str) -> io::Result<()> {
        let marker = self.marker(series);
        if marker.exists() {
            std::fs::remove_file(&marker).map_err(|error| named(&marker, &error))?;
        }
        Ok(())
    }

    fn marker(&self, series: &str) -> PathBuf {
        self.directory.join(format!("{series}.two-histories"))
    }
}
