//! The relays are a limit only if they store every request, and answer after a majority has synced it.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use limit::children::{self, SYNCS};
use limit::leftovers::Process;
use tempfile::TempDir;

const RELAYS: [&str; 2] = ["relay", "threaded-relay"];
/// Longer than anything takes; a test that waits this long has failed.
const DEADLINE: Duration = Duration::from_secs(30);

fn directory() -> TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

fn serve(role: &str, file: &Path, followers: &[SocketAddr]) -> (Process, SocketAddr) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_limit"));
    command.args(["serve", role, "--file"]).arg(file);
    command.args(followers.iter().map(|address| format!("--follower={address}")));
    children::start(command).unwrap()
}

/// The test's end of a connection.
struct Peer(BufReader<TcpStream>);

impl Peer {
    fn new(stream: TcpStream) -> Peer {
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        Peer(BufReader::new(stream))
    }

    fn connect(address: SocketAddr) -> Peer {
        Peer::new(TcpStream::connect(address).unwrap())
    }

    fn send(&mut self, bytes: &[u8]) {
        self.0.get_mut().write_all(bytes).unwrap();
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        line
    }

    /// Asks the leader at least once, and fails if an answer to a request comes first.
    fn await_syncs(&mut self, count: u64) {
        let begun = Instant::now();
        loop {
            self.send(SYNCS);
            let line = self.line();
            assert_ne!(line, "OK\n", "an answer has left before a majority has synced");
            if line.trim().parse::<u64>().unwrap() >= count {
                return;
            }
            assert!(begun.elapsed() < DEADLINE, "the leader does not sync");
        }
    }
}

#[test]
fn a_leader_answers_only_requests_that_a_majority_has_synced() {
    for relay in RELAYS {
        let directory = directory();
        let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let addresses = listeners.each_ref().map(|listener| listener.local_addr().unwrap());
        let (_leader, address) = serve(&format!("{relay}-leader"), &directory.path().join("a"), &addresses);
        let mut followers = listeners.map(|listener| Peer::new(listener.accept().unwrap().0));
        let mut client = Peer::connect(address);
        // The second request passes all threads after the first one's sync, so an early answer can't hide in a channel.
        for (request, syncs) in [("a\n", 1), ("b\n", 2)] {
            client.send(request.as_bytes());
            followers.iter_mut().for_each(|follower| assert_eq!(follower.line(), request, "{relay}"));
            client.await_syncs(syncs);
        }
        for (follower, durable) in followers.iter_mut().zip([2_u64, 4]) {
            follower.send(&durable.to_be_bytes());
            assert_eq!(client.line(), "OK\n", "{relay}");
            client.await_syncs(2);
        }
    }
}

#[test]
fn a_follower_acknowledges_only_bytes_in_its_file() {
    let requests = "a request\n".repeat(100_000);
    for relay in RELAYS {
        let directory = directory();
        let file = directory.path().join("b");
        let (_follower, address) = serve(&format!("{relay}-follower"), &file, &[]);
        let mut leader = Peer::connect(address);
        leader.send(requests.as_bytes());
        let mut durable = 0;
        while durable < requests.len() {
            let mut acknowledgement = [0; 8];
            leader.0.read_exact(&mut acknowledgement).unwrap();
            durable = u64::from_be_bytes(acknowledgement) as usize;
            assert!(starts_with(&file, &requests[..durable]), "{relay}");
        }
    }
}

#[test]
fn all_requests_are_answered_and_stored_by_a_majority() {
    const COUNT: usize = 5000;
    let requests: String = (0..COUNT).map(|at| format!("PUT {at}\n")).collect();
    for relay in RELAYS {
        let directory = directory();
        let files = ["a", "b", "c"].map(|name| directory.path().join(name));
        let followers = [1, 2].map(|at| serve(&format!("{relay}-follower"), &files[at], &[]));
        let addresses = followers.each_ref().map(|(_, address)| *address);
        let (_leader, address) = serve(&format!("{relay}-leader"), &files[0], &addresses);
        let mut client = Peer::connect(address);
        // Most pieces end inside a request.
        requests.as_bytes().chunks(1000).for_each(|piece| client.send(piece));
        (0..COUNT).for_each(|_| assert_eq!(client.line(), "OK\n", "{relay}"));
        assert!(files.iter().filter(|file| starts_with(file, &requests)).count() >= 2, "{relay}");
    }
}

fn starts_with(file: &Path, text: &str) -> bool {
    let mut bytes = vec![0; text.len()];
    fs::File::open(file).and_then(|mut file| file.read_exact(&mut bytes)).is_ok() && bytes == text.as_bytes()
}
