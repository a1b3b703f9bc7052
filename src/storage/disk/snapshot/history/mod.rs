//! *History files* hold the past versions from data format 13 on. Snapshots share them, so a snapshot writes only the versions
//! that no file has yet. This file lists the history files, and decides which of them stay. The background thread owns the list.
//!
//! ```text
//! <after>-<until>.history     two revisions with 16 hex digits, in the folder of the snapshots
//!
//! | chunk 0, kind 4: history blocks | chunk 1, kind 4 | ... | last chunk, kind 3: 0 records |
//! ```
//!
//! A file holds the versions that were replaced after the revision `after`, up to the revision `until`. A file that was closed for its
//! size also holds the first versions of the next revision, and the next file lacks those.
//!
//! No snapshot names its files. The running totals in the blocks show which versions belong to a state (`kv/history/loader.rs`).
//! So a damaged, missing or foreign file costs only its own versions and the older ones.
//!
//! Only the history of the newest snapshot stays. A node that loads an older snapshot applies the later trims from its log.
//!
//! | file | content |
//! |---|---|
//! | `pending` | leaves out the versions that are trimmed during a snapshot |
//! | `write` | writes the new files for a snapshot, in steps |
//! | `read` | reads and checks the blocks of a file |
//! | `load` | adds the blocks to a state that is being loaded |

mod load;
mod pending;
mod read;
#[cfg(test)]
mod tests;
mod write;

use std::collections::BTreeMap;
use std::io;

pub(super) use load::HistoryLoading;
pub use load::LoadedHistory;
pub(super) use pending::PendingHistory;
use raftkv_base::{EntryId, Revision, lowered};
pub use read::ExaminedHistory;
pub(super) use read::{HistoryReader, check_block, read_blocks};
pub use write::HISTORY_FILE_BYTES;
pub(super) use write::{HistoryStep, HistoryWriter};

use super::SNAPSHOT_DIR;
use super::names::parse_number;
use crate::disk::{Disk, remove_if_there};
use crate::error::Damage;

const ENDING: &str = ".history";

/// From this number of files on, the next snapshot writes a last file below [`SMALL_FILE_BYTES`] again, with the new versions.
/// So each further file has at least that size, however often snapshots come.
const SMALL_FILES_MAX: usize = 64;
const SMALL_FILE_BYTES: u64 = 1024 * 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HistoryFile {
    pub after: Revision,
    pub until: Revision,
    pub bytes: u64,
}

impl HistoryFile {
    /// `None`: no history file has such a name. A file that can't be opened counts as empty, and its reader reports the damage.
    pub(crate) fn find(disk: &dyn Disk, file_name: &str) -> Option<HistoryFile> {
        let (after, until) = file_name.strip_suffix(ENDING)?.split_once('-')?;
        let mut file =
            HistoryFile { after: Revision(parse_number(after)?), until: Revision(parse_number(until)?), bytes: 0 };
        file.bytes = disk.open(&file.name()).and_then(|opened| opened.len()).unwrap_or(0);
        Some(file)
    }

    /// Relative to the data directory.
    pub fn name(&self) -> String {
        format!("{SNAPSHOT_DIR}/{:016x}-{:016x}{ENDING}", self.after.0, self.until.0)
    }

    fn has_name_of(&self, other: &HistoryFile) -> bool {
        (self.after, self.until) == (other.after, other.until)
    }
}

