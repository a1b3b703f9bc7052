//! Retries a refused login of a backup service once, after reading the secret from its file again.

use std::time::{Duration, Instant};

use raftkv_api::access::Credentials;
use raftkv_client::Client;

use crate::error::BackupError;
use crate::host::{Cancellation, ServiceHost};

/// Users' log filters rely on this name.
const LOG_TARGET: &str = "raftkv_cli::backup::relogin";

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
    pub fn new(credentials: Option<Credentials>) -> Relogin {
        Relogin { credentials, is_retrying: false }
    }

    pub fn on_success(&mut self) {
        self.is_retrying = false;
    }

    /// Prepares `client` for another login. Returns false if the service must end, so that its supervisor raises an alarm.
    pub fn prepare_retry(
        &mut self,
        failure: &BackupError,
        client: &mut Client,
        cancellation: &Cancellation,
        host: &dyn ServiceHost,
    ) -> bool {
        if self.is_retrying && self.new_credentials(host).is_none() {
            log::error!(target: LOG_TARGET, "the login has failed again, so the service ends: {}", host.explain(failure));
            return false;
        }
        self.is_retrying = true;
        log::warn!(target: LOG_TARGET, "{}; the service reads its secret again", host.explain(failure));
        let until = Instant::now() + NEW_SECRET_WAIT;
        while Instant::now() < until && !cancellation.is_set() {
            if let Some(credentials) = self.new_credentials(host) {
                client.set_credentials(credentials.clone());
                self.credentials = Some(credentials);
                break;
            }
            cancellation.sleep_until(until.min(Instant::now() + READ_INTERVAL));
        }
        true
    }

    fn new_credentials(&self, host: &dyn ServiceHost) -> Option<Credentials> {
        host.reread_credentials().filter(|read| Some(read) != self.credentials.as_ref())
    }
}
