//! Messages that no correct node sends, or that arrive at an unexpected time. They must neither change a node nor stop
//! it.

use bytes::Bytes;
use raftkv_base::limits::REFILL_ENTRIES_MAX;
use raftkv_base::{Entry, EntryKind, InstanceId, LogIndex, NodeId, Random, Role, Space, Term};
use raftkv_raft::limits::REFILL_WAITING_MAX;
use raftkv_raft::{Absence, Body, CatchUpTarget, Check, DiskEvent, EntryId, Input, Message, StateDigest};

use crate::cluster::{Cluster, ELECTION_TIMEOUT_MAX, Settings, id};

fn formed(size: u32) -> Cluster {
    let mut cluster = Cluster::new(size, Settings::default());
    cluster.pass_awake(&[id(1)], ELECTION_TIMEOUT_MAX);
    cluster.settle(&Default::default());
    assert_eq!(cluster.leaders(), [id(1)]);
    cluster
}

fn message(from: u32, to: u32, term: u64, body: Body) -> Message {
    Message { from: id(from), to: id(to), instance: InstanceId(u128::from(from)), term: Term(term), body }
}

fn give(cluster: &mut Cluster, message: Message) {
    cluster.step(message.to, Input::Message(message));
}

fn entry(index: u64, term: u64, kind: EntryKind) -> Entry {
    Entry { index: LogIndex(index), term: Term(term), kind, data: Bytes::from_static(b"x") }
}

fn append(prev: (u64, u64), entries: Vec<Entry>, commit: u64) -> Body {
    let (prev_index, prev_term) = (LogIndex(prev.0), Term(prev.1));
    Body::Append { prev_index, prev_term, entries, commit: LogIndex(commit), round: 0 }
}

fn state(cluster: &Cluster, node: NodeId) -> (Term, LogIndex, LogIndex) {
    let view = cluster.raft(node).unwrap().view();
    (view.term, view.last, view.commit)
}

#[test]
fn appends_that_no_leader_could_have_sent_are_dropped() {
    let commands = EntryKind::Commands;
    let bodies = [
        append((1, 1), vec![entry(3, 1, commands)], 0),
        append((1, 1), vec![entry(2, 1, commands), entry(4, 1, commands)], 0),
        append((1, 1), vec![entry(2, 1, commands), entry(2, 1, commands)], 0),
        append((1, 1), vec![entry(2, 0, commands)], 0),
        append((1, 1), vec![entry(2, 9, commands)], 0),
        append((1, 1), vec![entry(2, 1, EntryKind::Members)], 0),
        append((u64::MAX, 1), vec![], 0),
        append((u64::MAX, 1), vec![entry(0, 1, commands)], 0),
        append((u64::MAX - 1, 1), vec![entry(u64::MAX, 1, commands)], 0),
    ];
    for body in bodies {
        let mut cluster = formed(3);
        let before = state(&cluster, id(2));
        give(&mut cluster, message(1, 2, 1, body.clone()));
        assert_eq!(state(&cluster, id(2)), before, "{body:?}");
        assert!(cluster.network.is_empty() && cluster.nodes[&id(2)].wal.is_empty(), "{body:?} was answered");
    }
}

#[test]
fn the_highest_term_is_not_taken_and_nothing_overflows() {
    for term in [u64::MAX, u64::MAX - 1, u64::MAX / 2 + 1] {
        let mut cluster = formed(3);
        let vote = Body::Vote { last_index: LogIndex(u64::MAX), last_term: Term(u64::MAX), transfer: true };
        give(&mut cluster, message(3, 1, term, vote));
        give(
            &mut cluster,
            message(
                3,
                1,
                term,
                Body::HeartbeatReply {
                    round: u64::MAX,
                    digest: None,
                    space: Space::Plenty,
                    promise_ms: 0,
                    memory: Space::Plenty,
                },
            ),
        );
        give(&mut cluster, message(3, 2, term, append((0, 0), vec![], u64::MAX)));
        assert_eq!(state(&cluster, id(1)).0, Term(1));
        assert_eq!(state(&cluster, id(2)).0, Term(1));
    }
}

