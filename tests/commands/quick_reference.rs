//! Each cell of the manual's quick reference does its task.

use crate::common::require;
use crate::common::site::Site;

const PAGE: &str = include_str!("../../src/manual/quick-reference.md");

/// A command that shows the effect of the task, or nothing for the cell's own output; and a part of that output.
fn proof_of(task: &str) -> (&'static str, &'static str) {
    match task {
        "write" => ("raftkv export", "PUT app/k v"),
        "read" => ("", "v"),
        "list" | "watch" => ("", "app/"),
        "history" => ("", "anonymous"),
        "delete" => ("raftkv get --json app/k", r#""found":false"#),
        "write if absent" => ("raftkv get --json k", r#""value":"v","version":1"#),
        "write with a TTL" => ("raftkv expiry --json t", "left_ms"),
        "count" => ("raftkv export", "PUT n 1"),
        "backup" => ("raftkv verify monday.*", "intact"),
        "lock" | "elect a leader" | "status" => ("", ""),
        "undo ten minutes" => ("raftkv list --json app/", r#""keys":[]"#),
        _ => panic!("the task {task:?} has no proof"),
    }
}

/// A watch never ends, so the script writes until the watch has printed a change.
fn until_first_change(watch: &str) -> String {
    format!(
        "timeout 60 {watch} > changes & until grep app/new changes; do raftkv put app/new 1 > /dev/null || exit; kill -0 $! || exit; done; kill $!"
    )
}

fn run_column(column: usize) {
    let site = Site::prepare(1).start(&[]);
    let local = |text: &str| {
        text.replace("127.0.0.1:8001", &site.http(1)).replace("-p 5001", &format!("-p {}", site.cluster.ports[0]))
    };
    let (introduction, rest) = PAGE.split_once("\n\n|").expect("a table follows the introduction");
    let setup = Vec::from_iter(introduction.split('`').skip(1).step_by(2)).join("\n");
    let mut rows = rest
        .lines()
        .take_while(|line| !line.is_empty())
        .map(|line| Vec::from_iter(line.trim_start_matches('|').split('|').map(|cell| cell.trim().trim_matches('`'))));
    let program =
        rows.next().expect("the table has a head")[column].replace("curl", "curl --fail --silent --noproxy '*'");
    let program = program.replace("redis-cli", "stdbuf -oL redis-cli -e").replace("raftkv", "\"$RAFTKV\"");
    for row in rows.skip(1).filter(|row| !row[column].is_empty()) {
        let (task, command) = (row[0], format!("{program} {}", row[column]));
        let command = match task {
            "watch" => until_first_change(&command),
            "write if absent" => format!("{command}; {command} || true"),
            // The cluster is younger than ten minutes, and nobody answers the question.
            "undo ten minutes" => command.replace("10m", "0 --yes"),
            _ => command,
        };
        let output = site.succeed(&local(&format!("{setup}\n{command}")));
        let (proof, expected) = proof_of(task);
        let shown = if proof.is_empty() { output } else { site.succeed(proof) };
        assert!(!shown.is_empty() && shown.contains(expected), "{command}: {shown}");
    }
}

#[test]
fn the_commands_of_raftkv_work() {
    run_column(1);
}

#[test]
fn the_commands_of_curl_work() {
    require!("curl");
    run_column(2);
}

#[test]
fn the_commands_of_redis_cli_work() {
    require!("redis-cli");
    run_column(3);
}

#[test]
fn the_commands_of_etcdctl_work() {
    require!("etcdctl");
    run_column(4);
}
