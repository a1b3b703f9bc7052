//! Runs one seed and shows all its events, or runs many seeds on all cores, and reports the results.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;
use std::time::Instant;

use parking_lot::Mutex;

use crate::checkers::judgements::Judgements;
use crate::faults::Tally;
use crate::features::{Features, PairCounts};
use crate::limits;
use crate::liveness::UnhealedCounts;
use crate::plan::Load;
use crate::prelude::*;
use crate::shrink::{Cuts, shrink};
use crate::trace::{Readers, show_log};

/// Most failing seeds that are shrunk and shown with their events. Each takes about fifty runs, and nobody reads more.
const SHRUNK_MAX: usize = 1;
/// The test command repeats one seed in so many. A cause of chance outside the seed would show in nearly every run.
const REPEATED_EVERY: u64 = 4;
/// The test command also runs these seeds, because its series lacks rare faults: a returned directory, and a start refused for damage.
const SEEDS_WITH_RARE_FAULTS: &[u64] = &[284, 302];
/// A series of this length finds out which limits its seeds reach. That takes about five further runs for each limit.
const SEEDS_FOR_LIMITS: u64 = 2000;

/// The result of one run.
pub struct Ran {
    pub world: World,
    pub verdict: Verdict,
    judgements: Judgements,
}

/// The property that the assertions of the production code check.
pub const ASSERTIONS: &str = "no assertion fails";

thread_local! {
    /// The message of this thread's last panic.
    static PANIC: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Keeps the message of each panic. A failed assertion of production code fails the seed, not the simulator.
pub fn keep_panics() {
    std::panic::set_hook(Box::new(|panic| PANIC.set(panic.to_string())));
}

pub fn catch_assertions(run: impl FnOnce() -> Verdict) -> Verdict {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|_| Err(Violation { property: ASSERTIONS, what: PANIC.take() }))
}

pub fn run(seed: u64, load: Load, readers: Readers) -> Ran {
    run_with_less(seed, load, readers, &Cuts::default())
}

fn run_with_less(seed: u64, load: Load, readers: Readers, cuts: &Cuts) -> Ran {
    let mut world = World::new(seed, load, readers, cuts);
    let verdict = catch_assertions(|| world.run());
    Ran { world, verdict, judgements: Judgements::take() }
}

