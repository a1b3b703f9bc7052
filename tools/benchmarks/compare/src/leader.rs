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

use crate::Environment;
use crate::heading::facts;
use crate::systems::Running;
use crate::table::Spread;

const NODES: usize = 3;
/// Answers count for this long after a change.
const WINDOW: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  compare leader --times 100 --directory /data")]
pub struct Arguments {
    #[command(flatten)]
    environment: Environment,
    /// How often the leader is killed, and how often it hands over
    #[arg(long, value_name = "COUNT", default_value_t = 25, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    times: u32,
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
    /// From the change to the first acknowledgement of a write that was sent after it.
    until_next_ms: Option<f64>,
    longest_ms: f64,
    failed: u32,
}

pub fn run(arguments: &Arguments) -> io::Result<()> {
    arguments.environment.check()?;
    let programs = arguments.environment.programs()?;
    let directory = arguments.environment.data_directory()?;
    let mut cluster = Running::cluster(&programs, directory.path(), NODES, &[])?;
    let ends = Arc::new(AtomicBool::new(false));
    let (told, answers) = mpsc::channel();
    for connection in 0..arguments.connections as usize {
        let (node, ends, told) = (connection % NODES, Arc::clone(&ends), told.clone());
        let address = cluster.addresses[node].clone();
        thread::spawn(move || write_all(node, &address, &ends, &told));
    }
    let (mut killed, mut handed_over, mut quiet) = (Vec::new(), Vec::new(), Vec::new());
    for time in 0..arguments.times {
        await_healthy(&cluster)?;
        quiet.push(notice(&answers, Instant::now(), None));
        let mut client = client_of(&cluster);
        let begun = Instant::now();
        client.transfer(None).map_err(io::Error::other)?;
        handed_over.push(notice(&answers, begun, None));
        await_healthy(&cluster)?;
        let leader = leader_of(&cluster)?;
        let begun = Instant::now();
        cluster.kill(leader);
        killed.push(notice(&answers, begun, Some(leader)));
        cluster.start_again(leader)?;
        eprintln!("{} of {}", time + 1, arguments.times);
    }
    ends.store(true, Ordering::Relaxed);
    let settings =
        format!("3 nodes, defaults; {} clients of all nodes, each with one write of 128 bytes", arguments.connections);
    let mut text = facts(&[&programs.raftkv], directory.path(), &settings).join("\n");
    text += "\n\n| in ms | until the next write is acknowledged | longest wait of a client | failed writes |\n";
    text += "|---|---|---|---|\n";
    for (name, noticed) in
        [("leader killed", &killed), ("leader hands over", &handed_over), ("no change, for comparison", &quiet)]
    {
        text += &format!("| {name} | {} |\n", row(noticed));
    }
    print!("{text}");
    arguments.environment.out.as_ref().map_or(Ok(()), |out| crate::write_file(&out.join("leader.md"), &text))
}

fn row(noticed: &[Noticed]) -> String {
    let text = |values: Vec<f64>| Spread::of(values).map_or("-".to_string(), Spread::text);
    let until_next = text(noticed.iter().filter_map(|one| one.until_next_ms).collect());
    let longest = text(noticed.iter().map(|one| one.longest_ms).collect());
    let failed: u32 = noticed.iter().map(|one| one.failed).sum();
    format!("{until_next} | {longest} | {failed}")
}

/// Collects the answers in the time after `begun`. Those of a killed node don't count. Its clients, and the writes that it had
/// accepted for others, lose their answers.
fn notice(answers: &Receiver<TimedWrite>, begun: Instant, killed: Option<usize>) -> Noticed {
    let mut noticed = Noticed::default();
    let changed = Instant::now();
    let until = begun + WINDOW;
    loop {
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
            Some(Ok(())) if answer.sent_at >= changed && noticed.until_next_ms.is_none() => {
                noticed.until_next_ms = Some(ms(answer.answered_at - begun));
            }
            Some(Ok(())) => {}
            Some(Err(ErrorCode::OutcomeUnknown)) if killed.is_some() => {}
            Some(Err(_)) | None => noticed.failed += 1,
        }
    }
}

fn client_of(cluster: &Running) -> Client {
    Client::new(cluster.addresses.clone(), ClientSettings { timeout: TIMEOUT, ..ClientSettings::default() })
}

pub fn leader_of(cluster: &Running) -> io::Result<usize> {
    let cluster_status = client_of(cluster).cluster_status();
    let leader = cluster_status.leader().and_then(|seen| seen.id).ok_or_else(|| io::Error::other("no node leads"))?;
    Ok(leader.get() as usize - 1)
}

/// Asks until all members work and have nearly all entries, because no event reports that.
pub fn await_healthy(cluster: &Running) -> io::Result<()> {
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
