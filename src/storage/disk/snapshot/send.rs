//! Reads the parts of a snapshot for another node. It runs on the background thread, and changes nothing on disk.
//!
//! ```text
//! | the snapshot's file without its head | history file | history file | ... |
//! ```
//!
//! The receiver stores all these bytes as one file. History files differ between nodes, and after a repair. A transfer stays with
//! one sender, and the receiver begins anew if the size of the whole changes.
//!
//! Two kinds of receivers get no history files, and fetch the past versions later:
//!
//! - A receiver whose disk is short of space.
//! - A receiver whose last transfer took so long that this node has dropped the snapshot. The interval between two snapshots
//!   follows the size of the data, and not that of the whole history. So each further attempt with the history could fail too.

use std::io;

use raftkv_base::limits::LEAN_STORAGE_LEVEL;
use raftkv_base::{LogIndex, NodeId, Space};
use raftkv_raft::{SnapshotPart, SnapshotRead};

use super::format::HEAD_BYTES;
use super::history::{HistoryFile, bytes_of};
use super::read::{ChunkReader, read_about};
use super::{Snapshot, Snapshots};
use crate::error::{Damage, OpenError};
use crate::wal::window::unreadable;

impl Snapshots {
    /// Reads a part for another node. If the node has begun with a snapshot that is gone, this is the first part of the
    /// newest one, if possible of those that are confirmed. `None`: all snapshots end too early.
    pub fn read(&mut self, wanted: &SnapshotRead) -> io::Result<Option<SnapshotPart>> {
        self.read_at_most(wanted, u64::MAX)
    }

    /// Call this before the first part of each transfer to `peer`.
    pub fn on_receiver_space(&mut self, peer: NodeId, space: Space) {
        if space == Space::Plenty {
            self.without_history.remove(&peer);
        } else {
            self.without_history.insert(peer);
        }
    }

    /// Like [`Snapshots::read`], for a part of at most `bytes_max` bytes. Whole blocks keep the receiver's writes aligned.
    pub fn read_at_most(&mut self, wanted: &SnapshotRead, bytes_max: u64) -> io::Result<Option<SnapshotPart>> {
        loop {
            let begun = self.intact().find(|kept| kept.last() == wanted.last);
            let newest_until =
                |end: LogIndex| self.intact().rfind(|kept| (wanted.at_least..=end).contains(&kept.last().index));
            let newest = newest_until(wanted.confirmed).or_else(|| newest_until(LogIndex(u64::MAX)));
            let (snapshot, offset) = match (begun, newest) {
                (Some(begun), _) => (*begun, wanted.offset),
                (None, Some(newest)) => (*newest, 0),
                (None, None) => return Ok(None),
            };
            if offset < wanted.offset && self.without_history.insert(wanted.to) {
                let node = wanted.to;
                log::info!("no longer has the snapshot that node {node} was getting, and sends one without history");
            }
            match self.read_part(wanted.to, snapshot, offset, bytes_max.min(self.part_bytes as u64)) {
                Ok(part) => {
                    self.sent.insert(wanted.to, part.last);
                    return Ok(Some(part));
                }
                Err(error) => {
                    if let Some(what) = self.on_damaged(snapshot.last(), error.damage()?.into())? {
                        log::warn!("{what}");
                    }
                }
            }
        }
    }

    fn read_part(
        &self,
        to: NodeId,
        snapshot: Snapshot,
        offset: u64,
        bytes_max: u64,
    ) -> Result<SnapshotPart, OpenError> {
        let history = if self.without_history.contains(&to) { Vec::new() } else { self.history_to_send(snapshot)? };
        let own_bytes = snapshot.bytes.saturating_sub(HEAD_BYTES);
        let bytes_total = own_bytes + bytes_of(&history);
        let length = bytes_total.saturating_sub(offset).min(bytes_max);
        let mut data = vec![0; length as usize];
        let (own, rest) = data.split_at_mut(own_bytes.saturating_sub(offset).min(length) as usize);
        if !own.is_empty()
            && let Err(error) = self.disk.open(&snapshot.name())?.read_at(HEAD_BYTES + offset, own)
        {
            return Err(Damage::at(snapshot.name(), HEAD_BYTES + offset, unreadable(error)?).into());
        }
        self.read_history(&history, offset.saturating_sub(own_bytes), rest);
        Ok(SnapshotPart { last: snapshot.last(), bytes_total, offset, data: data.into() })
    }

    fn history_to_send(&self, snapshot: Snapshot) -> Result<Vec<HistoryFile>, OpenError> {
        let mut history = self.history.lock();
        if let Some(files) = history.sent_with(snapshot.last()) {
            return Ok(files.to_vec());
        }
        let mut files = history.live();
        if !files.is_empty() {
            let about = read_about(&mut ChunkReader::open(&*self.disk, snapshot.name())?, snapshot.last())?;
            files.retain(|file| about.level >= LEAN_STORAGE_LEVEL && file.after < about.revision);
        }
        history.keep_for_transfer(snapshot.last(), files.clone());
        Ok(files)
    }

    /// Fills `data` from `offset` of the joined `files` on. An unreadable file must not keep the current data from the receiver. Its
    /// bytes stay zero, which the receiver's check finds.
    fn read_history(&self, files: &[HistoryFile], mut offset: u64, mut data: &mut [u8]) {
        for file in files {
            let length = file.bytes.saturating_sub(offset).min(data.len() as u64);
            let (piece, rest) = data.split_at_mut(length as usize);
            if length > 0
                && let Err(error) = self.disk.open(&file.name()).and_then(|opened| opened.read_at(offset, piece))
                && let Some(what) =
                    self.history.lock().on_damaged(*file, &Damage::at(file.name(), offset, error.to_string()))
            {
                log::warn!("{what}");
            }
            offset = offset.saturating_sub(file.bytes);
            data = rest;
        }
    }
}
