//! Locks and reads the files of a stopped etcd, of versions 3.4 to 3.7. Changes none of them.
//!
//! ```text
//! member/snap/db                  the database
//! member/snap/INDEX.snap.db       a database from the leader that has not replaced `db` yet
//! member/snap/TERM-INDEX.snap     the v2 store at one entry
//! member/wal/NUMBER-INDEX.wal     the log, unless --wal-dir names another folder
//! ```
//!
//! | file | content |
//! |---|---|
//! | `records`, `wal`, `requests` | the log, from its bytes up to its requests |
//! | `database` | the applied index, and other facts of the database |
//! | `v2_store`, `replay` | the members; their state after the committed entries |
//! | `unapplied` | the first entry that the database lacks |
//! | `foreign_log` | notices a log that was written for another database |
//! | `outdated_log` | fences a log that a takeover of version 0.3.1 has left in `--wal-dir` |
//! | `decoders` | the entry points for fuzz tests |

mod database;
pub mod decoders;
mod foreign_log;
mod outdated_log;
mod records;
mod replay;
mod requests;
mod unapplied;
mod v2_store;
mod wal;

use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind, Read};
use std::path::{Path, PathBuf};

use database::DatabaseFacts;
use foreign_log::{ForeignLogSign, check_origin, check_owner, restore_position};
pub(crate) use outdated_log::fence_outdated_log;
use raftkv_base::guard::{Guard, mutant};
use raftkv_bbolt::EtcdDatabase;
use raftkv_disk::{TakeoverDirectory, is_etcd_log_file};
use raftkv_kv::Store;
use records::{FileEnd, read_records};
use replay::LogReplay;
use requests::RequestEffect;
use rustix::fs::{FlockOperation, fcntl_lock, flock};
use rustix::io::Errno;
use unapplied::{EtcdState, first_unapplied};
use v2_store::V2Store;
use wal::EtcdLog;

use crate::error::{BY_SNAPSHOT, TakeoverError};
use crate::image::ConvertedDatabase;
use crate::report::{EtcdMember, LogPosition, LogSummary, MemberReport, WideId};

const READ_BUFFER_BYTES: usize = 256 * 1024;
/// Without keys of the v2 API, such a file has less than 1 MiB.
const SNAP_FILE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// etcd's files. While this value exists, neither etcd nor another takeover can use them.
pub(crate) struct EtcdFiles {
    snap_dir: PathBuf,
    wal_dir: PathBuf,
    has_separate_log: bool,
    database: File,
    /// Closing any other handle of these files would release their locks.
    wal_files: Vec<(PathBuf, File)>,
}

impl EtcdFiles {
    /// `None`: etcd has never stored anything.
    pub fn lock(directory: &TakeoverDirectory) -> Result<Option<EtcdFiles>, TakeoverError> {
        let snap_dir = directory.database_folder();
        let database = snap_dir.as_ref().map(|folder| lock_database(&folder.join("db"))).transpose()?;
        let wal_files = lock_log(current_log_paths(directory)?)?;
        let is_used = has_etcd_data(directory)?;
        let files = snap_dir.zip(database).filter(|_| is_used);
        Ok(files.map(|(snap_dir, database)| EtcdFiles {
            snap_dir,
            wal_dir: directory.log_folder(),
            has_separate_log: directory.has_separate_log(),
            database,
            wal_files,
        }))
    }

