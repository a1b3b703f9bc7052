//! Gives a backup service one further login after a failed one, with the secret that its file has by then.

use std::time::{Duration, Instant};

use raftkv_api::access::Credentials;
use raftkv_client::{Client, Patience};

use super::copy::Failure;
use crate::arguments::login;
use crate::input::interrupt::Interrupt;

/// An operator changes a password in the cluster first, and in the file a moment later.
const NEW_SECRET_WAIT: Duration = Duration::from_secs(5);
const READ_INTERVAL: Duration = Duration::from_millis(200);

pub struct Relogin {
    /// The credentials that the client has.
    credentials: Option<Credentials>,
    /// The cluster has served no request since the last failed login.
    is_retrying: bool,
}

impl Relogin {
    pub fn new() -> Relogin {
        Relogin { credentials: login::credentials(), is_retrying: false }
    }

    pub fn on_success(&mut self) {
        self.is_retrying = false;
    }

    /// Prepares `client` for another login. Returns false if the service must end, so that its supervisor raises an alarm.
    pub fn prepare_retry(&mut self, failure: &Failure, client: &mut Client, interrupt: &Interrupt) -> bool {
        if self.is_retrying && self.new_credentials().is_none() {
            log::error!("the login has failed again, so the service ends: {}", failure.sentence());
            return false;
        }
        self.is_retrying = true;
        log::warn!("{}; the service reads its secret again", failure.sentence());
        let (until, flag) = (Instant::now() + NEW_SECRET_WAIT, interrupt.flag());
        while Instant::now() < until && !interrupt.is_set() {
            if let Some(credentials) = self.new_credentials() {
                client.set_credentials(credentials.clone());
                self.credentials = Some(credentials);
                break;
            }
            Patience { until, interrupt: Some(&flag) }.pause(READ_INTERVAL);
        }
        true
    }

    fn new_credentials(&self) -> Option<Credentials> {
        login::reread_credentials().filter(|read| Some(read) != self.credentials.as_ref())
    }
}
