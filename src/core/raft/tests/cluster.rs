//! A cluster of consensus cores without threads, network, disks or real time. The test controls every message, fsync
//! and clock.
//!
//! Each node has a simulated disk with its durable data, and a queue of batches that are not durable yet. A crash loses
//! the queue. Every run, whoever drives it, asserts these rules:
//! - Each term has at most one leader, and a new leader has all committed entries.
//! - All nodes apply the same committed entries in order.
//! - When a leader commits an entry, a majority of the disks has held it. While the voters change, this takes a majority of
//!   the old ones and one of the new ones.
//! - No message promises anything that its sender's disk does not hold.
//!
//! The cluster takes no snapshots. `node::replica::tests` and the simulator test how a log is dropped, and how a node
//! gets a snapshot.
//!
//! A disk may also lose durable entries, or the end of its log. It then has the suspect file, and reports the lost entries.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftkv_base::limits::PROMISE_MAX;
use raftkv_base::{
    ClusterId, Entry, EntryKind, HardState, InstanceId, LogIndex, Member, Members, Moment, NodeId, Role, Term,
};
use raftkv_raft::{
    Body, Config, DiskEvent, Fetch, Input, LeaderLeaseConfig, LogDamage, LogTail, Message, MissingEntry, Outputs,
    Persist, Raft, ReadId, Recovered, StateDigest,
};

use crate::describe::{describe, describe_entry, describe_set};

pub const ELECTION_TIMEOUT_MAX: Duration = Duration::from_millis(300);
pub const HEARTBEAT: Duration = Duration::from_millis(50);

#[derive(Clone)]
pub struct Settings {
    pub append_bytes_max: usize,
    pub window_bytes_max: usize,
    pub window_messages_max: usize,
    pub log_memory_bytes_max: usize,
    pub uncommitted_bytes_max: usize,
    /// The lease setting of all nodes without a setting of their own. With `None`, no node waits for promises at its
    /// start.
    pub lease: Option<LeaderLeaseConfig>,
    pub seed: u64,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            append_bytes_max: 1000,
            window_bytes_max: 4000,
            window_messages_max: 16,
            log_memory_bytes_max: 100_000,
            uncommitted_bytes_max: 100_000,
            lease: None,
            seed: 1,
        }
    }
}

pub struct Node {
    /// `None` while the node is down.
    pub raft: Option<Raft>,
    pub instance: InstanceId,
    /// The node was started to join a running cluster, so it forms none.
    joins: bool,
    /// Earlier starts of this node.
    pub starts: u64,
    pub disk: Disk,
    /// Batches that the wal has received, but that are not durable yet.
    pub wal: VecDeque<Persist>,
    pub fetches: VecDeque<Fetch>,
    /// The segments answer no fetch.
    pub reads_hang: bool,
    /// Entries that the disk is to write back in place of lost ones.
    pub refills: VecDeque<Entry>,
    /// The log after all batches in `wal`.
    pub log: Vec<Entry>,
    /// Entries that the node has applied since its start.
    pub applied: Vec<Entry>,
    /// The digest of the state machine. A test may flip a bit in it.
    pub digest: u64,
    /// The node's own lease setting from its next start on. `None` if it uses the setting of the cluster.
    pub own_lease: Option<Option<LeaderLeaseConfig>>,
    /// How far the node's clock is ahead of the test's clock, and by how many percent it runs faster.
    pub ahead: Duration,
    pub gains_percent: u32,
}

#[derive(Clone, Default)]
pub struct Disk {
    pub hard_state: HardState,
    /// The log. It includes the lost entries as they were, but only for comparison.
    pub log: Vec<Entry>,
    pub lost: BTreeSet<LogIndex>,
    /// The part of `lost` that was lost since the node started. Promises about these entries may have been in flight.
    pub lost_lately: BTreeSet<LogIndex>,
    pub suspect: bool,
    pub end_uncertain: bool,
    /// All entries that the disk has ever held durably.
    pub ever: BTreeSet<(LogIndex, Term)>,
}

