//! The search for a date, in directories whose leader had a wrong clock.

use std::io::Read;

use raftkv_api::protobuf::encode_envelope;
use raftkv_api::{Command, Envelope, Operation};
use raftkv_base::{ClusterId, Entry, EntryId, EntryKind, LogIndex, Members, Term};
use raftkv_disk::{ImageHead, ImageKind, SnapshotAbout};
use raftkv_kv::Store;
use raftkv_kv::apply::{Results, apply};

use super::catalog::{Catalog, PartKind, PartNamer};
use super::changes::{ChangesWriter, Checkpoint, FileStart, StoredPage};
use super::{RecoveryTarget, SearchError, SearchPurpose, state_at};
use crate::encryption::{Encryption, Keyring};
use crate::{Cancellation, ImageSource};

const HOUR_MS: u64 = 3_600_000;

/// A backup with an empty base at hour 1, one put at each of `write_hours`, and a last page at `end_hour`.
fn backup(write_hours: &[u64], end_hour: u64) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let mut namer = PartNamer::for_new_chain(folder.path(), &Catalog { parts: Vec::new() }, "a-1".into());
    let (mut store, cluster) = (Store::new(), ClusterId(7));
    let after = EntryId { index: LogIndex(1), term: Term(1) };
    let about = SnapshotAbout::new(&store.freeze(), after, 0, 0, (after.index, Members::new(cluster, vec![]).into()));
    let head = ImageHead { taken_ms: HOUR_MS, cluster_name: "a".into() };
    let mut base = Vec::new();
    ImageSource::new(&head, about, store.freeze()).read_to_end(&mut base).unwrap();
    base.splice(..head.encode().len(), head.encode_as(ImageKind::Whole));
    std::fs::write(namer.next(PartKind::RegularBase, after.index), base).unwrap();

    let start = FileStart { cluster, after, date_ms: 0, checksum: None };
    let mut writer =
        ChangesWriter::create(namer.next(PartKind::Changes, after.index), &Encryption::None, start).unwrap();
    let mut append = |store: &Store, hour: u64, entries| {
        let checkpoint = Some(Checkpoint { revision: store.view().revision(), digest: store.view().digest() });
        writer.append(&StoredPage { date_ms: hour * HOUR_MS, checkpoint, entries }).unwrap();
    };
    for (index, hour) in (2..).map(LogIndex).zip(write_hours) {
        let operations = [Operation::Put { key: "k".into(), value: "v".into() }].into();
        let command = Command { operations, ..Command::default() };
        let envelope = Envelope {
            version: command.version(),
            cluster_time_ms: 1,
            commands: vec![command],
            date_ms: hour * HOUR_MS,
            is_from_redis: false,
        };
        let entry = Entry { index, term: after.term, kind: EntryKind::Commands, data: encode_envelope(&envelope) };
        apply(&mut store, &entry, Results::Unwanted).unwrap();
        append(&store, *hour, vec![entry]);
    }
    append(&store, end_hour, Vec::new());
    folder
}

/// The revision at this hour, or the refusal.
fn restore(folder: &tempfile::TempDir, hour: u64) -> String {
    let (target, keyring) = (RecoveryTarget::Date(hour * HOUR_MS), Keyring::from_encryption(Encryption::None));
    match state_at(folder.path(), target, SearchPurpose::Keys, keyring, &Cancellation::default(), &|_| ()) {
        Ok((_, position)) => position.point.revision.to_string(),
        Err(SearchError::AmbiguousDate { first, last }) => format!("{first} or {last}"),
        Err(error) => error.to_string(),
    }
}

#[test]
fn a_date_while_the_clock_was_ahead_names_both_revisions() {
    let folder = backup(&[3, 50, 6, 8, 60], 61);
    assert_eq!([2, 5, 7, 9, 55].map(|hour| restore(&folder, hour)), ["0", "1 or 2", "1 or 3", "1 or 4", "4"]);
}

#[test]
fn the_last_page_of_an_idle_cluster_shows_that_the_clock_was_ahead() {
    assert_eq!(restore(&backup(&[3, 50], 9), 7), "1 or 2");
    assert_eq!(restore(&backup(&[3, 50], 51), 7), "1");
}

#[test]
fn a_clock_that_was_ahead_does_not_extend_the_backup() {
    assert_eq!(restore(&backup(&[3, 50, 6], 7), 50), "the backup does not have this moment");
}
