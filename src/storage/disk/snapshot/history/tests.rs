//! History files together with snapshots, starts, scrubs and transfers, on a disk in memory.

use std::sync::Arc;

use raftkv_api::protobuf::encode_envelope;
use raftkv_api::{Action, Command, CommandKind, Envelope, Operation, Transaction};
use raftkv_base::limits::LEAN_STORAGE_LEVEL;
use raftkv_base::{ClusterId, Entry, EntryKind, HardState, InstanceId, LogIndex, Members, NodeId, Random, Term};
use raftkv_kv::Store;
use raftkv_raft::{Install, Persist, SnapshotPart, SnapshotRead};

use super::*;
use crate::inspect;
use crate::snapshot::load_budget::FixedBudget;
use crate::{
    DataDir, DiskOperation, Incoming, IncomingStep, MemoryDisk, OpenError, OpenedLog, Scope, SnapshotAbout,
    SnapshotStep, WalSettings, Wanted,
};

/// A log and a state. The entries are empty, so a start has only the state of its snapshot.
struct Node {
    disk: MemoryDisk,
    log: OpenedLog,
    store: Store,
    last: EntryId,
}

fn incompressible(seed: u64, bytes: usize) -> Vec<u8> {
    let mut random = Random::new(seed);
    (0..bytes / 8).flat_map(|_| random.next().to_be_bytes()).collect()
}

impl Node {
    fn start(disk: MemoryDisk) -> Node {
        Node::start_within(disk, None).unwrap()
    }

    fn start_within(disk: MemoryDisk, memory_bytes: Option<u64>) -> Result<Node, OpenError> {
        let wanted = Wanted { node: NodeId::new(1).unwrap(), cluster_name: "test".into() };
        let settings = WalSettings { segment_bytes: 32 * 1024, entry_bytes_max: 4096, ..WalSettings::default() };
        let settings =
            WalSettings { load_budget: memory_bytes.map(|bytes| Arc::new(FixedBudget(bytes)) as _), ..settings };
        let mut log = DataDir::on(disk.attach(), &wanted, InstanceId(1)).unwrap().open_log(settings, &mut |_| {})?;
        let mut store = log.state.take().map_or_else(Store::new, |state| state.store);
        store.on_level(LEAN_STORAGE_LEVEL);
        let last = EntryId { index: log.recovered.log.last_index, term: Term(1) };
        Ok(Node { disk, log, store, last })
    }

    /// Takes a snapshot after every ten revisions.
    fn with_files(count: usize) -> Node {
        let mut node = Node::start(MemoryDisk::new());
        (0..count).for_each(|_| node.put(10, 16).snapshot().unwrap());
        node
    }

    /// Starts on a copy of the disk, after a loss of power.
    fn restarted(&self) -> Node {
        let disk = self.disk.fork();
        disk.crash();
        Node::start(disk)
    }

    fn persist(&mut self, persist: Persist) {
        let hard_state = Some(HardState { term: Term(1), vote: None });
        self.log.wal.persist(&[Persist { hard_state, ..persist }]).unwrap();
    }

    fn append_entry(&mut self) -> &mut Node {
        self.last.index = self.last.index.next();
        let entry =
            Entry { index: self.last.index, term: Term(1), kind: EntryKind::Commands, data: Default::default() };
        self.persist(Persist { entries: vec![entry], ..Persist::default() });
        self
    }

    fn put(&mut self, count: usize, value_bytes: usize) -> &mut Node {
        for _ in 0..count {
            let value = incompressible(self.store.view().revision().0, value_bytes).into();
            let operations = [Operation::Put { key: "key".into(), value }].into();
            self.store.apply(&Command { operations, ..Command::default() });
        }
        self.append_entry()
    }

    fn trim(&mut self, oldest: u64) -> &mut Node {
        self.store.apply(&CommandKind::Trim { oldest: Revision(oldest) }.into());
        self.append_entry()
    }

    fn snapshot(&mut self) -> io::Result<()> {
        self.snapshot_with(|_| {})
    }

