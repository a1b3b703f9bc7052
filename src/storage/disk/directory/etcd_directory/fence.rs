//! The names on which etcd 3.4 to 3.7 and raftkv 0.3.1 fail, so that neither starts with outdated data or with none.
//!
//! | fence | form | why this form |
//! |---|---|---|
//! | `member/snap` | a link to itself | Both programs open `snap/db`, with any `--wal-dir`. raftkv 0.3.1 takes "not found" and "not a directory" for an empty store, but not a loop. Each copy of `snap/db` fails too, also a recursive one. `tar` and `cp -r` keep the link |
//! | in the folder of a log | a folder with the name of the last log file | etcd deletes a log folder without a `*.wal` name, and repairs a damaged last file. It can't open a folder for writing |
//! | `proxy`, beside `member` | a file | etcd refuses it before it creates anything. It covers the moments in which a rename has left a name free |

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::symlink;
use std::path::Path;

use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::{ETCD_LOG, ETCD_SNAP, has};
use crate::directory::data_dir::create_directory;
use crate::directory::new_directory::remove;
use crate::disk::file_error;
use crate::disk::real::sync_directory;
use crate::error::OpenError;

/// etcd reads its log from the last file whose second number is at most the index of its snapshot. This name always qualifies.
pub const LOG_FENCE: &str = "ffffffffffffffff-0000000000000000.wal";
pub(super) const TEMPORARY_FENCE: &str = "proxy";
const DATABASE: &str = "db";
/// Explains a fence to the operator. It also keeps the fence in a copy by a program that skips empty folders.
pub(super) const NOTE_FILE: &str = "README";
const NOTE: &str = "raftkv has replaced etcd here. This keeps etcd from starting with outdated data, or with none.\n\
                    To return to etcd, see: raftkv manual swap\n";

/// Durably keeps etcd from starting with the log in `folder`. The folder itself stays, because it may be a mount point.
pub fn fence_log(folder: &Path) -> Result<(), OpenError> {
    fence_with_folder(&folder.join(LOG_FENCE))
}

/// Whether `path` names a file of etcd's log. The fence has the same extension, but holds no entries.
pub fn is_etcd_log_file(path: &Path) -> bool {
    path.extension().is_some_and(|ending| ending == "wal") && !path.ends_with(LOG_FENCE)
}

pub(super) fn is_log_fenced(folder: &Path) -> bool {
    has(folder, LOG_FENCE)
}

/// Adds the missing fences to a folder `member` without files of etcd.
pub(super) fn fence_member(member: &Path) -> Result<(), OpenError> {
    create_directory(member)?;
    fence_database(member)?;
    fence_log(&member.join(ETCD_LOG))
}

/// Moves the folder of etcd's database into `kept`, and puts the fence in its place, in one step. So even a copy of `member`
/// after a crash has one of the two. Changes nothing if the system can't exchange names, as on NFS.
pub(super) fn try_exchange_database(member: &Path, kept: &Path) -> io::Result<()> {
    let (snap, kept_snap) = (member.join(ETCD_SNAP), kept.join(ETCD_SNAP));
    if kept_snap.is_dir() || !snap.is_dir() || snap.is_symlink() {
        return Ok(());
    }
    remove(&kept_snap)?;
    let exchange = || renameat_with(CWD, &snap, CWD, &kept_snap, RenameFlags::EXCHANGE);
    if symlink(ETCD_SNAP, &kept_snap).is_ok() && exchange().is_err() {
        remove(&kept_snap)?;
    }
    Ok(())
}

/// Call this only after etcd's database has moved away.
pub(super) fn fence_database(member: &Path) -> Result<(), OpenError> {
    let snap = member.join(ETCD_SNAP);
    if !has(member, ETCD_SNAP) && symlink(ETCD_SNAP, &snap).is_err() {
        // The file system has no links. Both programs also fail on a folder in place of the database.
        create_directory(&snap)?;
    }
    if snap.is_dir() && !snap.join(DATABASE).is_file() {
        fence_with_folder(&snap.join(DATABASE))?;
    }
    sync_directory(member)?;
    Ok(())
}

/// Whether `member` holds etcd's database or log, and not only fences.
pub(super) fn has_etcd_files(member: &Path) -> bool {
    let mut log_files = fs::read_dir(member.join(ETCD_LOG)).into_iter().flatten().flatten().map(|entry| entry.path());
    has_database(&member.join(ETCD_SNAP)) || log_files.any(|path| is_etcd_log_file(&path))
}

/// A file that begins with `raftkv` is no database. An operator may create it for an installer that needs the name, such as k0s.
pub(super) fn has_database(snap: &Path) -> bool {
    let path = snap.join(DATABASE);
    let mut beginning = [0; "raftkv".len()];
    let read = |beginning: &mut [u8]| File::open(&path)?.read_exact(beginning);
    path.is_file() && !(read(&mut beginning).is_ok() && NOTE.as_bytes().starts_with(&beginning))
}

pub(super) fn raise_temporary_fence(data_dir: &Path) -> io::Result<()> {
    write_note(&data_dir.join(TEMPORARY_FENCE))?;
    sync_directory(data_dir).map(drop)
}

/// A folder of that name belongs to etcd's proxy.
pub(super) fn has_temporary_fence(data_dir: &Path) -> bool {
    data_dir.join(TEMPORARY_FENCE).is_file()
}

pub(super) fn remove_temporary_fence(data_dir: &Path) -> io::Result<()> {
    if has_temporary_fence(data_dir) {
        remove(&data_dir.join(TEMPORARY_FENCE))?;
    }
    sync_directory(data_dir).map(drop)
}

/// Writes nothing if the fence is there, so that a node can start on a full disk.
fn fence_with_folder(path: &Path) -> Result<(), OpenError> {
    if !path.is_dir() {
        create_directory(path)?;
        write_note(&path.join(NOTE_FILE))?;
    }
    // The name may exist only in the cache.
    sync_directory(&path.join(".."))?;
    Ok(())
}

pub(super) fn write_note(path: &Path) -> io::Result<()> {
    let write = || {
        let mut file = File::create(path)?;
        file.write_all(NOTE.as_bytes())?;
        file.sync_data()
    };
    write().map_err(|error| file_error("write", path.display().to_string(), error))
}
