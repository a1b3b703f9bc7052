//! The systems that are compared. All run at the same time, on loopback, with their data on the same disk.

mod nats;
pub mod zookeeper;

use std::fs::File;
use std::io;
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use limit::leftovers::Process;
use raftkv_base::Stage;
use raftkv_client::{Client, ClientSettings};
use raftkv_tls::Certificates;

use crate::machine;
use crate::programs::Programs;
use crate::proxy::DelayingProxy;

/// Time for a system to start.
const START_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const ETCD_QUOTA_BYTES: u64 = 8 * 1024 * 1024 * 1024;
const LOG_LINES_SHOWN: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum System {
    Echo,
    Relay,
    ThreadedRelay,
    Raftkv,
    Etcd,
    Redis,
    Nats,
    ZooKeeper,
}

impl System {
    pub const ALL: [System; 8] = [
        System::Echo,
        System::Relay,
        System::ThreadedRelay,
        System::Raftkv,
        System::Etcd,
        System::Redis,
        System::Nats,
        System::ZooKeeper,
    ];

    pub fn name(self) -> &'static str {
        match self {
            System::Echo => "bare echo",
            System::Relay => "bare relay",
            System::ThreadedRelay => "threaded relay",
            System::Raftkv => "raftkv",
            System::Etcd => "etcd",
            System::Redis => "Redis",
            System::Nats => "NATS JetStream",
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
        }
    }

    /// Starts a system and waits until it serves. Its data and its logs go to `directory`.
    pub fn start(system: System, programs: &Programs, directory: &Path) -> io::Result<Running> {
        let directory = directory.join(system.name().replace(' ', "-"));
        std::fs::create_dir_all(&directory)?;
        let mut running = Running::new(system, None);
        match system {
            System::Echo => running.start_echo(programs, &directory)?,
            System::Relay => running.start_relay("relay", programs, &directory)?,
            System::ThreadedRelay => running.start_relay("threaded-relay", programs, &directory)?,
            System::Raftkv => running.start_raftkv(programs, &directory, &vec![Vec::new(); 3])?,
            System::Etcd => running.start_etcd(programs, &directory)?,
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

    pub fn client(&self) -> Client {
        Client::with_tls(self.addresses.clone(), ClientSettings::default(), self.certificates.clone())
    }

    pub fn processes(&self) -> usize {
        self.members.len()
    }

    pub fn process_ids(&self) -> impl Iterator<Item = u32> {
        self.members.iter().map(|member| member.process.id())
    }

    /// The bytes that the nodes have sent to each other so far. Only a system with a round trip counts them.
    pub fn bytes_between_nodes(&self) -> u64 {
        self.proxies.iter().map(DelayingProxy::forwarded_bytes).sum()
    }

    /// How often the leader has synced its log. `None`: the system does not say.
    pub fn syncs(&self) -> Option<f64> {
        match self.system {
            System::Relay | System::ThreadedRelay => limit::children::syncs(&self.addresses[0]).ok(),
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

    /// Resident memory of each process, in bytes; empty if the system does not report it.
    pub fn resident_bytes(&self) -> Vec<f64> {
        (0..self.members.len()).filter_map(|at| self.resident_bytes_of(at)).collect()
    }

    /// Resident memory of process `at`, in bytes; `None`: it has ended, or the system does not report it.
    pub fn resident_bytes_of(&self, at: usize) -> Option<f64> {
        machine::resident_bytes(self.members[at].process.id())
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

    fn start_echo(&mut self, programs: &Programs, _: &Path) -> io::Result<()> {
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
        self.await_leader(directory, || self.client().get("ready").map(drop).map_err(io::Error::other))
    }

    /// Repeats `ask` until it succeeds. Fails at once if a node has ended. `directory` has the nodes' logs.
    fn await_leader<T>(&self, directory: &Path, ask: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let begun = Instant::now();
        loop {
            let error = match ask() {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            if begun.elapsed() > START_TIMEOUT || self.members.iter().any(|member| member.process.ended().is_some()) {
                let (name, logs) = (self.system.name(), self.logs(directory));
                return Err(io::Error::other(format!("the nodes of {name} elect no leader: {error}; {logs}")));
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

    /// Starts the members as etcd's own documentation does. By default, etcd syncs every write. If the system is raftkv, its
    /// members run as etcd, with the same flags.
    pub fn start_etcd(&mut self, programs: &Programs, directory: &Path) -> io::Result<()> {
        let (program, subcommand) = match (self.system, &programs.etcd) {
            (System::Raftkv, _) => (&programs.raftkv, Some("etcd")),
            (_, Some(etcd)) => (etcd, None),
            (_, None) => return Err(io::Error::other("etcd is not installed")),
        };
        let ports = free_ports(6)?;
        let (client_ports, peer_ports) = ports.split_at(3);
        let advertised = self.advertise(peer_ports)?;
        let members: Vec<String> =
            advertised.iter().enumerate().map(|(at, port)| format!("m{at}=http://127.0.0.1:{port}")).collect();
        for at in 0..3 {
            let client = format!("http://127.0.0.1:{}", client_ports[at]);
            let peer = format!("http://127.0.0.1:{}", peer_ports[at]);
            let advertised_peer = format!("http://127.0.0.1:{}", advertised[at]);
            let mut command = Command::new(program);
            command.args(subcommand);
            command.args(["--name", &format!("m{at}"), "--initial-cluster-state", "new"]);
            command.args(["--initial-cluster", &members.join(","), "--data-dir"]).arg(directory.join(at.to_string()));
            // etcd keeps every revision. The transactions of a whole run can exceed its default quota of 2 GiB.
            command.args(["--quota-backend-bytes", &ETCD_QUOTA_BYTES.to_string()]);
            command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
            command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &advertised_peer]);
            self.spawn(command, directory.join(format!("{at}.log")))?;
        }
        self.peer_addresses = peer_ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        self.addresses = client_ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        self.wait_until_all_accept()
    }

    fn start_redis(&mut self, programs: &Programs, directory: &Path) -> io::Result<()> {
        let Some(redis) = &programs.redis else { return Err(io::Error::other("redis-server is not installed")) };
        let port = free_ports(1)?[0];
        let mut command = Command::new(redis);
        command.args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--save", ""]);
        command.args(["--appendonly", "yes", "--appendfsync", "always", "--dir"]).arg(directory);
        self.spawn(command, directory.join("redis.log"))?;
        self.addresses = vec![format!("127.0.0.1:{port}")];
        self.wait_until_all_accept()
    }

    /// Dials each server until it accepts, because no event reports that another process listens.
    fn wait_until_all_accept(&mut self) -> io::Result<()> {
        let begun = Instant::now();
        for address in &self.addresses {
            while let Err(error) = TcpStream::connect(address) {
                if begun.elapsed() > START_TIMEOUT {
                    return Err(io::Error::new(error.kind(), format!("{} at {address}: {error}", self.system.name())));
                }
                std::thread::sleep(POLL_INTERVAL);
            }
        }
        Ok(())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // Stops the last process first, so that a relay's leader does not see its followers go.
        while self.members.pop().is_some() {}
    }
}

/// Ports that were free a moment ago. The servers must know their ports before they start.
pub fn free_ports(count: usize) -> io::Result<Vec<u16>> {
    let listeners: Vec<TcpListener> =
        (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<io::Result<_>>()?;
    listeners.iter().map(|listener| Ok(listener.local_addr()?.port())).collect()
}
