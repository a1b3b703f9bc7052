//! Passes each event of a turn to the replica, and to the observers that measure it.

use std::ops::ControlFlow;

use raftkv_base::{Moment, NodeId, Revision};
use raftkv_interthread::events::FromNet;
use raftkv_raft::DiskEvent;

use super::{Consensus, ConsensusEvent};
use crate::limits::DRAIN_DEADLINE;

impl Consensus {
    /// Passes an event to the replica. Returns `Break` if the thread must end at once.
    pub(super) fn on_event(&mut self, now: Moment, event: ConsensusEvent) -> ControlFlow<()> {
        match event {
            ConsensusEvent::FromNet(event) => self.on_peer(now, event),
            ConsensusEvent::FromDisk(event) => self.replica.on_disk(event, &mut self.effects),
            ConsensusEvent::Persisted { seq, at } => {
                self.meter.on_persisted(at, seq);
                if let Some((_, tracer)) = self.observers.as_mut().filter(|(_, tracer)| tracer.is_busy()) {
                    tracer.on_persisted(at, seq);
                }
                self.replica.on_disk(DiskEvent::Persisted { seq }, &mut self.effects);
                self.observe_commit(now, self.replica.id());
            }
            ConsensusEvent::SpaceShortage(shortage) => self.replica.on_shortage(shortage),
            ConsensusEvent::DiskFree(bytes) => self.replica.on_disk_free(bytes),
            ConsensusEvent::Memory(memory) => self.replica.on_resident(memory, &mut self.effects),
            ConsensusEvent::MemoryLimits(limits) => self.replica.on_memory_limits(limits),
            ConsensusEvent::Scrubbed { status, beyond_repair } => self.replica.on_scrubbed(status, beyond_repair),
            ConsensusEvent::SnapshotDue => self.replica.on_snapshot_due(&mut self.effects),
            ConsensusEvent::LogGrown(growth) => self.replica.on_log_grown(growth, &mut self.effects),
            ConsensusEvent::SnapshotWriting(is_writing) => {
                self.reported_trim = is_writing.then_some(Revision::ZERO);
                self.replica.on_writing(is_writing, &mut self.effects)
            }
            ConsensusEvent::SnapshotEnded(ended) => self.replica.on_snapshot_ended(&ended, &mut self.effects),
            ConsensusEvent::Replied { request, result } => {
                self.replica.on_background_reply(request, result, &mut self.effects);
            }
            ConsensusEvent::PasswordResult(result) => self.replica.on_password_result(result),
            ConsensusEvent::ScriptResults(results) => self.replica.on_script_results(results, &mut self.effects),
            ConsensusEvent::StateProgress { percent } => self.replica.on_state_progress(percent),
            ConsensusEvent::SnapshotRefused(why) => self.replica.on_snapshot_refused(why),
            ConsensusEvent::Reclaim(event) => self.replica.on_reclaim(event, &mut self.effects),
            ConsensusEvent::SnapshotDamaged(is_damaged) => self.replica.on_snapshot_damaged(is_damaged),
            ConsensusEvent::StateLoaded(state) => self.replica.on_state_loaded(*state, &mut self.effects),
            ConsensusEvent::Stop => {
                self.replica.stop(&mut self.effects);
                self.stop_at = Some(now + DRAIN_DEADLINE);
            }
            ConsensusEvent::Abandon => return ControlFlow::Break(()),
        }
        ControlFlow::Continue(())
    }

    /// Takes an event of the net thread that is no request of a client.
    fn on_peer(&mut self, now: Moment, event: FromNet) {
        self.operator_log.on_net(now, &event, &self.replica);
        self.peer_credit.release(event.credit_bytes());
        if let Some((detector, tracer)) = &mut self.observers {
            detector.on_peer(now, &event, &mut self.effects.net);
            if tracer.is_busy() || matches!(event, FromNet::Told { .. }) {
                tracer.on_peer(now, &event);
            }
        }
        let sender = if let FromNet::Raft { message } = &event { Some(message.from) } else { None };
        self.replica.on_net(event, &mut self.effects);
        if let Some(sender) = sender {
            self.observe_commit(now, sender);
        }
    }

    /// The replica has just learned that the disk of `node` holds more entries. If this has committed an entry, that
    /// disk has completed the majority. The traces and the causes of slow requests name it.
    #[inline]
    fn observe_commit(&mut self, now: Moment, node: NodeId) {
        if let (Some((detector, tracer)), Some(entry)) = (&mut self.observers, self.effects.raft.committed.last()) {
            detector.on_committed(now, node, entry.index);
            if tracer.is_busy() {
                tracer.on_committed(now, node, entry.index);
            }
        }
    }
}
