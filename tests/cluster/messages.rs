//! The log messages and exit statuses of a node.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, ChildStderr, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use raftkv::base::limits::DESCRIPTORS_RESERVED;
use raftkv::client::{Client, ClientSettings};
use rustix::process::{Pid, Signal, kill_process};
use signal_hook::consts::{SIGHUP, SIGQUIT};

use crate::common;
use crate::common::{Processes, RAFTKV, WAIT_MAX, eventually, temporary_directory};

#[test]
fn the_first_line_names_the_node_and_its_address_and_warnings_follow_it() {
    let mut cluster = Processes::start(1);
    assert_eq!(cluster.stop(1), Some(0));
    fs::set_permissions(cluster.data_dir(1), fs::Permissions::from_mode(0o755)).unwrap();
    fs::remove_file(cluster.log_path(1)).unwrap();
    cluster.spawn(1);
    cluster.await_log(1, "ready on", 1);
    let log = cluster.log(1);
    let lines: Vec<&str> = log.lines().collect();
    let address = cluster.address(1);
    let (listens, advertised) = (format!("listening on {address}"), format!("advertised as {address}"));
    let data = format!("data in {}", cluster.data_dir(1).display());
    let version = format!("raftkv {}", env!("CARGO_PKG_VERSION"));
    for said in [&version, "node 1 of cluster 'raftkv'", &listens, &advertised, &data, "connections", "MiB buffered"] {
        assert!(lines[0].contains(said), "the first line does not say {said:?}:\n{log}");
    }
    assert!(lines[1].contains("WARN") && lines[1].contains("mode 755"), "{log}");
    assert!(lines[2].contains(" batches") && lines[2].contains("last entry"), "no counts of the recovery:\n{log}");
}

#[test]
fn roles_are_logged_with_term_and_why_and_peers_when_they_come_and_go() {
    let mut cluster = Processes::start(3);
    let leader = cluster.leader();
    let log = cluster.log(leader);
    let line = log.lines().rfind(|line| line.contains(": leader in term ")).expect(&log);
    let (_, why) = line.split_once(&format!("leader is node {leader}: ")).expect(line);
    assert!(!why.is_empty(), "{line}");
    let follower = leader % 3 + 1;
    cluster.await_log(follower, ": follower in term ", 1);
    let (up, down) = (format!("connected to node {follower}\n"), format!("no connection to node {follower} at "));
    cluster.await_log(leader, &up, 1);
    let (ups, downs) = (cluster.log(leader).matches(&up).count(), cluster.log(leader).matches(&down).count());
    cluster.kill(follower);
    cluster.await_log(leader, &down, downs + 1);
    cluster.spawn(follower);
    cluster.await_log(leader, &up, ups + 1);
}

/// The commands of the page `start` listen on 127.0.0.1, and name the peers localhost.
#[test]
fn a_cluster_whose_addresses_are_written_in_two_ways_is_one_cluster_of_three() {
    let mut cluster = Processes::start_as("localhost", 3, &[]);
    cluster.converge();
    let servers: Vec<String> = cluster.ports.iter().map(|port| format!("localhost:{port}")).collect();
    let status = |servers: &[String]| {
        Command::new(RAFTKV).args(["status", "--server", &servers.join(",")]).output().expect("raftkv starts")
    };
    for node in 1..=3 {
        cluster.kill(node);
        cluster.leader();
        let shown = status(&servers);
        let table = String::from_utf8_lossy(&shown.stdout).into_owned();
        let rows = table.lines().take_while(|line| !line.is_empty()).count();
        assert_eq!((shown.status.code(), rows), (Some(0), 4), "{table}");
        assert!(!table.contains('?'), "{table}");
        cluster.spawn(node);
        cluster.leader();
        cluster.converge();
    }
    for node in 1..=3 {
        let log = cluster.log(node);
        for wrong in ["the options name", "but its cluster knows it as", "its address has changed"] {
            assert!(!log.contains(wrong), "node {node} says {wrong:?}:\n{log}");
        }
    }
    cluster.kill(1);
    cluster.kill(2);
    let shown = status(&servers);
    let complaint = String::from_utf8_lossy(&shown.stderr).into_owned();
    // While node 3 still believes that it leads, `status` succeeds.
    assert!(shown.status.success() || complaint.contains("1 of 3 known nodes"), "{complaint}");
}

