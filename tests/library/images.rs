//! Backups, and the data directories that are made from them. Damage in a backup is always found, and a restored
//! node never passes for a member of the old cluster.

// The log's tests have the node that these tests back up. They can't use the crate `backup`, which is in a later layer.
#[allow(dead_code)]
#[path = "../../src/storage/disk/tests/machine.rs"]
mod machine;
#[allow(dead_code)]
#[path = "../../src/storage/disk/tests/support.rs"]
mod support;

use std::io::ErrorKind;

use raftkv::backup::{ImageReader, RestoreError, Restored, Restoring};
use raftkv::base::limits::{RESTORE_REVISION_GAP, RESTORE_REVISIONS_PER_MS};
use raftkv::base::restored_revision::RevisionFloor;
use raftkv::base::{Command, InstanceId, NodeId, Operation, Record, Revision};
use raftkv::disk::{
    DataDir, DiskOperation, ImageError, ImageHead, LoadedState, LoadingStep, MemoryDisk, OpenedLog, Wanted,
};
use raftkv::kv::RevisionError;

use self::machine::*;
use self::support::CLUSTER;

/// The last entry that [`image`] includes.
const LAST: u64 = 24;
/// The time at which it was begun.
const TAKEN_MS: u64 = 7;

/// An image as `raftkv backup` writes it: the chunks of a snapshot after another head.
fn image() -> Vec<u8> {
    let disk = MemoryDisk::new();
    let mut machine = Machine::start(&disk).unwrap();
    assert!(machine.write(LAST) && machine.snapshot_at_once());
    let snapshot = disk.contents(&snapshots_of(&disk)[0]).unwrap();
    let head = ImageHead { taken_ms: TAKEN_MS, cluster_name: "old".to_string() };
    [&head.encode()[..], &snapshot[FIRST_CHUNK..]].concat()
}

/// Returns the number of records.
fn read(image: &[u8]) -> Result<u64, ImageError> {
    let mut reader = ImageReader::open(image)?;
    let mut records = 0;
    while reader.next(|_| records += 1)? {}
    assert_eq!((reader.bytes_read(), reader.about().records), (image.len() as u64, records));
    Ok(records)
}

fn wanted() -> Wanted {
    Wanted { node: NodeId::new(7).unwrap(), cluster_name: "new".into() }
}

fn restore(disk: &MemoryDisk, image: &[u8]) -> Result<Restored, RestoreError> {
    restore_at(TAKEN_MS, disk, image)
}

fn restore_at(now_ms: u64, disk: &MemoryDisk, image: &[u8]) -> Result<Restored, RestoreError> {
    let data_dir = DataDir::on(disk.attach(), &wanted(), InstanceId(5))?;
    let floor = RevisionFloor { now_ms, above: Revision::ZERO };
    let mut restoring = Restoring::begin(ImageReader::open(image)?, data_dir, "seven:5001", settings(), floor)?;
    loop {
        if let Some(restored) = restoring.step()? {
            return Ok(restored);
        }
    }
}

/// Restores the image. Then the power fails, and the node starts.
fn restored() -> (Restored, DataDir, OpenedLog) {
    let disk = MemoryDisk::new();
    let restored = restore(&disk, &image()).unwrap();
    disk.crash();
    let data_dir = DataDir::on(disk.attach(), &wanted(), InstanceId(6)).unwrap();
    let opened = data_dir.open_log(settings(), &mut |_| {}).unwrap();
    (restored, data_dir, opened)
}

#[test]
fn every_flipped_bit_of_an_image_is_found() {
    let mut image = image();
    assert_eq!(read(&image).unwrap(), state_after(LAST).view().len() as u64);
    for bit in 0..image.len() * 8 {
        image[bit / 8] ^= 1 << (bit % 8);
        assert!(read(&image).is_err(), "bit {bit}");
        image[bit / 8] ^= 1 << (bit % 8);
    }
}

#[test]
fn no_damaged_image_is_restored() {
    let mut image = image();
    for at in (0..image.len()).step_by(53) {
        image[at] ^= 0x10;
        let refused = restore(&MemoryDisk::new(), &image);
        assert!(matches!(refused, Err(RestoreError::Image(_))), "byte {at}: {refused:?}");
        image[at] ^= 0x10;
    }
    restore(&MemoryDisk::new(), &image).unwrap();
}

#[test]
fn an_image_that_ends_too_early_or_too_late_is_damaged() {
    let image = image();
    for length in 8..image.len() {
        let refused = read(&image[..length]);
        assert!(matches!(&refused, Err(ImageError::Damaged { what, .. }) if what == "it ends early"), "{refused:?}");
    }
    for behind in [&b"\0"[..], &image[..]] {
        let refused = read(&[&image[..], behind].concat()).unwrap_err().to_string();
        assert_eq!(refused, format!("damaged at byte {}: more bytes follow its end", image.len()));
    }
}

#[test]
fn the_chunks_of_two_images_are_never_mixed() {
    let image = image();
    let other = {
        let disk = MemoryDisk::new();
        let mut machine = Machine::start(&disk).unwrap();
        assert!(machine.write(LAST + 5) && machine.snapshot_at_once());
        disk.contents(&snapshots_of(&disk)[0]).unwrap()
    };
    // Each chunk is intact, and at its position.
    let mixed = [&image[..2 * 4096], &other[FIRST_CHUNK + 4096..]].concat();
    let refused = read(&mixed).unwrap_err().to_string();
    assert_has(&refused, &["damaged at byte"]);
}

