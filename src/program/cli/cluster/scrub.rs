//! `raftkv scrub`: makes all nodes check their logs and snapshots for damage, and waits for the results.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use clap::Args;
use raftkv_api::health::ProblemReport;
use raftkv_api::{ErrorCode, Status};
use raftkv_base::counted;
use raftkv_client::{Client, Error, Seen};
use raftkv_health::{Consequence, ProblemKind, reports_of};
use serde_json::json;

use crate::arguments::client::AllNodesArgs;
use crate::output::readable::Style;
use crate::output::{emit, emit_json, print_error};
use crate::{Exit, output};

/// Pause between two requests for the progress of a node.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// Makes all nodes check their logs and snapshots for damage, and waits for the results
#[derive(Args, Debug)]
#[command(after_help = "\
Each node also checks its disk once a day by itself (raftkv node --scrub-hours). A node with damaged entries fetches \
them from the other nodes while it runs; raftkv status shows the progress. It replaces a damaged snapshot by a new one, \
at the latest 30 s after the next write.

Examples:
  raftkv scrub
  raftkv scrub --server 10.0.0.1:5001 --json

Exit status: 0 no damage and no problems, 1 refused, damage found or a node has problems, 3 a node can't be reached or did not \
finish in time.")]
pub struct ScrubArgs {
    #[command(flatten)]
    nodes: AllNodesArgs,
}

/// A node, and its status when it began its check.
struct NodeScrub {
    address: String,
    answer: Result<Status, Error>,
}

struct ScrubResult {
    status: Status,
    /// The number of damaged locations that this check has found.
    damaged: u64,
    problems: Vec<ProblemReport>,
}

/// Why a node has given no result.
enum ScrubFailure {
    Request(Error),
    /// The node has begun its check.
    Unfinished(String),
}

pub fn run(args: ScrubArgs) -> Exit {
    let (mut client, until) = args.nodes.begin();
    pass(&mut client, until, args.nodes.json)
}

/// Makes all nodes that `client` finds check their logs, and prints the results.
pub fn pass(client: &mut Client, until: Option<Instant>, json: bool) -> Exit {
    let cluster_status = client.cluster_status();
    // All nodes begin before this function waits for the first one: they have different disks.
    let ask = |Seen { address, status, .. }: Seen| {
        let answer = status.and_then(|_| client.scrub(&address));
        NodeScrub { address, answer }
    };
    let asked: Vec<NodeScrub> = cluster_status.nodes.into_iter().map(ask).collect();
    let client = &*client;
    let of_failures = if json { Style::Pipe } else { Style::for_stderr() };
    let report = |asked: &NodeScrub| match finish(client, asked, until, of_failures) {
        Ok((status, damaged)) => {
            let mut problems = reports_of(&status, client.storage(&asked.address).ok().as_ref());
            problems.retain(|problem| !problem.is_notice());
            say(json, asked, &ScrubResult { status, damaged, problems })
        }
        Err(failure) => fail(json, asked, failure),
    };
    asked.iter().map(report).max().unwrap_or(Exit::Usage)
}

/// Waits until the node has finished its check. Returns its status, and the number of damaged locations that it found.
fn finish(
    client: &Client,
    asked: &NodeScrub,
    until: Option<Instant>,
    style: Style,
) -> Result<(Status, u64), ScrubFailure> {
    let before = asked.answer.clone().map_err(ScrubFailure::Request)?;
    let unfinished = |why| Err(ScrubFailure::Unfinished(why));
    loop {
        let status = match client.status(&asked.address) {
            Ok(status) => status,
            Err(error) if error.is_denial() => return Err(ScrubFailure::Request(error)),
            Err(error) => return unfinished(error.why()),
        };
        if status.uptime < before.uptime {
            return unfinished(format!("node {} restarted during its check; run the command again", status.id));
        }
        if status.scrub.passes > before.scrub.passes {
            let damaged = status.scrub.damaged.saturating_sub(before.scrub.damaged);
            return Ok((status, damaged));
        }
        if until.is_some_and(|until| Instant::now() >= until) {
            let [done, total] = [status.scrub.bytes_done, status.scrub.bytes_total].map(|bytes| style.size(bytes));
            return unfinished(format!("node {} has checked {done} of {total}, and continues by itself", status.id));
        }
        let interrupt = client.settings().interrupt.as_ref();
        if interrupt.is_some_and(|interrupt| interrupt.load(Ordering::Relaxed)) {
            return unfinished(format!("interrupted; node {} continues its check by itself", status.id));
        }
        std::thread::sleep(LOOK_AGAIN);
    }
}

