//! The members of the cluster, and which nodes count in its quorums.
//!
//! A Members entry takes effect as soon as it is appended, even before it is committed. If it is truncated, the
//! previous one counts again (dissertation, section 4.1). Until the log has a Members entry, the operator's flags
//! count. `changes.rs` decides when a leader appends such an entry.

use std::collections::BTreeSet;
use std::iter;
use std::sync::Arc;

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{Entry, EntryKind, InstanceId, LogIndex, Member, Members, NodeId, NodeOption, OptionNames};

use super::Config;

pub(super) struct Membership {
    id: NodeId,
    instance: InstanceId,
    bootstrap: Arc<Members>,
    /// The last Members entry before the log's beginning, if the log does not go back to the first entry, and those in
    /// the log. Ascending.
    history: Vec<(LogIndex, Arc<Members>)>,
    /// The committed entry since which this node is no member, according to another member.
    removed_at: Option<LogIndex>,
    /// See [`Input::Withdraw`](crate::Input::Withdraw), and `conflict.rs`.
    has_withdrawn: bool,
}

impl Membership {
    pub fn new(config: &Config, history: Vec<(LogIndex, Arc<Members>)>) -> Membership {
        let bootstrap = Arc::new(config.bootstrap.clone());
        Membership {
            id: config.id,
            instance: config.instance,
            bootstrap,
            history,
            removed_at: None,
            has_withdrawn: false,
        }
    }

    pub fn current(&self) -> &Arc<Members> {
        self.history.last().map_or(&self.bootstrap, |(_, members)| members)
    }

    pub fn history(&self) -> &[(LogIndex, Arc<Members>)] {
        &self.history
    }

    /// The index of the entry that names the current members. 0 if no entry does.
    pub fn latest(&self) -> LogIndex {
        self.history.last().map_or(LogIndex::ZERO, |(index, _)| *index)
    }

    /// The last entry up to `index` that names the members.
    pub fn named_at(&self, index: LogIndex) -> Option<&(LogIndex, Arc<Members>)> {
        self.history.iter().rfind(|(at, _)| *at <= index)
    }

    /// The members according to the entries up to `commit`.
    fn committed(&self, commit: LogIndex) -> &Arc<Members> {
        self.named_at(commit).map_or(&self.bootstrap, |(_, members)| members)
    }

    /// The members up to the entry at `index`, and all later ones in the log. Majorities of any of them may have committed this
    /// entry.
    pub fn since(&self, index: LogIndex) -> impl Iterator<Item = &Arc<Members>> {
        let first = self.history.partition_point(|(at, _)| *at <= index).saturating_sub(1);
        let named = self.history[first..].iter().map(|(_, members)| members);
        named.chain(self.history.is_empty().then_some(&self.bootstrap))
    }

    /// Whether `peer` gets the log. A learner gets it only when the entry that names its data directory is committed. So
    /// a directory that has data of the cluster was a member for certain, and it can't be taken in a second time.
    pub fn gets_log(&self, peer: NodeId, commit: LogIndex) -> bool {
        // A voter that is becoming a learner still counts, so the leader needs its acknowledgements.
        if self.current().is_voter(peer) {
            return true;
        }
        // After a restart, the commit index may lie before the removal of an earlier member with this id.
        let named = self.committed(commit).get(peer).and_then(|member| member.instance);
        named.is_some() && self.current().get(peer).is_none_or(|member| member.instance == named)
    }

    /// Adopts the members from `entry` if it is a Members entry.
    pub fn on_appended(&mut self, entry: &Entry) {
        if entry.kind == EntryKind::Members {
            let members = Members::decode(&entry.data).expect("this node has encoded it, or has decoded it on arrival");
            self.history.push((entry.index, Arc::new(members)));
            self.removed_at.take_if(|at| *at <= entry.index);
        }
    }

