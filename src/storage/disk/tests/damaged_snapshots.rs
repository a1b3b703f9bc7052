//! Damaged and missing snapshots never change the state. A start goes on without them, or says what it lacks.

use std::sync::Arc;

use raftkv_base::{ClusterId, EntryId, LogIndex, Members, Term};
use raftkv_disk::{MemoryDisk, OpenError, Wal};
use raftkv_raft::LogTail;

use crate::machine::*;
use crate::support::CLUSTER;

fn refusal(disk: &MemoryDisk) -> String {
    let damage = match Machine::start(disk).map(|_| ()).unwrap_err() {
        OpenError::Damaged(damage) => damage.to_string(),
        other => panic!("another error: {other}"),
    };
    assert!(damage.contains("nothing was changed"), "{damage}");
    damage
}

// ---- one damaged snapshot --------------------------------------------------------------------------------------

/// The newest snapshot is damaged in every byte of its first chunk, and in every block. The node says so, and loads the
/// older one.
#[test]
fn a_damaged_snapshot_is_named_and_the_older_snapshot_is_used() {
    let disk = disk_with_snapshots();
    let newest = snapshots_of(&disk).pop().unwrap();
    let content = disk.contents(&newest).unwrap();
    let others = (FIRST_CHUNK + 4096..content.len()).step_by(97);
    for offset in (FIRST_CHUNK..FIRST_CHUNK + 4096).chain(others).filter(|offset| content[*offset] != 0) {
        let damaged = disk.fork();
        damaged.alter(&newest, offset, &[content[offset] ^ 0x10]);
        let machine = Machine::start(&damaged).unwrap();
        let warnings = &machine.opened.report.warnings;
        assert!(warnings.iter().any(|warning| warning.contains(&newest)), "byte {offset}: {warnings:?}");
        assert!(machine.opened.snapshots.has_lost_one(), "a new one is to replace it");
    }
}

/// Both copies of the heads are damaged. The names of the files and the log say the same. The power fails at every single
/// operation of the next start.
#[test]
fn a_lost_head_is_written_again() {
    let intact = disk_with_snapshots();
    let names = snapshots_of(&intact);
    let last = Machine::start(&intact.fork()).unwrap().last;
    for (case, beheaded) in [&names[..1], &names[1..], &names[..]].into_iter().enumerate() {
        let damaged = intact.fork();
        beheaded.iter().for_each(|name| flip(&damaged, name, 17));
        Machine::start(&damaged.fork()).unwrap_or_else(|error| panic!("one copy is enough: {error}"));
        beheaded.iter().for_each(|name| flip(&damaged, name, 4096 + 17));
        for nth in 1.. {
            let disk = damaged.fork();
            disk.power_off_at(nth);
            let report = Machine::start(&disk).map(|machine| machine.opened.report);
            if let Ok(report) = &report {
                let warnings = report.warnings.join("\n");
                beheaded.iter().for_each(|name| assert_has(&warnings, &[name, "is written again"]));
            }
            disk.crash();
            let mut machine = Machine::start(&disk).unwrap_or_else(|error| panic!("case {case}, {nth}: {error}"));
            assert_eq!((machine.last, machine.opened.recovered.damage.suspect), (last, false), "case {case}, {nth}");
            assert!(snapshots_of(&disk).contains(&names[1]), "case {case}, {nth}");
            if report.is_ok() {
                assert_eq!((machine.opened.report.warnings.len(), snapshots_of(&disk)), (0, names.clone()));
                assert!(machine.work());
                break;
            }
        }
    }
}

/// Nothing is left of one snapshot but its name. The power fails at every single operation of the next start.
#[test]
fn a_ruined_snapshot_is_replaced_by_the_other_snapshot_and_the_log() {
    let intact = disk_with_snapshots();
    let names = snapshots_of(&intact);
    let last = Machine::start(&intact.fork()).unwrap().last;
    for (way, position) in (0..4).flat_map(|way| [(way, 0), (way, 1)]) {
        let damaged = intact.fork();
        ruin(&damaged, std::slice::from_ref(&names[position]), way);
        for nth in 1.. {
            let disk = damaged.fork();
            disk.power_off_at(nth);
            let report = Machine::start(&disk).map(|machine| machine.opened.report);
            if let Ok(report) = &report {
                assert_has(&report.warnings.join("\n"), &["a snapshot is damaged", &names[position]]);
            }
            disk.crash();
            let mut machine = Machine::start(&disk).unwrap_or_else(|error| panic!("way {way}, {nth}: {error}"));
            assert_eq!((machine.last, machine.opened.recovered.damage.suspect), (last, false), "way {way}, {nth}");
            assert_eq!(snapshots_of(&disk), [names[1 - position].clone()]);
            if report.is_ok() {
                assert!(machine.work());
                break;
            }
        }
    }
}

