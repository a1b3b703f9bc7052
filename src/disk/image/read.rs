//! Reads an image in order, chunk by chunk, and checks every byte. The source can be a file, a pipe, or a reader that
//! decrypts.

use std::io::{self, Read};

use raftkv_auth::Access;
use raftkv_base::RecordParts;
use raftkv_base::access::AccessMode;
use raftkv_kv::{BadRecord, Digest};

use super::super::sector::BLOCK_BYTES;
use super::super::snapshot::{
    CHUNK_HEADER_BYTES, ChunkContent, ChunkSequence, SnapshotAbout, Unreadable, WRONG_DIGEST, chunk_extent,
    payload_bytes, read_chunk,
};
use super::head::ImageHead;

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
    /// Reads the head, and the description of the state.
    pub fn open(mut source: R) -> Result<ImageReader<R>, ImageError> {
        let mut block = Vec::with_capacity(BLOCK_BYTES as usize);
        read_up_to(&mut source, BLOCK_BYTES, &mut block).map_err(|error| failure(0, error))?;
        let head = ImageHead::decode(&block)?;
        let mut chunks = Chunks { source, at: BLOCK_BYTES, sequence: ChunkSequence::default(), chunk: Vec::new() };
        let ChunkContent::About(about) = chunks.next(|_| Ok(()))? else {
            return Err(ImageError::Damaged { at: BLOCK_BYTES, what: "its first chunk does not describe it".into() });
        };
        Ok(ImageReader {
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
        let ImageReader { about, chunks, digest, last_key, access_mode, .. } = self;
        let at = chunks.at;
        let content = chunks.next(|record| {
            BadRecord::check(record, about.revision, Some(last_key.as_slice())).map_err(|error| error.to_string())?;
            last_key.clear();
            last_key.extend_from_slice(record.key);
            digest.add(record);
            on_record(record);
            Ok(())
        })?;
        let damaged = |at, what: &str| Err(ImageError::Damaged { at, what: what.to_string() });
        match content {
            ChunkContent::Records => return Ok(true),
            ChunkContent::Annex(items) => {
                let added = items.try_for_each(|item| {
                    *access_mode = Access::mode_in(item).unwrap_or(*access_mode);
                    digest.add_backup_item(item)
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