impl Disk {
    fn append(&mut self, entries: &[Entry]) {
        if let Some(first) = entries.first() {
            let replaced = self.lost.split_off(&first.index);
            // An entry of the same term replaces a lost one, so the log was cut here. Recovery can't know why.
            self.end_uncertain |= replaced.iter().any(|at| self.log[at.0 as usize - 1].term == first.term);
        }
        overwrite(&mut self.log, entries);
        self.ever.extend(entries.iter().map(|entry| (entry.index, entry.term)));
    }

    pub fn holds(&self, entry: &Entry) -> bool {
        self.log.get(entry.index.0 as usize - 1) == Some(entry) && !self.lost.contains(&entry.index)
    }

    /// The last entry before the first one that was lost before the node started.
    fn intact_until(&self) -> u64 {
        self.lost.difference(&self.lost_lately).next().map_or(self.log.len() as u64, |first| first.0 - 1)
    }
}

pub struct Cluster {
    pub nodes: BTreeMap<NodeId, Node>,
    pub network: Vec<Message>,
    pub blocked: BTreeSet<(NodeId, NodeId)>,
    pub now: Moment,
    /// A log of events, which the scripts compare.
    pub events: String,
    /// Every entry that any node has applied.
    pub committed: Vec<Entry>,
    /// A majority of the disks has held the entries up to here.
    on_majority: LogIndex,
    /// Reads in progress, each with the number of committed entries when it began.
    reads: BTreeMap<(NodeId, ReadId), usize>,
    leaders: BTreeMap<Term, (NodeId, InstanceId)>,
    settings: Settings,
    /// Nodes 1 to this one formed the cluster.
    founders: u32,
    /// Directories that a node has used before, the latest last.
    former: Vec<(NodeId, Node)>,
}

pub fn id(id: u32) -> NodeId {
    NodeId::new(id).unwrap()
}

/// A member with the data directory `instance`, if that is known.
pub fn member(id: NodeId, instance: Option<InstanceId>) -> Member {
    Member { id, instance, address: format!("node{id}").into() }
}

fn overwrite(log: &mut Vec<Entry>, entries: &[Entry]) {
    if let Some(first) = entries.first() {
        log.truncate(first.index.0 as usize - 1);
        log.extend_from_slice(entries);
    }
}

impl Cluster {
    /// Creates a cluster of `size` nodes with empty directories.
    pub fn new(size: u32, settings: Settings) -> Cluster {
        let mut cluster = Cluster {
            nodes: BTreeMap::new(),
            network: Vec::new(),
            blocked: BTreeSet::new(),
            now: Moment(1_000_000_000),
            events: String::new(),
            committed: Vec::new(),
            on_majority: LogIndex::ZERO,
            reads: BTreeMap::new(),
            leaders: BTreeMap::new(),
            settings,
            founders: size,
            former: Vec::new(),
        };
        for number in 1..=size {
            let node = cluster.empty_directory(id(number));
            cluster.nodes.insert(id(number), node);
        }
        for number in 1..=size {
            cluster.start(id(number));
        }
        cluster
    }

    /// An empty directory for `node`. Node 2 gets instance 2, and after a wipe an instance such as 102.
    fn empty_directory(&self, node: NodeId) -> Node {
        let replaced = if self.nodes.contains_key(&node) { 100 * (self.former.len() as u128 + 1) } else { 0 };
        Node {
            raft: None,
            instance: InstanceId(u128::from(node.get()) + replaced),
            joins: false,
            starts: 0,
            disk: Disk::default(),
            wal: VecDeque::new(),
            fetches: VecDeque::new(),
            reads_hang: false,
            refills: VecDeque::new(),
            log: Vec::new(),
            applied: Vec::new(),
            digest: 0,
            own_lease: None,
            ahead: Duration::ZERO,
            gains_percent: 0,
        }
    }

    /// The nodes that form the cluster.
    fn bootstrap(&self, known: bool) -> Members {
        let founder = |number: u32| member(id(number), known.then_some(InstanceId(u128::from(number))));
        Members::new(ClusterId(7), (1..=self.founders).map(founder).collect())
    }

    /// Starts `node` with an empty directory, so that it can join this cluster. Its id may have been that of another node.
    pub fn join(&mut self, node: NodeId) {
        if self.nodes.contains_key(&node) {
            self.wipe(node);
        } else {
            self.nodes.insert(node, self.empty_directory(node));
        }
        self.nodes.get_mut(&node).unwrap().joins = true;
        self.start_elsewhere(node);
    }

