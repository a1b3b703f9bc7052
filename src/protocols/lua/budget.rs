//! The limits of one run, and the hook that enforces them.
//!
//! One instruction can take time in proportion to the script's memory: a comparison of two large strings, for example.
//! The hook therefore runs more often as the memory grows. The collector reports each doubling of the memory, so a
//! script cannot grow large between two calls of the hook.

use std::cell::{Cell, OnceCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use mlua::{Error, HookTriggers, Lua, Result, VmState};
use raftkv_redis::Abort;

use crate::MEMORY_BYTES_MAX;

const HOOK_INTERVAL_MAX: usize = 256;
/// A library reads the clock after this many steps.
const CLOCK_INTERVAL: u64 = 1024;
/// A library function that scans or copies this many bytes spends one step.
const BYTES_PER_STEP: usize = 16;

#[derive(Clone, Copy)]
pub struct Limits {
    pub time: Duration,
    pub steps: u64,
}

pub struct ScriptBudget {
    /// The prelude loads before the first run, without limits.
    limits: Cell<Limits>,
    start: Cell<Instant>,
    steps: Cell<u64>,
    next_check_steps: Cell<u64>,
    hook_interval: Cell<u32>,
    /// The next collection begins at twice this size, even if a table has shrunk since.
    collected_bytes: Cell<usize>,
    /// Nothing clears an abort: the engine replaces the state and its budget.
    abort: OnceCell<Abort>,
}

impl ScriptBudget {
    pub fn new() -> Rc<ScriptBudget> {
        Rc::new(ScriptBudget {
            limits: Cell::new(Limits { time: Duration::MAX, steps: u64::MAX }),
            start: Cell::new(Instant::now()),
            steps: Cell::new(0),
            next_check_steps: Cell::new(0),
            hook_interval: Cell::new(0),
            collected_bytes: Cell::new(0),
            abort: OnceCell::new(),
        })
    }

    pub fn start_run(&self, limits: Limits) {
        self.limits.set(limits);
        self.start.set(Instant::now());
        self.steps.set(0);
        self.next_check_steps.set(CLOCK_INTERVAL);
    }

    #[inline]
    pub fn spend(&self, steps: usize) -> Result<()> {
        self.steps.set(self.steps.get().saturating_add(steps as u64));
        if self.steps.get() < self.next_check_steps.get() { Ok(()) } else { self.check() }
    }

    #[inline]
    pub fn spend_bytes(&self, bytes: usize) -> Result<()> {
        self.spend(1 + bytes / BYTES_PER_STEP)
    }

    pub fn check(&self) -> Result<()> {
        let Limits { time, steps } = self.limits.get();
        self.rethrow_abort()?;
        if self.steps.get() > steps {
            return Err(self.exceed(format!("{steps} steps")));
        }
        if self.start.get().elapsed() >= time {
            return Err(self.exceed(format!("{} ms of time", time.as_millis())));
        }
        self.next_check_steps.set(self.steps.get() + CLOCK_INTERVAL);
        Ok(())
    }

    pub fn rethrow_abort(&self) -> Result<()> {
        self.abort.get().map_or(Ok(()), |abort| Err(Error::runtime(&abort.0)))
    }

    /// Records the first abort, and returns the error that unwinds the script.
    pub fn abort(&self, abort: Abort) -> Error {
        Error::runtime(&self.abort.get_or_init(|| abort).0)
    }

    #[cold]
    pub fn exceed(&self, limit: String) -> Error {
        self.abort(Abort(format!("the script exceeded its limit of {limit}")))
    }

    pub fn exceed_memory(&self) -> Error {
        self.exceed(format!("{} MiB of memory", MEMORY_BYTES_MAX >> 20))
    }

    /// For buffers in Rust, which Lua's allocator does not see.
    pub fn check_buffer(&self, lua: &Lua, bytes: usize) -> Result<()> {
        if lua.used_memory().saturating_add(bytes) > MEMORY_BYTES_MAX { Err(self.exceed_memory()) } else { Ok(()) }
    }

    pub fn aborted(&self) -> Option<Abort> {
        self.abort.get().cloned()
    }

    pub fn memory_bytes(&self, lua: &Lua) -> usize {
        lua.used_memory().max(self.collected_bytes.get())
    }

    #[cfg(test)]
    pub fn collected_bytes(&self) -> usize {
        self.collected_bytes.get()
    }

    #[cfg(test)]
    pub fn hook_interval(&self) -> u32 {
        self.hook_interval.get()
    }

    pub fn note_collection(self: &Rc<Self>, lua: &Lua) -> Result<()> {
        self.collected_bytes.set(lua.used_memory());
        self.adapt_hook(lua)
    }

    /// The instructions between two calls of the hook can then scan about as many bytes as the memory limit allows.
    pub fn adapt_hook(self: &Rc<Self>, lua: &Lua) -> Result<()> {
        let interval = 1 << (MEMORY_BYTES_MAX / self.memory_bytes(lua)).clamp(1, HOOK_INTERVAL_MAX).ilog2();
        if self.hook_interval.replace(interval) == interval {
            return Ok(());
        }
        let budget = Rc::clone(self);
        lua.set_global_hook(HookTriggers::new().every_nth_instruction(interval), move |lua, _| {
            budget.steps.set(budget.steps.get() + u64::from(interval));
            budget.check()?;
            budget.adapt_hook(lua)?;
            Ok(VmState::Continue)
        })
    }
}
