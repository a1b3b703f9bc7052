//! The node processes of the soak, with the options of the manual's production guide.
//!
//! The cluster has three positions. Node 1 stays at the first position, and is never restarted, so that its leaks add up.
//! A new machine takes the position of the machine that it replaces.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Mutex, MutexGuard};

use limit::leftovers::Process;

use super::NODES;
use super::admin::Admin;
use crate::systems::free_ports;

pub const PERMANENT_POSITION: usize = 0;
/// Each silent address takes a descriptor of this process.
const SILENT_ADDRESSES_MAX: usize = 256;

#[derive(Clone, Debug)]
pub struct Machine {
    pub id: u32,
    pub address: String,
    pub http_address: String,
    /// Holds the data directory and the audit log.
    pub directory: PathBuf,
}

impl Machine {
    /// Chooses free ports for the machines with these ids, and creates their directories in `parent`.
    pub fn create(ids: &[u32], parent: &Path) -> io::Result<Vec<Machine>> {
        let ports = free_ports(2 * ids.len())?;
        let create = |(id, ports): (&u32, &[u16])| {
            let directory = std::path::absolute(parent.join(format!("machine{id}")))?;
            fs::create_dir(&directory)?;
            let [address, http_address] = [ports[0], ports[1]].map(|port| format!("127.0.0.1:{port}"));
            Ok(Machine { id: *id, address, http_address, directory })
        };
        ids.iter().zip(ports.chunks(2)).map(create).collect()
    }
}

/// The methods lock the state only briefly, so one thread can sample the nodes while another thread replaces a node.
pub struct Cluster<'a> {
    admin: &'a Admin,
    node_arguments: Vec<String>,
    log_directory: &'a Path,
    state: Mutex<State>,
}

struct State {
    machines: Vec<Machine>,
    processes: [Option<Process>; NODES],
    /// The kernel accepts connections for these listeners, and nobody answers.
    silent: VecDeque<TcpListener>,
}

impl<'a> Cluster<'a> {
    /// Starts the nodes, and waits until they are healthy. Each node gets the further `node_arguments`.
    pub fn start(
        admin: &'a Admin,
        machines: Vec<Machine>,
        node_arguments: Vec<String>,
        log_directory: &'a Path,
    ) -> io::Result<Cluster<'a>> {
        let state = Mutex::new(State { machines, processes: Default::default(), silent: VecDeque::new() });
        let cluster = Cluster { admin, node_arguments, log_directory, state };
        for position in 0..NODES {
            cluster.start_new_node(position)?;
        }
        cluster.await_health()?;
        Ok(cluster)
    }

    pub fn await_health(&self) -> io::Result<()> {
        self.admin.run("status --wait").map(drop)
    }

    pub fn machines(&self) -> Vec<Machine> {
        self.state().machines.clone()
    }

    pub fn machine(&self, position: usize) -> Machine {
        self.state().machines[position].clone()
    }

    pub fn addresses(&self) -> Vec<String> {
        self.machines().into_iter().map(|machine| machine.address).collect()
    }

    /// Returns `None` if the node does not run.
    pub fn process_id(&self, position: usize) -> Option<u32> {
        self.state().processes[position].as_ref().filter(|process| process.ended().is_none()).map(Process::id)
    }

    /// Kills a node as a crash would. Fails if the node has ended by itself, because a restart would hide that.
    pub fn kill(&self, position: usize) -> io::Result<()> {
        let process = self.state().processes[position].take();
        match process.and_then(|process| process.ended()) {
            Some(status) => Err(io::Error::other(format!("node {} has ended: {status}", self.machine(position).id))),
            None => Ok(()),
        }
    }

    fn start_new_node(&self, position: usize) -> io::Result<()> {
        // The directory may hold the log of an earlier run.
        File::create(self.log_path(self.machine(position).id))?;
        self.start_node(position)
    }

    /// Starts the node with the current members as its peers.
    pub fn start_node(&self, position: usize) -> io::Result<()> {
        let Machine { id, address, http_address, directory } = self.machine(position);
        let line =
            format!("node --id {id} --listen {address} --http {http_address} --certs certs/node{id} --auto-rejoin");
        let mut command = self.admin.command(&line);
        command.args(self.machines().iter().map(|peer| format!("--peer={}={}", peer.id, peer.address)));
        command.arg("--data-dir").arg(directory.join("data"));
        command.arg("--audit-log").arg(directory.join("audit.log"));
        command.args(&self.node_arguments);
        let log = File::options().append(true).open(self.log_path(id))?;
        let process = Process::start(command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log))?;
        self.state().processes[position] = Some(process);
        Ok(())
    }

    /// Destroys the machine at `position`, and starts a node with `id` on a new machine. The caller must change the members.
    pub fn exchange_machine(&self, position: usize, id: u32) -> io::Result<()> {
        let old = self.machine(position);
        self.kill(position)?;
        self.silence(&old.address)?;
        self.silence(&old.http_address)?;
        fs::remove_dir_all(&old.directory)?;
        let parent = old.directory.parent().expect("the path is absolute, and ends with the machine's name");
        let new = Machine::create(&[id], parent)?.remove(0);
        self.state().machines[position] = new;
        self.start_new_node(position)
    }

    /// A deleted machine refuses no connection. Its clients have to wait for a timeout instead.
    fn silence(&self, address: &str) -> io::Result<()> {
        let listener = TcpListener::bind(address)?;
        let silent = &mut self.state().silent;
        if silent.len() == SILENT_ADDRESSES_MAX {
            silent.pop_front();
        }
        silent.push_back(listener);
        Ok(())
    }

    /// Renames each audit log, as logrotate does. A node creates the new file with its next line.
    pub fn rotate_audit_logs(&self) -> io::Result<()> {
        for Machine { directory, .. } in self.machines() {
            match fs::rename(directory.join("audit.log"), directory.join("audit.log.1")) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                renamed => renamed?,
            }
        }
        Ok(())
    }

    fn log_path(&self, id: u32) -> PathBuf {
        self.log_directory.join(format!("node{id}.log"))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no holder panics")
    }
}
