//! The record that is stored under a key, and a value as clients get it.

mod layout;

use std::fmt;
use std::ops::Deref;

use bytes::Bytes;
use raftkv_base::Revision;
use raftkv_base::limits::FOUND_OVERHEAD_BYTES;
use triomphe::{Arc, ThinArc};

pub use self::layout::allocation_bytes;
use self::layout::{ABOUT_BYTES, RecordLayout, RecordMetadata, is_kept_apart};
use crate::prefetch::{CACHE_LINE_BYTES, prefetch};

/// A key with its value and revisions. Clones share their memory, and shared memory never changes.
///
/// A record is one word, which points to an allocation with the revisions, lengths, key and value. Tree nodes keep
/// these words side by side, so that many of them fit into a cache line. From there, the whole record is one memory
/// access away. Only some long values have an allocation of their own: see `layout`.
#[derive(Clone, PartialEq, Eq)]
pub struct Record(ThinArc<RecordLayout, u8>);

/// The parts of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordParts<'a> {
    pub key: &'a [u8],
    pub value: &'a [u8],
    pub create_revision: Revision,
    pub mod_revision: Revision,
    pub version: u64,
}

impl RecordParts<'_> {
    /// The numbers of this record with `value`.
    #[inline]
    pub fn found_with(self, value: Value) -> Found {
        let RecordParts { create_revision, mod_revision, version, .. } = self;
        Found { value, create_revision, mod_revision, version }
    }
}

/// Makes records. It keeps its buffer for the next record, unless the buffer has become large.
#[derive(Debug, Default)]
pub struct RecordMaker {
    buffer: Vec<u8>,
}

const KEPT_BYTES: usize = 64 * 1024;
/// Enough for the header of a record, which has 40 bytes, and for a key and a value of usual sizes.
const PREFETCHED_BYTES: usize = 3 * CACHE_LINE_BYTES;

impl RecordMaker {
    /// The record of a new `key`, which is created with `value` at `revision`.
    pub fn create(&mut self, key: &[u8], value: &[u8], revision: Revision) -> Record {
        self.make(RecordMetadata::new(revision, revision, 1, key), key, value)
    }

    /// Puts `value` into `record` at `revision`. The record changes in place, without any allocation, if it is not
    /// shared and the old value has the same length. Many keys keep the length of their value, and an allocation is a
    /// large part of the work for a put.
    pub fn change(&mut self, record: &mut Record, value: &[u8], revision: Revision) {
        let about = record.next_metadata(revision);
        if !record.overwrite(about, value) {
            *record = self.make(about, record.key(), value);
        }
    }

    /// Like [`RecordMaker::change`], but `old` stays as it is.
    pub fn next_version(&mut self, old: &Record, value: &[u8], revision: Revision) -> Record {
        self.make(old.next_metadata(revision), old.key(), value)
    }

    /// A record that existed before, with all its numbers.
    pub fn restore(&mut self, parts: RecordParts<'_>) -> Record {
        let RecordParts { key, value, create_revision, mod_revision, version } = parts;
        self.make(RecordMetadata::new(create_revision, mod_revision, version, key), key, value)
    }

    fn make(&mut self, about: RecordMetadata, key: &[u8], value: &[u8]) -> Record {
        if is_kept_apart(key.len(), value.len()) {
            return self.make_apart(about, key, value);
        }
        let record = self.join(RecordLayout::Together(about), key, value);
        if self.buffer.capacity() > KEPT_BYTES {
            self.buffer = Vec::new();
        }
        record
    }

    #[inline(never)]
    fn make_apart(&mut self, about: RecordMetadata, key: &[u8], value: &[u8]) -> Record {
        self.join(RecordLayout::Apart(value.into()), &about.to_bytes(), key)
    }

    #[inline(always)]
    fn join(&mut self, header: RecordLayout, first: &[u8], second: &[u8]) -> Record {
        self.buffer.clear();
        self.buffer.extend_from_slice(first);
        self.buffer.extend_from_slice(second);
        Record(ThinArc::from_header_and_slice(header, &self.buffer))
    }
}

