//! Each case is a write at node 1 from 1000 ms to 1100 ms, unless the test changes it.

use std::time::Duration;

use raftkv_api::access::Caller;
use raftkv_api::incident::IncidentKind::*;
use raftkv_api::incident::{Incident, IncidentKind};
use raftkv_api::testing::node;
use raftkv_api::{
    Action, Cause, Operation, Request, SLOW_KEY_BYTES_MAX, SpanKind, Transaction, Watch, WatchCursor, WriteGroup,
};
use raftkv_base::Moment;

use super::*;

const MS: u64 = 1_000_000;
const SETTLED: Moment = Moment(9000 * MS);

/// A node, a kind, the start and the end in ms, and the figure.
type Noted = (u32, IncidentKind, u64, u64, u64);

fn put(key: &str) -> Request {
    Request::Write(Operation::Put { key: key.to_string().into(), value: "secret".into() })
}

fn write() -> RequestTiming {
    let summary = RequestSummary::from_request(&put("k")).unwrap();
    let arrived = RequestTiming::new(summary, "127.0.0.1:9".parse().unwrap(), Caller::ANONYMOUS, Moment(1000 * MS));
    RequestTiming { ready: Moment(1099 * MS), ended: Moment(1100 * MS), leader: Some(node(1)), ..arrived }
}

fn evidence(noted: &[Noted]) -> Evidence {
    let incident = |&(id, kind, from, to, figure): &Noted| {
        (node(id), Incident { kind, from: Moment(from * MS), to: Moment(to * MS), figure })
    };
    Evidence {
        id: node(1),
        incidents: noted.iter().map(incident).collect(),
        reporting_peers: [(node(2), Moment(0)), (node(3), Moment(0))].into(),
        scheduling_delays: [].into(),
    }
}

fn blamed(timing: &RequestTiming, noted: &[Noted]) -> (Cause, Option<u32>) {
    let verdict = attribute(timing, &evidence(noted), SETTLED);
    (verdict.cause, verdict.node.map(|node| node.get()))
}

const WAITS_FOR_2: Noted = (1, Commit, 1001, 1098, 2);
const UNKNOWN: (Cause, Option<u32>) = (Cause::Unknown, None);

#[test]
fn without_evidence_for_half_of_the_time_the_cause_is_unknown() {
    assert_eq!(blamed(&write(), &[]), UNKNOWN);
    assert_eq!(blamed(&write(), &[(1, Pause, 1000, 1049, 0)]), UNKNOWN);
    assert_eq!(blamed(&write(), &[(1, Pause, 1000, 1050, 0)]), (Cause::Pause, Some(1)));
    assert_eq!(blamed(&write(), &[(1, Pause, 500, 1010, 0), (1, Election, 1100, 1900, 0)]), UNKNOWN);
}

#[test]
fn only_the_disk_that_the_majority_waited_for_is_blamed() {
    let fsyncs = [WAITS_FOR_2, (1, Fsync, 1001, 1300, 0), (3, Fsync, 900, 1300, 0), (2, Fsync, 1002, 1097, 0)];
    let verdict = attribute(&write(), &evidence(&fsyncs), SETTLED);
    assert_eq!(verdict.sentence, "The request waited 95.0 ms for an fsync on node 2.");
    assert_eq!(verdict.timeline.majority_by, Some(node(2)));
    let fsync = verdict.timeline.spans.iter().find(|span| span.kind == SpanKind::Fsync).unwrap();
    assert_eq!((fsync.node, fsync.start), (node(2), Duration::from_millis(2)));
    assert_eq!(blamed(&write(), &fsyncs[1..]), UNKNOWN, "no commit was late");
    let read = RequestTiming { summary: RequestSummary::NOTHING, ..write() };
    assert_eq!(blamed(&read, &fsyncs), UNKNOWN, "a read waits for no disk");
}

