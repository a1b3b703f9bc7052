//! `raftkv transfer`: another node takes over the lead.

use std::time::{Duration, Instant};

use clap::Args;
use raftkv_api::{Leader, PlacementStatus, Status};
use raftkv_args::addresses::parse_id;
use raftkv_base::{NodeId, Role, Term};
use raftkv_client::{Client, ClientSettings, Error};
use serde_json::json;

use super::status::{await_leader, storage};
use crate::arguments::client::ServerArgs;
use crate::output::{emit, emit_json, print_error};
use crate::{Exit, output};

/// The time for each answer about priorities. The hand-over is complete by then, so a silent node must not hold up the command.
const PRIORITIES_TIMEOUT: Duration = Duration::from_millis(500);

/// Makes another node the leader; requests pause only briefly
#[derive(Args, Debug)]
#[command(after_help = "\
A leader that you stop with SIGTERM or Ctrl-C hands over by itself. Use this command before planned work that will \
slow the leader's machine, or to choose the leader.

The command suspends leader priorities (--leader-priority) until the next election, even if it names the present leader. To end \
the suspension, restart the leader.

Examples:
  raftkv transfer                  the node that can lead soonest takes over
  raftkv transfer 2                node 2 takes over
  raftkv transfer 2 --json | jq .leader

Exit status: 0 the leader has changed or the named node led already, 1 no node has taken over, 3 no node can be \
reached, 4 the leader is unknown. Even with status 0, a different node may have won the election, so the output \
names the leader.")]
pub struct HandoverArgs {
    /// The id of the new leader [default: the node that can lead soonest]
    #[arg(value_parser = |text: &str| parse_id(text.trim()))]
    id: Option<NodeId>,
    #[command(flatten)]
    server: ServerArgs,
}

pub fn run(args: HandoverArgs) -> Exit {
    let (mut client, json) = (args.server.client(), args.server.answers.json);
    let until = Instant::now() + client.settings().timeout;
    let answer = match client.transfer(args.id) {
        Ok(status) => Ok((status.term, client.leader().or(status.leader.as_ref()).cloned())),
        Err(error @ Error::OutcomeUnknown { .. }) => await_election(&mut client, args.id, until).ok_or(error),
        Err(error) => Err(error),
    };
    let has_succeeded = answer.is_ok();
    let exit = match answer {
        Ok((term, Some(leader))) if json => {
            emit_json(&json!({ "leader": leader.id.get(), "address": &*leader.address, "term": term.0 }))
        }
        Ok((_, Some(leader))) => emit(format!("node {} at {} leads\n", leader.id, leader.address).as_bytes()),
        Ok((_, None)) => emit(b"the leader has handed over\n"),
        Err(error) => fail(&error, json),
    };
    if has_succeeded && !json && is_priority_suspended(&ask_placement(&client, until)) {
        print_error(
            "leader priorities are suspended until the next election; to end the suspension, restart the leader",
        );
    }
    exit
}

/// The status of leader placement at each node that answers in time.
fn ask_placement(client: &Client, until: Instant) -> Vec<PlacementStatus> {
    // The cluster status takes up to two rounds, and the request about the storage a third.
    let timeout = PRIORITIES_TIMEOUT.min(until.saturating_duration_since(Instant::now()) / 3);
    let mut client = client.sibling(ClientSettings { timeout, ..client.settings().clone() });
    let cluster_status = client.cluster_status();
    storage::ask(&client, &cluster_status).nodes.into_iter().filter_map(|(_, stored)| stored?.leadership).collect()
}

/// At first, only the former leader knows of the suspension.
fn is_priority_suspended(nodes: &[PlacementStatus]) -> bool {
    nodes.iter().any(|node| node.priority > 0) && nodes.iter().any(|node| node.are_priorities_suspended)
}

/// With slow disks, the election outlasts the request. Returns its term and its winner, if that is `wanted` or a node that is
/// campaigning now.
fn await_election(client: &mut Client, wanted: Option<NodeId>, until: Instant) -> Option<(Term, Option<Leader>)> {
    if Instant::now() >= until {
        return None;
    }
    let campaigns = |status: &Status| matches!(status.role, Role::Candidate | Role::PreCandidate);
    let statuses = client.cluster_status().nodes.into_iter().filter_map(|seen| seen.status.ok());
    let successors = Vec::from_iter(statuses.filter(campaigns).map(|status| status.id).chain(wanted));
    let (cluster_status, _) = await_leader(client, until, || true);
    let status = cluster_status.leader()?.status.as_ref().ok()?;
    successors.contains(&status.id).then(|| (status.term, status.leader.clone()))
}

fn fail(error: &Error, json: bool) -> Exit {
    let said = match error {
        Error::OutcomeUnknown { address, .. } => {
            format!("{address} has not confirmed the hand-over in time; raftkv status --wait shows which node leads")
        }
        error => output::sentence(error),
    };
    output::fail(error, &said, json)
}
