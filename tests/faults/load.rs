//! Clients that send requests while a test disturbs the nodes, and the checks of the results.
//!
//! Each client waits for an answer before it sends its next request. So there are never more operations in progress
//! than clients. Each value is put once. At the end, the log of every node must contain each acknowledged put, and no
//! value twice. Nodes that drop their logs must have the same state instead, and the clients read every key once more. The
//! history of all clients must be linearizable.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use linearizability::{History, Id, Limits, Operation, Outcome};
use raftkv::api::{self, Applied, Request};
use raftkv::base::{self, Random};
use raftkv::client::{Client, ClientSettings, Error};

use crate::common::{self, Processes, WAIT_MAX, eventually};

const KEYS: u64 = 5;

/// The kind of load.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    pub clients: u64,
    /// The length of a value. A value is longer if its unique number needs more bytes.
    pub value_bytes: usize,
    /// Time limit of one call. It is short, so that a client soon leaves a node that is cut off.
    pub timeout: Duration,
}

impl Default for Load {
    fn default() -> Load {
        Load { clients: 8, value_bytes: 16, timeout: Duration::from_secs(2) }
    }
}

/// The progress of the clients. The function that disturbs the nodes can wait for it.
pub struct Progress {
    stop: AtomicBool,
    /// The number of acknowledged writes.
    acknowledged: AtomicU64,
    start: Instant,
    history: Mutex<History>,
}

impl Progress {
    /// Waits until `count` more writes are acknowledged.
    pub fn await_acknowledged(&self, count: u64) {
        let goal = self.acknowledged.load(Ordering::Relaxed) + count;
        eventually("the clients make progress", || self.acknowledged.load(Ordering::Relaxed) >= goal);
    }

    /// Reads the clock under the lock, so that the records are in the order of their times.
    fn invoke(&self, client: u64, operation: Operation) -> Id {
        let mut history = self.history.lock().unwrap();
        history.invoke(client, self.now_ns(), operation)
    }

    fn end(&self, id: Id, client: u64, result: Result<api::Outcome, Error>) {
        let mut history = self.history.lock().unwrap();
        let now = self.now_ns();
        match result {
            Ok(outcome) => {
                let (outcome, revision) = answer(outcome);
                history.complete(id, now, outcome, Some(revision));
            }
            Err(Error::OutcomeUnknown { .. }) => {}
            Err(Error::Unreachable { .. } | Error::Timeout { .. }) => history.fail(id, now),
            Err(Error::Refused(error)) if error.code.worth_a_retry() && error.code.applied() == Applied::No => {
                history.fail(id, now);
            }
            Err(other) => panic!("client {client} was told: {other}"),
        }
    }

    fn now_ns(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_nanos()).expect("a test is shorter than 500 years")
    }
}

fn answer(outcome: api::Outcome) -> (Outcome, u64) {
    match outcome {
        api::Outcome::Put { revision } => (Outcome::Put, revision.0),
        api::Outcome::Deleted { revision, existed } => (Outcome::Deleted { existed }, revision.0),
        api::Outcome::Value { revision, found } => (Outcome::Value(found.map(|found| found.value.into())), revision.0),
        api::Outcome::Keys { revision, keys, more } => (Outcome::Keys { keys, more }, revision.0),
        other => panic!("no answer to an operation: {other:?}"),
    }
}

/// How a client behaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Manner {
    Steady,
    /// Has a short timeout, and then asks another node. So it is the first to find a new leader.
    Hurried,
    /// Sends no writes. At an old leader that can't commit, a write would block this client. Without writes, it
    /// continues to read there, and would notice a stale answer.
    Reading,
}

impl Manner {
    fn for_client(client: u64) -> Manner {
        [Manner::Steady, Manner::Reading, Manner::Steady, Manner::Hurried][client as usize % 4]
    }
}

