//! Turns the options of `raftkv node` into settings. It checks whether they fit together, before the node opens a file or a socket.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use raftkv_args::addresses::Address;
use raftkv_base::address::is_loopback;
use raftkv_base::{NodeId, NodeOption, limits};
use raftkv_interthread::users::unverified_peers::UnverifiedPeers;
use raftkv_net::NetLimits;
use raftkv_server::node::settings::checks::SettingsSource;
use raftkv_server::node::settings::{Leases, MoreSettings, Settings, Tuning, checks};
use raftkv_server::node::start::listen::resolves_to_this_machine;
use raftkv_tls::TlsMode;

use super::{
    BUFFERED_MIB, CONNECTIONS, DATA_MIB, HISTORY_MIB, HISTORY_SECONDS, LOG_MEMORY_MIB, MEMORY_MIB, MIB, NodeArgs,
    REQUEST_TIMEOUT_MS, REQUESTS, SCRUB_HOURS, SEGMENT_MIB, SLOW_MS, SNAPSHOT_LOG_MIB, SPIN_US, TXN_OPERATIONS,
    check_cluster_name, txn_operations_warning,
};
use crate::node::http_args::connection_sizing;
use crate::node::memory_args;
use crate::node::options_error::OptionsError;

const TLS_OPTIONS: [&str; 7] = ["certs", "tls-ca", "tls-cert", "tls-client-ca", "tls-crl", "tls-key", "tls-mode"];

impl NodeArgs {
    fn connections_max(&self) -> usize {
        self.connections_max.unwrap_or(limits::CONNECTIONS_MAX)
    }

    /// Returns the settings of the node, with warnings for the log. Refuses options that can't work or are clearly a
    /// mistake. The error names the option and the way out.
    pub fn settings(&self) -> Result<Settings, OptionsError> {
        let settings = self.unchecked();
        let names = self.option_names;
        self.check_own_entry()?;
        checks::members(&settings).map_err(|error| OptionsError::from_settings(&error, names))?;
        check_cluster_name(&self.cluster).map_err(|why| OptionsError::new(&["cluster"], why))?;
        self.check_addresses()?;
        self.check_suffix()?;
        // The options of leases must make sense even while leases are off.
        let leases = Some(self.lease_options());
        let tuning = Tuning { leases, ..settings.tuning.clone() };
        checks::timings(&tuning, SettingsSource::Options)
            .map_err(|error| OptionsError::from_settings(&error, names))?;
        self.check_ranges()?;
        let mut warnings = self.warnings();
        warnings.extend(self.http.warning(names).into_iter().chain(self.tls.warning()).chain(self.own_entry_warning()));
        let more = self.more_settings()?;
        self.check_root_password(&more)?;
        warnings.extend(memory_args::check(&more)?);
        Ok(Settings { warnings, ..settings })
    }

    /// Converts the options. Numbers that are out of range may be too large for the conversion, so it saturates.
    fn unchecked(&self) -> Settings {
        let mib = |mib: u64| usize::try_from(mib.saturating_mul(MIB)).unwrap_or(usize::MAX);
        let scrub_interval = Duration::from_secs(self.scrub_hours.saturating_mul(3600));
        Settings {
            id: self.id,
            listen: self.listen.to_string(),
            advertise: self.advertised().to_string(),
            peers: self.other_peers().map(|peer| (peer.id, peer.address.to_string())).collect(),
            cluster_name: self.cluster.clone(),
            data_dir: self.data_dir(),
            tuning: Tuning {
                election_timeout_min: Duration::from_millis(self.election_timeout_min_ms),
                election_timeout_max: Duration::from_millis(self.election_timeout_max_ms),
                heartbeat: Duration::from_millis(self.heartbeat_ms),
                leases: self.leases(),
                request_timeout: Duration::from_millis(self.request_timeout_ms),
                spin: self.spin_us.map(Duration::from_micros),
                scrub_interval: Some(scrub_interval).filter(|interval| !interval.is_zero()),
                segment_bytes: self.segment_mib.saturating_mul(MIB),
                log_memory_bytes_max: self.log_memory_mib.map_or(limits::LOG_MEMORY_BYTES_MAX, mib),
                measure_stages: !self.no_stages,
                ..Tuning::default()
            },
            net: NetLimits {
                connections_max: self.connections_max(),
                requests_max: self.requests_max,
                connection_requests_max: self.connection_requests_max,
                buffered_bytes_max: self.buffered_mib.map_or(limits::BUFFERED_BYTES_MAX, mib),
                ..NetLimits::default()
            },
            warnings: Vec::new(),
        }
    }

    /// This node and its peers, ordered by id.
    pub fn members(&self) -> Vec<(NodeId, Arc<str>)> {
        let own = (self.id, self.advertised());
        let peers = self.other_peers().map(|peer| (peer.id, &peer.address));
        let mut members: Vec<(NodeId, Arc<str>)> =
            std::iter::once(own).chain(peers).map(|(id, address)| (id, address.to_string().into())).collect();
        members.sort();
        members
    }

