//! Every flag of etcd 3.4 to 3.7, and its effect here. The parsers, `--help` and the full reference follow this table.

use Effect::{Applied, Ignored, RefusedWithoutData};

use super::values::Kind::{self, Choice, Gates, Hosts, List, Names, Signed, Switch, Text, Time, Unsigned, Urls};

/// Each variant has its explanation. etcd's default, and a value that turns a feature off, never stop the start.
#[derive(Clone, Copy, Debug)]
pub enum Effect {
    Applied(&'static str),
    /// The log gets one line.
    Ignored(&'static str),
    /// Like etcd, a member that has data ignores the flag.
    RefusedWithoutData(&'static str),
}

#[derive(Debug)]
pub struct Flag {
    pub name: &'static str,
    /// Older versions have the flag with [`EXPERIMENTAL`] before its name.
    pub was_experimental: bool,
    pub kind: Kind,
    pub default: &'static str,
    pub effect: Effect,
}

pub const EXPERIMENTAL: &str = "experimental-";

const fn flag(name: &'static str, kind: Kind, default: &'static str, effect: Effect) -> Flag {
    Flag { name, was_experimental: false, kind, default, effect }
}

const fn graduated(name: &'static str, kind: Kind, default: &'static str, effect: Effect) -> Flag {
    Flag { name, was_experimental: true, kind, default, effect }
}

pub const GROUPS: [(&str, &[Flag]); 8] = [
    ("The program", PROGRAM),
    ("Members", MEMBERS),
    ("Ports", PORTS),
    ("Security", SECURITY),
    ("Storage", STORAGE),
    ("Logs and monitoring", MONITORING),
    ("Discovery", DISCOVERY),
    ("Version 2 and older", OLD),
];

pub fn all() -> impl Iterator<Item = &'static Flag> {
    GROUPS.into_iter().flat_map(|(_, flags)| flags)
}

pub fn find(spelling: &str) -> Option<&'static Flag> {
    let later_name = spelling.strip_prefix(EXPERIMENTAL);
    all().find(|flag| flag.name == spelling || (flag.was_experimental && later_name == Some(flag.name)))
}

pub fn find_file_only(name: &str) -> Option<&'static Flag> {
    FILE_ONLY.iter().find(|flag| flag.name == name)
}

impl Flag {
    pub fn is_about_security(&self) -> bool {
        SECURITY.iter().any(|flag| flag.name == self.name)
    }

    /// Whether `value` asks for nothing: it is etcd's default, or turns the feature off.
    pub fn is_neutral(&self, value: &str) -> bool {
        ["", "false", "0", self.default].into_iter().any(|neutral| self.kind.are_equal(value, neutral))
    }
}

const NO_BBOLT: Effect = Ignored("raftkv keeps the data in memory, and has no bbolt database");
const OWN_SNAPSHOTS: Effect = Ignored("a node takes snapshots and truncates its log by size");
const OWN_CHECKS: Effect = Ignored("the members always check their files and compare their states");
const OWN_COMPACTION: Effect = Ignored("a compaction paces itself");
const OWN_DEADLINES: Effect = Ignored("a node has its own deadlines for connections");
const DURABLE_LEASES: Effect = Ignored("repeated elections and restarts don't keep a dead client's lease alive");
const NO_DOWNGRADE: Effect = Ignored("raftkv does not take part in etcd's downgrades");
const NO_TRACING: Effect = Ignored("raftkv exports no traces");
const SLOW_LIST: Effect = Ignored("`raftkv slow` lists the slow requests");
const NO_ROTATION: Effect = Ignored("raftkv does not rotate its log; use logrotate with copytruncate");
const NO_DISCOVERY: &str = "raftkv has no discovery; name the members in `--initial-cluster`";
const NO_V2: Effect = Ignored("raftkv serves only version 3 of the API");
const NO_PROXY: Effect = Ignored("raftkv has no proxy mode");
const OBSOLETE: Effect = Ignored("etcd ignores it too");

