//! The real disk: files in one directory of the operating system. Any thread may use it.
//!
//! `File::sync_data` makes files durable: fdatasync on Linux, F_FULLFSYNC on macOS. A plain fsync on macOS leaves data
//! in the drive's cache.
//!
//! On Linux, `write_blocks` writes around the page cache (`O_DIRECT`). The data is on its way to the device when the
//! write returns. The next fsync then only has to flush the device, and finds no dirty pages. Reads through the page
//! cache see the new data, because the kernel drops the pages that the write replaces. The shorter fsync mainly lowers the
//! tail latency of writes. The files are not opened with `O_DSYNC`, because the device needs the same flush either way.
//!
//! On btrfs, each new file gets the flag that turns off copy-on-write. Otherwise an overwrite would need new space, and
//! a full disk would refuse it. btrfs keeps no checksums for such files; the log has its own.

use std::fs::{DirBuilder, File, Metadata, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use parking_lot::Mutex;

use super::{Disk, DiskFile, SYNC, SYNC_DIR, check_blocks, file_error};
use crate::directory::ownership::explained_error;
use crate::wal::sector::{AlignedBuffer, BLOCK_BYTES};

/// An existing directory. [`crate::DataDir`] makes and locks it.
pub struct RealDisk {
    root: PathBuf,
    direct_io: Arc<DirectIo>,
    /// The file system can't sync directories.
    has_unsynced_names: AtomicBool,
}

impl RealDisk {
    pub fn open(root: impl Into<PathBuf>) -> io::Result<RealDisk> {
        let root = root.into();
        if !root.metadata().map_err(|error| explained_error(&root, "open", &root, error))?.is_dir() {
            let error = io::Error::new(io::ErrorKind::NotADirectory, "it is not a directory");
            return Err(shown("open", &root, error));
        }
        Ok(RealDisk { root, direct_io: Arc::default(), has_unsynced_names: AtomicBool::new(false) })
    }

    /// Whether `sync_dir` has found that the file system can't make names durable.
    pub(crate) fn has_unsynced_names(&self) -> bool {
        self.has_unsynced_names.load(Ordering::Relaxed)
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        if name.is_empty() { self.root.clone() } else { self.root.join(name) }
    }

    /// The error of an operation on a name. The owner or the mode of a file may be its cause.
    pub(super) fn error_at(&self, doing: &'static str, path: &Path, error: io::Error) -> io::Error {
        explained_error(&self.root, doing, path, error)
    }

    /// Describes a file, unless its content also belongs to another name, such as the operator's copy.
    fn unshared(&self, name: &str) -> Option<Metadata> {
        self.path(name).symlink_metadata().ok().filter(|about| about.is_file() && about.nlink() == 1)
    }

    fn file_system(&self) -> io::Result<rustix::fs::StatVfs> {
        let found = rustix::fs::statvfs(&self.root);
        found.map_err(|error| shown("ask for the free space of", &self.root, error.into()))
    }

    fn open_with(&self, doing: &'static str, name: &str, options: &mut OpenOptions) -> io::Result<RealFile> {
        let path = self.path(name);
        let file = options
            .read(true)
            .write(true)
            .mode(0o600)
            .open(&path)
            .map_err(|error| self.error_at(doing, &path, error))?;
        Ok(RealFile { file, path, direct: OnceLock::new(), direct_io: Arc::clone(&self.direct_io) })
    }
}

fn shown(doing: &'static str, path: &Path, error: io::Error) -> io::Error {
    file_error(doing, path.display().to_string(), error)
}

/// Whether both describe the same file, under any names.
pub fn is_same_file(one: &Metadata, other: &Metadata) -> bool {
    (one.dev(), one.ino()) == (other.dev(), other.ino())
}

/// Makes a directory's entries durable. Returns false if the file system can't do that and answers `EINVAL`. Examples
/// are shared folders of VirtualBox and some FUSE file systems.
pub fn sync_directory(path: &Path) -> io::Result<bool> {
    let named = |error| shown(SYNC_DIR, path, error);
    match File::open(path).map_err(named)?.sync_all() {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(false),
        Err(error) => Err(named(error)),
    }
}

/// Turns off copy-on-write for a new file. btrfs accepts the flag only while the file is empty.
#[cfg(target_os = "linux")]
fn disable_copy_on_write(file: &File) {
    use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};
    // Without the flag, the file works equally well until the disk is full.
    let _ = ioctl_getflags(file).and_then(|flags| ioctl_setflags(file, flags | IFlags::NOCOW));
}

