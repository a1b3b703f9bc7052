//! `raftkv lease register`.

use rustix::process::Signal;

use crate::common::commands::{succeed, text};
use crate::common::talk::Running;
use crate::common::terminal::Terminal;
use crate::common::{Processes, RAFTKV, eventually, require, signal};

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

fn end_report(signal: &str) -> String {
    format!("raftkv: the registration has ended because of {signal}; --unregister-on names the signals that end it")
}

/// The empty text if the key is absent.
fn value(cluster: &Processes) -> String {
    text(&succeed(cluster, &["get", "web"], "")).trim_end().to_string()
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
    assert_eq!(value(&cluster), "");
}

#[test]
fn the_key_goes_at_the_first_signal_to_stop_even_if_another_signal_follows() {
    let cluster = Processes::start(1);
    let script = "trap : HUP; trap 'echo draining' TERM INT QUIT; echo up; while :; do sleep 0.05; done 2>&-";
    for (sent, name) in [(Signal::TERM, "SIGTERM"), (Signal::INT, "SIGINT"), (Signal::QUIT, "SIGQUIT")] {
        let mut service = Running::start(&cluster, "lease register web one", script);
        service.talk.hear("up");
        signal(&service.process, sent);
        signal(&service.process, Signal::HUP);
        service.talk.hear(&end_report(name));
        service.talk.hear("draining");
        eventually("the key is gone", || value(&cluster).is_empty());
    }
}

#[test]
fn only_the_named_signals_end_the_registration() {
    let cluster = Processes::start(1);
    let script = format!("trap 'echo got it' QUIT WINCH; {SERVICE}");
    let mut service = Running::start(&cluster, "lease register web one --unregister-on term,SIGWINCH", &script);
    service.talk.hear("up");
    signal(&service.process, Signal::QUIT);
    service.talk.hear("got it");
    assert!(cluster.client().delete("web").unwrap());
    service.talk.hear(AGAIN);

    signal(&service.process, Signal::WINCH);
    service.talk.hear(&end_report("SIGWINCH"));
    service.talk.hear("got it");
    eventually("the key is gone", || value(&cluster).is_empty());
    signal(&service.process, Signal::TERM);
    assert_eq!(service.end(), (Some(42), String::new()));
}

#[test]
fn ctrl_c_at_the_commands_terminal_ends_the_registration() {
    require!("script");
    let cluster = Processes::start(1);
    let script = "trap \"echo draining\" INT; echo up; until [ -e drained ]; do sleep 0.05; done";
    let folder = cluster.directory.path();
    let register = format!("{RAFTKV} lease register --server {} web one -- sh -c '{script}'", cluster.address(1));
    let mut terminal = Terminal::run(&format!("cd '{}'; {register}", folder.display()), folder);
    terminal.expect("up");
    terminal.type_in("\x03");
    terminal.expect("has ended because of SIGINT");
    eventually("the key is gone", || value(&cluster).is_empty());
    std::fs::write(folder.join("drained"), "").unwrap();
    terminal.end();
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
        ("lease register web one true", 2, "write -- before the command"),
        ("lease register web one --unregister-on KILL -- true", 2, "use one of TERM, INT"),
    ] {
        let (code, said) = Running::start(&cluster, words, "").end();
        assert!(code == Some(status) && said.contains(cause), "{words}: {code:?} {said}");
    }
    assert_eq!(value(&cluster), "");
    assert_eq!(Running::start(&cluster, "lease list --json", "").end(), (Some(0), String::new()));
}
