//! The jobs that consensus gives to the script worker, and their results. `raftkv_redis::ScriptWork` runs the jobs.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftkv_api::access::Caller;
use raftkv_api::redis::ScriptCall;
use raftkv_api::{Error, Routine};

use crate::lease_ends::KnownEnds;

/// After this time, a job reports its results, and leaves its other scripts to the next job. Each job costs two
/// hand-overs between threads, so shorter jobs would lower the rate of short scripts.
pub const JOB_TIME: Duration = Duration::from_millis(2);
/// This much time of the worker counts as one byte of cost.
const COST_BYTE_NS: u64 = 4;

#[derive(Debug)]
pub struct ScriptJob {
    pub scripts: Vec<JobScript>,
    /// The cluster time.
    pub now_ms: u64,
    pub lease_ends: KnownEnds,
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
    pub fn effects_bytes(&self) -> usize {
        let ScriptOutcome::Effects(routines, _) = &self.outcome else { return 0 };
        routines.iter().map(|routine| routine.demands().cost_bytes).sum()
    }

    pub fn cost_bytes(&self) -> u64 {
        self.time.as_nanos() as u64 / COST_BYTE_NS + self.effects_bytes() as u64
    }
}

/// See [`raftkv_kv::ScriptEffects`]. The bytes are the replies. Only a pipeline can have several replies, and as many routines. The first
/// two variants are about its first script.
#[derive(Debug)]
pub enum ScriptOutcome {
    Failed(Error),
    Outdated,
    Read(Vec<Bytes>),
    Effects(Vec<Routine>, Vec<Bytes>),
}
