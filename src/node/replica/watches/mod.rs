//! The side of consensus in a watch: it only signals. The crate `watch` keeps the polls and reads the history, on the event loops.
//!
//! `watched_entries` lets a follower learn early of the changes that its watchers wait for.

pub(crate) mod watched_entries;

use raftkv_api::{ErrorCode, Reply};
use raftkv_interthread::events::ToNet;
use raftkv_interthread::watch_index::{WatchMode, WatchStatus};

use crate::cluster::availability::{has_lost_leader, no_leader_reply, why_no_member};
use crate::context::TurnContext;
use crate::effects::Effects;
use crate::reply;
use crate::writes::budget::DataBudget;

/// Tells the watch engines whether this node serves watches, and wakes those that have new signals.
pub fn signal_watch_engines(turn: &TurnContext, budget: &DataBudget, effects: &mut Effects) {
    let expects_changes =
        !turn.state.shared().status.is_stopping() && why_no_member(&turn.cluster).is_none() && !has_lost_leader(turn);
    let raft = turn.cluster.raft();
    let is_disputed = raft.diverged().is_some() || raft.history_conflict().is_some();
    let mode = if is_disputed || (turn.state.is_replaying() && !expects_changes) {
        WatchMode::Unreadable
    } else if turn.state.is_replaying() {
        WatchMode::CatchingUp
    } else if expects_changes {
        WatchMode::Open
    } else {
        WatchMode::Closed
    };
    let sets_bytes_max = budget.watch_sets_bytes_max(turn.state.shared().memory.shares().spare_bytes() > 0);
    let mut index = turn.state.shared().watch_index.lock();
    index.publish(WatchStatus { mode, leader: turn.cluster.leader(), sets_bytes_max });
    effects.net.extend(index.take_signaled().map(ToNet::WatchSignal));
}

/// Why this node can't serve a waiting poll that an engine has passed on. The watcher must move to another node.
pub fn refusal_of_poll(turn: &TurnContext) -> Option<Reply> {
    let cluster = &turn.cluster;
    if let Some(why) = why_no_member(cluster) {
        return Some(Reply::refused(ErrorCode::NoLeader, why, None));
    }
    if has_lost_leader(turn) {
        return Some(no_leader_reply(turn));
    }
    if turn.state.is_replaying() {
        let message = format!("node {} has not caught up since its start; ask another node", cluster.id());
        return Some(Reply::refused(ErrorCode::NoLeader, message, cluster.leader()));
    }
    cluster.raft().diverged().map(|_| reply::read_of_wrong_state(cluster.id(), cluster.leader()))
}