#[rustfmt::skip]
const PROGRAM: &[Flag] = &[
    flag("config-file", Text, "", Applied("a YAML file that replaces all other flags and `ETCD_*` variables")),
    flag("version", Switch, "false", Applied("prints the version")),
    flag("feature-gates", Gates, "", Applied("`NAME=true` or `NAME=false` for each feature gate")),
];

#[rustfmt::skip]
const MEMBERS: &[Flag] = &[
    flag("name", Text, "default", Applied("this member's name")),
    flag("initial-advertise-peer-urls", Urls, "http://localhost:2380", Applied("the URLs at which peers reach this member")),
    flag("advertise-client-urls", Urls, "http://localhost:2379", Applied("this member's client URLs in the list of members")),
    flag("initial-cluster", Text, "", Applied("`NAME=URL` for each member, at the first start; by default only this member")),
    flag("initial-cluster-state", Choice(&["new", "existing"]), "new", Applied("with `existing`, a member without data joins a cluster")),
    flag("initial-cluster-token", Text, "etcd-cluster", Applied("keeps new clusters apart")),
    flag("strict-reconfig-check", Switch, "true", Applied("refuses a change of members that would lose the quorum")),
    graduated("max-learners", Signed, "1", Applied("the maximum number of learners")),
    flag("force-new-cluster", Switch, "false", Applied("makes this member a cluster of its own, as `raftkv recover` does")),
    flag("heartbeat-interval", Unsigned, "100", Applied("milliseconds between heartbeats")),
    flag("election-timeout", Unsigned, "1000", Applied("the shortest election timeout, in milliseconds. If neither this flag nor `--heartbeat-interval` is set, raftkv's shorter defaults apply")),
    flag("initial-election-tick-advance", Switch, "true", Ignored("a node chooses the time of its first election")),
    flag("pre-vote", Switch, "true", Ignored("pre-vote is always on")),
    graduated("downgrade-check-time", Time, "5s", NO_DOWNGRADE),
    flag("next-cluster-version-compatible", Switch, "false", NO_DOWNGRADE),
];

#[rustfmt::skip]
const PORTS: &[Flag] = &[
    flag("listen-peer-urls", Urls, "http://localhost:2380", Applied("the ports for peers and for raftkv's own commands; no Unix domain sockets")),
    flag("listen-client-urls", Urls, "http://localhost:2379", Applied("the ports for gRPC and HTTP")),
    flag("listen-client-http-urls", Urls, "", Applied("the ports for HTTP; the client URLs then serve only gRPC")),
    flag("listen-metrics-urls", Urls, "", Applied("ports with only probes and metrics")),
    flag("socket-reuse-port", Switch, "false", Applied("sets `SO_REUSEPORT`")),
    flag("socket-reuse-address", Switch, "false", Applied("`SO_REUSEADDR` is always set, as in etcd")),
    flag("max-concurrent-streams", Unsigned, "4294967295", Applied("the maximum number of streams per connection, capped at 16,384")),
    flag("grpc-keepalive-min-time", Time, "5s", OWN_DEADLINES),
    flag("grpc-keepalive-interval", Time, "2h", OWN_DEADLINES),
    flag("grpc-keepalive-timeout", Time, "20s", OWN_DEADLINES),
    flag("raft-read-timeout", Time, "5s", OWN_DEADLINES),
    flag("raft-write-timeout", Time, "5s", OWN_DEADLINES),
];

