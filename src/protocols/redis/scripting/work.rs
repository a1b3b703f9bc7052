//! Runs Redis's scripts, on the worker's thread.
//!
//! Consensus gives it one job at a time, and keeps the queue: see `raftkv_replica::scripts`. The worker never changes the store. It holds the
//! lock of the state for one command of a script at a time, so an endless script delays nothing but other scripts.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftkv_api::access::{Caller, Need, Needs};
use raftkv_api::redis::{Cursor, ScriptCall, ScriptForm};
use raftkv_api::{Error, ErrorCode, Instruction, InstructionResult, Routine};
use raftkv_base::limits::{BATCH_BYTES_MAX, SMALL_CLIENT_BYTES, TRANSACTION_KEYS_MAX};
use raftkv_base::{Moment, Random, lowered};
use raftkv_interthread::SharedState;
use raftkv_interthread::lease_ends::KnownEnds;
use raftkv_interthread::reads::routine_error;
use raftkv_interthread::script_jobs::{JobScript, ScriptJob, ScriptOutcome, ScriptResult};
use raftkv_kv::{PendingEffects, ScriptDraft, ScriptEffects, View};

use super::interpreter::Interpreter;
use super::runner::{ScriptStore, answer_script_call};
use crate::{FlushPolicy, PlanHost, SharedRedis};

/// A job ends with the script whose effects reach this total.
const JOB_EFFECTS_BYTES_MAX: usize = 1024 * 1024;
/// A transaction begins no further command after this time.
const CALL_TIME_MAX: Duration = Duration::from_secs(1);
/// A script keeps the keys of this many cursors.
const CURSORS_MAX: usize = 64;

/// The state of the thread without its channel and its clocks.
pub struct ScriptWork {
    shared: Arc<SharedState>,
    redis: Arc<SharedRedis>,
    interpreter: Box<dyn Interpreter>,
    pending: PendingEffects,
    /// Stands still, except in a real node.
    clock: fn() -> Moment,
}

impl ScriptWork {
    pub fn new(shared: Arc<SharedState>, redis: Arc<SharedRedis>, interpreter: Box<dyn Interpreter>) -> ScriptWork {
        ScriptWork { shared, redis, interpreter, pending: PendingEffects::default(), clock: || Moment::ZERO }
    }

    pub fn with_clock(self, clock: fn() -> Moment) -> ScriptWork {
        ScriptWork { clock, ..self }
    }

    /// Returns the results of the first scripts. It stops if the store is unsettled, or after a script if `has_time` is false.
    pub fn run(&mut self, job: &ScriptJob, unix_ms: u64, has_time: impl Fn() -> bool) -> Vec<ScriptResult> {
        self.pending.forget_before(job.settled_before);
        let mut results = Vec::with_capacity(job.scripts.len());
        let mut effects_bytes = 0;
        let mut began = (self.clock)();
        for script in &job.scripts {
            let run = ScriptRun { script, job, unix_ms, deadline: began + CALL_TIME_MAX };
            let Some(outcome) = self.run_script(&run, &has_time) else { break };
            let ended = (self.clock)();
            let result = ScriptResult { outcome, time: ended.since(began) };
            began = ended;
            effects_bytes += result.effects_bytes();
            results.push(result);
            if effects_bytes >= lowered!(JOB_EFFECTS_BYTES_MAX) || !has_time() {
                break;
            }
        }
        results
    }

    /// `None`: the store can't be read now.
    fn run_script(&mut self, run: &ScriptRun<'_>, has_time: impl Fn() -> bool) -> Option<ScriptOutcome> {
        let JobScript { call, number, .. } = run.script;
        let mut random = Random::new(run.unix_ms ^ number.rotate_left(32));
        if call.form != ScriptForm::Pipeline {
            return self.run_first(run, call, &mut random);
        }
        let mut calls = call.pipelined_calls();
        let mut outcome = self.run_first(run, &calls.next().expect("a pipeline has a script"), &mut random)?;
        let mut size = PipelineSize::from_first_outcome(&outcome);
        for later in calls {
            if !has_time() || self.run_later(run, &later, &mut random, &mut outcome, &mut size).is_none() {
                break;
            }
        }
        Some(outcome)
    }

