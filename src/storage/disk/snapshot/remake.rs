//! Makes the head of a snapshot again if both copies on disk are damaged. Changes nothing on disk.
//!
//! | part of the head | comes from |
//! |---|---|
//! | the last entry, and the first batch that counts | the name of the file |
//! | where the log begins | the head of the snapshot before this one, or the first batch on disk |
//!
//! So a damaged snapshot costs a node at most its state, and never its log. The log on disk may begin before the location that
//! the lost head named. That does no harm.

use std::io;

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{EntryId, LogIndex};

use super::format::Head;
use super::names::NamedSnapshot;
use crate::disk::Disk;
use crate::error::OpenError;
use crate::wal::map::LogOrigin;
use crate::wal::scan;
use crate::wal::segment::{FIRST_SEQUENCE, SEGMENT_HEADER_BYTES, Segment, WAL_DIR, sequence_of};
use crate::wal::window::Window;

/// `before` is the head of the snapshot before this one, if there is one. `None`: the head can't be made again.
pub(super) fn remake_head(
    disk: &dyn Disk,
    named: NamedSnapshot,
    before: Option<&Head>,
) -> Result<Option<Head>, OpenError> {
    let Some(term) = named.term else { return Ok(None) };
    let last = EntryId { index: named.index, term };
    let counted_from = named.counted_from.filter(|_| !mutant(Guard::ReplacedLogNamed));
    // Otherwise this snapshot has replaced the log that goes on after the one before.
    let is_same_log = |before: &&Head| counted_from.is_none_or(|first| first == before.origin.counted_from);
    let origin = match before.filter(is_same_log) {
        Some(before) => Some(before.origin),
        None => origin_on_disk(disk, last, counted_from)?,
    };
    let replaces_log = before.is_some_and(|before| !is_same_log(&before));
    let head = |origin| Head { last, origin, replaces_log, follows_another: origin != LogOrigin::default() };
    Ok(origin.map(head))
}

/// Finds the beginning of the log in the first segment on disk. Nobody needs the log up to `last`. `None`: the first batch is
/// damaged.
fn origin_on_disk(disk: &dyn Disk, last: EntryId, counted_from: Option<u64>) -> Result<Option<LogOrigin>, OpenError> {
    let Some(segment) = segments_on_disk(disk)?.first().copied() else { return Ok(Some(LogOrigin::default())) };
    let mut window = Window::new(Segment::open(disk, segment)?, u64::MAX);
    let (batch, previous) = match scan::read_head(&mut window, SEGMENT_HEADER_BYTES)? {
        Some(first) if first.header.run.first == LogIndex(1) && counted_from.is_none() => {
            return Ok(Some(LogOrigin::default()));
        }
        Some(first) => (first.tag.batch, first.header.previous),
        None if segment == FIRST_SEQUENCE => (1, None),
        None => return Ok(None),
    };
    let counted_from = counted_from.unwrap_or(batch);
    Ok(Some(LogOrigin { segment, batch, previous, entry: last, counted_from }))
}

/// The sequence numbers of all segments, ascending.
pub(in super::super) fn segments_on_disk(disk: &dyn Disk) -> io::Result<Vec<u64>> {
    if !disk.list("")?.iter().any(|name| name == WAL_DIR) {
        return Ok(Vec::new());
    }
    Ok(disk.list(WAL_DIR)?.iter().filter_map(|name| sequence_of(name)).collect())
}
