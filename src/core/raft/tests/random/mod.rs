//! Random runs with lost, repeated and reordered messages, slow disks, crashes, partitions, and a wiped directory.
//! `cluster.rs` asserts the safety rules. This file asserts that everything commits after the faults end.
//!
//! With `Also::Damage`, disks also lose entries or the ends of their logs. At least one copy of every entry that may
//! have been committed remains. So the cluster must repair itself. There is one exception: the nodes may be unable to
//! tell whether a lost entry was committed. Then a node must report this entry.
//!
//! With `Also::Changes`, nodes join, get and lose votes, and leave. The ids of removed nodes return with new directories.
//! In the end, all members must have the whole log.
//!
//! With `Also::Rejoins`, nodes lose their directories and rejoin, and former directories return (see `rejoins`).

mod rejoins;

use std::collections::BTreeSet;
use std::time::Duration;

use raftkv_base::limits::LEASE_DRIFT_PERCENT;
use raftkv_base::{Entry, EntryKind, LogIndex, Member, Members, NodeId, Random};
use raftkv_raft::{Input, LeaderLeaseConfig};

use crate::cluster::{Cluster, Disk, Settings, id, member};
use crate::describe::{describe_health, describe_log, describe_members};

const SEEDS: u64 = 400;
const SEEDS_WITH_REJOINS: u64 = 60;
const ACTIONS: usize = 1500;
/// Most events that a failure prints.
const EVENTS_SHOWN: usize = 60;

struct Run {
    cluster: Cluster,
    random: Random,
    size: u32,
    calls: u64,
    wiped: bool,
    also: Also,
    /// How often a disk has lost an entry or the end of its log.
    damaged: usize,
}

/// What happens in addition to the faults of all runs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Also {
    Nothing,
    Damage,
    Changes,
    Rejoins,
}

impl Run {
    fn new(seed: u64, also: Also) -> Run {
        let mut random = Random::new(seed);
        let sizes = if also == Also::Rejoins { [3, 3, 4, 5, 5] } else { [1, 3, 3, 5, 7] };
        let size = sizes[random.below(5) as usize];
        let mut leases = Random::new(!seed);
        let mut size_of = |low: u64, high: u64| (low + random.below(high - low)) as usize;
        let settings = Settings {
            lease: lease(&mut leases),
            append_bytes_max: size_of(30, 300),
            window_bytes_max: size_of(100, 600),
            window_messages_max: size_of(1, 6),
            log_memory_bytes_max: size_of(50, 600),
            uncommitted_bytes_max: size_of(200, 2000),
            seed,
        };
        let mut cluster = Cluster::new(size, settings);
        for node in cluster.nodes.values_mut() {
            // No two clocks differ by more than the drift bound.
            node.gains_percent = leases.below(u64::from(LEASE_DRIFT_PERCENT) + 1) as u32;
            node.own_lease = (leases.below(3) == 0).then(|| lease(&mut leases));
        }
        // These nodes join later.
        let size = if also == Also::Changes { 7.min(size + 3) } else { size };
        Run { cluster, random, size, calls: 0, wiped: also != Also::Nothing, also, damaged: 0 }
    }

    fn chance(&mut self, percent: u64) -> bool {
        self.random.below(100) < percent
    }

    fn node(&mut self) -> NodeId {
        let nodes: Vec<NodeId> = self.cluster.nodes.keys().copied().collect();
        self.pick(&nodes).expect("there are nodes")
    }

    fn pick<T: Clone>(&mut self, from: &[T]) -> Option<T> {
        (!from.is_empty()).then(|| from[self.random.below(from.len() as u64) as usize].clone())
    }

    fn act(&mut self) {
        if self.also == Also::Changes && self.chance(8) {
            return self.change_members();
        }
        if self.also == Also::Rejoins && self.chance(4) {
            return self.change_directories();
        }
        match self.random.below(100) {
            0..45 => self.move_a_message(),
            45..65 => {
                let node = self.node();
                self.cluster.persist(node);
            }
            65..70 => {
                let (node, count) = (self.node(), self.random.below(4) as usize);
                self.cluster.fetch(node, count);
            }
            70..83 => self.pass_time(),
            83..93 => self.call_leaders(),
            93..95 => self.read_anywhere(),
            95..97 => {
                let (node, peer) = (self.node(), self.node());
                let input = match self.random.below(3) {
                    0 => Input::LinkDown { peer },
                    1 => Input::Unheard { peer },
                    _ => Input::Arriving { peer },
                };
                self.cluster.step(node, input);
            }
            97 => self.partition(),
            98 if self.also == Also::Damage && self.chance(70) => self.lose(),
            98 => self.restart(),
            _ => self.cluster.blocked.clear(),
        }
    }