    /// `meanwhile` runs before the first step.
    fn snapshot_with(&mut self, meanwhile: impl FnOnce(&mut HistoryFiles)) -> io::Result<()> {
        let frozen = self.store.freeze();
        let members = (LogIndex(1), Members::new(ClusterId(1), vec![]).into());
        let snapshots = &mut self.log.snapshots;
        let mut job = snapshots.begin(SnapshotAbout::new(&frozen, self.last, LEAN_STORAGE_LEVEL, 0, members), frozen);
        meanwhile(&mut snapshots.history.lock());
        loop {
            let step = job.step()?;
            if let SnapshotStep::Done(snapshot) = step
                && let Some(before) = snapshots.add(snapshot)?
            {
                snapshots.drop_before(before)?;
            }
            snapshots.drop_obsolete_history()?;
            match step {
                SnapshotStep::More => {}
                SnapshotStep::Done(_) | SnapshotStep::HistoryRepairEnded => return snapshots.obsolete.remove_all(),
                other => panic!("{other:?}"),
            }
        }
    }

    /// The oldest readable revision, and the current one.
    fn history(&self) -> (u64, u64) {
        (self.store.view().oldest_revision().0, self.store.view().revision().0)
    }

    fn files(&self) -> Vec<HistoryFile> {
        let disk = self.disk.attach();
        disk.list(SNAPSHOT_DIR).unwrap().iter().filter_map(|name| HistoryFile::find(&*disk, name)).collect()
    }

    fn revision_ranges(&self) -> Vec<(u64, u64)> {
        self.files().iter().map(|file| (file.after.0, file.until.0)).collect()
    }

    fn newest_snapshot(&self) -> String {
        self.log.snapshots.kept.last().unwrap().name()
    }

    fn scrub(&mut self) -> Vec<String> {
        let step = self.log.snapshots.scrub().step(&mut self.log.snapshots, 1 << 30).unwrap();
        assert!(step.is_finished && step.bytes_done == step.bytes_total);
        step.damaged
    }

    fn part(&mut self, last: EntryId, offset: u64) -> SnapshotPart {
        let to = NodeId::new(2).unwrap();
        let wanted = SnapshotRead { to, at_least: LogIndex(1), confirmed: LogIndex::ZERO, last, offset };
        self.log.snapshots.read_at_most(&wanted, 5 * 4096).unwrap().unwrap()
    }

    /// Returns the transfer, and why it is unusable. `meanwhile` runs after the first part.
    fn receive(&self, sender: &mut Node, meanwhile: fn(&mut Node)) -> (Incoming, Option<String>) {
        let first = sender.part(EntryId::default(), 0);
        let mut incoming = self.log.snapshots.receive(&first).unwrap();
        incoming.put(&first).unwrap();
        meanwhile(sender);
        while !incoming.is_complete() {
            incoming.put(&sender.part(first.last, incoming.received())).unwrap();
        }
        loop {
            match incoming.step().unwrap() {
                IncomingStep::More => {}
                IncomingStep::Ready(_) => return (incoming, None),
                IncomingStep::Unusable(why) => return (incoming, Some(why)),
            }
        }
    }

    fn install(&mut self, sender: &mut Node, meanwhile: fn(&mut Node)) {
        let (mut incoming, None) = self.receive(sender, meanwhile) else { panic!("the snapshot is unusable") };
        incoming.keep();
        self.last = incoming.last();
        self.persist(Persist { install: Some(Install { last: self.last, replaces_log: true }), ..Persist::default() });
        let after_crash = self.restarted().history();
        self.log.snapshots.replace(self.log.wal.take_installed().unwrap()).unwrap();
        self.store = self.log.snapshots.load().unwrap().finish(&mut |_| ()).unwrap().0.store;
        assert_eq!(self.history(), after_crash);
    }
}

#[test]
fn a_snapshot_writes_only_the_new_versions_also_after_a_start() {
    let mut node = Node::with_files(2).restarted();
    assert_eq!((node.history(), node.log.report.warnings.len()), ((0, 20), 0));
    node.put(10, 16).snapshot().unwrap();
    node.append_entry().snapshot().unwrap();
    assert_eq!(node.revision_ranges(), [(0, 10), (10, 20), (20, 30)]);
    assert_eq!(node.restarted().history(), (0, 30));
}

#[test]
fn a_start_with_little_memory_has_the_newest_history_and_its_snapshot_builds_on_the_same_files() {
    let mut large = Node::start(MemoryDisk::new());
    (0..3).for_each(|_| large.put(10, 20_000).snapshot().unwrap());
    let mut small = Node::start_within(large.disk.fork(), Some(335_000)).unwrap();
    assert_eq!((small.history(), small.store.view().digest()), ((14, 30), large.store.view().digest()));
    assert!(small.log.report.warnings[0].contains("only from revision 14 on"));
    assert_eq!(small.restarted().history(), (0, 30), "the files stay until the next snapshot");
    small.put(10, 16).snapshot().unwrap();
    assert_eq!(small.revision_ranges(), [(10, 20), (20, 30), (30, 40)]);
    assert_eq!(small.restarted().history(), (14, 40));
}

