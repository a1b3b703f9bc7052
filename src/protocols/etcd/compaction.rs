//! The method Compact.
//!
//! In etcd, a watch can begin at the compacted revision. Here, a watch needs the revision before its first one. So a compaction
//! keeps that revision too, and only hides it from etcd's clients.

use raftkv_api::{ErrorCode, Instruction, RoutineResult};
use raftkv_base::Revision;
use raftkv_kv::RevisionError;

use crate::messages::etcdserverpb::{CompactionRequest, CompactionResponse};
use crate::methods::request;
use crate::status::CallError;
use crate::step::{Context, StepResult, ask, routine_result, run};

pub(crate) fn compact(cx: &mut Context<'_>) -> StepResult {
    let asked: CompactionRequest = request(cx)?;
    let negative = |_| CallError::of(ErrorCode::RevisionCompacted, "no revision is negative");
    let wanted = Revision(asked.revision.try_into().map_err(negative)?);
    ask(Instruction::Compact(wanted).into(), move |answer, cx| match answer {
        Err(error) if error.code == ErrorCode::UpgradeNeeded => compact_without_mark(wanted),
        answer => trim(wanted.prev(), routine_result(answer)?, cx),
    })
}

/// A cluster with older members can only trim its history.
fn compact_without_mark(asked: Revision) -> StepResult {
    run(Instruction::nothing(), move |now, cx| {
        if asked > now.revision {
            return Err(RevisionError::Future { asked, current: now.revision }.into());
        }
        if now.oldest > Revision::ZERO && asked <= now.oldest.next() {
            return Err(RevisionError::Compacted { asked, oldest: now.oldest.next() }.into());
        }
        trim(asked.prev(), now, cx)
    })
}

/// Each step drops a bounded part.
fn trim(oldest: Revision, now: RoutineResult, cx: &mut Context<'_>) -> StepResult {
    if now.oldest >= oldest {
        return cx.finish(&CompactionResponse { header: cx.header(now.revision) });
    }
    ask(Instruction::Trim(oldest).into(), move |answer, cx| {
        trim(oldest, routine_result(answer).map_err(CallError::after_write)?, cx)
    })
}
