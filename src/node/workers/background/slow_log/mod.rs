//! The list of slow requests. The background thread finds their causes, adapts the threshold, and watches the processor
//! quota. So none of this work delays a request.
//!
//! | file | content |
//! |---|---|
//! | `shares` | the clients with the largest shares |
//! | `peaks` | the clients with the highest cost of the last hour |
//! | `visibility` | the keys, users and addresses that the asker may see |

mod peaks;
mod shares;
mod visibility;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use raftkv_api::access::Caller;
use raftkv_api::incident::{Incident, IncidentKind};
use raftkv_api::{Cause, ClientShare, SLOW_REQUESTS_MAX, SlowCommand, SlowList, SlowRequest, SpanKind};
use raftkv_base::{Moment, NodeId};
use raftkv_clock::unix_ms;
use raftkv_interthread::SharedState;
use raftkv_metrics::Stages;
use raftkv_metrics::slow::{AdaptiveThreshold, SETTLING_TIME, Unsettled, attribute};

use self::peaks::PeakShares;
use crate::host::processor::QuotaFiles;

/// The time between two steps. A peer's report of its first stop by a quota must arrive within [`SETTLING_TIME`].
const STEP_INTERVAL: Duration = Duration::from_millis(500);
/// The same under a quota. It is the usual period of a quota.
const QUOTA_STEP_INTERVAL: Duration = Duration::from_millis(100);
/// The time between two looks for new peaks among the clients' shares.
const PEAK_INTERVAL: Duration = Duration::from_secs(2);
/// This many of the newest requests stay, even if all others are slower.
const NEWEST_KEPT: usize = SLOW_REQUESTS_MAX / 2;
/// After this time, a request gives way before all faster ones.
const RECENT_MS: u64 = 3_600_000;
/// Most listed requests that have waited for admission or behind bulk work: of all clients, and of one user at one address.
const QUEUED_KEPT: usize = SLOW_REQUESTS_MAX / 4;
const CLIENT_QUEUED_KEPT: usize = 3;

pub struct SlowLog {
    id: NodeId,
    stages: Arc<Stages>,
    shared: Arc<SharedState>,
    /// `None`: the operator has set the threshold.
    adaptive: Option<AdaptiveThreshold>,
    quota: QuotaFiles,
    /// The time and the value of the last sample of the quota.
    throttled: (Moment, Option<Duration>),
    /// The oldest comes first. The keys include the homes of their users.
    settled: Vec<SlowRequest>,
    /// A reset hides the requests that have ended by this time.
    reset_at: Moment,
    peaks: PeakShares,
    peaks_noted_at: Moment,
}

impl SlowLog {
    pub fn new(id: NodeId, stages: Arc<Stages>, shared: Arc<SharedState>, threshold: Option<Duration>) -> SlowLog {
        threshold.into_iter().for_each(|threshold| stages.recorder.set_threshold(threshold));
        let quota = QuotaFiles::find();
        SlowLog {
            id,
            adaptive: threshold.is_none().then(AdaptiveThreshold::default),
            throttled: (stages.now(), quota.throttled()),
            quota,
            settled: Vec::new(),
            reset_at: Moment::ZERO,
            peaks: PeakShares::default(),
            peaks_noted_at: Moment::ZERO,
            stages,
            shared,
        }
    }

    pub fn due_at(&self) -> Moment {
        let (looked_at, throttled) = self.throttled;
        looked_at + if throttled.is_some() { QUOTA_STEP_INTERVAL } else { STEP_INTERVAL }
    }

    pub fn step(&mut self) {
        let now = self.sample_quota();
        if now.since(self.peaks_noted_at) >= PEAK_INTERVAL {
            self.sample_shares(now);
        }
        let recorder = &self.stages.recorder;
        if let Some((adaptive, took)) = self.adaptive.as_mut().zip(recorder.take_last_write()) {
            adaptive.on_write(now, took);
            recorder.set_threshold(adaptive.get());
        }
        let ripe = recorder.take_unsettled(now - SETTLING_TIME);
        for (open, slow) in ripe.iter().zip(self.explain(&ripe, now)) {
            recorder.count(slow.cause, open.weight);
            if open.timing.ended > self.reset_at {
                keep(&mut self.settled, slow);
            }
        }
    }

