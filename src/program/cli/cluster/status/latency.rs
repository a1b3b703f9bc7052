//! `raftkv status --latency`: shows how long each stage of a request takes in each node.

use bytes::BytesMut;
use raftkv_api::{Latency, Percentiles, StageLatency};
use raftkv_base::{Role, brief};
use raftkv_client::{Client, ClusterStatus, Error, Seen};
use raftkv_json::stages_json;
use serde_json::{Value, json};

use crate::output::{emit, print_error};
use crate::{Exit, output};

/// A node, and its answer.
struct NodeLatency {
    seen: Seen,
    answer: Result<Latency, Error>,
}

/// Asks all nodes that answered the cluster status, and prints their latencies, the leader's first. Returns the highest exit
/// status of all nodes.
pub fn run(client: &Client, cluster_status: ClusterStatus, as_json: bool) -> Exit {
    let (leads, follow): (Vec<Seen>, Vec<Seen>) = cluster_status.nodes.into_iter().partition(is_leader);
    let ask = |seen: Seen| {
        let answer = seen.status.clone().and_then(|_| client.latency(&seen.address));
        NodeLatency { seen, answer }
    };
    let asked: Vec<NodeLatency> = leads.into_iter().chain(follow).map(ask).collect();
    let mut out = BytesMut::new();
    match as_json {
        true => output::line(&mut out, &json!({ "nodes": asked.iter().map(asked_json).collect::<Vec<_>>() })),
        false => out.extend_from_slice(tables(&asked).as_bytes()),
    }
    let said = emit(&out);
    asked.iter().map(|asked| verdict(asked, as_json)).fold(said, Exit::max)
}

fn is_leader(seen: &Seen) -> bool {
    seen.status.as_ref().is_ok_and(|status| status.role == Role::Leader)
}

fn name(seen: &Seen) -> String {
    match seen.id {
        Some(id) => format!("node {id} at {}", seen.address),
        None => format!("the node at {}", seen.address),
    }
}

/// The exit status and the reason if a node sent no latencies.
fn why_silent(NodeLatency { seen, answer }: &NodeLatency) -> Option<(Exit, String)> {
    let name = name(seen);
    match answer {
        Ok(latency) if latency.stages.is_empty() => Some((Exit::Refused, format!("{name} runs with --no-stages"))),
        Ok(_) => None,
        Err(error) => Some((Exit::from(error), format!("{name} sent no latencies: {}", error.message()))),
    }
}

fn verdict(asked: &NodeLatency, as_json: bool) -> Exit {
    let Some((exit, why)) = why_silent(asked) else { return Exit::Done };
    if !as_json {
        print_error(&why);
    }
    exit
}

fn asked_json(asked: &NodeLatency) -> Value {
    let mut node = match &asked.answer {
        Ok(latency) => json!({ "stages": stages_json(latency) }),
        Err(error) => output::error_json(error),
    };
    node["address"] = json!(asked.seen.address);
    node["id"] = json!(asked.seen.id.map(|id| id.get()));
    node["role"] = json!(asked.seen.status.as_ref().ok().map(|status| status.role.as_str()));
    node["why_silent"] = json!(why_silent(asked).map(|(_, why)| why));
    node
}

const HEADINGS: [&str; 7] = ["STAGE", "COUNT", "P50", "P90", "P99", "P99.9", "MAX"];

/// Two tables for each node that sent latencies: those of the last minute, and those since its start.
fn tables(asked: &[NodeLatency]) -> String {
    let mut out = String::new();
    for asked in asked.iter().filter(|asked| why_silent(asked).is_none()) {
        let (Ok(latency), Ok(status)) = (&asked.answer, &asked.seen.status) else { continue };
        for when in [When::Lately, When::SinceTheStart] {
            let separator = if out.is_empty() { "" } else { "\n" };
            let name = name(&asked.seen);
            out.push_str(&format!("{separator}{name}, {}, {}:\n", status.role.as_str(), when.as_str()));
            out.push_str(&table(latency, when));
        }
    }
    out
}

#[derive(Clone, Copy)]
enum When {
    Lately,
    SinceTheStart,
}

impl When {
    fn as_str(self) -> &'static str {
        match self {
            When::Lately => "in the last minute",
            When::SinceTheStart => "since its start",
        }
    }

    fn percentiles(self, said: &StageLatency) -> &Percentiles {
        match self {
            When::Lately => &said.lately,
            When::SinceTheStart => &said.total,
        }
    }
}

/// Aligns the names of the stages left, and the figures right.
fn table(latency: &Latency, when: When) -> String {
    let mut rows = vec![HEADINGS.map(String::from)];
    for said in &latency.stages {
        let stage = match said.peer {
            Some(peer) => format!("{} of node {peer}", said.stage.name()),
            None => said.stage.name().to_string(),
        };
        rows.push(row(stage, when.percentiles(said)));
    }
    let widths: [usize; 7] =
        std::array::from_fn(|column| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0));
    let mut out = String::new();
    for [stage, figures @ ..] in rows {
        out.push_str(&format!("{stage:<width$}", width = widths[0]));
        for (figure, width) in figures.iter().zip(&widths[1..]) {
            out.push_str(&format!("  {figure:>width$}"));
        }
        out.push('\n');
    }
    out
}

fn row(stage: String, Percentiles { count, p50, p90, p99, p999, max }: &Percentiles) -> [String; 7] {
    if *count == 0 {
        let none = || "-".to_string();
        return [stage, "0".to_string(), none(), none(), none(), none(), none()];
    }
    let [p50, p90, p99, p999, max] = [p50, p90, p99, p999, max].map(|length| brief(*length));
    [stage, count.to_string(), p50, p90, p99, p999, max]
}