    /// Starts `node` as a new process with new links, so no message to its former directory arrives.
    fn start_elsewhere(&mut self, node: NodeId) {
        self.network.retain(|message| message.to != node);
        self.start(node);
    }

    /// Restarts `node` with the directory that it had before the current one.
    pub fn return_directory(&mut self, node: NodeId) {
        self.crash(node);
        let before = self.former.iter().rposition(|(id, _)| *id == node).expect("the node has had another directory");
        let current = self.nodes.get_mut(&node).unwrap();
        std::mem::swap(&mut self.former[before].1, current);
        self.start_elsewhere(node);
    }

    /// The directories that `node` has had before the current one.
    pub fn former_directories(&self, node: NodeId) -> Vec<InstanceId> {
        self.former.iter().filter(|(id, _)| *id == node).map(|(_, former)| former.instance).collect()
    }

    /// Restarts `node` with one of its former directories, which gets the messages that are in flight.
    pub fn mount(&mut self, node: NodeId, instance: InstanceId) {
        self.crash(node);
        let (_, former) = self.former.iter_mut().find(|(_, former)| former.instance == instance).expect("it is kept");
        std::mem::swap(former, self.nodes.get_mut(&node).unwrap());
        self.start(node);
    }

    pub fn start(&mut self, node: NodeId) {
        let bootstrap = match self.nodes[&node].joins {
            true => Members { learners: vec![member(node, None)], ..Members::new(ClusterId(0), Vec::new()) },
            false => self.bootstrap(false),
        };
        let settings = &self.settings;
        let state = self.nodes.get_mut(&node).unwrap();
        let config = Config {
            id: node,
            instance: state.instance,
            bootstrap,
            election_timeout_min: Duration::from_millis(150),
            election_timeout_max: ELECTION_TIMEOUT_MAX,
            heartbeat: HEARTBEAT,
            lease: state.own_lease.unwrap_or(settings.lease),
            promise_max: if settings.lease.is_some() { PROMISE_MAX } else { Duration::ZERO },
            persist_stall: Duration::from_secs(2),
            append_bytes_max: settings.append_bytes_max,
            window_bytes_max: settings.window_bytes_max,
            window_messages_max: settings.window_messages_max,
            log_memory_bytes_max: settings.log_memory_bytes_max,
            uncommitted_bytes_max: settings.uncommitted_bytes_max,
            seed: settings.seed + state.starts,
        };
        state.starts += 1;
        let recovered = recover(&state.disk, settings.log_memory_bytes_max);
        state.log = state.disk.log.clone();
        state.raft = Some(Raft::new(config, recovered, self.now + state.ahead));
    }

    /// Lets time pass on the test's clock and on every node's clock.
    pub fn pass(&mut self, time: Duration) {
        self.now = self.now + time;
        for node in self.nodes.values_mut() {
            node.ahead += time * node.gains_percent / 100;
        }
    }

    /// The time on a node's clock.
    pub fn clock(&self, node: NodeId) -> Moment {
        self.now + self.nodes[&node].ahead
    }

    /// The remaining time of a node's lease.
    pub fn lease(&self, node: NodeId) -> Option<Duration> {
        let applied = LogIndex(self.nodes[&node].applied.len() as u64);
        let until = self.raft(node)?.lease_until(applied)?;
        let now = self.clock(node);
        (now < until).then(|| until.since(now))
    }

    /// Cuts the node's power. Everything that is not durable is lost.
    pub fn crash(&mut self, node: NodeId) {
        let state = self.nodes.get_mut(&node).unwrap();
        state.raft = None;
        state.wal.clear();
        state.fetches.clear();
        state.refills.clear();
        state.disk.lost_lately.clear();
        state.applied.clear();
        state.digest = 0;
        self.reads.retain(|(reader, _), _| *reader != node);
    }

    /// Replaces the node's directory with an empty one. The node stays down.
    pub fn wipe(&mut self, node: NodeId) {
        self.crash(node);
        let empty = self.empty_directory(node);
        let former = self.nodes.insert(node, empty).expect("only a directory that exists can be wiped");
        self.former.push((node, former));
    }

