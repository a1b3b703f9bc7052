//! The feature level of the cluster: which messages, entries and files all its members can read.
//!
//! A node drops the link on an unknown message, and stops at an unknown entry. So nothing new is written or sent before
//! every member can read it. Each node announces its own level when a link comes up. Once all members have announced a
//! higher level than the applied one, the leader appends an entry of kind `Level`. The level is in force on a node from
//! the moment at which the node applies this entry, and never falls.
//!
//! A member that is down counts with its last announcement. A member that this process has never reached counts with the
//! *floor*, [`LEVEL_FLOOR`], because the handshake refuses each peer that agrees to less. The only exception is a learner that has
//! never started. It gets no entry before a committed entry names its data directory, and the leader names no directory of a
//! program that is too old for the log.
//!
//! A new cluster, a restored one and the data of an old release may begin below the floor. Their first leader raises the level before
//! it logs a command or changes the members. So no feature up to the floor needs a check or a fallback of its own.
//!
//! Only a full disk delays that entry: see [`lacks_space_for_raise`]. Reads and snapshots don't wait for it. Neither does a command
//! or a change of the members that the old level already has. So the cluster can still free its space, or replace a node.
//!
//! A member with a hold agrees to no level above that of an older release: see [`raftkv_api::release`]. No node stores a hold. It
//! needs no storage, because a member that a leader has not reached blocks each level above the floor anyway.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_api::release::{Compatibility, HOLD_VARIABLE, Release, UpgradeHold};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{LEVEL_FLOOR, TRANSACTIONS_LEVEL};
use raftkv_base::words::nodes;
use raftkv_base::{EntryKind, Member, NodeId, Space, Term};
use raftkv_health::Problem;
use raftkv_raft::{Input, ProposeRefused};

use crate::cluster::ClusterState;
use crate::context::TurnContext;
use crate::effects::Effects;

#[derive(Debug)]
pub struct Levels {
    /// The applied level. 0 until the first entry of kind `Level`.
    applied: u32,
    /// The highest level that this program can read.
    own: u32,
    /// The last announcement of each peer.
    announced: BTreeMap<NodeId, u32>,
    /// This node's hold, and those in the last announcements.
    holds: BTreeMap<NodeId, UpgradeHold>,
    /// The last entry of kind `Level` that this node appended as a leader: its term and level.
    /// That level is at most `own`.
    appended: Option<(Term, u32)>,
}

impl Levels {
    pub fn new(own: u32) -> Levels {
        Levels { applied: 0, own, announced: BTreeMap::new(), holds: BTreeMap::new(), appended: None }
    }

    #[inline]
    pub fn applied(&self) -> u32 {
        self.applied
    }

    pub fn on_applied(&mut self, level: u32) {
        self.applied = self.applied.max(level);
    }

    /// Takes the level of a snapshot.
    pub fn restore(&mut self, level: u32) {
        if !mutant(Guard::LevelRestored) {
            self.applied = level;
        }
    }

    pub fn on_announced(&mut self, peer: NodeId, level: u32) {
        self.announced.insert(peer, level);
    }

    pub fn set_hold(&mut self, node: NodeId, hold: Option<UpgradeHold>) {
        match hold {
            Some(hold) => self.holds.insert(node, hold),
            None => self.holds.remove(&node),
        };
    }

    pub fn hold_of(&self, node: NodeId) -> Option<UpgradeHold> {
        self.holds.get(&node).copied()
    }

    pub fn announced_by(&self, peer: NodeId) -> Option<u32> {
        self.announced.get(&peer).copied()
    }