#[test]
fn data_beyond_the_memory_end_the_start_and_cost_no_snapshot() {
    let mut node = Node::with_files(1);
    node.put(1, 100_000).snapshot().unwrap();
    let files = node.disk.files();
    let refused = Node::start_within(node.disk.clone(), Some(50_000)).err();
    assert!(matches!(refused, Some(OpenError::Configuration(_))), "{refused:?}");
    assert_eq!(node.disk.files(), files);
}

#[test]
fn a_start_leaves_out_the_history_that_its_log_trims_unless_that_entry_was_replaced() {
    let mut node = Node::with_files(3);
    let commands = vec![Command::from(CommandKind::Trim { oldest: Revision(25) })];
    let data = encode_envelope(&Envelope { version: commands[0].version(), commands, ..Envelope::default() });
    let trim = Entry { index: node.last.index.next(), term: Term(1), kind: EntryKind::Commands, data };
    node.persist(Persist { entries: vec![trim.clone()], ..Persist::default() });
    let started = |disk| Node::start_within(disk, Some(u64::MAX)).unwrap();
    let damaged = node.disk.fork();
    damaged.flip_bit(&node.files()[1].name(), 40, 0);
    let trimmed = started(damaged);
    assert_eq!((trimmed.history(), trimmed.log.report.warnings.len()), ((24, 30), 0), "it reads no trimmed file");

    let entries = vec![Entry { term: Term(2), kind: EntryKind::Noop, data: Default::default(), ..trim }];
    let hard_state = Some(HardState { term: Term(2), vote: None });
    node.log.wal.persist(&[Persist { hard_state, entries, ..Persist::default() }]).unwrap();
    assert_eq!(started(node.disk.fork()).history(), (0, 30));
}

#[test]
fn the_next_snapshot_removes_trimmed_files() {
    let mut node = Node::with_files(3);
    node.trim(15).snapshot().unwrap();
    assert_eq!((node.revision_ranges(), node.restarted().history()), (vec![(10, 20), (20, 30)], (15, 30)));
    node.trim(30).snapshot().unwrap();
    assert_eq!(node.revision_ranges(), []);
}

#[test]
fn a_revision_that_spans_files_survives_each_trim_and_each_repair() {
    let mut node = Node::start(MemoryDisk::new());
    for (revision, keys) in [30, 3, 5, 7, 30, 3, 7].into_iter().enumerate() {
        let put = |key: u64| Action::put(key.to_string(), incompressible(100 * revision as u64 + key, 32 * 1024));
        let mut transaction = Transaction::default();
        transaction.then = (0..keys).map(put).collect();
        node.store.apply(&CommandKind::Transaction(transaction.into()).into());
    }
    node.append_entry().snapshot().unwrap();
    assert!(node.files().len() >= 3, "{:?}", node.files());
    for file in node.files() {
        let mut node = node.restarted();
        node.disk.lose(&file.name());
        assert_eq!(node.scrub().len(), 1);
        node.snapshot().unwrap();
        assert_eq!(node.restarted().history(), (0, 7), "{file:?}");
    }
    for oldest in 2..7 {
        node.trim(oldest).snapshot().unwrap();
        assert_eq!(node.restarted().history(), (oldest, 7));
    }
}

#[test]
fn frequent_snapshots_make_a_bounded_number_of_small_files() {
    let node = Node::with_files(SMALL_FILES_MAX + 3);
    assert_eq!((node.files().len(), node.restarted().history()), (SMALL_FILES_MAX, node.history()));
}

#[test]
fn each_flipped_bit_is_found() {
    let node = Node::with_files(1);
    let (file, disk) = (node.files()[0], node.disk.attach());
    let intact = node.disk.contents(&file.name()).unwrap();
    for (offset, byte) in intact.iter().enumerate() {
        // One bit of each byte is enough for the zeros after a chunk.
        let bits = if offset % 4096 < 512 { 0..8 } else { offset % 8..offset % 8 + 1 };
        for bit in bits {
            node.disk.alter(&file.name(), offset, &[byte ^ 1 << bit]);
            assert!(ExaminedHistory::read(&*disk, file).damage.is_some(), "byte {offset}, bit {bit}");
        }
        node.disk.alter(&file.name(), offset, &[*byte]);
    }
    assert_eq!(ExaminedHistory::read(&*disk, file).damage, None);
}

