//! The file `suspect` exists while a node can't vouch for its whole log.
//!
//! ```text
//! raftkv suspect
//! since: 7            (the start of the process that found the first damage)
//! end: certain        (or uncertain: the log may have had entries after its last one, even if it was cut there)
//! damage: wal/0000000000000001.seg 8192 4096      (file, byte, bytes; one line for each range)
//! more: no            (yes: there were more ranges than are written here)
//! checksum: 5d1e9a07  (crc32 of all before)
//! ```
//!
//! The suspect file is durable before anything is repaired or cut. It is removed only on request, once consensus knows that
//! nothing is missing. Every start in between finds it. Without the suspect file, a node that restarts in the middle of a
//! repair would report its log as intact. A suspect file that can't be read still counts, and means the worst.
//!
//! The ranges are for the operator, and for the next start, because their repair may exist only in the page cache.

use std::fmt::Write;
use std::io;

use super::map::BatchLocation;
use super::segment::{SEGMENT_HEADER_BYTES, Segment, segment_name};
use super::window::unreadable;
use crate::directory::identity::{field, sealed};
use crate::disk::{Disk, read_small, replace_small};
use crate::limits::{MARKED_RANGES_MAX, SUSPECT_BYTES_MAX};

pub(crate) const SUSPECT_FILE: &str = "suspect";

/// The content of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SuspectFile {
    /// The incarnation that found the first damage; 0 if it is unknown.
    pub since: u32,
    pub end_uncertain: bool,
    /// In the order in which they were found.
    pub ranges: Vec<DamagedRange>,
    /// There were more ranges, or the ranges are unknown.
    pub more: bool,
}

/// A range of a file in which damage was found.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DamagedRange {
    /// Relative to the data directory.
    pub file: String,
    pub offset: u64,
    pub bytes: u64,
}

impl DamagedRange {
    pub(super) fn for_header(segment: &Segment) -> DamagedRange {
        DamagedRange { file: segment.name(), offset: 0, bytes: SEGMENT_HEADER_BYTES }
    }

    /// The part of a segment from `offset` to its end.
    pub(super) fn for_rest(segment: &Segment, offset: u64) -> DamagedRange {
        DamagedRange { file: segment.name(), offset, bytes: segment.bytes - offset }
    }

    pub(super) fn for_batch(location: &BatchLocation) -> DamagedRange {
        DamagedRange { file: segment_name(location.segment), offset: location.offset, bytes: location.extent }
    }
}

impl SuspectFile {
    pub fn new(since: u32) -> SuspectFile {
        SuspectFile { since, end_uncertain: false, ranges: Vec::new(), more: false }
    }

    /// The meaning of a suspect file that can't be read.
    fn unknown() -> SuspectFile {
        SuspectFile { since: 0, end_uncertain: true, ranges: Vec::new(), more: true }
    }

    /// `None`: the node is not suspect.
    pub fn read(disk: &dyn Disk) -> io::Result<Option<SuspectFile>> {
        if !disk.list("")?.iter().any(|name| name == SUSPECT_FILE) {
            return Ok(None);
        }
        let bytes = match read_small(disk, SUSPECT_FILE, SUSPECT_BYTES_MAX) {
            Ok(bytes) => bytes,
            Err(error) => {
                log::warn!("the file {SUSPECT_FILE}: {}", unreadable(error)?);
                return Ok(Some(SuspectFile::unknown()));
            }
        };
        Ok(Some(SuspectFile::decode(&bytes).unwrap_or_else(SuspectFile::unknown)))
    }

    /// Makes a suspect file that was read durable. Its name may exist only in the cache. Its bytes were synced before the file
    /// got the name.
    pub fn make_durable(disk: &dyn Disk) -> io::Result<()> {
        disk.sync_dir("")
    }

    /// Writes the suspect file. It is durable when this returns.
    pub fn write(&self, disk: &dyn Disk) -> io::Result<()> {
        replace_small(disk, SUSPECT_FILE, self.encode().as_bytes())
    }

