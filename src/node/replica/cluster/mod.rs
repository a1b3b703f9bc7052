//! This node's view of the cluster: its Raft state, its links to the peers, and the leader that it knows.
//!
//! [`ClusterState`] holds no request and no data. Most other components read it.
//!
//! | file | content |
//! |---|---|
//! | `peers` | the addresses and connections of the other members |
//! | `directory` | whether the cluster knows this node's data directory |
//! | `levels` | the feature level that all members can read |
//! | `availability` | why this node can't serve a client |
//! | `wrong_cluster` | how a cluster of one notices that it exists by mistake |

pub(crate) mod availability;
pub(crate) mod directory;
pub(crate) mod levels;
pub(crate) mod peers;
pub(crate) mod wrong_cluster;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftkv_api::protobuf::version_of_envelope;
use raftkv_api::{Envelope, Leader, Reply, ReplyResult};
use raftkv_base::{EntryKind, LogIndex, Moment, NodeId, OptionNames, Role, SpaceShortage, Term, Worded};
use raftkv_health::Problem;
use raftkv_raft::ReadId;
use raftkv_raft::{HistoryConflict, Input, Outputs, ProposeRefused, Proposed, Raft, Recovered};

use crate::cluster::directory::OwnDirectory;
use crate::cluster::levels::Levels;
use crate::cluster::peers::Peers;
use crate::cluster::wrong_cluster::WrongCluster;
use crate::effects::Effects;
use crate::reads::ConfirmedBy;
use crate::tick_plan::TickPlan;

/// The stage of a graceful shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stopping {
    No,
    /// It led, and waits until another node leads. Then it drains.
    HandingOver,
    /// It refuses new requests, and answers the accepted ones.
    Draining,
}

pub struct ClusterState {
    id: NodeId,
    /// The address in this node's options, which may be newer than the one in the log.
    own_address: Arc<str>,
    directory: OwnDirectory,
    started: Moment,
    raft: Raft,
    peers: Peers,
    levels: Levels,
    /// The time of the first tick without a known leader. `None`: the last tick knew a leader.
    leaderless_since: Option<Moment>,
    /// The part of the time since then for which the process was stopped. It is zero while `leaderless_since` is `None`.
    leaderless_pauses: Duration,
    /// Why this node serves no data: see [`wrong_cluster`].
    wrong_cluster: Option<Box<WrongCluster>>,
    /// Why this node's disk can't take the next log entries.
    shortage: Option<SpaceShortage>,
    /// The stalls of this node and of its followers, as of the last tick.
    stalls: Vec<Problem>,
    stopping: Stopping,
    last_read_id: ReadId,
    last_access_change: LogIndex,
}

impl ClusterState {
    /// `level` is the highest feature level that this program can read.
    pub fn new(
        config: raftkv_raft::Config,
        recovered: Recovered,
        directory: OwnDirectory,
        level: u32,
        option_names: OptionNames,
        now: Moment,
    ) -> ClusterState {
        let id = config.id;
        let own_address = config.bootstrap.get(id).map_or("".into(), |member| member.address.clone());
        let raft = Raft::new(config, recovered, now).naming_options(option_names);
        let mut peers = Peers::default();
        peers.set_members(id, &raft.view().members);
        ClusterState {
            id,
            own_address,
            directory,
            started: now,
            raft,
            peers,
            levels: Levels::new(level),
            leaderless_since: None,
            leaderless_pauses: Duration::ZERO,
            wrong_cluster: None,
            shortage: None,
            stalls: Vec::new(),
            stopping: Stopping::No,
            last_read_id: ReadId(0),
            last_access_change: LogIndex::ZERO,
        }
    }

    #[inline]
    pub fn id(&self) -> NodeId {
        self.id
    }

    pub fn own_address(&self) -> &Arc<str> {
        &self.own_address
    }

    pub fn set_own_address(&mut self, address: Arc<str>) {
        self.own_address = address;
    }

    pub fn directory(&self) -> &OwnDirectory {
        &self.directory
    }

    pub fn directory_mut(&mut self) -> &mut OwnDirectory {
        &mut self.directory
    }

    pub fn uptime(&self, now: Moment) -> Duration {
        now.since(self.started)
    }

    #[inline]
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    pub fn raft_mut(&mut self) -> &mut Raft {
        &mut self.raft
    }

    pub fn peers(&self) -> &Peers {
        &self.peers
    }

    pub fn peers_mut(&mut self) -> &mut Peers {
        &mut self.peers
    }

    pub fn levels(&self) -> &Levels {
        &self.levels
    }

