//! The actions of `Also::Rejoins`: nodes lose their directories, leaders begin rejoins, and any former directory returns.
//!
//! A leader waits for no silence here. A returning directory gets the messages that were in flight for the one before.

use std::collections::BTreeSet;
use std::time::Duration;

use raftkv_base::{EntryKind, InstanceId, Member, Members, NodeId};

use super::{Run, describe};
use crate::cluster::HEARTBEAT;

const CALM_HEARTBEATS_MAX: usize = 12;

impl Run {
    pub(super) fn change_directories(&mut self) {
        let Some((_, members)) = self.cluster.members() else { return };
        let absent: Vec<Member> = members.voters.iter().filter(|voter| !self.is_mounted(voter)).cloned().collect();
        let has_spare = 2 * (absent.len() + 1) < members.voters.len();
        let node = self.node();
        match self.random.below(100) {
            0..10 if has_spare || self.chance(5) => self.lose_directory(node),
            10..13 => self.mount_any(node),
            13..18 => self.pick(&absent).iter().for_each(|voter| self.mount(voter)),
            18..28 if !absent.is_empty() => self.let_catch_up(),
            _ => self.begin_rejoins(),
        }
    }

    fn is_mounted(&self, voter: &Member) -> bool {
        voter.instance == Some(self.cluster.nodes[&voter.id].instance)
    }

    fn mount(&mut self, voter: &Member) {
        if let Some(instance) = voter.instance.filter(|_| !self.is_mounted(voter)) {
            self.cluster.mount(voter.id, instance);
        }
    }

    /// Each founder must have got the log first. Otherwise it could rightly form a new cluster with the empty directories.
    fn lose_directory(&mut self, node: NodeId) {
        let is_founding =
            |id: &NodeId| self.cluster.nodes[id].disk.log.is_empty() && self.cluster.former_directories(*id).is_empty();
        if self.cluster.nodes.keys().any(is_founding) {
            return;
        }
        self.cluster.join(node);
        // The number of starts gives a process its seed. Two processes with one seed would take each other's answers.
        self.cluster.crash(node);
        self.cluster.nodes.get_mut(&node).expect("it has just joined").starts = self.random.below(1 << 32);
        self.cluster.start(node);
    }

    fn mount_any(&mut self, node: NodeId) {
        let former = self.cluster.former_directories(node);
        if let Some(instance) = self.pick(&former) {
            self.cluster.mount(node, instance);
        }
    }

    /// Under the random faults, a new directory hardly ever keeps up. So they pause until a rejoin can begin.
    fn let_catch_up(&mut self) {
        for _ in 0..CALM_HEARTBEATS_MAX {
            self.cluster.run(HEARTBEAT, &BTreeSet::new());
            if self.cluster.leaders().into_iter().any(|leader| self.due_rejoin(leader).is_some()) {
                return self.begin_rejoins();
            }
        }
    }

    /// Each leader gives a vote to a new directory that keeps up. The joint entry is often disturbed at once.
    fn begin_rejoins(&mut self) {
        for leader in self.cluster.leaders() {
            let Some((node, wanted)) = self.due_rejoin(leader) else { continue };
            self.cluster.change(leader, wanted);
            match self.random.below(8) {
                0 => self.partition(),
                1 => self.restart(),
                2 => self.mount_any(node),
                _ => {}
            }
        }
    }

    /// A node whose rejoin this leader may begin, and the members afterwards.
    fn due_rejoin(&self, leader: NodeId) -> Option<(NodeId, Members)> {
        let raft = self.cluster.raft(leader).filter(|raft| raft.may_change_members(self.cluster.clock(leader)))?;
        let mut wanted = Members::clone(raft.members());
        let (position, instance) = wanted.voters.iter().enumerate().find_map(|(position, voter)| {
            let (instance, _) = raft.foreign_directory_of(voter.id)?;
            (raft.keeps_up(voter.id) && !self.was_member(instance)).then_some((position, instance))
        })?;
        wanted.voters[position].instance = Some(instance);
        Some((wanted.voters[position].id, wanted))
    }

    fn was_member(&self, instance: InstanceId) -> bool {
        let entries = self.cluster.committed.iter().filter(|entry| entry.kind == EntryKind::Members);
        let mut history = entries.map(|entry| Members::decode(&entry.data).unwrap());
        history.any(|members| members.all().any(|member| member.instance == Some(instance)))
    }

    /// Gives each voter its directory back. A rejoin that some log has begun may be committed then, so this takes two rounds.
    pub(super) fn restore_directories(&mut self) {
        for _ in 0..2 {
            let Some((_, members)) = self.cluster.members() else { return };
            members.voters.iter().for_each(|voter| self.mount(voter));
            self.cluster.run(Duration::from_secs(2), &BTreeSet::new());
        }
        let (_, members) = self.cluster.members().expect("the cluster has formed");
        let are_mounted = members.voters.iter().all(|voter| self.is_mounted(voter));
        assert!(are_mounted, "the directories still change:\n{}", describe(&self.cluster));
    }
}
