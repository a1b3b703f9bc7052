//! Applies the client's [`ErrorPolicy`] to a refused login of a backup service. The client itself reads the secret again.

use std::time::Instant;

use raftkv_client::{Cause, ErrorPolicy};

use crate::host::Cancellation;

/// Logs the refusal `why`, and pauses. Returns false if the service must end, so that its supervisor raises an alarm.
pub fn await_retry(policy: &mut ErrorPolicy, why: &str, cancellation: &Cancellation) -> bool {
    let reaction = policy.on_failure(Cause::RefusedLogin, Instant::now());
    if reaction.should_end {
        log::error!("the login has failed again, so the service ends: {why}");
        return false;
    }
    if reaction.should_report {
        log::warn!("{why}; the service reads its secret again");
    }
    cancellation.sleep_until(Instant::now() + reaction.pause);
    true
}
