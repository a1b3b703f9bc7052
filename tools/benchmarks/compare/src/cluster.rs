//! Starts three nodes of raftkv or etcd that serve gRPC and the JSON gateway, and finds their leader.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use loadgen::link::Protocol;
use serde_json::Value;
use tempfile::TempDir;

use crate::conditions::security::{self, Etcdctl};
use crate::conditions::{Conditions, SYNC_DELAY, slow_sync};
use crate::gateway;
use crate::generator::Endpoint;
use crate::programs::Programs;
use crate::systems::{Running, System, etcd, free_ports, new_directory};

const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A greedy tenant has 1,000 connections.
const CONNECTIONS_OPTION: &str = "--http-connections-max=2048";

/// Dropping the cluster stops the nodes, and then removes their data.
pub struct Cluster {
    pub running: Running,
    pub http_addresses: Vec<String>,
    /// `None`: the cluster has neither TLS nor users.
    etcdctl: Option<Etcdctl>,
    pub directory: TempDir,
}

impl Cluster {
    /// Starts etcd, or `raftkv node`. `round_trip`: an added delay between the nodes.
    pub fn start(
        system: System,
        programs: &Programs,
        parent: &Path,
        round_trip: Option<Duration>,
    ) -> io::Result<Cluster> {
        let mut cluster = Cluster::without_nodes(system, parent, round_trip)?;
        if system == System::Etcd {
            cluster.start_members(programs, Conditions::Plain)?;
        } else {
            cluster.http_addresses = free_ports(3)?.iter().map(|port| format!("127.0.0.1:{port}")).collect();
            let options = cluster
                .http_addresses
                .iter()
                .map(|endpoint| vec![format!("--http={endpoint}"), CONNECTIONS_OPTION.into()]);
            cluster.running.start_raftkv(programs, cluster.directory.path(), &Vec::from_iter(options))?;
        }
        Ok(cluster)
    }

    /// Starts etcd, or `raftkv etcd` with the same flags.
    pub fn as_etcd(system: System, programs: &Programs, parent: &Path, conditions: Conditions) -> io::Result<Cluster> {
        let mut cluster = Cluster::without_nodes(system, parent, None)?;
        if conditions == Conditions::Production {
            cluster.etcdctl = Some(Etcdctl::new(programs, cluster.directory.path())?);
            cluster.running.certificates = Some(security::create_certificates(programs, cluster.directory.path())?);
            slow_sync::with_delay(SYNC_DELAY, || cluster.start_members(programs, conditions))?;
        } else {
            cluster.start_members(programs, conditions)?;
        }
        if let Some(etcdctl) = &cluster.etcdctl {
            etcdctl.enable_authentication(&cluster.http_addresses[cluster.leader()?])?;
        }
        Ok(cluster)
    }

    fn without_nodes(system: System, parent: &Path, round_trip: Option<Duration>) -> io::Result<Cluster> {
        let directory = new_directory(parent)?;
        Ok(Cluster { running: Running::new(system, round_trip), http_addresses: Vec::new(), etcdctl: None, directory })
    }

    fn start_members(&mut self, programs: &Programs, conditions: Conditions) -> io::Result<()> {
        etcd::start(&mut self.running, programs, self.directory.path(), conditions)?;
        self.http_addresses = self.running.addresses.clone();
        Ok(())
    }

    /// The addresses of all nodes for `protocol`.
    pub fn addresses(&self, protocol: Protocol) -> &[String] {
        if protocol == Protocol::Grpc { &self.http_addresses } else { &self.running.addresses }
    }

    /// The node that leads now.
    pub fn leader_endpoint(&self, protocol: Protocol) -> io::Result<Endpoint> {
        Ok(self.endpoint(self.leader()?, protocol))
    }

    pub fn follower_endpoint(&self, protocol: Protocol) -> io::Result<Endpoint> {
        Ok(self.endpoint((self.leader()? + 1) % self.http_addresses.len(), protocol))
    }

    fn endpoint(&self, at: usize, protocol: Protocol) -> Endpoint {
        let endpoint = Endpoint::new(&self.addresses(protocol)[at], protocol);
        Endpoint { certificates: self.running.certificates.clone(), ..endpoint }
    }

    /// Waits for a leader, and returns its position.
    pub fn leader(&self) -> io::Result<usize> {
        let begun = Instant::now();
        loop {
            match self.find_leader() {
                Err(_) if begun.elapsed() < ELECTION_TIMEOUT => std::thread::sleep(POLL_INTERVAL),
                result => return result,
            }
        }
    }

    fn find_leader(&self) -> io::Result<usize> {
        for at in 0..self.http_addresses.len() {
            let status = self.status(at)?;
            if !status["leader"].is_null() && status["leader"] == status["header"]["member_id"] {
                return Ok(at);
            }
        }
        Err(io::Error::other("the cluster has no leader"))
    }

    /// The leader's term. Its rise counts the elections.
    pub fn term(&self) -> io::Result<u64> {
        let status = self.status(self.leader()?)?;
        // etcdctl prints a number, and the gateway a string.
        let term = status["raftTerm"].as_u64().or_else(|| status["raftTerm"].as_str()?.parse().ok());
        term.ok_or_else(|| io::Error::other(format!("the status has no term: {status}")))
    }

    fn status(&self, at: usize) -> io::Result<Value> {
        match &self.etcdctl {
            Some(etcdctl) => etcdctl.status(&self.http_addresses[at]),
            None => gateway::status(&self.http_addresses[at]),
        }
    }
}
