//! Memory stays within its limits.

use crate::prelude::*;

const PROPERTY: &str = "memory stays within its limits";

/// `held` is what a node has in memory, `bound` is the limit, and `name` says what is counted.
pub fn on_held(id: NodeId, name: &str, held: usize, bound: usize) -> Verdict {
    ensure(PROPERTY, held <= bound, || format!("node {id} holds {held} {name}, and the limit is {bound}"))
}

/// Entries in memory may exceed their limit only while none of them can be dropped.
pub fn on_log(id: NodeId, (held, none_may_go): (usize, bool), bound: usize) -> Verdict {
    ensure(PROPERTY, held <= bound || none_may_go, || {
        format!("node {id} holds {held} bytes of entries, the limit is {bound}, and some could be dropped")
    })
}

/// The data and the history fit into the node's memory.
pub fn on_state(id: NodeId, state_bytes: u64, limit_bytes: u64) -> Verdict {
    ensure("no node outgrows its memory", state_bytes <= limit_bytes, || {
        format!("the state of node {id} takes {state_bytes} bytes, and its memory has {limit_bytes}")
    })
}