#[test]
fn a_link_is_blamed_only_if_the_far_node_would_have_reported_its_own_delay() {
    assert_eq!(blamed(&write(), &[WAITS_FOR_2]), (Cause::Link, Some(2)));
    assert_eq!(blamed(&write(), &[WAITS_FOR_2, (2, Pause, 990, 1096, 0)]), (Cause::Pause, Some(2)));
    assert_eq!(blamed(&write(), &[WAITS_FOR_2, (2, Backlog, 1002, 1096, 0)]), UNKNOWN);
    assert_eq!(blamed(&write(), &[(1, Commit, 1001, 1098, 1)]), UNKNOWN, "the leader has no link to itself");
    let older = Evidence { reporting_peers: [(node(3), Moment(0))].into(), ..evidence(&[WAITS_FOR_2]) };
    let started = Evidence { reporting_peers: [(node(2), Moment(900 * MS))].into(), ..older.clone() };
    assert_eq!(attribute(&write(), &started, SETTLED).cause, Cause::Unknown);
    assert_eq!(attribute(&write(), &older, SETTLED).cause, Cause::Unknown);
    assert_eq!(attribute(&write(), &evidence(&[WAITS_FOR_2]), write().ended).cause, Cause::Unknown, "too early");
    let short = RequestTiming { ready: Moment(1020 * MS), ended: Moment(1020 * MS), ..write() };
    assert_eq!(blamed(&short, &[WAITS_FOR_2]), UNKNOWN, "a thread may have waited for a processor");
}

#[test]
fn a_forwarded_request_gets_the_cause_that_the_leader_has_seen() {
    let forwarded = RequestTiming { leader: Some(node(3)), ..write() };
    let waits = (3, Commit, 1002, 1097, 2);
    assert_eq!(blamed(&forwarded, &[waits, (2, Fsync, 1003, 1096, 0)]), (Cause::Fsync, Some(2)));
    assert_eq!(blamed(&forwarded, &[waits]), (Cause::Link, Some(2)));
    assert_eq!(blamed(&forwarded, &[(3, Pause, 990, 1096, 0)]), (Cause::Pause, Some(3)));
    assert_eq!(blamed(&forwarded, &[]), (Cause::Link, Some(3)));
    assert_eq!(blamed(&forwarded, &[(1, Election, 1090, 1095, 0)]), UNKNOWN);
}

#[test]
fn a_pause_comes_before_the_waits_that_it_stretches() {
    let stretched = [WAITS_FOR_2, (2, Fsync, 1002, 1097, 0), (1, Election, 1000, 1100, 0), (1, Pause, 1010, 1095, 0)];
    assert_eq!(blamed(&write(), &stretched), (Cause::Pause, Some(1)));
    assert_eq!(blamed(&write(), &stretched[..3]), (Cause::Election, None));
    let unread = RequestTiming { socket_wait: Some(SocketWait::Unread), ..write() };
    assert_eq!(blamed(&unread, &stretched), (Cause::Pause, Some(1)));
    assert_eq!(blamed(&unread, &stretched[..3]), (Cause::SlowClient, None));
    let waiting = RequestTiming { socket_wait: Some(SocketWait::Memory), ..write() };
    assert_eq!(blamed(&waiting, &stretched[..3]), (Cause::Memory, Some(1)));
}

#[test]
fn a_quota_replaces_a_pause_that_it_explains() {
    let pause = (1, Pause, 1010, 1095, 0);
    assert_eq!(blamed(&write(), &[pause, (1, Throttled, 1050, 1150, 80 * MS)]), (Cause::ProcessorQuota, Some(1)));
    assert_eq!(blamed(&write(), &[pause, (1, Throttled, 1050, 1150, 5 * MS)]), (Cause::Pause, Some(1)));
    assert_eq!(blamed(&write(), &[pause, (3, Throttled, 1050, 1150, 80 * MS)]), (Cause::Pause, Some(1)));
    assert_eq!(blamed(&write(), &[WAITS_FOR_2, (2, Throttled, 1050, 1150, 80 * MS)]), (Cause::ProcessorQuota, Some(2)));
}

