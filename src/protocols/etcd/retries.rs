//! How long a call waits for a leader, and which failed requests it repeats meanwhile.
//!
//! etcd's clients repeat no write, and nothing after `too many requests`. A broken stream may cost them a watch or a lock.
//!
//! | error | the call repeats the request |
//! |---|---|
//! | `no_leader`, `not_leader` | unless its client requires a leader; a stream of such a client outlasts an election too |
//! | `busy` | in gRPC |
//! | `timeout` | unless it is unary |
//! | `outcome_unknown` | if it is a keep-alive, which may apply twice |

use std::time::Duration;

use raftkv_api::{ErrorCode, LeaseCommand, Request};

use crate::call::{CallOptions, Dialect};
use crate::host::CallHost;
use crate::methods::CallShape;

/// etcd's default. raftkv's own default is shorter, but clients rely on the time that etcd gives them.
const ELECTION_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// The time that etcd gives a request.
pub fn request_time(election_timeout: Duration) -> Duration {
    Duration::from_secs(5) + 2 * election_timeout
}

/// How long a call repeats a request.
pub(crate) fn retry_time(node: &dyn CallHost) -> Duration {
    request_time(node.election_timeout().max(ELECTION_TIMEOUT_MIN))
}

/// Whether a call repeats `request` after the error `code`, if it has time left.
pub(crate) fn is_transient(
    code: ErrorCode,
    request: &Request,
    shape: CallShape,
    options: CallOptions,
    node: &dyn CallHost,
) -> bool {
    let is_unary = shape == CallShape::Unary;
    match code {
        ErrorCode::NoLeader | ErrorCode::NotLeader if options.requires_leader => !is_unary && !node.has_lost_leader(),
        ErrorCode::NoLeader | ErrorCode::NotLeader => true,
        ErrorCode::Busy => options.dialect == Dialect::Grpc,
        ErrorCode::Timeout => !is_unary,
        ErrorCode::OutcomeUnknown => matches!(request, Request::Lease(LeaseCommand::Keep(_))),
        _ => false,
    }
}
