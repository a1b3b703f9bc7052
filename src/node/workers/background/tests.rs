//! The background thread on a disk in memory: full disks, scarce memory, and the rests of jobs.

use raftkv_api::ErrorCode;
use raftkv_base::limits::SNAPSHOTS_LEVEL;
use raftkv_base::{EntryKind, HardState, InstanceId, NodeId, PersistSeq, Random, Term};
use raftkv_disk::{DiskOperation, DiskRates, MemoryDisk, SnapshotAbout, Wal, WalSettings, Wanted};
use raftkv_interthread::events::ToNet;
use raftkv_kv::Store;
use raftkv_raft::Persist;
use raftkv_replica::jobs::{ImageFormat, ImageStart, StateCopy};
use raftkv_replica::testing::{entry, members, noop};

use super::*;
use crate::end::End;

#[derive(Default)]
struct Told {
    shortages: Vec<Option<SpaceShortage>>,
    writes_again: usize,
    refusals: Vec<ErrorCode>,
}

impl EventSink for Told {
    fn to_consensus(&mut self, event: ConsensusEvent) {
        match event {
            ConsensusEvent::SpaceShortage(shortage) => self.shortages.push(shortage),
            ConsensusEvent::Replied { result: Err(error), .. } => self.refusals.push(error.code),
            _ => {}
        }
    }
    fn to_wal(&mut self, event: WalEvent) {
        self.writes_again += usize::from(matches!(event, WalEvent::WriteAgain));
    }
    fn to_background(&mut self, _: BackgroundEvent) {}
    fn to_net(&mut self, _: &mut Vec<ToNet>) {}
}

fn background(memory: &MemoryDisk) -> (Background, Wal) {
    let wanted = Wanted { node: NodeId::new(1).unwrap(), cluster_name: "test".to_string() };
    let data_dir = DataDir::on(memory.attach(), &wanted, InstanceId(1)).unwrap();
    let settings = WalSettings { segment_bytes: 32 * 1024, entry_bytes_max: 4096, ..WalSettings::default() };
    let opened = Wal::open(data_dir.disk(), settings, None).unwrap();
    let scrubber = Scrubber::new(None, Moment::ZERO);
    let snapshotter = Snapshotter::new(opened.snapshots, None, Pace::AtOnce);
    (Background::new(data_dir, opened.reader, opened.repairer, scrubber, snapshotter, Pace::AtOnce), opened.wal)
}

/// The reports to consensus while two attempts to create a segment fail and the third succeeds.
fn told(is_full: bool) -> Vec<Option<SpaceShortage>> {
    let memory = MemoryDisk::new();
    let (mut background, mut wal) = background(&memory);
    let job = wal.wants_segment().expect("none is ready");
    let (mut told, mut now) = (Told::default(), Moment::ZERO);
    let mut event = Some(BackgroundEvent::PrepareSegment(job));
    for fails in [true, true, false] {
        match is_full {
            true => memory.set_capacity(if fails { 0 } else { u64::MAX }),
            false if fails => memory.fail_nth(DiskOperation::Create, 1),
            false => {}
        }
        match event.take() {
            Some(event) => background.on_event(now, event, &mut told).unwrap(),
            None => background.on_time(now, &mut told).unwrap(),
        }
        now = now + FULL_RETRY;
    }
    told.shortages
}

#[test]
fn a_write_without_space_is_repeated_and_consensus_knows_the_reason() {
    let (mut background, _) = background(&MemoryDisk::new());
    let (mut told, mut now) = (Told::default(), Moment::ZERO);
    for tries in 0..3 {
        let error = io::Error::new(io::ErrorKind::StorageFull, "no space is left");
        background.on_event(now, BackgroundEvent::WriteInterrupted { error }, &mut told).unwrap();
        background.on_time(now, &mut told).unwrap();
        assert_eq!(told.writes_again, tries, "it is too early");
        now = background.sleeps_until().expect("it is to be tried again");
        background.on_time(now, &mut told).unwrap();
    }
    background.on_event(now, BackgroundEvent::WriteResumed, &mut told).unwrap();
    assert_eq!((told.writes_again, background.sleeps_until()), (3, None));
    let [Some(shortage), None] = &told.shortages[..] else { panic!("{:?}", told.shortages) };
    assert!(shortage.is_full && shortage.what.contains("no space is left"), "{shortage:?}");
}

#[test]
fn reads_that_fail_during_a_scrub_end_the_node_so_that_it_may_restart() {
    let mut changing_losses = 0;
    for seed in 0..100 {
        let memory = MemoryDisk::seeded(Random::new(seed));
        let (mut running, mut wal) = background(&memory);
        let entries = (1..=100).map(|index| noop(index, 1)).collect();
        let hard_state = Some(HardState { term: Term(1), vote: None });
        wal.persist(&[Persist { seq: PersistSeq(1), hard_state, entries, ..Persist::default() }]).unwrap();
        memory.set_rates(DiskRates { read_error: 400_000, ..DiskRates::default() });
        running.on_event(Moment::ZERO, BackgroundEvent::Scrub, &mut Told::default()).unwrap();
        let Err(failure) = running.on_time(Moment::ZERO, &mut Told::default()) else { continue };
        changing_losses += u32::from(failure.source.kind() == io::ErrorKind::InvalidData);
        assert!(matches!(End::from(failure), End::Io(_)), "seed {seed}");
        memory.set_rates(DiskRates::default());
        memory.kill();
        let (restarted, _) = background(&memory);
        assert_eq!(restarted.repairer.missing(), [], "seed {seed}");
    }
    assert!(changing_losses > 0, "no second read of a batch has lost other entries than the first");
}

