//! The nodes of one load, on loopback. Dropping the nodes stops them and removes their data.

use std::fs::{self, File};
use std::io;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use raftkv_client::{Client, ClientSettings};
use raftkv_tls::{Certificates, TlsFiles};
use tempfile::TempDir;

use crate::loads::{Kind, Load, Setting};

/// The tool gives up if a node needs longer for anything.
pub const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Profiler {
    /// Node 1 runs under callgrind.
    Callgrind,
    /// The program is instrumented, and writes its own profile at a clean stop.
    Instrumentation,
}

pub struct Nodes {
    profiler: Profiler,
    has_long_history: bool,
    processes: Vec<Child>,
    /// Node 1 comes first.
    pub addresses: Vec<String>,
    /// The HTTP port of node 1. Only a load in gRPC opens it.
    pub http_address: Option<String>,
    pub certificates: Option<Certificates>,
    directory: TempDir,
}

impl Nodes {
    /// Starts the nodes, and waits until the cluster knows all features.
    pub fn start(program: &Path, load: &Load, profiler: Profiler, parent: &Path) -> io::Result<Nodes> {
        let setting = load.setting;
        let count = if setting == Setting::AtFollower { 3 } else { 1 };
        let listeners = (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<io::Result<Vec<_>>>()?;
        let http = matches!(load.kind, Kind::Grpc(_)).then(|| TcpListener::bind("127.0.0.1:0")?.local_addr());
        let addresses = listeners.into_iter().map(|listener| Ok(listener.local_addr()?.to_string()));
        let mut nodes = Nodes {
            profiler,
            has_long_history: matches!(setting, Setting::LongHistory { .. }),
            processes: Vec::new(),
            addresses: addresses.collect::<io::Result<_>>()?,
            http_address: http.transpose()?.map(|address| address.to_string()),
            certificates: None,
            directory: tempfile::Builder::new().prefix("raftkv-cost-").tempdir_in(parent)?,
        };
        if setting == Setting::Encrypted {
            run(nodes.command(program).args(["certs", "new-cluster", "certs", "--nodes", "1=127.0.0.1"]))?;
            let files = TlsFiles::in_directory(nodes.path("certs/client"));
            nodes.certificates = Some(Certificates::load(files).map_err(io::Error::other)?);
        }
        nodes.spawn_all(program)?;
        nodes.await_features()?;
        Ok(nodes)
    }

    pub fn spawn_all(&mut self, program: &Path) -> io::Result<()> {
        (1..=self.addresses.len()).try_for_each(|id| self.spawn(program, id))
    }

    /// Stops each node cleanly. Waiting for a process closes its standard input.
    pub fn stop_all(&mut self) -> io::Result<()> {
        while let Some(mut process) = self.processes.pop() {
            let status = process.wait()?;
            if !status.success() {
                return Err(io::Error::other(format!("a node has ended with {status}")));
            }
        }
        Ok(())
    }

    /// Runs one of the program's commands on the cluster.
    pub fn ask(&self, program: &Path, arguments: &[&str]) -> io::Result<()> {
        let mut command = self.command(program);
        command.args(arguments).args(["--server", &self.addresses.join(",")]);
        run(command.args(["--timeout-ms", &TIMEOUT.as_millis().to_string()]))
    }

    fn spawn(&mut self, program: &Path, id: usize) -> io::Result<()> {
        let is_counted = id == 1 && self.profiler == Profiler::Callgrind;
        let mut command = self.command(if is_counted { Path::new("valgrind") } else { program });
        if is_counted {
            command.args(["-q", "--tool=callgrind", "--fair-sched=yes", "--callgrind-out-file=counts"]);
            if !self.has_long_history {
                // A short history is compressed by age, so the share of that work would depend on the length of the run.
                command.args(["--toggle-collect=*HistoryCompressor*::step", "--collect-atstart=yes"]);
            }
            command.arg(program);
        }
        command.args(["node", "--id", &id.to_string(), "--listen", &self.addresses[id - 1]]);
        command.args(["--data-dir", &format!("node{id}"), "--spin-us", "0"]);
        if self.has_long_history {
            command.args(["--history-mib", "256"]);
        }
        // A panic of this program drops no guards, but closes the pipe.
        command.arg("--exit-on-stdin-close").stdin(Stdio::piped());
        for (peer, address) in (1..).zip(&self.addresses).filter(|(peer, _)| *peer != id) {
            command.args(["--peer", &format!("{peer}={address}")]);
        }
        if id == 1 && self.addresses.len() > 1 {
            // The slow node must neither lead nor miss the leader.
            command.args(["--election-timeout-min-ms", "20000", "--election-timeout-max-ms", "30000"]);
        }
        if let Some(address) = self.http_address.as_ref().filter(|_| id == 1) {
            command.args(["--http", address]);
        }
        // Under valgrind, ordinary requests would count as slow. A program without the option only warns about the variable.
        command.env("RAFTKV_NODE_SLOW_MS", "60000");
        if self.certificates.is_some() {
            command.args(["--certs", "certs/node1"]);
        }
        let process = command.stderr(File::create(self.path(&format!("node{id}.log")))?).spawn();
        let name = command.get_program().display();
        self.processes.push(process.map_err(|error| io::Error::other(format!("{name} can't be started: {error}")))?);
        Ok(())
    }

    /// The caller's variables must not configure the nodes.
    fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.current_dir(self.directory.path()).stdin(Stdio::null()).stdout(Stdio::null());
        command
    }

