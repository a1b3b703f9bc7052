//! Leader completeness (Raft paper, figure 3): an entry that was committed in one term is in the log of each later
//! term's leader.

use super::commit::Commit;
use crate::prelude::*;

/// A snapshot stands for the entries before the start of the leader's log.
pub fn on_leader(leader: &Replica, term: Term, commit: &Commit) -> Verdict {
    // By log matching, one entry stands for all entries before it. A node may learn late that it was elected long ago.
    // It need not have the entries that its successors committed.
    let Some((index, committed)) = commit.last_before(term) else { return Ok(()) };
    let found = leader.term_at(index).or((index < leader.log_start().index).then_some(committed));
    ensure("leader completeness", found == Some(committed), || {
        let id = leader.id();
        format!("node {id} leads term {term} without entry {index} of term {committed}: it has {found:?} there")
    })
}
