//! `raftkv transfer`: another node takes over the lead.

use std::time::Instant;

use clap::Args;
use raftkv_api::{Leader, Status};
use raftkv_args::addresses::parse_id;
use raftkv_base::{NodeId, Role, Term};
use raftkv_client::{Client, Error};
use serde_json::json;

use super::status::await_leader;
use crate::arguments::client::ServerArgs;
use crate::output::{emit, emit_json};
use crate::{Exit, VERSION, output};

/// Lets another node take over the lead, without a pause for clients
#[derive(Args, Debug)]
#[command(after_help = "\
A node that is stopped with SIGTERM or Ctrl-C hands over by itself. This command is for a machine that is about to become \
slow, or if a certain node is to lead. It suspends --leader-priority until the next election.

Examples:
  raftkv transfer                  the node that can lead soonest takes over
  raftkv transfer 2                node 2 takes over
  raftkv transfer 2 --json | jq .leader

Exit status: 0 another node leads, or the named one led already. The output names the leader, because another node than the \
named one may have won the election. 1 no node has taken over, 3 no node can be reached, 4 nobody knows who leads now.")]
pub struct HandoverArgs {
    /// The id of the node that is to lead [default: the one that can lead soonest]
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
    match answer {
        Ok((term, Some(leader))) if json => {
            emit_json(&json!({ "leader": leader.id.get(), "address": &*leader.address, "term": term.0 }))
        }
        Ok((_, Some(leader))) => emit(format!("node {} at {} leads\n", leader.id, leader.address).as_bytes()),
        Ok((_, None)) => emit(b"the leader has handed over\n"),
        Err(error) => fail(&error, json),
    }
}

/// With slow disks, the election outlasts the request. Returns its term and its winner, if that is `wanted` or a node that is
/// campaigning now.
fn await_election(client: &mut Client, wanted: Option<NodeId>, until: Instant) -> Option<(Term, Option<Leader>)> {
    if Instant::now() >= until {
        return None;
    }
    let campaigns = |status: &Status| matches!(status.role, Role::Candidate | Role::PreCandidate);
    let statuses = client.census().nodes.into_iter().filter_map(|seen| seen.status.ok());
    let successors = Vec::from_iter(statuses.filter(campaigns).map(|status| status.id).chain(wanted));
    let (census, _) = await_leader(client, until, || true);
    let status = census.leader()?.status.as_ref().ok()?;
    successors.contains(&status.id).then(|| (status.term, status.leader.clone()))
}

fn fail(error: &Error, json: bool) -> Exit {
    let said = match error {
        error if output::is_from_older_node(error) => format!(
            "the leader runs an older version of raftkv, which can't hand over; update it to version {} or a later one",
            *VERSION
        ),
        Error::OutcomeUnknown { address, .. } => {
            format!("{address} has not confirmed the hand-over in time; raftkv status --wait shows which node leads")
        }
        error => output::sentence(error),
    };
    output::fail(error, &said, json)
}
