//! The values in the annex of a snapshot, as bytes. Pure.
//!
//! ```text
//! number   | u64, big-endian |
//! bytes    | length u32 | content |
//! option   | 0 |  or  | 1 | value |
//! list     | count as a number | value | ... |
//! ```

/// Appends values to a buffer.
pub trait Pack {
    fn raw(&mut self, bytes: &[u8]) -> &mut Self;

    fn tag(&mut self, tag: u8) -> &mut Self {
        self.raw(&[tag])
    }

    fn number(&mut self, number: u64) -> &mut Self {
        self.raw(&number.to_be_bytes())
    }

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
}

impl Pack for Vec<u8> {
    fn raw(&mut self, bytes: &[u8]) -> &mut Self {
        self.extend_from_slice(bytes);
        self
    }
}

/// Takes values off the front of some bytes. Each method returns `None` if the bytes are malformed.
pub struct Unpacker<'a>(pub &'a [u8]);

impl<'a> Unpacker<'a> {
    pub fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }

    pub fn tag(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    pub fn flag(&mut self) -> Option<bool> {
        self.tag().filter(|tag| *tag <= 1).map(|tag| tag == 1)
    }

    pub fn number(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }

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

    /// Returns `value` if no bytes are left.
    pub fn end<T>(self, value: T) -> Option<T> {
        self.0.is_empty().then_some(value)
    }
}