#[test]
fn a_commit_index_counts_only_as_far_as_this_leader_has_verified_the_log() {
    // The leader of term 2 believes that node 3 holds its entries 2 and 3. But node 3 has other entries there.
    let mut cluster = Cluster::new(3, Settings::default());
    for (node, log) in [(1, &[1][..]), (2, &[1]), (3, &[1, 1, 1])] {
        cluster.crash(id(node));
        cluster.write_disk(id(node), Default::default(), log);
        cluster.start(id(node));
    }
    give(
        &mut cluster,
        message(2, 3, 2, Body::Heartbeat { commit: LogIndex(3), round: 0, check: Check::default(), promise_ms: 0 }),
    );
    assert_eq!(state(&cluster, id(3)), (Term(2), LogIndex(3), LogIndex(0)));
    give(&mut cluster, message(2, 3, 2, append((1, 1), vec![], u64::MAX)));
    assert_eq!(state(&cluster, id(3)), (Term(2), LogIndex(3), LogIndex(1)));
    give(
        &mut cluster,
        message(2, 3, 2, Body::Heartbeat { commit: LogIndex(3), round: 0, check: Check::default(), promise_ms: 0 }),
    );
    assert_eq!(state(&cluster, id(3)), (Term(2), LogIndex(3), LogIndex(1)));
}

/// No correct leader replaces a committed entry. The node reports the conflict, which ends each test on this cluster.
#[test]
#[should_panic(expected = "two histories exist")]
fn a_leader_that_contradicts_a_committed_entry_is_reported() {
    let mut cluster = formed(3);
    cluster.run(std::time::Duration::from_millis(100), &Default::default());
    assert_eq!(state(&cluster, id(2)), (Term(1), LogIndex(1), LogIndex(1)));
    give(&mut cluster, message(3, 2, 2, append((0, 0), vec![entry(1, 2, EntryKind::Commands)], 0)));
}

#[test]
fn a_vote_is_not_granted_to_a_shorter_log_even_after_a_pre_vote() {
    let mut cluster = formed(3);
    cluster.propose(id(1), "a");
    cluster.settle(&Default::default());
    for (last_index, last_term, granted) in [(1, 1, false), (1, 9, true), (2, 1, true), (9, 0, false)] {
        // A pre-vote may have succeeded when node 2's log was still shorter. Node 2 hears its leader, so only a request
        // with `transfer` gets an answer.
        let (last_index, last_term) = (LogIndex(last_index), Term(last_term));
        let term = state(&cluster, id(2)).0.0 + 1;
        give(&mut cluster, message(3, 2, term, Body::Vote { last_index, last_term, transfer: true }));
        cluster.persist(id(2));
        let reply = cluster.network.drain(..).next_back().map(|reply| reply.body);
        assert_eq!(
            reply,
            Some(Body::VoteReply { granted, log_is_empty: false, suspect: false, candidate: Some(InstanceId(3)) }),
            "{last_index}@{last_term}"
        );
    }
}

#[test]
fn fetched_entries_count_only_as_far_as_their_terms_match_the_log() {
    let mut cluster = Cluster::new(1, Settings { log_memory_bytes_max: 0, ..Settings::default() });
    cluster.run(std::time::Duration::from_millis(10), &Default::default());
    cluster.crash(id(1));
    cluster.start(id(1));
    cluster.tick(id(1));
    while cluster.persist(id(1)) {}
    assert_eq!(cluster.nodes[&id(1)].fetches.len(), 1, "{}", cluster.events);
    // The segment still has an entry that a truncation has replaced.
    cluster.step(
        id(1),
        Input::Disk(DiskEvent::Fetched { lo: LogIndex(1), entries: vec![entry(1, 9, EntryKind::Commands)] }),
    );
    assert_eq!(cluster.nodes[&id(1)].applied, []);
    cluster.settle(&Default::default());
    cluster.tick(id(1));
    cluster.settle(&Default::default());
    assert_eq!(cluster.nodes[&id(1)].applied.len(), 2);
}

#[test]
fn a_vote_is_repeated_only_for_the_directory_that_has_got_it() {
    let mut cluster = formed(3);
    cluster.crash(id(1));
    cluster.pass(2 * ELECTION_TIMEOUT_MAX);
    for (directory, is_granted) in [(103, true), (3, false), (103, true)] {
        let vote = Body::Vote { last_index: LogIndex(9), last_term: Term(1), transfer: false };
        give(&mut cluster, Message { instance: InstanceId(directory), ..message(3, 2, 2, vote) });
        cluster.persist(id(2));
        let reply = cluster.network.pop().map(|reply| reply.body);
        assert!(
            matches!(reply, Some(Body::VoteReply { granted, .. }) if granted == is_granted),
            "{directory}: {reply:?}"
        );
    }
}

