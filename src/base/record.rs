//! The record that is stored under a key, and a value as clients get it.

use std::fmt;
use std::ops::Deref;

use bytes::Bytes;
use triomphe::{Arc, ThinArc};

use super::Revision;
use super::limits::{FOUND_OVERHEAD_BYTES, KEY_BYTES_MAX, OLD_VALUE_BYTES_MAX};
use super::prefetch::{CACHE_LINE_BYTES, prefetch};

/// A key with its value and revisions. Clones share one allocation, and shared memory never changes.
///
/// A record is one word, which points to a single allocation with the revisions, lengths, key and value. Tree nodes
/// keep these words side by side, so that many of them fit into a cache line. From there, the whole record is one
/// memory access away.
#[derive(Clone, PartialEq, Eq)]
pub struct Record(ThinArc<About, u8>);

/// What a record consists of.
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

/// The header of a record, in three words. With a fourth word, the program's allocator (mimalloc) would take 32 bytes
/// more for a key of 16 bytes with a value of 128 bytes.
#[derive(Clone, Copy, PartialEq, Eq)]
struct About {
    create_revision: Revision,
    mod_revision: Revision,
    /// The version, and in the lowest [`KEY_BYTES_BITS`] the length of the key.
    version_and_key_bytes: u64,
}

/// Enough bits for the length of the longest key.
const KEY_BYTES_BITS: u32 = usize::BITS - KEY_BYTES_MAX.leading_zeros();

impl About {
    /// Panics if the key is longer than [`KEY_BYTES_MAX`], or the version greater than [`Record::VERSION_MAX`].
    fn new(create_revision: Revision, mod_revision: Revision, version: u64, key: &[u8]) -> About {
        assert!(key.len() <= KEY_BYTES_MAX, "a key of {} bytes passed all checks", key.len());
        assert!(version <= Record::VERSION_MAX, "a key of version {version}");
        let version_and_key_bytes = version << KEY_BYTES_BITS | key.len() as u64;
        About { create_revision, mod_revision, version_and_key_bytes }
    }

    fn version(self) -> u64 {
        self.version_and_key_bytes >> KEY_BYTES_BITS
    }

    /// The first bytes of the record are the key, the others the value.
    fn key_bytes(self) -> usize {
        (self.version_and_key_bytes & ((1 << KEY_BYTES_BITS) - 1)) as usize
    }
}

/// Makes records. It keeps its buffer for the next record, unless the buffer has become large.
#[derive(Debug, Default)]
pub struct RecordMaker {
    buffer: Vec<u8>,
    has_exceeded_old_limit: bool,
}

const KEPT_BYTES: usize = 64 * 1024;
/// Enough for the header of a record, which has 40 bytes, and for a key and a value of usual sizes.
const PREFETCHED_BYTES: usize = 3 * CACHE_LINE_BYTES;

impl RecordMaker {
    /// The record of a new `key`, which is created with `value` at `revision`.
    pub fn create(&mut self, key: &[u8], value: &[u8], revision: Revision) -> Record {
        self.make(About::new(revision, revision, 1, key), key, value)
    }

    /// Puts `value` into `record` at `revision`. The record changes in place, without any allocation, if it is not
    /// shared and the old value has the same length. Compared with a new record for each put, this gives 1.08 to 1.12
    /// times the rate of writes, if all values have the same length.
    pub fn change(&mut self, record: &mut Record, value: &[u8], revision: Revision) {
        let about = About::new(record.create_revision(), revision, record.version() + 1, record.key());
        if !record.overwrite(about, value) {
            *record = self.make(about, record.key(), value);
        }
    }

    /// A record that existed before, with all its numbers.
    pub fn restore(&mut self, parts: RecordParts<'_>) -> Record {
        let RecordParts { key, value, create_revision, mod_revision, version } = parts;
        self.make(About::new(create_revision, mod_revision, version, key), key, value)
    }

    fn make(&mut self, about: About, key: &[u8], value: &[u8]) -> Record {
        self.buffer.clear();
        self.buffer.extend_from_slice(key);
        self.buffer.extend_from_slice(value);
        let record = Record(ThinArc::from_header_and_slice(about, &self.buffer));
        if self.buffer.capacity() > KEPT_BYTES {
            self.buffer = Vec::new();
            self.has_exceeded_old_limit |= value.len() > OLD_VALUE_BYTES_MAX;
        }
        record
    }