#[test]
fn a_snapshot_counts_only_where_the_request_has_waited() {
    let (fsync, writing) = ((2, Fsync, 1002, 1097, 0), (2, WritingSnapshot, 0, 2000, 0));
    assert_eq!(blamed(&write(), &[WAITS_FOR_2, fsync, writing]), (Cause::Snapshot, Some(2)));
    assert_eq!(blamed(&write(), &[WAITS_FOR_2, fsync, (3, WritingSnapshot, 0, 2000, 0)]), (Cause::Fsync, Some(2)));
    assert_eq!(blamed(&write(), &[(1, WritingSnapshot, 0, 2000, 0)]), UNKNOWN);
    assert_eq!(blamed(&write(), &[WAITS_FOR_2, (2, InstallingSnapshot, 0, 1090, 0)]), (Cause::Snapshot, Some(2)));
}

#[test]
fn a_large_entry_explains_only_the_time_that_its_size_can_take() {
    let fsync = (2, Fsync, 1002, 1097, 0);
    let after = |bytes| blamed(&write(), &[WAITS_FOR_2, fsync, (1, LargeEntry, 995, 1097, bytes)]);
    assert_eq!(after(1_500_000), (Cause::LargeRequest, Some(1)));
    assert_eq!(after(300_000), (Cause::Fsync, Some(2)));
    let working = [WAITS_FOR_2, (1, Backlog, 1010, 1090, 0), (1, LargeEntry, 995, 1097, 300_000)];
    assert_eq!(blamed(&write(), &working), (Cause::LargeRequest, Some(1)));
    let large = (1, LargeEntry, 995, 1097, 1_500_000);
    let short_pauses = [large, (1, Pause, 1000, 1030, 0), (1, Pause, 1050, 1080, 0)];
    assert_eq!(blamed(&write(), &short_pauses), (Cause::LargeRequest, Some(1)));
    assert_eq!(blamed(&write(), &[large, (1, Pause, 1020, 1080, 0)]), (Cause::Pause, Some(1)));
}

#[test]
fn a_summary_has_the_first_key_and_leaves_out_requests_that_wait_on_purpose() {
    let said =
        |request: Request| RequestSummary::from_request(&request).map(|it| (it.command, it.key().map(<[u8]>::to_vec)));
    let mut group = WriteGroup::default();
    ["first", "second"].into_iter().for_each(|key| group.push(put(key)).unwrap());
    assert_eq!(said(Request::WriteGroup(group.into())), Some(("put", Some(b"first".to_vec()))));
    assert_eq!(said(Transaction::new().then(Action::delete("a")).into()), Some(("delete", Some(b"a".to_vec()))));
    assert_eq!(said(Request::OpenSession), Some(("open a session", None)));
    let poll = WatchCursor::new(Watch::prefix("a")).request(Duration::from_secs(1));
    for waiting in [poll, Request::Transfer { to: None }, Request::Image { prefix: "".into() }] {
        assert_eq!(said(waiting), None);
    }
    let long = RequestSummary::from_request(&put(&"k".repeat(SLOW_KEY_BYTES_MAX + 1))).unwrap();
    assert_eq!((long.key().unwrap().len(), long.is_key_cut()), (SLOW_KEY_BYTES_MAX, true));
}

#[test]
fn the_incidents_of_a_peer_move_to_the_own_clock_and_lasting_ones_merge() {
    let recorder = Recorder::default();
    for (sent, to) in [(510, 510), (520, 520)] {
        let installing = Incident::new(InstallingSnapshot, Moment(500 * MS), Moment(to * MS));
        recorder.on_told(node(2), Moment((sent + 7000) * MS), Moment(sent * MS), &[installing]);
    }
    let known = recorder.evidence(node(1), Moment::ZERO);
    assert_eq!(known.incidents, evidence(&[(2, InstallingSnapshot, 7500, 7520, 0)]).incidents);
    assert!(recorder.take_unreported().is_empty(), "a node tells only its own incidents");
}

#[test]
fn a_flood_of_slow_requests_is_counted_and_keeps_the_slowest() {
    let recorder = Recorder::default();
    for late_ms in (0..1000).chain([5000, 0]) {
        recorder.on_ended(&RequestTiming { ended: Moment((1100 + late_ms) * MS), ..write() });
    }
    recorder.on_ended(&RequestTiming { ended: Moment(1009 * MS), ..write() });
    let kept = recorder.take_unsettled(SETTLED);
    assert!(kept.len() < 1000);
    assert_eq!(kept.iter().map(|open| open.weight).sum::<u64>(), 1002);
    assert_eq!(kept.iter().map(|open| open.timing.took()).max(), Some(Duration::from_millis(5100)));
}