/// No flag of this group may be ignored while it has an effect in etcd.
#[rustfmt::skip]
pub const SECURITY: &[Flag] = &[
    flag("cert-file", Text, "", Applied("the certificate of the client URLs")),
    flag("key-file", Text, "", Applied("the key of `--cert-file`")),
    flag("client-cert-file", Text, "", Applied("the node checks the file, but never dials its own client URLs")),
    flag("client-key-file", Text, "", Applied("the key of `--client-cert-file`")),
    flag("trusted-ca-file", Text, "", Applied("each client needs a certificate of these authorities")),
    flag("client-cert-auth", Switch, "false", Applied("the common name of a client's certificate is its user")),
    flag("client-crl-file", Text, "", Applied("the revoked certificates of clients")),
    flag("client-cert-allowed-hostname", Names, "", Applied("a client's certificate needs one of these hosts")),
    flag("auto-tls", Switch, "false", Applied("makes a self-signed certificate for the client URLs")),
    flag("peer-cert-file", Text, "", Applied("the certificate of the peer URLs")),
    flag("peer-key-file", Text, "", Applied("the key of `--peer-cert-file`")),
    flag("peer-client-cert-file", Text, "", Applied("the certificate with which this member dials its peers")),
    flag("peer-client-key-file", Text, "", Applied("the key of `--peer-client-cert-file`")),
    flag("peer-trusted-ca-file", Text, "", Applied("each peer needs a certificate of these authorities")),
    flag("peer-client-cert-auth", Switch, "false", Applied("each peer needs a certificate")),
    flag("peer-crl-file", Text, "", Applied("the revoked certificates of peers")),
    flag("peer-cert-allowed-cn", Names, "", Applied("a peer's certificate needs one of these common names")),
    flag("peer-cert-allowed-hostname", Names, "", Applied("a peer's certificate needs one of these hosts")),
    graduated("peer-skip-client-san-verification", Switch, "false", Applied("the certificate of a dialing peer needs no host of its URLs")),
    flag("peer-auto-tls", Switch, "false", Applied("makes a self-signed certificate for the peer URLs")),
    flag("self-signed-cert-validity", Unsigned, "1", Applied("the years for which a self-signed certificate is valid")),
    flag("cipher-suites", List, "", Applied("the allowed cipher suites")),
    flag("tls-min-version", Text, "TLS1.2", Applied("`TLS1.2` or `TLS1.3`")),
    flag("tls-max-version", Text, "", Applied("`TLS1.2` or `TLS1.3`")),
    flag("cors", List, "*", Applied("the origins whose pages may call the gateway; none unless the flag is given")),
    flag("host-whitelist", Hosts, "*", Applied("the hosts that a URL without TLS accepts; without the flag, etcd's paths take any host from a request without Origin")),
    flag("enable-grpc-gateway", Switch, "true", Applied("serves the JSON gateway, and raftkv's page and `/v1/`")),
    flag("auth-token", Text, "simple", Applied("`simple`, or `jwt` with `priv-key`: tokens then end after `ttl` and with that key, but are not JWTs. An empty value stops the start")),
    flag("auth-token-ttl", Unsigned, "300", Applied("a `simple` token ends this many seconds after its last use at this member")),
    flag("bcrypt-cost", Unsigned, "10", Applied("the minimum cost of new hashes. raftkv uses 10, so a cost from 11 to 31 stops the start")),
    flag("discovery-insecure-transport", Switch, "true", RefusedWithoutData(NO_DISCOVERY)),
    flag("discovery-insecure-skip-tls-verify", Switch, "false", RefusedWithoutData(NO_DISCOVERY)),
    flag("discovery-cert", Text, "", RefusedWithoutData(NO_DISCOVERY)),
    flag("discovery-key", Text, "", RefusedWithoutData(NO_DISCOVERY)),
    flag("discovery-cacert", Text, "", RefusedWithoutData(NO_DISCOVERY)),
    flag("discovery-user", Text, "", RefusedWithoutData(NO_DISCOVERY)),
    flag("discovery-password", Text, "", RefusedWithoutData(NO_DISCOVERY)),
];

/// The settings that only the YAML file has. They get the names that their flags would have.
const FILE_ONLY: &[Flag] =
    &[flag("client-cert-allowed-cn", Names, "", Applied("a client's certificate needs one of these common names"))];

