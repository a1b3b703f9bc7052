//! Generates the end of the manual's page `messages` from the table of the crate `health`.

use raftkv::api::health::Severity;
use raftkv_health::{Consequence, KindRow, ProblemKind};

use crate::generated_code::assert_checked_in;

const PAGE: &str = "src/manual/messages.md";

const PROBLEMS: &str = "
### Problems

Each problem fails `raftkv status --check` and `raftkv scrub`, unless the table says otherwise. A node counts its own problems in the
metric `raftkv_problems`. These problems are not in a node's own list:

- The leader's `member list` shows `member_down` and `join_blocked`. In the metrics, `raftkv_peer_up` shows a member that is down.
- Only `status --check` finds the problems from `unreachable` to `unchecked`. In the metrics, `raftkv_has_leader` shows a missing leader.

| code | severity | meaning | next step | further effects |
|---|---|---|---|---|
";

const NOTICES: &str = "
### Notices

A notice is no fault of a node. It fails no check and no probe, and does not count in `raftkv_problems`.

| code | meaning | next step |
|---|---|---|
";

fn effect(consequence: &Consequence) -> &'static str {
    match consequence {
        Consequence::BlocksStop => "`--safe-to-stop` does not count on the member",
        Consequence::Unready | Consequence::Incomplete => "`/ready` and `/readyz` fail",
        Consequence::NoVote => "etcd's health checks fail",
        Consequence::NoProgress => "`/readyz` and etcd's health checks fail",
        Consequence::NoSpaceAlarm => "the alarm `NOSPACE`; `/ready?write` fails",
        Consequence::CorruptAlarm => "the alarm `CORRUPT`; `/readyz` fails",
        Consequence::PassesScrub => "`scrub` passes",
        Consequence::AwaitedByCheck => "`--check` waits 2 s for its end",
    }
}

#[test]
fn the_list_of_problems_matches_the_code() {
    let (mut problems, mut notices) = (PROBLEMS.to_string(), NOTICES.to_string());
    for KindRow { code, severity, consequences, meaning, next_step, .. } in
        ProblemKind::ALL.iter().map(|kind| kind.row())
    {
        if *severity == Severity::Notice {
            notices += &format!("| `{code}` | {meaning} | {next_step} |\n");
        } else {
            let effects = Vec::from_iter(consequences.iter().map(effect)).join("; ");
            problems += &format!("| `{code}` | {} | {meaning} | {next_step} | {effects} |\n", severity.as_str());
        }
    }
    let page = std::fs::read_to_string(PAGE).unwrap();
    let (written_by_hand, _) = page.split_once("\n### Problems\n").unwrap();
    assert_checked_in(PAGE, [written_by_hand, &problems, &notices].concat().as_bytes());
}
