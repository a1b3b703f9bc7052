//! The facts of etcd's database that its image does not hold.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Read, Seek};

use prost::Message;
use raftkv_bbolt::EtcdDatabase;
use raftkv_bbolt::schema::{Alarm, CORRUPT_ALARM, bucket};
use raftkv_disk::ImageError;

use super::records::invalid;
use super::v2_store::{RaftConfiguration, V2Store};

#[derive(Default)]
pub(super) struct DatabaseFacts {
    /// The database has applied at least the entries up to this index.
    pub applied: u64,
    /// The term of that entry. etcd records it from version 3.5 on.
    pub term: Option<u64>,
    pub members: V2Store,
    /// From version 3.6 on, etcd itself relies on `members`.
    pub has_current_members: bool,
    pub leases: BTreeSet<u64>,
    pub has_corrupt_alarm: bool,
}

impl DatabaseFacts {
    pub fn read(file: &File) -> Result<DatabaseFacts, ImageError> {
        DatabaseFacts::from_database(&mut EtcdDatabase::open(file, file.metadata()?.len())?)
    }

    pub fn from_database(database: &mut EtcdDatabase<impl Read + Seek>) -> Result<DatabaseFacts, ImageError> {
        let number = |bytes: &Vec<u8>| {
            <[u8; 8]>::try_from(&bytes[..]).map(u64::from_be_bytes).map_err(|_| invalid("a number is malformed"))
        };
        let is_corrupt = |key: &Vec<u8>| Alarm::decode(&key[..]).ok().is_none_or(|alarm| alarm.kind == CORRUPT_ALARM);
        let meta = database.read_bucket(bucket::META)?;
        let mut members = V2Store::from_buckets(
            &database.read_bucket(bucket::MEMBERS)?,
            &database.read_bucket(bucket::REMOVED_MEMBERS)?,
        )?;
        if let Some(json) = meta.get(&b"confState"[..]) {
            members.take_roles_from(&RaftConfiguration::from_json(json)?);
        }
        Ok(DatabaseFacts {
            applied: meta.get(&b"consistent_index"[..]).map_or(Ok(0), number)?,
            term: meta.get(&b"term"[..]).map(number).transpose()?,
            members,
            has_current_members: meta.contains_key(&b"storageVersion"[..]),
            leases: database.read_bucket(bucket::LEASE)?.keys().map(number).collect::<Result<_, _>>()?,
            has_corrupt_alarm: database.read_bucket(bucket::ALARM)?.keys().any(is_corrupt),
        })
    }
}

/// Whether etcd has only created the file, as in a first start that failed.
pub(super) fn is_unused(file: &File) -> Result<bool, ImageError> {
    let bytes = file.metadata()?.len();
    if bytes == 0 {
        return Ok(true);
    }
    let mut database = EtcdDatabase::open(file, bytes)?;
    let is_empty = |name| database.read_bucket(name).is_ok_and(|bucket| bucket.is_empty());
    Ok([bucket::MEMBERS, bucket::LEASE, bucket::USERS, bucket::KEY].into_iter().all(is_empty))
}
