//! Notices that another program has removed, replaced, truncated or changed a file of a backup service. Reads only metadata.

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// A service checks its directory and its files this often.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The metadata that change with the content of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    inode: u64,
    bytes: u64,
    modified: Option<SystemTime>,
}

impl Fingerprint {
    /// `bytes` is the size that the file should have.
    pub fn new(metadata: &Metadata, bytes: u64) -> Fingerprint {
        Fingerprint { inode: metadata.ino(), bytes, modified: metadata.modified().ok() }
    }

    pub fn from_path(path: &Path) -> io::Result<Fingerprint> {
        path.metadata().map(|metadata| Fingerprint::new(&metadata, metadata.len()))
    }

    /// Says how the file at `path` differs.
    fn difference(self, path: &Path) -> Option<String> {
        Some(match Fingerprint::from_path(path) {
            Ok(found) if found == self => return None,
            Ok(found) if found.inode != self.inode => "was replaced".to_string(),
            Ok(found) if found.bytes < self.bytes => "was truncated".to_string(),
            Ok(_) => "was changed by another program".to_string(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => "is gone".to_string(),
            Err(error) => format!("can't be read: {error}"),
        })
    }
}

/// The files that a service has written or found.
#[derive(Default)]
pub struct Inventory {
    files: BTreeMap<PathBuf, Fingerprint>,
    lost: Vec<PathBuf>,
}

impl Inventory {
    pub fn insert(&mut self, path: &Path, fingerprint: Fingerprint) {
        self.files.insert(path.to_path_buf(), fingerprint);
    }

    /// Records the present fingerprint of the file, or forgets a file that is absent.
    pub fn accept(&mut self, path: &Path) {
        self.files.remove(path);
        if let Ok(fingerprint) = Fingerprint::from_path(path) {
            self.insert(path, fingerprint);
        }
    }

    /// Removes a file from the disk, without counting it as lost.
    pub fn remove_file(&mut self, path: &Path) -> io::Result<()> {
        std::fs::remove_file(path)?;
        self.files.remove(path);
        Ok(())
    }

    /// Checks one file, and logs its loss. Call this before an append, which would hide another program's change.
    pub fn check(&mut self, path: &Path) {
        let Some(difference) = self.files.get(path).and_then(|known| known.difference(path)) else { return };
        self.files.remove(path);
        if !self.lost.iter().any(|lost| lost == path) {
            log::warn!("the backup file {} {difference}", path.display());
            self.lost.push(path.to_path_buf());
        }
    }

    /// Checks all files. Returns those that were lost since the last call.
    pub fn take_lost(&mut self) -> Vec<PathBuf> {
        for path in Vec::from_iter(self.files.keys().cloned()) {
            self.check(&path);
        }
        std::mem::take(&mut self.lost)
    }
}