#[test]
fn a_vote_for_another_directory_of_the_candidate_s_id_elects_nobody() {
    let mut cluster = formed(3);
    cluster.crash(id(1));
    cluster.pass_awake(&[id(3)], 2 * ELECTION_TIMEOUT_MAX);
    let (granted, log_is_empty, suspect) = (true, false, false);
    give(
        &mut cluster,
        message(2, 3, 1, Body::PreVoteReply { proposed: Term(2), granted, log_is_empty, suspect, wait_ms: 0 }),
    );
    cluster.persist(id(3));
    for (asker, role) in [(103, Role::Candidate), (3, Role::Leader)] {
        let candidate = Some(InstanceId(asker));
        give(&mut cluster, message(2, 3, 2, Body::VoteReply { granted, log_is_empty, suspect, candidate }));
        assert_eq!(cluster.raft(id(3)).unwrap().view().role, role);
    }
}

#[test]
fn a_node_on_a_foreign_directory_votes_only_for_a_later_log() {
    let mut cluster = formed(3);
    cluster.wipe(id(3));
    cluster.start(id(3));
    cluster.run(std::time::Duration::from_millis(400), &Default::default());
    assert_eq!(cluster.raft(id(3)).unwrap().view().role, Role::Uncounted);
    for (last_index, granted) in [(1, false), (2, true)] {
        let vote = Body::Vote { last_index: LogIndex(last_index), last_term: Term(1), transfer: true };
        give(&mut cluster, message(2, 3, 9, vote));
        cluster.persist(id(3));
        let reply = cluster.network.pop().map(|reply| reply.body);
        let candidate = Some(InstanceId(2));
        assert_eq!(reply, Some(Body::VoteReply { granted, log_is_empty: false, suspect: false, candidate }));
    }
}

#[test]
fn members_that_are_truncated_no_longer_count() {
    let mut cluster = formed(3);
    cluster.crash(id(2));
    cluster.write_disk(id(2), Default::default(), &[1]);
    cluster.start(id(2));
    let before = cluster.raft(id(2)).unwrap().view();
    assert_eq!(before.members.voters[1].instance, Some(InstanceId(2)));
    let replacement = entry(1, 2, EntryKind::Noop);
    give(&mut cluster, message(3, 2, 2, append((0, 0), vec![replacement], 0)));
    let after = cluster.raft(id(2)).unwrap().view();
    assert_eq!((after.last, after.members.voters[1].instance), (LogIndex(1), None), "the flags count again");
}

#[test]
fn an_acknowledgement_of_unsent_entries_commits_nothing() {
    let mut cluster = formed(3);
    cluster.propose(id(1), "a");
    cluster.persist(id(1));
    for matched in [3, 4, u64::MAX] {
        give(&mut cluster, message(2, 1, 1, Body::AppendAccepted { matched: LogIndex(matched), round: u64::MAX }));
    }
    assert_eq!(state(&cluster, id(1)), (Term(1), LogIndex(2), LogIndex(1)));
}

#[test]
fn a_non_member_neither_votes_nor_counts() {
    let mut cluster = formed(3);
    let non_member = |body, term| Message { instance: InstanceId(999), ..message(2, 1, term, body) };
    cluster.propose(id(1), "a");
    cluster.persist(id(1));
    give(&mut cluster, non_member(Body::AppendAccepted { matched: LogIndex(2), round: 0 }, 1));
    assert_eq!(state(&cluster, id(1)).2, LogIndex(1), "an acknowledgement from another directory counted");
    cluster.read(id(1), 1);
    give(
        &mut cluster,
        non_member(
            Body::HeartbeatReply { round: 1, digest: None, space: Space::Plenty, promise_ms: 0, memory: Space::Plenty },
            1,
        ),
    );
    assert!(!cluster.events.contains("read 1 at"), "an echo from another directory counted");
    let vote = Body::Vote { last_index: LogIndex(9), last_term: Term(9), transfer: true };
    give(&mut cluster, non_member(vote, 9));
    assert_eq!(state(&cluster, id(1)).0, Term(1), "a vote request from another directory raised the term");
}

