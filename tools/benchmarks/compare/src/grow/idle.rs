//! Holds idle connections. Another process holds the connections to each node. The measurement is thus free of their
//! load, and of the limit on open files of one process.

use std::io::{self, Read};
use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};

use limit::leftovers::Process;
use loadgen::descriptors::allow_connections;
use raftkv_api::{IfNotLeading, Request};
use raftkv_client::{Connection, Deadline};

/// Time to establish one connection and to get its first answer.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Connections to one node, held by another process. They end when this value is dropped.
pub struct Idle(#[expect(dead_code, reason = "dropping it ends the process")] Process);

impl Idle {
    /// Returns when all connections are established.
    pub fn connect(address: &str, count: u64) -> io::Result<Idle> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["hold", address, &count.to_string()]);
        limit::children::start(command).map(|(process, _)| Idle(process))
    }
}

/// In the child: opens the connections, prints the address once all are established, and holds them until the parent
/// ends. Each connection has sent one request, as real clients do. A connection that never sent one costs less.
pub fn hold(address: SocketAddr, count: usize) -> io::Result<()> {
    allow_connections(count as u64, "--connections")?;
    let mut held = Vec::with_capacity(count);
    for _ in 0..count {
        let deadline = Deadline::until(Instant::now() + CONNECT_TIMEOUT);
        let mut connection = Connection::dial(&address.to_string(), deadline)?;
        connection.queue(&Request::Status, IfNotLeading::Forward);
        connection.flush(deadline)?;
        connection.receive(deadline)?;
        held.push(connection);
    }
    println!("{address}");
    io::stdin().read_to_end(&mut Vec::new()).map(drop)
}