impl Record {
    #[inline]
    fn next_metadata(&self, revision: Revision) -> RecordMetadata {
        RecordMetadata::new(self.create_revision(), revision, self.version() + 1, self.key())
    }

    /// The greatest version. At a million puts per second, a key reaches it after 70 years.
    pub const VERSION_MAX: u64 = RecordMetadata::VERSION_MAX;

    /// Prefetches as many bytes as most records have. The exact size is in the record itself, so it would have to be
    /// fetched first.
    #[inline]
    pub fn prefetch(&self) {
        prefetch(self.0.as_ptr(), PREFETCHED_BYTES);
    }

    /// Prefetches the reference count, which is the first word.
    pub fn prefetch_count(&self) {
        prefetch(self.0.as_ptr(), size_of::<usize>());
    }

    #[inline]
    pub fn key(&self) -> &[u8] {
        match &self.0.header.header {
            RecordLayout::Together(about) => &self.0.slice[..about.key_bytes()],
            RecordLayout::Apart(_) => &self.0.slice[ABOUT_BYTES..],
        }
    }

    #[inline]
    pub fn value(&self) -> &[u8] {
        match &self.0.header.header {
            RecordLayout::Together(about) => &self.0.slice[about.key_bytes()..],
            RecordLayout::Apart(value) => value,
        }
    }

    /// The revision at which the key was last created.
    #[inline]
    pub fn create_revision(&self) -> Revision {
        self.about().create_revision
    }

    /// The revision at which the value was last put.
    #[inline]
    pub fn mod_revision(&self) -> Revision {
        self.about().mod_revision
    }

    /// 1 when the key is created. Each later put adds 1.
    #[inline]
    pub fn version(&self) -> u64 {
        self.about().version()
    }

    #[inline]
    pub fn parts(&self) -> RecordParts<'_> {
        let (about, (key, value)) = match &self.0.header.header {
            RecordLayout::Together(about) => (*about, self.0.slice.split_at(about.key_bytes())),
            RecordLayout::Apart(value) => {
                (RecordMetadata::from_bytes(&self.0.slice), (&self.0.slice[ABOUT_BYTES..], &value[..]))
            }
        };
        let RecordMetadata { create_revision, mod_revision, .. } = about;
        RecordParts { key, value, create_revision, mod_revision, version: about.version() }
    }

    /// The record as a client gets it. The value shares the record's memory.
    #[inline]
    pub fn found(&self) -> Found {
        self.found_with(self.clone().into())
    }

    /// Like [`Record::found`], with a copy of at most `bytes_max` bytes of the value.
    pub fn found_cut(&self, bytes_max: usize) -> Found {
        self.found_with(self.value()[..self.value().len().min(bytes_max)].into())
    }

    fn found_with(&self, value: Value) -> Found {
        self.parts().found_with(value)
    }

    #[inline]
    fn about(&self) -> RecordMetadata {
        match &self.0.header.header {
            RecordLayout::Together(about) => *about,
            RecordLayout::Apart(_) => RecordMetadata::from_bytes(&self.0.slice),
        }
    }

    /// Returns false if the record is shared or its value has another length.
    fn overwrite(&mut self, about: RecordMetadata, value: &[u8]) -> bool {
        self.0.with_arc_mut(|record| {
            let Some(record) = Arc::get_mut(record) else { return false };
            match record.header_mut() {
                RecordLayout::Together(_) => {
                    let old = &mut record.slice_mut()[about.key_bytes()..];
                    if old.len() != value.len() {
                        return false;
                    }
                    old.copy_from_slice(value);
                    if let RecordLayout::Together(old) = record.header_mut() {
                        *old = about;
                    }
                }
                RecordLayout::Apart(old) if old.len() == value.len() => {
                    old.copy_from_slice(value);
                    record.slice_mut()[..ABOUT_BYTES].copy_from_slice(&about.to_bytes());
                }
                RecordLayout::Apart(_) => return false,
            }
            true
        })
    }
}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "b\"{}\": b\"{}\", ", self.key().escape_ascii(), self.value().escape_ascii())?;
        write!(f, "created at {}, put at {}, version {}", self.create_revision(), self.mod_revision(), self.version())
    }
}