    /// Gives a node that is down a log with these terms. The first entry names the members.
    pub fn write_disk(&mut self, node: NodeId, hard_state: HardState, terms: &[u64]) {
        let members = self.bootstrap(true).encode();
        let entry = |(position, term): (usize, &u64)| {
            let index = position as u64 + 1;
            let (kind, data) = match position {
                0 => (EntryKind::Members, members.clone()),
                _ => (EntryKind::Commands, Bytes::from(format!("e{index}t{term}"))),
            };
            Entry { index: LogIndex(index), term: Term(*term), kind, data }
        };
        let log: Vec<Entry> = terms.iter().enumerate().map(entry).collect();
        let mut disk = Disk { hard_state, ..Disk::default() };
        disk.append(&log);
        self.nodes.get_mut(&node).unwrap().disk = disk;
    }

    /// Makes the disk lose the content of these entries. The disk still knows their terms.
    pub fn lose(&mut self, node: NodeId, indexes: &[LogIndex]) {
        let disk = &mut self.nodes.get_mut(&node).unwrap().disk;
        let indexes: Vec<LogIndex> = indexes.iter().copied().filter(|at| at.0 as usize <= disk.log.len()).collect();
        if indexes.is_empty() {
            return;
        }
        disk.suspect = true;
        disk.lost.extend(&indexes);
        disk.lost_lately.extend(&indexes);
        let missing = indexes.iter().map(|index| missing_entry(disk, *index)).collect();
        self.step(node, Input::Disk(DiskEvent::Damaged { missing }));
    }

    /// Makes the disk of a node that is down lose the end of its log, including the terms.
    pub fn lose_end(&mut self, node: NodeId, entries: usize) {
        let state = self.nodes.get_mut(&node).unwrap();
        assert!(state.raft.is_none(), "only the log of a node that is down can lose its end");
        let kept = state.disk.log.len().saturating_sub(entries);
        state.disk.log.truncate(kept);
        state.disk.lost.split_off(&LogIndex(kept as u64 + 1));
        (state.disk.suspect, state.disk.end_uncertain) = (true, true);
    }

    /// Writes back the oldest offered entry if the disk has lost it. Returns false if no entry is offered.
    pub fn repair(&mut self, node: NodeId) -> bool {
        let state = self.nodes.get_mut(&node).unwrap();
        let Some(entry) = state.refills.pop_front() else { return false };
        let lost = state.disk.lost.contains(&entry.index);
        let is_it = lost && state.disk.log.get(entry.index.0 as usize - 1) == Some(&entry);
        if is_it {
            state.disk.lost.remove(&entry.index);
        }
        // An entry that is no longer lost was written again by the wal.
        let is_there = is_it || !lost;
        let (done, refused) = if is_there { (vec![entry.index], vec![]) } else { (vec![], vec![entry.index]) };
        self.step(node, Input::Disk(DiskEvent::Repaired { done, refused }));
        true
    }

    /// The last committed entry that names the members, and these members. `None` before the cluster has formed.
    pub fn members(&self) -> Option<(LogIndex, Members)> {
        let named = self.committed.iter().rfind(|entry| entry.kind == EntryKind::Members)?;
        Some((named.index, Members::decode(&named.data).unwrap()))
    }

    /// The members after the last committed entry, and those of all later entries that may still be committed.
    pub fn possible_members(&self) -> Vec<Members> {
        let (committed, members) = self.members().unwrap_or((LogIndex::ZERO, self.bootstrap(false)));
        let is_later = |entry: &&Entry| entry.index > committed && entry.kind == EntryKind::Members;
        let later = self.nodes.values().flat_map(|node| node.log.iter().filter(is_later));
        std::iter::once(members).chain(later.map(|entry| Members::decode(&entry.data).unwrap())).collect()
    }

    /// Whether `node` is a member, or an entry that makes it one may still be committed.
    pub fn may_be_member(&self, node: NodeId) -> bool {
        self.possible_members().iter().any(|members| members.get(node).is_some())
    }

    pub fn raft(&self, node: NodeId) -> Option<&Raft> {
        self.nodes.get(&node)?.raft.as_ref()
    }

    pub fn up(&self) -> Vec<NodeId> {
        self.nodes.iter().filter(|(_, node)| node.raft.is_some()).map(|(id, _)| *id).collect()
    }

