//! A *survey*: the largest and the busiest groups of keys below a prefix. It travels as a routine, and `kv::survey` makes it.
//!
//! ```text
//! survey   | list of: prefix, keys, bytes, writes, reads |
//! ```

use bytes::Bytes;
use raftkv_base::limits::FOUND_OVERHEAD_BYTES;

use crate::encoding::packing::{Pack, Unpacker};

/// A group ends with one of these.
const SEPARATORS: &[u8] = b"/:";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// The first group has the surveyed prefix, and stands for all keys outside the other groups.
    pub groups: Vec<KeyGroup>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyGroup {
    pub prefix: Bytes,
    pub keys: u64,
    /// The size of the keys and values, estimated from a sample.
    pub bytes: u64,
    /// The group's part of the latest changes, and of a sample of the latest reads.
    pub writes: u64,
    pub reads: u64,
}

/// The beginning of `key` up to the first separator after a name. `key` begins with `prefix`. `None`: there is no such separator.
pub fn group_of<'a>(key: &'a [u8], prefix: &[u8]) -> Option<&'a [u8]> {
    let rest = &key[prefix.len()..];
    let name = rest.iter().position(|byte| !SEPARATORS.contains(byte))?;
    let separator = rest[name..].iter().position(|byte| SEPARATORS.contains(byte))?;
    Some(&key[..=prefix.len() + name + separator])
}

impl Survey {
    /// A survey keeps this many groups for each of its three measures.
    pub const LEADING_GROUPS: usize = 10;

    /// The most bytes that the survey takes in an answer.
    pub fn cost_bytes(&self) -> usize {
        self.groups.iter().map(|group| group.prefix.len() + FOUND_OVERHEAD_BYTES).sum()
    }

    pub(crate) fn pack<'o>(&self, out: &'o mut Vec<u8>) -> &'o mut Vec<u8> {
        out.list(&self.groups, |out, KeyGroup { prefix, keys, bytes, writes, reads }| {
            out.sized(prefix).number(*keys).number(*bytes).number(*writes).number(*reads)
        })
    }

    pub(crate) fn unpack(from: &mut Unpacker<'_>) -> Option<Survey> {
        let group = |from: &mut Unpacker<'_>| {
            let prefix = from.bytes()?;
            Some(KeyGroup {
                prefix,
                keys: from.number()?,
                bytes: from.number()?,
                writes: from.number()?,
                reads: from.number()?,
            })
        };
        Some(Survey { groups: from.list(1 + 3 * Survey::LEADING_GROUPS, group)? })
    }
}
