//! The options of `raftkv node` beside etcd's flags. An option that etcd lacks comes from its `RAFTKV_NODE_*` variable.
//!
//! Errors and log lines call each option by the flag or the variable that sets it here: see [`OPTION_NAMES`].

use std::ffi::OsString;
use std::time::Duration;

use clap::{Args, Command, FromArgMatches};
use raftkv_base::{NodeOption, OptionNames, Worded};
use raftkv_server::node::settings::checks::TIMEOUT_OPTION_MAX;

use super::flags::Flags;
use crate::node::args::NodeArgs;
use crate::node::config::{Sources, variable_of};

const CLUSTER_NAME: &str = "etcd";

/// The options that etcd lacks. The variable of any other option stops the start.
const FROM_VARIABLES: &[&str] = &[
    "audit-log",
    "audit-writes",
    "auto-rejoin",
    "buffered-mib",
    "compatible-with",
    "connection-requests-max",
    "connections-max",
    "data-mib",
    "http-connections-max",
    "leader-priority",
    "lease-drift-percent",
    "lease-promise-ms",
    "lease-reads",
    "log-memory-mib",
    "memory-mib",
    "net-threads",
    "redis-flush",
    "request-timeout-ms",
    "requests-max",
    "rescue-password-file",
    "scripts",
    "scrub-hours",
    "segment-mib",
    "slow-ms",
    "snapshot-log-mib",
    "spin-us",
];

/// Options, and the flags that replace them.
const COUNTERPARTS: &[(&str, &str)] = &[
    ("advertise", "--initial-advertise-peer-urls"),
    ("certs", "--cert-file and --peer-cert-file"),
    ("data-dir", "--data-dir"),
    ("election-timeout-max-ms", "--election-timeout"),
    ("election-timeout-min-ms", "--election-timeout"),
    ("heartbeat-ms", "--heartbeat-interval"),
    ("history-mib", "--quota-backend-bytes"),
    ("history-seconds", "--auto-compaction-retention"),
    ("http", "--listen-client-urls"),
    ("http-advertise", "--advertise-client-urls"),
    ("http-host", "--host-whitelist"),
    ("id", "--name"),
    ("join", "--initial-cluster-state=existing"),
    ("listen", "--listen-peer-urls"),
    ("log-level", "--log-level"),
    ("peer", "--initial-cluster"),
];

fn counterpart(option: &str) -> Option<&'static str> {
    COUNTERPARTS.iter().find(|(known, _)| *known == option).map(|(_, flag)| *flag)
}

/// The names that an operator of etcd has for the options of a node.
pub const OPTION_NAMES: OptionNames = OptionNames::new(flag_or_variable);

fn flag_or_variable(option: NodeOption) -> String {
    match counterpart(option.long()) {
        Some(flag) => flag.to_string(),
        None if FROM_VARIABLES.contains(&option.long()) => variable_of(option.long()),
        // etcd has a flag of the same name.
        None => OptionNames::OF_NODE.name(option),
    }
}

/// Words an error of a lower crate with [`OPTION_NAMES`].
pub fn word(error: impl Worded) -> String {
    error.worded(OPTION_NAMES)
}

/// The options of the node. Its id and its addresses are placeholders.
pub fn read(flags: &Flags) -> Result<NodeArgs, String> {
    let mut arguments: Vec<OsString> = vec!["--id=1".into(), format!("--cluster={CLUSTER_NAME}").into()];
    let in_variables = Sources::arguments_in_variables()?;
    let has_request_timeout = in_variables.iter().any(|(option, _)| option == "request-timeout-ms");
    for (option, values) in in_variables {
        if !FROM_VARIABLES.contains(&option.as_str()) {
            let advice = counterpart(&option).map_or(String::new(), |flag| format!(", and use {flag}"));
            return Err(format!("{} conflicts with etcd's flags; unset it{advice}", variable_of(&option)));
        }
        arguments.extend(values);
    }
    let matches = NodeArgs::augment_args(Command::new("node").no_binary_name(true)).try_get_matches_from(arguments);
    let mut args =
        matches.and_then(|matches| NodeArgs::from_arg_matches(&matches)).map_err(|error| error.to_string())?;
    args.option_names = OPTION_NAMES;
    args.data_dir = Some(flags.data_dir());
    // The author of one of these flags has relied on etcd's default for the other.
    if flags.is_given("heartbeat-interval") || flags.is_given("election-timeout") {
        args.heartbeat_ms = flags.number("heartbeat-interval").unsigned_abs();
        args.election_timeout_min_ms = flags.number("election-timeout").unsigned_abs();
        args.election_timeout_max_ms = (2 * args.election_timeout_min_ms).min(TIMEOUT_OPTION_MAX.as_millis() as u64);
    }
    if !has_request_timeout {
        let election_timeout = Duration::from_millis(flags.number("election-timeout").unsigned_abs());
        args.request_timeout_ms = raftkv_etcd::request_time(election_timeout).as_millis() as u64;
    }
    Ok(args)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lists_name_only_options_of_a_node() {
        let command = NodeArgs::augment_args(Command::new("node"));
        let listed = FROM_VARIABLES.iter().chain(COUNTERPARTS.iter().map(|(option, _)| option)).copied();
        for name in listed.chain(NodeOption::ALL.iter().map(|option| option.long())) {
            assert!(command.get_arguments().any(|option| option.get_long() == Some(name)), "{name}");
        }
    }

    #[test]
    fn given_timings_take_effect_and_pass_the_checks_of_a_node() {
        for (line, expected_ms) in [
            ("", [50, 150, 300, 7000]),
            ("--heartbeat-interval 200", [200, 1000, 2000, 7000]),
            ("--election-timeout 50000", [100, 50_000, 60_000, 105_000]),
            ("--heartbeat-interval 1 --election-timeout 5", [1, 5, 10, 5010]),
            ("--heartbeat-interval 1000 --election-timeout 5000", [1000, 5000, 10_000, 15_000]),
        ] {
            let tuning = read(&Flags::from_line(line)).unwrap().settings().unwrap().tuning;
            let times =
                [tuning.heartbeat, tuning.election_timeout_min, tuning.election_timeout_max, tuning.request_timeout];
            assert_eq!(times.map(|time| time.as_millis()), expected_ms, "{line}");
        }
    }

    #[test]
    fn a_message_names_the_flag_or_the_variable_instead_of_an_option() {
        assert_eq!(OPTION_NAMES.name(NodeOption::Listen), "--listen-peer-urls");
        assert_eq!(OPTION_NAMES.name(NodeOption::NetThreads), "RAFTKV_NODE_NET_THREADS");
        let args = read(&Flags::from_line("--heartbeat-interval 600")).unwrap();
        let said = args.settings().unwrap_err().sentence;
        assert!(
            said.starts_with("--heartbeat-interval 600 must be 1 to 500 (half of --election-timeout 1000)"),
            "{said}"
        );
    }

    #[test]
    fn only_an_option_that_is_also_a_flag_of_etcd_keeps_its_name() {
        let keeps_name = |option: &&NodeOption| OPTION_NAMES.name(**option) == OptionNames::OF_NODE.name(**option);
        assert_eq!(Vec::from_iter(NodeOption::ALL.iter().filter(keeps_name)), [&NodeOption::MaxTxnOps]);
    }
}
