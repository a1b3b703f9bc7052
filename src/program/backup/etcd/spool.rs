//! Copies an image into temporary files, because the writer of etcd's format needs random access. Its memory does not grow with
//! the image. The files have no names, and are not encrypted.
//!
//! ```text
//! big-endian:
//! data    | key | value | ... and then | length u32 | item of the auxiliary state | ...
//! index   for each record, as u64: | offset in the data | key length | value length | create revision | mod revision |
//!                                  | version | 0 for no expiry, 1 for a deadline, 2 for a lease | deadline or lease |
//! ```

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use raftkv_api::RecordParts;
use raftkv_base::{LeaseId, Revision};
use raftkv_bbolt::SnapshotSource;
use raftkv_disk::ImageError;
use raftkv_kv::{BackupItem, BadRecord, KeyExpiry};

use super::be_u64;
use crate::image::{ImagePart, ImageReader};

const ENTRY_BYTES: u64 = 64;
const EXPIRY_OFFSET: u64 = 48;
const DEADLINE: u64 = 1;
const LEASE: u64 = 2;
const BUFFER_BYTES: usize = 64 * 1024;

#[derive(Debug)]
pub(crate) enum SpoolError {
    Image(ImageError),
    Files(io::Error),
}

impl From<io::Error> for SpoolError {
    fn from(error: io::Error) -> SpoolError {
        SpoolError::Files(error)
    }
}

pub(crate) struct Spool {
    data: File,
    index: File,
    /// The location of the items in `data`.
    items: Range<u64>,
    /// The key and the value of the last read.
    buffer: Vec<u8>,
}

impl Spool {
    /// Reads and checks the whole image. `on_progress` gets the number of bytes that were read, and can end the copy with an error.
    pub fn fill(
        image: &mut ImageReader<impl Read>,
        folder: &Path,
        mut on_progress: impl FnMut(u64) -> io::Result<()>,
    ) -> Result<Spool, SpoolError> {
        let create = || tempfile::tempfile_in(folder).map(|file| BufWriter::with_capacity(BUFFER_BYTES, file));
        let mut output = SpoolOutput { data: create()?, index: create()?, records_bytes: 0, items_bytes: 0 };
        let mut has_more = true;
        while has_more {
            let mut written = Ok(());
            let read = image.next_parts(|part| {
                if output.items_bytes > 0 && matches!(part, ImagePart::Record(_)) {
                    return Err(BadRecord::Auxiliary);
                }
                if written.is_ok() {
                    written = output.append(part);
                }
                Ok(())
            });
            written?;
            has_more = read.map_err(SpoolError::Image)?;
            on_progress(image.bytes_read())?;
        }
        let mut spool = output.finish()?;
        spool.index_expiries(image.about().records, || on_progress(image.bytes_read()))?;
        Ok(spool)
    }

    /// Joins the expiring keys with the records. Both come in the order of their keys.
    fn index_expiries(&mut self, records: u64, mut on_step: impl FnMut() -> io::Result<()>) -> Result<(), SpoolError> {
        let mut items = self.items_from(0)?;
        let mut item = Vec::new();
        let mut ranks = 0..records;
        while read_item(&mut items, &mut item)? {
            let Some(BackupItem::Expiring(expiry, key)) = BackupItem::unpack(&item) else { continue };
            let rank = loop {
                on_step()?;
                let rank = ranks
                    .next()
                    .ok_or_else(|| SpoolError::Image(ImageError::damaged(0, "an expiring key has no record")))?;
                if self.record(rank)?.0.key == key {
                    break rank;
                }
            };
            let fields = match expiry {
                KeyExpiry::DeadlineMs(deadline_ms) => [DEADLINE, deadline_ms],
                KeyExpiry::Lease(id) => [LEASE, id.0],
            };
            self.index.write_all_at(fields.map(u64::to_be_bytes).as_flattened(), rank * ENTRY_BYTES + EXPIRY_OFFSET)?;
        }
        Ok(())
    }

