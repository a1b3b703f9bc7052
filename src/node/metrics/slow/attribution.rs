//! Finds the main cause of a slow request. Pure.
//!
//! Each moment of the request goes to the first candidate that covers it:
//!
//! | order | candidate | counts |
//! |---|---|---|
//! | 1 | large entries | if their size can explain the time, and no single pause, election or snapshot does |
//! | 2 | a pause of this node | always, because it also stretches each fsync and each wait |
//! | 3 | the client | while its answer waited for space in the socket |
//! | 4 | an election, then a pause of the leader | while this node knew no leader; if that leader has answered |
//! | 5 | a pause of the node that completed the majority, or a snapshot that it installed | while the leader waited for it |
//! | 6 | a long command on the leader | always |
//! | 7 | an fsync of the node that completed the majority | while the leader waited for it |
//! | 8 | a full admission window | while the request waited in the fair queue |
//! | 9 | a backlog of any of these nodes | for a large entry, if there is one. Otherwise as unknown: it only rules out the links |
//! | 10 | the link to that node, then the link to the leader | if the far node reports incidents, and has reported none |
//!
//! A candidate is the main cause only with half of the request's time. A processor quota or a snapshot on the candidate's node
//! then replaces it, because both cause pauses and long fsyncs.
//!
//! Bulk work spreads its delay over many short waits, none of which is a main cause. So it is the cause of a request that has no other.
//!
//! The wait for a core comes last, because it is only an estimate. Each wait of a thread is too short for an incident, so the
//! estimate multiplies the scheduling delay of each node on the request's path by the wakes that a request needs there.

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raftkv_api::incident::{Incident, IncidentKind};
use raftkv_api::{Cause, Span, SpanKind, Timeline};
use raftkv_base::{Moment, NodeId};

use super::sentences::{about_largest_stage, sentence};
use super::{LARGE_BYTES, RequestTiming, SocketWait};

/// The evidence of all nodes has arrived this long after a request.
pub const SETTLING_TIME: Duration = Duration::from_secs(1);
/// A net thread that waits for a processor looks like a slow link. Such waits are shorter than this.
const LINK_DELAY_MIN: Duration = Duration::from_millis(25);
/// Even a slow machine handles 10 MB a second. A large entry explains no longer time.
const LARGE_BYTE_NS_MAX: u64 = 100;
/// On each node, a request wakes net, consensus and wal, and then consensus or net again.
const WAKES_PER_NODE: u32 = 4;
/// The timers of an idle machine cause shorter scheduling delays.
const SCHEDULING_DELAY_MIN: Duration = Duration::from_millis(1);

/// One node's evidence about the time of a request.
#[derive(Clone, Debug)]
pub struct Evidence {
    pub id: NodeId,
    /// Each incident with its node. All times are on this node's clock.
    pub incidents: Vec<(NodeId, Incident)>,
    /// The peers that report incidents, each with the first report of its present process. The silence of another peer proves nothing.
    pub reporting_peers: BTreeMap<NodeId, Moment>,
    /// How long a thread of each node has waited for a core after a wake, as a high percentile of the last seconds.
    pub scheduling_delays: BTreeMap<NodeId, Duration>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attribution {
    pub cause: Cause,
    pub node: Option<NodeId>,
    pub sentence: String,
    pub timeline: Timeline,
}

/// A cause in enough detail for its sentence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Candidate {
    Pause,
    Quota,
    Client,
    Memory,
    Election,
    InstalledSnapshot,
    WrittenSnapshot,
    LargeAhead { bytes: u64 },
    LargeItself { bytes: u64, writes: u32 },
    LongCommand,
    Fsync,
    Admission,
    BulkWork,
    Backlog,
    Link { from: NodeId },
    ProcessorWait { delay: Duration },
}

/// The time that one candidate on one node explains.
#[derive(Clone, Copy, Debug)]
pub(super) struct ExplainedTime {
    pub candidate: Candidate,
    pub node: NodeId,
    pub time: Duration,
}

