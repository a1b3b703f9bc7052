//! The format of a file of changes.
//!
//! ```text
//! big-endian:
//! head:
//!   0                  8             12                                       76          80
//!   | magic "raftkvCH" | version u32 | the head of an encrypted file, or zero | crc32 u32 |
//!                                      see `encryption/stream.rs`               of all before
//! frames:
//!   | length u32 | crc32 u32 | crc32 u32 | body |
//!     of the body  of the      of the body
//!                  length
//! the first body:
//!   | cluster id u128 | index u64 | term u64 | date u64 | nothing, or: checksum u32 |
//!                       the entry before       of that    of its data
//!                                              entry or a later one
//! each later body is a page of the log:
//!   | date u64 | 0 u8, or: 1 u8, revision u64, digest u64 | term u64 | kind u8 | length u32 | data | ...
//!     of the     a checkpoint                               the next entries
//!     node
//! ```
//!
//! Dates are Unix time, in milliseconds. With encryption, the bodies are the pieces of one stream, with a random nonce for the
//! file. Only the process that has created a file appends to it, and never after a failed write. So no nonce is used twice.
//!
//! The length has its own checksum, so that a flipped bit does not look like an unfinished write. Each later version keeps the
//! magic, the version and the checksum of the head at their offsets.

use std::fs::{File, OpenOptions};
use std::io;
use std::io::{BufReader, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use orion::aead::streaming::{StreamOpener, StreamSealer, StreamTag};
use raftkv_api::packing::{Pack, Unpacker};
use raftkv_base::limits::FRAME_BYTES_MAX;
use raftkv_base::{ClusterId, Entry, EntryId, EntryKind, LogIndex, Revision, Term};
use raftkv_disk::sync_directory;

use crate::encryption::stream::EncryptionHead;
use crate::encryption::{DecryptionError, Encryption, Keyring, stream};
use crate::inventory::Fingerprint;
use crate::new_file::named;

const MAGIC: &[u8; 8] = b"raftkvCH";
const VERSION: u32 = 1;
const KEY_AT: usize = 12;
const CHECKSUM_AT: usize = KEY_AT + stream::HEAD_BYTES;
const HEAD_BYTES: usize = CHECKSUM_AT + 4;
const FRAME_HEADER_BYTES: usize = 12;
/// A page arrives in one frame of the network, where an entry has a shorter header than here.
const BODY_BYTES_MAX: usize = 4 * FRAME_BYTES_MAX;

/// The position in the log at which a file begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileStart {
    pub cluster: ClusterId,
    pub after: EntryId,
    /// No entry of the backup chain up to `after` has a later date, as far as the service has seen.
    pub date_ms: u64,
    /// The CRC-32 of the data of the entry `after`, if the service knows it.
    pub checksum: Option<u32>,
}

/// The state of a node after the last entry of a page. No later entry was committed at the date of the page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    pub revision: Revision,
    pub digest: u64,
}

/// Consecutive entries. A page without entries proves that nothing has changed until its date.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredPage {
    pub date_ms: u64,
    pub checkpoint: Option<Checkpoint>,
    pub entries: Vec<Entry>,
}

/// Why the rest of a file of changes can't be read. `name` names the file.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangesError {
    /// The file ends with a torn write. A kill causes this, and so does a service that writes right now.
    #[error("{name}: it ends within the write at byte {at}")]
    Torn { name: String, at: u64 },
    /// `location` begins with the name of the file.
    #[error("{location}: {what}")]
    Damaged { location: String, what: String },
    #[error("{name}: the entries {first} to {last} before it are missing")]
    EntriesMissing { name: String, first: LogIndex, last: LogIndex },
    #[error(
        "{name}: it has version {version}, and this program knows {VERSION}; use the version of raftkv that wrote it"
    )]
    Version { name: String, version: u32 },
    #[error(transparent)]
    Decryption(#[from] DecryptionError),
}

impl FileStart {
    fn encode(&self) -> Vec<u8> {
        let mut body = self.cluster.0.to_be_bytes().to_vec();
        body.number(self.after.index.0).number(self.after.term.0).number(self.date_ms);
        body.extend(self.checksum.into_iter().flat_map(u32::to_be_bytes));
        body
    }

    fn decode(body: &[u8]) -> Option<FileStart> {
        let mut from = Unpacker(body);
        let cluster = ClusterId(u128::from_be_bytes(from.array()?));
        let after = EntryId { index: LogIndex(from.number()?), term: Term(from.number()?) };
        let date_ms = from.number()?;
        let checksum = if from.0.is_empty() { None } else { Some(u32::from_be_bytes(from.array()?)) };
        from.end(FileStart { cluster, after, date_ms, checksum })
    }
}

