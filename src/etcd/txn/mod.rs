//! The methods Put, DeleteRange and Txn. Each becomes one write that holds only conditions and changes.
//!
//! The reads, and the replaced versions for `prev_kv`, come from the history afterwards. No key is written twice, so each key
//! that a read meets has its version of either the revision before or the new one.
//!
//! | file | content |
//! |---|---|
//! | `plan` | checks the operations, and makes the write |
//! | `outcome` | finds the reads of the branches that have run, and builds the answer |

mod outcome;
mod plan;

use raftkv_api::{ErrorCode, InstructionResult, ListingRestarts, Operation, Outcome, Request, RoutineResult};
use raftkv_base::Revision;
use raftkv_kv::{RoutineError, View};

use self::outcome::TxnReport;
pub(crate) use self::plan::end_of_lease;
use self::plan::{Level, Plan};
use crate::access::ReadNeeds;
use crate::messages::etcdserverpb::request_op::Request as OperationRequest;
use crate::messages::etcdserverpb::{PutRequest, PutResponse};
use crate::methods::{only_message, request};
use crate::range::require_key;
use crate::state::{Reading, glance, when_applied};
use crate::status::CallError;
use crate::step::{Answer, Context, Flow, ask, decode};

pub(crate) fn put(cx: &mut Context<'_>) -> Flow {
    let mut asked: PutRequest = request(cx)?;
    if asked.lease != 0 || asked.prev_kv || asked.ignore_value || asked.ignore_lease {
        return begin(OperationRequest::RequestPut(asked), cx);
    }
    require_key(&asked.key)?;
    cx.home().enter_key(&mut asked.key);
    ask(Request::Write(Operation::Put { key: asked.key, value: asked.value }), |answer, cx| {
        let Outcome::Put { revision } = answer? else { return Err(CallError::unexpected()) };
        when_applied(revision, cx, move |(), cx| cx.finish(&PutResponse { header: cx.header(revision), prev_kv: None }))
    })
}

pub(crate) fn delete_range(cx: &mut Context<'_>) -> Flow {
    begin(OperationRequest::RequestDeleteRange(request(cx)?), cx)
}

pub(crate) fn txn(cx: &mut Context<'_>) -> Flow {
    let message = only_message(cx)?;
    plan::check_element_count(&message)?;
    begin(OperationRequest::RequestTxn(decode(message)?), cx)
}

fn begin(asked: OperationRequest, cx: &mut Context<'_>) -> Flow {
    let plan = Plan::new(asked, cx)?;
    match plan.serializable_reads().map(ReadNeeds::Ranges) {
        Some(needs) if !cx.has_users() || cx.node.passes_unseen(cx.caller(), &needs) => compare_here(plan, needs, cx),
        _ => write(plan, Level::Current, ListingRestarts::default()),
    }
}

/// Runs the conditions on the node's own state, so the transaction needs no leader.
fn compare_here(plan: Plan, needs: ReadNeeds, cx: &mut Context<'_>) -> Flow {
    let request = plan.request(Level::Current);
    request.check()?;
    let Request::Routine(routine) = request else { return Err(CallError::unexpected()) };
    // No condition depends on the cluster time.
    let compare = move |view: View<'_>| view.read_routine(&routine, 0, None);
    glance(cx.node.known_revision().max(Revision(1)), needs, cx, compare, |result, cx| match result {
        Ok(result) => read(result, plan, (Level::Current, ListingRestarts::default()), cx),
        Err(RoutineError::Revision(error)) => Err(error.into()),
        // Consensus words the refusal for a limit.
        Err(_) => write(plan, Level::Current, ListingRestarts::default()),
    })
}

fn write(plan: Plan, level: Level, restarts: ListingRestarts) -> Flow {
    ask(plan.request(level), move |answer, cx| match answer {
        Err(error) if error.code == ErrorCode::UpgradeNeeded && level == Level::Current => {
            write(plan, Level::Older, restarts)
        }
        answer => {
            let result = result_of(answer)?;
            when_applied(result.revision, cx, move |(), cx| read(result, plan, (level, restarts), cx))
        }
    })
}

/// The result of a conditional put, in the form of the routine that it stands for.
fn result_of(answer: Answer) -> Result<RoutineResult, CallError> {
    match answer? {
        Outcome::Routine(result) => Ok(*result),
        Outcome::Transaction(result) => {
            let (held, revision) = (result.is_committed(), result.revision);
            let results = Vec::from_iter(held.then_some(InstructionResult::Done));
            let began = if held { revision.prev() } else { revision };
            Ok(RoutineResult {
                began,
                revision,
                oldest: Revision::ZERO,
                returned: InstructionResult::Branch { held, results },
            })
        }
        _ => Err(CallError::unexpected()),
    }
}

fn read(result: RoutineResult, plan: Plan, attempt: (Level, ListingRestarts), cx: &mut Context<'_>) -> Flow {
    let (revision, has_written) = (result.revision, result.revision > result.began);
    let report = TxnReport::new(plan.root(), result, cx.home())?;
    if !report.has_reads() {
        return report.into_answer(cx.header(revision)).finish(cx);
    }
    report.run(revision, cx, move |report, cx| match report {
        Ok(report) if has_written => report.into_answer(cx.header(revision)).finish(cx).map_err(CallError::after_write),
        Ok(report) => report.into_answer(cx.header(revision)).finish(cx),
        Err(status) if has_written => Err(status.after_write()),
        Err(status) if status.is_compacted() => {
            let (level, mut restarts) = attempt;
            restarts.try_another()?;
            write(plan, level, restarts)
        }
        Err(status) => Err(status),
    })
}
