//! The checks of a node's options.

use clap::Parser;

use super::*;

#[derive(Parser)]
struct Wrapped {
    #[command(flatten)]
    node: NodeArgs,
}

fn parse(options: &str) -> NodeArgs {
    Wrapped::try_parse_from(std::iter::once("node").chain(options.split_whitespace())).unwrap().node
}

fn refusal(options: &str) -> String {
    parse(options).settings().expect_err("it should be refused").sentence
}

fn warnings(node: &NodeArgs) -> Vec<String> {
    node.settings().unwrap().warnings
}

#[test]
fn the_defaults_pass_their_own_check() {
    assert_eq!(warnings(&parse("--id 1")), [""; 0]);
    let node = parse("--id 2 --peer 3=localhost:5003 --peer 1=localhost:5001 --listen 127.0.0.1:5002");
    assert_eq!(warnings(&node), [""; 0]);
    let members: Vec<String> = node.members().iter().map(|(id, address)| format!("{id}={address}")).collect();
    assert_eq!(members, ["1=localhost:5001", "2=127.0.0.1:5002", "3=localhost:5003"]);
    assert_eq!(node.data_dir(), PathBuf::from("./data/node2"));
}

#[test]
fn buffers_above_half_of_the_memory_get_a_warning() {
    assert_eq!(warnings(&parse("--id 1 --memory-mib 256 --buffered-mib 128")), [""; 0]);
    let warned = warnings(&parse("--id 1 --memory-mib 256 --buffered-mib 129"));
    assert!(warned[0].starts_with("--buffered-mib 129 lets clients take more than half"), "{warned:?}");
}

#[test]
fn members_must_be_distinct_and_few() {
    assert!(refusal("--id 1 --peer 1=localhost:5002").contains("own id"));
    assert!(refusal("--id 1 --peer 2=127.0.0.1:5001").contains("own address"));
    assert!(refusal("--id 1 --peer 2=localhost:5001").contains("own address"));
    assert!(refusal("--id 1 --peer 2=localhost:2 --peer 2=localhost:3").contains("same id"));
    assert!(refusal("--id 1 --peer 2=localhost:2 --peer 3=localhost:2").contains("same address"));
    let seven: String = (2..=8).map(|id| format!(" --peer {id}=localhost:{id}")).collect();
    assert!(refusal(&format!("--id 1 {seven}")).contains("8 members, the limit is 7"));
    assert!(refusal("--id 1 --cluster=").contains("--cluster"));
}

#[test]
fn the_own_entry_is_no_further_member_and_names_a_node_that_listens_everywhere() {
    let all = "--peer 1=10.0.0.1:1 --peer 2=two:1 --peer 3=10.0.0.3:1";
    for (options, advertised, warning_count) in [
        ("--listen 0.0.0.0:1", "two:1", 0),
        ("--listen [::]:9", "two:1", 0),
        ("--listen 10.0.0.2:1", "10.0.0.2:1", 0),
        ("--listen 10.0.0.2:9 --advertise two:1", "two:1", 0),
        ("--listen 0.0.0.0:1 --advertise other:1", "other:1", 1),
    ] {
        let node = parse(&format!("--id 2 {all} {options}"));
        let settings = node.settings().unwrap();
        assert_eq!((settings.advertise.as_str(), settings.warnings.len()), (advertised, warning_count), "{options}");
        assert_eq!((settings.peers.len(), node.members().len()), (2, 3));
    }
    let seven: String = (1..=7).map(|id| format!(" --peer {id}=localhost:{id}")).collect();
    assert_eq!(warnings(&parse(&format!("--id 7 --listen 127.0.0.1:7 {seven}"))), [""; 0]);
    for (options, said) in [
        ("--id 1 --listen 10.0.0.2:1", "own id"),
        ("--id 2 --listen 10.0.0.2:9", "own id"),
        ("--id 2 --listen 0.0.0.0:1 --peer 2=other:1", "same id"),
        ("--id 4 --listen 10.0.0.2:1 --peer 4=two:1", "same address"),
        ("--id 4 --listen 0.0.0.0:1 --peer 4=0.0.0.0:1", "nobody can dial it"),
        ("--id 4 --listen 0.0.0.0:1", "--peer 4=HOST:1"),
    ] {
        assert!(refusal(&format!("{all} {options}")).contains(said), "{options}");
    }
}

