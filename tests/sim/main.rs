//! The simulator runs whole clusters of production code in a simulated world: thousands of simulated hours a day. One
//! number, the seed, determines a whole run.
//!
//! It builds each node's core as the server does, and runs the production code of its threads, links, sessions and
//! storage. The network, the disks, the memory, the clocks and the processes are simulated.
//! Nothing takes real time, and the seed decides in which order work completes. The simulator looks for bugs that no
//! test of a single part can find: those that need several faults at once.
//!
//! | file | content |
//! |---|---|
//! | `plan`, `nemesis`, `drills`, `faults` | the plan of a seed; random and planned faults; how often each occurred |
//! | `features` | the features that a seed may draw, and how often each pair has acted |
//! | `world` | time, the order of events, the phases of a run |
//! | `liveness`, `slow_election`, `healing` | the phases after the faults: a majority serves; a slow election; the whole cluster heals |
//! | `node` | the settings and the memory of a node; its threads, as actors around the production code |
//! | `network`, `client` | sockets and connections as bytes; the clients, the greedy client, and the monitor that checks the status |
//! | `agents` | the clients that use leases, watches, locks, scripts and etcd's interface, or fill the store; root and the limited users |
//! | `disk`, `clock` | the locations on a disk that damage can hit; the clocks of the nodes, which can fail |
//! | `operator` | changes of the members, and new nodes |
//! | `rejoins` | volumes that are lost, old directories that return, and two processes with one id |
//! | `damage` | the data that a disk may lose for good |
//! | `checks`, `checkers` | the properties that must hold, one in each file; a naive model of the store |
//! | `trace` | what happened in a run, as a hash and as text |
//! | `runs`, `shrink`, `mutants` | runs seeds; reduces a failing seed; runs seeds without a guard |
//!
//! As a test, the simulator runs a fixed number of seeds, some of them twice. It fails if a seed breaks a property, if
//! two runs of one seed differ, or if some fault never occurred. `tools/sim` runs one seed, or any number. Sockets,
//! threads and system calls are not simulated; tests with real processes cover them.

mod agents;
mod chance;
mod checkers;
mod checks;
mod client;
mod clock;
mod damage;
mod disk;
mod drills;
mod faults;
mod features;
mod healing;
mod liveness;
mod mutants;
mod nemesis;
mod network;
mod node;
mod operator;
mod plan;
mod rejoins;
mod runs;
mod shrink;
mod slow_election;
mod trace;
mod world;

use std::process::ExitCode;

use plan::Load;
use runs::Mode;
use shrink::Cuts;

/// The allocator of the program `raftkv`. It is faster than the system's at the many small allocations of a run.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const USAGE: &str = "\
usage: sim [--seed S [--without FAULT,...] [--clients N] | --seeds N [--from S] [--brief]] [--busy | --users]
       sim --mutants [--guard NAME] [--starts K] [--seeds N] [--from S] [--without-assertions]";

/// The options, and whether each takes a value.
const OPTIONS: [(&str, bool); 12] = [
    ("--seed", true),
    ("--without", true),
    ("--clients", true),
    ("--seeds", true),
    ("--from", true),
    ("--guard", true),
    ("--starts", true),
    ("--brief", false),
    ("--busy", false),
    ("--users", false),
    ("--mutants", false),
    ("--without-assertions", false),
];

/// Options that cargo and other test runners pass to every test program.
const OF_ANY_TEST: [&str; 9] = [
    "--list",
    "--quiet",
    "-q",
    "--nocapture",
    "--no-capture",
    "--show-output",
    "--ignored",
    "--include-ignored",
    "--exact",
];

