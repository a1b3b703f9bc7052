//! `raftkv revert`: puts the keys below a prefix back as they were. It plans, asks, and then writes.

mod report;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::Args;
use raftkv_api::past::{Difference, KeyState, PastExpiry};
use raftkv_api::{Applied, ErrorCode, Instruction};
use raftkv_base::words::shell_word;
use raftkv_base::{LeaseId, counted};
use raftkv_client::Client;

use self::report::{Listed, RevertReport};
use super::comparison::{KeySpace, OldState, StateComparison};
use super::lifetimes::{Consent, ConsentCheck};
use super::plan::{PlanHead, PlanWriter, RevertPlan, RevertStep};
use super::steps::{BATCH_BYTES_MAX, BATCH_STEPS_MAX, Obstacle, StepSender};
use super::{Failure, named_keys, run_interruptible};
use crate::Exit;
use crate::arguments::client::{PrefixFlag, TransferArgs};
use crate::backup::key_args::KeyArgs;
use crate::input::confirmation;
use crate::output::print_error;
use crate::output::progress::Progress;
use crate::output::values::ValuesArgs;
use crate::when::When;

/// The plan judges up to this many differences together. Each may need a page of the history.
const JUDGED_TOGETHER_MAX: usize = 128;

/// Puts the keys below a prefix back as they were at a moment
#[derive(Args, Debug)]
#[command(after_help = "\
The command shows its plan, and asks for confirmation. It writes the old values back, and deletes the keys that did \
not exist at that moment. It skips a key that a client changes during the revert. It also skips a key whose lease or TTL \
it would change, such as a lock's key, unless --exact names that key. See raftkv manual backups#undo-and-undelete.

WHEN is a revision, a duration before now, or a date. A date without a zone is local time.

Examples:
  raftkv revert config/ --to 10m
  raftkv revert config/ --to 4711 --dry-run
  raftkv revert config/mode --exact --to 4711
  raftkv revert config/ --only-deleted --to 4711
  raftkv revert config/ --to '2026-12-24 18:30' --yes
  raftkv revert config/ --from-backup monday.backup
  raftkv revert --resume revert-4800.plan            goes on after an interruption

Exit status: 0 done, 1 refused, 3 unreachable, 4 stopped with an unknown outcome, 6 done, but the listed keys were \
skipped.")]
pub struct RevertArgs {
    #[command(flatten)]
    servers: TransferArgs,

    /// Only keys that start with this prefix. '' stands for all keys
    #[arg(required_unless_present = "resume")]
    prefix: Option<OsString>,

    #[command(flatten)]
    _prefix_flag: PrefixFlag,

    /// Only the one key that equals PREFIX. --key means the same
    #[arg(long, alias = "key", conflicts_with = "prefix_flag")]
    exact: bool,

    /// Only bring back the keys that are absent now. A key stays absent if its TTL or lease of that moment has ended
    #[arg(long)]
    only_deleted: bool,

    /// Also create, delete and change the keys that have or had a TTL. Locks of Redis's clients are such keys
    #[arg(long)]
    with_ttls: bool,

    /// The moment to go back to
    #[arg(long, value_name = "WHEN", required_unless_present_any = ["from_backup", "resume"], allow_hyphen_values = true)]
    to: Option<When>,

    /// Take the old state from this file of raftkv backup, or from this directory of raftkv backup --follow
    #[arg(long, value_name = "BACKUP")]
    from_backup: Option<PathBuf>,

    #[command(flatten)]
    keys: KeyArgs,

    /// Print each step, and change nothing
    #[arg(long, conflicts_with = "plan")]
    dry_run: bool,

    #[command(flatten)]
    values: ValuesArgs,

    /// Ask no question
    #[arg(short, long)]
    yes: bool,

    /// Save the plan in this new file until the revert is complete [default: revert-REVISION.plan]
    #[arg(long, value_name = "FILE")]
    plan: Option<PathBuf>,

    /// Resume an interrupted revert from its saved plan
    #[arg(long, value_name = "FILE", conflicts_with_all = ["prefix", "prefix_flag", "exact", "only_deleted", "with_ttls", "to", "from_backup", "dry_run", "plan"])]
    resume: Option<PathBuf>,