#[test]
fn a_loopback_listen_with_peers_elsewhere_is_refused_by_the_options_name() {
    let refused = refusal("--id 1 --peer 2=10.0.0.2:5001");
    assert!(refused.contains("--listen 127.0.0.1:5001") && refused.contains("--advertise"), "{refused}");
    assert!(refusal("--id 1 --listen 0.0.0.0:5001 --peer 2=10.0.0.2:5001").contains("--advertise HOST:5001"));
    let elsewhere = parse("--id 1 --listen 0.0.0.0:1 --advertise a:1 --peer 2=b:1 --peer 3=c:1");
    assert_eq!(warnings(&elsewhere), [""; 0]);
}

#[test]
fn a_node_that_joins_must_be_reachable_like_a_node_with_peers() {
    let refused = refusal("--id 4 --join 10.0.0.1:5001");
    assert!(refused.contains("--join 10.0.0.1:5001 is on another machine"), "{refused}");
    assert!(refusal("--id 4 --listen 0.0.0.0:5001 --join 10.0.0.1:5001").contains("--advertise HOST:5001"));
    assert!(refusal("--id 4 --join 0.0.0.0:5002").contains("nobody can dial it"));
    let node = parse("--id 4 --join localhost:5002,localhost:5003 --join localhost:5001");
    assert_eq!(warnings(&node), [""; 0]);
    assert_eq!(node.more_settings().unwrap().join, ["localhost:5002", "localhost:5003", "localhost:5001"]);
}

#[test]
fn a_peer_whose_name_stands_for_this_machine_is_not_elsewhere() {
    assert_eq!(warnings(&parse("--id 1 --peer 2=127.1:5002 --peer 3=127.2:5002")), [""; 0]);
}

#[test]
fn timings_and_sizes_must_fit_together() {
    assert!(refusal("--id 1 --election-timeout-min-ms 300").contains("must be less than"));
    assert!(refusal("--id 1 --heartbeat-ms 76").contains("1 to 75"));
    assert!(refusal("--id 1 --heartbeat-ms 0").contains("--heartbeat-ms 0"));
    assert!(
        refusal("--id 1 --lease-reads on --lease-promise-ms 150").contains("less than --election-timeout-min-ms 150")
    );
    assert!(refusal("--id 1 --lease-reads on --lease-promise-ms 50").contains("more than --heartbeat-ms 50"));
    assert!(refusal("--id 1 --lease-reads on --lease-promise-ms 501").contains("use 1 to 500"));
    assert!(refusal("--id 1 --lease-reads on --lease-drift-percent 91").contains("use 0 to 90"));
    assert!(refusal("--id 1 --lease-drift-percent 91").contains("use 0 to 90"));
    let huge = u64::MAX;
    assert!(refusal(&format!("--id 1 --segment-mib {huge}")).contains(&format!("--segment-mib {huge} is out")));
    assert!(refusal(&format!("--id 1 --scrub-hours {huge}")).contains(&format!("--scrub-hours {huge} is out")));
    assert!(refusal("--id 1 --segment-mib 3").contains("use 4 to"));
    assert!(refusal("--id 1 --buffered-mib 47").contains("use 48 to"));
    assert!(refusal("--id 1 --data-mib 0").contains("--data-mib 0 is out of range; use 1 to"));
    assert!(refusal("--id 1 --memory-mib 63").contains("use 64 to"));
    assert!(refusal("--id 1 --memory-mib 64 --data-mib 65").contains("more than the memory of this node, 64 MiB"));
    assert!(refusal("--id 1 --requests-max 10").contains("--connection-requests-max 1024"));
}