    /// Removes the suspect file, durably. It is no error if there is none.
    pub fn remove(disk: &dyn Disk) -> io::Result<()> {
        if disk.list("")?.iter().any(|name| name == SUSPECT_FILE) {
            disk.remove(SUSPECT_FILE)?;
        }
        disk.sync_dir("")
    }

    /// Adds a range, unless the suspect file has it already.
    pub fn add(&mut self, range: DamagedRange) {
        if self.ranges.contains(&range) {
            return;
        }
        if self.ranges.len() < MARKED_RANGES_MAX {
            self.ranges.push(range);
        } else {
            self.more = true;
        }
    }

    /// Whether a range lies in this segment.
    pub(crate) fn names(&self, segment: &Segment) -> bool {
        let name = segment.name();
        self.ranges.iter().any(|range| range.file == name)
    }

    fn encode(&self) -> String {
        let mut body = String::from("raftkv suspect\n");
        let mut line = |name: &str, value: &str| writeln!(body, "{name}: {value}").expect("a String takes everything");
        line("since", &self.since.to_string());
        line("end", if self.end_uncertain { "uncertain" } else { "certain" });
        for DamagedRange { file, offset, bytes } in &self.ranges {
            line("damage", &format!("{file} {offset} {bytes}"));
        }
        line("more", if self.more { "yes" } else { "no" });
        sealed(&body)
    }

    /// `None` if the suspect file does not encode to exactly the same bytes.
    fn decode(bytes: &[u8]) -> Option<SuspectFile> {
        let text = str::from_utf8(bytes).ok()?;
        let suspect_file = SuspectFile {
            since: field(text, "since")?.parse().ok()?,
            end_uncertain: field(text, "end")? == "uncertain",
            ranges: text.lines().filter_map(|line| line.strip_prefix("damage: ")).map_while(parse_range).collect(),
            more: field(text, "more")? == "yes",
        };
        (suspect_file.encode() == text).then_some(suspect_file)
    }
}

fn parse_range(line: &str) -> Option<DamagedRange> {
    let mut words = line.split(' ');
    let file = words.next()?.to_string();
    Some(DamagedRange { file, offset: words.next()?.parse().ok()?, bytes: words.next()?.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryDisk;

    fn suspect_file() -> SuspectFile {
        let mut suspect_file = SuspectFile::new(7);
        suspect_file.add(DamagedRange { file: "wal/0000000000000001.seg".into(), offset: 8192, bytes: 4096 });
        suspect_file
    }

    #[test]
    fn a_suspect_file_is_durable_until_it_is_removed() {
        let disk = MemoryDisk::new();
        assert_eq!(SuspectFile::read(&*disk.attach()).unwrap(), None);
        for suspect_file in [suspect_file(), SuspectFile { end_uncertain: true, more: true, ..suspect_file() }] {
            suspect_file.write(&*disk.attach()).unwrap();
            disk.crash();
            assert_eq!(SuspectFile::read(&*disk.attach()).unwrap(), Some(suspect_file));
        }
        SuspectFile::remove(&*disk.attach()).unwrap();
        disk.crash();
        assert_eq!(SuspectFile::read(&*disk.attach()).unwrap(), None);
    }

    #[test]
    fn a_suspect_file_with_any_flipped_bit_says_the_worst() {
        let bytes = suspect_file().encode().into_bytes();
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(SuspectFile::decode(&flipped), None, "bit {bit}");
        }
        let disk = MemoryDisk::new();
        disk.attach().create(SUSPECT_FILE).unwrap();
        let found = SuspectFile::read(&*disk.attach()).unwrap().unwrap();
        assert!(found.end_uncertain && found.more, "{found:?}");
    }

    #[test]
    fn ranges_past_the_limit_are_not_forgotten() {
        let mut suspect_file = suspect_file();
        for offset in 0..2 * MARKED_RANGES_MAX as u64 {
            suspect_file.add(DamagedRange { file: "wal/0000000000000001.seg".into(), offset, bytes: u64::MAX });
        }
        assert!(suspect_file.more && suspect_file.ranges.len() == MARKED_RANGES_MAX);
        assert!(suspect_file.encode().len() as u64 <= SUSPECT_BYTES_MAX);
    }
}
