//! The data directory. At start, the node creates, locks and checks it, before it uses the data inside.
//!
//! ```text
//! DIR/            mode 0700, where the file system and its owner allow that
//!   lock          held while a node runs (see `lock`)
//!   identity      the node, the cluster and the directory's own id (see `identity`)
//!   term          term and vote (see `slots`)
//!   wal/          the log's segments (see `segment`)
//!   snapshot/     snapshots of the state (see `snapshot`)
//!   backup        the last backup of the data (see `last_backup`)
//!   suspect       exists while the node can't vouch for its whole log (see `suspect_file`)
//!   addresses     the peers in the options of the last start (see `address_file`)
//!   commit        how far the log is known to be committed (see `commit_file`)
//!   conflict      exists if the cluster has another history than this log (see `conflict_file`)
//!   before-recovery-ID/   the files of an earlier cluster (see `replaced_directory`)
//! ```
//!
//! A node that runs as etcd has these files in `DIR/member/raftkv` (see `etcd_directory`).

use std::fs::{DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{MEMBER_FOLDER_LEVEL, data_format_of};
use raftkv_base::{ClusterId, InstanceId, NodeId};
use raftkv_raft::{CommitRecord, HistoryConflict};

use super::etcd_directory::{checked_node_folder, has_flat_fence, is_node_folder_in_member, node_folder};
pub use super::identity::Wanted;
use super::identity::{IDENTITY_FILE, Identity, IdentityFile};
use super::lock::{DirectoryLock, LOCK_FILE, LockState, lock};
use super::ownership::{check_writable, explained_error};
use super::{commit_file, conflict_file};
use crate::disk::files_in_memory::{FilesInMemory, LimitedDisk};
use crate::disk::real::{RealDisk, sync_directory};
use crate::disk::{Disk, file_error};
use crate::error::OpenError;
use crate::snapshot::SNAPSHOT_DIR;
use crate::wal::recovery::ReadSoFar;
use crate::wal::segment::{WAL_DIR, sequence_of};
use crate::wal::slots::TERM_FILE;
use crate::wal::{OpenedLog, Wal, WalSettings};

/// `raftkv restore` makes the files in this folder. It is gone when the directory is complete.
pub(super) const UNFINISHED_RESTORE: &str = "restored.new";
/// `raftkv recover` makes the files of the new cluster in this folder.
pub(super) const UNFINISHED_RECOVERY: &str = "recovered.new";
/// The same folder once the new files are complete and replace the old ones.
pub(super) const RECOVERED: &str = "recovered";
const MODE: u32 = 0o700;

/// An opened data directory. It is locked until this value is dropped.
pub struct DataDir {
    disk: Arc<dyn Disk>,
    identity: Arc<IdentityFile>,
    warnings: Vec<String>,
    /// Its path, if it is in a file system.
    path: Option<PathBuf>,
    _lock: Option<DirectoryLock>,
}

impl DataDir {
    /// Opens the directory at `path`, or creates it with its parents.
    pub fn open(path: &Path, wanted: &Wanted) -> Result<DataDir, OpenError> {
        DataDir::open_path(path, wanted).map_err(|error| match error {
            // The error names the repair. It must not suggest another directory: a node there is another instance, whose vote
            // does not count.
            OpenError::Io(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                OpenError::Configuration(error.to_string())
            }
            other => other,
        })
    }

    /// Whether a node runs on the directory at `path`.
    pub fn is_in_use(path: &Path) -> bool {
        LockState::read(&node_folder(path)).is_ok_and(|lock| lock.is_held)
    }

    /// Whether the directory at `path` holds a log. A failed first start leaves none.
    pub fn has_log(path: &Path) -> bool {
        has_segments(&node_folder(path))
    }

    fn open_path(named: &Path, wanted: &Wanted) -> Result<DataDir, OpenError> {
        create_directory(named)?;
        let path = &checked_node_folder(named)?;
        check_is_ours(path)?;
        let mut warnings = Vec::from_iter(close_to_others(path)?);
        let lock = lock(path)?;
        // A recovery, or a move into the folder `member`, may have changed the files before this process had the lock.
        if checked_node_folder(named)? != *path {
            return Err(OpenError::Configuration(format!(
                "the files in {} have just moved; try again",
                named.display()
            )));
        }
        check_is_ours(path)?;
        remove_unfinished_recovery(path);
        warnings.extend(about_closed_folders(path));
        let disk = RealDisk::open(path)?;
        let identity = Identity::open(&disk, wanted, InstanceId(random_u128()?));
        let identity = identity.map_err(|error| error.in_directory(path))?;
        if disk.has_unsynced_names() {
            warnings.push(format!(
                "the file system of {} can't make the names of files durable (it answers EINVAL to an fsync of a \
                 directory): new files may disappear after a loss of power; use a local file system for data that \
                 must survive it",
                path.display()
            ));
        }
        let disk: Arc<dyn Disk> = Arc::new(disk);
        let identity = Arc::new(IdentityFile::new(disk.clone(), identity));
        Ok(DataDir { disk, identity, warnings, path: Some(path.to_path_buf()), _lock: Some(lock) })
    }

    /// Like [`DataDir::open`], on any disk and without a lock. `fresh` becomes the instance id if there is none yet.
    pub fn on(disk: Arc<dyn Disk>, wanted: &Wanted, fresh: InstanceId) -> Result<DataDir, OpenError> {
        let identity = Arc::new(IdentityFile::new(disk.clone(), Identity::open(&*disk, wanted, fresh)?));
        Ok(DataDir { disk, identity, warnings: Vec::new(), path: None, _lock: None })
    }

    /// `None`: the log and the snapshots lie on a disk. Otherwise the result limits their size. Call this before
    /// [`DataDir::open_log`].
    pub fn limit_files_in_memory(&mut self) -> Option<Arc<FilesInMemory>> {
        let path = self.path.as_deref()?;
        // The folder `member` also keeps etcd's files after a takeover.
        let is_nested = |directory: &Path| node_folder(directory) == path;
        let member = path.parent().filter(|member| member.parent().is_some_and(is_nested));
        let files = Arc::new(FilesInMemory::find(member.unwrap_or(path), path)?);
        self.disk = Arc::new(LimitedDisk { disk: self.disk(), files: Arc::clone(&files) });
        Some(files)
    }

    /// Warnings for the operator. The node logs them after its first line, which names the node.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// `None`: the disk is not in a file system.
    pub fn path(&self) -> Option<&Path> {
        self.path.as_deref()
    }

    pub fn node(&self) -> NodeId {
        self.identity.get().node
    }

    pub fn cluster_name(&self) -> String {
        self.identity.get().cluster_name.clone()
    }

    pub fn instance(&self) -> InstanceId {
        self.identity.get().instance
    }

    /// The format of the directory: see `identity`.
    pub fn format(&self) -> u32 {
        self.identity.get().format
    }

    /// The format that a program must know to open the directory. The layout inside `member` came with a later format than the
    /// identity may name.
    pub fn format_with_layout(&self) -> u32 {
        let is_in_member = self.path().is_some_and(is_node_folder_in_member);
        self.format().max(if is_in_member { data_format_of(MEMBER_FOLDER_LEVEL) } else { 0 })
    }

    /// Recovers the log in this directory, or creates one. Reports the progress for each batch. The wal raises the format of
    /// the directory when it must.
    pub fn open_log(&self, settings: WalSettings, progress: &mut dyn FnMut(ReadSoFar)) -> Result<OpenedLog, OpenError> {
        let mut opened = Wal::open_with_progress(self.disk(), settings, self.cluster_id(), progress)?;
        opened.wal.raise_format_in(self.identity.clone());
        opened.recovered.conflict = conflict_file::recover(&*self.disk, self.instance(), &opened.recovered.log)?;
        opened.recovered.commit = commit_file::read(&*self.disk, self.instance())?;
        Ok(opened)
    }

    /// Records the commit index for a later [`DataDir::open_log`]. The record becomes durable when the system writes it back.
    pub fn record_commit(&self, record: CommitRecord) -> io::Result<()> {
        commit_file::write(&*self.disk, self.instance(), record)
    }

    /// Records durably that two histories exist. Each later [`DataDir::open_log`] reports it.
    pub fn record_conflict(&self, conflict: HistoryConflict) -> io::Result<()> {
        if mutant(Guard::ConflictRecorded) {
            return Ok(());
        }
        conflict_file::write(&*self.disk, self.instance(), conflict)
    }

    /// `None` until [`DataDir::record_cluster_id`].
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.identity.get().cluster
    }

    /// Records the cluster id. It is durable when this returns. Call this only after the log durably holds the Members
    /// entry that names the id. From then on, an empty log counts as a lost one.
    ///
    /// # Panics
    /// If another id is recorded already, because a directory never changes its cluster.
    pub fn record_cluster_id(&mut self, cluster: ClusterId) -> Result<(), OpenError> {
        if let Some(recorded) = self.cluster_id() {
            assert_eq!(recorded, cluster, "a data directory never changes its cluster");
        }
        Ok(self.identity.change(|identity| identity.cluster = Some(cluster))?)
    }

    pub fn disk(&self) -> Arc<dyn Disk> {
        self.disk.clone()
    }
}

