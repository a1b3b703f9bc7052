//! The bugs that mutation tests plant. Each function does nothing while its guard holds.

use std::sync::Arc;

use raftkv_api::{CommandKind, Leader, Reply};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{LogIndex, Revision, Term, whole_ms};

use crate::cluster::ClusterState;
use crate::effects::Effects;
use crate::limits::TIMESTAMP_INTERVAL_MAX;
use crate::reply;
use crate::state_machine::StateMachine;
use crate::writes::pending::PendingWrites;
use crate::writes::proposal::Proposal;

/// Returns whether the bug is planted.
pub fn expire_by_own_clock(state: &StateMachine, now_ms: u64) -> bool {
    if !mutant(Guard::ExpiryByEntry) {
        return false;
    }
    let store = &mut state.shared().served.write().store;
    store.on_time(now_ms);
    store.apply(&CommandKind::Expire.into());
    true
}

/// Returns whether the bug is planted.
pub fn trim_without_entry(state: &StateMachine, oldest: Revision) -> bool {
    if !mutant(Guard::TrimByEntry) {
        return false;
    }
    state.shared().served.write().store.apply(&CommandKind::Trim { oldest }.into());
    true
}

pub fn late_timestamp_ms(state: &StateMachine, deadline_ms: u64) -> Option<u64> {
    if mutant(Guard::TimeInLog) {
        return Some(deadline_ms);
    }
    mutant(Guard::ExpiryWhenDue).then(|| state.applied_time_ms() + whole_ms(TIMESTAMP_INTERVAL_MAX))
}

pub fn refuse_truncated_writes(cluster: &ClusterState, pending: &mut PendingWrites, effects: &mut Effects) {
    if mutant(Guard::ReplacedIsUnknown) {
        for recipient in pending.take_superseded(LogIndex::ZERO, Term(u64::MAX)) {
            effects.reply(recipient, reply::write_replaced(cluster.id(), cluster.leader()));
        }
    }
}

pub fn decide_conditions_early(state: &StateMachine, proposals: &mut [Proposal]) {
    if !mutant(Guard::ConditionAtApply) {
        return;
    }
    proposals.iter_mut().for_each(Proposal::decode);
    for command in proposals.iter_mut().flat_map(Proposal::commands_mut) {
        if let CommandKind::Transaction(transaction) = &mut command.kind
            && state.store().view().first_unmet(&transaction.conditions).is_none()
        {
            Arc::make_mut(transaction).conditions.clear();
        }
    }
}

pub fn expired_write_as_timeout(leader: &Option<Leader>) -> Option<Reply> {
    mutant(Guard::ExpiredIsUnknown).then(|| reply::read_expired(None, leader.clone()))
}
