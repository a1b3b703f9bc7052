//! Decides which failed requests a call to etcd's API sends to the node again, and for how long. Runs on an event loop
//! of the HTTP port.
//!
//! The node must hide short failures, such as an election, from etcd's clients. These clients never repeat a write.
//! They also never repeat a call that has failed with `too many requests`. If a stream ends with an error, its client
//! may lose a watch or a lock.
//!
//! | the node's error | the call sends the request again |
//! |---|---|
//! | `no_leader`, `not_leader` | if the client does not require a leader, or in a non-unary call during an election |
//! | `busy` | in gRPC, but not in the gateway |
//! | `timeout` | if the call is not unary |
//! | `outcome_unknown` | if the request is a keep-alive, which is safe to apply twice |

use std::time::Duration;

use raftkv_api::{ErrorCode, LeaseCommand, Request};

use crate::call::{CallOptions, Dialect};
use crate::host::CallHost;
use crate::methods::CallShape;

/// etcd's default election timeout. raftkv's default is shorter, but clients expect raftkv to wait as long as etcd.
const ELECTION_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// The timeout for a request, computed with etcd's formula.
pub fn request_time(election_timeout: Duration) -> Duration {
    Duration::from_secs(5) + 2 * election_timeout
}

/// How long a call keeps repeating a request.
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