fn shown(doing: &'static str, path: &Path, error: io::Error) -> OpenError {
    file_error(doing, path.display().to_string(), error).into()
}

/// Creates the directory and its missing parents, and makes each new name durable.
pub(super) fn create_directory(path: &Path) -> Result<(), OpenError> {
    if path.is_dir() {
        return Ok(());
    }
    if path.exists() {
        let message = format!("the data directory {} is a file; give another path", path.display());
        return Err(OpenError::Configuration(message));
    }
    let parent = match path.parent() {
        Some(parent) if parent.is_empty() => Path::new("."),
        Some(parent) => parent,
        None => Path::new("/"),
    };
    create_directory(parent)?;
    match DirBuilder::new().mode(MODE).create(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            return Err(explained_error(path, "create the directory", path, error).into());
        }
        _ => {}
    }
    sync_directory(parent)?;
    Ok(())
}

/// Whether a directory with these names holds the data of a node.
pub(super) fn has_node_files(names: &[String]) -> bool {
    names.iter().any(|name| [IDENTITY_FILE, TERM_FILE, WAL_DIR].contains(&name.as_str()))
}

pub(super) fn has_segments(path: &Path) -> bool {
    let names = std::fs::read_dir(path.join(WAL_DIR)).into_iter().flatten().flatten();
    names.filter_map(|entry| entry.file_name().into_string().ok()).any(|name| sequence_of(&name).is_some())
}