    /// The `members` that have not announced `wanted` or a higher level, each with its last announcement. `me` is this node.
    pub fn below<'a>(
        &self,
        wanted: u32,
        me: NodeId,
        members: impl IntoIterator<Item = &'a Member>,
    ) -> Vec<(NodeId, Option<u32>)> {
        let of = |id: NodeId| if id == me { Some(self.own) } else { self.announced.get(&id).copied() };
        let announced = members.into_iter().map(|member| (member.id, of(member.id)));
        announced.filter(|(_, level)| level.is_none_or(|level| level < wanted)).collect()
    }

    /// The level that all `members` can read and agree to, if it is higher than the applied one. `me` is this node.
    fn next<'a>(&self, me: NodeId, members: impl Iterator<Item = &'a Member>) -> Option<u32> {
        let agreed_by = |id: NodeId| {
            let known = if id == me { self.own } else { self.announced_by(id).unwrap_or(LEVEL_FLOOR) };
            self.hold_of(id).map_or(known, |hold| hold.level.min(known))
        };
        let others = members.map(|member| agreed_by(member.id)).min()?;
        // A leader that removes itself is no member any more, and still applies its own entries.
        let lowest = if mutant(Guard::LevelByAll) { self.own } else { others.min(agreed_by(me)) };
        (lowest > self.applied).then_some(lowest)
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        if let Some((term, level)) = self.appended {
            turn.check_term("the entry with a level", term);
            assert!(
                level <= self.own,
                "this node has appended the level {level}, but reads only the level {}",
                self.own
            );
        }
    }
}

/// The members that must know a level before the cluster uses it.
fn deciding_members(cluster: &ClusterState) -> impl Iterator<Item = &Member> {
    cluster
        .raft()
        .members()
        .all()
        .filter(|member| !is_unstarted_learner(cluster, member) || mutant(Guard::UnstartedLearnerSkipped))
}

/// Whether `member` is a learner without a data directory, which has announced no level.
fn is_unstarted_learner(cluster: &ClusterState, member: &Member) -> bool {
    let (raft, id) = (cluster.raft(), member.id);
    if member.instance.is_some() || raft.members().is_voter(id) || id == cluster.id() {
        return false;
    }
    let Some((_, committed)) = raft.members_at(raft.members_committed()) else { return false };
    let gets_log = committed.is_voter(id) || committed.get(id).is_some_and(|listed| listed.instance.is_some());
    !gets_log && cluster.levels().announced_by(id).is_none()
}

/// The level at which the next entry of this leader will be applied, or a lower one.
pub fn level_in_log(cluster: &ClusterState) -> u32 {
    let appended = cluster.levels().appended.filter(|(term, _)| *term == cluster.term());
    appended.map_or(0, |(_, level)| level).max(cluster.level())
}

/// The holds of the members, by ascending id.
fn member_holds(cluster: &ClusterState) -> BTreeMap<NodeId, UpgradeHold> {
    let ids = cluster.raft().members().all().map(|member| member.id).chain([cluster.id()]);
    ids.filter_map(|id| Some((id, cluster.levels().hold_of(id)?))).collect()
}

/// The releases to which the cluster can return, according to the applied level.
pub fn compatibility(cluster: &ClusterState) -> Compatibility {
    Compatibility {
        oldest_reader: Release::oldest_with_level(cluster.level()),
        holds: member_holds(cluster).into_iter().map(|(id, hold)| (id, hold.release)).collect(),
    }
}

/// Adds the notices about the members that hold back the feature level.
pub fn add_level_notices(turn: &TurnContext, notices: &mut Vec<Problem>) {
    let cluster = &turn.cluster;
    let levels = cluster.levels();
    if !levels.holds.is_empty() {
        let compatibility = compatibility(cluster);
        let oldest_reader = compatibility.oldest_reader;
        let holds = compatibility.holders_by_release().into_iter();
        notices.extend(holds.map(|(release, holders)| Problem::UpgradeHeld { release, holders, oldest_reader }));
    }
    if levels.applied >= levels.own {
        return;
    }
    let mut behind = levels.below(levels.own, cluster.id(), deciding_members(cluster));
    behind.sort();
    behind.dedup();
    let ids = |has_announced| {
        Vec::from_iter(behind.iter().filter(|(_, level)| level.is_some() == has_announced).map(|(id, _)| *id))
    };
    let (older, unreached) = (ids(true), ids(false));
    if !older.is_empty() {
        notices.push(Problem::OlderMembers(older));
    }
    // Only the leader raises the level, and only after it has applied the levels in its log.
    if !unreached.is_empty() && turn.state.has_applied_own_entry(cluster) {
        notices.push(Problem::UnreachedMembers(unreached));
    }
}