    fn move_a_message(&mut self) {
        if self.cluster.network.is_empty() {
            return;
        }
        // Delivers most messages in order, and some from a random position.
        let waiting = self.cluster.network.len() as u64;
        let position = if self.chance(60) { 0 } else { self.random.below(waiting) as usize };
        match self.random.below(20) {
            0 => drop(self.cluster.network.remove(position)),
            1 => {
                let again = self.cluster.network[position].clone();
                self.cluster.network.push(again);
                self.cluster.deliver(position);
            }
            _ => self.cluster.deliver(position),
        }
        if waiting > 300 {
            self.cluster.network.drain(..200);
        }
    }

    fn pass_time(&mut self) {
        let time = Duration::from_millis(self.random.below(25));
        self.cluster.pass(time);
        for node in self.cluster.up() {
            if self.chance(80) {
                self.cluster.tick(node);
            }
        }
    }

    fn call_leaders(&mut self) {
        for leader in self.cluster.leaders() {
            self.calls += 1;
            let call = self.calls;
            if self.chance(4) {
                let to = self.node();
                self.cluster.step(leader, Input::Transfer { to });
            } else if self.chance(70) {
                self.cluster.propose(leader, &format!("c{call}"));
            } else {
                self.cluster.read(leader, call);
            }
        }
    }

    fn read_anywhere(&mut self) {
        for node in self.cluster.up() {
            if self.chance(40) {
                self.calls += 1;
                self.cluster.read_here(node, self.calls);
            }
        }
    }

    fn partition(&mut self) {
        let cut: BTreeSet<NodeId> = (1..=self.size).map(id).filter(|_| self.random.below(2) == 0).collect();
        let both_ways = self.chance(70);
        let nodes: Vec<NodeId> = (1..=self.size).map(id).collect();
        for from in &nodes {
            for to in &nodes {
                if cut.contains(from) && !cut.contains(to) {
                    self.cluster.blocked.insert((*from, *to));
                    if both_ways {
                        self.cluster.blocked.insert((*to, *from));
                    }
                }
            }
        }
    }

    fn restart(&mut self) {
        let node = self.node();
        if self.size > 1 && !self.wiped && self.chance(3) {
            self.wiped = true;
            self.cluster.wipe(node);
        } else {
            self.cluster.crash(node);
        }
        self.cluster.start(node);
    }

    /// A new node starts, removed nodes are told, or the leaders begin changes.
    fn change_members(&mut self) {
        let non_members: Vec<NodeId> = (1..=self.size).map(id).filter(|id| !self.cluster.may_be_member(*id)).collect();
        match self.random.below(10) {
            0..2 => self.pick(&non_members).into_iter().for_each(|node| self.cluster.join(node)),
            2 => {
                let Some((at, _)) = self.cluster.members() else { return };
                non_members.into_iter().for_each(|node| self.cluster.step(node, Input::Removed { at }));
            }
            _ => {
                for leader in self.cluster.leaders() {
                    let members = self.cluster.raft(leader).expect("it leads").view().members;
                    if let Some(wanted) = self.changed(leader, &members) {
                        self.cluster.change(leader, wanted);
                    }
                }
            }
        }
    }