#[rustfmt::skip]
const STORAGE: &[Flag] = &[
    flag("data-dir", Text, "", Applied("the data directory; by default `NAME.etcd`")),
    flag("wal-dir", Text, "", Applied("the takeover reads etcd's log there. raftkv's log is always in the data directory")),
    flag("quota-backend-bytes", Signed, "0", Applied("bounds data and history together; 0 means 2 GiB")),
    flag("max-txn-ops", Unsigned, "128", Applied("the maximum number of operations in a transaction; more than 4,096 get a warning")),
    flag("max-request-bytes", Unsigned, "1572864", Applied("the largest request. Values stay at 1.5 MiB, so a larger number gets a warning")),
    flag("auto-compaction-mode", Choice(&["periodic", "revision"]), "periodic", Applied("`periodic` or `revision`")),
    flag("auto-compaction-retention", Text, "0", Applied("the history to keep: hours, a duration, or revisions. 0 keeps all")),
    graduated("watch-progress-notify-interval", Time, "10m", Applied("the time between the progress messages of an idle watch")),
    flag("snapshot-count", Unsigned, "10000", OWN_SNAPSHOTS),
    graduated("snapshot-catchup-entries", Unsigned, "5000", OWN_SNAPSHOTS),
    flag("max-snapshots", Unsigned, "5", OWN_SNAPSHOTS),
    flag("max-wals", Unsigned, "5", OWN_SNAPSHOTS),
    flag("unsafe-no-fsync", Switch, "false", Ignored("raftkv has no mode without fsync")),
    flag("backend-batch-interval", Time, "0", NO_BBOLT),
    flag("backend-batch-limit", Signed, "0", NO_BBOLT),
    graduated("backend-bbolt-freelist-type", Text, "map", NO_BBOLT),
    graduated("memory-mlock", Switch, "false", NO_BBOLT),
    flag("experimental-txn-mode-write-with-shared-buffer", Switch, "true", NO_BBOLT),
    graduated("bootstrap-defrag-threshold-megabytes", Unsigned, "0", NO_BBOLT),
    flag("experimental-stop-grpc-service-on-defrag", Switch, "false", NO_BBOLT),
    graduated("compaction-batch-limit", Signed, "0", OWN_COMPACTION),
    graduated("compaction-sleep-interval", Time, "0", OWN_COMPACTION),
    flag("experimental-initial-corrupt-check", Switch, "false", OWN_CHECKS),
    graduated("corrupt-check-time", Time, "0", OWN_CHECKS),
    flag("experimental-compact-hash-check-enabled", Switch, "false", OWN_CHECKS),
    graduated("compact-hash-check-time", Time, "1m", OWN_CHECKS),
    flag("experimental-enable-lease-checkpoint", Switch, "false", DURABLE_LEASES),
    flag("experimental-enable-lease-checkpoint-persist", Switch, "false", DURABLE_LEASES),
];

#[rustfmt::skip]
const MONITORING: &[Flag] = &[
    flag("log-level", Text, "info", Applied("`debug`, `info`, `warn`, `error`, `panic` or `fatal`")),
    flag("debug", Switch, "false", Applied("the same as `--log-level debug`")),
    flag("log-format", Choice(&["json", "console"]), "json", Applied("`json` or `console`")),
    flag("log-outputs", List, "default", Applied("`stderr`, `stdout` or files. `default` and `systemd/journal` mean `stderr`")),
    flag("log-output", List, "default", Applied("the older name of `--log-outputs`")),
    flag("logger", Choice(&["zap", "capnslog"]), "zap", Ignored("`--log-format` chooses the format")),
    flag("log-package-levels", Text, "", Ignored("`RUST_LOG` sets the levels of single modules")),
    flag("enable-log-rotation", Switch, "false", NO_ROTATION),
    flag("log-rotation-config-json", Text, "", NO_ROTATION),
    flag("metrics", Text, "basic", Ignored("a node always reports all its metrics")),
    flag("enable-pprof", Switch, "false", Ignored("raftkv has no Go profiler")),
    graduated("warning-apply-duration", Time, "100ms", SLOW_LIST),
    graduated("warning-unary-request-duration", Time, "300ms", SLOW_LIST),
    graduated("enable-distributed-tracing", Switch, "false", NO_TRACING),
    graduated("distributed-tracing-address", Text, "localhost:4317", NO_TRACING),
    graduated("distributed-tracing-service-name", Text, "etcd", NO_TRACING),
    graduated("distributed-tracing-instance-id", Text, "", NO_TRACING),
    graduated("distributed-tracing-sampling-rate", Signed, "0", NO_TRACING),
];

