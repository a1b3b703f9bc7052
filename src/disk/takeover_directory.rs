//! A data directory that raftkv takes over from etcd, and the fence that keeps etcd from starting on it.
//!
//! etcd keeps all its files in the folder `member`. The fence is a regular file of that name. A rename can't replace a folder by
//! a file, and etcd would start empty between two renames. So the fence first has the name `proxy`, which etcd refuses, too.
//!
//! | step | etcd | `raftkv node` | `raftkv etcd` |
//! |---|---|---|---|
//! | the node's files are staged in `takeover.unfinished` | starts | refuses | continues |
//! | the file `proxy` is made | fails | refuses | continues |
//! | `member` gets the name `member.before-raftkv` | fails | refuses | continues |
//! | `proxy` gets the name `member` | fails | refuses | continues |
//! | the staged files move into the directory | fails | refuses | moves the rest |
//! | the identity moves | fails | starts | starts |
//!
//! The crate `takeover` decides when each step may happen, and holds the locks of etcd's files meanwhile.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use raftkv_base::InstanceId;

use crate::data_dir::{DataDir, create_directory, is_half_recovered};
use crate::disk::{Disk, file_error};
use crate::error::OpenError;
use crate::identity::{IDENTITY_FILE, Identity, Wanted};
use crate::limits::DISK_LOW_WATER_BYTES;
use crate::new_directory::remove;
use crate::real::{RealDisk, sync_directory};
use crate::replaced_directory::{PARTS, move_parts, rename};

const MEMBER: &str = "member";
const UNFINISHED_FENCE: &str = "proxy";
const KEPT_MEMBER: &str = "member.before-raftkv";
/// The folder of an etcd that never stored anything.
const UNUSED_MEMBER: &str = "member.unused";
const STAGING: &str = "takeover.unfinished";
const FENCE_TEXT: &str = "raftkv uses this directory. This file keeps etcd from starting here with outdated data, or with none.\n\
                          To return to etcd, see: raftkv manual takeover\n";

/// A directory that etcd's options name.
#[doc(hidden)]
pub struct TakeoverDirectory {
    path: PathBuf,
}