    /// The members after a random change.
    fn changed(&mut self, leader: NodeId, members: &Members) -> Option<Members> {
        let mut next = Members { outgoing: Vec::new(), ..members.clone() };
        let of_voters = self.chance(60);
        if of_voters {
            let raft = self.cluster.raft(leader)?;
            let current: Vec<Member> =
                members.learners.iter().filter(|learner| raft.keeps_up(learner.id)).cloned().collect();
            let (joins, leaves) = (self.pick(&current), self.pick(&members.voters));
            // Both is a replacement.
            let (joins, leaves) = (joins.filter(|_| self.chance(70)), leaves.filter(|_| self.chance(50)));
            if let Some(voter) = joins {
                next.learners.retain(|learner| learner.id != voter.id);
                next.voters.push(voter);
            }
            if let Some(voter) = leaves.filter(|_| next.voters.len() > 1) {
                next.voters.retain(|other| other.id != voter.id);
                next.learners.extend(self.chance(40).then_some(voter));
            }
        } else if self.chance(30) {
            let learner = self.pick(&members.learners)?;
            next.learners.retain(|other| other.id != learner.id);
        } else {
            let nodes = &self.cluster.nodes;
            let instance_of = |id: NodeId| nodes.get(&id).map(|node| node.instance);
            if let Some(learner) = next.learners.iter_mut().find(|learner| learner.instance.is_none()) {
                learner.instance = instance_of(learner.id);
            } else {
                // The cluster never takes in the directory of a former member again.
                let is_new = |id: &NodeId| nodes[id].log.is_empty() && !self.cluster.may_be_member(*id);
                let new: Vec<NodeId> = nodes.keys().copied().filter(is_new).collect();
                let new = self.pick(&new)?;
                let instance = self.cluster.nodes[&new].instance;
                next.learners.push(member(new, self.chance(70).then_some(instance)));
            }
        }
        next.voters.sort_by_key(|voter| voter.id);
        next.learners.sort_by_key(|learner| learner.id);
        Some(next)
    }

    /// A disk loses an entry, with or without a restart of its node. Or the node loses power, and its disk the end of
    /// the log.
    fn lose(&mut self) {
        let node = self.node();
        let log = &self.cluster.nodes[&node].disk.log;
        let length = log.len() as u64;
        // The first entry names the members. Until a second node has it, no node can repair another one's log, and the
        // cluster needs new directories.
        if !log.first().is_some_and(|first| self.is_elsewhere(node, first)) {
            return;
        }
        if self.random.below(3) == 0 {
            let entries = 1 + self.random.below(3.min(length)) as usize;
            let end = log[log.len() - entries..].to_vec();
            if end.iter().all(|entry| self.may_lose(node, entry)) {
                self.cluster.crash(node);
                self.cluster.lose_end(node, entries);
                self.cluster.start(node);
                self.damaged += 1;
            }
            return;
        }
        let entry = log[self.random.below(length) as usize].clone();
        if self.may_lose(node, &entry) {
            let running = self.chance(50);
            if !running {
                self.cluster.crash(node);
            }
            self.cluster.lose(node, &[entry.index]);
            if !running {
                self.cluster.start(node);
            }
            self.damaged += 1;
        }
    }

    /// Whether another disk holds this entry.
    fn is_elsewhere(&self, node: NodeId, entry: &Entry) -> bool {
        self.cluster.nodes.iter().any(|(id, other)| *id != node && other.disk.holds(entry))
    }

    /// Whether a disk may lose this entry: another disk holds it, or too few disks ever held it for a majority.
    fn may_lose(&self, node: NodeId, entry: &Entry) -> bool {
        let disks = self.cluster.nodes.values().map(|node| &node.disk);
        let ever = disks.filter(|disk| disk.ever.contains(&(entry.index, entry.term))).count();
        self.is_elsewhere(node, entry) || ever <= self.size as usize / 2
    }

    /// Whether a node reports that all ends are lost, or that every copy of an entry is damaged. Checks that the report
    /// is true.
    fn names_a_lost_entry(&self) -> bool {
        let nodes = &self.cluster.nodes;
        let nobody = |id: &NodeId| self.cluster.raft(*id).is_some_and(|raft| raft.health().nobody_is_intact);
        if nodes.keys().any(nobody) {
            assert!(nodes.values().all(|node| node.disk.suspect), "a node is intact:\n{}", describe(&self.cluster));
            return true;
        }
        let lost = |id: &NodeId| self.cluster.raft(*id)?.health().lost;
        let Some(lost) = nodes.keys().find_map(lost) else { return false };
        let holds = |disk: &Disk| {
            let entry = disk.log.get(lost.index.0 as usize - 1);
            entry.is_some_and(|entry| entry.term == lost.term && disk.holds(entry))
        };
        assert!(
            !nodes.values().any(|node| holds(&node.disk)),
            "an intact copy of {lost:?} exists:\n{}",
            describe(&self.cluster)
        );
        let may_have = nodes.values().filter(|node| node.disk.end_uncertain || !node.disk.lost.is_empty()).count();
        // If the entry with the members is lost, no peer's answer counts, and any node may report it.
        let known = lost.index > LogIndex(1);
        assert!(
            !known || may_have > nodes.len() / 2,
            "{lost:?} can't have been committed:\n{}",
            describe(&self.cluster)
        );
        true
    }

