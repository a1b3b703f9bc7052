//! Starts real node processes for tests. Each has its own directory on a real disk, and the system chooses the ports.
//! The module `embedded` starts nodes inside the test's process.
#![allow(dead_code)] // each test file uses its own part of this

pub mod commands;
pub mod diagnosis;
pub mod embedded;
pub mod golden;
pub mod secluded;
pub mod site;
mod skips;
pub mod small_file_system;
pub mod talk;
pub mod terminal;
pub mod timeouts;

use std::fs::{self, File};
use std::net::TcpListener;
use std::ops::Range;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use raftkv::base::{NodeId, Role};
use raftkv::client::{Client, ClientSettings};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
#[allow(unused_imports)] // as for the dead code
pub use wait::{WAIT_MAX, eventually, repeat_until};

#[allow(unused_imports)] // as for the dead code
pub(crate) use self::skips::{has, has_python_with_toml, lacks, require, skip, test_name};

pub const RAFTKV: &str = env!("CARGO_BIN_EXE_raftkv");

pub fn id(number: u32) -> NodeId {
    NodeId::new(number).expect("test ids start at 1")
}

/// A new directory on a real disk, with mode 755 and without ACLs. A checkout may inherit a default ACL, as on a hosted runner.
/// New files would then ignore the umask, and `chmod` would change the ACL's mask instead of the group's rights.
pub fn temporary_directory() -> TempDir {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory");
    for acl in ["system.posix_acl_default", "system.posix_acl_access"] {
        // The directory may have no ACL, and its file system may support none.
        let _ = rustix::fs::removexattr(directory.path(), acl);
    }
    fs::set_permissions(&directory, fs::Permissions::from_mode(0o755)).expect("the directory belongs to the test");
    directory
}

/// A cluster of processes. Dropping it kills them.
pub struct Processes {
    pub directory: TempDir,
    pub ports: Vec<u16>,
    /// For the clients of this cluster.
    pub certificates: Option<raftkv::tls::Certificates>,
    /// Those of [`Processes::client`].
    pub credentials: Option<raftkv::api::Credentials>,
    children: Vec<Option<Child>>,
    /// Additional options of each node.
    options: Vec<Vec<String>>,
    /// For each node, a command that executes the node, whose command line is passed as the last arguments. Empty for
    /// no command.
    before: Vec<Vec<String>>,
    /// The programs of an older version that some nodes run instead of this one.
    old_programs: Vec<Option<String>>,
    /// The host that each node listens on.
    hosts: Vec<String>,
    /// The host name by which the options name the peers, if it differs from `hosts`.
    peer_host: Option<&'static str>,
    /// The nodes that start with `--join`, and the node that takes each of them in. The others start with `--peer`, and
    /// form the cluster.
    joins: Vec<Option<usize>>,
    /// The node that starts without `--peer`, although the others name it.
    pub without_peers: Option<usize>,
    /// For each node that has no election timeout in its own options.
    election_options: &'static [&'static str],
}

impl Processes {
    /// Starts `nodes` nodes and waits for a leader.
    pub fn start(nodes: usize) -> Processes {
        Processes::start_with(nodes, &[])
    }

    /// [`Processes::start`] with additional options for every node.
    pub fn start_with(nodes: usize, extra: &[&str]) -> Processes {
        Processes::start_as("127.0.0.1", nodes, extra)
    }

    /// [`Processes::start_with`], but the options name the peers by `peer_host`. The manual, for example, uses
    /// localhost.
    pub fn start_as(peer_host: &'static str, nodes: usize, extra: &[&str]) -> Processes {
        let mut cluster = Processes::prepare(nodes);
        cluster.peer_host = Some(peer_host);
        (1..=nodes).for_each(|node| cluster.add_options(node, extra));
        cluster.start_all();
        cluster
    }

    /// A cluster whose nodes don't run yet, so that a test can first change the settings of single nodes.
    pub fn prepare(nodes: usize) -> Processes {
        Processes {
            directory: temporary_directory(),
            ports: free_ports(nodes),
            certificates: None,
            credentials: None,
            children: (0..nodes).map(|_| None).collect(),
            options: vec![Vec::new(); nodes],
            before: vec![Vec::new(); nodes],
            old_programs: vec![None; nodes],
            hosts: vec!["127.0.0.1".to_string(); nodes],
            peer_host: None,
            joins: vec![None; nodes],
            without_peers: None,
            election_options: timeouts::election_options(nodes),
        }
    }