    /// Adds a Members entry that was missing from the log until now.
    pub fn on_refilled(&mut self, entry: &Entry) {
        let position = self.history.partition_point(|(index, _)| *index < entry.index);
        let members = Members::decode(&entry.data).expect("`offer` has decoded it");
        self.history.insert(position, (entry.index, Arc::new(members)));
    }

    /// The log begins after `start`. The last Members entry up to there still counts.
    pub fn on_dropped(&mut self, start: LogIndex) {
        let before = self.history.partition_point(|(index, _)| *index <= start);
        self.history.drain(..before.saturating_sub(1));
    }

    /// A snapshot has replaced the log, or its beginning. `members` are the last ones up to the snapshot's end.
    pub fn on_replaced(&mut self, members: (LogIndex, Arc<Members>), replaces_log: bool) {
        self.history.retain(|(index, _)| *index > members.0 && !replaces_log);
        self.history.insert(0, members);
    }

    pub fn on_truncated(&mut self, from: LogIndex) {
        if !mutant(Guard::CutMembersForgotten) {
            self.history.retain(|(index, _)| *index < from);
        }
    }

    /// Whether the log assigns this node's id to another data directory, or the node was removed or has withdrawn.
    pub fn is_uncounted(&self) -> bool {
        self.is_foreign_instance(self.id, self.instance) || self.has_left()
    }

    /// Whether this node was removed or has withdrawn.
    pub fn has_left(&self) -> bool {
        self.removed_at.is_some() || self.has_withdrawn
    }

    pub fn withdraw(&mut self) {
        self.has_withdrawn = true;
    }

    pub fn removed_at(&self) -> Option<LogIndex> {
        self.removed_at
    }

    /// Whether any entry names this node with its data directory.
    pub fn was_member(&self) -> bool {
        let is_in = |members: &Members| members.get(self.id).is_some_and(|own| own.instance == Some(self.instance));
        self.history.iter().any(|(_, members)| is_in(members))
    }

    /// The committed entry that has removed this node, if the log still names it before. Mostly, only a leader that has
    /// removed itself has this entry.
    pub fn left_at(&self, commit: LogIndex) -> Option<LogIndex> {
        let (index, members) = self.history.last().filter(|(index, _)| *index <= commit)?;
        (members.get(self.id).is_none() && self.was_member()).then_some(*index)
    }

    /// A member says that this node is no member since the committed entry at `at`. That holds only if this node was a member
    /// before: it never becomes one again.
    pub fn on_removed(&mut self, at: LogIndex) {
        if self.was_member() && at >= self.latest() && !mutant(Guard::RemovedNeverLeads) {
            self.removed_at = Some(at);
        }
    }

    /// Whether the log assigns `id` to another data directory than `instance`.
    pub fn is_foreign_instance(&self, id: NodeId, instance: InstanceId) -> bool {
        let recorded = self.history.last().and_then(|(_, members)| members.get(id));
        recorded.is_some_and(|member| member.instance != Some(instance)) && !mutant(Guard::OtherInstanceUncounted)
    }

    /// Whether this node has a vote according to the latest entry. Learners, and nodes with an unknown directory, follow
    /// but have none.
    pub fn is_voter(&self) -> bool {
        self.current().is_voter(self.id) && !self.is_uncounted()
    }

    /// Whether this node may lead. A node that the latest entry removes may be the only one that has the entry. Then only
    /// this node can commit it, and leads until that is done (dissertation, section 4.2.2).
    pub fn may_lead(&self, commit: LogIndex) -> bool {
        // The id may have been that of another directory before.
        let is_own = |member: &Member| {
            member.id == self.id
                && (member.instance.is_none_or(|instance| instance == self.instance)
                    || mutant(Guard::OtherInstanceUncounted))
        };
        let later = self.history.iter().filter(|(index, _)| *index > commit).map(|(_, members)| members);
        let mut known = iter::once(self.committed(commit)).chain(later);
        let awaits_rejoin = self.current().is_rejoining(self.id) && !mutant(Guard::RejoinerAwaitsChange);
        !self.is_uncounted() && !awaits_rejoin && known.any(|members| members.voting().any(is_own))
    }

