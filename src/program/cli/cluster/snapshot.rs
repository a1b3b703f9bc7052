//! `raftkv snapshot`: makes all nodes take a snapshot of their data, and waits for the results.

use std::time::{Duration, Instant};

use clap::Args;
use raftkv_api::Outcome;
use raftkv_base::{LogIndex, counted};
use raftkv_client::{Client, ClusterStatus, Error, Seen, TakenSnapshot};
use raftkv_json::outcome_json;
use serde_json::json;

use crate::arguments::client::AllNodesArgs;
use crate::output::readable::Style;
use crate::output::{emit, emit_json, print_error};
use crate::{Exit, output};

/// Makes all nodes take a snapshot on their own disks, and waits until the snapshots are durable
#[derive(Args, Debug)]
#[command(after_help = "\
A node also takes snapshots by itself. It keeps its last two snapshots, and the log after the older snapshot. So to \
free disk space, run this command twice, and write any key in between. Without a write, the node takes no new \
snapshot, and only checks its last snapshot. A node with a full disk frees space without this command.

A snapshot is no backup, because it is on the same disk: see raftkv manual backups.

Examples:
  raftkv snapshot
  raftkv snapshot --server 10.0.0.1:5001 --json

Exit status: 0 all nodes have a snapshot, 1 a node refused, 3 a node can't be reached or did not finish in time.")]
pub struct SnapshotArgs {
    #[command(flatten)]
    nodes: AllNodesArgs,
}

pub fn run(args: SnapshotArgs) -> Exit {
    let (mut client, until) = args.nodes.begin();
    take(&mut client, until, args.nodes.json)
}

/// Makes all nodes that `client` finds take a snapshot at the same time, and prints the results.
pub fn take(client: &mut Client, until: Option<Instant>, json: bool) -> Exit {
    let cluster_status = client.cluster_status();
    let client = &*client;
    std::thread::scope(|scope| {
        let ask = |seen| {
            let at_least = acknowledged(&cluster_status, seen);
            scope.spawn(move || ask_one(client, seen, at_least, until))
        };
        let asked: Vec<_> = cluster_status.nodes.iter().map(|seen| (seen, ask(seen))).collect();
        let report = |(seen, thread): (&Seen, std::thread::ScopedJoinHandle<'_, _>)| {
            say(json, seen, &thread.join().expect("asking for a snapshot does not panic"))
        };
        asked.into_iter().map(report).max().unwrap_or(Exit::Usage)
    })
}

fn ask_one(
    client: &Client,
    Seen { address, status, .. }: &Seen,
    at_least: LogIndex,
    until: Option<Instant>,
) -> Result<TakenSnapshot, Error> {
    status.as_ref().map_err(Clone::clone)?;
    let timeout = until.map_or(Duration::MAX, |until| until.saturating_duration_since(Instant::now()));
    client.snapshot(address, at_least, timeout)
}

/// The last entry that any node of the same cluster has applied. So each snapshot includes all writes that were
/// acknowledged before the command, also on a follower that is a moment late.
fn acknowledged(cluster_status: &ClusterStatus, seen: &Seen) -> LogIndex {
    let cluster = seen.status.as_ref().ok().map(|status| &status.cluster);
    let statuses = cluster_status.nodes.iter().filter_map(|seen| seen.status.as_ref().ok());
    let same = statuses.filter(|status| Some(&status.cluster) == cluster);
    same.map(|status| status.applied).max().unwrap_or(LogIndex::ZERO)
}

fn name(seen: &Seen) -> String {
    seen.id.map_or_else(|| seen.address.clone(), |id| format!("node {id}"))
}

fn say(json: bool, seen: &Seen, answer: &Result<TakenSnapshot, Error>) -> Exit {
    let exit = answer.as_ref().map_or_else(Exit::from, |_| Exit::Done);
    let said = match (json, answer) {
        (true, _) => {
            let mut object = match answer {
                Ok(taken) => outcome_json(&outcome(taken)),
                Err(error) => output::error_json(error),
            };
            object["id"] = json!(seen.id.map(|id| id.get()));
            object["address"] = json!(seen.address);
            emit_json(&object)
        }
        (false, Ok(taken)) => emit(line(&name(seen), taken, Style::for_stdout()).as_bytes()),
        (false, Err(error)) => {
            print_error(&why(&name(seen), error));
            Exit::Done
        }
    };
    said.max(exit)
}

fn line(name: &str, TakenSnapshot { index, revision, keys, bytes, .. }: &TakenSnapshot, style: Style) -> String {
    let keys = counted(*keys, "key", "keys");
    format!("{name}: snapshot after entry {index}, revision {revision}, {keys}, {}\n", style.exact_size(*bytes))
}

/// The answer that the node has sent.
fn outcome(TakenSnapshot { index, revision, keys, bytes, .. }: &TakenSnapshot) -> Outcome {
    Outcome::Snapshot { revision: *revision, index: *index, bytes: *bytes, keys: *keys }
}

fn why(name: &str, error: &Error) -> String {
    match error {
        Error::Timeout { .. } => format!("{name} has not finished its snapshot in time, and continues by itself"),
        Error::Interrupted => format!("interrupted; {name} continues its snapshot by itself"),
        error => format!("{name} took no snapshot: {}", error.message()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::status::tests::status;

    #[test]
    fn a_snapshot_includes_the_entries_that_any_node_of_the_same_cluster_has_applied() {
        let seen = |id, cluster: &str, applied| {
            let mut status = status(id);
            (status.cluster, status.applied) = (cluster.to_string(), LogIndex(applied));
            Seen { address: format!("h:{id}"), id: Some(status.id), status: Ok(status) }
        };
        let cluster_status = ClusterStatus { nodes: vec![seen(1, "a", 7), seen(2, "a", 9), seen(3, "b", 20)] };
        let at_least: Vec<u64> =
            cluster_status.nodes.iter().map(|seen| acknowledged(&cluster_status, seen).0).collect();
        assert_eq!(at_least, [9, 9, 20]);
    }
}