    /// Print one line of JSON for each step, for each skipped key, and for the result
    #[arg(long)]
    json: bool,
}

impl RevertArgs {
    fn consent(&self) -> Consent {
        match (self.exact, self.with_ttls) {
            (true, _) => Consent::TtlsAndLeases,
            (false, true) => Consent::Ttls,
            (false, false) => Consent::Nothing,
        }
    }
}

pub fn run(args: RevertArgs) -> Exit {
    let old = args.resume.is_none().then(|| OldState::open(args.to, args.from_backup.as_deref(), &args.keys));
    run_interruptible(old.transpose(), args.json, |old, interrupt| {
        let listed = if args.dry_run { Listed::All } else { Listed::First };
        let mut report = RevertReport::new(args.json, listed, args.values.in_plan());
        let mut client = args.servers.client(interrupt);
        let done = match (old, &args.resume) {
            (Some(old), _) => revert(&args, old, &mut client, &mut report),
            (None, path) => resume(&args, path.as_deref().expect("no other way exists"), &mut client, &mut report),
        };
        report.flush();
        done
    })
}

fn revert(args: &RevertArgs, old: OldState, client: &mut Client, report: &mut RevertReport) -> Result<Exit, Failure> {
    let range = named_keys(args.prefix.clone().expect("only --resume needs no prefix"), args.exact);
    let mut comparison = StateComparison::begin(client, range, old, None)?;
    let head = PlanHead { space: KeySpace::from_client(client)?, revision: comparison.new.revision };
    let path = args.plan.clone().unwrap_or_else(|| format!("revert-{}.plan", head.revision).into());
    let mut writer = (!args.dry_run).then(|| PlanWriter::create(&path, head)).transpose()?;
    plan(args, client, &mut comparison, report, |step| writer.as_mut().map_or(Ok(()), |writer| writer.push(step)))?;
    report.planned(&comparison);
    if report.steps() + report.left_alone() == 0 {
        comparison.explain_equality(client)?;
    }
    let Some(writer) = writer.filter(|_| report.steps() > 0) else { return Ok(report.without_writes(args.dry_run)) };
    if !args.yes {
        let question = format!("Change {}?", counted(report.steps(), "key", "keys"));
        confirmation::ask(&question).map_err(|why| Failure::new("declined", why))?;
    }
    // A plan from a backup holds a whole state in memory.
    drop(comparison);
    writer.publish(report.left_alone())?;
    carry_out(RevertPlan::open(&path)?, client, report)
}

/// Passes the step for each difference that `args` select to `keep`, if the step is possible.
fn plan(
    args: &RevertArgs,
    client: &mut Client,
    comparison: &mut StateComparison,
    report: &mut RevertReport,
    mut keep: impl FnMut(RevertStep) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut leases = BTreeMap::new();
    let mut consents = ConsentCheck::new(args.consent(), comparison.range().clone(), comparison.old_revision());
    loop {
        let differences = next_differences(args, client, comparison)?;
        if differences.is_empty() {
            return Ok(());
        }
        let missing = consents.missing_consents(client, &differences)?;
        for (difference, missing_consent) in differences.into_iter().zip(missing) {
            if let Some(obstacle) = obstacle_of(&difference, comparison, client, &mut leases)?.or(missing_consent) {
                report.leave_alone(&difference.key, difference.old.as_ref(), obstacle);
                continue;
            }
            report.step(&difference);
            keep(RevertStep { is_present: difference.new.is_some(), key: difference.key, old: difference.old })?;
        }
    }
}

/// The next differences that `args` select. The list is empty at the end.
fn next_differences(
    args: &RevertArgs,
    client: &mut Client,
    comparison: &mut StateComparison,
) -> Result<Vec<Difference>, Failure> {
    let (mut differences, mut bytes) = (Vec::new(), 0);
    while differences.len() < JUDGED_TOGETHER_MAX
        && bytes < BATCH_BYTES_MAX
        && let Some(difference) = comparison.next(client)?
    {
        if !args.only_deleted || difference.new.is_none() {
            bytes += difference.cost_bytes();
            differences.push(difference);
        }
    }
    Ok(differences)
}

