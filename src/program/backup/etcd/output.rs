//! Writes an image as a snapshot in etcd's format. The first byte is written only after the whole image is checked.

use std::io::{self, Read, Write};
use std::path::PathBuf;

use raftkv_bbolt::SnapshotWriter;

use super::spool::{Spool, SpoolError};
use crate::download::{Backup, ChecksumWriter};
use crate::error::{BackupError, ReadError};
use crate::host::ReadObserver;
use crate::image::ImageReader;
use crate::new_file::NewFile;

/// The destination of a snapshot in etcd's format.
pub struct EtcdOutput<'a> {
    pub file: NewFile,
    /// Names the file in the result.
    pub name: String,
    /// The folder for a temporary copy of the image, which is not encrypted.
    pub temporary_folder: PathBuf,
    pub observer: &'a dyn ReadObserver,
}

impl EtcdOutput<'_> {
    /// Writes and publishes the file. `source` names the image, and `image_bytes` is its size, or 0.
    pub(crate) fn save(
        self,
        image: &mut ImageReader<impl Read>,
        source: &str,
        image_bytes: u64,
    ) -> Result<Backup, BackupError> {
        let spool = self.spool(image, source, image_bytes)?;
        let about = image.about();
        let mut writer = SnapshotWriter::new(image.head(), about, spool);
        let mut output = ChecksumWriter::new(self.file);
        let mut progress = self.observer.begin_task("write etcd's format");
        while !writer.is_complete() {
            if self.observer.is_interrupted() {
                return Err(BackupError::Interrupted);
            }
            output.write_all(&writer.step().map_err(|error| ReadError::in_file(source, error))?)?;
            progress(writer.written_bytes(), writer.total_bytes());
        }
        output.output.publish()?;
        Ok(Backup {
            file: self.name,
            index: about.last.index,
            revision: about.revision,
            keys: about.records,
            bytes: output.bytes,
            address: source.to_string(),
            warnings: writer.differences(),
            checksum: output.checksum.finalize(),
        })
    }

    fn spool(&self, image: &mut ImageReader<impl Read>, source: &str, image_bytes: u64) -> Result<Spool, BackupError> {
        let mut progress = self.observer.begin_task("backup");
        let filled = Spool::fill(image, &self.temporary_folder, |done| {
            progress(done, image_bytes);
            if self.observer.is_interrupted() { Err(io::Error::other("interrupted")) } else { Ok(()) }
        });
        filled.map_err(|error| match error {
            _ if self.observer.is_interrupted() => BackupError::Interrupted,
            SpoolError::Image(error) => ReadError::in_file(source, error).into(),
            SpoolError::Files(error) => {
                let folder = self.temporary_folder.display();
                io::Error::new(error.kind(), format!("{error}; the conversion keeps temporary files in {folder}"))
                    .into()
            }
        })
    }
}
