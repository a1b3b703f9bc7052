//! The thread that keeps a lease alive.

use raftkv_api::{LeaseCommand, LeaseResult};
use raftkv_base::LeaseId;

use super::*;

const TTL: Duration = Duration::from_secs(5);
const LEASE: LeaseId = LeaseId(7);

/// Starts a leader that serves one lease, and treats each read as `read` says. Also returns the requests as they arrive.
fn leader(read: fn() -> Act) -> (Server, impl Iterator<Item = Request>) {
    let (report, requests) = mpsc::channel();
    let server = Server::start(1, move |_, request| {
        let _ = report.send(request.clone());
        let result = match request {
            Request::Lease(LeaseCommand::Grant { .. }) => LeaseResult::Granted(LEASE),
            Request::Lease(LeaseCommand::Keep(_)) => LeaseResult::Kept { ttl: TTL },
            Request::Lease(_) => LeaseResult::Ended { keys: 1 },
            _ => return read(),
        };
        Act::Answer(Ok(Outcome::Lease { revision: Revision(1), result }))
    });
    (server.clone().led_by(&server), std::iter::from_fn(move || requests.recv_timeout(TTL).ok()))
}

fn is_keep_alive(request: Request) -> bool {
    request == Request::Lease(LeaseCommand::Keep(LEASE))
}

/// A node behaves like this beside a long request: it answers keep-alives, but reads wait, and no new connection is served.
#[test]
fn an_unanswered_read_of_the_required_key_leaves_the_connection_of_the_keep_alives_open() {
    let (server, mut requests) = leader(|| Act::Silence);
    let lease = client(&[&server.address], 5000).without_session().hold_lease(TTL).unwrap();
    lease.require_key("lock".into());
    assert!(requests.any(|request| !request.is_write()), "the thread reads the key");
    let server = server.refuse_greetings(ErrorCode::Busy);
    assert!(requests.any(is_keep_alive));
    server.state.lock().unwrap().refusal = None;
    lease.end().unwrap();
}

#[test]
fn a_deleted_key_is_noticed_while_the_node_refuses_further_connections() {
    let (server, mut requests) = leader(absent);
    let lease = client(&[&server.address], 5000).without_session().hold_lease(TTL).unwrap();
    assert!(requests.any(is_keep_alive));
    let server = server.refuse_greetings(ErrorCode::Busy);
    lease.require_key("lock".into());
    assert!(lease.wait_lost(TTL * 2) && lease.is_broken());
    server.state.lock().unwrap().refusal = None;
}
