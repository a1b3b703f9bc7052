//! One sentence about the main cause of a slow request. It names no key and no user, so every reader may see it. Pure.

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

use raftkv_api::Span;
use raftkv_base::{brief, mebibytes};

use super::attribution::{Candidate, ExplainedTime};

pub(super) fn sentence(main: Option<ExplainedTime>) -> String {
    let Some(ExplainedTime { candidate, node, time }) = main else {
        return "The cause is unknown: no evidence explains half of the time.".to_string();
    };
    let time = brief(time);
    match candidate {
        Candidate::Pause => format!("The process of node {node} paused for {time}."),
        Candidate::Quota => format!("A processor quota stopped node {node} for {time}."),
        Candidate::Client => format!("The client read slowly, so the answer waited {time} for room in its socket."),
        Candidate::Election => format!("The request waited {time} for the election of a leader."),
        Candidate::Memory => {
            format!("The request waited {time} for memory, because the buffers of node {node} were full.")
        }
        Candidate::InstalledSnapshot => format!("The majority waited {time} for node {node} to install a snapshot."),
        Candidate::WrittenSnapshot => {
            format!("Node {node} wrote a snapshot, and the request waited {time} for an fsync on the same disk.")
        }
        Candidate::LargeAhead { bytes } => {
            format!("The request waited {time} after large writes with {}.", mebibytes(bytes))
        }
        Candidate::LargeItself { bytes, writes: writes @ 2.. } => {
            format!("The request is a batch of {writes} writes: their {} took {time}.", mebibytes(bytes))
        }
        Candidate::LargeItself { bytes, .. } => {
            format!("The request itself is large: its {} took {time}.", mebibytes(bytes))
        }
        Candidate::LongCommand => format!("A script or a command with very many keys occupied node {node} for {time}."),
        Candidate::Fsync => format!("The request waited {time} for an fsync on node {node}."),
        Candidate::Admission => {
            format!(
                "The request waited {time} for its turn, because clients sent more work than node {node} could admit."
            )
        }
        Candidate::BulkWork => format!("The request took {time} beside bulk work that node {node} had admitted."),
        Candidate::Backlog => format!("The cause is unknown: node {node} was busy for {time}."),
        Candidate::Link { from } => format!("The link from node {from} to node {node} delayed the request by {time}."),
        Candidate::ProcessorWait { delay } => format!(
            "The request waited an estimated {time} for a core. The threads of node {node} ran up to {} late.",
            brief(delay)
        ),
    }
}

/// Follows the sentence about an unknown cause.
pub(super) fn about_largest_stage(span: &Span) -> String {
    format!(" The largest stage was \"{}\" on node {}, with {}.", span.label(), span.node, brief(span.took))
}
