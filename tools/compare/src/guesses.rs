//! Measures how wrong passwords delay the clients that have logged in.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use raftkv_api::access::{AccessChange, AccessMode, NewUser, Secret};
use raftkv_api::{Credentials, Instruction};
use raftkv_auth::secrets::{COST, hash_password};
use raftkv_client::Client;
use socket2::{Domain, Socket, Type};

use crate::Common;
use crate::operation::row;
use crate::systems::Running;
use crate::workload::VALUE_BYTES;

const PASSWORD: &str = "the right password";
const GUESSES_PER_SECOND: u32 = 200;
/// The name, the number of clients, and whether they write.
const LOADS: [(&str, usize, bool); 4] = [
    ("write, 1 client", 1, true),
    ("write, 16 clients", 16, true),
    ("read, 1 client", 1, false),
    ("read, 16 clients", 16, false),
];

/// Turns authentication on in a new cluster, and returns the rows of the table.
pub fn measure(on: &Running, common: &Common) -> io::Result<String> {
    let password = Some(hash_password(&Secret::new(PASSWORD), COST, [0; 16]));
    let root = NewUser { name: "root".into(), password, roles: vec!["root".into()], ..NewUser::default() };
    let mut client = on.client();
    let leader = client.cluster_status().leader().map(|leader| leader.address.parse::<SocketAddr>());
    let leader = leader.and_then(Result::ok).ok_or_else(|| io::Error::other("no node leads"))?;
    for change in [AccessChange::AddUser(root), AccessChange::SetMode(AccessMode::On)] {
        client.call(&Instruction::from(change).into()).map_err(io::Error::other)?;
    }
    let rows = LOADS.iter().map(|&(name, clients, writes)| {
        row(&format!("{GUESSES_PER_SECOND} wrong passwords a second: {name}, p99 us"), common.rounds, |variant| {
            let p99 = || p99_us(on, clients, writes, common.duration());
            if variant == 0 { p99() } else { beside_guesses(leader, p99) }
        })
    });
    rows.collect()
}

fn p99_us(on: &Running, clients: usize, writes: bool, duration: Duration) -> io::Result<f64> {
    let load = |mut client: Client| {
        let mut once = move |writes| match writes {
            true => client.put("key", vec![b'v'; VALUE_BYTES]).map(drop),
            false => client.get("key").map(drop),
        };
        // The first request waits for the login.
        once(true).map_err(io::Error::other)?;
        let (until, mut latencies) = (Instant::now() + duration, Vec::new());
        while let begun = Instant::now()
            && begun < until
        {
            once(writes).map_err(io::Error::other)?;
            latencies.push(begun.elapsed());
        }
        io::Result::Ok(latencies)
    };
    let mut latencies = std::thread::scope(|scope| {
        let new_client = || on.client().with_credentials(Credentials::password("root", PASSWORD));
        let loads: Vec<_> = (0..clients).map(|_| new_client()).map(|client| scope.spawn(|| load(client))).collect();
        loads.into_iter().map(|load| load.join().expect("a load does not panic")).collect::<io::Result<Vec<_>>>()
    })?
    .concat();
    latencies.sort_unstable();
    Ok(latencies[latencies.len() * 99 / 100].as_secs_f64() * 1e6)
}

fn beside_guesses(node: SocketAddr, measure: impl Fn() -> io::Result<f64>) -> io::Result<f64> {
    let (is_done, begun) = (AtomicBool::new(false), Instant::now());
    let guess_all = || {
        let mut open = Vec::new();
        while !is_done.load(Ordering::Relaxed) {
            let due = Duration::from_secs(open.len() as u64) / GUESSES_PER_SECOND;
            std::thread::sleep(due.saturating_sub(begun.elapsed()));
            open.push(guess(node)?);
        }
        // Otherwise the node would still hash during the next measurement.
        open.into_iter().try_for_each(await_refusal)
    };
    std::thread::scope(|scope| {
        let (guessing, figure) = (scope.spawn(guess_all), measure());
        is_done.store(true, Ordering::Relaxed);
        guessing.join().expect("the guesses do not panic").and(figure)
    })
}

/// Each guess has its own name and its own address on loopback. So no pace holds it back, and the node hashes all the time.
fn guess(node: SocketAddr) -> io::Result<TcpStream> {
    static GUESSES: AtomicU32 = AtomicU32::new(0);
    let number = GUESSES.fetch_add(1, Ordering::Relaxed);
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket
        .bind(&SocketAddr::from((Ipv4Addr::new(127, 1, (number / 250) as u8, (number % 250) as u8 + 1), 0)).into())?;
    socket.connect(&node.into())?;
    let mut stream = TcpStream::from(socket);
    stream.write_all(format!("LOGIN user{number} wrong\n").as_bytes())?;
    Ok(stream)
}

fn await_refusal(stream: TcpStream) -> io::Result<()> {
    stream.set_read_timeout(Some(Duration::from_secs(30)))?;
    let mut answer = String::new();
    BufReader::new(stream).read_line(&mut answer)?;
    match answer.starts_with("ERR login_failed") || answer.starts_with("ERR busy") {
        true => Ok(()),
        false => Err(io::Error::other(format!("a wrong password gets {answer:?}"))),
    }
}
