//! Implements etcd's methods Put, DeleteRange and Txn. Runs on an event loop of the HTTP port.
//!
//! Each call that writes becomes one write in the log. That write holds only the call's comparisons and changes. The
//! call's reads stay out of the log, because their results can have any size. The call runs its reads after the write,
//! on the history. The old values for `prev_kv` come from the history too. This works because etcd forbids a
//! transaction to write a key twice. So each read needs either the version before the transaction or the version after
//! it, and the history has both.
//!
//! A comparison may cover a range, and only the store knows how many keys that range has. So the call first tries the
//! transaction with the usual limit on compared keys. In this form, the transaction can share a log entry with other
//! writes. A transaction that exceeds the limit changes nothing. The call
//! then runs it again, and the node evaluates the comparisons in short *slices*.
//!
//! | file | content |
//! |---|---|
//! | `plan` | checks the request, and turns it into a *plan* |
//! | `compare_and_swap` | translates the plan of Kubernetes' update into a conditional put |
//! | `routine` | translates every other plan into a *routine*, an atomic program for the store |
//! | `comparisons` | decides the large comparisons of a transaction that only reads |
//! | `outcome` | finds the reads of the branches that have run, and builds the response |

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
use self::outcome::TxnOutcome;
use self::plan::TxnPlan;
use self::routine::ComparisonLimit;
pub(crate) use self::routine::expiry_of_lease;
use crate::access::ReadNeeds;
use crate::answer::ResponseKind;
use crate::encoding::KeyResponse;
use crate::messages::etcdserverpb::PutRequest;
use crate::messages::etcdserverpb::request_op::Request as OperationRequest;
use crate::methods::take_only_message;
use crate::range::require_key;
use crate::state::{SlicedRead, await_applied, confirm_revision, read_once};
use crate::status::CallError;
use crate::step::{Context, HandlerStep, ReplyResult, StepResult, ask, decode};

/// Takes the only request of the call, and checks it against the operator's limit for writes.
#[inline]
fn take_write_message(cx: &mut Context<'_>) -> Result<Bytes, CallError> {
    let message = take_only_message(cx)?;
    let bytes_max = cx.node.limits().write_bytes_max;
    if message.len() > bytes_max {
        let cause = format!("the request has {} bytes, and --max-request-bytes is {bytes_max}", message.len());
        return Err(CallError::from_code(ErrorCode::TransactionTooLarge, cause));
    }
    Ok(message)
}

/// A put without options is a plain write, and needs no plan. It takes three steps: `put` sends the write,
/// [`on_put_result`] waits until this node has applied it, and [`respond_to_put`] ends the call.
pub(crate) fn put(cx: &mut Context<'_>) -> StepResult {
    let mut request: PutRequest = decode(take_write_message(cx)?)?;
    if request.lease != 0 || request.prev_kv || request.ignore_value || request.ignore_lease {
        return begin(OperationRequest::RequestPut(request), cx);
    }
    require_key(&request.key)?;
    cx.home().enter_key(&mut request.key);
    ask(Request::Write(Operation::Put { key: request.key, value: request.value }), on_put_result)
}

fn on_put_result(answer: ReplyResult, cx: &mut Context<'_>) -> StepResult {
    let Outcome::Put { revision } = answer? else { return Err(CallError::unexpected()) };
    await_applied(revision, cx, move |(), cx| respond_to_put(revision, cx))
}

#[inline]
fn respond_to_put(revision: Revision, cx: &mut Context<'_>) -> StepResult {
    KeyResponse::new(cx.header_at(revision), None).put(&mut cx.call.out);
    Ok(HandlerStep::Done)
}

pub(crate) fn delete_range(cx: &mut Context<'_>) -> StepResult {
    begin(OperationRequest::RequestDeleteRange(decode(take_write_message(cx)?)?), cx)
}

pub(crate) fn txn(cx: &mut Context<'_>) -> StepResult {
    let message = take_write_message(cx)?;
    plan::check_element_count(&message)?;
    begin(OperationRequest::RequestTxn(decode(message)?), cx)
}

/// Plans a put, a delete or a transaction, and takes its first step.
fn begin(request: OperationRequest, cx: &mut Context<'_>) -> StepResult {
    let plan = TxnPlan::new(request, cx)?;
    let call = TxnCall { plan, comparison_limit: ComparisonLimit::Usual, restarts: ListingRestarts::default() };
    match call.plan.serializable_reads().map(ReadNeeds::Ranges) {
        Some(needs) if !cx.has_users() || cx.node.may_bypass_consensus(cx.caller(), &needs) => {
            call.run_locally(needs, cx)
        }
        _ => call.submit(),
    }
}

