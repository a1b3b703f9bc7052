//! `raftkv slow`: shows the slow requests of all nodes, each with its main cause, and the clients with the largest shares.

use std::fmt::Write as _;

use clap::Args;
use raftkv_api::{ClientShare, PeakShare, SlowList, SlowRequest};
use raftkv_base::{NodeId, brief, counted};
use raftkv_client::{Client, Error, Seen};
use raftkv_json::slow_json;
use raftkv_wire::{Quotes, key_text, sentence};
use serde_json::{Value, json};

use crate::arguments::client::{ServerArgs, number_within};
use crate::output::readable::{self, Style};
use crate::output::table::{aligned, or_dash};
use crate::output::{emit, emit_json, print_error};
use crate::{Exit, output};

const PEAKS_SHOWN_MAX: usize = 5;

/// Shows the slowest recent requests of all nodes, and why each was slow
#[derive(Args, Debug)]
#[command(after_help = "\
Each node lists the requests of its own clients, in all protocols. The node's option --slow-ms sets the threshold. \
The output begins with the clients that have caused the most work in the last hour, and ends with the present ones. \
raftkv manual messages#causes-of-slow-requests explains the causes.

Examples:
  raftkv slow
  raftkv slow --json | jq -r '.nodes[].requests[]?.cause' | sort | uniq -c

Columns of the largest clients:
  CLIENT         one user at one IP address. Several programs with the same user and address count as one client
  PROTOCOL       the protocol of most of the client's work: lines, redis, http, grpc or frames
                 The command line and the Rust library use frames. The live page shows as page
  USUAL REQUEST  the request that caused most of that work. For gRPC, it is etcd's method
                 Otherwise it is raftkv's operation, so Redis's SET shows as put
  COST           the bytes of the client's requests, answers and watch events
                 Scans, scripts and TLS handshakes move few bytes, so the node converts their CPU time into bytes
  SHARE          the client's part of the cost of all clients of that node
  NODE           the node to which the client is connected

Stages of a slow or traced request, beside those that raftkv help status explains:
  admission wait    the request waits for its turn, because the node is overloaded
  held              the node can't yet append or forward the request, for example during an election
  forward           a follower has forwarded the request, and waits for the leader's response
  append to commit  the leader waits until a quorum has the write on disk; includes fsync
  consensus         the consensus thread has the request. In the slow log, it includes append to commit and fsync
                    A read waits here until the node is sure that its data are current
  read by lease     the leader answers a read from its memory, under its leader lease
  unread            the response waits because the client's socket is full

Exit status: 0 all nodes have answered, 1 a node has refused, 3 a node can't be reached.")]
pub struct SlowArgs {
    #[command(flatten)]
    server: ServerArgs,

    /// Print only this many requests, the slowest ones. Not with --json, which prints all
    #[arg(long, value_name = "COUNT", default_value_t = 20, value_parser = number_within(1..=100_000))]
    #[arg(allow_negative_numbers = true, conflicts_with = "json")]
    limit: u64,
}

/// A node, and its answer.
struct NodeList {
    seen: Seen,
    answer: Result<SlowList, Error>,
}

pub fn run(args: &SlowArgs) -> Exit {
    let mut client = args.server.client();
    let nodes = client.cluster_status().nodes;
    let lists = ask_all(&client, nodes);
    let printed = if args.server.answers.json {
        emit_json(&json!({ "nodes": lists.iter().map(node_json).collect::<Value>() }))
    } else {
        emit(text(&lists, args.limit as usize, Style::for_stdout()).as_bytes())
    };
    let silent: Vec<(Exit, String)> = lists.iter().filter_map(why_silent).collect();
    if !args.server.answers.json {
        silent.iter().for_each(|(_, why)| print_error(why));
    }
    silent.into_iter().map(|(exit, _)| exit).fold(printed, Exit::max)
}

/// Asks all nodes at the same time, because the slow one may hang.
fn ask_all(client: &Client, nodes: Vec<Seen>) -> Vec<NodeList> {
    let ask = |seen: Seen| NodeList { answer: seen.status.clone().and_then(|_| client.slow(&seen.address)), seen };
    std::thread::scope(|scope| {
        let asking: Vec<_> = nodes.into_iter().map(|seen| scope.spawn(move || ask(seen))).collect();
        asking.into_iter().map(|thread| thread.join().expect("asking a node does not panic")).collect()
    })
}

/// The exit status and the reason, if a node sent no list.
fn why_silent(NodeList { seen, answer }: &NodeList) -> Option<(Exit, String)> {
    let name = seen.id.map_or("the node".to_string(), |id| format!("node {id}")) + " at " + &seen.address;
    match answer {
        Ok(list) if list.threshold.is_none() => Some((Exit::Refused, format!("{name} runs with --no-stages"))),
        Ok(_) => None,
        Err(error) => Some((Exit::from(error), format!("{name} sent no slow requests: {}", error.why()))),
    }
}

