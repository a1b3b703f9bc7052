//! Reads an image in order, chunk by chunk, and checks every byte. The source can be a file, a pipe, or a reader that
//! decrypts.

use std::io;
use std::io::Read;

use raftkv_api::RecordParts;
use raftkv_api::access::AccessMode;
use raftkv_auth::Access;
use raftkv_disk::{
    BLOCK_BYTES, ChunkContent, ImageChunks, ImageError, ImageHead, ImageKind, SnapshotAbout, WRONG_DIGEST,
};
use raftkv_kv::{BadRecord, Digest, Store, StoreBuilder};

/// An image that is being read.
pub struct ImageReader<R: Read> {
    kind: ImageKind,
    head: ImageHead,
    about: SnapshotAbout,
    chunks: ImageChunks<R>,
    /// The digest of the records that were read.
    digest: Digest,
    /// The key of the record that was read last.
    last_key: Vec<u8>,
    access_mode: AccessMode,
}

impl<R: Read> ImageReader<R> {
    /// Reads the head of a backup, and the description of the state.
    pub fn open(source: R) -> Result<ImageReader<R>, ImageError> {
        ImageReader::open_as(source, ImageKind::Backup)
    }

    /// Refuses an image of another kind.
    pub fn open_as(source: R, kind: ImageKind) -> Result<ImageReader<R>, ImageError> {
        let (head, mut chunks) = ImageChunks::open(source, kind)?;
        let ChunkContent::About(about) = chunks.next(|_| Ok(()))? else {
            return Err(ImageError::Damaged { at: BLOCK_BYTES, what: "its first chunk does not describe it".into() });
        };
        Ok(ImageReader {
            kind,
            head,
            about,
            chunks,
            digest: Digest::default(),
            last_key: Vec::new(),
            access_mode: AccessMode::Off,
        })
    }

    pub fn head(&self) -> &ImageHead {
        &self.head
    }

    pub fn about(&self) -> &SnapshotAbout {
        &self.about
    }

    /// Reads the next chunk, and calls `on_record` for each record in it. Returns false after the last chunk. By then, the
    /// whole image is checked, and nothing follows it.
    pub fn next(&mut self, mut on_record: impl FnMut(RecordParts<'_>)) -> Result<bool, ImageError> {
        self.next_parts(|part| {
            if let ImagePart::Record(record) = part {
                on_record(record);
            }
            Ok(())
        })
    }

    /// Checks the rest of the image, and discards its records. `on_progress` gets the number of bytes that were read, and can
    /// end the check with an error.
    pub fn verify(&mut self, mut on_progress: impl FnMut(u64) -> io::Result<()>) -> Result<(), ImageError> {
        while self.next(|_| ())? {
            on_progress(self.bytes_read())?;
        }
        Ok(())
    }

    /// Like [`ImageReader::verify`], but builds the state. The caller must not have read any record.
    pub fn load(&mut self, mut on_progress: impl FnMut(u64) -> io::Result<()>) -> Result<Store, ImageError> {
        let SnapshotAbout { revision, readable_from, level, cluster_time_ms, digest, .. } = self.about;
        let mut builder =
            StoreBuilder::new(revision).readable_from(readable_from).level_and_time(level, cluster_time_ms);
        while self.next_parts(|part| match part {
            ImagePart::Record(record) => builder.push(record),
            ImagePart::Item(item) => builder.push_item(item),
        })? {
            on_progress(self.bytes_read())?;
        }
        let store = builder.finish();
        if store.view().digest() != digest {
            return Err(ImageError::Damaged { at: BLOCK_BYTES, what: WRONG_DIGEST.to_string() });
        }
        Ok(store)
    }

    /// Like [`ImageReader::next`], and also passes on the auxiliary state.
    pub fn next_parts(
        &mut self,
        mut take: impl FnMut(ImagePart<'_>) -> Result<(), BadRecord>,
    ) -> Result<bool, ImageError> {
        let ImageReader { kind, about, chunks, digest, last_key, access_mode, .. } = self;
        let at = chunks.bytes_read();
        let content = chunks.next(|record| {
            BadRecord::check(record, about.revision, Some(last_key.as_slice())).map_err(|error| error.to_string())?;
            last_key.clear();
            last_key.extend_from_slice(record.key);
            digest.add(record);
            take(ImagePart::Record(record)).map_err(|error| error.to_string())
        })?;
        let damaged = |at, what: &str| Err(ImageError::Damaged { at, what: what.to_string() });
        match content {
            ChunkContent::Records => return Ok(true),
            ChunkContent::Auxiliary(items) => {
                let added = items.try_for_each(|item| {
                    *access_mode = Access::mode_in(item).unwrap_or(*access_mode);
                    match kind {
                        ImageKind::Backup => digest.add_backup_item(item)?,
                        ImageKind::Whole => digest.add_item(item)?,
                    }
                    take(ImagePart::Item(item))
                });
                return added.map_or_else(|error| damaged(at, &error.to_string()), |()| Ok(true));
            }
            ChunkContent::About(_) => return damaged(at, "it describes the state twice"),
            ChunkContent::End { records } if records != about.records => {
                return damaged(at, "it has not as many records as its description says");
            }
            ChunkContent::End { .. } => {}
        }
        if digest.at(about.revision) != about.digest {
            return damaged(BLOCK_BYTES, WRONG_DIGEST);
        }
        chunks.check_end().map(|()| false)
    }

    /// The chunk that was read last, whole.
    pub(super) fn chunk(&self) -> &[u8] {
        self.chunks.last_chunk()
    }

    /// The mode of authentication. It is known only after the last chunk.
    pub fn access_mode(&self) -> AccessMode {
        self.access_mode
    }

    /// The size of the parts that are read and checked.
    pub fn bytes_read(&self) -> u64 {
        self.chunks.bytes_read()
    }
}

pub enum ImagePart<'a> {
    Record(RecordParts<'a>),
    /// An item of the auxiliary state.
    Item(&'a [u8]),
}