    /// Stops nodes at random, but leaves a majority of the voters, whichever change of the members may still be committed.
    /// The others must elect a leader and commit an entry.
    fn work_with_majority(&mut self) {
        if self.cluster.members().is_none() {
            return; // a cluster forms only with all nodes
        }
        self.cluster.network.clear(); // an entry in flight may name other members
        let possible = self.cluster.possible_members();
        let sets = possible.iter().flat_map(|members| [&members.voters, &members.outgoing]);
        let sets: Vec<&Vec<Member>> = sets.filter(|set| !set.is_empty()).collect();
        let mut up = self.cluster.up();
        for _ in 0..up.len() {
            let stopped = self.node();
            let is_up = |voter: &&Member| voter.id != stopped && up.contains(&voter.id);
            if sets.iter().all(|set| set.iter().filter(is_up).count() > set.len() / 2) {
                up.retain(|node| *node != stopped);
                self.cluster.crash(stopped);
            }
        }
        self.cluster.run(Duration::from_secs(4), &BTreeSet::new());
        let leaders = self.cluster.leaders();
        assert_eq!(leaders.len(), 1, "a majority is up, but elects no leader:\n{}", describe(&self.cluster));
        self.cluster.propose(leaders[0], "by a majority");
        self.cluster.run(Duration::from_secs(1), &BTreeSet::new());
        let is_it = |entry: &Entry| entry.data == "by a majority";
        let is_committed = self.cluster.committed.iter().any(is_it);
        assert!(is_committed, "a majority is up, but commits nothing:\n{}", describe(&self.cluster));
        let down: Vec<NodeId> = self.cluster.nodes.keys().copied().filter(|node| !up.contains(node)).collect();
        down.into_iter().for_each(|node| self.cluster.start(node));
    }

    /// Ends the faults. Then the cluster must have a leader, and every member must commit and apply everything.
    fn heal(&mut self) -> bool {
        let hung = BTreeSet::new();
        self.cluster.blocked.clear();
        if self.also == Also::Changes {
            self.work_with_majority();
        }
        if self.also == Also::Rejoins {
            self.restore_directories();
        }
        self.cluster.run(Duration::from_secs(4), &hung);
        if self.names_a_lost_entry() {
            return false;
        }
        let cluster = &mut self.cluster;
        let leaders = cluster.leaders();
        assert_eq!(leaders.len(), 1, "no single leader after the faults:\n{}", describe(cluster));
        cluster.propose(leaders[0], "the end");
        cluster.read(leaders[0], u64::MAX);
        for node in cluster.up() {
            cluster.read_here(node, u64::MAX - 1);
        }
        cluster.run(Duration::from_secs(2), &hung);
        assert_eq!(cluster.committed.last().map(|entry| &entry.data[..]), Some(&b"the end"[..]));
        let (_, members) = cluster.members().expect("the first entry names the members");
        assert!(!members.is_joint(), "a change is not complete:\n{}", describe(cluster));
        // The log goes only to directories that the cluster knows.
        let ids: BTreeSet<NodeId> = members.all().filter(|one| one.instance.is_some()).map(|one| one.id).collect();
        for (id, node) in ids.iter().map(|id| (id, &cluster.nodes[id])) {
            assert_eq!(node.disk.log, cluster.committed, "node {id} has a different log");
            assert_eq!(node.applied, cluster.committed, "node {id} has not applied everything");
            assert!(!node.disk.suspect, "node {id} is still suspect:\n{}", describe(cluster));
        }
        assert!(cluster.events.contains(&format!("read {} at", u64::MAX)), "a read is not answered");
        let has_reply = |id: &NodeId| cluster.events.contains(&format!("{id} read {} at", u64::MAX - 1));
        assert!(ids.iter().all(has_reply), "a read is not answered by all nodes");
        true
    }
}

/// A random lease setting for one node or for the cluster.
fn lease(random: &mut Random) -> Option<LeaderLeaseConfig> {
    let promise = Duration::from_millis(20 + random.below(481));
    (random.below(4) > 0).then_some(LeaderLeaseConfig { promise, drift_percent: LEASE_DRIFT_PERCENT })
}

/// A wipe before the cluster has formed, or while too few other nodes have the log, may stop the cluster for good.
fn may_be_stuck(run: &Run) -> bool {
    run.also == Also::Nothing && run.wiped && run.cluster.nodes.values().any(|node| node.disk.log.is_empty())
}

