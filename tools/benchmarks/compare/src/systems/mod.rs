//! The systems that are compared. They run on loopback, with their data on the same disk.

pub mod etcd;
mod nats;
mod ports;
pub mod zookeeper;

use std::fs::File;
use std::io;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use clap::ValueEnum;
use limit::leftovers::Process;
use loadgen::link::Protocol;
use raftkv_base::Stage;
use raftkv_client::{Client, ClientSettings};
use raftkv_tls::Certificates;

pub use self::ports::free_ports;
use crate::conditions::Conditions;
use crate::conditions::cgroup::Cgroup;
use crate::generator::Endpoint;
use crate::machine;
use crate::programs::Programs;
use crate::proxy::DelayingProxy;

/// Time for a system to start.
const START_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A cluster has finished its start when it has written nothing for this long.
const QUIET: Duration = Duration::from_millis(300);
const LOG_LINES_SHOWN: usize = 5;

/// The systems in the order of their columns. The values for clap are those of --without.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum System {
    #[value(skip)]
    Raftkv,
    Etcd,
    Nats,
    #[value(name = "zookeeper")]
    ZooKeeper,
    Redis,
    ThreadedRelay,
    #[value(name = "bare-relay")]
    Relay,
    Echo,
}

impl System {
    /// The system's own protocol.
    pub fn protocol(self) -> Protocol {
        match self {
            System::Echo | System::Relay | System::ThreadedRelay => Protocol::Lines,
            System::Raftkv => Protocol::Frames,
            System::Etcd => Protocol::Grpc,
            System::Redis => Protocol::Resp,
            System::Nats => Protocol::Nats,
            System::ZooKeeper => Protocol::ZooKeeper,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            System::Echo => "bare echo",
            System::Relay => "bare relay",
            System::ThreadedRelay => "threaded relay",
            System::Raftkv => "raftkv",
            System::Etcd => "etcd",
            System::Redis => "Redis",
            System::Nats => "NATS",
            System::ZooKeeper => "ZooKeeper",
        }
    }
}

/// A running system. Its processes end when this value is dropped.
pub struct Running {
    pub system: System,
    /// Addresses for clients. For NATS and ZooKeeper, the list has only the leader.
    pub addresses: Vec<String>,
    /// The peer URLs of members that have etcd's flags. raftkv's own commands connect there.
    pub peer_addresses: Vec<String>,
    /// For clients. `None`: no TLS.
    pub certificates: Option<Certificates>,
    members: Vec<Member>,
    /// The proxies add this delay between the nodes. `None`: the nodes connect directly.
    round_trip: Option<Duration>,
    proxies: Vec<DelayingProxy>,
    cgroups: Vec<Cgroup>,
}

struct Member {
    process: Process,
    /// Starts the process again; `None`: the process keeps no data.
    command: Option<Command>,
}

impl Running {
    /// Starts no process yet.
    pub fn new(system: System, round_trip: Option<Duration>) -> Running {
        Running {
            system,
            addresses: Vec::new(),
            peer_addresses: Vec::new(),
            certificates: None,
            members: Vec::new(),
            round_trip,
            proxies: Vec::new(),
            cgroups: Vec::new(),
        }
    }

    /// Starts a system and waits until it serves. Its data and its logs go to `directory`.
    pub fn start(system: System, programs: &Programs, directory: &Path) -> io::Result<Running> {
        let directory = directory.join(system.name().replace(' ', "-"));
        std::fs::create_dir_all(&directory)?;
        let mut running = Running::new(system, None);
        match system {
            System::Echo => running.start_echo(programs)?,
            System::Relay => running.start_relay("relay", programs, &directory)?,
            System::ThreadedRelay => running.start_relay("threaded-relay", programs, &directory)?,
            System::Raftkv => running.start_raftkv(programs, &directory, &vec![Vec::new(); 3])?,
            System::Etcd => etcd::start(&mut running, programs, &directory, Conditions::Plain)?,
            System::Redis => running.start_redis(programs, &directory)?,
            System::Nats => nats::start(&mut running, programs, &directory)?,
            System::ZooKeeper => zookeeper::start(&mut running, programs, &directory)?,
        }
        Ok(running)
    }

    /// Starts a cluster of `nodes` raftkv nodes, each with the further `arguments`. Its data goes to `directory`
    /// itself.
    pub fn cluster(programs: &Programs, directory: &Path, nodes: usize, arguments: &[String]) -> io::Result<Running> {
        Running::cluster_of(programs, directory, &vec![arguments.to_vec(); nodes], None)
    }

