//! Gives other crates the raw content of etcd's small buckets, such as `meta` and `members`. Never writes.

use std::collections::BTreeMap;
use std::io::{Read, Seek};

use raftkv_disk::ImageError;

use super::bolt::Database;

/// Most bytes of a bucket that is read into memory. A larger bucket is refused.
const BUCKET_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// A database of etcd that is open for reading.
pub struct EtcdDatabase<F>(Database<F>);

impl<F: Read + Seek> EtcdDatabase<F> {
    /// The database takes the first `bytes` of `file`.
    pub fn open(file: F, bytes: u64) -> Result<EtcdDatabase<F>, ImageError> {
        Database::open(file, bytes).map(EtcdDatabase)
    }

    /// Returns all keys and values of a bucket. A missing bucket has no keys.
    pub fn read_bucket(&mut self, name: &str) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, ImageError> {
        let database = &mut self.0;
        let mut pairs = BTreeMap::new();
        let Some(bucket) = database.bucket(name)? else { return Ok(pairs) };
        let mut cursor = database.cursor(bucket)?;
        let mut bytes = 0;
        while let Some(pair) = cursor.next(database)? {
            bytes += pair.key.len() as u64 + pair.value.bytes;
            if bytes > BUCKET_BYTES_MAX {
                return Err(ImageError::Unsuitable(format!(
                    "its bucket {name} has more than {BUCKET_BYTES_MAX} bytes"
                )));
            }
            pairs.insert(pair.key, database.read(pair.value)?.to_vec());
        }
        Ok(pairs)
    }

    /// Fails if etcd has committed a transaction since [`EtcdDatabase::open`].
    pub fn check_unchanged(&mut self) -> Result<(), ImageError> {
        self.0.check_unchanged()
    }
}
