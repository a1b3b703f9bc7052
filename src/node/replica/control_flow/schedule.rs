//! Tells the caller when the replica needs its next turn, and which work may wait until then.

use std::time::Duration;

use raftkv_base::{EntryKind, Moment, Role};
use raftkv_raft::Outputs;

use crate::control_flow::Replica;
use crate::effects::Effects;
use crate::tick_plan::TickPlan;

impl Replica {
    /// Asks each component for its next deadline. The pattern names all fields, so that nobody forgets a new component.
    #[inline]
    pub fn plan_ticks(&self) -> TickPlan {
        let Replica {
            turn,
            proposer,
            forwarder,
            access,
            expiry,
            keep_alives,
            refiller,
            freer,
            list_limiter,
            history_turnover: _,
            defragmenter,
            // `is_idle` asks these for their requests.
            writes: _,
            reads: _,
            interleaved_reads: _,
            verdicts: _,
            scripts: _,
            membership: _,
            transfers: _,
            // An idle replica still gets a tick with each heartbeat, which is often enough for these.
            node_requests: _,
            login_demand: _,
            placement: _,
            urls: _,
            pacer: _,
            round_pacer: _,
            snapshots: _,
            trimmer: _,
            compactor: _,
            first_revision: _,
            budget: _,
            limit_announcer: _,
            memory_enforcer: _,
            health: _,
            known_problems: _,
            // These have no timer.
            watched_entries: _,
            request_timeout: _,
            auditor: _,
            lease_budget: _,
        } = self;
        let mut plan = TickPlan::default();
        if !self.is_idle() {
            plan.keep_ticking();
        }
        turn.cluster.plan_ticks(turn.now, &mut plan);
        turn.state.plan_ticks(&turn.cluster, turn.now, &mut plan);
        // While the writes collect, a tick would propose nothing, and the proposer would ask for the next tick at once.
        if self.collects_writes_until().is_none() {
            proposer.plan_ticks(turn, &mut plan);
        }
        forwarder.plan_ticks(turn, &mut plan);
        access.plan_ticks(&mut plan);
        refiller.plan_ticks(&mut plan);
        plan.tick_at(freer.step_at());
        plan.tick_at(list_limiter.step_at());
        plan.tick_at(defragmenter.step_at());
        plan.wake_by(|| expiry.due_at(turn));
        plan.wake_by(|| keep_alives.due_at(&turn.time));
        plan
    }

    /// The time until which writes or reads wait for further ones. A turn must follow then, but it needs no tick.
    #[inline]
    pub fn collects_until(&self) -> Option<Moment> {
        self.collects_writes_until().into_iter().chain(self.collects_reads_until()).min()
    }

    /// A stopping node could not answer waiting reads any more.
    #[inline]
    pub fn collects_reads_until(&self) -> Option<Moment> {
        let until = self.round_pacer.collects_until(self.turn.now)?;
        (self.reads.may_collect() && !self.turn.cluster.is_draining()).then_some(until)
    }

    #[inline]
    pub fn collects_writes_until(&self) -> Option<Moment> {
        self.pacer.collects_until(self.turn.now).filter(|_| self.proposer.may_collect())
    }

    /// Whether no request waits for a reply.
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.proposer.is_idle()
            && self.writes.is_idle()
            && self.reads.is_idle()
            && self.interleaved_reads.is_idle()
            && self.verdicts.is_idle()
            && self.forwarder.is_idle()
            && !self.scripts.is_busy()
            && self.membership.is_idle()
            && self.transfers.is_idle()
            && !self.turn.cluster.awaits_successor()
    }

    /// Whether this node is a follower, and nothing waits for its state. Acknowledgements depend on the disk alone, so the node
    /// may then leave its committed entries to a later turn.
    #[inline]
    pub(super) fn may_apply_later(&self, effects: &Effects) -> bool {
        let Outputs { role_changes, snapshot_is_due, adopted, committed, .. } = &effects.raft;
        self.turn.cluster.raft().role() == Role::Follower
            && role_changes.is_empty()
            && !snapshot_is_due
            && adopted.is_none()
            && committed.iter().all(|entry| entry.kind == EntryKind::Commands)
            && !self.turn.state.has_more_to_apply(&self.turn.cluster)
            && !self.watched_entries.has_watched_entry(&self.turn.state)
            && self.is_idle()
    }

    /// See [`raftkv_raft::Raft::awaits_disk`].
    #[inline]
    pub fn awaits_disk(&self) -> bool {
        self.turn.cluster.raft().awaits_disk() || self.watched_entries.has_watched_entry(&self.turn.state)
    }

    /// See [`raftkv_raft::Raft::on_tick_postponed`].
    pub fn on_tick_postponed(&mut self, by: Duration) {
        self.turn.cluster.raft_mut().on_tick_postponed(by);
    }
}
