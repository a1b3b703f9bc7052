//! Decodes the buckets of etcd. Knows nothing about raftkv's images.
//!
//! [`raftkv_bbolt::schema`] has the format.

use std::collections::BTreeMap;
use std::io::{Read, Seek};

use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use raftkv_api::RecordParts;
use raftkv_base::{LeaseId, Revision};
use raftkv_bbolt::schema::{FIRST_REVISION, Lease, REVISION_BYTES};
use raftkv_disk::ImageError;

use super::bolt::{Bucket, Database, Extent};
use super::{be_u64, damaged};

/// etcd's clients read revisions as signed numbers, so the new cluster needs room above the snapshot.
const REVISION_MAX: u64 = 1 << 62;

/// One version of a key, within the buffer of the database. A delete has only the key.
pub(super) struct KeyVersion<'a> {
    pub record: RecordParts<'a>,
    pub lease: Option<LeaseId>,
}

pub(super) fn read_version(
    database: &mut Database<impl Read + Seek>,
    place: Extent,
) -> Result<KeyVersion<'_>, ImageError> {
    decode_version(database.read(place)?).ok_or_else(|| damaged(place.at, "a version of a key is malformed"))
}

/// Decodes a [`KeyValue`](raftkv_bbolt::schema::KeyValue). Its derived decoder would copy each value twice.
fn decode_version(mut bytes: &[u8]) -> Option<KeyVersion<'_>> {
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
    let scheduled = compaction_mark(database, "scheduledCompactRev")?;
    Ok(compaction_mark(database, "finishedCompactRev")?.max(scheduled).max(FIRST_REVISION))
}

/// A missing mark counts as revision 0.
pub(super) fn compaction_mark(database: &mut Database<impl Read + Seek>, name: &str) -> Result<Revision, ImageError> {
    let meta = required_bucket(database, "meta")?;
    let Some(mark) = database.find(meta, name)? else { return Ok(Revision::ZERO) };
    Ok(decode_revision(database.read(mark.value)?, mark.value.at)?.0)
}

pub(super) fn read_leases(database: &mut Database<impl Read + Seek>) -> Result<BTreeMap<LeaseId, Lease>, ImageError> {
    let mut leases = BTreeMap::new();
    let Some(bucket) = database.bucket("lease")? else { return Ok(leases) };
    let mut cursor = database.cursor(bucket)?;
    while let Some(pair) = cursor.next(database)? {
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

pub(super) fn has_cluster_version(database: &mut Database<impl Read + Seek>) -> Result<bool, ImageError> {
    let Some(bucket) = database.bucket("cluster")? else { return Ok(false) };
    Ok(database.find(bucket, "clusterVersion")?.is_some())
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
