//! Lists the files in the log's folder.

use std::io;
use std::ops::RangeInclusive;

use crate::disk::Disk;
use crate::error::{Damage, OpenError, WITHOUT_SNAPSHOT};
use crate::wal::scan::MisplacedBatches;
use crate::wal::sector::{BLOCK_BYTES, SectorLocation};
use crate::wal::segment::{FIRST_SEQUENCE, Segment, WAL_DIR, segment_name, sequence_of};
use crate::wal::window::Window;

/// The names in the log's folder.
pub(crate) struct Names {
    /// The sequence numbers of the log's segments, ascending.
    pub sequences: Vec<u64>,
    /// The segments before the log. Nobody needs them.
    outdated: Vec<u64>,
    /// Segments that an earlier process did not finish preparing.
    unfinished: Vec<String>,
}

impl Names {
    /// `first` is the segment with which the log begins.
    pub fn list(disk: &dyn Disk, first: u64) -> Result<Names, OpenError> {
        let mut names = Names { sequences: Vec::new(), outdated: Vec::new(), unfinished: Vec::new() };
        if !disk.list("")?.iter().any(|name| name == WAL_DIR) {
            return Ok(names);
        }
        for name in disk.list(WAL_DIR)? {
            if let Some(sequence) = sequence_of(&name) {
                match sequence < first {
                    true => names.outdated.push(sequence),
                    false => names.sequences.push(sequence),
                }
            } else if name.ends_with(".new") {
                names.unfinished.push(format!("{WAL_DIR}/{name}"));
            } else {
                return Err(OpenError::Configuration(format!(
                    "{WAL_DIR}/{name} does not belong to a log: remove it if you put it there; otherwise leave the \
                     directory as it is, because the file may be a part of the log under a wrong name"
                )));
            }
        }
        for (expected, found) in (first..).zip(&names.sequences) {
            if *found != expected {
                let what = format!("the segment is missing, although segment {found:016x} is there");
                let mut damage = Damage::new(segment_name(expected), what);
                if expected == FIRST_SEQUENCE {
                    damage.what += ", and no snapshot replaces it";
                    damage.way_out = WITHOUT_SNAPSHOT;
                }
                return Err(damage.into());
            }
        }
        Ok(names)
    }

    /// The log's first and last segment. `None`: there are none.
    pub fn segments(&self) -> Option<RangeInclusive<u64>> {
        Some(*self.sequences.first()?..=*self.sequences.last()?)
    }

    /// The disk may have written the log's end to a wrong location, and that location may be in a segment before the log.
    pub fn note_claims(&self, disk: &dyn Disk, claims: &mut MisplacedBatches) -> io::Result<()> {
        for segment in self.outdated.iter().copied() {
            let file = disk.open(&segment_name(segment))?;
            let bytes = file.len()? / BLOCK_BYTES * BLOCK_BYTES;
            let mut window = Window::new(Segment::new(file, segment, bytes), bytes);
            for offset in (0..bytes).step_by(BLOCK_BYTES as usize) {
                claims.note_all(window.get(offset, BLOCK_BYTES as usize)?, SectorLocation { segment, offset });
            }
        }
        Ok(())
    }

    pub fn remove_unfinished(&self, disk: &dyn Disk) -> io::Result<()> {
        self.unfinished.iter().try_for_each(|name| disk.remove(name))
    }

    pub fn remove_outdated(&self, disk: &dyn Disk) -> io::Result<()> {
        self.outdated.iter().try_for_each(|segment| disk.remove(&segment_name(*segment)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wal::recovery::tests::{refusal, settings};
    use crate::{MemoryDisk, Wal};

    #[test]
    fn a_stray_file_beside_the_log_is_to_be_removed_and_no_damage() {
        let disk = MemoryDisk::new();
        Wal::open(disk.attach(), settings(), None).unwrap();
        disk.attach().create("wal/notes.txt").unwrap();
        let OpenError::Configuration(sentence) = refusal(&disk) else { panic!("the file counts as damage") };
        assert!(sentence.contains("wal/notes.txt") && sentence.contains("remove it if you put it there"), "{sentence}");
        disk.attach().remove("wal/notes.txt").unwrap();
        assert!(Wal::open(disk.attach(), settings(), None).is_ok());
    }
}
