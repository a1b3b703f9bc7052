//! Reads a segment from front to back, past sectors that can't be read. It changes nothing on disk, and any thread may
//! use it. Its users decide whether the bytes are intact.
//!
//! In a reused segment, a sector that is valid for the previous use reads as zeros: both mean "never written".

use std::io;

use raftkv_base::lowered;

use super::sector::SECTOR_BYTES;
use super::segment::Segment;
use crate::disk::DiskFile;

/// How much a reader of batches requests from the disk at once.
const WINDOW_BYTES: usize = 256 * 1024;

/// A read returns this byte for each byte of an unreadable sector. No write leaves such a sector, and it names no batch.
pub(super) const UNREADABLE: u8 = 0x5a;

/// A read error counts as damage to the data, unless the disk did not cause it.
pub(crate) fn unreadable(error: io::Error) -> io::Result<String> {
    use io::ErrorKind::{InvalidInput, NotFound, OutOfMemory, PermissionDenied, UnexpectedEof, Unsupported};
    match error.kind() {
        InvalidInput | NotFound | OutOfMemory | PermissionDenied | UnexpectedEof | Unsupported => Err(error),
        _ => Ok(format!("it can't be read ({error})")),
    }
}

/// Fills `buffer`, sector by sector if one large read fails. Unreadable sectors get a pattern that is never intact.
/// `buffer` holds whole sectors.
pub(super) fn read_around_damage(file: &dyn DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
    let Err(error) = file.read_at(offset, buffer) else { return Ok(()) };
    unreadable(error)?;
    for (i, sector) in buffer.chunks_mut(SECTOR_BYTES).enumerate() {
        if let Err(error) = file.read_at(offset + (i * SECTOR_BYTES) as u64, sector) {
            unreadable(error)?;
            sector.fill(UNREADABLE);
        }
    }
    Ok(())
}

/// Reads a segment from front to back through a window, so that thousands of small batches need few system calls.
pub(crate) struct Window {
    pub segment: Segment,
    start: u64,
    bytes: Vec<u8>,
    /// The window reads nothing at or after this offset.
    end: u64,
}

impl Window {
    /// `end` is where reading must stop, because another thread may be writing there.
    pub fn new(segment: Segment, end: u64) -> Window {
        let end = end.min(segment.bytes);
        Window { segment, start: 0, bytes: Vec::new(), end }
    }

    pub fn end(&self) -> u64 {
        self.end
    }

    /// Returns `length` bytes at `offset`: whole sectors that lie before `end`. An unreadable sector is never intact.
    pub fn get(&mut self, offset: u64, length: usize) -> io::Result<&[u8]> {
        assert!(offset + length as u64 <= self.end, "{length} bytes at {offset} pass the end at {}", self.end);
        if offset < self.start || offset + length as u64 > self.start + self.bytes.len() as u64 {
            let wanted = (length.max(lowered!("disk_window_bytes", WINDOW_BYTES)) as u64).min(self.end - offset);
            // The old content is overwritten, so nothing needs to be zeroed first.
            self.bytes.resize(usize::try_from(wanted).expect("a window is bounded"), 0);
            self.start = offset;
            if let Err(error) = read_around_damage(&*self.segment.file, offset, &mut self.bytes) {
                self.bytes.clear();
                return Err(error);
            }
            self.segment.hide_previous_use(&mut self.bytes, offset);
        }
        let at = (offset - self.start) as usize;
        Ok(&self.bytes[at..at + length])
    }
}