/// Whether a file may be in a new data directory.
pub(super) fn is_harmless(name: &str) -> bool {
    name == LOCK_FILE || name == "lost+found" || name.ends_with(".new")
}

/// Whether `raftkv recover` was interrupted while it replaced the old files by the new ones.
pub(super) fn is_half_recovered(path: &Path) -> bool {
    path.join(RECOVERED).join(IDENTITY_FILE).exists()
}

/// A recovery that was killed before it changed the old files has left a folder as large as the data.
fn remove_unfinished_recovery(path: &Path) {
    let unfinished = path.join(UNFINISHED_RECOVERY);
    match std::fs::remove_dir_all(&unfinished) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            log::warn!("{} is of no use, and can't be removed: {error}", unfinished.display());
        }
        _ => {}
    }
}

/// Refuses a directory that holds something else, such as `--data-dir /tmp` by mistake. Also one whose data are not restored
/// yet: the node would begin without them.
fn check_is_ours(path: &Path) -> Result<(), OpenError> {
    let names = RealDisk::open(path)?.list("")?;
    let has = |wanted: &str| names.iter().any(|name| name == wanted);
    if is_half_recovered(path) {
        return Err(OpenError::Configuration(format!(
            "{0} is half replaced, because a recovery was interrupted; to finish it, run: raftkv recover --new-cluster \
             --data-dir {0}",
            path.display()
        )));
    }
    if has(UNFINISHED_RESTORE) && !has(IDENTITY_FILE) {
        return Err(OpenError::Configuration(format!(
            "{} has no data yet, because a restore has not finished; wait for it, or run raftkv restore again",
            path.display()
        )));
    }
    // etcd allows other files in its directory, and installers rely on that.
    if !has_node_files(&names)
        && !has_flat_fence(path)
        && let Some(other) = names.iter().find(|name| !is_harmless(name))
    {
        return Err(OpenError::Configuration(format!(
            "{} is not a raftkv data directory, and not empty (it holds {other:?}); give a new or an empty one",
            path.display()
        )));
    }
    Ok(())
}

