//! Measures the figures of bench/README.md on one machine, and writes the page's tables and plots. The same run writes
//! the table and the claim of README.md. The prose between the marked regions stays untouched, and so does the region
//! `cut-off`, which needs Kubernetes.
//!
//! `sections` names the command of each region. `markdown` replaces regions. `origin` describes the machine and the programs.
//! `headline` copies the figures for README.md from the page.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Instant;
use std::{fs, io};

use clap::{Args, Parser};
use limit::leftovers;

use crate::loads::cases::CASES;
use crate::loads::{self, plot};
use crate::programs::{self, Programs};
use crate::setup::REPORT_FILE;

mod headline;
mod markdown;
mod origin;
mod sections;

use origin::Origin;
use sections::{SECTIONS, Section};

const PAGE: &str = "bench/README.md";
const README: &str = "README.md";
const PLOTS: &str = "bench/plots";
const NOT_MEASURED: &str = "Not measured.";

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  compare page                        all sections: about 100 minutes on two cores, after the builds
  compare page --only failover        one section again
  compare page --quick --out results  a smoke test that leaves the repository unchanged

Needs redis-server, redis-benchmark, ZooKeeper, NATS 2.10 or later, and etcd 3.5 or later. tools/benchmarks/figures fetches
the last two, and runs this command. The sections rented and no-lease need root. The exit status is 1 if a section has failed.")]
pub struct Arguments {
    /// Measure only this section; saturated, everyday and rented need the page's machine
    #[arg(long, value_name = "SECTION", value_parser = SECTIONS.map(|section| section.name), ignore_case = true)]
    only: Vec<String>,
    /// Run one round with tiny sizes, to test the command; the figures mean nothing
    #[arg(long, requires = "out")]
    quick: bool,
    /// Write copies of the pages and the plots to this directory, in place of the repository
    #[arg(long, value_name = "PATH")]
    out: Option<PathBuf>,
    /// Directory for the data; it decides which disk is measured
    #[arg(long, value_name = "PATH", default_value = ".")]
    directory: PathBuf,
    /// Build nothing: take raftkv and limit from this directory
    #[arg(long, value_name = "PATH")]
    programs: Option<PathBuf>,
    /// This limit on the steal time replaces those of the sections
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(1..=100))]
    steal_percent: Option<u8>,
}

impl Arguments {
    fn wants(&self, section: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|name| name.eq_ignore_ascii_case(section))
    }
}

pub fn run(arguments: &Arguments) -> io::Result<()> {
    // Finds an unusable --directory before the builds.
    drop(leftovers::directory_in(&arguments.directory)?);
    let root = destination(arguments)?;
    let programs = Programs::find(arguments.programs.as_deref(), Vec::new())?;
    let origin = Origin::find(&programs, &arguments.directory)?;
    if arguments.wants("rented") || arguments.wants("no-lease") {
        loads::check_conditions(&CASES, &programs, &arguments.directory)?;
    }
    let mut note = String::new();
    if arguments.only.is_empty() {
        clear(&root)?;
        write_region(&root.join(PAGE), "origin", &origin.text())?;
    } else if !arguments.quick {
        let page = fs::read_to_string(root.join(PAGE))?;
        let recorded = markdown::region(&page, "origin")?;
        // The table of README.md joins several sections, and has no place for their notes.
        if headline::SOURCES.iter().any(|name| arguments.wants(name)) {
            origin.check_same_machine(recorded)?;
        }
        note = origin.note_on(recorded);
    }
    let mut failures = Vec::new();
    for section in SECTIONS.iter().filter(|section| arguments.wants(section.name)) {
        let (name, begun) = (section.name, Instant::now());
        let measured = measure(section, arguments, &programs, &root);
        match measured.and_then(|text| write_region(&root.join(PAGE), name, &(text + &note))) {
            Ok(()) => eprintln!("page: {name}: written after {} s", begun.elapsed().as_secs()),
            Err(error) => {
                eprintln!("page: {name}: failed after {} s: {error}", begun.elapsed().as_secs());
                failures.push(format!("--only {name}"));
            }
        }
        write_headline(&root)?;
    }
    if failures.is_empty() {
        return Ok(());
    }
    Err(io::Error::other(format!("some sections have failed; repeat them with {}", failures.join(" "))))
}

