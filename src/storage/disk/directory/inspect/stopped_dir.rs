//! A data directory on which no node runs. Refuses every other path, and names the command or the path that helps.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::directory::data_dir::{has_node_files, is_harmless};
use crate::directory::etcd_directory::checked_node_folder;
use crate::directory::identity::IDENTITY_FILE;
use crate::directory::lock::LockState;
use crate::disk::read_only::ReadOnlyDisk;
use crate::disk::{Disk, file_error};
use crate::error::OpenError;

/// The first bytes of a backup, and of an encrypted one.
const BACKUPS: [&[u8]; 2] = [b"raftkvBK", b"raftkvEN"];

/// The data directory of a stopped node, open for reading. It does not keep the lock, so a node can start at any time. Call
/// [`StoppedDir::check`] after the last read.
pub struct StoppedDir {
    path: PathBuf,
    disk: Arc<dyn Disk>,
    lock: LockState,
}

impl StoppedDir {
    pub fn open(path: &Path) -> Result<StoppedDir, OpenError> {
        let path = &checked_node_folder(path)?;
        check_path(path)?;
        let lock = LockState::read(path)?;
        if lock.is_held {
            return Err(OpenError::Configuration(format!(
                "a node runs on {}: {}; stop it first, because its files change while it runs (raftkv status shows a \
                 running node)",
                path.display(),
                lock.holder
            )));
        }
        Ok(StoppedDir { path: path.to_path_buf(), disk: Arc::new(ReadOnlyDisk::open(path)?), lock })
    }

    pub fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    /// Returns an error if a node has started since the directory was opened. Then the results may be wrong.
    pub fn check(&self) -> Result<(), OpenError> {
        if LockState::read(&self.path)? == self.lock {
            return Ok(());
        }
        Err(OpenError::Configuration(format!(
            "a node has started on {} in the meantime, and has changed its files; stop it, and run the command again",
            self.path.display()
        )))
    }
}

fn check_path(path: &Path) -> Result<(), OpenError> {
    let found = path.metadata().map_err(|error| file_error("open", path.display().to_string(), error))?;
    let why = if found.is_dir() { why_no_data_dir(path)? } else { Some(describe_file(path, found.is_file())?) };
    match why {
        Some(why) => Err(OpenError::Configuration(format!("{}: {why}", path.display()))),
        None => Ok(()),
    }
}

/// `None`: the directory holds the data of a node.
fn why_no_data_dir(path: &Path) -> Result<Option<String>, OpenError> {
    let names = ReadOnlyDisk::open(path)?.list("")?;
    if has_node_files(&names) {
        return Ok(None);
    }
    if let Some(part) = part_of(path) {
        return Ok(Some(part));
    }
    let is_data_dir = |name: &&String| path.join(name).join(IDENTITY_FILE).is_file();
    let inside: Vec<&str> = names.iter().filter(is_data_dir).map(String::as_str).collect();
    Ok(Some(match (&inside[..], names.iter().find(|name| !is_harmless(name))) {
        ([], None) => "the directory is empty: no node has stored data in it".to_string(),
        ([], Some(other)) => format!("this is not the data directory of a node (it holds {other:?})"),
        (inside, _) => format!("this directory holds data directories; name one of them: {}", inside.join(", ")),
    }))
}

/// Says what to do with a file.
fn describe_file(path: &Path, is_regular: bool) -> io::Result<String> {
    if let Some(part) = part_of(path) {
        return Ok(part);
    }
    let mut beginning = Vec::new();
    // A pipe could keep the command waiting.
    if is_regular {
        let file = File::open(path).map_err(|error| file_error("open", path.display().to_string(), error))?;
        file.take(64).read_to_end(&mut beginning)?;
    }
    let begins = |beginnings: &[&[u8]]| beginnings.iter().any(|known| beginning.starts_with(known));
    Ok(match () {
        () if begins(&BACKUPS) => {
            format!("this is a backup, and no data directory; check it with raftkv verify {}", path.display())
        }
        () if begins(&[b"raftkv"]) => {
            "this is one file of a data directory; raftkv inspect needs the whole directory".to_string()
        }
        () => "this is a file; name the data directory of a node".to_string(),
    })
}

/// If the path lies in a data directory, says which one.
fn part_of(path: &Path) -> Option<String> {
    let path = path.canonicalize().ok()?;
    let around = path.ancestors().skip(1).take(2).find(|folder| folder.join(IDENTITY_FILE).is_file())?;
    Some(format!("this is only a part of a data directory; use raftkv inspect {}", around.display()))
}