/// The older snapshot is damaged, and the log begins after it. Then the node learns that its state is wrong.
#[test]
fn the_last_intact_snapshot_stays_when_a_state_is_wrong() {
    let disk = MemoryDisk::new();
    let mut machine = Machine::start(&disk).unwrap();
    assert!(machine.work());
    let names = snapshots_of(&disk);
    flip(&disk, &names[0], FIRST_CHUNK + 4096 + 20);
    let snapshots = &mut machine.opened.snapshots;
    let mut scrub = snapshots.scrub();
    while !scrub.step(snapshots, 1 << 20).unwrap().is_finished {}
    assert!(snapshots.has_damaged());
    snapshots.remove_damaged().unwrap();
    snapshots.remove_after(LogIndex::ZERO).unwrap();
    assert_eq!(snapshots_of(&disk), names);
    drop(machine);
    Machine::start(&disk).unwrap();
}

/// Its head or its state is that of another snapshot.
#[test]
fn a_snapshot_that_contradicts_its_name_is_not_loaded() {
    let disk = disk_with_snapshots();
    let [older, newer] = &snapshots_of(&disk)[..] else { panic!("not two snapshots") };
    let (old, new) = (disk.contents(older).unwrap(), disk.contents(newer).unwrap());
    let renamed = disk.fork();
    replace(&renamed, newer, &old);
    let error = Machine::start(&renamed).map(|_| ()).unwrap_err();
    assert!(matches!(error, OpenError::Configuration(_)), "{error}");
    assert_has(&error.to_string(), &[&format!("{newer} holds the snapshot with the name {older}: rename it")]);
    replace(&disk, newer, &[&new[..FIRST_CHUNK], &old[FIRST_CHUNK..]].concat());
    let report = Machine::start(&disk).unwrap().opened.report;
    assert_has(&report.warnings.join("\n"), &[newer, "it has the state after entry"]);
    assert_eq!(snapshots_of(&disk), std::slice::from_ref(older));
}

// ---- damaged snapshots that had replaced the log ---------------------------------------------------------------

/// A node has adopted another node's snapshot, and has not removed its own one yet. The old log was longer than the new
/// snapshot, with entries that nobody else had. So the new entries seem to follow the old ones.
#[test]
fn a_damaged_snapshot_that_had_replaced_the_log_still_does() {
    let source = MemoryDisk::new();
    let mut source = Machine::start(&source).unwrap();
    assert!(source.write(3));
    source.term = 2;
    assert!(source.write(2) && source.snapshot_at_once());
    let parts = source.parts();
    for after in [0, 1] {
        let disk = MemoryDisk::new();
        let mut machine = Machine::start(&disk).unwrap();
        machine.members = members_of(2);
        assert!(machine.write(3) && machine.snapshot_at_once() && machine.write(3));
        assert!(machine.adopt(&parts).is_some() && machine.write(after));
        drop(machine);
        let names = snapshots_of(&disk);
        let start = EntryId { index: LogIndex(5), term: Term(2) };
        for is_ruined in [false, true] {
            let disk = disk.fork();
            if is_ruined {
                ruin(&disk, &names[1..], 0);
            } else {
                [17, 4096 + 17].iter().for_each(|byte| flip(&disk, &names[1], *byte));
                assert_eq!(Machine::start(&disk.fork()).unwrap().last, 5 + after);
            }
            let recovered = Wal::open(disk.attach(), settings(), None).unwrap().recovered;
            assert_eq!((recovered.log.start, recovered.log.last_index), (start, LogIndex(5 + after)));
            assert_eq!((recovered.lacks_state(), recovered.damage.suspect), (is_ruined, false));
            assert_eq!(snapshots_of(&disk), names[1..]);
        }
    }
}

// ---- no intact snapshot -----------------------------------------------------------------------------------------