    fn run_first(&mut self, run: &ScriptRun<'_>, call: &ScriptCall, random: &mut Random) -> Option<ScriptOutcome> {
        let finished = match self.draft(run, call, random)? {
            Ok((draft, answer)) => self.finish(run, draft)?.map(|effects| (effects, answer)),
            Err(error) => Err(error),
        };
        Some(match finished {
            Ok((ScriptEffects::None, answer)) => ScriptOutcome::Read(vec![answer]),
            Ok((ScriptEffects::Routine(routine), answer)) => ScriptOutcome::Effects(vec![routine], vec![answer]),
            Ok((ScriptEffects::Outdated, _)) => ScriptOutcome::Outdated,
            Err(error) => ScriptOutcome::Failed(error),
        })
    }

    /// Adds a later script of a pipeline to the `outcome` of the earlier ones. `None`: the script does not fit there, and has left no
    /// trace. Its connection then sends it again, as the first script of the next pipeline.
    fn run_later(
        &mut self,
        run: &ScriptRun<'_>,
        call: &ScriptCall,
        random: &mut Random,
        outcome: &mut ScriptOutcome,
        size: &mut PipelineSize,
    ) -> Option<()> {
        let (routines, answers) = match outcome {
            ScriptOutcome::Read(answers) => (None, answers),
            ScriptOutcome::Effects(routines, answers) => (Some(routines), answers),
            ScriptOutcome::Failed(_) | ScriptOutcome::Outdated => return None,
        };
        size.fits().then_some(())?;
        let (draft, answer) = self.draft(run, call, random)?.ok()?;
        size.add_answer(&answer).fits().then_some(())?;
        if let Some(routines) = routines {
            let fits = |routine: &Routine| size.add_routine(routine).fits();
            routines.push(draft.finish_after_previous(&mut self.pending, run.script.number, fits)?);
        } else if draft.needs_entry() || !matches!(self.finish(run, draft)?, Ok(ScriptEffects::None)) {
            // The earlier scripts have only read, and their answers need no entry. They must work on a full disk too.
            return None;
        }
        answers.push(answer);
        Some(())
    }

    /// Runs the commands of one atomic call. Returns its reads and writes, and its answer. `None`: the store can't be read now.
    fn draft(
        &mut self,
        run: &ScriptRun<'_>,
        call: &ScriptCall,
        random: &mut Random,
    ) -> Option<Result<(ScriptDraft, Bytes), Error>> {
        let ScriptWork { shared, redis, interpreter, pending, clock } = self;
        let caller = run.script.caller;
        let mut store = DraftStore {
            shared,
            caller,
            pending,
            draft: ScriptDraft::new(run.job.now_ms, caller),
            lease_ends: &run.job.lease_ends,
            is_readable: true,
            clock: *clock,
            deadline: run.deadline,
        };
        let host =
            ScriptHost { redis, unix_ms: run.unix_ms, random: RefCell::new(random), cursors: RefCell::default() };
        match answer_script_call(call, &mut **interpreter, &mut store, &host) {
            Ok(answer) => Some(Ok((store.draft, answer))),
            Err(error) => store.is_readable.then_some(Err(error)),
        }
    }

    /// A script without effects has no entry, so this is the last check of its right.
    fn finish(&mut self, run: &ScriptRun<'_>, draft: ScriptDraft) -> Option<Result<ScriptEffects, Error>> {
        let finish = |view: View<'_>| draft.finish(view, &mut self.pending, run.script.number);
        let effects = self.shared.served.read_intact(run.script.caller, &Instruction::BeginScript, finish)?;
        Some(effects.and_then(|effects| effects.map_err(routine_error)))
    }
}

/// One script of a job, or one pipeline.
struct ScriptRun<'a> {
    script: &'a JobScript,
    job: &'a ScriptJob,
    unix_ms: u64,
    deadline: Moment,
}

/// The results of a pipeline share one log entry and one reply. Only its first script may be large.
#[derive(Default)]
struct PipelineSize {
    replies_bytes: usize,
    effects_bytes: usize,
    keys: usize,
}

impl PipelineSize {
    fn from_first_outcome(first: &ScriptOutcome) -> PipelineSize {
        let mut size = PipelineSize::default();
        match first {
            ScriptOutcome::Read(answers) => size.add_answer(&answers[0]),
            ScriptOutcome::Effects(routines, answers) => size.add_answer(&answers[0]).add_routine(&routines[0]),
            ScriptOutcome::Failed(_) | ScriptOutcome::Outdated => &mut size,
        };
        size
    }