    pub fn levels_mut(&mut self) -> &mut Levels {
        &mut self.levels
    }

    /// The feature level that all members can read, according to the applied entries. 0 before the members have agreed
    /// on one.
    #[inline]
    pub fn level(&self) -> u32 {
        self.levels.applied()
    }

    /// Asks Raft for the index that makes a read of this moment linearizable. The result arrives in a later `Outputs`.
    #[inline]
    pub fn request_read_index(&mut self, now: Moment, confirmed_by: ConfirmedBy, out: &mut Outputs) -> ReadId {
        self.last_read_id.0 += 1;
        let id = self.last_read_id;
        let input = match confirmed_by {
            ConfirmedBy::Majority => Input::Read { id },
            ConfirmedBy::Leader => Input::ReadHere { id },
        };
        self.raft.step(now, input, out);
        id
    }

    /// A candidate's timeout, and a leader's heartbeat.
    #[inline]
    pub fn plan_ticks(&self, now: Moment, plan: &mut TickPlan) {
        plan.tick_at(self.raft.wakes_at(now));
        match self.raft.idle_until() {
            Some(heartbeat_at) => plan.wake_by(|| Some(heartbeat_at)),
            None => plan.keep_ticking(),
        }
    }

    pub fn shortage(&self) -> Option<&SpaceShortage> {
        self.shortage.as_ref()
    }

    pub fn on_shortage(&mut self, shortage: Option<SpaceShortage>) {
        self.shortage = shortage;
    }

    pub fn stalls(&self) -> &[Problem] {
        &self.stalls
    }

    pub fn set_stalls(&mut self, stalls: Vec<Problem>) {
        self.stalls = stalls;
    }

    pub fn propose(&mut self, now: Moment, data: Bytes, out: &mut Outputs) -> Result<Proposed, ProposeRefused> {
        self.raft.may_propose(now)?;
        let changes_access = Envelope::changes_access(version_of_envelope(&data));
        self.raft.step(now, Input::Propose { kind: EntryKind::Commands, data }, out);
        let proposed = out.proposed.take().expect("a proposal is answered in its own step")?;
        if changes_access {
            self.last_access_change = proposed.index;
        }
        Ok(proposed)
    }

    /// The last entry that this node has proposed, and that may change the users or their rights.
    pub fn last_access_change(&self) -> LogIndex {
        self.last_access_change
    }

    #[inline]
    pub fn term(&self) -> Term {
        self.raft.term_and_leader().0
    }

    pub fn leader(&self) -> Option<Leader> {
        let id = self.raft.term_and_leader().1?;
        if id == self.id {
            return Some(self.me());
        }
        Some(Leader { id, address: self.peers.get(&id)?.address().clone() })
    }

    /// This node, as the leader in replies to clients.
    pub fn me(&self) -> Leader {
        Leader { id: self.id, address: self.own_address.clone() }
    }

    pub fn has_leader(&self) -> bool {
        self.raft.term_and_leader().1.is_some()
    }

    pub fn leads_in(&self, term: Term) -> bool {
        self.raft.term_and_leader() == (term, Some(self.id))
    }

    /// Adds the leader to `result`, because each reply names the leader.
    pub fn reply(&self, result: ReplyResult) -> Reply {
        Reply { result, leader: self.leader() }
    }

    pub fn leaderless_since(&self) -> Option<Moment> {
        self.leaderless_since
    }

    /// How long this node has run without a leader. A stopped process can't hear one, so that time does not count.
    pub fn leaderless_time(&self, now: Moment) -> Duration {
        self.leaderless_since.map_or(Duration::ZERO, |since| now.since(since).saturating_sub(self.leaderless_pauses))
    }

    pub fn on_pause(&mut self, pause: Duration) {
        if self.leaderless_since.is_some() {
            self.leaderless_pauses += pause;
        }
    }

    /// Runs with each tick.
    pub fn update_leaderless_since(&mut self, now: Moment) {
        self.leaderless_since = (!self.has_leader()).then(|| self.leaderless_since.unwrap_or(now));
        if self.leaderless_since.is_none() {
            self.leaderless_pauses = Duration::ZERO;
        }
    }

    pub fn on_link_down(&mut self, now: Moment, peer: NodeId, why: String, effects: &mut Effects) {
        self.peers.on_link_down(peer, why);
        self.raft.step(now, Input::LinkDown { peer }, &mut effects.raft);
    }

    pub fn on_inbound_down(&mut self, now: Moment, peer: NodeId, effects: &mut Effects) {
        self.peers.set_connects_back(peer, false);
        self.raft.step(now, Input::Unheard { peer }, &mut effects.raft);
    }

