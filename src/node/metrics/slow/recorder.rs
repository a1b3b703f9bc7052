//! The incidents and sightings that the threads of a node share, in bounded memory.
//!
//! While nothing is slow, no request takes the lock. A holder of the lock only copies bounded data.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;
use raftkv_api::incident::{Incident, IncidentKind, NOTE_INCIDENTS_MAX};
use raftkv_api::{Cause, Timeline};
use raftkv_base::{Moment, NodeId};

use super::threshold::THRESHOLD_MIN;
use super::{Evidence, LARGE_BYTES, RequestTiming};

/// The incidents of all nodes together. A new one displaces the oldest.
const INCIDENTS_MAX: usize = 4096;
/// A lasting incident grows in place, if it is among this many last ones.
const MERGED_INCIDENTS_MAX: usize = 16;
/// Most sightings without a final cause. Further slow requests only raise the counters.
const UNSETTLED_MAX: usize = 256;
/// The same for requests that have waited for admission. They have their own bound, so that they hide no other request.
const QUEUED_MAX: usize = 32;
/// From this many sightings on, requests beside bulk work count as queued. A flood that fits the window never waits for admission.
const BESIDE_BULK_WORK_MAX: usize = 32;
/// The queued requests of one client share a sighting if they end within the same period of this length.
const QUEUED_PERIOD_NS: u64 = 1_000_000_000;
/// An incident of less than half of the threshold is no main cause by itself, so nobody notes it. The upper bound lets
/// nodes with different thresholds explain each other's requests.
const INCIDENT_MIN_NS: (u64, u64) = (1_000_000, 10_000_000);

#[derive(Debug)]
pub struct Recorder {
    threshold_ns: AtomicU64,
    incident_min_ns: AtomicU64,
    /// The duration of the last write of a client, or 0.
    last_write_ns: AtomicU64,
    /// The start and the end of the last fsync.
    last_fsync: [AtomicU64; 2],
    /// The last time at which a loop has admitted a request behind bulk work, or 0.
    bulk_work_at: AtomicU64,
    /// Slow requests by their cause.
    counts: [AtomicU64; Cause::ALL.len()],
    recorded: Mutex<Recorded>,
}

#[derive(Debug, Default)]
struct Recorded {
    /// Each incident with its peer, or with `None` for this node. All times are on this node's clock.
    incidents: VecDeque<(Option<NodeId>, Incident)>,
    /// The incidents of this node that its peers don't know yet.
    unreported: Vec<Incident>,
    reporting_peers: BTreeMap<NodeId, Moment>,
    /// The last scheduling delay that each peer has reported.
    scheduling_delays: BTreeMap<NodeId, Duration>,
    unsettled: Vec<Unsettled>,
    /// The unsettled sightings of requests that have waited for admission.
    queued: Vec<Unsettled>,
    timings: u64,
    /// The part of consensus in each traced request whose answer is on its way to the net thread.
    timelines: BTreeMap<u32, Timeline>,
}

#[derive(Clone, Copy, Debug)]
pub struct Unsettled {
    pub number: u64,
    pub timing: RequestTiming,
    /// The number of slow requests that get this sighting's cause in the counters.
    pub weight: u64,
}

impl Default for Recorder {
    fn default() -> Recorder {
        let recorder = Recorder {
            threshold_ns: AtomicU64::default(),
            incident_min_ns: AtomicU64::default(),
            last_write_ns: AtomicU64::default(),
            last_fsync: Default::default(),
            bulk_work_at: AtomicU64::default(),
            counts: Default::default(),
            recorded: Mutex::default(),
        };
        recorder.set_threshold(THRESHOLD_MIN);
        recorder
    }
}

impl Recorder {
    // ---- the threshold -------------------------------------------------------------------------------------

    pub fn threshold(&self) -> Duration {
        Duration::from_nanos(self.threshold_ns.load(Relaxed))
    }

    pub fn set_threshold(&self, threshold: Duration) {
        let nanos = u64::try_from(threshold.as_nanos()).unwrap_or(u64::MAX);
        self.threshold_ns.store(nanos, Relaxed);
        self.incident_min_ns.store((nanos / 2).clamp(INCIDENT_MIN_NS.0, INCIDENT_MIN_NS.1), Relaxed);
    }

    pub fn take_last_write(&self) -> Option<Duration> {
        Some(self.last_write_ns.swap(0, Relaxed)).filter(|nanos| *nanos > 0).map(Duration::from_nanos)
    }

    // ---- incidents -----------------------------------------------------------------------------------------

