//! The fields of a protobuf message, without a generated struct that holds them all: [`Message`] writes them,
//! [`Reader`] reads them, and [`check_counts`] counts them before prost allocates memory for them.
//!
//! ```text
//! +----------------------+---------+
//! | number << 3 | form   | content |     numbers and lengths are varints: 7 bits a byte, the lowest first
//! +----------------------+---------+
//!
//! form 0: a number    1: 8 bytes    2: a length, then a message, bytes or text    5: 4 bytes
//! ```
//!
//! As prost does, [`Fields`] leaves out numbers that are 0 and bytes that are empty.

use std::num::NonZeroUsize;

use prost::encoding::{WireType, encoded_len_varint};
use raftkv_base::guard::{Guard, mutant};

// ---- writing -----------------------------------------------------------------------------------------------

/// A value that can write its fields, in the order of their numbers.
pub trait Message {
    fn write(&self, out: &mut impl Fields);

    /// The number of bytes that the message takes.
    #[inline(always)]
    fn length(&self) -> usize {
        let mut length = LengthCounter(0);
        self.write(&mut length);
        length.0
    }
}

/// A message with its length. Otherwise each outer message would measure it again.
pub struct Measured<M>(usize, M);

impl<M: Message> Measured<M> {
    #[inline(always)]
    pub fn new(message: M) -> Measured<M> {
        Measured(message.length(), message)
    }
}

impl<M: Message> Message for Measured<M> {
    #[inline(always)]
    fn write(&self, out: &mut impl Fields) {
        self.1.write(out);
    }

    #[inline(always)]
    fn length(&self) -> usize {
        self.0
    }
}

/// Takes the fields of a message: first to measure them, then to write them.
pub trait Fields: Sized {
    fn raw(&mut self, bytes: &[u8]);

    #[inline(always)]
    fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.raw(&[value as u8 | 0x80]);
            value >>= 7;
        }
        self.raw(&[value as u8]);
    }

    /// The content of an inner message of `_length` bytes.
    #[inline(always)]
    fn content(&mut self, _length: usize, message: &impl Message) {
        message.write(self);
    }

    #[inline(always)]
    fn number(&mut self, field: u32, value: u64) {
        if value != 0 {
            self.present_number(field, value);
        }
    }

    /// Writes a 0, too: the field is `optional`.
    #[inline(always)]
    fn present_number(&mut self, field: u32, value: u64) {
        self.varint(tag(field, WireType::Varint));
        self.varint(value);
    }

    #[inline(always)]
    fn bytes(&mut self, field: u32, value: &[u8]) {
        if !value.is_empty() {
            self.present_bytes(field, value);
        }
    }

    /// Writes empty bytes, too: the field belongs to a `oneof`.
    #[inline(always)]
    fn present_bytes(&mut self, field: u32, value: &[u8]) {
        self.varint(tag(field, WireType::LengthDelimited));
        self.varint(value.len() as u64);
        self.raw(value);
    }

    /// Writes an empty message, too.
    #[inline(always)]
    fn message(&mut self, field: u32, message: &impl Message) {
        let length = message.length();
        self.varint(tag(field, WireType::LengthDelimited));
        self.varint(length as u64);
        self.content(length, message);
    }
}

#[inline(always)]
fn tag(field: u32, form: WireType) -> u64 {
    u64::from(field << 3 | form as u32)
}

/// Writes `message` over `target`, which has exactly its length.
#[inline(always)]
pub fn write_over(target: &mut [u8], message: &impl Message) {
    let mut target = SliceWriter(target);
    message.write(&mut target);
    debug_assert!(target.0.is_empty(), "the message was measured");
}

struct LengthCounter(usize);

impl Fields for LengthCounter {
    #[inline(always)]
    fn varint(&mut self, value: u64) {
        // Most lengths and ids have one byte.
        self.0 += if value < 0x80 { 1 } else { encoded_len_varint(value) };
    }

    #[inline(always)]
    fn raw(&mut self, bytes: &[u8]) {
        self.0 += bytes.len();
    }

    #[inline(always)]
    fn content(&mut self, length: usize, _: &impl Message) {
        self.0 += length;
    }
}

/// Writes fields over zeroed bytes. That is the quickest way for small messages.
struct SliceWriter<'a>(&'a mut [u8]);

impl Fields for SliceWriter<'_> {
    #[inline(always)]
    fn raw(&mut self, bytes: &[u8]) {
        let target = self.0.split_off_mut(..bytes.len()).expect("the message was measured");
        target.copy_from_slice(bytes);
    }
}

/// Appends fields to a buffer, which spares large values the zeroing.
pub struct Append<'a>(pub &'a mut Vec<u8>);

impl Fields for Append<'_> {
    #[inline(always)]
    fn raw(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }
}

// ---- reading -----------------------------------------------------------------------------------------------

