//! Watches of a delete that exceeds a page, and the budget of the history.

use std::io::{BufRead, BufReader, Write};

use raftkv::api::{ErrorCode, KeyRange, Watch};
use raftkv::base::{Instruction, Revision};
use raftkv::client::WatchEvent;

use crate::common::site::{Site, connect};
use crate::common::{WAIT_MAX, eventually};

const KEYS: usize = 9000;

#[test]
fn each_kind_of_watch_passes_a_delete_that_exceeds_a_page_and_the_history() {
    let site = Site::prepare(1).start(&["--data-mib", "8", "--history-mib", "1"]);
    site.succeed(&format!("seq -f 'PUT k/%g {}' {KEYS} | raftkv import", "v".repeat(200)));
    let mut client = site.cluster.client();
    let before = client.put("mark", "v").unwrap();
    client.call(&Instruction::Clear(KeyRange::prefix("k/")).into()).unwrap();
    let from = |revision: Revision| Watch::prefix("k/").from_revision(revision);
    eventually("the leader trims", || {
        client.watch(from(before)).is_err_and(|error| error.is(ErrorCode::RevisionCompacted))
    });

    let deleted = before.next();
    let changes = client.watch(from(deleted)).unwrap().next_changes().unwrap();
    assert!(changes.len() == KEYS && changes.is_sorted_by(|one, next| one.key < next.key));
    let mut set = client.watch_set();
    set.add(from(deleted)).unwrap();
    assert!(matches!(set.next_within(WAIT_MAX), Ok(Some(WatchEvent::Changed { changes: all, .. })) if all == changes));
    assert_eq!(site.succeed(&format!("raftkv watch k/ --from {deleted} --limit 1")).lines().count(), KEYS);

    let lines = |address: &str, request: String| {
        let mut stream = connect(address);
        stream.write_all(request.as_bytes()).unwrap();
        BufReader::new(stream).lines().map(Result::unwrap)
    };
    let answer = lines(&site.cluster.address(1), format!("WATCH k/ FROM {deleted}\nQUIT\n"));
    assert_eq!(answer.take_while(|line| line != "END").count(), KEYS);
    let events = lines(&site.http(1), format!("GET /v1/watch?from={deleted} HTTP/1.1\r\nHost: localhost\r\n\r\n"));
    // The id comes with the last event of the revision.
    let earlier = events.take_while(|line| *line != format!("id: {deleted}"));
    assert_eq!(earlier.filter(|line| line.starts_with("data:")).count(), KEYS - 1);
}
