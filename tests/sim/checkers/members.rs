//! Changes of the members (dissertation, chapter 4). The committed entries tell who the members are: a node may know
//! earlier or later ones.
//!
//! - The voters change only through a joint entry, and the next change begins after the entry that ends this one.
//! - A leader changes the members only after it has committed an entry of its own term.
//! - A voter is an id with a directory, so a rejoin changes the voters.
//! - A new voter has got the log, up to an entry of the leader that gives it the vote.
//! - A rejoin takes no vote and removes no member. Without an operator's request, the ids never change.
//! - No directory is elected while the rejoin of its id is joint.
//! - The data directory of a removed or replaced voter never becomes a member again, unless it has not learned of its cluster: it then
//!   counts as new.

use super::commit::Commit;
use super::durable::Shadow;
use crate::prelude::*;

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
    /// Nobody asks for a change of the members.
    has_fixed_ids: bool,
    /// The data directories in any committed entry.
    named: BTreeSet<InstanceId>,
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

/// The outgoing voters leave, with their profiles.
fn after_joint_entry(joint: &Members) -> Members {
    let mut members = Members { outgoing: Vec::new(), ..joint.clone() };
    members.profiles.retain(|id, _| joint.voters.iter().chain(&joint.learners).any(|member| member.id == *id));
    members
}

fn votes(set: &[Member]) -> Vec<(u32, Option<InstanceId>)> {
    set.iter().map(|member| (member.id.get(), member.instance)).collect()
}

pub fn ids(set: &[Member]) -> Vec<NodeId> {
    set.iter().map(|member| member.id).collect()
}

impl Change {
    /// The member that has got another directory.
    pub fn rejoiner(&self) -> Option<NodeId> {
        let has_rejoined = |old: &&Member| {
            old.instance.is_some() && self.after.get(old.id).is_some_and(|new| new.instance != old.instance)
        };
        self.before.all().find(has_rejoined).map(|member| member.id)
    }

    fn keeps_ids(&self) -> bool {
        ids(&self.before.voters) == ids(&self.after.voters) && ids(&self.before.learners) == ids(&self.after.learners)
    }
}

/// Node `id` was elected with these members in its log. Two leaders in one term would take two processes with that id at once,
/// which is rare. So this checks the rule itself, and not its consequences.
pub fn on_leader(id: NodeId, term: Term, members: &Members) -> Verdict {
    ensure("no directory is elected while its rejoin is joint", !members.is_rejoining(id), || {
        format!("node {id} leads term {term} with {members:?}")
    })
}

/// Node `id` goes by the members `known`. `logged` are the last ones in its log or its snapshot.
pub fn on_log(id: NodeId, known: &Members, logged: Option<Members>) -> Verdict {
    ensure("a node goes by the last members in its log", logged.as_ref().is_none_or(|logged| logged == known), || {
        format!("node {id} has {known:?}, and its log has {logged:?}")
    })
}

impl Roster {
    pub fn new(has_fixed_ids: bool) -> Roster {
        Roster { has_fixed_ids, ..Roster::default() }
    }

    /// The operator begins to ask for changes.
    pub fn allow_changes(&mut self) {
        self.has_fixed_ids = false;
    }

    pub fn has_named(&self, instance: InstanceId) -> bool {
        self.named.contains(&instance)
    }

    /// Whether the directory of this former voter never counts again.
    pub fn was_removed(&self, voter: &Member) -> bool {
        voter.instance.is_some_and(|instance| self.removed.contains(&instance))
    }

    pub fn members(&self) -> Option<&Arc<Members>> {
        self.committed.as_ref()
    }

    pub fn member(&self, id: NodeId) -> Option<&Member> {
        self.members()?.get(id)
    }

    pub fn voters(&self) -> &[Member] {
        self.members().map_or(&[], |members| &members.voters)
    }

    /// Call this at each start of a node, and when it learns the id of its cluster.
    pub fn on_directory(&mut self, instance: InstanceId, knows_cluster: bool) {
        if knows_cluster {
            self.belonging.insert(instance);
        } else {
            // A crash may have come before the id was durable.
            self.belonging.remove(&instance);
            self.removed.remove(&instance);
        }
    }

    pub fn on_committed(&mut self, members: Members) -> Verdict {
        let members = Arc::new(members);
        if let Some(before) = self.committed.replace(Arc::clone(&members)) {
            let is_next = match (before.is_joint(), members.is_joint()) {
                (true, _) => *members == after_joint_entry(&before),
                (false, true) => votes(&members.outgoing) == votes(&before.voters),
                (false, false) => votes(&members.voters) == votes(&before.voters),
            };
            ensure(ONE_AT_A_TIME, is_next, || format!("{members:?} follow {before:?}"))?;
        }
        let known: BTreeSet<InstanceId> = members.all().filter_map(|member| member.instance).collect();
        self.named.extend(&known);
        let returned = known.iter().find(|instance| self.removed.contains(instance));
        ensure("the data directory of a removed voter never becomes a member again", returned.is_none(), || {
            format!("directory {returned:?} was removed, and is among {members:?}")
        })?;
        if !members.is_joint()
            && let Some(before) = self.settled.replace(Arc::clone(&members))
        {
            let voters = before.voters.iter().filter_map(|voter| voter.instance);
            self.removed.extend(voters.filter(|one| !known.contains(one) && self.belonging.contains(one)));
            let change = Change { before, after: members };
            let is_automatic = self.has_fixed_ids || change.rejoiner().is_some();
            ensure("a rejoin takes no vote, and removes no member", !is_automatic || change.keeps_ids(), || {
                format!("{:?} follow {:?}", change.after, change.before)
            })?;
            self.completed.push(change);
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
        let is_new =
            |voter: &&Member| members.is_joint() && !members.outgoing.iter().any(|old| old.instance == voter.instance);
        members.voters.iter().filter(is_new).try_for_each(|voter| {
            let has_log = voter
                .instance
                .is_some_and(|instance| shadows.iter().any(|shadow| shadow.holds_term(instance, entry.term)));
            ensure("a new voter has got the log", has_log, || {
                let Entry { index, term, .. } = entry;
                format!("entry {index} makes node {} a voter, and its log has no entry of term {term}", voter.id)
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
