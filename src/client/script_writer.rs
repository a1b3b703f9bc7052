//! Sends the writes of a script together. Each takes effect once at most, and never after a later one.
//!
//! The writes travel as one run (`raftkv_api::run`), and each has its own number in the client's session. The leader accepts all
//! writes of the run or none. So the client can repeat the run like a single write, after a refusal and after a lost answer.

use raftkv_api::{ErrorCode, Outcome, RUN_WRITES_MAX, Request, RunAdmission, WriteRun};
use raftkv_base::limits::SESSION_RESULTS_MAX;

use super::session::OwnSession;
use super::{Client, Error};

// The session must keep all results until the client has them.
const _: () = assert!(RUN_WRITES_MAX <= SESSION_RESULTS_MAX);

#[derive(Debug)]
#[doc(hidden)]
pub struct ScriptWriter {
    /// Most writes of the next run. It is halved when a full cluster refuses a run, because the first writes may still fit.
    writes_max: usize,
    /// An older node has refused a run, so each write goes alone.
    has_old_node: bool,
}

impl Default for ScriptWriter {
    fn default() -> ScriptWriter {
        ScriptWriter { writes_max: RUN_WRITES_MAX, has_old_node: false }
    }
}

impl ScriptWriter {
    /// Does the first of `writes`, and as many further ones as possible. Returns their answers. The others have no effect.
    pub fn send(&mut self, client: &mut Client, writes: &[Request]) -> Vec<Result<Outcome, Error>> {
        let Some(first) = writes.first() else { return Vec::new() };
        let answers = self.send_run(client, writes).unwrap_or_else(|| vec![client.call(first)]);
        if answers.iter().any(Result::is_ok) {
            self.writes_max = (self.writes_max * 2).min(RUN_WRITES_MAX);
        }
        answers
    }

    /// `None`: nothing was done, and the first write must go alone. Such a write also opens the session.
    fn send_run(&mut self, client: &mut Client, writes: &[Request]) -> Option<Vec<Result<Outcome, Error>>> {
        while !self.has_old_node {
            let run = client.numbered_run(&writes[..writes.len().min(self.writes_max)])?;
            let count = run.len();
            match client.call_run(run) {
                Ok(answers) => return Some(answers),
                Err(error) if error.is(ErrorCode::NoSpace) => self.writes_max = count / 2,
                Err(error) if error.is(ErrorCode::SessionExpired) => client.session = OwnSession::Closed,
                Err(error) if error.is(ErrorCode::BadFrame) || error.is(ErrorCode::UpgradeNeeded) => {
                    self.has_old_node = true
                }
                // The first write has used up its time. The others get their own.
                Err(error) => return Some(vec![Err(error)]),
            }
        }
        None
    }
}

impl Client {
    /// A run of the first `writes`, with new numbers. `None`: no session is open, or the first write must go alone. A write with
    /// the caller's own number goes alone too.
    fn numbered_run(&mut self, writes: &[Request]) -> Option<WriteRun> {
        let mut run = WriteRun::new(RunAdmission::AllOrNone);
        for (write, id) in writes.iter().zip(self.session.next_ids()) {
            let fits = write.describe().fits_session() && write.check().is_ok();
            let must_wait = run.ends_lease() && !write.ends_lease();
            if !fits || must_wait || run.push(write.clone().numbered(Some(id))).is_err() {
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
        if let Error::OutcomeUnknown { .. } = error { Ok(vec![Err(error); count]) } else { Err(error) }
    }
}