fn say(json: bool, asked: &NodeScrub, result: &ScrubResult) -> Exit {
    let ScrubResult { status, damaged, problems } = result;
    let messages = Vec::from_iter(problems.iter().map(|problem| &problem.message));
    let said = if json {
        emit_json(&json!({
            "id": status.id.get(),
            "address": asked.address,
            "bytes_read": status.scrub.bytes_total,
            "damaged": damaged,
            "problems": messages,
        }))
    } else {
        messages.iter().for_each(|message| print_error(&format!("node {}: {message}", status.id)));
        emit(result.line(Style::for_stdout()).as_bytes())
    };
    said.max(result.verdict())
}

impl ScrubResult {
    fn line(&self, style: Style) -> String {
        let damage = match (self.damaged, self.problems.len()) {
            (0, 0) => "no damage".to_string(),
            (0, problems) => format!("no new damage, but {}", counted(problems as u64, "problem", "problems")),
            (damaged, _) => format!("damage in {}", counted(damaged, "place", "places")),
        };
        format!("node {}: {} read, {damage}\n", self.status.id, style.exact_size(self.status.scrub.bytes_total))
    }

    /// The problems count, too. A check does not report known damage again, such as an entry without any intact copy.
    fn verdict(&self) -> Exit {
        let passes = |problem: &ProblemReport| {
            ProblemKind::from_code(&problem.code).is_some_and(|kind| kind.has(Consequence::PassesScrub))
        };
        if self.damaged == 0 && self.problems.iter().all(passes) { Exit::Done } else { Exit::Refused }
    }
}

fn fail(json: bool, asked: &NodeScrub, failure: ScrubFailure) -> Exit {
    let (mut object, why) = match &failure {
        ScrubFailure::Request(error) => (output::error_json(error), error.why()),
        ScrubFailure::Unfinished(why) => (json!({ "error": { "code": "timeout", "message": why } }), why.clone()),
    };
    if json {
        if let Ok(status) = &asked.answer {
            object["id"] = json!(status.id.get());
        }
        object["address"] = json!(asked.address);
        emit_json(&object);
    } else {
        print_error(&format!("{}: {why}", asked.address));
    }
    match failure {
        ScrubFailure::Request(error) if error.is_denial() || error.is(ErrorCode::RateLimited) => Exit::Refused,
        _ => Exit::Unreachable,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::status::tests::status;

    #[test]
    fn a_pass_that_finds_nothing_new_on_a_node_with_problems_is_no_success() {
        let mut result = ScrubResult { status: status(1), damaged: 0, problems: Vec::new() };
        result.status.scrub.bytes_total = 4096;
        assert_eq!(
            (result.line(Style::Pipe).as_str(), result.verdict()),
            ("node 1: 4096 bytes read, no damage\n", Exit::Done)
        );
        result.problems.push(ProblemKind::Overloaded.report(String::new()));
        assert_eq!(result.verdict(), Exit::Done);
        result.damaged = 1;
        assert_eq!(result.verdict(), Exit::Refused);
        assert!(result.line(Style::Pipe).ends_with("damage in 1 place\n"));
        result.damaged = 0;
        result.problems = vec![ProblemKind::EntryLost.report(String::new())];
        assert_eq!(result.verdict(), Exit::Refused);
        assert!(result.line(Style::Pipe).ends_with("no new damage, but 1 problem\n"));
    }
}
