//! Tests of single turns of the consensus thread.

use std::cell::Cell;

use raftkv_api::{IfNotLeading, Operation, Request};
use raftkv_base::limits::{
    ELECTION_TIMEOUT_MAX, ELECTION_TIMEOUT_MIN, HEARTBEAT_INTERVAL, PROMISE_MAX, SNAPSHOTS_LEVEL, WRITES_MAX,
};
use raftkv_base::{EntryKind, LogIndex, Space, Term};
use raftkv_interthread::events::{Origin, RedisMark};
use raftkv_interthread::status::NodeCondition;
use raftkv_raft::{Check, Fetch, Message};
use raftkv_replica::MemoryUse;
use raftkv_replica::testing::{CLIENT, Rig, config, entry, get, instance, node, put, put_entry};

use super::timer::SETTLING_TIME;
use super::*;
use crate::background::BackgroundEvent;
use crate::wal::WalEvent;

/// Keeps the events for the network and for the background thread, and counts those for the wal.
#[derive(Default)]
struct Sent {
    persists: usize,
    net: Vec<ToNet>,
    background: Vec<BackgroundEvent>,
}

impl EventSink for Sent {
    fn to_consensus(&mut self, _: ConsensusEvent) {}
    fn to_wal(&mut self, _: WalEvent) {
        self.persists += 1;
    }
    fn to_background(&mut self, event: BackgroundEvent) {
        self.background.push(event);
    }
    fn to_net(&mut self, events: &mut Vec<ToNet>) {
        self.net.append(events);
    }
}

/// Otherwise a client with many lists could delay heartbeats.
#[test]
fn a_turn_takes_as_many_writes_in_lists_as_single_ones() {
    let rig = Rig::start(1);
    let mut consensus = Consensus::new(rig.replica, PeerCredit::default(), Duration::from_secs(60), rig.now);
    let operation = Operation::Delete { key: "k".into() };
    let request = |sequence| {
        let origin = Origin::single(CLIENT, sequence);
        let request = Request::Writes(vec![operation.clone(); WRITES_MAX]);
        let if_not_leading = IfNotLeading::Forward;
        let delivered_at = Moment::ZERO;
        ConsensusEvent::FromNet(FromNet::Request { origin, request, if_not_leading, delivered_at })
    };
    let lists = TURN_REQUESTS_MAX / WRITES_MAX;
    consensus.turn(|| rig.now, (0..3 * lists as u64).map(request), &mut Sent::default());
    assert_eq!(consensus.requests.len(), 2 * lists);
}

fn from_peer(from: u32, body: Body) -> ConsensusEvent {
    let message = Message { from: node(from), to: node(1), instance: instance(from), term: Term(1), body };
    ConsensusEvent::FromNet(FromNet::Raft { message })
}

/// Otherwise the leader would send no heartbeat while it encodes hundreds of thousands of writes.
#[test]
fn a_turn_takes_no_more_forwarded_writes_in_lists_than_one_by_one() {
    let rig = Rig::start(1);
    let now = rig.now;
    let mut consensus = Consensus::new(rig.replica, PeerCredit::default(), Duration::from_secs(60), now);
    let list = Request::Writes(vec![Operation::Delete { key: "k".into() }; WRITES_MAX]);
    let forwarded = |id| FromNet::Forwarded {
        caller: Default::default(),
        from: node(2),
        instance: raftkv_base::InstanceId(2),
        id,
        term: Term(1),
        request: list.clone(),
        is_interleaved: false,
        redis_mark: RedisMark::NONE,
    };
    let mut events = (0..1000).map(forwarded).map(ConsensusEvent::FromNet);
    consensus.peer_credit.take(1 << 30);
    consensus.turn(|| now, &mut events, &mut Sent::default());
    assert_eq!(events.count(), 1000 - TURN_INBOX_EVENTS_MAX / WRITES_MAX);
}