impl StoredPage {
    fn encode(&self) -> Vec<u8> {
        let mut body = Vec::with_capacity(self.entries.iter().map(Entry::cost_bytes).sum());
        body.number(self.date_ms);
        body.option(self.checkpoint, |body, checkpoint| body.number(checkpoint.revision.0).number(checkpoint.digest));
        for entry in &self.entries {
            body.number(entry.term.0).tag(entry.kind as u8).sized(&entry.data);
        }
        body
    }

    /// The entries follow the entry at `index`.
    fn decode(body: &Bytes, mut index: LogIndex) -> Option<StoredPage> {
        let mut from = Unpacker(body);
        let date_ms = from.number()?;
        let checkpoint = from.option(|from| Some(Checkpoint { revision: from.revision()?, digest: from.number()? }))?;
        let mut entries = Vec::new();
        while !from.0.is_empty() {
            index = LogIndex(index.0.checked_add(1)?);
            let (term, kind) = (Term(from.number()?), EntryKind::from_number(from.tag()?.into())?);
            entries.push(Entry { index, term, kind, data: body.slice_ref(from.sized()?) });
        }
        Some(StoredPage { date_ms, checkpoint, entries })
    }
}

// ---- writing -----------------------------------------------------------------------------------------------

/// Appends pages to a new file. Drop the writer after an error.
pub struct ChangesWriter {
    path: PathBuf,
    file: File,
    sealer: Option<StreamSealer>,
    has_pages: bool,
    written_bytes: u64,
}

impl ChangesWriter {
    /// The new file is durable when this returns.
    pub fn create(path: PathBuf, encryption: &Encryption, start: FileStart) -> io::Result<ChangesWriter> {
        let (key_head, sealer) = match encryption {
            Encryption::None => (vec![0; stream::HEAD_BYTES], None),
            Encryption::With(key) => {
                EncryptionHead::begin_sealing(key).map(|(head, sealer)| (head.encode(), Some(sealer)))?
            }
        };
        let mut head = [&MAGIC[..], &VERSION.to_be_bytes(), &key_head].concat();
        head.extend_from_slice(&crc32fast::hash(&head).to_be_bytes());
        // After a truncation by another program, a write at the old offset would give the file its expected size again.
        let file = OpenOptions::new().append(true).create_new(true).mode(0o600).open(&path);
        let file = file.map_err(|error| named(&path, &error))?;
        let mut writer = ChangesWriter { path, file, sealer, has_pages: false, written_bytes: 0 };
        writer.write(head, start.encode())?;
        sync_directory(writer.path.parent().expect("the file is in a directory"))?;
        Ok(writer)
    }

    /// The page is durable when this returns. Returns its size in the file.
    pub fn append(&mut self, page: &StoredPage) -> io::Result<u64> {
        let bytes = self.write(Vec::new(), page.encode())?;
        self.has_pages = true;
        Ok(bytes)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The fingerprint that the file has unless another program has changed it.
    pub fn fingerprint(&self) -> io::Result<Fingerprint> {
        Ok(Fingerprint::new(&self.file.metadata()?, self.written_bytes))
    }

    /// Writes `bytes`, and a frame with `body`.
    fn write(&mut self, mut bytes: Vec<u8>, mut body: Vec<u8>) -> io::Result<u64> {
        if let Some(sealer) = &mut self.sealer {
            body = sealer.seal_chunk(&body, &StreamTag::Message).expect("a body is far below the limit");
        }
        assert!(body.len() <= BODY_BYTES_MAX, "a page has arrived in one frame");
        let length = (body.len() as u32).to_be_bytes();
        let checksums = [&length[..], &body].map(|checked| crc32fast::hash(checked).to_be_bytes());
        bytes.raw(&length).raw(checksums.as_flattened()).raw(&body);
        self.written_bytes += bytes.len() as u64;
        let written = self.file.write_all(&bytes).and_then(|()| self.file.sync_data());
        if written.is_err() && !self.has_pages {
            // Otherwise each attempt on a full disk would leave a file. A file that stays does no harm.
            let _ = std::fs::remove_file(&self.path);
        }
        written.map(|()| bytes.len() as u64).map_err(|error| named(&self.path, &error))
    }
}

// ---- reading -----------------------------------------------------------------------------------------------

/// Reads a file in order, and checks every byte.
pub struct ChangesReader {
    frames: ChangesFrames,
    opener: Option<StreamOpener>,
    pub start: FileStart,
    /// The last entry that was read.
    pub last: EntryId,
}

impl ChangesReader {
    pub fn open(path: &Path, keyring: &mut Keyring) -> Result<ChangesReader, ChangesError> {
        let name = path.display().to_string();
        let file = File::open(path)
            .map_err(|error| ChangesError::Damaged { location: name.clone(), what: error.to_string() })?;
        let mut frames = ChangesFrames { name: name.clone(), source: BufReader::new(file), at: 0, next_at: 0 };
        let key_head = frames.head()?;
        let mut body = frames.next()?.ok_or_else(|| frames.torn())?;
        let mut opener = None;
        if let Some(head) = key_head {
            let key = keyring.key_for(&name, &head)?;
            opener = head.begin_opening(key);
            let opened = opener.as_mut().and_then(|opener| opener.open_chunk(&body).ok());
            (body, _) = opened.ok_or(DecryptionError::WrongKey { name, kind: head.kind })?;
        } else {
            keyring.on_plain(&name);
        }
        let start = FileStart::decode(&body).ok_or_else(|| frames.damaged("its first frame is malformed"))?;
        Ok(ChangesReader { frames, opener, start, last: start.after })
    }