#[test]
fn a_restored_directory_is_that_of_a_new_cluster_with_the_same_records() {
    let (restored, data_dir, opened) = restored();
    assert_ne!(restored.cluster, CLUSTER, "the old nodes would talk to the new one");
    assert_eq!(data_dir.cluster_id(), Some(restored.cluster));
    assert_eq!((data_dir.format(), data_dir.instance()), (3, InstanceId(5)), "the image has level 4");
    assert_eq!((opened.report.damaged, opened.report.warnings), (Vec::new(), Vec::new()));

    let recovered = &opened.recovered;
    let last = recovered.log.start;
    assert_eq!((last.index.0, recovered.applied, recovered.log.last_index), (LAST, last.index, last.index));
    assert_eq!(recovered.hard_state.term, last.term);
    let [(_, members)] = &recovered.members[..] else { panic!("{:?}", recovered.members) };
    let [voter] = &members.voters[..] else { panic!("{members:?}") };
    assert_eq!((voter.id, voter.instance, &*voter.address), (wanted().node, Some(InstanceId(5)), "seven:5001"));
    assert_eq!((members.cluster, members.all().count()), (restored.cluster, 1));

    let LoadedState { about, store } = opened.state.expect("the node starts with the state");
    assert_eq!((about.level, about.cluster_time_ms), (4, 7 * LAST));
    let (expected, found) = (state_after(LAST).freeze(), store.freeze());
    assert!(expected.records_after(None).map(Record::parts).eq(found.records_after(None).map(Record::parts)));
    assert_eq!(restored.keys, expected.len() as u64);
}

/// The old cluster went on after the image, and its clients remember revisions that the new cluster has never had.
#[test]
fn no_revision_of_the_old_cluster_means_anything_in_the_new_cluster() {
    let (restored, _, opened) = restored();
    let old = state_after(LAST);
    let first = Revision(old.view().revision().0 + RESTORE_REVISION_GAP);
    assert_eq!(restored.revision, first);
    let mut store = opened.state.expect("the node starts with the state").store;
    for record in old.freeze().records_after(None) {
        let found = store.view().get_at(record.key(), Some(first)).unwrap().expect("the record is there");
        assert_eq!(found.parts().value, record.value());
        for asked in [record.mod_revision(), old.view().revision(), Revision(first.0 - 1)] {
            let refused = store.view().get_at(record.key(), Some(asked));
            assert_eq!(refused, Err(RevisionError::Compacted { asked, oldest: first }), "{record:?}");
        }
    }
    let operation = Operation::Delete { key: "absent".into() };
    store.apply(&Command::from(operation));
    assert_eq!(store.view().revision(), first.next());
}

/// It was the wrong backup, or the new cluster is lost, too. Its clients remember revisions, like those of the old one.
#[test]
fn a_second_restore_uses_no_revision_that_the_first_restore_can_have_reached() {
    const MINUTE_MS: u64 = 60_000;
    let image = image();
    let revision = |now_ms| restore_at(now_ms, &MemoryDisk::new(), &image).unwrap().revision;
    let first = revision(TAKEN_MS);
    let reached = Revision(first.0 + RESTORE_REVISIONS_PER_MS * MINUTE_MS);
    assert!(revision(TAKEN_MS + MINUTE_MS) >= reached);
    assert_eq!(revision(0), first, "the clock was set back");
}

#[test]
fn later_snapshots_and_other_nodes_know_the_first_readable_revision() {
    let (restored, _data_dir, mut opened) = restored();
    let store = opened.state.take().expect("the node starts with the state").store;
    let mut machine = Machine { opened, store, last: LAST, term: 1, members: members() };
    assert!(machine.write(30) && machine.snapshot_at_once());
    let parts = machine.parts();

    let mut follower = Machine::start(&MemoryDisk::new()).unwrap();
    assert!(follower.install(&parts));
    let mut loading = follower.opened.snapshots.load().unwrap();
    let state = loop {
        match loading.step().unwrap() {
            LoadingStep::More(more) => loading = *more,
            LoadingStep::Done(state, _) => break *state,
        }
    };
    assert_eq!(
        (state.about.last.index.0, state.store.view().revision()),
        (LAST + 30, Revision(restored.revision.0 + 30))
    );
    assert_eq!(state.store.view().readable_from(), restored.revision);
}

/// The commands remove the directory after an error. So here, each error only has to be one.
#[test]
fn a_disk_that_fails_or_is_full_ends_the_restore_with_an_error() {
    let image = image();
    for operation in DiskOperation::ALL {
        for kind in [ErrorKind::StorageFull, ErrorKind::Other] {
            for nth in 1.. {
                let disk = MemoryDisk::new();
                disk.fail_nth_with(operation, nth, kind);
                match restore(&disk, &image) {
                    Ok(_) => break,
                    Err(RestoreError::Directory(_)) => {}
                    Err(other) => panic!("{operation:?} {nth}: {other}"),
                }
                assert!(nth < 100, "{operation:?} never succeeds");
            }
        }
    }
}