#[cfg(not(target_os = "linux"))]
fn disable_copy_on_write(_: &File) {}

impl Disk for RealDisk {
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(self.open_with("open", name, &mut OpenOptions::new())?))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let created = self.open_with("create", name, OpenOptions::new().create(true).truncate(true))?;
        disable_copy_on_write(&created.file);
        Ok(Arc::new(created))
    }

    fn create_dir(&self, name: &str) -> io::Result<()> {
        let path = self.path(name);
        match DirBuilder::new().mode(0o700).create(&path) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists || !path.is_dir() => {
                Err(self.error_at("create the directory", &path, error))
            }
            _ => Ok(()),
        }
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let path = self.path(from);
        std::fs::rename(&path, self.path(to)).map_err(|error| self.error_at("rename", &path, error))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let path = self.path(name);
        std::fs::remove_file(&path).map_err(|error| self.error_at("remove", &path, error))
    }

    fn shrink(&self, name: &str, bytes: u64) -> io::Result<bool> {
        let about = self.unshared(name).filter(|about| about.len() > bytes);
        let (Some(about), Ok(opened)) = (about, self.open_with("open", name, &mut OpenOptions::new())) else {
            return Ok(false);
        };
        if opened.file.set_len(about.len() - bytes).is_err() {
            return Ok(false);
        }
        // Without the sync, a file system with a journal would collect the freed blocks of many steps.
        opened.sync_data().map(|()| true)
    }

    fn is_only_name(&self, name: &str) -> bool {
        self.unshared(name).is_some()
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let path = self.path(dir);
        let read = || -> io::Result<Vec<String>> {
            let mut names = Vec::new();
            for entry in std::fs::read_dir(&path)? {
                // The node never makes a name that is not UTF-8. A foreign name is shown as well as possible.
                names.push(entry?.file_name().to_string_lossy().into_owned());
            }
            names.sort();
            Ok(names)
        };
        read().map_err(|error| self.error_at("list", &path, error))
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        if !sync_directory(&self.path(dir))? {
            self.has_unsynced_names.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let found = self.file_system()?;
        // A file system without a size has no limit. Examples are tmpfs with `size=0` and some FUSE file systems.
        Ok(if found.f_blocks == 0 { u64::MAX } else { found.f_bavail.saturating_mul(found.f_frsize) })
    }

    fn total_bytes(&self) -> io::Result<Option<u64>> {
        let found = self.file_system()?;
        Ok(Some(found.f_blocks.saturating_mul(found.f_frsize)).filter(|bytes| *bytes > 0))
    }

    fn written_at(&self, name: &str) -> io::Result<Option<SystemTime>> {
        let path = self.path(name);
        let written_at = path.metadata().and_then(|about| about.modified());
        written_at.map(Some).map_err(|error| shown("ask for the time of", &path, error))
    }
}

struct RealFile {
    file: File,
    path: PathBuf,
    /// The same file, opened for direct I/O. `None`: the system does not allow that.
    direct: OnceLock<Option<File>>,
    direct_io: Arc<DirectIo>,
}

/// The state that all files of a disk share for direct I/O, which bypasses the page cache.
#[derive(Default)]
struct DirectIo {
    /// The system refused such a write once. No file tries it again.
    is_refused: AtomicBool,
    copy: Mutex<AlignedBuffer>,
}

impl DirectIo {
    /// Aligned bytes need neither the copy nor its lock. So the wal never waits for the background thread, whose zeros
    /// are aligned.
    fn write(&self, file: &File, offset: u64, blocks: &[u8]) -> io::Result<()> {
        if blocks.as_ptr().align_offset(BLOCK_BYTES as usize) == 0 {
            return file.write_all_at(blocks, offset);
        }
        file.write_all_at(self.copy.lock().copy_from(blocks), offset)
    }

    fn note_refusal(&self, path: &Path) {
        if self.is_refused.swap(true, Ordering::Relaxed) {
            return;
        }
        let path = path.display();
        log::info!("log: {path} can't be written around the page cache here (O_DIRECT): fsyncs take a little longer");
    }
}

