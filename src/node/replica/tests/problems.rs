//! A node's reports of its problems: in its status, and in the errors for clients.

use std::sync::Arc;
use std::time::Duration;

use raftkv_api::{ErrorCode, IfNotLeading, Operation, Outcome, Reply, Request};
use raftkv_base::{ClusterId, EntryKind, HardState, LogIndex, Space, SpaceShortage, Term};
use raftkv_health::Problem;
use raftkv_interthread::events::{FromNet, RedisMark, ToNet};
use raftkv_raft::{Absence, Body, DiskEvent, EntryId, LogDamage, LogTail, Message, MissingEntry, Recovered};

use super::{code, replies};
use crate::testing::{Rig, config, entry, get, instance, link_up, link_up_to_founder, members, node, noop, put};
use crate::{Effects, Replica, ReplicaConfig};

/// The error for a write that was refused, or `None`.
fn refusal(effects: &Effects) -> Option<String> {
    let reply = effects.net.iter().find_map(|event| match event {
        ToNet::Reply { reply, .. } | ToNet::ForwardReply { reply, .. } => Some(reply),
        _ => None,
    });
    assert_eq!(reply.is_none(), !effects.raft.persists.is_empty(), "{effects:?}");
    let error = reply?.result.as_ref().unwrap_err();
    assert_eq!(error.code, ErrorCode::NoSpace, "{error}");
    Some(error.message.clone())
}

#[test]
fn a_leader_short_of_space_refuses_puts_then_all_writes_and_names_the_disk() {
    let mut rig = Rig::start(0);
    rig.lead();
    let delete = || Request::Write(Operation::Delete { key: "k".into() });
    let forward = |request| FromNet::Forwarded {
        caller: Default::default(),
        from: node(2),
        instance: crate::testing::instance(2),
        id: 7,
        term: Term(2),
        request,
        is_interleaved: false,
        redis_mark: RedisMark::NONE,
    };
    rig.on_disk(DiskEvent::Space(Space::Low));
    let own = "the disk of node 1 is nearly full, and only deletes are accepted; nothing was done; make room there and \
               send it again";
    assert_eq!(refusal(&rig.ask(put())).as_deref(), Some(own));
    assert_eq!(refusal(&rig.on_net(forward(put()))).as_deref(), Some(own));
    assert_eq!(refusal(&rig.ask(delete())), None);
    assert_eq!(refusal(&rig.on_net(forward(delete()))), None);
    assert!(rig.problems()[0].contains("nearly full"));
    rig.on_disk(DiskEvent::Space(Space::Exhausted));
    let full =
        "the disk of node 1 is full, and no write is accepted; nothing was done; make room there and send it again";
    assert_eq!(refusal(&rig.ask(delete())).as_deref(), Some(full));
    rig.on_disk(DiskEvent::Space(Space::Plenty));
    assert_eq!(refusal(&rig.ask(put())), None);
    assert!(rig.problems().is_empty());

    // The reply contains the missing space, or another problem of the disk.
    let shortage = |is_full, what: &str| Some(SpaceShortage { is_full, what: what.to_string() });
    rig.on_disk(DiskEvent::Space(Space::Low));
    rig.replica.on_shortage(shortage(true, "3 MiB free, and 48 MiB are needed"));
    let why = refusal(&rig.ask(put())).unwrap();
    assert!(
        why.starts_with("the disk of node 1 is nearly full (3 MiB free, and 48 MiB are needed), and only"),
        "{why}"
    );
    assert!(rig.problems()[0].contains("(3 MiB free, and 48 MiB are needed)"));
    rig.replica.on_shortage(shortage(false, "permission denied"));
    for said in [refusal(&rig.ask(put())).unwrap(), rig.problems().remove(0)] {
        assert!(said.contains("(permission denied)") && said.contains("fix that"), "{said}");
        assert!(!said.contains("full") && !said.contains("room"), "{said}");
    }
    rig.replica.on_shortage(None);
    rig.on_disk(DiskEvent::Space(Space::Plenty));

    // With two full followers of four, a majority still has space. With three, it has not.
    for (follower, refused) in [(3, false), (5, false), (4, true)] {
        rig.receive(
            follower,
            2,
            Body::HeartbeatReply { round: 0, digest: None, space: Space::Low, promise_ms: 0, memory: Space::Plenty },
        );
        let refusal = refusal(&rig.ask(put()));
        assert_eq!(refusal.is_some(), refused, "node {follower}: {refusal:?}");
        assert!(refusal.is_none_or(|why| why.starts_with("the disks of nodes 3, 4, 5 are nearly full")));
    }
    rig.receive(
        5,
        2,
        Body::HeartbeatReply { round: 0, digest: None, space: Space::Plenty, promise_ms: 0, memory: Space::Plenty },
    );
    assert_eq!(refusal(&rig.ask(put())), None);
}