/// Names the members whose holds keep the cluster below `level`.
fn why_held_below(cluster: &ClusterState, level: u32) -> Option<String> {
    let mut by_member = member_holds(cluster);
    by_member.retain(|_, hold| hold.level < level && cluster.level() < level);
    let release = by_member.values().map(|hold| hold.release).min()?;
    let holders = nodes(&Vec::from_iter(by_member.into_keys()))?;
    Some(format!("the upgrade is held at {release} until {HOLD_VARIABLE} is removed from {holders}"))
}

/// Names the members that have not announced `level`, or that don't agree to it.
pub fn why_below_level(cluster: &ClusterState, level: u32) -> Option<String> {
    let behind = cluster.levels().below(level, cluster.id(), deciding_members(cluster));
    let (old, unknown): (Vec<_>, Vec<_>) = behind.iter().partition(|(_, level)| level.is_some());
    let names = |members: Vec<&(NodeId, Option<u32>)>| nodes(&members.iter().map(|(id, _)| *id).collect::<Vec<_>>());
    let old = names(old).map(|nodes| format!("a newer version of raftkv must run on {nodes}"));
    let unknown = names(unknown).map(|nodes| format!("this node has not reached {nodes} since it started"));
    let why: Vec<String> = why_held_below(cluster, level).into_iter().chain(old).chain(unknown).collect();
    (!why.is_empty()).then(|| why.join(", and "))
}

/// A new level needs a new identity file on each node. On a full disk, all later entries would wait for that file, also the deletes
/// that free space. The oldest levels can't free their log without a raise, so they may use the reserve for it.
pub fn lacks_space_for_raise(turn: &TurnContext) -> bool {
    turn.cluster.raft().usable_space(turn.now) != Space::Plenty && turn.cluster.level() >= TRANSACTIONS_LEVEL
}

/// Appends an entry with a new level if this node leads and all members can read the level. Without space for the
/// entry, the next tick tries again.
pub fn maybe_raise_level(turn: &mut TurnContext, effects: &mut Effects) {
    if !turn.state.has_applied_own_entry(&turn.cluster) {
        return;
    }
    let view = turn.cluster.raft().view();
    let Some(level) = turn.cluster.levels().next(turn.cluster.id(), deciding_members(&turn.cluster)) else { return };
    if turn.cluster.levels().appended == Some((view.term, level)) || turn.cluster.raft().may_propose(turn.now).is_err()
    {
        return;
    }
    if lacks_space_for_raise(turn) {
        return;
    }
    let data = Bytes::copy_from_slice(&level.to_be_bytes());
    turn.step_raft(Input::Propose { kind: EntryKind::Level, data }, effects);
    if let Some(Ok(_)) = effects.raft.proposed.take() {
        turn.cluster.levels_mut().appended = Some((view.term, level));
    }
}

/// Appends the raise to the floor if that is due, and checks that the log has the level `needed`, which is at most the floor.
#[inline]
pub fn reach_level(needed: u32, turn: &mut TurnContext, effects: &mut Effects) -> Result<(), ProposeRefused> {
    if level_in_log(&turn.cluster) < LEVEL_FLOOR {
        maybe_raise_level(turn, effects);
    }
    if level_in_log(&turn.cluster) >= needed {
        return Ok(());
    }
    turn.cluster.raft().may_propose(turn.now)?;
    // A new leader raises nothing before it has applied its log.
    Err(if lacks_space_for_raise(turn) { ProposeRefused::NoSpace } else { ProposeRefused::Busy })
}

#[cfg(test)]
mod tests {
    use raftkv_base::limits::{PEER_PROTOCOL_LEVEL, PEER_PROTOCOL_LEVEL_MIN};
    use raftkv_base::{Entry, LogIndex};
    use raftkv_interthread::events::FromNet;
    use raftkv_raft::Body;

