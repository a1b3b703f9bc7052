//! The format of the pages of bbolt, the storage engine of etcd.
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

pub const MAGIC: u32 = 0xED0C_DAED;
pub const VERSION: u32 = 2;
pub const BRANCH: u16 = 1;
pub const LEAF: u16 = 2;
pub const META: u16 = 4;
pub const FREELIST: u16 = 16;
pub const BUCKET_FLAG: u32 = 1;
pub const HEAD_BYTES: u64 = 16;
pub const ELEMENT_BYTES: u64 = 16;

/// The checksum of a meta page.
pub fn fnv1a(bytes: &[u8]) -> u64 {
    const BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0100_0000_01b3;
    bytes.iter().fold(BASIS, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(PRIME))
}
