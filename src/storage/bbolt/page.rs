//! The format of the pages of bbolt, the storage engine of etcd. `reader` reads these pages, and `tree` writes them.
//!
//! ```text
//! little-endian; each page begins with this head, and continues over `overflow` further pages:
//!   0        8          10          12             16
//!   | id u64 | kind u16 | count u16 | overflow u32 | `count` elements of 16 bytes | their keys and values |
//!
//! pages 0 and 1, after the head; the page with the greater transaction id counts:
//!   16          20            24              28          32                48             56
//!   | magic u32 | version u32 | page size u32 | flags u32 | the root bucket | freelist u64 |
//!   56                    64                   72
//!   | number of pages u64 | transaction id u64 | FNV-1a u64 of the bytes 16 to 72 |
//!
//! element of a branch, kind 1:   | distance to the key u32 | key length u32 | id of the child u64 |
//! element of a leaf, kind 2:     | flags u32 | distance to the key u32 | key length u32 | value length u32 |
//! bucket, a value with flag 1:   | id of its root page u64 | sequence u64 | with root 0: a leaf, stored inline |
//! ```

use std::ops::RangeInclusive;

use raftkv_disk::ImageError;

pub const BRANCH: u16 = 1;
pub const LEAF: u16 = 2;
pub const META: u16 = 4;
pub const FREELIST: u16 = 16;
pub const BUCKET_FLAG: u32 = 1;
pub const HEAD_BYTES: u64 = 16;
pub const ELEMENT_BYTES: u64 = 16;
pub const BUCKET_BYTES: u64 = 16;
/// The used part of a meta page, including its head.
pub const META_BYTES: u64 = 80;

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;
const META_CHECKSUM_AT: usize = 72;
/// bbolt uses the page size of the machine.
const PAGE_BYTES_RANGE: RangeInclusive<u64> = 512..=1024 * 1024;

/// Whether a file with this beginning is a bbolt database. The first 20 bytes decide.
pub fn has_magic(beginning: &[u8]) -> bool {
    beginning.get(16..20) == Some(&MAGIC.to_le_bytes()[..])
}

/// The content of a meta page, without the freelist, which only bbolt needs.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Meta {
    pub page_bytes: u64,
    pub root: u64,
    pub pages: u64,
    pub transaction: u64,
}

impl Meta {
    /// Returns the bytes after the head of the page.
    pub fn encode(self, freelist_page: u64) -> Vec<u8> {
        let mut body = [MAGIC, VERSION, self.page_bytes as u32, 0].map(u32::to_le_bytes).concat();
        body.extend([self.root, 0, freelist_page, self.pages, self.transaction].map(u64::to_le_bytes).concat());
        body.extend(fnv1a(&body).to_le_bytes());
        body
    }

    /// `page` holds the first [`META_BYTES`] of the page. `at` is its offset in the file, for errors.
    pub fn decode(page: &[u8], at: u64) -> Result<Meta, ImageError> {
        if !has_magic(page) || le_u64(page, META_CHECKSUM_AT) != fnv1a(&page[HEAD_BYTES as usize..META_CHECKSUM_AT]) {
            return Err(ImageError::damaged(at, "a meta page fails its checksum"));
        }
        let version = le_u32(page, 20);
        if version != VERSION {
            let what = format!("it is a bbolt database of version {version}, and this program knows {VERSION}");
            return Err(ImageError::Unsuitable(what));
        }
        let page_bytes = u64::from(le_u32(page, 24));
        if !PAGE_BYTES_RANGE.contains(&page_bytes) || !page_bytes.is_power_of_two() {
            return Err(ImageError::damaged(at, format!("a page size of {page_bytes} bytes is impossible")));
        }
        Ok(Meta { page_bytes, root: le_u64(page, 32), pages: le_u64(page, 56), transaction: le_u64(page, 64) })
    }
}

/// The checksum of a meta page.
fn fnv1a(bytes: &[u8]) -> u64 {
    const BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0100_0000_01b3;
    bytes.iter().fold(BASIS, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(PRIME))
}

pub fn le_u32(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(*bytes[at..].first_chunk().expect("the caller has read the whole structure"))
}

pub fn le_u64(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(*bytes[at..].first_chunk().expect("the caller has read the whole structure"))
}
