//! The directory of a backup service, and its lock.
//!
//! The service never makes the directory. If a volume is not mounted, the backups would fill another disk.

use std::fs::{File, Metadata, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::output::complain;

/// What the path of the directory leads to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectoryState {
    Same,
    /// Another directory, which the service has locked now.
    Replaced,
}

pub struct LockedDirectory {
    /// The option that has named the path.
    option: &'static str,
    path: PathBuf,
    lock: File,
    was_usable: bool,
}

impl LockedDirectory {
    pub fn open(option: &'static str, path: PathBuf) -> Result<LockedDirectory, String> {
        Ok(LockedDirectory { option, lock: lock(option, &path)?, path, was_usable: true })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Fails while the service must not write to the path. Logs the first of these failures.
    pub fn check(&mut self) -> io::Result<DirectoryState> {
        let state = self.follow_path();
        match &state {
            Err(why) if self.was_usable => log::error!("the directory of the backup is lost: {why}"),
            Ok(DirectoryState::Replaced) => log::warn!("{} is another directory now", self.path.display()),
            Err(_) | Ok(DirectoryState::Same) => {}
        }
        self.was_usable = state.is_ok();
        state.map_err(io::Error::other)
    }

    fn follow_path(&mut self) -> Result<DirectoryState, String> {
        let identity = |metadata: io::Result<Metadata>| metadata.ok().map(|found| (found.dev(), found.ino()));
        if identity(self.path.metadata()).is_some_and(|found| Some(found) == identity(self.lock.metadata())) {
            return Ok(DirectoryState::Same);
        }
        self.lock = lock(self.option, &self.path)?;
        Ok(DirectoryState::Replaced)
    }
}

/// Two services in one directory would make twice as many backups, and remove each other's. The system releases the lock
/// when this process ends.
fn lock(option: &str, directory: &Path) -> Result<File, String> {
    let wrong = |why: &str| Err(format!("{option} {}: {why}", directory.display()));
    let opened = match File::open(directory) {
        Ok(opened) => opened,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return wrong("there is no such directory; create it, or check whether its volume is mounted");
        }
        Err(error) => return wrong(&error.to_string()),
    };
    if !directory.is_dir() {
        return wrong("this is no directory");
    }
    match opened.try_lock() {
        Ok(()) => Ok(opened),
        Err(TryLockError::WouldBlock) => wrong("another backup service uses it; give each service its own directory"),
        Err(TryLockError::Error(error)) => {
            complain(&format!("{} can't be locked ({error}); run only one backup service there", directory.display()));
            Ok(opened)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_has_room_for_one_service() {
        let folder = tempfile::tempdir().unwrap();
        let first = lock("--directory", folder.path()).unwrap();
        assert!(lock("--directory", folder.path()).unwrap_err().contains("another backup service"));
        drop(first);
        assert!(lock("--directory", folder.path()).is_ok());
        assert!(lock("--directory", &folder.path().join("none")).unwrap_err().contains("create it"));
        std::fs::write(folder.path().join("file"), "").unwrap();
        assert!(lock("--directory", &folder.path().join("file")).unwrap_err().contains("no directory"));
    }
}
