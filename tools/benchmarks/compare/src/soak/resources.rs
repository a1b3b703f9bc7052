//! Samples the resources of the permanent node and of the lasting clients, on a thread of its own. `growth` judges them.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;
use std::path::Path;
use std::time::Duration;

use super::clock::RunClock;
use super::growth::{Sample, Span, Tolerance};
use super::metrics::Monitor;
use crate::machine;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
const NODE_NAME: &str = "node 1";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Resource {
    MemoryMib,
    Descriptors,
    Threads,
    Files,
    Series,
}

impl Resource {
    fn name(self) -> &'static str {
        match self {
            Resource::MemoryMib => "memory (MiB)",
            Resource::Descriptors => "descriptors",
            Resource::Threads => "threads",
            Resource::Files => "files",
            Resource::Series => "series of metrics",
        }
    }

    /// A period of a run of 90 minutes has about 8 replacements and 5 renewals. So a count that rises by one with each of
    /// them exceeds its tolerance.
    fn tolerance(self) -> Tolerance {
        match self {
            Resource::MemoryMib => Tolerance { absolute: 1.0, share: 0.03 },
            Resource::Threads => Tolerance { absolute: 1.0, share: 0.0 },
            Resource::Descriptors | Resource::Files | Resource::Series => Tolerance { absolute: 3.0, share: 0.0 },
        }
    }
}

/// The processes whose resources are judged.
pub struct Subjects<'a> {
    pub node_process: u32,
    pub node_directory: &'a Path,
    /// The name and the process id of each lasting client.
    pub clients: Vec<(&'static str, u32)>,
}

/// The samples of each resource of each process.
#[derive(Default)]
pub struct Samples(BTreeMap<(&'static str, Resource), Vec<Sample>>);

impl Samples {
    /// Takes samples until the run ends.
    pub fn collect(subjects: &Subjects<'_>, monitor: &mut Monitor, clock: &RunClock) -> Samples {
        let mut samples = Samples::default();
        while clock.pause(SAMPLE_INTERVAL) {
            let at = clock.elapsed();
            samples.add_process(NODE_NAME, subjects.node_process, at);
            samples.add(NODE_NAME, Resource::Files, at, Some(count_files(subjects.node_directory)));
            samples.add(NODE_NAME, Resource::Series, at, monitor.count_series());
            for (name, process) in &subjects.clients {
                samples.add_process(name, *process, at);
            }
        }
        samples
    }

    fn add_process(&mut self, name: &'static str, process: u32, at: Duration) {
        let directory = Path::new("/proc").join(process.to_string());
        // The pages of the program's file are left out, because the kernel loads and drops them at any time.
        let memory_mib = machine::anonymous_bytes(process).map(|bytes| bytes / 1024.0 / 1024.0);
        // A process that has ended keeps its folders until it is reaped, but reports no memory.
        let count = |folder: &str| memory_mib.and(Some(fs::read_dir(directory.join(folder)).ok()?.count() as f64));
        self.add(name, Resource::MemoryMib, at, memory_mib);
        self.add(name, Resource::Descriptors, at, count("fd"));
        self.add(name, Resource::Threads, at, count("task"));
    }

    /// A resource that can never be read still gets an entry, so that the verdict names it.
    fn add(&mut self, name: &'static str, resource: Resource, at: Duration, value: Option<f64>) {
        self.0.entry((name, resource)).or_default().extend(value.map(|value| Sample { at, value }));
    }

    /// Returns a table of the levels, and a sentence about the result.
    pub fn judge(&self, span: Span) -> (String, Result<String, String>) {
        let mut table =
            "| process | resource | low level in each period | high level in each period | verdict |\n".to_string();
        table.push_str("|---|---|---|---|---|\n");
        let mut faults = Vec::new();
        for ((process, resource), samples) in &self.0 {
            let name = resource.name();
            let Some(levels) = span.levels(samples) else {
                let _ = writeln!(table, "| {process} | {name} | | | **too few samples** |");
                faults.push(format!("{process} has too few samples of {name}"));
                continue;
            };
            let mut verdict = "steady";
            if levels.keep_growing(resource.tolerance()) {
                verdict = "**keeps growing**";
                faults.push(format!("{process} keeps growing in {name}"));
            }
            let (low, high) = (list(&levels.low), list(&levels.high));
            let _ = writeln!(table, "| {process} | {name} | {low} | {high} | {verdict} |");
        }
        let result =
            if faults.is_empty() { Ok("no resource keeps growing".to_string()) } else { Err(faults.join(", ")) };
        (table, result)
    }

    /// All samples, for the search for a leak's cause.
    pub fn csv(&self) -> String {
        let mut text = "process,resource,second,value\n".to_string();
        for ((process, resource), samples) in &self.0 {
            for Sample { at, value } in samples {
                let _ = writeln!(text, "{process},{},{},{value}", resource.name(), at.as_secs());
            }
        }
        text
    }
}

fn list(levels: &[f64]) -> String {
    let rounded: Vec<String> = levels.iter().map(|level| ((level * 10.0).round() / 10.0).to_string()).collect();
    rounded.join(", ")
}

fn count_files(directory: &Path) -> f64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| if entry.path().is_dir() { 1.0 + count_files(&entry.path()) } else { 1.0 }).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_verdict_names_a_growing_resource_and_a_resource_without_samples() {
        let mut samples = Samples::default();
        for second in 0..180 {
            let at = Duration::from_secs(second);
            samples.add("lock", Resource::Threads, at, Some(4.0));
            samples.add("lock", Resource::Descriptors, at, Some(second as f64));
            samples.add("watch", Resource::Threads, at, None);
        }
        let span = Span::for_run(Duration::from_secs(180), Duration::from_secs(60)).unwrap();
        let (table, result) = samples.judge(span);
        assert_eq!(result.unwrap_err(), "lock keeps growing in descriptors, watch has too few samples of threads");
        assert!(table.contains("| lock | threads | 4, 4, 4 | 4, 4, 4 | steady |"), "{table}");
    }
}