    /// How long `peer` has not answered this leader although its link is up, if that is longer than normal. A stopped
    /// process, for example, keeps its connections.
    pub fn silence_of(&self, peer: NodeId, now: Moment) -> Option<Duration> {
        let link = self.peers.get(&peer).filter(|link| !link.is_missing())?;
        // The time before the link came up does not count.
        let silence = self.raft.silence_of(peer, now)?.min(now.since(link.up_since()));
        self.raft.is_silence(silence).then_some(silence)
    }

    /// Whether this node leads and has a connection to `peer`.
    pub fn hears(&self, peer: NodeId) -> bool {
        self.raft.role() == Role::Leader && !self.peers.is_down(peer)
    }

    /// Whether the member answers this leader, from the data directory that the cluster knows.
    pub fn is_responsive(&self, now: Moment, id: NodeId) -> bool {
        let counts = || self.raft.progress().get(&id).is_none_or(|progress| progress.counted);
        id == self.id || (!self.peers.is_down(id) && self.silence_of(id, now).is_none() && counts())
    }

    /// Whether the cluster has removed this node.
    pub fn is_removed(&self) -> bool {
        self.raft.removed_at().is_some()
    }

    /// Whether this node was started to join a cluster, and knows none of its members yet.
    pub fn awaits_a_cluster(&self) -> bool {
        self.raft.members_index() == LogIndex::ZERO && self.raft.view().members.voters.is_empty()
    }

    /// Whether this node has started without an intact snapshot, and gets no data from another node yet. It may lead for a
    /// moment, so that the others get its log.
    pub fn lacks_snapshot(&self) -> bool {
        self.raft.lacks_state() && self.raft.needs_snapshot() && self.raft.state_source().is_none()
    }

    /// Whether the state comes from another node, and is not there yet.
    pub fn awaits_data(&self) -> bool {
        self.raft.needs_snapshot() || self.raft.lacks_state()
    }

    /// Whether another node's snapshot is installed on the disk, but is not in the memory yet.
    pub fn is_loading_state(&self) -> bool {
        self.raft.lacks_state() && !self.raft.needs_snapshot()
    }

    /// Whether this node serves no data until its operator acts: it is the wrong cluster, or two histories exist.
    #[inline]
    pub fn has_withdrawn(&self) -> bool {
        self.wrong_cluster.is_some() || self.raft.history_conflict().is_some()
    }

    /// The reason for [`ClusterState::has_withdrawn`].
    pub fn withdrawal(&self, names: OptionNames) -> Option<Problem> {
        if let Some(HistoryConflict { index, committed, .. }) = self.raft.history_conflict() {
            let own_entries = (index > LogIndex::ZERO).then_some((index, committed.index));
            return Some(Problem::TwoHistories { id: self.id, own_entries });
        }
        self.wrong_cluster.as_ref().map(|wrong| Problem::WrongCluster(wrong.worded(names)))
    }

    /// Stops serving until the process ends.
    pub fn withdraw(&mut self, now: Moment, why: WrongCluster, effects: &mut Effects) {
        self.wrong_cluster = Some(Box::new(why));
        self.raft.step(now, Input::Withdraw, &mut effects.raft);
    }

    /// The node is about to stop. With a `successor`, it drains only after the leadership transfer.
    pub fn begin_stop(&mut self, successor: Option<NodeId>) {
        self.stopping = if successor.is_some() { Stopping::HandingOver } else { Stopping::Draining };
    }

    /// Whether this node refuses new requests, because it is about to stop.
    pub fn is_draining(&self) -> bool {
        match self.stopping {
            Stopping::No => false,
            Stopping::HandingOver => !self.raft.is_handing_over(),
            Stopping::Draining => true,
        }
    }

    /// Whether another node may still need this one to become the leader.
    pub fn awaits_successor(&self) -> bool {
        self.raft.is_handing_over() || (self.stopping == Stopping::HandingOver && !self.has_leader())
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &crate::context::TurnContext) {
        match self.leaderless_since {
            Some(since) => turn.check_past("the loss of the leader", since),
            None => assert!(
                self.leaderless_pauses.is_zero(),
                "the pauses of {:?} have outlasted the time without a leader",
                self.leaderless_pauses
            ),
        }
        self.peers.check_invariants(turn);
        self.levels.check_invariants(turn);
    }

    /// The last confirmation that this node has begun.
    #[cfg(any(test, feature = "mutants"))]
    pub fn last_read_id(&self) -> ReadId {
        self.last_read_id
    }
}
