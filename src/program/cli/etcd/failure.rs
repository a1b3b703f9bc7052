//! Why a member did not start or has ended, and the exit status for that.

use std::process::ExitCode;

use raftkv_server::node::start::failure::StartFailure;

use super::node_options::{OPTION_NAMES, word};
use crate::node::options_error::OptionsError;
use crate::node::retry_status;

pub struct Failure {
    pub why: String,
    /// See [`StartFailure::is_temporary`].
    pub is_temporary: bool,
}

impl Failure {
    pub fn exit_status(&self) -> ExitCode {
        retry_status().filter(|_| self.is_temporary).unwrap_or(ExitCode::FAILURE)
    }
}

impl From<String> for Failure {
    fn from(why: String) -> Failure {
        Failure { why, is_temporary: false }
    }
}

impl From<OptionsError> for Failure {
    fn from(error: OptionsError) -> Failure {
        error.sentence.into()
    }
}

impl From<StartFailure> for Failure {
    fn from(failure: StartFailure) -> Failure {
        Failure { is_temporary: failure.is_temporary(), why: word(failure.into_node_error(OPTION_NAMES)) }
    }
}