/// `leases` has the verdicts so far.
fn obstacle_of(
    difference: &Difference,
    comparison: &StateComparison,
    client: &mut Client,
    leases: &mut BTreeMap<LeaseId, Option<Obstacle>>,
) -> Result<Option<Obstacle>, Failure> {
    let Some(KeyState { expiry, .. }) = difference.old else { return Ok(None) };
    Ok(match expiry {
        PastExpiry::Never => None,
        _ if !comparison.shares_ends => Some(Obstacle::OtherCluster),
        PastExpiry::DeadlineMs(ms) => (ms <= comparison.cluster_time_ms).then_some(Obstacle::LifetimeOver),
        PastExpiry::Lease(id) if leases.contains_key(&id) => leases[&id],
        PastExpiry::Lease(id) => *leases.entry(id).or_insert(match client.lease_time_left(id) {
            Ok(left) => left.is_none().then_some(Obstacle::LeaseEnded),
            Err(error) if error.is(ErrorCode::PermissionDenied) => Some(Obstacle::ForeignLease),
            Err(error) => return Err(error.into()),
        }),
    })
}

fn resume(args: &RevertArgs, path: &Path, client: &mut Client, report: &mut RevertReport) -> Result<Exit, Failure> {
    let (plan, space) = (RevertPlan::open(path)?, KeySpace::from_client(client)?);
    let planned = &plan.head.space;
    if planned.cluster != space.cluster {
        let message = format!(
            "{} is a plan for cluster {}, and this is cluster {}",
            path.display(),
            planned.cluster,
            space.cluster
        );
        return Err(Failure::new("plan", message));
    }
    if planned.home != space.home {
        let message = format!("{} is the plan of a user with another home; log in as that user", path.display());
        return Err(Failure::new("plan", message));
    }
    if !args.yes && plan.brings_keys_back && super::run(client, Instruction::nothing())?.oldest > plan.head.revision {
        print_error("the history no longer reaches the plan, so it can't show which keys a client has deleted since");
        confirmation::ask("Bring back all absent keys of the plan?").map_err(|why| Failure::new("declined", why))?;
    }
    carry_out(plan, client, report)
}

/// Removes the plan after its last step.
fn carry_out(mut plan: RevertPlan, client: &mut Client, report: &mut RevertReport) -> Result<Exit, Failure> {
    let name = shell_word(&plan.path.to_string_lossy());
    if let Err(mut failure) = send_all(&mut plan, client, report) {
        failure.message += &format!(
            "; at least {} of {} steps are done; go on with raftkv revert --resume {name}",
            plan.progress.steps, plan.steps
        );
        // A failed batch may have been split, and written in part.
        failure.applied = Applied::Maybe;
        return Err(failure);
    }
    if let Err(error) = std::fs::remove_file(&plan.path) {
        print_error(&format!("the plan {name} is complete, but can't be removed: {error}"));
    }
    let reverted = plan.steps - plan.progress.left_alone;
    Ok(report.finish(reverted, plan.left_out + plan.progress.left_alone))
}

fn send_all(plan: &mut RevertPlan, client: &mut Client, report: &mut RevertReport) -> Result<(), Failure> {
    let (mut sender, mut progress) = (StepSender::new(client, plan.head.revision), Progress::new("revert"));
    plan.save_progress()?;
    while plan.progress.steps < plan.steps {
        let batch = next_batch(plan)?;
        let mut hindered = Vec::new();
        sender.send_batch(&batch, &mut hindered)?;
        if !hindered.is_empty() {
            progress.clear();
            hindered.iter().for_each(|(step, obstacle)| report.leave_alone(&step.key, step.old.as_ref(), *obstacle));
            report.flush();
        }
        plan.progress.steps += batch.len() as u64;
        plan.progress.left_alone += hindered.len() as u64;
        plan.save_progress()?;
        progress.say(|| format!("{} of {} keys", plan.progress.steps, plan.steps));
    }
    Ok(())
}

fn next_batch(plan: &mut RevertPlan) -> Result<Vec<RevertStep>, Failure> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    while batch.len() < BATCH_STEPS_MAX
        && bytes < BATCH_BYTES_MAX
        && let Some(step) = plan.next_step()?
    {
        bytes += step.cost_bytes();
        batch.push(step);
    }
    Ok(batch)
}
