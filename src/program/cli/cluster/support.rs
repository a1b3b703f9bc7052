//! `raftkv support`: collects facts about all nodes in one archive, for people who help with a problem.
//!
//! The archive leaves the machine, so it must hold no keys, values or secrets. Each file in it comes from an answer that has
//! none, except for the slow requests: see [`without_keys`]. Errors need care too: a program that is no node may answer with anything, so [`without_answer`] removes the part
//! of an error that quotes an answer.

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

use clap::Args;
use flate2::Compression;
use flate2::write::GzEncoder;
use raftkv_api::{Latency, Report, SlowList, StoredData};
use raftkv_backup::new_file::IfExists;
use raftkv_base::counted;
use raftkv_client::{ClientSettings, ClusterStatus, Error, Seen};
use raftkv_clock::unix_ms;
use raftkv_json::{slow_json, stages_json, status_json, storage_json};
use raftkv_workers::host::machine;
use raftkv_workers::host::machine::Fact;
use serde_json::{Value, json};

use super::status;
use super::status::storage::{Stored, mark_withheld};
use crate::arguments::client::ServerList;
use crate::arguments::units::Unit;
use crate::input::interrupt::Interrupt;
use crate::output::destination::{self, Destination};
use crate::output::readable::Style;
use crate::output::{emit, print_error};
use crate::{Exit, output};

/// All files are in this folder of the archive.
const FOLDER: &str = "raftkv-support";

/// The search for the nodes gets this part of the time for each address. A dead address takes it twice, and the nodes that an
/// answer names come in a second round. So half of the time is left for the other requests.
const SEARCH_PART: u32 = 8;

/// Collects facts about all nodes in one archive, for help with a problem
#[derive(Args, Debug)]
#[command(after_help = "\
The archive has the status, the latencies, the slow requests, the settings and the last log lines of each node, and facts about the machines. \
It holds no keys, values or secrets. It names hosts, addresses and directories. Its README.txt describes each file.

Examples:
  raftkv support support.tar.gz
  raftkv support --server 10.0.0.1:5001 - | ssh elsewhere 'cat > support.tar.gz'

Exit status: 0 the archive is written, 1 it can't be written, 3 it is written but no node could be reached. If a \
node is missing, the archive gives the reason.")]
pub struct SupportArgs {
    /// The archive to write, such as support.tar.gz. `-` writes it to standard output
    #[arg(value_name = "FILE")]
    file: PathBuf,

    #[command(flatten)]
    list: ServerList,

    /// Time limit for the whole command, in milliseconds. The archive omits the answers that arrive later
    #[arg(long, value_name = "MS", default_value_t = 20_000, value_parser = Unit::MS.within(1..=3_600_000))]
    #[arg(allow_negative_numbers = true)]
    timeout_ms: u64,

    /// Replace the file if it exists
    #[arg(long)]
    force: bool,
}

pub fn run(args: SupportArgs) -> Exit {
    let interrupt = match Interrupt::watch() {
        Ok(interrupt) => interrupt,
        Err(exit) => return exit,
    };
    let exit = write(&args, &interrupt).unwrap_or_else(|why| {
        destination::give_up();
        print_error(&why);
        Exit::Refused
    });
    interrupt.reraise();
    exit
}

fn write(args: &SupportArgs, interrupt: &Interrupt) -> Result<Exit, String> {
    let destination = Destination::claim(&args.file);
    if destination.is_terminal() {
        return Err("an archive is not text for a terminal; name a file, or pass it on to another program".to_string());
    }
    let if_exists = if args.force { IfExists::Replace } else { IfExists::Refuse };
    let mut file = destination.open(if_exists).map_err(|error| error.to_string())?;
    let nodes = collect(&args.list, Duration::from_millis(args.timeout_ms), interrupt);
    if interrupt.is_set() {
        return Err("interrupted; no archive was written".to_string());
    }
    let now = SystemTime::now();
    let archive = archive(&entries(&nodes, now), now).expect("a vector takes all bytes");
    if destination.is_stdout() {
        return Ok(emit(&archive).max(verdict(&nodes)));
    }
    file.write_all(&archive).and_then(|()| file.publish()).map_err(|error| error.to_string())?;
    let summary = summary(&destination.name(), &nodes);
    if destination.shares_stdout() {
        print_error(summary.trim_end());
    } else {
        output::confirm(emit(summary.as_bytes()), summary.trim_end());
    }
    Ok(verdict(&nodes))
}

