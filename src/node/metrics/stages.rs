//! The time that requests spend in each stage of a node.
//!
//! Each stage has a histogram, which one thread writes. The net thread reads all of them when a client asks. Measuring
//! must not slow down requests. So there are no locks, and each turn of a thread reads the clock a few times at most,
//! not once for each request. Some stages need no reading of their own: they use the start time of a turn.
//!
//! | stage | measured by | the clock is read |
//! |---|---|---|
//! | decode | net | once for every few connections that deliver requests in a turn |
//! | inbox wait | consensus | never: the stage ends at the start of the turn that takes the request |
//! | append to durable | consensus | never: from the start of a turn to the start of a later one |
//! | fsync | wal | before the write of each batch, and after its fsync |
//! | send to ack | consensus | never: from the start of a turn to the start of a later one |
//! | commit to apply | consensus | after each turn that has applied entries |
//! | apply to reply | net | after each turn that has written answers |
//!
//! Each event loop has histograms of its own for the two stages of "net". A reader sees the sums.
//!
//! While the leader holds a lease, its net thread answers reads itself. These reads pass through none of the stages and
//! are not counted.
//!
//! Requests that one turn handles share a reading of the clock. So a short stage may include the time that the turn
//! spent on other clients. "append to durable" and "send to ack" include the rest of the turn in which they begin.
//! "send to ack" also includes the time in the net thread. "apply to reply" begins when "commit to apply" ends.
//!
//! With 64 clients, the rate is the same with and without these measurements.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::time::Duration;

use parking_lot::Mutex;
use raftkv_api::{Latency, StageLatency};
use raftkv_base::limits::{CLUSTER_MEMBERS_MAX, LATENCY_PERIOD};
use raftkv_base::{Members, Moment, NodeId, Stage};

use super::bucket_histogram::{BucketHistogram, FSYNC_BOUNDS_US};
use super::client_latency::ClientLatency;
use super::histogram::{Buckets, Histogram, Summed};
use super::slow::Recorder;

/// The stages that each event loop measures.
const OF_LOOPS: [Stage; 2] = [Stage::Decode, Stage::ApplyToReply];

/// The histograms of one event loop, in the order of [`OF_LOOPS`].
pub type LoopHistograms = [Arc<Histogram>; OF_LOOPS.len()];

#[derive(Debug)]
pub struct Stages {
    clock: fn() -> Moment,
    /// One histogram for each stage. The one of [`Stage::SendToAck`] stays empty.
    own: [Histogram; Stage::ALL.len()],
    /// For each stage, the histograms of the event loops.
    of_loops: Mutex<[Vec<Arc<Histogram>>; Stage::ALL.len()]>,
    /// One histogram for each follower that has acknowledged an append since the start.
    acks: [PeerAcks; CLUSTER_MEMBERS_MAX],
    /// [`Stage::Fsync`] in etcd's buckets.
    pub fsyncs: BucketHistogram,
    pub recorder: Recorder,
    pub client_latency: ClientLatency,
}

#[derive(Debug, Default)]
struct PeerAcks {
    /// The id of the follower, or 0 while the slot is free.
    peer: AtomicU32,
    /// The time of its last acknowledgement.
    last_ns: AtomicU64,
    histogram: Histogram,
}

impl Stages {
    /// `clock` must never go back, and must show the same time to all threads.
    pub fn new(clock: fn() -> Moment) -> Stages {
        Stages {
            clock,
            own: Default::default(),
            of_loops: Mutex::default(),
            acks: Default::default(),
            fsyncs: BucketHistogram::new(&FSYNC_BOUNDS_US),
            recorder: Recorder::default(),
            client_latency: ClientLatency::default(),
        }
    }

    pub fn now(&self) -> Moment {
        (self.clock)()
    }

    /// The clock alone, for code that can't use this type.
    pub fn clock(&self) -> fn() -> Moment {
        self.clock
    }

    /// Records that `times` requests, entries or batches took this long. Only the thread that measures the stage may
    /// call this.
    pub fn record(&self, stage: Stage, now: Moment, took: Duration, times: u64) {
        self.own[slot_of(stage)].record(now, took, times);
    }

    /// The histograms for one more event loop, which alone writes them.
    pub fn add_loop(&self) -> LoopHistograms {
        OF_LOOPS.map(|stage| {
            let histogram = Arc::<Histogram>::default();
            self.of_loops.lock()[slot_of(stage)].push(Arc::clone(&histogram));
            histogram
        })
    }

    /// Records how long `peer` took to acknowledge an append. Only the consensus thread may call this. It measures
    /// [`CLUSTER_MEMBERS_MAX`] peers at a time.
    pub fn record_ack(&self, peer: NodeId, now: Moment, took: Duration) {
        let known = self.acks.iter().find(|acks| acks.peer.load(Relaxed) == peer.get());
        if let Some(acks) = known.or_else(|| self.take_slot(peer, now)) {
            acks.last_ns.store(now.0, Relaxed);
            acks.histogram.record(now, took, 1);
        }
    }

    /// Takes a free slot, or that of the follower that has been silent longest. So removed members keep no slot.
    fn take_slot(&self, peer: NodeId, now: Moment) -> Option<&PeerAcks> {
        let is_available = |acks: &&PeerAcks| {
            acks.peer.load(Relaxed) == 0 || now.since(Moment(acks.last_ns.load(Relaxed))) >= LATENCY_PERIOD
        };
        let acks = self.acks.iter().filter(is_available).min_by_key(|acks| acks.last_ns.load(Relaxed))?;
        acks.histogram.clear();
        acks.peer.store(peer.get(), Relaxed);
        Some(acks)
    }