const DAMAGES: [fn(&MemoryDisk, &str); 4] = [
    |disk, name| disk.flip_bit(name, 40, 0),
    |disk, name| disk.break_sector(name, 0),
    |disk, name| crate::disk::replace_small(&*disk.attach(), name, &[]).unwrap(),
    |disk, name| disk.lose(name),
];

#[test]
fn damage_at_a_start_costs_only_the_history_up_to_the_damaged_file() {
    for damage in DAMAGES {
        for file in Node::with_files(3).files() {
            let node = Node::with_files(3);
            damage(&node.disk, &file.name());
            let found = inspect(&node.disk.attach(), Scope::All, &mut |_, _| ()).unwrap();
            assert!(found.refusal.is_none());
            assert_eq!(found.history.iter().filter(|examined| examined.damage.is_none()).count(), 2);
            let mut started = node.restarted();
            assert_eq!(
                (started.history(), started.store.view().digest()),
                ((file.until.0, 30), node.store.view().digest())
            );
            let warnings = started.log.report.warnings.join("\n");
            assert_eq!(
                warnings.contains(&format!("begins at revision {}", file.until)),
                !found.is_intact(),
                "{warnings}"
            );
            assert_eq!(warnings.contains(&file.name()), !found.is_intact(), "{warnings}");
            started.put(10, 16).snapshot().unwrap();
            assert_eq!((started.scrub(), started.restarted().history()), (vec![], (file.until.0, 40)));
        }
    }
}

#[test]
fn damage_that_a_scrub_finds_is_repaired_from_memory_without_a_new_entry() {
    for damage in DAMAGES {
        for file in Node::with_files(3).files() {
            let mut node = Node::with_files(3);
            damage(&node.disk, &file.name());
            assert!(node.scrub()[0].contains(&file.name()) && node.log.snapshots.has_damaged());
            node.snapshot().unwrap();
            assert!(node.scrub().is_empty() && !node.log.snapshots.needs_history_repair());
            assert_eq!(node.restarted().history(), (0, 30));
        }
    }
}

#[test]
fn a_start_with_the_older_snapshot_drops_the_files_of_the_newer_state() {
    let node = Node::with_files(3);
    node.disk.flip_bit(&node.newest_snapshot(), 3 * 4096 + 20, 0);
    let mut node = node.restarted();
    assert_eq!((node.history(), node.revision_ranges()), ((0, 20), vec![(0, 10), (10, 20)]));
    node.put(15, 24).snapshot().unwrap();
    assert_eq!(node.restarted().history(), (0, 35));
}

#[test]
fn no_snapshot_builds_on_the_files_of_a_wrong_state() {
    let mut node = Node::with_files(2);
    node.log.snapshots.remove_after(LogIndex(1)).unwrap();
    node.store = Node::with_files(1).store;
    node.put(15, 24).snapshot().unwrap();
    assert_eq!(node.restarted().history(), (0, 25));
}

/// The seeded disk performs a part of the interrupted write, and keeps random sectors and names.
#[test]
fn a_loss_of_power_at_any_operation_loses_no_untrimmed_version() {
    for seed in 0..8 {
        for nth in 1.. {
            let mut node = Node::start(MemoryDisk::seeded(Random::new(1000 * seed + nth)));
            (0..2).for_each(|_| node.put(10, 16).snapshot().unwrap());
            if seed % 2 == 1 {
                // The snapshot then replaces the files that it would otherwise reuse.
                node.log.snapshots.history.lock().on_wrong_state();
            }
            node.put(10, 256).trim(15).disk.power_off_at(nth);
            let is_done = node.snapshot().is_ok();
            node.disk.lose_power();
            let mut started = Node::start(node.disk.clone());
            let (oldest, revision) = started.history();
            assert!(oldest <= 15 && (revision == 30 || !is_done), "seed {seed}, operation {nth}");
            assert!(started.scrub().is_empty(), "seed {seed}, operation {nth}");
            if is_done {
                break;
            }
        }
    }
}

