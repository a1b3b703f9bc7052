//! Keeps a starting node from serving the wrong keys. Pure.
//!
//! A node judges rights and quotas only after a confirmed read, or in the log. But it adds two prefixes to a request's keys before
//! consensus sees that request: the prefix for Redis, and the home of a certificate's user. A node that has not caught up since its
//! start may lack both. So every port follows this rule for a client of Redis, and for a client with a certificate:
//!
//! 1. While the node has not caught up, the port holds the client's request, and sends the read [`ask_for_rules`] instead.
//! 2. The port passes the answer to [`check_rules_known`]. It then looks up the prefixes and serves the request, or refuses it.
//!
//! A login needs none of this, because it waits like a read.

use raftkv_api::access::{AccessMode, AccessQuery, AccessReport};
use raftkv_api::{Error, ErrorCode, Handling, Instruction, InstructionResult, Outcome, ReplyResult, Request};

use crate::SharedState;

/// Whether a certificate may name a user whose home this node lacks. While authentication is on, a node refuses an unknown user.
#[inline]
pub fn may_lack_home(shared: &SharedState) -> bool {
    !shared.served.has_caught_up() && shared.served.access_mode() != AccessMode::On
}

/// The other requests name no key. Operators need them most at a node that can't catch up.
pub fn depends_on_home(request: &Request) -> bool {
    !matches!(request.describe().handling, Handling::AboutNode | Handling::ListMembers | Handling::ChangeMembers)
}

/// A read that needs no right. It waits for a leader, and until this node has applied the log, like any other read.
pub fn ask_for_rules() -> Request {
    Instruction::from(AccessQuery::Status).into()
}

/// Takes the answer to [`ask_for_rules`]. Succeeds if the node's state has the prefixes now.
pub fn check_rules_known(shared: &SharedState, answer: &ReplyResult) -> Result<(), Error> {
    // While the node waits for a snapshot, the leader answers its reads.
    if shared.served.has_caught_up() || reports_no_rules(answer.as_ref().map_err(Error::clone)?) {
        return Ok(());
    }
    let message = "this node has not caught up since its start, so it may lack the prefix for Redis or the user's home; try again, \
                   or ask another node";
    Err(Error::new(ErrorCode::NoLeader, message))
}

/// Whether the cluster has never had a user or a prefix.
fn reports_no_rules(outcome: &Outcome) -> bool {
    let Outcome::Routine(result) = outcome else { return false };
    let InstructionResult::Access(report) = &result.returned else { return false };
    matches!(&**report, AccessReport::Status(status) if status.changes == 0)
}
