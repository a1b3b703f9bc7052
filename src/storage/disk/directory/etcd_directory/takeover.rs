//! The steps that give a directory of etcd, or an empty one, to a node. Paths begin in `member`.
//!
//! | step | etcd | `raftkv node` | `raftkv etcd` |
//! |---|---|---|---|
//! | the node's files are staged in `takeover.unfinished` | starts | refuses | continues |
//! | the temporary fence is made | fails | refuses | completes the fence |
//! | etcd's log is fenced, also in `--wal-dir` | fails | refuses | completes the fence |
//! | `snap` and then `wal` move into `before-raftkv`, and each gives way to its fence | fails | refuses | completes the fence |
//! | the temporary fence goes | fails | refuses | continues |
//! | `takeover.unfinished` gets the name `raftkv` | fails | starts | starts |
//!
//! A trial of the fence comes before these steps. raftkv 0.3.1 fails from the third step on. The crate `takeover` decides when
//! each step may happen, and holds the locks of etcd's files meanwhile.

use std::io;
use std::os::unix::fs::symlink;
use std::path::{self, Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use raftkv_base::InstanceId;
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::DISK_LOW_WATER_BYTES;

use super::{
    ETCD_LOG, ETCD_SNAP, FLAT_FENCE, KEPT, LOG_FENCE, MEMBER, NODE_FOLDER, STAGING, UNUSED, check_folders_are_readable,
    check_has_database_fence, check_is_unambiguous, fence, flat, has, has_node, is_mount_point, node_folder, refusal,
    relocation, start_file, trial,
};
use crate::directory::data_dir::{DataDir, create_directory};
use crate::directory::identity::{IDENTITY_FILE, Identity, Wanted};
use crate::directory::new_directory::remove;
use crate::directory::ownership::{check_writable, explain_denial, try_write};
use crate::directory::replaced_directory::rename;
use crate::disk::read_only::ReadOnlyDisk;
use crate::disk::real::{RealDisk, sync_directory};
use crate::disk::{Disk, file_error};
use crate::error::OpenError;

/// A directory that etcd's options name.
#[doc(hidden)]
pub struct TakeoverDirectory {
    path: PathBuf,
    member: PathBuf,
    /// The folder of etcd's log before the takeover.
    wal_dir: PathBuf,
}

impl TakeoverDirectory {
    /// Creates a missing directory, and completes each step that was interrupted.
    pub fn open(path: &Path, wal_dir: Option<&Path>) -> Result<TakeoverDirectory, OpenError> {
        create_directory(path)?;
        check_folders_are_readable(path)?;
        // Each start renames its start files there.
        let member = path.join(MEMBER);
        check_writable(path, &member)?;
        check_writable(path, &member.join(ETCD_LOG).join(LOG_FENCE))?;
        relocation::finish_interrupted(path)?;
        let directory = TakeoverDirectory::examine(path, wal_dir)?;
        flat::adopt_unfinished_takeover(path)?;
        if fence::has_temporary_fence(path) && has(&directory.member, STAGING) {
            directory.fence().map_err(|error| {
                OpenError::Configuration(format!(
                    "an interrupted takeover can't finish its fence: {error}. etcd can't start here either; correct the cause, or \
                     undo the takeover (raftkv manual swap#undo-an-unfinished-takeover)"
                ))
            })?;
        }
        Ok(directory)
    }

    /// Makes the checks of [`TakeoverDirectory::open`], and changes nothing.
    pub fn examine(path: &Path, wal_dir: Option<&Path>) -> Result<TakeoverDirectory, OpenError> {
        let member = path::absolute(path.join(MEMBER))?;
        if member.is_symlink() && !member.is_dir() {
            return Err(refusal(&member, "leads to no folder; is a volume missing?"));
        }
        if relocation::is_unfinished(path) {
            relocation::check_has_all_files(path)?;
        } else {
            check_is_unambiguous(path)?;
            flat::check_fence_belongs_to_node(path)?;
        }
        if wal_dir.is_some() {
            check_has_database_fence(&member)?;
        }
        let wal_dir = wal_dir.map_or_else(|| Ok(member.join(ETCD_LOG)), path::absolute)?;
        Ok(TakeoverDirectory { path: path.to_path_buf(), member, wal_dir })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The folder `member`. It may be a volume of its own.
    pub fn member(&self) -> &Path {
        &self.member
    }

    /// Whether a node has files here, so that there is nothing to take over.
    pub fn has_node(&self) -> bool {
        has_node(&self.path)
    }

    /// The folder with etcd's database, also after a takeover. `None`: there is no database.
    pub fn database_folder(&self) -> Option<PathBuf> {
        let kept_by_old_program = self.path.join(flat::KEPT_MEMBER).join(ETCD_SNAP);
        [self.present_path(&self.member.join(ETCD_SNAP)), kept_by_old_program]
            .into_iter()
            .find(|folder| fence::has_database(folder))
    }

    /// The folder of etcd's log. It may be missing.
    pub fn log_folder(&self) -> PathBuf {
        self.present_path(&self.wal_dir)
    }

    /// Whether a finished takeover has replaced the log in [`TakeoverDirectory::log_folder`]. The log then belongs to no database.
    pub fn is_log_outdated(&self) -> bool {
        fence::is_log_fenced(&self.log_folder()) && !has(&self.member, STAGING)
    }

    /// The identity of a node that began in the flat layout, and a time before which etcd had stopped if this node has taken it
    /// over.
    pub fn flat_origin(&self) -> Option<(Identity, SystemTime)> {
        let folder = node_folder(&self.path);
        let identity = Identity::find(&ReadOnlyDisk::open(&folder).ok()?).ok()??;
        let fence = if self.member.is_dir() { self.member.join(FLAT_FENCE) } else { self.member.clone() };
        // A new format rewrites the identity, and an operator may have made the fence again.
        let written = |path: PathBuf| path.metadata().and_then(|about| about.modified()).ok();
        Some((identity, written(folder.join(IDENTITY_FILE))?.min(written(fence)?)))
    }

    /// The location of a path in etcd's folders, which the fence moves.
    fn present_path(&self, original: &Path) -> PathBuf {
        let kept = self.member.join(KEPT);
        let Ok(inside) = original.strip_prefix(&self.member) else { return original.to_path_buf() };
        let has_moved = [ETCD_SNAP, ETCD_LOG].iter().any(|name| inside.starts_with(name) && kept.join(name).is_dir());
        if has_moved { kept.join(inside) } else { original.to_path_buf() }
    }

    pub fn is_fenced(&self) -> bool {
        fence::is_log_fenced(&self.member.join(ETCD_LOG))
            && !fence::has_etcd_files(&self.member)
            && !fence::has_temporary_fence(&self.path)
    }

    /// Whether any step of [`TakeoverDirectory::fence`] has taken effect.
    pub fn has_begun_fence(&self) -> bool {
        let has_fenced_log = fence::is_log_fenced(&self.log_folder()) && !self.is_log_outdated();
        fence::has_temporary_fence(&self.path) || has(&self.member, KEPT) || has_fenced_log
    }

    /// Whether etcd's log lies outside of `member/wal`. A restore does not replace such a log.
    pub fn has_separate_log(&self) -> bool {
        self.wal_dir != self.member.join(ETCD_LOG)
    }

    /// Tries each operation of [`TakeoverDirectory::fence`], with this thread's rights. A later failure would leave this member
    /// half fenced, and the other members fenced. The caller holds the locks of etcd's files.
    pub fn try_fence(&self) -> Result<(), OpenError> {
        if self.is_fenced() {
            return Ok(());
        }
        self.try_replacing_etcd_folders()?;
        trial::try_changes(&self.log_folder(), &[])
    }

    fn try_replacing_etcd_folders(&self) -> Result<(), OpenError> {
        let temporary_fence = self.path.join(fence::TEMPORARY_FENCE);
        if temporary_fence.is_dir() {
            return Err(refusal(
                &temporary_fence,
                "is a folder, and the fence against etcd needs that name; move it away",
            ));
        }
        trial::try_changes(&self.path, &[])?;
        trial::try_changes(&self.member, &[ETCD_SNAP, ETCD_LOG, STAGING])
    }

    /// Finds the usual obstacles to the fence without any change, also beside a running etcd.
    pub fn check_movable(&self) -> Result<(), OpenError> {
        let moved = [ETCD_SNAP, ETCD_LOG].map(|name| self.member.join(name));
        if let Some(folder) = moved.iter().find(|folder| is_mount_point(folder)) {
            let why = "is a mount point, so it can't be renamed; mount the volume at --data-dir or --wal-dir instead";
            return Err(refusal(folder, why));
        }
        let changed = [self.path.clone(), self.member.clone(), self.log_folder()].into_iter().chain(moved);
        for folder in changed.filter(|folder| folder.is_dir()) {
            if let Err(error) = try_write(&folder) {
                let advice = explain_denial(&self.path, &folder).unwrap_or_else(|| "run as etcd's user".to_string());
                return Err(refusal(&folder, &format!("can't get the fence against etcd: {error}; {advice}")));
            }
        }
        Ok(())
    }

    /// The space that new files may take without making the node's disk count as full.
    pub fn usable_bytes(&self) -> io::Result<u64> {
        Ok(RealDisk::open(&self.member)?.free_bytes()?.saturating_sub(DISK_LOW_WATER_BYTES))
    }

    /// The identity of the staged files, if they are complete.
    pub fn staged(&self) -> Result<Option<Identity>, OpenError> {
        let staging = self.member.join(STAGING);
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
        let staging = self.member.join(STAGING);
        create_directory(&staging)?;
        sync_directory(&self.member)?;
        // The folder itself stays, because it marks the takeover as unfinished.
        remove(&staging.join(IDENTITY_FILE))?;
        sync_directory(&staging)?;
        let disk = RealDisk::open(&staging)?;
        for name in disk.list("")? {
            remove(&staging.join(name))?;
        }
        DataDir::on(Arc::new(disk), wanted, instance)
    }

    /// Durably keeps etcd from starting. A second call completes the work of an interrupted one.
    pub fn fence(&self) -> Result<(), OpenError> {
        fence::raise_temporary_fence(&self.path)?;
        if !mutant(Guard::EtcdLogFenced) {
            fence::fence_log(&self.log_folder())?;
        }
        self.replace_etcd_folders(KEPT)
    }

    /// Gives the staged files to the node. Nobody may have them open.
    pub fn publish(&self) -> io::Result<()> {
        assert!(self.is_fenced(), "a node must not vote while etcd can start");
        rename(&self.member.join(STAGING), &self.member.join(NODE_FOLDER))?;
        sync_directory(&self.member).map(drop)
    }

    /// Fences the files of an etcd that never stored anything. Does nothing without such files.
    pub fn fence_unused_files(&self) -> Result<(), OpenError> {
        if self.database_folder().is_none() {
            return Ok(());
        }
        self.try_replacing_etcd_folders()?;
        create_directory(&self.member.join(NODE_FOLDER))?;
        fence::raise_temporary_fence(&self.path)?;
        self.replace_etcd_folders(UNUSED)
    }

    /// Makes the directory ready for the node's start, and moves the node's files into `member` if that is due.
    pub fn prepare_for_node(&self) -> Result<(), OpenError> {
        if fence::has_etcd_files(&self.member) {
            return Err(refusal(&self.path, "has just got files of etcd; stop etcd"));
        }
        if flat::has_node(&self.path) {
            flat::fence(&self.path)?;
            relocation::relocate(&self.path)?;
        }
        if flat::has_node(&self.path) {
            log::warn!(
                "the data are beside {}, not in it, so wipe and copy the whole data directory. They move at the next restart, \
                 if the cluster has had a leader until then",
                self.member.display()
            );
            return Ok(());
        }
        create_directory(&self.member.join(NODE_FOLDER))?;
        fence::fence_member(&self.member)?;
        fence::remove_temporary_fence(&self.path)?;
        remove(&self.member.join(STAGING))?;
        Ok(start_file::advance(&self.member)?)
    }

    /// Moves etcd's folders into `member/kept_name`, and ends the temporary fence.
    fn replace_etcd_folders(&self, kept_name: &str) -> Result<(), OpenError> {
        let kept = self.member.join(kept_name);
        create_directory(&kept)?;
        fence::try_exchange_database(&self.member, &kept)?;
        self.move_etcd_folder(ETCD_SNAP, &kept)?;
        fence::fence_database(&self.member)?;
        self.move_etcd_folder(ETCD_LOG, &kept)?;
        fence::fence_member(&self.member)?;
        Ok(fence::remove_temporary_fence(&self.path)?)
    }

    fn move_etcd_folder(&self, name: &str, kept: &Path) -> io::Result<()> {
        let (from, to) = (self.member.join(name), kept.join(name));
        if from.is_dir() && from.is_symlink() {
            // A relative link would lead elsewhere from its new location.
            let failed = |error| file_error("rename", from.display().to_string(), error);
            if !has(kept, name) {
                symlink(from.canonicalize()?, &to).map_err(failed)?;
            }
            sync_directory(kept)?;
            std::fs::remove_file(&from).map_err(failed)?;
        } else if from.is_dir() && !has(kept, name) {
            rename(&from, &to)?;
        }
        sync_directory(kept)?;
        sync_directory(&self.member).map(drop)
    }
}
