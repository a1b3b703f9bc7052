//! Puts the load of raftkv's loadgen on etcd: the same number of clients, keys, sizes and share of reads, and a report
//! of the same form. Each client has one request in flight. One thread drives all clients, as in loadgen. The server
//! may also be raftkv's gRPC port.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::Write;
use std::process::ExitCode;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::{Parser, ValueEnum};
use serde_json::json;

mod etcd;
mod grpc;
mod kubernetes;
mod report;
mod watch;

use etcd::{Etcd, RangeRequest, TxnRequest};
use grpc::Failure;
use report::Report;

/// etcd's default limit on the operations of a transaction.
const OPERATIONS_MAX: u64 = 128;
/// A run fails if it exceeds its planned duration by this time. A timer for each request would cost processor time.
const OVERTIME_MAX: Duration = Duration::from_secs(600);

/// Puts the load of raftkv's loadgen on an etcd cluster
#[derive(Parser, Debug)]
#[command(
    name = "compare-etcd",
    version,
    max_term_width = 120,
    after_help = "\
Example:
  compare-etcd --endpoints 127.0.0.1:2379,127.0.0.1:22379,127.0.0.1:32379 --clients 64 --json etcd.json

Exit status: 0 every request succeeded, 1 errors, 2 usage, 3 none of the endpoints is the leader."
)]
struct Arguments {
    /// etcd's client endpoints, separated by commas; name all of them, so that the leader is among them
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', default_value = "127.0.0.1:2379")]
    endpoints: Vec<String>,
    /// Number of clients, each with one request in flight
    #[arg(long, value_name = "COUNT", default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    clients: u32,
    /// Number of connections that the clients share [default: one for each client]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    connections: Option<u32>,
    /// Open loop: operations per second over all clients [default: closed loop]
    #[arg(long, value_name = "PER_SECOND")]
    rate: Option<f64>,
    /// Size of a value, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 256)]
    value_bytes: usize,
    /// Number of keys; each is equally likely
    #[arg(long, value_name = "COUNT", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    /// Kind of each write
    #[arg(long, value_enum, default_value_t = WriteKind::Put)]
    write: WriteKind,
    /// Number of puts in each transaction of --write transaction; a transaction counts once in the rate
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=OPERATIONS_MAX))]
    operations: u64,
    /// Share of reads, 0 to 1
    #[arg(long, value_name = "SHARE", default_value_t = 0.0)]
    read_share: f64,
    /// Allow stale reads: a member answers from its own state without asking a majority [default: linearizable]
    #[arg(long)]
    serializable: bool,
    /// How long to measure, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 10)]
    duration_s: u64,
    /// Warm-up before the measurement, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 1)]
    warmup_s: u64,
    /// Write each key once before the run, so that reads find values
    #[arg(long)]
    preload: bool,
    /// Write the report as JSON to a file, or to standard output for -
    #[arg(long, value_name = "FILE")]
    json: Option<String>,
    /// Seed for the choice of keys and operations
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    seed: u64,
    /// Instead of the load, list all keys at one revision, in pages of this size; print the time as JSON
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["watchers", "preload"], value_parser = clap::value_parser!(i64).range(1..))]
    list: Option<i64>,
    /// Instead of the load, write one key that this many connections watch; print all times as JSON
    #[arg(long, value_name = "COUNT", requires = "rate")]
    watchers: Option<usize>,
    /// The members that serve the watchers
    #[arg(long, value_enum, default_value_t = watch::Nodes::All, requires = "watchers")]
    watch_on: watch::Nodes,
    /// Number of writes to the watched key
    #[arg(long, value_name = "COUNT", default_value_t = 100, requires = "watchers")]
    watched_writes: u32,
    /// Number of watches on the stream of each watcher
    #[arg(long, value_name = "COUNT", default_value_t = 1, requires = "watchers", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    watches_each: u32,
    /// Beside the load: this many watches of keys that never change, on 100 connections to the leader
    #[arg(long, value_name = "COUNT", default_value_t = 0, value_parser = clap::value_parser!(u64).range(..=1_000_000))]
    idle_watches: u64,
    /// Beside the watchers: this many connections to the leader that watch the same key, and read nothing
    #[arg(long, value_name = "COUNT", default_value_t = 0, requires = "watchers")]
    unread_watchers: u16,
}

