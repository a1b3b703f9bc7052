//! The format of etcd's buckets.
//!
//! ```text
//! big-endian:
//! bucket     key                                                                  value
//! key        | revision u64 | "_" | number in the revision u64 | "t" for a delete |  KeyValue, in protobuf
//! lease      | id u64 |                                                           Lease, in protobuf
//! meta       "scheduledCompactRev", "finishedCompactRev"                          | revision u64 | "_" | 0 u64 |
//! auth       "authEnabled"                                                        one byte, 1 for on
//!            "authRevision"                                                       u64, from 1
//! authUsers  a name                                                               User, in protobuf
//! authRoles  a name                                                               Role, in protobuf
//! cluster    "clusterVersion"                                                     text, set by the first leader
//! ```

use prost::Message;
use raftkv_api::RecordParts;
use raftkv_base::{LeaseId, Revision};

pub const REVISION_BYTES: usize = 17;
/// A new etcd has this revision before its first write.
pub const FIRST_REVISION: Revision = Revision(1);

/// Encodes the key of a put, or a mark of compaction.
pub(crate) fn encode_revision(revision: Revision, number: u64) -> [u8; REVISION_BYTES] {
    let mut bytes = [b'_'; REVISION_BYTES];
    bytes[..8].copy_from_slice(&revision.0.to_be_bytes());
    bytes[9..].copy_from_slice(&number.to_be_bytes());
    bytes
}

/// One version of a key. For a delete, etcd stores only the key. etcd declares the numbers as signed.
#[derive(Message)]
pub struct KeyValue {
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    #[prost(uint64, tag = "2")]
    pub create_revision: u64,
    #[prost(uint64, tag = "3")]
    pub mod_revision: u64,
    #[prost(uint64, tag = "4")]
    pub version: u64,
    #[prost(bytes = "vec", tag = "5")]
    pub value: Vec<u8>,
    #[prost(uint64, tag = "6")]
    pub lease: u64,
}

impl KeyValue {
    pub fn record(&self) -> RecordParts<'_> {
        RecordParts {
            key: &self.key,
            value: &self.value,
            create_revision: Revision(self.create_revision),
            mod_revision: Revision(self.mod_revision),
            version: self.version,
        }
    }

    pub fn lease(&self) -> Option<LeaseId> {
        (self.lease != 0).then_some(LeaseId(self.lease))
    }
}

#[derive(Message)]
pub struct Lease {
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(int64, tag = "2")]
    pub ttl_s: i64,
    /// 0 unless etcd has written a checkpoint of the lease.
    #[prost(int64, tag = "3")]
    pub remaining_s: i64,
}

#[derive(Message)]
pub struct User {
    #[prost(bytes = "vec", tag = "1")]
    pub name: Vec<u8>,
    /// A hash of bcrypt, or nothing.
    #[prost(bytes = "vec", tag = "2")]
    pub password: Vec<u8>,
    #[prost(bytes = "vec", repeated, tag = "3")]
    pub roles: Vec<Vec<u8>>,
    #[prost(message, optional, tag = "4")]
    pub options: Option<UserOptions>,
}

#[derive(Message)]
pub struct UserOptions {
    #[prost(bool, tag = "1")]
    pub no_password: bool,
}

#[derive(Message)]
pub struct Role {
    #[prost(bytes = "vec", tag = "1")]
    pub name: Vec<u8>,
    #[prost(message, repeated, tag = "2")]
    pub permissions: Vec<KeyPermission>,
}

#[derive(Message)]
pub struct KeyPermission {
    #[prost(int32, tag = "1")]
    pub kind: i32,
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    pub range_end: Vec<u8>,
}
