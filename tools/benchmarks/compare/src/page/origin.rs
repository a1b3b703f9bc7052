//! Describes the origin of the page's figures: machine, date, commit and versions. The description names no path.

use std::io;
use std::path::Path;
use std::process::Command;

use crate::programs::{Programs, first_line, installed, repository};
use crate::systems::System;

/// The major and the minor version. It keeps Debian 12's outdated etcd off the page.
const ETCD_VERSION_MIN: [u32; 2] = [3, 5];
const FETCH: &str = "run tools/benchmarks/figures, which fetches it";
/// Each store, and the way to get it.
const STORES: [(System, &str); 4] = [
    (System::Etcd, FETCH),
    (System::Nats, FETCH),
    (System::ZooKeeper, "install the packages libzookeeper-java and default-jre-headless"),
    (System::Redis, "install the package redis-server"),
];

pub struct Origin {
    /// The lines that must hold for every section of a page.
    machine_and_stores: String,
    date_and_commit: String,
}

impl Origin {
    /// Fails unless all programs of the page are installed.
    pub fn find(programs: &Programs, directory: &Path) -> io::Result<Origin> {
        let missing = |name, way_out| io::Error::other(format!("{name} is missing; {way_out}"));
        let versions =
            STORES.map(|(system, way_out)| programs.version(system).ok_or_else(|| missing(system.name(), way_out)));
        let versions = versions.into_iter().collect::<io::Result<Vec<_>>>()?;
        check_etcd(&versions[0])?;
        installed("redis-benchmark").ok_or_else(|| missing("redis-benchmark", "install the package redis-tools"))?;
        let date = first_line(Command::new("date").args(["-u", "+%Y-%m-%d"])).unwrap_or_default();
        let raftkv = programs.version(System::Raftkv).unwrap_or_default();
        let changes = if !programs.is_prebuilt && has_uncommitted_code() { " with uncommitted changes" } else { "" };
        Ok(Origin {
            machine_and_stores: format!("{}\n- compared with: {}\n", machine(directory), versions.join(", ")),
            date_and_commit: format!("{date}, {raftkv}{changes}"),
        })
    }

    pub fn text(&self) -> String {
        format!("{}- measured: {}", self.machine_and_stores, self.date_and_commit)
    }

    /// Fails if the page's `recorded` origin has another machine or other stores.
    pub fn check_same_machine(&self, recorded: &str) -> io::Result<()> {
        if recorded.starts_with(&self.machine_and_stores) {
            return Ok(());
        }
        let problem = format!("--only: the page has {recorded:?}, but this is {:?}", self.machine_and_stores);
        Err(io::Error::other(format!("{problem}; measure the whole page, or run the section's own command")))
    }

    /// The note below a section that joins a page with the `recorded` origin.
    pub fn note_on(&self, recorded: &str) -> String {
        if recorded == self.text() {
            return String::new();
        }
        let others =
            Vec::from_iter(self.machine_and_stores.lines().filter(|line| !recorded.lines().any(|own| own == *line)));
        let note = format!("\nThis section was measured on {}", self.date_and_commit);
        if others.is_empty() { note + ".\n" } else { format!("{note}. Its origin differs:\n\n{}\n", others.join("\n")) }
    }
}

/// The page's own results don't count.
fn has_uncommitted_code() -> bool {
    let arguments = "status --porcelain --untracked-files=no -- . :!*.md :!bench/plots".split(' ');
    first_line(Command::new("git").args(arguments).current_dir(repository())).is_some()
}

/// `version` has the form `etcd 3.5.16`.
fn check_etcd(version: &str) -> io::Result<()> {
    if version.split([' ', '.']).filter_map(|part| part.parse::<u32>().ok()).ge(ETCD_VERSION_MIN) {
        return Ok(());
    }
    let [major, minor] = ETCD_VERSION_MIN;
    Err(io::Error::other(format!("the page needs etcd {major}.{minor} or later, but finds {version}; {FETCH}")))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_section_names_the_commit_the_machine_and_the_versions_in_which_it_differs_from_the_page() {
        let origin = Origin { machine_and_stores: "ext4\netcd 3.5.1\n".into(), date_and_commit: "commit abc".into() };
        let note_after = |ours, other| origin.note_on(&origin.text().replace(ours, other));
        assert_eq!(note_after("abc", "abc"), "");
        assert!(note_after("abc", "def").ends_with("commit abc.\n"));
        assert!(
            note_after("ext4", "tmpfs").ends_with(":\n\next4\n")
                && note_after("3.5.1", "3.5.16").ends_with(":\n\netcd 3.5.1\n")
        );
        let check_after = |ours, other| origin.check_same_machine(&origin.text().replace(ours, other));
        assert!(check_after("abc", "def").is_ok() && check_after("ext4", "tmpfs").is_err());
    }

    #[test]
    fn an_old_etcd_is_refused() {
        assert!(check_etcd("etcd 3.5.16").is_ok() && check_etcd("etcd 3.10.0").is_ok());
        assert!(check_etcd("etcd 3.4.23").is_err());
    }
}
