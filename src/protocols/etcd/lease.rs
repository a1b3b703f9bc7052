//! Implements etcd's service Lease. A lease has a time to live (TTL). When a lease expires or is revoked, the node
//! deletes its keys. These are the same leases that `raftkv lease` manages. Runs on an event loop of the HTTP port.

use std::time::Duration;

use raftkv_api::access::Caller;
use raftkv_api::{ErrorCode, Instruction, InstructionResult, LeaseCommand, LeaseResult, Outcome, Request};
use raftkv_base::limits::TTL_MAX;
use raftkv_base::{LeaseId, Revision, lowered, whole_ms};
use raftkv_kv::View;

use crate::access::ReadNeeds;
use crate::messages::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};
use crate::methods::take_request;
use crate::state::{SlicedRead, await_applied, confirm_revision};
use crate::status::{CallError, Code};
use crate::step::{Context, Continuation, HandlerStep, ReplyResult, StepResult, WakeOn, ask, run_routine, wait};

/// etcd's shortest TTL with its default election timeout. raftkv's default timeout is shorter, but clients expect this TTL.
const TTL_MIN_S: i64 = 2;
/// As in etcd, a longer TTL is refused.
const REQUESTED_TTL_MAX_S: i64 = 9_000_000_000;
/// Most keep-alives that a stream sends to the node together. The bound keeps one step from holding up the event loop.
const KEEP_ALIVES_AT_ONCE_MAX: usize = 256;

fn lease_of(id: i64) -> LeaseId {
    LeaseId(id.cast_unsigned())
}

/// As in etcd, a lease lasts at least 1.5 election timeouts, rounded up. A shorter lease could not outlast an election.
pub(crate) fn shortest_ttl_s(election_timeout: Duration) -> i64 {
    (whole_ms(election_timeout) * 3 / 2).div_ceil(1000).cast_signed().max(TTL_MIN_S)
}

pub(crate) fn grant(cx: &mut Context<'_>) -> StepResult {
    let request: LeaseGrantRequest = take_request(cx)?;
    let granted_max_s = TTL_MAX.as_secs().cast_signed();
    let requested_max_s = if cx.is_gateway() { granted_max_s } else { REQUESTED_TTL_MAX_S };
    if request.ttl > requested_max_s {
        return Err(CallError::with_etcd_sentence(Code::OutOfRange, "too large lease TTL"));
    }
    // Over gRPC, a TTL above raftkv's maximum is shortened, and not refused. The response tells the client the granted
    // TTL.
    let ttl_s = request.ttl.max(shortest_ttl_s(cx.node.election_timeout())).min(granted_max_s);
    let ttl = Duration::from_secs(ttl_s.unsigned_abs());
    let granted = move |(revision, id), cx: &mut Context<'_>| {
        cx.finish(&LeaseGrantResponse { header: cx.header(revision), id, ttl: ttl_s, error: String::new() })
    };
    if request.id == 0 {
        return grant_any(ttl, granted);
    }
    run_routine(Instruction::Grant { id: lease_of(request.id), ttl_ms: whole_ms(ttl) }, move |result, cx| match result
        .returned
    {
        InstructionResult::Number(1) => granted((result.revision, request.id), cx),
        _ => Err(CallError::with_etcd_sentence(Code::FailedPrecondition, "lease already exists")),
    })
}

/// Grants a lease whose id the cluster chooses. Calls `then` with the store's revision and that id.
pub(crate) fn grant_any(ttl: Duration, then: impl Continuation<(Revision, i64)>) -> StepResult {
    ask(Request::Lease(LeaseCommand::Grant { ttl }), |answer, cx| match answer? {
        Outcome::Lease { revision, result: LeaseResult::Granted(id) } => then((revision, id.0.cast_signed()), cx),
        _ => Err(CallError::unexpected()),
    })
}

pub(crate) fn revoke(cx: &mut Context<'_>) -> StepResult {
    let request: LeaseRevokeRequest = take_request(cx)?;
    ask(Request::Lease(LeaseCommand::End(lease_of(request.id))), on_revoked)
}

/// Responds when this node has applied the revocation, so that serializable reads on this node no longer show the
/// lease's keys.
fn on_revoked(answer: ReplyResult, cx: &mut Context<'_>) -> StepResult {
    let Outcome::Lease { revision, .. } = answer? else { return Err(CallError::unexpected()) };
    await_applied(revision, cx, move |(), cx| cx.finish(&LeaseRevokeResponse { header: cx.header(revision) }))
}

/// Serves a stream of keep-alives. The call sends the waiting keep-alives to the node together, so that they share a
/// confirmation or a log entry.
pub(crate) fn keep_alive(cx: &mut Context<'_>) -> StepResult {
    let requests = take_keep_alives(lowered!(KEEP_ALIVES_AT_ONCE_MAX), cx)?;
    if requests.is_empty() {
        return if cx.call.has_input_ended { Ok(HandlerStep::Done) } else { wait(WakeOn::Input, keep_alive) };
    }
    Ok(HandlerStep::KeepAlive(requests))
}