/// The node can run until it needs a new file in such a folder. That may be days later.
fn about_closed_folders(path: &Path) -> Vec<String> {
    let folders = [path.to_path_buf(), path.join(WAL_DIR), path.join(SNAPSHOT_DIR)];
    folders.iter().filter_map(|folder| check_writable(path, folder).err()).map(|denial| denial.to_string()).collect()
}

/// Sets the directory's mode to 0700, and returns a warning if it was another one. The node also runs if the mode can't
/// be changed. Many volumes belong to another user and are shared by a group, and some file systems have no modes.
fn close_to_others(path: &Path) -> Result<Option<String>, OpenError> {
    let mode = || Ok::<_, OpenError>(path.metadata().map_err(|error| shown("open", path, error))?.mode() & 0o7777);
    let is_closed = |mode| mode & 0o777 == MODE;
    let before = mode()?;
    // A fenced directory may hold the files of other users. The node's own files have closed modes.
    if is_closed(before) || has_flat_fence(path) {
        return Ok(None);
    }
    let refused = std::fs::set_permissions(path, Permissions::from_mode(MODE)).err();
    let (after, path) = (mode()?, path.display());
    Ok(Some(match refused {
        _ if is_closed(after) => format!("{path} had mode {before:03o}; it has {MODE:03o} now"),
        refused => {
            let why = refused.map_or("the file system ignores it".to_string(), |error| error.to_string());
            format!(
                "{path} has mode {after:03o}, and it can't be set to {MODE:03o} ({why}): make sure that only users who \
                 may read and change this node's data have access"
            )
        }
    }))
}