/// The next operation of a client. For a client that writes, half of the operations are writes, and one in eight is a
/// listing.
fn next(random: &mut Random, client: u64, number: u64, value_bytes: usize) -> Operation {
    let key = |random: &mut Random| Bytes::from(format!("k{}", random.below(KEYS)));
    let first = if Manner::for_client(client) == Manner::Reading { 8 } else { 0 };
    match first + random.below(16 - first) {
        0..7 => {
            let value = format!("{client}-{number}-");
            let padded = format!("{value}{}", "x".repeat(value_bytes.saturating_sub(value.len())));
            Operation::Put { key: key(random), value: padded.into() }
        }
        7 => Operation::Delete { key: key(random) },
        8..14 => Operation::Get { key: key(random) },
        14 => Operation::List { prefix: "k".into(), after: None, limit: 0 },
        _ => Operation::List { prefix: "k".into(), after: Some(key(random)), limit: 2 },
    }
}

fn request(operation: &Operation) -> Request {
    match operation.clone() {
        Operation::Put { key, value } => Request::Write(base::Operation::Put { key, value }),
        Operation::Delete { key } => Request::Write(base::Operation::Delete { key }),
        Operation::Get { key } => Request::Get { key, revision: None },
        Operation::List { prefix, after, limit } => Request::List { prefix, after, limit, revision: None },
    }
}

fn ask_on(mut client: Client, number: u64, load: Load, progress: &Progress) {
    let mut random = Random::new(number);
    for asked in 0.. {
        if progress.stop.load(Ordering::Relaxed) {
            return;
        }
        ask(&mut client, number, next(&mut random, number, asked, load.value_bytes), progress);
    }
}

fn ask(client: &mut Client, number: u64, operation: Operation, progress: &Progress) {
    let id = progress.invoke(number, operation.clone());
    let result = client.call(&request(&operation));
    let acknowledged = result.is_ok() && operation.is_write();
    progress.end(id, number, result);
    progress.acknowledged.fetch_add(u64::from(acknowledged), Ordering::Relaxed);
}

/// The node's last applied entry. `None`: the node does not answer.
pub fn applied(cluster: &Processes, node: usize) -> Option<base::LogIndex> {
    let status = cluster.client_of(&[node], WAIT_MAX).status(&cluster.address(node));
    status.map(|status| status.applied).ok()
}

/// Waits until the node has applied everything that the leader has applied by now.
pub fn await_caught_up(cluster: &mut Processes, node: usize) {
    let leader = cluster.leader();
    let goal = applied(cluster, leader).expect("the leader answers");
    eventually(&format!("node {node} catches up"), || applied(cluster, node).is_some_and(|applied| applied >= goal));
}

/// The results of one round, or the sum of all rounds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Figures {
    /// How often the nodes were disturbed.
    disturbances: u64,
    operations: usize,
    open: usize,
    acknowledged: usize,
}

/// Runs all rounds, and reports the sum of their results under `name`. `what` names the disturbances.
pub fn report_rounds(name: &str, what: &str, mut round: impl FnMut() -> Figures) {
    let mut sum = Figures::default();
    for _ in 0..crate::rounds() {
        let figures = round();
        sum.disturbances += figures.disturbances;
        sum.operations += figures.operations;
        sum.open += figures.open;
        sum.acknowledged += figures.acknowledged;
    }
    let Figures { disturbances, operations, open, acknowledged } = sum;
    common::report(&format!(
        "faults {name}: {disturbances} {what}; {operations} operations and {open} open writes linearizable; \
         {acknowledged} puts acknowledged, none lost or duplicated"
    ));
}

/// Runs the clients while `disturb` disturbs the nodes, and then checks the results. `disturb` must repair everything
/// itself. It returns the number of disturbances.
pub fn under_load(
    load: Load,
    mut cluster: Processes,
    disturb: impl FnOnce(&mut Processes, &Progress) -> u64,
) -> Figures {
    let (disturbances, progress) = run(load, &mut cluster, disturb);
    let history = progress.history.into_inner().unwrap();
    check_logs(&mut cluster, &history);
    Figures { disturbances, ..judge(&history) }
}