/// Number of seeds that the test command runs. They are always the same seeds; the long runs look for new failing ones.
const TEST_SEEDS: u64 = 200;
const TEST_SEEDS_WITH_USERS: u64 = 24;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let Some(unknown) = unknown_option(&arguments) {
        eprintln!("the simulator has no option {unknown}\n{USAGE}");
        return ExitCode::from(2);
    }
    let load = arguments.iter().fold(Load::Light, |load, argument| match argument.as_str() {
        "--busy" => Load::Busy,
        "--users" => Load::Users,
        _ => load,
    });
    match Wanted::read(&arguments) {
        Ok(Wanted::One(seed, cuts)) => runs::one(seed, load, &cuts),
        Ok(Wanted::Many { seeds, from, is_test: false }) => {
            let is_brief = arguments.iter().any(|argument| argument == "--brief");
            runs::many(seeds, from, load, if is_brief { Mode::Brief } else { Mode::Once })
        }
        Ok(Wanted::Many { seeds, from, is_test: true }) => {
            let passes = |seeds, load| runs::many(seeds, from, load, Mode::Test) == ExitCode::SUCCESS;
            let has_passed = (load == Load::Users || passes(seeds, load)) && passes(TEST_SEEDS_WITH_USERS, Load::Users);
            if has_passed { mutants::sample() } else { ExitCode::FAILURE }
        }
        Ok(Wanted::Mutants { seeds, from, starts }) => {
            let only = arguments.iter().position(|argument| argument == "--guard").map(|at| at + 1);
            let only = only.and_then(|at| arguments.get(at)).cloned();
            let asserting = !arguments.iter().any(|argument| argument == "--without-assertions");
            mutants::run(&mutants::Wanted { only, starts, seeds, from, asserting, load })
        }
        Ok(Wanted::List) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("{why}\n{USAGE}");
            ExitCode::from(2)
        }
    }
}

/// A mistyped option must not start another run than the user wants. Words without a dash are names of tests, which
/// cargo passes to every test program.
fn unknown_option(arguments: &[String]) -> Option<&str> {
    let mut rest = arguments.iter();
    while let Some(argument) = rest.next().map(String::as_str) {
        match OPTIONS.iter().find(|(name, _)| *name == argument) {
            Some((_, has_value)) if *has_value => drop(rest.next()),
            Some(_) => {}
            None if OF_ANY_TEST.contains(&argument) || argument.starts_with("--test-threads") => {}
            None if argument.starts_with('-') => return Some(argument),
            None => {}
        }
    }
    None
}

enum Wanted {
    One(u64, Cuts),
    Many {
        seeds: u64,
        from: u64,
        is_test: bool,
    },
    /// Removes each guard in turn. From each of `starts` starting seeds, it runs up to `seeds` seeds until one notices.
    Mutants {
        seeds: u64,
        from: u64,
        starts: u64,
    },
    /// Answers tools that ask every test program for a list of its tests.
    List,
}

impl Wanted {
    fn read(arguments: &[String]) -> Result<Wanted, String> {
        let number = |name: &str| -> Result<Option<u64>, String> {
            let Some(at) = arguments.iter().position(|argument| argument == name) else { return Ok(None) };
            let text = arguments.get(at + 1).ok_or(format!("{name} needs a number after it"))?;
            text.parse().map(Some).map_err(|_| format!("{name} needs a number, not {text:?}"))
        };
        if arguments.iter().any(|argument| argument == "--list") {
            return Ok(Wanted::List);
        }
        if let Some(seed) = number("--seed")? {
            let without = arguments.iter().position(|argument| argument == "--without").map(|at| at + 1);
            let without = without.and_then(|at| arguments.get(at)).map(String::as_str);
            return Ok(Wanted::One(seed, Cuts::read(without, number("--clients")?.map(|clients| clients as usize))?));
        }
        let from = number("--from")?.unwrap_or(0);
        if arguments.iter().any(|argument| argument == "--mutants") {
            let (seeds, starts) = (number("--seeds")?.unwrap_or(2000), number("--starts")?.unwrap_or(1).max(1));
            return Ok(Wanted::Mutants { seeds, from, starts });
        }
        Ok(match number("--seeds")? {
            Some(seeds) => Wanted::Many { seeds, from, is_test: false },
            None => Wanted::Many { seeds: TEST_SEEDS, from, is_test: true },
        })
    }
}
