//! The directory of a backup service, and its lock.
//!
//! The service never makes the directory. If a volume is not mounted, the backups would fill another disk.

use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use raftkv_disk::is_same_file;

/// Whether the path still names the directory that the service had locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectoryState {
    Same,
    /// Another directory, which the service has locked now.
    Replaced,
}

/// Why a service can't use its directory.
#[derive(Debug, thiserror::Error)]
#[error("{name}: {source}")]
pub struct DirectoryError {
    pub name: String,
    pub source: LockError,
}

#[derive(Debug, thiserror::Error)]
pub enum LockError {
    #[error("there is no such directory; create it, or check whether its volume is mounted")]
    Missing,
    #[error("this is no directory")]
    NotADirectory,
    #[error("another backup service uses it; give each service its own directory")]
    InUse,
    #[error(transparent)]
    Io(io::Error),
}

pub struct LockedDirectory {
    name: String,
    path: PathBuf,
    lock: File,
    on_unlockable: fn(&Path, &io::Error),
    was_usable: bool,
}

impl LockedDirectory {
    /// `name` names the directory in errors. On a file system without locks, the service calls `on_unlockable` and goes on.
    pub fn open(
        name: String,
        path: PathBuf,
        on_unlockable: fn(&Path, &io::Error),
    ) -> Result<LockedDirectory, DirectoryError> {
        match lock(&path, on_unlockable) {
            Ok(lock) => Ok(LockedDirectory { name, path, lock, on_unlockable, was_usable: true }),
            Err(source) => Err(DirectoryError { name, source }),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Fails while the service must not write to the path. Logs the first of these failures.
    pub(crate) fn check(&mut self) -> io::Result<DirectoryState> {
        let state = self.follow_path().map_err(|source| DirectoryError { name: self.name.clone(), source });
        match &state {
            Err(why) if self.was_usable => {
                log::error!("the directory of the backup is lost: {why}")
            }
            Ok(DirectoryState::Replaced) => {
                log::warn!("{} is another directory now", self.path.display())
            }
            Err(_) | Ok(DirectoryState::Same) => {}
        }
        self.was_usable = state.is_ok();
        state.map_err(io::Error::other)
    }

    fn follow_path(&mut self) -> Result<DirectoryState, LockError> {
        if let (Ok(found), Ok(locked)) = (self.path.metadata(), self.lock.metadata())
            && is_same_file(&found, &locked)
        {
            return Ok(DirectoryState::Same);
        }
        self.lock = lock(&self.path, self.on_unlockable)?;
        Ok(DirectoryState::Replaced)
    }
}

/// Two services in one directory would make twice as many backups, and remove each other's. The system releases the lock
/// when this process ends.
fn lock(directory: &Path, on_unlockable: fn(&Path, &io::Error)) -> Result<File, LockError> {
    let opened = match File::open(directory) {
        Ok(opened) => opened,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(LockError::Missing);
        }
        Err(error) => return Err(LockError::Io(error)),
    };
    if !directory.is_dir() {
        return Err(LockError::NotADirectory);
    }
    match opened.try_lock() {
        Ok(()) => Ok(opened),
        Err(TryLockError::WouldBlock) => Err(LockError::InUse),
        Err(TryLockError::Error(error)) => {
            on_unlockable(directory, &error);
            Ok(opened)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_admits_only_one_service() {
        let folder = tempfile::tempdir().unwrap();
        let lock = |path: &Path| lock(path, |_, _| ()).map_err(|error| error.to_string());
        let first = lock(folder.path()).unwrap();
        assert!(lock(folder.path()).unwrap_err().contains("another backup service"));
        drop(first);
        assert!(lock(folder.path()).is_ok());
        assert!(lock(&folder.path().join("none")).unwrap_err().contains("create it"));
        std::fs::write(folder.path().join("file"), "").unwrap();
        assert!(lock(&folder.path().join("file")).unwrap_err().contains("no directory"));
    }
}
