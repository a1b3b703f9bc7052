//! Decides when a member that is cut off from its cluster sends a caller to another endpoint. Runs on an event loop of
//! the HTTP port.
//!
//! etcd's client for Go spreads its calls over all endpoints, and keeps using a member that can't reach its peers. It
//! repeats any unary call at its next endpoint after the code CANCELED, and reopens a stream after UNAVAILABLE. The
//! clients for other languages would report these codes as failures, so only Go's client gets them.
//!
//! **A redirected call must never take effect here**, because its client sends it again. So a call is redirected only
//! at its first request, and only in these two cases:
//!
//! - The request is a write that the node has never got. While the node lacks a quorum, the call *holds* such a write.
//! - The request is a read, and the node has answered it with `no_leader`.
//!
//! [`wait_policy`](crate::wait_policy) decides when a unary call is redirected. A stream of keep-alives ends with UNAVAILABLE at the
//! next sweep, and a stream of watches after [`watch_hold`].

use std::time::Duration;

use raftkv_api::ErrorCode;

use crate::call::{CallOptions, ClientLibrary};
use crate::host::CallHost;
use crate::retries::retry_time;
use crate::status::{CallError, Code};

const WATCH_HOLD_MIN: Duration = Duration::from_secs(1);
const HOLD_PER_WATCH: Duration = Duration::from_millis(1);

const CUT_OFF: &str = "this member is cut off from its cluster; ask another one";

/// Whether the member should send its callers elsewhere.
///
/// A member that hears a majority may be in a slow election, and its callers could move to the frozen old leader. So
/// that member keeps them until the first of them would fail. It may also be cut off only from the leader.
pub(crate) fn should_redirect(node: &dyn CallHost) -> bool {
    let is_overdue = |since| node.clock_at_turn().since(since) >= retry_time(node);
    node.has_lost_leader() && (node.hears_no_majority() || node.leaderless_since().is_some_and(is_overdue))
}

/// Whether the caller follows redirections, and has not asked for the error `no leader` instead.
pub(crate) fn accepts_redirection(options: CallOptions) -> bool {
    options.library == ClientLibrary::Go && !options.requires_leader
}

/// Go's client recognizes an error by its message alone. So after its last attempt, it reports etcd's usual error.
pub(crate) fn redirect_status() -> CallError {
    CallError {
        code: Code::Canceled,
        ..CallError::from_code(ErrorCode::NoLeader, format!("nothing was done, and {CUT_OFF}"))
    }
}

/// The status that sends a stream of keep-alives or watches to another member.
pub(crate) fn stream_status(options: CallOptions) -> CallError {
    make_resumable(CallError::from_code(ErrorCode::NoLeader, CUT_OFF), options)
}

/// Rewords a stream's error `no leader`, unless the client has asked for that error. jetcd and Go's client close their
/// watches for good after `no leader`. Go's client also ends a single keep-alive after any other message of etcd.
pub(crate) fn make_resumable(status: CallError, options: CallOptions) -> CallError {
    let lacks_leader = matches!(status.cause_code, Some(ErrorCode::NoLeader | ErrorCode::NotLeader));
    if lacks_leader && !options.requires_leader {
        CallError { message: format!("raftkv: {CUT_OFF}"), ..status }
    } else {
        status
    }
}

/// The least lifetime of a stream with this many watches. The client reopens the stream at once, perhaps at the same
/// member, and then resumes its watches one by one.
pub(crate) fn watch_hold(watches: usize) -> Duration {
    WATCH_HOLD_MIN + HOLD_PER_WATCH * u32::try_from(watches).unwrap_or(u32::MAX)
}
