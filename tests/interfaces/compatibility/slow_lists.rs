//! Lists of etcd's API whose clients stop reading, beside writes and defragmentations.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;

use raftkv::base::Operation;

use crate::common::site::{Site, connect};
use crate::common::{eventually, require};
use crate::compatibility::grpc::LONG_TIMEOUT;

const MEMORY_MIB: u64 = 400;
/// Two copies of these values don't fit into the memory.
const KEYS: usize = 4000;
const VALUE_BYTES: usize = 55_000;
const LAST_CHUNK: &[u8] = b"\r\n0\r\n\r\n";

fn filled_site() -> Site {
    let memory = MEMORY_MIB.to_string();
    let options = ["--memory-mib", &memory, "--data-mib", "240", "--history-mib", "4", "--snapshot-log-mib", "0"];
    let site = Site::prepare(1).start(&[&options[..], LONG_TIMEOUT].concat());
    put_all(&site, b'a');
    site
}

fn put_all(site: &Site, fill: u8) {
    let mut client = site.cluster.client();
    let put = |key| Operation::Put { key: format!("k{key:04}").into(), value: vec![fill; VALUE_BYTES].into() };
    for first in (0..KEYS).step_by(10) {
        client.write_all(&Vec::from_iter((first..first + 10).map(put))).unwrap();
    }
}

/// Lists all keys through the gateway, and reads nothing.
fn stalled_list(site: &Site) -> TcpStream {
    let body = r#"{"key":"aw==","range_end":"bA=="}"#;
    let mut link = connect(&site.http(1));
    write!(link, "POST /v3/kv/range HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{body}", body.len())
        .unwrap();
    link
}

fn is_complete(mut list: TcpStream) -> bool {
    let mut rest = Vec::new();
    list.read_to_end(&mut rest).is_ok() && rest.ends_with(LAST_CHUNK)
}

fn assert_within_memory(site: &Site) {
    let peak_mib = (site.cluster.memory_bytes(1, "VmHWM") - site.cluster.memory_bytes(1, "RssFile")) >> 20;
    assert!(peak_mib < MEMORY_MIB, "{peak_mib} MiB");
}

#[test]
fn an_unread_list_ends_before_its_old_values_fill_the_memory() {
    let site = filled_site();
    let mut list = stalled_list(&site);
    let mut status = [0; 12];
    list.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");
    put_all(&site, b'b');
    assert_within_memory(&site);
    assert!(!is_complete(list));
}

#[test]
fn a_defragmentation_does_not_wait_for_a_steady_series_of_lists() {
    let site = filled_site();
    let mut list = stalled_list(&site);
    let deleted = (0..KEYS).filter(|key| key % 4 > 0).map(|key| Operation::Delete { key: format!("k{key:04}").into() });
    for batch in Vec::from_iter(deleted).chunks(1000) {
        site.cluster.client().write_all(batch).unwrap();
    }
    eventually("the node defragments its memory", || {
        // The next list begins before the last one ends.
        drop(std::mem::replace(&mut list, stalled_list(&site)));
        site.cluster.log(1).contains("defragmented the memory")
    });
    assert_within_memory(&site);
}

#[test]
fn etcdctl_repeats_a_list_that_the_node_has_ended_within_its_message() {
    require!("etcdctl");
    let site = filled_site();
    let relay = TcpListener::bind("127.0.0.1:0").unwrap();
    relay.set_nonblocking(true).unwrap();
    let script = format!(
        "ETCDCTL_API=3 etcdctl --endpoints {} --dial-timeout 60s --command-timeout 240s --keepalive-timeout 240s \
         get --prefix k --print-value-only | cut -c 1 | uniq -c",
        relay.local_addr().unwrap()
    );
    thread::scope(|scope| {
        let etcdctl = scope.spawn(|| site.succeed(&script));
        let (mut client, _) = eventually("etcdctl connects", || relay.accept());
        let mut node = connect(&site.http(1));
        let [mut from_client, mut to_node] = [&client, &node].map(|link| link.try_clone().unwrap());
        scope.spawn(move || {
            _ = io::copy(&mut from_client, &mut to_node);
            to_node.shutdown(Shutdown::Both)
        });
        io::copy(&mut (&node).take(1 << 20), &mut client).unwrap();
        put_all(&site, b'b');
        _ = io::copy(&mut node, &mut client);
        let output = etcdctl.join().unwrap();
        assert!(output.contains(&format!("{KEYS} b")), "{output}");
    });
    assert_within_memory(&site);
}
