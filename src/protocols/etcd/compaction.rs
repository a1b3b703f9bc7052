//! Implements etcd's method Compact, which drops the history before a revision. Runs on an event loop of the HTTP port.
//!
//! The call first marks the revision as compacted, which hides all earlier revisions from etcd's clients. It then trims
//! the history with a series of writes. Each write drops a bounded part, so that other requests can run in between.
//!
//! etcd lets a watch begin at the compacted revision. In raftkv, a watch also needs the revision before its start. So
//! the trim keeps one revision before the compacted revision.

use raftkv_api::{ErrorCode, Instruction, RoutineResult};
use raftkv_base::Revision;
use raftkv_kv::RevisionError;

use crate::messages::etcdserverpb::{CompactionRequest, CompactionResponse};
use crate::methods::take_request;
use crate::status::CallError;
use crate::step::{Context, StepResult, ask, routine_result, run_routine};

pub(crate) fn compact(cx: &mut Context<'_>) -> StepResult {
    let request: CompactionRequest = take_request(cx)?;
    let negative = |_| CallError::from_code(ErrorCode::RevisionCompacted, "no revision is negative");
    let wanted = Revision(request.revision.try_into().map_err(negative)?);
    ask(Instruction::Compact(wanted).into(), move |answer, cx| match answer {
        Err(error) if error.code == ErrorCode::UpgradeNeeded => compact_without_mark(wanted),
        answer => trim(wanted.prev(), routine_result(answer)?, cx),
    })
}

/// Compacts in a cluster with older members, which can't mark a revision as compacted. The call gets the oldest and the
/// newest revision from an empty routine (a program for the store). The call then checks `asked` against these
/// revisions, and trims the history.
fn compact_without_mark(asked: Revision) -> StepResult {
    run_routine(Instruction::nothing(), move |latest, cx| {
        if asked > latest.revision {
            return Err(RevisionError::Future { asked, current: latest.revision }.into());
        }
        if latest.oldest > Revision::ZERO && asked <= latest.oldest.next() {
            return Err(RevisionError::Compacted { asked, oldest: latest.oldest.next() }.into());
        }
        trim(asked.prev(), latest, cx)
    })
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