/// A call whose request is checked and has become a plan. Each step is a function:
///
/// | step | waits for | next step |
/// |---|---|---|
/// | `submit` | the result from consensus | `on_reply` |
/// | `on_reply` | this node to apply the result | `respond`; `compare_in_slices` |
/// | `run_locally` | the node's own state | `respond`; `read_in_slices` |
/// | `compare_in_slices` | a confirmation, if the plan only reads | `read_in_slices`; `submit` if the plan writes |
/// | `read_in_slices` | the slices of the comparisons | `respond`; itself after a trim |
/// | `respond` | the slices of the reads, and the client | the end; `submit` after a trim, if nothing was written |
///
/// A call starts at `submit`. Only a transaction of serializable reads starts at `run_locally`.
struct TxnCall {
    plan: TxnPlan,
    comparison_limit: ComparisonLimit,
    restarts: ListingRestarts,
}

impl TxnCall {
    /// Decides the comparisons on the node's own state. A transaction of serializable reads therefore works without a
    /// leader.
    fn run_locally(self, needs: ReadNeeds, cx: &mut Context<'_>) -> StepResult {
        let request = routine::translate(&self.plan, self.comparison_limit);
        request.check()?;
        let Request::Routine(routine) = request else { return Err(CallError::unexpected()) };
        // The cluster time may be 0 here, because no comparison of etcd depends on it.
        let compare = move |view: View<'_>| view.read_routine(&routine, 0, None);
        let needed = cx.node.known_revision().max(Revision(1));
        read_once(needed, needs, cx, compare, move |result, cx| match result.map_err(routine_error) {
            Ok(result) => self.respond_to_read(result, cx),
            Err(error) if self.needs_sliced_comparisons(&error) => self.read_in_slices(needed, cx),
            Err(error) => Err(error.into()),
        })
    }

    /// Whether the transaction may have failed only because a comparison covers too many keys.
    fn needs_sliced_comparisons(&self, refusal: &Error) -> bool {
        matches!(refusal.code, ErrorCode::TooManyKeys | ErrorCode::TransactionTooLarge)
            && self.comparison_limit != ComparisonLimit::Lifted
            && self.plan.compares_range()
    }

    /// Runs the transaction again without the usual limit on compared keys.
    fn compare_in_slices(self) -> StepResult {
        let request = routine::translate(&self.plan, self.comparison_limit);
        request.check()?;
        if request.is_write() {
            return TxnCall { comparison_limit: ComparisonLimit::Lifted, ..self }.submit();
        }
        confirm_revision(|revision, cx| self.read_in_slices(revision, cx))
    }

    /// Decides the comparisons of a transaction that only reads, once this node has applied the revision `needed`.
    fn read_in_slices(mut self, needed: Revision, cx: &mut Context<'_>) -> StepResult {
        let Request::Routine(routine) = routine::translate(&self.plan, self.comparison_limit) else {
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
        let outcome = TxnOutcome::from_routine(self.plan.root(), result, cx.home())?;
        self.respond(outcome, cx)
    }

    fn submit(self) -> StepResult {
        let request = compare_and_swap::translate(&self.plan)
            .unwrap_or_else(|| routine::translate(&self.plan, self.comparison_limit));
        ask(request, |answer, cx| self.on_reply(answer, cx))
    }

    fn on_reply(self, answer: ReplyResult, cx: &mut Context<'_>) -> StepResult {
        let outcome = match answer {
            Ok(Outcome::Transaction(result)) => {
                TxnOutcome::from_compare_and_swap(self.plan.root(), &result, cx.home())?
            }
            Ok(Outcome::Routine(result)) => TxnOutcome::from_routine(self.plan.root(), *result, cx.home())?,
            Ok(_) => return Err(CallError::unexpected()),
            Err(error) if self.needs_sliced_comparisons(&error) => return self.compare_in_slices(),
            Err(error) => return Err(error.into()),
        };
        await_applied(outcome.revision(), cx, |(), cx| self.respond(outcome, cx))
    }

    /// Runs the reads of the branches that the store has taken, and sends the response.
    ///
    /// The node may trim the needed revision before the reads are complete. A transaction that has written nothing then
    /// runs again. A transaction that has written must not run twice, so all its errors become `outcome_unknown`.
    fn respond(mut self, outcome: TxnOutcome, cx: &mut Context<'_>) -> StepResult {
        let revision = outcome.revision();
        if !outcome.has_reads() {
            return outcome.into_response(cx.header_at(revision)).finish(cx);
        }
        let has_written = outcome.has_written();
        let kind = if has_written { ResponseKind::AfterWrite } else { ResponseKind::UnaryRead };
        outcome.run(revision, cx, move |outcome, cx| match outcome {
            Ok(outcome) => outcome.into_response(cx.header_at(revision)).finish_as(kind, cx),
            Err(status) if has_written => Err(status.after_write()),
            Err(status) if status.is_compacted() => {
                self.restarts.try_another()?;
                self.submit()
            }
            Err(status) => Err(status),
        })
    }
}
