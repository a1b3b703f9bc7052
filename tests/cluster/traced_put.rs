//! Traces the system calls of real nodes.
//!
//! - One PUT on three nodes: the leader sends no OK before the fdatasync calls of a majority have returned.
//! - A start in a new directory, and a change of segments: a file name is durable before the node relies on it.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use raftkv::client::{Client, ClientSettings};

use crate::common::{
    Processes, RAFTKV, WAIT_MAX, attached, eventually, free_ports, require, skip, temporary_directory,
};

const MARK: &str = "a-key-that-is-easily-found";

/// One finished system call, times in microseconds since the epoch.
#[derive(Debug)]
struct Call {
    thread: u32,
    name: String,
    text: String,
    began_us: u64,
    ended_us: u64,
}

/// Reads the output of `strace -f -ttt -T`. If a line of another thread splits a call, this joins its two parts.
fn calls(path: &Path) -> Vec<Call> {
    let text = fs::read_to_string(path).expect("strace wrote its file");
    let mut open: Vec<(u32, String, u64)> = Vec::new();
    let mut done = Vec::new();
    for line in text.lines() {
        let Some((thread, line)) = line.split_once(' ') else { continue };
        let Some((time, rest)) = line.trim_start().split_once(' ') else { continue };
        let (Ok(thread), Ok(seconds)) = (thread.parse(), time.parse::<f64>()) else { continue };
        let (rest, began_us) = (rest.to_string(), (seconds * 1e6) as u64);
        if rest.ends_with("<unfinished ...>") {
            open.push((thread, rest, began_us));
            continue;
        }
        let (rest, began_us) = match rest.strip_prefix("<... ") {
            Some(resumed) => match open.iter().position(|(of, ..)| *of == thread) {
                Some(at) => {
                    let (_, first, began_us) = open.remove(at);
                    (first + resumed, began_us)
                }
                None => continue,
            },
            None => (rest, began_us),
        };
        let Some(duration) = rest.rsplit_once('<').and_then(|(_, time)| time.strip_suffix('>')?.parse::<f64>().ok())
        else {
            continue;
        };
        let name = rest.split('(').next().unwrap_or("").to_string();
        done.push(Call { thread, name, text: rest, began_us, ended_us: began_us + (duration * 1e6) as u64 });
    }
    done
}

/// The time at which the entry with the mark was durable on a node. This is the end of the next fdatasync by the thread
/// that wrote the entry.
fn durable_us(calls: &[Call]) -> Option<u64> {
    let write = calls.iter().find(|call| call.name.starts_with("pwrite") && call.text.contains(MARK))?;
    calls
        .iter()
        .filter(|call| call.thread == write.thread && call.name == "fdatasync" && call.began_us >= write.ended_us)
        .map(|call| call.ended_us)
        .min()
}

fn trace(pid: i32, output: &Path) -> Child {
    let calls = "trace=pwrite64,pwritev,pwritev2,fdatasync,fsync,write,writev,sendto,sendmsg";
    Command::new("strace")
        .args(["-f", "-ttt", "-T", "-s", "4096", "-e", calls, "-p", &pid.to_string(), "-o"])
        .arg(output)
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("strace starts")
}

#[test]
fn no_ok_leaves_before_a_majority_has_synced() {
    require!("strace");
    let mut cluster = Processes::start(3);
    let leader = cluster.leader();
    cluster.converge();
    let outputs: Vec<_> = (1..=3).map(|node| cluster.directory.path().join(format!("trace{node}"))).collect();
    let mut tracers: Vec<Child> =
        (1..=3).map(|node| trace(cluster.pid(node).as_raw_nonzero().get(), &outputs[node - 1])).collect();
    let all_attached = tracers.iter_mut().all(attached);
    if all_attached {
        let mut stream = TcpStream::connect(cluster.address(leader)).unwrap();
        stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
        stream.write_all(format!("PUT {MARK} v\n").as_bytes()).unwrap();
        let mut answer = [0; 3];
        stream.read_exact(&mut answer).expect("the leader answers");
        assert_eq!(&answer, b"OK\n");
        // The system call that sent this answer may not have returned yet. It has returned before the next answer.
        stream.write_all(b"PING\n").unwrap();
        let mut answer = [0; 5];
        stream.read_exact(&mut answer).expect("the leader answers");
        assert_eq!(&answer, b"PONG\n");
    }
    for node in 1..=3 {
        // When the node ends, strace writes the rest of its output and ends too.
        cluster.kill(node);
    }
    for tracer in &mut tracers {
        tracer.wait().unwrap();
    }
    if !all_attached {
        return skip("strace may not attach to a process here (ptrace is not permitted)");
    }
    let traces: Vec<Vec<Call>> = outputs.iter().map(|path| calls(path)).collect();
    let answered = traces[leader - 1]
        .iter()
        .find(|call| call.text.contains("\"OK\\n\""))
        .unwrap_or_else(|| panic!("the answer is not in the trace: {:#?}", traces[leader - 1]));
    let durable: Vec<Option<u64>> = traces.iter().map(|calls| durable_us(calls)).collect();
    let before = durable.iter().flatten().filter(|at| **at <= answered.began_us).count();
    assert!(before >= 2, "OK left at {}, fdatasync returned at {durable:?}", answered.began_us);
}

