//! Applies the client's [`ErrorPolicy`] to the commands that wait for changes, and tells the user about each failure.

use std::time::Instant;

use raftkv_client::{Error, ErrorPolicy};

use crate::output::print_error;

/// The failures of one command since its last success.
#[derive(Default)]
pub struct Retries {
    policy: ErrorPolicy,
}

impl Retries {
    /// Returns `error` if the command must end. Otherwise it reports the error with its `consequence`, and pauses.
    pub fn pause_after(&mut self, error: Error, consequence: &str) -> Result<(), Error> {
        let reaction = self.policy.on_failure(&error, Instant::now());
        if reaction.should_end {
            return Err(error);
        }
        if reaction.should_report {
            print_error(&format!("{}; {consequence}", error.message()));
        }
        std::thread::sleep(reaction.pause);
        Ok(())
    }

    /// Repeats `call` until it succeeds, or the command must end.
    pub fn repeat<T>(mut self, consequence: &str, mut call: impl FnMut() -> Result<T, Error>) -> Result<T, Error> {
        loop {
            match call() {
                Ok(done) => return Ok(done),
                Err(error) => self.pause_after(error, consequence)?,
            }
        }
    }
}