    use super::*;
    use crate::testing::{Rig, entry, link_up_with, noop, put_entry};

    const OLD: u32 = PEER_PROTOCOL_LEVEL_MIN;

    fn announce(rig: &mut Rig, peer: u32, level: u32) {
        rig.on_net(link_up_with(peer, level, 0));
    }

    /// The entries of kind `Level` that this node appends in its next ticks.
    fn appended(rig: &mut Rig) -> Vec<Entry> {
        let persists = (0..3).flat_map(|_| rig.tick().raft.persists);
        persists.flat_map(|persist| persist.entries).filter(|entry| entry.kind == EntryKind::Level).collect()
    }

    fn level_entry(index: u64, term: u64, level: u32) -> Entry {
        entry(index, term, EntryKind::Level, Bytes::copy_from_slice(&level.to_be_bytes()))
    }

    #[test]
    fn a_level_above_the_floor_waits_for_the_announcement_of_every_member() {
        let mut rig = Rig::start(0);
        rig.lead_below_floor();
        assert_eq!(appended(&mut rig), [level_entry(3, 2, LEVEL_FLOOR)], "the floor waits for nobody");
        for peer in 2..=4 {
            announce(&mut rig, peer, PEER_PROTOCOL_LEVEL);
            assert_eq!(appended(&mut rig), [], "node 5 was never heard, and may have a hold");
        }
        announce(&mut rig, 5, OLD);
        assert_eq!(appended(&mut rig), [level_entry(4, 2, OLD)], "node 5 can't read more");
        announce(&mut rig, 5, PEER_PROTOCOL_LEVEL);
        assert_eq!(appended(&mut rig), [level_entry(5, 2, PEER_PROTOCOL_LEVEL)], "there is one entry");
        assert_eq!(rig.replica.level(), 0, "the entries are not committed");
        for voter in [2, 3] {
            rig.receive(voter, 2, Body::AppendAccepted { matched: LogIndex(5), round: 0 });
        }
        assert_eq!((rig.replica.level(), appended(&mut rig)), (PEER_PROTOCOL_LEVEL, Vec::new()));
    }

    /// A leader of the previous release raises nothing while a member is absent.
    #[test]
    fn a_follower_applies_levels_and_writes_below_the_floor() {
        let mut rig = Rig::start(0);
        let effects = rig.append(2, 1, (1, 1), vec![level_entry(2, 1, 8), put_entry(3, 1, 1)], 3);
        assert!(effects.fatal.is_none());
        assert_eq!(appended(&mut rig), []);
        assert_eq!((rig.replica.level(), rig.replica.store().view().len()), (8, 1));
    }

    #[test]
    fn a_member_that_is_down_counts_with_its_last_announcement() {
        for last in [OLD, PEER_PROTOCOL_LEVEL] {
            let mut rig = Rig::start(0);
            rig.lead();
            announce(&mut rig, 5, PEER_PROTOCOL_LEVEL);
            announce(&mut rig, 5, last);
            rig.on_net(FromNet::LinkDown { peer: NodeId::new(5).unwrap(), why: "refused".into() });
            (2..=4).for_each(|peer| announce(&mut rig, peer, PEER_PROTOCOL_LEVEL));
            assert_eq!(appended(&mut rig), [level_entry(3, 2, last)]);
        }
    }

    #[test]
    fn a_member_that_holds_back_the_level_is_a_notice_and_no_problem() {
        let mut rig = Rig::start(0);
        rig.lead();
        for (peer, level) in [(2, PEER_PROTOCOL_LEVEL), (3, PEER_PROTOCOL_LEVEL), (4, OLD)] {
            rig.on_net(link_up_with(peer, level, 0));
        }
        rig.tick();
        assert_eq!(
            rig.replica.known_problems(),
            [
                Problem::OlderMembers(vec![NodeId::new(4).unwrap()]),
                Problem::UnreachedMembers(vec![NodeId::new(5).unwrap()])
            ]
        );
        assert!(rig.problems().is_empty());
    }