impl RealFile {
    /// Returns false if the file system does not support these flags.
    #[cfg(target_os = "linux")]
    fn allocate(&self, flags: rustix::fs::FallocateFlags, start: u64, end: u64) -> io::Result<bool> {
        use rustix::io::{Errno, retry_on_intr};
        match retry_on_intr(|| rustix::fs::fallocate(&self.file, flags, start, end - start)) {
            Ok(()) => Ok(true),
            Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL) => Ok(false),
            Err(error) => Err(shown("write", &self.path, error.into())),
        }
    }

    /// Returns false if the system refuses writes around the page cache. The caller must then write all `blocks`
    /// through it.
    fn write_direct(&self, offset: u64, blocks: &[u8]) -> io::Result<bool> {
        if self.direct_io.is_refused.load(Ordering::Relaxed) {
            return Ok(false);
        }
        let direct = self.direct.get_or_init(|| open_direct(&self.file));
        match direct.as_ref().map(|direct| self.direct_io.write(direct, offset, blocks)) {
            Some(Err(error)) if error.kind() != io::ErrorKind::InvalidInput => Err(error),
            Some(Ok(())) => Ok(true),
            None | Some(Err(_)) => {
                self.direct_io.note_refusal(&self.path);
                Ok(false)
            }
        }
    }
}

/// Opens the file by its descriptor, because the file may have another name by now.
#[cfg(target_os = "linux")]
fn open_direct(file: &File) -> Option<File> {
    use std::os::fd::AsRawFd;
    let flags = rustix::fs::OFlags::DIRECT.bits() as i32;
    let same = format!("/proc/self/fd/{}", file.as_raw_fd());
    OpenOptions::new().read(true).write(true).custom_flags(flags).open(same).ok()
}

#[cfg(not(target_os = "linux"))]
fn open_direct(_: &File) -> Option<File> {
    None
}