    /// Describes the files, and converts the database. `check` sees the report before any keys are loaded into memory.
    pub fn report(
        &self,
        instance: WideId,
        temporary_folder: &Path,
        check: impl FnOnce(&MemberReport) -> Result<(), TakeoverError>,
    ) -> Result<(MemberReport, ConvertedDatabase), TakeoverError> {
        let mut facts = DatabaseFacts::read(&self.database)?;
        let mut log = read_log(&self.wal_files, facts.applied)?;
        let owner = log.owner.ok_or_else(|| TakeoverError::damaged(&self.wal_dir, "the log names no member"))?;
        let received = self.received_database(&log, &mut facts)?;
        let restored_at = restore_position(&facts, &log, |position| self.snap_file(position).exists());
        if let Some(position) = restored_at {
            check_origin(&log, position).map_err(|sign| self.foreign_log(sign))?;
        }
        self.check_reaches_snapshot(&log, &facts)?;
        let committed = log.commit.max(facts.applied);
        let replay = LogReplay { wal_dir: &self.wal_dir, snap_dir: &self.snap_dir, facts: &facts };
        let store = replay.committed_store(&mut log, |snapshot| self.read_snapshot(snapshot))?;
        check_owner(owner.member, &store, &facts).map_err(|sign| self.foreign_log(sign))?;
        check_content(&facts, &store)?;

        let database = received.as_ref().unwrap_or(&self.database);
        let converted = ConvertedDatabase::new(database, database.metadata()?.len(), temporary_folder)?;
        for warning in &converted.warnings {
            log::warn!("etcd's database: {warning}");
        }
        log.term_ends.retain(|end| end.index >= committed);
        let mut report = MemberReport {
            etcd_cluster: owner.cluster,
            member: owner.member,
            instance,
            members: store.members.into_values().collect(),
            log: LogSummary { committed, term_ends: log.term_ends, first_unapplied: None, is_torn: log.is_torn },
            database: converted.summary(),
        };
        check(&report)?;

        log.effects.retain(|(index, _)| *index > facts.applied);
        let needs_keys = log.effects.iter().any(|(_, effect)| matches!(effect, RequestEffect::Database(Some(_))));
        let keys = if needs_keys { converted.image.reader()?.load(|_| Ok(()))? } else { Store::new() };
        let has_authentication = report.database.has_authentication;
        let state = EtcdState { keys: keys.view(), leases: facts.leases, has_authentication };
        report.log.first_unapplied = first_unapplied(&log.effects, committed, &state);
        if restored_at.is_some() && self.has_separate_log && report.log.first_unapplied.is_some() {
            return Err(self.foreign_log(ForeignLogSign::WritesAfterRestore));
        }
        Ok((report, converted))
    }

    fn foreign_log(&self, sign: ForeignLogSign) -> TakeoverError {
        let (wal_dir, snap_dir) = (self.wal_dir.display(), self.snap_dir.display());
        TakeoverError::Refused(format!(
            "the log in {wal_dir} does not fit the database in {snap_dir}: {sign}. etcd would apply that log's writes to the \
             wrong data. Move the files *.wal out of that folder, and put the database's own log there; a restore writes it into \
             member/wal, whatever the member's --wal-dir is"
        ))
    }

    /// etcd records the leader's snapshot in its log before it replaces the database. Updates `facts` if it stopped in between.
    fn received_database(&self, log: &EtcdLog, facts: &mut DatabaseFacts) -> Result<Option<File>, TakeoverError> {
        let newest = log.newest_snapshot_index();
        if newest <= facts.applied {
            return Ok(None);
        }
        let path = self.snap_dir.join(format!("{newest:016x}.snap.db"));
        let received = if_present(&path, File::open(&path))?;
        if let Some(file) = &received {
            *facts = DatabaseFacts::read(file)?;
        }
        Ok(received)
    }

    fn check_reaches_snapshot(&self, log: &EtcdLog, facts: &DatabaseFacts) -> Result<(), TakeoverError> {
        let newest = log.newest_snapshot_index();
        if facts.applied < newest {
            let what = format!("the database ends with entry {}, before the snapshot at {newest}", facts.applied);
            return Err(TakeoverError::damaged(&self.snap_dir, what));
        }
        Ok(())
    }

    fn snap_file(&self, snapshot: LogPosition) -> PathBuf {
        self.snap_dir.join(format!("{:016x}-{:016x}.snap", snapshot.term, snapshot.index))
    }

    /// `None`: the file is missing.
    fn read_snapshot(&self, snapshot: LogPosition) -> Result<Option<V2Store>, TakeoverError> {
        let path = self.snap_file(snapshot);
        let file = if_present(&path, File::open(&path))?;
        file.map(read_snap_file).transpose().map_err(|error| unreadable(&path, error))
    }
}

