//! The node that a set of watches chooses.

use raftkv_api::{Watch, WatchSetPage};

use super::*;

fn page(revision: u64, ended: Vec<(u64, api::Error)>) -> Act {
    let page = WatchSetPage { events: Vec::new(), is_unfinished: false, complete: Revision(revision), ended };
    Act::Answer(Ok(Outcome::WatchSet { revision: Revision(revision), page: Box::new(page) }))
}

#[test]
fn a_set_moves_to_the_leader_before_it_sends_its_watches() {
    let leader = Server::start(2, |_, _| page(1, Vec::new()));
    let leader = leader.clone().led_by(&leader);
    let follower = Server::start(1, |_, _| page(1, Vec::new())).led_by(&leader);
    client(&[&follower.address], 5000).watch_set().add(Watch::key("k")).unwrap();
    assert_eq!((follower.asked(), leader.asked()), (0, 1));
}

/// The stalled node answers polls from its old state, but it can't confirm any other request.
#[test]
fn a_set_leaves_a_node_that_has_stopped_applying_the_log() {
    let compacted = || api::Error::new(ErrorCode::RevisionCompacted, "as the script says");
    let intact = Server::start(2, move |_, request| match request {
        Request::WatchSet(call) if call.number == 0 => page(9, Vec::new()),
        Request::WatchSet(call) if call.is_poll() => page(9, vec![(1, compacted())]),
        _ => refused(ErrorCode::SessionExpired),
    });
    let stalled = Server::start(1, |_, request| match request {
        Request::WatchSet(call) if call.number == 0 || call.is_poll() => page(4, Vec::new()),
        _ => Act::Silence,
    })
    .knows(&intact);
    let mut set = client(&[&stalled.address], 2000).watch_set();
    let watch = set.add(Watch::key("k")).unwrap();
    assert_eq!(set.next_within(Duration::from_secs(20)), Ok(Some(WatchEvent::Ended { watch, error: compacted() })));
    let asked = &intact.state.lock().unwrap().asked;
    let rebuilt = [(1, Watch::key("k").from_revision(Revision(5)))];
    assert!(asked.iter().any(|request| matches!(request, Request::WatchSet(call) if call.add == rebuilt)), "{asked:?}");
}
