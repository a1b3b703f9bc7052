//! Reads the records of one file of etcd's log, and tells a torn write from damage.
//!
//! ```text
//! | length, 7 bytes, little-endian | 0, or 0x80 + bytes of padding | WalRecord | padding | ... zeros
//! ```
//!
//! A record's checksum covers the data of all records so far. The first record of a file repeats the last checksum.

use std::io::{self, BufRead, Read};

use bytes::Bytes;
use crc32c::crc32c_append;
use prost::Message;
use raftkv_base::guard::{Guard, mutant};

pub(super) const METADATA: i64 = 1;
pub(super) const ENTRY: i64 = 2;
pub(super) const HARD_STATE: i64 = 3;
const CHECKSUM: i64 = 4;
pub(super) const SNAPSHOT: i64 = 5;

const HEAD_BYTES: u64 = 8;
const SECTOR_BYTES: u64 = 512;
/// etcd advises against requests above 10 MiB. A longer record counts as damage.
const RECORD_BYTES_MAX: u64 = 128 * 1024 * 1024;

#[derive(Message)]
pub(super) struct WalRecord {
    #[prost(int64, tag = "1")]
    pub kind: i64,
    #[prost(uint32, tag = "2")]
    pub crc: u32,
    #[prost(bytes = "bytes", tag = "3")]
    pub data: Bytes,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum FileEnd {
    Clean,
    Torn,
}

/// Passes each record to `take`. `crc` is `None` before the first file. Damage is an error of the kind `InvalidData`.
pub(super) fn read_records(
    mut file: impl BufRead,
    crc: &mut Option<u32>,
    mut take: impl FnMut(WalRecord) -> io::Result<()>,
) -> io::Result<FileEnd> {
    let mut offset = 0;
    loop {
        let head = read_up_to(&mut file, HEAD_BYTES)?;
        if is_zero(&head) {
            return end_after_zeros(file);
        }
        let Ok(head) = <[u8; 8]>::try_from(&head[..]) else { return Ok(FileEnd::Torn) };
        let length = u64::from_le_bytes(head) & (u64::MAX >> 8);
        let padded = length + u64::from(head[7] & 7);
        if length > RECORD_BYTES_MAX || !padded.is_multiple_of(8) {
            return Err(invalid(format!("the record at byte {offset} has an impossible length")));
        }
        let body = read_up_to(&mut file, padded)?;
        if (body.len() as u64) < padded {
            return Ok(FileEnd::Torn);
        }
        let is_intact = |record: &WalRecord| match *crc {
            Some(previous) => record.crc == crc32c_append(previous, &record.data) || mutant(Guard::EtcdRecordChecked),
            None => record.kind == CHECKSUM,
        };
        match WalRecord::decode(body.slice(..length as usize)).ok().filter(is_intact) {
            Some(record) => {
                *crc = Some(record.crc);
                if record.kind != CHECKSUM {
                    take(record)?;
                }
            }
            None if has_unwritten_sector(&body, offset + HEAD_BYTES) => return Ok(FileEnd::Torn),
            None if mutant(Guard::EtcdDamageToldFromTorn) => return Ok(FileEnd::Torn),
            None => return Err(invalid(format!("the record at byte {offset} fails its checksum"))),
        }
        offset += HEAD_BYTES + padded;
    }
}

pub(super) fn invalid(what: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.into())
}

/// The number of `bytes` comes from the file, so it does not decide the allocation alone.
fn read_up_to(file: &mut impl BufRead, bytes: u64) -> io::Result<Bytes> {
    let mut buffer = Vec::with_capacity(file.fill_buf()?.len().min(bytes as usize));
    file.take(bytes).read_to_end(&mut buffer)?;
    Ok(buffer.into())
}

/// A later sector of a torn write can reach the disk without an earlier one.
fn end_after_zeros(mut file: impl BufRead) -> io::Result<FileEnd> {
    loop {
        let count = match file.fill_buf()? {
            [] => return Ok(FileEnd::Clean),
            bytes if is_zero(bytes) => bytes.len(),
            _ => return Ok(FileEnd::Torn),
        };
        file.consume(count);
    }
}

fn has_unwritten_sector(body: &[u8], offset: u64) -> bool {
    let (first, rest) = body.split_at(body.len().min((SECTOR_BYTES - offset % SECTOR_BYTES) as usize));
    is_zero(first) || rest.chunks(SECTOR_BYTES as usize).any(is_zero)
}

fn is_zero(bytes: &[u8]) -> bool {
    static ZEROS: [u8; 4096] = [0; 4096];
    bytes.chunks(ZEROS.len()).all(|chunk| *chunk == ZEROS[..chunk.len()])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three entries of 1,000 bytes, and preallocated space.
    fn file() -> Vec<u8> {
        let mut file = Vec::new();
        let mut crc = 7;
        for (kind, bytes) in [(CHECKSUM, 0), (ENTRY, 1000), (ENTRY, 1000), (ENTRY, 1000)] {
            let data = Bytes::from(vec![1; bytes]);
            crc = crc32c_append(crc, &data);
            let mut body = WalRecord { kind, crc, data }.encode_to_vec();
            let padding = body.len().next_multiple_of(8) - body.len();
            file.extend((body.len() as u64 | (0x80 + padding as u64) << 56).to_le_bytes());
            body.resize(body.len() + padding, 0);
            file.extend(body);
        }
        file.resize(8192, 0);
        file
    }

    fn read(file: &[u8], mut crc: Option<u32>) -> Option<(usize, FileEnd)> {
        let mut count = 0;
        let end = read_records(file, &mut crc, |_| {
            count += 1;
            Ok(())
        });
        end.ok().map(|end| (count, end))
    }

    #[test]
    fn a_file_must_continue_the_checksum_of_the_file_before() {
        assert_eq!(read(&file(), Some(7)), Some((3, FileEnd::Clean)));
        assert_eq!(read(&file(), Some(8)), None);
    }

    #[test]
    fn a_lost_sector_or_end_is_a_torn_write_and_a_changed_byte_is_damage() {
        assert_eq!(read(&file()[..2500], None), Some((2, FileEnd::Torn)));
        for sector in 0..6 {
            let mut torn = file();
            torn[sector * 512..][..512].fill(0);
            assert_eq!(read(&torn, None).unwrap().1, FileEnd::Torn, "sector {sector}");
        }
        let mut damaged = file();
        damaged[1500] = 2;
        assert_eq!(read(&damaged, None), None);
    }

    #[test]
    fn no_flipped_bit_passes_for_a_shorter_clean_log() {
        let intact = file();
        for bit in 0..64 * 8 {
            let mut damaged = intact.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(!matches!(read(&damaged, None), Some((0..3, FileEnd::Clean))), "bit {bit}");
        }
    }
}