#[test]
fn the_free_space_of_a_lost_peer_is_called_its_last_report() {
    let mut rig = Rig::start(0);
    rig.lead();
    rig.on_net(link_up(3));
    rig.receive(
        3,
        2,
        Body::HeartbeatReply { round: 0, digest: None, space: Space::Low, promise_ms: 0, memory: Space::Plenty },
    );
    assert_eq!(rig.problems(), ["the disk of node 3 is nearly full (its own status says why)"]);
    rig.on_net(FromNet::LinkDown { peer: node(3), why: "refused".to_string() });
    assert_eq!(rig.problems(), ["the disk of node 3 was nearly full at its last report"]);
}

/// The error for a write while the node knows no leader.
pub fn no_leader(rig: &mut Rig) -> String {
    let effects = rig.ask_with(put(), IfNotLeading::Refuse);
    let [ToNet::Reply { reply, .. }] = &effects.net[..] else { panic!("{effects:?}") };
    let error = reply.result.as_ref().unwrap_err();
    assert_eq!(error.code, ErrorCode::NoLeader, "{error}");
    error.message.clone()
}

#[test]
fn without_a_leader_a_full_disk_is_named_and_waiting_is_not_advised() {
    let mut rig = Rig::start(0);
    (2..=5).for_each(|peer| drop(rig.on_net(link_up(peer))));
    let what = "data directory d1: 3 MiB free, and 48 MiB are needed".to_string();
    rig.replica.on_shortage(Some(SpaceShortage { is_full: true, what }));
    rig.on_disk(DiskEvent::Space(Space::Exhausted));
    let cause = "node 1 can't campaign, because its disk is full (data directory d1: 3 MiB free, and 48 MiB are \
                 needed); make room in the file system of its data directory";
    let why = no_leader(&mut rig);
    assert!(why.starts_with("no leader is known to node 1: ") && why.contains(cause), "{why}");
    assert!(why.ends_with("there is no leader until there is room") && !why.contains("try again"), "{why}");
    assert!(rig.replica.why_no_leader().ends_with(cause), "the log says it too");

    let what = "permission denied".to_string();
    rig.replica.on_shortage(Some(SpaceShortage { is_full: false, what }));
    let why = no_leader(&mut rig);
    assert!(why.contains("next part of its log (permission denied); fix that") && !why.contains("make room"), "{why}");
}

#[test]
fn without_a_leader_for_longer_than_an_election_takes_no_client_is_told_to_try_again() {
    let mut rig = Rig::start(0);
    (2..=5).for_each(|peer| drop(rig.on_net(link_up(peer))));
    rig.tick();
    assert!(no_leader(&mut rig).ends_with("; an election is under way, try again"));
    rig.now = rig.now + Duration::from_secs(7);
    rig.tick();
    let why = no_leader(&mut rig);
    assert!(why.contains("; there has been none for 7 s, which is longer") && !why.contains("try again"), "{why}");
}

