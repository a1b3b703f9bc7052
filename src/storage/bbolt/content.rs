//! Reads the content of etcd's buckets: versions of keys, revisions, leases and users. Knows nothing about raftkv's images.
//!
//! [`schema`](crate::schema) has the format.

use std::collections::BTreeMap;
use std::io::{Read, Seek};

use prost::Message;
use raftkv_base::{LeaseId, Revision};
use raftkv_disk::ImageError;

use crate::reader::{Bucket, EtcdDatabase, Extent};
use crate::schema::{
    AUTH_ENABLED_KEY, CLUSTER_VERSION_KEY, FINISHED_COMPACTION_KEY, FIRST_REVISION, KeyVersion, Lease,
    SCHEDULED_COMPACTION_KEY, bucket, decode_revision, decode_version,
};

pub fn read_version(
    database: &mut EtcdDatabase<impl Read + Seek>,
    extent: Extent,
) -> Result<KeyVersion<'_>, ImageError> {
    decode_version(database.read(extent)?)
        .ok_or_else(|| ImageError::damaged(extent.at, "a version of a key is malformed"))
}

/// Finds a bucket that every etcd has.
pub fn required_bucket(database: &mut EtcdDatabase<impl Read + Seek>, name: &str) -> Result<Bucket, ImageError> {
    let missing = || format!("it is a bbolt database without the bucket {name:?}, so it is no snapshot of etcd 3");
    database.bucket(name)?.ok_or_else(|| ImageError::Unsuitable(missing()))
}

/// A compaction can remove the newest changes if they are deletes. Then only its marks keep the revision.
pub fn least_revision(database: &mut EtcdDatabase<impl Read + Seek>) -> Result<Revision, ImageError> {
    let scheduled = compaction_mark(database, SCHEDULED_COMPACTION_KEY)?;
    Ok(compaction_mark(database, FINISHED_COMPACTION_KEY)?.max(scheduled).max(FIRST_REVISION))
}

/// A missing mark counts as revision 0.
pub fn compaction_mark(database: &mut EtcdDatabase<impl Read + Seek>, name: &str) -> Result<Revision, ImageError> {
    let meta = required_bucket(database, bucket::META)?;
    let Some(mark) = database.find(meta, name)? else { return Ok(Revision::ZERO) };
    Ok(decode_revision(database.read(mark.value)?, mark.value.at)?.0)
}

pub fn read_leases(database: &mut EtcdDatabase<impl Read + Seek>) -> Result<BTreeMap<LeaseId, Lease>, ImageError> {
    let mut leases = BTreeMap::new();
    let Some(bucket) = database.bucket(bucket::LEASE)? else { return Ok(leases) };
    let mut cursor = database.cursor(bucket)?;
    while let Some(pair) = cursor.next(database)? {
        let lease = Lease::decode(database.read(pair.value)?).ok();
        let lease = lease.filter(|lease| lease.id != 0 && pair.key == lease.id.to_be_bytes());
        let lease = lease.ok_or_else(|| ImageError::damaged(pair.value.at, "a lease is malformed"))?;
        leases.insert(LeaseId(lease.id), lease);
    }
    Ok(leases)
}

pub fn is_authentication_on(database: &mut EtcdDatabase<impl Read + Seek>) -> Result<bool, ImageError> {
    let Some(bucket) = database.bucket(bucket::AUTH)? else { return Ok(false) };
    let Some(switch) = database.find(bucket, AUTH_ENABLED_KEY)? else { return Ok(false) };
    Ok(database.read(switch.value)? == [1])
}

pub fn has_cluster_version(database: &mut EtcdDatabase<impl Read + Seek>) -> Result<bool, ImageError> {
    let Some(bucket) = database.bucket(bucket::CLUSTER)? else { return Ok(false) };
    Ok(database.find(bucket, CLUSTER_VERSION_KEY)?.is_some())
}

/// Passes each value of a bucket to `take`. A missing bucket has no values.
pub fn try_each<M: Message + Default>(
    database: &mut EtcdDatabase<impl Read + Seek>,
    bucket_name: &str,
    mut take: impl FnMut(M) -> Result<(), ImageError>,
) -> Result<(), ImageError> {
    let Some(bucket) = database.bucket(bucket_name)? else { return Ok(()) };
    let mut cursor = database.cursor(bucket)?;
    while let Some(pair) = cursor.next(database)? {
        let malformed =
            |_| ImageError::damaged(pair.value.at, format!("a value in the bucket {bucket_name} is malformed"));
        take(M::decode(database.read(pair.value)?).map_err(malformed)?)?;
    }
    Ok(())
}
