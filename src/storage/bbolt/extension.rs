//! The format of the bucket `raftkv`. Together with the bucket `key`, it holds all parts of a backup.
//!
//! ```text
//! big-endian:
//! key                        value
//! "head"                     | head of the image: 4,096 bytes | first chunk of the image, with the digest |
//! | "items" | number u64 |   | length u32 | item of the auxiliary state | ...        the numbers count from 0
//! "seal"                     SHA-256 of all pairs of the buckets auth, lease, authRoles and authUsers, in this order:
//!                            | length u32 | bucket | length u32 | key | length u32 | value | ...
//! "version"                  | 1 u32 |
//! ```
//!
//! `disk/snapshot/image` describes the image, and `kv/auxiliary.rs` describes the items.
//!
//! etcd keeps an unknown bucket for ever, and copies it into its own snapshots. The bucket is then *stale*: it could bring back a
//! removed user or a revoked lease. So a reader ignores the bucket if any of these signs shows that etcd has run:
//!
//! - The bucket `cluster` has a version. etcd sets it soon after its first election.
//! - The seal does not match, so a lease, a user or a role has changed.
//! - A change of a key, or a finished compaction, lies after the revision of the image.
//!
//! `etcdutl snapshot restore` causes none of these signs, even with `--bump-revision`.

use aws_lc_rs::digest::{Context, SHA256};

use crate::schema::bucket;

pub const BUCKET: &str = "raftkv";
pub const HEAD_KEY: &str = "head";
pub const ITEMS_PREFIX: &str = "items";
pub const SEAL_KEY: &str = "seal";
pub const VERSION_KEY: &str = "version";
pub const VERSION: u32 = 1;
pub const SEALED_BUCKETS: [&str; 4] = [bucket::AUTH, bucket::LEASE, bucket::ROLES, bucket::USERS];

/// A hash of the buckets that change without a revision. It detects changes by etcd, and no forgery.
pub struct Seal(Context);

impl Default for Seal {
    fn default() -> Seal {
        Seal(Context::new(&SHA256))
    }
}

impl Seal {
    /// Takes the pairs in the order of [`SEALED_BUCKETS`], and of their keys.
    pub fn add(&mut self, bucket: &str, key: &[u8], value: &[u8]) {
        for part in [bucket.as_bytes(), key, value] {
            self.0.update(&(part.len() as u32).to_be_bytes());
            self.0.update(part);
        }
    }

    pub fn hash(&self) -> Vec<u8> {
        self.0.clone().finish().as_ref().to_vec()
    }
}
