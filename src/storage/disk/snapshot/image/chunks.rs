//! Splits an image into its head and its chunks, and checks their checksums and their order.

use std::io::{self, Read};

use raftkv_api::RecordParts;

use super::head::{ImageHead, ImageKind};
use crate::snapshot::format::{AuxiliaryItems, announces_records};
use crate::snapshot::{
    CHUNK_HEADER_BYTES, ChunkContent, ChunkSequence, Unreadable, chunk_extent, payload_bytes, read_chunk,
};
use crate::wal::sector::BLOCK_BYTES;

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

impl ImageError {
    pub fn damaged(at: u64, what: impl Into<String>) -> ImageError {
        ImageError::Damaged { at, what: what.into() }
    }
}

/// The chunks of an image that is being read.
pub struct ImageChunks<R> {
    source: R,
    /// Where the next chunk begins.
    at: u64,
    sequence: ChunkSequence,
    /// The last chunk that was read.
    chunk: Vec<u8>,
}

impl<R: Read> ImageChunks<R> {
    /// Reads the head. Refuses an image of another kind.
    pub fn open(mut source: R, kind: ImageKind) -> Result<(ImageHead, ImageChunks<R>), ImageError> {
        let mut block = Vec::with_capacity(BLOCK_BYTES as usize);
        read_up_to(&mut source, BLOCK_BYTES, &mut block).map_err(|error| failure(0, error))?;
        let head = ImageHead::decode(&block, kind)?;
        Ok((head, ImageChunks { source, at: BLOCK_BYTES, sequence: ChunkSequence::default(), chunk: Vec::new() }))
    }

    pub fn bytes_read(&self) -> u64 {
        self.at
    }

    /// The encoded chunk that was read last.
    pub fn last_chunk(&self) -> &[u8] {
        &self.chunk
    }

    /// Checks that the source ends after the last chunk.
    pub fn check_end(&mut self) -> Result<(), ImageError> {
        if read_up_to(&mut self.source, 1, &mut Vec::new()).map_err(|error| failure(self.at, error))? > 0 {
            return Err(ImageError::Damaged { at: self.at, what: "more bytes follow its end".into() });
        }
        Ok(())
    }

    /// An error of `on_record` says what is wrong with the record.
    pub fn next(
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

/// Returns the auxiliary state of an image, which follows its records, without reading those records. `read_at` fills a buffer from
/// an offset. `None`: the image is damaged or unreadable; [`ImageChunks`] finds the cause.
pub fn auxiliary_of_image(read_at: impl Fn(&mut [u8], u64) -> io::Result<()>) -> Option<Vec<AuxiliaryItems>> {
    let read = |(number, at, extent): (u32, u64, u64)| {
        let mut chunk = vec![0; extent as usize];
        read_at(&mut chunk, at).ok()?;
        records_of_chunk(&chunk, number, |_| ()).ok()
    };
    let (mut at, mut contents, mut last_skipped) = (BLOCK_BYTES, Vec::new(), None);
    for number in 0..u32::MAX {
        let mut header = [0; CHUNK_HEADER_BYTES];
        read_at(&mut header, at).ok()?;
        let extent = chunk_extent(payload_bytes(&header).ok()?);
        let place = (number, at, extent);
        at += extent;
        if announces_records(&header) {
            last_skipped = Some(place);
            continue;
        }
        // Damage can make an auxiliary chunk announce records. Such a chunk ends a run of skipped chunks.
        if let Some(skipped) = last_skipped.take() {
            read(skipped)?;
        }
        match read(place)? {
            ChunkContent::Auxiliary(items) => contents.push(items),
            ChunkContent::End { .. } => return Some(contents),
            ChunkContent::About(_) | ChunkContent::Records => {}
        }
    }
    None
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
