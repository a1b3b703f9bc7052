//! Problems, notices and the next step as JSON.

use raftkv_api::health::ProblemReport;
use raftkv_base::NodeId;
use raftkv_health::next_step::NextStep;
use serde_json::{Value, json};

/// Adds `problem_details` and `notices` to the JSON of a node's status, and makes its `problems` match them.
pub fn add_health(status: &mut Value, reports: &[ProblemReport]) {
    let (notices, problems): (Vec<_>, Vec<_>) = reports.iter().partition(|report| report.is_notice());
    status["problems"] = problems.iter().map(|problem| problem.message.as_str()).collect();
    status["problem_details"] = problems.into_iter().map(problem_json).collect();
    status["notices"] = notices.into_iter().map(problem_json).collect();
}

fn problem_json(ProblemReport { code, severity, member, message, next_step }: &ProblemReport) -> Value {
    json!({
        "code": code,
        "severity": severity.as_str(),
        "member": member.map(NodeId::get),
        "message": message,
        "next_step": next_step,
    })
}

pub fn next_step_json(step: &NextStep) -> Value {
    let (action, nodes) = step.action();
    json!({ "action": action, "nodes": Value::from_iter(nodes.into_iter().map(NodeId::get)), "message": step.to_string() })
}
