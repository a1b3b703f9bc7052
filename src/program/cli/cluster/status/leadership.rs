//! The lines of `raftkv status` about leader placement: priorities, and the reasons of hand-overs.

use raftkv_api::{HandOver, PlacementStatus};
use raftkv_base::{NodeId, whole_ms};
use serde_json::{Value, json};

use crate::output::readable::Style;

/// Empty for a node without a priority that has never given way.
pub fn lines(node: NodeId, leadership: &PlacementStatus, style: Style) -> String {
    let mut lines = String::new();
    if leadership.priority > 0 {
        let suspension =
            if leadership.are_priorities_suspended { ", suspended by a transfer until the next election" } else { "" };
        lines += &format!("leader priority of node {node}: {}{suspension}\n", leadership.priority);
    }
    if let Some(HandOver { to, age, reason, .. }) = &leadership.last_hand_over {
        lines += &format!("node {node} offered the lead to node {to} {} ago: {reason}\n", style.duration(*age));
    }
    if !leadership.back_off.is_zero() {
        lines += &format!("back-off of node {node}: {} left\n", style.duration(leadership.back_off));
    }
    lines
}

pub fn to_json(leadership: &PlacementStatus) -> Value {
    let hand_over =
        |last: &HandOver| json!({ "to": last.to.get(), "age_ms": whole_ms(last.age), "reason": last.reason });
    json!({
        "priority": leadership.priority,
        "priorities_suspended": leadership.are_priorities_suspended,
        "back_off_ms": whole_ms(leadership.back_off),
        "last_hand_over": leadership.last_hand_over.as_ref().map_or(Value::Null, hand_over),
    })
}
