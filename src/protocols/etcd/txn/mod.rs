//! The methods Put, DeleteRange and Txn. Each becomes one write that holds only conditions and changes.
//!
//! The reads, and the replaced versions for `prev_kv`, come from the history afterwards. No key is written twice, so each key
//! that a read meets has its version of either the revision before or the new one.
//!
//! Only the state shows how many keys a comparison visits. So a transaction first runs within the usual limits, which let it share
//! a log entry and suit older members. If it exceeds them, it has changed nothing, and runs again with comparisons in slices.
//!
//! | file | content |
//! |---|---|
//! | `plan` | checks the operations |
//! | `compare_and_swap` | translates Kubernetes' update into a conditional put |
//! | `routine` | translates every other plan into a routine |
//! | `comparisons` | decides the large comparisons of a transaction that only reads |
//! | `outcome` | finds the reads of the branches that have run, and builds the answer |

mod compare_and_swap;
mod comparisons;
mod outcome;
mod plan;
mod routine;

use bytes::Bytes;
use raftkv_api::{Error, ErrorCode, ListingRestarts, Operation, Outcome, Request, RoutineResult};
use raftkv_base::Revision;
use raftkv_interthread::reads::routine_error;
use raftkv_kv::View;

use self::comparisons::ComparingRead;
use self::outcome::TxnReport;
use self::plan::TxnPlan;
use self::routine::InstructionSet;
pub(crate) use self::routine::expiry_of_lease;
use crate::access::ReadNeeds;
use crate::encoding::KeyResponse;
use crate::messages::etcdserverpb::PutRequest;
use crate::messages::etcdserverpb::request_op::Request as OperationRequest;
use crate::methods::only_message;
use crate::range::require_key;
use crate::state::{SlicedRead, confirm, read_once, when_applied};
use crate::status::CallError;
use crate::step::{Answer, Context, HandlerStep, StepResult, ask, decode};

/// The only request of the call, within the operator's limit.
#[inline]
fn write_message(cx: &mut Context<'_>) -> Result<Bytes, CallError> {
    let message = only_message(cx)?;
    let bytes_max = cx.node.limits().write_bytes_max;
    if message.len() > bytes_max {
        let cause = format!("the request has {} bytes, and --max-request-bytes is {bytes_max}", message.len());
        return Err(CallError::of(ErrorCode::TransactionTooLarge, cause));
    }
    Ok(message)
}

pub(crate) fn put(cx: &mut Context<'_>) -> StepResult {
    let mut asked: PutRequest = decode(write_message(cx)?)?;
    if asked.lease != 0 || asked.prev_kv || asked.ignore_value || asked.ignore_lease {
        return begin(OperationRequest::RequestPut(asked), cx);
    }
    require_key(&asked.key)?;
    cx.home().enter_key(&mut asked.key);
    ask(Request::Write(Operation::Put { key: asked.key, value: asked.value }), |answer, cx| {
        let Outcome::Put { revision } = answer? else { return Err(CallError::unexpected()) };
        when_applied(revision, cx, move |(), cx| {
            KeyResponse::new(cx.header_at(revision), None).put(&mut cx.call.out);
            Ok(HandlerStep::Done)
        })
    })
}

pub(crate) fn delete_range(cx: &mut Context<'_>) -> StepResult {
    begin(OperationRequest::RequestDeleteRange(decode(write_message(cx)?)?), cx)
}

pub(crate) fn txn(cx: &mut Context<'_>) -> StepResult {
    let message = write_message(cx)?;
    plan::check_element_count(&message)?;
    begin(OperationRequest::RequestTxn(decode(message)?), cx)
}

fn begin(asked: OperationRequest, cx: &mut Context<'_>) -> StepResult {
    let call = TxnCall {
        plan: TxnPlan::new(asked, cx)?,
        level: InstructionSet::Current,
        restarts: ListingRestarts::default(),
    };
    match call.plan.serializable_reads().map(ReadNeeds::Ranges) {
        Some(needs) if !cx.has_users() || cx.node.may_bypass_consensus(cx.caller(), &needs) => {
            call.run_locally(needs, cx)
        }
        _ => call.submit(),
    }
}

/// A plan, with the state of its retries.
struct TxnCall {
    plan: TxnPlan,
    level: InstructionSet,
    restarts: ListingRestarts,
}