    /// Whether it has ever made a value above [`OLD_VALUE_BYTES_MAX`].
    pub fn has_exceeded_old_limit(&self) -> bool {
        self.has_exceeded_old_limit
    }
}

impl Record {
    /// The greatest version. At a million puts per second, a key reaches it after 70 years.
    pub const VERSION_MAX: u64 = u64::MAX >> KEY_BYTES_BITS;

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
        &self.0.slice[..self.about().key_bytes()]
    }

    #[inline]
    pub fn value(&self) -> &[u8] {
        &self.0.slice[self.about().key_bytes()..]
    }

    /// The revision at which the key was last created.
    pub fn create_revision(&self) -> Revision {
        self.about().create_revision
    }

    /// The revision at which the value was last put.
    pub fn mod_revision(&self) -> Revision {
        self.about().mod_revision
    }

    /// 1 when the key is created. Each later put adds 1.
    pub fn version(&self) -> u64 {
        self.about().version()
    }

    #[inline]
    pub fn parts(&self) -> RecordParts<'_> {
        RecordParts {
            key: self.key(),
            value: self.value(),
            create_revision: self.create_revision(),
            mod_revision: self.mod_revision(),
            version: self.version(),
        }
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

    fn about(&self) -> About {
        self.0.header.header
    }

    /// Returns false if the record is shared or its value has another length.
    fn overwrite(&mut self, about: About, value: &[u8]) -> bool {
        self.0.with_arc_mut(|record| {
            let Some(record) = Arc::get_mut(record) else { return false };
            let old = &mut record.slice_mut()[about.key_bytes()..];
            let fits = old.len() == value.len();
            if fits {
                old.copy_from_slice(value);
                *record.header_mut() = about;
            }
            fits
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
pub struct Value(Source);

#[derive(Clone)]
enum Source {
    Message(Bytes),
    Record(Record),
}

impl Value {
    /// Bytes that stay in memory because of this value, in addition to the value's own size. A value of a record keeps
    /// the whole record.
    #[inline]
    pub fn held_bytes(&self) -> usize {
        match &self.0 {
            Source::Message(bytes) => bytes.len(),
            Source::Record(record) => record.key().len() + record.value().len() + size_of::<About>(),
        }
    }
}

impl Deref for Value {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Source::Message(bytes) => bytes,
            Source::Record(record) => record.value(),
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
        Value(Source::Record(record))
    }
}

impl From<Bytes> for Value {
    fn from(bytes: Bytes) -> Value {
        Value(Source::Message(bytes))
    }
}

impl From<Vec<u8>> for Value {
    fn from(bytes: Vec<u8>) -> Value {
        Value(Source::Message(bytes.into()))
    }
}

impl From<&[u8]> for Value {
    fn from(bytes: &[u8]) -> Value {
        Value(Source::Message(Bytes::copy_from_slice(bytes)))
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
            Source::Message(bytes) => bytes,
            Source::Record(_) => Bytes::from_owner(value),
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
    use super::*;

    fn about(record: &Record) -> (u64, u64, u64) {
        (record.create_revision().0, record.mod_revision().0, record.version())
    }

    #[test]
    fn a_record_tells_what_it_was_made_of() {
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
        let place = record.value().as_ptr();
        maker.change(&mut record, b"other", Revision(2));
        assert_eq!((record.value(), record.value().as_ptr(), about(&record)), (&b"other"[..], place, (1, 2, 2)));
        let answered = Value::from(record.clone());
        maker.change(&mut record, b"third", Revision(3));
        assert_eq!((&answered[..], answered.as_ptr()), (&b"other"[..], place), "a value that was read must not change");
        assert_eq!((record.value(), about(&record)), (&b"third"[..], (1, 3, 3)));
        assert_ne!(record.value().as_ptr(), place);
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
    fn what_a_large_record_was_made_in_is_given_back() {
        let mut maker = RecordMaker::default();
        maker.create(b"key", &[0; 2 * KEPT_BYTES], Revision(1));
        assert_eq!(maker.buffer.capacity(), 0);
        maker.create(b"key", b"value", Revision(2));
        assert!(maker.buffer.capacity() >= 8, "the next record needs no new buffer");
    }
}
