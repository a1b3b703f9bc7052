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
//! | `plan`, `nemesis`, `disk_faults`, `drills`, `faults` | the plan of a seed; random and planned faults; how often each occurred |
//! | `features` | the features that a seed may draw, and how often each pair has acted |
//! | `world`, `prelude` | time, the order of events, the phases of a run; the names that most files import |
//! | `liveness`, `slow_election`, `healing` | the phases after the faults: a majority serves; a slow election; the whole cluster heals |
//! | `availability` | during the faults: the time without writes, changes of the members, `--check` and `--safe-to-stop` |
//! | `node` | the settings and the memory of a node; its threads, as actors around the production code |
//! | `network`, `client` | sockets and connections as bytes; the clients, the greedy client, and the monitor that checks the status |
//! | `agents` | the clients that use leases, watches, locks, scripts and etcd's interface, or fill the store; root and the limited users |
//! | `disk`, `clock` | the locations on a disk that damage can hit; the clocks of the nodes, which can fail |
//! | `threads` | runs code that blocks, one thread at a time |
//! | `pressure` | runs of another kind: one node under memory pressure, with values of real sizes |
//! | `operator` | changes of the members, and new nodes |
//! | `rejoins` | volumes that are lost, old directories that return, and two processes with one id |
//! | `old_images` | nodes that start on old copies of their directories |
//! | `damage` | the data that a disk may lose for good |
//! | `checks`, `checkers` | the properties that must hold, grouped by subject |
//! | `bounds`, `limits` | the time bounds and the durations of excuses; the limits that a seed may lower |
//! | `keys`, `workload`, `passwords`, `model` | the keys, the requests and the passwords of the clients; the naive model that judges them all |
//! | `chance`, `trace` | random choices and delays; what happened in a run, as a hash and as text |
//! | `arguments`, `runs`, `shrink`, `mutants` | the command line; runs seeds; reduces a failing seed; runs seeds without a guard |
//!
//! As a test, the simulator runs a fixed number of seeds, some of them twice. It fails if a seed breaks a property, if
//! two runs of one seed differ, or if some fault never occurred. `tools/sim` runs one seed, or any number. `tests/README.md`
//! lists the parts that it leaves out.

mod agents;
mod arguments;
mod availability;
mod bounds;
mod chance;
mod checkers;
mod checks;
mod client;
mod clock;
mod damage;
mod disk;
mod disk_faults;
mod drills;
mod faults;
mod features;
mod healing;
#[path = "../interfaces/compatibility/grpc/inflater.rs"]
mod inflater;
mod keys;
mod limits;
mod liveness;
mod model;
mod mutants;
mod nemesis;
mod network;
mod node;
mod old_images;
mod operator;
mod passwords;
mod plan;
mod prelude;
mod pressure;
mod rejoins;
mod runs;
mod shrink;
mod slow_election;
mod threads;
mod trace;
mod workload;
mod world;

use std::process::ExitCode;

use arguments::Arguments;
use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};
use plan::Load;
use raftkv_base::guard;
use runs::Mode;
use shrink::Cuts;

/// The allocator of the program `raftkv`. It is faster than the system's at the many small allocations of a run.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Number of seeds that the test command runs. They are always the same seeds; the long runs look for new failing ones.
const TEST_SEEDS: u64 = 112;
/// Each fault must occur in those seeds, and a few faults need a rare plan. If a change loses one, choose another start.
const FIRST_TEST_SEED: u64 = 80;
const TEST_SEEDS_WITH_USERS: u64 = 24;
/// Each scenario under memory pressure runs once in each protocol.
const TEST_SEEDS_UNDER_PRESSURE: u64 = 35;
/// A removed guard must fail one of so many seeds.
const MUTANT_SEEDS: u64 = 2000;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let (from, load) = (arguments.from, arguments.load());
    if arguments.of_any_test.list {
        return ExitCode::SUCCESS;
    }
    if arguments.pressure {
        let seeds = if arguments.seed.is_some() { 1 } else { arguments.seeds.unwrap_or(TEST_SEEDS_UNDER_PRESSURE) };
        return pressure::many(seeds, arguments.seed.unwrap_or(from));
    }
    if let Some(seed) = arguments.seed {
        let without = (!arguments.without.is_empty()).then(|| arguments.without.join(","));
        let cuts = Cuts::read(without.as_deref(), arguments.clients.map(|clients| clients as usize));
        let cuts = cuts.unwrap_or_else(|why| Arguments::command().error(ErrorKind::InvalidValue, why).exit());
        if arguments.guard.is_some() {
            guard::remove(arguments.guard);
        }
        return runs::one(seed, load, &cuts);
    }
    if arguments.mutants {
        let seeds = arguments.seeds.unwrap_or(MUTANT_SEEDS);
        return mutants::run(&mutants::Wanted { only: arguments.guard, seeds, from, load });
    }
    match arguments.seeds {
        Some(seeds) => runs::many(seeds, from, load, if arguments.brief { Mode::Brief } else { Mode::Once }),
        None => run_as_test(from + FIRST_TEST_SEED, load),
    }
}

fn run_as_test(from: u64, load: Load) -> ExitCode {
    let passes = |seeds, load| runs::many(seeds, from, load, Mode::Test) == ExitCode::SUCCESS;
    let has_passed = (load == Load::Users || passes(TEST_SEEDS, load)) && passes(TEST_SEEDS_WITH_USERS, Load::Users);
    let has_passed = has_passed && pressure::many(TEST_SEEDS_UNDER_PRESSURE, 0) == ExitCode::SUCCESS;
    if has_passed { mutants::sample() } else { ExitCode::FAILURE }
}