pub(super) fn bytes_of(files: &[HistoryFile]) -> u64 {
    files.iter().map(|file| file.bytes).sum()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FileState {
    /// The file holds versions of the state in memory. The next snapshot builds on it.
    Verified,
    /// The file may hold versions of another state. The next snapshot replaces it.
    Unverified,
    Damaged,
    /// Only a transfer to another node may still need the file.
    Obsolete,
}

/// The history files of a node.
#[derive(Clone, Default)]
pub(crate) struct HistoryFiles {
    /// Ascending.
    files: Vec<(HistoryFile, FileState)>,
    /// The files that other nodes get after each snapshot. They stay as long as the snapshot, so that the bytes of a transfer
    /// don't change.
    sent: BTreeMap<EntryId, Vec<HistoryFile>>,
    /// Damage or a full disk has left versions of the newest snapshot without an intact file.
    is_incomplete: bool,
    /// The size of the files that the newest snapshot has added. `None`: that snapshot's own file holds the history.
    added_bytes: Option<u64>,
}

impl HistoryFiles {
    /// Ascending, without obsolete files.
    pub fn live(&self) -> Vec<HistoryFile> {
        self.files.iter().filter(|(_, state)| *state != FileState::Obsolete).map(|(file, _)| *file).collect()
    }

    pub fn bytes(&self) -> u64 {
        bytes_of(&self.live())
    }

    pub fn added_bytes(&self) -> Option<u64> {
        self.added_bytes
    }

    pub fn has_damaged(&self) -> bool {
        self.files.iter().any(|(_, state)| *state == FileState::Damaged)
    }

    pub fn needs_repair(&self) -> bool {
        self.is_incomplete
    }

    /// Whether the file is live, and has no known damage.
    pub fn is_intact(&self, file: HistoryFile) -> bool {
        self.files.contains(&(file, FileState::Verified)) || self.files.contains(&(file, FileState::Unverified))
    }

    /// Adds a file that a start has found, or that has just got its name. It replaces a file with the same name.
    pub fn add(&mut self, new: HistoryFile) {
        self.files.retain(|(file, _)| !file.has_name_of(&new));
        self.sent.retain(|_, files| !files.iter().any(|file| file.has_name_of(&new)));
        let position = self.files.partition_point(|(file, _)| *file < new);
        self.files.insert(position, (new, FileState::Unverified));
    }

    /// A start has loaded the state at `revision`. Returns the names of the files with only later versions, for the caller to remove.
    pub fn on_loaded(&mut self, revision: Revision, loaded: &LoadedHistory) -> Vec<String> {
        let later =
            self.files.extract_if(.., |(file, _)| file.after >= revision).map(|(file, _)| file.name()).collect();
        // If a version has two sources, the state does not show that both are right.
        let are_disjoint = self.files.is_sorted_by(|(one, _), (next, _)| one.until <= next.after);
        for (file, state) in &mut self.files {
            if loaded.damage.iter().any(|damage| damage.file == file.name()) {
                *state = FileState::Damaged;
            } else if loaded.is_from_files && are_disjoint && file.until <= revision {
                *state = FileState::Verified;
            }
        }
        self.is_incomplete = self.has_damaged();
        self.added_bytes = loaded.is_from_files.then_some(0);
        later
    }

    /// Takes note of damage. Returns a sentence about it, unless it was known or the file is obsolete.
    pub fn on_damaged(&mut self, damaged: HistoryFile, damage: &Damage) -> Option<String> {
        if !self.is_intact(damaged) {
            return None;
        }
        self.set_state(FileState::Damaged, |file, _| file == damaged);
        self.is_incomplete = true;
        Some(format!("{}; the node writes its history again from memory", damage.location_and_cause()))
    }

    pub fn on_wrong_state(&mut self) {
        self.set_state(FileState::Unverified, |_, state| state == FileState::Verified);
    }

    /// The name of the first file does not show whether it has all versions of its first revision, so no file is reused.
    pub fn on_refilled(&mut self) {
        self.set_state(FileState::Unverified, |_, state| state == FileState::Verified);
        self.is_incomplete = true;
    }

    fn set_state(&mut self, new: FileState, is_selected: impl Fn(HistoryFile, FileState) -> bool) {
        for (file, state) in &mut self.files {
            if is_selected(*file, *state) {
                *state = new;
            }
        }
    }

    /// Gives up the files before `oldest`. The log must be durable up to the trim.
    pub(super) fn trim(&mut self, oldest: Revision) {
        // A file that ends with `oldest` may hold versions that the next file lacks.
        let has_later = self.live().iter().any(|file| file.until > oldest);
        self.set_state(FileState::Obsolete, |file, _| file.until < oldest || !has_later);
    }

    /// The first files of the history from `oldest` to `revision`. The caller writes the versions after them.
    fn reusable(&self, oldest: Revision, revision: Revision) -> Vec<HistoryFile> {
        let mut reused: Vec<HistoryFile> = Vec::new();
        for (file, state) in self.files.iter().filter(|(_, state)| *state != FileState::Obsolete) {
            let follows = file.after <= reused.last().map_or(oldest, |last| last.until);
            if *state != FileState::Verified || !follows || file.until > revision {
                break;
            }
            reused.push(*file);
        }
        if reused.len() >= lowered!(SMALL_FILES_MAX) {
            reused.pop_if(|last| last.bytes < SMALL_FILE_BYTES);
        }
        reused
    }

    /// The `reused` and the `added` files are durable, and replace all others.
    fn commit(&mut self, reused: &[HistoryFile], added: &[HistoryFile]) {
        if self.is_incomplete {
            // Transfers begin anew, with the repaired history.
            self.sent.clear();
        }
        self.set_state(FileState::Obsolete, |file, _| reused.binary_search(&file).is_err());
        self.set_state(FileState::Verified, |file, _| added.binary_search(&file).is_ok());
        self.added_bytes = Some(bytes_of(added));
        // A scrub may have found damage in a reused file meanwhile.
        self.is_incomplete = self.has_damaged();
    }

    /// The full disk has refused the new files. The intact files stay, so that a repair can build on them.
    fn on_given_up(&mut self) {
        self.set_state(FileState::Obsolete, |_, state| state == FileState::Damaged);
        self.is_incomplete = true;
    }

    /// The files that follow the snapshot with this last entry in a transfer. `None`: they are not chosen yet.
    pub fn sent_with(&self, last: EntryId) -> Option<&[HistoryFile]> {
        self.sent.get(&last).map(Vec::as_slice)
    }

    pub fn keep_for_transfer(&mut self, last: EntryId, files: Vec<HistoryFile>) {
        self.sent.insert(last, files);
    }

    /// Returns the files that nobody needs, for the caller to remove. `is_kept` gets the last entry of a snapshot.
    pub fn take_obsolete(&mut self, is_kept: impl Fn(EntryId) -> bool) -> Vec<HistoryFile> {
        self.sent.retain(|last, _| is_kept(*last));
        let is_sent = |file: &HistoryFile| self.sent.values().any(|sent| sent.binary_search(file).is_ok());
        let obsolete = self.files.extract_if(.., |(file, state)| *state == FileState::Obsolete && !is_sent(file));
        obsolete.map(|(file, _)| file).collect()
    }

    /// Removes all files at once. A file that a loss of power brings back does no harm.
    pub fn remove_all(&mut self, disk: &dyn Disk) -> io::Result<()> {
        self.sent.clear();
        self.is_incomplete = true;
        while let Some((file, _)) = self.files.last() {
            remove_if_there(disk, &file.name())?;
            self.files.pop();
        }
        Ok(())
    }
}
