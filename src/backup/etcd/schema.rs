//! Decodes the buckets of etcd. Knows nothing about raftkv's images.
//!
//! [`raftkv_bbolt::schema`] has the format.

use std::collections::BTreeMap;
use std::io::{Read, Seek};

use prost::Message;
use raftkv_base::limits::LEASES_MAX;
use raftkv_base::{LeaseId, Revision};
use raftkv_bbolt::schema::{FIRST_REVISION, KeyValue, Lease, REVISION_BYTES};
use raftkv_disk::ImageError;

use super::bolt::{Bucket, Database, Extent};
use super::{be_u64, damaged};

/// etcd's clients read revisions as signed numbers, so the new cluster needs room above the snapshot.
const REVISION_MAX: u64 = 1 << 62;

pub(super) fn read_version(database: &mut Database<impl Read + Seek>, place: Extent) -> Result<KeyValue, ImageError> {
    let decoded = KeyValue::decode(database.read(place)?);
    decoded.map_err(|error| damaged(place.at, format!("a version of a key is malformed: {error}")))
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
