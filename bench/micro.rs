//! Measures single steps of a request, each on one thread: codecs, consensus, write-ahead log and store.
//!
//! `cargo bench --bench micro` runs all benchmarks, and `-- WORDS` those whose names contain the words. Keys have 16
//! bytes, and values have 128. The names of the log's benchmarks tell the disk: `memory` is a disk in memory.
//! `directory` is a real directory below `target/tmp`, where each append costs an fdatasync. Each run also prints the
//! memory that a key takes in the store, with and without history. `-- resident` prints only these figures.
//! `-- long-commands` prints the times of the commands whose length grows with the data.

mod long_commands;

use std::fs;
use std::hint::black_box;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use criterion::{BatchSize, Criterion, Throughput, criterion_group};
use raftkv::api::{IfNotLeading, Outcome, Reply, Request};
use raftkv::base::limits::{self, ENVELOPE_VERSION, FRAME_BYTES_MAX};
use raftkv::base::{
    ClusterId, Command, CommandKind, Entry, EntryKind, Envelope, HardState, InstanceId, LogIndex, Member, Members,
    Moment, NodeId, Operation, Random, Revision, Role, Term,
};
use raftkv::disk::{Disk, MemoryDisk, RealDisk, Wal, WalSettings};
use raftkv::kv::{Store, StoreBuilder};
use raftkv::raft::{Body, Config, DiskEvent, Input, Message, Outputs, Persist, Raft, Recovered};
use raftkv::wire::{self, PeerFrame, Style};

/// The allocator of the program `raftkv`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const KEYS: u64 = 10_000;
const VALUE_BYTES: usize = 128;
const TERM: Term = Term(1);
/// The larger size of each pair of benchmarks: commands in an entry, entries in a message or a batch, puts at once.
const MANY: usize = 64;

criterion_group! {
    name = micro;
    config = Criterion::default().warm_up_time(Duration::from_secs(1)).measurement_time(Duration::from_secs(3));
    targets = client_frames, envelopes, append_messages, consensus, wal_appends, recovery, store, restore
}

fn main() {
    if std::env::args().any(|argument| argument == "long-commands") {
        return long_commands::print_all();
    }
    memory();
    // Criterion's filter would still prepare the data of every benchmark.
    if std::env::args().any(|argument| argument == "resident") {
        return;
    }
    micro();
    Criterion::default().configure_from_args().final_summary();
}

fn node(id: u32) -> NodeId {
    NodeId::new(id).expect("no node is 0")
}

fn instance(id: NodeId) -> InstanceId {
    InstanceId(u128::from(id.get()))
}

fn key(number: u64) -> Bytes {
    format!("key{number:013}").into()
}

fn put(number: u64) -> Operation {
    Operation::Put { key: key(number), value: vec![b'v'; VALUE_BYTES].into() }
}

fn envelope(commands: usize) -> Envelope {
    let command = |number| Command::from(put(number));
    let commands = (0..commands as u64).map(command).collect();
    Envelope { version: ENVELOPE_VERSION, cluster_time_ms: 1, date_ms: 0, is_from_redis: false, commands }
}

/// Consecutive entries of one command each.
fn entries(first: u64, count: usize) -> Vec<Entry> {
    let data = wire::encode_envelope(&envelope(1));
    let entry = |index| Entry { index: LogIndex(index), term: TERM, kind: EntryKind::Commands, data: data.clone() };
    (first..first + count as u64).map(entry).collect()
}

fn only_frame(mut buffer: BytesMut) -> Bytes {
    wire::take_frame(&mut buffer, FRAME_BYTES_MAX).expect("it is a frame").expect("it is whole")
}

fn client_frames(criterion: &mut Criterion) {
    let mut buffer = BytesMut::new();
    wire::encode_request(7, &Request::Write(put(1)), IfNotLeading::Forward, &mut buffer);
    let arrived = buffer.split();
    criterion.bench_function("typed PUT, decode", |bencher| {
        bencher.iter(|| wire::simple_request(black_box(&arrived)).expect("it is a request"));
    });
    let frame = only_frame(arrived.clone());
    criterion.bench_function("typed PUT, decode by prost", |bencher| {
        bencher.iter(|| wire::by_prost::decode_request(black_box(frame.clone())).expect("it is a request"));
    });
    let reply = Reply { result: Ok(Outcome::Put { revision: Revision(9) }), leader: None };
    criterion.bench_function("typed reply, encode", |bencher| {
        bencher.iter(|| {
            buffer.clear();
            wire::encode_reply(7, Style::Typed, black_box(&reply), node(1), &mut buffer);
        });
    });
}

