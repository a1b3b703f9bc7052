//! The problems as clients get them.

use raftkv_api::health::{ProblemReport, Severity};
use raftkv_api::sentences::{RefusalCause, refusal_cause, stalled_stage};
use raftkv_api::{Status, StoredData};

use crate::{KindRow, Problem, ProblemKind};

impl ProblemKind {
    pub fn report(self, message: String) -> ProblemReport {
        let KindRow { code, severity, next_step, .. } = *self.row();
        ProblemReport { code: code.to_string(), severity, member: None, message, next_step: next_step.to_string() }
    }
}

impl Problem {
    pub fn report(&self) -> ProblemReport {
        ProblemReport { member: self.member(), ..self.kind().report(self.to_string()) }
    }
}

/// The content of the released field [`Status::problems`].
pub fn status_sentences(problems: &[Problem]) -> impl Iterator<Item = String> {
    problems.iter().filter(|problem| problem.kind().row().severity > Severity::Notice).map(Problem::to_string)
}

/// The storage report has a newer figure than the node's own problems.
pub(crate) fn disk_free_report(stored: Option<&StoredData>) -> Option<ProblemReport> {
    Problem::from_disk_free(stored?.disk_free?).map(|problem| problem.report())
}

/// The problems and notices of a node. A node whose disk hangs sends no `stored`. The sentences in its status then stand in.
pub fn reports_of(status: &Status, stored: Option<&StoredData>) -> Vec<ProblemReport> {
    if let Some(health) = stored.and_then(|stored| stored.health.as_ref()) {
        return health.problems.clone();
    }
    let classify = |sentence: &String| {
        if let Some(stage) = stalled_stage(sentence) {
            return Problem::Stalled(stage).report();
        }
        let kind = match refusal_cause(sentence) {
            Some(RefusalCause::UserRate) => ProblemKind::RateLimited,
            Some(RefusalCause::Load) => ProblemKind::Overloaded,
            None => ProblemKind::Unclassified,
        };
        kind.report(sentence.clone())
    };
    status.problems.iter().map(classify).collect()
}
