//! Generates the end of the manual's page `messages` from the table of the crate `health`.

use std::collections::BTreeMap;

use raftkv::api::health::Severity;
use raftkv_health::{Consequence, KindRow, ProblemKind};

use crate::generated_code::assert_checked_in;

const PAGE: &str = "src/manual/messages.md";

const PROBLEMS: &str = "
### Problems

Each problem fails `raftkv status --check` and `raftkv scrub`, unless the last table says otherwise. A node counts its own problems in the
metric `raftkv_problems`. These problems are not in a node's own list:

- The leader's `member list` shows `member_down` and `join_blocked`. In the metrics, `raftkv_peer_up` shows a member that is down.
- Only `status --check` finds `unreachable`, `no_leader`, `lagging`, `no_member`, `mixed_clusters` and `unchecked`. In the metrics,
  `raftkv_has_leader` shows a missing leader.

The field `next_step` and the live page say what to do about each problem. These problems have the severity `critical`:

| code | meaning |
|---|---|
";

const WARNINGS: &str = "
All other problems have the severity `warning`. Each one explains itself in its message, and
[the source](../core/health/kinds.rs) defines their codes:

";

const EFFECTS: &str = "
Some problems have further effects:

| effect | codes |
|---|---|
";

const NOTICES: &str = "
### Notices

A notice is no fault of a node. It fails no check and no probe, and does not count in `raftkv_problems`.

| code | meaning |
|---|---|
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

/// One row for each effect, with the codes of the problems that have it.
fn effect_rows() -> String {
    let mut codes_by_effect: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for row in ProblemKind::ALL.iter().map(|kind| kind.row()).filter(|row| row.severity != Severity::Notice) {
        for consequence in row.consequences {
            codes_by_effect.entry(effect(consequence)).or_default().push(format!("`{}`", row.code));
        }
    }
    String::from_iter(codes_by_effect.iter().map(|(effect, codes)| format!("| {effect} | {} |\n", codes.join(", "))))
}

#[test]
fn the_list_of_problems_matches_the_code() {
    let [mut critical, mut notices] = [PROBLEMS, NOTICES].map(String::from);
    let mut warning_codes = Vec::new();
    for KindRow { code, severity, meaning, .. } in ProblemKind::ALL.iter().map(|kind| kind.row()) {
        match severity {
            Severity::Critical => critical += &format!("| `{code}` | {meaning} |\n"),
            Severity::Warning => warning_codes.push(format!("`{code}`")),
            Severity::Notice => notices += &format!("| `{code}` | {meaning} |\n"),
        }
    }
    let warnings = format!("{WARNINGS}{}.\n", warning_codes.join(", "));
    let page = std::fs::read_to_string(PAGE).unwrap();
    let (written_by_hand, _) = page.split_once("\n### Problems\n").unwrap();
    assert_checked_in(
        PAGE,
        [written_by_hand, &critical, &warnings, EFFECTS, &effect_rows(), &notices].concat().as_bytes(),
    );
}
