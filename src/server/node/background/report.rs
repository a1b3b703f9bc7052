//! Facts about this node for a support archive: its program, settings and machine, and the end of its log.
//!
//! The archive goes to other people, so nothing here may reveal keys, values or secrets. `MoreSettings` may get secrets one
//! day. `settings_of` names each of its fields, so that a new field does not compile before somebody has decided about it.

use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::SystemTime;

use raftkv_api::Report;
use raftkv_base::{Moment, mebibytes};
use raftkv_clock::unix_ms;
use raftkv_disk::DataDir;
use raftkv_net::NetLimits;

use crate::node::host::machine;
use crate::node::host::machine::Fact;
use crate::node::logging::latest_lines::LATEST_LINES;
use crate::node::settings::{MoreSettings, Settings, Tuning};

/// The version and the commit of the program `raftkv`, which sets this at its start.
pub static PROGRAM: OnceLock<String> = OnceLock::new();

/// Everything that does not change while the node runs.
#[derive(Debug, Default)]
pub struct Reporter {
    facts: Vec<Fact>,
    started: Moment,
    /// The data directory, if it is in a file system.
    folder: Option<PathBuf>,
}

fn fact(name: &str, value: impl ToString) -> Fact {
    (name.to_string(), value.to_string())
}

/// The settings of a node with a network. `net`: the limits in force.
pub fn settings_of_network(settings: &Settings, net: &NetLimits) -> Vec<Fact> {
    let peers: Vec<String> = settings.peers.iter().map(|(id, address)| format!("{id}={address}")).collect();
    vec![
        fact("listens on", &settings.listen),
        fact("advertises", &settings.advertise),
        fact("peers in the options", if peers.is_empty() { "none".to_string() } else { peers.join(", ") }),
        fact("network", format!("{net:?}")),
    ]
}

fn settings_of(tuning: &Tuning, more: &MoreSettings) -> Vec<Fact> {
    let MoreSettings {
        http_url: _,
        rescue_password: _,
        audit_sink: _,
        audit_scope: _,
        interpreter: _,
        snapshot_log_bytes_min,
        data_bytes_max,
        memory_bytes_max,
        join,
        history,
        slow_threshold,
        net_threads,
        tls,
        tls_mode,
    } = more;
    let shown = |bytes: &Option<u64>| bytes.map_or("none".to_string(), mebibytes);
    vec![
        fact("tuning", format!("{tuning:?}")),
        fact("log between two snapshots", shown(snapshot_log_bytes_min)),
        fact("budget for the data", shown(data_bytes_max)),
        fact("budget for the memory", shown(memory_bytes_max)),
        fact("budget for the history", format!("{}, {} s", mebibytes(history.bytes_max), history.age_max.as_secs())),
        fact("threshold of slow requests", slow_threshold.map_or("adaptive".to_string(), raftkv_base::brief)),
        fact("threads for the clients of each port", net_threads.to_string()),
        fact("TLS", tls.as_ref().map_or("off", |_| tls_mode.as_str())),
        fact("joins the cluster at", if join.is_empty() { "none".to_string() } else { join.join(", ") }),
    ]
}

impl Reporter {
    /// `network`: see [`settings_of_network`].
    pub fn new(
        data_dir: &DataDir,
        network: Vec<Fact>,
        tuning: &Tuning,
        more: &MoreSettings,
        started: Moment,
    ) -> Reporter {
        let folder = data_dir.path().map(PathBuf::from);
        let whole = |folder: &PathBuf| std::path::absolute(folder).unwrap_or_else(|_| folder.clone());
        let shown = folder.as_ref().map_or("in memory".to_string(), |folder| whole(folder).display().to_string());
        let mut facts = vec![
            fact("program", PROGRAM.get().map_or(raftkv_base::VERSION, String::as_str)),
            fact("node", data_dir.node()),
            fact("cluster name", data_dir.cluster_name()),
            fact("data directory", shown),
            fact("instance", data_dir.instance()),
        ];
        facts.extend(network);
        facts.extend(settings_of(tuning, more));
        Reporter { facts, started, folder }
    }

    pub fn report(&self, data_dir: &DataDir, now: Moment) -> Report {
        let mut facts = self.facts.clone();
        // The format of a new directory rises soon after the start.
        facts.push(fact("data format", data_dir.format()));
        facts.push(fact("runs for", format!("{} s", now.since(self.started).as_secs())));
        // Somebody who compares the logs of several nodes must know how much their clocks differ.
        facts.push(fact("its clock, in ms since 1970", unix_ms(SystemTime::now())));
        facts.extend(machine::facts(self.folder.as_deref()));
        let mut report = Report::default();
        report.facts = facts;
        report.log = LATEST_LINES.copy();
        report
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use raftkv_base::{InstanceId, NodeId};
    use raftkv_disk::{MemoryDisk, Wanted};

    use super::*;

    #[test]
    fn a_report_has_the_settings_the_machine_and_the_time_since_the_start() {
        let wanted = Wanted { node: NodeId::new(7).unwrap(), cluster_name: "demo".to_string() };
        let data_dir = DataDir::on(MemoryDisk::new().attach(), &wanted, InstanceId(5)).unwrap();
        let more = MoreSettings { data_bytes_max: Some(3 << 20), ..MoreSettings::default() };
        let reporter = Reporter::new(&data_dir, Vec::new(), &Tuning::default(), &more, Moment::ZERO);
        let report = reporter.report(&data_dir, Moment::ZERO + Duration::from_secs(61));
        for expected in [
            ("node", "7"),
            ("cluster name", "demo"),
            ("data format", "2"),
            ("data directory", "in memory"),
            ("budget for the data", "3 MiB"),
            ("budget for the memory", "none"),
            ("runs for", "61 s"),
        ] {
            let found = report.facts.iter().find(|(name, _)| name == expected.0);
            assert_eq!(found.map(|(_, value)| value.as_str()), Some(expected.1), "{}", expected.0);
        }
        assert!(report.facts.iter().any(|(name, _)| name == "kernel"), "{report:?}");
    }
}
