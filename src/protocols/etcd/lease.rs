//! The service Lease. These are the same leases as those of `raftkv lease`.

use std::time::Duration;

use raftkv_api::access::Caller;
use raftkv_api::{
    ErrorCode, Instruction, InstructionResult, LeaseCommand, LeaseResult, Outcome, RUN_WRITES_MAX, Request,
};
use raftkv_base::limits::TTL_MAX;
use raftkv_base::{LeaseId, Revision, whole_ms};
use raftkv_kv::View;

use crate::access::ReadNeeds;
use crate::messages::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};
use crate::methods::request;
use crate::state::{SlicedRead, confirm, when_applied};
use crate::status::{CallError, Code};
use crate::step::{Answer, Context, Continuation, HandlerStep, StepResult, WakeOn, ask, run, wait};

/// etcd raises a shorter time to live to this one.
const TTL_MIN_S: i64 = 2;
/// etcd refuses a longer one.
const ASKED_TTL_MAX_S: i64 = 9_000_000_000;

fn lease_of(id: i64) -> LeaseId {
    LeaseId(id.cast_unsigned())
}

pub(crate) fn grant(cx: &mut Context<'_>) -> StepResult {
    let asked: LeaseGrantRequest = request(cx)?;
    let granted_max_s = TTL_MAX.as_secs().cast_signed();
    if asked.ttl > if cx.is_gateway() { granted_max_s } else { ASKED_TTL_MAX_S } {
        return Err(CallError::of_etcd(Code::OutOfRange, "too large lease TTL"));
    }
    // The answer tells the client what it has got.
    let ttl_s = asked.ttl.clamp(TTL_MIN_S, granted_max_s);
    let ttl = Duration::from_secs(ttl_s.unsigned_abs());
    let granted = move |(revision, id), cx: &mut Context<'_>| {
        cx.finish(&LeaseGrantResponse { header: cx.header(revision), id, ttl: ttl_s, error: String::new() })
    };
    if asked.id == 0 {
        return grant_any(ttl, granted);
    }
    run(Instruction::Grant { id: lease_of(asked.id), ttl_ms: whole_ms(ttl) }, move |result, cx| match result.returned {
        InstructionResult::Number(1) => granted((result.revision, asked.id), cx),
        _ => Err(CallError::of_etcd(Code::FailedPrecondition, "lease already exists")),
    })
}

/// Goes on with the revision of the store, and the id that the cluster has chosen.
pub(crate) fn grant_any(ttl: Duration, then: impl Continuation<(Revision, i64)>) -> StepResult {
    ask(Request::Lease(LeaseCommand::Grant { ttl }), |answer, cx| match answer? {
        Outcome::Lease { revision, result: LeaseResult::Granted(id) } => then((revision, id.0.cast_signed()), cx),
        _ => Err(CallError::unexpected()),
    })
}

pub(crate) fn revoke(cx: &mut Context<'_>) -> StepResult {
    let asked: LeaseRevokeRequest = request(cx)?;
    ask(Request::Lease(LeaseCommand::End(lease_of(asked.id))), |answer, cx| match answer? {
        Outcome::Lease { revision, .. } => {
            when_applied(revision, cx, move |(), cx| cx.finish(&LeaseRevokeResponse { header: cx.header(revision) }))
        }
        _ => Err(CallError::unexpected()),
    })
}

/// All keep-alives that have come share one log entry.
pub(crate) fn keep_alive(cx: &mut Context<'_>) -> StepResult {
    let mut ids = Vec::new();
    while ids.len() < RUN_WRITES_MAX
        && let Some(LeaseKeepAliveRequest { id }) = cx.next_message()?
    {
        ids.push(id);
    }
    if ids.is_empty() {
        return if cx.call.input_ended { Ok(HandlerStep::Done) } else { wait(WakeOn::Input, keep_alive) };
    }
    let requests = ids.iter().map(|id| Request::Lease(LeaseCommand::Keep(lease_of(*id)))).collect();
    let on_answers = |answers: Vec<Answer>, cx: &mut Context<'_>| {
        for (id, answer) in ids.into_iter().zip(answers) {
            let (revision, ttl) = kept(answer, cx)?;
            cx.send(&LeaseKeepAliveResponse { header: cx.header(revision), id, ttl });
        }
        wait(WakeOn::Turn, keep_alive)
    };
    Ok(HandlerStep::AskAll(requests, Box::new(on_answers)))
}

/// The answer for a lease that has ended is no error, but has no time to live.
fn kept(answer: Answer, cx: &Context<'_>) -> Result<(Revision, i64), CallError> {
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
    let LeaseTimeToLiveRequest { id, keys } = request(cx)?;
    run(Instruction::Lease { id: lease_of(id), with_keys: keys }, move |result, cx| {
        let ended = LeaseTimeToLiveResponse { header: cx.header(result.revision), id, ttl: -1, ..Default::default() };
        let InstructionResult::Lease { left_ms, ttl_ms, mut keys } = result.returned else { return cx.finish(&ended) };
        keys.retain(|key| key.starts_with(&cx.home().0));
        keys.iter_mut().for_each(|key| cx.home().leave_key(key));
        let [ttl, granted_ttl] = [left_ms, ttl_ms].map(|ms| (ms / 1000).cast_signed());
        cx.finish(&LeaseTimeToLiveResponse { ttl, granted_ttl, keys, ..ended })
    })
}

pub(crate) fn list(cx: &mut Context<'_>) -> StepResult {
    let LeaseLeasesRequest {} = request(cx)?;
    ask(Instruction::Leases.into(), |answer, cx| match answer {
        Ok(Outcome::Routine(result)) => {
            let InstructionResult::Leases(ids) = &result.returned else { return Err(CallError::unexpected()) };
            finish_list(result.revision, ids, cx)
        }
        Ok(_) => Err(CallError::unexpected()),
        Err(error) if error.code == ErrorCode::ResultTooLarge => confirm(list_in_slices),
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

/// Lists more leases than one routine may return. It has each lease that is live from its first slice to its last one.
struct LeaseListing {
    caller: Caller,
    after: LeaseId,
    ids: Vec<LeaseId>,
}

impl SlicedRead for LeaseListing {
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