    pub fn leaders(&self) -> Vec<NodeId> {
        let leads = |id: &NodeId| self.raft(*id).is_some_and(|raft| raft.view().role == Role::Leader);
        self.up().into_iter().filter(leads).collect()
    }

    pub fn step(&mut self, node: NodeId, input: Input) {
        let Some(now) = self.nodes.contains_key(&node).then(|| self.clock(node)) else { return };
        let Some(raft) = self.nodes.get_mut(&node).and_then(|state| state.raft.as_mut()) else { return };
        let mut out = Outputs::default();
        raft.step(now, input, &mut out);
        assert_eq!(out.conflict, None, "two histories exist at node {node}");
        self.take(node, out);
    }

    pub fn tick(&mut self, node: NodeId) {
        self.step(node, Input::Tick);
    }

    /// Lets time pass with regular ticks for `nodes`, so that they are not stalled. The other nodes get no ticks.
    pub fn pass_awake(&mut self, nodes: &[NodeId], time: Duration) {
        let mut left = time;
        loop {
            let step = if left > HEARTBEAT { HEARTBEAT } else { left };
            self.pass(step);
            nodes.iter().for_each(|node| self.tick(*node));
            left -= step;
            if left.is_zero() {
                return;
            }
        }
    }

    pub fn propose(&mut self, node: NodeId, data: &str) {
        self.step(node, Input::Propose { kind: EntryKind::Commands, data: Bytes::from(data.to_string()) });
    }

    pub fn change(&mut self, node: NodeId, wanted: Members) {
        self.step(node, Input::ChangeMembers(Arc::new(wanted)));
    }

    pub fn read(&mut self, node: NodeId, read: u64) {
        self.reads.insert((node, ReadId(read)), self.committed.len());
        self.step(node, Input::Read { id: ReadId(read) });
    }

    pub fn read_here(&mut self, node: NodeId, read: u64) {
        self.reads.insert((node, ReadId(read)), self.committed.len());
        self.step(node, Input::ReadHere { id: ReadId(read) });
    }

    /// Delivers the message at `position` in the network. A blocked link loses it.
    pub fn deliver(&mut self, position: usize) {
        let message = self.network.remove(position);
        if !self.blocked.contains(&(message.from, message.to)) {
            self.step(message.to, Input::Message(message));
        }
    }

    /// Flips a bit in the memory of the node's state machine.
    pub fn flip(&mut self, node: NodeId) {
        self.nodes.get_mut(&node).unwrap().digest ^= 1;
    }

    /// Makes the oldest batch of a node durable. Returns false if there is none.
    pub fn persist(&mut self, node: NodeId) -> bool {
        let state = self.nodes.get_mut(&node).unwrap();
        let Some(batch) = state.wal.pop_front() else { return false };
        state.disk.hard_state = batch.hard_state.unwrap_or(state.disk.hard_state);
        state.disk.append(&batch.entries);
        for message in batch.messages {
            self.send(node, message);
        }
        self.step(node, Input::Disk(DiskEvent::Persisted { seq: batch.seq }));
        true
    }

    /// Answers the oldest fetch of a node with at most `count` entries. With 0, the read fails for now.
    pub fn fetch(&mut self, node: NodeId, count: usize) -> bool {
        let state = self.nodes.get_mut(&node).unwrap();
        if state.reads_hang {
            return false;
        }
        let Some(Fetch { lo, hi }) = state.fetches.pop_front() else { return false };
        let end = (hi.0 as usize).min(state.disk.log.len());
        let entries = state.disk.log.get(lo.0 as usize - 1..end).unwrap_or_default();
        let lost = &state.disk.lost;
        let entries = entries.iter().take_while(|entry| !lost.contains(&entry.index)).take(count).cloned().collect();
        self.step(node, Input::Disk(DiskEvent::Fetched { lo, entries }));
        true
    }