    pub fn is_encrypted(&self) -> bool {
        self.opener.is_some()
    }

    pub fn bytes_read(&self) -> u64 {
        self.frames.next_at
    }

    /// `None` at the end of the file.
    pub fn next(&mut self) -> Result<Option<StoredPage>, ChangesError> {
        let Some(mut body) = self.frames.next()? else { return Ok(None) };
        if let Some(opener) = &mut self.opener {
            (body, _) = opener.open_chunk(&body).map_err(|_| self.frames.damaged("a frame was changed or moved"))?;
        }
        let page = StoredPage::decode(&body.into(), self.last.index);
        let page = page.ok_or_else(|| self.frames.damaged("a frame is malformed"))?;
        self.last = page.entries.last().map_or(self.last, Entry::id);
        Ok(Some(page))
    }
}

struct ChangesFrames {
    name: String,
    source: BufReader<File>,
    /// The beginnings of the frame that was read last, and of the next one.
    at: u64,
    next_at: u64,
}

impl ChangesFrames {
    /// Returns the part of the head that describes the encryption.
    fn head(&mut self) -> Result<Option<EncryptionHead>, ChangesError> {
        let head = self.read_up_to(HEAD_BYTES)?;
        if head.len() < HEAD_BYTES {
            return Err(self.torn());
        }
        if !head.starts_with(MAGIC) || head[CHECKSUM_AT..] != crc32fast::hash(&head[..CHECKSUM_AT]).to_be_bytes() {
            return Err(self.damaged("its head fails its checksum"));
        }
        let (name, version) = (&self.name, number_at(&head, MAGIC.len()));
        if version != VERSION {
            return Err(ChangesError::Version { name: name.clone(), version });
        }
        self.next_at = HEAD_BYTES as u64;
        EncryptionHead::decode(&head[KEY_AT..CHECKSUM_AT])
            .transpose()
            .map_err(|source| DecryptionError::BadHead { name: name.clone(), source }.into())
    }

    /// The next body. `None` at the end of the file.
    fn next(&mut self) -> Result<Option<Vec<u8>>, ChangesError> {
        self.at = self.next_at;
        let header = self.read_up_to(FRAME_HEADER_BYTES)?;
        match header.len() {
            0 => return Ok(None),
            FRAME_HEADER_BYTES => {}
            _ => return Err(self.torn()),
        }
        let length = number_at(&header, 0) as usize;
        if number_at(&header, 4) != crc32fast::hash(&header[..4]) || length > BODY_BYTES_MAX {
            return Err(self.damaged("the length of a frame fails its checksum"));
        }
        let body = self.read_up_to(length)?;
        if body.len() < length {
            return Err(self.torn());
        }
        if number_at(&header, 8) != crc32fast::hash(&body) {
            return Err(self.damaged("a frame fails its checksum"));
        }
        self.next_at += (FRAME_HEADER_BYTES + length) as u64;
        Ok(Some(body))
    }

    fn read_up_to(&mut self, length: usize) -> Result<Vec<u8>, ChangesError> {
        let mut bytes = Vec::new();
        let read = self.source.by_ref().take(length as u64).read_to_end(&mut bytes);
        read.map(|_| bytes).map_err(|error| self.damaged(&error.to_string()))
    }

    fn torn(&self) -> ChangesError {
        ChangesError::Torn { name: self.name.clone(), at: self.at }
    }