type Interval = (Moment, Moment);

fn overlap((from, to): Interval, (other_from, other_to): Interval) -> Option<Interval> {
    Some((from.max(other_from), to.min(other_to))).filter(|(from, to)| from < to)
}

/// `now` decides whether the silence of a peer counts already.
pub fn attribute(timing: &RequestTiming, evidence: &Evidence, now: Moment) -> Attribution {
    let mut analysis = Analysis::new(timing, evidence);
    analysis.assign_to_nodes();
    if now.since(timing.ended) >= SETTLING_TIME {
        analysis.assign_to_links();
    }
    let mut main = analysis.main_share();
    if main.is_none_or(|share| share.candidate == Candidate::Backlog) {
        main = analysis.bulk_work().or_else(|| analysis.processor_wait()).or(main);
    }
    let cause = main.map_or(Cause::Unknown, |share| cause_of(share.candidate));
    let has_node = !matches!(cause, Cause::Unknown | Cause::Election | Cause::SlowClient);
    let timeline = analysis.timeline();
    let mut sentence = sentence(main);
    if cause == Cause::Unknown {
        sentence.extend(timeline.largest_stage().map(about_largest_stage));
    }
    Attribution { cause, node: main.filter(|_| has_node).map(|share| share.node), sentence, timeline }
}

fn cause_of(candidate: Candidate) -> Cause {
    match candidate {
        Candidate::Pause => Cause::Pause,
        Candidate::Quota => Cause::ProcessorQuota,
        Candidate::Client => Cause::SlowClient,
        Candidate::Memory => Cause::Memory,
        Candidate::Election => Cause::Election,
        Candidate::InstalledSnapshot | Candidate::WrittenSnapshot => Cause::Snapshot,
        Candidate::LargeAhead { .. } | Candidate::LargeItself { .. } | Candidate::LongCommand => Cause::LargeRequest,
        Candidate::Fsync => Cause::Fsync,
        Candidate::Admission | Candidate::BulkWork => Cause::Admission,
        Candidate::Backlog => Cause::Unknown,
        Candidate::Link { .. } => Cause::Link,
        Candidate::ProcessorWait { .. } => Cause::ProcessorWait,
    }
}

struct Analysis<'a> {
    timing: &'a RequestTiming,
    evidence: &'a Evidence,
    whole: Interval,
    leader: NodeId,
    /// The incidents that overlap the request.
    incidents: Vec<(NodeId, Incident)>,
    /// The leader's waits for a majority, each with the node that completed it.
    commits: Vec<(NodeId, Interval)>,
    unexplained: Vec<Interval>,
    shares: Vec<ExplainedTime>,
}

