//! Runs Redis's scripts, on the worker's thread.
//!
//! Consensus gives it one job at a time, and keeps the queue: see `replica::scripts`. The worker never changes the store. It holds the
//! lock of the state for one command of a script at a time, so an endless script delays nothing but other scripts.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftkv_api::access::{Caller, Need, Needs};
use raftkv_api::redis::{Cursor, ScriptCall};
use raftkv_api::{Error, ErrorCode, Instruction, InstructionResult, Routine};
use raftkv_base::limits::REDIS_LEVEL;
use raftkv_base::{Moment, Random};
use raftkv_interthread::SharedState;
use raftkv_interthread::reads::routine_error;
use raftkv_kv::{PendingEffects, ScriptDraft, ScriptEffects, View};
use raftkv_redis::{Interpreter, PlanHost, ScriptStore, answer_script_call};

/// After this time, a job reports its results, and leaves its other scripts to the next job.
/// Jobs of 0.1 ms lower the rate of short scripts. Each job costs two hand-overs between threads.
pub const JOB_TIME: Duration = Duration::from_millis(2);
/// A job also ends with the script whose effects reach this total.
const JOB_EFFECTS_BYTES_MAX: usize = 1024 * 1024;
/// This much time of the worker counts as one byte of cost.
const COST_BYTE_NS: u64 = 4;
/// A transaction begins no further command after this time.
const CALL_TIME_MAX: Duration = Duration::from_secs(1);
/// A script keeps the keys of this many cursors.
const CURSORS_MAX: usize = 64;

#[derive(Debug)]
pub struct ScriptJob {
    pub scripts: Vec<JobScript>,
    /// The cluster time.
    pub now_ms: u64,
    /// The effects of the scripts before this number are applied, or void.
    pub settled_before: u64,
}

#[derive(Debug)]
pub struct JobScript {
    pub number: u64,
    pub caller: Caller,
    pub call: Arc<ScriptCall>,
}

#[derive(Debug)]
pub struct ScriptResult {
    pub outcome: ScriptOutcome,
    pub time: Duration,
}

impl ScriptResult {
    pub(crate) fn effects_bytes(&self) -> usize {
        if let ScriptOutcome::Effects(routine, _) = &self.outcome { routine.demands().cost_bytes } else { 0 }
    }

    pub(crate) fn cost_bytes(&self) -> u64 {
        self.time.as_nanos() as u64 / COST_BYTE_NS + self.effects_bytes() as u64
    }
}

/// The bytes are the script's answer. See [`ScriptEffects`].
#[derive(Debug)]
pub enum ScriptOutcome {
    Failed(Error),
    Outdated,
    Read(Bytes),
    Effects(Routine, Bytes),
}

/// The state of the thread without its channel and its clocks.
pub struct ScriptWork {
    shared: Arc<SharedState>,
    interpreter: Box<dyn Interpreter>,
    pending: PendingEffects,
    /// Stands still, except in a real node.
    clock: fn() -> Moment,
}

impl ScriptWork {
    pub fn new(shared: Arc<SharedState>, interpreter: Box<dyn Interpreter>) -> ScriptWork {
        ScriptWork { shared, interpreter, pending: PendingEffects::default(), clock: || Moment::ZERO }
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
            let Some(outcome) = self.run_one(script, began, job.now_ms, unix_ms) else { break };
            let ended = (self.clock)();
            let result =
                ScriptResult { outcome: outcome.unwrap_or_else(ScriptOutcome::Failed), time: ended.since(began) };
            began = ended;
            effects_bytes += result.effects_bytes();
            results.push(result);
            if effects_bytes >= JOB_EFFECTS_BYTES_MAX || !has_time() {
                break;
            }
        }
        results
    }

    /// `None`: the store can't be read now.
    fn run_one(
        &mut self,
        script: &JobScript,
        began: Moment,
        now_ms: u64,
        unix_ms: u64,
    ) -> Option<Result<ScriptOutcome, Error>> {
        let ScriptWork { shared, interpreter, pending, clock } = self;
        let (caller, draft) = (script.caller, ScriptDraft::new(now_ms, script.caller));
        let mut store = DraftStore {
            shared,
            caller,
            pending,
            draft,
            is_readable: true,
            clock: *clock,
            deadline: began + CALL_TIME_MAX,
        };
        let random = RefCell::new(Random::new(unix_ms ^ script.number.rotate_left(32)));
        let host = ScriptHost { shared, unix_ms, random, cursors: RefCell::default() };
        let answer = answer_script_call(&script.call, &mut **interpreter, &mut store, &host);
        let DraftStore { draft, is_readable, .. } = store;
        let answer = match answer {
            Ok(answer) => answer,
            Err(error) => return is_readable.then_some(Err(error)),
        };
        // A script without effects has no entry, so this is the last check of its right.
        let finish = |view: View<'_>| draft.finish(view, pending, script.number);
        let effects = shared.served.read_sound(caller, &Instruction::BeginScript, finish)?;
        Some(effects.and_then(|effects| effects.map_err(routine_error)).map(|effects| match effects {
            ScriptEffects::None => ScriptOutcome::Read(answer),
            ScriptEffects::Outdated => ScriptOutcome::Outdated,
            ScriptEffects::Routine(routine) => ScriptOutcome::Effects(routine, answer),
        }))
    }
}

struct DraftStore<'a> {
    shared: &'a SharedState,
    caller: Caller,
    pending: &'a PendingEffects,
    draft: ScriptDraft,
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
        let run = |view: View<'_>| self.draft.run(view, self.pending, instruction);
        match self.shared.served.read_sound(self.caller, &ScriptCommand(instruction), run) {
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
    shared: &'a SharedState,
    unix_ms: u64,
    random: RefCell<Random>,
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

    /// The effects wait for this level anyway.
    fn level(&self) -> u32 {
        REDIS_LEVEL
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
        self.shared.redis.receivers(channel, self.unix_ms())
    }

    fn warn_of_flush(&self) {
        self.shared.redis.warn_of_flush(self.unix_ms());
    }
}
