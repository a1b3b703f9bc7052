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

/// A node that would answer reads by its lease now.
pub struct Lease {
    id: NodeId,
    term: Term,
    revision: Revision,
    is_suspect: bool,
}

impl Lease {
    /// `until` is the end of the lease that the node has published. `now` is the time on its own clock.
    pub fn of(replica: &Replica, until: Moment, now: Moment) -> Option<Lease> {
        let held = || Lease {
            id: replica.id(),
            term: replica.view().term,
            revision: replica.store().view().revision(),
            is_suspect: replica.health().suspect,
        };
        (now < until).then(held)
    }

    /// `latest` is the latest term with a leader, and that leader.
    pub fn check_alone(&self, latest: Option<(Term, NodeId)>) -> Verdict {
        let later = latest.filter(|(term, _)| *term > self.term);
        ensure("no other node leads while a node has a lease", later.is_none(), || {
            let (term, other) = later.unwrap_or((Term::ZERO, self.id));
            format!("node {} holds a lease in term {}, and node {other} leads term {term}", self.id, self.term)
        })
    }

    /// `answered` is the highest revision in any answer to a client.
    pub fn check_current(&self, answered: Revision) -> Verdict {
        ensure("a node with a lease has everything that clients were told", self.revision >= answered, || {
            let Lease { id, term, revision, .. } = self;
            format!(
                "node {id} holds a lease in term {term} at revision {revision}, and a client already knows {answered}"
            )
        })
    }

    /// A node whose disk has lost something still answers reads correctly, unless it loses more. So this checks the
    /// rule itself, and not its consequences.
    pub fn check_intact(&self) -> Verdict {
        ensure("a suspect node has no lease", !self.is_suspect, || {
            format!("node {} holds a lease in term {}, and its disk has lost something", self.id, self.term)
        })
    }
}
