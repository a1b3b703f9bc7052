//! The one policy for the errors of commands that run for months: `raftkv watch`, `lock`, `lease register` and the backup
//! services. This module does no input or output, and reads no clock.
//!
//! | cause | the command | reason |
//! |---|---|---|
//! | an outage, or another error that can pass | retries for ever | |
//! | a refused login | retries for [`LOGIN_GRACE`], and then ends | The operator may change the secret in the cluster first, and in its file a moment later. |
//! | any other refusal | ends | Its supervisor can then raise an alarm. |
//!
//! The command may have a reason to go on or to end:
//!
//! - A registration with a running server never ends. It retries the last two causes at a lower rate.
//! - A backup service takes each failure except a refused login as temporary, because its operator can repair it meanwhile.
//! - A lock keeps its deadlines: `--timeout-ms` while it waits, and its TTL while the command runs.
//!
//! Each retry uses the present files. `login.rs` reads the secret again after a refusal, and `encrypted.rs` the certificates.

use std::time::{Duration, Instant};

use raftkv_api::ErrorCode;

use super::Error;

pub(super) const LOGIN_GRACE: Duration = Duration::from_secs(5);
/// With a very short timeout, the client itself makes no pause between two attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Each refused login is a line in the node's audit log.
const REFUSED_PAUSE: Duration = Duration::from_secs(5);
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// The kind of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    Temporary,
    RefusedLogin,
    /// The error's [code](Error::code).
    Permanent(&'static str),
}

impl From<&Error> for Cause {
    fn from(error: &Error) -> Cause {
        match error {
            _ if error.is_login_refusal() => Cause::RefusedLogin,
            _ if error.is_temporary() || error.code() == ErrorCode::OutcomeUnknown.as_str() => Cause::Temporary,
            _ => Cause::Permanent(error.code()),
        }
    }
}

/// The command's reaction to one failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reaction {
    /// No retry will help without an operator.
    pub should_end: bool,
    /// The cause is new, or its last report is a minute old.
    pub should_report: bool,
    /// The time until the next attempt.
    pub pause: Duration,
}

/// The failures since the command's last success.
#[derive(Debug, Default)]
pub struct ErrorPolicy {
    /// The last reported cause, and the time of that report.
    reported: Option<(Cause, Instant)>,
    /// The first of the refused logins in a row.
    login_refused_at: Option<Instant>,
}

impl ErrorPolicy {
    pub fn on_failure(&mut self, cause: impl Into<Cause>, now: Instant) -> Reaction {
        let cause = cause.into();
        self.login_refused_at = (cause == Cause::RefusedLogin).then(|| self.login_refused_at.unwrap_or(now));
        let should_end = matches!(cause, Cause::Permanent(_))
            || self.login_refused_at.is_some_and(|first| now >= first + LOGIN_GRACE);
        let should_report = self.reported.is_none_or(|(last, at)| last != cause || now >= at + REPORT_INTERVAL);
        if should_report {
            self.reported = Some((cause, now));
        }
        Reaction { should_end, should_report, pause: if should_end { REFUSED_PAUSE } else { RETRY_PAUSE } }
    }

    /// Returns whether the command has recovered from a failure.
    pub fn on_success(&mut self) -> bool {
        std::mem::take(self).reported.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the command should end and report, for each failure with its second.
    fn reactions<const N: usize>(failures: [(Cause, u64); N]) -> [(bool, bool); N] {
        let (mut policy, start) = (ErrorPolicy::default(), Instant::now());
        failures.map(|(cause, second)| {
            let reaction = policy.on_failure(cause, start + Duration::from_secs(second));
            (reaction.should_end, reaction.should_report)
        })
    }

    #[test]
    fn an_outage_never_ends_a_command_and_is_reported_once_a_minute() {
        let failures = [0, 59, 60, 86_400].map(|second| (Cause::Temporary, second));
        assert_eq!(reactions(failures), [(false, true), (false, false), (false, true), (false, true)]);
    }

    #[test]
    fn a_refused_login_is_reported_during_an_outage_and_ends_the_command_after_its_grace() {
        let login = |second| (Cause::RefusedLogin, second);
        let failures = [login(0), (Cause::Temporary, 1), login(10), login(14), login(15)];
        assert_eq!(reactions(failures), [(false, true), (false, true), (false, true), (false, false), (true, false)]);
    }

    #[test]
    fn a_missing_right_ends_the_command_at_once() {
        let denied = Error::Refused(raftkv_api::Error::new(ErrorCode::PermissionDenied, ""));
        assert_eq!(reactions([(Cause::from(&denied), 0)]), [(true, true)]);
    }
}