fn envelopes(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("envelope");
    for commands in [1, MANY] {
        group.throughput(Throughput::Elements(commands as u64));
        let envelope = envelope(commands);
        group.bench_function(format!("encode, {commands} commands"), |bencher| {
            bencher.iter(|| wire::encode_envelope(black_box(&envelope)));
        });
        let data = wire::encode_envelope(&envelope);
        group.bench_function(format!("decode, {commands} commands"), |bencher| {
            bencher.iter(|| wire::read_envelope(black_box(&data)).expect("it is an envelope"));
        });
    }
}

fn append_messages(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("append message");
    let (from, to) = (node(1), node(2));
    for count in [1, MANY] {
        group.throughput(Throughput::Elements(count as u64));
        let body = Body::Append {
            prev_index: LogIndex(1),
            prev_term: TERM,
            entries: entries(2, count),
            commit: LogIndex(1),
            round: 1,
        };
        let message = PeerFrame::Raft(Message { from, to, instance: instance(from), term: TERM, body });
        let mut buffer = BytesMut::new();
        group.bench_function(format!("encode, {count} entries"), |bencher| {
            bencher.iter(|| {
                buffer.clear();
                wire::encode_peer(black_box(&message), &mut buffer);
            });
        });
        buffer.clear();
        wire::encode_peer(&message, &mut buffer);
        let frame = only_frame(buffer);
        group.bench_function(format!("decode, {count} entries"), |bencher| {
            bencher.iter(|| {
                wire::decode_peer(black_box(frame.clone()), from, to, instance(from)).expect("it is a message")
            });
        });
    }
}

/// The leader's work for one write, from proposal to commit. Both followers and its own disk answer immediately.
fn consensus(criterion: &mut Criterion) {
    let mut leader = elected_leader();
    let data = wire::encode_envelope(&envelope(1));
    let mut out = Outputs::default();
    criterion.bench_function("raft, propose to commit, leader of 3", |bencher| {
        bencher.iter(|| {
            leader.raft.step(leader.now, Input::Propose { kind: EntryKind::Commands, data: data.clone() }, &mut out);
            for message in std::mem::take(&mut out.send) {
                let Body::Append { entries, round, .. } = message.body else { continue };
                let matched = entries.last().expect("it carries the proposal").index;
                let (from, to) = (message.to, message.from);
                let body = Body::AppendAccepted { matched, round };
                let accepted = Message { from, to, instance: instance(from), term: message.term, body };
                leader.raft.step(leader.now, Input::Message(accepted), &mut out);
            }
            for persist in std::mem::take(&mut out.persists) {
                leader.raft.step(leader.now, Input::Disk(DiskEvent::Persisted { seq: persist.seq }), &mut out);
            }
            assert_eq!(out.committed.len(), 1, "a write is committed once a majority has it");
            out = Outputs::default();
        });
    });
}

struct Leader {
    raft: Raft,
    now: Moment,
}

/// Forms a cluster of three nodes, with messages and disks that take no time. The leader's first entries are committed.
fn elected_leader() -> Leader {
    let ids = [node(1), node(2), node(3)];
    let member = |id: NodeId| Member { id, instance: None, address: format!("node{id}").into() };
    let voters = ids.map(member).to_vec();
    let bootstrap = Members::new(ClusterId(1), voters);
    let mut now = Moment(1_000_000_000);
    let config = |id: NodeId| Config {
        id,
        instance: instance(id),
        bootstrap: bootstrap.clone(),
        election_timeout_min: limits::ELECTION_TIMEOUT_MIN,
        election_timeout_max: limits::ELECTION_TIMEOUT_MAX,
        heartbeat: limits::HEARTBEAT_INTERVAL,
        lease: None,
        promise_max: limits::PROMISE_MAX,
        persist_stall: limits::PERSIST_STALL,
        append_bytes_max: limits::APPEND_BYTES_MAX,
        window_bytes_max: limits::WINDOW_BYTES_MAX,
        window_messages_max: limits::WINDOW_MESSAGES_MAX,
        log_memory_bytes_max: 1024 * 1024,
        uncommitted_bytes_max: limits::UNCOMMITTED_BYTES_MAX,
        seed: u64::from(id.get()),
    };
    let mut rafts = ids.map(|id| Raft::new(config(id), Recovered::default(), now));
    for _ in 0..1000 {
        now = now + Duration::from_millis(10);
        let mut inputs: Vec<(NodeId, Input)> = ids.map(|id| (id, Input::Tick)).to_vec();
        while !inputs.is_empty() {
            let mut next = Vec::new();
            for (id, input) in inputs {
                let mut out = Outputs::default();
                rafts[id.get() as usize - 1].step(now, input, &mut out);
                next.extend(out.send.into_iter().map(|message| (message.to, Input::Message(message))));
                for Persist { seq, messages, .. } in out.persists {
                    next.extend(messages.into_iter().map(|message| (message.to, Input::Message(message))));
                    next.push((id, Input::Disk(DiskEvent::Persisted { seq })));
                }
            }
            inputs = next;
        }
        let settled = |view: raftkv::raft::RaftView| view.role == Role::Leader && view.commit == view.last;
        if let Some(at) = rafts.iter().position(|raft| settled(raft.view())) {
            let raft = rafts.into_iter().nth(at).expect("it was just found");
            return Leader { raft, now };
        }
    }
    panic!("no leader within 10 s");
}