    /// Adds a node that starts with `--join` and the address of `member`. Returns its number. It does not run yet.
    pub fn add_joining(&mut self, member: usize) -> usize {
        self.ports.extend(free_ports(1));
        self.children.push(None);
        self.options.push(Vec::new());
        self.before.push(Vec::new());
        self.old_programs.push(None);
        self.hosts.push("127.0.0.1".to_string());
        self.joins.push(Some(member));
        self.len()
    }

    /// Deletes the data directory of a stopped node. From its next start on, the node joins the cluster of `member`.
    pub fn join_again(&mut self, node: usize, member: usize) {
        assert!(self.children[node - 1].is_none(), "node {node} is running");
        fs::remove_dir_all(self.data_dir(node)).expect("the node had a directory");
        self.joins[node - 1] = Some(member);
    }

    pub fn add_options(&mut self, node: usize, options: &[&str]) {
        self.options[node - 1].extend(options.iter().map(|option| option.to_string()));
    }

    /// From its next start on, `command` starts the node. The command must replace itself with the node (exec).
    pub fn put_before(&mut self, node: usize, command: &[&str]) {
        self.before[node - 1] = command.iter().map(|argument| argument.to_string()).collect();
    }

    /// From its next start on, the node runs this program of an older version, or this version again.
    pub fn run_old_program(&mut self, node: usize, program: Option<String>) {
        self.old_programs[node - 1] = program;
    }

    /// From its next start on, the node holds the upgrade at `release`, or has no hold if that is empty. It replaces the
    /// command of [`Processes::put_before`].
    pub fn hold_at(&mut self, node: usize, release: &str) {
        self.put_before(node, &["env", &format!("RAFTKV_NODE_COMPATIBLE_WITH={release}")]);
    }

    pub fn set_host(&mut self, node: usize, host: &str) {
        self.hosts[node - 1] = host.to_string();
    }

    /// Starts all nodes that don't run, and waits for a leader.
    pub fn start_all(&mut self) {
        for node in 1..=self.len() {
            if self.children[node - 1].is_none() {
                self.spawn(node);
            }
        }
        self.leader();
    }

    pub fn len(&self) -> usize {
        self.ports.len()
    }

    pub fn address(&self, node: usize) -> String {
        format!("{}:{}", self.hosts[node - 1], self.ports[node - 1])
    }

    pub fn addresses(&self) -> Vec<String> {
        (1..=self.len()).map(|node| self.address(node)).collect()
    }

    pub fn data_dir(&self, node: usize) -> PathBuf {
        self.directory.path().join(format!("node{node}"))
    }

    /// The format that the node's identity names.
    pub fn data_format(&self, node: usize) -> u32 {
        let identity = fs::read_to_string(self.data_dir(node).join("identity")).expect("the identity is text");
        let rest = identity.lines().find_map(|line| line.strip_prefix("format: ")).expect("it names a format");
        String::from_iter(rest.chars().take_while(char::is_ascii_digit)).parse().expect("it is a number")
    }

    pub fn log_path(&self, node: usize) -> PathBuf {
        self.directory.path().join(format!("node{node}.log"))
    }

    pub fn log(&self, node: usize) -> String {
        fs::read_to_string(self.log_path(node)).unwrap_or_default()
    }

    /// Waits until node `node` has logged `what` `times` times since its first start.
    pub fn await_log(&self, node: usize, what: &str, times: usize) {
        let is_logged = || self.log(node).matches(what).count() >= times;
        eventually(&format!("node {node} logs {what:?} {times} times"), is_logged);
    }

