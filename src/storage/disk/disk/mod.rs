//! The interface to the operating system's files: a few named files in one directory.
//!
//! All durable data goes through these two traits. So the write-ahead log and its recovery also run, unchanged, on a
//! disk that loses, tears and fails writes ([`super::MemoryDisk`]). Any thread may call them. They make no decisions.
//!
//! | file | implementation |
//! |---|---|
//! | `real` | the operating system's files |
//! | `read_only` | the same files for an inspection, which must not change them |
//! | `files_in_memory` | limits the size of files on tmpfs or ramfs |
//! | `memory/` | a disk in memory that fails on demand |

pub(crate) mod files_in_memory;
pub(crate) mod memory;
pub(crate) mod read_only;
pub(crate) mod real;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use crate::wal::sector::BLOCK_BYTES;
use crate::wal::window::unreadable;

/// A directory and its files. Names are relative to the directory, with `/` between a folder and a file; `""` is the
/// directory itself. A change of a name (create, rename, remove) is durable only after `sync_dir` of its folder has
/// returned.
pub trait Disk: Send + Sync {
    /// Opens an existing file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;
    /// Creates an empty file. An existing file is emptied.
    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;
    /// Creates a folder with mode 0700. An existing folder stays as it is.
    fn create_dir(&self, name: &str) -> io::Result<()>;
    /// Replaces `to` if it exists.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Durably cuts `bytes` off the end of a file that is about to be removed. Returns false, and changes nothing, if the
    /// file is no longer than that, or if it can only be removed as a whole.
    fn shrink(&self, _name: &str, _bytes: u64) -> io::Result<bool> {
        Ok(false)
    }
    /// Whether the file's content certainly belongs to no other name, through a hard or a symbolic link.
    fn is_only_name(&self, _name: &str) -> bool {
        false
    }
    /// The names in a folder, ascending, without the path of the folder.
    fn list(&self, dir: &str) -> io::Result<Vec<String>>;
    fn sync_dir(&self, dir: &str) -> io::Result<()>;
    /// The number of bytes by which the files can still grow, according to the file system.
    fn free_bytes(&self) -> io::Result<u64>;
    /// The size of the file system, in bytes. `None`: it has no limit, or does not tell it.
    fn total_bytes(&self) -> io::Result<Option<u64>> {
        Ok(None)
    }
    /// Why the files have less space than their file system offers, as a part of a sentence.
    fn describe_limit(&self) -> Option<String> {
        None
    }

    /// The time of the last write to a file. `None`: the disk does not note it.
    fn written_at(&self, _name: &str) -> io::Result<Option<SystemTime>> {
        Ok(None)
    }
}

/// An open file. Several threads may use it at once, at offsets that don't overlap.
pub trait DiskFile: Send + Sync {
    /// Fills `buffer` or fails. It is an error if the file ends before that.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
    /// Like `read_at`, for whole blocks that are overwritten next. Where possible, the read goes around the page cache, and
    /// drops their pages from it. For that, `blocks` must be aligned to a block in memory.
    fn read_blocks(&self, offset: u64, blocks: &mut [u8]) -> io::Result<()> {
        self.read_at(offset, blocks)
    }
    /// Writes all of `bytes` or fails; after a failure any part of them may have been written.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Like `write_at`, for whole blocks (4 KiB) that are synced next and not read soon. Where possible, the write goes
    /// around the page cache, which makes the next `sync_data` faster. The file may grow. Bytes that are aligned to a
    /// block in memory need no copy, and never wait for another thread's write.
    ///
    /// # Panics
    /// If `offset` or the length is not a multiple of a block.
    fn write_blocks(&self, offset: u64, blocks: &[u8]) -> io::Result<()> {
        check_blocks(offset, blocks);
        self.write_at(offset, blocks)
    }
    /// Extends the file from `start` to `end` with space that reads as zeros, without writing them. The first sync of later
    /// writes there is slower, because the file system must note them. Returns false if the file system can't do this.
    fn reserve(&self, _start: u64, _end: u64) -> io::Result<bool> {
        Ok(false)
    }
    /// Like `reserve`, for a part of the file that holds data.
    fn zero_range(&self, _start: u64, _end: u64) -> io::Result<bool> {
        Ok(false)
    }
    /// Makes the written bytes and the file's length durable. After a failure, nothing is known about the bytes written
    /// since the last success. Never retry, because a later success proves nothing.
    fn sync_data(&self) -> io::Result<()>;
    /// The file's length in bytes.
    fn len(&self) -> io::Result<u64>;
    fn is_empty(&self) -> io::Result<bool> {
        self.len().map(|length| length == 0)
    }
}