#[test]
fn leases_are_off_by_default_and_follow_the_election_timeout() {
    let promise = |options: &str| {
        let node = parse(options);
        let min = Duration::from_millis(node.election_timeout_min_ms);
        node.leases().map(|leases| leases.promise(min).as_millis())
    };
    assert_eq!(promise("--id 1 --lease-reads on"), Some(120));
    let slow = "--id 1 --lease-reads on --election-timeout-max-ms 9000 --election-timeout-min-ms";
    assert_eq!(promise(&format!("{slow} 600")), Some(480));
    assert_eq!(promise(&format!("{slow} 3000")), Some(500));
    assert_eq!(promise("--id 1 --lease-reads on --lease-promise-ms 90"), Some(90));
    assert_eq!(promise("--id 1"), None);
    let rare = warnings(&parse(&format!("{slow} 3000 --heartbeat-ms 1000")));
    assert!(rare.iter().any(|warning| warning.contains("a lease of 450 ms runs out")), "{rare:?}");
}

#[test]
fn a_leader_priority_is_a_whole_number_and_zero_by_default() {
    let priority = |options| parse(options).more_settings().unwrap().leader_priority;
    assert_eq!([priority("--id 1"), priority("--id 1 --leader-priority 7")], [0, 7]);
    for wrong in ["-1", "high", "4294967296"] {
        let arguments = ["node", "--id", "1", &format!("--leader-priority={wrong}")];
        let error = Wrapped::try_parse_from(arguments).map(|_| ()).unwrap_err().to_string();
        assert!(error.contains("from 0 to 4294967295"), "{error}");
    }
}

#[test]
fn the_error_for_a_text_that_is_no_number_names_the_range() {
    let numbers = ["segment-mib", "heartbeat-ms", "connections-max", "scrub-hours", "buffered-mib"];
    for (option, range) in numbers.iter().zip(["4 to 1024", "1 to 30000", "1 to 1000000", "0 to 8760", "48 to "]) {
        for wrong in ["x", "1.5", "99999999999999999999", ""] {
            let arguments = ["node", "--id", "1", &format!("--{option}={wrong}")];
            let error = Wrapped::try_parse_from(arguments).map(|_| ()).unwrap_err().to_string();
            assert!(error.contains(option) && error.contains(&format!("from {range}")), "{error}");
        }
    }
}

#[test]
fn more_operations_than_a_transaction_holds_get_a_warning_and_the_limit() {
    let args = parse("--id 1 --max-txn-ops 10000");
    assert_eq!(args.more_settings().unwrap().call_limits.txn_operations_max, 4096);
    assert!(warnings(&args)[0].contains("10000 counts as 4096"));
    assert!(parse("--id 1 --max-txn-ops 0").settings().unwrap_err().sentence.contains("use 1 to 4096"));
}

#[test]
fn with_a_suffix_all_members_need_it_and_the_peers_replace_a_foreign_address_to_join() {
    let own = "--id 1 --listen 0.0.0.0:1 --peer-suffix kv.test --peer 1=a.kv.test:1";
    assert!(refusal(&format!("{own} --peer 2=b.other.test:1")).contains("b.other.test:1 of node 2 does not end with"));
    assert!(refusal(&format!("{own} --advertise a.other.test:1")).contains("correct that or --advertise"));
    for (options, expected) in [
        ("--peer 2=b.kv.test:1", &[][..]),
        ("--peer 2=b.kv.test:1 --join kv:1,c.kv.test:1", &["c.kv.test:1"]),
        ("--peer 2=b.kv.test:1 --join kv:1", &["b.kv.test:1"]),
        ("--join kv:1", &["a.kv.test:1"]),
    ] {
        assert_eq!(parse(&format!("{own} {options}")).more_settings().unwrap().join, expected, "{options}");
    }
}
