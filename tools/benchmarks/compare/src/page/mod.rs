//! Measures the figures of bench/README.md on one machine, and writes the page's tables and plots. The same run writes
//! the headline figures of README.md. The prose between the marked regions stays untouched, and so does the region
//! `cut-off`, which needs Kubernetes.
//!
//! `comparison`, `peers`, `everyday` and `sections` measure and make the tables. `maintenance` times backups and the replacement of a node.
//! `recovery` measures memory, restarts and failovers beside etcd.
//! `markdown` replaces regions and selects rows. `origin` describes the machine and the programs. `headline` copies
//! the figures for README.md from the page.

use std::path::{Path, PathBuf};
use std::time::Instant;
use std::{fs, io};

use clap::{Args, ValueEnum};

use crate::programs::{self, Programs};

mod comparison;
mod everyday;
mod headline;
mod maintenance;
pub mod markdown;
mod origin;
mod peers;
mod recovery;
mod sections;

use origin::Origin;

const PAGE: &str = "bench/README.md";
const README: &str = "README.md";
const PLOTS: &str = "bench/plots";
const NOT_MEASURED: &str = "Not measured.";

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  compare page                        all sections: about 40 minutes on two cores, after the builds
  compare page --only failover        one section again, on the page's machine
  compare page --only everyday --everyday-etcd PROGRAM
                                      that section with another etcd: about 6 minutes
  compare page --quick --out results  a smoke test that leaves the repository unchanged

Needs redis-server, redis-benchmark, ZooKeeper, NATS 2.10 or later, and etcd 3.5 or later. tools/benchmarks/figures fetches
the last two, and runs this command.
--only everyday needs only etcd. The exit status is 1 if a section has failed.")]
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
    /// Build nothing: take raftkv, limit and compare-etcd from this directory
    #[arg(long, value_name = "PATH")]
    programs: Option<PathBuf>,
    /// The etcd of the section everyday, which names its version [default: from the search path]
    #[arg(long, value_name = "PROGRAM")]
    everyday_etcd: Option<PathBuf>,
}

/// The sections in the order of their measurement. Each section has a region of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Section {
    Comparison,
    Peers,
    Grpc,
    Everyday,
    Memory,
    Redis,
    Watch,
    Tls,
    Growth,
    Distance,
    Maintenance,
    Interference,
    Disk,
    Overload,
    Large,
    // Last, because a failure leaves the threads of its clients running.
    Failover,
}

impl Section {
    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// The sizes of a run. Most loads last one second.
struct Sizes {
    rounds: u32,
    headline_rounds: u32,
    headline_seconds: u64,
    everyday_seconds: u64,
    /// The p99 at 50 puts a second needs at least 2,000 puts.
    rare_puts_rounds: u32,
    rare_puts_seconds: u64,
    /// For loads that must fill queues or the log.
    long_seconds: u64,
    keys: u64,
    /// The length of the list in gRPC.
    objects: u64,
    watchers: u64,
    /// The data whose disk space is measured.
    overwritten_mib: u64,
    /// The data that a snapshot, a backup and a replacement copy beside writers.
    copied_mib: u64,
    leader_changes: u32,
}

const FULL: Sizes = Sizes {
    rounds: 3,
    headline_rounds: 5,
    headline_seconds: 2,
    everyday_seconds: 3,
    rare_puts_rounds: 9,
    rare_puts_seconds: 5,
    long_seconds: 8,
    keys: 1_000_000,
    objects: 100_000,
    watchers: 1000,
    overwritten_mib: 64,
    copied_mib: 256,
    leader_changes: 5,
};
const QUICK: Sizes = Sizes {
    rounds: 1,
    headline_rounds: 1,
    headline_seconds: 1,
    everyday_seconds: 1,
    rare_puts_rounds: 1,
    rare_puts_seconds: 1,
    long_seconds: 1,
    keys: 20_000,
    objects: 1000,
    watchers: 200,
    overwritten_mib: 1,
    copied_mib: 16,
    leader_changes: 1,
};

/// Shared by all sections.
struct Setup<'a> {
    arguments: &'a Arguments,
    sizes: Sizes,
    programs: Programs,
    /// The repository, or --out.
    root: PathBuf,
}

impl Setup<'_> {
    fn origin(&self) -> io::Result<Origin> {
        Origin::find(&self.arguments.directory)
    }
}

