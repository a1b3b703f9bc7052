//! Hostile input to a real node. The node must close and count the connection, stay alive, and keep its memory bounded.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};

use raftkv::base::Random;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::common::{Processes, WAIT_MAX, eventually, skip};

fn connect(cluster: &Processes) -> TcpStream {
    let stream = TcpStream::connect(cluster.address(1)).expect("the node accepts");
    stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
    stream.set_write_timeout(Some(WAIT_MAX)).unwrap();
    stream
}

/// Sends `bytes`, and then reads until the node closes the connection. Panics if the node does neither.
fn exchange(cluster: &Processes, bytes: &[u8]) -> Vec<u8> {
    let mut stream = connect(cluster);
    // The node may close the connection before it has read everything.
    let _ = stream.write_all(bytes);
    let _ = stream.shutdown(Shutdown::Write);
    let mut answer = Vec::new();
    match stream.read_to_end(&mut answer) {
        Ok(_) => answer,
        Err(error) if error.kind() == ErrorKind::ConnectionReset => answer,
        Err(error) => panic!("the node neither answers nor closes: {error}"),
    }
}

fn is_alive(cluster: &Processes) {
    assert_eq!(exchange(cluster, b"PING\n"), b"PONG\n");
}

/// Resident memory of node 1.
fn resident_mib(cluster: &Processes) -> u64 {
    cluster.memory_bytes(1, "VmRSS") >> 20
}

#[test]
fn every_length_that_can_not_be_is_closed() {
    let mut cluster = Processes::start(1);
    for length in [0u32, 16 * 1024 * 1024 + 1, 0x0100_0001, 0x01ff_ffff, 1 << 31, u32::MAX - 3, u32::MAX] {
        let mut bytes = length.to_be_bytes().to_vec();
        bytes.extend_from_slice(&[8, 4, 0x72, 0]);
        exchange(&cluster, &bytes);
        is_alive(&cluster);
    }
    assert!(cluster.is_running(1));
}

#[test]
fn half_frames_and_noise_are_closed() {
    let mut cluster = Processes::start(1);
    let mut random = Random::new(47);
    for round in 0..500 {
        let length = random.below(200) as usize;
        let mut bytes: Vec<u8> = (0..length).map(|_| random.next() as u8).collect();
        if round % 2 == 0 {
            // A complete frame of random bytes.
            bytes.splice(0..0, (length as u32).to_be_bytes());
        } else if round % 3 == 0 {
            // A frame whose end never arrives.
            bytes.splice(0..0, (length as u32 + 100).to_be_bytes());
        }
        exchange(&cluster, &bytes);
    }
    is_alive(&cluster);
    assert!(cluster.is_running(1));
}

#[test]
fn a_web_page_runs_no_commands() {
    let mut cluster = Processes::start(1);
    for head in ["POST / HTTP/1.1\r\n", "GET / HTTP/1.0\r\n", "POST \r\n", "Host: localhost\r\n", "PUT /x HTTP/1.1\r\n"]
    {
        let request = format!("{head}Host: localhost\r\n\r\nPUT smuggled yes\r\nGET smuggled\r\n");
        let answer = exchange(&cluster, request.as_bytes());
        let answer = String::from_utf8_lossy(&answer);
        assert!(!answer.contains("OK") && !answer.contains("yes"), "{head:?} was answered: {answer}");
    }
    assert_eq!(cluster.client().get("smuggled").unwrap(), None);
    assert!(cluster.is_running(1));
}

/// File descriptors that the other tests in this process need at the same time.
const DESCRIPTORS_RESERVED: u64 = 256;
/// With fewer connections, the test would prove nothing about ten thousand.
const CROWD_MIN: usize = 2_000;
const CROWD_MAX: usize = 10_000;