fn read_log(wal_files: &[(PathBuf, File)], applied: u64) -> Result<EtcdLog, TakeoverError> {
    let mut log = EtcdLog::new(applied);
    let mut crc = None;
    for (path, file) in wal_files {
        if log.is_torn {
            return Err(TakeoverError::damaged(path, "the file before it ends with a broken record"));
        }
        let end = read_records(BufReader::with_capacity(READ_BUFFER_BYTES, file), &mut crc, |record| log.add(record));
        log.is_torn = end.map_err(|error| unreadable(path, error))? == FileEnd::Torn;
    }
    if log.is_torn {
        log::warn!("takeover: etcd's log ends with a torn write");
    }
    Ok(log)
}

/// Returns the members of a snapshot's database, which has no log.
pub(crate) fn members_of_snapshot(database: &mut EtcdDatabase<&File>) -> Result<Vec<EtcdMember>, TakeoverError> {
    let facts = DatabaseFacts::from_database(database)?;
    check_content(&facts, &facts.members)?;
    Ok(facts.members.members.into_values().collect())
}

fn check_content(facts: &DatabaseFacts, store: &V2Store) -> Result<(), TakeoverError> {
    if facts.has_corrupt_alarm && !mutant(Guard::EtcdCorruptAlarmRefused) {
        return Err(TakeoverError::Refused(format!(
            "etcd has raised the alarm CORRUPT; replace the corrupt member in etcd, and run etcdctl alarm disarm; or disarm \
             it, choose the member that you trust, and {BY_SNAPSHOT}"
        )));
    }
    if let Some(key) = store.keys.first().filter(|_| !mutant(Guard::EtcdOldApiKeysRefused)) {
        return Err(TakeoverError::Refused(format!(
            "etcd has keys of the v2 API, such as {:?}, and raftkv has no such API; delete them in etcd, or leave them behind \
             and {BY_SNAPSHOT}",
            key.trim_prefix("/1")
        )));
    }
    Ok(())
}

fn read_snap_file(file: File) -> io::Result<V2Store> {
    if file.metadata()?.len() > SNAP_FILE_BYTES_MAX {
        return Err(io::Error::other(format!("its size shows many keys of the v2 API; to drop them, {BY_SNAPSHOT}")));
    }
    let mut content = Vec::new();
    file.take(SNAP_FILE_BYTES_MAX).read_to_end(&mut content)?;
    V2Store::from_snapshot(content.into())
}

/// Whether etcd has stored anything. Refuses a log without a database, and the reverse. Takes no lock.
pub(crate) fn has_etcd_data(directory: &TakeoverDirectory) -> Result<bool, TakeoverError> {
    let snap_dir = directory.database_folder();
    let has_log = !current_log_paths(directory)?.is_empty();
    let (wal_dir, path) =
        (directory.log_folder(), snap_dir.as_ref().unwrap_or(&directory.member().join("snap")).join("db"));
    let (wal_dir, shown) = (wal_dir.display(), path.display());
    let open = || File::open(&path).map_err(|error| TakeoverError::file(&path, error));
    let why = match (snap_dir.is_some(), has_log) {
        (true, true) => return Ok(true),
        (false, false) => return Ok(false),
        (false, true) => format!(
            "{wal_dir} holds a log of etcd, but {shown} is missing; correct --data-dir, or move the log away if it is outdated"
        ),
        (true, false) if database::is_unused(&open()?)? => return Ok(false),
        (true, false) if directory.is_log_outdated() => format!(
            "{shown} is a database of etcd, but the log in {wal_dir} is from before an earlier takeover; empty that folder, and \
             move the log of the restored member into it"
        ),
        (true, false) => format!(
            "{shown} is a database of etcd, but {wal_dir} holds no log; name this database's own log with --wal-dir, which is \
             member/wal after a restore, or make a new directory from the database with etcdutl snapshot restore \
             --skip-hash-check"
        ),
    };
    Err(TakeoverError::Refused(why))
}

