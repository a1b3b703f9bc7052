//! Which writes the client sends again in its session.

use raftkv_api::LeaseResult;
use raftkv_base::{LeaseId, SessionId};

use super::*;

impl Server {
    pub(super) fn open_session(&self) -> Act {
        let mut state = self.state.lock().unwrap();
        let Some(opened) = &mut state.sessions else { return refused(ErrorCode::BadFrame) };
        *opened += 1;
        Act::Answer(Ok(Outcome::Session { revision: Revision(0), id: SessionId(*opened) }))
    }

    /// The session, the number and the confirmed number of each write.
    fn ids(&self) -> Vec<[u64; 3]> {
        let id = |request: &Request| match request {
            Request::Once { id, .. } => [id.session.0, id.number, id.confirmed],
            _ => [0; 3],
        };
        self.state.lock().unwrap().asked.iter().map(id).collect()
    }
}

/// A server with sessions that does `acts`, and then accepts each write.
fn acting<const N: usize>(number: u32, acts: [Act; N]) -> Server {
    let mut acts = acts.into_iter();
    let server = Server::start(number, move |_, _| acts.next().unwrap_or_else(put_done));
    server.state.lock().unwrap().sessions = Some(0);
    server
}

#[test]
fn a_write_without_an_answer_is_sent_again_with_its_number() {
    let server = acting(1, [Act::Close, refused(ErrorCode::OutcomeUnknown), refused(ErrorCode::NoLeader)]);
    let mut client = client(&[&server.address], 60_000);
    assert_eq!([client.put("k", "1"), client.put("k", "2")], [Ok(Revision(1)), Ok(Revision(1))]);
    assert_eq!(server.ids(), [[1, 1, 0], [1, 1, 0], [1, 1, 0], [1, 1, 0], [1, 2, 1]]);
}

#[test]
fn a_node_that_hangs_does_not_cost_a_write_its_whole_time() {
    let other = acting(2, []);
    let server = acting(1, [Act::Silence]).knows(&other);
    client(&[&server.address], 4000).put("k", "v").unwrap();
    assert_eq!([server.ids(), other.ids()], [[[1, 1, 0]]; 2]);
}

#[test]
fn an_expired_session_is_replaced_before_a_first_attempt() {
    let server = acting(1, [refused(ErrorCode::SessionExpired)]);
    client(&[&server.address], 60_000).put("k", "v").unwrap();
    assert_eq!(server.ids(), [[1, 1, 0], [2, 1, 0]]);
}

#[test]
fn a_refused_resend_has_an_unknown_outcome_unless_the_refusal_is_its_result() {
    for (code, expected) in [(ErrorCode::SessionExpired, "outcome_unknown"), (ErrorCode::Overflow, "overflow")] {
        let server = acting(1, [Act::Close, refused(code)]);
        assert_eq!(client(&[&server.address], 60_000).add("k", 1).unwrap_err().code(), expected);
        assert_eq!(server.ids(), [[1, 1, 0]; 2]);
    }
}

#[test]
fn a_client_without_a_session_sends_a_write_once() {
    let server = acting(1, [Act::Close]);
    let error = client(&[&server.address], 60_000).without_session().put("k", "v").unwrap_err();
    assert_eq!((error.applied(), server.ids()), (Applied::Maybe, vec![[0; 3]]));
}

#[test]
fn a_keep_alive_is_repeated_without_a_session() {
    let ttl = Duration::from_secs(10);
    let kept = Act::Answer(Ok(Outcome::Lease { revision: Revision(1), result: LeaseResult::Kept { ttl } }));
    let server = acting(1, [Act::Close, refused(ErrorCode::OutcomeUnknown), kept]);
    assert_eq!(client(&[&server.address], 60_000).keep_lease(LeaseId(7)), Ok(ttl));
    assert_eq!(server.ids(), [[0; 3]; 3]);
    assert_eq!(server.state.lock().unwrap().sessions, Some(0));
}

#[test]
fn a_client_asks_again_for_a_refused_session() {
    let server = Server::start(1, |_, _| put_done());
    let mut client = client(&[&server.address], 60_000);
    client.put("k", "1").unwrap();
    server.state.lock().unwrap().sessions = Some(0);
    let session::SessionState::Refused { retry_at } = &mut client.session else { panic!("{:?}", client.session) };
    *retry_at = Instant::now();
    client.put("k", "2").unwrap();
    assert_eq!(server.ids(), [[0; 3], [1, 1, 0]]);
}

#[test]
fn only_the_retry_of_a_large_write_returns_to_the_same_leader() {
    for (value_bytes, writes_at_follower) in [(10, 1), (100_000, 0)] {
        let leader = acting(1, [refused(ErrorCode::OutcomeUnknown)]);
        let follower = acting(2, []).led_by(&leader).knows(&leader);
        let leader = leader.clone().led_by(&leader).knows(&follower);
        client(&[&leader.address], 60_000).put("k", vec![0; value_bytes]).unwrap();
        assert_eq!(follower.asked(), writes_at_follower, "{value_bytes}");
    }
}