/// 128 random bits from the system, for ids that must never collide.
pub fn random_u128() -> io::Result<u128> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes)?;
    Ok(u128::from_be_bytes(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DiskOperation, MemoryDisk};

    fn wanted(node: u32, cluster_name: &str) -> Wanted {
        Wanted { node: NodeId::new(node).unwrap(), cluster_name: cluster_name.into() }
    }

    fn configuration(result: Result<DataDir, OpenError>) -> String {
        match result {
            Err(OpenError::Configuration(message)) => message,
            Err(other) => panic!("another error: {other}"),
            Ok(_) => panic!("it opened"),
        }
    }

    fn damaged(result: Result<DataDir, OpenError>) -> String {
        match result {
            Err(OpenError::Damaged(damage)) => damage.to_string(),
            Err(other) => panic!("another error: {other}"),
            Ok(_) => panic!("it opened"),
        }
    }

    fn on(disk: &MemoryDisk, wanted: &Wanted) -> Result<DataDir, OpenError> {
        DataDir::on(disk.attach(), wanted, InstanceId(5))
    }

    #[test]
    fn a_new_directory_is_closed_to_others_and_keeps_its_identity() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("a/b/node1");
        let mut first = DataDir::open(&path, &wanted(1, "demo")).unwrap();
        assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o700);
        assert_eq!(first.cluster_id(), None);
        first.record_cluster_id(ClusterId(9)).unwrap();
        let instance = first.instance();
        drop(first);
        let again = DataDir::open(&path, &wanted(1, "demo")).unwrap();
        assert_eq!((again.instance(), again.cluster_id()), (instance, Some(ClusterId(9))));
        let other = DataDir::open(&parent.path().join("other"), &wanted(1, "demo")).unwrap();
        assert_ne!(other.instance(), instance, "each directory mints its own");
    }

    #[test]
    fn an_open_directory_is_locked_and_the_message_names_the_holder() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("node1");
        let held = DataDir::open(&path, &wanted(1, "demo")).unwrap();
        let message = configuration(DataDir::open(&path, &wanted(1, "demo")));
        assert!(message.contains(&format!("in use by process {}", std::process::id())), "{message}");
        drop(held);
        assert!(DataDir::open(&path, &wanted(1, "demo")).is_ok());
    }

    #[test]
    fn a_file_and_a_directory_of_other_things_are_refused_and_left_alone() {
        let parent = tempfile::tempdir().unwrap();
        std::fs::write(parent.path().join("letter"), "dear").unwrap();
        let mode = parent.path().metadata().unwrap().mode();
        let message = configuration(DataDir::open(parent.path(), &wanted(1, "demo")));
        assert!(message.contains("letter"), "{message}");
        assert_eq!(parent.path().metadata().unwrap().mode(), mode);
        let message = configuration(DataDir::open(&parent.path().join("letter"), &wanted(1, "demo")));
        assert!(message.contains("is a file"), "{message}");
    }

    #[test]
    fn the_wal_works_on_the_real_disk() {
        use raftkv_base::{Entry, EntryKind, HardState, LogIndex, PersistSeq, Term};
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("node1");
        let settings =
            crate::WalSettings { segment_bytes: 32 * 1024, entry_bytes_max: 4096, ..crate::WalSettings::default() };
        let entry = |index| Entry {
            index: LogIndex(index),
            term: Term(1),
            kind: EntryKind::Commands,
            data: vec![index as u8; 3000].into(),
        };
        for run in 0..3 {
            let data_dir = DataDir::open(&path, &wanted(1, "demo")).unwrap();
            assert!(data_dir.disk().free_bytes().unwrap() > 0);
            let mut opened = crate::Wal::open(data_dir.disk(), settings.clone(), None).unwrap();
            assert_eq!(opened.recovered.log.last_index, LogIndex(run * 10));
            let hard_state = Some(HardState { term: Term(1), vote: NodeId::new(1) });
            for index in run * 10 + 1..=run * 10 + 10 {
                let entries = vec![entry(index)];
                let persist = raftkv_raft::Persist {
                    seq: PersistSeq(index),
                    install: None,
                    cut_from: None,
                    hard_state,
                    entries,
                    messages: vec![],
                };
                opened.wal.persist(&[persist]).unwrap();
                if let Some(mut job) = opened.wal.wants_segment() {
                    opened.wal.add_segment(job.run(&*data_dir.disk()).unwrap());
                }
            }
            let read = opened.reader.read(LogIndex(1), LogIndex(u64::MAX), usize::MAX).unwrap();
            assert_eq!(read, (1..=run * 10 + 10).map(entry).collect::<Vec<_>>());
        }
    }

    #[test]
    fn a_wrong_id_cluster_or_version_says_which_and_why() {
        let disk = MemoryDisk::new();
        on(&disk, &wanted(2, "demo")).unwrap();
        let message = configuration(on(&disk, &wanted(3, "demo")));
        assert!(message.contains("belongs to node 2") && message.contains("told to be node 3"), "{message}");
        let message = configuration(on(&disk, &wanted(2, "prod")));
        assert!(message.contains("cluster 'demo'") && message.contains("join 'prod'"), "{message}");
        let text = String::from_utf8(disk.contents(IDENTITY_FILE).unwrap()).unwrap();
        let body = text[..text.find("checksum").unwrap()].replace("format: 2", "format: 99 (try later)");
        let newer = format!("{body}checksum: {:08x}\n", crc32fast::hash(body.as_bytes()));
        disk.alter(IDENTITY_FILE, 0, newer.as_bytes());
        let message = configuration(on(&disk, &wanted(2, "demo")));
        assert!(message.contains("format version 99 (try later)") && message.contains("knows 2 to 20"), "{message}");
    }

    #[test]
    fn every_flipped_bit_of_the_identity_refuses_the_start() {
        let disk = MemoryDisk::new();
        on(&disk, &wanted(2, "demo")).unwrap().record_cluster_id(ClusterId(0xabc)).unwrap();
        let bytes = disk.contents(IDENTITY_FILE).unwrap();
        for bit in 0..bytes.len() * 8 {
            disk.alter(IDENTITY_FILE, bit / 8, &[bytes[bit / 8] ^ 1 << (bit % 8)]);
            damaged(on(&disk, &wanted(2, "demo")));
            disk.alter(IDENTITY_FILE, bit / 8, &bytes[bit / 8..=bit / 8]);
        }
        assert!(on(&disk, &wanted(2, "demo")).is_ok());
    }

    #[test]
    fn a_log_without_an_identity_refuses_the_start() {
        let disk = MemoryDisk::new();
        let data_dir = on(&disk, &wanted(2, "demo")).unwrap();
        crate::Wal::open(data_dir.disk(), crate::WalSettings::default(), None).unwrap();
        disk.lose(IDENTITY_FILE);
        assert!(damaged(on(&disk, &wanted(2, "demo"))).contains("whose data these are"));
    }

    /// Mutants: the identity's file is not synced, or its folder is not.
    #[test]
    fn the_identity_is_there_whenever_the_power_goes() {
        for off_at in 1..12 {
            let disk = MemoryDisk::new();
            disk.power_off_at(off_at);
            let mut data_dir = on(&disk, &wanted(2, "demo"));
            let made = data_dir.is_ok();
            let recorded = data_dir.as_mut().is_ok_and(|dir| dir.record_cluster_id(ClusterId(7)).is_ok());
            for names_kept in [0, usize::MAX] {
                let disk = disk.fork();
                disk.crash_with(crate::Crash {
                    sector: &mut |_, _| crate::Fate::Lost,
                    names: &mut |unsynced| unsynced.min(names_kept),
                });
                let found = DataDir::on(disk.attach(), &wanted(2, "demo"), InstanceId(6)).unwrap();
                assert!(!made || found.instance() == InstanceId(5), "off at {off_at}");
                assert!(!recorded || found.cluster_id() == Some(ClusterId(7)), "off at {off_at}");
            }
        }
    }

    /// Mutant: a start trusts an identity whose name may exist only in the cache.
    #[test]
    fn an_identity_that_was_read_is_durable() {
        let disk = MemoryDisk::new();
        let mut data_dir = on(&disk, &wanted(2, "demo")).unwrap();
        disk.fail_nth(DiskOperation::SyncDir, 1);
        data_dir.record_cluster_id(ClusterId(7)).unwrap_err();
        disk.kill();
        let found = on(&disk, &wanted(2, "demo")).unwrap().cluster_id();
        disk.crash();
        assert_eq!(on(&disk, &wanted(2, "demo")).unwrap().cluster_id(), found);
    }

    #[test]
    fn a_failed_write_of_the_identity_leaves_the_old_identity() {
        for operation in DiskOperation::ALL {
            let disk = MemoryDisk::new();
            let mut data_dir = on(&disk, &wanted(2, "demo")).unwrap();
            disk.fail_nth(operation, 1);
            let _ = data_dir.record_cluster_id(ClusterId(7));
            disk.kill();
            assert_eq!(on(&disk, &wanted(2, "demo")).unwrap().instance(), InstanceId(5), "{operation:?}");
        }
    }
}
