//! Keeps a starting node from serving the wrong keys. Pure.
//!
//! A node judges rights and quotas only after a confirmed read, or in the log. But it adds two prefixes to a request's keys before
//! consensus sees that request: the prefix for Redis, and the home of a certificate's user. A node that has not caught up since its
//! start may lack both. So every port follows this rule for a client of Redis, and for a client with a certificate:
//!
//! 1. While the node has not caught up, the port holds the client's request, and sends the read [`ask_for_access_status`] instead.
//! 2. The port passes the answer to [`check_prefixes_known`]. It then looks up the prefixes and serves the request, or refuses it.
//!
//! A login with a secret needs none of this, because it waits like a read.
//!
//! [`RedisMark`](crate::events::RedisMark) has the rules for a node that has caught up once, and then lags.

use raftkv_api::access::{AccessMode, AccessQuery, AccessReport};
use raftkv_api::{Credentials, Error, ErrorCode, Instruction, InstructionResult, Outcome, ReplyResult, Request};

use crate::SharedState;

/// Whether a certificate may name a user whose home this node lacks. While authentication is on, a node refuses an unknown user.
#[inline]
pub fn may_lack_home(shared: &SharedState) -> bool {
    !shared.served.has_caught_up() && shared.served.access_mode() != AccessMode::On
}

/// An empty login returns a connection to its certificate's user, and the answer names that user's home.
pub fn is_logout(Credentials { user, secret, .. }: &Credentials) -> bool {
    user.is_empty() && secret.expose().is_empty()
}

/// Whether a client in lines or frames would take its home from the answer.
pub fn asks_for_home(request: &Request) -> bool {
    matches!(request, Request::Login(credentials) if is_logout(credentials))
}

/// A read that needs no right. It waits for a leader, and until this node has applied the log, like any other read.
pub fn ask_for_access_status() -> Request {
    Instruction::from(AccessQuery::Status).into()
}

/// Replaces [`ask_for_access_status`] for a client of Redis without a certificate, which has no home before its login. The answer then also
/// suffices for a node that lacks changes of users. But only a cluster without authentication shows its prefix to such a client.
pub fn ask_for_redis_prefix(shared: &SharedState) -> Request {
    if shared.served.access_mode() == AccessMode::Off {
        Instruction::from(AccessQuery::RedisPrefix).into()
    } else {
        ask_for_access_status()
    }
}

/// Takes the answer to one of these reads. Succeeds if the node's state has the prefixes now.
pub fn check_prefixes_known(shared: &SharedState, answer: &ReplyResult) -> Result<(), Error> {
    if shared.served.has_caught_up() {
        return Ok(());
    }
    // While the node waits for a snapshot, the leader answers its reads.
    match answer {
        Ok(outcome) if matches_own_state(shared, outcome) => Ok(()),
        Err(error) if error.code != ErrorCode::LoginRequired => Err(error.clone()),
        Ok(_) | Err(_) => Err(Error::new(
            ErrorCode::NoLeader,
            "this node has not caught up since its start, so it may lack the prefix for Redis or the user's home; try again, or ask \
             another node",
        )),
    }
}

pub(super) fn report_in(outcome: &Outcome) -> Option<&AccessReport> {
    let Outcome::Routine(result) = outcome else { return None };
    let InstructionResult::Access(report) = &result.returned else { return None };
    Some(report)
}

/// Whether this node's state would give the same report as the leader's. The count of changes covers the users and the prefix.
fn matches_own_state(shared: &SharedState, outcome: &Outcome) -> bool {
    let access = shared.served.access();
    match report_in(outcome) {
        Some(AccessReport::Status(status)) => status.changes == access.changes(),
        Some(AccessReport::RedisPrefix(prefix)) => prefix == access.redis_prefix(),
        _ => false,
    }
}