fn summary(file: &str, nodes: &[NodeFacts]) -> String {
    let reached = nodes.iter().filter(|node| node.seen.status.is_ok()).count();
    let known = counted(nodes.len() as u64, "node", "nodes");
    let line = format!("{file} describes {reached} of {known}, and holds no keys, values or secrets");
    raftkv_wire::sentence(&line) + "\n"
}

/// Names the nodes that are missing in the archive.
fn verdict(nodes: &[NodeFacts]) -> Exit {
    for NodeFacts { seen, .. } in nodes {
        if let Err(error) = &seen.status {
            let name = seen.id.map_or_else(String::new, |id| format!("node {id} at "));
            print_error(&format!("{name}{} did not answer: {}", seen.address, error.why()));
        }
    }
    if nodes.iter().any(|node| is_denied(&node.report)) {
        print_error("the archive lacks the logs and the settings of the nodes, because they need the role root");
    }
    if nodes.iter().any(|node| node.seen.status.is_ok()) {
        return Exit::Done;
    }
    if nodes.iter().any(|node| node.seen.status.as_ref().is_err_and(Error::is_login_refusal)) {
        print_error("the nodes demand a login; use --user root");
        return Exit::Refused;
    }
    let is_refused = nodes.iter().any(|node| node.seen.status.as_ref().is_err_and(Error::is_denial));
    if is_refused { Exit::Refused } else { Exit::Unreachable }
}

fn is_denied<T>(answer: &Result<T, Error>) -> bool {
    answer.as_ref().is_err_and(|error| error.is(raftkv_api::ErrorCode::PermissionDenied))
}

// ---- the requests --------------------------------------------------------------------------------------------

/// A node, and its answers.
struct NodeFacts {
    seen: Seen,
    latency: Result<Latency, Error>,
    slow: Result<SlowList, Error>,
    storage: Result<StoredData, Error>,
    report: Result<Report, Error>,
}

/// Sends all requests to all nodes at the same time. So a node that hangs can't keep the others out of the archive.
fn collect(servers: &ServerList, limit: Duration, interrupt: &Interrupt) -> Vec<NodeFacts> {
    let until = Instant::now() + limit;
    let client = |timeout, dial_timeout| {
        let interrupt = Some(interrupt.flag());
        let settings = ClientSettings { timeout, dial_timeout, interrupt, ..ClientSettings::default() };
        servers.client(settings)
    };
    let cluster_status = client(limit, limit / SEARCH_PART).cluster_status();
    let left = until.saturating_duration_since(Instant::now());
    let client = &client(left, left);
    std::thread::scope(|scope| {
        let ask = |seen: &Seen| {
            // An error: the node did not even send its status.
            let reached = seen.status.as_ref().map(|_| seen.address.clone()).map_err(Clone::clone);
            let [first, second, third, fourth] = [reached.clone(), reached.clone(), reached.clone(), reached];
            let latency = scope.spawn(move || client.latency(&first?));
            let storage = scope.spawn(move || client.storage(&second?));
            let report = scope.spawn(move || client.report(&third?));
            let slow = scope.spawn(move || client.slow(&fourth?));
            (latency, storage, report, slow)
        };
        let asked: Vec<_> = cluster_status.nodes.into_iter().map(|seen| (ask(&seen), seen)).collect();
        let calm = "asking a node does not panic";
        let answered = asked.into_iter().map(|((latency, storage, report, slow), seen)| NodeFacts {
            seen: Seen { status: seen.status.map_err(without_answer), ..seen },
            latency: latency.join().expect(calm).map_err(without_answer),
            slow: slow.join().expect(calm).map(without_keys).map_err(without_answer),
            storage: storage.join().expect(calm).map_err(without_answer),
            report: report.join().expect(calm).map_err(without_answer),
        });
        answered.collect()
    })
}

/// The names of users go too, because a home often has the name of its user.
fn without_keys(mut list: SlowList) -> SlowList {
    for slow in &mut list.requests {
        slow.key = None;
        slow.is_key_cut = false;
        slow.user = None;
    }
    for share in list.shares.iter_mut().chain(list.peak_shares.iter_mut().map(|peak| &mut peak.share)) {
        share.user = None;
    }
    list
}

/// Removes the description of an answer that does not fit the request. It could contain anything, also a value.
fn without_answer(error: Error) -> Error {
    match error {
        Error::BadAnswer { address, .. } => Error::BadAnswer { address, why: "the answer is not shown".to_string() },
        error => error,
    }
}