pub(super) fn check_blocks(offset: u64, blocks: &[u8]) {
    let (block, length) = (BLOCK_BYTES, blocks.len() as u64);
    assert!(offset.is_multiple_of(block) && length.is_multiple_of(block), "whole blocks: {length} bytes at {offset}");
}

/// An operating error, with the operation that failed and the file.
#[derive(Debug, thiserror::Error)]
#[error("cannot {doing} {name}: {source}")]
struct FileError {
    doing: &'static str,
    name: String,
    source: io::Error,
}

/// An operating error, with the data directory that it concerns.
#[derive(Debug, thiserror::Error)]
#[error("{}", self.with_cause(source))]
pub(super) struct DirectoryError {
    directory: String,
    pub source: io::Error,
}

impl DirectoryError {
    /// The message, with `cause` as the wording of the source.
    pub fn with_cause(&self, cause: impl std::fmt::Display) -> String {
        format!("data directory {}: {cause}", self.directory)
    }
}

/// Adds the data directory to an error. The kind stays the same, and the original error becomes the source.
pub(super) fn directory_error(directory: &Path, source: io::Error) -> io::Error {
    io::Error::new(source.kind(), DirectoryError { directory: directory.display().to_string(), source })
}

/// The operation that a [`FileError`] names after a failed fsync.
pub(super) const SYNC: &str = "sync";
pub(super) const SYNC_DIR: &str = "sync the directory";

/// Adds the file to an error. The kind stays the same, and the original error becomes the source.
pub(super) fn file_error(doing: &'static str, name: impl Into<String>, source: io::Error) -> io::Error {
    io::Error::new(source.kind(), FileError { doing, name: name.into(), source })
}

/// Whether the failed operation may succeed once there is free space.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether the full disk refused a write, so that the same bytes may be written again at the same offset. A failed fsync
/// is never tried again, even if the disk is full.
pub fn may_write_again(error: &io::Error) -> bool {
    is_full(error) && !tried_in(error).is_some_and(|doing| [SYNC, SYNC_DIR].contains(&doing))
}

/// Whether the names in a folder could not be made durable. The process must then end, because other names in the folder
/// may be lost, too, and a later sync would not report that again.
pub fn may_lose_names(error: &io::Error) -> bool {
    tried_in(error) == Some(SYNC_DIR)
}

/// The operation that failed with `error`, if the error names it.
fn tried_in(error: &io::Error) -> Option<&'static str> {
    let inner = error.get_ref()?;
    let of_file = inner.downcast_ref::<FileError>().map(|error| error.doing);
    of_file.or_else(|| tried_in(&inner.downcast_ref::<DirectoryError>()?.source))
}

/// Reads a whole small file. It checks `bytes_max` before it allocates memory.
pub(super) fn read_small(disk: &dyn Disk, name: &str, bytes_max: u64) -> io::Result<Vec<u8>> {
    let file = disk.open(name)?;
    let length = file.len()?;
    if length > bytes_max {
        let message = format!("{name} has {length} bytes, but {bytes_max} is the limit");
        return Err(io::Error::new(io::ErrorKind::InvalidData, message));
    }
    let mut bytes = vec![0; usize::try_from(length).expect("bounded just above")];
    file.read_at(0, &mut bytes)?;
    Ok(bytes)
}

/// Reads a small text file that the node can do without. `None`: the file is missing, too long, unreadable or no text.
pub(super) fn read_note(disk: &dyn Disk, name: &str, bytes_max: u64) -> io::Result<Option<String>> {
    if !disk.list("")?.iter().any(|listed| listed == name) {
        return Ok(None);
    }
    match read_small(disk, name, bytes_max) {
        Ok(bytes) => Ok(String::from_utf8(bytes).ok()),
        Err(error) => unreadable(error).map(|_| None),
    }
}

/// Replaces a small file so that either the old or the new one exists at any moment. It writes the new file beside the
/// old one, syncs it, renames it, and syncs the folder.
pub(super) fn replace_small(disk: &dyn Disk, name: &str, bytes: &[u8]) -> io::Result<()> {
    let beside = format!("{name}.new");
    let file = disk.create(&beside)?;
    file.write_at(0, bytes)?;
    file.sync_data()?;
    disk.rename(&beside, name)?;
    disk.sync_dir(folder_of(name))
}

/// Removes a file that may be gone, such as a damaged snapshot.
pub(super) fn remove_if_there(disk: &dyn Disk, name: &str) -> io::Result<()> {
    match disk.remove(name) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// The folder that holds `name`.
pub(super) fn folder_of(name: &str) -> &str {
    name.rsplit_once('/').map_or("", |(folder, _)| folder)
}