    /// The command line of a node, without redirections.
    pub fn command(&self, node: usize) -> Command {
        let mut words = self.before[node - 1].clone();
        words.push(self.old_programs[node - 1].clone().unwrap_or(RAFTKV.to_string()));
        words.extend(self.arguments(node));
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).env_remove("RUST_LOG").stdin(Stdio::null());
        command
    }

    pub fn arguments(&self, node: usize) -> Vec<String> {
        let mut arguments: Vec<String> =
            ["node", "--segment-mib", "4", "--id"].iter().map(|argument| argument.to_string()).collect();
        arguments.push(node.to_string());
        arguments.extend(["--listen".to_string(), self.address(node)]);
        arguments.extend(["--data-dir".to_string(), self.data_dir(node).display().to_string()]);
        if let Some(member) = self.joins[node - 1] {
            arguments.extend(["--join".to_string(), self.address(member)]);
        }
        let forms = |node: usize| self.joins[node - 1].is_none();
        let names_peers = forms(node) && self.without_peers != Some(node);
        for peer in (1..=self.len()).filter(|peer| *peer != node && names_peers && forms(*peer)) {
            let host = self.peer_host.unwrap_or(&self.hosts[peer - 1]);
            arguments.extend(["--peer".to_string(), format!("{peer}={host}:{}", self.ports[peer - 1])]);
        }
        let options = &self.options[node - 1];
        // Most tests compare whole logs, which snapshots would shorten.
        if !options.iter().any(|option| option == "--snapshot-log-mib") {
            arguments.extend(["--snapshot-log-mib".to_string(), "0".to_string()]);
        }
        if !options.iter().any(|option| option.starts_with("--election-timeout")) {
            arguments.extend(self.election_options.iter().map(|option| option.to_string()));
        }
        arguments.extend(options.clone());
        arguments
    }

    /// Starts a node that is not running.
    pub fn spawn(&mut self, node: usize) {
        assert!(self.children[node - 1].is_none(), "node {node} is already running");
        let log = File::options().create(true).append(true).open(self.log_path(node)).expect("the log file");
        let child = self.command(node).stdout(Stdio::null()).stderr(log).spawn().expect("the node starts");
        self.children[node - 1] = Some(child);
    }

    pub fn pid(&self, node: usize) -> Pid {
        let child = self.children[node - 1].as_ref().expect("the node runs");
        Pid::from_raw(child.id() as i32).expect("a pid is not 0")
    }

    /// A figure that Linux reports about the node's memory, in bytes: `VmRSS`, or `VmHWM` for its peak.
    pub fn memory_bytes(&self, node: usize, name: &str) -> u64 {
        memory_bytes(self.pid(node), name).expect("the node runs")
    }

    /// The names of the log segments on a node's disk, ascending.
    fn segments(&self, node: usize) -> Vec<String> {
        let files = fs::read_dir(self.data_dir(node).join("wal")).expect("a node has a log");
        let names = files.map(|file| file.expect("the folder is readable").file_name().to_string_lossy().into_owned());
        let mut segments: Vec<String> = names.filter(|name| name.ends_with(".seg")).collect();
        segments.sort();
        segments
    }

    /// The first log segment on a node's disk.
    pub fn first_segment(&self, node: usize) -> String {
        self.segments(node).swap_remove(0)
    }

    /// The last one, which may be unused. Once the first segment is a later one, the whole present log is gone.
    pub fn last_segment(&self, node: usize) -> String {
        self.segments(node).pop().expect("a log has a segment")
    }

    pub fn signal(&self, node: usize, signal: Signal) {
        signal_process(self.pid(node), signal);
    }

    /// Kills the node with SIGKILL and waits until it has ended.
    pub fn kill(&mut self, node: usize) {
        if let Some(mut child) = self.children[node - 1].take() {
            child.kill().expect("the node can be killed");
            child.wait().expect("the node ends");
        }
    }

    /// Stops the node with SIGTERM and returns its exit status.
    pub fn stop(&mut self, node: usize) -> Option<i32> {
        self.signal(node, Signal::TERM);
        self.end(node)
    }

    /// Waits until the node has ended, and returns its exit status.
    pub fn end(&mut self, node: usize) -> Option<i32> {
        eventually(&format!("node {node} ends"), || !self.is_running(node));
        let mut child = self.children[node - 1].take().expect("the node was started");
        child.wait().expect("it has ended").code()
    }

    pub fn is_running(&mut self, node: usize) -> bool {
        self.children[node - 1].as_mut().is_some_and(|child| child.try_wait().expect("it is ours").is_none())
    }

    /// A client that knows all nodes.
    pub fn client(&self) -> Client {
        self.client_of(&(1..=self.len()).collect::<Vec<_>>(), WAIT_MAX)
    }

    pub fn client_of(&self, nodes: &[usize], timeout: Duration) -> Client {
        let addresses = nodes.iter().map(|node| self.address(*node)).collect();
        let settings = ClientSettings { timeout, ..ClientSettings::default() };
        let mut client = Client::with_tls(addresses, settings, self.certificates.clone());
        self.credentials.iter().for_each(|credentials| client.set_credentials(credentials.clone()));
        client
    }

    /// Waits until a node leads and answers, and returns its number.
    pub fn leader(&mut self) -> usize {
        eventually("a node leads", || {
            for node in 1..=self.len() {
                assert!(self.children[node - 1].is_none() || self.is_running(node), "node {node} ended by itself");
            }
            let leader = self.client().cluster_status().leader()?.id?;
            Some(leader.get() as usize)
        })
    }

    /// Transfers the lead to `node`. The leader refuses that until the node has caught up.
    pub fn make_leader(&mut self, node: usize) {
        eventually(&format!("node {node} leads"), || match self.leader() {
            leader if leader == node => Ok(()),
            leader => Err((leader, self.client().transfer(Some(id(node as u32))).err().map(Box::new))),
        });
    }

    /// Waits until all nodes have applied the same log to its end, and one of them leads. A follower can apply an entry before
    /// its own disk has it, and a kill would then lose the entry. So this also waits for each follower's acknowledgement.
    pub fn converge(&mut self) {
        eventually("the nodes converge", || {
            let statuses: Vec<_> =
                self.client().cluster_status().nodes.into_iter().filter_map(|seen| seen.status.ok()).collect();
            let first = statuses.first().map(|status| status.last);
            let equal = |status: &raftkv::api::Status| Some(status.applied) == first && Some(status.last) == first;
            let runs = |peer: &&raftkv::api::PeerStatus| statuses.iter().any(|status| status.id == peer.id);
            let is_acknowledged = statuses.iter().any(|status| {
                status.role == Role::Leader && status.peers.iter().filter(runs).all(|peer| peer.matched == first)
            });
            let has_converged = statuses.len() == self.len() && is_acknowledged && statuses.iter().all(equal);
            has_converged.ok_or(statuses)
        });
    }

    /// Prints what is needed to find the cause of a failure.
    fn print_diagnosis(&self) {
        for node in 1..=self.len() {
            eprintln!("---- log of node {node}\n{}", self.log(node));
        }
        for node in (1..=self.len()).filter(|node| self.children[node - 1].is_some()) {
            let status = self.client_of(&[node], Duration::from_secs(2)).status(&self.address(node));
            diagnosis::print_status(node, status.map_err(|error| error.to_string()));
        }
        diagnosis::print_load();
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.print_diagnosis();
        }
        (1..=self.len()).for_each(|node| self.kill(node));
    }
}