/// Raises this process's limit on file descriptors as far as allowed. Returns how many connections the test can open.
fn crowd_size() -> usize {
    let limit = getrlimit(Resource::Nofile);
    // If the limit can't be raised, the test uses the current one.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum });
    let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let free = descriptors.saturating_sub(DESCRIPTORS_RESERVED);
    usize::try_from(free).map_or(CROWD_MAX, |free| free.min(CROWD_MAX))
}

#[test]
fn an_endless_line_is_cut_off() {
    let mut cluster = Processes::start(1);
    // The node answers `line_too_long` and closes the connection. It never buffers more than the limit.
    let answer = exchange(&cluster, &vec![b'a'; 7 * 1024 * 1024]);
    assert!(answer.is_empty() || answer.starts_with(b"ERR line_too_long"), "{:?}", String::from_utf8_lossy(&answer));
    is_alive(&cluster);
    assert!(cluster.is_running(1));
}

#[test]
fn ten_thousand_announced_frames_take_no_memory() {
    let crowd = crowd_size();
    if crowd < CROWD_MIN {
        return skip(&format!("the descriptor limit allows {crowd} connections (raise the hard limit: ulimit -Hn)"));
    }
    let mut cluster = Processes::start(1);
    let before_mib = resident_mib(&cluster);
    // Each connection announces a frame of 16 MiB, but sends only 100 bytes of it. The node inherits this process's
    // limit on file descriptors, and needs some of them itself.
    let mut connections = Vec::new();
    for number in 0..crowd {
        let mut stream = TcpStream::connect(cluster.address(1))
            .unwrap_or_else(|error| panic!("connection {number} of {crowd}: {error}"));
        let mut bytes = (16u32 * 1024 * 1024).to_be_bytes().to_vec();
        bytes.extend_from_slice(&[8; 100]);
        stream.write_all(&bytes).expect("the socket's buffer has room for a few bytes");
        connections.push(stream);
    }
    println!("{} connections that each announce 16 MiB", connections.len());
    // Closes some connections, so that the node can accept the next client.
    connections.truncate(connections.len() - 20);
    // The node may see the next client before it sees these closes.
    eventually("the node takes a further client", || exchange(&cluster, b"PING\n") == b"PONG\n");
    let grown_mib = resident_mib(&cluster).saturating_sub(before_mib);
    assert!(grown_mib < 256, "memory grew by {grown_mib} MiB");
    drop(connections);
    is_alive(&cluster);
    assert!(cluster.is_running(1));
}

#[test]
fn a_client_that_never_reads_its_answers_takes_bounded_memory() {
    let mut cluster = Processes::start(1);
    let value = "v".repeat(1024 * 1024);
    cluster.client().put("large", value).unwrap();
    let before_mib = resident_mib(&cluster);
    let mut streams: Vec<TcpStream> = (0..8).map(|_| connect(&cluster)).collect();
    for stream in &mut streams {
        stream.set_nonblocking(true).unwrap();
        // Each connection asks for 100 MiB of answers, and reads none of them.
        let _ = stream.write(&b"GET large\n".repeat(100));
    }
    is_alive(&cluster);
    let grown_mib = resident_mib(&cluster).saturating_sub(before_mib);
    assert!(grown_mib < 300, "memory grew by {grown_mib} MiB");
    assert!(cluster.is_running(1));
}

#[test]
fn pipelined_lines_are_answered_in_order_also_after_the_end_of_input() {
    let cluster = Processes::start(3);
    for node in 1..=3 {
        let mut stream = TcpStream::connect(cluster.address(node)).unwrap();
        stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
        let lines = format!(
            "PUT k{node} 1\nGET k{node}\nput k{node} \"two words \"\nGET k{node}\r\nDELETE k{node}\nGET k{node}\nPING"
        );
        stream.write_all(lines.as_bytes()).unwrap();
        stream.shutdown(Shutdown::Write).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("the node answers and closes");
        assert_eq!(answer, "OK\n1\nOK\n\"two words \"\nOK\n(nil)\nPONG\n", "node {node}");
    }
}
