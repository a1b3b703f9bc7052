//! The parts of `raftkv status` for a cluster without a leader: which nodes have data, and the next step.

use raftkv_api::{MemberRequest, Outcome, Request, Status};
use raftkv_base::{NodeId, Revision, Role};
use raftkv_client::{Client, Error, Seen};
use raftkv_health::next_step::{LAST_RESORT, NextStep, NodeAnswer, ROOT_LOGIN_ADVICE, has_data};
use serde_json::Value;

use super::storage::Stored;
use crate::output::print_error;

/// For nodes that run, but can't check a login.
pub fn step_without_status() -> String {
    format!(
        "next step: {ROOT_LOGIN_ADVICE}. If nodes are down, start the missing nodes, which the log of each running node names. Keep \
         all data directories; raftkv inspect DIR shows whether a stopped node has data. {LAST_RESORT}"
    )
}

/// For a cluster without a leader. `None`: no node has sent its status.
pub fn next_step(client: &Client, stored: &Stored<'_>) -> Option<NextStep> {
    let answers = stored.nodes.iter().filter_map(|(Seen { address, id, status }, storage)| match status {
        Ok(status) => Some(NodeAnswer::Status {
            status: Box::new(status.clone()),
            facts: storage.as_ref().and_then(|known| known.quorum.clone()),
            address: Some(address.clone()),
        }),
        Err(Error::Refused(_)) => {
            id.map(|node| ask_through_peer(client, stored, node, address).unwrap_or(NodeAnswer::Refusal(node)))
        }
        Err(_) => None,
    });
    NextStep::choose(&answers.collect::<Vec<_>>())
}

/// A node that has lost its disk knows no users, and refuses their logins. But it answers a peer that has checked the login.
fn ask_through_peer(client: &Client, stored: &Stored<'_>, node: NodeId, address: &str) -> Option<NodeAnswer> {
    let has_link = |status: &Status| status.peers.iter().any(|peer| peer.id == node && peer.down_because.is_empty());
    // The storage report shows that the login has the role monitor there.
    stored.known().filter(|(peer, _)| peer.status.as_ref().is_ok_and(has_link)).find_map(|(peer, _)| {
        let ask = |question| client.ask_one(&peer.address, &Request::OfMember { node, question });
        let Ok(Outcome::Status(status)) = ask(MemberRequest::Status) else { return None };
        let facts = if let Ok(Outcome::Storage(storage)) = ask(MemberRequest::Storage) { storage.quorum } else { None };
        Some(NodeAnswer::Status { status, facts, address: Some(address.to_string()) })
    })
}

pub fn add_to(cluster_status: &mut Value, step: Option<&NextStep>) {
    cluster_status["next_step"] = step.map_or(Value::Null, raftkv_json::next_step_json);
}

pub fn tell(step: Option<&NextStep>) {
    if let Some(step) = step {
        print_error(&format!("next step: {step}"));
    }
}

/// The REVISION column. A 0 at a node with data would invite a wipe.
pub fn revision(status: &Status) -> String {
    let is_unknown = status.revision == Revision::ZERO && status.leader.is_none() && status.applied < status.last;
    if is_unknown { "?".to_string() } else { status.revision.to_string() }
}

/// The note of a node that knows no leader.
pub fn data_note(status: &Status) -> Option<String> {
    if status.leader.is_some() {
        return None;
    }
    if !has_data(status) {
        return Some("empty: it has no data".to_string());
    }
    let will_apply = status.applied < status.last && status.role != Role::Uncounted;
    let unapplied = if will_apply { ", which it applies once there is a leader" } else { "" };
    Some(format!("has data up to log entry {}{unapplied}", status.last))
}
