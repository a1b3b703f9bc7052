//! The passwords of the simulated users. bcrypt is slow on purpose, so all runs of a thread share its results.

use std::cell::RefCell;
use std::collections::BTreeMap;

use raftkv_api::access::Secret;
use raftkv_auth::logins::{JobResult, PasswordJob};
use raftkv_auth::secrets;

const LOWEST_COST: u32 = 4;
const SALT: [u8; 16] = [0; 16];

thread_local! {
    static HASHES: RefCell<BTreeMap<String, Secret>> = const { RefCell::new(BTreeMap::new()) };
    /// By the hash, followed by the password.
    static VERDICTS: RefCell<BTreeMap<Vec<u8>, bool>> = const { RefCell::new(BTreeMap::new()) };
}

pub fn hash_of(password: &str) -> Secret {
    let hash = || secrets::hash_password(&Secret::new(password), LOWEST_COST, SALT);
    HASHES.with_borrow_mut(|hashes| hashes.entry(password.to_string()).or_insert_with(hash).clone())
}

/// Does the work of a node's password worker.
pub fn run(job: &PasswordJob) -> JobResult {
    match job {
        PasswordJob::Verify { password, hash } => {
            let verify = || matches!(job.run(SALT), JobResult::Verified(true));
            let pair = [hash.expose(), password.expose()].concat();
            JobResult::Verified(VERDICTS.with_borrow_mut(|verdicts| *verdicts.entry(pair).or_insert_with(verify)))
        }
        PasswordJob::Decoy => JobResult::Verified(false),
        PasswordJob::Hash { .. } => job.run(SALT),
    }
}