/// The folder whose pages are rewritten. --out gets copies of the repository's pages, but --only keeps earlier copies.
fn destination(arguments: &Arguments) -> io::Result<PathBuf> {
    let repository = programs::repository().canonicalize()?;
    let root = arguments.out.as_ref().unwrap_or(&repository);
    fs::create_dir_all(root.join(PLOTS))?;
    if arguments.out.is_some() {
        if root.canonicalize()? == repository {
            return Err(io::Error::other("--out names the repository; choose another directory"));
        }
        for file in [PAGE, README].into_iter().filter(|file| arguments.only.is_empty() || !root.join(file).exists()) {
            fs::copy(repository.join(file), root.join(file))?;
        }
    }
    Ok(root.clone())
}

/// Removes all figures, so that a failed section keeps no figure of another machine or commit.
fn clear(root: &Path) -> io::Result<()> {
    SECTIONS.iter().try_for_each(|section| write_region(&root.join(PAGE), section.name, NOT_MEASURED))?;
    write_headline(root)
}

/// Runs the section's command in this process, and copies its plots. Returns the text of the region.
fn measure(section: &Section, arguments: &Arguments, programs: &Programs, root: &Path) -> io::Result<String> {
    let out = leftovers::directory_in(&std::env::temp_dir())?;
    crate::dispatch(&parse_command(section, arguments, &programs.raftkv.with_file_name(""), out.path())?)?;
    let report = fs::read_to_string(out.path().join(REPORT_FILE))?;
    let (_facts, tables) = report.split_once("\n\n").expect("an empty line follows the facts");
    let mut text = format!("`compare {}`\n\n{tables}", section.command(arguments));
    for (case, file) in plot::PLOTS.into_iter().filter(|(_, file)| out.path().join(file).exists()) {
        fs::copy(out.path().join(file), root.join(PLOTS).join(file))?;
        text += &format!("\n![{}: latency by percentile](plots/{file})\n", case.label);
    }
    Ok(text)
}

/// The command gets the directory of the `programs`. It must build nothing, because this run changes files of the repository.
fn parse_command(
    section: &Section,
    arguments: &Arguments,
    programs: &Path,
    out: &Path,
) -> io::Result<crate::Arguments> {
    let line = format!("compare {}", section.command(arguments));
    let mut words = Vec::from_iter(line.split(' ').map(OsString::from));
    for (option, path) in [("--directory", &*arguments.directory), ("--programs", programs), ("--out", out)] {
        words.extend([option.into(), path.into()]);
    }
    crate::Arguments::try_parse_from(words).map_err(io::Error::other)
}

fn write_headline(root: &Path) -> io::Result<()> {
    let page = fs::read_to_string(root.join(PAGE))?;
    let readme = root.join(README);
    crate::write_file(&readme, &headline::update(&fs::read_to_string(&readme)?, &page)?)
}

fn write_region(file: &Path, name: &str, content: &str) -> io::Result<()> {
    crate::write_file(file, &markdown::replace_region(&fs::read_to_string(file)?, name, content)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(file: &str) -> String {
        fs::read_to_string(programs::repository().join(file)).unwrap()
    }

    #[test]
    fn each_section_has_a_valid_command() {
        for line in ["compare page", "compare page --quick --out results"] {
            let Some(crate::Command::Page(arguments)) = crate::Arguments::parse_from(line.split(' ')).command else {
                panic!("the line names this command")
            };
            for section in &SECTIONS {
                parse_command(section, &arguments, Path::new("programs"), Path::new("out")).unwrap();
            }
        }
    }

    #[test]
    fn the_page_has_a_region_for_each_section_and_no_table_or_plot_outside_them() {
        let mut page = read(PAGE);
        // tests/etcd/test_cut_off.py writes the last of these regions.
        for name in SECTIONS.map(|section| section.name).into_iter().chain(["origin", "cut-off"]) {
            page = markdown::replace_region(&page, name, "").unwrap();
        }
        assert_eq!(page.lines().find(|line| line.starts_with(['|', '!'])), None);
    }

    #[test]
    fn the_table_and_the_claim_of_the_readme_agree_with_the_page() {
        assert_eq!(headline::update(&read(README), &read(PAGE)).unwrap(), read(README));
    }
}