impl TakeoverDirectory {
    /// Creates a missing directory, and completes an interrupted fence or publication.
    pub fn open(path: &Path) -> Result<TakeoverDirectory, OpenError> {
        create_directory(path)?;
        let directory = TakeoverDirectory { path: path.to_path_buf() };
        let own_part = PARTS.into_iter().find(|part| has(path, part));
        if path.join(MEMBER).is_dir() {
            return match own_part.or(has(path, KEPT_MEMBER).then_some(KEPT_MEMBER)) {
                Some(name) => Err(both_stores(path, name)),
                None => Ok(directory),
            };
        }
        if has_only_kept_member(path) {
            if !has(path, STAGING) {
                return Err(lost_after_takeover(path));
            }
            directory.fence()?;
            if own_part.is_some() {
                directory.publish()?;
            }
        }
        Ok(directory)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The folder with etcd's files. `None`: there is nothing to take over.
    pub fn etcd_folder(&self) -> Option<PathBuf> {
        let name = if has_only_kept_member(&self.path) { KEPT_MEMBER } else { MEMBER };
        Some(self.path.join(name)).filter(|folder| folder.is_dir())
    }

    pub fn is_fenced(&self) -> bool {
        is_fenced(&self.path)
    }

    /// Checks that [`TakeoverDirectory::fence`] can work. A later failure would leave the other members fenced.
    pub fn check_movable(&self) -> Result<(), OpenError> {
        let member = self.path.join(MEMBER);
        for folder in [member.join("snap"), member.join("wal"), member] {
            if is_mount_point(&folder) {
                return Err(OpenError::Configuration(format!(
                    "{} is a mount point, so it can't be renamed; mount the volume at --data-dir or --wal-dir instead",
                    folder.display()
                )));
            }
        }
        Ok(())
    }

    /// The space that new files may take without making the node's disk count as full.
    pub fn usable_bytes(&self) -> io::Result<u64> {
        Ok(RealDisk::open(&self.path)?.free_bytes()?.saturating_sub(DISK_LOW_WATER_BYTES))
    }

    /// The identity of the staged files, if they are complete.
    pub fn staged(&self) -> Result<Option<Identity>, OpenError> {
        let staging = self.path.join(STAGING);
        if !has(&staging, IDENTITY_FILE) {
            return Ok(None);
        }
        // The name may exist only in the cache.
        sync_directory(&staging)?;
        let identity = Identity::find(&RealDisk::open(&staging)?).map_err(|error| error.in_directory(&staging))?;
        Ok(identity.filter(|identity| identity.cluster.is_some()))
    }

    /// Discards the staged files, and begins new ones. They are complete once they record their cluster.
    pub fn stage(&self, wanted: &Wanted, instance: InstanceId) -> Result<DataDir, OpenError> {
        let staging = self.path.join(STAGING);
        create_directory(&staging)?;
        sync_directory(&self.path)?;
        // The folder itself stays, because it marks the takeover as unfinished.
        remove(&staging.join(IDENTITY_FILE))?;
        sync_directory(&staging)?;
        let disk = RealDisk::open(&staging)?;
        for name in disk.list("")? {
            remove(&staging.join(name))?;
        }
        DataDir::on(Arc::new(disk), wanted, instance)
    }

    /// Durably keeps etcd from starting.
    pub fn fence(&self) -> io::Result<()> {
        self.replace_member(KEPT_MEMBER)
    }

    /// Like [`TakeoverDirectory::fence`], for a directory without data of etcd.
    pub fn fence_without_takeover(&self) -> io::Result<()> {
        self.replace_member(UNUSED_MEMBER)?;
        remove(&self.path.join(STAGING))
    }

    fn replace_member(&self, new_name: &str) -> io::Result<()> {
        if !self.is_fenced() {
            let (member, fence) = (self.path.join(MEMBER), self.path.join(UNFINISHED_FENCE));
            write_fence(&fence).map_err(|error| file_error("write", fence.display().to_string(), error))?;
            sync_directory(&self.path)?;
            if member.is_dir() {
                rename(&member, &self.path.join(new_name))?;
                sync_directory(&self.path)?;
            } else if has(&self.path, MEMBER) {
                let error = io::Error::other("it leads to no folder; is a volume missing?");
                remove(&fence)?;
                return Err(file_error("open", member.display().to_string(), error));
            }
            rename(&fence, &member)?;
        }
        sync_directory(&self.path).map(|_| ())
    }

    /// Moves the staged files into the directory. Nobody may have them open.
    pub fn publish(&self) -> io::Result<()> {
        assert!(self.is_fenced(), "a node must not vote while etcd can start");
        let staging = self.path.join(STAGING);
        move_parts(&staging, &self.path)?;
        remove(&staging)
    }
}

fn write_fence(path: &Path) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(FENCE_TEXT.as_bytes())?;
    file.sync_data()
}

fn has(path: &Path, name: &str) -> bool {
    path.join(name).symlink_metadata().is_ok()
}

fn has_only_kept_member(path: &Path) -> bool {
    has(path, KEPT_MEMBER) && !has(path, IDENTITY_FILE) && !is_half_recovered(path)
}

pub(super) fn is_fenced(path: &Path) -> bool {
    path.join(MEMBER).is_file()
}

fn is_mount_point(path: &Path) -> bool {
    // A bind mount can have the device of its parent.
    #[cfg(target_os = "linux")]
    {
        use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
        let about = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty());
        if about.is_ok_and(|about| about.stx_attributes.contains(StatxAttributes::MOUNT_ROOT)) {
            return true;
        }
    }
    match (path.symlink_metadata(), path.join("..").metadata()) {
        (Ok(own), Ok(parent)) => own.is_dir() && own.dev() != parent.dev(),
        _ => false,
    }
}

