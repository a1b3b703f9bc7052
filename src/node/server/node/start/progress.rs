//! The lines of the log about a start that takes long.

use std::time::{Duration, Instant};

use raftkv_disk::ReadSoFar;

/// Users' log filters rely on this name.
const LOG_TARGET: &str = "raftkv_server::node::start";

/// Reports the progress while the node reads its log and loads its snapshot, if that takes long. It logs nothing before
/// the first report. So a start that fails at once logs only its error.
pub struct RecoveryProgress {
    /// The first line of the log, until it is written.
    name: Option<String>,
    said: Instant,
}

impl RecoveryProgress {
    const REPORT_INTERVAL: Duration = Duration::from_secs(3);

    pub fn new(name: String) -> RecoveryProgress {
        RecoveryProgress { name: Some(name), said: Instant::now() }
    }

    pub fn announce(&mut self) {
        if let Some(name) = self.name.take() {
            log::info!(target: LOG_TARGET, "{name}");
        }
    }

    pub fn on_read(&mut self, read: ReadSoFar) {
        if self.said.elapsed() >= RecoveryProgress::REPORT_INTERVAL {
            self.said = Instant::now();
            self.announce();
            log::info!(target: LOG_TARGET, "{}", line(&read));
        }
    }
}

/// A line of the log about a start that takes long.
fn line(read: &ReadSoFar) -> String {
    let ReadSoFar { segment, segments, index, is_loading, .. } = read;
    let what = match is_loading {
        true => "loading the snapshot".to_string(),
        false => format!("reading the log: segment {segment} of {segments}, up to entry {index}"),
    };
    format!("{what}; {} % of the start is done", read.percent())
}
