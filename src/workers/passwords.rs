//! The thread that hashes passwords. It begins with the first job, so a node without users has no such thread.
//!
//! Consensus gives it one job at a time, and keeps the queue. The thread yields its core to all others.

use std::time::{Duration, Instant};

use crossbeam_channel::{Sender, unbounded};
use raftkv_auth::logins::{JobResult, PasswordJob};
use raftkv_threads::{InboxSender, yield_to_others};

use super::consensus::ConsensusEvent;
use super::end::{End, ShutdownHandle, spawn};

/// The time of a hash depends on the load, so an older measurement is repeated.
const HASH_TIME_KEPT: Duration = Duration::from_secs(30);

pub fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    orion::util::secure_rand_bytes(&mut bytes).expect("the system has random bytes");
    bytes
}

/// The thread ends after this is dropped, and after its last job.
pub struct PasswordWorker {
    name: String,
    shutdown: ShutdownHandle,
    jobs: Option<Sender<PasswordJob>>,
}

impl PasswordWorker {
    pub fn new(name: String, shutdown: ShutdownHandle) -> PasswordWorker {
        PasswordWorker { name, shutdown, jobs: None }
    }

    pub fn send(&mut self, job: PasswordJob, to_consensus: &InboxSender<ConsensusEvent>) {
        let jobs = self.jobs.get_or_insert_with(|| {
            let ((sender, jobs), to_consensus) = (unbounded::<PasswordJob>(), to_consensus.clone());
            let run = move || {
                yield_to_others();
                let mut last_hash = None;
                for job in jobs {
                    to_consensus.send(ConsensusEvent::PasswordResult(work_on(&job, &mut last_hash)));
                }
            };
            if let Err(error) = spawn(self.name.clone(), self.shutdown.clone(), run) {
                self.shutdown.end(End::Io(format!("the thread for passwords can't be started: {error}")));
            }
            sender
        });
        let _ = jobs.send(job);
    }
}

/// `last_hash`: when the last real hash has begun, and how long it took. A decoy sleeps that long.
fn work_on(job: &PasswordJob, last_hash: &mut Option<(Instant, Duration)>) -> JobResult {
    if let (PasswordJob::Decoy, Some((began, time))) = (job, *last_hash)
        && began.elapsed() < HASH_TIME_KEPT
    {
        std::thread::sleep(time);
        return JobResult::Verified(false);
    }
    let began = Instant::now();
    let result = job.run(random_bytes());
    *last_hash = Some((began, began.elapsed()));
    result
}
