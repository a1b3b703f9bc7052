//! A listing of many pages shows the keys of one revision, through every interface, or ends with an error.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use raftkv::api::{Action, ErrorCode, KeyRange, Transaction};
use raftkv::base::Revision;
use raftkv::client::Client;

use crate::common::commands::{command, succeed};
use crate::common::{Processes, eventually};

/// The keys are long, so that the listing exceeds the buffers of a pipe and of a socket.
fn jobs(cluster: &Processes, count: usize) -> Vec<String> {
    let mut keys: Vec<String> = (0..count).map(|number| format!("job/m/{number:01000}")).collect();
    keys.push("job/waiting".to_string());
    succeed(cluster, &["import"], keys.iter().map(|key| format!("PUT {key} v\n")).collect::<String>());
    keys
}

/// Moves the last job to the start of the listing.
fn start_job(client: &mut Client) {
    let moving = Transaction::new().then(Action::delete("job/waiting")).then(Action::put("job/active", "v"));
    let _ = client.transact(moving).unwrap();
}

fn await_compaction(client: &mut Client, revision: Revision) {
    eventually("the history drops the revision", || {
        let counted = client.count(KeyRange::key(b"job/"), Some(revision));
        counted.is_err_and(|error| error.is(ErrorCode::RevisionCompacted))
    });
}

#[test]
fn no_listing_shows_the_writes_after_its_first_page() {
    let cluster = Processes::start(1);
    let keys = jobs(&cluster, 16_000);
    let mut client = cluster.client();
    let mut pages = client.list_all("job/", None, None);
    let first_page = pages.next().unwrap();
    let mut list = command(&cluster.addresses(), &["list", "job/"]).spawn().unwrap();
    let mut script = command(&cluster.addresses(), &["client"]).spawn().unwrap();
    script.stdin.take().unwrap().write_all(b"LIST job/\n").unwrap();
    let mut connection = TcpStream::connect(cluster.address(1)).unwrap();
    connection.write_all(b"LIST job/\nQUIT\n").unwrap();
    let mut readers: [(&str, Box<dyn BufRead>); 3] = [
        ("list", Box::new(BufReader::new(list.stdout.take().unwrap()))),
        ("client", Box::new(BufReader::new(script.stdout.take().unwrap()))),
        ("line protocol", Box::new(BufReader::new(connection))),
    ];
    readers.iter_mut().for_each(|(_, reader)| assert!(!reader.fill_buf().unwrap().is_empty()));

    start_job(&mut cluster.client());
    // One request can't pass so many keys that the listing's revision lacks.
    succeed(&cluster, &["import"], (0..10_000).map(|number| format!("PUT job/new/{number} v\n")).collect::<String>());

    let listed = [first_page].into_iter().chain(pages).flat_map(|page| page.unwrap().keys);
    assert!(listed.eq(keys.iter().map(String::as_str)), "library");
    for (way, reader) in readers {
        let lines = reader.lines().map(Result::unwrap).filter(|line| line != "END");
        assert!(lines.eq(keys.iter().map(String::as_str)), "{way}");
    }
    assert!(list.wait().unwrap().success() && script.wait().unwrap().success());
}

#[test]
fn without_a_history_a_listing_goes_on_only_while_its_earlier_pages_are_still_true() {
    let cluster = Processes::start_with(1, &["--history-mib", "0"]);
    let mut keys = jobs(&cluster, 2500);
    let (mut reader, mut writer) = (cluster.client(), cluster.client());
    keys.insert(2500, "job/new".to_string());
    for limit in [None, Some(1500)] {
        let mut pages = reader.list_all("job/", None, limit);
        let first_page = pages.next().unwrap().unwrap();
        writer.put("job/new", "v").unwrap();
        writer.put("job/new", "w").unwrap();
        await_compaction(&mut writer, first_page.revision);
        let listed = first_page.keys.into_iter().chain(pages.flat_map(|page| page.unwrap().keys));
        assert!(listed.eq(keys.iter().take(limit.unwrap_or(usize::MAX)).map(String::as_str)), "{limit:?}");
    }

    let mut pages = reader.list_all("job/", None, None);
    let revision = pages.next().unwrap().unwrap().revision;
    start_job(&mut writer);
    await_compaction(&mut writer, revision);
    assert!(pages.next().unwrap().unwrap_err().is(ErrorCode::RevisionCompacted));
    assert!(pages.next().is_none());
}