    #[inline]
    pub fn is_long(&self, from: Moment, to: Moment) -> bool {
        to.0.saturating_sub(from.0) >= self.incident_min_ns.load(Relaxed)
    }

    #[inline]
    pub fn note_if_long(&self, incident: Incident) {
        if self.is_long(incident.from, incident.to) {
            self.note(incident);
        }
    }

    #[cold]
    pub fn note(&self, incident: Incident) {
        let mut recorded = self.recorded.lock();
        recorded.add(None, incident);
        // Each node judges an election by its own knowledge of the leader.
        if incident.kind != IncidentKind::Election
            && !recorded.unreported.iter_mut().any(|earlier| extend(earlier, &incident))
            && recorded.unreported.len() < NOTE_INCIDENTS_MAX
        {
            recorded.unreported.push(incident);
        }
    }

    /// The old leader still leads, so the time without it since `from` was no election.
    pub fn withdraw_election(&self, from: Moment) {
        let is_withdrawn = |incident: &Incident| incident.kind == IncidentKind::Election && incident.from >= from;
        self.recorded.lock().incidents.retain(|(_, incident)| !is_withdrawn(incident));
    }

    /// Only the wal thread may call this.
    #[inline]
    pub fn on_fsync(&self, from: Moment, to: Moment) {
        self.last_fsync[0].store(from.0, Relaxed);
        self.last_fsync[1].store(to.0, Relaxed);
        self.note_if_long(Incident::new(IncidentKind::Fsync, from, to));
    }

    /// The start and the end may belong to different fsyncs. The start is then after the end.
    pub fn last_fsync(&self) -> (Moment, Moment) {
        (Moment(self.last_fsync[0].load(Relaxed)), Moment(self.last_fsync[1].load(Relaxed)))
    }

    pub fn take_unreported(&self) -> Vec<Incident> {
        std::mem::take(&mut self.recorded.lock().unreported)
    }

    /// Takes the incidents that `peer` sent at `sent` on its clock. They move by the time that the note was on its way.
    pub fn on_told(&self, peer: NodeId, now: Moment, sent: Moment, incidents: &[Incident]) {
        let mut recorded = self.recorded.lock();
        recorded.reporting_peers.entry(peer).or_insert(now);
        for incident in incidents {
            let (from, to) = (now - sent.since(incident.from), now - sent.since(incident.to));
            recorded.add(Some(peer), Incident { from, to, ..*incident });
        }
    }

    pub fn on_scheduling_delay(&self, peer: NodeId, delay: Duration) {
        self.recorded.lock().scheduling_delays.insert(peer, delay);
    }

    /// The next process of `peer` may be of an older version.
    pub fn forget_peer(&self, peer: NodeId) {
        let mut recorded = self.recorded.lock();
        recorded.reporting_peers.remove(&peer);
        recorded.scheduling_delays.remove(&peer);
    }

    /// The incidents that have ended after `since`. `id`: this node.
    pub fn evidence(&self, id: NodeId, since: Moment) -> Evidence {
        let recorded = self.recorded.lock();
        let recent = recorded.incidents.iter().filter(|(_, incident)| incident.to >= since);
        Evidence {
            id,
            incidents: recent.map(|(peer, incident)| (peer.unwrap_or(id), *incident)).collect(),
            reporting_peers: recorded.reporting_peers.clone(),
            scheduling_delays: recorded.scheduling_delays.clone(),
        }
    }

    // ---- sightings -----------------------------------------------------------------------------------------

    /// A loop admits a request behind bulk work.
    #[inline]
    pub fn note_bulk_work(&self, now: Moment) {
        self.bulk_work_at.store(now.0, Relaxed);
    }

    /// A request has got its answer.
    #[inline]
    pub fn on_ended(&self, timing: &RequestTiming) {
        let took_ns = timing.ended.0.saturating_sub(timing.began.0);
        if timing.summary.is_write && timing.leader.is_some() {
            // A flood's own wait must not raise the threshold for the other clients.
            let admitted = if timing.was_queued { timing.delivered_at } else { timing.began };
            self.last_write_ns.store(timing.ended.0.saturating_sub(admitted.0), Relaxed);
        }
        if took_ns >= self.threshold_ns.load(Relaxed) {
            self.add_timing(timing);
        }
    }