    fn await_features(&mut self) -> io::Result<()> {
        let until = Instant::now() + TIMEOUT;
        loop {
            let log = fs::read_to_string(self.path("node1.log"))?;
            if log.contains("feature level") {
                return Ok(());
            }
            if self.processes[0].try_wait()?.is_some() || Instant::now() >= until {
                return Err(io::Error::other(format!("the node does not start:\n{log}")));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// A new node prepares its spare segments in the background. The share of that work in a count would depend on the timing.
    fn await_segments(&self) -> io::Result<()> {
        let until = Instant::now() + TIMEOUT;
        let is_draft = |entry: fs::DirEntry| entry.path().extension().is_some_and(|extension| extension == "new");
        while fs::read_dir(self.path("node1/wal"))?.flatten().any(is_draft) {
            if Instant::now() >= until {
                return Err(io::Error::other("the node does not finish the preparation of its segments"));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    pub fn leader_address(&self) -> io::Result<String> {
        let settings = ClientSettings { timeout: TIMEOUT, dial_timeout: TIMEOUT, ..ClientSettings::default() };
        let cluster_status =
            Client::with_tls(self.addresses.clone(), settings, self.certificates.clone()).cluster_status();
        cluster_status.leader().map(|leader| leader.address.clone()).ok_or_else(|| io::Error::other("no node leads"))
    }

    /// Sets the count of node 1 to zero.
    pub fn begin_count(&self) -> io::Result<()> {
        match self.profiler {
            Profiler::Callgrind => self.await_segments().and_then(|()| self.control("zero")),
            Profiler::Instrumentation => Ok(()),
        }
    }

    /// Returns callgrind's file with all instructions since [`Nodes::begin_count`].
    pub fn end_count(&self) -> io::Result<String> {
        self.control("dump")?;
        fs::read_to_string(self.path("counts.1")).map(|profile| count_open_calls(&profile))
    }

    /// vgdb answers much sooner than callgrind_control, so the count has hardly any idle ticks.
    fn control(&self, order: &str) -> io::Result<()> {
        run(self.command(Path::new("vgdb")).arg(format!("--pid={}", self.processes[0].id())).arg(order))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for process in &mut self.processes {
            // An error means that the process has ended already.
            let _ = process.kill().and_then(|()| process.wait());
        }
    }
}

/// A call that began before [`Nodes::begin_count`] has the count 0. callgrind_annotate then books the callee's instructions as the
/// caller's own, and shows only the function that starts the threads.
fn count_open_calls(profile: &str) -> String {
    profile.replace("\ncalls=0 ", "\ncalls=1 ")
}

fn run(command: &mut Command) -> io::Result<()> {
    let output = command.stderr(Stdio::piped()).output()?;
    if output.status.success() {
        return Ok(());
    }
    let (program, why) = (command.get_program().display(), String::from_utf8_lossy(&output.stderr));
    Err(io::Error::other(format!("{program} has failed: {why}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_that_began_before_the_count_counts_once() {
        let profile = "cfn=(1)\ncalls=0 0\n4 90\ncfn=(2)\ncalls=20 0\n5 70\n";
        assert_eq!(count_open_calls(profile), "cfn=(1)\ncalls=1 0\n4 90\ncfn=(2)\ncalls=20 0\n5 70\n");
    }
}