/// Refuses a directory in which a node would pass over data of etcd.
pub(super) fn check_no_etcd_data(path: &Path) -> Result<(), OpenError> {
    let has_etcd_data = has(&path.join(MEMBER), "snap");
    if has_etcd_data && has(path, IDENTITY_FILE) {
        return Err(both_stores(path, IDENTITY_FILE));
    }
    if has_only_kept_member(path) && !has(path, STAGING) {
        return Err(lost_after_takeover(path));
    }
    if has_etcd_data || has_only_kept_member(path) {
        return Err(OpenError::Configuration(format!(
            "{} holds data of etcd; to take them over, run raftkv etcd with etcd's flags (raftkv manual takeover)",
            path.display()
        )));
    }
    Ok(())
}

fn both_stores(path: &Path, own_name: &str) -> OpenError {
    OpenError::Configuration(format!(
        "{} holds both etcd's folder \"{MEMBER}\" and {own_name:?}, a name that raftkv uses, so it is unknown which data count; to \
         go on with raftkv's data, move \"{MEMBER}\" elsewhere; to take etcd's data over, move everything else",
        path.display()
    ))
}

fn lost_after_takeover(path: &Path) -> OpenError {
    OpenError::Configuration(format!(
        "{} was taken over from etcd, but raftkv's identity is gone, and \"{KEPT_MEMBER}\" is outdated; add this member again \
         with an empty directory, or restore a snapshot",
        path.display()
    ))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use raftkv_base::{ClusterId, NodeId};

    use super::*;

    fn wanted() -> Wanted {
        Wanted { node: NodeId::new(1).unwrap(), cluster_name: "etcd".into() }
    }

    fn refusal<T>(result: Result<T, OpenError>) -> String {
        result.err().expect("it was opened").to_string()
    }

    fn staged(path: &Path) -> TakeoverDirectory {
        fs::create_dir_all(path.join("member/snap")).unwrap();
        let directory = TakeoverDirectory::open(path).unwrap();
        let mut data_dir = directory.stage(&wanted(), InstanceId(5)).unwrap();
        assert_eq!(directory.staged().unwrap(), None);
        data_dir.record_cluster_id(ClusterId(7)).unwrap();
        directory
    }

    #[test]
    fn a_node_starts_only_after_the_publication() {
        let path = tempfile::tempdir().unwrap();
        let directory = staged(path.path());
        assert!(refusal(DataDir::open(path.path(), &wanted())).contains("holds data of etcd"));
        directory.fence().unwrap();
        assert!(refusal(DataDir::open(path.path(), &wanted())).contains("holds data of etcd"));
        directory.publish().unwrap();
        assert_eq!(DataDir::open(path.path(), &wanted()).unwrap().instance(), InstanceId(5));
    }

    #[test]
    fn outdated_data_of_etcd_are_never_taken_over_again() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path();
        let directory = staged(path);
        directory.fence().and_then(|()| directory.publish()).unwrap();
        fs::remove_file(path.join(MEMBER)).unwrap();
        fs::create_dir_all(path.join("member/snap")).unwrap();
        assert!(refusal(TakeoverDirectory::open(path)).contains("holds both"));
        assert!(refusal(DataDir::open(path, &wanted())).contains("holds both"));
        fs::remove_dir_all(path.join(MEMBER)).unwrap();
        fs::remove_file(path.join(IDENTITY_FILE)).unwrap();
        assert!(refusal(TakeoverDirectory::open(path)).contains("is outdated"));
        assert!(refusal(DataDir::open(path, &wanted())).contains("is outdated"));
    }

    #[test]
    fn a_fenced_directory_may_hold_other_files() {
        let path = tempfile::tempdir().unwrap();
        fs::create_dir(path.path().join("fixtures")).unwrap();
        TakeoverDirectory::open(path.path()).unwrap().fence_without_takeover().unwrap();
        assert!(DataDir::open(path.path(), &wanted()).is_ok());
    }

    #[test]
    fn a_link_to_a_missing_volume_is_no_empty_directory() {
        let path = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("missing", path.path().join(MEMBER)).unwrap();
        assert!(TakeoverDirectory::open(path.path()).unwrap().fence_without_takeover().is_err());
    }
}
