//! The real disk for readers: files are opened without the right to write, and every change is refused. So the code of a
//! start can read a directory that it must not change, also on a read-only file system.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use super::real::RealDisk;
use super::{Disk, DiskFile, file_error};

/// An existing directory.
pub(crate) struct ReadOnlyDisk(RealDisk);

impl ReadOnlyDisk {
    pub fn open(root: impl Into<PathBuf>) -> io::Result<ReadOnlyDisk> {
        RealDisk::open(root).map(ReadOnlyDisk)
    }
}

/// The error of everything that would change the directory.
fn refuse<T>(doing: &'static str, name: &str) -> io::Result<T> {
    let source = io::Error::new(io::ErrorKind::ReadOnlyFilesystem, "it is open for reading only");
    Err(file_error(doing, name, source))
}

impl Disk for ReadOnlyDisk {
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let name = self.0.path(name);
        let file = File::open(&name).map_err(|error| self.0.error_at("open", &name, error))?;
        Ok(Arc::new(ReadOnlyFile { file, name: name.display().to_string() }))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        refuse("create", name)
    }

    fn create_dir(&self, name: &str) -> io::Result<()> {
        refuse("create the directory", name)
    }

    fn rename(&self, from: &str, _: &str) -> io::Result<()> {
        refuse("rename", from)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        refuse("remove", name)
    }

    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        self.0.list(dir)
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        refuse("sync the directory", dir)
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.0.free_bytes()
    }

    fn written_at(&self, name: &str) -> io::Result<Option<SystemTime>> {
        self.0.written_at(name)
    }
}

struct ReadOnlyFile {
    file: File,
    name: String,
}

impl DiskFile for ReadOnlyFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset).map_err(|error| file_error("read", &self.name, error))
    }

    fn write_at(&self, _: u64, _: &[u8]) -> io::Result<()> {
        refuse("write", &self.name)
    }

    fn sync_data(&self) -> io::Result<()> {
        refuse("sync", &self.name)
    }

    fn len(&self) -> io::Result<u64> {
        let found = self.file.metadata();
        Ok(found.map_err(|error| file_error("ask for the length of", &self.name, error))?.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_change_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("a"), b"bytes").unwrap();
        let disk = ReadOnlyDisk::open(folder.path()).unwrap();
        let file = disk.open("a").unwrap();
        let refused = [
            disk.create("a").map(drop),
            disk.create_dir("b"),
            disk.rename("a", "b"),
            disk.remove("a"),
            disk.sync_dir(""),
            file.write_at(0, b"B"),
            file.write_blocks(0, &[7; 4096]),
            file.sync_data(),
        ];
        for (nth, result) in refused.into_iter().enumerate() {
            assert_eq!(result.unwrap_err().kind(), io::ErrorKind::ReadOnlyFilesystem, "change {nth}");
        }
        let mut read = vec![0; file.len().unwrap() as usize];
        file.read_at(0, &mut read).unwrap();
        assert_eq!((read, disk.list("").unwrap()), (b"bytes".to_vec(), vec!["a".to_string()]));
    }
}
