//! Appends the pages of the log to the changes of one backup chain, and finds their end after a restart.
//!
//! A new file begins at each base, after each restart, and after each failed write. It begins after the last durable entry, so the
//! remains of an unfinished write in the file before it do no harm.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use raftkv_api::LogPage;
use raftkv_api::protobuf::read_envelope;
use raftkv_base::{ClusterId, Entry, EntryId, EntryKind, LogIndex};

use super::catalog::{BackupPart, Catalog, PartKind, PartNamer};
use super::changes::{ChangesError, ChangesReader, ChangesWriter, Checkpoint, FileStart, StoredPage};
use crate::encryption::{Encryption, Keyring};
use crate::error::ReadError;
use crate::inventory::Inventory;

pub struct ChangesJournal {
    pub namer: PartNamer,
    /// The last durable entry, at which the next file would begin.
    end: FileStart,
    writer: Option<ChangesWriter>,
    /// The bases that the changes have not reached yet.
    pending_bases: BTreeSet<LogIndex>,
    /// The size of the changes since the last complete base.
    pub bytes_since_base: u64,
    /// The date of the last checkpoint.
    pub checked_ms: Option<u64>,
}

/// The end of the newest backup chain of a directory.
pub struct ResumedJournal {
    pub journal: ChangesJournal,
    pub is_encrypted: bool,
}

impl ChangesJournal {
    pub fn new(namer: PartNamer, end: FileStart) -> ChangesJournal {
        ChangesJournal {
            namer,
            end,
            writer: None,
            pending_bases: BTreeSet::new(),
            bytes_since_base: 0,
            checked_ms: None,
        }
    }

    /// Goes on after the last intact page of the newest backup chain. `None`: it has no readable file of changes. An error says why the
    /// service can't use the directory.
    pub fn resume(
        directory: &Path,
        catalog: &Catalog,
        keyring: &mut Keyring,
    ) -> Result<Option<ResumedJournal>, ReadError> {
        let chain = catalog.chains().next_back().unwrap_or_default();
        for part in chain.iter().rev().filter(|part| !part.is_base()) {
            let reader = match ChangesReader::open(&part.path, keyring) {
                Ok(reader) => reader,
                Err(error @ (ChangesError::Version { .. } | ChangesError::Decryption(_))) => return Err(error.into()),
                Err(error) => {
                    log::warn!("{error}");
                    continue;
                }
            };
            // The last process may have died before its fsync.
            let synced = File::open(&part.path).and_then(|file| file.sync_data());
            synced.map_err(|error| ReadError::in_file(&part.name(), error))?;
            let is_encrypted = reader.is_encrypted();
            let mut journal =
                ChangesJournal::new(PartNamer::new(directory, catalog, part.series.clone(), part.chain), reader.start);
            journal.read_to_end(reader);
            let bases = || chain.iter().filter(|part| part.is_base()).map(|base| base.index);
            journal.pending_bases = bases().filter(|index| *index > journal.end.after.index).collect();
            let last_base = bases().next_back();
            let since_base = chain.iter().filter(|part| !part.is_base() && Some(part.index) >= last_base);
            journal.bytes_since_base = since_base.map(BackupPart::bytes).sum();
            return Ok(Some(ResumedJournal { journal, is_encrypted }));
        }
        Ok(None)
    }

    fn read_to_end(&mut self, mut reader: ChangesReader) {
        loop {
            match reader.next() {
                Ok(Some(page)) => self.on_durable(&page),
                Ok(None) | Err(ChangesError::Torn { .. }) => return,
                Err(error) => return log::warn!("{error}; the nodes are asked for the rest again"),
            }
        }
    }

    pub fn cluster(&self) -> ClusterId {
        self.end.cluster
    }

    pub fn last(&self) -> EntryId {
        self.end.after
    }

    /// Names the file of a base after the entry at `index`. The next file of changes begins there, too.
    pub fn on_base_begun(&mut self, kind: PartKind, index: LogIndex) -> PathBuf {
        self.pending_bases.insert(index);
        self.namer.next(kind, index)
    }

