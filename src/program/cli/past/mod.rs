//! The commands that look into the past, and bring it back.
//!
//! | file | content |
//! |---|---|
//! | `history`, `diff`, `revert` | the commands with these names |
//! | `comparison` | the keys that differ between an old state and the cluster |
//! | `plan` | the file in which a revert saves its steps and its progress |
//! | `steps` | sends the steps of a revert, each under its condition |

mod comparison;
pub(crate) mod diff;
pub(crate) mod history;
mod plan;
pub(crate) mod revert;
mod steps;

use std::ffi::OsString;

use raftkv_api as api;
use raftkv_api::past::{DifferencePage, PastAnswer, PastQuery};
use raftkv_api::{Applied, ErrorCode, Instruction, InstructionResult, KeyRange, Outcome, RoutineResult};
use raftkv_client::{Client, Error};
use raftkv_json::failure_json;

use crate::backup::file::Refusal;
use crate::input::interrupt::Interrupt;
use crate::keys::single::bytes;
use crate::output::{complain, emit_json};
use crate::{Exit, output};

/// Why a command ends early.
#[derive(Debug)]
struct Failure {
    exit: Exit,
    /// For programs.
    code: String,
    message: String,
    applied: Applied,
}

impl Failure {
    fn new(code: &str, message: impl ToString) -> Failure {
        Failure { exit: Exit::Refused, code: code.to_string(), message: message.to_string(), applied: Applied::No }
    }

    fn report(self, json: bool) -> Exit {
        if json {
            emit_json(&failure_json(&self.code, &self.message, self.applied));
        } else {
            complain(&format!("{}: {}", self.code, self.message));
        }
        self.exit
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let message = match &error {
            Error::Interrupted => "a signal has ended the command".to_string(),
            error if output::is_from_older_node(error) => {
                "the nodes run an older version of raftkv, which can't look into the past; update all of them"
                    .to_string()
            }
            error => output::sentence(error),
        };
        Failure { exit: Exit::from(&error), code: error.code().to_string(), message, applied: error.applied() }
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Failure {
        Failure::new(refusal.code, refusal.message)
    }
}

fn unexpected() -> Error {
    Error::Refused(api::Error::unexpected_answer())
}

fn run(client: &mut Client, root: Instruction) -> Result<RoutineResult, Error> {
    let Outcome::Routine(result) = client.call(&root.into())? else { return Err(unexpected()) };
    Ok(*result)
}

fn query_past(client: &mut Client, query: PastQuery) -> Result<PastAnswer, Error> {
    let InstructionResult::Past(answer) = run(client, query.into())?.returned else { return Err(unexpected()) };
    Ok(*answer)
}

/// The first page of the keys in `range`, as differences from an empty state.
fn present_keys(client: &mut Client, range: KeyRange) -> Result<DifferencePage, Error> {
    let answer = query_past(client, PastQuery::Differences { range, from: None, to: None })?;
    let PastAnswer::Differences(page) = answer else { return Err(unexpected()) };
    Ok(page)
}

/// The keys that the argument of `diff` or `revert` names.
fn named_keys(prefix: OsString, is_exact: bool) -> KeyRange {
    let prefix = bytes(prefix);
    if is_exact { KeyRange::key(&prefix) } else { KeyRange::prefix(&prefix) }
}

/// Runs `work` while signals are caught. `opened` comes first, so that a signal still ends its question for a passphrase.
fn run_interruptible<T>(
    opened: Result<T, Failure>,
    json: bool,
    work: impl FnOnce(T, &Interrupt) -> Result<Exit, Failure>,
) -> Exit {
    let opened = match opened {
        Ok(opened) => opened,
        Err(failure) => return failure.report(json),
    };
    let interrupt = match Interrupt::watch() {
        Ok(interrupt) => interrupt,
        Err(exit) => return exit,
    };
    let exit = work(opened, &interrupt).unwrap_or_else(|failure| failure.report(json));
    interrupt.pass_on();
    exit
}

/// Adds the way out to the refusal of a revision that the history has dropped.
fn with_way_to_backups(error: Error) -> Failure {
    let is_too_old = error.is(ErrorCode::RevisionCompacted);
    let mut failure = Failure::from(error);
    if is_too_old {
        failure.message += "; --from-backup takes an older state from a backup";
    }
    failure
}