/// The thread stalls between two turns or within a turn. Meanwhile, the leader sends the heartbeat that the thread
/// takes next.
#[test]
fn a_promise_counts_from_the_time_at_which_its_heartbeat_was_taken() {
    let rig = Rig::start(1);
    let awake = Cell::new(rig.now + 3 * PROMISE_MAX);
    let mut consensus = Consensus::new(rig.replica, PeerCredit::default(), Duration::from_secs(60), rig.now);
    let mut sent = Sent::default();
    let (commit, check, promise_ms) = (LogIndex::ZERO, Check::default(), 100);
    let late = std::iter::once_with(|| {
        awake.set(awake.get() + 2 * PROMISE_MAX);
        from_peer(2, Body::Heartbeat { commit, round: 1, check, promise_ms })
    });
    consensus.peer_credit.take(1 << 20);
    consensus.turn(|| awake.get(), late, &mut sent);
    awake.set(awake.get() + Duration::from_millis(99));
    let (proposed, last_index, last_term) = (Term(2), LogIndex(9), Term(1));
    let asked = std::iter::once(from_peer(3, Body::PreVote { proposed, last_index, last_term }));
    consensus.turn(|| awake.get(), asked, &mut sent);
    let sent_on = sent.net.iter().filter_map(|event| match event {
        ToNet::Send { message } => Some(&message.body),
        _ => None,
    });
    let replies: Vec<&Body> = sent_on.collect();
    let granted = |body: &&Body| matches!(body, Body::PreVoteReply { granted: true, .. });
    assert!(replies.len() == 2 && !replies.iter().any(granted), "{replies:?}");
}

/// A follower of node 2 that has applied the first entry.
fn follower() -> (Consensus, Moment) {
    let mut rig = Rig::start(1);
    rig.append(2, 1, (1, 1), Vec::new(), 1);
    let consensus = Consensus::new(rig.replica, PeerCredit::default(), Duration::from_millis(10), rig.now);
    consensus.peer_credit.take(1 << 30);
    (consensus, rig.now)
}

/// Appends and commits the entry `index`, which puts a value of `bytes` bytes.
fn committed_put(index: u64, bytes: usize) -> ConsensusEvent {
    let entries = vec![put_entry(index, 1, bytes)];
    let (prev_index, commit) = (LogIndex(index - 1), LogIndex(index));
    from_peer(2, Body::Append { prev_index, prev_term: Term(1), entries, commit, round: 0 })
}

fn applied_after(consensus: &mut Consensus, now: Moment, event: Option<ConsensusEvent>) -> u64 {
    consensus.turn(|| now, event.into_iter(), &mut Sent::default());
    consensus.replica.applied().0
}

#[test]
fn a_follower_applies_at_the_next_tick_or_when_enough_entries_wait() {
    let (mut consensus, now) = follower();
    assert_eq!(applied_after(&mut consensus, now, Some(committed_put(2, 1))), 1);
    assert_eq!(applied_after(&mut consensus, now, Some(committed_put(3, 1))), 1);
    let now = consensus.sleeps_until().filter(|at| *at > now).unwrap();
    assert_eq!(applied_after(&mut consensus, now, None), 3);
    assert_eq!(applied_after(&mut consensus, now, Some(committed_put(4, APPLY_DEFERRED_BYTES_MAX))), 3);
    assert_eq!(consensus.sleeps_until(), Some(now));
    assert_eq!(applied_after(&mut consensus, now, None), 4);
}

#[test]
fn a_follower_applies_at_once_while_a_read_waits() {
    let (mut consensus, now) = follower();
    assert_eq!(applied_after(&mut consensus, now, Some(committed_put(2, 1))), 1);
    let origin = Origin::single(CLIENT, 0);
    let read = FromNet::Request { origin, request: get(), if_not_leading: IfNotLeading::Read, delivered_at: now };
    assert_eq!(applied_after(&mut consensus, now, Some(ConsensusEvent::FromNet(read))), 2);
    assert_eq!(applied_after(&mut consensus, now, Some(committed_put(3, 1))), 3);
}

#[test]
fn only_a_leader_whose_disk_completes_the_majority_waits_for_its_disk() {
    assert_eq!(follower().0.woken_by(), WokenBy::UrgentEvents);
    let mut rig = Rig::start(1);
    rig.lead();
    // Unlike `Rig::ask`, this leaves the persist incomplete.
    let (origin, mut effects) = (Origin::single(CLIENT, 0), Effects::default());
    let write =
        FromNet::Request { origin, request: put(), if_not_leading: IfNotLeading::Forward, delivered_at: rig.now };
    rig.replica.begin_turn(rig.now);
    rig.replica.on_net(write, &mut effects);
    rig.replica.end_turn(ApplyPolicy::Now, &mut effects);
    let view = rig.replica.view();
    let awaits = [2, 3, 4].map(|peer| {
        rig.receive(peer, view.term.0, Body::AppendAccepted { matched: view.last, round: 0 });
        rig.replica.awaits_disk()
    });
    assert_eq!(awaits, [false, true, false], "three of five nodes are a majority");
}

