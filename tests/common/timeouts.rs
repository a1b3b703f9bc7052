//! Chooses the election timeout of a test's nodes.
//!
//! Several tests share few cores, so a node may get no core for longer than the default of 150 ms. The others then elect a new
//! leader, and a test that has kept the old one fails although the product is correct. So most clusters get a longer timeout.
//! A killed leader is still replaced soon, because its connections break.

use super::test_name;

pub const STEADY: [&str; 4] = ["--election-timeout-min-ms", "1000", "--election-timeout-max-ms", "1300"];

/// These tests keep the timeouts that users get, as does the whole program `faults`. Each text is a part of a test's name.
/// A test of the repository checks that these tests exist.
pub const WITH_DEFAULT_TIMEOUTS: &[&str] = &[
    // Failovers. A planned hand-over is none: it fails no request only if no disk stalls for an election timeout.
    "kills::",
    "requests_wait_for_the_next_leader",
    "the_follower_of_a_frozen_leader",
    "sentinels::",
    "redis_stops::",
    "while_leaders_are_killed",
    "although_the_leader_is_killed",
    "a_watcher_leaves_a_frozen_node",
    "while_watches_join_late_and_nodes_fail",
    "after_the_death_of_the_leader",
    "a_revert_outlasts_its_leader",
    "a_follower_shows_the_crash_of_its_leader",
    "as_the_master_and_tells_of_the_next_one",
    "patroni::",
    // Leases and locks.
    "expiry::",
    "keep_alives::",
    "leases::",
    "lock_command::",
    "locks::",
    // One test for each protocol. The failovers above use frames, and the protocol of Redis.
    "a_follower_answers_all_lines",
    "the_leader_answers_the_originals_commands",
    "curl_reads_and_writes_keys_under_conditions",
    "the_watches_of_one_stream_outlast_a_leader",
    "a_node_without_its_peers_sends_the_calls_and_watches_of_go_elsewhere",
    "all_protocols_work_inside_tls",
];

/// The options for the nodes of the running test, unless it chooses a timeout itself. A single node leads at once.
pub fn election_options(nodes: usize) -> &'static [&'static str] {
    let test = test_name();
    let is_listed = WITH_DEFAULT_TIMEOUTS.iter().any(|part| test.contains(part));
    if nodes == 1 || is_listed || env!("CARGO_CRATE_NAME") == "faults" { &[] } else { &STEADY }
}