/// The files of the log, in order. A log that an earlier takeover has replaced counts as empty.
fn current_log_paths(directory: &TakeoverDirectory) -> Result<Vec<PathBuf>, TakeoverError> {
    let wal_dir = &directory.log_folder();
    let mut paths = Vec::new();
    if directory.is_log_outdated() {
        return Ok(paths);
    }
    for entry in if_present(wal_dir, fs::read_dir(wal_dir))?.into_iter().flatten() {
        let path = entry.map_err(|error| TakeoverError::file(wal_dir, error))?.path();
        if is_etcd_log_file(&path) {
            paths.push(path);
        }
    }
    paths.sort();
    Ok(paths)
}

/// NFS grants an exclusive lock only to a handle for writing. Nothing is written, so the file and its time stay as they are.
fn lock_database(path: &Path) -> Result<File, TakeoverError> {
    let opened = match File::options().read(true).write(true).open(path) {
        // A local file system locks a read-only file, too.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => File::open(path),
        opened => opened,
    };
    let file = opened.map_err(|error| TakeoverError::file(path, error))?;
    check_lock(path, flock(&file, FlockOperation::NonBlockingLockExclusive))?;
    Ok(file)
}

/// etcd unlocks its database during a defragmentation, but never the end of its log.
fn lock_log(paths: Vec<PathBuf>) -> Result<Vec<(PathBuf, File)>, TakeoverError> {
    let mut files = Vec::new();
    for path in paths {
        let file = File::open(&path).map_err(|error| TakeoverError::file(&path, error))?;
        check_lock(&path, fcntl_lock(&file, FlockOperation::NonBlockingLockShared))?;
        files.push((path, file));
    }
    Ok(files)
}

fn check_lock(path: &Path, result: Result<(), Errno>) -> Result<(), TakeoverError> {
    if mutant(Guard::EtcdFilesLocked) {
        return Ok(());
    }
    result.map_err(|error| match error {
        Errno::WOULDBLOCK | Errno::ACCESS => TakeoverError::Refused(format!(
            "{} is locked, so etcd or another takeover still runs on this directory; stop it first",
            path.display()
        )),
        _ => TakeoverError::file(path, error),
    })
}

fn if_present<T>(path: &Path, opened: io::Result<T>) -> Result<Option<T>, TakeoverError> {
    match opened {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        opened => opened.map(Some).map_err(|error| TakeoverError::file(path, error)),
    }
}

fn unreadable(path: &Path, error: io::Error) -> TakeoverError {
    if error.kind() == ErrorKind::InvalidData {
        TakeoverError::damaged(path, error)
    } else {
        TakeoverError::file(path, error)
    }
}

#[cfg(test)]
mod tests {
    use rustix::fs::{OFlags, fcntl_getfl};

    use super::*;

    #[test]
    fn the_database_is_locked_through_a_handle_for_writing_and_stays_unchanged() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "content").unwrap();
        let written_at = || file.path().metadata().unwrap().modified().unwrap();
        let before = written_at();
        let locked = lock_database(file.path()).unwrap();
        assert!(fcntl_getfl(&locked).unwrap().contains(OFlags::RDWR));
        assert!(lock_database(file.path()).unwrap_err().to_string().contains("is locked"));
        assert_eq!((fs::read(&file).unwrap(), written_at()), (b"content".to_vec(), before));
    }

    #[test]
    fn the_alarm_corrupt_and_keys_of_the_v2_api_are_refused() {
        let (intact, mut store) = (DatabaseFacts::default(), V2Store::default());
        assert!(check_content(&intact, &store).is_ok());
        let corrupt = DatabaseFacts { has_corrupt_alarm: true, ..DatabaseFacts::default() };
        assert!(check_content(&corrupt, &store).unwrap_err().to_string().contains("CORRUPT"));
        store.keys.insert("/1/key".into());
        assert!(check_content(&intact, &store).unwrap_err().to_string().contains("v2 API"));
    }
}
