//! The tables of the README and the manual agree with the code.

use std::time::Duration;

use raftkv::api::{Applied, ErrorCode};
use raftkv::base::limits;

const README: &str = include_str!("../../README.md");
const LINES: &str = include_str!("../../src/manual/lines.md");
const LIMITS: &str = include_str!("../../src/manual/limits.md");
const DATA: &str = include_str!("../../src/manual/data.md");
const BACKUPS: &str = include_str!("../../src/manual/backups.md");
const COMMANDS: &str = include_str!("../../src/manual/commands.md");
const MEMBERS: &str = include_str!("../../src/manual/members.md");
const KIB: u64 = 1024;
const MIB: u64 = 1024 * KIB;

/// The cells of the first table under `heading`, without the table's head.
fn rows(page: &'static str, heading: &str) -> Vec<Vec<&'static str>> {
    let (_, section) = page.split_once(&format!("# {heading}\n")).expect("the page has the heading");
    let section = section.split("\n## ").next().unwrap_or_default();
    let lines = section.lines().filter(|line| line.starts_with('|')).skip(2);
    lines.map(|line| line.trim_matches('|').split('|').map(str::trim).collect()).collect()
}

#[test]
fn the_table_of_error_codes_is_the_codes() {
    let rows = rows(LINES, "Error codes");
    assert_eq!(rows.len(), ErrorCode::ALL.len());
    for (row, code) in rows.iter().zip(ErrorCode::ALL) {
        assert_eq!(row[0], format!("`{code}`"));
        assert_eq!(row[1], (*code as u32).to_string(), "{code}");
        assert_eq!(row[2].starts_with("no"), code.applied() == Applied::No, "{code}: {}", row[2]);
        assert_eq!(row[3].starts_with("yes"), code.worth_a_retry(), "{code}: {}", row[3]);
    }
}

fn bytes(count: u64) -> String {
    match count {
        count if count % MIB == 0 => format!("{} MiB", count / MIB),
        count => format!("{} KiB", count / KIB),
    }
}

fn count(count: usize) -> String {
    match count {
        0..1000 => count.to_string(),
        _ => format!("{},{:03}", self::count(count / 1000), count % 1000),
    }
}

fn seconds(duration: Duration) -> String {
    format!("{} s", duration.as_secs())
}

#[test]
fn the_table_of_limits_is_the_limits() {
    let rows = rows(LIMITS, "Limits");
    let hello = format!("{}, {}", seconds(limits::HELLO_DEADLINE), bytes(limits::HELLO_BYTES_MAX as u64));
    let writes = format!("{} writes, {}", count(limits::WRITES_MAX), bytes(limits::WRITES_BYTES_MAX as u64));
    let expected = [
        ("key", bytes(limits::KEY_BYTES_MAX as u64)),
        ("value", bytes(limits::VALUE_BYTES_MAX as u64)),
        ("frame", bytes(limits::FRAME_BYTES_MAX as u64)),
        ("list of writes in one request", writes),
        ("keys that a transaction or the delete of a range touches", count(limits::TRANSACTION_KEYS_MAX)),
        ("keys and values in a transaction", bytes(limits::TRANSACTION_BYTES_MAX as u64)),
        ("stored values that a transaction replaces or deletes", bytes(limits::TRANSACTION_REPLACED_BYTES_MAX as u64)),
        ("keys and values that a transaction reads", bytes(limits::TRANSACTION_ANSWER_BYTES_MAX as u64)),
        ("keys that one log entry touches", count(limits::ENVELOPE_OPERATIONS_MAX)),
        ("history", format!("{}, {}", bytes(limits::HISTORY_BYTES), seconds(limits::HISTORY_AGE))),
        ("sessions", format!("{}, with {}", count(limits::SESSIONS_MAX), bytes(limits::SESSIONS_BYTES_MAX as u64))),
        (
            "unconfirmed results of a session",
            format!("{}, {}", count(limits::SESSION_RESULTS_MAX), bytes(limits::SESSION_BYTES_MAX as u64)),
        ),
        ("time to live", [limits::TTL_MIN, limits::TTL_MAX].map(raftkv::base::time_text).join(" to ")),
        ("leases", count(limits::LEASES_MAX)),
        ("keys that expire in one revision", count(limits::EXPIRED_KEYS_MAX)),
        ("name of a lock or an election", bytes(limits::LOCK_NAME_BYTES_MAX as u64)),
        ("time that a watch's poll in a frame waits for a change", seconds(limits::POLL_WAIT_MAX)),
        (
            "pages that one thread keeps for the [watchers of the same keys](watches.md#many-watchers-of-the-same-keys)",
            bytes(limits::SHARED_PAGES_BYTES_MAX as u64),
        ),
        ("watches in one [set](watches.md#many-watches-on-one-connection)", count(limits::WATCH_SET_WATCHES_MAX)),
        ("watches in all sets of a node", bytes(limits::WATCH_SETS_BYTES_MAX as u64)),
        ("keys in one answer", count(limits::RESULT_KEYS_MAX)),
        ("connections", count(limits::CONNECTIONS_MAX)),
        ("buffers of one connection", bytes(limits::CONNECTION_BUFFERED_BYTES_MAX as u64)),
        ("buffers of all connections", bytes(limits::BUFFERED_BYTES_MAX as u64)),
        ("requests in progress on one connection", count(limits::CONNECTION_REQUESTS_MAX)),
        ("requests in progress on all connections", count(limits::REQUESTS_MAX)),
        ("log entries that are appended but not committed", bytes(limits::UNCOMMITTED_BYTES_MAX as u64)),
        ("a peer's handshake", hello),
        ("time to complete a frame or line after its first byte", seconds(limits::FRAME_DEADLINE)),
        ("time that a client leaves its answers unread", seconds(limits::WRITE_DEADLINE)),
        ("time that a request waits for its answer", seconds(limits::REQUEST_TIMEOUT)),
        ("log entries in memory", bytes(limits::LOG_MEMORY_BYTES_MAX as u64)),
        ("keys and values", format!("{} % of the memory", limits::DATA_MEMORY_PERCENT)),
        ("images that clients read from one node", count(limits::IMAGES_MAX)),
        ("time that a request waits for a leader", seconds(limits::LEADER_AWAITED_MAX)),
        ("members of a cluster", count(limits::CLUSTER_MEMBERS_MAX)),
        (
            "unapplied commands that copy a value",
            (limits::UNAPPLIED_COPIES_BYTES_MAX / limits::VALUE_BYTES_MAX as u64).to_string(),
        ),
        ("answers that wait for the link to one follower", bytes(limits::LINK_QUEUE_BYTES_MAX as u64 / 2)),
        (
            "slow requests that a node keeps",
            format!("{}, with {} bytes", raftkv::api::SLOW_REQUESTS_MAX, raftkv::api::SLOW_KEY_BYTES_MAX),
        ),
        ("timelines in one trace", count(raftkv::api::TRACE_TIMELINES_MAX)),
        ("cluster name", format!("{} bytes", limits::CLUSTER_NAME_BYTES_MAX)),
        ("free space on the file system", bytes(limits::DISK_LOW_WATER_BYTES)),
    ];
    let gap = format!("{} above the backup", count(limits::RESTORE_REVISION_GAP as usize));
    assert!(BACKUPS.contains(&gap), "the page lacks {gap:?}");
    let needed = bytes(limits::DISK_LOW_WATER_BYTES + limits::SEGMENT_BYTES);
    assert!(LIMITS.contains(&format!("in addition to one segment: {needed}")), "the page lacks {needed:?}");
    assert!(DATA.contains(&format!("{needed} must be free")), "the page lacks {needed:?}");
    let new_node = limits::DISK_LOW_WATER_BYTES + (1 + limits::SEGMENTS_READY as u64) * limits::SEGMENT_BYTES;
    assert!(DATA.contains(&format!("A new node needs {}", bytes(new_node + MIB))), "with 1 MiB for the small files");
    for stated in [
        format!("within {} ms", limits::RESERVE_HELLO_DEADLINE.as_millis()),
        format!("The first frame of a connection has {}", seconds(limits::HELLO_DEADLINE)),
        format!("at most {}", bytes(limits::SMALL_CLIENT_BYTES as u64)),
        format!("for {} ms", limits::JAM_DEADLINE.as_millis()),
        format!("| the data take {} % of the limit |", limits::DATA_WARNING_PERCENT),
        format!("| a node uses {} % of its memory |", limits::MEMORY_SHORT_PERCENT),
        format!("| a node uses {} % of its memory, or", limits::MEMORY_FULL_PERCENT),
    ] {
        assert!(LIMITS.contains(&stated), "the page lacks {stated:?}");
    }
    for (what, limit) in &expected {
        let row = rows.iter().find(|row| row[0] == *what).unwrap_or_else(|| panic!("no row {what:?}"));
        assert!(row[1].starts_with(limit), "{what}: the manual says {:?}, the program {limit:?}", row[1]);
    }
    // The row for the longest line has a sentence in place of a number.
    assert_eq!(rows.len(), expected.len() + 1);
    assert!(DATA.contains(&format!("segments of {}", bytes(limits::SEGMENT_BYTES))));
}

/// The help about a command. Without one, the help about the program.
fn help(command: &[&str]) -> String {
    let mut raftkv = std::process::Command::new(env!("CARGO_BIN_EXE_raftkv"));
    let help = raftkv.arg("help").args(command).output().expect("raftkv runs");
    String::from_utf8(help.stdout).expect("the help is text")
}

fn commands_in(help: &str) -> Vec<&str> {
    let commands = help.lines().skip_while(|line| *line != "Commands:").skip(1).take_while(|line| !line.is_empty());
    // If an explanation has several lines, the later ones have a deeper indent.
    let commands = commands.filter_map(|line| line.strip_prefix("  ").filter(|rest| !rest.starts_with(' ')));
    commands.filter_map(|line| line.split(' ').next()).collect()
}

#[test]
fn the_tables_about_members_are_the_commands_and_their_options() {
    let about_members = help(&["member"]);
    let commands: Vec<&str> = commands_in(&about_members).into_iter().filter(|command| *command != "help").collect();
    let described: Vec<&str> = rows(MEMBERS, "Commands").into_iter().map(|row| row[0].trim_matches('`')).collect();
    assert!(commands.len() == described.len() && !commands.is_empty(), "{commands:?}: {described:?}");
    for command in commands {
        let help = help(&["member", command]);
        let usage = help.lines().find_map(|line| line.strip_prefix("Usage: ")).expect("the help shows the usage");
        let usage = usage.replace(" [OPTIONS]", "").replace(['<', '>'], "");
        assert!(described.contains(&usage.as_str()), "{usage:?} is not in {described:?}");
    }
    for row in rows(MEMBERS, "Options") {
        let [option, command] = [row[0], row[1]].map(|cell| cell.trim_matches('`'));
        let shown = option.split_once(' ').map_or(option.to_string(), |(name, value)| format!("{name} <{value}>"));
        let help = help(&command.split(' ').collect::<Vec<_>>());
        let is_shown = |line: &str| line.trim_start().strip_prefix(&shown).is_some_and(|rest| !rest.starts_with('-'));
        assert!(help.lines().any(is_shown), "raftkv help {command} lacks {shown}: {help}");
    }
}

#[test]
fn the_table_of_commands_names_every_command() {
    let help = help(&[]);
    let commands = commands_in(&help);
    assert!(commands.len() > 8, "{commands:?}");
    for command in commands {
        assert!(COMMANDS.contains(&format!("| `raftkv {command}")), "the manual lacks {command}");
    }
}

#[test]
fn the_readme_lists_every_page_and_every_link_leads_somewhere() {
    let mut pages: Vec<(String, &str, &str)> = vec![("README.md".into(), "", README)];
    for page in raftkv::manual::PAGES {
        assert!(README.contains(&format!("| [{0}](src/manual/{0}.md) |", page.name)), "{}", page.name);
        pages.push((format!("{}.md", page.name), "src/manual/", page.text));
    }
    let files = std::fs::read_dir("src/manual").expect("the folder is there").map(|file| file.unwrap().path());
    let files = files.filter(|path| path.extension().is_some_and(|ending| ending == "md")).count();
    assert_eq!(files, raftkv::manual::PAGES.len(), "a file of src/manual is not in PAGES");
    for (name, folder, text) in &pages {
        for link in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            if link.starts_with("https://") {
                continue;
            }
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let path = if file.is_empty() { format!("{folder}{name}") } else { format!("{folder}{file}") };
            let target = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{name}: {link}: {error}"));
            let has_anchor = target.lines().filter(|line| line.starts_with('#')).any(|line| slug(line) == anchor);
            assert!(anchor.is_empty() || has_anchor, "{name}: {link} names no heading");
        }
    }
}

/// The anchor of a heading, as code hosts and rustdoc make it.
fn slug(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase();
    text.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_')).collect::<String>().replace(' ', "-")
}
