//! The files of a data directory on tmpfs or ramfs. Any thread may use them.
//!
//! The kernel charges these files to the node's control group, and can't drop them. It kills the node long before the file system is
//! full. So [`LimitedDisk`] behaves like a disk of the size for which the node has memory, and the rules for a full disk apply.
//! The node does not count an audit log, nor an overlay file system whose upper layer is a tmpfs.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;
use std::{fs, io};

use raftkv_base::mebibytes;

use super::{Disk, DiskFile, file_error};
use crate::snapshot::SNAPSHOT_DIR;
use crate::wal::segment::WAL_DIR;

/// Only the files in these folders grow. A link or a mount can put each folder on a file system of its own.
const GROWING_FOLDERS: [&str; 2] = [WAL_DIR, SNAPSHOT_DIR];

/// The part of a data directory that lies in memory, and the limit on its size.
#[derive(Debug)]
pub struct FilesInMemory {
    /// No tree contains another one.
    trees: Vec<FolderTree>,
    /// Those of [`GROWING_FOLDERS`] that lie in memory.
    limited_folders: Vec<&'static str>,
    bytes_max: AtomicU64,
    /// The last measurement, plus all growth since then.
    used_bytes: AtomicU64,
}

/// A folder, and the folders below it on the same file system.
#[derive(Debug)]
struct FolderTree {
    path: PathBuf,
    device: u64,
}

impl FolderTree {
    /// `None`: the folder is not in memory.
    fn in_memory(path: &Path) -> Option<FolderTree> {
        let path = path.canonicalize().ok().filter(|path| is_in_memory(path))?;
        Some(FolderTree { device: path.metadata().ok()?.dev(), path })
    }

    fn contains(&self, other: &FolderTree) -> bool {
        self.device == other.device && other.path.starts_with(&self.path)
    }

    /// Adds up the lengths of the files, because ramfs counts no blocks.
    fn bytes(&self) -> io::Result<u64> {
        let mut bytes = 0;
        let mut folders = vec![self.path.clone()];
        while let Some(folder) = folders.pop() {
            let entries = match fs::read_dir(folder) {
                Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) => {
                    continue;
                }
                entries => entries?,
            };
            for entry in entries.flatten() {
                // Another thread may have removed the file.
                match entry.metadata() {
                    Ok(about) if about.is_file() => bytes += about.len(),
                    Ok(about) if about.is_dir() && about.dev() == self.device => folders.push(entry.path()),
                    _ => {}
                }
            }
        }
        Ok(bytes)
    }

    /// `u64::MAX`: the file system has no size.
    fn file_system_bytes(&self) -> u64 {
        let about = rustix::fs::statvfs(&self.path).ok().filter(|about| about.f_blocks > 0);
        about.map_or(u64::MAX, |about| about.f_blocks.saturating_mul(about.f_frsize))
    }
}

#[cfg(target_os = "linux")]
fn is_in_memory(path: &Path) -> bool {
    const TMPFS_MAGIC: u32 = 0x0102_1994;
    const RAMFS_MAGIC: u32 = 0x8584_58f6;
    rustix::fs::statfs(path).is_ok_and(|about| [TMPFS_MAGIC, RAMFS_MAGIC].contains(&(about.f_type as u32)))
}

#[cfg(not(target_os = "linux"))]
fn is_in_memory(_: &Path) -> bool {
    false
}

impl FilesInMemory {
    /// `node_folder` has the node's files. `directory` contains it, and may also keep etcd's files. `None`: the log and the snapshots
    /// are on a disk.
    pub(crate) fn find(directory: &Path, node_folder: &Path) -> Option<FilesInMemory> {
        let mut trees = Vec::from_iter(FolderTree::in_memory(directory));
        let mut limited_folders = Vec::new();
        for name in GROWING_FOLDERS {
            // A first start makes the folder later.
            let folder = Some(node_folder.join(name)).filter(|folder| folder.exists());
            let Some(tree) = FolderTree::in_memory(folder.as_deref().unwrap_or(node_folder)) else { continue };
            limited_folders.push(name);
            if !trees.iter().any(|known| known.contains(&tree)) {
                trees.push(tree);
            }
        }
        let [bytes_max, used_bytes] = [u64::MAX, 0].map(AtomicU64::new);
        (!limited_folders.is_empty()).then_some(FilesInMemory { trees, limited_folders, bytes_max, used_bytes })
    }

    pub fn folders(&self) -> impl Iterator<Item = &Path> {
        self.trees.iter().map(|tree| tree.path.as_path())
    }

    /// The size of their file systems together. `u64::MAX`: one of them has no size.
    pub fn file_system_bytes(&self) -> u64 {
        let mut sizes: Vec<_> = self.trees.iter().map(|tree| (tree.device, tree.file_system_bytes())).collect();
        sizes.sort_unstable();
        sizes.dedup();
        sizes.into_iter().map(|(_, bytes)| bytes).fold(0, u64::saturating_add)
    }