// ---- the files -----------------------------------------------------------------------------------------------

/// The name of a file below [`FOLDER`], and its text.
type Entry = (String, String);

/// The first line of the file says when it was made.
const README: &str = "
This archive describes a raftkv cluster, for help with a problem. It holds no keys, no values and no secrets.
It names hosts, addresses and directories.

cluster.txt              all nodes, as raftkv status shows them
client.txt               the machine on which raftkv support ran
nodeN/status.json        the role, the log, the peers and the problems of node N
nodeN/latency.json       how long each stage of a request takes
nodeN/slow.json          the slow requests, their causes and the largest shares, without keys and users
nodeN/storage.json       the last snapshot and backup, and the size of the log, the data and the disk
nodeN/report.txt         the version and the settings of the node, and facts about its machine
nodeN/log.txt            the last lines of its log
nodeN/missing.txt        why some of these files are missing
nodeN/unreachable.txt    why all of them are missing
";

/// All files in a fixed order: first those about the cluster, then the nodes by their ids.
fn entries(nodes: &[NodeFacts], now: SystemTime) -> Vec<Entry> {
    let cluster_status = ClusterStatus { nodes: nodes.iter().map(|node| node.seen.clone()).collect() };
    let stored = Stored {
        nodes: nodes.iter().map(|node| (&node.seen, node.storage.clone().ok())).collect(),
        is_denied: nodes.iter().any(|node| is_denied(&node.storage)),
    };
    let folder = std::env::current_dir().ok();
    let mut client = vec![("program".to_string(), crate::VERSION.to_string())];
    client.extend(machine::facts(folder.as_deref()));
    let mut entries = vec![
        ("README.txt".to_string(), format!("Made at {}\n{README}", Style::Pipe.date(unix_ms(now)))),
        (
            "cluster.txt".to_string(),
            status::table(&cluster_status, None, Style::Pipe) + &stored.lines(now, Style::Pipe),
        ),
        ("client.txt".to_string(), facts_text(&client)),
    ];
    let mut nameless = 1..;
    for node in nodes {
        let folder = match node.seen.id {
            Some(id) => format!("node{id}"),
            None => format!("unknown{}", nameless.next().expect("numbers don't end")),
        };
        entries.extend(node.entries().into_iter().map(|(name, text)| (format!("{folder}/{name}"), text)));
    }
    entries
}

impl NodeFacts {
    fn entries(&self) -> Vec<(&'static str, String)> {
        let NodeFacts { seen: Seen { address, status, .. }, latency, slow, storage, report } = self;
        let status = match status {
            Ok(status) => status,
            Err(error) => {
                let why = raftkv_wire::sentence(&format!("{address}: {}", error.why()));
                return vec![("unreachable.txt", why + "\n")];
            }
        };
        let mut shown_status = status_json(status);
        if is_denied(storage) {
            mark_withheld(&mut shown_status);
        }
        let latency_json = |latency: &Latency| json!({ "id": latency.id.get(), "stages": stages_json(latency) });
        let files = [
            ("status.json", Ok(json_text(&shown_status))),
            ("latency.json", latency.as_ref().map(|latency| json_text(&latency_json(latency)))),
            ("slow.json", slow.as_ref().map(|slow| json_text(&slow_json(slow)))),
            ("storage.json", storage.as_ref().map(|storage| json_text(&storage_json(storage)))),
            ("report.txt", report.as_ref().map(|report| facts_text(&report.facts))),
            ("log.txt", report.as_ref().map(|report| log_text(&report.log))),
        ];
        let mut missing = String::new();
        let mut entries = Vec::new();
        for (name, text) in files {
            match text {
                Ok(text) => entries.push((name, text)),
                Err(error) => missing.push_str(&format!("{name}: {}\n", raftkv_wire::sentence(&error.why()))),
            }
        }
        if !missing.is_empty() {
            entries.push(("missing.txt", missing));
        }
        entries
    }
}

fn json_text(value: &Value) -> String {
    format!("{value:#}\n")
}

fn facts_text(facts: &[Fact]) -> String {
    facts.iter().map(|(name, value)| raftkv_wire::sentence(&format!("{name}: {value}")) + "\n").collect()
}