    pub fn is_alone(&self) -> bool {
        self.is_voter() && self.voting_peers().is_empty()
    }

    /// Whether this node has been the only voter since the cluster formed.
    pub fn was_always_alone(&self) -> bool {
        self.is_alone() && self.latest() <= LogIndex(1)
    }

    /// All other nodes that have a vote, ascending.
    pub fn voting_peers(&self) -> BTreeSet<NodeId> {
        self.others(self.current().voting())
    }

    /// All other nodes that receive the log, ascending.
    pub fn peers(&self) -> BTreeSet<NodeId> {
        let members = self.current();
        self.others(members.all())
    }

    /// The least of [`Membership::peers`] above `previous`. A loop over this function needs no allocation.
    pub fn peer_after(&self, previous: Option<NodeId>) -> Option<NodeId> {
        self.current().all().map(|member| member.id).filter(|id| *id != self.id && Some(*id) > previous).min()
    }

    fn others<'a>(&self, members: impl Iterator<Item = &'a Member>) -> BTreeSet<NodeId> {
        members.map(|member| member.id).filter(|id| *id != self.id).collect()
    }

    /// The members from the operator's flags, with the data directories that took part in the first election.
    pub fn formed(&self, instance_of: impl Fn(NodeId) -> Option<InstanceId>) -> Members {
        let mut members = Members::clone(&self.bootstrap);
        for member in &mut members.voters {
            member.instance = instance_of(member.id);
        }
        members
    }

    pub fn why_removed(&self, at: LogIndex, names: OptionNames) -> String {
        format!(
            "the cluster has removed node {id} with log entry {at}: it gets no data, and serves nobody. Stop it. To bring it \
             back, start it with an empty directory and {join}; with TLS, it needs a new id and certificate",
            id = self.id,
            join = names.name(NodeOption::Join)
        )
    }

    /// Why this node counts in no quorum. `None`: the log names no other directory for this node. A new node is in that state
    /// until it has the entry that names its directory.
    pub fn why_foreign_instance(&self) -> Option<String> {
        let recorded = self.history.last()?.1.get(self.id)?.instance.filter(|recorded| *recorded != self.instance)?;
        let (id, own) = (self.id, self.instance);
        Some(format!(
            "the cluster knows node {id} by data directory {recorded}, but this is directory {own}: the node follows \
             the leader, but counts in no quorum"
        ))
    }
}

#[cfg(test)]
mod tests {
    use raftkv_base::ClusterId;

    use super::*;

    #[test]
    fn a_learner_does_not_get_the_log_through_the_entry_of_an_earlier_member_with_its_id() {
        let [leader, learner] = [1, 2].map(|id| NodeId::new(id).unwrap());
        let member =
            |id, instance: Option<u128>| Member { id, instance: instance.map(InstanceId), address: "host:1".into() };
        let with =
            |learners| Arc::new(Members { learners, ..Members::new(ClusterId(1), vec![member(leader, Some(1))]) });
        let mut membership = Membership {
            id: leader,
            instance: InstanceId(1),
            bootstrap: with(vec![]),
            history: vec![(LogIndex(1), with(vec![member(learner, Some(2))])), (LogIndex(2), with(vec![]))],
            removed_at: None,
            has_withdrawn: false,
        };
        assert!(membership.gets_log(learner, LogIndex(1)), "the earlier member may learn of its removal");
        membership.history.push((LogIndex(3), with(vec![member(learner, None)])));
        assert!(!membership.gets_log(learner, LogIndex(1)));
        membership.history.push((LogIndex(4), with(vec![member(learner, Some(3))])));
        assert_eq!([1, 3, 4].map(|commit| membership.gets_log(learner, LogIndex(commit))), [false, false, true]);
    }
}
