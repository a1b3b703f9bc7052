//! Removes guards (`raftkv_base::guard`), one at a time, and runs seeds until one notices. This shows which bugs the
//! simulator finds.
//!
//! The number of seeds until then depends on chance. `tests/MUTANTS.md` says which guards the simulator must notice. Its figures come
//! from here.

use std::process::ExitCode;

use parking_lot::Mutex;
use raftkv_base::guard::Guard::*;
use raftkv_base::guard::{self, Guard};

use crate::plan::{Damages, Load};
use crate::prelude::*;
use crate::runs;
use crate::shrink::Cuts;
use crate::trace::Readers;

const TABLE: &str = include_str!("../MUTANTS.md");
/// The search for seeds with a fitting plan ends after this many.
const CANDIDATES_MAX: usize = 1_000_000;

pub struct Wanted {
    /// Only this guard, even if the simulator need not notice it.
    pub only: Option<Guard>,
    /// Most seeds that run for one guard.
    pub seeds: u64,
    pub from: u64,
    pub load: Load,
}

/// The guards that the test command removes. If the checkers work, a few seeds notice each of them.
const SAMPLE: [Guard; 6] =
    [AckAfterDurable, LogSynced, PipelineOrdered, VoteForCompleteLog, ConditionAtApply, ResendRecognized];
/// Only runs with users can notice these guards.
const OF_USERS: [Guard; 7] =
    [JudgedAtApply, JudgedAtRead, CallerForwarded, CredentialEnds, LeaseOwned, KeepAlivePermitted, SessionOwned];
const SAMPLE_SEEDS: u64 = 30;

/// Removes each guard of the sample for a few seeds.
pub fn sample() -> ExitCode {
    let wanted = Wanted { only: None, seeds: SAMPLE_SEEDS, from: 0, load: Load::Light };
    let mut results = SAMPLE.into_iter().map(|guard| run(&Wanted { only: Some(guard), ..wanted }));
    results.find(|result| *result != ExitCode::SUCCESS).unwrap_or(ExitCode::SUCCESS)
}

/// How many seeds it took until the missing guard was noticed. `None`: no seed noticed.
struct Caught {
    after: Option<u64>,
    /// The same number while the nodes do not check their assertions.
    after_without: Option<u64>,
    by: String,
}

/// Removes each wanted guard in turn, and reports how many seeds it took to notice, and which property broke.
pub fn run(wanted: &Wanted) -> ExitCode {
    runs::keep_panics();
    let guards = wanted.only.map_or_else(|| guard::ALL.iter().copied().filter(is_ours).collect(), |only| vec![only]);
    println!("{:<28} {:<18} {:<20} first failure", "removed guard", "seeds needed", "without assertions");
    let missed = Mutex::new(0);
    runs::on_all_cores(guards.iter(), |guard| {
        let Caught { after, after_without, by } = catch(wanted, *guard);
        let shown = |after: Option<u64>| after.map_or(format!(">{}", wanted.seeds), |seeds| seeds.to_string());
        println!("{:<28} {:<18} {:<20} {by}", format!("{guard:?}"), shown(after), shown(after_without));
        *missed.lock() += usize::from(after.is_none() || after_without.is_none());
    });
    let missed = missed.into_inner();
    println!("{} of {} caught", guards.len() - missed, guards.len());
    if missed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Whether the table names the simulator for this guard.
fn is_ours(guard: &Guard) -> bool {
    let name = format!("`{guard:?}`");
    TABLE.lines().any(|line| line.contains(&name) && line.contains("`tools/sim`"))
}

fn catch(wanted: &Wanted, guard: Guard) -> Caught {
    let seeds = || (wanted.from..).take(CANDIDATES_MAX).filter(|seed| may_notice(guard, wanted, *seed));
    let first = |first_seed: u64, asserting: bool| {
        guard::assert_nothing(!asserting);
        let mut rest = seeds().take(wanted.seeds as usize).skip_while(|seed| *seed < first_seed);
        let caught = rest.find_map(|seed| Some((seed, violation_without(guard, wanted, seed)?)));
        guard::assert_nothing(false);
        caught
    };
    let after = |caught: &Option<(u64, Violation)>| {
        caught.as_ref().map(|(last, _)| seeds().take_while(|seed| seed <= last).count() as u64)
    };
    let caught = first(wanted.from, true);
    // A seed that passes while the nodes check their assertions also passes without them. A violation that is noticed
    // from outside is noticed in both cases.
    let after_without = match &caught {
        Some((seed, violation)) if violation.property == runs::ASSERTIONS => after(&first(*seed, false)),
        caught => after(caught),
    };
    let by = caught.as_ref().map_or("nobody".to_string(), |(seed, violation)| {
        let what: String = violation.what.lines().next_back().unwrap_or_default().chars().take(150).collect();
        let option = load_for(guard, wanted).option();
        format!("{}: {what}\n    to repeat it: tools/sim --seed {seed}{option} --guard {guard:?}", violation.property)
    });
    Caught { after: after(&caught), after_without, by }
}

/// Some guards act only in a rare kind of plan. The search for them neither runs nor counts the other seeds.
fn may_notice(guard: Guard, wanted: &Wanted, seed: u64) -> bool {
    let plan = World::new(seed, load_for(guard, wanted), Readers::None, &Cuts::default()).plan;
    match guard {
        SuccessorDialed => plan.rejoins.is_some() && plan.has(Feature::TwoProcesses),
        RejoinerVotes | RejoinerAwaitsChange | OnlyNewDirectoryRejoins => plan.rejoins.is_some(),
        LeaseFromRequest | ClockAfterRequest => plan.drill == Some(Drill::Lease),
        ArrivingFrameCounts => plan.drill == Some(Drill::NarrowLinks),
        TlsReadinessKept | HeldInputRemembered => plan.ports.tls.is_some(),
        VoteAfterDurable => plan.drill == Some(Drill::DoubleVote),
        SuspectFileFirst | SuspectVoteApart | MissingAskedFor => plan.damages != Damages::None,
        ConflictRecorded | CommittedKept => plan.has_old_images,
        RestCapped => plan.has_rests && plan.nemeses.contains(&Nemesis::DiskHang),
        DistanceAllowed => plan.has(Feature::DistantNode),
        SharesFair => plan.work_bytes_min.is_some(),
        LeaseFromSending => plan.has(Feature::Locks),
        KeepAliveRateApart => plan.has(Feature::RateLimits),
        PollsWokenByInstall => plan.has(Feature::Watches),
        ReadGapInSeries
        | KeepAliveBesideLongEntry
        | OvertakingKeepAliveSeesLog
        | DelayedKeepAliveGetsTtl
        | DelayedKeepAliveSeesRemoval => plan.drill == Some(Drill::LongEntry),
        LeaseAfterNoop | LeaseWithDrift | LeaseGivenUp | LeaseOnlyIfIntact | ClockAfterEvents | PromiseRemembered
        | PromiseKept | GivenPromiseBelieved => plan.has_leases(),
        _ => true,
    }
}

fn load_for(guard: Guard, wanted: &Wanted) -> Load {
    if OF_USERS.contains(&guard) { Load::Users } else { wanted.load }
}

/// The violation of a seed that runs without `guard`. A seed that fails with the guard, too, has noticed something
/// else.
fn violation_without(guard: Guard, wanted: &Wanted, seed: u64) -> Option<Violation> {
    let load = load_for(guard, wanted);
    guard::remove(Some(guard));
    let without = runs::run(seed, load, Readers::None).verdict.err();
    guard::remove(None);
    without.filter(|_| runs::run(seed, load, Readers::None).verdict.is_ok())
}