/// The background thread then gives up idle images. Their readers may pause as long as the copies cost little.
#[test]
fn the_background_thread_hears_of_frozen_copies_only_while_they_hold_much_memory() {
    let (mut consensus, now) = follower();
    let hears_at = |consensus: &mut Consensus, resident_mib: u64| {
        let memory = ConsensusEvent::Memory(MemoryUse { resident: resident_mib << 20, limit: 4000 << 20 });
        let mut sent = Sent::default();
        consensus.turn(|| now, std::iter::once(memory), &mut sent);
        sent.background.iter().any(|event| matches!(event, BackgroundEvent::CopiesCostly))
    };
    let level = entry(2, 1, EntryKind::Level, SNAPSHOTS_LEVEL.to_be_bytes().to_vec().into());
    let (prev_index, commit) = (LogIndex(1), LogIndex(2));
    let append = Body::Append { prev_index, prev_term: Term(1), entries: vec![level], commit, round: 0 };
    applied_after(&mut consensus, now, Some(from_peer(2, append)));
    assert!(!hears_at(&mut consensus, 20));
    let mut with_copy = Sent::default();
    consensus.turn(|| now, std::iter::once(ConsensusEvent::SnapshotDue), &mut with_copy);
    assert!(with_copy.background.iter().any(|event| matches!(event, BackgroundEvent::WriteSnapshot(_))));
    assert!(!hears_at(&mut consensus, 40));
    assert!(hears_at(&mut consensus, 400));
    drop(with_copy);
    assert!(!hears_at(&mut consensus, 400));
}

#[test]
fn a_leader_paces_no_read_of_the_log_that_a_voter_or_a_repair_may_need() {
    let is_paced = |voters_with_entry: &[u32], lo: u64, hi: u64| {
        let mut rig = Rig::start(1);
        rig.lead();
        for voter in voters_with_entry {
            rig.receive(*voter, 2, Body::AppendAccepted { matched: LogIndex(2), round: 0 });
        }
        let mut consensus = Consensus::new(rig.replica, PeerCredit::default(), Duration::from_secs(60), rig.now);
        consensus.effects.raft.fetches.push(Fetch { lo: LogIndex(lo), hi: LogIndex(hi) });
        let mut sent = Sent::default();
        consensus.dispatch_effects(&mut sent);
        matches!(sent.background[..], [BackgroundEvent::FetchForLearners(_)])
    };
    assert!(is_paced(&[2, 3, 4, 5], 1, 2));
    assert!(!is_paced(&[2, 3, 4], 1, 2), "node 5 lacks the entries");
    assert!(!is_paced(&[2, 3, 4, 5], 1, 1), "a repair may need the entry");
}

/// Returns the time for which a follower must run without its leader until it ends its streams. A `pause` comes first.
fn time_to_lose_leader(election_timeout: Duration, pause: Duration) -> Duration {
    let shared = Arc::<SharedState>::default();
    let mut config = config(1, Arc::clone(&shared));
    config.raft.election_timeout_min = election_timeout;
    config.raft.election_timeout_max = 2 * election_timeout;
    let (start, tick) = (Moment::ZERO + Duration::from_secs(1), Duration::from_millis(100));
    let replica = Replica::new(config, Default::default(), start);
    let mut consensus = Consensus::new(replica, PeerCredit::default(), tick, start);
    applied_after(&mut consensus, start + tick, None);
    let mut running = Duration::ZERO;
    while !shared.status.conditions.has(NodeCondition::LeaderLost) {
        assert!(running < Duration::from_secs(60), "the leader never counts as lost");
        running += tick;
        applied_after(&mut consensus, start + tick + pause + running, None);
    }
    running
}

#[test]
fn a_leader_is_lost_after_three_election_timeouts_in_which_the_process_has_run() {
    for pause in [Duration::ZERO, Duration::from_secs(60)] {
        assert_eq!(time_to_lose_leader(Duration::from_millis(150), pause).as_secs(), 2);
        assert_eq!(time_to_lose_leader(Duration::from_secs(5), pause).as_secs(), 15);
    }
}

#[test]
fn a_confirmed_read_does_not_time_out_during_a_pause() {
    let (mut consensus, now) = follower();
    let origin = Origin::single(CLIENT, 0);
    let read = FromNet::Request { origin, request: get(), if_not_leading: IfNotLeading::Read, delivered_at: now };
    let mut sent = Sent::default();
    consensus.turn(|| now, std::iter::once(ConsensusEvent::FromNet(read)), &mut sent);
    let token = sent.net.iter().find_map(|event| match event {
        ToNet::Send { message: Message { body: Body::ReadIndex { token, .. }, .. } } => Some(*token),
        _ => None,
    });
    let confirmation = from_peer(2, Body::ReadIndexReply { token: token.unwrap(), index: LogIndex(1) });
    consensus.turn(|| now + Duration::from_secs(60), std::iter::once(confirmation), &mut sent);
    let has_reply = |event: &ToNet| matches!(event, ToNet::Reply { reply, .. } if reply.result.is_ok());
    assert!(sent.net.iter().any(has_reply), "{:?}", sent.net);
}

