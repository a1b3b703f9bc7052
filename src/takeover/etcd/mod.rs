//! Locks and reads the files of a stopped etcd, of versions 3.4 to 3.7. Opens no file for writing.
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
//! | `checksum`, `records`, `wal`, `requests` | the log, from its bytes up to its requests |
//! | `database` | the applied index, and other facts of the database |
//! | `v2_store` | the members |
//! | `unapplied` | the first entry that the database lacks |
//! | `left_log` | fences a log that a takeover of version 0.3.1 has left in `--wal-dir` |

mod checksum;
mod database;
mod left_log;
mod records;
mod requests;
mod unapplied;
mod v2_store;
mod wal;

use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind, Read};
use std::path::{Path, PathBuf};

use database::DatabaseFacts;
pub(crate) use left_log::fence_left_log;
use raftkv_disk::{LOG_FENCE, TakeoverDirectory};
use raftkv_kv::Store;
use records::{FileEnd, read_records};
use requests::RequestEffect;
use rustix::fs::{FlockOperation, fcntl_lock, flock};
use rustix::io::Errno;
use unapplied::{EtcdState, first_unapplied};
use v2_store::V2Store;
use wal::EtcdLog;

use crate::error::{BY_SNAPSHOT, TakeoverError};
use crate::image::ImageFile;
use crate::report::{LogSummary, MemberReport, WideId};

const READ_BUFFER_BYTES: usize = 256 * 1024;
/// Without keys of the v2 API, such a file has less than 1 MiB.
const SNAP_FILE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// etcd's files. While this value exists, neither etcd nor another takeover can use them.
pub(crate) struct EtcdFiles {
    snap_dir: PathBuf,
    wal_dir: PathBuf,
    database: File,
    /// Closing any other handle of these files would release their locks.
    wal_files: Vec<(PathBuf, File)>,
}

impl EtcdFiles {
    /// `None`: etcd has never stored anything.
    pub fn lock(directory: &TakeoverDirectory) -> Result<Option<EtcdFiles>, TakeoverError> {
        let wal_dir = directory.log_folder();
        let Some(snap_dir) = directory.database_folder() else {
            return check_no_log(directory).map(|()| None);
        };
        let path = snap_dir.join("db");
        let database = File::open(&path).map_err(|error| TakeoverError::file(&path, error))?;
        check_lock(&path, flock(&database, FlockOperation::NonBlockingLockExclusive))?;
        let wal_files = lock_current_log(directory)?;
        if !wal_files.is_empty() {
            return Ok(Some(EtcdFiles { snap_dir, wal_dir, database, wal_files }));
        }
        if database::is_unused(&database)? {
            return Ok(None);
        }
        let (path, shown) = (path.display(), wal_dir.display());
        Err(TakeoverError::Refused(if directory.is_log_outdated() {
            format!(
                "{path} is a database of etcd, but the log in {shown} is from before an earlier takeover; empty that folder, and \
                 move the log of the restored member into it"
            )
        } else {
            format!(
                "{path} is a database of etcd, but {shown} holds no log; name the log with --wal-dir, or make a new directory \
                 from the database with etcdutl snapshot restore --skip-hash-check"
            )
        }))
    }

    /// Describes the files, and converts the database. `check` sees the report before any keys are loaded into memory.
    pub fn report(
        &self,
        instance: WideId,
        temporary_folder: &Path,
        check: impl FnOnce(&MemberReport) -> Result<(), TakeoverError>,
    ) -> Result<(MemberReport, ImageFile), TakeoverError> {
        let mut facts = DatabaseFacts::read(&self.database)?;
        let mut log = read_log(&self.wal_files, facts.applied)?;
        let owner = log.owner.ok_or_else(|| TakeoverError::damaged(&self.wal_dir, "the log names no member"))?;
        let received = self.received_database(&log, &mut facts)?;
        let committed = log.commit.max(facts.applied);
        let store = self.committed_store(&mut log, &facts, committed)?;
        check_content(&facts, &store)?;

        let image = ImageFile::convert(received.as_ref().unwrap_or(&self.database), temporary_folder)?;
        log.term_ends.retain(|end| end.index >= committed);
        let mut report = MemberReport {
            etcd_cluster: owner.cluster,
            member: owner.member,
            instance,
            members: store.members.into_values().collect(),
            log: LogSummary { committed, term_ends: log.term_ends, first_unapplied: None, is_torn: log.is_torn },
            database: image.summarize()?,
        };
        check(&report)?;

        log.effects.retain(|(index, _)| *index > facts.applied);
        let needs_keys = log.effects.iter().any(|(_, effect)| matches!(effect, RequestEffect::Database(Some(_))));
        let keys = if needs_keys { image.reader()?.load(|_| Ok(()))? } else { Store::new() };
        let has_authentication = report.database.has_authentication;
        let state = EtcdState { keys: keys.view(), leases: facts.leases, has_authentication };
        report.log.first_unapplied = first_unapplied(&log.effects, committed, &state);
        Ok((report, image))
    }

