//! Words the next step. Each text names the harmless remedy first.

use std::collections::BTreeMap;
use std::fmt;

use raftkv_base::{InstanceId, NodeId, words};

use super::{NextStep, Survivor};

pub const LAST_RESORT: &str =
    "Only if too many data directories are lost for good, see raftkv manual on-call#disaster-recovery";
/// An empty or restarted node may lack users until there is a leader.
pub const ROOT_LOGIN_ADVICE: &str =
    "with TLS, run raftkv status with root's certificate (--certs certs/root), which a node can check without a leader";

impl NextStep {
    /// A word for the step, which is a promise to programs, and the nodes that the step concerns.
    pub fn action(&self) -> (&'static str, Vec<NodeId>) {
        let (action, mut nodes) = match self {
            NextStep::Start { missing, .. } => ("start", missing.clone()),
            NextStep::ChangeDirectories { successors, .. } => {
                ("change_directory", successors.keys().copied().collect())
            }
            NextStep::CheckNodes { nodes, .. } => ("check_nodes", nodes.clone()),
            NextStep::CheckNetwork { pairs } => {
                ("check_network", pairs.iter().flat_map(|pair| [pair.0, pair.1]).collect())
            }
            NextStep::Recover { survivor, .. } => {
                ("recover", [&[survivor.id], &survivor.other_candidates[..]].concat())
            }
            NextStep::SeparateClusters => ("separate_clusters", Vec::new()),
            NextStep::ChooseHistory { nodes } => ("choose_history", nodes.clone()),
            NextStep::AwaitFormation | NextStep::AwaitElection => ("wait", Vec::new()),
        };
        nodes.sort();
        nodes.dedup();
        (action, nodes)
    }
}

impl fmt::Display for NextStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NextStep::Start { missing, lost, newest } => {
                let missing = list(missing);
                write!(f, "start {missing}, and keep all data directories. If a node runs already, check the network to it. ")?;
                match newest {
                    Some(id) => write!(f, "{}Of the nodes that answer, node {id} has the newest data. ", about_lost(lost))?,
                    None => write!(f, "The nodes that answer are empty, and a new cluster needs all its members. ")?,
                }
                f.write_str(LAST_RESORT)
            }
            NextStep::ChangeDirectories { successors, missing } => f.write_str(&how_to_change_directories(successors, missing)),
            NextStep::CheckNodes { nodes, lost } => write!(
                f,
                "read the log of {}, and keep all data directories: a node that runs but sends no status may hang, be cut off, \
                 or demand a login, and it may have the newest data. If it can't check your login {ROOT_LOGIN_ADVICE}. {}{LAST_RESORT}",
                list(nodes),
                about_lost(lost)
            ),
            NextStep::CheckNetwork { pairs } => {
                let pairs: Vec<String> = pairs.iter().map(|(one, other)| format!("{one} and {other}")).collect();
                write!(
                    f,
                    "check the network, the addresses and the certificates between nodes {}: they run, but are not connected",
                    pairs.join(", ")
                )
            }
            NextStep::Recover { lost, survivor } => write!(
                f,
                "too few voters have their data. {}Only if those data are lost for good, stop all nodes, and {} This loses \
                 the writes that never reached that node; see raftkv manual on-call#disaster-recovery",
                about_lost(lost),
                how_to_recover(survivor)
            ),
            NextStep::SeparateClusters => f.write_str(
                "the nodes have the data of different clusters, so keep all data directories, and find the right cluster with \
                 raftkv manual on-call#the-wrong-cluster",
            ),
            NextStep::ChooseHistory { nodes } => write!(
                f,
                "another history contradicts that of {}, and each may have acknowledged writes. Keep all data directories, and choose \
                 one history with raftkv manual on-call#two-histories",
                list(nodes)
            ),
            NextStep::AwaitFormation => f.write_str(
                "all nodes are empty, so wait until a new cluster has formed; if none does, their logs say why. If the cluster had \
                 data, start the nodes with their old data directories, or restore a backup",
            ),
            NextStep::AwaitElection => f.write_str(
                "wait for the election, because enough nodes run with their data. If it takes more than some seconds, read their \
                 problems and logs for a full or damaged disk, and check whether the network drops packets",
            ),
        }
    }
}

/// Sentences with a space at their end. Empty without such nodes.
fn about_lost(lost: &[NodeId]) -> String {
    if lost.is_empty() {
        return String::new();
    }
    format!(
        "The original data directory is missing at {}. If it still exists, as on a volume that is not mounted, restart the node \
         with it. ",
        list(lost)
    )
}

fn how_to_change_directories(successors: &BTreeMap<NodeId, InstanceId>, missing: &[NodeId]) -> String {
    let restart = |(id, directory)| format!("restart node {id} with data directory {directory}");
    let restarts: Vec<String> = successors.iter().map(restart).collect();
    let start = if missing.is_empty() { String::new() } else { format!("Also start {}. ", list(missing)) };
    format!(
        "{}, which may lie beneath the mount point of the node's volume; raftkv inspect DIR shows this id as instance. The directory \
         in use was replaced in a rejoin, and never counts again. {start}Keep all data directories. {LAST_RESORT}",
        restarts.join(", and ")
    )
}

fn how_to_recover(Survivor { id, address, last, runs_as_etcd, other_candidates }: &Survivor) -> String {
    let at_address = if address.is_empty() { String::new() } else { format!(" ({address})") };
    let step = if *runs_as_etcd {
        "start that member once with its usual flags and --force-new-cluster; then empty the other members, and add each with \
         etcdctl member add"
    } else {
        "run there, with its data directory as DIR: raftkv recover --new-cluster --data-dir DIR"
    };
    if other_candidates.is_empty() {
        return format!("go to node {id}{at_address}, which has the newest data, up to log entry {last}; {step}.");
    }
    format!(
        "compare node {id}{at_address}, which has the longest log, with {}: raftkv inspect DIR shows the last entry of each. Go to \
         the node with the highest term there, and among those to the longest log; {step}.",
        list(other_candidates)
    )
}

fn list(ids: &[NodeId]) -> String {
    words::nodes(ids).unwrap_or_default()
}