/// Reads fields that arrive in the order of their numbers, each at most once. A method returns `None` if the message is
/// malformed.
#[derive(Clone, Copy)]
pub struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    pub fn new(message: &'a [u8]) -> Reader<'a> {
        Reader(message)
    }

    /// The bytes that are not read yet.
    pub fn rest(self) -> &'a [u8] {
        self.0
    }

    /// The next field's number; 0 if it was left out.
    #[inline(always)]
    pub fn number(&mut self, field: u32) -> Option<u64> {
        self.present_number(field).map(Option::unwrap_or_default)
    }

    /// `Some(None)`: the field was left out.
    #[inline(always)]
    pub fn present_number(&mut self, field: u32) -> Option<Option<u64>> {
        if self.skip_tag(field, WireType::Varint) { varint(&mut self.0).map(Some) } else { Some(None) }
    }

    /// As [`Reader::number`], for a field of 32 bits.
    #[inline(always)]
    pub fn number_32(&mut self, field: u32) -> Option<u32> {
        self.number(field)?.try_into().ok()
    }

    /// As [`Reader::number`], for a field that is true or false.
    #[inline(always)]
    pub fn flag(&mut self, field: u32) -> Option<bool> {
        match self.number(field)? {
            0 => Some(false),
            1 => Some(true),
            _ => None,
        }
    }

    /// The next field's bytes; empty if it was left out.
    #[inline(always)]
    pub fn bytes(&mut self, field: u32) -> Option<&'a [u8]> {
        self.present_bytes(field).map(Option::unwrap_or_default)
    }

    /// `Some(None)`: the message was left out.
    #[inline(always)]
    pub fn message(&mut self, field: u32) -> Option<Option<Reader<'a>>> {
        Some(self.present_bytes(field)?.map(Reader))
    }

    /// `Some(None)`: the field was left out.
    #[inline(always)]
    pub fn present_bytes(&mut self, field: u32) -> Option<Option<&'a [u8]>> {
        if self.skip_tag(field, WireType::LengthDelimited) { delimited(&mut self.0).map(Some) } else { Some(None) }
    }

    /// The number of messages in the repeated `field` that comes next. They stay unread.
    #[inline]
    pub fn count_next(mut self, field: u32) -> Option<usize> {
        let mut count = 0;
        while self.message(field)?.is_some() {
            count += 1;
        }
        Some(count)
    }

    /// Whether the next field has this number and form.
    #[inline(always)]
    fn skip_tag(&mut self, field: u32, form: WireType) -> bool {
        let tag = tag(field, form);
        // Tags have one byte up to field 15, and two bytes up to field 2047.
        let rest = match tag < 0x80 {
            true => self.0.strip_prefix(&[tag as u8]),
            false => self.0.strip_prefix(&[tag as u8 | 0x80, (tag >> 7) as u8]),
        };
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }

    /// `None`: the message has further fields.
    #[inline(always)]
    pub fn end(self) -> Option<()> {
        self.0.is_empty().then_some(())
    }
}

/// Accepts the same numbers as `prost::encoding::decode_varint`, which takes more instructions for short numbers.
#[inline(always)]
fn varint(rest: &mut &[u8]) -> Option<u64> {
    let (value, behind) = match *rest {
        [low @ ..0x80, behind @ ..] => (u64::from(*low), behind),
        [low, high @ ..0x80, behind @ ..] => (u64::from(low & 0x7f) | u64::from(*high) << 7, behind),
        _ => {
            let (value, length) = long_varint(rest)?;
            (value, rest.get(length.get()..)?)
        }
    };
    *rest = behind;
    Some(value)
}

/// Returns the number and its length. A reference to the reader would force all callers to keep their readers in memory.
#[inline(never)]
fn long_varint(bytes: &[u8]) -> Option<(u64, NonZeroUsize)> {
    let mut value = 0;
    for at in 0..10 {
        let byte = *bytes.get(at)?;
        value |= u64::from(byte & 0x7f) << (7 * at);
        if byte < 0x80 {
            // The tenth byte holds only the highest bit.
            return (at < 9 || byte < 2).then_some((value, NonZeroUsize::new(at + 1)?));
        }
    }
    None
}

#[inline(always)]
fn delimited<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(varint(rest)?).ok()?;
    rest.split_off(..length)
}

// ---- counting ----------------------------------------------------------------------------------------------

/// One field of a message.
pub struct Field<'a> {
    pub number: u32,
    /// The content of messages, bytes and text.
    pub content: Option<&'a [u8]>,
}

/// All fields of a message in their order, up to the first malformed field. prost refuses that field, too.
pub fn fields(message: &[u8]) -> impl Iterator<Item = Field<'_>> {
    let mut rest = message;
    std::iter::from_fn(move || next_field(&mut rest))
}