impl Arguments {
    /// Refuses options that contradict each other.
    fn check(&self) -> Result<(), String> {
        let Arguments { write, operations, keys, .. } = *self;
        if operations > 1 && write != WriteKind::Transaction {
            return Err(format!("--operations {operations} works only with --write transaction"));
        }
        if operations > keys {
            return Err(format!("--operations {operations} needs as many keys, but --keys is {keys}; raise --keys"));
        }
        if write == WriteKind::Update && keys < u64::from(self.clients) {
            return Err(format!("--write update needs a key for each client, but --keys is {keys}; raise --keys"));
        }
        Ok(())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum WriteKind {
    /// A plain put
    Put,
    /// One put under a condition on its key; the condition always holds
    Conditional,
    /// The same condition on the first key, --operations puts on distinct keys, and a get in the else branch
    Transaction,
    /// Kubernetes' update: a put if the key has the expected mod revision, else a get; the keys must exist
    Update,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments = Rc::new(Arguments::parse());
    if let Err(why) = arguments.check() {
        eprintln!("compare-etcd: {why}");
        return ExitCode::from(2);
    }
    let endpoint = match leader(&arguments.endpoints).await {
        Ok(endpoint) => endpoint,
        Err(why) => {
            eprintln!("compare-etcd: {why}");
            return ExitCode::from(3);
        }
    };
    // etcd's members forward writes to their leader. loadgen connects to raftkv's leader, and this program to etcd's.
    eprintln!("compare-etcd: all clients connect to the leader at {endpoint}");
    let _bystanders = match watch::open_bystanders(&arguments, &endpoint).await {
        Ok(streams) => streams,
        Err(why) => {
            eprintln!("compare-etcd: {why}");
            return ExitCode::from(1);
        }
    };
    let done = match (arguments.watchers, arguments.list) {
        (Some(count), _) => watch::run(&arguments, count, endpoint).await.map(|()| true),
        (None, Some(page_keys)) => {
            within(OVERTIME_MAX, kubernetes::time_list(&arguments, &endpoint, page_keys)).await.map(|()| true)
        }
        (None, None) => {
            let planned = Duration::from_secs(arguments.warmup_s + arguments.duration_s);
            within(planned + OVERTIME_MAX, run(&arguments, &endpoint)).await
        }
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(why) => {
            eprintln!("compare-etcd: {why}");
            ExitCode::from(1)
        }
    }
}

async fn within<T>(timeout: Duration, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    tokio::time::timeout(timeout, work).await.map_err(|_| format!("the run has not ended after {timeout:?}"))?
}

async fn leader(endpoints: &[String]) -> Result<String, String> {
    let mut failures = Vec::new();
    for endpoint in endpoints {
        match Etcd::connect(endpoint).await {
            Ok(mut member) => match member.leads().await {
                Ok(true) => return Ok(endpoint.clone()),
                Ok(false) => {}
                Err(status) => failures.push(format!("{endpoint}: {status}")),
            },
            Err(why) => failures.push(why.to_string()),
        }
    }
    Err(format!("none of --endpoints is the leader {}", failures.join("; ")))
}

async fn run(arguments: &Rc<Arguments>, endpoint: &str) -> Result<bool, Failure> {
    let mut connections = Vec::new();
    for _ in 0..arguments.connections.unwrap_or(arguments.clients) {
        connections.push(Etcd::connect(endpoint).await?);
    }
    let clients: Vec<Etcd> = connections.iter().cycle().take(arguments.clients as usize).cloned().collect();
    if arguments.preload {
        preload(arguments, &clients).await?;
    }
    let revisions: Rc<[Cell<i64>]> = match arguments.write {
        WriteKind::Update => {
            kubernetes::revisions(&mut connections[0], arguments).await?.into_iter().map(Cell::new).collect()
        }
        _ => Rc::default(),
    };
    let report = Rc::new(RefCell::new(Report::default()));
    let pace = Rc::new(Pace { begun: Instant::now(), rate: arguments.rate, issued: Cell::new(0) });
    let from = Instant::now() + Duration::from_secs(arguments.warmup_s);
    let until = from + Duration::from_secs(arguments.duration_s);
    let tasks = tokio::task::LocalSet::new();
    for (number, etcd) in (0_u64..).zip(clients) {
        let client = Client::new(etcd, number, arguments.clone(), revisions.clone());
        tasks.spawn_local(ask(client, pace.clone(), (from, until), report.clone()));
    }
    let to_stderr = arguments.json.as_deref() == Some("-");
    let say = move |line: &str| if to_stderr { eprintln!("{line}") } else { println!("{line}") };
    let each_second = report.clone();
    tasks.spawn_local(async move {
        let second = Duration::from_secs(1);
        let mut ends = from + second;
        while ends <= until {
            tokio::time::sleep_until(ends.into()).await;
            say(&each_second.borrow_mut().second(second));
            ends += second;
        }
    });
    tasks.await;
    let elapsed = Duration::from_secs(arguments.duration_s);
    let report = report.borrow();
    say(report.summary(elapsed).trim_end());
    if let Some(file) = &arguments.json {
        let text = format!("{:#}\n", report.json(plan_json(arguments), elapsed));
        let written = match file.as_str() {
            "-" => std::io::stdout().write_all(text.as_bytes()),
            file => std::fs::write(file, text),
        };
        written.map_err(|error| format!("{file}: {error}"))?;
    }
    Ok(report.is_clean())
}

/// When operations are due, for all clients together.
struct Pace {
    begun: Instant,
    rate: Option<f64>,
    issued: Cell<u64>,
}

impl Pace {
    /// Waits until the next operation is due, and returns the start of its latency. If the client is late, that is the
    /// time at which the operation was due. Otherwise it is the time at which the timer fired, because the timer counts
    /// in whole milliseconds.
    async fn next(&self) -> Instant {
        let Some(rate) = self.rate else { return Instant::now() };
        let number = self.issued.replace(self.issued.get() + 1);
        let due = self.begun + Duration::from_secs_f64(number as f64 / rate);
        if due <= Instant::now() {
            return due;
        }
        tokio::time::sleep_until(due.into()).await;
        Instant::now()
    }
}

async fn ask(mut client: Client, pace: Rc<Pace>, (from, until): (Instant, Instant), report: Rc<RefCell<Report>>) {
    loop {
        let sent = pace.next().await;
        if sent >= until {
            return;
        }
        let first = client.random.next() % client.arguments.keys;
        let is_write = (client.random.next() >> 11) as f64 / (1_u64 << 53) as f64 >= client.arguments.read_share;
        let done = if is_write { client.write(first).await } else { client.read(first).await };
        match done {
            Ok(()) if sent >= from => report.borrow_mut().on_done(is_write, sent.elapsed()),
            Ok(()) => report.borrow_mut().on_warmed_up(),
            Err(why) => {
                report.borrow_mut().on_failed(&why.to_string());
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
    }
}

/// Sends one request at a time.
struct Client {
    etcd: Etcd,
    number: u64,
    arguments: Rc<Arguments>,
    random: Random,
    value: Bytes,
    /// The mod revision of each key, for updates.
    revisions: Rc<[Cell<i64>]>,
}

impl Client {
    fn new(etcd: Etcd, number: u64, arguments: Rc<Arguments>, revisions: Rc<[Cell<i64>]>) -> Client {
        let mut random = Random(arguments.seed ^ number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let value = (0..arguments.value_bytes).map(|_| b'a' + (random.next() % 26) as u8).collect();
        Client { etcd, number, arguments, random, value, revisions }
    }

    async fn read(&mut self, number: u64) -> Result<(), Failure> {
        let serializable = self.arguments.serializable;
        self.etcd.range(RangeRequest { key: key(number), serializable, ..RangeRequest::default() }).await.map(drop)
    }

    /// Sends one write, whose first key has the number `first`.
    async fn write(&mut self, first: u64) -> Result<(), Failure> {
        let request = match self.arguments.write {
            WriteKind::Put => return self.etcd.put(key(first), self.value.clone()).await.map(drop),
            WriteKind::Update => return self.update(first).await,
            WriteKind::Conditional => TxnRequest::conditional(vec![key(first)], &self.value),
            WriteKind::Transaction => {
                let keys = distinct_keys(&self.arguments, first, &mut self.random);
                TxnRequest::conditional(keys, &self.value).otherwise_get()
            }
        };
        self.etcd.transact(request).await.map(drop)
    }

    /// Each client updates only its own share of the keys, so every condition must hold.
    async fn update(&mut self, choice: u64) -> Result<(), Failure> {
        let share = self.arguments.keys / u64::from(self.arguments.clients);
        let number = self.number * share + choice % share;
        let revision = &self.revisions[number as usize];
        revision.set(self.etcd.transact(TxnRequest::update(key(number), &self.value, revision.get())).await?);
        Ok(())
    }
}

/// The keys of a transaction. etcd refuses two puts on one key, so the next free key replaces a repeated key.
fn distinct_keys(arguments: &Arguments, first: u64, random: &mut Random) -> Vec<Bytes> {
    let mut numbers = Vec::with_capacity(arguments.operations as usize);
    numbers.push(first);
    for _ in 1..arguments.operations {
        let mut number = random.next() % arguments.keys;
        while numbers.contains(&number) {
            number = (number + 1) % arguments.keys;
        }
        numbers.push(number);
    }
    numbers.into_iter().map(key).collect()
}

async fn preload(arguments: &Rc<Arguments>, clients: &[Etcd]) -> Result<(), Failure> {
    let tasks = tokio::task::LocalSet::new();
    let step = clients.len();
    let mut loaders = Vec::new();
    for (at, client) in clients.iter().enumerate() {
        let (mut client, arguments) = (client.clone(), arguments.clone());
        loaders.push(tasks.spawn_local(async move {
            let value = Bytes::from(vec![b'a'; arguments.value_bytes]);
            for number in (at as u64..arguments.keys).step_by(step) {
                client.put(key(number), value.clone()).await?;
            }
            Ok::<(), Failure>(())
        }));
    }
    tasks.await;
    for loader in loaders {
        loader.await??;
    }
    Ok(())
}

fn key(number: u64) -> Bytes {
    format!("load/{number:011}").into()
}

fn plan_json(arguments: &Arguments) -> serde_json::Value {
    let plan: BTreeMap<&str, serde_json::Value> = BTreeMap::from([
        ("clients", json!(arguments.clients)),
        ("connections", json!(arguments.connections.unwrap_or(arguments.clients))),
        ("depth", json!(1)),
        ("rate", json!(arguments.rate)),
        ("value_bytes", json!(arguments.value_bytes)),
        ("keys", json!(arguments.keys)),
        ("distribution", json!("uniform")),
        ("write", json!(arguments.write.to_possible_value().expect("no kind is hidden").get_name())),
        ("operations", json!(arguments.operations)),
        ("read_share", json!(arguments.read_share)),
        ("protocol", json!("etcd")),
        ("serializable", json!(arguments.serializable)),
        ("seed", json!(arguments.seed)),
    ]);
    json!(plan)
}

/// SplitMix64, like raftkv's generator. This project shares no code with raftkv.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_has_distinct_keys() {
        let arguments = Arguments::parse_from("compare-etcd --write transaction --operations 10 --keys 10".split(' '));
        assert_eq!(arguments.check(), Ok(()));
        let mut keys = distinct_keys(&arguments, 7, &mut Random(1));
        assert_eq!(keys[0], key(7));
        keys.sort();
        assert_eq!(keys, (0..10).map(key).collect::<Vec<_>>());
        assert!(Arguments { keys: 9, ..arguments }.check().is_err());
    }
}
