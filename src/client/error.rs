//! The errors of a client. There is one variant for each way in which a caller can react.

use std::io;
use std::time::Duration;

use raftkv_api as api;
use raftkv_api::{Applied, Outcome};

use super::login::is_login_refusal;

/// Why a call failed. [`Error::applied`] tells whether a write may have taken effect.
///
/// Later versions may add variants, so a `match` needs a wildcard arm.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The cluster refused the request, and certainly did not apply it.
    #[error("{0}")]
    Refused(#[source] api::Error),
    /// No node could be reached in time. The request was certainly not applied.
    #[error("no server can be reached: {}", list(tried))]
    Unreachable { tried: Vec<Tried> },
    /// A write was sent, but its outcome is unknown. It may have been applied, or may still be applied later. The
    /// client does not send it again.
    #[error(
        "the outcome of the write is unknown, {address}: {why}; it may have been applied, or may still be applied \
         later; see raftkv manual clients#safe-retries"
    )]
    OutcomeUnknown { address: String, why: String },
    /// A request got no answer in time. The request was either a read, or the request that opens a session before a
    /// write. The write itself was not sent.
    #[error("no answer from {address} within {} ms; a longer time may help", after.as_millis())]
    Timeout { address: String, after: Duration },
    /// The caller has set the flag [`interrupt`](super::ClientSettings::interrupt). Either the request was not sent
    /// yet, or it was a read that waited for its answer.
    #[error("interrupted; if it was a write, it was not applied")]
    Interrupted,
    /// The server does not speak raftkv's protocol. It is another program, or another version.
    #[error("{address} does not answer as raftkv does: {why}")]
    BadAnswer { address: String, why: String },
}

/// An address that the client has tried, and the reason why the attempt failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tried {
    pub address: String,
    pub why: String,
}

fn list(tried: &[Tried]) -> String {
    if tried.is_empty() {
        return "no address was given".to_string();
    }
    tried.iter().map(|tried| format!("{} ({})", tried.address, tried.why)).collect::<Vec<_>>().join(", ")
}

/// The system's message without the error number.
pub(super) fn io_reason(error: &io::Error) -> String {
    let text = error.to_string();
    match api::sentences::before_os_error_number(&text) {
        Some(sentence) => sentence.to_lowercase(),
        None => text,
    }
}

impl Error {
    pub(super) fn unreachable_at(address: &str, error: &io::Error) -> Error {
        Error::unusable_node(address, io_reason(error))
    }

    /// The error for a node that the client can't use. `why` gives the reason.
    pub(super) fn unusable_node(address: &str, why: String) -> Error {
        Error::Unreachable { tried: vec![Tried { address: address.to_string(), why }] }
    }

    /// The error for an answer that belongs to another kind of request. It names only the kind, because the answer may hold a value.
    pub(super) fn mismatched_answer(address: &str, outcome: &Outcome) -> Error {
        let kind: String = format!("{outcome:?}").chars().take_while(char::is_ascii_alphanumeric).collect();
        let why = format!("its answer belongs to another kind of request: {kind}");
        Error::BadAnswer { address: address.to_string(), why }
    }

    /// Joins the errors of all tried addresses into one error. If any node has refused the client, the result has the
    /// code of the first refusal. The code tells the caller that a node is alive, so another attempt may help.
    pub(super) fn from_failures(mut failures: Vec<(String, Error)>) -> Error {
        if failures.len() == 1 && matches!(failures[0].1, Error::Refused(_)) {
            return failures.remove(0).1;
        }
        let code = failures.iter().find_map(|(_, error)| match error {
            Error::Refused(refusal) => Some(refusal.code),
            _ => None,
        });
        let tried: Vec<Tried> =
            failures.into_iter().map(|(address, error)| Tried { address, why: error.why() }).collect();
        match code {
            Some(code @ api::ErrorCode::TlsRequired) => Error::Refused(api::Error::new(code, list(&tried))),
            Some(code) => Error::Refused(api::Error::new(code, format!("no server is free: {}", list(&tried)))),
            None => Error::Unreachable { tried },
        }
    }

    /// Whether the cause may go away, so that a later attempt at the same node may succeed.
    pub(super) fn is_temporary(&self) -> bool {
        match self {
            Error::Refused(refusal) => refusal.code.worth_a_retry(),
            Error::Unreachable { .. } | Error::Timeout { .. } => true,
            Error::OutcomeUnknown { .. } | Error::Interrupted | Error::BadAnswer { .. } => false,
        }
    }

    /// Whether the request was refused with this code.
    pub fn is(&self, code: api::ErrorCode) -> bool {
        matches!(self, Error::Refused(refusal) if refusal.code == code)
    }

    /// Whether the client needs other credentials.
    #[doc(hidden)]
    pub fn is_login_refusal(&self) -> bool {
        matches!(self, Error::Refused(refusal) if is_login_refusal(refusal.code))
    }

    /// Whether the client lacks a login, a permission or a certificate. The node itself is reachable and healthy.
    #[doc(hidden)]
    pub fn is_denial(&self) -> bool {
        self.is_login_refusal() || self.is(api::ErrorCode::PermissionDenied) || self.is(api::ErrorCode::TlsRequired)
    }

    /// Whether the request may have taken effect although the call failed.
    pub fn applied(&self) -> Applied {
        match self {
            Error::OutcomeUnknown { .. } => Applied::Maybe,
            _ => Applied::No,
        }
    }

    /// A stable word for scripts: one of the cluster's [codes](api::ErrorCode), or `unreachable`, `interrupted` or
    /// `bad_answer`.
    pub fn code(&self) -> &'static str {
        match self {
            Error::Refused(error) => error.code.as_str(),
            Error::Unreachable { .. } => "unreachable",
            Error::OutcomeUnknown { .. } => api::ErrorCode::OutcomeUnknown.as_str(),
            Error::Timeout { .. } => api::ErrorCode::Timeout.as_str(),
            Error::Interrupted => "interrupted",
            Error::BadAnswer { .. } => "bad_answer",
        }
    }

    /// The reason why a call to a single address failed. The reason is meant for messages that already name the
    /// address.
    pub fn why(&self) -> String {
        match self {
            Error::Unreachable { tried } if !tried.is_empty() => {
                tried.iter().map(|tried| tried.why.as_str()).collect::<Vec<_>>().join(", ")
            }
            Error::BadAnswer { why, .. } => format!("it does not answer as raftkv does: {why}"),
            other => other.message(),
        }
    }

    /// The message without the code.
    pub fn message(&self) -> String {
        match self {
            Error::Refused(error) => error.message.clone(),
            other => other.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_omits_the_address_and_the_message_names_it() {
        let unreachable =
            Error::Unreachable { tried: vec![Tried { address: "c:1".into(), why: "connection refused".into() }] };
        assert_eq!(unreachable.why(), "connection refused");
        assert_eq!(unreachable.message(), "no server can be reached: c:1 (connection refused)");
        assert_eq!(Error::Interrupted.why(), Error::Interrupted.message());
    }

    #[test]
    fn each_failure_of_a_write_says_whether_it_may_have_been_applied() {
        let unknown = Error::OutcomeUnknown { address: "c:1".into(), why: "interrupted before its answer came".into() };
        assert!(unknown.message().contains("it may have been applied"), "{unknown}");
        assert!(Error::Interrupted.message().contains("it was not applied"));
    }
}
