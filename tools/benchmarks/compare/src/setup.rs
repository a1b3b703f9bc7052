//! Prepares the run of a command, and writes its report.

use std::io;
use std::path::Path;

use tempfile::TempDir;

use crate::options::{Comparison, Environment};
use crate::programs::{Programs, existing};
use crate::systems::System;
use crate::turns::Turns;
use crate::{machine, write_file};

/// The report's file in --out. An empty line separates its [`facts`] from its tables.
pub const REPORT_FILE: &str = "results.md";

pub struct Setup<'a> {
    pub programs: Programs,
    pub turns: Turns,
    /// The systems that take part.
    pub systems: Vec<System>,
    directory: TempDir,
    environment: &'a Environment,
}

impl<'a> Setup<'a> {
    /// Leaves out the `wanted` systems that --without names, and those that are not installed.
    pub fn new(comparison: &'a Comparison, wanted: &[System]) -> io::Result<Setup<'a>> {
        let Comparison { rounds, steal_percent, without, etcd, environment } = comparison;
        environment.check()?;
        let directory = environment.data_directory()?;
        let etcd = etcd.as_deref().map(existing).transpose()?;
        let mut programs = environment.programs()?;
        programs.etcd = etcd.or(programs.etcd);
        let (systems, missing): (Vec<System>, Vec<System>) =
            wanted.iter().filter(|system| !without.contains(system)).partition(|system| programs.has(**system));
        for system in missing {
            eprintln!("compare: {} is left out: it is not installed", system.name());
        }
        Ok(Setup { programs, turns: Turns::new(*rounds, *steal_percent), systems, directory, environment })
    }

    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    pub fn out(&self) -> Option<&Path> {
        self.environment.out.as_deref()
    }

    /// The header cells of a table with a column for each system.
    pub fn system_names(&self) -> String {
        Vec::from_iter(self.systems.iter().map(|system| system.name())).join(" | ")
    }

    pub fn report(&self, tables: &str) -> io::Result<()> {
        let facts = facts(&self.programs, &self.systems, self.directory());
        report(self.environment, &facts, &format!("{}\n\n{}", tables.trim(), self.turns.summary()))
    }
}

/// The list above the tables of a report: the machine, the versions and the command.
pub fn facts(programs: &Programs, systems: &[System], directory: &Path) -> String {
    let mut lines = machine::describe(directory);
    let versions: Vec<String> = systems.iter().filter_map(|system| programs.version(*system)).collect();
    lines.push(format!("- versions: {}", versions.join("; ")));
    let quoted = |argument: String| if argument.contains(' ') { format!("\"{argument}\"") } else { argument };
    let given: Vec<String> = std::env::args().skip(1).map(quoted).collect();
    lines.push(format!("- command: `cargo run --release -p compare -- {}`", given.join(" ")));
    lines.join("\n")
}

/// Prints the report, and also writes it to --out.
pub fn report(environment: &Environment, facts: &str, tables: &str) -> io::Result<()> {
    let text = format!("{facts}\n\n{}\n", tables.trim());
    println!("{text}");
    environment.out.as_ref().map_or(Ok(()), |out| write_file(&out.join(REPORT_FILE), &text))
}
