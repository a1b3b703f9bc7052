//! An image in a temporary file. The file has no name, so a killed process leaves nothing in the directory.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, Write};
use std::path::Path;

use aws_lc_rs::digest::{Context, SHA256};
use raftkv_backup::{EtcdImage, ImageContent, ImageReader, Workspace, convert_etcd};
use raftkv_disk::{ImageError, ImageHead};

use crate::report::{DatabaseSummary, ImageId};

/// This much stays in the processor's cache between the read and the hash.
const COPY_BYTES: usize = 128 * 1024;

/// The image of a database of etcd, and the facts that its conversion has collected.
pub(crate) struct ConvertedDatabase {
    pub image: ImageFile,
    pub content: ImageContent,
    pub leases: u64,
    pub warnings: Vec<String>,
}

impl ConvertedDatabase {
    /// Converts the first `bytes` of `database`. Equal states give equal bytes, so most members need no other member's image.
    pub fn new(database: &File, bytes: u64, folder: &Path) -> Result<ConvertedDatabase, ImageError> {
        let head = ImageHead { taken_ms: 0, cluster_name: "etcd".to_string() };
        let EtcdImage { mut source, content, leases, warnings, .. } =
            convert_etcd(database, bytes, &head, &mut TemporaryFiles(folder))?;
        let id = copy_and_identify(&mut source, &mut io::sink())?;
        let (beginning, rest) = source.into_inner();
        Ok(ConvertedDatabase {
            image: ImageFile { beginning: beginning.into_inner(), rest, id },
            content,
            leases,
            warnings,
        })
    }

    pub fn summary(&self) -> DatabaseSummary {
        let ImageContent { revision, keys_digest, data_bytes, has_authentication, .. } = self.content;
        let image = self.image.id.clone();
        DatabaseSummary {
            image,
            revision: revision.0,
            keys_digest: keys_digest.at(revision),
            data_bytes,
            has_authentication,
        }
    }
}

pub(crate) struct ImageFile {
    /// A conversion knows the first bytes only after it has written the rest.
    beginning: Vec<u8>,
    rest: File,
    pub id: ImageId,
}

impl ImageFile {
    pub fn store(source: impl Read, folder: &Path) -> io::Result<ImageFile> {
        let mut rest = tempfile::tempfile_in(folder)?;
        let id = copy_and_identify(source, &mut rest)?;
        Ok(ImageFile { beginning: Vec::new(), rest, id })
    }

    /// Only one reader may exist at a time.
    fn content(&self) -> io::Result<impl Read> {
        (&self.rest).rewind()?;
        Ok(Read::chain(&self.beginning[..], &self.rest))
    }

    pub fn reader(&self) -> Result<ImageReader<impl Read>, ImageError> {
        ImageReader::open(self.content()?)
    }

    pub fn write_to(&self, output: &mut impl Write) -> io::Result<()> {
        for_each_piece(self.content()?, |piece| output.write_all(piece))
    }
}

fn copy_and_identify(source: impl Read, output: &mut impl Write) -> io::Result<ImageId> {
    let mut hash = Context::new(&SHA256);
    let mut bytes = 0;
    for_each_piece(source, |piece| {
        hash.update(piece);
        bytes += piece.len() as u64;
        output.write_all(piece)
    })?;
    Ok(ImageId { bytes, sha256: hash.finish().as_ref().to_vec() })
}

fn for_each_piece(source: impl Read, mut take: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
    let mut source = BufReader::with_capacity(COPY_BYTES, source);
    loop {
        let count = match source.fill_buf() {
            Ok([]) => return Ok(()),
            Ok(piece) => take(piece).map(|()| piece.len())?,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => 0,
            Err(error) => return Err(error),
        };
        source.consume(count);
    }
}

pub(crate) struct TemporaryFiles<'a>(pub &'a Path);

impl Workspace for TemporaryFiles<'_> {
    type File = File;

    fn temporary_file(&mut self) -> io::Result<File> {
        tempfile::tempfile_in(self.0)
    }

    fn on_progress(&mut self, _: u64) -> io::Result<()> {
        Ok(())
    }
}