/// Shows every event of `seed`. The last line is the hash of the trace.
pub fn one(seed: u64, load: Load, cuts: &Cuts) -> ExitCode {
    keep_panics();
    show_log();
    let Ran { world, verdict, judgements } = run_with_less(seed, load, Readers::Console, cuts);
    println!("{:#?}", world.plan);
    print!("{}\n{judgements}", world.tally);
    println!("asked {}, answered {}", world.asked, world.answered);
    match &verdict {
        Ok(()) => println!("seed {seed} passed"),
        Err(violation) => println!("seed {seed} FAILED: {violation}"),
    }
    println!("{:016x}", world.trace.hash());
    if verdict.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

#[derive(Default)]
struct Total {
    seeds: u64,
    failed: Vec<u64>,
    simulated: Duration,
    asked: u64,
    answered: u64,
    events: u64,
    elections: u64,
    tally: Tally,
    judgements: Judgements,
    pairs: PairCounts,
    unhealed: UnhealedCounts,
    unreached_limits: Vec<&'static str>,
    hash: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// A failing seed is only named, and not shrunk.
    Brief,
    Once,
    /// Some seeds run again, and must do the same. Each fault must occur.
    Test,
}

/// Runs `seeds` seeds, beginning with `from`.
pub fn many(seeds: u64, from: u64, load: Load, mode: Mode) -> ExitCode {
    keep_panics();
    let begun = Instant::now();
    let unreached_limits = if seeds >= SEEDS_FOR_LIMITS { limits::names().collect() } else { Vec::new() };
    let total = Mutex::new(Total { unreached_limits, ..Total::default() });
    println!("running seeds {from} to {}; each takes a core for a second or two", from + seeds - 1);
    let further = if mode == Mode::Test && load != Load::Users { SEEDS_WITH_RARE_FAULTS } else { &[] };
    on_all_cores((from..from + seeds).chain(further.iter().copied()), |seed| run_seed(seed, load, mode, &total));
    report(&total.into_inner(), begun.elapsed(), load, mode == Mode::Test)
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Each core takes the next job when it has finished its last one.
pub fn on_all_cores<T>(jobs: impl Iterator<Item = T> + Send, run: impl Fn(T) + Sync) {
    let jobs = Mutex::new(jobs);
    std::thread::scope(|scope| {
        for _ in 0..cores() {
            scope.spawn(|| std::iter::from_fn(|| jobs.lock().next()).for_each(&run));
        }
    });
}

fn run_seed(seed: u64, load: Load, mode: Mode, total: &Mutex<Total>) {
    let ran = run(seed, load, Readers::None);
    let mut verdict = ran.verdict;
    if mode == Mode::Test && seed.is_multiple_of(REPEATED_EVERY) && verdict.is_ok() {
        let again = run(seed, load, Readers::None).world.trace.hash();
        if again != ran.world.trace.hash() {
            let what = format!("the first trace is {:016x}, the second {again:016x}", ran.world.trace.hash());
            verdict = Err(Violation { property: "two runs of one seed are equal", what });
        }
    }
    if let Err(violation) = &verdict {
        let is_shrunk = mode != Mode::Brief && total.lock().failed.len() < SHRUNK_MAX;
        show_failure(seed, load, violation, is_shrunk);
    }
    let mut tried = total.lock().unreached_limits.clone();
    tried.retain(|name| ran.world.plan.limits.iter().any(|(lowered, _)| lowered == name));
    let reached =
        if seed.is_multiple_of(REPEATED_EVERY) { reached_limits(seed, &ran.world, &tried) } else { Vec::new() };
    let mut total = total.lock();
    total.unreached_limits.retain(|name| !reached.contains(name));
    total.seeds += 1;
    total.simulated += Duration::from_nanos(ran.world.now);
    total.asked += ran.world.asked;
    total.answered += ran.world.answered;
    total.events += ran.world.trace.events();
    total.elections += ran.world.checks.leaders.count() as u64;
    total.tally.merge(&ran.world.tally);
    total.judgements.merge(&ran.judgements);
    total.unhealed.add_seed(ran.world.liveness.unhealed);
    total.pairs.add_seed(Features::acted(&ran.world.tally));
    // The order in which the seeds finish does not matter here.
    total.hash ^= ran.world.trace.hash().rotate_left((seed % 64) as u32);
    if verdict.is_err() {
        total.failed.push(seed);
    }
}

/// The limits among `names` whose usual values change the run of `world`. A search by halves finds them.
fn reached_limits(seed: u64, world: &World, names: &[&'static str]) -> Vec<&'static str> {
    let usual_hash =
        || run_with_less(seed, world.plan.load, Readers::None, &Cuts::from_limits(names)).world.trace.hash();
    if names.is_empty() || usual_hash() == world.trace.hash() {
        return Vec::new();
    }
    if names.len() == 1 {
        return names.to_vec();
    }
    names.chunks(names.len().div_ceil(2)).flat_map(|half| reached_limits(seed, world, half)).collect()
}

fn show_failure(seed: u64, load: Load, violation: &Violation, is_shrunk: bool) {
    let option = load.option();
    let mut text = format!("\nseed {seed} FAILED: {violation}\nto repeat it: tools/sim --seed {seed}{option}\n");
    if !is_shrunk {
        return print!("{text}");
    }
    let mut again = run(seed, load, Readers::OfAFailure);
    let is_it = |ran: &Ran| ran.verdict.as_ref().is_err_and(|other| other.property == violation.property);
    if is_it(&again) {
        let fails = |cuts: &Cuts| is_it(&run_with_less(seed, load, Readers::None, cuts));
        let cuts = shrink(&again.world.plan, fails);
        again = run_with_less(seed, load, Readers::OfAFailure, &cuts);
        let Plan { nodes, clients, features, nemeses, network, .. } = &again.world.plan;
        text += &format!("with fewer faults: tools/sim --seed {seed}{option}{cuts}\n");
        text += &format!("what is left: {nodes} nodes, {clients} clients, {features:?}, {nemeses:?}, {network:?}\n");
        text.extend(again.verdict.as_ref().err().map(|violation| format!("it fails with: {violation}\n")));
    }
    text += "the last events:\n";
    text.extend(again.world.trace.lines().flat_map(|line| [line, "\n"]));
    print!("{text}");
}

fn report(total: &Total, elapsed: Duration, load: Load, is_test: bool) -> ExitCode {
    let Total { seeds, asked, answered, elections, events, .. } = *total;
    let simulated_s = total.simulated.as_secs_f64();
    let (hours, rate) = (simulated_s / 3600.0, answered as f64 / simulated_s);
    println!("faults and other events:\n{}\n{}\n{}", total.tally, total.judgements, total.pairs);
    println!(
        "{seeds} seeds, {hours:.1} simulated hours, {answered} of {asked} operations answered \
         ({rate:.1} a simulated second), {elections} elections, {events} events"
    );
    print!("{}", total.unhealed);
    if total.seeds >= SEEDS_FOR_LIMITS {
        println!("lowered limits that have changed no run: {:?}", total.unreached_limits);
    }
    let (cores, elapsed_s, spent_s) = (cores(), elapsed.as_secs_f64(), processor_seconds());
    print!("{elapsed_s:.1} s on {cores} cores: {:.0} times real time; ", simulated_s / elapsed_s);
    // Processor time gives the same figure on a machine that is busy with other work.
    println!("{spent_s:.1} s of a processor: {:.0} times real time a core", simulated_s / spent_s);
    let failures = failures_of(total, load, is_test);
    for failure in &failures {
        println!("{failure}");
    }
    let failed = total.failed.len() as u64;
    println!("{} passed, {failed} failed, trace {:016x}", total.seeds - failed, total.hash);
    if failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// A series also fails if its seeds have tested too little.
fn failures_of(total: &Total, load: Load, is_test: bool) -> Vec<String> {
    let mut failures = Vec::new();
    if is_test && load != Load::Users {
        failures.extend(total.tally.never().iter().map(|fault| format!("FAILED: never happened: {}", fault.name())));
        let excused = total.judgements.always_excused();
        failures.extend(excused.iter().map(|property| format!("FAILED: always excused: {property}")));
    }
    if load != Load::Users && !total.pairs.are_enough() {
        failures.push("FAILED: a pair of features has acted in too few seeds".into());
    }
    if total.unhealed.are_too_many() {
        failures.push("FAILED: too many seeds end without healing".into());
    }
    if !total.failed.is_empty() {
        failures.push(format!("FAILED seeds: {:?}", total.failed));
    }
    failures
}

/// Processor time that all threads of this process have used so far.
fn processor_seconds() -> f64 {
    let spent = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    spent.tv_sec as f64 + spent.tv_nsec as f64 / 1e9
}
