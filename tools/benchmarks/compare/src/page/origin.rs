//! Describes the origin of the page's figures: machine, date, commit and versions. The description names no path.

use std::io;
use std::path::Path;
use std::process::Command;

use crate::machine::version;
use crate::programs::{self, Programs, installed};

/// The major and the minor version. It keeps Debian 12's outdated etcd off the page.
const ETCD_VERSION_MIN: [u32; 2] = [3, 5];

pub struct Origin {
    machine: String,
    /// The name with the version, such as `etcd 3.5.16`.
    pub etcd: String,
    pub redis: String,
}

impl Origin {
    /// Fails unless the search path has Redis and a recent etcd.
    pub fn find(directory: &Path) -> io::Result<Origin> {
        let version_of = |program| installed(program).and_then(|path| version(&path)).unwrap_or_default();
        let etcd = name_of_etcd(None)?;
        let redis = version_of("redis-server");
        let redis = redis.split(' ').find_map(|word| word.strip_prefix("v="));
        let (Some(redis), Some(_)) = (redis, installed("redis-benchmark")) else {
            return Err(io::Error::other("Redis is missing; install the packages redis-server and redis-tools"));
        };
        Ok(Origin { machine: machine(directory), etcd, redis: format!("Redis {redis}") })
    }

    /// The lines that hold for every section of a page.
    pub fn text(&self) -> String {
        format!("{}\n- compared with: {}, {}\n", self.machine, self.etcd, self.redis)
    }

    /// Fails if the page's `recorded` origin names another machine, etcd or Redis.
    pub fn check(&self, recorded: &str) -> io::Result<()> {
        check_start(recorded, &self.text())
    }
}

/// Fails if the page's `recorded` origin names another machine. This suffices for a section that names its own etcd.
pub fn check_machine(directory: &Path, recorded: &str) -> io::Result<()> {
    check_start(recorded, &format!("{}\n", machine(directory)))
}

fn check_start(recorded: &str, text: &str) -> io::Result<()> {
    if recorded.starts_with(text) {
        return Ok(());
    }
    Err(io::Error::other(format!("--only: the page has {recorded:?}, but this is {text:?}; measure the whole page")))
}

/// The name with the version, such as `etcd 3.5.16`. `None`: the etcd of the search path. Fails unless it is recent.
pub fn name_of_etcd(program: Option<&Path>) -> io::Result<String> {
    let program = program.map(programs::existing).transpose()?.or_else(|| installed("etcd"));
    etcd_name(&program.and_then(|program| version(&program)).unwrap_or_default())
}

/// The name with the version, such as `NATS 2.10.27`.
pub fn name_of_nats() -> io::Result<String> {
    let line = installed("nats-server").and_then(|program| version(&program)).unwrap_or_default();
    let missing = || io::Error::other("NATS is missing; run tools/benchmarks/figures, which fetches it");
    line.strip_prefix("nats-server: v").map(|version| format!("NATS {version}")).ok_or_else(missing)
}

/// Finds missing programs of the section `peers` before any measurement.
pub fn check_peers() -> io::Result<()> {
    name_of_nats()?;
    let missing =
        || io::Error::other("ZooKeeper is missing; install the packages libzookeeper-java and default-jre-headless");
    programs::installed_zookeeper().map(drop).ok_or_else(missing)
}

/// `version_line`: the first line of `etcd --version`.
fn etcd_name(version_line: &str) -> io::Result<String> {
    let version = version_line.strip_prefix("etcd Version: ").unwrap_or("none");
    if version.split('.').map_while(|part| part.parse::<u32>().ok()).ge(ETCD_VERSION_MIN) {
        return Ok(format!("etcd {version}"));
    }
    let [major, minor] = ETCD_VERSION_MIN;
    let problem = format!("the page needs etcd {major}.{minor} or later, but finds {version}");
    Err(io::Error::other(format!("{problem}; run tools/benchmarks/figures, which fetches it")))
}

/// The date, and the commit of the measured raftkv.
pub fn date_and_commit(programs: &Programs) -> String {
    let date = output(Command::new("date").args(["-u", "+%Y-%m-%d"]));
    if programs.is_prebuilt {
        return format!("{date}, {}", version(&programs.raftkv).unwrap_or_default());
    }
    let git =
        |arguments: &str| output(Command::new("git").args(arguments.split(' ')).current_dir(programs::repository()));
    // The command's own results don't count as changes.
    let changes = git("status --porcelain --untracked-files=no -- . :!*.md :!bench/plots");
    let changes = if changes.is_empty() { "" } else { " with uncommitted changes" };
    format!("{date}, commit {}{changes}", git("rev-parse --short HEAD"))
}

/// One line of a list.
fn machine(directory: &Path) -> String {
    let fact = |line: &String| {
        let (name, value) = line.strip_prefix("- ")?.split_once(": ")?;
        let first_word = value.split(' ').next()?;
        match name {
            "machine" | "kernel" => Some(value.to_string()),
            "memory" => Some(format!("{:.0} GiB of memory", first_word.parse::<f64>().ok()? / 1024.0 / 1024.0)),
            // The source and the options of a mount may contain paths.
            "file system" => Some(first_word.to_string()),
            _ => None,
        }
    };
    let facts: Vec<String> = crate::machine::describe(directory).iter().filter_map(fact).collect();
    format!("- machine: {}", facts.join("; "))
}

/// Empty if the command can't run.
fn output(command: &mut Command) -> String {
    command.output().map(|output| String::from_utf8_lossy(&output.stdout).trim().to_string()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_section_is_repeated_only_with_the_machine_and_the_versions_of_the_page() {
        let origin =
            Origin { machine: "- machine: ext4".into(), etcd: "etcd 3.5.1".into(), redis: "Redis 7.0.1".into() };
        let recorded = origin.text() + "- measured: 2026-01-01, commit abc";
        assert!(origin.check(&recorded).is_ok());
        for (ours, other) in [("ext4", "tmpfs"), ("3.5.1", "3.5.16"), ("7.0.1", "7.0.15")] {
            assert!(origin.check(&recorded.replace(ours, other)).is_err(), "{other}");
        }
    }

    #[test]
    fn an_old_or_missing_etcd_is_refused() {
        assert_eq!(etcd_name("etcd Version: 3.5.16").unwrap(), "etcd 3.5.16");
        assert!(etcd_name("etcd Version: 3.10.0").is_ok());
        assert!(etcd_name("etcd Version: 3.4.23").is_err());
        assert!(etcd_name("").is_err());
    }
}
