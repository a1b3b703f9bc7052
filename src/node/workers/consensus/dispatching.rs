//! Passes the effects of a turn to the other threads. Consensus thread; no send blocks.

use raftkv_interthread::events::ToNet;
use raftkv_replica::{Effects, Replica};

use super::Consensus;
use crate::background::BackgroundEvent;
use crate::event_sink::EventSink;
use crate::wal::WalEvent;

impl Consensus {
    /// Tells a snapshot in progress about each trim of the history, so that it does not write the trimmed versions.
    pub(super) fn report_trim(&mut self, outbox: &mut impl EventSink) {
        if let Some(reported) = &mut self.reported_trim
            && let Some((applied, trimmed)) = self.replica.applied_trim()
            && trimmed > *reported
        {
            *reported = trimmed;
            outbox.to_background(BackgroundEvent::HistoryTrimmed { applied, trimmed });
        }
    }

    /// Passes the effects of a turn on. The wal comes first, because the disk takes longest. The network then works in
    /// parallel with the disk.
    pub(super) fn dispatch_effects(&mut self, outbox: &mut impl EventSink) {
        let effects = &mut self.effects;
        self.replica.finish_audit(effects);
        if !effects.raft.persists.is_empty() {
            let persists = std::mem::take(&mut effects.raft.persists);
            outbox.to_wal(WalEvent::Persist { persists });
        }
        if let Some(members) = effects.known_members.take() {
            effects.net.push(ToNet::SetMembers { members });
        }
        effects.members = None;
        if let Some(cluster) = effects.record_cluster.take() {
            effects.net.push(ToNet::SetClusterId { cluster });
            outbox.to_background(BackgroundEvent::RecordCluster { cluster });
        }
        if !effects.net.is_empty() {
            outbox.to_net(&mut effects.net);
        }
        if let Some(job) = effects.password_job.take() {
            outbox.to_passwords(job);
        }
        if let Some(job) = effects.script_job.take() {
            outbox.to_scripts(job);
        }
        if !effects.audit.is_empty() {
            outbox.to_audit(std::mem::take(&mut effects.audit));
        }
        pass_to_background(&self.replica, effects, outbox);
        if !effects.raft.role_changes.is_empty() {
            effects.raft.role_changes.clear();
            outbox.role_changed();
        }
    }
}

#[inline]
fn pass_to_background(replica: &Replica, effects: &mut Effects, outbox: &mut impl EventSink) {
    if let Some(conflict) = effects.raft.conflict.take() {
        outbox.to_background(BackgroundEvent::RecordConflict(conflict));
    }
    take_each(&mut effects.raft.fetches, |fetch| {
        let event = if replica.is_only_for_learners(fetch) {
            BackgroundEvent::FetchForLearners
        } else {
            BackgroundEvent::Fetch
        };
        outbox.to_background(event(fetch));
    });
    if !effects.raft.refilled.is_empty() {
        outbox.to_background(BackgroundEvent::Repair { entries: std::mem::take(&mut effects.raft.refilled) });
    }
    if let Some(at_least) = effects.snapshot_wanted.take() {
        outbox.to_background(BackgroundEvent::SnapshotWanted { at_least });
    }
    take_each(&mut effects.node_requests, |(number, request)| {
        outbox.to_background(BackgroundEvent::Request { number, request });
    });
    if let Some(state) = effects.frozen.take() {
        outbox.to_background(BackgroundEvent::WriteSnapshot(Box::new(state)));
    }
    if std::mem::take(&mut effects.is_snapshot_awaited) {
        outbox.to_background(BackgroundEvent::SnapshotAwaited);
    }
    if std::mem::take(&mut effects.is_history_refilled) {
        outbox.to_background(BackgroundEvent::HistoryRefilled);
    }
    if std::mem::take(&mut effects.are_copies_costly) {
        outbox.to_background(BackgroundEvent::CopiesCostly);
    }
    if let Some(last) = effects.raft.log_begins_after.take() {
        outbox.to_background(BackgroundEvent::DropLog { last });
    }
    if let Some(right_until) = effects.raft.right_until.take() {
        outbox.to_background(BackgroundEvent::StateIsWrong { right_until });
    }
    take_each(&mut effects.raft.snapshot_reads, |wanted| {
        if wanted.offset == 0 {
            let space = replica.short_of_space().find(|(node, _)| *node == wanted.to).map(|(_, space)| space);
            outbox.to_background(BackgroundEvent::ReceiverSpace { peer: wanted.to, space: space.unwrap_or_default() });
        }
        outbox.to_background(BackgroundEvent::ReadSnapshot(wanted));
    });
    take_each(&mut effects.raft.useless_transfers, |transfer| {
        outbox.to_background(BackgroundEvent::ForgetParts { transfer });
    });
    take_each(&mut effects.raft.snapshot_parts, |(transfer, part)| {
        outbox.to_background(BackgroundEvent::StorePart { transfer, part });
    });
    if let Some(old) = effects.replaced.take() {
        outbox.to_background(BackgroundEvent::FreeState(old));
    }
    if std::mem::take(&mut effects.scrub) {
        outbox.to_background(BackgroundEvent::Scrub);
    }
    if std::mem::take(&mut effects.raft.cleared) {
        outbox.to_background(BackgroundEvent::RemoveSuspectFile);
    }
    // A measurement must follow the other work of its turn.
    take_each(&mut effects.reclaim_tasks, |task| outbox.to_background(BackgroundEvent::Reclaim(task)));
}

/// Empties `list` into `take`. The lists are nearly always empty, and the check costs less than a drain of an empty
/// list.
#[inline(always)]
fn take_each<T>(list: &mut Vec<T>, take: impl FnMut(T)) {
    if !list.is_empty() {
        list.drain(..).for_each(take);
    }
}