#[test]
fn a_second_signal_ends_the_node_at_once() {
    // With these timeouts, the leader still waits for its followers when the signals arrive, and a write is in
    // progress.
    let long_timeouts = ["--election-timeout-min-ms", "3000", "--election-timeout-max-ms", "4000"];
    let mut cluster = Processes::start_with(3, &long_timeouts);
    let leader = cluster.leader();
    cluster.converge();
    let address = cluster.address(leader);
    let last = |cluster: &Processes| cluster.client_of(&[leader], WAIT_MAX).status(&address).unwrap().last;
    let before = last(&cluster);
    for follower in (1..=3).filter(|node| *node != leader) {
        cluster.kill(follower);
    }
    let mut connection = TcpStream::connect(&address).unwrap();
    connection.write_all(b"PUT k v\n").unwrap();
    eventually("the leader appends the write", || last(&cluster) != before);
    // The node finds both signals when it continues, so the test does not depend on its speed.
    cluster.signal(leader, Signal::STOP);
    cluster.signal(leader, Signal::TERM);
    cluster.signal(leader, Signal::INT);
    cluster.signal(leader, Signal::CONT);
    let status = cluster.end(leader);
    assert!([Some(128 + 15), Some(128 + 2)].contains(&status), "{status:?}:\n{}", cluster.log(leader));
    assert!(!cluster.log(leader).contains(": stopped\n"), "it stopped cleanly:\n{}", cluster.log(leader));
}

/// A single node. A shell runs the command `first`, and then replaces itself with the node.
struct Limited {
    directory: tempfile::TempDir,
    address: String,
    child: Child,
    stderr: BufReader<ChildStderr>,
    /// What the node has logged, as far as it was read.
    log: String,
}

impl Limited {
    fn start(first: &str) -> Limited {
        // Under `nohup` or in the background of a script, the tests run with ignored signals, which the node would
        // inherit. With a handler, the node starts with the default actions, because exec resets handled signals.
        for signal in [SIGHUP, SIGQUIT] {
            signal_hook::flag::register(signal, Arc::default()).expect("a handler can be set");
        }
        let directory = temporary_directory();
        let address = format!("127.0.0.1:{}", common::free_ports(1)[0]);
        let data = directory.path().join("data").display().to_string();
        let node = ["node", "--id", "1", "--segment-mib", "4", "--listen", &address, "--data-dir", &data];
        let mut child = Command::new("sh")
            .args(["-c", &format!("{first} && exec \"$0\" \"$@\""), RAFTKV])
            .args(node)
            .env_remove("RUST_LOG")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .expect("sh starts");
        let stderr = BufReader::new(child.stderr.take().expect("it is piped"));
        Limited { directory, address, child, stderr, log: String::new() }
    }

    fn client(&self) -> Client {
        Client::new(vec![self.address.clone()], ClientSettings { timeout: WAIT_MAX, ..ClientSettings::default() })
    }

    /// Waits until the node has ended, and returns its exit status and its log.
    fn end(mut self) -> (Option<i32>, String) {
        self.stderr.read_to_string(&mut self.log).unwrap();
        (self.child.wait().unwrap().code(), self.log)
    }

    /// Waits until the node logs a line with `what`.
    fn await_log(&mut self, what: &str) {
        while !self.log.contains(what) {
            let length = self.stderr.read_line(&mut self.log).unwrap();
            assert_ne!(length, 0, "the node has ended without {what:?}: {}", self.log);
        }
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("it runs");
    }

    fn stop(self) -> (Option<i32>, String) {
        self.signal(Signal::TERM);
        self.end()
    }
}

#[test]
fn a_node_whose_terminal_is_closed_stops_cleanly_and_says_why() {
    let node = Limited::start("true");
    node.client().put("k", "v").expect("it runs");
    // When a terminal is closed, the shell and the kernel each send this signal.
    node.signal(Signal::HUP);
    let _ = kill_process(Pid::from_child(&node.child), Signal::HUP);
    let (status, log) = node.end();
    assert_eq!(status, Some(0), "{log}");
    assert!(log.contains("(SIGHUP): stopping") && log.ends_with(": stopped\n"), "{log}");
}

#[test]
fn a_node_that_was_started_under_nohup_outlives_its_terminal() {
    let node = Limited::start("trap '' HUP");
    node.client().put("k", "v").expect("it runs");
    node.signal(Signal::HUP);
    node.client().put("k", "w").expect("it runs on");
    let (status, log) = node.stop();
    assert_eq!(status, Some(0), "{log}");
    assert!(!log.contains("SIGHUP") && log.contains("signal 15: stopping"), "{log}");
}

/// The shell of a script starts background processes with SIGINT ignored. The script can still stop its node with
/// SIGINT.
#[test]
fn a_node_in_the_background_of_a_script_is_stopped_by_sigint() {
    let node = Limited::start("trap '' INT QUIT");
    node.client().put("k", "v").expect("it runs");
    node.signal(Signal::INT);
    let (status, log) = node.end();
    assert_eq!(status, Some(0), "{log}");
}

