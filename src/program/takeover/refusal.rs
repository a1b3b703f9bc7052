//! The reasons why the members' reports give no plan for the new cluster. Each message names the way out.

use raftkv_base::limits::CLUSTER_MEMBERS_MAX;

use crate::error::{BY_SNAPSHOT, JOIN_AGAIN};

/// etcd 3.4 records its applied index only with a write.
const BY_CLEAN_STOP: &str =
    "start etcd again on all members, stop its clients, put any key, and stop the members with SIGTERM";

/// The strings name members, as the operator knows them from etcd.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PlanRefusal {
    #[error(
        "{peer} has the directory of member {member:x} of etcd's cluster {cluster:x}, and this cluster is {own_cluster:x}; give \
         each member its own directory, and restore all of them with the same --initial-cluster and token"
    )]
    ForeignDirectory { peer: String, member: u64, cluster: u64, own_cluster: u64 },
    #[error(
        "this member's data are outdated: the newer log of {peer} shows that it was removed from etcd's cluster; leave it \
         stopped until the others have finished; then {JOIN_AGAIN}"
    )]
    RemovedInNewerLog { peer: String },
    #[error(
        "{own} and {peer} disagree about etcd's members, and the list of {outdated} is outdated; {BY_CLEAN_STOP}; or \
         {BY_SNAPSHOT}"
    )]
    MembersDiffer { own: String, peer: String, outdated: String },
    #[error(
        "etcd's log may be committed up to entry {last_index}, and no member's database is known to hold all these entries; \
         {BY_CLEAN_STOP}; or {BY_SNAPSHOT}"
    )]
    NoCompleteDatabase { last_index: u64 },
    #[error(
        "the databases of {chosen} (revision {chosen_revision}) and {other} (revision {other_revision}) differ, and their logs \
         don't explain it; choose the member that you trust, and {BY_SNAPSHOT}"
    )]
    DatabasesDiffer { chosen: String, chosen_revision: u64, other: String, other_revision: u64 },
    #[error(
        "member {member:x} was removed from etcd's cluster, or has never finished joining it; let it join with an empty \
         directory after the takeover of the others"
    )]
    NoMember { member: u64 },
    #[error(
        "etcd has {voters} started voters and {others} further members; raftkv needs a voter, and allows {CLUSTER_MEMBERS_MAX} \
         of each kind; change the members in etcd"
    )]
    MemberCount { voters: usize, others: usize },
    #[error("{member} does not fit into raftkv: {why}; change the member in etcd")]
    UnsuitableMember { member: String, why: String },
}
