//! Implements etcd's method Compact, which drops the history before a revision. Runs on an event loop of the HTTP port.
//!
//! The call first marks the revision as compacted, which hides all earlier revisions from etcd's clients. It then trims
//! the history with a series of writes. Each write drops a bounded part, so that other requests can run in between.
//!
//! A watch may begin at the compacted revision, and its events need the values that this revision has replaced. So the
//! trim keeps one revision before the compacted revision. Only Defragment drops that one too ([`finish_compaction`]).

use raftkv_api::{ErrorCode, Instruction, RoutineResult};
use raftkv_base::Revision;
use raftkv_kv::View;

use crate::access::ReadNeeds;
use crate::messages::etcdserverpb::{CompactionRequest, CompactionResponse};
use crate::methods::take_request;
use crate::state::{confirm_revision, read_once};
use crate::status::CallError;
use crate::step::{Context, StepResult, ask, routine_result, run_routine};

/// The rest of a call, which needs no result of an earlier step.
pub(crate) type NextStep = fn(&mut Context<'_>) -> StepResult;

pub(crate) fn compact(cx: &mut Context<'_>) -> StepResult {
    let request: CompactionRequest = take_request(cx)?;
    let negative = |_| CallError::from_code(ErrorCode::RevisionCompacted, "no revision is negative");
    let wanted = Revision(request.revision.try_into().map_err(negative)?);
    run_routine(Instruction::Compact(wanted), move |latest, cx| trim(wanted.prev(), latest, cx))
}

/// Trims until the history begins at `oldest`, and then responds. `latest` is the result of the call's last routine.
fn trim(oldest: Revision, latest: RoutineResult, cx: &mut Context<'_>) -> StepResult {
    if latest.oldest >= oldest {
        return cx.finish(&CompactionResponse { header: cx.header(latest.revision) });
    }
    ask(Instruction::Trim(oldest).into(), move |answer, cx| {
        trim(oldest, routine_result(answer).map_err(CallError::after_write)?, cx)
    })
}

/// The compacted revision, if the history still has earlier ones.
fn unfinished_compaction(view: View<'_>) -> Option<Revision> {
    view.compacted().filter(|compacted| *compacted > view.trimmed_revision())
}

/// Trims the history of all members up to the last compaction. Operators compact and defragment to erase a value, and the
/// compacted revision is usually the one that has deleted it. The call goes on with `next` once this node has applied the
/// trim, or with `if_finished` if no trim was due.
pub(crate) fn finish_compaction(cx: &mut Context<'_>, next: NextStep, if_finished: NextStep) -> StepResult {
    // A node without a quorum must still be able to free its disk, so it goes by its own state.
    if cx.node.lacks_quorum() && cx.read(&ReadNeeds::Login, unfinished_compaction)?.flatten().is_none() {
        return if_finished(cx);
    }
    // Another member may have taken the compaction a moment ago.
    confirm_revision(move |revision, cx| {
        read_once(revision, ReadNeeds::Login, cx, unfinished_compaction, move |compacted, cx| {
            let Some(compacted) = compacted else { return if_finished(cx) };
            run_routine(Instruction::Trim(compacted), move |_, cx| finish_compaction(cx, next, next))
        })
    })
}
