//! The format of etcd's buckets: their names, their keys and their messages. The reader and the writer share it.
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
//! alarm      Alarm, in protobuf                                                   nothing
//! ```
//!
//! etcd stores some messages of its API unchanged. Their generated code is in [`mvccpb`] and [`authpb`], and the crate `etcd`
//! uses it too. The other messages occur only in the database, so no file in `proto` has them.
//!
//! The members are stored as JSON, as in etcd's v2 store. `takeover/etcd/v2_store.rs` reads both.

#[rustfmt::skip]
#[allow(clippy::all)]
pub mod authpb;
#[rustfmt::skip]
#[allow(clippy::all)]
pub mod mvccpb;

use authpb::{Permission, UserAddOptions};
use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use raftkv_api::RecordParts;
use raftkv_base::{LeaseId, Revision};
use raftkv_disk::ImageError;

/// The names of etcd's buckets.
pub mod bucket {
    pub const KEY: &str = "key";
    pub const LEASE: &str = "lease";
    pub const META: &str = "meta";
    pub const AUTH: &str = "auth";
    pub const USERS: &str = "authUsers";
    pub const ROLES: &str = "authRoles";
    pub const CLUSTER: &str = "cluster";
    pub const ALARM: &str = "alarm";
    pub const MEMBERS: &str = "members";
    pub const REMOVED_MEMBERS: &str = "members_removed";
}

pub const SCHEDULED_COMPACTION_KEY: &str = "scheduledCompactRev";
pub const FINISHED_COMPACTION_KEY: &str = "finishedCompactRev";
pub(crate) const AUTH_ENABLED_KEY: &str = "authEnabled";
pub(crate) const AUTH_REVISION_KEY: &str = "authRevision";
pub(crate) const CLUSTER_VERSION_KEY: &str = "clusterVersion";

const REVISION_BYTES: usize = 17;
/// A new etcd has this revision before its first write.
pub const FIRST_REVISION: Revision = Revision(1);
/// etcd's clients read revisions as signed numbers, so the new cluster needs headroom above the snapshot.
const REVISION_MAX: u64 = 1 << 62;
/// The kind of the alarm CORRUPT, in the bucket `alarm` and in the log.
pub const CORRUPT_ALARM: i32 = 2;

/// Encodes the key of a put, or a mark of compaction.
pub(crate) fn encode_revision(revision: Revision, number: u64) -> [u8; REVISION_BYTES] {
    let mut bytes = [b'_'; REVISION_BYTES];
    bytes[..8].copy_from_slice(&revision.0.to_be_bytes());
    bytes[9..].copy_from_slice(&number.to_be_bytes());
    bytes
}

pub enum ChangeKind {
    Put,
    Delete,
}

/// Decodes a key of the bucket `key`, or a mark of compaction. `at` is its offset in the file, for errors.
pub fn decode_revision(bytes: &[u8], at: u64) -> Result<(Revision, ChangeKind), ImageError> {
    let kind = match bytes.split_at_checked(REVISION_BYTES) {
        Some((numbers, [])) if numbers[8] == b'_' => ChangeKind::Put,
        Some((numbers, [b't'])) if numbers[8] == b'_' => ChangeKind::Delete,
        _ => return Err(ImageError::damaged(at, "a revision is malformed")),
    };
    let revision = u64::from_be_bytes(*bytes.first_chunk().expect("the length is checked above"));
    if revision > REVISION_MAX {
        return Err(ImageError::damaged(at, format!("the revision {revision} is impossible")));
    }
    Ok((Revision(revision), kind))
}

/// One version of a key, within the buffer of the database. A delete has only the key.
pub struct KeyVersion<'a> {
    pub record: RecordParts<'a>,
    pub lease: Option<LeaseId>,
}

/// Decodes a [`KeyValue`](mvccpb::KeyValue) in place. Its generated decoder would copy each value.
pub(crate) fn decode_version(mut bytes: &[u8]) -> Option<KeyVersion<'_>> {
    let (create_revision, mod_revision) = (Revision::ZERO, Revision::ZERO);
    let mut record = RecordParts { key: &[], value: &[], create_revision, mod_revision, version: 0 };
    let mut lease = 0;
    while !bytes.is_empty() {
        match decode_key(&mut bytes).ok()? {
            (1, WireType::LengthDelimited) => record.key = take_sized(&mut bytes)?,
            (2, WireType::Varint) => record.create_revision = Revision(decode_varint(&mut bytes).ok()?),
            (3, WireType::Varint) => record.mod_revision = Revision(decode_varint(&mut bytes).ok()?),
            (4, WireType::Varint) => record.version = decode_varint(&mut bytes).ok()?,
            (5, WireType::LengthDelimited) => record.value = take_sized(&mut bytes)?,
            (6, WireType::Varint) => lease = decode_varint(&mut bytes).ok()?,
            (1..=6, _) => return None,
            (field, wire_type) => skip_field(wire_type, field, &mut bytes, DecodeContext::default()).ok()?,
        }
    }
    Some(KeyVersion { record, lease: (lease != 0).then_some(LeaseId(lease)) })
}

fn take_sized<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(decode_varint(bytes).ok()?).ok()?;
    bytes.split_off(..length)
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
    pub options: Option<UserAddOptions>,
}

#[derive(Message)]
pub struct Role {
    #[prost(bytes = "vec", tag = "1")]
    pub name: Vec<u8>,
    #[prost(message, repeated, tag = "2")]
    pub permissions: Vec<Permission>,
}

/// A key of the bucket `alarm`, without the member that has raised the alarm.
#[derive(Message)]
pub struct Alarm {
    #[prost(int32, tag = "2")]
    pub kind: i32,
}