/// A full follower does not acknowledge new entries. So the leader's first entry is not committed before there is
/// space.
#[test]
fn reads_that_wait_for_disk_space_for_the_first_entry_of_a_term_say_so() {
    let mut rig = Rig::start(0);
    rig.win([(2, false), (3, false)]);
    assert!(replies(&rig.ask(get())).is_empty(), "nobody has said yet that its disk is full");
    for peer in 2..=4 {
        rig.receive(
            peer,
            2,
            Body::HeartbeatReply {
                round: 1,
                digest: None,
                space: Space::Exhausted,
                promise_ms: 0,
                memory: Space::Plenty,
            },
        );
    }
    let cause = "the first log entry of node 1's term 2 waits for space on the disks of nodes 2, 3 and 4";
    assert!(rig.problems().iter().any(|problem| problem.starts_with(cause)));
    let refused = rig.ask(get());
    rig.now = rig.now + Duration::from_secs(5);
    (2..=4).for_each(|peer| {
        let _ = rig.receive(
            peer,
            2,
            Body::HeartbeatReply {
                round: 1,
                digest: None,
                space: Space::Exhausted,
                promise_ms: 0,
                memory: Space::Plenty,
            },
        );
    });
    let expired = rig.tick();
    for (effects, expected) in [(refused, ErrorCode::NoSpace), (expired, ErrorCode::Timeout)] {
        let [(_, reply)] = replies(&effects)[..] else { panic!("{effects:?}") };
        let message = &reply.result.as_ref().unwrap_err().message;
        assert_eq!(code(reply), Some(expected), "{message}");
        assert!(message.contains(cause) && message.ends_with("make room there, and send it again"), "{message}");
    }
    rig.receive(2, 2, Body::AppendAccepted { matched: LogIndex(2), round: 1 });
    rig.receive(3, 2, Body::AppendAccepted { matched: LogIndex(2), round: 1 });
    assert!(!rig.problems().iter().any(|problem| problem.starts_with(cause)));
}

#[test]
fn a_follower_on_an_older_copy_of_its_directory_gets_its_entries_again_and_the_leader_says_so() {
    let mut rig = Rig::start(0);
    rig.lead();
    assert!(rig.problems().is_empty());
    rig.on_net(FromNet::LinkDown { peer: node(2), why: "it has stopped".to_string() });
    // The leader asks with an empty append after entry 2. The older directory ends before that.
    rig.on_net(link_up(2));
    rig.now = rig.now + Duration::from_millis(50);
    let question = rig.tick();
    let round = question.net.iter().find_map(|event| match event {
        ToNet::Send { message: Message { to, body: Body::Append { round, .. }, .. } } if *to == node(2) => Some(*round),
        _ => None,
    });
    let round = round.expect("the leader asks what node 2 has");
    let (prev_index, hint_index, hint_term) = (LogIndex(2), LogIndex(1), Term(1));
    let reply = rig.receive(2, 2, Body::AppendRejected { prev_index, hint_index, hint_term, round, suspect: false });
    let is_resent = |event: &ToNet| {
        matches!(event, ToNet::Send { message: Message { to, body: Body::Append { entries, .. }, .. } }
            if *to == node(2) && entries.first().is_some_and(|entry| entry.index == LogIndex(2)))
    };
    assert!(reply.net.iter().any(is_resent), "{:?}", reply.net);
    assert!(rig.problems()[0].starts_with("node 2 had lost log entries"));
}

#[test]
fn a_leader_that_was_elected_after_a_loss_reports_it_while_it_leads() {
    let mut rig = Rig::start(0);
    rig.win([(2, true), (3, true), (4, true), (5, false)]);
    let problem = rig.problems().remove(0);
    assert!(problem.contains("may be lost if only nodes 2, 3 and 4 held them"), "{problem}");
    rig.append(3, 3, (1, 1), vec![noop(2, 3)], 1);
    assert!(rig.problems().is_empty());
    rig = Rig::start(0);
    rig.win([(2, true), (3, false), (5, false)]);
    assert!(rig.problems().is_empty());
}

