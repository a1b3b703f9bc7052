//! Sends the writes of a script together. Each takes effect once at most, and never after a later one.
//!
//! The writes travel as one run (`base::run`), and each has its own number in the client's session. The leader accepts all
//! writes of the run or none. So the client can repeat the run like a single write, after a refusal and after a lost answer.

use raftkv_base::api::{ErrorCode, Outcome, Request};
use raftkv_base::limits::SESSION_RESULTS_MAX;
use raftkv_base::{RUN_WRITES_MAX, RunAdmission, WriteRun};

use super::session::{OwnSession, is_result};
use super::{Client, Error};

// The session must keep all results until the client has them.
const _: () = assert!(RUN_WRITES_MAX <= SESSION_RESULTS_MAX);

/// How the next writes are sent.
#[derive(Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub enum WriteWindow {
    /// One write goes alone. It opens the session, or shows whether the cluster accepts writes again.
    #[default]
    Single,
    Runs,
    /// The cluster has an older member, so each write goes alone.
    AlwaysSingle,
}

impl WriteWindow {
    /// Does the first of `writes`, and as many further ones as possible. Returns their answers. The others have no effect.
    pub fn send(&mut self, client: &mut Client, writes: &[Request]) -> Vec<Result<Outcome, Error>> {
        let Some(first) = writes.first() else { return Vec::new() };
        if *self == WriteWindow::Runs
            && let Some(run) = client.numbered_run(writes)
        {
            match client.call_run(run) {
                Ok(answers) => return answers,
                Err(error) if error.is(ErrorCode::BadFrame) || error.is(ErrorCode::UpgradeNeeded) => {
                    *self = WriteWindow::AlwaysSingle;
                }
                // A full cluster may still accept the first write. It is judged alone.
                Err(_) => *self = WriteWindow::Single,
            }
        }
        let answer = client.call(first);
        if *self != WriteWindow::AlwaysSingle {
            let has_run = answer.as_ref().err().is_none_or(is_result);
            *self = if has_run { WriteWindow::Runs } else { WriteWindow::Single };
        }
        vec![answer]
    }
}

impl Client {
    /// A run of the first `writes`, with new numbers. `None`: no session is open, or the first write must go alone. A write with
    /// the caller's own number goes alone too.
    fn numbered_run(&mut self, writes: &[Request]) -> Option<WriteRun> {
        let mut run = WriteRun::new(RunAdmission::AllOrNone);
        for (write, id) in writes.iter().zip(self.session.next_ids()) {
            let fits = write.describe().fits_session() && write.check().is_ok();
            if !fits || run.push(write.clone().numbered(Some(id))).is_err() {
                break;
            }
        }
        (run.len() > 1).then(|| {
            self.session.use_up(run.len());
            run
        })
    }

    /// Returns one answer for each write. An error: no write has taken effect.
    fn call_run(&mut self, run: WriteRun) -> Result<Vec<Result<Outcome, Error>>, Error> {
        let (count, request) = (run.len(), Request::Run(Box::new(run)));
        let error = match self.call(&request) {
            Ok(Outcome::Run(results)) if results.len() == count => {
                return Ok(results.into_iter().map(|result| result.map_err(Error::Refused)).collect());
            }
            Ok(other) => self.unexpected(&request, &other),
            Err(error) => error,
        };
        if error.is(ErrorCode::SessionExpired) {
            self.session = OwnSession::Closed;
        }
        if let Error::OutcomeUnknown { .. } = error { Ok(vec![Err(error); count]) } else { Err(error) }
    }
}
