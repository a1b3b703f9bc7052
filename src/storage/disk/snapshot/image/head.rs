//! The first block of an image. Pure.
//!
//! ```text
//! big-endian:
//!   0                  8             12             20                22                                4092        4096
//!   | magic "raftkvBK" | version u32 | taken at u64 | name length u16 | name of the cluster | zero ... | crc32 u32 |
//!                                     Unix time, in ms                                                  of all before
//! ```
//!
//! Each later version keeps the magic, the version and the checksum at these offsets. So a program can tell a newer version
//! from damage. The base of a continuous backup has the magic "raftkvBS".

use raftkv_base::limits::CLUSTER_NAME_BYTES_MAX;

use super::chunks::ImageError;
use crate::wal::sector::{BLOCK_BYTES, be_u32, be_u64};

const MAGIC: &[u8; 8] = b"raftkvBK";
const WHOLE_MAGIC: &[u8; 8] = b"raftkvBS";
const VERSION: u32 = 1;
const NAME: usize = 22;
const CHECKSUM: usize = BLOCK_BYTES as usize - 4;

/// The parts of the state that an image has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImageKind {
    /// Keys, lifetimes, leases and users.
    Backup,
    /// Also the sessions and the history, which later entries of the log depend on. This is the base of a continuous backup.
    Whole,
}

impl ImageKind {
    fn magic(self) -> &'static [u8; 8] {
        match self {
            ImageKind::Backup => MAGIC,
            ImageKind::Whole => WHOLE_MAGIC,
        }
    }
}

/// The origin of an image. Its first chunk describes the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageHead {
    /// When the image was begun: Unix time, in milliseconds.
    pub taken_ms: u64,
    pub cluster_name: String,
}

impl ImageHead {
    /// Whether a file with this beginning claims to be an image.
    pub fn has_magic(beginning: &[u8]) -> bool {
        beginning.starts_with(MAGIC)
    }

    /// The head of a backup.
    pub fn encode(&self) -> Vec<u8> {
        self.encode_as(ImageKind::Backup)
    }

    /// One block. Cuts a name that is longer than nodes allow, because it may come from another program.
    pub fn encode_as(&self, kind: ImageKind) -> Vec<u8> {
        let name = &self.cluster_name;
        let ends = 0..=name.len().min(CLUSTER_NAME_BYTES_MAX);
        let length = ends.rev().find(|end| name.is_char_boundary(*end)).unwrap_or(0);
        let mut block = Vec::with_capacity(BLOCK_BYTES as usize);
        block.extend_from_slice(kind.magic());
        block.extend_from_slice(&VERSION.to_be_bytes());
        block.extend_from_slice(&self.taken_ms.to_be_bytes());
        block.extend_from_slice(&(length as u16).to_be_bytes());
        block.extend_from_slice(&name.as_bytes()[..length]);
        block.resize(CHECKSUM, 0);
        let checksum = crc32fast::hash(&block);
        block.extend_from_slice(&checksum.to_be_bytes());
        block
    }

    /// `block` is shorter if the file is.
    pub(super) fn decode(block: &[u8], kind: ImageKind) -> Result<ImageHead, ImageError> {
        if !block.starts_with(kind.magic()) {
            return Err(ImageError::Unsuitable(describe_start(block)));
        }
        let damaged = |what: &str| ImageError::Damaged { at: 0, what: what.to_string() };
        if block.len() < BLOCK_BYTES as usize {
            return Err(damaged("it ends early"));
        }
        if be_u32(block, CHECKSUM) != crc32fast::hash(&block[..CHECKSUM]) {
            return Err(damaged("its head fails its checksum"));
        }
        let version = be_u32(block, 8);
        if version != VERSION {
            return Err(ImageError::Unsuitable(format!(
                "it has version {version}, and this program knows {VERSION}; use the version of raftkv that wrote it"
            )));
        }
        let length = usize::from(u16::from_be_bytes([block[NAME - 2], block[NAME - 1]]));
        let name = str::from_utf8(&block[NAME..NAME + length.min(CLUSTER_NAME_BYTES_MAX)]).ok();
        let taken_ms = be_u64(block, 12);
        let head = name.map(|name| ImageHead { taken_ms, cluster_name: name.to_string() });
        head.filter(|head| head.encode_as(kind) == block).ok_or_else(|| damaged("its head is not as raftkv writes it"))
    }
}

