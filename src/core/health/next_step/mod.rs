//! The operator's next step in a cluster without a leader, for `raftkv status` and the live page. Pure.
//!
//! A recovery can lose acknowledged writes. So it is the next step only if every member has answered, none runs on a replaced
//! directory, and too few voters still have their data.
//! A node whose disk hangs sends no [`QuorumFacts`]. The advice then says what remains to be checked.
//!
//! | file | content |
//! |---|---|
//! | this one | chooses the step |
//! | `member_states` | the state of each member, according to all answers |
//! | `wording` | the step as a sentence, and as a word for programs |

mod member_states;
#[cfg(test)]
mod tests;
mod wording;

use std::collections::BTreeMap;

use member_states::{MemberState, MemberStates};
use raftkv_api::{QuorumFacts, Status};
use raftkv_base::{InstanceId, LogIndex, NodeId};
pub use wording::{LAST_RESORT, ROOT_LOGIN_ADVICE};

/// The result of asking one node for its status. A node that can't be reached has none.
#[derive(Clone, Debug)]
pub enum NodeAnswer {
    Status {
        status: Box<Status>,
        facts: Option<QuorumFacts>,
        /// The address at which a client has asked the node.
        address: Option<String>,
    },
    /// The node runs, but has refused the client.
    Refusal(NodeId),
}

/// A restarted node applies its log only when a leader tells it what is committed. Until then, its revision and its keys say
/// nothing about its data.
pub fn has_data(status: &Status) -> bool {
    status.last > LogIndex::ZERO
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NextStep {
    /// No node that answers is connected to the `missing` ones.
    Start { missing: Vec<NodeId>, lost: Vec<NodeId>, newest: Option<NodeId> },
    /// The nodes in `successors` run on a directory that a rejoin has replaced. The values are their current directories.
    ChangeDirectories { successors: BTreeMap<NodeId, InstanceId>, missing: Vec<NodeId> },
    /// These nodes run, but their data are unknown.
    CheckNodes { nodes: Vec<NodeId>, lost: Vec<NodeId> },
    /// Both nodes of each pair run, but are not connected.
    CheckNetwork { pairs: Vec<(NodeId, NodeId)> },
    /// The `lost` voters run without the data that the cluster knows, and the others are no quorum.
    Recover { lost: Vec<NodeId>, survivor: Survivor },
    /// The nodes have the data of different clusters.
    SeparateClusters,
    /// These nodes keep a history that another node contradicts.
    ChooseHistory { nodes: Vec<NodeId> },
    /// All nodes are empty and connected.
    AwaitFormation,
    /// A quorum runs and is connected.
    AwaitElection,
}

/// The node with the newest data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survivor {
    pub id: NodeId,
    pub address: String,
    pub last: LogIndex,
    pub runs_as_etcd: bool,
    /// The other nodes with data, if the terms of the logs are unknown. A shorter log with a higher term is the newer one.
    pub other_candidates: Vec<NodeId>,
}

impl NextStep {
    /// For a cluster without a leader. `None`: no node has sent its status.
    pub fn choose(answers: &[NodeAnswer]) -> Option<NextStep> {
        let members = MemberStates::from_answers(answers)?;
        if members.has_several_clusters() {
            return Some(NextStep::SeparateClusters);
        }
        let nodes = members.with_history_conflict();
        if !nodes.is_empty() {
            return Some(NextStep::ChooseHistory { nodes });
        }
        let lost = members.voters_in(MemberState::Lost);
        let (missing, unknown) = (members.voters_in(MemberState::Missing), members.voters_in(MemberState::Unknown));
        let survivor = members.survivor();
        let successors = members.successors();
        let pairs = members.unconnected_pairs();
        let running = [members.voters_in(MemberState::Intact), unknown.clone()].concat();
        let runs_quorum = members.is_quorum(&running);
        // Without the list of voters, the lost nodes may be learners, and the others may be a quorum.
        let may_run_quorum = runs_quorum || (!members.knows_voters() && missing.is_empty());
        Some(if may_run_quorum && !pairs.is_empty() && !members.has_connected_quorum() {
            NextStep::CheckNetwork { pairs }
        } else if !runs_quorum && !successors.is_empty() {
            NextStep::ChangeDirectories { successors, missing }
        } else if !missing.is_empty() {
            NextStep::Start { missing, lost, newest: survivor.map(|survivor| survivor.id) }
        } else if !unknown.is_empty() {
            NextStep::CheckNodes { nodes: unknown, lost }
        } else {
            match survivor {
                Some(_) if runs_quorum => NextStep::AwaitElection,
                Some(survivor) => NextStep::towards_recovery(&members, lost, survivor),
                None if pairs.is_empty() => NextStep::AwaitFormation,
                None => NextStep::CheckNetwork { pairs },
            }
        })
    }

    /// A learner can't restore the quorum, but it may have newer data than `survivor`.
    fn towards_recovery(members: &MemberStates<'_>, lost: Vec<NodeId>, survivor: Survivor) -> NextStep {
        let (missing, unknown) = (members.members_in(MemberState::Missing), members.members_in(MemberState::Unknown));
        if !missing.is_empty() {
            NextStep::Start { missing, lost, newest: Some(survivor.id) }
        } else if !unknown.is_empty() {
            NextStep::CheckNodes { nodes: unknown, lost }
        } else {
            NextStep::Recover { lost, survivor }
        }
    }
}
