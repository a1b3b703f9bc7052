//! Receives a snapshot from another node, part by part, and checks it. It has no effect before the wal installs it.
//!
//! The parts are the chunks of the file. The head, which belongs to the other node's log, is not sent. The wal writes
//! this node's own head in the moment of the install. Then it syncs the file, renames it, and syncs the folder. So a crash
//! leaves either the old state or the new one. The sender's history files are a part of the same file, and of the same step.

use std::io;
use std::sync::Arc;

use raftkv_base::{EntryId, LogIndex};
use raftkv_raft::SnapshotPart;

use super::format::{HEAD_BYTES, Head, SnapshotAbout, about_chunk};
use super::read::{Check, ChunkReader, WRONG_DIGEST, read_about};
use super::{SNAPSHOT_DIR, Snapshot, create_folder, snapshot_name, write_head};
use crate::disk::{Disk, DiskFile};
use crate::error::{Damage, OpenError};
use crate::wal::sector::AlignedBuffer;
use crate::wal::segment::overwrite;

pub(super) const RECEIVED_ENDING: &str = ".received.new";

fn received_name(last: LogIndex) -> String {
    format!("{SNAPSHOT_DIR}/{:016x}{RECEIVED_ENDING}", last.0)
}

/// A snapshot that is being received.
pub struct Incoming {
    disk: Arc<dyn Disk>,
    file: Arc<dyn DiskFile>,
    last: EntryId,
    bytes_total: u64,
    received: u64,
    copy: AlignedBuffer,
    check: Option<Check>,
    /// The sender has other bytes for the same snapshot by now, so the rest will never come.
    has_source_changed: bool,
    /// The file stays for the wal.
    is_kept: bool,
}

/// The result of a step after the last part.
pub enum IncomingStep {
    More,
    /// The snapshot is durable and intact. The wal can install it.
    Ready(SnapshotAbout),
    /// Its bytes are not those of a snapshot.
    Unusable(String),
}

impl Incoming {
    /// Begins with the first part, whose offset is 0.
    pub(super) fn begin(disk: Arc<dyn Disk>, first: &SnapshotPart) -> io::Result<Incoming> {
        create_folder(&*disk)?;
        let file = disk.create(&received_name(first.last.index))?;
        let SnapshotPart { last, bytes_total, .. } = *first;
        let (copy, check, is_kept) = (AlignedBuffer::default(), None, false);
        let incoming =
            Incoming { disk, file, last, bytes_total, received: 0, copy, check, has_source_changed: false, is_kept };
        // If this write fails, the drop of `incoming` removes the file.
        incoming.file.write_at(0, &vec![0; HEAD_BYTES as usize])?;
        Ok(incoming)
    }

    pub fn last(&self) -> EntryId {
        self.last
    }

    /// The bytes of all parts so far.
    pub fn received(&self) -> u64 {
        self.received
    }

    /// Whether no further part is of use. [`Incoming::step`] then checks the file.
    pub fn is_complete(&self) -> bool {
        self.received == self.bytes_total || self.has_source_changed
    }

    /// Damage in the history of a snapshot that is ready.
    pub fn history_damage(&self) -> Option<&Damage> {
        self.check.as_ref()?.history_damage()
    }

    /// How much is received and checked, and how much that is at the end.
    pub fn progress(&self) -> (u64, u64) {
        let checked = self.check.as_ref().map_or(0, Check::bytes_read);
        (self.received + checked, self.bytes_total.saturating_mul(2).saturating_add(HEAD_BYTES))
    }

    /// Writes the part if it is the next one.
    pub fn put(&mut self, part: &SnapshotPart) -> io::Result<()> {
        if part.last == self.last && part.bytes_total != self.bytes_total && !self.is_complete() {
            self.has_source_changed = true;
        }
        let is_next = (part.last, part.offset, part.bytes_total) == (self.last, self.received, self.bytes_total);
        let fits = part.data.len() as u64 <= self.bytes_total - self.received;
        if !is_next || !fits {
            return Ok(());
        }
        overwrite(&*self.file, HEAD_BYTES + part.offset, self.copy.copy_from(&part.data))?;
        self.received += part.data.len() as u64;
        Ok(())
    }

    /// Writes the first chunk again, for a sender that learns the digest only at the end. `about` must keep its members, and so its size.
    pub fn replace_about(&mut self, about: &SnapshotAbout) -> io::Result<()> {
        overwrite(&*self.file, HEAD_BYTES, self.copy.copy_from(&about_chunk(about)))
    }

    /// All parts are written. Only a sender that does not know their size needs this call. It gives each part the size
    /// `u64::MAX`.
    pub fn end(&mut self) {
        self.bytes_total = self.received;
    }

    /// The wal may install the snapshot, even after this process has begun to end. So the file stays.
    pub fn keep(&mut self) {
        self.is_kept = true;
    }

    /// The wal will not install the snapshot.
    pub fn discard(mut self) {
        self.is_kept = false;
    }

    /// Checks the next chunk of a complete file.
    pub fn step(&mut self) -> io::Result<IncomingStep> {
        if self.has_source_changed {
            return Ok(IncomingStep::Unusable("the sender's files have changed during the transfer".to_string()));
        }
        match self.try_step() {
            Err(OpenError::Damaged(damage)) => Ok(IncomingStep::Unusable(damage.location_and_cause())),
            step => Ok(step?),
        }
    }

    fn try_step(&mut self) -> Result<IncomingStep, OpenError> {
        let Some(check) = &mut self.check else {
            self.file.sync_data()?;
            let (file, name) = (Arc::clone(&self.file), received_name(self.last.index));
            let reader = ChunkReader::new(file, name, HEAD_BYTES + self.bytes_total);
            self.check = Some(Check::begin(reader, self.last)?);
            return Ok(IncomingStep::More);
        };
        Ok(match check.step()? {
            None => IncomingStep::More,
            Some(true) => IncomingStep::Ready(check.about().clone()),
            Some(false) => IncomingStep::Unusable(WRONG_DIGEST.to_string()),
        })
    }
}

impl Drop for Incoming {
    /// Removes what was received, because it is of no use. If that fails, the next start removes it.
    fn drop(&mut self) {
        if !self.is_kept {
            let _ = self.disk.remove(&received_name(self.last.index));
        }
    }
}

/// The feature level of the received snapshot that ends with `last`. `None`: the file can't be read.
pub(in super::super) fn received_level(disk: &dyn Disk, last: EntryId) -> Option<u32> {
    let mut reader = ChunkReader::open(disk, received_name(last.index)).ok()?;
    read_about(&mut reader, last).ok().map(|about| about.level)
}

/// Makes the received snapshot this node's own, durably.
pub(in super::super) fn publish(disk: &dyn Disk, head: Head, log_bytes: u64) -> io::Result<Snapshot> {
    let (received, name) = (received_name(head.last.index), snapshot_name(&head));
    let file = disk.open(&received)?;
    write_head(&*file, &head)?;
    disk.rename(&received, &name)?;
    disk.sync_dir(SNAPSHOT_DIR)?;
    Ok(Snapshot { head, bytes: file.len()?, log_bytes })
}
