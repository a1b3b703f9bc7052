//! Watches from a revision that the store has not reached.

use raftkv::api::{ErrorCode, Outcome, ReadBy, Request, Watch, WatchPoll};
use raftkv::base::Revision;

use crate::common::site::Site;
use crate::common::talk::netcat;
use crate::common::{Processes, WAIT_MAX};

const CAUSE: &str = "the watch begins at revision 3, but the store is only at revision 1";

fn waiting_poll(from: Revision) -> Request {
    Request::Changes(Box::new(WatchPoll::from_watch(Watch::key("k").from_revision(from)).waiting(WAIT_MAX)))
}

#[test]
fn each_interface_refuses_a_watch_from_beyond_the_next_revision() {
    let site = Site::prepare(1).start(&[]);
    let mut client = site.cluster.client();
    assert_eq!(client.put("k", "v"), Ok(Revision(1)));
    netcat(&site.cluster, 1).say("WATCH k FROM 3").hear_line_with(&format!("ERR revision_compacted {CAUSE}"));
    let (status, said) = site.shell("raftkv watch k --from 3");
    assert!(status != 0 && said.contains(CAUSE), "{said}");
    for request in ["$HTTP/v1/watch?from=3", "-H 'Accept: text/event-stream' -H 'Last-Event-ID: 2' $HTTP/v1/watch"] {
        let (_, said) = site.shell(&format!("curl -i {request}"));
        assert!(said.contains("HTTP/1.1 410") && said.contains(CAUSE), "{said}");
    }
    let from = |revision| Watch::key("k").from_revision(Revision(revision));
    assert!(client.watch(from(3)).unwrap_err().is(ErrorCode::RevisionCompacted));
    assert!(client.call(&waiting_poll(Revision(3))).unwrap_err().is(ErrorCode::RevisionCompacted));
    let mut set = client.watch_set();
    assert!(set.add_all([from(2), from(3)]).unwrap_err().is(ErrorCode::RevisionCompacted) && set.is_empty());
    assert!(client.watch(from(2)).is_ok() && set.add(from(2)).is_ok());
}

/// An idle follower learns of a commit only with the next heartbeat, so it lags after most writes.
#[test]
fn a_follower_accepts_the_revision_after_the_latest_write() {
    let mut cluster = Processes::start(3);
    let leader = cluster.leader();
    let mut writer = cluster.client_of(&[leader], WAIT_MAX);
    let mut reader = cluster.client_of(&[leader % 3 + 1], WAIT_MAX);
    reader.set_read_by(ReadBy::Any);
    for _ in 0..20 {
        let next = writer.put("other", "v").unwrap().next();
        reader.watch(Watch::key("k").from_revision(next)).unwrap();
        let next = writer.put("other", "v").unwrap().next();
        reader.watch_set().add(Watch::key("k").from_revision(next)).unwrap();
        writer.put("other", "v").unwrap();
        let written = writer.put("k", "v").unwrap();
        let Ok(Outcome::Changes { page, .. }) = reader.call(&waiting_poll(written)) else { panic!("no page") };
        assert_eq!(page.changes[0].revision, written);
    }
}