#[test]
fn in_a_flood_a_request_lends_its_cause_to_no_request_of_another_time() {
    let recorder = Recorder::default();
    for began_ms in (0..1000).map(|number| 100 * number) {
        recorder.on_ended(&RequestTiming {
            began: Moment(began_ms * MS),
            ended: Moment((began_ms + 50) * MS),
            ..write()
        });
    }
    let kept = recorder.unsettled();
    assert!(kept.len() < 1000 && kept.iter().all(|open| open.weight == 1));
}

#[test]
fn the_threshold_follows_the_usual_write_and_not_a_burst() {
    let mut threshold = AdaptiveThreshold::default();
    (0..1000).for_each(|ms| threshold.on_write(Moment(ms * MS), Duration::from_millis(150)));
    assert_eq!(threshold.get(), Duration::from_millis(10));
    (1..=20).for_each(|second| threshold.on_write(Moment(second * 1000 * MS), Duration::from_millis(40)));
    assert_eq!(threshold.get(), Duration::from_millis(200));
    (21..=200).for_each(|second| threshold.on_write(Moment(second * 1000 * MS), Duration::from_micros(300)));
    assert_eq!(threshold.get(), Duration::from_millis(10));
}

/// The write has waited for admission during its first 80 ms.
fn queued() -> RequestTiming {
    RequestTiming { was_queued: true, delivered_at: Moment(1080 * MS), ..write() }
}

#[test]
fn the_wait_for_admission_is_the_cause_unless_a_stall_explains_it() {
    assert_eq!(blamed(&queued(), &[(1, Backlog, 900, 1200, 0)]), (Cause::Admission, Some(1)));
    assert_eq!(blamed(&queued(), &[(1, Election, 900, 1070, 0)]), (Cause::Election, None));
    assert_eq!(blamed(&RequestTiming { was_queued: false, ..queued() }, &[]), UNKNOWN);
    let first = attribute(&queued(), &evidence(&[]), SETTLED).timeline.spans[0];
    assert_eq!((first.kind, first.took), (SpanKind::AdmissionWait, Duration::from_millis(80)));
}

#[test]
fn the_queued_requests_of_a_flood_are_counted_and_hide_no_other_request() {
    let recorder = Recorder::default();
    (0..500).for_each(|late_ms| recorder.on_ended(&RequestTiming { ended: Moment((1100 + late_ms) * MS), ..queued() }));
    (1..=500).for_each(|caller| recorder.on_ended(&RequestTiming { caller: Caller(caller), ..queued() }));
    assert_eq!(recorder.take_last_write(), Some(Duration::from_millis(20)), "the threshold ignores the wait");
    recorder.on_ended(&write());
    let kept = recorder.take_unsettled(SETTLED);
    let first = [0, 1, 2].map(|position| (kept[position].weight, kept[position].timing.took().as_millis()));
    assert_eq!((first, kept.len()), ([(1, 100), (500, 599), (1, 100)], 33));
    assert_eq!(kept.iter().map(|open| open.weight).sum::<u64>() + recorder.counted(Cause::Admission), 1001);
}

#[test]
fn bulk_work_is_the_cause_of_a_served_request_that_has_no_other() {
    let admitted_at_once = RequestTiming { is_beside_bulk_work: true, ..write() };
    let briefly_queued = RequestTiming { delivered_at: Moment(1010 * MS), ..queued() };
    for timing in [admitted_at_once, briefly_queued] {
        assert_eq!(blamed(&timing, &[]), (Cause::Admission, Some(1)));
        assert_eq!(blamed(&timing, &[(1, Backlog, 900, 1200, 0)]), (Cause::Admission, Some(1)));
        assert_eq!(blamed(&timing, &[WAITS_FOR_2, (2, Fsync, 1002, 1097, 0)]), (Cause::Fsync, Some(2)));
        assert_eq!(blamed(&timing, &[WAITS_FOR_2]), (Cause::Link, Some(2)));
        assert_eq!(blamed(&RequestTiming { leader: None, ..timing }, &[]), UNKNOWN);
    }
}

