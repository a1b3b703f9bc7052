//! A write takes effect once across kills, restarts, snapshots and restores.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use raftkv::api::{Action, ActionResult, Outcome, Request, Transaction, WriteId};
use raftkv::base::{Revision, SessionId};

use crate::common::commands::succeed;
use crate::common::{Processes, RAFTKV, eventually, id};

fn first_add(session: SessionId) -> Request {
    let write = Box::new(Transaction::new().then(Action::add("n", 1)).into());
    Request::Once { id: WriteId { session, number: 1, confirmed: 0 }, write }
}

#[test]
fn a_shared_counter_gives_each_number_once_while_leaders_are_killed() {
    let mut cluster = Processes::start(3);
    let is_over = &AtomicBool::new(false);
    let mut numbers: Vec<i64> = std::thread::scope(|scope| {
        let counters = [(); 8].map(|()| {
            let mut client = cluster.client();
            let rounds = (0..10_000).take_while(|_| !is_over.load(Ordering::Relaxed));
            scope.spawn(move || rounds.map(|_| client.add("n", 1).unwrap()).collect::<Vec<_>>())
        });
        let (mut own, mut client) = (Vec::new(), cluster.client());
        for _ in 0..4 {
            own.extend((0..100).map(|_| client.add("n", 1).unwrap()));
            let write = first_add(client.open_session().unwrap());
            let (answer, leader) = (client.call(&write).unwrap(), cluster.leader());
            cluster.kill(leader);
            assert_eq!(client.call(&write).as_ref(), Ok(&answer), "the next leader knows the write");
            let Outcome::Transaction(result) = answer else { panic!("{answer:?}") };
            let [ActionResult::Number(number)] = result.results[..] else { panic!("{result:?}") };
            own.push(number);
            cluster.spawn(leader);
        }
        is_over.store(true, Ordering::Relaxed);
        counters.into_iter().flat_map(|counter| counter.join().unwrap()).chain(own).collect()
    });
    numbers.push(cluster.client().add("n", 1).unwrap());
    numbers.sort_unstable();
    assert!(numbers.iter().copied().eq(1..=numbers.len() as i64), "a number is missing or repeated");
}

#[test]
fn a_node_that_has_only_a_snapshot_knows_the_sessions_and_the_history() {
    let mut cluster = Processes::start(1);
    let mut client = cluster.client();
    let write = first_add(client.open_session().unwrap());
    let answer = client.call(&write).unwrap();
    for _ in 0..3 {
        client.add("n", 10).unwrap();
        succeed(&cluster, &["snapshot"], "");
    }
    let joined = cluster.add_joining(1);
    cluster.spawn(joined);
    cluster.await_log(joined, "are complete up to entry", 1);
    eventually("node 2 takes over", || client.transfer(Some(id(2))));
    for _ in ["after the install", "after a restart"] {
        assert_eq!(client.call(&write).as_ref(), Ok(&answer));
        assert_eq!(client.get_at("n", Revision(2)).unwrap().unwrap().value, "11");
        assert_eq!(client.get("n").unwrap().unwrap().value, "31");
        [1, joined].into_iter().for_each(|node| cluster.kill(node));
        cluster.start_all();
    }
}

#[test]
fn a_restored_cluster_uses_no_session_id_of_the_old_one() {
    let mut cluster = Processes::start(1);
    let mut client = cluster.client();
    let before = client.open_session().unwrap();
    assert_eq!([client.add("n", 1), client.add("n", 1)], [Ok(1), Ok(2)]);
    let backup = cluster.directory.path().join("backup");
    succeed(&cluster, &["backup", backup.to_str().unwrap()], "");
    let after = client.open_session().unwrap();
    cluster.kill(1);
    std::fs::remove_dir_all(cluster.data_dir(1)).unwrap();
    let mut restore = Command::new(RAFTKV);
    restore.arg("restore").arg(backup).arg("--data-dir").arg(cluster.data_dir(1));
    assert!(restore.args(["--address", &cluster.address(1)]).output().unwrap().status.success());
    cluster.start_all();
    assert!((0..5).all(|_| ![before, after].contains(&client.open_session().unwrap())));
    for session in [before, after] {
        assert_eq!(client.call(&first_add(session)).unwrap_err().code(), "session_expired");
    }
    assert_eq!(client.add("n", 1), Ok(3), "the client opens a new session by itself");
    let revision = client.put("n", "later").unwrap();
    assert_eq!(client.get_at("n", Revision(revision.0 - 2)).unwrap().unwrap().value, "2");
    assert_eq!(client.get_at("n", Revision(1)).unwrap_err().code(), "revision_compacted");
}