#[test]
fn a_transfer_that_begins_on_a_full_disk_leaves_no_file() {
    let (mut sender, receiver) = (Node::with_files(1), Node::start(MemoryDisk::new()));
    receiver.disk.refuse_writes(1, 1, 0);
    assert!(receiver.log.snapshots.receive(&sender.part(EntryId::default(), 0)).is_err());
    let files = receiver.disk.files();
    assert!(!files.iter().any(|name| name.ends_with(".received.new")), "{files:?}");
}

#[test]
fn the_snapshot_after_a_failed_snapshot_has_the_whole_history() {
    use DiskOperation::{Create, Read, Rename, Sync, Write};
    for operation in [Create, Write, Sync, Read, Rename] {
        for nth in 1.. {
            let mut node = Node::with_files(1);
            node.put(10, 16).disk.fail_nth(operation, nth);
            if node.snapshot().is_ok() {
                break;
            }
            node.put(10, 16).snapshot().unwrap();
            assert_eq!(node.restarted().history(), (0, 30), "{operation:?} {nth}");
            assert!(!node.disk.files().iter().any(|name| name.ends_with(".new")), "{operation:?} {nth}");
        }
    }
}

#[test]
fn a_full_disk_gets_a_snapshot_without_history_and_the_history_once_there_is_space() {
    for (free_bytes, files_left) in [(100_000, 4), (0, 0)] {
        let mut node = Node::with_files(4);
        node.put(10, 16);
        node.disk.set_capacity(node.disk.used_bytes() + free_bytes);
        node.snapshot().unwrap();
        assert!(node.log.snapshots.needs_history_repair());
        node.disk.set_capacity(u64::MAX);
        assert_eq!((node.files().len(), node.restarted().history()), (files_left, (50, 50)));
        node.snapshot().unwrap();
        assert_eq!(node.restarted().history(), (0, 50));
    }
}

#[test]
fn the_history_stays_if_its_space_would_not_hold_the_snapshot() {
    let mut node = Node::with_files(1);
    node.put(10, 16);
    node.disk.set_capacity(node.disk.used_bytes());
    assert!(node.snapshot().is_err());
    assert_eq!(node.revision_ranges(), [(0, 10)]);
}

#[test]
fn a_receiver_gets_the_history_and_can_pass_it_on() {
    let mut second = Node::with_files(0);
    second.put(12, 24).snapshot().unwrap();
    second.install(&mut Node::with_files(3), |_| ());
    assert_eq!((second.history(), second.revision_ranges(), second.scrub()), ((0, 30), vec![], vec![]));
    let mut third = Node::with_files(0);
    third.install(&mut second, |_| ());
    third.put(10, 16).snapshot().unwrap();
    assert_eq!((third.revision_ranges(), third.restarted().history()), (vec![(0, 40)], (0, 40)));
}

#[test]
fn a_transfer_keeps_trimmed_files_as_long_as_its_snapshot() {
    let (mut sender, mut receiver) = (Node::with_files(3), Node::with_files(0));
    receiver.install(&mut sender, |sender| sender.put(10, 16).trim(35).snapshot().unwrap());
    assert_eq!(receiver.history(), (0, 30));
    sender.append_entry().snapshot().unwrap();
    assert_eq!(sender.revision_ranges(), [(35, 40)]);
}

#[test]
fn a_transfer_that_has_outlasted_its_snapshot_begins_again_without_the_history() {
    let (mut sender, mut receiver) = (Node::with_files(3), Node::with_files(0));
    let begun = sender.part(EntryId::default(), 0);
    (0..2).for_each(|_| sender.put(10, 16).snapshot().unwrap());
    let again = sender.part(begun.last, begun.data.len() as u64);
    assert_eq!((again.last, again.offset), (sender.last, 0));
    receiver.install(&mut sender, |_| ());
    assert_eq!((receiver.history(), receiver.store.view().digest()), ((50, 50), sender.store.view().digest()));

    sender.log.snapshots.on_receiver_space(NodeId::new(2).unwrap(), raftkv_base::Space::Plenty);
    let mut other = Node::with_files(0);
    other.install(&mut sender, |_| ());
    assert_eq!(other.history(), (0, 50), "a new transfer has the history again");
}

#[test]
fn a_transfer_outlives_a_restart_of_the_sender_but_not_a_change_of_its_files() {
    let (mut sender, mut receiver) = (Node::with_files(3), Node::with_files(0));
    let (_, unusable) = receiver.receive(&mut sender, |sender| {
        *sender = sender.restarted();
        sender.trim(15).snapshot().unwrap();
    });
    assert!(unusable.unwrap().contains("have changed"));
    receiver.install(&mut sender, |sender| *sender = sender.restarted());
    assert_eq!(receiver.history(), (15, 30));
}

