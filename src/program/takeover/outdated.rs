//! Tells which side is wrong if a node answers at the URL of a member. This file is pure.
//!
//! Either that node has started without its volume, or the cluster has moved without this member's directory. The ids of the nodes
//! can be the same in both cases. So the id of each directory that a takeover makes ends with a mark.

use raftkv_base::{ClusterId, InstanceId, LogIndex};
use raftkv_wire::ClusterReport;

/// The cluster of a node that answers in place of a member.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum RunningCluster {
    /// This member has staged its files for that cluster, and has a fence.
    Planned,
    /// It has taken over etcd's data without this directory.
    Successor,
    /// It has formed on empty directories, or has not formed, or the node does not tell.
    New,
    /// It has changed its members since it has formed, or comes from a restore, or from a takeover without marks.
    Unknown,
}

impl RunningCluster {
    /// `planned` is the staged cluster of a member with a fence.
    pub fn from_report(report: Option<&ClusterReport>, planned: Option<ClusterId>) -> RunningCluster {
        let Some(ClusterReport { members: Some(members), index, follows_restore, .. }) = report else {
            return RunningCluster::New;
        };
        if Some(members.cluster) == planned {
            RunningCluster::Planned
        } else if members.all().filter_map(|member| member.instance).any(InstanceId::comes_from_takeover) {
            RunningCluster::Successor
        } else if *index <= LogIndex(1) && !follows_restore {
            RunningCluster::New
        } else {
            RunningCluster::Unknown
        }
    }
}

#[cfg(test)]
mod tests {
    use raftkv_base::{Member, Members, NodeId};

    use super::*;

    fn cluster(instance: InstanceId, index: u64, planned: u128) -> RunningCluster {
        let member = Member { id: NodeId::new(1).unwrap(), instance: Some(instance), address: "host:2380".into() };
        let members = Some(Members::new(ClusterId(7), vec![member]).into());
        let report =
            ClusterReport { members, index: LogIndex(index), reaches_majority: true, follows_restore: false, level: 0 };
        RunningCluster::from_report(Some(&report), Some(ClusterId(planned)))
    }

    #[test]
    fn only_the_mark_of_a_takeover_proves_that_this_member_is_outdated() {
        assert_eq!(cluster(InstanceId::for_takeover(5), 2, 7), RunningCluster::Planned);
        assert_eq!(cluster(InstanceId::for_takeover(5), 2, 8), RunningCluster::Successor);
        assert_eq!(cluster(InstanceId(5), 1, 8), RunningCluster::New);
        assert_eq!(cluster(InstanceId(5), 2, 8), RunningCluster::Unknown);
        assert_eq!(RunningCluster::from_report(None, None), RunningCluster::New);
    }
}
