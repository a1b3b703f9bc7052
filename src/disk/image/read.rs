//! Reads an image in order, chunk by chunk, and checks every byte. The source can be a file, a pipe, or a reader that
//! decrypts.

use std::io::{self, Read};

use raftkv_api::RecordParts;
use raftkv_api::access::AccessMode;
use raftkv_auth::Access;
use raftkv_kv::{BadRecord, Digest, Store, StoreBuilder};

use super::head::{ImageHead, ImageKind};
use crate::sector::BLOCK_BYTES;
use crate::snapshot::{
    CHUNK_HEADER_BYTES, ChunkContent, ChunkSequence, SnapshotAbout, Unreadable, WRONG_DIGEST, chunk_extent,
    payload_bytes, read_chunk,
};

/// Why an image can't be read.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    /// The source is something else, or has a newer version. The sentence also says what helps.
    #[error("{0}")]
    Unsuitable(String),
    /// The bytes are not those that were written. `at` is the beginning of the damaged part.
    #[error("damaged at byte {at}: {what}")]
    Damaged { at: u64, what: String },
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// An image that is being read.
pub struct ImageReader<R: Read> {
    kind: ImageKind,
    head: ImageHead,
    about: SnapshotAbout,
    chunks: Chunks<R>,
    /// Of the records so far.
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
    pub fn open_as(mut source: R, kind: ImageKind) -> Result<ImageReader<R>, ImageError> {
        let mut block = Vec::with_capacity(BLOCK_BYTES as usize);
        read_up_to(&mut source, BLOCK_BYTES, &mut block).map_err(|error| failure(0, error))?;
        let head = ImageHead::decode(&block, kind)?;
        let mut chunks = Chunks { source, at: BLOCK_BYTES, sequence: ChunkSequence::default(), chunk: Vec::new() };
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
            if let Part::Record(record) = part {
                on_record(record);
            }
            Ok(())
        })
    }

    /// Reads the rest of an image of which no records were read yet, and makes its state. Calls `on_progress` with the bytes so
    /// far, and ends with its error.
    pub fn load(&mut self, mut on_progress: impl FnMut(u64) -> io::Result<()>) -> Result<Store, ImageError> {
        let SnapshotAbout { revision, readable_from, level, cluster_time_ms, digest, .. } = self.about;
        let mut builder =
            StoreBuilder::new(revision).readable_from(readable_from).level_and_time(level, cluster_time_ms);
        while self.next_parts(|part| match part {
            Part::Record(record) => builder.push(record),
            Part::Item(item) => builder.push_item(item),
        })? {
            on_progress(self.bytes_read())?;
        }
        let store = builder.finish();
        if store.view().digest() != digest {
            return Err(ImageError::Damaged { at: BLOCK_BYTES, what: WRONG_DIGEST.to_string() });
        }
        Ok(store)
    }

    fn next_parts(&mut self, mut take: impl FnMut(Part<'_>) -> Result<(), BadRecord>) -> Result<bool, ImageError> {
        let ImageReader { kind, about, chunks, digest, last_key, access_mode, .. } = self;
        let at = chunks.at;
        let content = chunks.next(|record| {
            BadRecord::check(record, about.revision, Some(last_key.as_slice())).map_err(|error| error.to_string())?;
            last_key.clear();
            last_key.extend_from_slice(record.key);
            digest.add(record);
            take(Part::Record(record)).map_err(|error| error.to_string())
        })?;
        let damaged = |at, what: &str| Err(ImageError::Damaged { at, what: what.to_string() });
        match content {
            ChunkContent::Records => return Ok(true),
            ChunkContent::Annex(items) => {
                let added = items.try_for_each(|item| {
                    *access_mode = Access::mode_in(item).unwrap_or(*access_mode);
                    match kind {
                        ImageKind::Backup => digest.add_backup_item(item)?,
                        ImageKind::Whole => digest.add_item(item)?,
                    }
                    take(Part::Item(item))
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
        let (end, mut behind) = (chunks.at, Vec::new());
        read_up_to(&mut chunks.source, 1, &mut behind).map_err(|error| failure(end, error))?;
        if behind.is_empty() { Ok(false) } else { damaged(end, "more bytes follow its end") }
    }

    /// The chunk that was read last, whole.
    pub(super) fn chunk(&self) -> &[u8] {
        &self.chunks.chunk
    }

    /// Known after the last chunk.
    pub fn access_mode(&self) -> AccessMode {
        self.access_mode
    }

    /// The size of the parts that are read and checked.
    pub fn bytes_read(&self) -> u64 {
        self.chunks.at
    }
}

enum Part<'a> {
    Record(RecordParts<'a>),
    /// An item of the annex.
    Item(&'a [u8]),
}

/// The source after the head.
struct Chunks<R> {
    source: R,
    /// Where the next chunk begins.
    at: u64,
    sequence: ChunkSequence,
    /// The last chunk that was read.
    chunk: Vec<u8>,
}

impl<R: Read> Chunks<R> {
    /// An error of `on_record` says what is wrong with the record.
    fn next(
        &mut self,
        on_record: impl FnMut(RecordParts<'_>) -> Result<(), String>,
    ) -> Result<ChunkContent, ImageError> {
        let at = self.at;
        let refuse = |what| match what {
            Unreadable::Damaged(what) => ImageError::Damaged { at, what },
            Unreadable::Unknown(what) => {
                ImageError::Unsuitable(format!("byte {at}: {what}; use the version of raftkv that wrote it"))
            }
        };
        self.chunk.clear();
        self.fill_to(CHUNK_HEADER_BYTES as u64)?;
        let extent = chunk_extent(payload_bytes(&self.chunk).map_err(refuse)?);
        self.fill_to(extent)?;
        let content = self.sequence.read(&self.chunk, on_record).map_err(refuse)?;
        self.at += extent;
        Ok(content)
    }

    /// Reads until `chunk` has so many bytes.
    fn fill_to(&mut self, bytes: u64) -> Result<(), ImageError> {
        let missing = bytes - self.chunk.len() as u64;
        self.chunk.reserve(missing as usize);
        read_up_to(&mut self.source, missing, &mut self.chunk).map_err(|error| failure(self.at, error))?;
        if (self.chunk.len() as u64) < bytes {
            return Err(ImageError::Damaged { at: self.at, what: "it ends early".into() });
        }
        Ok(())
    }
}

/// Appends the next bytes of `source` to `bytes`: `length`, or fewer if the source ends.
fn read_up_to(source: &mut impl Read, length: u64, bytes: &mut Vec<u8>) -> io::Result<usize> {
    source.take(length).read_to_end(bytes)
}

/// A reader that decrypts finds damage itself.
fn failure(at: u64, error: io::Error) -> ImageError {
    match error.kind() {
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
            ImageError::Damaged { at, what: error.to_string() }
        }
        _ => ImageError::Io(error),
    }
}

/// Reads a chunk that has come without an image, and calls `on_record` for each record in it. `number` counts the chunks from
/// 0. An error says what is wrong with the chunk.
pub fn records_of_chunk(
    chunk: &[u8],
    number: u32,
    mut on_record: impl FnMut(RecordParts<'_>),
) -> Result<ChunkContent, String> {
    let content = read_chunk(chunk, number, |record| {
        on_record(record);
        Ok(())
    });
    content.map_err(|(Unreadable::Damaged(what) | Unreadable::Unknown(what))| what)
}