impl DiskFile for RealFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset).map_err(|error| shown("read", &self.path, error))
    }

    #[cfg(target_os = "linux")]
    fn read_blocks(&self, offset: u64, blocks: &mut [u8]) -> io::Result<()> {
        use rustix::fs::{Advice, fadvise};
        // If the pages stay, each later write around the cache only takes a little longer.
        let _ = fadvise(&self.file, offset, std::num::NonZeroU64::new(blocks.len() as u64), Advice::DontNeed);
        let direct = self.direct.get_or_init(|| open_direct(&self.file));
        match direct.as_ref().map(|direct| direct.read_exact_at(blocks, offset)) {
            Some(Err(error)) if error.kind() != io::ErrorKind::InvalidInput => Err(shown("read", &self.path, error)),
            Some(Ok(())) => Ok(()),
            None | Some(Err(_)) => self.read_at(offset, blocks),
        }
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all_at(bytes, offset).map_err(|error| shown("write", &self.path, error))
    }

    fn write_blocks(&self, offset: u64, blocks: &[u8]) -> io::Result<()> {
        check_blocks(offset, blocks);
        match self.write_direct(offset, blocks) {
            Ok(true) => Ok(()),
            Ok(false) => self.write_at(offset, blocks),
            Err(error) => Err(shown("write", &self.path, error)),
        }
    }

    #[cfg(target_os = "linux")]
    fn reserve(&self, start: u64, end: u64) -> io::Result<bool> {
        self.allocate(rustix::fs::FallocateFlags::empty(), start, end)
    }

    #[cfg(target_os = "linux")]
    fn zero_range(&self, start: u64, end: u64) -> io::Result<bool> {
        self.allocate(rustix::fs::FallocateFlags::ZERO_RANGE, start, end)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data().map_err(|error| shown(SYNC, &self.path, error))
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata().map_err(|error| shown("ask for the length of", &self.path, error))?.len())
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;

    const BLOCK: usize = BLOCK_BYTES as usize;

    fn file_of_zeros(folder: &tempfile::TempDir, bytes: usize) -> RealFile {
        let disk = RealDisk::open(folder.path()).unwrap();
        let file = disk.open_with("create", "file", OpenOptions::new().create(true)).unwrap();
        file.write_at(0, &vec![0; bytes]).unwrap();
        file.sync_data().unwrap();
        file
    }

    fn used_direct_io(file: &RealFile) -> bool {
        file.direct.get().is_some_and(Option::is_some) && !file.direct_io.is_refused.load(Ordering::Relaxed)
    }

    #[test]
    fn a_file_shrinks_only_if_no_other_name_has_its_content() {
        let folder = tempfile::tempdir().unwrap();
        let (file, disk) = (file_of_zeros(&folder, 250), RealDisk::open(folder.path()).unwrap());
        let shrink = |name| (disk.shrink(name, 100).unwrap(), file.len().unwrap());
        std::os::unix::fs::symlink("./".repeat(60) + "file", disk.path("symbolic")).unwrap();
        std::fs::hard_link(disk.path("file"), disk.path("copy")).unwrap();
        assert_eq!(shrink("file"), (false, 250));
        disk.remove("copy").unwrap();
        assert_eq!(["symbolic", "absent"].map(shrink), [(false, 250); 2]);
        assert_eq!(["file"; 3].map(shrink), [(true, 150), (true, 50), (false, 50)]);
    }

    #[test]
    fn a_direct_write_is_visible_through_the_page_cache() {
        let folder = tempfile::tempdir().unwrap();
        let mut expected = vec![0; 64 * BLOCK];
        let file = file_of_zeros(&folder, expected.len());
        for (i, blocks) in [1..2, 0..3, 7..57, 0..64].into_iter().enumerate() {
            let range = blocks.start * BLOCK..blocks.end * BLOCK;
            expected[range.clone()].fill(i as u8 + 1);
            file.write_blocks(range.start as u64, &expected[range]).unwrap();
            let mut read = vec![0; expected.len()];
            file.read_at(0, &mut read).unwrap();
            assert!(read == expected, "write {i}");
        }
        assert_eq!(used_direct_io(&file), open_direct(&file.file).is_some());
    }

    #[test]
    fn an_aligned_buffer_is_written_while_another_thread_holds_the_copy_buffer() {
        #[repr(align(4096))]
        struct Blocks([u8; 3 * BLOCK]);
        static SEVENS: Blocks = Blocks([7; 3 * BLOCK]);
        let folder = tempfile::tempdir().unwrap();
        let file = file_of_zeros(&folder, BLOCK);
        let behind_the_end = BLOCK as u64;
        let held = file.direct_io.copy.lock();
        std::thread::scope(|scope| {
            let written = scope.spawn(|| file.write_blocks(behind_the_end, &SEVENS.0));
            let deadline = Instant::now() + Duration::from_secs(20);
            while !written.is_finished() && Instant::now() < deadline {
                std::thread::yield_now();
            }
            assert!(written.is_finished(), "the write waits for the copy");
            drop(held);
            written.join().unwrap().unwrap();
        });
        assert_eq!(used_direct_io(&file), open_direct(&file.file).is_some());
        let mut read = [1; 4 * BLOCK];
        file.read_at(0, &mut read).unwrap();
        assert!(read[..BLOCK] == [0; BLOCK] && read[BLOCK..] == SEVENS.0);
        assert_eq!(file.len().unwrap(), read.len() as u64);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_refused_direct_write_goes_through_the_page_cache_and_ends_direct_io() {
        let folder = tempfile::tempdir().unwrap();
        let file = file_of_zeros(&folder, 2 * BLOCK);
        // This file answers EINVAL to anything that is not a number.
        let refusing = OpenOptions::new().write(true).open("/proc/self/oom_score_adj").unwrap();
        file.direct.set(Some(refusing)).unwrap();
        for at in [0, 1] {
            let blocks = vec![7 + at as u8; BLOCK];
            file.write_blocks((at * BLOCK) as u64, &blocks).unwrap();
            let mut read = vec![0; BLOCK];
            file.read_at((at * BLOCK) as u64, &mut read).unwrap();
            assert!(read == blocks && file.direct_io.is_refused.load(Ordering::Relaxed), "block {at}");
        }
    }

    #[test]
    #[should_panic(expected = "whole blocks")]
    fn a_write_of_blocks_at_an_unaligned_offset_panics() {
        let folder = tempfile::tempdir().unwrap();
        let _ = file_of_zeros(&folder, 2 * BLOCK).write_blocks(512, &[7; BLOCK]);
    }
}
