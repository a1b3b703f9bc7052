//! Runs the conversion of etcd's snapshot on real files.
//!
//! The temporary files have no names, so the system removes them even if the process is killed.

use std::fs::File;
use std::io;
use std::io::{Read, Write};
use std::path::Path;
use std::time::SystemTime;

use raftkv_clock::unix_ms;
use raftkv_disk::{ImageError, ImageHead};

use super::{EtcdImage, Workspace, convert_etcd};
use crate::hash::HashChecked;
use crate::host::{ProgressReporter, ReadObserver};

/// A snapshot names no cluster. This is the default of `raftkv node --cluster`.
const CLUSTER_NAME: &str = "raftkv";
const COPY_BYTES: usize = 256 * 1024;
/// Progress is shown after this many reports, because a conversion reports each key.
const REPORTS_PER_UPDATE: u64 = 64;

const NO_HASH: &str = "it has no SHA-256 at its end, like a copy of member/snap/db, so some damage can stay unnoticed; \
                       prefer a file of etcdctl snapshot save";

/// Reads the whole `stream`, and converts it. `regular` is the same file with its size, if the file allows random access.
pub fn convert_file(
    stream: impl Read,
    regular: Option<(File, u64)>,
    folder: &Path,
    observer: &dyn ReadObserver,
) -> Result<EtcdImage<File>, ImageError> {
    // The hash takes one pass over the file, and the conversion takes up to two.
    let total_bytes = regular.as_ref().map_or(0, |(_, bytes)| bytes.saturating_mul(3));
    let progress = observer.begin_task("read etcd's snapshot");
    let mut workspace = TemporaryFolder { folder, observer, progress, done_bytes: 0, total_bytes, reports: 0 };
    let mut content = HashChecked::new(stream);
    let (bytes, file) = match regular {
        Some((file, _)) => (copy(&mut content, &mut io::sink(), &mut workspace)?, file),
        None => {
            let mut file = workspace.temporary_file()?;
            (copy(&mut content, &mut file, &mut workspace)?, file)
        }
    };
    let head = ImageHead { taken_ms: unix_ms(SystemTime::now()), cluster_name: CLUSTER_NAME.to_string() };
    let mut image = convert_etcd(file, bytes, &head, &mut workspace)?;
    if !content.had_hash() {
        image.warnings.push(NO_HASH.to_string());
    }
    Ok(image)
}

/// Checks the SHA-256 of a snapshot. Returns the size of its database, and a warning if it has no hash.
pub fn check_etcd_snapshot(
    stream: impl Read,
    workspace: &mut impl Workspace,
) -> Result<(u64, Option<String>), ImageError> {
    let mut content = HashChecked::new(stream);
    let bytes = copy(&mut content, &mut io::sink(), workspace)?;
    Ok((bytes, (!content.had_hash()).then(|| NO_HASH.to_string())))
}

/// Returns the number of bytes.
fn copy(content: &mut impl Read, output: &mut impl Write, workspace: &mut impl Workspace) -> Result<u64, ImageError> {
    let mut buffer = vec![0; COPY_BYTES];
    let mut copied = 0;
    loop {
        let count = match content.read(&mut buffer) {
            Ok(0) => return Ok(copied),
            Ok(count) => count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => 0,
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                return Err(ImageError::Damaged { at: copied, what: error.to_string() });
            }
            Err(error) => return Err(error.into()),
        };
        output.write_all(&buffer[..count])?;
        copied += count as u64;
        workspace.on_progress(count as u64)?;
    }
}

struct TemporaryFolder<'a> {
    folder: &'a Path,
    observer: &'a dyn ReadObserver,
    progress: ProgressReporter,
    done_bytes: u64,
    /// 0: the size is unknown.
    total_bytes: u64,
    reports: u64,
}

impl Workspace for TemporaryFolder<'_> {
    type File = File;

    fn temporary_file(&mut self) -> io::Result<File> {
        tempfile::tempfile_in(self.folder)
    }

    fn on_progress(&mut self, bytes: u64) -> io::Result<()> {
        if self.observer.is_interrupted() {
            return Err(io::Error::other("interrupted"));
        }
        self.done_bytes += bytes;
        if self.reports.is_multiple_of(REPORTS_PER_UPDATE) {
            (self.progress)(self.done_bytes, self.total_bytes);
        }
        self.reports += 1;
        Ok(())
    }
}
