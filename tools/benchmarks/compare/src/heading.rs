//! The lines above the tables of a report: the machine, the programs, their settings and the command.

use std::path::Path;

use crate::programs::Programs;
use crate::systems::{Running, System, zookeeper};
use crate::{Common, machine};

/// The [`facts`], and the rounds.
pub fn heading(common: &Common, versions: &[&Path], directory: &Path, settings: &str) -> String {
    let mut lines = facts(versions, directory, settings);
    let (rounds, seconds) = (common.rounds, common.seconds);
    lines.push(format!(
        "- rounds: {rounds} of {seconds} s for each load on each system, interleaved; median (lowest-highest)"
    ));
    lines.join("\n") + "\n"
}

/// The machine, the settings and the command. `versions`: the programs whose versions are shown.
pub fn facts(versions: &[&Path], directory: &Path, settings: &str) -> Vec<String> {
    let mut lines = machine::describe(directory);
    let versions: Vec<String> = versions.iter().filter_map(|program| machine::version(program)).collect();
    lines.push(format!("- versions: {}", versions.join("; ")));
    lines.push(format!("- settings: {settings}"));
    let quoted = |argument: String| if argument.contains(' ') { format!("\"{argument}\"") } else { argument };
    let given: Vec<String> = std::env::args().skip(1).map(quoted).collect();
    lines.push(format!("- command: `cargo run --release -p compare -- {}`", given.join(" ")));
    lines
}

/// The programs that can tell their versions.
pub fn programs_of<'a>(running: &[Running], programs: &'a Programs) -> Vec<&'a Path> {
    let program = |on: &Running| match on.system {
        System::Raftkv => Some(programs.raftkv.as_path()),
        System::Etcd => programs.etcd.as_deref(),
        System::Redis => programs.redis.as_deref(),
        System::Nats => programs.nats.as_deref(),
        System::Echo | System::Relay | System::ThreadedRelay | System::ZooKeeper => None,
    };
    running.iter().filter_map(program).collect()
}

pub fn settings_of(running: &[Running]) -> String {
    let setting = |on: &Running| match on.system {
        System::Raftkv => Some("3 nodes of raftkv".to_string()),
        System::Etcd => Some("3 nodes of etcd with a quota of 8 GiB".to_string()),
        System::Redis => Some("one Redis with appendfsync always".to_string()),
        System::Nats => Some("3 nodes of NATS with sync_interval always".to_string()),
        System::ZooKeeper => {
            Some(format!("3 nodes of {}", zookeeper::name_of(on).unwrap_or_else(|_| on.system.name().to_string())))
        }
        System::Echo | System::Relay | System::ThreadedRelay => None,
    };
    let systems = Vec::from_iter(running.iter().filter_map(setting)).join(", ");
    format!("{systems}; otherwise defaults; loopback; 10,000 keys, 128-byte values; one thread drives the load")
}