/// The program that has packed a file with this beginning.
pub fn packed_with(beginning: &[u8]) -> Option<&'static str> {
    const PACKED: [(&[u8], &str); 5] = [
        (&[0x1f, 0x8b], "gzip"),
        (&[0x28, 0xb5, 0x2f, 0xfd], "zstd"),
        (&[0xfd, b'7', b'z', b'X', b'Z'], "xz"),
        (b"BZh", "bzip2"),
        (b"PK\x03\x04", "zip"),
    ];
    PACKED.iter().find(|(known, _)| beginning.starts_with(known)).map(|(_, program)| *program)
}

/// Names the format of a file that is no image, and the way out.
fn describe_start(block: &[u8]) -> String {
    let begins = |beginnings: &[&[u8]]| beginnings.iter().any(|beginning| block.starts_with(beginning));
    let is_text = || block.iter().all(|byte| *byte >= b' ' || byte.is_ascii_whitespace());
    if let Some(program) = packed_with(block) {
        return format!("it is packed with {program}; unpack it first");
    }
    let what = match () {
        () if block.is_empty() => "it is empty",
        () if begins(&[b"age-encryption.org/", b"-----BEGIN AGE ENCRYPTED FILE-----"]) => {
            "it is encrypted with age; decrypt it first: age -d FILE | raftkv verify -"
        }
        () if begins(&[b"raftkvSS"]) => {
            "it is a snapshot from the data directory of a node; use a file of raftkv backup"
        }
        () if begins(&[WHOLE_MAGIC, b"raftkvCH"]) => "it is a part of a continuous backup; name its directory",
        () if begins(&[MAGIC]) => "it is a single backup, and no base of a continuous one",
        () if is_text() => "it is text, and no backup; raftkv import reads the text of raftkv export",
        () => "it is no backup: it does not begin like one",
    };
    what.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head() -> ImageHead {
        ImageHead { taken_ms: 1_790_000_000_123, cluster_name: "prödüction".to_string() }
    }

    fn refused(block: &[u8]) -> String {
        ImageHead::decode(block, ImageKind::Backup).expect_err("it was accepted").to_string()
    }

    #[test]
    fn a_head_survives_a_round_trip_and_any_flipped_bit_is_found() {
        for name in ["", "x", &"n".repeat(CLUSTER_NAME_BYTES_MAX), "prödüction"] {
            let head = ImageHead { cluster_name: name.to_string(), ..head() };
            assert_eq!(ImageHead::decode(&head.encode(), ImageKind::Backup).unwrap(), head);
        }
        let long = ImageHead { cluster_name: "xö".repeat(40), ..head() };
        let cut = ImageHead::decode(&long.encode(), ImageKind::Backup).unwrap().cluster_name;
        assert_eq!(cut, "xö".repeat(21) + "x");
        let block = head().encode();
        assert_eq!(block.len() as u64, BLOCK_BYTES);
        for bit in 0..block.len() * 8 {
            let mut flipped = block.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(ImageHead::decode(&flipped, ImageKind::Backup).is_err(), "bit {bit}");
        }
        for length in [MAGIC.len(), MAGIC.len() + 1, block.len() - 1] {
            assert!(refused(&block[..length]).contains("it ends early"), "{length} bytes");
        }
    }

    #[test]
    fn another_file_is_refused_by_its_name() {
        let cases: [(&[u8], &str); 12] = [
            (b"", "empty"),
            (b"age-encryption.org/v1\n", "encrypted with age"),
            (b"-----BEGIN AGE ENCRYPTED FILE-----\n", "encrypted with age"),
            (&[0x1f, 0x8b, 8, 0], "packed with gzip"),
            (&[0x28, 0xb5, 0x2f, 0xfd, 4], "packed with zstd"),
            (&[0xfd, b'7', b'z', b'X', b'Z', 0], "packed with xz"),
            (b"BZh91AY", "packed with bzip2"),
            (b"PK\x03\x04", "packed with zip"),
            (b"raftkvSS\0\0\0\x01", "data directory of a node"),
            (b"put a 1\n", "raftkv import"),
            (b"raftkvB", "it is text"),
            (&[0; 4096], "does not begin like one"),
        ];
        for (beginning, said) in cases {
            let sentence = refused(beginning);
            assert!(sentence.contains(said), "{said:?} is missing: {sentence}");
        }
    }

    #[test]
    fn a_newer_version_is_told_from_damage() {
        let mut block = head().encode();
        block[11] = 2;
        assert!(refused(&block).contains("checksum"));
        let checksum = crc32fast::hash(&block[..CHECKSUM]);
        block[CHECKSUM..].copy_from_slice(&checksum.to_be_bytes());
        assert!(refused(&block).contains("it has version 2, and this program knows 1"));
    }
}
