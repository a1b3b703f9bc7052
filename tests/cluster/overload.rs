//! A real node under more load than it can take. The unit tests of the scheduler check the exact shares.

use std::io::{BufRead, BufReader, Write};
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::common::site::connect;
use crate::common::{Processes, eventually};

const GREEDY_CONNECTIONS: usize = 16;
/// The writes of each greedy connection. The node may take all of them in at once.
const DEPTH: usize = 2000;
const BACKLOG: usize = GREEDY_CONNECTIONS * DEPTH;

/// Sends all writes at once, and counts their answers.
fn flood(address: &str, answered: &AtomicUsize) {
    let stream = connect(address);
    let writes = format!("PUT greedy {:0200}\n", 1).repeat(DEPTH);
    std::thread::scope(|scope| {
        scope.spawn(|| (&stream).write_all(writes.as_bytes()).unwrap());
        for answer in BufReader::new(&stream).lines().take(DEPTH) {
            assert_eq!(answer.unwrap(), "OK");
            answered.fetch_add(1, Ordering::Relaxed);
        }
    });
}

#[test]
fn the_write_of_a_polite_client_overtakes_the_backlog_of_a_greedy_one() {
    let limits = ["--connection-requests-max", &DEPTH.to_string(), "--request-timeout-ms", "60000"];
    let cluster = Processes::start_with(1, &limits);
    let (address, mut polite, answered) = (cluster.address(1), cluster.client(), AtomicUsize::new(0));
    let before = polite.put("polite", "before").unwrap();
    let beside = std::thread::scope(|scope| {
        for _ in 0..GREEDY_CONNECTIONS {
            scope.spawn(|| flood(&address, &answered));
        }
        eventually("the flood has begun", || answered.load(Ordering::Relaxed) > 0);
        polite.put("polite", "beside").unwrap()
    });
    // In the order of arrival, the polite write would have followed nearly all greedy ones.
    let earlier_writes = (beside.0 - before.0) as usize - 1;
    println!("{earlier_writes} of {BACKLOG} greedy writes came before the polite one");
    assert!(earlier_writes < BACKLOG * 3 / 4, "{earlier_writes} of {BACKLOG} greedy writes came first");
    assert_eq!(answered.into_inner(), BACKLOG);
}