#[test]
fn a_flood_that_fits_the_window_hides_no_other_client() {
    let recorder = Recorder::default();
    recorder.note_bulk_work(Moment(1050 * MS));
    (0..1000).for_each(|_| recorder.on_ended(&write()));
    recorder.on_ended(&RequestTiming { caller: Caller(1), ..write() });
    let kept = recorder.take_unsettled(SETTLED);
    assert!(kept.iter().any(|open| open.timing.caller == Caller(1)));
    assert_eq!(kept.iter().map(|open| open.weight).sum::<u64>(), 1001);
}

#[test]
fn a_large_batch_is_described_by_the_number_of_its_writes() {
    for (requests, expected) in [(1, "itself is large"), (500, "a batch of 500 writes")] {
        let mut timing = RequestTiming { requests, ..write() };
        timing.summary.bytes = 1 << 20;
        let verdict = attribute(&timing, &evidence(&[(1, LargeEntry, 1001, 1098, 1 << 20)]), SETTLED);
        assert!(verdict.sentence.contains(expected), "{}", verdict.sentence);
    }
}

/// `delays_ms`: nodes with their scheduling delays.
fn blamed_with_delays(noted: &[Noted], delays_ms: &[(u32, u64)]) -> (Cause, Option<u32>) {
    let scheduling_delays = delays_ms.iter().map(|(id, ms)| (node(*id), Duration::from_millis(*ms))).collect();
    let verdict = attribute(&write(), &Evidence { scheduling_delays, ..evidence(noted) }, SETTLED);
    (verdict.cause, verdict.node.map(|node| node.get()))
}

#[test]
fn the_wait_for_a_core_is_the_cause_if_the_delays_on_the_path_can_explain_half_of_the_time() {
    assert_eq!(blamed_with_delays(&[], &[(1, 13)]), (Cause::ProcessorWait, Some(1)));
    assert_eq!(blamed_with_delays(&[], &[(1, 12), (3, 90)]), UNKNOWN, "the request has not passed node 3");
    let busy = [WAITS_FOR_2, (2, Backlog, 1002, 1096, 0)];
    assert_eq!(blamed_with_delays(&busy, &[(1, 5), (2, 8)]), (Cause::ProcessorWait, Some(2)));
    assert_eq!(blamed_with_delays(&[(1, Pause, 1000, 1040, 0)], &[(1, 3)]), (Cause::ProcessorWait, Some(1)));
}

#[test]
fn the_wait_for_a_core_takes_no_time_that_has_other_evidence() {
    assert_eq!(blamed_with_delays(&[WAITS_FOR_2, (2, Fsync, 1002, 1097, 0)], &[(2, 50)]), (Cause::Fsync, Some(2)));
    assert_eq!(blamed_with_delays(&[(1, Pause, 1000, 1060, 0)], &[(1, 50)]), (Cause::Pause, Some(1)));
    assert_eq!(
        blamed_with_delays(&[(1, Election, 1000, 1040, 0), (1, LongCommand, 1040, 1080, 0)], &[(1, 50)]),
        UNKNOWN
    );
}

#[test]
fn an_unknown_cause_names_the_innermost_stage_with_half_of_the_time() {
    let said = |timing, noted: &[Noted]| attribute(&timing, &evidence(noted), SETTLED).sentence;
    let inner = said(write(), &[(1, Commit, 1030, 1090, 1), (1, Fsync, 1030, 1040, 0)]);
    assert!(inner.ends_with("The largest stage was \"append to commit\" on node 1, with 60.0 ms."), "{inner}");
    let longest = said(RequestTiming { delivered_at: Moment(1030 * MS), ready: Moment(1060 * MS), ..write() }, &[]);
    assert!(longest.ends_with("\"apply to reply\" on node 1, with 40.0 ms."), "{longest}");
}