    fn take(&mut self, node: NodeId, out: Outputs) {
        let state = self.nodes.get_mut(&node).unwrap();
        for persist in &out.persists {
            overwrite(&mut state.log, &persist.entries);
        }
        state.wal.extend(out.persists);
        let view = state.raft.as_ref().expect("it has just made a step").view();
        // A leader without state looks like a candidate.
        if matches!(view.role, Role::Leader | Role::Candidate) {
            self.check_majority(node, view.commit);
        }
        let state = self.nodes.get_mut(&node).unwrap();
        for fetch in out.fetches {
            assert!(fetch.hi >= fetch.lo && fetch.hi.0 as usize <= state.disk.log.len(), "{node}: {fetch:?}");
            writeln!(self.events, "{node} fetches {}..{}", fetch.lo, fetch.hi).unwrap();
            state.fetches.push_back(fetch);
        }
        if let Some(from) = out.truncated_from {
            self.event(format!("{node} truncates from {from}"));
        }
        for change in out.role_changes {
            let leader = change.leader.map_or("none".to_string(), |leader| leader.to_string());
            let (role, term, why) = (change.role.as_str(), change.term, change.why);
            self.event(format!("{node} {role} term={term} leader={leader}: {why}"));
            if change.role == Role::Leader {
                self.check_leader(node, term);
            }
        }
        if let Some(proposed) = out.proposed {
            self.event(match proposed {
                Ok(proposed) => format!("{node} proposes {}@{}", proposed.index, proposed.term),
                Err(refused) => format!("{node} refuses: {refused:?}"),
            });
        }
        let state = self.nodes.get_mut(&node).unwrap();
        state.refills.extend(out.refilled);
        if out.cleared {
            assert_eq!(state.disk.lost.first(), None, "node {node} is intact again, but its disk lacks an entry");
            (state.disk.suspect, state.disk.end_uncertain) = (false, false);
            self.event(format!("{node} is intact again"));
        }
        for message in out.send {
            self.send(node, message);
        }
        for entry in out.committed {
            self.check_committed(node, entry);
        }
        for read in out.reads_failed {
            self.event(format!("{node} read {} failed", read.0));
            self.reads.remove(&(node, read));
        }
        for read in out.reads_ready {
            self.event(format!("{node} read {} at {}", read.id.0, read.index));
            let known = self.reads.remove(&(node, read.id)).expect("a read is answered once");
            assert!(read.index.0 as usize >= known, "{node} reads at {}, but {known} was committed", read.index);
        }
    }

    fn event(&mut self, event: String) {
        writeln!(self.events, "{event}").unwrap();
    }

    fn send(&mut self, node: NodeId, message: Message) {
        let disk = &self.nodes[&node].disk;
        let holds = match message.body {
            Body::Vote { .. } => remembers(disk, message.term, node),
            Body::VoteReply { granted: true, .. } => remembers(disk, message.term, message.to),
            Body::AppendAccepted { matched, .. } => {
                disk.hard_state.term >= message.term && disk.intact_until() >= matched.0
            }
            _ => true,
        };
        assert!(holds, "node {node} makes a promise that its disk does not keep: {}", describe(&message));
        self.network.push(message);
    }

    fn check_leader(&mut self, node: NodeId, term: Term) {
        let directory = (node, self.nodes[&node].instance);
        if let Some(leader) = self.leaders.insert(term, directory) {
            assert_eq!(leader, directory, "term {term} has two leaders");
            return; // it goes on after a transfer in vain
        }
        let log = &self.nodes[&node].log;
        let complete = log.len() >= self.committed.len() && log[..self.committed.len()] == self.committed[..];
        assert!(complete, "node {node} leads term {term} without a committed entry");
        for other in self.up().into_iter().filter(|other| *other != node) {
            let lease = self.lease(other);
            assert!(lease.is_none(), "node {node} leads term {term}, but node {other} still has a lease for {lease:?}");
        }
    }

    fn check_committed(&mut self, node: NodeId, entry: Entry) {
        self.event(format!("{node} applies {}", describe_entry(&entry)));
        let position = entry.index.0 as usize - 1;
        let state = self.nodes.get_mut(&node).unwrap();
        assert_eq!(position, state.applied.len(), "node {node} applies {} out of order", entry.index);
        state.applied.push(entry.clone());
        state.digest = state.digest.wrapping_mul(31).wrapping_add(entry.index.0 + entry.data.len() as u64);
        let digest = StateDigest { index: entry.index, digest: state.digest };
        state.raft.iter_mut().for_each(|raft| raft.note_applied(digest));
        if position == self.committed.len() {
            self.check_majority(node, entry.index);
            self.committed.push(entry);
        } else {
            assert_eq!(self.committed[position], entry, "node {node} applies a different entry {}", entry.index);
        }
    }