    #[cold]
    fn add_timing(&self, timing: &RequestTiming) {
        let mut recorded = self.recorded.lock();
        recorded.timings += 1;
        let is_beside_bulk_work =
            timing.socket_wait.is_none() && self.bulk_work_at.load(Relaxed) >= timing.began.0.max(1);
        let timing = RequestTiming { is_beside_bulk_work, ..*timing };
        let new = Unsettled { number: recorded.timings, timing, weight: timing.requests.into() };
        if timing.was_queued || (is_beside_bulk_work && recorded.unsettled.len() >= BESIDE_BULK_WORK_MAX) {
            return self.add_queued(&mut recorded.queued, new);
        }
        if recorded.unsettled.len() < UNSETTLED_MAX {
            return recorded.unsettled.push(new);
        }
        let last = recorded.unsettled.last_mut().expect("the list is full");
        let faster = if new.timing.took() > last.timing.took() { std::mem::replace(last, new) } else { new };
        // Requests that were in progress together mostly share their cause. The slower one then stands for both.
        if faster.timing.began < last.timing.ended && last.timing.began < faster.timing.ended {
            last.weight += faster.weight;
        } else {
            self.count(Cause::Unknown, faster.weight);
        }
    }

    /// The slowest request of a client in a period stands for its other ones. Large requests stand for no small one that they delay.
    fn add_queued(&self, queued: &mut Vec<Unsettled>, new: Unsettled) {
        let group = |timing: &RequestTiming| {
            let is_large = timing.summary.bytes as usize >= LARGE_BYTES;
            (timing.caller, timing.client.ip(), is_large, timing.ended.0 / QUEUED_PERIOD_NS)
        };
        if let Some(kept) = queued.iter_mut().rfind(|kept| group(&kept.timing) == group(&new.timing)) {
            let faster = if new.timing.took() > kept.timing.took() { std::mem::replace(kept, new) } else { new };
            kept.weight += faster.weight;
        } else if queued.len() < QUEUED_MAX {
            queued.push(new);
        } else if new.timing.time_under_load() * 2 >= new.timing.took() {
            self.count(Cause::Admission, new.weight);
        } else {
            self.count(Cause::Unknown, new.weight);
        }
    }

    pub fn unsettled(&self) -> Vec<Unsettled> {
        let recorded = self.recorded.lock();
        [&recorded.unsettled[..], &recorded.queued[..]].concat()
    }

    /// Removes the sightings that have ended by `until`.
    pub fn take_unsettled(&self, until: Moment) -> Vec<Unsettled> {
        let Recorded { unsettled, queued, .. } = &mut *self.recorded.lock();
        let mut taken = Vec::new();
        for sightings in [unsettled, queued] {
            taken.extend(sightings.extract_if(.., |open| open.timing.ended <= until));
        }
        taken
    }

    pub fn count(&self, cause: Cause, requests: u64) {
        self.counts[cause as usize].fetch_add(requests, Relaxed);
    }

    /// The number of slow requests with this final cause since the start.
    pub fn counted(&self, cause: Cause) -> u64 {
        self.counts[cause as usize].load(Relaxed)
    }

    // ---- traces --------------------------------------------------------------------------------------------

    /// The net thread takes the timeline when the answer to `in_flight` arrives.
    pub fn put_timeline(&self, in_flight: u32, timeline: Timeline) {
        self.recorded.lock().timelines.insert(in_flight, timeline);
    }

    pub fn take_timeline(&self, in_flight: u32) -> Option<Timeline> {
        self.recorded.lock().timelines.remove(&in_flight)
    }
}

impl Recorded {
    fn add(&mut self, peer: Option<NodeId>, incident: Incident) {
        let mut last = self.incidents.iter_mut().rev().take(MERGED_INCIDENTS_MAX);
        if last.any(|(node, earlier)| *node == peer && extend(earlier, &incident)) {
            return;
        }
        if self.incidents.len() == INCIDENTS_MAX {
            self.incidents.pop_front();
        }
        self.incidents.push_back((peer, incident));
    }
}

/// Returns whether `earlier` now covers `later`, because both describe one lasting state.
fn extend(earlier: &mut Incident, later: &Incident) -> bool {
    use IncidentKind::*;
    let is_lasting = match later.kind {
        Backlog | Election | LongCommand | WritingSnapshot | InstallingSnapshot => true,
        Fsync | Pause | Commit | LargeEntry | Throttled => false,
    };
    let is_same = is_lasting && earlier.kind == later.kind && later.from <= earlier.to && earlier.from <= later.to;
    if is_same {
        earlier.from = earlier.from.min(later.from);
        earlier.to = earlier.to.max(later.to);
    }
    is_same
}
