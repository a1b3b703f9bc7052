//! Gives a member that has lost its data directory its vote back, under the same id.
//!
//! The node starts with a new directory, and follows the leader without a vote. With `--auto-rejoin`, it repeats a request to the
//! leader while it has a state on which a majority agrees. The leader then changes the members, if the node keeps up with the log
//! and the old directory has been silent for [`REJOIN_SILENCE_MIN`].
//!
//! These conditions only prevent needless changes. The leader also needs a majority without the member, or the change could never be
//! committed. Safety rests on the rules in `raft::changes`, and on no timing.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_api::incident::PeerNote;
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{InstanceId, Members, Moment, NodeId, Role};
use raftkv_health::{DirectoryAdvice, Problem};
use raftkv_interthread::events::ToNet;

use crate::cluster::{ClusterState, directory};
use crate::context::TurnContext;
use crate::effects::Effects;
use crate::limits::REJOIN_SILENCE_MIN;
use crate::members::change::identified;

const REQUEST_INTERVAL: Duration = Duration::from_millis(500);
/// A request that is not repeated ends after this time, because the node may have restarted without the option.
const REQUEST_LIFETIME: Duration = Duration::from_secs(2);
/// A rejoin takes [`REJOIN_SILENCE_MIN`] and a few round trips, once the node has caught up.
const STALLED_AFTER: Duration = REJOIN_SILENCE_MIN.saturating_mul(2);

/// The side of the node with the new directory.
#[derive(Debug, Default)]
pub struct RejoinRequester {
    /// Only a directory that may rejoin sends requests.
    last_request: Option<Moment>,
}

impl RejoinRequester {
    pub fn tick(&mut self, turn: &TurnContext, effects: &mut Effects) {
        if !is_ready_to_rejoin(&turn.cluster)
            || self.last_request.is_some_and(|sent| turn.now.since(sent) < REQUEST_INTERVAL)
        {
            return;
        }
        if let (_, Some(leader)) = turn.cluster.raft().term_and_leader() {
            self.last_request = Some(turn.now);
            effects
                .net
                .push(ToNet::Tell { to: Some(leader), note: PeerNote::Rejoin(turn.cluster.directory().instance) });
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        if let Some(sent) = self.last_request {
            turn.check_past("the last request for a rejoin", sent);
            assert!(
                turn.cluster.directory().may_rejoin,
                "this node has asked for a rejoin at {sent:?}, without the option"
            );
        }
    }
}

fn is_ready_to_rejoin(cluster: &ClusterState) -> bool {
    let raft = cluster.raft();
    cluster.directory().may_rejoin
        && raft.role() == Role::Uncounted
        && directory::is_new(cluster)
        && raft.has_agreed_state()
        && !raft.is_suspect()
}

/// Notices a rejoin that does not end, on the node with the new directory.
#[derive(Debug, Default)]
pub struct RejoinProgress {
    /// The fewest committed entries that the node has lacked during this rejoin, and since when. `None`: no rejoin can progress.
    best: Option<(u64, Moment)>,
}

impl RejoinProgress {
    pub fn tick(&mut self, turn: &TurnContext) {
        if !expects_rejoin(&turn.cluster) {
            self.best = None;
            return;
        }
        let lag = turn.cluster.raft().leader_commit().0.saturating_sub(turn.state.applied().0);
        if self.best.is_none_or(|(least_lag, _)| lag < least_lag) {
            self.best = Some((lag, turn.now));
        }
    }

    pub fn problem(&self, turn: &TurnContext) -> Option<Problem> {
        let (_, since) = self.best?;
        (turn.now.since(since) >= STALLED_AFTER)
            .then_some(Problem::RejoinStalled { id: turn.cluster.id(), after: STALLED_AFTER })
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        if let Some((lag, since)) = self.best {
            turn.check_past("the progress of a rejoin", since);
            assert!(
                turn.cluster.directory().may_rejoin,
                "this node awaits a rejoin with the lag {lag}, without the option"
            );
        }
    }
}

/// Whether this node has told its operator that it gets its vote by itself. Other problems name the other obstacles.
fn expects_rejoin(cluster: &ClusterState) -> bool {
    if !cluster.directory().may_rejoin || !cluster.has_leader() || cluster.awaits_data() {
        return false;
    }
    cluster.raft().members().is_rejoining(cluster.id())
        || (cluster.raft().role() == Role::Uncounted
            && !cluster.is_removed()
            && matches!(directory::advice(cluster), DirectoryAdvice::Rejoins { .. }))
}

/// The leader's side.
#[derive(Debug)]
pub struct RejoinRequests {
    /// How long the old directory must be silent.
    silence_min: Duration,
    /// The last request of each member: its directory, and the time of its arrival.
    requests: BTreeMap<NodeId, (InstanceId, Moment)>,
    /// The last time at which two processes ran under a member's id. One of them may have the old directory.
    duplicated_at: BTreeMap<NodeId, Moment>,
}

impl Default for RejoinRequests {
    fn default() -> RejoinRequests {
        RejoinRequests { silence_min: REJOIN_SILENCE_MIN, requests: BTreeMap::new(), duplicated_at: BTreeMap::new() }
    }
}

impl RejoinRequests {
    pub fn set_silence_min(&mut self, silence: Duration) {
        self.silence_min = silence;
    }

    pub fn on_request(&mut self, turn: &TurnContext, from: NodeId, instance: InstanceId) {
        if turn.cluster.raft().members().get(from).is_some() {
            self.requests.insert(from, (instance, turn.now));
        }
    }

    pub fn on_duplicate_id(&mut self, turn: &TurnContext, id: NodeId) {
        if turn.cluster.raft().members().get(id).is_some() {
            self.duplicated_at.insert(id, turn.now);
        }
    }

    /// The members after the next rejoin that is due.
    pub fn next_step(&mut self, turn: &TurnContext) -> Option<Members> {
        self.requests.retain(|_, (_, arrived_at)| turn.now.since(*arrived_at) < REQUEST_LIFETIME);
        self.duplicated_at.retain(|_, at| turn.now.since(*at) < self.silence_min);
        let (id, (instance, _)) =
            self.requests.iter().find(|(id, (instance, _))| self.is_due(turn, **id, *instance))?;
        Some(identified(turn.cluster.raft().members(), *id, *instance))
    }

    fn is_due(&self, turn: &TurnContext, id: NodeId, asking: InstanceId) -> bool {
        let Some((replying_directory, since)) = turn.cluster.raft().foreign_directory_of(id) else { return false };
        let is_old_silent = turn.now.since(since) >= self.silence_min && !self.duplicated_at.contains_key(&id);
        (is_majority_ready_without(turn, id) || mutant(Guard::RejoinNeedsMajority))
            && replying_directory == asking
            && turn.cluster.raft().keeps_up(id)
            && (is_old_silent || mutant(Guard::RejoinAfterSilence))
    }
}

/// Whether the other voters would commit the joint entry now. An entry that they can't commit blocks every later election,
/// even after the return of the old directory. With two voters, they never can.
fn is_majority_ready_without(turn: &TurnContext, id: NodeId) -> bool {
    let (view, progress) = (turn.cluster.raft().view(), turn.cluster.raft().progress());
    let has_committed_entries = |voter: NodeId| progress.get(&voter).is_none_or(|peer| peer.matched >= view.commit);
    let is_ready =
        |voter: &NodeId| *voter != id && turn.cluster.is_responsive(turn.now, *voter) && has_committed_entries(*voter);
    view.members.voters.iter().map(|voter| voter.id).filter(is_ready).count() > view.members.voters.len() / 2
}
