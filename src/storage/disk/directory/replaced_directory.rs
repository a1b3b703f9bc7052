//! Replaces the data directory of a stopped node by a new one at the same path, for `raftkv recover`.
//!
//! The directory can be a volume of its own, so it stays, and its files change. The old ones move into the folder
//! `before-recovery-ID`. Nothing removes them. If the process is killed or the power fails in a step:
//!
//! | step | the directory |
//! |---|---|
//! | the new files are made in the folder `recovered.new` | is the old one. The next start removes that folder |
//! | the folder gets the name `recovered` | is the old one, or the same as in the next step |
//! | the old files move away, the identity last | refuses to start. The next `raftkv recover` does the rest |
//! | the new files move out of `recovered`, the identity last | the same. With the identity, it is the new one |
//!
//! So an identity beside the folder `recovered` is the old one as long as that folder has an identity, too.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use raftkv_base::ClusterId;

use super::new_directory::remove;
use crate::directory::address_file::ADDRESS_FILE;
use crate::directory::commit_file::COMMIT_FILE;
use crate::directory::conflict_file::CONFLICT_FILE;
use crate::directory::data_dir::{RECOVERED, UNFINISHED_RECOVERY, create_directory, is_half_recovered};
use crate::directory::etcd_directory::checked_node_folder;
use crate::directory::identity::{IDENTITY_FILE, Identity};
use crate::directory::inspect::{Scope, StoppedDir, inspect};
use crate::directory::last_backup::BACKUP_FILE;
use crate::directory::lock::{DirectoryLock, LOCK_FILE, lock};
use crate::directory::ownership::check_writable;
use crate::disk::read_only::ReadOnlyDisk;
use crate::disk::real::sync_directory;
use crate::disk::{Disk, file_error};
use crate::error::OpenError;
use crate::snapshot::{FoundSnapshots, SNAPSHOT_DIR, SnapshotAbout};
use crate::wal::segment::WAL_DIR;
use crate::wal::slots::TERM_FILE;
use crate::wal::suspect_file::SUSPECT_FILE;

/// The parts of a data directory, in the order in which they are moved.
pub(super) const PARTS: [&str; 9] = [
    ADDRESS_FILE,
    BACKUP_FILE,
    COMMIT_FILE,
    CONFLICT_FILE,
    SUSPECT_FILE,
    SNAPSHOT_DIR,
    WAL_DIR,
    TERM_FILE,
    IDENTITY_FILE,
];
/// An id follows: see [`ReplacedDirectory::old_files`].
pub(super) const OLD_FILES: &str = "before-recovery-";

/// The data directory of a stopped node. No node can start on it before this value is dropped.
pub struct ReplacedDirectory {
    path: PathBuf,
    _lock: DirectoryLock,
}

impl ReplacedDirectory {
    pub fn open(path: &Path) -> Result<ReplacedDirectory, OpenError> {
        let path = &checked_node_folder(path)?;
        if !is_half_recovered(path) {
            StoppedDir::open(path)?;
        }
        // A folder that moves into another one must be writable, too.
        for folder in [path.clone(), path.join(SNAPSHOT_DIR), path.join(WAL_DIR)] {
            check_writable(path, &folder)?;
        }
        let directory = ReplacedDirectory { path: path.to_path_buf(), _lock: lock(path)? };
        if !directory.is_half_done() {
            // A process that was killed has left them.
            remove(&directory.unfinished())?;
            remove_emptied(&path.join(RECOVERED));
        }
        Ok(directory)
    }

    /// Whether [`ReplacedDirectory::publish`] was interrupted. Then only [`ReplacedDirectory::finish`] helps.
    pub fn is_half_done(&self) -> bool {
        is_half_recovered(&self.path)
    }

    /// The folder with the node's files.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The files in the directory, for reading.
    pub fn disk(&self) -> Result<Arc<dyn Disk>, OpenError> {
        Ok(Arc::new(ReadOnlyDisk::open(&self.path)?))
    }

