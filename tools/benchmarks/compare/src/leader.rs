//! Measures what clients notice when the leader changes: kills it, and lets it hand over, again and again. Meanwhile clients
//! of all nodes write one value after the other, in frames. They repeat no request.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use clap::Args;
use raftkv_api::{ErrorCode, IfNotLeading, Operation, Request};
use raftkv_client::{Client, ClientSettings};

use crate::options::Comparison;
use crate::setup::Setup;
use crate::systems::{Running, System};
use crate::table::{cell_of, table};

const NODES: usize = 3;
/// Answers count for this long after a change, and at least until a new write is acknowledged.
const WINDOW: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  compare leader --rounds 100 --directory /data")]
pub struct Arguments {
    #[command(flatten)]
    comparison: Comparison,
    /// Number of connections, spread over the nodes, with one write in progress on each
    #[arg(long, value_name = "COUNT", default_value_t = 12, value_parser = clap::value_parser!(u64).range(3..=1_000))]
    connections: u64,
}

/// The answer to one write.
struct TimedWrite {
    /// The node that was asked.
    node: usize,
    sent_at: Instant,
    answered_at: Instant,
    /// `None`: the connection broke.
    result: Option<Result<(), ErrorCode>>,
}

/// The effect of one change of the leader on the clients.
#[derive(Default)]
struct Noticed {
    /// Whether a write that was sent after the change has been acknowledged.
    has_recovered: bool,
    longest_ms: f64,
    failed: u32,
}

pub fn run(arguments: &Arguments) -> io::Result<()> {
    let setup = Setup::new(&arguments.comparison, &[System::Raftkv])?;
    let mut cluster = Running::cluster(&setup.programs, setup.directory(), NODES, &[])?;
    let ends = Arc::new(AtomicBool::new(false));
    let (told, answers) = mpsc::channel();
    for connection in 0..arguments.connections as usize {
        let (node, ends, told) = (connection % NODES, Arc::clone(&ends), told.clone());
        let address = cluster.addresses[node].clone();
        thread::spawn(move || write_all(node, &address, &ends, &told));
    }
    let mut changes = [("leader hands over", Change::HandOver), ("leader killed", Change::Kill)];
    let rounds =
        setup.turns.measure("leader", &mut changes, |(_, change), _| change_leader(&mut cluster, *change, &answers));
    ends.store(true, Ordering::Relaxed);
    let rows = changes.iter().zip(rounds?).map(|((name, _), noticed)| format!("{name} | {}", cells(&noticed)));
    let header = "raftkv under load | longest wait, ms | failed writes";
    setup.report(&table(header, &Vec::from_iter(rows)))
}

#[derive(Clone, Copy)]
enum Change {
    HandOver,
    Kill,
}

fn change_leader(cluster: &mut Running, change: Change, answers: &Receiver<TimedWrite>) -> io::Result<Noticed> {
    await_healthy(cluster)?;
    // A node that has just started may refuse to vote. This window lets it settle, and discards the earlier answers.
    notice(answers, Instant::now(), None);
    let leader = leader_of(cluster)?;
    let begun = Instant::now();
    match change {
        Change::HandOver => {
            client_of(cluster).transfer(None).map_err(io::Error::other)?;
            Ok(notice(answers, begun, None))
        }
        Change::Kill => {
            cluster.kill(leader);
            let noticed = notice(answers, begun, Some(leader));
            cluster.start_again(leader)?;
            Ok(noticed)
        }
    }
}

fn cells(noticed: &[Noticed]) -> String {
    let longest = cell_of(noticed.iter().map(|one| if one.has_recovered { one.longest_ms } else { f64::INFINITY }));
    let failed: u32 = noticed.iter().map(|one| one.failed).sum();
    format!("{longest} | {failed}")
}

/// Collects the answers in the time after `begun`. Those of a killed node don't count. Its clients, and the writes that it had
/// accepted for others, lose their answers.
fn notice(answers: &Receiver<TimedWrite>, begun: Instant, killed: Option<usize>) -> Noticed {
    let mut noticed = Noticed::default();
    let changed = Instant::now();
    loop {
        let until = begun + if noticed.has_recovered { WINDOW } else { TIMEOUT };
        let answer = match answers.recv_timeout(until.saturating_duration_since(Instant::now())) {
            Ok(answer) => answer,
            Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => return noticed,
        };
        if answer.answered_at < begun || killed == Some(answer.node) {
            continue;
        }
        let ms = |time: Duration| time.as_secs_f64() * 1000.0;
        noticed.longest_ms = noticed.longest_ms.max(ms(answer.answered_at - answer.sent_at));
        match answer.result {
            Some(Ok(())) => noticed.has_recovered |= answer.sent_at >= changed,
            Some(Err(ErrorCode::OutcomeUnknown)) if killed.is_some() => {}
            Some(Err(_)) | None => noticed.failed += 1,
        }
    }
}

fn client_of(cluster: &Running) -> Client {
    Client::new(cluster.addresses.clone(), ClientSettings { timeout: TIMEOUT, ..ClientSettings::default() })
}

fn leader_of(cluster: &Running) -> io::Result<usize> {
    let cluster_status = client_of(cluster).cluster_status();
    let leader = cluster_status.leader().and_then(|seen| seen.id).ok_or_else(|| io::Error::other("no node leads"))?;
    Ok(leader.get() as usize - 1)
}

/// Asks until all members work and have nearly all entries, because no event reports that.
fn await_healthy(cluster: &Running) -> io::Result<()> {
    let (mut client, begun) = (client_of(cluster), Instant::now());
    loop {
        let list = client.members().map_err(io::Error::other)?;
        if list
            .members
            .iter()
            .all(|member| member.problem.is_empty() && list.commit.0 - member.matched.0.min(list.commit.0) < 1000)
        {
            return Ok(());
        }
        if begun.elapsed() > TIMEOUT {
            return Err(io::Error::other(format!("the members have problems: {:?}", list.members)));
        }
        thread::sleep(Duration::from_millis(20));
    }
}

/// Writes to one node, and connects again whenever it closes the connection.
fn write_all(node: usize, address: &str, ends: &AtomicBool, told: &Sender<TimedWrite>) {
    while !ends.load(Ordering::Relaxed) {
        let Ok(mut stream) = TcpStream::connect(address) else {
            thread::sleep(Duration::from_millis(5)); // the node does not run
            continue;
        };
        let _ = stream.set_nodelay(true);
        let mut input = BytesMut::new();
        for number in 0.. {
            let sent_at = Instant::now();
            let result = write(&mut stream, &mut input, number);
            let is_open = result.is_some();
            let answer = TimedWrite { node, sent_at, answered_at: Instant::now(), result };
            if told.send(answer).is_err() || !is_open {
                break;
            }
        }
    }
}

fn write(stream: &mut TcpStream, input: &mut BytesMut, number: u64) -> Option<Result<(), ErrorCode>> {
    let key = format!("key {}", number % 1000);
    let request = Request::Write(Operation::Put { key: key.into(), value: vec![b'v'; 128].into() });
    let mut output = BytesMut::new();
    raftkv_wire::encode_request(number, &request, IfNotLeading::Forward, &mut output);
    stream.write_all(&output).ok()?;
    let mut chunk = [0; 4096];
    loop {
        if let Some((_, reply)) = raftkv_wire::take_reply(input, &mut None).ok()? {
            return Some(reply.result.map(drop).map_err(|error| error.code));
        }
        match stream.read(&mut chunk) {
            Ok(0) | Err(_) => return None,
            Ok(length) => input.extend_from_slice(&chunk[..length]),
        }
    }
}
