//! Fails `etcdctl endpoint health` at a member that still waits for its vote, or is stalled. Runs on an event loop of the HTTP port.
//!
//! Runbooks replace one member after another, and wait for this check in between. The check is only a linearizable read of the key
//! `health`, which a member can serve long before it votes, and while its disk hangs. The runbook would go on, and the cluster
//! would lose its quorum.
//!
//! An application's read of that key looks the same. So only Go's client is refused, and with UNAVAILABLE, after which it repeats
//! the read at its next endpoint. The refusal comes before the check of rights, because `etcdctl` takes `permission denied` for a success.

use std::time::Duration;

use raftkv_base::Moment;

use super::get::is_plain_get;
use super::read_range;
use crate::call::ClientLibrary;
use crate::messages::etcdserverpb::RangeRequest;
use crate::state::confirm_revision;
use crate::status::{CallError, Code};
use crate::step::{Context, StepResult, WakeOn, wait};

const CHECKED_KEY: &[u8] = b"health";
/// The client repeats a refused read at once, and logs each attempt. So a read waits this long for the member to recover.
const HEALTH_AWAITED_MAX: Duration = Duration::from_secs(1);

#[inline]
pub(super) fn is_failing_check(request: &RangeRequest, cx: &Context<'_>) -> bool {
    request.key == CHECKED_KEY
        && is_plain_get(request)
        && !request.serializable
        && cx.call.options.library == ClientLibrary::Go
        && why_unhealthy(cx).is_some()
}

fn why_unhealthy(cx: &Context<'_>) -> Option<&'static str> {
    if cx.node.awaits_vote() { Some("has no vote yet") } else { cx.node.is_stalled().then_some("is stalled") }
}

/// The confirmation comes first, so that a member without a leader answers as for any other read.
#[cold]
pub(super) fn read_when_healthy(request: RangeRequest) -> StepResult {
    confirm_revision(|_, cx| await_health(request, cx.node.now() + HEALTH_AWAITED_MAX, cx))
}

fn await_health(request: RangeRequest, deadline: Moment, cx: &mut Context<'_>) -> StepResult {
    let Some(why) = why_unhealthy(cx) else { return read_range(request, cx) };
    if cx.node.now() >= deadline {
        let message = format!("raftkv: this member {why}, so stop no other member; raftkv status shows the cause");
        return Err(CallError::new(Code::Unavailable, message));
    }
    wait(WakeOn::Pause, move |cx| await_health(request, deadline, cx))
}
