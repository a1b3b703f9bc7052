//! The thread that keeps a lease alive.

use raftkv_api::{LeaseCommand, LeaseResult};
use raftkv_base::LeaseId;

use super::*;

/// A node behaves like this beside a long request: it answers keep-alives, but reads and the logins of new connections wait.
#[test]
fn an_unanswered_read_of_the_required_key_leaves_the_connection_of_the_keep_alives_open() {
    let ttl = Duration::from_secs(5);
    let (report, requests) = mpsc::channel();
    let server = Server::start(1, move |_, request| {
        let _ = report.send(request.clone());
        let result = match request {
            Request::Lease(LeaseCommand::Grant { .. }) => LeaseResult::Granted(LeaseId(7)),
            Request::Lease(LeaseCommand::Keep(_)) => LeaseResult::Kept { ttl },
            Request::Lease(_) => LeaseResult::Ended { keys: 1 },
            _ => return Act::Silence,
        };
        Act::Answer(Ok(Outcome::Lease { revision: Revision(1), result }))
    });
    let server = server.clone().led_by(&server);
    let lease = client(&[&server.address], 5000).without_session().hold_lease(ttl).unwrap();
    lease.require_key("lock".into());
    let mut requests = std::iter::from_fn(|| requests.recv_timeout(ttl).ok());
    assert!(requests.any(|request| !request.is_write()), "the thread reads the key");
    let server = server.refuse_greetings(ErrorCode::Busy);
    assert!(requests.any(|request| request == Request::Lease(LeaseCommand::Keep(lease.id()))));
    server.state.lock().unwrap().refusal = None;
    lease.end().unwrap();
}