    fn add_answer(&mut self, answer: &Bytes) -> &mut PipelineSize {
        self.replies_bytes += answer.len();
        self
    }

    fn add_routine(&mut self, routine: &Routine) -> &mut PipelineSize {
        self.effects_bytes += routine.demands().cost_bytes;
        self.keys += routine.demands().keys().max(1);
        self
    }

    fn fits(&self) -> bool {
        self.replies_bytes <= SMALL_CLIENT_BYTES
            && self.effects_bytes <= BATCH_BYTES_MAX
            && self.keys <= TRANSACTION_KEYS_MAX
    }
}

struct DraftStore<'a> {
    shared: &'a SharedState,
    caller: Caller,
    pending: &'a PendingEffects,
    draft: ScriptDraft,
    lease_ends: &'a KnownEnds,
    is_readable: bool,
    clock: fn() -> Moment,
    deadline: Moment,
}

/// The condition for a deleted key tells whether the key exists. So a script needs the right to read the keys that it deletes.
struct ScriptCommand<'a>(&'a Instruction);

fn deleted_key(instruction: &Instruction) -> Option<&Bytes> {
    if let Instruction::Delete(key) = instruction { Some(key) } else { None }
}

impl Needs for ScriptCommand<'_> {
    fn try_each_need<E>(&self, meet: &mut impl FnMut(Need<'_>) -> Result<(), E>) -> Result<(), E> {
        self.0.try_each_need(meet)?;
        match self.0 {
            Instruction::If { then, otherwise, .. } => {
                let mut deleted = then.iter().chain(otherwise).filter_map(deleted_key);
                deleted.try_for_each(|key| meet(Need::get(key)))
            }
            other => deleted_key(other).map_or(Ok(()), |key| meet(Need::get(key))),
        }
    }
}

impl ScriptStore for DraftStore<'_> {
    fn check_time(&self) -> Result<(), Error> {
        if (self.clock)() < self.deadline {
            return Ok(());
        }
        let message =
            format!("the transaction has run for {CALL_TIME_MAX:?}, which is the limit; nothing was changed; split it");
        Err(Error::new(ErrorCode::TransactionTooLarge, message))
    }

    fn run(&mut self, instruction: &Instruction) -> Result<Result<InstructionResult, Error>, Error> {
        let run = |view: View<'_>| self.draft.run_by(self.lease_ends, view, self.pending, instruction);
        match self.shared.served.read_intact(self.caller, &ScriptCommand(instruction), run) {
            Some(Ok(result)) => result.map(Ok).map_err(routine_error),
            Some(Err(denial)) => Ok(Err(denial)),
            None => {
                self.is_readable = false;
                Err(Error::new(ErrorCode::Busy, "the store is unsettled"))
            }
        }
    }
}

/// The node, as one run of a script sees it. The time of day stands still.
struct ScriptHost<'a> {
    redis: &'a SharedRedis,
    unix_ms: u64,
    random: RefCell<&'a mut Random>,
    /// Only the script knows the keys that it has made, so no search would find them.
    cursors: RefCell<BTreeMap<Cursor, Bytes>>,
}

impl PlanHost for ScriptHost<'_> {
    fn unix_ms(&self) -> i64 {
        self.unix_ms.cast_signed()
    }

    fn random_below(&self, bound: usize) -> usize {
        self.random.borrow_mut().below(bound as u64) as usize
    }

    fn keep_cursor(&self, cursor: Cursor, key: &[u8], previous: Cursor) {
        let mut cursors = self.cursors.borrow_mut();
        if cursors.remove(&previous).is_none() && cursors.len() >= CURSORS_MAX {
            cursors.pop_first();
        }
        cursors.insert(cursor, Bytes::copy_from_slice(key));
    }

    fn key_of_cursor(&self, cursor: Cursor) -> Option<Bytes> {
        self.cursors.borrow().get(&cursor).cloned()
    }

    fn receivers(&self, channel: &[u8]) -> usize {
        self.redis.receivers(channel, self.unix_ms())
    }

    fn flush_policy(&self) -> FlushPolicy {
        self.redis.flush_policy()
    }
}