/// [`under_load`] for nodes that drop the beginning of their logs.
pub fn under_load_without_logs(
    load: Load,
    mut cluster: Processes,
    disturb: impl FnOnce(&mut Processes, &Progress) -> u64,
) -> Figures {
    let (disturbances, progress) = run(load, &mut cluster, disturb);
    let mut client = cluster.client();
    for key in 0..KEYS {
        ask(&mut client, load.clients, Operation::Get { key: format!("k{key}").into() }, &progress);
    }
    let statuses = client.cluster_status().nodes.into_iter().map(|seen| seen.status.expect("all nodes run"));
    let states: Vec<_> = statuses.map(|status| (status.applied, status.revision, status.digest)).collect();
    assert!(states.iter().all(|state| *state == states[0]), "the nodes have different states: {states:?}");
    Figures { disturbances, ..judge(&progress.history.into_inner().unwrap()) }
}

/// Returns when all nodes have applied the same log.
fn run(load: Load, cluster: &mut Processes, disturb: impl FnOnce(&mut Processes, &Progress) -> u64) -> (u64, Progress) {
    let progress = Progress {
        stop: AtomicBool::new(false),
        acknowledged: AtomicU64::new(0),
        start: Instant::now(),
        history: Mutex::new(History::new()),
    };
    let disturbances = thread::scope(|scope| {
        let progress = &progress;
        let clients: Vec<_> = (0..load.clients)
            .map(|number| {
                let hurry = if Manner::for_client(number) == Manner::Hurried { 20 } else { 1 };
                let timeout = load.timeout / hurry;
                let settings = ClientSettings { timeout, seed: number, ..ClientSettings::default() };
                let mut client = Client::new(cluster.addresses(), settings);
                cluster.credentials.iter().for_each(|credentials| client.set_credentials(credentials.clone()));
                scope.spawn(move || ask_on(client, number, load, progress))
            })
            .collect();
        // Stops the clients even after a panic, so that a failed test does not hang.
        let disturbed = catch_unwind(AssertUnwindSafe(|| disturb(cluster, progress)));
        progress.stop.store(true, Ordering::Relaxed);
        clients.into_iter().for_each(|client| client.join().expect("the client ends well"));
        disturbed.unwrap_or_else(|panic| resume_unwind(panic))
    });
    cluster.leader();
    cluster.converge();
    (disturbances, progress)
}

/// Stops the nodes, and compares their logs with the history.
fn check_logs(cluster: &mut Processes, history: &History) {
    for node in 1..=cluster.len() {
        assert_eq!(cluster.stop(node), Some(0), "node {node} did not stop cleanly:\n{}", cluster.log(node));
    }
    let logs: Vec<_> = (1..=cluster.len()).map(|node| common::disk_commands(&cluster.data_dir(node))).collect();
    for (node, log) in (1..).zip(&logs) {
        assert!(log == &logs[0], "nodes 1 and {node} hold different logs");
    }
    let mut puts: BTreeMap<&Bytes, usize> = BTreeMap::new();
    // A write that its client has sent again is in the log twice. Only one copy may make a revision.
    let mut store = raftkv::kv::Store::new();
    let effective = logs[0].iter().filter(|command| {
        let before = store.view().revision();
        store.apply(command);
        store.view().revision() > before
    });
    for operation in effective.flat_map(|command| &command.operations) {
        if let base::Operation::Put { value, .. } = operation {
            *puts.entry(value).or_default() += 1;
        }
    }
    let acknowledged = || history.records().iter().filter_map(acknowledged_value);
    let lost = acknowledged().filter(|value| !puts.contains_key(*value)).count();
    let duplicated = puts.values().filter(|count| **count > 1).count();
    assert_eq!((lost, duplicated), (0, 0), "lost and duplicated of {} acknowledged puts", acknowledged().count());
}

fn judge(history: &History) -> Figures {
    let checked = linearizability::check(history, Limits::default())
        .unwrap_or_else(|violation| panic!("the history is not linearizable:\n{violation}"));
    let (operations, open) = (checked.operations, checked.open);
    let acknowledged = history.records().iter().filter_map(acknowledged_value).count();
    Figures { disturbances: 0, operations, open, acknowledged }
}

fn acknowledged_value(record: &linearizability::Record) -> Option<&Bytes> {
    match (&record.operation, &record.outcome) {
        (Operation::Put { value, .. }, Some(Outcome::Put)) => Some(value),
        _ => None,
    }
}
