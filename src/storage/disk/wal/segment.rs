//! Segment files: their names, their headers, and the zeros after their batches. The wal writes the batches, `prepare`
//! makes new segments, and `window` reads them.
//!
//! A segment is `wal/<sequence, 16 hex digits>.seg`. It has its full length from the start, filled with real zeros. The
//! zeros and the name are durable before the first use. So an append changes no metadata, and the next segment only
//! needs another file descriptor.
//!
//! A reused segment holds sectors of its previous use in place of most zeros. Its header also records that use (see `reuse`).
//!
//! ```text
//! the first 4 KiB block, big-endian; the rest of it is zero:
//!   0                    8            12             20          28        32
//!   | magic "raftkvSG"    | version u32 | sequence u64 | bytes u64 | crc32 u32 | zero ...
//! batches follow, each on a fresh block (see `record`); all bytes after the last batch are zero.
//! ```

use std::io;
use std::sync::{Arc, LazyLock};

use raftkv_base::limits::LOG_FORMAT_VERSION;

use super::reuse::{PreviousUse, infer_previous_use};
use super::sector::{AlignedBuffer, BLOCK_BYTES, SectorPhase, be_u32, be_u64};
use super::window::read_around_damage;
use crate::disk::{Disk, DiskFile};
use crate::error::{Damage, OpenError};
use crate::limits::SEGMENT_BYTES_MAX;

pub(crate) const WAL_DIR: &str = "wal";
/// The offset of the first batch.
pub(crate) const SEGMENT_HEADER_BYTES: u64 = BLOCK_BYTES;
pub(crate) const FIRST_SEQUENCE: u64 = 1;

const MAGIC: &[u8; 8] = b"raftkvSG";
/// Zeros are written and made durable in pieces of this size. Otherwise an fsync of the wal could wait for a whole
/// segment of zeros, in the page cache or in the device's queue.
const ZERO_CHUNK_BYTES: usize = 256 * 1024;

/// An open segment that batches can be appended to.
#[derive(Clone)]
pub(crate) struct Segment {
    pub file: Arc<dyn DiskFile>,
    pub sequence: u64,
    pub bytes: u64,
    /// The damage to the segment's header. The file's name and length then replace the header.
    pub header_damage: Option<String>,
    /// `None`: the file was zeroed before use.
    pub previous_use: Option<PreviousUse>,
}

pub(crate) fn segment_name(sequence: u64) -> String {
    format!("{WAL_DIR}/{sequence:016x}.seg")
}

/// Returns the sequence number in a name from `list`. `None`: the name is not exactly what `segment_name` makes.
pub(crate) fn sequence_of(file_name: &str) -> Option<u64> {
    let digits = file_name.strip_suffix(".seg")?;
    let sequence = u64::from_str_radix(digits, 16).ok()?;
    (segment_name(sequence).strip_prefix(WAL_DIR)?.strip_prefix('/')? == file_name).then_some(sequence)
}

/// Like [`sequence_of`], for a name that includes its folder.
pub(crate) fn sequence_of_path(name: &str) -> Option<u64> {
    sequence_of(name.strip_prefix(WAL_DIR)?.strip_prefix('/')?)
}

pub(super) fn encode_header(sequence: u64, bytes: u64, previous_use: Option<PreviousUse>) -> Vec<u8> {
    let mut header = Vec::with_capacity(BLOCK_BYTES as usize);
    header.extend_from_slice(MAGIC);
    header.extend_from_slice(&LOG_FORMAT_VERSION.to_be_bytes());
    header.extend_from_slice(&sequence.to_be_bytes());
    header.extend_from_slice(&bytes.to_be_bytes());
    let checksum = crc32fast::hash(&header);
    header.extend_from_slice(&checksum.to_be_bytes());
    header.resize(BLOCK_BYTES as usize, 0);
    if let Some(previous_use) = previous_use {
        previous_use.put(&mut header, sequence);
    }
    header
}

impl Segment {
    /// A segment whose header was just written.
    pub fn new(file: Arc<dyn DiskFile>, sequence: u64, bytes: u64) -> Segment {
        Segment { file, sequence, bytes, header_damage: None, previous_use: None }
    }

    /// Opens a segment. If its header is damaged, the file's name, length and sectors replace it. An intact header
    /// that contradicts them is an error.
    pub fn open(disk: &dyn Disk, sequence: u64) -> Result<Segment, OpenError> {
        let name = segment_name(sequence);
        let file = disk.open(&name)?;
        let length = file.len()?;
        let possible = (2 * BLOCK_BYTES..=SEGMENT_BYTES_MAX).contains(&length) && length.is_multiple_of(BLOCK_BYTES);
        if length < SEGMENT_HEADER_BYTES {
            return Err(Damage::new(&name, format!("it has {length} bytes, which is too short for a segment")).into());
        }
        let mut header = vec![0; SEGMENT_HEADER_BYTES as usize];
        read_around_damage(&*file, 0, &mut header)?;
        let intact = &header[..8] == MAGIC && be_u32(&header, 28) == crc32fast::hash(&header[..28]);
        // A header that names another segment is checked as that segment's, and then refused.
        let owner = if intact { be_u64(&header, 12) } else { sequence };
        let previous_use = PreviousUse::find(&header, owner);
        let header_damage = if intact && header[32..] == encode_header(owner, length, previous_use)[32..] {
            check_header(&header, &name, sequence, length)?;
            None
        } else {
            Some("the segment's header fails its checksum or can't be read".to_string())
        };
        if !possible {
            return Err(
                Damage::at(&name, 0, format!("it has {length} bytes, which is not the length of a segment")).into()
            );
        }
        let mut previous_use = previous_use.filter(|_| owner == sequence);
        if previous_use.is_none() && header_damage.is_some() {
            previous_use = infer_previous_use(disk, &*file, sequence, length)?;
        }
        Ok(Segment { file, sequence, bytes: length, header_damage, previous_use })
    }