#[test]
fn no_signal_ends_a_node_without_a_word() {
    let mut node = Limited::start("ulimit -c 0");
    node.client().put("k", "v").expect("it runs");
    for (signal, said) in [(Signal::USR1, "signal 10 has no effect"), (Signal::USR2, "signal 12 has no effect")] {
        node.signal(signal);
        node.await_log(said);
    }
    node.client().put("k", "w").expect("it runs on");
    node.signal(Signal::QUIT);
    let (status, log) = node.end();
    assert_eq!(status, None, "it ends by the signal: {log}");
    assert!(log.contains("ended: signal 3 (SIGQUIT)"), "{log}");
    // At the limit on the size of a file, the system first sends a signal.
    let (status, log) = Limited::start("ulimit -f 128").end();
    assert_eq!(status, Some(12), "{log}");
    assert!(log.contains("File too large"), "{log}");
}

/// The host stands for 127.0.0.1. A machine's own name may do the same.
#[test]
fn a_node_that_listens_on_a_name_logs_its_address_and_its_reachability() {
    let mut cluster = Processes::prepare(1);
    cluster.set_host(1, "127.1");
    cluster.start_all();
    let (log, port) = (cluster.log(1), cluster.ports[0]);
    assert!(
        log.contains(&format!("listening on 127.0.0.1:{port} (127.1:{port}), advertised as 127.1:{port}")),
        "{log}"
    );
    assert!(log.contains(&format!("only this machine can reach 127.0.0.1:{port}")), "{log}");
    assert!(!log.contains("reachable from other machines"), "{log}");
}

#[test]
fn a_disk_that_takes_nothing_more_is_exit_status_12_and_one_line() {
    // A file may have 64 KiB. A larger one causes only an error, because the signal is ignored.
    let (status, log) = Limited::start("trap '' XFSZ && ulimit -f 128").end();
    assert_eq!((status, log.lines().count()), (Some(12), 1), "{log}");
    assert!(log.contains("data directory ") && log.contains("wal/"), "it does not say where: {log}");
}

#[cfg(target_os = "linux")]
#[test]
fn a_write_that_fails_is_not_acknowledged_and_ends_the_node_with_exit_status_12() {
    use rustix::process::{Resource, Rlimit, prlimit};
    let node = Limited::start("trap '' XFSZ");
    let mut client = node.client();
    client.put("k", "before").unwrap();
    // Waits until the new cluster has written all files except its log, so that only a write of the log can fail.
    let data = node.directory.path().join("data");
    let recorded = || fs::read_to_string(data.join("identity")).is_ok_and(|identity| !identity.contains("cluster: -"));
    eventually("the cluster's id is recorded", recorded);
    let nothing = Rlimit { current: Some(0), maximum: Some(0) };
    prlimit(Some(Pid::from_child(&node.child)), Resource::Fsize, nothing).unwrap();
    let settings = ClientSettings { timeout: Duration::from_secs(5), ..ClientSettings::default() };
    let lost = Client::new(vec![node.address.clone()], settings).put("k", "after");
    assert!(lost.is_err(), "a write that is not on disk was acknowledged: {lost:?}");
    let (status, log) = node.end();
    assert_eq!(status, Some(12), "{log}");
    let last = log.lines().last().unwrap_or_default();
    assert!(last.contains("write-ahead log failed") && last.contains("acknowledged writes are safe"), "{log}");
}

#[cfg(target_os = "linux")]
#[test]
fn the_soft_limit_of_descriptors_is_raised_to_the_hard_one_which_bounds_connections() {
    let node = Limited::start("ulimit -Sn 100 && ulimit -Hn 500");
    node.client().put("k", "v").expect("it runs");
    let limits = fs::read_to_string(format!("/proc/{}/limits", node.child.id())).unwrap();
    let files = limits.lines().find(|line| line.starts_with("Max open files")).expect(&limits);
    assert_eq!(files.split_whitespace().skip(3).take(2).collect::<Vec<_>>(), ["500", "500"], "{files}");
    let (status, log) = node.stop();
    assert_eq!(status, Some(0), "{log}");
    let bound = format!("at most {} connections", 500 - DESCRIPTORS_RESERVED);
    assert!(log.lines().next().is_some_and(|line| line.contains(&bound)), "not {bound:?}: {log}");

    let (status, log) = Limited::start(&format!("ulimit -n {DESCRIPTORS_RESERVED}")).end();
    assert_eq!((status, log.lines().count()), (Some(10), 1), "{log}");
    assert!(log.contains("raise it (ulimit -n)"), "{log}");
}
