//! The commands by task.

use clap::Command;

/// The title of each group, and its commands. A new user needs the first ones first.
pub const GROUPS: [(&str, &[&str]); 10] = [
    ("Get started", &["demo", "client", "manual", "help"]),
    ("Read and write keys", &["put", "get", "delete", "list", "add", "txn", "session"]),
    ("Coordinate programs", &["watch", "lock", "elect", "lease", "expiry"]),
    ("Look back and undo", &["history", "diff", "revert"]),
    ("Run a cluster", &["node", "etcd", "config", "member", "transfer", "snapshot"]),
    ("Monitor and diagnose", &["status", "slow", "ready", "scrub", "inspect", "support"]),
    ("Control access", &["certs", "auth", "user", "role", "quota", "redis"]),
    ("Back up and recover", &["backup", "verify", "restore", "recover"]),
    ("Copy keys as text", &["export", "import"]),
    ("Set up the shell", &["completions", "man-pages"]),
];

/// The position of a command of the program in the order of the groups.
pub fn position(name: &str) -> Option<usize> {
    GROUPS.iter().flat_map(|(_, names)| *names).position(|known| *known == name)
}

/// The description of a command in one line.
pub fn summary(command: &Command) -> String {
    match command.get_name() {
        // clap defines this command, and describes it in another style.
        "help" => "Prints the options and examples of a command, as in raftkv help put".to_string(),
        _ => command.get_about().map(ToString::to_string).unwrap_or_default(),
    }
}
