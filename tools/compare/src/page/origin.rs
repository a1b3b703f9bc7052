//! Describes the origin of the page's figures: machine, date, commit and versions. The description names no path.

use std::io;
use std::path::Path;
use std::process::Command;

use crate::programs::{self, Programs};

pub struct Origin {
    machine: String,
    /// The date and the commit.
    run: String,
    versions: String,
}

impl Origin {
    pub fn find(programs: &Programs, directory: &Path) -> Origin {
        let date = output(Command::new("date").args(["-u", "+%Y-%m-%d"]));
        let git = |arguments: &str| {
            output(Command::new("git").args(arguments.split(' ')).current_dir(programs::repository()))
        };
        let commit = git("rev-parse --short HEAD");
        // The command's own results don't count as changes.
        let changes = git("status --porcelain --untracked-files=no -- . :!*.md :!bench/plots");
        let changes = if changes.is_empty() { "" } else { " with uncommitted changes" };
        let peers = [&programs.etcd, &programs.redis].into_iter().flatten();
        let versions = peers.filter_map(|program| crate::machine::version(program));
        // Redis adds details of its build.
        let versions: Vec<String> = versions.map(|text| text.split(" sha=").take(1).collect()).collect();
        Origin {
            machine: machine(directory),
            run: format!("{date}, commit {commit}{changes}"),
            versions: versions.join("; "),
        }
    }

    pub fn text(&self) -> String {
        format!("{}\n- measured: {}\n- versions: {}", self.machine, self.run, self.versions)
    }

    /// A line for a repeated section. It is empty if the page's `recorded` origin also describes this run.
    pub fn note_beside(&self, recorded: &str) -> String {
        if recorded == self.text() {
            return String::new();
        }
        format!("\nThis section was measured on {} ({}).\n", self.run, self.versions)
    }
}

/// One line of a list.
pub fn machine(directory: &Path) -> String {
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

pub fn check_machine(recorded: &str, machine: &str) -> io::Result<()> {
    let recorded = recorded.lines().next().unwrap_or_default();
    if recorded == machine {
        return Ok(());
    }
    let message = format!("--only: the page has {recorded:?}, but this is {machine:?}; measure the whole page");
    Err(io::Error::other(message))
}

/// Empty if the command can't run.
fn output(command: &mut Command) -> String {
    command.output().map(|output| String::from_utf8_lossy(&output.stdout).trim().to_string()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_section_is_repeated_only_on_the_machine_of_the_page() {
        let recorded = "- machine: 2 cores; ext4\n- measured: 2026-01-01, commit abc";
        assert!(check_machine(recorded, "- machine: 2 cores; ext4").is_ok());
        assert!(check_machine(recorded, "- machine: 2 cores; tmpfs").is_err());
    }
}