/// The request for an image of `store`.
fn image_of(store: &mut Store) -> BackgroundEvent {
    let (records, members) = (store.freeze(), (LogIndex(1), members().into()));
    let start = ImageStart {
        format: ImageFormat::Chunks { prefix: "".into() },
        state: StateCopy { records, last: EntryId::default(), level: SNAPSHOTS_LEVEL, cluster_time_ms: 0, members },
        data_bytes: 0,
    };
    BackgroundEvent::Request { number: 1, request: NodeRequest::Image(Box::new(start)) }
}

/// An image keeps the old value of each key that changes. Only on Linux, a process knows its memory.
#[test]
fn a_process_near_its_memory_limit_gives_no_image() {
    let refused = if cfg!(target_os = "linux") { &[ErrorCode::Busy][..] } else { &[] };
    for (limit, refusals) in [(None, &refused[..0]), (Some(1000), refused)] {
        let (background, _) = background(&MemoryDisk::new());
        let (mut background, mut told) = (background.watching(MemoryWatch::new(limit)), Told::default());
        background.on_time(Moment::ZERO, &mut told).unwrap();
        background.on_event(Moment::ZERO, image_of(&mut Store::new()), &mut told).unwrap();
        assert_eq!(told.refusals, refusals);
    }
}

#[test]
fn an_idle_image_ends_only_when_consensus_finds_its_copy_costly() {
    let (mut background, _) = background(&MemoryDisk::new());
    let (mut store, mut told) = (Store::new(), Told::default());
    let hour_later = Moment::ZERO + Duration::from_secs(3600);
    let mut handle = |now: Moment, event: BackgroundEvent| {
        background.on_event(now, event, &mut told).unwrap();
        (0..10).for_each(|step| background.on_time(now + Duration::from_secs(step), &mut told).unwrap());
    };
    handle(Moment::ZERO, image_of(&mut store));
    handle(hour_later, BackgroundEvent::SnapshotAwaited);
    assert!(store.has_copies());
    handle(hour_later + Duration::from_secs(10), BackgroundEvent::CopiesCostly);
    assert!(!store.has_copies());
}

#[test]
fn a_failed_segment_means_a_full_disk_only_if_the_disk_is_full() {
    for is_full in [true, false] {
        let told = told(is_full);
        let [Some(shortage), None] = &told[..] else { panic!("{told:?}") };
        assert_eq!(shortage.is_full, is_full, "{shortage:?}");
        assert_eq!(shortage.what.contains("only if 16 MiB are free"), is_full, "{shortage:?}");
    }
}

#[test]
fn the_rest_of_a_segments_preparation_ends_when_the_log_needs_the_segment() {
    let (mut background, mut wal) = background(&MemoryDisk::new());
    background.pace = Pace::WithRests;
    background.preparation_pace = Pace::WithRests;
    let job = wal.wants_segment().expect("none is ready");
    background.on_event(Moment::ZERO, BackgroundEvent::PrepareSegment(job), &mut Told::default()).unwrap();
    let rests_until = Moment::ZERO + Duration::from_secs(60);
    background.segment_pace.rests_until = rests_until;
    let mut is_prepared_during_rest = || {
        for _ in 0..100 {
            let Some(now) = background.sleeps_until().filter(|at| *at < rests_until) else { break };
            background.on_time(now, &mut Told::default()).unwrap();
        }
        background.segment.is_none()
    };
    assert!(!is_prepared_during_rest());

    let entries = (1..=6).map(|index| entry(index, 1, EntryKind::Commands, vec![7; 3000].into())).collect();
    let hard_state = Some(HardState { term: Term(1), vote: None });
    wal.persist(&[Persist { seq: PersistSeq(1), hard_state, entries, ..Persist::default() }]).unwrap();
    assert!(wal.wants_segment().is_none(), "the wal hurries the job that is under way");
    assert!(is_prepared_during_rest());
}

#[test]
fn the_rest_of_a_snapshot_ends_when_the_log_lacks_space() {
    let (mut background, _) = background(&MemoryDisk::new());
    let records = Store::new().freeze();
    let last = EntryId { index: LogIndex(1), term: Term(1) };
    let about = SnapshotAbout::new(&records, last, SNAPSHOTS_LEVEL, 0, (LogIndex(1), members().into()));
    background.snapshotter.begin(Moment::ZERO + Duration::from_secs(1), FrozenState { about, records });
    let refused = BackgroundEvent::WriteInterrupted { error: io::ErrorKind::StorageFull.into() };
    background.on_event(Moment::ZERO, refused, &mut Told::default()).unwrap();
    assert_eq!(background.snapshotter.due_at(), Some(Moment::ZERO));
}

#[test]
fn a_conflict_is_recorded_on_a_full_disk_and_after_a_refused_attempt() {
    let memory = MemoryDisk::new();
    let (mut background, _wal) = background(&memory);
    let durable_conflict_file = || {
        let copy = memory.fork();
        copy.crash();
        copy.contents("conflict")
    };
    memory.fail_nth(DiskOperation::Create, 1);
    let event = BackgroundEvent::RecordConflict(HistoryConflict::default());
    background.on_event(Moment::ZERO, event, &mut Told::default()).unwrap();
    assert_eq!(durable_conflict_file(), None);
    memory.set_capacity(memory.used_bytes());
    background.on_time(Moment::ZERO + FULL_RETRY, &mut Told::default()).unwrap();
    assert_eq!(durable_conflict_file(), Some(Vec::new()));
    memory.set_capacity(u64::MAX);
    background.on_time(Moment::ZERO + 2 * FULL_RETRY, &mut Told::default()).unwrap();
    assert!(durable_conflict_file().unwrap().starts_with(b"raftkv conflict"));
}
