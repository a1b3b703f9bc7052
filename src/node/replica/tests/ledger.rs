//! The checks themselves: they must notice a request without an owner, a second reply, and state that a client has left.

use super::*;
use crate::testing::client;

#[test]
fn a_leader_is_idle_after_its_requests_have_their_replies() {
    let mut rig = leader_at(LEVEL_FLOOR);
    rig.ask(put());
    commit(&mut rig);
    rig.replica.check_idle();
}

#[test]
#[should_panic(expected = "requests without a reply")]
fn a_leader_with_an_uncommitted_write_is_not_idle() {
    let mut rig = leader_at(LEVEL_FLOOR);
    rig.ask(put());
    rig.replica.check_idle();
}

#[test]
#[should_panic(expected = "has no open request")]
fn a_second_reply_is_noticed() {
    let mut rig = leader_at(LEVEL_FLOOR);
    rig.ask(put());
    commit(&mut rig);
    rig.turn(|_, effects| effects.reply(client(1), crate::reply::write_expired(None)));
}

#[test]
#[should_panic(expected = "the components have other requests")]
fn a_request_that_stays_after_its_reply_is_noticed() {
    let mut rig = leader_at(LEVEL_FLOOR);
    rig.ask(put());
    rig.turn(|_, effects| effects.reply(client(1), crate::reply::write_expired(None)));
}
