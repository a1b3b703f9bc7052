//! Timelines as text for people. Pure.
//!
//! ```text
//! trace: 1.4 ms; node 3 completed the majority; batch of 1 write, 35 bytes
//!   node 1  at 0 ns       12.0 us  decode
//! ```

use std::fmt::Write as _;

use raftkv_api::Timeline;
use raftkv_base::{brief, counted};

/// A heading for each timeline, and a line for each span.
pub fn timelines_text(timelines: &[Timeline]) -> String {
    if timelines.is_empty() {
        return "trace: no request has passed a measured stage\n".to_string();
    }
    timelines.iter().map(timeline_text).collect()
}

fn timeline_text(timeline: &Timeline) -> String {
    let mut facts = vec![brief(timeline.took)];
    facts.extend(timeline.majority_by.map(|node| format!("node {node} completed the majority")));
    facts.extend(timeline.batch.map(|batch| {
        format!("batch of {}, {}", counted(batch.writes, "write", "writes"), counted(batch.bytes, "byte", "bytes"))
    }));
    let mut text = format!("trace: {}\n", facts.join("; "));
    for span in &timeline.spans {
        let (start, took) = (brief(span.start), brief(span.took));
        writeln!(text, "  node {}  at {start:<8}  {took:>8}  {}", span.node, span.label()).expect("a string grows");
    }
    text
}
