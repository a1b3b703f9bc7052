//! What `raftkv inspect` says about a directory, and what a start does with it, must agree.

use std::ops::ControlFlow;

use raftkv_base::{EntryId, InstanceId, LogIndex, NodeId, Term};
use raftkv_disk::{DataDir, Inspection, MemoryDisk, OpenError, OpenedLog, Scope, SegmentState, Wanted, inspect};

use crate::machine::*;
use crate::support::{entry, hard_state, persist};

/// Inspects a disk, and checks that this changes nothing.
fn look(disk: &MemoryDisk) -> Inspection {
    let contents = || disk.files().into_iter().map(|name| (disk.contents(&name), name)).collect::<Vec<_>>();
    let before = contents();
    let found = inspect(&disk.attach(), Scope::All, &mut |done, total| assert!(done <= total, "{done} of {total}"));
    assert!(contents() == before, "the inspection has changed the disk");
    found.unwrap_or_else(|error| panic!("the disk is readable: {error}"))
}

fn refusal(found: &Inspection) -> Option<String> {
    found.refusal.as_ref().map(ToString::to_string)
}

/// The entries of the segments that are not replaced. `None` in place of the size: the entry is lost.
fn entries_of(disk: &MemoryDisk, found: &Inspection) -> Vec<(EntryId, Option<usize>)> {
    let mut entries = Vec::new();
    let all = LogIndex::ZERO..=LogIndex(u64::MAX);
    let read = found.segments.entries(&disk.attach(), &all, &mut |entry| {
        if !entry.is_replaced {
            entries.push((entry.id, entry.content.map(|(_, data)| data.len())));
        }
        ControlFlow::Continue(())
    });
    read.unwrap();
    entries
}

/// Starts a node whose log may lack entries.
fn start(disk: &MemoryDisk) -> Result<OpenedLog, OpenError> {
    let wanted = Wanted { node: NodeId::new(1).expect("it is not 0"), cluster_name: "test".into() };
    DataDir::on(disk.attach(), &wanted, InstanceId(1))?.open_log(settings(), &mut |_| {})
}

/// A node with snapshots, and entries after the last one.
fn intact_disk() -> MemoryDisk {
    let disk = disk_with_snapshots();
    assert!(Machine::start(&disk).unwrap().write(5));
    disk.kill();
    disk
}

#[test]
fn an_intact_directory_is_described() {
    let disk = intact_disk();
    let found = look(&disk);
    let machine = Machine::start(&disk).unwrap();
    assert!(found.is_intact(), "{:?}", found.damage);
    let names: Vec<String> = found.snapshots.iter().map(|snapshot| snapshot.name.clone()).collect();
    assert_eq!(names, snapshots_of(&disk));
    let log = found.log.unwrap();
    assert_eq!((log.start, log.last.index), (found.snapshots[0].last.unwrap(), LogIndex(machine.last)));
    assert_eq!((found.members.as_ref(), found.level), (Some(&members().1), Some(4)));
    let used = found.segments.iter().filter(|segment| segment.state == SegmentState::InLog);
    assert_eq!(used.filter_map(|segment| segment.entries).last().unwrap().1, log.last);
    let entries = entries_of(&disk, &found);
    assert!(entries.is_sorted() && entries.iter().all(|(_, bytes)| *bytes == Some(1000)));
    assert_eq!(entries.last().unwrap().0, log.last);
}

/// The inspection names each damage, and predicts whether the node starts.
#[test]
fn each_damaged_file_is_named_and_a_start_agrees() {
    let intact = intact_disk();
    let mut refused = 0;
    for name in intact.files() {
        let content = intact.contents(&name).unwrap();
        let is_set = |offset: &usize| content[*offset] != 0;
        let step = if content.len() > 4096 { 211 } else { 11 };
        for offset in (0..content.len()).step_by(step).filter(is_set) {
            let damaged = intact.fork();
            flip(&damaged, &name, offset);
            let found = look(&damaged);
            let location = format!("{name}, byte {offset}: {:?}", found.damage);
            assert!(found.damage.iter().any(|damage| damage.file == name), "{location}");
            match start(&damaged) {
                Ok(opened) => {
                    assert!(found.refusal.is_none(), "{location}");
                    assert_eq!(found.log.unwrap().last.index, opened.recovered.log.last_index, "{location}");
                }
                Err(error) => {
                    refused += 1;
                    assert_eq!(refusal(&found), Some(error.to_string()), "{location}");
                }
            }
        }
    }
    assert!(refused > 0, "the identity can't be repaired");
}