/// The node has the entry with the members, but has lost the next entry.
fn with_a_lost_entry() -> Rig {
    let log = LogTail { term_runs: vec![(LogIndex(1), Term(1))], last_index: LogIndex(2), ..LogTail::default() };
    let missing = vec![MissingEntry { index: LogIndex(2), term: Term(1), checksum: None }];
    let damage = LogDamage { suspect: true, end_uncertain: false, missing };
    let hard_state = HardState { term: Term(1), vote: None };
    let members = vec![(LogIndex(1), Arc::new(members()))];
    Rig::recovered(Recovered { hard_state, log, members, damage, ..Recovered::default() }, 0)
}

#[test]
fn a_reply_without_a_leader_names_the_missing_peers_and_says_whether_a_retry_helps() {
    let mut forming = Rig::recovered(Recovered::default(), 0);
    let down = |peer| FromNet::LinkDown { peer: node(peer), why: "refused".to_string() };
    (2..=4).for_each(|peer| drop(forming.on_net(link_up_to_founder(peer))));
    forming.on_net(down(5));
    let why = no_leader(&mut forming);
    assert!(why.contains("a new cluster forms once all its members have answered; node 5 at h:5: refused"), "{why}");
    assert!(why.ends_with("; start the missing nodes, and try again"), "{why}");
    forming.on_net(link_up_to_founder(5));
    assert!(no_leader(&mut forming).ends_with("all peers are connected; an election is under way, try again"));

    // A cluster that has formed needs only a majority.
    let mut formed = Rig::start(0);
    formed.on_net(link_up(2));
    assert!(no_leader(&mut formed).ends_with("; start the missing nodes, and try again"));
    formed.on_net(link_up(3));
    assert!(no_leader(&mut formed).ends_with("; an election is under way, try again"));
}

#[test]
fn an_entry_without_an_intact_copy_is_named_and_no_client_is_told_to_try_again() {
    let mut rig = with_a_lost_entry();
    let why = no_leader(&mut rig);
    assert!(why.contains("whose disk has lost 1 log entry, has no vote"), "{why}");
    assert!(!rig.replica.is_stuck() && rig.problems()[0].contains("are fetched from the other nodes"));
    // A majority is connected, but the vote of this node may not count.
    (2..=4).for_each(|peer| drop(rig.on_net(link_up(peer))));
    assert!(no_leader(&mut rig).ends_with("; start the missing nodes, and try again"));
    let id = EntryId { index: LogIndex(2), term: Term(1) };
    for peer in 2..=5 {
        let (entries, absent) = (Vec::new(), vec![(id, Absence::Lost)]);
        rig.receive(peer, 1, Body::Refilled { entries, absent, catch_up_target: None });
    }
    let why = no_leader(&mut rig);
    assert!(why.contains("every copy of log entry 2 of term 1 is bad") && !why.contains("try again"), "{why}");
    let problems = rig.problems().join("; ");
    assert!(rig.replica.is_stuck() && !problems.contains("fetched"), "{problems}");
}