fn persist(entries: Vec<Entry>) -> Persist {
    Persist { entries, ..Persist::default() }
}

fn new_wal(disk: Arc<dyn Disk>, settings: WalSettings) -> Wal {
    let mut wal = Wal::open(disk, settings, None).expect("an empty directory makes a new log").wal;
    let hard_state = Some(HardState { term: TERM, vote: None });
    wal.persist(&[Persist { hard_state, ..persist(Vec::new()) }]).expect("the disk works");
    wal
}

/// Appends one batch, as a group commit does. A new log replaces the old one before its first segment is full.
fn wal_appends(criterion: &mut Criterion) {
    const BATCHES: u64 = 1024;
    let mut group = criterion.benchmark_group("wal append");
    let directory = || tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory");
    for count in [1, MANY] {
        group.throughput(Throughput::Elements(count as u64));
        let append = |mut wal: Wal, batches: u64| {
            let batches: Vec<[Persist; 1]> =
                (0..batches).map(|batch| [persist(entries(1 + batch * count as u64, count))]).collect();
            let began = Instant::now();
            for batch in &batches {
                wal.persist(batch).expect("the disk works");
            }
            began.elapsed()
        };
        let chunks = |batches: u64| (0..batches).step_by(BATCHES as usize).map(move |at| BATCHES.min(batches - at));
        group.bench_function(format!("memory, {count} entries"), |bencher| {
            bencher.iter_custom(|batches| {
                let fresh = || new_wal(MemoryDisk::new().attach(), WalSettings::default());
                chunks(batches).map(|batches| append(fresh(), batches)).sum()
            });
        });
        group.bench_function(format!("directory, {count} entries"), |bencher| {
            bencher.iter_custom(|batches| {
                let in_fresh_directory = |batches| {
                    let directory = directory();
                    let disk = RealDisk::open(directory.path()).expect("the directory was just made");
                    append(new_wal(Arc::new(disk), WalSettings::default()), batches)
                };
                chunks(batches).map(in_fresh_directory).sum()
            });
        });
    }
}

fn recovery(criterion: &mut Criterion) {
    const BATCHES: usize = 256;
    let settings = WalSettings { segment_bytes: limits::SEGMENT_BYTES_MIN, ..WalSettings::default() };
    let disk = MemoryDisk::new();
    let mut wal = new_wal(disk.attach(), settings.clone());
    for batch in 0..BATCHES {
        let entries = entries(1 + (batch * MANY) as u64, MANY);
        wal.persist(&[persist(entries)]).expect("the disk works");
    }
    drop(wal);
    let mut group = criterion.benchmark_group("recovery");
    group.throughput(Throughput::Elements((BATCHES * MANY) as u64)).sample_size(20);
    group.bench_function(format!("memory, {} entries", BATCHES * MANY), |bencher| {
        // A start changes the files that it finds, so each start gets its own copy.
        let start = |copy: MemoryDisk| {
            let opened = Wal::open(copy.attach(), settings.clone(), None).expect("the log is intact");
            assert_eq!(opened.recovered.log.last_index, LogIndex((BATCHES * MANY) as u64));
            opened
        };
        bencher.iter_batched(|| disk.fork(), start, BatchSize::PerIteration);
    });
}