#[test]
fn missing_and_short_files_are_named_and_the_rest_is_still_read() {
    let intact = intact_disk();
    let last = look(&intact).log.unwrap().last;
    let newest_segment = intact.files().into_iter().rfind(|name| name.starts_with("wal/")).unwrap();
    // Without its last segment, the log seems to end before it.
    for name in intact.files().into_iter().filter(|name| *name != newest_segment) {
        let (missing, short) = (intact.fork(), intact.fork());
        missing.lose(&name);
        replace(&short, &name, &intact.contents(&name).unwrap()[..100]);
        for damaged in [missing, short] {
            let found = look(&damaged);
            let started = start(&damaged.fork()).map(|_| ()).map_err(|error| error.to_string());
            assert_eq!(refusal(&found), started.err(), "{name}");
            assert_eq!(entries_of(&damaged, &found).last(), Some(&(last, Some(1000))), "{name}");
        }
    }
}

/// Two batches in a row are damaged, and no snapshot includes them. A start gives up there.
#[test]
fn the_entries_after_damage_beyond_repair_are_still_read() {
    let disk = MemoryDisk::new();
    assert!(Machine::start(&disk).unwrap().write(60));
    disk.kill();
    let second = disk.files().into_iter().filter(|name| name.starts_with("wal/")).nth(1).unwrap();
    [3, 4].into_iter().for_each(|block| flip(&disk, &second, block * 4096));
    let found = look(&disk);
    let error = Machine::start(&disk).map(|_| ()).unwrap_err();
    assert!(matches!(error, OpenError::Damaged(_)));
    assert_eq!(refusal(&found), Some(error.to_string()));
    assert_eq!(found.log, None);
    assert!(found.damage.iter().any(|damage| damage.file == second && damage.offset == Some(3 * 4096)));
    let entries = entries_of(&disk, &found);
    let indexes: Vec<u64> = entries.iter().map(|(id, _)| id.index.0).collect();
    // The first segment has 7 entries, in a block each.
    let expected: Vec<u64> = (1..=60).filter(|index| ![10, 11].contains(index)).collect();
    assert_eq!(indexes, expected);
}

#[test]
fn an_unfinished_write_is_no_damage() {
    let disk = intact_disk();
    let last = look(&disk).log.unwrap().last;
    let has_batch = |name: &String| disk.contents(name).unwrap()[4096..].iter().any(|byte| *byte != 0);
    let segment = disk.files().into_iter().rfind(|name| name.starts_with("wal/") && has_batch(name)).unwrap();
    let end = disk.contents(&segment).unwrap().iter().rposition(|byte| *byte != 0).unwrap();
    // An entry of 1000 bytes takes three sectors. The last one was never written.
    disk.alter(&segment, end / 512 * 512, &[0; 512]);
    let found = look(&disk);
    assert!(found.is_intact(), "{:?}", found.damage);
    assert_has(&found.notes.join("\n"), &[&segment, "unfinished write"]);
    assert_eq!(found.log.unwrap().last.index, last.index.prev());
}

/// The node has found the damage and marked itself, and could not get the entry back yet.
#[test]
fn a_suspect_node_is_not_intact() {
    let disk = MemoryDisk::new();
    assert!(Machine::start(&disk).unwrap().write(20));
    disk.kill();
    let segment = "wal/0000000000000001.seg";
    flip(&disk, segment, 3 * 4096 + 700);
    let is_missing = |found: &Inspection| found.damage.iter().any(|damage| damage.what.contains("entry 3 is missing"));
    assert!(is_missing(&look(&disk)));
    start(&disk).unwrap();
    disk.kill();
    let found = look(&disk);
    let suspect_file = found.suspect_file.as_ref().expect("the start has marked the node");
    assert_eq!((suspect_file.ranges[0].file.as_str(), suspect_file.ranges[0].offset), (segment, 3 * 4096));
    assert!(is_missing(&found) && found.refusal.is_none() && !found.is_intact());
}

#[test]
fn replaced_entries_are_told_from_current_entries() {
    let disk = MemoryDisk::new();
    let mut machine = Machine::start(&disk).unwrap();
    assert!(machine.write(6));
    let later = [5, 6, 7].map(|index| entry(index, 2, 10)).to_vec();
    machine.opened.wal.persist(&[persist(Some(hard_state(2, 1)), later)]).unwrap();
    drop(machine);
    disk.kill();
    let found = look(&disk);
    let terms: Vec<(u64, u64)> = entries_of(&disk, &found).iter().map(|(id, _)| (id.index.0, id.term.0)).collect();
    assert_eq!(terms, [(1, 1), (2, 1), (3, 1), (4, 1), (5, 2), (6, 2), (7, 2)]);
    assert_eq!(found.log.unwrap().last, EntryId { index: LogIndex(7), term: Term(2) });
    let mut replaced = Vec::new();
    let wanted = LogIndex(6)..=LogIndex(9);
    let read = found.segments.entries(&disk.attach(), &wanted, &mut |entry| {
        replaced.push((entry.id.index.0, entry.is_replaced));
        ControlFlow::Continue(())
    });
    read.unwrap();
    assert_eq!(replaced, [(6, true), (6, false), (7, false)]);
}
