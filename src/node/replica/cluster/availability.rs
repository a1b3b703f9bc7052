//! Explains why this node can't serve a client, and whether waiting helps. No function here changes any state.

use std::time::Duration;

use raftkv_api::Reply;
use raftkv_base::limits::ELECTION_TAKES_MAX;
use raftkv_base::words::nodes;
use raftkv_base::{LogIndex, NodeId, NodeOption, OptionNames, Role, Space, SpaceShortage, Worded, counted};
use raftkv_health::Problem;
use raftkv_health::wording::without_snapshot;
use raftkv_raft::Health;

use crate::cluster::{ClusterState, directory};
use crate::context::TurnContext;
use crate::limits::LEADER_AWAITED_MAX;
use crate::limits::SILENCE_REPORT_AFTER;
use crate::reply;

/// Whether the cluster can't continue without a missing disk, or must not continue. Waiting does not help then.
pub fn is_stuck(cluster: &ClusterState) -> bool {
    let Health { lost, nobody_is_intact, .. } = cluster.raft().health();
    lost.is_some() || nobody_is_intact || cluster.has_withdrawn()
}

/// Whether a leader will soon be known, as far as this node can tell. Longer waits have other causes than an election,
/// and the client should hear of them.
pub fn expects_leader(turn: &TurnContext) -> bool {
    let cluster = &turn.cluster;
    cluster.leaderless_time(turn.now) < LEADER_AWAITED_MAX
        && cluster.raft().role() != Role::Uncounted
        && !cluster.awaits_a_cluster()
        && !is_stuck(cluster)
        && !cluster.lacks_snapshot()
}

/// The longest usual election. As in etcd, this time allows for two split votes.
pub fn election_time(cluster: &ClusterState) -> Duration {
    ELECTION_TAKES_MAX.max(3 * cluster.raft().election_timeout_min())
}

/// Whether this node has had no leader for longer than an election takes. Streams outlast a shorter time.
pub fn has_lost_leader(turn: &TurnContext) -> bool {
    turn.cluster.leaderless_time(turn.now) >= election_time(&turn.cluster)
}

pub fn can_confirm_login(cluster: &ClusterState) -> bool {
    let view = cluster.raft().view();
    let has_link = view.role == Role::Leader || view.leader.is_some_and(|leader| !cluster.peers().has_no_link(leader));
    has_link
        && !cluster.awaits_data()
        && !cluster.lacks_snapshot()
        && cluster.raft().diverged().is_none()
        && why_no_member(cluster).is_none()
}

/// Why this node serves no client, if it is no member of the cluster.
pub fn why_no_member(cluster: &ClusterState) -> Option<String> {
    if cluster.has_withdrawn() {
        return Some(why_no_leader(cluster));
    }
    if cluster.raft().role() == Role::Leader
        || cluster.raft().is_changing()
        || cluster.raft().members_index() == LogIndex::ZERO
    {
        return None;
    }
    let view = cluster.raft().view();
    if view.members.get(cluster.id()).is_some() && cluster.raft().removed_at().is_none() {
        return None;
    }
    let (id, others) =
        (cluster.id(), view.members.voters.iter().map(|voter| voter.id).filter(|voter| *voter != cluster.id()));
    let others = nodes(&others.collect::<Vec<_>>()).unwrap_or_else(|| "another node".to_string());
    Some(format!("node {id} is no member of the cluster; ask {others}"))
}

/// Why the first entry of this leader's term is not committed and reads have to wait, if the reason is a lack of
/// space.
pub fn why_term_uncommitted(turn: &TurnContext) -> Option<Problem> {
    let cluster = &turn.cluster;
    if !cluster.raft().awaits_first_commit() || cluster.raft().usable_space(turn.now) < Space::Exhausted {
        return None;
    }
    let full = cluster.raft().short_of_space().filter(|(_, space)| *space == Space::Exhausted);
    let full: Vec<NodeId> = full.map(|(node, _)| node).collect();
    (!full.is_empty()).then(|| Problem::TermAwaitsSpace {
        leader: cluster.id(),
        term: cluster.raft().view().term,
        full,
    })
}

/// Why this node can't campaign although its log is complete: it has no space for the first entry of its term.
fn why_no_campaign(cluster: &ClusterState) -> Option<String> {
    let is_own = |(node, space): &(NodeId, Space)| (*node, *space) == (cluster.id(), Space::Exhausted);
    cluster.raft().short_of_space().find(is_own)?;
    let id = cluster.id();
    Some(match cluster.shortage() {
        Some(SpaceShortage { is_full: false, what }) => {
            format!("node {id} can't campaign, because it can't create the next part of its log ({what}); fix that")
        }
        shortage => {
            let why = shortage.as_ref().map_or(String::new(), |shortage| format!(" ({})", shortage.what));
            format!(
                "node {id} can't campaign, because its disk is full{why}; make room in the file system of its data \
                 directory"
            )
        }
    })
}

/// [`explain_no_leader`] for a client.
pub fn why_no_leader(cluster: &ClusterState) -> String {
    explain_no_leader(cluster, OptionNames::OF_NODE)
}