/// Turns at most `count_max` of the client's messages into requests.
pub(crate) fn take_keep_alives(count_max: usize, cx: &mut Context<'_>) -> Result<Vec<Request>, CallError> {
    let mut requests = Vec::new();
    while requests.len() < count_max
        && let Some(LeaseKeepAliveRequest { id }) = cx.next_message()?
    {
        requests.push(Request::Lease(LeaseCommand::Keep(lease_of(id))));
    }
    Ok(requests)
}

pub(crate) fn respond_to_keep_alive(
    request: &Request,
    answer: ReplyResult,
    cx: &mut Context<'_>,
) -> Result<(), CallError> {
    let Request::Lease(LeaseCommand::Keep(id)) = request else { unreachable!("the stream sends only keep-alives") };
    let (revision, ttl) = renewed_ttl(answer, cx)?;
    cx.send(&LeaseKeepAliveResponse { header: cx.header(revision), id: id.0.cast_signed(), ttl });
    Ok(())
}

/// The revision and the TTL for the response to a keep-alive. As in etcd, an expired lease gets a TTL of 0, and no
/// error. So a live lease must report at least one second.
fn renewed_ttl(answer: ReplyResult, cx: &Context<'_>) -> Result<(Revision, i64), CallError> {
    match answer {
        Ok(Outcome::Lease { revision, result: LeaseResult::Kept { ttl } }) => {
            Ok((revision, ttl.as_secs().max(1).cast_signed()))
        }
        Ok(_) => Err(CallError::unexpected()),
        Err(error) if error.code == ErrorCode::LeaseExpired => Ok((cx.local_revision().max(Revision(1)), 0)),
        Err(error) => Err(error.into()),
    }
}

pub(crate) fn time_to_live(cx: &mut Context<'_>) -> StepResult {
    let LeaseTimeToLiveRequest { id, keys } = take_request(cx)?;
    run_routine(Instruction::Lease { id: lease_of(id), with_keys: keys }, move |result, cx| {
        let expired = LeaseTimeToLiveResponse { header: cx.header(result.revision), id, ttl: -1, ..Default::default() };
        let InstructionResult::Lease { left_ms, ttl_ms, mut keys } = result.returned else {
            return cx.finish(&expired);
        };
        // A user with a home (a private key prefix) sees only the keys with that prefix.
        keys.retain(|key| key.starts_with(&cx.home().0));
        keys.iter_mut().for_each(|key| cx.home().leave_key(key));
        let [ttl, granted_ttl] = [left_ms, ttl_ms].map(|ms| (ms / 1000).cast_signed());
        cx.finish(&LeaseTimeToLiveResponse { ttl, granted_ttl, keys, ..expired })
    })
}

/// Lists the leases with one request to consensus. If the list is too large for the answer, the call reads the node's
/// own state instead.
pub(crate) fn list(cx: &mut Context<'_>) -> StepResult {
    let LeaseLeasesRequest {} = take_request(cx)?;
    ask(Instruction::Leases.into(), |answer, cx| match answer {
        Ok(Outcome::Routine(result)) => {
            let InstructionResult::Leases(ids) = &result.returned else { return Err(CallError::unexpected()) };
            finish_list(result.revision, ids, cx)
        }
        Ok(_) => Err(CallError::unexpected()),
        Err(error) if error.code == ErrorCode::ResultTooLarge => confirm_revision(list_in_slices),
        Err(error) => Err(error.into()),
    })
}

fn list_in_slices(revision: Revision, cx: &mut Context<'_>) -> StepResult {
    let listing = LeaseListing { caller: cx.caller(), after: LeaseId(0), ids: Vec::new() };
    listing.run(revision, cx, move |listing, cx| finish_list(revision, &listing?.ids, cx))
}

fn finish_list(revision: Revision, ids: &[LeaseId], cx: &mut Context<'_>) -> StepResult {
    let leases = ids.iter().map(|id| LeaseStatus { id: id.0.cast_signed() }).collect();
    cx.finish(&LeaseLeasesResponse { header: cx.header(revision), leases })
}

/// Lists the leases from the node's own state in short *slices*, and releases the state's lock between them. The list
/// includes each lease that exists during the whole listing. A lease that is granted or expires meanwhile may be
/// missing.
struct LeaseListing {
    caller: Caller,
    /// The next slice begins after this id.
    after: LeaseId,
    ids: Vec<LeaseId>,
}

impl SlicedRead for LeaseListing {
    const IS_LIST: bool = true;

    fn needs(&self) -> ReadNeeds {
        ReadNeeds::Login
    }

    fn read_some(&mut self, view: View<'_>, visits: &mut usize) -> Result<bool, CallError> {
        let owner = view.authorizer(self.caller).listed_owner();
        let Some(after) = view.list_leases(owner, self.after, &mut self.ids, visits) else { return Ok(true) };
        self.after = after;
        Ok(false)
    }

    fn gathered_bytes(&self) -> usize {
        size_of_val(&self.ids[..])
    }
}