impl TxnCall {
    /// Runs the conditions on the node's own state, so the transaction needs no leader.
    fn run_locally(self, needs: ReadNeeds, cx: &mut Context<'_>) -> StepResult {
        let request = routine::translate(&self.plan, self.level);
        request.check()?;
        let Request::Routine(routine) = request else { return Err(CallError::unexpected()) };
        // No condition depends on the cluster time.
        let compare = move |view: View<'_>| view.read_routine(&routine, 0, None);
        let needed = cx.node.known_revision().max(Revision(1));
        read_once(needed, needs, cx, compare, move |result, cx| match result.map_err(routine_error) {
            Ok(result) => self.respond_to_read(result, cx),
            Err(error) if self.may_compare_more(&error) => self.read_in_slices(needed, cx),
            Err(error) => Err(error.into()),
        })
    }

    /// Whether comparisons in slices may avoid this refusal.
    fn may_compare_more(&self, refusal: &Error) -> bool {
        matches!(refusal.code, ErrorCode::TooManyKeys | ErrorCode::TransactionTooLarge)
            && self.level != InstructionSet::LargeComparisons
            && self.plan.compares_range()
    }

    fn compare_in_slices(self) -> StepResult {
        let request = routine::translate(&self.plan, self.level);
        request.check()?;
        if request.is_write() {
            return TxnCall { level: InstructionSet::LargeComparisons, ..self }.submit();
        }
        confirm(|revision, cx| self.read_in_slices(revision, cx))
    }

    /// Runs a transaction without writes on a state that has the revision `needed`.
    fn read_in_slices(mut self, needed: Revision, cx: &mut Context<'_>) -> StepResult {
        let Request::Routine(routine) = routine::translate(&self.plan, self.level) else {
            return Err(CallError::unexpected());
        };
        let read = ComparingRead::new(routine, ReadNeeds::Ranges(self.plan.all_reads()));
        read.run(needed, cx, move |read, cx| match read {
            Ok(read) => self.respond_to_read(read.into_result()?, cx),
            Err(status) if status.is_compacted() => {
                self.restarts.try_another()?;
                self.read_in_slices(needed, cx)
            }
            Err(status) => Err(status),
        })
    }

    fn respond_to_read(self, result: RoutineResult, cx: &mut Context<'_>) -> StepResult {
        let report = TxnReport::of_routine(self.plan.root(), result, cx.home())?;
        self.respond(report, cx)
    }

    fn submit(self) -> StepResult {
        let request =
            compare_and_swap::translate(&self.plan).unwrap_or_else(|| routine::translate(&self.plan, self.level));
        ask(request, |answer, cx| self.on_answer(answer, cx))
    }

    fn on_answer(self, answer: Answer, cx: &mut Context<'_>) -> StepResult {
        let report = match answer {
            Ok(Outcome::Transaction(result)) => TxnReport::of_compare_and_swap(self.plan.root(), &result, cx.home())?,
            Ok(Outcome::Routine(result)) => TxnReport::of_routine(self.plan.root(), *result, cx.home())?,
            Ok(_) => return Err(CallError::unexpected()),
            Err(error) if error.code == ErrorCode::UpgradeNeeded && self.level == InstructionSet::Current => {
                return TxnCall { level: InstructionSet::Older, ..self }.submit();
            }
            Err(error) if self.may_compare_more(&error) => return self.compare_in_slices(),
            Err(error) => return Err(error.into()),
        };
        when_applied(report.revision(), cx, |(), cx| self.respond(report, cx))
    }

    /// Runs the reads, and sends the answer. A transaction that has written nothing runs again if the history drops its revision.
    fn respond(mut self, report: TxnReport, cx: &mut Context<'_>) -> StepResult {
        let revision = report.revision();
        if !report.has_reads() {
            return report.into_answer(cx.header_at(revision)).finish(cx);
        }
        let has_written = report.has_written();
        report.run(revision, cx, move |report, cx| match report {
            Ok(report) if has_written => {
                report.into_answer(cx.header_at(revision)).finish(cx).map_err(CallError::after_write)
            }
            Ok(report) => report.into_answer(cx.header_at(revision)).finish(cx),
            Err(status) if has_written => Err(status.after_write()),
            Err(status) if status.is_compacted() => {
                self.restarts.try_another()?;
                self.submit()
            }
            Err(status) => Err(status),
        })
    }
}
