//! The worker that runs Redis's scripts. Its thread begins with the first job, so a node without scripts has none.

use std::sync::Arc;
use std::thread::Builder;
use std::time::{Instant, SystemTime};

use crossbeam_channel::{Receiver, Sender, unbounded};
use raftkv_interthread::SharedState;
use raftkv_interthread::script_jobs::{JOB_TIME, ScriptJob};
use raftkv_redis::{Interpreter, ScriptWork, SharedRedis};
use raftkv_threads::{InboxSender, time_slice};

use super::consensus::ConsensusEvent;
use super::end::{End, ShutdownHandle, spawn_with};

/// Lua's functions recurse, within bounds. Only the used part takes memory.
const STACK_BYTES: usize = 16 * 1024 * 1024;

/// Makes the interpreter, on the worker's thread.
pub type NewInterpreter = fn() -> Box<dyn Interpreter>;

/// The thread ends after this is dropped, and after its last job.
pub struct ScriptWorker {
    name: String,
    shutdown: ShutdownHandle,
    shared: Arc<SharedState>,
    redis: Arc<SharedRedis>,
    new_interpreter: NewInterpreter,
    jobs: Option<Sender<ScriptJob>>,
}

impl ScriptWorker {
    pub fn new(
        name: String,
        shutdown: ShutdownHandle,
        shared: Arc<SharedState>,
        redis: Arc<SharedRedis>,
        new_interpreter: NewInterpreter,
    ) -> ScriptWorker {
        ScriptWorker { name, shutdown, shared, redis, new_interpreter, jobs: None }
    }

    pub fn send(&mut self, job: ScriptJob, to_consensus: &InboxSender<ConsensusEvent>) {
        let jobs = self.jobs.get_or_insert_with(|| {
            let ((sender, jobs), to_consensus) = (unbounded(), to_consensus.clone());
            let shared = Arc::clone(&self.shared);
            let redis = Arc::clone(&self.redis);
            let new_interpreter = self.new_interpreter;
            let run = move || {
                time_slice::use_default();
                let work = ScriptWork::new(shared, redis, new_interpreter()).with_clock(raftkv_clock::now);
                work_on(&jobs, work, &to_consensus)
            };
            let settings = Builder::new().stack_size(STACK_BYTES);
            if let Err(error) = spawn_with(settings, self.name.clone(), self.shutdown.clone(), run) {
                self.shutdown.end(End::Io(format!("the thread for scripts can't be started: {error}")));
            }
            sender
        });
        let _ = jobs.send(job);
    }
}

fn work_on(jobs: &Receiver<ScriptJob>, mut work: ScriptWork, to_consensus: &InboxSender<ConsensusEvent>) {
    for job in jobs {
        let began = Instant::now();
        let results = work.run(&job, raftkv_clock::unix_ms(SystemTime::now()), || began.elapsed() < JOB_TIME);
        to_consensus.send(ConsensusEvent::ScriptResults(results));
    }
}