    pub fn leases(&self) -> Option<Leases> {
        self.lease_reads.then(|| self.lease_options())
    }

    fn lease_options(&self) -> Leases {
        let promise = self.lease_promise_ms.map(Duration::from_millis);
        Leases { promise, drift_percent: self.lease_drift_percent }
    }

    pub fn data_dir(&self) -> PathBuf {
        self.data_dir.clone().unwrap_or_else(|| PathBuf::from(format!("./data/node{}", self.id)))
    }

    /// Only `raftkv node` sets these options, so the errors spell them.
    fn check_addresses(&self) -> Result<(), OptionsError> {
        if self.http.http.as_ref() == Some(&self.listen) {
            let why = format!("--http and --listen both name {}; HTTP needs a port of its own", self.listen);
            return Err(OptionsError::new(&["http", "listen"], why));
        }
        let peers = self.peers.iter().map(|peer| (NodeOption::Peer, peer.to_string(), &peer.address));
        let joins = self.join.iter().map(|address| (NodeOption::Join, address.to_string(), address));
        let others: Vec<(NodeOption, String, &Address)> = peers.chain(joins).collect();
        if let Some((option, value, _)) = others.iter().find(|(.., address)| address.is_unspecified()) {
            let why = format!(
                "--{} {value} stands for every interface, so nobody can dial it; name the host of that node",
                option.long()
            );
            return Err(OptionsError::from_sentence(*option, why));
        }
        let is_elsewhere = |(.., address): &&(NodeOption, String, &Address)| {
            !address.is_loopback() && !resolves_to_this_machine(&address.to_string())
        };
        if self.listen.is_loopback()
            && let Some((option, value, _)) = others.iter().find(is_elsewhere)
        {
            let why = format!(
                "--{} {value} is on another machine, but --listen {} can only be reached from this one; listen on an address \
                 that the other nodes can reach, as in --listen 0.0.0.0:{} with --advertise HOST:{}",
                option.long(),
                self.listen,
                self.listen.port(),
                self.listen.port(),
            );
            return Err(OptionsError::new(&[option.long(), "listen"], why));
        }
        if self.advertised().is_unspecified() && !others.is_empty() {
            let why = format!(
                "peers and clients can't dial {}; name this node's address with --advertise HOST:{port}, or with \
                 its own entry, --peer {}=HOST:{port}",
                self.advertised(),
                self.id,
                port = self.advertised().port(),
            );
            return Err(OptionsError::new(&["advertise", "listen"], why));
        }
        Ok(())
    }

    /// The other members would refuse a node at an address without the suffix, and this node would never dial such a peer.
    fn check_suffix(&self) -> Result<(), OptionsError> {
        let Some(suffix) = &self.peer_suffix else { return Ok(()) };
        let Some((id, address)) = self.members().into_iter().find(|(_, address)| !suffix.covers(address)) else {
            return Ok(());
        };
        let option = if id == self.id { "advertise" } else { "peer" };
        let why = format!(
            "the address {address} of node {id} does not end with --peer-suffix {suffix}; correct that or --{option}"
        );
        Err(OptionsError::new(&["peer-suffix", option], why))
    }

    /// The rule of `raftkv auth enable`: without certificates, any process that reaches a node can pose as a peer.
    fn check_root_password(&self, more: &MoreSettings) -> Result<(), OptionsError> {
        if more.root_password.is_none() || (more.tls.is_some() && more.tls_mode != TlsMode::Optional) {
            return Ok(());
        }
        let Some((_, address)) = self.members().into_iter().find(|(_, address)| !is_loopback(address)) else {
            return Ok(());
        };
        let why = format!(
            "--root-password-file needs certificates between the nodes, because the member at {address} is not on loopback; {}",
            UnverifiedPeers::OnLoopback.advice()
        );
        Err(OptionsError::new(&["root-password-file", "certs", "tls-mode"], why))
    }

    /// An address without the suffix may lead to the original of this cluster. So the members in `--peer` take its place.
    fn join_addresses(&self) -> Vec<String> {
        let given = self.join.iter().map(Address::to_string);
        let Some(suffix) = self.peer_suffix.as_ref().filter(|_| !self.join.is_empty()) else { return given.collect() };
        let mut own: Vec<String> = given.filter(|address| suffix.covers(address)).collect();
        if own.is_empty() {
            own.extend(self.other_peers().map(|peer| peer.address.to_string()));
        }
        // Without any address, the node would form a cluster. With only its own, it refuses to start on an empty directory.
        if own.is_empty() {
            own.push(self.advertised().to_string());
        }
        own
    }

