//! An image in a temporary file. The file has no name, so a killed process leaves nothing in the directory.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::path::Path;

use aws_lc_rs::digest::{Context, SHA256};
use raftkv_api::access::AccessMode;
use raftkv_backup::{ImageReader, Workspace, convert_etcd};
use raftkv_disk::{ImageError, ImageHead};
use raftkv_kv::{Digest, record_bytes};

use crate::report::{DatabaseSummary, ImageId};

pub(crate) struct ImageFile {
    file: File,
    pub id: ImageId,
}

impl ImageFile {
    /// Converts etcd's database. Equal states give equal bytes, so most members need no other member's image.
    pub fn convert(database: &File, folder: &Path) -> Result<ImageFile, ImageError> {
        let head = ImageHead { taken_ms: 0, cluster_name: "etcd".to_string() };
        let image = convert_etcd(database, database.metadata()?.len(), &head, &mut TemporaryFiles(folder))?;
        for warning in &image.warnings {
            log::warn!("etcd's database: {warning}");
        }
        Ok(ImageFile::store(image.source, folder)?)
    }

    pub fn store(mut source: impl Read, folder: &Path) -> io::Result<ImageFile> {
        let mut output = HashedFile { file: tempfile::tempfile_in(folder)?, hash: Context::new(&SHA256) };
        let bytes = io::copy(&mut source, &mut output)?;
        Ok(ImageFile { file: output.file, id: ImageId { bytes, sha256: output.hash.finish().as_ref().to_vec() } })
    }

    /// Only one reader may exist at a time.
    pub fn content(&self) -> io::Result<&File> {
        (&self.file).rewind()?;
        Ok(&self.file)
    }

    pub fn reader(&self) -> Result<ImageReader<&File>, ImageError> {
        ImageReader::open(self.content()?)
    }

    pub fn summarize(&self) -> Result<DatabaseSummary, ImageError> {
        let mut reader = self.reader()?;
        let mut digest = Digest::default();
        let mut data_bytes = 0;
        while reader.next(|record| {
            digest.add(record);
            data_bytes += record_bytes(record.key.len(), record.value.len());
        })? {}
        let revision = reader.about().revision;
        Ok(DatabaseSummary {
            image: self.id.clone(),
            revision: revision.0,
            keys_digest: digest.at(revision),
            data_bytes,
            has_authentication: reader.access_mode() == AccessMode::On,
        })
    }
}

struct HashedFile {
    file: File,
    hash: Context,
}

impl Write for HashedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.file.write(bytes)?;
        self.hash.update(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

struct TemporaryFiles<'a>(&'a Path);

impl Workspace for TemporaryFiles<'_> {
    type File = File;

    fn temporary_file(&mut self) -> io::Result<File> {
        tempfile::tempfile_in(self.0)
    }

    fn on_progress(&mut self, _: u64) -> io::Result<()> {
        Ok(())
    }
}
