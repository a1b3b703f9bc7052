//! Leader completeness (Raft paper, figure 3): an entry that was committed in one term is in the log of each later
//! term's leader.

use super::commit::Commit;
use crate::prelude::*;

/// The leader's log begins after `start`, and a snapshot stands for the entries up to there.
pub fn on_leader(
    id: NodeId,
    term: Term,
    commit: &Commit,
    start: LogIndex,
    term_at: impl Fn(LogIndex) -> Option<Term>,
) -> Verdict {
    // By log matching, one entry stands for all entries before it. A node may learn late that it was elected long ago.
    // It need not have the entries that its successors committed.
    let Some((index, committed)) = commit.last_before(term) else { return Ok(()) };
    let found = term_at(index).or((index < start).then_some(committed));
    ensure("leader completeness", found == Some(committed), || {
        format!("node {id} leads term {term} without entry {index} of term {committed}: it has {found:?} there")
    })
}
