//! The report of a run: its results, and the figures of each minute as a table.

use std::fmt::Write;
use std::io;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;

use super::cluster::Cluster;
use super::{NODES, chart};
use crate::machine::{disk_bytes, resident_bytes};
use crate::table::number;
use crate::write_file;

/// The time for which a killed node was away.
#[derive(Clone, Copy, Debug)]
pub struct Kill {
    /// The node's position in the cluster, from 0.
    pub position: usize,
    pub at: Duration,
    pub back_at: Duration,
}

#[derive(Clone, Debug, Default)]
pub struct Minute {
    /// loadgen's report.
    pub figures: Value,
    /// The highest values in this minute.
    pub resident_bytes: [f64; NODES],
    pub disk_bytes: [f64; NODES],
}

impl Minute {
    /// Takes note of the nodes' memory and disk use, if they are higher than before.
    pub fn look(&mut self, cluster: &Cluster<'_>) {
        for position in 0..NODES {
            let resident = cluster.process_id(position).and_then(resident_bytes).unwrap_or(0.0);
            self.resident_bytes[position] = self.resident_bytes[position].max(resident);
            let disk = disk_bytes(&cluster.machine(position).directory.join("data"));
            self.disk_bytes[position] = self.disk_bytes[position].max(disk);
        }
    }

    pub fn writes(&self, name: &str) -> f64 {
        self.figures["writes"][name].as_f64().unwrap_or(0.0)
    }

    /// The number of requests without a good answer.
    fn failed(&self) -> u64 {
        let counts = ["errors", "unknown"].into_iter().filter_map(|name| self.figures[name].as_object());
        counts.flat_map(|counts| counts.values()).filter_map(Value::as_u64).sum()
    }
}

pub struct Minutes {
    /// Lines about the machine and the run.
    heading: String,
    kills: Vec<Kill>,
    minutes: Vec<Minute>,
    result: Option<String>,
}

impl Minutes {
    pub fn new(heading: String) -> Minutes {
        Minutes { heading, kills: Vec::new(), minutes: Vec::new(), result: None }
    }

    pub fn add_kill(&mut self, kill: Kill) {
        self.kills.push(kill);
    }

    pub fn add(&mut self, minute: Minute) {
        let (rate, number) = (minute.writes("per_second"), self.minutes.len() + 1);
        eprintln!("minute {number}: {rate:.0} writes/s, {} failed", minute.failed());
        self.minutes.push(minute);
    }

    /// `results` has a sentence from each check.
    pub fn end(&mut self, results: &[Result<String, String>], resource_table: &str) {
        let mut text =
            if results.iter().all(Result::is_ok) { "Result:\n\n" } else { "Result: **FAILED**\n\n" }.to_string();
        for result in results {
            let _ = match result {
                Ok(sentence) => writeln!(text, "- {sentence}"),
                Err(why) => writeln!(text, "- **FAILED**: {why}"),
            };
        }
        self.result = Some(format!("{text}\n{resource_table}").trim_end().to_string());
    }

    /// Writes the table and the chart as they are now.
    pub fn write(&self, out: Option<&Path>) -> io::Result<()> {
        let Some(out) = out else { return Ok(()) };
        write_file(&out.join("soak.md"), &self.markdown())?;
        let drawn = chart::draw(&self.minutes, &self.kills, &out.join("soak.svg"));
        drawn.map_err(|error| io::Error::other(error.to_string()))
    }

    pub fn markdown(&self) -> String {
        let result = self.result.as_deref().unwrap_or("The run has not ended.");
        let mut out = format!("{}\n\n{result}\n\n", self.heading);
        out.push_str(
            "In this table and in the chart, a new machine takes the number of the node that it replaces.\n\n",
        );
        out.push_str("| minute | writes/s | p99, ms | max, ms | failed | memory of nodes 1, 2, 3, MiB ");
        out.push_str("| disk of nodes 1, 2, 3, MiB | killed |\n|---|---|---|---|---|---|---|---|\n");
        for (minute, number) in self.minutes.iter().zip(1..) {
            let _ = writeln!(out, "| {number} | {} |", self.row(minute, number));
        }
        out
    }

    fn row(&self, minute: &Minute, number_of_minute: u32) -> String {
        let milliseconds = |name| format!("{:.1}", minute.writes(name) / 1000.0);
        let mebibytes = |bytes: &[f64]| {
            let nodes: Vec<String> = bytes.iter().map(|bytes| number(bytes / 1024.0 / 1024.0)).collect();
            nodes.join(", ")
        };
        let end = Duration::from_secs(60) * number_of_minute;
        let is_in = |kill: &&Kill| kill.at < end && kill.at + Duration::from_secs(60) >= end;
        let killed =
            |kill: &Kill| format!("node {} for {:.0} s", kill.position + 1, (kill.back_at - kill.at).as_secs_f64());
        [
            number(minute.writes("per_second")),
            milliseconds("p99_us"),
            milliseconds("max_us"),
            minute.failed().to_string(),
            mebibytes(&minute.resident_bytes),
            mebibytes(&minute.disk_bytes),
            self.kills.iter().filter(is_in).map(killed).collect::<Vec<_>>().join(", "),
        ]
        .join(" | ")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_row_has_the_figures_and_the_kills_of_its_minute() {
        let seconds = Duration::from_secs;
        let kill = Kill { position: 1, at: seconds(70), back_at: seconds(82) };
        let mut minutes = Minutes::new("- date: today".to_string());
        minutes.add_kill(kill);
        let figures = json!({
            "writes": {"per_second": 12345.0, "p99_us": 2345.0, "max_us": 700_000.0},
            "errors": {"busy": 2}, "unknown": {"connection_broke": 3},
        });
        let mebibyte = 1024.0 * 1024.0;
        let (resident_bytes, disk_bytes) = ([mebibyte; 3], [1024.0 * mebibyte, mebibyte, 0.0]);
        for _ in 0..2 {
            minutes.add(Minute { figures: figures.clone(), resident_bytes, disk_bytes });
        }
        minutes.end(&[Ok("no leak".to_string()), Err("one key is wrong".to_string())], "");
        let text = minutes.markdown();
        assert!(text.contains("| 1 | 12,345 | 2.3 | 700.0 | 5 | 1, 1, 1 | 1,024, 1, 0 |  |\n"), "{text}");
        assert!(
            text.contains("| 2 | 12,345 | 2.3 | 700.0 | 5 | 1, 1, 1 | 1,024, 1, 0 | node 2 for 12 s |\n"),
            "{text}"
        );
        assert!(text.contains("- no leak\n- **FAILED**: one key is wrong\n"), "{text}");
    }
}
