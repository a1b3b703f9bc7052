//! The error of a command that works with both a cluster and files, and its report.

use raftkv_api::{Applied, ErrorCode};
use raftkv_client::Error;
use raftkv_json::failure_json;

use crate::backup::file::Refusal;
use crate::input::interrupt::Interrupt;
use crate::output::{emit_json, print_error};
use crate::{Exit, output};

/// Why a command ends early.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub exit: Exit,
    /// For programs.
    pub code: String,
    pub message: String,
    pub applied: Applied,
}

impl Failure {
    pub fn new(code: &str, message: impl ToString) -> Failure {
        Failure { exit: Exit::Refused, code: code.to_string(), message: message.to_string(), applied: Applied::No }
    }

    pub fn usage(message: impl ToString) -> Failure {
        Failure { exit: Exit::Usage, ..Failure::new(ErrorCode::BadArguments.as_str(), message) }
    }

    pub fn report(self, json: bool) -> Exit {
        if json {
            emit_json(&failure_json(&self.code, &self.message, self.applied));
        } else {
            print_error(&format!("{}: {}", self.code, self.message));
        }
        self.exit
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let message = match &error {
            Error::Interrupted => "a signal has ended the command".to_string(),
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

/// Runs `work` while signals are caught. `opened` comes first, so that a signal still ends its question for a passphrase.
pub fn run_interruptible<T>(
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
    interrupt.reraise();
    exit
}
