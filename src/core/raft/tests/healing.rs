//! Measures how much a leader sends to a follower after a cut of their link.
//!
//! As on real links, messages keep their order, except that control messages overtake appends. During a cut, the link
//! holds messages back or loses them. Held messages, and later their answers, arrive together after the cut.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use raftkv_base::{Entry, NodeId, Random};
use raftkv_raft::{Body, Input, Message};

use crate::cluster::{Cluster, Settings, id};

const SEEDS: u64 = 300;
const STEP: Duration = Duration::from_millis(10);

type Link = (NodeId, NodeId);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cut {
    /// Messages arrive when the cut ends.
    Held,
    /// Messages are lost, and neither node is told.
    Lost,
    /// Messages are lost. Both nodes get repeated `LinkDown` events, as after failed attempts to connect.
    Broken,
}

struct Run {
    cluster: Cluster,
    random: Random,
    links: BTreeMap<Link, VecDeque<Message>>,
    cut: BTreeSet<Link>,
    kind: Cut,
    /// The follower's disk completes its batches only in every n-th step.
    persist_steps: u64,
    steps: u64,
    /// Bytes of entries that the leader has sent to the follower.
    sent: usize,
}

fn leader() -> NodeId {
    id(1)
}

fn follower() -> NodeId {
    id(2)
}

fn cost(entries: &[Entry]) -> usize {
    entries.iter().map(Entry::cost_bytes).sum()
}

fn is_data(message: &Message) -> bool {
    matches!(message.body, Body::Append { .. } | Body::Refilled { .. })
}

impl Run {
    fn new(seed: u64) -> Run {
        let mut random = Random::new(seed);
        let mut size = |low: u64, high: u64| (low + random.below(high - low)) as usize;
        let settings = Settings {
            append_bytes_max: size(200, 40_000),
            window_bytes_max: size(2000, 40_000),
            window_messages_max: size(4, 64),
            log_memory_bytes_max: size(2000, 400_000),
            uncommitted_bytes_max: 1_000_000,
            seed,
            ..Settings::default()
        };
        let mut cluster = Cluster::new(3, settings);
        cluster.pass_awake(&[leader()], Duration::from_millis(300));
        cluster.settle(&BTreeSet::new());
        assert_eq!(cluster.leaders(), [leader()], "seed {seed}");
        let kind = [Cut::Held, Cut::Lost, Cut::Broken][random.below(3) as usize];
        let persist_steps = [1, 1, 2, 8][random.below(4) as usize];
        let (links, cut) = (BTreeMap::new(), BTreeSet::new());
        Run { cluster, random, links, cut, kind, persist_steps, steps: 0, sent: 0 }
    }

    /// Simulates 10 ms: clients write up to `writes` times, and every link that is not cut delivers its messages.
    fn step(&mut self, writes: u64) {
        self.steps += 1;
        for _ in 0..self.random.below(writes + 1) {
            let length = self.random.below(300) as usize;
            self.cluster.propose(leader(), &"x".repeat(length));
        }
        self.cluster.pass(STEP);
        for node in self.cluster.up() {
            self.cluster.tick(node);
        }
        if self.kind == Cut::Broken && self.steps.is_multiple_of(5) {
            for (node, peer) in self.cut.clone() {
                self.cluster.step(node, Input::LinkDown { peer });
            }
        }
        // Several round trips fit into a step.
        for _ in 0..4 {
            self.queue_sent();
            self.deliver();
            for node in self.cluster.up() {
                self.cluster.fetch(node, 10);
                while (node != follower() || self.steps.is_multiple_of(self.persist_steps))
                    && self.cluster.persist(node)
                {}
            }
        }
    }

    fn queue_sent(&mut self) {
        for message in std::mem::take(&mut self.cluster.network) {
            let link = (message.from, message.to);
            if let (true, Body::Append { entries, .. }) = (link == (leader(), follower()), &message.body) {
                self.sent += cost(entries);
            }
            if self.kind == Cut::Held || !self.cut.contains(&link) {
                self.links.entry(link).or_default().push_back(message);
            }
        }
    }

    fn deliver(&mut self) {
        for (link, queue) in &mut self.links {
            if self.cut.contains(link) {
                continue;
            }
            let (data, control): (Vec<_>, Vec<_>) = std::mem::take(queue).into_iter().partition(is_data);
            self.cluster.network.extend(control.into_iter().chain(data));
        }
        for message in std::mem::take(&mut self.cluster.network) {
            self.cluster.step(message.to, Input::Message(message));
        }
    }

    /// Bytes of entries that the follower lacks.
    fn missing(&self) -> usize {
        let nodes = &self.cluster.nodes;
        cost(&nodes[&leader()].log[nodes[&follower()].log.len()..])
    }
}

/// The bytes that the leader sent after the cut, and the most that it may send.
fn sent_after_a_cut(seed: u64) -> (usize, usize) {
    let mut run = Run::new(seed);
    (0..20).for_each(|_| run.step(3));
    let both = [(leader(), follower()), (follower(), leader())];
    run.cut = match run.random.below(3) {
        0 => BTreeSet::from([both[0]]),
        1 => BTreeSet::from([both[1]]),
        _ => BTreeSet::from(both),
    };
    let described = format!("seed {seed}, {:?} {:?}", run.kind, run.cut);
    let cut_at = run.cluster.nodes[&leader()].log.len();
    (0..10 + run.random.below(150)).for_each(|_| run.step(3));
    // The leader may not know that entries have arrived. So all entries since the cut count as missing.
    let missed = run.missing().max(cost(&run.cluster.nodes[&leader()].log[cut_at..]));
    run.cut.clear();
    let (sent, length) = (run.sent, run.cluster.nodes[&leader()].log.len());
    (0..200).for_each(|step| run.step(u64::from(step % 10 == 0)));
    let new = cost(&run.cluster.nodes[&leader()].log[length..]);
    assert_eq!(run.cluster.leaders(), [leader()], "{described}: the leader changed");
    assert!(run.missing() < 1000, "{described}: the follower lacks {} bytes", run.missing());
    (run.sent - sent, 2 * missed + new)
}

#[test]
fn after_a_cut_the_leader_sends_at_most_twice_the_missing_entries() {
    let mut worst = (0, 0.0);
    for seed in 0..SEEDS {
        let (sent, allowed) = sent_after_a_cut(seed);
        let share = sent as f64 / allowed as f64;
        if share > worst.1 {
            worst = (seed, share);
        }
    }
    println!("worst seed {}: the leader sent {:.2} of the allowed bytes", worst.0, worst.1);
    assert!(worst.1 <= 1.0, "seed {}: the leader sent {:.1} times the allowed bytes", worst.0, worst.1);
}