impl<'a> Analysis<'a> {
    fn new(timing: &'a RequestTiming, evidence: &'a Evidence) -> Analysis<'a> {
        let (whole, leader) = ((timing.began, timing.ended), timing.leader.unwrap_or(evidence.id));
        let overlaps = |(_, incident): &&(NodeId, Incident)| overlap(whole, (incident.from, incident.to)).is_some();
        let incidents: Vec<_> = evidence.incidents.iter().filter(overlaps).copied().collect();
        // A read at the leader waits for no commit. A read at a follower waits for none that is still open.
        let of_leader = incidents.iter().filter(|(node, _)| *node == leader && timing.summary.is_write);
        let commit = |(_, incident): &(NodeId, Incident)| {
            let waited = overlap((timing.delivered_at, timing.ready), (incident.from, incident.to))?;
            Some((incident.majority_by()?, waited))
        };
        let commits = of_leader.filter_map(commit).collect();
        Analysis { timing, evidence, whole, leader, incidents, commits, unexplained: vec![whole], shares: Vec::new() }
    }

    fn assign_to_nodes(&mut self) {
        let (id, leader, whole) = (self.evidence.id, self.leader, self.whole);
        let (large, is_large_enough) = self.large_entries();
        if is_large_enough && self.timing.socket_wait.is_none() && !self.has_long_stall() {
            self.assign(large, leader, IncidentKind::LargeEntry, whole);
        }
        self.assign(Candidate::Pause, id, IncidentKind::Pause, whole);
        match self.timing.socket_wait {
            Some(SocketWait::Unread) => return self.explain(Candidate::Client, id, whole),
            Some(SocketWait::Memory) => return self.explain(Candidate::Memory, id, whole),
            None => {}
        }
        self.assign(Candidate::Election, id, IncidentKind::Election, whole);
        self.assign(Candidate::Pause, leader, IncidentKind::Pause, whole);
        self.assign_to_majority(Candidate::Pause, IncidentKind::Pause);
        self.assign_to_majority(Candidate::InstalledSnapshot, IncidentKind::InstallingSnapshot);
        self.assign(Candidate::LongCommand, leader, IncidentKind::LongCommand, whole);
        self.assign_to_majority(Candidate::Fsync, IncidentKind::Fsync);
        if self.timing.was_queued {
            self.explain(Candidate::Admission, id, (self.timing.began, self.timing.delivered_at));
        }
        self.assign_to_work_on(large);
        self.assign_to_majority(Candidate::Backlog, IncidentKind::Backlog);
        // A follower's backlog may be its own disk, which no forwarded request waits for. It still rules out the links.
        self.assign(Candidate::Backlog, leader, IncidentKind::Backlog, whole);
        self.assign(Candidate::Backlog, id, IncidentKind::Backlog, whole);
    }

    /// Whether one incident alone has stopped the request for half of its time. Many short pauses are no such stall: large
    /// entries cause them, because they keep all processors busy.
    fn has_long_stall(&self) -> bool {
        use IncidentKind::{Election, InstallingSnapshot, Pause};
        let is_awaited = |node: NodeId| {
            node == self.evidence.id || node == self.leader || self.commits.iter().any(|(awaited, _)| *awaited == node)
        };
        self.incidents.iter().any(|(node, incident)| {
            let stopped = overlap(self.whole, (incident.from, incident.to));
            matches!(incident.kind, Pause | Election | InstallingSnapshot)
                && is_awaited(*node)
                && stopped.is_some_and(|(from, to)| to.since(from) * 2 >= self.timing.took())
        })
    }

    /// The leader's large entries as a candidate, and whether their size can explain the time that they took.
    fn large_entries(&self) -> (Candidate, bool) {
        let large: Vec<&Incident> = self.incidents(self.leader, IncidentKind::LargeEntry).collect();
        let bytes = large.iter().fold(0, |sum: u64, entry| sum.saturating_add(entry.figure));
        let own_bytes = u64::from(self.timing.summary.bytes);
        let candidate = if own_bytes >= LARGE_BYTES as u64 && large.len() == 1 {
            Candidate::LargeItself { bytes: own_bytes, writes: self.timing.requests }
        } else {
            Candidate::LargeAhead { bytes }
        };
        let time_max = Duration::from_nanos(bytes.saturating_mul(LARGE_BYTE_NS_MAX));
        (candidate, self.covered(self.leader, IncidentKind::LargeEntry) <= time_max)
    }

    /// A node that works beside a large entry works on it, however slow its processor is.
    fn assign_to_work_on(&mut self, large: Candidate) {
        let nodes = self.commits.iter().map(|(node, _)| *node).chain([self.leader]);
        let work: Vec<Interval> = nodes
            .flat_map(|node| self.incidents(node, IncidentKind::Backlog))
            .map(|work| (work.from, work.to))
            .collect();
        for interval in work {
            self.assign(large, self.leader, IncidentKind::LargeEntry, interval);
        }
    }

    fn assign_to_links(&mut self) {
        let (id, leader) = (self.evidence.id, self.leader);
        // A node that has just started reports neither the time before its start, nor that it catches up.
        let is_early = |since: &Moment| *since + SETTLING_TIME <= self.timing.began;
        let reports = |node: NodeId| node == id || self.evidence.reporting_peers.get(&node).is_some_and(is_early);
        for (node, waited) in self.commits.clone() {
            if node != leader && reports(node) {
                self.explain(Candidate::Link { from: leader }, node, waited);
            } else {
                take(&mut self.unexplained, waited);
            }
        }
        // A leader that hands over holds the forwarded requests, and reports no incident.
        let has_changed_leader = self.incidents(id, IncidentKind::Election).next().is_some();
        if leader != id && reports(leader) && !has_changed_leader {
            self.explain(Candidate::Link { from: id }, leader, (self.timing.delivered_at, self.timing.ready));
        }
        self.shares.retain(|share| !matches!(share.candidate, Candidate::Link { .. }) || share.time >= LINK_DELAY_MIN);
    }

    fn assign_to_majority(&mut self, candidate: Candidate, kind: IncidentKind) {
        for (node, waited) in self.commits.clone() {
            self.assign(candidate, node, kind, waited);
        }
    }

    /// Gives `candidate` the unexplained time that the incidents of `node` cover `within` an interval.
    fn assign(&mut self, candidate: Candidate, node: NodeId, kind: IncidentKind, within: Interval) {
        let covered = self.incidents(node, kind).filter_map(|incident| overlap(within, (incident.from, incident.to)));
        for interval in covered.collect::<Vec<_>>() {
            self.explain(candidate, node, interval);
        }
    }

    fn explain(&mut self, candidate: Candidate, node: NodeId, interval: Interval) {
        let time = take(&mut self.unexplained, interval);
        match self.shares.iter_mut().find(|share| (share.candidate, share.node) == (candidate, node)) {
            Some(share) => share.time += time,
            None => self.shares.push(ExplainedTime { candidate, node, time }),
        }
    }

    fn incidents(&self, node: NodeId, kind: IncidentKind) -> impl Iterator<Item = &Incident> {
        let found = self.incidents.iter().filter(move |(of, incident)| (*of, incident.kind) == (node, kind));
        found.map(|(_, incident)| incident)
    }

    /// The time of the request that these incidents cover, whatever else explains it.
    fn covered(&self, node: NodeId, kind: IncidentKind) -> Duration {
        let mut rest = vec![self.whole];
        self.incidents(node, kind).map(|incident| take(&mut rest, (incident.from, incident.to))).sum()
    }

    fn throttled(&self, node: NodeId) -> Duration {
        let nanos =
            self.incidents(node, IncidentKind::Throttled).fold(0, |sum: u64, stop| sum.saturating_add(stop.figure));
        Duration::from_nanos(nanos)
    }

    fn main_share(&self) -> Option<ExplainedTime> {
        let took = self.timing.took();
        let largest = self.shares.iter().max_by_key(|share| share.time);
        let Some(&share) = largest.filter(|share| share.time * 2 >= took && !took.is_zero()) else {
            // A quota stops each thread by itself, so the consensus thread may have seen no pause.
            let node = [self.evidence.id, self.leader].into_iter().find(|node| self.throttled(*node) * 2 > took)?;
            return Some(ExplainedTime { candidate: Candidate::Quota, node, time: self.throttled(node).min(took) });
        };
        let nodes = match share.candidate {
            Candidate::Pause | Candidate::Fsync | Candidate::Backlog => [share.node; 2],
            Candidate::Link { from } => [from, share.node],
            _ => return Some(share),
        };
        if let Some(node) = nodes.into_iter().find(|node| self.throttled(*node) * 2 >= share.time) {
            return Some(ExplainedTime { candidate: Candidate::Quota, node, time: self.throttled(node).min(took) });
        }
        if share.candidate == Candidate::Fsync && self.covered(share.node, IncidentKind::WritingSnapshot) * 2 >= took {
            return Some(ExplainedTime { candidate: Candidate::WrittenSnapshot, ..share });
        }
        Some(share)
    }

    fn bulk_work(&self) -> Option<ExplainedTime> {
        let time = self.timing.time_under_load();
        let share = ExplainedTime { candidate: Candidate::BulkWork, node: self.evidence.id, time };
        (time * 2 > self.timing.took()).then_some(share)
    }

    /// Names the node with the longest scheduling delay, if the waits for a core on all nodes can explain half of the time.
    fn processor_wait(&self) -> Option<ExplainedTime> {
        let path: BTreeSet<NodeId> =
            self.commits.iter().map(|(node, _)| *node).chain([self.evidence.id, self.leader]).collect();
        let is_notable = |(node, delay): &(NodeId, Duration)| path.contains(node) && *delay >= SCHEDULING_DELAY_MIN;
        let delays: BTreeMap<NodeId, Duration> =
            self.evidence.scheduling_delays.clone().into_iter().filter(is_notable).collect();
        let (&node, &delay) = delays.iter().max_by_key(|(_, delay)| **delay)?;
        let (mut paused, mut open) = (Duration::ZERO, self.timing.took());
        for share in self.shares.iter().filter(|share| share.candidate != Candidate::Backlog) {
            open = open.saturating_sub(share.time);
            // On a node that lacks cores, a pause is a wait that was long enough for an incident.
            if share.candidate == Candidate::Pause && delays.contains_key(&share.node) {
                paused += share.time;
            }
        }
        let estimated = delays.values().fold(Duration::ZERO, |sum, delay| sum.saturating_add(*delay));
        let time = paused + estimated.saturating_mul(WAKES_PER_NODE).min(open);
        let share = ExplainedTime { candidate: Candidate::ProcessorWait { delay }, node, time };
        (time * 2 >= self.timing.took()).then_some(share)
    }

    fn timeline(&self) -> Timeline {
        let RequestTiming { began, delivered_at, ready, ended, socket_wait, .. } = *self.timing;
        let (id, mut timeline) = (self.evidence.id, Timeline::default());
        let span = |node, kind, (from, to): Interval| Span::new(node, kind, None, from.since(began), to.since(from));
        timeline.took = self.timing.took();
        if let Some(wait) = socket_wait {
            let kind = if wait == SocketWait::Unread { SpanKind::Unread } else { SpanKind::AdmissionWait };
            timeline.spans.push(span(id, kind, self.whole));
            return timeline;
        }
        timeline.spans.push(self.timing.first_span(id));
        timeline.spans.push(span(id, SpanKind::Consensus, (delivered_at, ready)));
        if let Some(&(node, waited)) = self.commits.iter().max_by_key(|(_, (from, to))| to.since(*from)) {
            timeline.majority_by = Some(node);
            timeline.spans.push(span(self.leader, SpanKind::AppendToCommit, waited));
            let fsyncs =
                self.incidents(node, IncidentKind::Fsync).filter_map(|fsync| overlap(waited, (fsync.from, fsync.to)));
            let longest = fsyncs.max_by_key(|(from, to)| to.since(*from));
            timeline.spans.extend(longest.map(|fsync| span(node, SpanKind::Fsync, fsync)));
        }
        timeline.spans.push(span(id, SpanKind::ApplyToReply, (ready, ended)));
        timeline
    }
}

/// Removes `taken` from `intervals`, and returns the removed time.
fn take(intervals: &mut Vec<Interval>, taken: Interval) -> Duration {
    let mut time = Duration::ZERO;
    for interval in std::mem::take(intervals) {
        let Some((from, to)) = overlap(interval, taken) else {
            intervals.push(interval);
            continue;
        };
        time += to.since(from);
        intervals.extend([(interval.0, from), (to, interval.1)].into_iter().filter(|(from, to)| from < to));
    }
    time
}