#[test]
fn a_sender_with_an_unreadable_history_still_sends_the_current_data() {
    let (mut sender, mut receiver) = (Node::with_files(3), Node::with_files(0));
    sender.disk.break_sector(&sender.files()[1].name(), 0);
    assert!(receiver.receive(&mut sender, |_| ()).0.history_damage().is_some());
    receiver.install(&mut sender, |_| ());
    assert_eq!((receiver.history(), receiver.scrub().len()), ((30, 30), 1));
    sender.snapshot().unwrap();
    let mut other = Node::with_files(0);
    other.install(&mut sender, |_| ());
    assert_eq!(other.history(), (0, 30));
}

#[test]
fn a_snapshot_holds_no_written_versions_so_a_file_that_is_lost_meanwhile_needs_a_repair() {
    let mut node = Node::with_files(3);
    let first = node.files()[0];
    node.put(10, 16).snapshot_with(|files| files.set_state(FileState::Damaged, |file, _| file == first)).unwrap();
    assert!(node.log.snapshots.needs_history_repair());
    node.snapshot().unwrap();
    assert_eq!(node.restarted().history(), (0, 40));
}

#[test]
fn a_snapshot_leaves_out_the_versions_whose_trim_is_durable_and_waits_only_a_short_time_for_others() {
    for (trimmed, is_durable, oldest) in [(15, true, 15), (22, true, 20), (15, false, 0)] {
        let mut node = Node::with_files(1);
        let frozen = node.put(10, 16).store.freeze();
        let members = (LogIndex(1), Members::new(ClusterId(1), vec![]).into());
        let about = SnapshotAbout::new(&frozen, node.last, LEAN_STORAGE_LEVEL, 0, members);
        let mut job = node.log.snapshots.begin(about, frozen);
        job.allow_waiting(u64::MAX);
        assert!((0..100).any(|_| job.step().unwrap() == SnapshotStep::Waits));
        job.on_trimmed(EntryId { index: node.last.index.next(), ..node.last }, Revision(trimmed));
        if is_durable {
            node.append_entry();
        }
        assert!((0..100).any(|_| matches!(job.step().unwrap(), SnapshotStep::Done(_))));
        node.log.snapshots.drop_obsolete_history().unwrap();
        assert_eq!(node.revision_ranges().first().map_or(20, |(after, _)| *after), oldest);
        let started = node.restarted();
        assert_eq!((started.history(), started.log.report.warnings.len()), ((oldest, 20), 0));
    }
}

#[test]
fn a_snapshot_waits_for_fast_trims_but_not_for_slow_trims_or_beyond_its_bound_on_the_log() {
    for (steps_per_revision, log_bytes, oldest) in
        [(1, u64::MAX, 500..501), (10, u64::MAX, 0..10), (1, 200_000, 30..80)]
    {
        let mut node = Node::start(MemoryDisk::new());
        let frozen = node.put(500, 16).store.freeze();
        let members = (LogIndex(1), Members::new(ClusterId(1), vec![]).into());
        let about = SnapshotAbout::new(&frozen, node.last, LEAN_STORAGE_LEVEL, 0, members);
        let mut job = node.log.snapshots.begin(about, frozen);
        job.allow_waiting(log_bytes);
        assert!((0..1000).any(|step| {
            job.on_trimmed(node.append_entry().last, Revision(step / steps_per_revision));
            matches!(job.step().unwrap(), SnapshotStep::Done(_))
        }));
        let written_after = node.revision_ranges().first().map_or(500, |(after, _)| *after);
        assert!(oldest.contains(&written_after), "{written_after} is not in {oldest:?}");
    }
}

#[test]
fn a_refilled_history_is_written_again_without_a_new_entry() {
    let whole = Node::with_files(3);
    let disk = whole.disk.fork();
    disk.attach().remove(&whole.files()[0].name()).unwrap();
    let mut node = Node::start(disk);
    assert_eq!(node.history(), (10, 30));
    node.store = whole.store;
    node.log.snapshots.rewrite_history();
    assert!(node.log.snapshots.needs_history_repair());
    node.snapshot().unwrap();
    assert_eq!(node.restarted().history(), (0, 30));
}
