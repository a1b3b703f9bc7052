//! Carries out the steps of the schedule with the procedures of the manual's page "On call", on a thread of its own.
//!
//! A step begins only after the previous step has left a healthy cluster. So only one node is away at a time, and a step may
//! begin later than planned.

use std::io;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use super::admin::{Admin, TIMEOUT};
use super::clock::RunClock;
use super::cluster::Cluster;
use super::metrics::Monitor;
use super::minutes::Kill;
use super::schedule::Step;
use super::{NODES, ToReport};

/// No event reports that a node has read its new certificate.
const RELOAD_POLL_INTERVAL: Duration = Duration::from_millis(200);

pub struct Operator<'a> {
    admin: &'a Admin,
    cluster: &'a Cluster<'a>,
    monitor: Monitor,
    clock: &'a RunClock,
    kills: u32,
    replacements: u32,
    renewals: u32,
}

impl<'a> Operator<'a> {
    pub fn new(admin: &'a Admin, cluster: &'a Cluster<'a>, monitor: Monitor, clock: &'a RunClock) -> Operator<'a> {
        Operator { admin, cluster, monitor, clock, kills: 0, replacements: 0, renewals: 0 }
    }

    /// Returns a sentence about the result. A failed step ends the run, because a further step could cost the quorum.
    pub fn run(mut self, steps: &[(Duration, Step)], report: &Sender<ToReport>) -> Result<String, String> {
        for (at, step) in steps {
            if !self.clock.pause(at.saturating_sub(self.clock.elapsed())) {
                break;
            }
            let (name, result) = match *step {
                Step::Kill { position, away } => ("a restart", self.kill(position, away, report)),
                Step::Replace { position, leader_position } => {
                    ("a replacement", self.replace(position, leader_position))
                }
                Step::Renew => ("a renewal", self.renew()),
            };
            if let Err(error) = result {
                self.clock.end();
                return Err(self.clock.failure(name, error));
            }
        }
        let Operator { kills, replacements, renewals, .. } = self;
        Ok(format!(
            "kills: {kills}; replaced machines: {replacements}; renewals of tokens and certificates: {renewals}"
        ))
    }

    fn kill(&mut self, position: usize, away: Duration, report: &Sender<ToReport>) -> io::Result<()> {
        let at = self.clock.elapsed();
        self.cluster.kill(position)?;
        self.clock.log(&format!("node {} is killed", self.cluster.machine(position).id));
        self.clock.pause(away);
        self.cluster.start_node(position)?;
        let _ = report.send(ToReport::Kill(Kill { position, at, back_at: self.clock.elapsed() }));
        self.kills += 1;
        self.cluster.await_health()
    }

    fn replace(&mut self, position: usize, leader_position: usize) -> io::Result<()> {
        let old_id = self.cluster.machine(position).id;
        let new_id = NODES as u32 + self.replacements + 1;
        self.admin.run_locally(&format!("certs add certs {new_id}=127.0.0.1"))?;
        self.cluster.exchange_machine(position, new_id)?;
        self.admin.run(&format!("member replace {old_id} {new_id}={}", self.cluster.machine(position).address))?;
        self.admin.run_locally(&format!("certs revoke certs node{old_id}"))?;
        self.cluster.await_health()?;
        let leader_id = self.cluster.machine(leader_position).id;
        self.admin.run(&format!("transfer {leader_id}"))?;
        self.replacements += 1;
        self.clock.log(&format!("node {new_id} has replaced node {old_id}, and node {leader_id} leads"));
        Ok(())
    }

    fn renew(&mut self) -> io::Result<()> {
        self.renewals += 1;
        self.admin.rotate_tokens(self.renewals)?;
        self.renew_certificates()?;
        self.admin.replace_host_certificate(self.renewals)?;
        self.cluster.rotate_audit_logs()?;
        self.clock.log("the tokens and the certificates are renewed");
        Ok(())
    }

    /// Returns when the permanent node uses its new certificate.
    fn renew_certificates(&self) -> io::Result<()> {
        // A certificate from the same second as the old one would have the same expiry.
        std::thread::sleep(Duration::from_secs(1));
        let old_expiry_s = self.monitor.certificate_expiry_s()?;
        self.admin.run_locally("certs renew certs")?;
        let begun = Instant::now();
        while self.monitor.certificate_expiry_s()? <= old_expiry_s {
            if begun.elapsed() > TIMEOUT {
                return Err(io::Error::other("node 1 still uses its old certificate"));
            }
            std::thread::sleep(RELOAD_POLL_INTERVAL);
        }
        Ok(())
    }
}