const DISCOVERY: &[Flag] = &[
    flag("discovery", Text, "", RefusedWithoutData(NO_DISCOVERY)),
    flag("discovery-srv", Text, "", RefusedWithoutData(NO_DISCOVERY)),
    flag("discovery-srv-name", Text, "", RefusedWithoutData(NO_DISCOVERY)),
    flag("discovery-endpoints", List, "", RefusedWithoutData(NO_DISCOVERY)),
    flag("discovery-token", Text, "", RefusedWithoutData(NO_DISCOVERY)),
    flag("discovery-fallback", Choice(&["exit", "proxy"]), "exit", Ignored(NO_DISCOVERY)),
    flag("discovery-proxy", Text, "", Ignored(NO_DISCOVERY)),
    flag("discovery-dial-timeout", Time, "2s", Ignored(NO_DISCOVERY)),
    flag("discovery-request-timeout", Time, "5s", Ignored(NO_DISCOVERY)),
    flag("discovery-keepalive-time", Time, "2s", Ignored(NO_DISCOVERY)),
    flag("discovery-keepalive-timeout", Time, "6s", Ignored(NO_DISCOVERY)),
];

#[rustfmt::skip]
const OLD: &[Flag] = &[
    flag("enable-v2", Switch, "false", NO_V2),
    flag("experimental-enable-v2v3", Text, "", NO_V2),
    flag("v2-deprecation", Text, "write-only", NO_V2),
    flag("proxy", Choice(&["off", "readonly", "on"]), "off", RefusedWithoutData("raftkv has no proxy mode; give the clients the URLs of the members")),
    flag("proxy-failure-wait", Unsigned, "5000", NO_PROXY),
    flag("proxy-refresh-interval", Unsigned, "30000", NO_PROXY),
    flag("proxy-dial-timeout", Unsigned, "1000", NO_PROXY),
    flag("proxy-write-timeout", Unsigned, "5000", NO_PROXY),
    flag("proxy-read-timeout", Unsigned, "0", NO_PROXY),
    flag("cluster-active-size", Kind::Any, "", OBSOLETE),
    flag("cluster-remove-delay", Kind::Any, "", OBSOLETE),
    flag("cluster-sync-interval", Kind::Any, "", OBSOLETE),
    flag("config", Kind::Any, "", Ignored("etcd ignores it too; `--config-file` names a file")),
    flag("force", Kind::Any, "", OBSOLETE),
    flag("max-result-buffer", Kind::Any, "", OBSOLETE),
    flag("max-retry-attempts", Kind::Any, "", OBSOLETE),
    flag("peer-heartbeat-interval", Kind::Any, "", OBSOLETE),
    flag("peer-election-timeout", Kind::Any, "", OBSOLETE),
    flag("retry-interval", Kind::Any, "", OBSOLETE),
    flag("snapshot", Kind::Any, "", OBSOLETE),
    flag("v", Kind::Any, "", OBSOLETE),
    flag("vv", Kind::Any, "", OBSOLETE),
    flag("test.coverprofile", Kind::Any, "", OBSOLETE),
    flag("test.outputdir", Kind::Any, "", OBSOLETE),
];

/// The names in `--feature-gates`.
#[rustfmt::skip]
pub const GATES: &[Flag] = &[
    flag("AllAlpha", Switch, "false", Ignored("no feature gate has an effect in raftkv")),
    flag("AllBeta", Switch, "false", Ignored("no feature gate has an effect in raftkv")),
    flag("CompactHashCheck", Switch, "false", OWN_CHECKS),
    flag("FastLeaseKeepAlive", Switch, "true", Ignored("raftkv always renews a lease without a write when it can")),
    flag("InitialCorruptCheck", Switch, "false", OWN_CHECKS),
    flag("LeaseCheckpoint", Switch, "false", DURABLE_LEASES),
    flag("LeaseCheckpointPersist", Switch, "false", DURABLE_LEASES),
    flag("PriorityRequest", Switch, "false", Ignored("a node always schedules its clients fairly")),
    flag("SetMemberLocalAddr", Switch, "false", Ignored("the system chooses the source address of a connection to a peer")),
    flag("StopGRPCServiceOnDefrag", Switch, "false", NO_BBOLT),
    flag("TxnModeWriteWithSharedBuffer", Switch, "true", NO_BBOLT),
];
