//! Problems, notices and the next step as JSON.

use raftkv_api::health::ProblemReport;
use raftkv_base::NodeId;
use raftkv_health::advice::{Advice, ShellCommand, Step};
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

pub fn advice_json(advice: &[Advice]) -> Value {
    let item = |Advice { code, node, is_firsthand, explains, title, summary, message, steps }: &Advice| {
        json!({
            "code": code,
            "node": node.map(NodeId::get),
            "firsthand": is_firsthand,
            "explains": Value::from_iter(explains.iter().map(|kind| kind.row().code)),
            "title": title,
            "summary": summary,
            "message": message,
            "steps": Value::from_iter(steps.iter().map(step_json)),
        })
    };
    advice.iter().map(item).collect()
}

fn step_json(Step { text, command }: &Step) -> Value {
    match command {
        None => json!({ "text": text }),
        Some(ShellCommand::Runnable(command)) => json!({ "text": text, "command": command }),
        Some(ShellCommand::Template(template)) => json!({ "text": text, "template": template }),
    }
}

pub fn next_step_json(step: &NextStep) -> Value {
    let (action, nodes) = step.action();
    json!({ "action": action, "nodes": Value::from_iter(nodes.into_iter().map(NodeId::get)), "message": step.to_string() })
}