/// Nothing is left of the snapshots but their names. The node keeps its log, and another node must send the state.
#[test]
fn a_node_with_ruined_snapshots_keeps_its_log() {
    let intact = disk_with_snapshots();
    let names = snapshots_of(&intact);
    let expected = Wal::open(intact.fork().attach(), settings(), None).unwrap().recovered;
    for way in 0..4 {
        let disk = intact.fork();
        ruin(&disk, &names, way);
        for start in 0..3 {
            let opened = Wal::open(disk.attach(), settings(), None).unwrap();
            let (recovered, report) = (&opened.recovered, &opened.report);
            assert!(recovered.lacks_state() && !recovered.damage.suspect, "way {way}, start {start}");
            assert_eq!(recovered.hard_state, expected.hard_state);
            let log = |log: &LogTail| (log.start, log.last_index, log.term_runs.clone());
            assert_eq!(log(&recovered.log), log(&expected.log), "way {way}, start {start}");
            assert_has(&report.lost_state.join("\n"), &[&names[0], &names[1]]);
        }
    }
}

/// Nothing says where the log begins. The error names the snapshots as the cause, and the way out.
#[test]
fn a_start_without_any_snapshot_says_that_the_log_needs_a_snapshot() {
    let disk = disk_with_snapshots();
    snapshots_of(&disk).iter().for_each(|name| disk.lose(name));
    let way_out = ["0000000000000001.seg", "if the cluster has other nodes", "if this node is alone"];
    let error = refusal(&disk);
    assert!(error.starts_with("damaged data: snapshot: there is no snapshot, but the log needs one"), "{error}");
    assert_has(&error, &way_out);
    disk.lose("snapshot");
    let error = refusal(&disk);
    assert_has(&error, &["and no snapshot replaces it"]);
    assert_has(&error, &way_out);
}

/// The first batch on disk would say where the log begins. Its first sector is lost, too.
#[test]
fn a_log_without_its_first_sector_needs_the_head_of_a_snapshot() {
    let disk = disk_with_snapshots();
    let names = snapshots_of(&disk);
    let first = disk.files().into_iter().find(|name| name.starts_with("wal/")).unwrap();
    flip(&disk, &first, 4096 + 100);
    Machine::start(&disk.fork()).unwrap();
    ruin(&disk, &names, 0);
    let files = disk.files();
    let error = refusal(&disk);
    assert!(error.starts_with("damaged data: snapshot: snapshot/"), "{error}");
    assert_has(
        &error,
        &[&names[0], &names[1], "only the head of a snapshot says where it begins", "if this node is alone"],
    );
    assert_eq!(disk.files(), files);
}

/// The log has dropped its first entries, but they are still in its first segment.
#[test]
fn a_log_with_its_first_segment_replaces_all_snapshots() {
    let intact = MemoryDisk::new();
    let mut machine = Machine::start(&intact).unwrap();
    assert!(machine.write(1) && (0..3).all(|_| machine.write(1) && machine.snapshot_at_once()) && machine.write(1));
    drop(machine);
    let names = snapshots_of(&intact);
    let check = |disk: &MemoryDisk, case: usize| {
        let mut machine = Machine::start(disk).unwrap_or_else(|error| panic!("case {case}: {error}"));
        assert_eq!((machine.last, machine.opened.recovered.applied), (5, LogIndex::ZERO), "case {case}");
        assert_eq!(machine.opened.report.warnings.len(), 2, "case {case}");
        assert_eq!(snapshots_of(disk), [""; 0]);
        assert!(machine.work());
    };
    for way in 0..4 {
        let disk = intact.fork();
        ruin(&disk, &names, way);
        check(&disk, way);
    }
    names.iter().for_each(|name| flip(&intact, name, FIRST_CHUNK + 20));
    check(&intact, 4);
}

/// Another node's snapshot has replaced the first entries. The first segment still has them, but they don't count.
#[test]
fn a_log_that_began_anew_in_its_first_segment_does_not_replace_its_snapshots() {
    let source = MemoryDisk::new();
    let mut source = Machine::start(&source).unwrap();
    assert!(source.work());
    let parts = source.parts();
    for before in [0, 2] {
        let disk = MemoryDisk::new();
        let mut machine = Machine::start(&disk).unwrap();
        assert!(machine.write(before) && machine.install(&parts));
        assert!((0..2).all(|_| machine.write(1) && machine.snapshot_at_once()));
        let last = machine.last;
        drop(machine);
        let names = snapshots_of(&disk);
        let beheaded = disk.fork();
        for name in &names {
            [17, 4096 + 17].iter().for_each(|byte| flip(&beheaded, name, *byte));
        }
        assert_eq!(Machine::start(&beheaded).unwrap().last, last);
        ruin(&disk, &names, 0);
        let recovered = Wal::open(disk.attach(), settings(), None).unwrap().recovered;
        assert!(recovered.lacks_state(), "{before} entries before");
        assert_eq!((recovered.log.start.index, recovered.log.last_index), (LogIndex(last - 1), LogIndex(last)));
    }
}