fn node_json(list: &NodeList) -> Value {
    let mut node = list.answer.as_ref().map_or_else(output::error_json, slow_json);
    node["address"] = json!(list.seen.address);
    node["id"] = json!(list.seen.id.map(NodeId::get));
    node["why_silent"] = json!(why_silent(list).map(|(_, why)| why));
    node
}

/// The largest clients of the last hour, the slowest requests in the order of their arrival, the present shares, and then a line for
/// each node.
fn text(lists: &[NodeList], limit: usize, style: Style) -> String {
    let lists = || lists.iter().filter_map(|list| list.answer.as_ref().ok());
    let mut all: Vec<_> = lists().flat_map(|list| list.requests.iter().map(|slow| (list.id, slow))).collect();
    all.sort_by_key(|(_, slow)| std::cmp::Reverse(slow.timeline.took));
    let left_out = all.len().saturating_sub(limit);
    all.truncate(limit);
    all.sort_by_key(|(_, slow)| slow.arrived_ms);
    let mut out = peaks_text(lists(), style);
    out.extend(all.into_iter().map(|(node, slow)| request_text(node, slow, style)));
    out.extend(lists().filter(|list| !list.shares.is_empty()).map(|list| shares_text(list, style)));
    for (list, threshold) in lists().filter_map(|list| Some((list, list.threshold?))) {
        let count = counted(list.requests.len() as u64, "request", "requests");
        writeln!(out, "node {}: {count} of {} or more", list.id, brief(threshold)).expect("a string grows");
    }
    if left_out > 0 {
        writeln!(out, "{left_out} faster ones are not shown; raise --limit").expect("a string grows");
    }
    out
}

/// Empty if no node reports a peak.
fn peaks_text<'a>(lists: impl Iterator<Item = &'a SlowList>, style: Style) -> String {
    let mut peaks = Vec::from_iter(lists.flat_map(|list| list.peak_shares.iter().map(|peak| (list.id, peak))));
    if peaks.is_empty() {
        return String::new();
    }
    peaks.sort_by_key(|(_, peak)| std::cmp::Reverse(peak.share.cost_bytes_per_second));
    let mut rows = vec![["CLIENT", "PROTOCOL", "USUAL REQUEST", "COST", "SHARE", "NODE", "PEAK AT"].map(String::from)];
    peaks.truncate(PEAKS_SHOWN_MAX);
    let has_frames = peaks.iter().any(|(_, peak)| peak.share.protocol.as_deref() == Some("frames"));
    let legend =
        if has_frames { "frames is the protocol of raftkv's own commands and of its Rust library\n" } else { "" };
    for (node, PeakShare { share, peak_ms, .. }) in peaks {
        rows.push([
            client_text(share),
            or_dash(share.protocol.as_ref()),
            or_dash(share.usual_request.as_ref()),
            format!("{}/s", readable::size(share.cost_bytes_per_second)),
            format!("{:.1} %", 100.0 * share.ratio()),
            node.to_string(),
            style.date(*peak_ms),
        ]);
    }
    format!("largest clients of the last hour:\n{}{legend}\n", aligned(&rows))
}

fn shares_text(list: &SlowList, style: Style) -> String {
    let mut out = format!("largest shares of the recent work of node {}:\n", list.id);
    for share in &list.shares {
        let mut line = format!("client {}  (cost: {}/s)", client_text(share), style.size(share.cost_bytes_per_second));
        if let Some(protocol) = &share.protocol {
            line += &format!("  {protocol}");
        }
        if let Some(request) = &share.usual_request {
            line += &format!(", mostly {request}");
        }
        writeln!(out, "  {:5.1} %  {}", 100.0 * share.ratio(), sentence(&line)).expect("a string grows");
    }
    out + "\n"
}

fn client_text(share: &ClientShare) -> String {
    let mut text = share.address.as_deref().unwrap_or("not shown").to_string();
    if let Some(user) = &share.user {
        text += &user_text(user);
    }
    text
}

fn user_text(user: &str) -> String {
    format!(", user {}", key_text(user.as_bytes(), Quotes::IfNeeded))
}

fn request_text(node: NodeId, slow: &SlowRequest, style: Style) -> String {
    let mut what = slow.command.clone();
    if let Some(key) = &slow.key {
        what += &format!(" {}", key_text(key, Quotes::Always));
    }
    if slow.is_key_cut {
        what += "...";
    }
    if slow.requests > 1 {
        what += &format!(" and {} more", slow.requests - 1);
    }
    let mut who = format!("node {node}");
    if let Some(client) = &slow.client {
        who += &format!(", client {client}");
    }
    if let Some(user) = &slow.user {
        who += &user_text(user);
    }
    let stages = slow.timeline.spans.iter().map(|span| {
        let on_node = if span.node == node { String::new() } else { format!(" on node {}", span.node) };
        format!("{}{on_node} {}", span.label(), brief(span.took))
    });
    let lines = [
        format!("{}  {}  {what}  ({who})", style.date(slow.arrived_ms), brief(slow.timeline.took)),
        format!("  {}", slow.sentence),
        format!("  {}", stages.collect::<Vec<_>>().join(", ")),
    ];
    lines.map(|line| sentence(&line) + "\n").concat() + "\n"
}
