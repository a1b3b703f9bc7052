//! Locks and elections in the library.

use std::time::Duration;

use raftkv::api::{KeyRange, Lifetime, Transaction, Watch};
use raftkv::client::ClientSettings;
use raftkv::node::{EmbeddedCluster, EmbeddedSettings};

use crate::common::talk::{back_up, restore};
use crate::common::{Processes, WAIT_MAX};

const LONG: Duration = Duration::from_secs(600);

#[test]
fn a_lock_has_one_holder_and_similar_names_are_other_locks() {
    let cluster = Processes::start(1);
    let mut client = cluster.client();
    let mut try_lock = |name| client.try_lock(name, LONG, Duration::from_millis(10)).unwrap();
    let held = ["a/1", "a/", "ab", "a"].map(|name| try_lock(name).expect("it is free"));
    assert!(try_lock("a").is_none());
    let fencing = held[3].fencing();
    drop(held);
    assert!(try_lock("a").unwrap().fencing() > fencing);
    assert_eq!(client.count(KeyRange::default(), None), Ok(0));
}

#[test]
fn a_plain_key_is_no_holder_and_no_leader() {
    let cluster = Processes::start(1);
    let mut client = cluster.client();
    let mut early = client.observe("a").unwrap();
    let unrelated = client.grant_lease(LONG).unwrap();
    for kind in ["lock", "election"] {
        for name in ["5".to_string(), "5".to_string(), "note".to_string(), unrelated.to_string()] {
            client.put(format!("{kind}/a/{name}"), "plain").unwrap();
        }
        client.put_expiring(format!("{kind}/a/6"), "plain", Lifetime::Ttl(LONG)).unwrap();
        client.put_expiring(format!("{kind}/a/7"), "plain", Lifetime::Lease(unrelated)).unwrap();
    }
    let held = client.try_lock("a", LONG, Duration::ZERO).unwrap().expect("it is free");
    assert!(client.try_lock("a", LONG, Duration::ZERO).unwrap().is_none());
    // The next candidate must watch the holder, and not the plain key between them.
    client.put("lock/a/8", "plain").unwrap();
    let (mut queue, mut other) = (client.watch(Watch::prefix("lock/")).unwrap(), cluster.client());
    let next = std::thread::spawn(move || other.try_lock("a", LONG, WAIT_MAX).unwrap().is_some());
    queue.next_within(WAIT_MAX).unwrap().expect("a candidate joins");
    held.unlock().unwrap();
    assert!(next.join().unwrap());

    assert_eq!(client.observe("a").unwrap().leader(), None);
    let leadership = client.elect("a", "real", LONG).unwrap();
    assert_eq!(early.wait_changed(WAIT_MAX), Ok(true));
    assert_eq!(early.leader().unwrap().lease, leadership.lease().id());
}

#[test]
fn a_put_on_the_key_of_a_holder_makes_no_second_holder() {
    let cluster = Processes::start(1);
    let mut client = cluster.client();
    let held = client.lock("a", LONG).unwrap();
    client.put(format!("lock/a/{}", held.lease().id()), "plain").unwrap();
    assert!(client.try_lock("a", LONG, Duration::ZERO).unwrap().is_none());
    held.unlock().unwrap();
    assert!(client.try_lock("a", LONG, Duration::ZERO).unwrap().is_some());
}

/// Leases and sessions take their ids from one series.
#[test]
fn an_unlock_opens_no_session() {
    let cluster = Processes::start(1);
    let mut client = cluster.client();
    let [first, second] = [(); 2].map(|()| client.lock("a", LONG).unwrap().lease().id());
    assert_eq!(second.0, first.0 + 1);
}

#[test]
fn a_lock_outlasts_its_time_to_live_but_not_its_key() {
    let cluster = Processes::start(1);
    let (mut client, ttl) = (cluster.client(), Duration::from_secs(6));
    let lock = client.lock("a", ttl).unwrap();
    let guarded = || Transaction::new().when(lock.condition());
    assert!(!lock.lease().wait_lost(ttl + ttl / 10) && client.transact(guarded()).unwrap().is_committed());
    client.delete_range(KeyRange::prefix("lock/")).unwrap();
    assert!(!client.transact(guarded()).unwrap().is_committed());
    assert!(lock.lease().wait_lost(WAIT_MAX) && !lock.is_held());
}

#[test]
fn a_candidate_from_a_backup_gets_a_higher_number_than_all_before() {
    let mut cluster = Processes::start(1);
    let (mut client, mut other) = (cluster.client(), cluster.client());
    let first = client.lock("a", LONG).unwrap();
    let mut queue = client.watch(Watch::prefix("lock/")).unwrap();
    let second = std::thread::spawn(move || other.lock("a", LONG).unwrap().fencing());
    queue.next_within(WAIT_MAX).unwrap().expect("a candidate joins");
    back_up(&cluster);
    let lost_number = client.lock("b", LONG).unwrap().fencing();
    restore(&mut cluster);
    first.unlock().unwrap();
    assert!(second.join().unwrap() > lost_number);
}

#[test]
fn an_observer_sees_the_candidates_lead_in_the_order_of_their_arrival() {
    let cluster = EmbeddedCluster::start(EmbeddedSettings::default()).unwrap();
    let connect = || cluster.connect(ClientSettings { timeout: WAIT_MAX, ..ClientSettings::default() });
    let mut observer = connect().observe("e").unwrap();
    let first = connect().elect("e", "z", LONG).unwrap();
    let mut queue = connect().watch(Watch::prefix("election/")).unwrap();
    std::thread::scope(|scope| {
        for value in ["y", "x"] {
            let mut client = connect();
            scope.spawn(move || client.elect("e", value, LONG).unwrap().resign().unwrap());
            queue.next_within(WAIT_MAX).unwrap().expect("a candidate joins");
        }
        assert_eq!(connect().observe("e").unwrap().leader().unwrap().lease, first.lease().id());
        first.resign().unwrap();
    });
    for expected in [Some("z"), Some("y"), Some("x"), None] {
        assert_eq!(observer.wait_changed(WAIT_MAX), Ok(true));
        assert_eq!(observer.leader().map(|leader| &leader.value[..]), expected.map(str::as_bytes));
    }
    assert_eq!(observer.wait_changed(Duration::ZERO), Ok(false));
}
