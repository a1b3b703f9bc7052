//! Leases (dissertation, section 6.4.1; `src/core/raft/leader_lease.rs`). While a node has a lease, three things hold:
//!
//! - No other node leads a later term.
//! - The node's state has everything that any client was told.
//! - The node is not suspect.
//!
//! The checker looks at a node after each turn of consensus, and at all nodes when one is elected. So it finds a wrong
//! lease at once, even if no client reads by it. Errors in how the net thread answers reads show only in what clients
//! see.

use crate::prelude::*;

/// `holder` would answer reads by its lease now.
pub fn check_holder(checks: &Checks, holder: &Replica) -> Verdict {
    let (id, term) = (holder.id(), holder.view().term);
    // A node whose disk has lost something still answers reads correctly, unless it loses more. So this checks the
    // rule itself, and not its consequences.
    ensure("a suspect node has no lease", !holder.health().suspect, || {
        format!("node {id} holds a lease in term {term}, and its disk has lost something")
    })?;

    let (latest, leader) = checks.leaders.latest().unwrap_or((term, id));
    ensure("no other node leads while a node has a lease", latest <= term, || {
        format!("node {id} holds a lease in term {term}, and node {leader} leads term {latest}")
    })?;

    let (revision, answered) = (holder.store().view().revision(), checks.linear.floor());
    ensure("a node with a lease has everything that clients were told", revision >= answered, || {
        format!("node {id} holds a lease in term {term} at revision {revision}, and a client already knows {answered}")
    })
}