fn describe(cluster: &Cluster) -> String {
    let node = |id: NodeId| {
        let raft = cluster.raft(id).expect("all nodes are up");
        let (view, log) = (raft.view(), describe_log(&cluster.nodes[&id].log));
        let (role, health) = (view.role.as_str(), describe_health(&raft.health()));
        let members = describe_members(&view.members);
        format!("{id} {role} term={} commit={} {health}, {members}: {log}", view.term, view.commit)
    };
    let nodes = cluster.up().into_iter().map(node).collect::<Vec<_>>().join("\n");
    let events: Vec<&str> = cluster.events.lines().rev().take(EVENTS_SHOWN).collect();
    format!("{nodes}\nthe last events, the latest first:\n{}", events.join("\n"))
}

/// The result of a run.
#[derive(Default)]
struct Tally {
    committed: usize,
    /// Entries after the first one that name the members.
    changes: usize,
    damaged: usize,
    /// Runs that stopped because a node reported a lost entry.
    ended: usize,
}

fn run(seed: u64, also: Also) -> Tally {
    let mut run = Run::new(seed, also);
    // A change takes many messages.
    let actions = if matches!(also, Also::Changes | Also::Rejoins) { 4 * ACTIONS } else { ACTIONS };
    for _ in 0..actions {
        run.act();
    }
    let healed = may_be_stuck(&run) || run.heal();
    let committed = &run.cluster.committed;
    let changes = committed.iter().skip(1).filter(|entry| entry.kind == EntryKind::Members).count();
    Tally { committed: committed.len(), changes, damaged: run.damaged, ended: usize::from(!healed) }
}

/// `RAFT_SEED=n` repeats one run. `RAFT_SEEDS=n` sets the number of runs.
fn run_seeds(also: Also) -> (u64, Tally) {
    let number = |name| std::env::var(name).ok().and_then(|value| value.parse::<u64>().ok());
    let seeds = match number("RAFT_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("RAFT_SEEDS").unwrap_or(if also == Also::Rejoins { SEEDS_WITH_REJOINS } else { SEEDS }),
    };
    let mut all = Tally::default();
    for seed in seeds.clone() {
        let result = std::panic::catch_unwind(|| run(seed, also));
        let tally = result.unwrap_or_else(|_| panic!("seed {seed} fails; RAFT_SEED={seed} repeats it"));
        all.committed += tally.committed;
        all.changes += tally.changes;
        all.damaged += tally.damaged;
        all.ended += tally.ended;
    }
    (seeds.end - seeds.start, all)
}

#[test]
fn random_faults_never_break_safety_and_everything_commits_once_they_end() {
    let (seeds, tally) = run_seeds(Also::Nothing);
    assert!(tally.committed as u64 >= 10 * seeds, "only {} entries: too few for a test", tally.committed);
    assert_eq!(tally.ended, 0);
}

#[test]
fn lost_entries_come_back_from_the_peers_and_no_committed_entry_is_lost() {
    let (seeds, Tally { committed, damaged, ended, .. }) = run_seeds(Also::Damage);
    println!("{damaged} losses over {seeds} runs; {committed} entries committed; {ended} runs reported a lost entry");
    assert!(committed as u64 >= 10 * seeds && damaged as u64 >= 2 * seeds, "too few entries or losses for a test");
    assert!(ended as u64 <= seeds / 8, "{ended} of {seeds} runs stopped at a lost entry");
}

#[test]
fn nodes_join_and_leave_at_random_and_the_members_always_agree() {
    let (seeds, Tally { committed, changes, ended, .. }) = run_seeds(Also::Changes);
    println!("{changes} entries named other members over {seeds} runs; {committed} entries committed");
    assert!(committed as u64 >= 10 * seeds && changes as u64 >= 4 * seeds, "too few entries or changes for a test");
    assert_eq!(ended, 0);
}

#[test]
fn directories_are_lost_and_return_at_random_and_no_committed_entry_is_lost() {
    let (seeds, Tally { committed, changes, ended, .. }) = run_seeds(Also::Rejoins);
    println!("{} rejoins over {seeds} runs; {committed} entries committed", changes / 2);
    assert!(committed as u64 >= 10 * seeds && changes as u64 >= 2 * seeds, "too few entries or rejoins for a test");
    assert_eq!(ended, 0);
}