    /// Announces this program's level, and a hold at `release` unless that is empty.
    fn announce_hold(rig: &mut Rig, peer: u32, release: &str) {
        let mut event = link_up_with(peer, PEER_PROTOCOL_LEVEL, 0);
        let FromNet::LinkUp { hold, .. } = &mut event else { panic!("it is a link") };
        *hold = release.parse().ok();
        rig.on_net(event);
    }

    #[test]
    fn the_oldest_hold_limits_the_level_also_while_its_member_is_down() {
        let mut rig = Rig::start(0);
        rig.lead_below_floor();
        for (peer, release) in [(2, ""), (3, "0.3.5"), (4, "0.3.4"), (5, "")] {
            announce_hold(&mut rig, peer, release);
        }
        rig.on_net(FromNet::LinkDown { peer: NodeId::new(4).unwrap(), why: "refused".into() });
        assert_eq!(appended(&mut rig), [level_entry(3, 2, 20)]);
        announce_hold(&mut rig, 4, "");
        assert_eq!(appended(&mut rig), [level_entry(4, 2, 21)]);
        announce_hold(&mut rig, 3, "");
        assert_eq!(appended(&mut rig), [level_entry(5, 2, PEER_PROTOCOL_LEVEL)]);
    }

    #[test]
    fn a_leader_honours_its_own_hold_also_after_it_has_removed_itself() {
        let members = Rig::start(0).replica.view().members;
        for me in [1, 9].map(|id| NodeId::new(id).unwrap()) {
            let mut levels = Levels::new(PEER_PROTOCOL_LEVEL);
            members.all().for_each(|member| levels.on_announced(member.id, PEER_PROTOCOL_LEVEL));
            levels.set_hold(me, "0.3.5".parse().ok());
            assert_eq!(levels.next(me, members.all()), Some(21));
        }
    }

    #[test]
    fn a_leader_that_has_removed_itself_announces_no_level_above_its_own() {
        let members = Rig::start(0).replica.view().members;
        let mut levels = Levels::new(OLD);
        members.all().for_each(|member| levels.on_announced(member.id, OLD + 1));
        assert_eq!(levels.next(NodeId::new(9).unwrap(), members.all()), Some(OLD));
    }

    /// A new leader may have the entry of the previous one, but not applied it yet.
    #[test]
    fn a_new_leader_appends_a_level_only_if_the_log_has_none() {
        for has_entry in [true, false] {
            let mut rig = Rig::start(0);
            (2..=5).for_each(|peer| announce(&mut rig, peer, PEER_PROTOCOL_LEVEL));
            let second = if has_entry { level_entry(2, 1, PEER_PROTOCOL_LEVEL) } else { noop(2, 1) };
            rig.append(2, 1, (1, 1), vec![second], 1);
            assert_eq!(appended(&mut rig), [], "it does not lead");
            rig.win([(2, false), (3, false)]);
            assert_eq!(appended(&mut rig), [], "no entry of its term is committed");
            for voter in [2, 3] {
                rig.receive(voter, 2, Body::AppendAccepted { matched: LogIndex(3), round: 0 });
            }
            assert_eq!(rig.replica.level(), if has_entry { PEER_PROTOCOL_LEVEL } else { 0 });
            assert_eq!(appended(&mut rig).len(), usize::from(!has_entry));
        }
    }

    #[test]
    fn a_level_that_this_version_does_not_know_stops_the_node_and_names_the_way_out() {
        let mut rig = Rig::start(0);
        let fatal = rig.append(2, 1, (1, 1), vec![level_entry(2, 1, 99)], 2).fatal.expect("the node must stop");
        let known = format!("only levels up to {PEER_PROTOCOL_LEVEL}");
        for part in ["feature level 99", &known, "run the version that wrote it, or a later one"] {
            assert!(fatal.to_string().contains(part), "{part:?} is missing: {fatal}");
        }
    }
}
