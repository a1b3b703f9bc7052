//! Collects the problems of all components in one list. The status, the probes and the operator's log all derive from it.

use raftkv_api::health::HealthReport;
use raftkv_api::{OperationProgress, Outcome, StoredData};
use raftkv_base::{NodeId, OptionNames};
use raftkv_health::{Consequence, Problem};
use raftkv_interthread::status::NodeCondition;

use crate::cluster::availability::{describe_missing_peers, explain_no_leader, is_stuck};
use crate::cluster::directory::peer_with_data;
use crate::cluster::levels::{add_level_notices, compatibility};
use crate::control_flow::Replica;
use crate::effects::{Effects, Recipient};
use crate::health::problems::{add_member_problems, add_own_problems, is_intact, vote_problem};
use crate::time::compaction::AutoCompactor;

/// The result of the last search for problems.
#[derive(Debug)]
pub(super) struct KnownProblems {
    problems: Vec<Problem>,
    /// An event may have changed the problems. Some last for less than a tick, and the log must not miss them.
    /// It is false between turns.
    pub is_outdated: bool,
}

impl KnownProblems {
    pub fn outdated() -> KnownProblems {
        KnownProblems { problems: Vec::new(), is_outdated: true }
    }
}

impl Replica {
    /// All problems and notices at this moment. Those of TLS are missing, because only the net thread knows them.
    pub fn find_problems(&self, names: OptionNames) -> Vec<Problem> {
        let Replica { turn, budget, .. } = self;
        let mut problems = Vec::new();
        add_own_problems(turn, names, &mut problems);
        add_member_problems(turn, &mut problems);
        budget.add_problems(turn, &mut problems);
        self.health.add_problems(turn, &mut problems);
        self.snapshots.add_problems(&turn.cluster, &mut problems);
        self.access.add_problems(&mut problems);
        problems.extend(self.trimmer.problem(turn, budget));
        problems.extend(self.trimmer.loss_problem());
        problems.extend(self.login_demand.as_ref().and_then(|gate| gate.problem(turn)));
        problems.extend(self.membership.rejoin_problem(turn));
        // Another problem may name the cause of the missing vote already.
        if !problems.iter().any(|problem| problem.kind().has(Consequence::NoVote)) {
            problems.extend(vote_problem(&turn.cluster));
        }
        add_level_notices(turn, &mut problems);
        problems
    }

    /// Searches the problems, and tells the probes and etcd's calls their consequences.
    #[inline(never)]
    pub(super) fn publish_problems(&mut self) {
        let problems = self.find_problems(self.option_names());
        let has = |consequence| problems.iter().any(|problem| problem.kind().has(consequence));
        let conditions = &self.turn.state.shared().status.conditions;
        conditions.publish(NodeCondition::Diverged, has(Consequence::CorruptAlarm));
        conditions.publish(NodeCondition::AwaitsData, has(Consequence::Incomplete));
        conditions.publish(NodeCondition::Stalled, has(Consequence::NoProgress));
        conditions.publish(NodeCondition::Voting, !has(Consequence::NoVote));
        conditions.publish(NodeCondition::Counted, !has(Consequence::Unready));
        self.known_problems = KnownProblems { problems, is_outdated: false };
    }

    /// The problems as of the last tick, or of a later event of the disk or the members.
    #[inline]
    pub fn known_problems(&self) -> &[Problem] {
        &self.known_problems.problems
    }

    pub fn has_found_damage(&self) -> bool {
        self.health.has_found_damage()
    }

    /// Whether this node's log is complete, and no node's state is known to be wrong.
    pub fn is_intact(&self) -> bool {
        is_intact(&self.turn.cluster)
    }

    /// Whether the cluster can't continue without a missing disk, or must not continue. Waiting does not help then.
    pub fn is_stuck(&self) -> bool {
        is_stuck(&self.turn.cluster)
    }

    /// Whether the cluster has removed this node.
    pub fn is_removed(&self) -> bool {
        self.turn.cluster.is_removed()
    }

    /// The names by which the node's log calls its options.
    pub fn option_names(&self) -> OptionNames {
        self.turn.state.shared().option_names
    }

    /// For the log: why there may be no leader, as a part of a sentence.
    pub fn why_no_leader(&self) -> String {
        explain_no_leader(&self.turn.cluster, self.option_names())
    }

    /// Whether this node has no data, and a peer has shown that the cluster exists already.
    pub fn has_missed_formation(&self) -> bool {
        peer_with_data(&self.turn.cluster).is_some()
    }

    /// Whether this node leads and has a connection to `peer`.
    pub fn hears(&self, peer: NodeId) -> bool {
        self.turn.cluster.hears(peer)
    }

    /// The address at which a peer answers.
    pub fn peer_address(&self, peer: NodeId) -> Option<&str> {
        self.turn.cluster.peers().address_of(peer)
    }

    /// The peers that this node can't reach, with the reasons, in one line.
    pub fn describe_missing_peers(&self) -> String {
        describe_missing_peers(&self.turn)
    }

    pub(super) fn reply_with_status(&self, recipient: Recipient, effects: &mut Effects) {
        let problems = self.find_problems(OptionNames::OF_NODE);
        let status = self.health.status(&self.turn, self.membership.cluster_label(), &problems);
        let status = self.access.redact_status(&self.turn.state, recipient.caller(), status);
        effects.reply(recipient, self.turn.cluster.reply(Ok(Outcome::Status(Box::new(status)))));
    }

    pub(crate) fn data_in_memory(&self) -> StoredData {
        // The client may read the published use of the quota next, which must then include its last write.
        self.budget.publish_quota_usage(&self.turn.state);
        let mut stored = StoredData::default();
        stored.data_bytes = self.turn.state.data_bytes();
        stored.data_bytes_max = self.budget.data_bytes_max();
        stored.memory_bytes_max = self.budget.memory_bytes_max();
        stored.history = self.trimmer.history_size(&self.turn.state, &self.budget);
        let auto_compaction = self.compactor.as_ref().map(AutoCompactor::mode);
        stored.history_retention = self.trimmer.retention(&self.turn.state, &self.budget, auto_compaction);
        stored.quotas = Some(self.turn.state.store().view().access().quotas().summary());
        stored.compatibility = Some(compatibility(&self.turn.cluster));
        stored.progress.install = self
            .snapshots
            .install_progress(&self.turn.cluster)
            .map(|(_, percent)| OperationProgress::percent(percent, 100));
        stored.progress.defragmentation = self.defragmenter.percent_done(&self.turn.state);
        stored.continuous_backup = self.turn.state.shared().status.continuous_backup(self.turn.now);
        stored.rejoins = self.turn.state.shared().cluster_events.rejoins(self.turn.now);
        stored.leadership = self.placement.status(&self.turn);
        stored.quorum = Some(self.membership.quorum_facts(&self.turn.cluster));
        let problems = self.find_problems(OptionNames::OF_NODE).iter().map(Problem::report).collect();
        stored.health = Some(HealthReport { node: self.turn.cluster.id(), problems });
        stored
    }
}