    fn damaged(&self, what: &str) -> ChangesError {
        ChangesError::Damaged { location: self.name.clone(), what: format!("damaged at byte {}: {what}", self.at) }
    }
}

fn number_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_be_bytes(bytes[at..at + 4].try_into().expect("these are four bytes"))
}

#[cfg(test)]
mod tests {
    use orion::aead::SecretKey;

    use super::*;
    use crate::encryption::EncryptionKey;

    const START: FileStart = FileStart {
        cluster: ClusterId(7),
        after: EntryId { index: LogIndex(4), term: Term(2) },
        date_ms: 99,
        checksum: None,
    };

    fn encryption(key: Option<u8>) -> Encryption {
        key.map_or(Encryption::None, |byte| {
            Encryption::With(EncryptionKey::File(SecretKey::try_from(&[byte; 32]).unwrap()))
        })
    }

    fn pages() -> Vec<StoredPage> {
        let entry = |index, kind, data| Entry { index: LogIndex(index), term: Term(3), kind, data: Bytes::from(data) };
        let checkpoint = Some(Checkpoint { revision: Revision(8), digest: 9 });
        let entries = vec![entry(5, EntryKind::Noop, ""), entry(6, EntryKind::Commands, "secret")];
        vec![
            StoredPage { date_ms: 100, checkpoint: None, entries },
            StoredPage { date_ms: 101, checkpoint, entries: vec![] },
            StoredPage { date_ms: 102, checkpoint, entries: vec![entry(7, EntryKind::Level, "four")] },
        ]
    }

    /// The bytes of a file, and the end of each page in them.
    fn written(key: Option<u8>) -> (Vec<u8>, Vec<usize>) {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        let mut writer = ChangesWriter::create(path.clone(), &encryption(key), START).unwrap();
        let end = |page| writer.append(page).map(|_| path.metadata().unwrap().len() as usize).unwrap();
        let ends = pages().iter().map(end).collect();
        (std::fs::read(path).unwrap(), ends)
    }

    fn read(bytes: &[u8], key: Option<u8>) -> (Vec<StoredPage>, Result<(), ChangesError>) {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(bytes).unwrap();
        let mut pages = Vec::new();
        let end =
            ChangesReader::open(file.path(), &mut Keyring::from_encryption(encryption(key))).and_then(|mut reader| {
                assert_eq!(reader.start, START);
                while let Some(page) = reader.next()? {
                    pages.push(page);
                }
                Ok(())
            });
        (pages, end)
    }

    #[test]
    fn a_cut_or_a_flipped_bit_costs_only_the_pages_from_there_on() {
        for key in [None, Some(1)] {
            let (bytes, ends) = written(key);
            assert_eq!(read(&bytes, key), (pages(), Ok(())));
            for at in 0..bytes.len() {
                let intact = &pages()[..ends.iter().filter(|end| **end <= at).count()];
                let (found, end) = read(&bytes[..at], key);
                assert!(
                    found == intact && matches!(end, Ok(()) | Err(ChangesError::Torn { .. })),
                    "cut at {at}: {end:?}"
                );
                let mut flipped = bytes.clone();
                flipped[at] ^= 1 << (at % 8);
                let (found, end) = read(&flipped, key);
                assert!(
                    found == intact && matches!(end, Err(ChangesError::Damaged { .. })),
                    "flipped at {at}: {end:?}"
                );
            }
        }
    }

    #[test]
    fn an_encrypted_file_has_its_own_nonce_and_needs_its_key_and_its_order() {
        let ((bytes, ends), (again, _)) = (written(Some(1)), written(Some(1)));
        assert!(!bytes.windows(6).any(|window| window == b"secret"));
        assert_ne!(bytes[ends[0]..], again[ends[0]..]);
        for key in [None, Some(2)] {
            assert!(matches!(read(&bytes, key).1, Err(ChangesError::Decryption(_))));
        }
        let (found, end) = read(&[&bytes[..ends[0]], &bytes[ends[1]..]].concat(), Some(1));
        assert!(found.len() == 1 && matches!(end, Err(ChangesError::Damaged { .. })), "{end:?}");
    }

    #[test]
    fn a_newer_version_is_told_from_damage() {
        let (mut bytes, _) = written(None);
        bytes[KEY_AT - 1] = 2;
        let checksum = crc32fast::hash(&bytes[..CHECKSUM_AT]);
        bytes[CHECKSUM_AT..HEAD_BYTES].copy_from_slice(&checksum.to_be_bytes());
        assert!(matches!(read(&bytes, None).1, Err(ChangesError::Version { version: 2, .. })));
    }
}