/// Free ports that no other test gets, also in another process. A test may leave its port unused for a while, or expect
/// that nobody answers there. So the ports are below those that the system gives to outgoing connections.
pub fn free_ports(count: usize) -> Vec<u16> {
    const PORTS: Range<u16> = 12_000..32_000;
    /// The golden directories name members at these ports. A node that starts on such a directory connects to them.
    const GOLDEN_PORTS: [Range<u16>; 3] = [15_400..15_500, 23_300..24_800, 26_000..27_000];
    let path = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("last-port");
    let lock = File::create(path.with_extension("lock")).expect("the folder of the tests is writable");
    lock.lock().expect("the file can be locked");
    // The tests of another checkout begin elsewhere.
    let somewhere = PORTS.start + (std::process::id() % 200) as u16 * 100;
    let last = fs::read_to_string(&path).ok().and_then(|text| text.parse().ok()).unwrap_or(somewhere);
    let is_golden = |port: &u16| GOLDEN_PORTS.iter().any(|ports| ports.contains(port));
    let is_free = |port: &u16| !is_golden(port) && TcpListener::bind(("127.0.0.1", *port)).is_ok();
    let ports: Vec<u16> = (last + 1..PORTS.end).chain(PORTS.start..last).filter(is_free).take(count).collect();
    assert_eq!(ports.len(), count, "too few ports are free");
    fs::write(&path, ports.last().unwrap_or(&last).to_string()).expect("the folder of the tests is writable");
    ports
}

/// Waits until no other test writes gigabytes or starts hundreds of threads, also in another process. Several such tests at once
/// would starve each other's nodes on a slow disk. The turn ends when the file is dropped.
#[must_use]
pub fn turn_for_heavy_load() -> File {
    let path = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("heavy-load.lock");
    let lock = File::create(path).expect("the folder of the tests is writable");
    lock.lock().expect("the file can be locked");
    lock
}