    /// `None`: the directory never held a log.
    pub fn identity(&self) -> Result<Option<Identity>, OpenError> {
        Identity::find(&*self.disk()?)
    }

    /// The cluster whose data the directory holds. `None`: it holds none.
    ///
    /// A node that follows without a vote has entries, but its identity names no cluster. Its data may be the only copy.
    pub fn cluster(&self, identity: &Identity) -> Result<Option<ClusterId>, OpenError> {
        if identity.cluster.is_some() {
            return Ok(identity.cluster);
        }
        let disk = self.disk()?;
        if let Some((_, members)) = FoundSnapshots::list(&*disk, None)?.members {
            return Ok(Some(members.cluster));
        }
        let content = inspect(&disk, Scope::Log, &mut |_, _| {})?;
        match (content.members, content.refusal) {
            (Some(members), _) => Ok(Some(members.cluster)),
            (None, Some(refusal)) => Err(refusal),
            (None, None) => Ok(None),
        }
    }

    /// Where to make the new data directory. It does not exist yet.
    pub fn unfinished(&self) -> PathBuf {
        self.path.join(UNFINISHED_RECOVERY)
    }

    /// The folder for the old files, named by the id of their cluster, or else of their directory. The name depends on the identity
    /// alone, because an interrupted replacement may have moved the log away.
    pub fn old_files(&self, old: &Identity) -> PathBuf {
        let id = old.cluster.map_or_else(|| old.instance.to_string(), |cluster| cluster.to_string());
        self.path.join(format!("{OLD_FILES}{id}"))
    }

    /// Checks that the old files can move into their folder. After [`ReplacedDirectory::publish`] has begun, a refusal would
    /// leave a directory without a node.
    pub fn check_movable(&self, old: &Identity) -> Result<(), OpenError> {
        let refuse = |path: &Path, why: &str| Err(OpenError::Configuration(format!("{} {why}", path.display())));
        for folder in [self.old_files(old), self.path.join(RECOVERED)] {
            if folder.exists() {
                return refuse(&folder, "is in the way, perhaps since another recovery; move it elsewhere");
            }
        }
        let file_system = self.path.metadata()?.dev();
        for part in PARTS.map(|part| self.path.join(part)) {
            if part.symlink_metadata().is_ok_and(|about| about.dev() != file_system) {
                return refuse(
                    &part,
                    "is a file system of its own, and can't be moved; copy all files to one directory",
                );
            }
        }
        Ok(())
    }

    /// Replaces the old files by those in [`ReplacedDirectory::unfinished`]. Nobody may have them open. They must be durable.
    pub fn publish(&self) -> Result<(), OpenError> {
        rename(&self.unfinished(), &self.path.join(RECOVERED))?;
        sync_directory(&self.path)?;
        self.finish()
    }

    /// Completes an interrupted [`ReplacedDirectory::publish`].
    pub fn finish(&self) -> Result<(), OpenError> {
        let new_files = self.path.join(RECOVERED);
        if let Some(old) = self.identity_of_old_files()? {
            let old_files = self.old_files(&old);
            create_directory(&old_files)?;
            move_parts(&self.path, &old_files)?;
        }
        move_parts(&new_files, &self.path)?;
        remove_emptied(&new_files);
        Ok(())
    }

    /// `None`: all old files have moved away.
    fn identity_of_old_files(&self) -> Result<Option<Identity>, OpenError> {
        if self.path.join(IDENTITY_FILE).exists() { self.identity() } else { Ok(None) }
    }

    /// The identity of the new directory, and the description of its snapshot.
    pub fn describe_new(&self) -> Result<(Identity, SnapshotAbout), OpenError> {
        let disk = self.disk()?;
        let identity = Identity::find(&*disk)?;
        let about = FoundSnapshots::list(&*disk, None)?.describe_newest(&*disk)?;
        let missing = || io::Error::other("the new files are not in the directory, although they were moved there");
        Ok(identity.zip(about).ok_or_else(missing)?)
    }
}

