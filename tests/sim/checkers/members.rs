//! Changes of the members (dissertation, chapter 4). The committed entries tell who the members are: a node may know
//! earlier or later ones.
//!
//! - The voters change only through a joint entry, and the next change begins after the entry that ends this one.
//! - A leader changes the members only after it has committed an entry of its own term.
//! - A new voter has got entries of the log.
//! - The data directory of a removed voter never becomes a member again, unless it has not learned of its cluster: it then
//!   counts as new.

use std::collections::BTreeSet;
use std::sync::Arc;

use raftkv_base::{Entry, EntryKind, InstanceId, LogIndex, Member, Members, Term};

use super::commit::Commit;
use super::durable::Shadow;
use super::{Verdict, Violation, ensure};

const ONE_AT_A_TIME: &str = "the members change one change at a time";

/// A completed change.
pub struct Change {
    pub before: Arc<Members>,
    pub after: Arc<Members>,
}

#[derive(Default)]
pub struct Roster {
    /// The members according to the last committed entry. `None`: the cluster has not formed.
    committed: Option<Arc<Members>>,
    /// The same before the joint entry, if the last one is joint.
    settled: Option<Arc<Members>>,
    removed: BTreeSet<InstanceId>,
    /// The data directories that know their cluster.
    belonging: BTreeSet<InstanceId>,
    /// New entries with members, which the running turn has appended.
    appended: Vec<(LogIndex, Term)>,
    /// The changes that nobody has taken yet.
    pub completed: Vec<Change>,
}

/// Whether `is_in` holds for a majority of the voters, and also of the outgoing ones during a change.
pub fn is_quorum(members: &Members, is_in: impl Fn(&Member) -> bool) -> bool {
    let is_majority = |set: &[Member]| 2 * set.iter().filter(|member| is_in(member)).count() > set.len();
    is_majority(&members.voters) && (!members.is_joint() || is_majority(&members.outgoing))
}

fn votes(set: &[Member]) -> Vec<(u32, Option<InstanceId>)> {
    set.iter().map(|member| (member.id.get(), member.instance)).collect()
}

impl Roster {
    pub fn members(&self) -> Option<&Arc<Members>> {
        self.committed.as_ref()
    }

    /// Call this at each start of a node, and when it learns the id of its cluster.
    pub fn on_directory(&mut self, instance: InstanceId, knows_cluster: bool) {
        match knows_cluster {
            true => self.belonging.insert(instance),
            false => self.belonging.remove(&instance),
        };
    }

    pub fn on_committed(&mut self, members: Members) -> Verdict {
        let members = Arc::new(members);
        if let Some(before) = self.committed.replace(Arc::clone(&members)) {
            let is_next = match (before.is_joint(), members.is_joint()) {
                (true, _) => *members == Members { outgoing: Vec::new(), ..Members::clone(&before) },
                (false, true) => votes(&members.outgoing) == votes(&before.voters),
                (false, false) => votes(&members.voters) == votes(&before.voters),
            };
            ensure(ONE_AT_A_TIME, is_next, || format!("{members:?} follow {before:?}"))?;
        }
        let known: BTreeSet<InstanceId> = members.all().filter_map(|member| member.instance).collect();
        let returned = known.iter().find(|instance| self.removed.contains(instance));
        ensure("the data directory of a removed voter never becomes a member again", returned.is_none(), || {
            format!("directory {returned:?} was removed, and is among {members:?}")
        })?;
        if !members.is_joint()
            && let Some(before) = self.settled.replace(Arc::clone(&members))
        {
            let voters = before.voters.iter().filter_map(|voter| voter.instance);
            self.removed.extend(voters.filter(|one| !known.contains(one) && self.belonging.contains(one)));
            self.completed.push(Change { before, after: members });
        }
        Ok(())
    }

    /// A node is the first to append `entry`, so it leads. `shadows` has the logs of all nodes.
    pub fn on_appended(&mut self, entry: &Entry, shadows: &[Shadow]) -> Verdict {
        if entry.kind != EntryKind::Members || entry.index <= LogIndex(1) {
            return Ok(());
        }
        self.appended.push((entry.index, entry.term));
        let wrong = |what| Violation { property: "log matching", what };
        let members = Members::decode(&entry.data).map_err(wrong)?;
        let is_new = |voter: &&Member| members.is_joint() && !members.outgoing.iter().any(|old| old.id == voter.id);
        members.voters.iter().filter(is_new).try_for_each(|voter| {
            let shadow = &shadows[voter.id.get() as usize - 1];
            let has_log = voter.instance.is_some_and(|instance| shadow.entries_max(instance) > 0);
            ensure("a new voter has got entries of the log", has_log, || {
                format!("entry {} makes node {} a voter, and its log is empty", entry.index, voter.id)
            })
        })
    }

    /// Call this at the end of a turn, when its commits are known.
    pub fn end_turn(&mut self, commit: &Commit) -> Verdict {
        self.appended.drain(..).try_for_each(|(index, term)| {
            let property = "a leader changes the members only after it has committed an entry of its own term";
            ensure(property, commit.has_term(term), || format!("entry {index} of term {term} names members too early"))
        })
    }
}