    /// Whether the file that takes the changes begins at or after the last base. Only then may older files be removed.
    pub fn has_passed_bases(&self) -> bool {
        self.pending_bases.is_empty() && self.writer.is_some()
    }

    /// Makes a page durable. After an error, a part of it may be durable: see [`ChangesJournal::last`].
    pub fn store(&mut self, page: LogPage, encryption: &Encryption, inventory: &mut Inventory) -> io::Result<()> {
        let first = self.last().index.0.saturating_add(1);
        if !page.entries.iter().zip(first..).all(|(entry, index)| entry.index.0 == index) {
            return Err(io::Error::other(format!("a node was asked for the entries from {first} on, and gave others")));
        }
        self.end.checksum = self.end.checksum.or(page.after_checksum);
        let checkpoint = Checkpoint { revision: page.revision, digest: page.digest };
        let checkpoint = self.is_completed_by(&page).then_some(checkpoint);
        let (date_ms, mut entries) = (page.date_ms, page.entries);
        let last = entries.last().map_or(self.last().index, |entry| entry.index);
        while let Some(base) = self.pending_bases.first().copied().filter(|base| *base <= last) {
            let before: Vec<Entry> = entries.drain(..entries.partition_point(|entry| entry.index <= base)).collect();
            if !before.is_empty() {
                self.append(&StoredPage { date_ms, checkpoint: None, entries: before }, encryption, inventory)?;
            }
            self.pending_bases.remove(&base);
            self.writer = None;
        }
        self.append(&StoredPage { date_ms, checkpoint, entries }, encryption, inventory)
    }

    /// Whether a node of the same cluster has another entry at the index of the last stored entry.
    pub fn is_contradicted_by(&self, page: &LogPage) -> bool {
        page.cluster == self.cluster()
            && self.end.checksum.zip(page.after_checksum).is_some_and(|(stored, told)| stored != told)
    }

    /// Whether the node has no entries after this page.
    pub fn is_completed_by(&self, page: &LogPage) -> bool {
        page.entries.last().map_or(self.last().index, |entry| entry.index) == page.applied
    }

    /// Begins the next file, unless one is open.
    fn open(&mut self, encryption: &Encryption) -> io::Result<&mut ChangesWriter> {
        let writer = match self.writer.take() {
            Some(writer) => writer,
            None => ChangesWriter::create(self.namer.next(PartKind::Changes, self.last().index), encryption, self.end)?,
        };
        Ok(self.writer.insert(writer))
    }

    fn append(&mut self, page: &StoredPage, encryption: &Encryption, inventory: &mut Inventory) -> io::Result<()> {
        let writer = self.open(encryption)?;
        inventory.check(writer.path());
        let appended = writer.append(page);
        match writer.fingerprint() {
            Ok(fingerprint) if appended.is_ok() => inventory.insert(writer.path(), fingerprint),
            _ => inventory.accept(writer.path()),
        }
        self.bytes_since_base += appended.inspect_err(|_| self.writer = None)?;
        self.on_durable(page);
        Ok(())
    }

    fn on_durable(&mut self, page: &StoredPage) {
        self.end.after = page.entries.last().map_or(self.end.after, Entry::id);
        self.end.checksum = page.entries.last().map(|entry| crc32fast::hash(&entry.data)).or(self.end.checksum);
        // Decoding every entry would cost too much. Within a term, the dates come from one clock.
        let terms = page.entries.chunk_by(|one, other| one.term == other.term);
        let latest = terms.filter_map(|entries| entries.iter().rev().find_map(date_of)).max();
        self.end.date_ms = latest.unwrap_or(self.end.date_ms);
        if page.checkpoint.is_some() {
            self.checked_ms = Some(page.date_ms);
        }
    }
}

/// `None`: the entry has no commands, or no date.
pub fn date_of(entry: &Entry) -> Option<u64> {
    let envelope = (entry.kind == EntryKind::Commands).then(|| read_envelope(&entry.data))?;
    envelope.ok().map(|envelope| envelope.date_ms).filter(|date_ms| *date_ms != 0)
}