    /// Starts one node for each list of `arguments`.
    pub fn cluster_of(
        programs: &Programs,
        directory: &Path,
        arguments: &[Vec<String>],
        certificates: Option<Certificates>,
    ) -> io::Result<Running> {
        std::fs::create_dir_all(directory)?;
        let mut running = Running::new(System::Raftkv, None);
        running.certificates = certificates;
        running.start_raftkv(programs, directory, arguments)?;
        Ok(running)
    }

    fn spawn(&mut self, mut command: Command, log: PathBuf) -> io::Result<()> {
        let log = File::create(log)?;
        let process = Process::start(command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log))?;
        self.members.push(Member { process, command: Some(command) });
        Ok(())
    }

    /// Starts a further node, which listens at `address`.
    pub fn add(&mut self, command: Command, address: String, log: PathBuf) -> io::Result<()> {
        self.spawn(command, log)?;
        self.addresses.push(address);
        Ok(())
    }

    /// Kills node `at` for good. The later nodes move up by one position.
    pub fn remove(&mut self, at: usize) {
        self.members.remove(at);
        self.addresses.remove(at);
    }

    /// The first address, in the system's own protocol. raftkv's answers name the leader, and the connections move there.
    pub fn endpoint(&self) -> Endpoint {
        Endpoint {
            follows_leader: self.system == System::Raftkv,
            ..Endpoint::new(&self.addresses[0], self.system.protocol())
        }
    }

    /// Waits until the start has ended. A new node of raftkv fills its spare segments for some seconds.
    pub fn wait_until_quiet(&self) -> io::Result<()> {
        let written_bytes = || self.process_ids().map(machine::written_bytes).sum::<Option<f64>>();
        let begun = Instant::now();
        while begun.elapsed() < START_TIMEOUT {
            let before = written_bytes();
            std::thread::sleep(QUIET);
            if written_bytes() == before {
                return Ok(());
            }
        }
        Err(io::Error::other(format!("the idle nodes still write {} s after their start", START_TIMEOUT.as_secs())))
    }

    pub fn client(&self) -> Client {
        let addresses = if self.peer_addresses.is_empty() { &self.addresses } else { &self.peer_addresses };
        Client::with_tls(addresses.clone(), ClientSettings::default(), self.certificates.clone())
    }

    pub fn process_ids(&self) -> impl Iterator<Item = u32> {
        self.members.iter().map(|member| member.process.id())
    }

    /// How often the leader has synced its log. `None`: the system does not say.
    pub fn syncs(&self) -> Option<f64> {
        match self.system {
            System::Relay | System::ThreadedRelay => limit::children::syncs(&self.addresses[0]).ok(),
            // The user of a secured cluster may not ask.
            System::Raftkv if self.certificates.is_some() => None,
            System::Raftkv => {
                let mut client = self.client();
                let leader = client.cluster_status().leader()?.address.clone();
                let latency = client.latency(&leader).ok()?;
                let syncs = latency.stages.iter().find(|stage| stage.stage == Stage::Fsync)?;
                Some(syncs.total.count as f64)
            }
            System::Echo | System::Etcd | System::Redis | System::Nats | System::ZooKeeper => None,
        }
    }

    /// Kills process `at` as a crash would: kill -9.
    pub fn kill(&mut self, at: usize) {
        self.members[at].process.kill();
    }

    /// Starts a killed process again, with its data and its address.
    pub fn start_again(&mut self, at: usize) -> io::Result<()> {
        let Member { process, command } = &mut self.members[at];
        let command =
            command.as_mut().ok_or_else(|| io::Error::other("a process without data can't be started again"))?;
        *process = Process::start(command)?;
        Ok(())
    }

    pub fn kill_all(&mut self) {
        (0..self.members.len()).for_each(|at| self.kill(at));
    }

    pub fn start_all_again(&mut self) -> io::Result<()> {
        (0..self.members.len()).try_for_each(|at| self.start_again(at))
    }

    /// The resident memory of the largest process.
    pub fn resident_bytes(&self) -> io::Result<f64> {
        let bytes = self.process_ids().filter_map(machine::resident_bytes).reduce(f64::max);
        bytes.ok_or_else(|| io::Error::other("the servers have ended"))
    }

    /// Starts a server of `limit`, and returns the address that it prints.
    fn serve(&mut self, programs: &Programs, arguments: &[&str], followers: &[String]) -> io::Result<String> {
        let mut command = Command::new(&programs.limit);
        command.arg("serve").args(arguments);
        command.args(followers.iter().flat_map(|address| ["--follower", address]));
        let (process, address) = limit::children::start(command)?;
        self.members.push(Member { process, command: None });
        Ok(address.to_string())
    }

    fn start_echo(&mut self, programs: &Programs) -> io::Result<()> {
        self.addresses = vec![self.serve(programs, &["echo"], &[])?];
        Ok(())
    }

    /// `relay`: the start of the names of its roles in `limit serve`.
    fn start_relay(&mut self, relay: &str, programs: &Programs, directory: &Path) -> io::Result<()> {
        let file = |name: &str| directory.join(name).to_string_lossy().into_owned();
        let mut followers = Vec::new();
        for name in ["b", "c"] {
            followers.push(self.serve(programs, &[&format!("{relay}-follower"), "--file", &file(name)], &[])?);
        }
        self.addresses = vec![self.serve(programs, &[&format!("{relay}-leader"), "--file", &file("a")], &followers)?];
        Ok(())
    }

    /// The ports that the peers dial to reach `ports`. Starts the proxies, if there is a round trip.
    fn advertise(&mut self, ports: &[u16]) -> io::Result<Vec<u16>> {
        let Some(round_trip) = self.round_trip else { return Ok(ports.to_vec()) };
        self.proxies = ports.iter().map(|port| DelayingProxy::start(*port, round_trip)).collect::<io::Result<_>>()?;
        Ok(self.proxies.iter().map(|proxy| proxy.port).collect())
    }

    pub fn start_raftkv(&mut self, programs: &Programs, directory: &Path, arguments: &[Vec<String>]) -> io::Result<()> {
        let ports = free_ports(arguments.len())?;
        let advertised = self.advertise(&ports)?;
        for (at, port) in ports.iter().enumerate() {
            let mut command = Command::new(&programs.raftkv);
            command.args(["node", "--id", &(at + 1).to_string(), "--listen", &format!("127.0.0.1:{port}")]);
            if self.round_trip.is_some() {
                command.args(["--advertise", &format!("127.0.0.1:{}", advertised[at])]);
            }
            for (peer, port) in advertised.iter().enumerate().filter(|(peer, _)| *peer != at) {
                command.args(["--peer", &format!("{}=127.0.0.1:{port}", peer + 1)]);
            }
            command.arg("--data-dir").arg(directory.join((at + 1).to_string()));
            command.args(&arguments[at]).args(&programs.raftkv_arguments);
            self.spawn(command, directory.join(format!("{}.log", at + 1)))?;
        }
        self.addresses = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        self.await_start(directory, || self.client().get("ready").map(drop).map_err(io::Error::other))
    }

    /// Repeats `ask` until it succeeds. Fails at once if a node has ended. `directory` has the nodes' logs.
    fn await_start<T>(&self, directory: &Path, ask: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let begun = Instant::now();
        loop {
            let error = match ask() {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            if begun.elapsed() > START_TIMEOUT || self.members.iter().any(|member| member.process.ended().is_some()) {
                let (name, logs) = (self.system.name(), self.logs(directory));
                return Err(io::Error::other(format!("{name} does not start: {error}; {logs}")));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// The state and the last log lines of each node, for an error message. The logs are removed with their directory.
    fn logs(&self, directory: &Path) -> String {
        let log = |(at, member): (usize, &Member)| {
            let ended = member.process.ended().map_or("runs".to_string(), |status| format!("ended, {status}"));
            let log = std::fs::read_to_string(directory.join(format!("{}.log", at + 1))).unwrap_or_default();
            let lines: Vec<&str> = log.lines().filter(|line| !line.is_empty()).collect();
            let lines = &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..];
            format!("node {} {ended}; its log:\n  {}", at + 1, lines.join("\n  "))
        };
        self.members.iter().enumerate().map(log).collect::<Vec<_>>().join("\n")
    }

    fn start_redis(&mut self, programs: &Programs, directory: &Path) -> io::Result<()> {
        let Some(redis) = &programs.redis else { return Err(io::Error::other("redis-server is not installed")) };
        let port = free_ports(1)?[0];
        let mut command = Command::new(redis);
        command.args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--save", ""]);
        command.args(["--appendonly", "yes", "--appendfsync", "always", "--dir"]).arg(directory);
        self.spawn(command, directory.join("1.log"))?;
        self.addresses = vec![format!("127.0.0.1:{port}")];
        self.wait_until_all_accept(directory)
    }

    /// Dials each server until it accepts, because no event reports that another process listens.
    fn wait_until_all_accept(&self, directory: &Path) -> io::Result<()> {
        self.await_start(directory, || {
            self.addresses.iter().try_for_each(|address| TcpStream::connect(address).map(drop))
        })
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // Stops the last process first, so that a relay's leader does not see its followers go.
        while self.members.pop().is_some() {}
    }
}

/// Creates the directory of a turn, once the end of the last turn no longer disturbs the disk.
pub fn new_directory(parent: &Path) -> io::Result<tempfile::TempDir> {
    crate::quiet_disk::wait(parent)?;
    limit::leftovers::directory_in(parent)
}