/// The heads are intact, but no state. A node that is alone does not start. Others keep their log, but have no state.
#[test]
fn a_node_without_an_intact_snapshot_needs_another_node() {
    for others in [0, 2] {
        let disk = MemoryDisk::new();
        let mut machine = Machine::start(&disk).unwrap();
        machine.members = members_of(others);
        assert!(machine.work());
        let last = machine.last;
        drop(machine);
        let names = snapshots_of(&disk);
        for name in &names {
            let records = disk.contents(name).unwrap().len() - 4096 - 7;
            flip(&disk, name, records / 4096 * 4096 + 3);
        }
        if others == 0 {
            let error = refusal(&disk);
            let way_out = "no other node has the data: restore a backup (raftkv restore)";
            assert_has(&error, &["no snapshot is sound", &names[0], &names[1], way_out]);
            assert!(!error.contains("leave this node down"), "{error}");
            continue;
        }
        drop(Wal::open(disk.attach(), settings(), None).unwrap());
        let opened = Wal::open(disk.attach(), settings(), None).unwrap();
        let recovered = &opened.recovered;
        assert!(recovered.lacks_state() && opened.state.is_none());
        assert!(recovered.log.start.index > LogIndex(1) && recovered.log.last_index == LogIndex(last));
        assert_eq!(recovered.members, [members_of(others)], "the node must know whom to ask");
        assert_has(&opened.report.warnings.join("\n"), &["until another node has sent it the data"]);
    }
}

// ---- other clusters and early names ----------------------------------------------------------------------------

#[test]
fn a_snapshot_of_another_cluster_refuses_the_start() {
    let disk = MemoryDisk::new();
    let mut machine = Machine::start(&disk).unwrap();
    let (index, members) = members();
    machine.members = (index, Arc::new(Members { cluster: ClusterId(78), ..Members::clone(&members) }));
    assert!(machine.write(5) && machine.snapshot_at_once());
    drop(machine);
    let [name] = &snapshots_of(&disk)[..] else { panic!("not one snapshot") };
    let (other, own) = (ClusterId(78), CLUSTER);
    let of_directory = format!("the snapshot is of cluster {other}, but the directory is of cluster {own}");
    let of_log = format!("the log is of cluster {own}, but the snapshot is of cluster {other}");
    for (cluster, parts) in [(Some(own), [name.as_str(), &of_directory]), (None, ["wal", &of_log])] {
        let error = Wal::open(disk.attach(), settings(), cluster).map(|_| ()).unwrap_err();
        assert!(matches!(error, OpenError::Damaged(_)), "{error}");
        assert_has(&error.to_string(), &parts);
    }
}

/// The first programs with format 3 wrote only the index of the last entry.
#[test]
fn a_snapshot_with_only_the_index_in_its_name_is_renamed() {
    let disk = disk_with_snapshots();
    let names = snapshots_of(&disk);
    let early = names.iter().map(|name| format!("{}.snap", &name[..name.find('-').unwrap()])).collect::<Vec<_>>();
    let process = disk.attach();
    names.iter().zip(&early).for_each(|(name, early)| process.rename(name, early).unwrap());
    process.sync_dir("snapshot").unwrap();
    let damaged = disk.fork();
    ruin(&damaged, &early[1..], 0);
    assert_has(&refusal(&damaged), &[&early[1], "only the head of a snapshot says where it begins"]);
    for nth in 1.. {
        let disk = disk.fork();
        disk.power_off_at(nth);
        let is_done = Machine::start(&disk).is_ok();
        disk.crash();
        let mut machine = Machine::start(&disk).unwrap_or_else(|error| panic!("operation {nth}: {error}"));
        assert_eq!(snapshots_of(&disk), names, "operation {nth}");
        if is_done {
            assert!(machine.work());
            return;
        }
    }
}
