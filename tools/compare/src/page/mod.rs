//! Measures every figure of bench/README.md on one machine, and writes the page's tables and plots. The same run writes
//! the headline figures of README.md. The prose between the marked regions stays untouched.
//!
//! `comparison` and `sections` measure and make the tables. `maintenance` times backups and the replacement of a node.
//! `markdown` replaces regions and selects rows. `origin` describes the machine and the programs.

use std::path::{Path, PathBuf};
use std::time::Instant;
use std::{fs, io};

use clap::{Args, ValueEnum};

use crate::programs::{self, Programs, installed};

mod comparison;
mod maintenance;
pub mod markdown;
mod origin;
mod sections;

use origin::Origin;

const PAGE: &str = "bench/README.md";
const README: &str = "README.md";
const PLOTS: &str = "bench/plots";
const NOT_MEASURED: &str = "Not measured.";
/// Each program, and its package in Debian.
const NEEDED: [(&str, &str); 4] =
    [("etcd", "etcd-server"), ("redis-server", "redis-server"), ("redis-benchmark", "redis-tools"), ("wrk", "wrk")];

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  compare page                        all sections: under 10 minutes on two cores, after the builds
  compare page --only leader          one section again, on the page's machine
  compare page --quick --out results  a smoke test that leaves the repository unchanged

Needs etcd, redis-server, redis-benchmark and wrk. The exit status is 1 if a section has failed.")]
pub struct Arguments {
    /// Measure only this section; the machine must be the page's machine
    #[arg(long, value_enum, value_name = "SECTION")]
    only: Vec<Section>,
    /// Run one round with tiny sizes, to test the command; the figures mean nothing
    #[arg(long, requires = "out")]
    quick: bool,
    /// Write copies of the pages and the plots to this directory, in place of the repository
    #[arg(long, value_name = "PATH")]
    out: Option<PathBuf>,
    /// Directory for the data; it decides which disk is measured
    #[arg(long, value_name = "PATH", default_value = ".")]
    directory: PathBuf,
}

/// The sections in the order of their measurement. Each section has a region of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Section {
    Comparison,
    Watch,
    Foreign,
    Tls,
    Embedded,
    Growth,
    Restart,
    Maintenance,
    // Last, because a failure leaves the threads of its clients running.
    Leader,
}

impl Section {
    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// The sizes of a run. Each load lasts one second.
struct Sizes {
    rounds: u32,
    headline_rounds: u32,
    keys: u64,
    watchers: u64,
    leader_changes: u32,
}

const FULL: Sizes = Sizes { rounds: 3, headline_rounds: 5, keys: 1_000_000, watchers: 1000, leader_changes: 5 };
const QUICK: Sizes = Sizes { rounds: 1, headline_rounds: 1, keys: 20_000, watchers: 200, leader_changes: 1 };

/// Shared by all sections.
struct Setup<'a> {
    arguments: &'a Arguments,
    sizes: Sizes,
    programs: Programs,
    /// The program of `cargo bench --bench embedded`. An error fails only its section.
    embedded: io::Result<PathBuf>,
    /// The repository, or --out.
    root: PathBuf,
}

pub fn run(arguments: &Arguments) -> io::Result<()> {
    check_installed()?;
    let is_wanted = |section: &Section| arguments.only.is_empty() || arguments.only.contains(section);
    let sections: Vec<Section> = Section::value_variants().iter().copied().filter(is_wanted).collect();
    // Finds an unusable --directory before the builds.
    drop(limit::leftovers::directory_in(&arguments.directory)?);
    let root = destination(arguments)?;
    let recorded = markdown::region(&fs::read_to_string(root.join(PAGE))?, "origin")?.to_string();
    let is_repeat = !arguments.only.is_empty() && !arguments.quick;
    if is_repeat {
        origin::check_machine(&recorded, &origin::machine(&arguments.directory))?;
    }
    // `cargo bench` also links `raftkv`, with the features of the tests. The product's own build must come after it.
    let embedded = if sections.contains(&Section::Embedded) {
        programs::build_benchmark("embedded")
    } else {
        Err(io::Error::other("the benchmark was not built"))
    };
    let programs = Programs::find(None, Vec::new())?.with_etcd()?;
    let origin = Origin::find(&programs, &arguments.directory);
    let setup = Setup { arguments, sizes: if arguments.quick { QUICK } else { FULL }, programs, embedded, root };
    if is_repeat {
        return measure_all(&sections, &setup, &origin.note_beside(&recorded));
    }
    clear(&setup.root)?;
    write_region(&setup.root.join(PAGE), "origin", &origin.text())?;
    measure_all(&sections, &setup, "")
}

fn check_installed() -> io::Result<()> {
    let missing = NEEDED.iter().filter(|(program, _)| installed(program).is_none());
    let missing: Vec<String> = missing.map(|(program, package)| format!("{program} (package {package})")).collect();
    if missing.is_empty() {
        return Ok(());
    }
    Err(io::Error::other(format!("the search path lacks {}; install what is missing", missing.join(", "))))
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
    for section in Section::value_variants() {
        write_region(&root.join(PAGE), &section.name(), NOT_MEASURED)?;
    }
    for (file, _) in comparison::PLOT_FILES {
        let file = root.join(PLOTS).join(file);
        if file.exists() {
            fs::remove_file(file)?;
        }
    }
    write_region(&root.join(README), "headline", NOT_MEASURED)
}

/// Writes each section as soon as it is measured, with `note` below its tables.
fn measure_all(sections: &[Section], setup: &Setup<'_>, note: &str) -> io::Result<()> {
    let mut failures = Vec::new();
    for &section in sections {
        let (name, begun) = (section.name(), Instant::now());
        let measured = measure(section, setup);
        match measured.and_then(|text| write_region(&setup.root.join(PAGE), &name, &(text + note))) {
            Ok(()) => eprintln!("page: {name}: written after {} s", begun.elapsed().as_secs()),
            Err(error) => {
                eprintln!("page: {name}: failed after {} s: {error}", begun.elapsed().as_secs());
                failures.push(format!("--only {name}"));
            }
        }
    }
    if failures.is_empty() {
        return Ok(());
    }
    Err(io::Error::other(format!("some sections have failed; repeat them with {}", failures.join(" "))))
}

fn measure(section: Section, setup: &Setup<'_>) -> io::Result<String> {
    match section {
        Section::Comparison => comparison::measure(setup),
        Section::Watch => sections::watch(setup),
        Section::Foreign => sections::foreign(setup),
        Section::Tls => sections::tls(setup),
        Section::Embedded => sections::embedded(setup),
        Section::Growth => sections::growth(setup),
        Section::Restart => sections::restart(setup),
        Section::Maintenance => maintenance::measure(setup),
        Section::Leader => sections::leader(setup),
    }
}

fn write_region(file: &Path, name: &str, content: &str) -> io::Result<()> {
    crate::write_file(file, &markdown::replace_region(&fs::read_to_string(file)?, name, content)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pages_have_a_region_for_each_section() {
        let read = |file| fs::read_to_string(programs::repository().join(file)).unwrap();
        for name in Section::value_variants().iter().map(|section| section.name()).chain(["origin".to_string()]) {
            markdown::region(&read(PAGE), &name).unwrap();
        }
        markdown::region(&read(README), "headline").unwrap();
    }
}