    /// etcd records the leader's snapshot in its log before it replaces the database. Updates `facts` if it stopped in between.
    fn received_database(&self, log: &EtcdLog, facts: &mut DatabaseFacts) -> Result<Option<File>, TakeoverError> {
        let newest = log.usable_snapshots().first().map_or(0, |snapshot| snapshot.index);
        if newest <= facts.applied {
            return Ok(None);
        }
        let path = self.snap_dir.join(format!("{newest:016x}.snap.db"));
        let received = if_present(&path, File::open(&path))?;
        if let Some(file) = &received {
            *facts = DatabaseFacts::read(file)?;
        }
        if facts.applied < newest {
            let what = format!("the database ends with entry {}, before the snapshot at {newest}", facts.applied);
            return Err(TakeoverError::damaged(&self.snap_dir, what));
        }
        Ok(received)
    }

    fn committed_store(
        &self,
        log: &mut EtcdLog,
        facts: &DatabaseFacts,
        committed: u64,
    ) -> Result<V2Store, TakeoverError> {
        let mut store = self.begin_at_snapshot(log, facts)?;
        if log.commit > log.last_index() {
            return Err(TakeoverError::damaged(
                &self.wal_dir,
                format!("the committed entry {} is missing", log.commit),
            ));
        }
        for (_, effect) in log.effects.iter().take_while(|(index, _)| *index <= committed) {
            store.apply(effect, &facts.members).map_err(|error| unreadable(&self.wal_dir, error))?;
        }
        // A crash can leave the database slightly ahead. But a log that has lost its end could hide members, and so their data.
        if facts.applied > log.last_index() && !store.members.keys().eq(facts.members.members.keys()) {
            let what =
                format!("the log ends before entry {}, and names other members than the database", facts.applied);
            return Err(TakeoverError::damaged(&self.wal_dir, what));
        }
        Ok(store)
    }

    /// Returns the newest stored state of the members, and drops the entries before it.
    fn begin_at_snapshot(&self, log: &mut EtcdLog, facts: &DatabaseFacts) -> Result<V2Store, TakeoverError> {
        for snapshot in log.usable_snapshots() {
            let path = self.snap_dir.join(format!("{:016x}-{:016x}.snap", snapshot.term, snapshot.index));
            let mut store = match if_present(&path, File::open(&path))? {
                Some(file) => read_snap_file(file).map_err(|error| unreadable(&path, error))?,
                None if snapshot.index == 0 => V2Store::default(),
                // etcd 3.7 starts without the file.
                None if facts.has_current_members => {
                    log.effects.retain(|(index, _)| *index > facts.applied);
                    facts.members.clone()
                }
                None => continue,
            };
            store.add_names_of_founders(&log.effects).map_err(|error| unreadable(&self.wal_dir, error))?;
            log.begin_at(snapshot);
            return Ok(store);
        }
        Err(TakeoverError::damaged(&self.snap_dir, "no snapshot fits the beginning of the log"))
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

fn check_content(facts: &DatabaseFacts, store: &V2Store) -> Result<(), TakeoverError> {
    if facts.has_corrupt_alarm {
        return Err(TakeoverError::Refused(format!(
            "etcd has raised the alarm CORRUPT; replace the corrupt member in etcd, and run etcdctl alarm disarm; or disarm \
             it, choose the member that you trust, and {BY_SNAPSHOT}"
        )));
    }
    if let Some(key) = store.keys.first() {
        return Err(TakeoverError::Refused(format!(
            "etcd has keys of the v2 API, such as {:?}, and raftkv has no such API; delete them in etcd, or leave them behind \
             and {BY_SNAPSHOT}",
            key.strip_prefix("/1").unwrap_or(key)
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
    V2Store::of_snapshot(content.into())
}

/// Refuses a log without a database.
fn check_no_log(directory: &TakeoverDirectory) -> Result<(), TakeoverError> {
    if lock_current_log(directory)?.is_empty() {
        return Ok(());
    }
    Err(TakeoverError::Refused(format!(
        "{} holds a log of etcd, but {}/snap/db is missing; correct --data-dir, or move the log away if it is outdated",
        directory.log_folder().display(),
        directory.member().display()
    )))
}

/// A log that an earlier takeover has replaced counts as empty.
fn lock_current_log(directory: &TakeoverDirectory) -> Result<Vec<(PathBuf, File)>, TakeoverError> {
    if directory.is_log_outdated() { Ok(Vec::new()) } else { lock_log(&directory.log_folder()) }
}

/// etcd unlocks its database during a defragmentation, but never the end of its log.
fn lock_log(wal_dir: &Path) -> Result<Vec<(PathBuf, File)>, TakeoverError> {
    let mut files = Vec::new();
    for entry in if_present(wal_dir, fs::read_dir(wal_dir))?.into_iter().flatten() {
        let path = entry.map_err(|error| TakeoverError::file(wal_dir, error))?.path();
        if path.extension().is_some_and(|ending| ending == "wal") && !path.ends_with(LOG_FENCE) {
            let file = File::open(&path).map_err(|error| TakeoverError::file(&path, error))?;
            check_lock(&path, fcntl_lock(&file, FlockOperation::NonBlockingLockShared))?;
            files.push((path, file));
        }
    }
    files.sort_by(|one, other| one.0.cmp(&other.0));
    Ok(files)
}

fn check_lock(path: &Path, result: Result<(), Errno>) -> Result<(), TakeoverError> {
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
