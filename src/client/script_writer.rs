//! Sends consecutive writes from a file of commands together. Each write takes effect at most once. No write overtakes
//! an earlier write.
//!
//! The writes travel as one *write group*: a request that holds several writes (`raftkv_api::write_group`). Each write has its own
//! number in the client's session. The leader accepts either all writes of the group or no write. So after a refusal or a
//! lost answer, the client can repeat the group like a single write.

use raftkv_api::{ErrorCode, GROUP_WRITES_MAX, GroupAdmission, Outcome, Request, WriteGroup};
use raftkv_base::limits::SESSION_RESULTS_MAX;

use super::session::{SessionState, takes_number};
use super::{Client, Error};

// The cluster answers a repeated write group from the session's stored results. So a session must be able to store the results
// of a whole write group.
const _: () = assert!(GROUP_WRITES_MAX <= SESSION_RESULTS_MAX);

/// Joins writes into write groups, and adapts the length of the groups to the cluster.
#[derive(Debug)]
#[doc(hidden)]
pub struct ScriptWriter {
    /// The next write group has at most this many writes. If the cluster lacks the space for a group, or the feature for one of its
    /// writes, the limit shrinks, because a shorter group may still succeed. The limit doubles again after each success.
    writes_max: usize,
}

impl Default for ScriptWriter {
    fn default() -> ScriptWriter {
        ScriptWriter { writes_max: GROUP_WRITES_MAX }
    }
}

impl ScriptWriter {
    /// Sends the first of `writes`, and as many of the following writes as possible. Returns one answer for each write
    /// that it has handled. The remaining writes have had no effect, and the caller passes them to the next call.
    pub fn send(&mut self, client: &mut Client, writes: &[Request]) -> Vec<Result<Outcome, Error>> {
        let Some(first) = writes.first() else { return Vec::new() };
        let answers = self.send_group(client, writes).unwrap_or_else(|| vec![client.call(first)]);
        if answers.iter().any(Result::is_ok) {
            self.writes_max = (self.writes_max * 2).min(GROUP_WRITES_MAX);
        }
        answers
    }

    /// Sends the writes at the front of `writes` as one write group. Returns `None` if no group is possible. No write has then
    /// taken effect, and the caller must send the first write alone. That single write also opens a session for the
    /// next group.
    fn send_group(&mut self, client: &mut Client, writes: &[Request]) -> Option<Vec<Result<Outcome, Error>>> {
        loop {
            let group = client.numbered_group(&writes[..writes.len().min(self.writes_max)])?;
            let count = group.len();
            match client.call_group(group) {
                Ok(answers) => return Some(answers),
                Err(error) if error.is(ErrorCode::NoSpace) || error.is(ErrorCode::UpgradeNeeded) => {
                    self.writes_max = count / 2
                }
                Err(error) if error.is(ErrorCode::SessionExpired) => client.session = SessionState::Closed,
                // Only the first write fails with this error. Each later write gets its own timeout in a later call.
                Err(error) => return Some(vec![Err(error)]),
            }
        }
    }
}

impl Client {
    /// Builds a write group from the writes at the front of `writes`. Each write gets a number in the client's session. The group
    /// ends before an invalid write, a keep-alive, a range delete, or a write that already has a number. Returns `None`
    /// if no session is open, or if the group would have fewer than two writes.
    fn numbered_group(&mut self, writes: &[Request]) -> Option<WriteGroup> {
        let mut group = WriteGroup::new(GroupAdmission::AllOrNone);
        for (write, id) in writes.iter().zip(self.session.next_ids()?) {
            let fits = takes_number(write) && write.check().is_ok() && !write.describe().is_lone_range_delete();
            // The cluster may delete the keys of a revoked lease at any time before it answers the revocation. A later
            // write must not overtake these deletions, so that write waits for the next write group.
            let must_wait = group.revokes_lease() && !write.revokes_lease();
            if !fits || must_wait || group.push(write.clone().numbered(Some(id))).is_err() {
                break;
            }
        }
        if group.len() < 2 {
            return None;
        }
        self.session.consume_ids(group.len());
        Some(group)
    }

    /// Returns one answer for each write of `group`. If the write group's outcome is unknown, each answer is `OutcomeUnknown`. If
    /// this method itself returns an error, no write has taken effect.
    fn call_group(&mut self, group: WriteGroup) -> Result<Vec<Result<Outcome, Error>>, Error> {
        let count = group.len();
        let request = Request::WriteGroup(Box::new(group));
        let error = match self.call(&request) {
            Ok(Outcome::WriteGroup(results)) if results.len() == count => {
                return Ok(results.into_iter().map(|result| result.map_err(Error::Refused)).collect());
            }
            Ok(other) => self.on_mismatched_answer(&request, &other),
            Err(error) => error,
        };
        if let Error::OutcomeUnknown { .. } = error { Ok(vec![Err(error); count]) } else { Err(error) }
    }
}
