//! Reads the bucket `raftkv` of a snapshot that raftkv has written. [`raftkv_bbolt::extension`] has the format, and the signs of a
//! stale bucket.

use std::io::{Read, Seek};

use raftkv_api::packing::Unpacker;
use raftkv_base::Revision;
use raftkv_bbolt::extension::{BUCKET, HEAD_KEY, ITEMS_PREFIX, SEAL_KEY, SEALED_BUCKETS, Seal, VERSION, VERSION_KEY};
use raftkv_bbolt::schema::{FINISHED_COMPACTION_KEY, FIRST_REVISION};
use raftkv_bbolt::{Bucket, EtcdDatabase, content};
use raftkv_disk::{ImageError, ImageHead, SnapshotAbout};
use raftkv_kv::{BackupItem, BadRecord, Digest};

use crate::image::ImageReader;

pub(super) const STALE: &str = "it came from raftkv, but etcd has run on it since; only etcd's state counts, without raftkv's \
                                earlier homes, quotas and tokens";

/// A bucket `raftkv` that describes the current state of its database.
pub(super) struct ExtensionBucket {
    bucket: Bucket,
    pub head: ImageHead,
    about: SnapshotAbout,
}

impl ExtensionBucket {
    /// `last_change` is the revision of the last put or delete of a key. `None`: the bucket is missing or stale.
    pub fn open(
        database: &mut EtcdDatabase<impl Read + Seek>,
        last_change: Revision,
    ) -> Result<Option<ExtensionBucket>, ImageError> {
        let Some(bucket) = database.bucket(BUCKET)? else { return Ok(None) };
        if content::has_cluster_version(database)? {
            return Ok(None);
        }
        if required_value(database, bucket, VERSION_KEY)? != VERSION.to_be_bytes() {
            return Err(ImageError::Unsuitable(format!(
                "its bucket {BUCKET} has another version than {VERSION}; use the version of raftkv that wrote it"
            )));
        }
        let beginning = required_value(database, bucket, HEAD_KEY)?;
        let image = ImageReader::open(&beginning[..])?;
        let compacted = content::compaction_mark(database, FINISHED_COMPACTION_KEY)?;
        let is_current = last_change.max(compacted) <= image.about().revision
            && required_value(database, bucket, SEAL_KEY)? == current_seal(database)?;
        Ok(is_current.then(|| ExtensionBucket { bucket, head: image.head().clone(), about: image.about().clone() }))
    }

    /// Passes on the items of the auxiliary state. Returns the number of leases.
    pub fn try_each_item(
        &self,
        database: &mut EtcdDatabase<impl Read + Seek>,
        mut take: impl FnMut(&[u8]) -> std::io::Result<()>,
    ) -> Result<u64, ImageError> {
        let mut leases = 0;
        let mut cursor = database.cursor(self.bucket)?;
        while let Some(pair) = cursor.next(database)? {
            if !pair.key.starts_with(ITEMS_PREFIX.as_bytes()) {
                continue;
            }
            let malformed = || ImageError::damaged(pair.value.at, BadRecord::Auxiliary.to_string());
            let mut items = Unpacker(database.read(pair.value)?);
            while !items.0.is_empty() {
                let item = items.sized().ok_or_else(malformed)?;
                leases += u64::from(matches!(BackupItem::unpack(item).ok_or_else(malformed)?, BackupItem::Lease(_)));
                take(item)?;
            }
        }
        Ok(leases)
    }

    /// The sum that all records and items must have.
    pub fn digest(&self) -> Digest {
        Digest::from_state(self.about.digest, self.about.revision)
    }

    /// Describes the state in a database with this revision, which `--bump-revision` may have raised.
    pub fn about(&self, revision: Revision) -> SnapshotAbout {
        if revision <= self.about.revision.max(FIRST_REVISION) {
            return self.about.clone();
        }
        SnapshotAbout { revision, readable_from: revision, digest: self.digest().at(revision), ..self.about.clone() }
    }
}

fn required_value(
    database: &mut EtcdDatabase<impl Read + Seek>,
    bucket: Bucket,
    key: &str,
) -> Result<Vec<u8>, ImageError> {
    let pair = database
        .find(bucket, key)?
        .ok_or_else(|| ImageError::damaged(0, format!("its bucket {BUCKET} lacks the key {key}")))?;
    Ok(database.read(pair.value)?.to_vec())
}

fn current_seal(database: &mut EtcdDatabase<impl Read + Seek>) -> Result<Vec<u8>, ImageError> {
    let mut seal = Seal::default();
    for name in SEALED_BUCKETS {
        let Some(bucket) = database.bucket(name)? else { continue };
        let mut cursor = database.cursor(bucket)?;
        while let Some(pair) = cursor.next(database)? {
            seal.add(name, &pair.key, database.read(pair.value)?);
        }
    }
    Ok(seal.hash())
}
