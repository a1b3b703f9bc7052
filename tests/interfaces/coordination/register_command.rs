//! `raftkv lease register`.

use rustix::process::Signal;

use crate::common::talk::Running;
use crate::common::{Processes, signal};

const SERVICE: &str =
    "trap 'echo reloaded' HUP; trap 'exit 42' TERM; echo up; for turn in $(seq 6000); do sleep 0.05; done 2>&-";
const AGAIN: &str = "raftkv: warning: the key is registered again";

fn register(cluster: &Processes, value: &str) -> Running {
    let mut service = Running::start(cluster, &format!("lease register web {value}"), SERVICE);
    service.talk.hear("up");
    service
}

fn stop(mut service: Running) {
    signal(&service.process, Signal::TERM);
    assert_eq!(service.end().0, Some(42));
}

fn value(cluster: &Processes) -> String {
    Running::start(cluster, "get web", "").talk.line()
}

#[test]
fn a_lost_key_or_lease_comes_back_even_after_a_signal() {
    let cluster = Processes::start(1);
    let mut client = cluster.client();
    let mut service = register(&cluster, "one");
    signal(&service.process, Signal::HUP);
    service.talk.hear("reloaded");
    assert!(client.delete("web").unwrap());
    service.talk.hear(AGAIN);
    let lease = client.key_time_left("web").unwrap().unwrap().lease.unwrap();
    client.end_lease(lease).unwrap();
    service.talk.hear(AGAIN);
    assert_eq!(value(&cluster), "one");
    stop(service);
    assert_eq!(value(&cluster), "(nil)");
}

#[test]
fn a_successor_keeps_its_key() {
    let cluster = Processes::start(1);
    let mut first = register(&cluster, "one");
    let second = register(&cluster, "two");
    assert!(first.talk.line().contains("another client has written the key"));
    assert_eq!(value(&cluster), "two");
    stop(second);
    first.talk.hear(AGAIN);
    let _third = register(&cluster, "three");
    stop(first);
    assert_eq!(value(&cluster), "three");
}

#[test]
fn a_failed_start_leaves_no_key_and_no_lease() {
    let cluster = Processes::start(1);
    for (words, status, cause) in [
        ("lease register web one -- /nowhere", 127, "can't start"),
        ("lease register  one -- true", 1, "the command has not run"),
        ("lease register web one true", 2, "-- true"),
    ] {
        let (code, said) = Running::start(&cluster, words, "").end();
        assert!(code == Some(status) && said.contains(cause), "{words}: {code:?} {said}");
    }
    assert_eq!(value(&cluster), "(nil)");
    assert_eq!(Running::start(&cluster, "lease list --json", "").end(), (Some(0), String::new()));
}
