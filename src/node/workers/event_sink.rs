//! The ways out of a thread: to the other threads of the node.
//!
//! The struct of a thread ([`super::consensus::Consensus`], [`super::wal::WalWork`], [`super::background::Background`])
//! knows no channel, thread or clock. Its caller passes in the events and the time, and the struct sends its results
//! through `EventSink`. In a node, the outbox consists of channels. In the simulator, it consists of queues with random delays, so that it
//! runs the same code in many orders of events.

use std::sync::Arc;

use raftkv_auth::logins::PasswordJob;
use raftkv_interthread::audit::{AuditEvent, AuditSink};
use raftkv_interthread::events::{Outbox, ToNet};
use raftkv_interthread::script_jobs::ScriptJob;
use raftkv_threads::InboxSender;

use super::background::BackgroundEvent;
use super::consensus::ConsensusEvent;
use super::host::memory_watchdog::{HeadroomReport, MemoryWatchdog};
use super::passwords::PasswordWorker;
use super::scripts::ScriptWorker;
use super::wal::WalEvent;

/// Each thread has its own outbox. Events for the same receiver arrive in order, and no call blocks.
pub trait EventSink {
    fn to_consensus(&mut self, event: ConsensusEvent);
    fn to_wal(&mut self, event: WalEvent);
    fn to_background(&mut self, event: BackgroundEvent);
    /// Takes all `events`, in order.
    fn to_net(&mut self, events: &mut Vec<ToNet>);
    /// The reply is a [`ConsensusEvent::PasswordResult`]. Only consensus calls this and the next two functions.
    fn to_passwords(&mut self, _job: PasswordJob) {}
    /// The reply is a [`ConsensusEvent::ScriptResults`].
    fn to_scripts(&mut self, _job: ScriptJob) {}
    fn to_audit(&mut self, _events: Vec<AuditEvent>) {}
    /// Only the background thread calls this.
    fn to_memory_watchdog(&mut self, _report: HeadroomReport) {}
    /// Called after each change of this node's role or leader.
    fn role_changed(&mut self) {}
}

/// The outbox of a thread in a running node. If a receiver has ended, the node is ending too. So failed sends can be
/// ignored.
pub struct Channels {
    pub to_consensus: InboxSender<ConsensusEvent>,
    pub to_wal: InboxSender<WalEvent>,
    pub to_background: InboxSender<BackgroundEvent>,
    pub to_net: Arc<dyn Outbox>,
    pub passwords: PasswordWorker,
    pub memory_watchdog: MemoryWatchdog,
    /// `None`: the node runs no scripts.
    pub scripts: Option<ScriptWorker>,
    pub audit: Option<Arc<dyn AuditSink>>,
    /// The consensus thread calls this function after each change of the role or the leader. It must not block.
    pub on_role_change: Box<dyn Fn() + Send>,
}

impl EventSink for Channels {
    fn to_consensus(&mut self, event: ConsensusEvent) {
        match event {
            // Consensus knows whether it waits for the disk: see `Consensus::woken_by`.
            ConsensusEvent::Persisted { .. } => self.to_consensus.send_quietly(event),
            // A routine sample can wait for the next heartbeat.
            ConsensusEvent::DiskFree(_) => self.to_consensus.send_quietly(event),
            ConsensusEvent::Memory(memory) if !memory.is_tight() => self.to_consensus.send_quietly(event),
            _ => drop(self.to_consensus.send(event)),
        }
    }

    fn to_wal(&mut self, event: WalEvent) {
        self.to_wal.send(event);
    }

    fn to_background(&mut self, event: BackgroundEvent) {
        self.to_background.send(event);
    }

    fn to_net(&mut self, events: &mut Vec<ToNet>) {
        self.to_net.send_all(events);
    }

    fn to_passwords(&mut self, job: PasswordJob) {
        self.passwords.send(job, &self.to_consensus);
    }

    fn to_scripts(&mut self, job: ScriptJob) {
        self.scripts.as_mut().expect("the replica takes scripts only with a worker").send(job, &self.to_consensus);
    }

    fn to_audit(&mut self, events: Vec<AuditEvent>) {
        if let Some(sink) = &self.audit {
            sink.record(events);
        }
    }

    fn to_memory_watchdog(&mut self, report: HeadroomReport) {
        self.memory_watchdog.send(report, &self.to_consensus);
    }

    fn role_changed(&mut self) {
        (self.on_role_change)();
    }
}

/// Nobody gets the events of the thread under test.
#[cfg(test)]
pub struct DiscardingSink;

#[cfg(test)]
impl EventSink for DiscardingSink {
    fn to_consensus(&mut self, _: ConsensusEvent) {}
    fn to_wal(&mut self, _: WalEvent) {}
    fn to_background(&mut self, _: BackgroundEvent) {}
    fn to_net(&mut self, _: &mut Vec<ToNet>) {}
}
