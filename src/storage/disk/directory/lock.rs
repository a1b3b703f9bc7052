//! The lock of a data directory, so that only one process uses it. The file `lock` is locked (flock) while a node runs, and
//! holds its process id.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use super::ownership::explained_error;
use crate::disk::is_full;
use crate::error::OpenError;

pub(super) const LOCK_FILE: &str = "lock";

/// Holds the lock of a data directory until it is dropped.
#[derive(Debug)]
pub(super) struct DirectoryLock(File);

impl Drop for DirectoryLock {
    /// Closing the file is not enough. A child process that another thread is starting shares the file until it calls `exec`,
    /// and would hold the lock for that time.
    fn drop(&mut self) {
        let _ = rustix::fs::flock(&self.0, rustix::fs::FlockOperation::Unlock);
    }
}

/// Allows one node for each directory. The kernel releases the lock when the process ends, however it ends.
pub(crate) fn lock(directory: &Path) -> Result<DirectoryLock, OpenError> {
    let path = directory.join(LOCK_FILE);
    let failed = |doing, error| explained_error(directory, doing, &path, error);
    let mut options = OpenOptions::new();
    let opened = options.read(true).write(true).create(true).truncate(false).mode(0o600).open(&path);
    let mut file = opened.map_err(|error| failed("open", error))?;
    match rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => {}
        Err(rustix::io::Errno::WOULDBLOCK) => return Err(locked_by(&mut file, &path)),
        Err(error) => return Err(failed("lock", error.into()).into()),
    }
    match note_holder(&mut file) {
        // The lock holds without the process id. An old id would name the wrong process.
        Err(error) if is_full(&error) => drop(file.set_len(0)),
        noted => noted.map_err(|error| failed("write", error))?,
    }
    Ok(DirectoryLock(file))
}

/// Overwrites the old process id before it shortens the file. On a full disk, an emptied file may not get its block
/// back.
fn note_holder(file: &mut File) -> io::Result<()> {
    let pid = format!("{}\n", std::process::id());
    file.write_all(pid.as_bytes())?;
    file.set_len(pid.len() as u64)
}

/// Reads the process id in the lock's file.
fn holder(file: &mut File) -> String {
    let mut pid = String::new();
    // If the id can't be read, the message only lacks it.
    let _ = file.take(32).read_to_string(&mut pid);
    pid.lines().next().map_or("another process".to_string(), |pid| format!("process {pid}"))
}

/// The lock of a directory that this process does not use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LockState {
    pub is_held: bool,
    /// The process that holds the lock, or has held it last.
    pub holder: String,
}

impl LockState {
    /// Looks at the lock of `directory`, and changes nothing. Without a lock, no node has used the directory.
    pub fn read(directory: &Path) -> io::Result<LockState> {
        let path = directory.join(LOCK_FILE);
        match File::open(&path) {
            Ok(file) => Ok(LockState::probe(file)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(LockState::default()),
            Err(error) => Err(explained_error(directory, "open", &path, error)),
        }
    }

    /// flock has no query, so the probe takes a shared lock for a moment.
    fn probe(file: File) -> LockState {
        let mut shared = DirectoryLock(file);
        let locked = rustix::fs::flock(&shared.0, rustix::fs::FlockOperation::NonBlockingLockShared);
        LockState { is_held: locked == Err(rustix::io::Errno::WOULDBLOCK), holder: holder(&mut shared.0) }
    }
}

fn locked_by(file: &mut File, path: &Path) -> OpenError {
    OpenError::Configuration(format!(
        "the data directory {} is in use by {}; stop it first, or give this node a directory of its own",
        path.parent().unwrap_or(path).display(),
        holder(file)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_lock_is_free_although_a_copy_of_its_descriptor_is_open() {
        let directory = tempfile::tempdir().unwrap();
        let held = lock(directory.path()).unwrap();
        let _inherited = held.0.try_clone().unwrap();
        assert!(lock(directory.path()).is_err());
        drop(held);
        lock(directory.path()).unwrap();
    }

    #[test]
    fn a_probe_leaves_the_lock_as_it_was_although_a_copy_of_its_descriptor_is_open() {
        let directory = tempfile::tempdir().unwrap();
        let inherited = File::create(directory.path().join(LOCK_FILE)).unwrap();
        assert!(!LockState::probe(inherited.try_clone().unwrap()).is_held);
        let _held = lock(directory.path()).unwrap();
        assert!(LockState::probe(inherited.try_clone().unwrap()).is_held);
        assert!(lock(directory.path()).is_err());
    }
}
