//! Linearizability, for answers that name a revision. A request took effect at the revision that its answer names. So a
//! request that begins after this answer can't take effect at an earlier revision.
//!
//! `replies` checks that each answer matches the state at its revision. Together, both checkers cover linearizability
//! for clients that get revisions, with one comparison for each answer. At the end of a run, the history of all clients
//! is checked too: a search must find a linearizable order, without the help of revisions.

use crate::prelude::*;

#[derive(Default)]
pub struct Linear {
    /// The highest revision in any answer to a client.
    answered: Revision,
}

impl Linear {
    /// Remember this value with a request that begins now.
    pub fn floor(&self) -> Revision {
        self.answered
    }

    pub fn on_reply(&mut self, floor: Revision, revision: Revision, is_write: bool) -> Verdict {
        self.answered = self.answered.max(revision);
        let holds = if is_write { revision > floor } else { revision >= floor };
        ensure("linearizability", holds, || {
            let what = if is_write { "a write" } else { "a read" };
            format!("{what} took effect at revision {revision}; when it was asked, a client already knew {floor}")
        })
    }
}