    /// Checks that majorities of the disks have held the entries up to `commit`, according to the members that `node` knows.
    fn check_majority(&mut self, node: NodeId, commit: LogIndex) {
        if commit <= self.on_majority {
            return;
        }
        let members = self.raft(node).expect("it has just made a step").view().members;
        for entry in &self.nodes[&node].log[self.on_majority.0 as usize..commit.0 as usize] {
            for set in [&members.voters, &members.outgoing].into_iter().filter(|set| !set.is_empty()) {
                let holders = set.iter().filter(|member| self.has_held(member, entry)).count();
                let of = describe_set(set);
                assert!(holders > set.len() / 2, "{} is committed, but only on {holders} disks of {of}", entry.index);
            }
        }
        self.on_majority = commit;
    }

    /// Whether the directory that counts for `member` has ever held the entry durably.
    fn has_held(&self, member: &Member, entry: &Entry) -> bool {
        let mut directories = self.nodes.values().chain(self.former.iter().map(|(_, node)| node));
        let own = directories.find(|node| Some(node.instance) == member.instance);
        own.is_some_and(|node| node.disk.ever.contains(&(entry.index, entry.term)))
    }

    /// Delivers all messages and completes all disk requests, except on `hung` disks, until nothing is left to do.
    pub fn settle(&mut self, hung: &BTreeSet<NodeId>) {
        for _ in 0..10_000 {
            let mut busy = false;
            while !self.network.is_empty() {
                self.deliver(0);
                busy = true;
            }
            for node in self.up() {
                let free = !hung.contains(&node);
                busy |= (free && self.persist(node)) | self.fetch(node, 3) | self.repair(node);
            }
            if !busy {
                return;
            }
        }
        panic!("it never settles:\n{}", self.network.iter().take(20).map(describe).collect::<Vec<_>>().join("\n"));
    }

    /// Lets `time` pass in steps of 10 ms. After each step all nodes get a tick, and the cluster settles.
    pub fn run(&mut self, time: Duration, hung: &BTreeSet<NodeId>) {
        let end = self.now + time;
        while self.now < end {
            self.pass(Duration::from_millis(10));
            for node in self.up() {
                self.tick(node);
            }
            self.settle(hung);
        }
    }
}

/// Whether a disk has the vote for `candidate` in `term`, or a later term.
fn remembers(disk: &Disk, term: Term, candidate: NodeId) -> bool {
    let HardState { term: durable, vote } = disk.hard_state;
    durable > term || (durable == term && vote == Some(candidate))
}

fn recover(disk: &Disk, memory_bytes_max: usize) -> Recovered {
    let missing = disk.lost.iter().map(|index| missing_entry(disk, *index)).collect();
    let damage = LogDamage { suspect: disk.suspect, end_uncertain: disk.end_uncertain, missing };
    let mut recovered = Recovered { hard_state: disk.hard_state, damage, ..Recovered::default() };
    let mut tail = LogTail { last_index: LogIndex(disk.log.len() as u64), ..LogTail::default() };
    for entry in &disk.log {
        if tail.term_runs.last().is_none_or(|(_, term)| *term != entry.term) {
            tail.term_runs.push((entry.index, entry.term));
        }
        if entry.kind == EntryKind::Members && !disk.lost.contains(&entry.index) {
            recovered.members.push((entry.index, Arc::new(Members::decode(&entry.data).unwrap())));
        }
    }
    let mut bytes = 0;
    let fits = |entry: &&Entry| {
        bytes += entry.cost_bytes();
        bytes <= memory_bytes_max && !disk.lost.contains(&entry.index)
    };
    tail.entries = disk.log.iter().rev().take_while(fits).cloned().collect();
    tail.entries.reverse();
    recovered.log = tail;
    recovered
}

fn missing_entry(disk: &Disk, index: LogIndex) -> MissingEntry {
    MissingEntry { index, term: disk.log[index.0 as usize - 1].term, checksum: None }
}