    pub fn more_settings(&self) -> Result<MoreSettings, OptionsError> {
        let bytes = |mib: u64| mib.saturating_mul(MIB);
        let mut more = MoreSettings::default();
        more.option_names = self.option_names;
        more.tls = self.tls.files().map_err(|why| OptionsError::new(&TLS_OPTIONS, why))?;
        more.tls_mode = self.tls.tls_mode.unwrap_or_default();
        more.snapshot_log_bytes_min = Some(bytes(self.snapshot_log_mib)).filter(|bytes| *bytes > 0);
        more.data_bytes_max = self.data_mib.map(bytes);
        more.memory_bytes_max = self.memory_mib.map(bytes);
        more.has_named_log_memory = self.log_memory_mib.is_some();
        more.has_named_buffers = self.buffered_mib.is_some();
        more.connection_sizing = connection_sizing(self.connections_max);
        more.history.bytes_max = bytes(self.history_mib);
        more.history.age_max = Duration::from_secs(self.history_seconds);
        more.slow_threshold = self.slow_ms.map(Duration::from_millis);
        more.call_limits.txn_operations_max = self.max_txn_ops.min(limits::TRANSACTION_KEYS_MAX);
        more.net_threads = self.net_threads;
        more.leader_priority = self.leader_priority;
        more.auto_rejoin = self.auto_rejoin;
        more.hold = self.compatible_with;
        more.join = self.join_addresses();
        more.peer_suffix = self.peer_suffix.clone();
        self.access.fill(&mut more)?;
        Ok(more)
    }

    fn check_ranges(&self) -> Result<(), OptionsError> {
        self.within(NodeOption::ScrubHours, self.scrub_hours, SCRUB_HOURS)?;
        self.within(NodeOption::SlowMs, self.slow_ms.unwrap_or(0), SLOW_MS)?;
        self.within(NodeOption::SpinUs, self.spin_us.unwrap_or(0), SPIN_US)?;
        self.within(NodeOption::RequestTimeoutMs, self.request_timeout_ms, REQUEST_TIMEOUT_MS)?;
        self.within(NodeOption::SegmentMib, self.segment_mib, SEGMENT_MIB)?;
        self.within(NodeOption::SnapshotLogMib, self.snapshot_log_mib, SNAPSHOT_LOG_MIB)?;
        self.within(NodeOption::DataMib, self.data_mib.unwrap_or(1), DATA_MIB)?;
        self.within(NodeOption::HistoryMib, self.history_mib, HISTORY_MIB)?;
        self.within(NodeOption::HistorySeconds, self.history_seconds, HISTORY_SECONDS)?;
        self.within(NodeOption::MemoryMib, self.memory_mib.unwrap_or(64), MEMORY_MIB)?;
        self.within(NodeOption::LogMemoryMib, self.log_memory_mib.unwrap_or(*LOG_MEMORY_MIB.start()), LOG_MEMORY_MIB)?;
        self.within(NodeOption::ConnectionsMax, self.connections_max() as u64, CONNECTIONS)?;
        self.within(NodeOption::HttpConnectionsMax, self.http.connections_max() as u64, CONNECTIONS)?;
        self.within(NodeOption::MaxTxnOps, self.max_txn_ops.min(limits::TRANSACTION_KEYS_MAX) as u64, TXN_OPERATIONS)?;
        self.within(NodeOption::RequestsMax, self.requests_max as u64, REQUESTS)?;
        self.within(
            NodeOption::ConnectionRequestsMax,
            self.connection_requests_max as u64,
            1..=self.requests_max as u64,
        )?;
        self.within(NodeOption::BufferedMib, self.buffered_mib.unwrap_or(*BUFFERED_MIB.start()), BUFFERED_MIB)
    }

    fn within(&self, option: NodeOption, value: u64, range: RangeInclusive<u64>) -> Result<(), OptionsError> {
        if range.contains(&value) {
            return Ok(());
        }
        let name = self.option_names.name(option);
        let why = format!("{name} {value} is out of range; use {} to {}", range.start(), range.end());
        Err(OptionsError::from_sentence(option, why))
    }

    fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::from_iter(txn_operations_warning(self.max_txn_ops));
        let lease = self.leases().map(|leases| {
            let promise = leases.promise(Duration::from_millis(self.election_timeout_min_ms));
            promise * (100 - leases.drift_percent) / 100
        });
        if let Some(lease) = lease.filter(|lease| lease.as_millis() <= u128::from(self.heartbeat_ms)) {
            warnings.push(format!(
                "a lease of {} ms runs out before the next heartbeat ({} {}), so most reads ask a majority",
                lease.as_millis(),
                self.option_names.name(NodeOption::HeartbeatMs),
                self.heartbeat_ms
            ));
        }
        if let Some((buffered, memory)) =
            self.buffered_mib.zip(self.memory_mib).filter(|(buffered, memory)| *buffered > memory / 2)
        {
            warnings.push(format!(
                "{} {buffered} lets clients take more than half of the {memory} MiB of memory, which can get the node killed; omit it",
                self.option_names.name(NodeOption::BufferedMib)
            ));
        }
        let count = self.other_peers().count() + 1;
        if count.is_multiple_of(2) {
            let fewer = raftkv_base::counted(count as u64 - 1, "member", "members");
            warnings.push(format!("{count} members tolerate no more failures than {fewer}"));
        }
        warnings
    }
}