const TICK: Duration = Duration::from_millis(10);

/// Runs the turns that the timer causes until `end`. The peers answer each heartbeat, and accept each append. Returns the times
/// of these turns, and the heartbeats and appends with their times.
fn lead_until(consensus: &mut Consensus, end: Moment) -> (Vec<Moment>, Vec<(Moment, Body)>) {
    let mut wakes = Vec::new();
    let mut messages = Vec::new();
    while let Some(now) = consensus.sleeps_until().filter(|at| *at < end) {
        wakes.push(now);
        let mut sent = Sent::default();
        consensus.turn(|| now, std::iter::empty(), &mut sent);
        for event in sent.net {
            let ToNet::Send { message } = event else { continue };
            let reply = match &message.body {
                Body::Heartbeat { round, .. } => {
                    let space = Space::Plenty;
                    Body::HeartbeatReply { round: *round, digest: None, space, promise_ms: 0, memory: space }
                }
                Body::Append { prev_index, entries, round, .. } => {
                    Body::AppendAccepted { matched: LogIndex(prev_index.0 + entries.len() as u64), round: *round }
                }
                _ => continue,
            };
            let from = message.to.get();
            let reply =
                Message { from: node(from), to: node(1), instance: instance(from), term: message.term, body: reply };
            let reply = ConsensusEvent::FromNet(FromNet::Raft { message: reply });
            consensus.turn(|| now, std::iter::once(reply), &mut Sent::default());
            messages.push((now, message.body));
        }
    }
    (wakes, messages)
}

#[test]
fn an_idle_leader_wakes_only_for_its_heartbeats() {
    let mut rig = Rig::start(1);
    rig.lead();
    let mut consensus = Consensus::new(rig.replica, PeerCredit::default(), TICK, rig.now).volatile(true);
    consensus.peer_credit.take(1 << 30);
    let (settling, _) = lead_until(&mut consensus, rig.now + SETTLING_TIME);
    assert!(settling.windows(2).all(|pair| pair[1] == pair[0] + TICK), "{settling:?}");
    lead_until(&mut consensus, rig.now + Duration::from_secs(2));
    let (wakes, messages) = lead_until(&mut consensus, rig.now + Duration::from_secs(3));
    let heartbeats = messages.iter().filter(|(_, body)| matches!(body, Body::Heartbeat { .. }));
    let mut heartbeats_at: Vec<Moment> = heartbeats.map(|(at, _)| *at).collect();
    heartbeats_at.dedup();
    assert_eq!(wakes, heartbeats_at);
    assert_eq!(wakes.len(), 20);
}

/// Sends a follower `count` heartbeats. After the time for settling, it asserts that the timer would not wake the follower in between.
fn follow_heartbeats(consensus: &mut Consensus, mut now: Moment, count: u64) -> Moment {
    let settled_at = now + SETTLING_TIME + 2 * HEARTBEAT_INTERVAL;
    for round in 0..count {
        now = now + HEARTBEAT_INTERVAL + Duration::from_millis(1);
        assert!(now < settled_at || consensus.sleeps_until() > Some(now), "heartbeat {round}");
        let body = Body::Heartbeat { commit: LogIndex(1), round, check: Check::default(), promise_ms: 0 };
        applied_after(consensus, now, Some(from_peer(2, body)));
    }
    now
}

#[test]
fn an_idle_follower_wakes_only_for_heartbeats_and_campaigns_in_time_without_them() {
    let (mut consensus, now) = follower();
    let heard_at = follow_heartbeats(&mut consensus, now, 40);
    let missed_at = consensus.sleeps_until().unwrap();
    applied_after(&mut consensus, missed_at, None);
    assert_eq!(consensus.sleeps_until(), Some(missed_at + TICK), "a late heartbeat ends the long sleeps");
    let mut now = heard_at;
    while consensus.replica.view().leader.is_some() {
        now = consensus.sleeps_until().unwrap();
        applied_after(&mut consensus, now, None);
    }
    assert!(now.since(heard_at) <= ELECTION_TIMEOUT_MAX + Duration::from_millis(3), "{:?}", now.since(heard_at));
}