/// Why there may be no leader, as a part of a sentence.
pub fn explain_no_leader(cluster: &ClusterState, names: OptionNames) -> String {
    if let Some(problem) = cluster.withdrawal(names) {
        return problem.worded(names);
    }
    let view = cluster.raft().view();
    let Health { lost, nobody_is_intact, missing, end_uncertain, suspect, .. } = cluster.raft().health();
    let needed = "an election needs a majority of the members";
    let id = cluster.id();
    match lost {
        Some(lost) => Problem::EntryLost(lost).to_string(),
        None if nobody_is_intact => Problem::AllLogsIncomplete.to_string(),
        _ if directory::successor(cluster).is_some() => {
            format!("the cluster has replaced this data directory of node {id} by another one")
        }
        _ if cluster.raft().removed_at().is_some() => format!("the cluster has removed node {id}"),
        _ if cluster.awaits_a_cluster() => {
            let join = names.name(NodeOption::Join);
            format!("node {id} belongs to no cluster yet, and waits until the nodes in its option {join} take it in")
        }
        _ if view.role == Role::Uncounted => {
            format!("the cluster knows another data directory for node {id}, so this node counts in no quorum")
        }
        _ if cluster.lacks_snapshot() => without_snapshot(&format!("the disk of node {id}")),
        _ if missing > 0 => {
            let entries = counted(missing as u64, "log entry", "log entries");
            format!("{needed}, and node {id}, whose disk has lost {entries}, has no vote until all are restored")
        }
        _ if end_uncertain => {
            format!(
                "{needed}, and node {id}, whose disk has lost the end of its log, votes only together with all \
                 others"
            )
        }
        _ if view.last == LogIndex::ZERO && !suspect => match directory::peer_with_data(cluster) {
            Some(peer) => format!(
                "node {id} has no data, and waits for a leader of the cluster to which node {peer} belongs; raftkv status \
                     names the next step"
            ),
            None => "a new cluster forms once all its members have answered".to_string(),
        },
        _ => match why_no_campaign(cluster) {
            Some(why) => format!("{needed}, and {why}"),
            None => needed.to_string(),
        },
    }
}

/// The reply for a client while this node knows no leader. It contains the known reasons, and whether the client
/// should try again.
pub fn no_leader_reply(turn: &TurnContext) -> Reply {
    let cluster = &turn.cluster;
    let view = cluster.raft().view();
    let why = why_no_leader(cluster);
    if is_stuck(cluster) {
        return reply::no_leader(cluster.id(), &why);
    }
    if cluster.lacks_snapshot() && view.role != Role::Uncounted {
        return reply::no_leader(cluster.id(), &format!("{why}; {}", describe_missing_peers(turn)));
    }
    let (members, missing) = (cluster.peers().iter().len() + 1, cluster.peers().missing().count());
    let needed = if view.last == LogIndex::ZERO { members } else { members / 2 + 1 };
    // If this node's vote does not count, or counts only together with all others, every other node is needed.
    let is_short_of_votes = members - missing < needed || (cluster.raft().is_suspect() && missing > 0);
    let way_out = match view.role {
        _ if cluster.awaits_a_cluster() => "ask a node of that cluster".to_string(),
        Role::Uncounted => "ask another node".to_string(),
        _ if is_short_of_votes => "start the missing nodes, and try again".to_string(),
        _ if why_no_campaign(cluster).is_some() => {
            "if the other disks are full too, there is no leader until there is room".to_string()
        }
        _ if has_lost_leader(turn) => format!(
            "there has been none for {} s, which is longer than an election takes: raftkv status shows the \
             cause, such as a full or damaged disk",
            cluster.leaderless_time(turn.now).as_secs()
        ),
        _ => "an election is under way, try again".to_string(),
    };
    reply::no_leader(cluster.id(), &format!("{why}; {}; {way_out}", describe_missing_peers(turn)))
}

/// The peers that this node can't reach, with the reasons, in one line.
///
/// A cut cable leaves the connections open for a long time. The members send each other pre-votes while there is no leader, so their
/// silence then shows the cut.
pub fn describe_missing_peers(turn: &TurnContext) -> String {
    let peers = turn.cluster.peers();
    let mut missing =
        Vec::from_iter(peers.missing().map(|(peer, address, why)| format!("node {peer} at {address}: {why}")));
    if missing.is_empty() && !turn.cluster.has_leader() {
        missing.extend(peers.iter().filter_map(|(peer, link)| {
            let silence = turn.now.since(link.heard_at().max(link.up_since()));
            (silence >= SILENCE_REPORT_AFTER).then(|| {
                format!("node {peer} at {}: connected, but silent for {} s", link.address(), silence.as_secs())
            })
        }));
    }
    if peers.is_empty() {
        "this node knows no other".to_string()
    } else if missing.is_empty() {
        "all peers are connected".to_string()
    } else {
        missing.join("; ")
    }
}

pub fn no_space_reply(turn: &TurnContext) -> Reply {
    let cluster = &turn.cluster;
    let space = cluster.raft().usable_space(turn.now);
    let short = cluster.raft().short_of_space().filter(|(_, of_node)| *of_node >= space);
    let short: Vec<NodeId> = short.map(|(node, _)| node).collect();
    let own = cluster.shortage().filter(|_| short.contains(&cluster.id()));
    reply::no_space(space, short, own, cluster.leader())
}