    /// The thread has done a step of the snapshot that it began at `since`.
    pub fn on_snapshot_step(&self, since: Moment) {
        self.stages.recorder.note(Incident::new(IncidentKind::WritingSnapshot, since, self.stages.now()));
    }

    pub fn reply(&mut self, command: SlowCommand, caller: Caller) -> SlowList {
        self.step();
        let (now, recorder) = (self.throttled.0, &self.stages.recorder);
        if command == SlowCommand::Reset {
            self.settled.clear();
            self.reset_at = now;
        }
        let mut unsettled = recorder.unsettled();
        unsettled.retain(|open| open.timing.ended > self.reset_at);
        let mut requests = self.settled.clone();
        self.explain(&unsettled, now).into_iter().for_each(|slow| keep(&mut requests, slow));
        requests.sort_by_key(|slow| std::cmp::Reverse(slow.number));
        let mut list = SlowList::new(self.id, Some(recorder.threshold()), requests);
        list.shares = self.sample_shares(now);
        list.peak_shares = self.peaks.highest();
        visibility::withhold(&mut list, &self.shared, caller);
        list
    }

    /// Returns the present shares, and notes the peaks among them.
    fn sample_shares(&mut self, now: Moment) -> Vec<ClientShare> {
        let shares = shares::largest(&self.shared.client_shares.recent(now), |caller| self.user_of(caller));
        self.peaks.note(now, unix_ms(SystemTime::now()), &shares);
        self.peaks_noted_at = now;
        shares
    }

    fn user_of(&self, caller: Caller) -> Option<String> {
        self.shared.served.access().identity_of(caller).map(|identity| identity.user)
    }

    /// Returns the time of the sample. The quota may stop this thread too, so the clock is read after the figure.
    fn sample_quota(&mut self) -> Moment {
        let throttled = self.quota.throttled();
        let now = self.stages.now();
        let (from, before) = std::mem::replace(&mut self.throttled, (now, throttled));
        let added = throttled.unwrap_or_default().saturating_sub(before.unwrap_or_default());
        if !added.is_zero() {
            let figure = u64::try_from(added.as_nanos()).unwrap_or(u64::MAX);
            self.stages.recorder.note(Incident { kind: IncidentKind::Throttled, from, to: now, figure });
        }
        now
    }

    fn explain(&self, timings: &[Unsettled], now: Moment) -> Vec<SlowRequest> {
        let Some(since) = timings.iter().map(|open| open.timing.began).min() else { return Vec::new() };
        let (mut evidence, date) = (self.stages.recorder.evidence(self.id, since), SystemTime::now());
        evidence.scheduling_delays.insert(self.id, self.shared.status.process_load().high_delay);
        let explain = |Unsettled { number, timing, .. }: &Unsettled| {
            let (verdict, mut slow) = (attribute(timing, &evidence, now), SlowRequest::default());
            slow.number = *number;
            slow.arrived_ms = date.checked_sub(now.since(timing.began)).map_or(0, unix_ms);
            slow.client = Some(timing.client.to_string());
            slow.user = self.user_of(timing.caller);
            slow.command = timing.summary.command.to_string();
            slow.key = timing.summary.key().map(Bytes::copy_from_slice);
            slow.is_key_cut = timing.summary.is_key_cut();
            slow.requests = timing.requests;
            slow.timeline = verdict.timeline;
            slow.cause = verdict.cause;
            slow.cause_node = verdict.node;
            slow.sentence = verdict.sentence;
            slow.is_settled = now.since(timing.ended) >= SETTLING_TIME;
            slow
        };
        timings.iter().map(explain).collect()
    }
}

/// Adds a request. A full list drops a request of its older half: an outdated request, or else the fastest.
fn keep(list: &mut Vec<SlowRequest>, slow: SlowRequest) {
    let recent_from_ms = slow.arrived_ms.saturating_sub(RECENT_MS);
    if was_queued(&slow) {
        evict_oldest(list, CLIENT_QUEUED_KEPT, &|kept| was_queued(kept) && client_of(kept) == client_of(&slow));
        evict_oldest(list, QUEUED_KEPT, &was_queued);
    }
    list.push(slow);
    if list.len() > SLOW_REQUESTS_MAX {
        let older = list[..list.len() - NEWEST_KEPT].iter().enumerate();
        let least = older.min_by_key(|(_, slow)| (slow.arrived_ms >= recent_from_ms, slow.timeline.took));
        list.remove(least.expect("the list is full").0);
    }
}