pub fn run(arguments: &Arguments) -> io::Result<()> {
    let is_wanted = |section: &Section| arguments.only.is_empty() || arguments.only.contains(section);
    let sections: Vec<Section> = Section::value_variants().iter().copied().filter(is_wanted).collect();
    // Finds an unusable --directory before the builds.
    drop(limit::leftovers::directory_in(&arguments.directory)?);
    if sections.contains(&Section::Everyday) {
        origin::name_of_etcd(arguments.everyday_etcd.as_deref())?;
    }
    if sections.contains(&Section::Peers) {
        origin::check_peers()?;
    }
    // The section `everyday` needs neither Redis, nor the page's etcd, nor `compare-etcd`.
    let origin = (sections != [Section::Everyday]).then(|| Origin::find(&arguments.directory)).transpose()?;
    let root = destination(arguments)?;
    let recorded = markdown::region(&fs::read_to_string(root.join(PAGE))?, "origin")?.to_string();
    let is_repeat = !arguments.only.is_empty();
    if is_repeat && !arguments.quick {
        match &origin {
            Some(origin) => origin.check(&recorded)?,
            None => origin::check_machine(&arguments.directory, &recorded)?,
        }
    }
    let programs = Programs::find(arguments.programs.as_deref(), Vec::new())?;
    let programs = if origin.is_some() { programs.with_etcd()? } else { programs };
    let measured = origin::date_and_commit(&programs);
    let setup = Setup { arguments, sizes: if arguments.quick { QUICK } else { FULL }, programs, root };
    let mut note = String::new();
    if !is_repeat {
        clear(&setup.root)?;
        write_origin(&setup, &measured)?;
    } else if !recorded.ends_with(&measured) {
        note = format!("\nThis section was measured on {measured}.\n");
    }
    measure_all(&sections, &setup, &note)
}

fn write_origin(setup: &Setup<'_>, measured: &str) -> io::Result<()> {
    let Sizes { rounds, headline_rounds, headline_seconds, .. } = setup.sizes;
    let text = format!(
        "{}- rounds: {headline_rounds} of {headline_seconds} s for plain writes and reads of 64 clients, and for gRPC; \
         otherwise {rounds} of about 1 s, unless stated\n- measured: {measured}",
        setup.origin()?.text()
    );
    write_region(&setup.root.join(PAGE), "origin", &text)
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
    for file in comparison::PLOT_FILES.map(|(file, _)| file).into_iter().chain([sections::OVERLOAD_PLOT]) {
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
        write_headline(setup)?;
    }
    if failures.is_empty() {
        return Ok(());
    }
    Err(io::Error::other(format!("some sections have failed; repeat them with {}", failures.join(" "))))
}

/// Leaves README.md as it is until the page has all sections that the headline needs.
fn write_headline(setup: &Setup<'_>) -> io::Result<()> {
    let page = fs::read_to_string(setup.root.join(PAGE))?;
    for section in headline::SOURCES {
        if markdown::region(&page, &section.name())? == NOT_MEASURED {
            return Ok(());
        }
    }
    write_region(&setup.root.join(README), "headline", &headline::from_page(&page)?)
}

fn measure(section: Section, setup: &Setup<'_>) -> io::Result<String> {
    match section {
        Section::Comparison => comparison::measure(setup),
        Section::Peers => peers::measure(setup),
        Section::Grpc => sections::grpc(setup),
        Section::Everyday => everyday::measure(setup),
        Section::Memory => recovery::memory(setup),
        Section::Redis => sections::redis(setup),
        Section::Watch => sections::watch(setup),
        Section::Tls => sections::tls(setup),
        Section::Growth => sections::growth(setup),
        Section::Distance => sections::distance(setup),
        Section::Maintenance => maintenance::measure(setup),
        Section::Interference => sections::interference(setup),
        Section::Disk => sections::disk(setup),
        Section::Overload => sections::overload(setup),
        Section::Large => sections::large(setup),
        Section::Failover => Ok(recovery::failover(setup)? + "\n" + &sections::failover(setup)?),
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

    #[test]
    fn the_page_has_no_table_or_plot_outside_its_regions() {
        let mut page = fs::read_to_string(programs::repository().join(PAGE)).unwrap();
        // tests/etcd/test_cut_off.py writes the last of these regions.
        for name in Section::value_variants().iter().map(|section| section.name()).chain(["cut-off".to_string()]) {
            page = markdown::replace_region(&page, &name, "").unwrap();
        }
        assert_eq!(page.lines().find(|line| line.starts_with(['|', '!'])), None);
    }
}
