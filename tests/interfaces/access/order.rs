//! A connection's order at a follower, if the leader loses its lead between the refusal of a write and a later request.

use std::time::Instant;

use raftkv::api::{Credentials, IfNotLeading, KeyRange, Outcome, Request, Status};
use raftkv::base::access::{AccessChange, AccessMode, Permission, Rule};
use raftkv::base::{Instruction, Role};
use raftkv::client::{Connection, Deadline};
use rustix::process::Signal;

use super::guarded::{Guarded, Link, PASSWORD, get, put, user};
use crate::common::site::Site;
use crate::common::{WAIT_MAX, eventually};

const OPTIONS: [&str; 4] = ["--election-timeout-min-ms", "1000", "--election-timeout-max-ms", "1500"];

fn deadline() -> Deadline<'static> {
    Deadline::until(Instant::now() + WAIT_MAX)
}

fn send(connection: &mut Connection, requests: &[Request]) {
    for request in requests {
        connection.queue(request, IfNotLeading::Forward);
    }
    connection.flush(deadline()).unwrap();
}

fn status(link: &mut Link) -> Box<Status> {
    let Ok(Outcome::Status(status)) = link.ask(&Request::Status) else { panic!("the node has no status") };
    status
}

fn log_in(guarded: &Guarded, node: usize, user: &str) -> Connection {
    let mut connection = Connection::dial(&guarded.site.cluster.address(node), deadline()).unwrap();
    send(&mut connection, &[Request::Login(Box::new(Credentials::password(user, PASSWORD)))]);
    connection.receive(deadline()).unwrap().1.result.unwrap();
    connection
}

/// The right for the first put is in the leader's log, but three of five nodes are stopped. So the leader holds its refusal back until it
/// loses its lead, and then gives the put back. By then, it has placed the get before the second put in its log.
#[test]
fn a_read_sees_an_earlier_write_of_its_connection_unless_that_write_is_refused() {
    let mut guarded = Guarded::over(Site::prepare(5).start(&OPTIONS), AccessMode::On);
    let rules = [(Permission::Read, KeyRange::key("k")), (Permission::Write, KeyRange::key("other"))];
    guarded.root.add_role("app", rules);
    guarded.root.add_user(user("app", &["app"]));
    guarded.site.cluster.converge();
    let (leader, follower) = (guarded.leader, guarded.follower());
    let (mut root, mut app) = (log_in(&guarded, leader, "root"), log_in(&guarded, follower, "app"));
    let [mut at_leader, mut at_follower] = [leader, follower].map(|node| guarded.link(node, Some("root")));
    let stopped = Vec::from_iter((1..=5).filter(|node| ![leader, follower].contains(node)));
    stopped.iter().for_each(|node| guarded.site.cluster.signal(*node, Signal::STOP));

    let before = status(&mut at_leader).last;
    let rule = Rule { permission: Permission::ReadWrite, range: KeyRange::key("k") };
    send(&mut root, &[Instruction::from(AccessChange::AddRule { role: "app".into(), rule }).into()]);
    eventually("the right is in the log", || status(&mut at_leader).last > before);
    send(&mut app, &[put("k", "new")]);
    // The follower takes the put before it answers this request. Requests that arrive together would be refused together.
    status(&mut at_follower);
    send(&mut app, &[get("k"), put("other", "v")]);
    eventually("the leader steps down", || status(&mut at_leader).role != Role::Leader);
    // With only three voters, the next leader has the last entries.
    guarded.site.cluster.signal(stopped[0], Signal::CONT);

    let [write, read] = [(); 2].map(|()| app.receive(deadline()).unwrap().1.result);
    let is_missed = write.is_ok() && matches!(read, Ok(Outcome::Value { found: None, .. }));
    assert!(!is_missed, "{write:?}, and then {read:?}");
}
