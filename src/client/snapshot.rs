//! Makes a node take a snapshot, and waits for it.
//!
//! A node limits how long a request may wait. A large snapshot takes longer than that limit, so the node answers
//! `timeout`. The client then sends the same request again on a new connection. On each new connection, the client
//! first asks for the node's status. So the client also notices a node that hangs or has restarted.

use std::io::ErrorKind;
use std::time::Duration;

use raftkv_api::{ErrorCode, IfNotLeading, Outcome, Request};
use raftkv_base::{LogIndex, Revision};

use super::retry::{Failure, RetryPacing, retry};
use super::settings::TIMEOUT_MAX;
use super::{Client, Deadline, Error};

/// After this time without an answer, the client connects again, to check that the node is alive.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(10);

/// A durable snapshot of a node's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TakenSnapshot {
    /// The last log entry that the snapshot includes.
    pub index: LogIndex,
    pub revision: Revision,
    pub keys: u64,
    /// The size of the snapshot's file.
    pub bytes: u64,
}

impl Client {
    /// Makes the node at `address` take a snapshot of its data, unless nothing has changed since its last snapshot.
    /// Returns when the snapshot is durable. The snapshot includes the log entry `at_least`. If `at_least` is 0, the
    /// snapshot includes all entries that the node has applied.
    ///
    /// A snapshot takes longer than other calls, so this function has its own `timeout`. After a timeout, the node continues
    /// the snapshot. A second call with the same `at_least` waits for that snapshot.
    pub fn snapshot(&self, address: &str, at_least: LogIndex, timeout: Duration) -> Result<TakenSnapshot, Error> {
        let deadline = self.settings().deadline_in(timeout.min(TIMEOUT_MAX));
        let timed_out = || Error::Timeout { address: address.to_string(), after: timeout };
        let mut at_least = at_least;
        let mut has_reached_node = false;
        retry(deadline, RetryPacing::SteadyUntilDeadline, || {
            match self.ask_for_snapshot(address, &mut at_least, deadline) {
                Ok(Some(taken)) => Ok(taken),
                Ok(None) => {
                    has_reached_node = true;
                    Err(Failure::Retry(timed_out()))
                }
                // The deadline has cut this attempt short. The node was reachable before, so report a timeout.
                Err(Error::Unreachable { .. }) if has_reached_node && deadline.has_passed() => {
                    Err(Failure::Final(timed_out()))
                }
                Err(error) => Err(Failure::Final(error)),
            }
        })
    }

    /// Makes one attempt. Returns `None` if the node is still writing the snapshot.
    ///
    /// If `at_least` is 0, the attempt sets it to the last entry that the node has applied. Otherwise each later attempt
    /// would ask for a newer snapshot, and a busy node would never catch up.
    fn ask_for_snapshot(
        &self,
        address: &str,
        at_least: &mut LogIndex,
        deadline: Deadline<'_>,
    ) -> Result<Option<TakenSnapshot>, Error> {
        let (mut channel, status) = self.greet_for_status(address, deadline)?;
        if *at_least == LogIndex::ZERO {
            *at_least = status.applied;
        }
        let deadline = deadline.at_most(ANSWER_TIME_MAX);
        let request = Request::Snapshot { at_least: *at_least };
        let reply = match self.ask_within_rate(channel.as_mut(), &request, IfNotLeading::Refuse, deadline) {
            Ok(reply) => reply,
            Err(_) if deadline.is_interrupted() => return Err(Error::Interrupted),
            Err(error) if error.kind() == ErrorKind::TimedOut => return Ok(None),
            Err(error) => return Err(Error::unreachable_at(address, &error)),
        };
        match reply.result {
            Ok(Outcome::Snapshot { revision, index, bytes, keys }) => {
                Ok(Some(TakenSnapshot { index, revision, keys, bytes }))
            }
            Ok(other) => Err(Error::mismatched_answer(address, &other)),
            Err(error) if error.code == ErrorCode::Timeout => Ok(None),
            Err(error) => Err(Error::Refused(error)),
        }
    }
}