    /// The present size of the files. After an error, such as a lack of descriptors, the size does not fall.
    pub fn measure(&self) -> u64 {
        match self.trees.iter().map(FolderTree::bytes).sum() {
            Ok(bytes) => {
                self.used_bytes.store(bytes, Ordering::Relaxed);
                bytes
            }
            Err(_) => self.used_bytes.load(Ordering::Relaxed),
        }
    }

    /// `None`: only their file systems limit the files.
    pub fn limit_to(&self, bytes_max: Option<u64>) {
        self.bytes_max.store(bytes_max.unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    pub fn bytes_max(&self) -> Option<u64> {
        Some(self.bytes_max.load(Ordering::Relaxed)).filter(|bytes| *bytes < u64::MAX)
    }

    /// Counts the growth of a file, or refuses it. It measures only near the limit, because removed files may have made space.
    fn grow(&self, bytes: u64) -> io::Result<()> {
        let Some(bytes_max) = self.bytes_max() else { return Ok(()) };
        let fits = |used_bytes: u64| used_bytes.saturating_add(bytes) <= bytes_max;
        if !fits(self.used_bytes.load(Ordering::Relaxed)) && !fits(self.measure()) {
            return Err(io::Error::new(io::ErrorKind::StorageFull, describe_limit(bytes_max)));
        }
        self.used_bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }
}

fn describe_limit(bytes_max: u64) -> String {
    format!(
        "files on tmpfs or ramfs count as memory, and may take {}: move them to a disk, or give the node more memory",
        mebibytes(bytes_max)
    )
}

/// A disk that is full when its [`FilesInMemory`] have reached their limit.
pub(crate) struct LimitedDisk {
    pub disk: Arc<dyn Disk>,
    pub files: Arc<FilesInMemory>,
}

impl LimitedDisk {
    fn limited(&self, name: &str, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        if !name.split_once('/').is_some_and(|(folder, _)| self.files.limited_folders.contains(&folder)) {
            return file;
        }
        let files = Arc::clone(&self.files);
        Arc::new(LimitedFile { file, name: name.to_string(), files, known_length: AtomicU64::new(0) })
    }
}

impl Disk for LimitedDisk {
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.limited(name, self.disk.open(name)?))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        Ok(self.limited(name, self.disk.create(name)?))
    }

    fn create_dir(&self, name: &str) -> io::Result<()> {
        self.disk.create_dir(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }

    fn shrink(&self, name: &str, bytes: u64) -> io::Result<bool> {
        self.disk.shrink(name, bytes)
    }

    fn is_only_name(&self, name: &str) -> bool {
        self.disk.is_only_name(name)
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        self.disk.list(dir)
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        self.disk.sync_dir(dir)
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let left_bytes = self.files.bytes_max().map_or(u64::MAX, |bytes| bytes.saturating_sub(self.files.measure()));
        Ok(self.disk.free_bytes()?.min(left_bytes))
    }

    fn total_bytes(&self) -> io::Result<Option<u64>> {
        Ok(self.disk.total_bytes()?.into_iter().chain(self.files.bytes_max()).min())
    }

    fn describe_limit(&self) -> Option<String> {
        self.files.bytes_max().map(describe_limit)
    }

    fn written_at(&self, name: &str) -> io::Result<Option<SystemTime>> {
        self.disk.written_at(name)
    }
}

struct LimitedFile {
    file: Arc<dyn DiskFile>,
    name: String,
    files: Arc<FilesInMemory>,
    /// The file has at least this length. So an overwrite needs no further system call.
    known_length: AtomicU64,
}

impl LimitedFile {
    fn admit(&self, end: u64) -> io::Result<()> {
        if end <= self.known_length.load(Ordering::Relaxed) {
            return Ok(());
        }
        let length = self.file.len()?;
        self.known_length.store(length, Ordering::Relaxed);
        if end <= length {
            return Ok(());
        }
        self.files.grow(end - length).map_err(|error| file_error("write", self.name.clone(), error))
    }
}

impl DiskFile for LimitedFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.file.read_at(offset, buffer)
    }

    fn read_blocks(&self, offset: u64, blocks: &mut [u8]) -> io::Result<()> {
        self.file.read_blocks(offset, blocks)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.admit(offset + bytes.len() as u64)?;
        self.file.write_at(offset, bytes)
    }

    fn write_blocks(&self, offset: u64, blocks: &[u8]) -> io::Result<()> {
        self.admit(offset + blocks.len() as u64)?;
        self.file.write_blocks(offset, blocks)
    }

    fn reserve(&self, start: u64, end: u64) -> io::Result<bool> {
        self.admit(end)?;
        self.file.reserve(start, end)
    }

    fn zero_range(&self, start: u64, end: u64) -> io::Result<bool> {
        self.admit(end)?;
        self.file.zero_range(start, end)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
}
