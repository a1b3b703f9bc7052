//! The options of a node by subject, and their short form for `-h`.

use clap::{Arg, Command};

/// `-h` and the short reference show only this group.
pub const MAIN_GROUP: &str = "Main options";

/// The heading of each group, and its options. clap orders the groups by the definition of their first option.
const GROUPS: [(&str, &str); 11] = [
    (MAIN_GROUP, "config id listen peer join data-dir advertise certs http"),
    ("Membership and upgrades", "peer-suffix auto-rejoin compatible-with cluster"),
    ("TLS", "tls-cert tls-key tls-ca tls-client-ca tls-crl tls-mode"),
    ("The HTTP port", "http-host http-advertise http-connections-max"),
    ("Access and audit", "audit-log audit-writes scripts redis-flush root-password-file rescue-password-file"),
    (
        "Elections and the leader lease",
        "leader-priority election-timeout-min-ms election-timeout-max-ms heartbeat-ms lease-reads lease-promise-ms \
         lease-drift-percent",
    ),
    ("Limits for clients", "request-timeout-ms connections-max requests-max connection-requests-max max-txn-ops"),
    ("Diagnostics", "slow-ms log-level"),
    ("Disk", "scrub-hours segment-mib snapshot-log-mib"),
    ("Threads", "spin-us net-threads"),
    ("Memory and history", "data-mib history-mib history-seconds memory-mib log-memory-mib buffered-mib"),
];

/// Gives an option of a node the heading of its group.
pub fn grouped(option: Arg) -> Arg {
    let group = GROUPS.iter().find(|(_, names)| names.split(' ').any(|name| option.get_long() == Some(name)));
    option.help_heading(group.map(|(heading, _)| *heading))
}

/// Lets `-h` show only the first sentence of each main option, also in the commands below `command`.
pub(super) fn with_short_help(command: Command) -> Command {
    let shorten = |option: Arg| match option.get_help_heading() {
        None => option,
        Some(MAIN_GROUP) => {
            let whole = option.get_help().map(ToString::to_string).unwrap_or_default();
            option.help(first_sentence(&whole).to_string()).long_help(whole)
        }
        Some(_) => option.hide_short_help(true),
    };
    command.mut_args(shorten).mut_subcommands(with_short_help)
}

fn first_sentence(help: &str) -> &str {
    let Some((sentence, _)) = help.split_once(". ") else { return help };
    // The cut may have left a `[default: ...` unclosed.
    sentence.split_once(" [").map_or(sentence, |(before, _)| before)
}