/// A value, and the revisions at which its key was created and last changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    pub value: Value,
    pub create_revision: Revision,
    pub mod_revision: Revision,
    /// 1 after the key was created. Each later put adds 1.
    pub version: u64,
}

impl Found {
    /// The most bytes that the value and its numbers take in an answer.
    #[doc(hidden)]
    pub fn cost_bytes(&self) -> usize {
        self.value.len() + FOUND_OVERHEAD_BYTES
    }
}

/// A value. It shares the memory of its record, or of the message that brought it.
#[derive(Clone)]
pub struct Value(ValueSource);

#[derive(Clone)]
enum ValueSource {
    Message(Bytes),
    Record(Record),
}

impl Value {
    /// Bytes that stay in memory because of this value, in addition to the value's own size. A value of a record keeps
    /// the whole record.
    #[inline]
    pub fn held_bytes(&self) -> usize {
        match &self.0 {
            ValueSource::Message(bytes) => bytes.len(),
            ValueSource::Record(record) => record.key().len() + record.value().len() + ABOUT_BYTES,
        }
    }
}

impl Deref for Value {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            ValueSource::Message(bytes) => bytes,
            ValueSource::Record(record) => record.value(),
        }
    }
}

impl AsRef<[u8]> for Value {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl From<Record> for Value {
    fn from(record: Record) -> Value {
        Value(ValueSource::Record(record))
    }
}

impl From<Bytes> for Value {
    fn from(bytes: Bytes) -> Value {
        Value(ValueSource::Message(bytes))
    }
}

impl From<Vec<u8>> for Value {
    fn from(bytes: Vec<u8>) -> Value {
        Value(ValueSource::Message(bytes.into()))
    }
}

impl From<&[u8]> for Value {
    fn from(bytes: &[u8]) -> Value {
        Value(ValueSource::Message(Bytes::copy_from_slice(bytes)))
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Value {
        Value::from(text.as_bytes())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Value {
        Value::from(text.into_bytes())
    }
}

impl From<Value> for Bytes {
    fn from(value: Value) -> Bytes {
        match value.0 {
            ValueSource::Message(bytes) => bytes,
            ValueSource::Record(_) => Bytes::from_owner(value),
        }
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "b\"{}\"", self.escape_ascii())
    }
}

impl Eq for Value {}

impl<T: AsRef<[u8]> + ?Sized> PartialEq<T> for Value {
    fn eq(&self, other: &T) -> bool {
        self[..] == *other.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use raftkv_base::limits::KEY_BYTES_MAX;

    use super::*;

    fn about(record: &Record) -> (u64, u64, u64) {
        (record.create_revision().0, record.mod_revision().0, record.version())
    }

    #[test]
    fn a_record_returns_its_key_value_and_numbers() {
        let mut maker = RecordMaker::default();
        let mut record = maker.create(b"key", b"value", Revision(3));
        assert_eq!((record.key(), record.value(), about(&record)), (&b"key"[..], &b"value"[..], (3, 3, 1)));
        for (revision, value) in [(7, &b"other"[..]), (8, b""), (9, b"longer than all"), (12, b"as long as that")] {
            let version = record.version();
            maker.change(&mut record, value, Revision(revision));
            assert_eq!((record.key(), record.value()), (&b"key"[..], value));
            assert_eq!(about(&record), (3, revision, version + 1));
        }
        assert_eq!(record, record.clone());
        assert_ne!(maker.create(b"a", b"bc", Revision(1)), maker.create(b"ab", b"c", Revision(1)));
    }

    #[test]
    fn a_record_holds_the_longest_key_and_the_greatest_numbers() {
        let revision = Revision(u64::MAX);
        for key_bytes in [0, KEY_BYTES_MAX] {
            let key = vec![0xff; key_bytes];
            let parts = RecordParts {
                key: &key,
                value: b"value",
                create_revision: revision,
                mod_revision: revision,
                version: Record::VERSION_MAX,
            };
            assert_eq!(RecordMaker::default().restore(parts).parts(), parts);
        }
    }

    #[test]
    #[should_panic = "a key of version"]
    fn a_version_does_not_overflow() {
        let mut maker = RecordMaker::default();
        let created = maker.create(b"key", b"", Revision(1));
        let mut record = maker.restore(RecordParts { version: Record::VERSION_MAX, ..created.parts() });
        maker.change(&mut record, b"", Revision(3));
    }

    #[test]
    fn a_record_changes_where_it_is_unless_somebody_else_has_it() {
        let mut maker = RecordMaker::default();
        let mut record = maker.create(b"key", b"value", Revision(1));
        let address = record.value().as_ptr();
        maker.change(&mut record, b"other", Revision(2));
        assert_eq!((record.value(), record.value().as_ptr(), about(&record)), (&b"other"[..], address, (1, 2, 2)));
        let answered = Value::from(record.clone());
        maker.change(&mut record, b"third", Revision(3));
        assert_eq!(
            (&answered[..], answered.as_ptr()),
            (&b"other"[..], address),
            "a value that was read must not change"
        );
        assert_eq!((record.value(), about(&record)), (&b"third"[..], (1, 3, 3)));
        assert_ne!(record.value().as_ptr(), address);
    }

    #[test]
    fn a_record_keeps_its_parts_while_its_value_moves_between_both_layouts() {
        let mut maker = RecordMaker::default();
        let mut record = maker.create(b"key", b"", Revision(1));
        let lengths = [1024, 1024, 1000, 900, 1024, 5, 4096];
        assert_eq!(lengths.map(|bytes| is_kept_apart(3, bytes)), [true, true, true, false, true, false, true]);
        for (version, bytes) in (2..).zip(lengths) {
            let (value, address) = (vec![version as u8; bytes], record.value().as_ptr());
            let stays = record.value().len() == bytes;
            maker.change(&mut record, &value, Revision(10 * version));
            let (create_revision, mod_revision) = (Revision(1), Revision(10 * version));
            let parts = RecordParts { key: b"key", value: &value, create_revision, mod_revision, version };
            assert_eq!(record.parts(), parts);
            assert_eq!(
                (record.key(), record.value(), about(&record)),
                (parts.key, parts.value, (1, 10 * version, version))
            );
            assert_eq!(record.value().as_ptr() == address, stays);
        }
        let answered = Value::from(record.clone());
        maker.change(&mut record, &[0; 4096], Revision(100));
        assert_eq!(answered, [8; 4096], "a value that was read must not change");
    }

    #[test]
    fn a_value_is_the_memory_that_it_came_in() {
        let record = RecordMaker::default().create(b"key", b"value", Revision(1));
        let value = Value::from(record.clone());
        assert_eq!((&value[..], value.as_ptr()), (record.value(), record.value().as_ptr()));
        let bytes = Bytes::from(value.clone());
        assert_eq!((&bytes[..], bytes.as_ptr()), (&value[..], value.as_ptr()));
        drop((record, value));
        assert_eq!(bytes, "value", "the memory stays as long as it is used");
        let message = Bytes::copy_from_slice(b"value");
        assert_eq!(Bytes::from(Value::from(message.clone())).as_ptr(), message.as_ptr());
    }

    #[test]
    fn a_value_counts_the_key_that_stays_with_it() {
        let record = RecordMaker::default().create(&[b'k'; 4096], b"", Revision(1));
        let value = Value::from(record);
        assert!(value.is_empty());
        assert!((4096..4200).contains(&value.held_bytes()), "{}", value.held_bytes());
        assert_eq!(Value::from("value").held_bytes(), 5);
    }

    #[test]
    fn the_buffer_for_a_large_record_is_freed() {
        let mut maker = RecordMaker::default();
        maker.create(b"key", &[0; 2 * KEPT_BYTES + 1], Revision(1));
        assert_eq!(maker.buffer.capacity(), 0);
        maker.create(b"key", b"value", Revision(2));
        assert!(maker.buffer.capacity() >= 8, "the next record needs no new buffer");
    }
}
