//! The thread that hashes passwords. It begins with the first job, so a node without users has no such thread.
//!
//! Consensus gives it one job at a time, and keeps the queue. The thread has the usual priority, so a busy machine can't
//! starve logins. It pauses after each wrong password, so guessers get half a core at most. Right passwords need no such bound,
//! because a node hashes each of them once.

use std::time::{Duration, Instant};

use crossbeam_channel::{Sender, unbounded};
use raftkv_auth::logins::{JobResult, PasswordJob};
use raftkv_threads::{InboxSender, time_slice};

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
                time_slice::use_default();
                let mut last_hash = None;
                for job in jobs {
                    let (result, pause) = work_on(&job, &mut last_hash);
                    // Consensus chooses the next job after the pause, so a login that arrives meanwhile can go first.
                    std::thread::sleep(pause);
                    to_consensus.send(ConsensusEvent::PasswordResult(result));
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

/// Returns the result, and the pause before its report. `last_hash`: when the last real hash has begun, and how long it took.
/// A decoy takes as long as a wrong password.
fn work_on(job: &PasswordJob, last_hash: &mut Option<(Instant, Duration)>) -> (JobResult, Duration) {
    if let (PasswordJob::Decoy, Some((began, time))) = (job, *last_hash)
        && began.elapsed() < HASH_TIME_KEPT
    {
        return (JobResult::Verified(false), 2 * time);
    }
    let began = Instant::now();
    let result = job.run(random_bytes());
    let time = began.elapsed();
    *last_hash = Some((began, time));
    let pause = if matches!(result, JobResult::Verified(false)) { time } else { Duration::ZERO };
    (result, pause)
}

#[cfg(test)]
mod tests {
    use raftkv_api::access::Secret;
    use raftkv_auth::secrets::hash_password;

    use super::*;

    #[test]
    fn only_a_wrong_password_pauses_the_thread_and_a_decoy_takes_as_long() {
        let hash = hash_password(&Secret::new("right"), 4, [0; 16]);
        let verify = |password| PasswordJob::Verify { password: Secret::new(password), hash: hash.clone() };
        let mut last_hash = None;
        assert_eq!(work_on(&verify("right"), &mut last_hash).1, Duration::ZERO);
        let (_, pause) = work_on(&verify("wrong"), &mut last_hash);
        let (_, time) = last_hash.unwrap();
        assert_eq!(pause, time);
        assert_eq!(work_on(&PasswordJob::Decoy, &mut last_hash).1, time + pause);
    }
}
