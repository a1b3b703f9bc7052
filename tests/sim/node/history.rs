//! Finds out which history a node may lack, and passes the leader's trims and compactions to their checker.
//!
//! | a node loses history | up to |
//! |---|---|
//! | at a start | the loss of its files (`disk_record`), or a trim in its own log, which may never be committed |
//! | at an install | the loss of the sender's files or of its own; everything, if its disk was too full for the history, that history was damaged, or the sender dropped the begun snapshot |
//! | at both | everything, if the history is large beside its memory |
//! | at any other time | everything, while its own memory is short |

use raftkv_base::Space;

use crate::checkers::past::NodeHistory;
use crate::checkers::retention::{Decision, Proposer, decisions_in};
use crate::model::sizes::data_limit_of;
use crate::prelude::*;

/// A load keeps the whole history if it needs less than this share of the memory, in percent.
const LOADED_PERCENT_MIN: u64 = 40;

/// The origin of a node's state since the last check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StateOrigin {
    #[default]
    Log,
    Start,
    Install,
}

#[derive(Default)]
pub struct HistoryFacts {
    pub origin: StateOrigin,
    /// The snapshots that peers have sent to this node may lack the history before this revision.
    received_from: Revision,
    /// The receivers to which this node sends no history.
    full_receivers: BTreeSet<NodeId>,
    /// The snapshot of which this node has last asked for a further part.
    begun: Option<EntryId>,
}

impl World {
    /// Follows a loss into the files of the node, and into the snapshots that it sends. `event` is the next task of its background thread.
    pub(super) fn follow_history_files(&mut self, at: usize, event: Option<&BackgroundEvent>) {
        let revision = self.checks.model.revision();
        if self.nodes[at].shortages.disk.may_act() {
            self.checks.shadows[at].disk.lose_history(revision);
        }
        if let Some(BackgroundEvent::ReadSnapshot(read)) = event {
            let receivers = self.nodes.iter_mut().filter(|node| node.id == read.to);
            receivers.for_each(|receiver| receiver.history.begun = (read.offset > 0).then_some(read.last));
        }
        if let Some(BackgroundEvent::StorePart { part, .. }) = event
            && self.nodes[at].history.begun.is_some_and(|begun| begun != part.last)
        {
            self.nodes[at].history.received_from = revision;
        }
        if let Some(BackgroundEvent::ReceiverSpace { peer, space }) = event {
            let may_be_full = self.nodes.iter().any(|node| node.id == *peer && node.shortages.may_report_disk);
            let full_receivers = &mut self.nodes[at].history.full_receivers;
            if may_be_full && *space != Space::Plenty {
                full_receivers.insert(*peer);
            } else {
                full_receivers.remove(peer);
            }
        }
    }

    pub(super) fn on_snapshot_part_sent(&mut self, at: usize, to: NodeId) {
        let (in_files, revision) = (self.checks.shadows[at].disk.history_from(), self.checks.model.revision());
        // All history files travel as one file, so the receiver also loses the intact ones after a damaged chunk.
        let may_send_damage = self.nodes[at].is_damaged && in_files > Revision::ZERO;
        let sent_from =
            if may_send_damage || self.nodes[at].history.full_receivers.contains(&to) { revision } else { in_files };
        for receiver in self.nodes.iter_mut().filter(|node| node.id == to) {
            receiver.history.received_from = receiver.history.received_from.max(sent_from);
        }
    }

    /// Consensus has handed a received snapshot to the wal.
    pub(super) fn on_install_queued(&mut self, at: usize) {
        self.checks.shadows[at].disk.lose_history(self.nodes[at].history.received_from);
    }

    /// The state of the node must be settled.
    pub(super) fn check_history(&mut self, at: usize) -> Verdict {
        if self.checks.has_two_histories {
            return Ok(());
        }
        let may_lose_until = self.history_at_risk(at);
        let Some(running) = self.nodes[at].running() else { return Ok(()) };
        let oldest = running.replica().store().view().oldest_revision();
        let history = NodeHistory { at, oldest, leads: running.seen.role == Role::Leader };
        self.checks.past.on_state(self.now, &self.checks.model, history, may_lose_until)?;
        // The next snapshot can't write the versions that the memory lacks.
        self.checks.shadows[at].disk.lose_history(self.checks.past.lost_by(at));
        Ok(())
    }

    /// The revision up to which the node may have lost history since the last check.
    fn history_at_risk(&mut self, at: usize) -> Revision {
        let origin = std::mem::take(&mut self.nodes[at].history.origin);
        if self.nodes[at].shortages.memory.may_act() || (origin != StateOrigin::Log && self.is_load_tight(at)) {
            return self.checks.model.revision();
        }
        let in_files = self.checks.shadows[at].disk.history_from();
        match origin {
            StateOrigin::Log => Revision::ZERO,
            StateOrigin::Install => in_files,
            StateOrigin::Start => in_files.max(self.last_uncommitted_trim(at)),
        }
    }

    fn is_load_tight(&self, at: usize) -> bool {
        if self.plan.memory_bytes_min.is_none() {
            return false;
        }
        let model = &self.checks.model;
        let history_bytes = model.sizes.history_memory_bytes(&model.latest, model.oldest());
        let data_bytes = self.nodes[at].replica().map_or(0, |replica| replica.store().view().bytes());
        data_bytes + history_bytes >= self.nodes[at].memory.limits().memory_bytes / 100 * LOADED_PERCENT_MIN
    }

    /// To save memory, a start does not load the versions that a trim in its log will drop.
    fn last_uncommitted_trim(&self, at: usize) -> Revision {
        let log = (1..).map(LogIndex).zip(&self.checks.shadows[at].durable);
        let uncommitted = log.filter(|(index, term)| self.checks.commit.term(*index) != Some(**term));
        let entries = uncommitted.filter_map(|(index, term)| self.checks.matching.entry(index, *term));
        let trims = entries.flat_map(decisions_in).filter_map(|decision| match decision {
            Decision::Trim { oldest, .. } | Decision::ClientTrim(oldest) => Some(oldest),
            Decision::Compact(_) => None,
        });
        trims.max().unwrap_or_default()
    }

    /// The node has made `decision` in a turn before which it had applied the entry `applied`.
    pub(super) fn check_decision(&mut self, at: usize, applied: LogIndex, decision: Decision) -> Verdict {
        let (node, model) = (&self.nodes[at], &self.checks.model);
        if matches!(decision, Decision::Trim { oldest, .. } if oldest <= model.oldest()) {
            return Ok(());
        }
        let lost = self.checks.past.lost_by(at);
        let is_alone = || self.checks.members_in_log_of(at).is_some_and(|members| members.all().count() == 1);
        let is_lost_for_good = lost > Revision::ZERO && (self.plan.memory_bytes_min.is_some() || is_alone());
        let leader = Proposer {
            id: node.id,
            applied,
            policy: self.plan.retention,
            budget: self.plan.histories[slot_of(node.id)],
            data_bytes_min: self.plan.memory_bytes_min.map(data_limit_of),
            has_member_short_of_memory: node.shortages.any_memory.may_act(),
            lost_for_good: if is_lost_for_good { lost } else { Revision::ZERO },
        };
        self.checks.retention.check(self.clocks.fastest(self.now), model, &leader, decision)
    }
}