impl Drop for ReplacedDirectory {
    /// Removes new files that were not published. Errors leave files that have no effect.
    fn drop(&mut self) {
        let _ = remove(&self.unfinished());
    }
}

/// Removes the folder of the new files after they have moved. Only their lock is left in it. It has no effect if it stays.
fn remove_emptied(folder: &Path) {
    let _ = std::fs::remove_file(folder.join(LOCK_FILE));
    let _ = std::fs::remove_dir(folder);
}

/// Moves the parts of a data directory that are still in `from`. The identity moves once all others have durably moved.
pub(super) fn move_parts(from: &Path, to: &Path) -> io::Result<()> {
    let sync = || sync_directory(to).and_then(|_| sync_directory(from));
    for part in PARTS {
        if part == IDENTITY_FILE {
            sync()?;
        }
        // This does not follow a link.
        if from.join(part).symlink_metadata().is_ok() {
            move_entry(&from.join(part), &to.join(part))?;
        }
    }
    sync().map(|_| ())
}

/// Renames a file or a folder. overlayfs renames no folder of a lower layer, so the content of such a folder moves name by name.
/// A second call completes an interrupted one.
fn move_entry(from: &Path, to: &Path) -> io::Result<()> {
    match rename(from, to) {
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices && from.symlink_metadata()?.is_dir() => {}
        renamed => return renamed,
    }
    create_directory(to).map_err(io::Error::other)?;
    move_content(from, to)
}

/// Completes an interrupted [`move_entry`] on any file system, for example in a copy of the directory. Only for a folder `to` that
/// can't hold anything but the moved part of `from`, because the two are merged.
pub(super) fn complete_move(from: &Path, to: &Path) -> io::Result<()> {
    let is_folder = |path: &Path| path.symlink_metadata().is_ok_and(|about| about.is_dir());
    if is_folder(from) && is_folder(to) { move_content(from, to) } else { move_entry(from, to) }
}

fn move_content(from: &Path, to: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(from)?.collect::<io::Result<Vec<_>>>()? {
        complete_move(&entry.path(), &to.join(entry.file_name()))?;
    }
    sync_directory(to)?;
    std::fs::remove_dir(from).map_err(|error| file_error("remove", from.display().to_string(), error))
}

pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    std::fs::rename(from, to).map_err(|error| file_error("rename", from.display().to_string(), error))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use raftkv_base::NodeId;

    use super::*;
    use crate::{DataDir, Wanted};

    fn wanted() -> Wanted {
        Wanted { node: NodeId::new(1).unwrap(), cluster_name: "test".into() }
    }

    /// Makes the directory of a node, and returns the names of its files.
    fn make(path: &Path, cluster: u128) {
        DataDir::open(path, &wanted()).unwrap().record_cluster_id(ClusterId(cluster)).unwrap();
        fs::create_dir(path.join(SNAPSHOT_DIR)).unwrap();
        fs::create_dir(path.join(WAL_DIR)).unwrap();
        fs::write(path.join(WAL_DIR).join("segment"), cluster.to_string()).unwrap();
        fs::write(path.join(TERM_FILE), "1").unwrap();
    }

    /// The files that a crash leaves after the first `moves` moves of a replacement.
    fn interrupted(path: &Path, moves: usize) {
        make(path, 1);
        fs::write(path.join(BACKUP_FILE), "1").unwrap();
        make(&path.join(UNFINISHED_RECOVERY), 2);
        let old_files = format!("{OLD_FILES}{}", ClusterId(1));
        fs::create_dir(path.join(&old_files)).unwrap();
        let old = PARTS.iter().filter(|part| ![ADDRESS_FILE, COMMIT_FILE, CONFLICT_FILE, SUSPECT_FILE].contains(part));
        let old = old.map(|part| (part.to_string(), format!("{old_files}/{part}")));
        let new = [SNAPSHOT_DIR, WAL_DIR, TERM_FILE, IDENTITY_FILE]
            .map(|part| (format!("{RECOVERED}/{part}"), part.to_string()));
        let all = std::iter::once((UNFINISHED_RECOVERY.to_string(), RECOVERED.to_string())).chain(old).chain(new);
        all.take(moves).for_each(|(from, to)| fs::rename(path.join(from), path.join(to)).unwrap());
    }

    #[test]
    fn an_interrupted_replacement_refuses_nodes_until_it_is_finished() {
        let parent = tempfile::tempdir().unwrap();
        for moves in 1..=9 {
            let path = parent.path().join(moves.to_string());
            interrupted(&path, moves);
            let refused = DataDir::open(&path, &wanted()).err().expect("a node has started");
            assert!(refused.to_string().contains("raftkv recover --new-cluster"), "{refused}");
            let directory = ReplacedDirectory::open(&path).unwrap();
            assert!(directory.is_half_done());
            directory.finish().unwrap();
            assert!(!directory.is_half_done());
            let old_files = path.join(format!("{OLD_FILES}{}", ClusterId(1)));
            drop(directory);
            assert_eq!(fs::read_to_string(path.join(WAL_DIR).join("segment")).unwrap(), "2", "after {moves} moves");
            assert_eq!(fs::read_to_string(old_files.join(WAL_DIR).join("segment")).unwrap(), "1");
            assert!(old_files.join(BACKUP_FILE).exists() && !path.join(BACKUP_FILE).exists());
            assert_eq!(DataDir::open(&path, &wanted()).unwrap().cluster_id(), Some(ClusterId(2)));
            assert!(!path.join(RECOVERED).exists());
        }
    }

    #[test]
    fn an_interrupted_replacement_keeps_the_old_files_of_an_identity_without_a_cluster() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path();
        let instance = DataDir::open(path, &wanted()).unwrap().instance();
        fs::write(path.join(TERM_FILE), "old").unwrap();
        let old_files = path.join(format!("{OLD_FILES}{instance}"));
        fs::create_dir_all(old_files.join(WAL_DIR)).unwrap();
        make(&path.join(RECOVERED), 2);
        ReplacedDirectory::open(path).unwrap().finish().unwrap();
        assert_eq!(fs::read_to_string(old_files.join(TERM_FILE)).unwrap(), "old");
        assert!(old_files.join(IDENTITY_FILE).exists());
        assert_eq!(DataDir::open(path, &wanted()).unwrap().cluster_id(), Some(ClusterId(2)));
    }

    #[test]
    fn a_start_removes_new_files_that_were_never_finished() {
        let parent = tempfile::tempdir().unwrap();
        interrupted(parent.path(), 0);
        assert_eq!(DataDir::open(parent.path(), &wanted()).unwrap().cluster_id(), Some(ClusterId(1)));
        assert!(!parent.path().join(UNFINISHED_RECOVERY).exists());
        interrupted(&parent.path().join("all"), 10);
        let path = parent.path().join("all");
        assert_eq!(DataDir::open(&path, &wanted()).unwrap().cluster_id(), Some(ClusterId(2)));
    }

    #[test]
    fn the_files_of_two_recoveries_are_not_mixed() {
        let parent = tempfile::tempdir().unwrap();
        make(parent.path(), 1);
        let directory = ReplacedDirectory::open(parent.path()).unwrap();
        let old = directory.identity().unwrap().unwrap();
        directory.check_movable(&old).unwrap();
        fs::create_dir(directory.old_files(&old)).unwrap();
        let refused = directory.check_movable(&old).unwrap_err().to_string();
        assert!(refused.contains("is in the way"), "{refused}");
    }
}
