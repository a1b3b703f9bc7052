//! `raftkv backup --follow` must keep writing. At the end, its files must be intact, have no gap, and reach the last write.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use limit::leftovers::Process;
use raftkv_client::Client;
use serde_json::Value;

use super::{CHECK_INTERVAL, Checked, ClientProcess, LastingClient, Launcher};
use crate::soak::admin::{BACKUP_KEY_FILE, TIMEOUT};

const DIRECTORY: &str = "backups";
const BASES_KEPT: u32 = 7;
const BYTES_BETWEEN_BASES_MAX: f64 = 512.0 * 1024.0 * 1024.0;
const BASE_INTERVAL_MIN: Duration = Duration::from_secs(10);

/// The kept bases cover the whole run, so that the last check sees every gap. Under a heavy load, they cover only the end of
/// the run, because the files would otherwise fill the disk.
pub fn base_interval(run: Duration, bytes_per_second: f64) -> Duration {
    let covering_s = run.as_secs_f64() / f64::from(BASES_KEPT - 2);
    Duration::from_secs_f64(covering_s.min(BYTES_BETWEEN_BASES_MAX / bytes_per_second)).max(BASE_INTERVAL_MIN)
}

pub struct Backup {
    process: ClientProcess,
    root: Client,
    directory: PathBuf,
    verify: Command,
    /// The newest date of a file, and the moment at which a check first saw that date.
    last_write: (Option<SystemTime>, Instant),
}

impl Backup {
    pub fn start(launcher: &Launcher<'_>, base_interval: Duration) -> Checked<Backup> {
        let admin = launcher.admin;
        let directory = admin.path(DIRECTORY);
        fs::create_dir(&directory)?;
        let retention = format!("--every {}s --keep {BASES_KEPT}", base_interval.as_secs());
        let line = format!("backup --follow {DIRECTORY} {retention} --key-file {BACKUP_KEY_FILE} --certs certs/backup");
        Ok(Backup {
            process: launcher.start("backup", admin.command(&line))?,
            root: admin.client("root")?,
            directory,
            verify: admin.command(&format!("verify {DIRECTORY} --key-file {BACKUP_KEY_FILE} --json")),
            last_write: (None, Instant::now()),
        })
    }

    fn verify_up_to(&mut self, revision: u64) -> Checked<()> {
        let output = Process::output(&mut self.verify)?;
        let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        if output.status.success() && is_complete(&report, revision) {
            return Ok(());
        }
        let stderr = String::from_utf8_lossy(&output.stderr);
        Err(format!("it has no single intact span up to revision {revision}: {report} {}", stderr.trim()).into())
    }
}

impl LastingClient for Backup {
    fn process(&self) -> &ClientProcess {
        &self.process
    }

    fn check(&mut self) -> Checked<()> {
        let date = newest_date(&self.directory);
        let (last_date, seen_at) = self.last_write;
        if date != last_date {
            self.last_write = (date, Instant::now());
        } else if seen_at.elapsed() > TIMEOUT {
            return Err(format!("it has written nothing for {} s", TIMEOUT.as_secs()).into());
        }
        Ok(())
    }

    fn finish(&mut self) -> Checked<String> {
        let revision = self.root.put("canary", "alive")?.0;
        let begun = Instant::now();
        // No event reports that the write has reached the files.
        loop {
            std::thread::sleep(CHECK_INTERVAL);
            let is_last_attempt = begun.elapsed() > TIMEOUT;
            match self.verify_up_to(revision) {
                Ok(()) => return Ok(format!("the backup is intact, has no gap, and reaches revision {revision}")),
                Err(error) if is_last_attempt => return Err(error),
                Err(_) => self.process.check_alive()?,
            }
        }
    }
}

/// `report` is the output of `raftkv verify --json`.
fn is_complete(report: &Value, revision: u64) -> bool {
    match report["spans"].as_array().map(Vec::as_slice) {
        Some([span]) => span["to"]["revision"].as_u64() >= Some(revision),
        _ => false,
    }
}

fn newest_date(directory: &Path) -> Option<SystemTime> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let date = |entry: fs::DirEntry| {
        if entry.path().is_dir() { newest_date(&entry.path()) } else { entry.metadata().ok()?.modified().ok() }
    };
    entries.filter_map(date).max()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_backup_with_a_gap_or_without_the_last_write_is_incomplete() {
        let span = |revision: u64| json!({"to": {"revision": revision}});
        assert!(is_complete(&json!({"spans": [span(7)]}), 7));
        assert!(!is_complete(&json!({"spans": [span(6)]}), 7));
        assert!(!is_complete(&json!({"spans": [span(3), span(7)]}), 7));
        assert!(!is_complete(&Value::Null, 7));
    }
}
