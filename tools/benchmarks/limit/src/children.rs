//! Each server that is measured runs in its own process, as nodes do. The process is this program again, started with a
//! hidden command. A child prints its address. It ends when its standard input closes, so that it never outlives its
//! parent.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};

use crate::leftovers::Process;

/// Starts `command` and reads the address that it prints. The command must end when its standard input closes.
pub fn start(mut command: Command) -> io::Result<(Process, SocketAddr)> {
    let process = Process::start(command.stdin(Stdio::piped()).stdout(Stdio::piped()))?;
    let mut line = String::new();
    let stdout = process.take_stdout().expect("it was piped just above");
    BufReader::new(stdout).read_line(&mut line)?;
    let address =
        line.trim().parse().map_err(|_| io::Error::other(format!("{command:?} did not start: it said {line:?}")))?;
    Ok((process, address))
}

/// The leader of a relay answers this line with the number of its fdatasyncs.
pub const SYNCS: &[u8] = b"SYNCS\n";

pub fn syncs(leader: &str) -> io::Result<f64> {
    let mut stream = TcpStream::connect(leader)?;
    stream.write_all(SYNCS)?;
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line)?;
    line.trim().parse().map_err(io::Error::other)
}

/// A server in another process. It ends when this guard is dropped.
pub struct Server {
    _process: Process,
    pub address: SocketAddr,
}

impl Server {
    /// Starts this program with the hidden command `serve`.
    pub fn start(role: &str, file: Option<&Path>, followers: &[SocketAddr]) -> io::Result<Server> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("serve").arg(role);
        command.args(file.map(|file| ["--file".into(), file.as_os_str().to_owned()]).into_iter().flatten());
        command.args(followers.iter().flat_map(|address| ["--follower".to_string(), address.to_string()]));
        let (process, address) = start(command)?;
        Ok(Server { _process: process, address })
    }
}

/// In the child: listens, prints the address, and ends the process when its parent ends.
pub fn listen() -> io::Result<TcpListener> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    println!("{}", listener.local_addr()?);
    end_with_parent();
    Ok(listener)
}

/// In the child: ends the process when its standard input closes.
pub fn end_with_parent() {
    std::thread::spawn(|| {
        let _ = io::stdin().read_to_end(&mut Vec::new());
        std::process::exit(0);
    });
}
