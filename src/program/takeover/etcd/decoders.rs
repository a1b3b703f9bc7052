//! Runs the decoders of etcd's files on bytes in memory, for `tests/fuzz`.

use std::io::Cursor;
use std::path::Path;

use bytes::Bytes;
use prost::Message;
use raftkv_api::{Command, Operation};
use raftkv_bbolt::EtcdDatabase;
use raftkv_kv::Store;

use super::database::DatabaseFacts;
use super::records::{WalRecord, read_records};
use super::replay::LogReplay;
use super::unapplied::{EtcdState, first_unapplied};
use super::v2_store::V2Store;
use super::wal::EtcdLog;

/// The records of a log without their frames, so that a changed record passes no checksum.
#[derive(Message)]
struct UnframedLog {
    #[prost(message, repeated, tag = "1")]
    records: Vec<WalRecord>,
    /// The applied index of the database.
    #[prost(uint64, tag = "2")]
    applied: u64,
}

/// The data of the records in the first file of a log. `None`: the file is damaged.
pub fn log_file(bytes: &[u8]) -> Option<Vec<Bytes>> {
    let mut data = Vec::new();
    let end = read_records(bytes, &mut None, |record| {
        data.push(record.data);
        Ok(())
    });
    end.ok().map(|_| data)
}

/// Replays an `UnframedLog` beside a database with the key `a` and lease 7. Returns whether the log is accepted.
pub fn log_records(bytes: &[u8]) -> bool {
    let Ok(UnframedLog { records, applied }) = UnframedLog::decode(bytes) else { return false };
    let mut log = EtcdLog::new(applied);
    let facts = DatabaseFacts { applied, ..DatabaseFacts::default() };
    let replay = LogReplay { wal_dir: Path::new("wal"), snap_dir: Path::new("snap"), facts: &facts };
    if records.into_iter().any(|record| log.add(record).is_err())
        || replay.committed_store(&mut log, |_| Ok(None)).is_err()
    {
        return false;
    }
    assert!(
        log.term_ends.is_sorted_by(|one, next| one.index < next.index),
        "the choice of the database relies on this order"
    );
    let mut keys = Store::new();
    let operations = vec![Operation::Put { key: "a".into(), value: "1".into() }].into();
    keys.apply(&Command { operations, ..Command::default() });
    let state = EtcdState { keys: keys.view(), leases: [7].into(), has_authentication: false };
    let first = first_unapplied(&log.effects, log.commit.max(applied), &state);
    assert!(first <= Some(log.last_index()), "the first unapplied entry is in the log");
    true
}

/// Whether the bytes are a file `*.snap`, or its content without the checksum.
pub fn snap_file(bytes: &[u8]) -> bool {
    let bytes = Bytes::copy_from_slice(bytes);
    V2Store::from_snapshot(bytes.clone()).is_ok() || V2Store::from_snapshot_content(bytes).is_ok()
}

/// Whether the members, the alarms and the applied index of a database can be read.
pub fn database_facts(bytes: &[u8]) -> bool {
    EtcdDatabase::open(Cursor::new(bytes), bytes.len() as u64)
        .and_then(|mut database| DatabaseFacts::from_database(&mut database))
        .is_ok()
}