/// Measures the store with few keys, which fit the processor's caches, and with many keys.
fn store(criterion: &mut Criterion) {
    for (count, name) in [(KEYS, "10,000"), (100 * KEYS, "1,000,000")] {
        let command = |number| Command::from(put(number));
        let mut store = filled_store(&shuffled(count));
        // Real nodes keep a history.
        store.on_level(limits::PEER_PROTOCOL_LEVEL);
        // Requests are used in the order in which they lie in memory, so that only the store waits for memory. They are
        // too many for the processor's caches.
        let mut random = Random::new(1);
        let some: Vec<u64> = (0..20 * KEYS).map(|_| random.below(count)).collect();
        let commands: Vec<Command> = some.iter().copied().map(command).collect();
        let mut group = criterion.benchmark_group(format!("store, {name} keys"));
        for puts in [1, MANY] {
            let entry = |commands: &[Command]| {
                wire::encode_envelope(&Envelope {
                    version: ENVELOPE_VERSION,
                    cluster_time_ms: 1,
                    date_ms: 0,
                    is_from_redis: false,
                    commands: commands.to_vec(),
                })
            };
            let entries: Vec<Bytes> = commands.chunks_exact(puts).map(entry).collect();
            let mut entries = entries.iter().cycle();
            group.throughput(Throughput::Elements(puts as u64));
            group.bench_function(format!("apply, {puts} PUTs of values as long as the old"), |bencher| {
                bencher.iter(|| {
                    let envelope = wire::read_envelope(entries.next().expect("it has no end")).expect("it is intact");
                    store.apply_all(black_box(&envelope.commands), Some(black_box(&mut Vec::with_capacity(puts))));
                    trim_history(&mut store);
                });
            });
        }
        let keys: Vec<Bytes> = some.iter().copied().map(key).collect();
        let mut keys = keys.iter().cycle();
        group.throughput(Throughput::Elements(1));
        group.bench_function("get", |bencher| {
            let mut get =
                || store.view().get(black_box(keys.next().expect("it has no end"))).map(|found| found.version());
            bencher.iter(|| get().expect("every key was put"));
        });
    }
}

/// Keeps the history short, as a leader does. The time for that is a part of each write.
fn trim_history(store: &mut Store) {
    const KEPT: u64 = 100_000;
    const STEP: u64 = 1000;
    let oldest = store.view().oldest_revision().0;
    if store.view().revision().0 >= oldest + KEPT + STEP {
        store.apply(&Command::from(CommandKind::Trim { oldest: Revision(oldest + STEP) }));
    }
}

/// The numbers of all keys in random order, as most programs put them.
fn shuffled(keys: u64) -> Vec<u64> {
    let mut random = Random::new(keys);
    let mut numbers: Vec<u64> = (0..keys).collect();
    for at in (1..numbers.len()).rev() {
        numbers.swap(at, random.below(at as u64 + 1) as usize);
    }
    numbers
}

fn filled_store(numbers: &[u64]) -> Store {
    let mut store = Store::new();
    for number in numbers {
        store.apply(&Command::from(put(*number)));
    }
    store
}

/// Prints the memory that a key takes. Runs first, because memory that other benchmarks have freed would be used again.
fn memory() {
    let numbers = shuffled(100 * KEYS);
    let delete = |number| Operation::Delete { key: key(number) };
    // For the same reason, all stores live until the end, and the deletes come last.
    let _stores = [
        measure_store("no history", limits::TRANSACTIONS_LEVEL - 1, &numbers, &[put]),
        measure_store("history, written once", limits::TRANSACTIONS_LEVEL, &numbers, &[put]),
        measure_store("history, overwritten once", limits::TRANSACTIONS_LEVEL, &numbers, &[put, put]),
        measure_store("history, written and deleted", limits::TRANSACTIONS_LEVEL, &numbers, &[put, delete]),
    ];
}

/// Applies each pass to all keys of a new store, and prints the memory of a key. Nothing trims the history.
fn measure_store(name: &str, level: u32, numbers: &[u64], passes: &[fn(u64) -> Operation]) -> Store {
    let before = resident_bytes();
    let mut store = Store::new();
    store.on_level(level);
    for operation in passes {
        for number in numbers {
            store.apply(&Command::from(operation(*number)));
        }
    }
    if let (Some(before), Some(after)) = (before, resident_bytes()) {
        let keys = numbers.len() as u64;
        let resident = after.saturating_sub(before) / keys;
        let estimate = store.view().history().map(|history| format!("; History::bytes() {}", history.bytes() / keys));
        println!("store, 1,000,000 keys, {name}: {resident} resident bytes a key{}", estimate.unwrap_or_default());
    }
    store
}

/// The resident memory of this process. `None` on systems other than Linux.
fn resident_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let kibibytes = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?.trim().strip_suffix(" kB")?;
    kibibytes.parse::<u64>().ok().map(|kibibytes| kibibytes * 1024)
}

/// Makes a store from the records of a frozen copy, as a node does that loads a snapshot.
fn restore(criterion: &mut Criterion) {
    let frozen = filled_store(&shuffled(100 * KEYS)).freeze();
    let build = || {
        let mut builder = StoreBuilder::new(frozen.revision());
        for record in frozen.records_after(None) {
            builder.push(record.parts()).expect("the record was stored");
        }
        builder.finish()
    };
    let mut group = criterion.benchmark_group("restore");
    group.throughput(Throughput::Elements(100 * KEYS)).sample_size(10);
    group.bench_function("1,000,000 records", |bencher| bencher.iter_with_large_drop(build));
}
