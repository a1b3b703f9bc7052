//! Facts about this node for a support archive: its program, settings and machine, and the end of its log.
//!
//! The archive goes to other people, so nothing here may reveal keys, values or secrets.

use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::SystemTime;

use raftkv_api::Report;
use raftkv_base::Moment;
use raftkv_clock::unix_ms;
use raftkv_disk::DataDir;

use crate::host::machine;
use crate::host::machine::Fact;
use crate::logging::latest_lines::LATEST_LINES;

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

pub fn fact(name: &str, value: impl ToString) -> Fact {
    (name.to_string(), value.to_string())
}

impl Reporter {
    pub fn new(data_dir: &DataDir, settings: Vec<Fact>, started: Moment) -> Reporter {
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
        facts.extend(settings);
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