/// Drops the oldest request of a group that has reached its limit.
fn evict_oldest(list: &mut Vec<SlowRequest>, limit: usize, is_in_group: &dyn Fn(&SlowRequest) -> bool) {
    if let Some(oldest) = (0..list.len()).rev().filter(|position| is_in_group(&list[*position])).nth(limit - 1) {
        list.remove(oldest);
    }
}

fn was_queued(slow: &SlowRequest) -> bool {
    let has_waited = slow.timeline.spans.first().is_some_and(|span| span.kind == SpanKind::AdmissionWait);
    // A wait for memory has the same span, but one of them does not stand for the others.
    slow.cause == Cause::Admission || (has_waited && slow.cause != Cause::Memory)
}

/// The user, and the address without its port.
fn client_of(slow: &SlowRequest) -> (Option<&str>, Option<&str>) {
    let host = slow.client.as_deref().and_then(|client| client.rsplit_once(':')).map(|(host, _)| host);
    (slow.user.as_deref(), host)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(list: &mut Vec<SlowRequest>, arrived_ms: u64, took_ms: u64) {
        let mut slow = SlowRequest::default();
        slow.arrived_ms = arrived_ms;
        slow.timeline.took = Duration::from_millis(took_ms);
        keep(list, slow);
    }

    fn add_queued(list: &mut Vec<SlowRequest>, host: u8, port: u16) {
        let mut slow = SlowRequest::default();
        let took = Duration::from_secs(1);
        slow.client = Some(format!("10.0.0.{host}:{port}"));
        slow.timeline.took = took;
        slow.timeline.spans.push(raftkv_api::Span::new(
            NodeId::new(1).unwrap(),
            SpanKind::AdmissionWait,
            None,
            Duration::ZERO,
            took,
        ));
        keep(list, slow);
    }

    #[test]
    fn the_queued_requests_of_a_flood_displace_only_each_other() {
        let mut list = Vec::new();
        add(&mut list, 0, 10);
        add_queued(&mut list, 1, 1);
        (1..=200).for_each(|port| add_queued(&mut list, 2, port));
        let clients: Vec<_> = list.iter().filter_map(|slow| slow.client.as_deref()).collect();
        assert_eq!(clients, ["10.0.0.1:1", "10.0.0.2:198", "10.0.0.2:199", "10.0.0.2:200"]);
        (1..=200).for_each(|host| add_queued(&mut list, host, 1));
        assert_eq!((list.len(), was_queued(&list[0])), (1 + QUEUED_KEPT, false));
    }

    #[test]
    fn a_flood_of_its_client_displaces_no_wait_for_memory() {
        let mut list = Vec::new();
        add_queued(&mut list, 1, 1);
        list[0].cause = Cause::Memory;
        (2..=200).for_each(|port| add_queued(&mut list, 1, port));
        assert_eq!(list[0].cause, Cause::Memory);
    }

    #[test]
    fn a_flood_that_fits_the_window_does_not_fill_the_list() {
        let mut list = Vec::new();
        let mut slow = SlowRequest::default();
        slow.cause = Cause::Admission;
        (0..200).for_each(|_| keep(&mut list, slow.clone()));
        assert_eq!(list.len(), CLIENT_QUEUED_KEPT);
    }

    #[test]
    fn the_list_keeps_the_newest_and_the_slowest_of_the_last_hour() {
        let mut list = Vec::new();
        add(&mut list, 0, 5000);
        (1..=1000).for_each(|ms| add(&mut list, ms, 2000 - ms));
        assert_eq!(list.len(), SLOW_REQUESTS_MAX);
        let kept: Vec<u64> = list.iter().map(|slow| slow.arrived_ms).collect();
        assert_eq!(kept, (0..64).chain(937..=1000).collect::<Vec<_>>());
        (0..SLOW_REQUESTS_MAX).for_each(|_| add(&mut list, 2 * RECENT_MS, 10));
        assert!(list.iter().all(|slow| slow.arrived_ms == 2 * RECENT_MS));
    }
}
