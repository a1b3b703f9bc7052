//! Lifetimes and leases.

use std::time::{Duration, Instant};

use raftkv::api::{ErrorCode, Lifetime, Watch};

use crate::common::talk::{Running, back_up, netcat, restore};
use crate::common::{Processes, WAIT_MAX};

#[test]
fn a_follower_answers_the_lines_of_leases() {
    let mut cluster = Processes::start(3);
    let follower = cluster.leader() % 3 + 1;
    let mut talk = netcat(&cluster, follower);
    let id = talk.say("\u{feff}lease grant 1H\r").line();
    for (line, start, end) in [
        ("IF ABSENT LEASE # PUT a 1", "OK", ""),
        ("LEASE # IF ABSENT PUT a 2", "(unmet)", ""),
        ("LEASE KEEP #", "OK", ""),
        ("EXPIRY a", "3", "ms lease # keys 1"),
        ("LEASE SHOW #", "3", "ms lease # keys 1"),
        ("LEASE END #", "OK", ""),
        ("GET a", "(nil)", ""),
        ("LEASE SHOW #", "(nil)", ""),
        ("LEASE KEEP #", "ERR lease_expired", ""),
        ("TXN\nPUT b 1\nLEASE # PUT a 1\nCOMMIT", "ERR lease_expired", ""),
        ("TTL 30 PUT a 1", "ERR bad_arguments TTL needs a number with a unit", ""),
        ("TTL 99ms PUT a 1", "ERR bad_arguments", "from 100ms to 3650d"),
        ("TTL 1s ADD a 1", "ERR bad_arguments", "TTL 30s PUT key value"),
        ("TTL 1s LEASE # PUT a 1", "ERR bad_arguments", "one LEASE"),
        ("COUNT", "0", ""),
    ] {
        let answer = talk.say(&line.replace('#', &id)).line().replace(&id, "#");
        assert!(answer.starts_with(start) && answer.ends_with(end), "{line}: {answer}");
    }
    talk.say("TTL 100ms PUT k v\nWATCH FROM 3").hear("OK\n3 PUT k v\n4 DELETE k");
}

#[test]
fn commands_print_results_and_explain_wrong_times() {
    let cluster = Processes::start(1);
    let id = Running::start(&cluster, "lease grant 1h", "").talk.line();
    for (words, status, said) in [
        ("put --lease # k v", 0, "OK"),
        ("expiry --json k", 0, "\"lease\":\"#\""),
        ("lease keep --json #", 0, "\"ttl_ms\":3600000"),
        ("lease end --json #", 0, "\"deleted\":1"),
        ("lease show -e #", 5, ""),
        ("put --lease # k v", 1, "lease_expired"),
        ("put --ttl 30 k v", 2, "such as 30s"),
        ("put --ttl -1s k v", 2, "such as 30s"),
        ("put --ttl 100ms k v", 0, "OK"),
        ("watch --from 3 --limit 2", 0, "3 PUT k v\n4 DELETE k\n"),
    ] {
        let (code, output) = Running::start(&cluster, &words.replace('#', &id), "").end();
        assert!(code == Some(status) && output.replace(&id, "#").contains(said), "{words}: {code:?} {output}");
    }
}

#[test]
fn a_key_expires_after_its_time_although_the_leader_is_killed() {
    let mut cluster = Processes::start(3);
    let (mut client, leader, ttl) = (cluster.client(), cluster.leader(), Duration::from_secs(2));
    let sent = Instant::now();
    let revision = client.put_expiring("k", "v", Lifetime::Ttl(ttl)).unwrap();
    let mut watcher = client.watch(Watch::key("k").from_revision(revision.next())).unwrap();
    cluster.kill(leader);
    assert_eq!(watcher.next_within(WAIT_MAX).unwrap().unwrap()[0].current, None);
    assert!(sent.elapsed() >= ttl);
}

#[test]
fn a_restored_cluster_keeps_lifetimes_and_ends_watches() {
    let mut cluster = Processes::start(1);
    let (mut client, ttl) = (cluster.client(), Duration::from_secs(3600));
    let id = client.grant_lease(ttl).unwrap();
    client.put_expiring("leased", "v", Lifetime::Lease(id)).unwrap();
    client.put_expiring("timed", "v", Lifetime::Ttl(ttl)).unwrap();
    let mut watcher = client.watch(Watch::default()).unwrap();
    back_up(&cluster);
    restore(&mut cluster);
    assert!((ttl / 2..=ttl).contains(&client.key_time_left("timed").unwrap().expect("it still expires").time));
    assert_eq!(client.end_lease(id), Ok(1));
    assert!(watcher.next_within(WAIT_MAX).unwrap_err().is(ErrorCode::RevisionCompacted));
}