fn log_text(lines: &[String]) -> String {
    if lines.is_empty() {
        return "the program that runs this node keeps its log to itself\n".to_string();
    }
    lines.iter().map(|line| raftkv_wire::sentence(line) + "\n").collect()
}

/// Packs the files. Every system can open a .tar.gz archive.
fn archive(entries: &[Entry], now: SystemTime) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    for (name, text) in entries {
        let mut header = tar::Header::new_ustar();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(unix_ms(now) / 1000);
        archive.append_data(&mut header, format!("{FOLDER}/{name}"), text.as_bytes())?;
    }
    archive.into_inner()?.finish()
}

#[cfg(test)]
mod tests {
    use raftkv_api as api;
    use raftkv_api::ErrorCode;
    use raftkv_base::{NodeId, Role};

    use super::*;
    use crate::cluster::status::tests::{node, silent};

    fn refused<T>() -> Result<T, Error> {
        Err(Error::Refused(api::Error::new(ErrorCode::BadFrame, "no operation that this version knows")))
    }

    #[test]
    fn each_node_has_its_files_in_a_fixed_order_and_each_missing_file_has_a_reason() {
        let latency = Latency { id: NodeId::new(1).unwrap(), stages: Vec::new() };
        let report = {
            let mut report = Report::default();
            report.facts = vec![("cores".into(), "2".into())];
            report.log = vec!["one".into(), "t\nwo".into()];
            report
        };
        let old = |seen| NodeFacts { seen, latency: refused(), slow: refused(), storage: refused(), report: refused() };
        let new = NodeFacts {
            latency: Ok(latency),
            slow: Ok(SlowList::new(NodeId::new(1).unwrap(), None, Vec::new())),
            storage: Ok(StoredData::default()),
            report: Ok(report),
            ..old(node(1, Role::Leader, 4))
        };
        let nodes = [new, old(node(2, Role::Follower, 4)), old(silent(3)), old(Seen { id: None, ..silent(3) })];
        let entries = entries(&nodes, SystemTime::now());
        let names: Vec<&str> = entries.iter().map(|(name, _)| name.as_str()).collect();
        let expected = "README.txt cluster.txt client.txt node1/status.json node1/latency.json node1/slow.json \
                        node1/storage.json node1/report.txt node1/log.txt node2/status.json node2/missing.txt \
                        node3/unreachable.txt unknown1/unreachable.txt";
        assert_eq!(names.join(" "), expected);
        let text = |name: &str| entries.iter().find(|(entry, _)| entry == name).map(|(_, text)| text.as_str()).unwrap();
        assert_eq!(text("node1/report.txt"), "cores: 2\n");
        assert_eq!(text("node1/log.txt"), "one\nt wo\n");
        assert_eq!(text("node3/unreachable.txt"), "c:1: connection refused\n");
        let reasons: Vec<&str> = text("node2/missing.txt").lines().collect();
        assert_eq!(reasons.len(), 5);
        assert_eq!(reasons[0], "latency.json: no operation that this version knows");
        assert!(text("cluster.txt").contains("last backup: none that these nodes know of"));
        for name in ["cluster.txt", "client.txt", "nodeN/status.json", "nodeN/log.txt", "nodeN/missing.txt"] {
            assert!(text("README.txt").contains(name), "{name} is not described");
        }
    }

    #[test]
    fn an_error_does_not_quote_an_answer() {
        let error = Error::BadAnswer { address: "c:1".to_string(), why: "its answer is a value: secret".to_string() };
        let error = without_answer(error);
        assert!(!error.message().contains("secret") && !error.why().contains("secret"), "{error}");
        assert!(error.message().contains("c:1"), "{error}");
    }

    #[test]
    fn the_same_facts_make_the_same_archive() {
        let entries = [("a.txt".to_string(), "a\n".to_string()), ("b/c.txt".to_string(), String::new())];
        let now = SystemTime::now();
        let bytes = archive(&entries, now).unwrap();
        assert_eq!(bytes, archive(&entries, now).unwrap());
        let mut unpacked = tar::Archive::new(flate2::read::GzDecoder::new(&bytes[..]));
        let names = unpacked.entries().unwrap().map(|entry| {
            let entry = entry.unwrap();
            (entry.path().unwrap().display().to_string(), entry.header().mode().unwrap())
        });
        let expected = [("raftkv-support/a.txt".to_string(), 0o600), ("raftkv-support/b/c.txt".to_string(), 0o600)];
        assert_eq!(names.collect::<Vec<_>>(), expected);
    }
}
