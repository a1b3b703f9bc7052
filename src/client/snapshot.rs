//! Makes a node take a snapshot, and waits for it.
//!
//! A snapshot of much data takes longer than a node lets a request wait. The client then sends the same request again, on
//! a new connection. So it also notices a node that hangs or was restarted.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use raftkv_api::{ErrorCode, IfNotLeading, Outcome, Reply, Request};
use raftkv_base::{LogIndex, Revision};

use super::call::{TIMEOUT_MAX, another_answer, unreachable_at};
use super::retry::{Failure, RetryPacing, retry};
use super::{Client, Deadline, Error};

/// After this time without an answer, the client asks whether the node is alive.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(10);

/// A durable snapshot of a node's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TakenSnapshot {
    /// The last log entry that it includes.
    pub index: LogIndex,
    pub revision: Revision,
    pub keys: u64,
    /// The size of its file.
    pub bytes: u64,
}

impl Client {
    /// Makes the node at `address` take a snapshot of its data, unless nothing has changed since its last one. Returns when
    /// the snapshot is durable. The snapshot includes the log entry `at_least`. With 0, it includes all entries that the
    /// node has applied.
    ///
    /// A snapshot takes longer than other calls, so this function has its own `timeout`. The node continues after it, and
    /// the same call then waits for the same snapshot. A node of an older version refuses with [`ErrorCode::BadFrame`].
    pub fn snapshot(&self, address: &str, at_least: LogIndex, timeout: Duration) -> Result<TakenSnapshot, Error> {
        let interrupt = self.settings().interrupt.clone();
        let until = Instant::now() + timeout.min(TIMEOUT_MAX);
        let deadline = Deadline { until, interrupt: interrupt.as_deref() };
        let late = || Error::Timeout { address: address.to_string(), after: timeout };
        let mut at_least = at_least;
        let mut has_asked = false;
        retry(deadline, RetryPacing::SteadyUntilDeadline, || {
            match self.ask_for_snapshot(address, &mut at_least, deadline) {
                Ok(Some(taken)) => Ok(taken),
                Ok(None) => {
                    has_asked = true;
                    Err(Failure::Again(late()))
                }
                // The time was too short for another attempt, which says nothing about the node.
                Err(Error::Unreachable { .. }) if has_asked && Instant::now() >= until => Err(Failure::Final(late())),
                Err(error) => Err(Failure::Final(error)),
            }
        })
    }

    /// `None`: the node is still writing the snapshot. Replaces 0 in `at_least` with the last entry that the node has
    /// applied, so that later attempts don't ask for a newer snapshot.
    fn ask_for_snapshot(
        &self,
        address: &str,
        at_least: &mut LogIndex,
        deadline: Deadline<'_>,
    ) -> Result<Option<TakenSnapshot>, Error> {
        let (mut channel, greeted) = self.greet(address, &Request::Status, deadline)?;
        match greeted.result.map_err(Error::Refused)? {
            Outcome::Status(status) if *at_least == LogIndex::ZERO => *at_least = status.applied,
            Outcome::Status(_) => {}
            other => return Err(another_answer(address, &other)),
        }
        let deadline = deadline.at_most(ANSWER_TIME_MAX);
        let request = Request::Snapshot { at_least: *at_least };
        match self.ask_within_rate(channel.as_mut(), &request, IfNotLeading::Refuse, deadline) {
            Ok(Reply { result: Ok(Outcome::Snapshot { revision, index, bytes, keys }), .. }) => {
                Ok(Some(TakenSnapshot { index, revision, keys, bytes }))
            }
            Ok(Reply { result: Ok(other), .. }) => Err(another_answer(address, &other)),
            Ok(Reply { result: Err(error), .. }) if error.code == ErrorCode::Timeout => Ok(None),
            Ok(Reply { result: Err(error), .. }) => Err(Error::Refused(error)),
            Err(_) if deadline.is_interrupted() => Err(Error::Interrupted),
            Err(error) if error.kind() == ErrorKind::TimedOut => Ok(None),
            Err(error) => Err(unreachable_at(address, &error)),
        }
    }
}