    pub fn name(&self) -> String {
        segment_name(self.sequence)
    }

    /// The phase with which new sectors end.
    pub fn phase(&self) -> SectorPhase {
        PreviousUse::phase_after(self.previous_use)
    }

    /// Turns the unwritten sectors into zeros, in a buffer that was read at `offset`.
    pub fn hide_previous_use(&self, sectors: &mut [u8], offset: u64) {
        if let Some(previous_use) = &self.previous_use {
            previous_use.hide(sectors, offset);
        }
    }

    /// Makes the sectors between two offsets unwritten. The caller makes that durable.
    ///
    /// Sectors of the previous use are written again as they are. If the process were killed while it zeroed one of them, the
    /// next start would find a half-written sector outside any batch.
    pub fn erase(&self, start: u64, end: u64) -> io::Result<()> {
        let Some(previous_use) = &self.previous_use else { return write_zeros(&*self.file, start, end) };
        for (at, zeros) in zero_pieces(start, end) {
            let mut piece = zeros.to_vec();
            read_around_damage(&*self.file, at, &mut piece)?;
            previous_use.retain(&mut piece, at);
            overwrite(&*self.file, at, &piece)?;
        }
        Ok(())
    }

    /// Writes the header again. It is durable when this returns.
    pub fn remake_header(&self) -> io::Result<()> {
        let header = encode_header(self.sequence, self.bytes, self.previous_use);
        self.file.write_blocks(0, AlignedBuffer::default().copy_from(&header))?;
        self.file.sync_data()
    }

    /// Erases the segment from `start` to its end. That is durable when this returns.
    pub fn clear_from(&self, start: u64) -> io::Result<()> {
        self.erase(start, self.bytes)?;
        self.file.sync_data()
    }
}

fn check_header(header: &[u8], name: &str, sequence: u64, length: u64) -> Result<(), OpenError> {
    let version = be_u32(header, 8);
    if version != LOG_FORMAT_VERSION {
        return Err(OpenError::Configuration(format!(
            "{name} has format version {version}, and this program knows {LOG_FORMAT_VERSION}; start the version of \
             raftkv that wrote it"
        )));
    }
    let (found, bytes) = (be_u64(header, 12), be_u64(header, 20));
    if found != sequence {
        return Err(Damage::at(name, 12, format!("its header says it is segment {found:016x}")).into());
    }
    if bytes != length {
        return Err(Damage::at(name, 20, format!("its header says {bytes} bytes, the file has {length}")).into());
    }
    Ok(())
}

// ---- writing in pieces ---------------------------------------------------------------------------------------

/// Aligned to a block in memory, so that a write needs no copy ([`DiskFile::write_blocks`]).
#[repr(align(4096))]
struct Zeros([u8; ZERO_CHUNK_BYTES]);

/// They lie on the heap, because a constant would take its whole size in the program's file.
static ZEROS: LazyLock<Box<Zeros>> = LazyLock::new(|| Box::new(Zeros([0; ZERO_CHUNK_BYTES])));

/// Writes zeros from `start`, which may lie within a block, to `end`. The caller makes them durable.
pub(super) fn write_zeros(file: &dyn DiskFile, start: u64, end: u64) -> io::Result<()> {
    zero_pieces(start, end).try_for_each(|(at, piece)| overwrite(file, at, piece))
}

/// Whole blocks go around the page cache. On a full btrfs, a write through the cache searches for free space at each
/// page, and a start would take half a minute.
pub(crate) fn overwrite(file: &dyn DiskFile, at: u64, bytes: &[u8]) -> io::Result<()> {
    let is_whole = at.is_multiple_of(BLOCK_BYTES) && (bytes.len() as u64).is_multiple_of(BLOCK_BYTES);
    if is_whole { file.write_blocks(at, bytes) } else { file.write_at(at, bytes) }
}

/// The pieces of zeros from `start` to `end`, each with its offset.
pub(super) fn zero_pieces(start: u64, end: u64) -> impl Iterator<Item = (u64, &'static [u8])> {
    let piece = move |at: u64| (at, &ZEROS.0[..(end - at).min(ZERO_CHUNK_BYTES as u64) as usize]);
    (start..end).step_by(ZERO_CHUNK_BYTES).map(piece)
}

/// Writes the sectors between two offsets again, and makes them durable, because they may exist only in the page cache.
/// An unreadable sector is an error. It could be read before, and nothing may replace it.
pub(super) fn rewrite(file: &dyn DiskFile, start: u64, end: u64) -> io::Result<()> {
    let mut at = start;
    while at < end {
        let mut bytes = vec![0; (end - at).min(ZERO_CHUNK_BYTES as u64) as usize];
        file.read_at(at, &mut bytes)?;
        overwrite(file, at, &bytes)?;
        at += bytes.len() as u64;
    }
    if start < end { file.sync_data() } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_leads_back_to_its_sequence_number_and_nothing_else_does() {
        assert_eq!(sequence_of("00000000000000ff.seg"), Some(255));
        for name in ["00000000000000FF.seg", "ff.seg", "+0000000000000ff.seg", "00000000000000ff.seg.new", "x.seg", ""]
        {
            assert_eq!(sequence_of(name), None, "{name}");
        }
    }
}
