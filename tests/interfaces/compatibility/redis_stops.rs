//! Redis's clients at a node that stops cleanly.

use std::sync::mpsc;

use crate::common::Processes;
use crate::compatibility::resp::Redis;

const CLIENTS: usize = 6;

/// Raises the counter `key` in pipelines until the connection ends. Returns the last answered value.
fn raise_until_closed(address: &str, key: usize, has_begun: &mpsc::Sender<()>) -> u64 {
    let pipeline = vec![format!("INCR {key};GET {key}"); 1 + 40 * key].join(";");
    let (mut redis, mut last) = (Redis::to(address), 0);
    while redis.send(&pipeline).is_ok() {
        for _ in pipeline.split(';') {
            let Ok(answer) = redis.receive() else { return last };
            last = answer.text[1..].parse().unwrap_or_else(|_| panic!("{}", answer.text));
            // Nobody listens after the stop.
            let _ = has_begun.send(());
        }
    }
    last
}

#[test]
fn a_stopping_node_answers_the_commands_that_it_has_applied_and_closes_without_an_error() {
    for (nodes, offset) in [(1, 0), (3, 0), (3, 1)] {
        let mut cluster = Processes::start(nodes);
        let node = (cluster.leader() - 1 + offset) % nodes + 1;
        let clients = (0..CLIENTS).map(|key| {
            let (address, (has_begun, begun)) = (cluster.address(node), mpsc::channel());
            let client = std::thread::spawn(move || raise_until_closed(&address, key, &has_begun));
            begun.recv().unwrap();
            client
        });
        let clients: Vec<_> = clients.collect();
        assert_eq!(cluster.stop(node), Some(0));
        let answered: Vec<_> = clients.into_iter().map(|client| client.join().unwrap()).collect();
        cluster.start_all();
        let mut client = cluster.client();
        for (key, last) in answered.into_iter().enumerate() {
            assert_eq!(client.get(key.to_string()).unwrap().unwrap().value, last.to_string().as_str());
        }
    }
}
