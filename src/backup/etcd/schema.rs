//! Decodes the buckets of etcd. Knows nothing about raftkv's images.
//!
//! ```text
//! big-endian:
//! bucket     key                                                                  value
//! key        | revision u64 | "_" | number in the revision u64 | "t" for a delete |  KeyValue, in protobuf
//! lease      | id u64 |                                                           Lease, in protobuf
//! meta       "scheduledCompactRev", "finishedCompactRev"                          | revision u64 | "_" | 0 u64 |
//! auth       "authEnabled"                                                        one byte, 1 for on
//! authUsers  a name                                                               User, in protobuf
//! authRoles  a name                                                               Role, in protobuf
//! ```

use std::collections::BTreeMap;
use std::io::{Read, Seek};

use prost::Message;
use raftkv_api::RecordParts;
use raftkv_base::limits::LEASES_MAX;
use raftkv_base::{LeaseId, Revision};
use raftkv_disk::ImageError;

use super::bolt::{Bucket, Database, Extent};
use super::{be_u64, damaged};

const REVISION_BYTES: usize = 17;
/// etcd's clients read revisions as signed numbers, so the new cluster needs room above the snapshot.
const REVISION_MAX: u64 = 1 << 62;
/// A new etcd has this revision before its first write.
const FIRST_REVISION: Revision = Revision(1);

/// One version of a key. For a delete, etcd stores only the key. etcd declares the numbers as signed.
#[derive(Message)]
pub(super) struct KeyValue {
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    #[prost(uint64, tag = "2")]
    create_revision: u64,
    #[prost(uint64, tag = "3")]
    mod_revision: u64,
    #[prost(uint64, tag = "4")]
    version: u64,
    #[prost(bytes = "vec", tag = "5")]
    value: Vec<u8>,
    #[prost(uint64, tag = "6")]
    lease: u64,
}

impl KeyValue {
    pub fn read(database: &mut Database<impl Read + Seek>, place: Extent) -> Result<KeyValue, ImageError> {
        let decoded = KeyValue::decode(database.read(place)?);
        decoded.map_err(|error| damaged(place.at, format!("a version of a key is malformed: {error}")))
    }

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
pub(super) struct Lease {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(int64, tag = "2")]
    pub ttl_s: i64,
    /// 0 unless etcd has written a checkpoint of the lease.
    #[prost(int64, tag = "3")]
    pub remaining_s: i64,
}

pub(super) enum ChangeKind {
    Put,
    Delete,
}

/// Decodes a key of the bucket `key`, or a mark of compaction. `at` is the place for an error.
pub(super) fn decode_revision(bytes: &[u8], at: u64) -> Result<(Revision, ChangeKind), ImageError> {
    let kind = match bytes.split_at_checked(REVISION_BYTES) {
        Some((numbers, [])) if numbers[8] == b'_' => ChangeKind::Put,
        Some((numbers, [b't'])) if numbers[8] == b'_' => ChangeKind::Delete,
        _ => return Err(damaged(at, "a revision is malformed")),
    };
    let revision = be_u64(bytes, 0);
    if revision > REVISION_MAX {
        return Err(damaged(at, format!("the revision {revision} is impossible")));
    }
    Ok((Revision(revision), kind))
}

/// Finds a bucket that every etcd has.
pub(super) fn required_bucket(database: &mut Database<impl Read + Seek>, name: &str) -> Result<Bucket, ImageError> {
    let missing = || format!("it is a bbolt database without the bucket {name:?}, so it is no snapshot of etcd 3");
    database.bucket(name)?.ok_or_else(|| ImageError::Unsuitable(missing()))
}

/// A compaction can remove the newest changes if they are deletes. Then only its marks keep the revision.
pub(super) fn least_revision(database: &mut Database<impl Read + Seek>) -> Result<Revision, ImageError> {
    let meta = required_bucket(database, "meta")?;
    let mut least = FIRST_REVISION;
    for name in ["scheduledCompactRev", "finishedCompactRev"] {
        if let Some(mark) = database.find(meta, name)? {
            least = least.max(decode_revision(database.read(mark.value)?, mark.value.at)?.0);
        }
    }
    Ok(least)
}

pub(super) fn read_leases(database: &mut Database<impl Read + Seek>) -> Result<BTreeMap<LeaseId, Lease>, ImageError> {
    let mut leases = BTreeMap::new();
    let Some(bucket) = database.bucket("lease")? else { return Ok(leases) };
    let mut cursor = database.cursor(bucket)?;
    while let Some(pair) = cursor.next(database)? {
        if leases.len() == LEASES_MAX {
            return Err(ImageError::Unsuitable(format!(
                "it has more than {LEASES_MAX} leases, which is raftkv's limit; revoke some in etcd, and save a new \
                 snapshot"
            )));
        }
        let lease = Lease::decode(database.read(pair.value)?).ok();
        let lease = lease.filter(|lease| lease.id != 0 && pair.key == lease.id.to_be_bytes());
        let lease = lease.ok_or_else(|| damaged(pair.value.at, "a lease is malformed"))?;
        leases.insert(LeaseId(lease.id), lease);
    }
    Ok(leases)
}

pub(super) fn is_authentication_on(database: &mut Database<impl Read + Seek>) -> Result<bool, ImageError> {
    let Some(bucket) = database.bucket("auth")? else { return Ok(false) };
    let Some(switch) = database.find(bucket, "authEnabled")? else { return Ok(false) };
    Ok(database.read(switch.value)? == [1])
}

#[derive(Message)]
pub(super) struct User {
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
pub(super) struct UserOptions {
    #[prost(bool, tag = "1")]
    pub no_password: bool,
}

#[derive(Message)]
pub(super) struct Role {
    #[prost(bytes = "vec", tag = "1")]
    pub name: Vec<u8>,
    #[prost(message, repeated, tag = "2")]
    pub permissions: Vec<KeyPermission>,
}

#[derive(Message)]
pub(super) struct KeyPermission {
    #[prost(int32, tag = "1")]
    pub kind: i32,
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    pub range_end: Vec<u8>,
}

/// Passes each value of a bucket to `take`. A missing bucket has no values.
pub(super) fn try_each<M: Message + Default>(
    database: &mut Database<impl Read + Seek>,
    bucket_name: &str,
    mut take: impl FnMut(M) -> Result<(), ImageError>,
) -> Result<(), ImageError> {
    let Some(bucket) = database.bucket(bucket_name)? else { return Ok(()) };
    let mut cursor = database.cursor(bucket)?;
    while let Some(pair) = cursor.next(database)? {
        let malformed = |_| damaged(pair.value.at, format!("a value in the bucket {bucket_name} is malformed"));
        take(M::decode(database.read(pair.value)?).map_err(malformed)?)?;
    }
    Ok(())
}