#[test]
fn noise_of_every_kind_causes_no_panic_and_changes_no_committed_entry() {
    for seed in 0..2000 {
        let mut random = Random::new(seed);
        let mut cluster = formed(3);
        cluster.propose(id(1), "a");
        for _ in 0..30 {
            let noise = noise(&mut random);
            // The noise includes no conflicting entries: another test checks a leader that replaces committed ones.
            give(&mut cluster, noise);
        }
        for node in [1, 2, 3].map(id) {
            let view = cluster.raft(node).unwrap().view();
            assert!(view.role != Role::Uncounted && view.commit <= view.last, "seed {seed}");
        }
    }
}

fn noise(random: &mut Random) -> Message {
    let mut number = || [0, 1, 2, 3, 7, u64::MAX / 2, u64::MAX - 1, u64::MAX][random.below(8) as usize];
    let (a, b, c, round, term) = (LogIndex(number()), Term(number()), LogIndex(number()), number(), number());
    let yes = round % 2 == 0;
    let body = match random.below(13) {
        0 => Body::PreVote { proposed: b, last_index: a, last_term: b },
        1 => Body::PreVoteReply { proposed: b, granted: yes, log_is_empty: yes, suspect: !yes, wait_ms: round as u32 },
        2 => Body::Vote { last_index: a, last_term: b, transfer: yes },
        3 => Body::VoteReply { granted: false, log_is_empty: yes, suspect: !yes, candidate: None },
        4 => Body::AppendRejected { prev_index: a, hint_index: c, hint_term: b, round, suspect: yes },
        5 => Body::Heartbeat { commit: a, round, check: Check { asked: c, agreed: None }, promise_ms: round as u32 },
        6 => {
            let space = if yes { Space::Plenty } else { Space::Exhausted };
            let digest = Some(StateDigest { index: a, digest: round });
            Body::HeartbeatReply { round, digest, space, promise_ms: round as u32, memory: space }
        }
        7 => Body::Refill { wanted: vec![EntryId { index: a, term: b }; 3], nonce: round },
        8 => Body::Refilled {
            entries: Vec::new(),
            absent: vec![(EntryId { index: c, term: b }, Absence::Never)],
            catch_up_target: Some(CatchUpTarget { nonce: round, index: a }),
        },
        9 => Body::ReadIndex { token: round },
        10 => Body::ReadIndexReply { token: round, index: a },
        11 => Body::TakeOver { last: EntryId { index: a, term: b } },
        _ => {
            // Entries 1 and 2 may be committed, and are of term 1.
            let prev_term = if matches!(a.0, 1 | 2) { Term(1) } else { b };
            Body::Append { prev_index: a, prev_term, entries: Vec::new(), commit: LogIndex(1), round }
        }
    };
    let from = 1 + random.below(4) as u32;
    message(from, 1 + random.below(3) as u32, term, body)
}

/// Peers ask for entries that this node can't read for now. They ask again before the next tick, and then get the
/// entries from another node.
#[test]
fn a_peer_that_asked_for_unreadable_entries_is_not_waited_for() {
    let settings = Settings { log_memory_bytes_max: 0, ..Settings::default() };
    let mut cluster = Cluster::new(3, settings);
    cluster.pass_awake(&[id(1)], ELECTION_TIMEOUT_MAX);
    cluster.settle(&Default::default());
    let last = 2 * REFILL_WAITING_MAX as u64;
    while state(&cluster, id(1)).1.0 < last {
        cluster.step(id(1), Input::Propose { kind: EntryKind::Commands, data: Bytes::from_static(b"x") });
        cluster.settle(&Default::default());
    }
    let refill = |indexes: std::ops::Range<u64>| {
        let wanted = indexes.map(|index| EntryId { index: LogIndex(index), term: Term(1) }).collect();
        message(2, 1, 1, Body::Refill { wanted, nonce: 1 })
    };
    let step = REFILL_ENTRIES_MAX as u64;
    for first in (1..last - step).step_by(REFILL_ENTRIES_MAX) {
        give(&mut cluster, refill(first..first + step));
        while cluster.fetch(id(1), 0) {}
        give(&mut cluster, refill(first..first + step));
        cluster.tick(id(1));
    }
    cluster.settle(&Default::default());
    give(&mut cluster, refill(last - 1..last));
    assert!(cluster.fetch(id(1), 1), "the node does not even read the requested entry");
}
