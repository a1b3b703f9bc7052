//! The client's calls for keys that expire, and for leases. Each call sends one request; `held_lease.rs` keeps a lease alive.

use std::time::Duration;

use raftkv_api::{Action, IntoBytes, LeaseCommand, LeaseResult, Lifetime, Outcome, Request, TimeLeft, Transaction};
use raftkv_base::{LeaseId, Revision};

use super::{Client, Error};

impl Client {
    /// Stores a value that the cluster deletes at the end of its `lifetime`. Returns the revision of this write.
    pub fn put_expiring(
        &mut self,
        key: impl IntoBytes,
        value: impl IntoBytes,
        lifetime: Lifetime,
    ) -> Result<Revision, Error> {
        Ok(self.transact(Transaction::new().then(Action::put_expiring(key, value, lifetime)))?.revision)
    }

    /// Grants a lease. The caller must keep the lease alive with [`Client::keep_lease`]. In contrast,
    /// [`Client::hold_lease`] starts a thread that sends the keep-alives.
    pub fn grant_lease(&mut self, ttl: Duration) -> Result<LeaseId, Error> {
        let request = Request::Lease(LeaseCommand::Grant { ttl });
        match self.call(&request)? {
            Outcome::Lease { result: LeaseResult::Granted(id), .. } => Ok(id),
            other => Err(self.on_mismatched_answer(&request, &other)),
        }
    }

    /// Sends a keep-alive, which restarts the lease's time to live (TTL). Returns the TTL.
    pub fn keep_lease(&mut self, id: LeaseId) -> Result<Duration, Error> {
        let request = Request::Lease(LeaseCommand::Keep(id));
        match self.call(&request)? {
            Outcome::Lease { result: LeaseResult::Kept { ttl }, .. } => Ok(ttl),
            other => Err(self.on_mismatched_answer(&request, &other)),
        }
    }

    /// Revokes a lease, and waits until its keys are deleted. Returns the number of these keys.
    ///
    /// A large lease loses its keys over several revisions. A second request to end it also waits for the last key, and
    /// then gets `lease_expired`. If the deletion outlasts the request timeout, the node answers `outcome_unknown`, and
    /// the deletion continues.
    pub fn end_lease(&mut self, id: LeaseId) -> Result<u64, Error> {
        let request = Request::Lease(LeaseCommand::End(id));
        match self.call(&request)? {
            Outcome::Lease { result: LeaseResult::Ended { keys }, .. } => Ok(keys),
            other => Err(self.on_mismatched_answer(&request, &other)),
        }
    }

    /// The time until a key expires. Returns `None` if the key is absent, or never expires.
    ///
    /// The time is normally exact, or a little too short. A leader that was paused or restarted may report too much
    /// time. For a lease, the next keep-alive corrects the figure.
    pub fn key_time_left(&mut self, key: impl IntoBytes) -> Result<Option<TimeLeft>, Error> {
        self.time_left(&Request::KeyTimeLeft(key.into_bytes()))
    }

    /// The time until a lease expires. Returns `None` if the lease has expired or was revoked.
    pub fn lease_time_left(&mut self, id: LeaseId) -> Result<Option<TimeLeft>, Error> {
        self.time_left(&Request::LeaseTimeLeft(id))
    }

    fn time_left(&mut self, request: &Request) -> Result<Option<TimeLeft>, Error> {
        match self.call(request)? {
            Outcome::TimeLeft { left, .. } => Ok(left),
            other => Err(self.on_mismatched_answer(request, &other)),
        }
    }
}