impl Call {
    fn succeeded(&self) -> bool {
        !self.text.contains(") = -1 ")
    }

    /// The paths among its arguments.
    fn paths(&self) -> Vec<&str> {
        self.text.split('"').skip(1).step_by(2).collect()
    }

    /// The path that this call has created, if it must survive a loss of power. Names that end in `.new` and the lock
    /// file need not survive.
    fn made(&self) -> Option<&Path> {
        let path = match self.name.as_str() {
            "mkdir" | "mkdirat" => self.paths()[0],
            "open" | "openat" if self.text.contains("O_CREAT") => self.paths()[0],
            "rename" | "renameat" | "renameat2" => self.paths()[1],
            _ => return None,
        };
        let lasts = !path.ends_with(".new") && !path.ends_with("/lock");
        (lasts && self.succeeded()).then_some(Path::new(path))
    }

    /// Whether its first argument is a descriptor of `path`.
    fn is_on(&self, path: &Path) -> bool {
        let descriptor = self.text.split(['<', '>']).nth(1);
        descriptor == path.to_str()
    }
}

/// Traces a single node from its first system call to its last. The parents of its data directory are missing at first.
/// The node answers six writes, which fill a segment.
fn trace_start(data_dir: &Path, output: &Path) -> Vec<Call> {
    let names = "trace=open,openat,mkdir,mkdirat,rename,renameat,renameat2,fsync,pwrite64,write,sendto";
    let address = format!("127.0.0.1:{}", free_ports(1)[0]);
    let mut tracer = Command::new("strace")
        .args(["-f", "-y", "-ttt", "-T", "-s", "256", "-e", names, "-o"])
        .arg(output)
        .args([RAFTKV, "node", "--id", "1", "--segment-mib", "4", "--exit-on-stdin-close", "--listen", &address])
        .arg("--data-dir")
        .arg(data_dir)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("strace starts");
    let mut client = Client::new(vec![address], ClientSettings { timeout: WAIT_MAX, ..ClientSettings::default() });
    eventually("the node leads", || {
        assert!(tracer.try_wait().unwrap().is_none(), "the node ended by itself");
        client.cluster_status().leader().is_some()
    });
    for number in 0..6 {
        client.put(format!("{MARK}{number}"), vec![b'v'; 1024 * 1024]).expect("the node writes");
    }
    drop(tracer.stdin.take());
    assert!(tracer.wait().unwrap().success(), "the node stops cleanly");
    calls(output)
}

/// Mutants: any sync of a directory is missing, in the real disk or for the parent directories.
#[test]
fn a_name_is_durable_before_anything_counts_on_it() {
    require!("strace");
    let trial = Command::new("strace").args(["-o", "/dev/null", "true"]).stderr(Stdio::null()).status();
    if !trial.is_ok_and(|status| status.success()) {
        return skip("strace may not trace a process here (ptrace is not permitted)");
    }
    let directory = temporary_directory();
    let root = directory.path().canonicalize().unwrap();
    let calls = trace_start(&root.join("made/for/node1"), &root.join("trace"));
    let is_write = |call: &&Call| call.name == "pwrite64";
    let first_write = calls.iter().filter(is_write).find(|call| call.text.contains(MARK)).expect("it wrote the entry");
    let (mut segments_written, mut seen) = (0, BTreeSet::new());
    for made in &calls {
        let Some(path) = made.made().filter(|path| path.starts_with(&root)) else { continue };
        // Nothing counts on this record, so the node never syncs it. Its first write comes a second after the start.
        if path.ends_with("commit") {
            continue;
        }
        let mut later_writes = calls.iter().filter(is_write).filter(|call| call.began_us >= made.ended_us);
        let counted_on_us = if path.extension().is_some_and(|extension| extension == "seg") {
            // The node may never have used a segment that it prepared ahead.
            let Some(write) = later_writes.find(|call| call.is_on(path)) else { continue };
            segments_written += 1;
            write.began_us
        } else if seen.insert(path) {
            first_write.began_us
        } else {
            // This file replaces an older one, which is still valid. For example, the node adds the cluster to its
            // identity after the cluster has formed.
            u64::MAX
        };
        let folder = path.parent().unwrap();
        let syncs = calls.iter().filter(|call| call.name == "fsync" && call.is_on(folder) && call.succeeded());
        let synced_us = syncs.filter(|sync| sync.began_us >= made.ended_us).map(|sync| sync.ended_us).min();
        assert!(
            synced_us.is_some_and(|at| at <= counted_on_us),
            "{} was created at {}, its folder synced at {synced_us:?}, and the node relied on it at {counted_on_us}",
            path.display(),
            made.ended_us
        );
    }
    let made: Vec<_> = calls.iter().filter_map(Call::made).filter_map(|path| path.strip_prefix(&root).ok()).collect();
    for name in ["made", "made/for", "made/for/node1", "made/for/node1/identity", "made/for/node1/term"] {
        assert!(made.contains(&Path::new(name)), "{name} is not among what was made: {made:?}");
    }
    assert!(segments_written >= 2, "{segments_written} segments were used: {made:?}");
}