    /// Only this reader uses the position of the file.
    fn items_from(&self, offset: u64) -> io::Result<io::Take<BufReader<File>>> {
        let mut file = self.data.try_clone()?;
        let start = file.seek(SeekFrom::Start(self.items.start + offset))?;
        Ok(BufReader::with_capacity(BUFFER_BYTES, file).take(self.items.end - start))
    }

    fn entry(&self, rank: u64) -> io::Result<[u64; 8]> {
        let mut entry = [0; ENTRY_BYTES as usize];
        self.index.read_exact_at(&mut entry, rank * ENTRY_BYTES)?;
        Ok(std::array::from_fn(|field| be_u64(&entry, 8 * field)))
    }
}

/// Replaces the content of `item`. Returns false if no item was left.
fn read_item(items: &mut io::Take<impl Read>, item: &mut Vec<u8>) -> io::Result<bool> {
    if items.limit() == 0 {
        return Ok(false);
    }
    let mut length = [0; size_of::<u32>()];
    items.read_exact(&mut length)?;
    item.resize(u32::from_be_bytes(length) as usize, 0);
    items.read_exact(item).map(|()| true)
}

impl SnapshotSource for Spool {
    /// The distance from the first item, in bytes.
    type ItemCursor = u64;

    fn mod_revision(&mut self, rank: u64) -> io::Result<Revision> {
        let [_, _, _, _, mod_revision, ..] = self.entry(rank)?;
        Ok(Revision(mod_revision))
    }

    fn record(&mut self, rank: u64) -> io::Result<(RecordParts<'_>, Option<KeyExpiry>)> {
        let [offset, key_bytes, value_bytes, created, modified, version, expiry_kind, end] = self.entry(rank)?;
        self.buffer.resize((key_bytes + value_bytes) as usize, 0);
        self.data.read_exact_at(&mut self.buffer, offset)?;
        let (key, value) = self.buffer.split_at(key_bytes as usize);
        let record =
            RecordParts { key, value, create_revision: Revision(created), mod_revision: Revision(modified), version };
        let expiry = match expiry_kind {
            DEADLINE => Some(KeyExpiry::DeadlineMs(end)),
            LEASE => Some(KeyExpiry::Lease(LeaseId(end))),
            _ => None,
        };
        Ok((record, expiry))
    }

    fn items(&mut self, cursor: &mut u64, mut take: impl FnMut(&[u8]) -> bool) -> io::Result<()> {
        let mut items = self.items_from(*cursor)?;
        let mut item = Vec::new();
        while read_item(&mut items, &mut item)? && take(&item) {
            *cursor += (size_of::<u32>() + item.len()) as u64;
        }
        Ok(())
    }
}

struct SpoolOutput {
    data: BufWriter<File>,
    index: BufWriter<File>,
    records_bytes: u64,
    items_bytes: u64,
}

impl SpoolOutput {
    fn append(&mut self, part: ImagePart<'_>) -> io::Result<()> {
        match part {
            ImagePart::Record(RecordParts { key, value, create_revision, mod_revision, version }) => {
                let [key_bytes, value_bytes] = [key, value].map(|bytes| bytes.len() as u64);
                let entry =
                    [self.records_bytes, key_bytes, value_bytes, create_revision.0, mod_revision.0, version, 0, 0];
                self.records_bytes += key_bytes + value_bytes;
                self.index.write_all(entry.map(u64::to_be_bytes).as_flattened())?;
                self.data.write_all(key)?;
                self.data.write_all(value)
            }
            ImagePart::Item(item) => {
                self.items_bytes += (size_of::<u32>() + item.len()) as u64;
                self.data.write_all(&(item.len() as u32).to_be_bytes())?;
                self.data.write_all(item)
            }
        }
    }

    fn finish(self) -> io::Result<Spool> {
        Ok(Spool {
            data: self.data.into_inner()?,
            index: self.index.into_inner()?,
            items: self.records_bytes..self.records_bytes + self.items_bytes,
            buffer: Vec::new(),
        })
    }
}
