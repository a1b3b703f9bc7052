//! The settings of a node, as facts for a support archive.
//!
//! The archive goes to other people, so it must reveal no secret. `settings_of` names each field of `MoreSettings`, so that a new
//! field does not compile before somebody has decided about it.

use raftkv_base::mebibytes;
use raftkv_net::NetLimits;
use raftkv_workers::background::report::fact;
use raftkv_workers::host::machine::Fact;

use super::{MoreSettings, Settings, Tuning};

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

pub fn settings_of(tuning: &Tuning, more: &MoreSettings) -> Vec<Fact> {
    let MoreSettings {
        http_url: _,
        named_member: _,
        rescue_password: _,
        root_password,
        audit_sink: _,
        audit_scope: _,
        interpreter: _,
        redis_flushes_all: _,
        option_names: _,
        snapshot_log_bytes_min,
        data_bytes_max,
        memory_bytes_max,
        has_named_buffers: _,
        has_named_log_memory: _,
        connection_sizing: _,
        join,
        history,
        retention,
        begins_at_revision_one: _,
        call_limits,
        slow_threshold,
        net_threads,
        further_listen: _,
        bind_options: _,
        leader_priority,
        auto_rejoin,
        peer_suffix,
        hold,
        tls,
        split_tls,
        tls_mode,
    } = more;
    let tls_mode = tls.as_ref().map_or("off", |_| tls_mode.as_str());
    let shown = |bytes: &Option<u64>| bytes.map_or("none".to_string(), mebibytes);
    let history = match retention {
        Some(policy) => format!("until a compaction, {policy:?}"),
        None => format!("{}, {} s", mebibytes(history.bytes_max), history.age_max.as_secs()),
    };
    vec![
        fact("tuning", format!("{tuning:?}")),
        fact("log between two snapshots", shown(snapshot_log_bytes_min)),
        fact("budget for the data", shown(data_bytes_max)),
        fact("budget for the memory", shown(memory_bytes_max)),
        fact("budget for the history", history),
        fact("limits for etcd's clients", format!("{call_limits:?}")),
        fact("threshold of slow requests", slow_threshold.map_or("adaptive".to_string(), raftkv_base::brief)),
        fact("threads for the clients of each port", net_threads.to_string()),
        fact("leader priority", leader_priority.to_string()),
        fact("automatic rejoin", if *auto_rejoin { "on" } else { "off" }),
        fact("upgrade hold", hold.map_or("none".to_string(), |hold| hold.release.to_string())),
        fact("suffix of the peers", peer_suffix.as_ref().map_or("none".to_string(), ToString::to_string)),
        fact("demands authentication", if root_password.is_some() { "yes" } else { "no" }),
        fact("TLS", split_tls.as_ref().map_or(tls_mode.to_string(), raftkv_net::SplitTls::describe)),
        fact("joins the cluster at", if join.is_empty() { "none".to_string() } else { join.join(", ") }),
    ]
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use raftkv_base::{InstanceId, Moment, NodeId};
    use raftkv_disk::{DataDir, MemoryDisk, Wanted};
    use raftkv_workers::background::report::Reporter;

    use super::*;

    #[test]
    fn a_report_has_the_settings_the_machine_and_the_time_since_the_start() {
        let wanted = Wanted { node: NodeId::new(7).unwrap(), cluster_name: "demo".to_string() };
        let data_dir = DataDir::on(MemoryDisk::new().attach(), &wanted, InstanceId(5)).unwrap();
        let more = MoreSettings { data_bytes_max: Some(3 << 20), ..MoreSettings::default() };
        let reporter = Reporter::new(&data_dir, settings_of(&Tuning::default(), &more), Moment::ZERO);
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