fn next_field<'a>(rest: &mut &'a [u8]) -> Option<Field<'a>> {
    let tag = u32::try_from(varint(rest)?).ok()?;
    let content = match tag & 7 {
        0 => varint(rest).map(|_| None)?,
        1 => rest.split_off(..8).map(|_| None)?,
        2 => Some(delimited(rest)?),
        // The ends of a group. raftkv has no groups, and counts the fields of a group as if they stood outside of it.
        3 | 4 => None,
        5 => rest.split_off(..4).map(|_| None)?,
        _ => return None,
    };
    Some(Field { number: tag >> 3, content })
}

/// The limit on the number of elements in a repeated field.
pub struct Bound {
    /// The numbers of the fields that lead to the repeated field. The outermost is first.
    pub path: &'static [u32],
    pub elements: &'static str,
    pub max: usize,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{count} {elements}, the limit is {max}")]
pub struct TooMany {
    count: usize,
    elements: &'static str,
    max: usize,
}

/// Checks the bounds of the messages at `parents` in `message`. An element can take 2 bytes on the wire and 100 in
/// memory, so a frame of 16 MiB could make prost allocate gigabytes.
pub fn check_counts<const N: usize>(message: &[u8], parents: &[u32], bounds: [Bound; N]) -> Result<(), TooMany> {
    // An element has at least a tag, and a length or a value. An empty path matches no field.
    let can_pass = |bound: &Bound| message.len() / 2 > bound.max && !mutant(Guard::NestedCountsChecked);
    let paths = bounds.each_ref().map(|bound| if can_pass(bound) { bound.path } else { &[] });
    if paths.iter().all(|path| path.is_empty()) {
        return Ok(());
    }
    let mut counts = [0; N];
    count_below(message, parents, paths, &mut counts);
    match counts.into_iter().zip(bounds).find(|(count, bound)| *count > bound.max) {
        Some((count, Bound { elements, max, .. })) => Err(TooMany { count, elements, max }),
        None => Ok(()),
    }
}

fn count_below<const N: usize>(message: &[u8], parents: &[u32], paths: [&[u32]; N], counts: &mut [usize; N]) {
    let Some((parent, inner)) = parents.split_first() else { return count(message, paths, counts) };
    let found = fields(message).filter(|field| field.number == *parent).filter_map(|field| field.content);
    found.for_each(|content| count_below(content, inner, paths, counts));
}

/// Counts the field at the end of each path, over all its parents together.
fn count<const N: usize>(message: &[u8], paths: [&[u32]; N], counts: &mut [usize; N]) {
    for field in fields(message) {
        let mut inner: [&[u32]; N] = [&[]; N];
        for ((path, inner), count) in paths.iter().zip(&mut inner).zip(&mut *counts) {
            if let Some((number, rest)) = path.split_first()
                && *number == field.number
            {
                *count += usize::from(rest.is_empty());
                *inner = rest;
            }
        }
        if let Some(content) = field.content
            && inner.iter().any(|path| !path.is_empty())
        {
            count(content, inner, counts);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts<const N: usize>(message: &[u8], parents: &[u32], paths: [&[u32]; N]) -> [usize; N] {
        let mut counts = [0; N];
        count_below(message, parents, paths, &mut counts);
        counts
    }

    #[test]
    fn elements_are_counted_over_all_parents() {
        // 1 { 2: "", 2: "x" } 3: 300 (varint) 1 { 2: "" } 4: fixed64 5: fixed32
        let message = b"\x0a\x05\x12\x00\x12\x01x\x18\xac\x02\x0a\x02\x12\x00\x2112345678\x2d1234";
        assert_eq!(counts(message, &[], [&[1, 2], &[1], &[3], &[2], &[3, 2], &[]]), [3, 2, 1, 0, 0, 0]);
        assert_eq!(counts(message, &[1], [&[2], &[2, 1], &[1]]), [3, 0, 0]);
        assert_eq!(counts(message, &[3], [&[2]]), [0]);
        assert_eq!(fields(message).map(|field| field.number).collect::<Vec<_>>(), [1, 3, 1, 4, 5]);
    }

    #[test]
    fn one_element_above_the_limit_is_refused_however_short_the_elements_are() {
        for max in 0..10 {
            let check = |count| {
                let message = b"\x1a\x00".repeat(count);
                check_counts(&message, &[], [Bound { path: &[3], elements: "elements", max }])
            };
            assert_eq!(check(max), Ok(()));
            assert_eq!(check(max + 1), Err(TooMany { count: max + 1, elements: "elements", max }));
        }
    }

    #[test]
    fn a_malformed_field_ends_the_count() {
        for message in
            [&b"\x0a\x05ab"[..], b"\x0a\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01", b"\x0f", b"\x08", b"\x09123", b"\xff"]
        {
            assert_eq!(fields(message).count(), 0, "{message:?}");
        }
    }
}
