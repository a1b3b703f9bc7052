//! The options of a node that errors and log lines name, and the names that a front end has for them.
//!
//! A node has two front ends. `raftkv node` sets the heartbeat with `--heartbeat-ms`, and the start as etcd sets it with
//! `--heartbeat-interval`. So the code below the front ends does not spell an option that both of them can set:
//!
//! - An error keeps a [`NodeOption`] as data, and implements [`Worded`]. The front end words the error with its own names.
//! - A log line or a warning is worded at once. Its writer gets the [`OptionNames`] from the node's settings.
//! - An answer to a client, and the `Display` of an error, have the names of `raftkv node`.

use std::fmt;

macro_rules! node_options {
    ($($variant:ident = $long:literal,)*) => {
        /// An option of a node, whatever a front end calls it.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum NodeOption {
            $($variant,)*
        }

        impl NodeOption {
            pub const ALL: &[NodeOption] = &[$(NodeOption::$variant,)*];

            /// The name in `raftkv node`, without its two dashes.
            pub const fn long(self) -> &'static str {
                match self {
                    $(NodeOption::$variant => $long,)*
                }
            }
        }
    };
}

node_options! {
    Advertise = "advertise",
    AuditLog = "audit-log",
    AuditWrites = "audit-writes",
    AutoRejoin = "auto-rejoin",
    BufferedMib = "buffered-mib",
    ConnectionRequestsMax = "connection-requests-max",
    ConnectionsMax = "connections-max",
    DataMib = "data-mib",
    ElectionTimeoutMaxMs = "election-timeout-max-ms",
    ElectionTimeoutMinMs = "election-timeout-min-ms",
    HeartbeatMs = "heartbeat-ms",
    HistoryMib = "history-mib",
    HistorySeconds = "history-seconds",
    Http = "http",
    HttpAdvertise = "http-advertise",
    HttpConnectionsMax = "http-connections-max",
    Id = "id",
    Join = "join",
    LeaseDriftPercent = "lease-drift-percent",
    LeasePromiseMs = "lease-promise-ms",
    Listen = "listen",
    LogMemoryMib = "log-memory-mib",
    MaxTxnOps = "max-txn-ops",
    MemoryMib = "memory-mib",
    NetThreads = "net-threads",
    Peer = "peer",
    RequestTimeoutMs = "request-timeout-ms",
    RequestsMax = "requests-max",
    RescuePasswordFile = "rescue-password-file",
    ScrubHours = "scrub-hours",
    SegmentMib = "segment-mib",
    SlowMs = "slow-ms",
    SnapshotLogMib = "snapshot-log-mib",
    SpinUs = "spin-us",
}

/// The names under which the operator of one front end knows the options.
#[derive(Clone, Copy, Debug)]
pub struct OptionNames(fn(NodeOption) -> String);

impl OptionNames {
    /// The names of `raftkv node`, such as `--heartbeat-ms`.
    pub const OF_NODE: OptionNames = OptionNames(|option| format!("--{}", option.long()));

    pub const fn new(name_of: fn(NodeOption) -> String) -> OptionNames {
        OptionNames(name_of)
    }

    pub fn name(self, option: NodeOption) -> String {
        (self.0)(option)
    }
}

impl Default for OptionNames {
    fn default() -> OptionNames {
        OptionNames::OF_NODE
    }
}

/// A value whose sentence can name options.
pub trait Worded {
    /// The sentence for an operator who knows the options by `names`. Paths and other values stay as they are.
    fn worded(&self, names: OptionNames) -> String;
}

/// A fixed piece of advice, which may name one option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Advice {
    before: &'static str,
    option: Option<NodeOption>,
    after: &'static str,
}

impl Advice {
    pub const fn plain(text: &'static str) -> Advice {
        Advice { before: text, option: None, after: "" }
    }

    pub const fn naming(before: &'static str, option: NodeOption, after: &'static str) -> Advice {
        Advice { before, option: Some(option), after }
    }
}

impl Worded for Advice {
    fn worded(&self, names: OptionNames) -> String {
        let name = self.option.map(|option| names.name(option)).unwrap_or_default();
        format!("{}{name}{}", self.before, self.after)
    }
}

impl fmt::Display for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.worded(OptionNames::OF_NODE))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_front_end_names_the_option_and_leaves_the_other_text_alone() {
        let advice = Advice::naming("keep --listen, and add ", NodeOption::Join, " to it");
        assert_eq!(advice.to_string(), "keep --listen, and add --join to it");
        let in_capitals = OptionNames::new(|option| option.long().to_uppercase());
        assert_eq!(advice.worded(in_capitals), "keep --listen, and add JOIN to it");
        assert_eq!(Advice::plain("keep --listen").worded(in_capitals), "keep --listen");
    }
}
