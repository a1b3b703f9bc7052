//! Decides how long a call waits for the cluster, and whether it then fails or goes to another member. Pure.
//!
//! etcd answers a call within its *retry time*, about 7 s (see [`retry_time`](crate::retries::retry_time)). So an ordinary call waits
//! that long, and then fails.
//!
//! A member that is cut off [redirects](crate::redirection) the calls of Go's client sooner. That client gives up after 100 attempts,
//! and may have no other endpoint that works. It must not give up sooner than with etcd:
//!
//! | with etcd, the client | so each attempt waits | because |
//! |---|---|---|
//! | sends most calls once | 1/100 of the retry time | 100 attempts × 1/100 = 1 retry time |
//! | repeats reads and logins 100 times | 1/100 at first, and later 5/4 of the retry time | 80 attempts × 5/4 = 100 retry times |
//!
//! The long attempts begin when the member recognizes the call as [returning](crate::returning_calls). That takes about 20 attempts.

use std::time::Duration;

use crate::methods::Method;

/// The default number of attempts in Go's client, in all versions from 3.4 on.
const CLIENT_ATTEMPTS: u32 = 100;
/// The attempts that pass before a call counts as returning.
const SHORT_ATTEMPTS: u32 = 20;
/// Go's client repeats these methods after UNAVAILABLE. They belong to the second row of the table above.
const REPEATABLE_METHODS: [&str; 11] = [
    "Range",
    "LeaseGrant",
    "LeaseRevoke",
    "LeaseTimeToLive",
    "LeaseLeases",
    "MemberList",
    "MoveLeader",
    "UserGet",
    "UserList",
    "RoleGet",
    "RoleList",
];

/// A call whose requests have had no effect, and lack a leader or capacity.
pub(crate) struct WaitingCall {
    pub method: Method,
    pub waited: Duration,
    pub retry_time: Duration,
    /// The time until the client's deadline, if the call has a fallback that needs a part of that time.
    pub time_left_for_fallback: Option<Duration>,
    /// The member is cut off, and the client may repeat this call elsewhere.
    pub may_redirect: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitDecision {
    Wait,
    /// The call gets the node's own error.
    GiveUp,
    Redirect,
}

/// `is_returning` gets the time of a short attempt, and says whether earlier attempts of this call were redirected.
pub(crate) fn decide(call: &WaitingCall, is_returning: impl FnOnce(Duration) -> bool) -> WaitDecision {
    let WaitingCall { method, waited, retry_time, time_left_for_fallback, may_redirect } = *call;
    // The wait takes at most half of the client's time, and the fallback gets the other half.
    let has_time = waited < retry_time && time_left_for_fallback.is_none_or(|left| waited < left);
    if !may_redirect {
        return if has_time { WaitDecision::Wait } else { WaitDecision::GiveUp };
    }
    let short_attempt = retry_time / CLIENT_ATTEMPTS;
    if waited < short_attempt {
        return WaitDecision::Wait;
    }
    // The client logs in whenever it reopens a stream, and ends the stream's watches for good if that login fails.
    let is_login = method.name() == "Authenticate";
    let must_outlast_outage = is_login || REPEATABLE_METHODS.contains(&method.name());
    if !must_outlast_outage || !is_returning(short_attempt) {
        return WaitDecision::Redirect;
    }
    if waited < retry_time * CLIENT_ATTEMPTS / (CLIENT_ATTEMPTS - SHORT_ATTEMPTS) {
        WaitDecision::Wait
    } else if is_login {
        WaitDecision::Redirect
    } else {
        WaitDecision::GiveUp
    }
}

#[cfg(test)]
mod tests {
    use super::WaitDecision::{GiveUp, Redirect, Wait};
    use super::*;

    #[test]
    fn the_attempts_of_a_redirected_read_last_as_long_as_those_of_any_other() {
        let decide_at = |waited_ms, may_redirect, is_returning| {
            let (waited, retry_time) = (Duration::from_millis(waited_ms), Duration::from_secs(8));
            let call =
                WaitingCall { method: Method::RANGE, waited, retry_time, time_left_for_fallback: None, may_redirect };
            decide(&call, |_| is_returning)
        };
        assert_eq!([7999, 8000].map(|waited_ms| decide_at(waited_ms, false, false)), [Wait, GiveUp]);
        assert_eq!([79, 80].map(|waited_ms| decide_at(waited_ms, true, false)), [Wait, Redirect]);
        assert_eq!([9999, 10_000].map(|waited_ms| decide_at(waited_ms, true, true)), [Wait, GiveUp]);
    }
}
