//! The file of the audit log. Only the audit thread uses it, because each call may wait for a disk or for the reader of a pipe.
//!
//! Before each write, the thread checks whether the path still names its file. So a rotation needs no signal.

use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use raftkv_base::LogIndex;
use raftkv_disk::is_same_file;
use rustix::fs::{OFlags, fcntl_setfl};
use rustix::io::Errno;
use serde_json::Value;

/// A start searches this much of the file for its last `index`.
const SEARCHED_BYTES_MAX: u64 = 4 * 1024 * 1024;

pub struct RotatedFile {
    path: PathBuf,
    file: File,
    /// A full disk or a crash has left only a part of the last line.
    ends_within_line: bool,
    /// The file is renamed, and the node has warned that it can make no new one.
    lacks_successor: bool,
}

impl RotatedFile {
    /// Fails with [`ErrorKind::WouldBlock`] for a pipe without a reader.
    pub fn open(path: &Path) -> io::Result<RotatedFile> {
        let flags = OFlags::NONBLOCK.bits().cast_signed();
        let is_pipe = || path.metadata().is_ok_and(|metadata| metadata.file_type().is_fifo());
        let file = match OpenOptions::new().append(true).create(true).mode(0o600).custom_flags(flags).open(path) {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::NXIO) && is_pipe() => {
                return Err(io::Error::new(ErrorKind::WouldBlock, "it is a pipe without a reader"));
            }
            opened => opened?,
        };
        // Writes wait for a slow reader.
        fcntl_setfl(&file, OFlags::APPEND)?;
        let ends_within_line = tail_of(path, 1).is_some_and(|tail| tail.last().is_some_and(|last| *last != b'\n'));
        Ok(RotatedFile { path: path.to_path_buf(), file, ends_within_line, lacks_successor: false })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Without a result, the node repeats the lines since its snapshot.
    pub fn last_index(&self) -> Option<LogIndex> {
        let tail = tail_of(&self.path, SEARCHED_BYTES_MAX)?;
        let index_in = |line| serde_json::from_slice::<Value>(line).ok()?["index"].as_u64();
        tail.rsplit(|byte| *byte == b'\n').find_map(index_in).map(LogIndex)
    }

    /// A renamed file stays in use while no new one can be made. A deleted file would take the lines too, but keep none.
    fn follow_rotation(&mut self) -> io::Result<()> {
        if let (Ok(named), Ok(open)) = (self.path.metadata(), self.file.metadata())
            && is_same_file(&named, &open)
        {
            return Ok(());
        }
        match RotatedFile::open(&self.path) {
            Ok(successor) => *self = successor,
            Err(error) if self.file.metadata()?.nlink() == 0 => return Err(error),
            Err(error) if !self.lacks_successor => {
                self.lacks_successor = true;
                log::warn!(
                    "the audit log {} can't be made anew, so its lines go to the renamed file: {error}",
                    self.path.display()
                );
            }
            Err(_) => {}
        }
        Ok(())
    }

    /// Leaves in `text` what it could not write.
    pub fn write(&mut self, text: &mut &[u8]) -> io::Result<()> {
        self.follow_rotation()?;
        if self.ends_within_line {
            self.file.write_all(b"\n")?;
            self.ends_within_line = false;
        }
        while !text.is_empty() {
            match self.file.write(text) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(bytes) => {
                    self.ends_within_line = text[bytes - 1] != b'\n';
                    *text = &text[bytes..];
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// The end of a regular file.
fn tail_of(path: &Path, bytes_max: u64) -> Option<Vec<u8>> {
    let length = path.metadata().ok().filter(Metadata::is_file)?.len();
    let mut tail = vec![0; length.min(bytes_max) as usize];
    let offset = length - tail.len() as u64;
    File::open(path).ok()?.read_exact_at(&mut tail, offset).ok()?;
    Some(tail)
}