/// Reports what a test did, in figures. `tools/check --all` prints these lines at its end.
pub fn report(line: &str) {
    use std::io::Write;
    println!("{line}");
    let path = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("figures");
    let mut file = File::options().create(true).append(true).open(path).expect("the list can be written");
    writeln!(file, "{line}").expect("the list can be written");
}

/// See [`Processes::memory_bytes`]. `None`: the process has ended.
pub fn memory_bytes(process: Pid, name: &str) -> Option<u64> {
    let text = fs::read_to_string(format!("/proc/{}/status", process.as_raw_nonzero())).ok()?;
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
    Some(1024 * value.trim().trim_end_matches(" kB").parse::<u64>().expect("a number"))
}

pub fn signal(child: &Child, signal: Signal) {
    signal_process(Pid::from_child(child), signal);
}

/// After SIGSTOP, this waits until the stop has begun. The kernel gives the signal to one thread, and the other threads go on
/// answering until that thread gets a core.
pub fn signal_process(pid: Pid, signal: Signal) {
    kill_process(pid, signal).expect("the process runs");
    if signal == Signal::STOP {
        eventually(&format!("process {pid} stops"), || !has_yet_to_stop(pid));
    }
}

/// The first thread that stops interrupts all others. Returns false for a process that has ended, and without Linux's `/proc`.
fn has_yet_to_stop(pid: Pid) -> bool {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let state_of =
        |thread: fs::DirEntry| fs::read_to_string(thread.path().join("stat")).ok()?.rsplit_once(") ")?.1.chars().next();
    let states: Vec<char> = threads.filter_map(state_of).collect();
    !states.is_empty() && !states.iter().any(|state| "TtZ".contains(*state))
}

/// Waits until strace reports that it is attached. Returns false if strace lacks the permission.
pub fn attached(child: &mut Child) -> bool {
    use std::io::Read;
    let stderr = child.stderr.as_mut().expect("it is piped");
    let mut said = Vec::new();
    let mut byte = [0];
    while stderr.read(&mut byte).is_ok_and(|count| count == 1) {
        said.push(byte[0]);
        let text = String::from_utf8_lossy(&said);
        if text.contains("attached") {
            return true;
        }
        if text.contains("not permitted") {
            return false;
        }
    }
    false
}

/// All commands in the log of a stopped node. If the nodes have converged, all of them are committed.
pub fn disk_commands(data_dir: &std::path::Path) -> Vec<raftkv::base::Command> {
    use raftkv::base::{EntryKind, LogIndex};
    use raftkv::disk::{RealDisk, Wal, WalSettings};
    let disk = std::sync::Arc::new(RealDisk::open(data_dir).expect("the directory opens"));
    let opened = Wal::open(disk, WalSettings::default(), None).expect("the log opens");
    let last = opened.recovered.log.last_index;
    let mut commands = Vec::new();
    let mut next = LogIndex(1);
    while next <= last {
        let entries = opened.reader.read(next, last, 1024 * 1024).expect("the log is readable");
        for entry in entries.iter().filter(|entry| entry.kind == EntryKind::Commands) {
            let envelope = raftkv::wire::decode_envelope(entry.data.clone()).expect("it was applied");
            commands.extend(envelope.commands);
        }
        next = entries.last().expect("a read returns at least one entry").index.next();
    }
    commands
}

/// All keys and values that result from the commands in the log of a stopped node.
pub fn disk_state(data_dir: &std::path::Path) -> std::collections::BTreeMap<Vec<u8>, Vec<u8>> {
    let mut store = raftkv::kv::Store::new();
    for command in disk_commands(data_dir) {
        store.apply(&command);
    }
    let view = store.view();
    let keys = view.list(b"", None, 0, usize::MAX).keys;
    keys.into_iter().map(|key| (key.to_vec(), view.get(&key).expect("it was listed").value().to_vec())).collect()
}

/// The released program that `tools/release/upgrade` names.
pub fn old_program() -> String {
    std::env::var("RAFTKV_OLD").expect("RAFTKV_OLD names the old program: use tools/release/upgrade")
}

/// The version of [`old_program`], such as `0.3.5`.
pub fn old_release() -> String {
    let output = Command::new(old_program()).arg("--version").output().expect("the old program runs");
    String::from_utf8_lossy(&output.stdout).split_whitespace().nth(1).expect("it names its version").to_string()
}