    /// The answer to a client. `id`: this node.
    pub fn latency(&self, id: NodeId) -> Latency {
        let now = self.now();
        let said = |(stage, peer, histogram): (_, _, Summed<'_>)| StageLatency {
            stage,
            peer,
            lately: histogram.lately(now),
            total: histogram.total(),
        };
        let of_loops = self.of_loops.lock().clone();
        Latency { id, stages: self.histograms(&of_loops).map(said).collect() }
    }

    /// Leaves out the followers that are no `members` any more.
    pub fn buckets(&self, members: &Members) -> impl Iterator<Item = (Stage, Option<NodeId>, Buckets)> {
        let of_loops = self.of_loops.lock().clone();
        let current = self.histograms(&of_loops).filter(|(_, peer, _)| is_current(*peer, members));
        current.map(|(stage, peer, histogram)| (stage, peer, histogram.buckets())).collect::<Vec<_>>().into_iter()
    }

    /// In the order of the stages, and then of the followers.
    fn histograms<'a>(
        &'a self,
        of_loops: &'a [Vec<Arc<Histogram>>],
    ) -> impl Iterator<Item = (Stage, Option<NodeId>, Summed<'a>)> {
        let own = Stage::ALL
            .into_iter()
            .filter(|stage| *stage != Stage::SendToAck)
            .map(|stage| (stage, None, Summed(&self.own[slot_of(stage)], &of_loops[slot_of(stage)])));
        let acks = self.acks.iter().filter_map(|acks| {
            Some((Stage::SendToAck, Some(NodeId::new(acks.peer.load(Relaxed))?), acks.histogram.alone()))
        });
        let mut all: Vec<_> = own.chain(acks).collect();
        all.sort_by_key(|(stage, peer, _)| (*stage, *peer));
        all.into_iter()
    }
}

/// Whether the figures about `peer` still describe a member. `None` stands for this node's own stages.
pub(super) fn is_current(peer: Option<NodeId>, members: &Members) -> bool {
    peer.is_none_or(|peer| members.get(peer).is_some())
}

fn slot_of(stage: Stage) -> usize {
    stage as usize - 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u32) -> NodeId {
        NodeId::new(id).unwrap()
    }

    #[test]
    fn each_stage_and_each_follower_has_figures_of_its_own() {
        let now = Moment(LATENCY_PERIOD.as_nanos() as u64 * 9);
        let stages = Stages::new(|| Moment(LATENCY_PERIOD.as_nanos() as u64 * 9));
        for (times, stage) in (1..).zip(Stage::ALL).filter(|(_, stage)| *stage != Stage::SendToAck) {
            stages.record(stage, now, Duration::from_micros(times), times);
        }
        for (peer, millis) in [(3, 30), (2, 20), (3, 31)] {
            stages.record_ack(node(peer), now, Duration::from_millis(millis));
        }
        let Latency { id, stages } = stages.latency(node(1));
        let said: Vec<_> = stages.iter().map(|said| (said.stage, said.peer, said.total.count)).collect();
        assert_eq!(id, node(1));
        assert_eq!(
            said,
            [
                (Stage::Decode, None, 1),
                (Stage::InboxWait, None, 2),
                (Stage::AppendToDurable, None, 3),
                (Stage::Fsync, None, 4),
                (Stage::SendToAck, Some(node(2)), 1),
                (Stage::SendToAck, Some(node(3)), 2),
                (Stage::CommitToApply, None, 6),
                (Stage::ApplyToReply, None, 7),
            ]
        );
        assert_eq!(stages[5].total.max, Duration::from_millis(31));
        assert!(stages.iter().all(|said| said.lately == said.total));
    }

    #[test]
    fn a_new_follower_takes_the_slot_of_a_silent_follower_without_its_figures() {
        let stages = Stages::new(|| Moment(1));
        let most = CLUSTER_MEMBERS_MAX as u32;
        (1..=most).for_each(|peer| stages.record_ack(node(peer), Moment(1), Duration::from_millis(1)));
        (2..=most + 1)
            .for_each(|peer| stages.record_ack(node(peer), Moment(1) + LATENCY_PERIOD, Duration::from_millis(1)));
        let acks =
            stages.latency(node(1)).stages.into_iter().filter_map(|said| Some((said.peer?.get(), said.total.count)));
        assert_eq!(
            acks.collect::<Vec<_>>(),
            (2..=most).map(|peer| (peer, 2)).chain([(most + 1, 1)]).collect::<Vec<_>>()
        );
    }

    #[test]
    fn followers_beyond_the_bound_are_left_out() {
        let stages = Stages::new(|| Moment(1));
        let most = CLUSTER_MEMBERS_MAX as u32;
        (1..=most + 3).for_each(|peer| stages.record_ack(node(peer), Moment(1), Duration::from_millis(1)));
        let acks = stages.latency(node(1)).stages.into_iter().filter_map(|said| said.peer);
        assert_eq!(acks.collect::<Vec<_>>(), (1..=most).map(node).collect::<Vec<_>>());
    }
}