/// After stalls, a follower waits longer for its leader. That would delay each failover of a quiet cluster.
#[test]
fn a_follower_does_not_take_its_own_sleep_for_a_stall() {
    let (mut consensus, now) = follower();
    let mut now = follow_heartbeats(&mut consensus, now, 40);
    for index in 2..10 {
        // The put gets a tick, so the heartbeat right after it gets none, and the next tick comes 59 ms later.
        let put_at = now + Duration::from_millis(42);
        applied_after(&mut consensus, put_at, Some(committed_put(index, 1)));
        applied_after(&mut consensus, put_at, None);
        now = follow_heartbeats(&mut consensus, now, 2);
    }
    let pre_vote = Body::PreVote { proposed: Term(2), last_index: LogIndex(9), last_term: Term(1) };
    let mut sent = Sent::default();
    let asked_at = now + ELECTION_TIMEOUT_MIN + Duration::from_millis(5);
    while let Some(at) = consensus.sleeps_until().filter(|at| *at < asked_at) {
        applied_after(&mut consensus, at, None);
    }
    consensus.turn(|| asked_at, std::iter::once(from_peer(3, pre_vote)), &mut sent);
    let is_grant = |event: &ToNet| {
        matches!(event, ToNet::Send { message: Message { body: Body::PreVoteReply { granted: true, .. }, .. } })
    };
    assert!(sent.net.iter().any(is_grant), "{:?}", sent.net);
}

#[test]
fn a_waiting_request_gets_every_tick() {
    let (mut consensus, now) = follower();
    let now = follow_heartbeats(&mut consensus, now, 40);
    let origin = Origin::single(CLIENT, 0);
    let read = FromNet::Request { origin, request: get(), if_not_leading: IfNotLeading::Read, delivered_at: now };
    applied_after(&mut consensus, now, Some(ConsensusEvent::FromNet(read)));
    assert_eq!(consensus.sleeps_until(), Some(now + TICK));
}

#[test]
fn an_idle_follower_passes_an_entry_to_its_disk_before_the_due_tick() {
    let (mut consensus, now) = follower();
    let now = follow_heartbeats(&mut consensus, now, 40) + 3 * TICK;
    let mut sent = Sent::default();
    consensus.turn(|| now, std::iter::once(committed_put(2, 1)), &mut sent);
    assert_eq!((sent.persists, consensus.replica.applied().0), (1, 1), "a tick would have applied the entry");
    assert_eq!(consensus.sleeps_until(), Some(now));
    assert_eq!(consensus.timer.postponement(now), 2 * TICK, "the tick is not late");
    assert_eq!(applied_after(&mut consensus, now, Some(committed_put(3, 1))), 3, "the tick waits only once");
    assert!(consensus.sleeps_until() > Some(now));
}

/// Whether an idle leader includes the due tick in the turn that takes `requests`. They arrive `after_heartbeat`.
fn ticks_with(requests: Vec<Request>, after_heartbeat: Duration) -> bool {
    let mut rig = Rig::start(1);
    rig.lead();
    let mut consensus = Consensus::new(rig.replica, PeerCredit::default(), TICK, rig.now).volatile(true);
    consensus.peer_credit.take(1 << 30);
    let (wakes, _) = lead_until(&mut consensus, rig.now + Duration::from_secs(3));
    let now = *wakes.last().unwrap() + after_heartbeat;
    let events = requests.into_iter().zip(0..).map(|(request, sequence)| {
        let (origin, if_not_leading) = (Origin::single(CLIENT, sequence), IfNotLeading::Forward);
        ConsensusEvent::FromNet(FromNet::Request { origin, request, if_not_leading, delivered_at: now })
    });
    assert!(consensus.timer.is_due(now));
    consensus.turn(|| now, events, &mut Sent::default());
    !consensus.timer.is_due(now)
}

#[test]
fn only_writes_go_before_a_due_tick_and_never_before_a_heartbeat() {
    assert!(!ticks_with(vec![put(), put()], 3 * TICK));
    assert!(ticks_with(vec![put(), get()], 3 * TICK));
    assert!(ticks_with(vec![put()], HEARTBEAT_INTERVAL));
}

#[test]
fn a_throttled_leader_wakes_for_its_batch_before_the_next_tick() {
    let mut rig = Rig::start(1);
    rig.lead();
    rig.throttle();
    rig.ask(put());
    rig.ask(put());
    let mut consensus = Consensus::new(rig.replica, PeerCredit::default(), TICK, rig.now);
    let due_at = consensus.sleeps_until().unwrap();
    assert!(rig.now < due_at && due_at < rig.now + TICK);
    let mut sent = Sent::default();
    consensus.turn(|| due_at, std::iter::empty(), &mut sent);
    assert_eq!((sent.persists, consensus.sleeps_until()), (1, Some(rig.now + TICK)));
}