pub fn status(rig: &mut Rig) -> raftkv_api::Status {
    let effects = rig.ask(Request::Status);
    match effects.net.into_iter().next() {
        Some(ToNet::Reply { reply: Reply { result: Ok(Outcome::Status(status)), .. }, .. }) => *status,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_peer_that_answers_nothing_is_silent_to_its_leader_though_the_link_is_up() {
    let mut rig = Rig::start(0);
    rig.lead();
    (2..=5).for_each(|peer| drop(rig.on_net(link_up(peer))));
    rig.now = rig.now + Duration::from_secs(4);
    rig.receive(
        2,
        2,
        Body::HeartbeatReply { round: 0, digest: None, space: Space::Plenty, promise_ms: 0, memory: Space::Plenty },
    );
    let peers = status(&mut rig).peers;
    let silent: Vec<&str> = peers.iter().map(|peer| peer.down_because.as_str()).collect();
    assert_eq!(silent, ["", "silent for 4.0 s", "silent for 4.0 s", "silent for 4.0 s"]);
    let problems = status(&mut rig).problems;
    assert!(problems.len() == 3 && problems[0].starts_with("node 3 at h:3 answers nothing"), "{problems:?}");

    // A node that comes back was away. Its silence counts from its return.
    rig.on_net(FromNet::LinkDown { peer: node(3), why: "refused".to_string() });
    rig.on_net(link_up(3));
    assert_eq!(status(&mut rig).peers[1].down_because, "");
}

#[test]
fn a_status_names_the_cluster_that_the_log_or_the_directory_knows() {
    let id = ClusterId(1);
    assert_eq!(status(&mut Rig::start(0)).cluster, format!("test {id}"), "the log knows");
    let mut new = Rig::recovered(Recovered::default(), 0);
    assert_eq!(status(&mut new).cluster, "test (not formed yet)");
    let config = ReplicaConfig { cluster: Some(id), ..config(0, Arc::default()) };
    new.replica = Replica::new(config, Recovered::default(), new.now);
    assert_eq!(status(&mut new).cluster, format!("test {id}"), "the directory knows");
}

#[test]
fn a_node_that_counts_in_no_quorum_says_so_among_its_problems() {
    let mut others = members();
    others.voters[0].instance = Some(instance(9));
    let log = LogTail {
        term_runs: vec![(LogIndex(1), Term(1))],
        last_index: LogIndex(1),
        entries: vec![entry(1, 1, EntryKind::Members, others.encode())],
        ..LogTail::default()
    };
    let hard_state = HardState { term: Term(1), vote: None };
    let members = vec![(LogIndex(1), Arc::new(others))];
    let mut rig = Rig::recovered(Recovered { hard_state, log, members, ..Recovered::default() }, 0);
    let says = |problem: &String| {
        problem.contains("counts in no quorum") && problem.ends_with("the cluster stops when 2 more nodes fail")
    };
    assert!(no_leader(&mut rig).ends_with("; ask another node"));
    rig.follow();
    assert!(status(&mut rig).problems.iter().any(says));
}

#[test]
fn an_old_directory_is_a_problem_until_the_member_has_all_acknowledged_entries_again() {
    let mut rig = Rig::start(0);
    rig.lead();
    let is_known = |rig: &Rig| rig.replica.known_problems().contains(&Problem::OldDirectory(node(3)));
    let (prev_index, hint_index, hint_term) = (LogIndex(2), LogIndex::ZERO, Term::ZERO);
    rig.receive(3, 2, Body::AppendRejected { prev_index, hint_index, hint_term, round: 0, suspect: false });
    assert!(is_known(&rig), "the log would miss a problem that ends before the next tick");
    for (matched, remains) in [(1, true), (2, false)] {
        rig.receive(3, 2, Body::AppendAccepted { matched: LogIndex(matched), round: 0 });
        rig.tick();
        assert_eq!(is_known(&rig), remains, "entry {matched}");
    }
}

#[test]
fn little_free_space_is_a_problem_only_while_a_recent_sample_shows_it() {
    let mut rig = Rig::start(0);
    let is_reported = |rig: &mut Rig| status(rig).problems.contains(&Problem::LittleDiskFree.to_string());
    for (free_bytes, is_little) in [(0, true), (16 << 20, false), (4096, true)] {
        rig.replica.on_disk_free(free_bytes);
        assert_eq!(is_reported(&mut rig), is_little, "{free_bytes}");
    }
    rig.now = rig.now + Duration::from_secs(60);
    assert!(!is_reported(&mut rig));
}
