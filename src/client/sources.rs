//! Chooses the *source* of a backup. The source is the node that sends an image of the data (`image.rs`), or the log
//! (`following.rs`).
//!
//! Any node can be the source. The client asks the followers first, because the leader has the most work.

use std::io;

use raftkv_api::{ErrorCode, Outcome, Reply};

use super::retry::Failure;
use super::{Client, Deadline, Error};

/// One round of the search for a source. A round asks each known node at most once.
pub(super) struct SourceRound<'a> {
    /// The round asks these addresses last, even after the leader.
    last_resort: &'a [String],
    failures: Vec<(String, Error)>,
}

impl<'a> SourceRound<'a> {
    pub(super) fn new(last_resort: &'a [String]) -> SourceRound<'a> {
        SourceRound { last_resort, failures: Vec::new() }
    }

    /// The next address to ask. Returns `None` if all known addresses have failed in this round.
    pub(super) fn next_address(&self, client: &Client) -> Option<String> {
        let has_failed = |address: &String| self.failures.iter().any(|(failed, _)| failed == address);
        let leads = |address: &String| client.leader().is_some_and(|leader| *leader.address == **address);
        let untried = client.addresses.current().filter(|address| !has_failed(address));
        // `false` sorts before `true`.
        untried.min_by_key(|address| (self.last_resort.contains(address), leads(address))).cloned()
    }

    /// Records that the node at `address` has failed. An interrupt ends the whole search. A missing permission also ends the
    /// search, because every other node would refuse the user too. A refused login counts only if a second node agrees, because
    /// the address of a dead member may have passed to another cluster.
    pub(super) fn on_failure(&mut self, address: String, error: Error) -> Result<(), Failure> {
        let is_second_refusal =
            error.is_login_refusal() && self.failures.iter().any(|(_, other)| other.is_login_refusal());
        if error == Error::Interrupted || is_second_refusal || error.is(ErrorCode::PermissionDenied) {
            return Err(Failure::Final(error));
        }
        self.failures.push((address, error));
        Ok(())
    }

    pub(super) fn failure_count(&self) -> usize {
        self.failures.len()
    }

    /// Ends a round that has found no source. Another round follows if any node has failed for a temporary reason.
    pub(super) fn into_failure(mut self, client: &mut Client) -> Failure {
        // The client's idle connection would hide a revoked login. A new connection tells that cause from an outage.
        if client.login.is_some() {
            client.node = None;
        }
        // The first refusal gives the whole error its code.
        self.failures.sort_by_key(|(_, error)| error.is_login_refusal());
        let is_worth_a_retry = self.failures.iter().any(|(_, error)| error.is_temporary());
        let error = Error::from_failures(self.failures);
        if is_worth_a_retry { Failure::Retry(error) } else { Failure::Final(error) }
    }
}

impl Client {
    /// Extracts the outcome from the answer of the source at `address`. A refusal or a broken connection becomes an
    /// error.
    pub(super) fn outcome_from_source(
        &self,
        address: &str,
        answer: io::Result<Reply>,
        deadline: Deadline<'_>,
    ) -> Result<Outcome, Error> {
        match answer {
            Ok(reply) => reply.result.map_err(Error::Refused),
            Err(error) => Err(self.connection_error(address, &error, deadline)),
        }
    }
}
