//! The values in routines and in the auxiliary state of a snapshot, as bytes. Pure.
//!
//! ```text
//! number   | u64, big-endian |
//! bytes    | length u32 | content |
//! option   | 0 |  or  | 1 | value |
//! list     | count as a number | value | ... |
//! found    | value | create revision | mod revision | version |
//! page     | content, one byte | list of: key, found | count | option: next key |
//! range    | start | option: end |
//! scan     | range | order, one byte | content, one byte | limit |
//! ```

use bytes::Bytes;
use raftkv_base::Revision;
use raftkv_base::limits::TRANSACTION_KEYS_MAX;

use crate::{Found, KeyRange, Order, Scan, ScanContent, ScanPage};

/// Appends values to a buffer.
pub trait Pack {
    fn raw(&mut self, bytes: &[u8]) -> &mut Self;

    #[inline(always)]
    fn tag(&mut self, tag: u8) -> &mut Self {
        self.raw(&[tag])
    }

    #[inline(always)]
    fn number(&mut self, number: u64) -> &mut Self {
        self.raw(&number.to_be_bytes())
    }

    #[inline(always)]
    fn sized(&mut self, bytes: &[u8]) -> &mut Self {
        self.raw(&u32::try_from(bytes.len()).expect("keys and values are bounded").to_be_bytes()).raw(bytes)
    }

    fn option<T>(&mut self, value: Option<T>, pack: impl FnOnce(&mut Self, T) -> &mut Self) -> &mut Self {
        match value {
            Some(value) => pack(self.tag(1), value),
            None => self.tag(0),
        }
    }

    fn list<'v, T>(
        &mut self,
        values: &'v [T],
        pack: impl for<'o> Fn(&'o mut Self, &'v T) -> &'o mut Self,
    ) -> &mut Self {
        values.iter().fold(self.number(values.len() as u64), pack)
    }

    #[inline(always)]
    fn signed(&mut self, number: i64) -> &mut Self {
        self.number(number.cast_unsigned())
    }

    fn found(&mut self, found: &Found) -> &mut Self {
        self.sized(&found.value).number(found.create_revision.0).number(found.mod_revision.0).number(found.version)
    }

    fn page(&mut self, ScanPage { content, pairs, count, next }: &ScanPage) -> &mut Self {
        self.tag(*content as u8).list(pairs, |out, (key, found)| out.sized(key).found(found));
        self.number(*count).option(next.as_deref(), Pack::sized)
    }

    fn range(&mut self, range: &KeyRange) -> &mut Self {
        self.sized(&range.start).option(range.end.as_deref(), Pack::sized)
    }

    fn scan(&mut self, Scan { range, order, content, limit }: &Scan) -> &mut Self {
        self.range(range).tag(*order as u8).tag(*content as u8).number(*limit)
    }
}

impl Pack for Vec<u8> {
    #[inline(always)]
    fn raw(&mut self, bytes: &[u8]) -> &mut Self {
        self.extend_from_slice(bytes);
        self
    }
}

/// Takes values off the front of some bytes. Each method returns `None` if the bytes are malformed.
pub struct Unpacker<'a>(pub &'a [u8]);

impl<'a> Unpacker<'a> {
    #[inline]
    pub fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }

    #[inline]
    pub fn tag(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    pub fn flag(&mut self) -> Option<bool> {
        self.tag().filter(|tag| *tag <= 1).map(|tag| tag == 1)
    }

    #[inline]
    pub fn number(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }

    #[inline]
    pub fn sized(&mut self) -> Option<&'a [u8]> {
        let length = u32::from_be_bytes(self.array()?);
        self.0.split_off(..length as usize)
    }

    pub fn option<T>(&mut self, unpack: impl FnOnce(&mut Self) -> Option<T>) -> Option<Option<T>> {
        if self.flag()? { unpack(self).map(Some) } else { Some(None) }
    }

    /// Refuses a list of more than `count_max` values.
    pub fn list<T>(&mut self, count_max: usize, unpack: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let count = self.number().filter(|count| *count <= count_max as u64)?;
        (0..count).map(|_| unpack(self)).collect()
    }

    #[inline]
    pub fn signed(&mut self) -> Option<i64> {
        self.number().map(u64::cast_signed)
    }

    pub fn revision(&mut self) -> Option<Revision> {
        self.number().map(Revision)
    }

    pub fn bytes(&mut self) -> Option<Bytes> {
        self.sized().map(Bytes::copy_from_slice)
    }

    pub fn found(&mut self) -> Option<Found> {
        let value = self.sized()?.into();
        Some(Found {
            value,
            create_revision: self.revision()?,
            mod_revision: self.revision()?,
            version: self.number()?,
        })
    }

    pub fn page(&mut self) -> Option<ScanPage> {
        Some(ScanPage {
            content: ScanContent::from_number(self.tag()?.into())?,
            pairs: self.list(TRANSACTION_KEYS_MAX, |from| Some((from.bytes()?, from.found()?)))?,
            count: self.number()?,
            next: self.option(Unpacker::bytes)?,
        })
    }

    pub fn range(&mut self) -> Option<KeyRange> {
        Some(KeyRange { start: self.bytes()?, end: self.option(Unpacker::bytes)? })
    }

    pub fn scan(&mut self) -> Option<Scan> {
        let (range, order) = (self.range()?, if self.flag()? { Order::Descending } else { Order::Ascending });
        Some(Scan { range, order, content: ScanContent::from_number(self.tag()?.into())?, limit: self.number()? })
    }

    /// Returns `value` if no bytes are left.
    pub fn end<T>(self, value: T) -> Option<T> {
        self.0.is_empty().then_some(value)
    }
}
