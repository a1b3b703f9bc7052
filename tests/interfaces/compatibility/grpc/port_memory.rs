//! Many clients with large requests and answers at a small node, in all protocols.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::thread;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use raftkv::base::limits::{GRPC_STREAM_WINDOW_BYTES, HTTP_BODY_BYTES_MAX, VALUE_BYTES_MAX};
use raftkv::base::{Random, Watch};

use super::*;
use crate::common::site::connect;
use crate::common::turn_for_heavy_load;

const MEMORY_MIB: u64 = 256;
const EVICTION: &str = "connections that hold it are closed";

fn small_node(options: &[&str]) -> Site {
    Site::prepare(1).start(&[&["--memory-mib", &MEMORY_MIB.to_string()], options, LONG_TIMEOUT].concat())
}

/// A megabyte of letters, which shares no block with the text of another seed.
fn large_text(seed: u64) -> String {
    let mut random = Random::new(seed);
    let part = String::from_iter((0..10_001).map(|_| char::from(b'a' + random.below(26) as u8)));
    part.repeat(100)
}

fn send(address: &str, request: &str) -> BufReader<TcpStream> {
    let mut link = connect(address);
    link.write_all(request.as_bytes()).unwrap();
    BufReader::new(link)
}

fn http_request(method_and_path: &str, body: &str) -> String {
    format!("{method_and_path} HTTP/1.1\r\nX-Raftkv: 1\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

fn first_line(link: &mut impl BufRead) -> String {
    link.lines().next().expect("the node answers").unwrap()
}

fn await_line_with(link: &mut impl BufRead, text: &str) {
    assert!(link.lines().any(|line| line.unwrap().contains(text)), "the node has closed the connection");
}

/// Runs `count` clients at the same time.
fn at_once(count: usize, client: impl Fn(usize) + Sync) {
    let client = &client;
    thread::scope(|scope| (0..count).for_each(|number| _ = scope.spawn(move || client(number))));
}

/// The store is nearly empty, so its clients must leave the memory that data could take.
fn assert_leaves_memory_for_data(site: &Site) {
    let peak_mib = (site.cluster.memory_bytes(1, "VmHWM") - site.cluster.memory_bytes(1, "RssFile")) >> 20;
    assert!(peak_mib < MEMORY_MIB * 3 / 4, "{peak_mib} MiB");
}

/// Reads until the event with the given value.
type AwaitValue = Box<dyn FnOnce(&str) + Send>;
const WATCH_PROTOCOLS: usize = 5;

/// Watches `key` from revision 2 on, and reads nothing yet.
fn begin_watch(site: &Site, protocol: usize, key: &str) -> AwaitValue {
    match protocol % WATCH_PROTOCOLS {
        0 => {
            let mut link = send(&site.cluster.address(1), &format!("WATCH {key} FROM 2\n"));
            Box::new(move |value| await_line_with(&mut link, value))
        }
        1 => {
            let mut link = send(&site.http(1), &http_request(&format!("GET /v1/watch?key={key}&from=2"), ""));
            Box::new(move |value| await_line_with(&mut link, value))
        }
        2 => {
            let body =
                format!(r#"{{"create_request":{{"key":"{}","start_revision":2}}}}"#, BASE64_STANDARD.encode(key));
            let mut link = send(&site.http(1), &http_request("POST /v3/watch", &body));
            Box::new(move |value| await_line_with(&mut link, &BASE64_STANDARD.encode(value)))
        }
        3 => {
            let (address, watch) = (site.http(1), WatchCreateRequest { start_revision: 2, ..watch_of(range_of(key)) });
            let (sender, expected) = std::sync::mpsc::channel::<String>();
            let client = thread::spawn(move || {
                let mut client = GrpcClient::to(&address);
                let stream = client.begin(WATCH, &create(watch));
                let Ok(value) = expected.recv() else { return };
                assert!(client.receive::<WatchResponse>(stream).created);
                assert!(client.receive::<WatchResponse>(stream).events[0].kv.as_ref().unwrap().value == value);
            });
            Box::new(move |value| assert!(sender.send(value.into()).is_ok() && client.join().is_ok()))
        }
        _ => {
            let mut watcher = site.cluster.client().watch(Watch::key(key)).unwrap();
            Box::new(move |_| assert!(watcher.next_within(crate::common::WAIT_MAX).unwrap().is_some()))
        }
    }
}

#[test]
fn one_large_put_reaches_all_watchers_beside_stalled_ones() {
    let _turn = turn_for_heavy_load();
    let (site, value) = (small_node(&[]), &large_text(0));
    site.cluster.client().put("first", "").unwrap();
    let watchers = Vec::from_iter((0..250).map(|protocol| begin_watch(&site, protocol, "k")));
    site.cluster.client().put("k", value.clone()).unwrap();
    let mut watchers = watchers.into_iter();
    let _stalled = Vec::from_iter(watchers.by_ref().take(100));
    thread::scope(|scope| watchers.for_each(|await_value| _ = scope.spawn(move || await_value(value))));
    assert_leaves_memory_for_data(&site);
}

/// Gives each of `count` stalled watchers a large value of its own, and then one value to a reading watcher in each protocol.
/// Returns the stalled watchers, which use the given `protocols`.
fn read_behind_stalled_watchers(site: &Site, count: usize, protocols: Range<usize>) -> Vec<AwaitValue> {
    let mut client = site.cluster.client();
    client.put("first", "").unwrap();
    let key = |number: usize| format!("k{number:02}");
    let stalled = Vec::from_iter(
        protocols.cycle().zip(0..count).map(|(protocol, number)| begin_watch(site, protocol, &key(number))),
    );
    let reading = Vec::from_iter((0..WATCH_PROTOCOLS).map(|protocol| begin_watch(site, protocol, &key(count))));
    (0..=count).for_each(|number| _ = client.put(key(number), large_text(number as u64)).unwrap());
    let value = &large_text(count as u64);
    thread::scope(|scope| reading.into_iter().for_each(|await_value| _ = scope.spawn(|| await_value(value))));
    stalled
}

#[test]
fn stalled_watchers_neither_block_others_nor_end_while_the_node_has_spare_memory() {
    let site = small_node(&[]);
    // The kernel takes little for a client of gRPC, so these values exceed the memory that is assured to the port.
    let stalled = read_behind_stalled_watchers(&site, 20, 3..4);
    stalled.into_iter().zip(0..).for_each(|(await_value, seed)| await_value(&large_text(seed)));
    assert!(!site.cluster.log(1).contains(EVICTION));
}

#[test]
fn stalled_watchers_give_way_to_those_that_read_once_the_spare_memory_is_used_up() {
    let _turn = turn_for_heavy_load();
    let site = small_node(&["--data-mib", "200"]);
    read_behind_stalled_watchers(&site, 85, 0..4);
    site.cluster.await_log(1, EVICTION, 1);
    crate::common::eventually("raftkv slow shows a wait for memory", || {
        site.shell("raftkv slow --json").1.contains(r#""cause":"memory""#).then_some(())
    });
}

#[test]
fn stalled_watchers_return_the_borrowed_memory_when_the_data_need_it() {
    let _turn = turn_for_heavy_load();
    let site = small_node(&["--data-mib", "200"]);
    let _stalled = read_behind_stalled_watchers(&site, 28, 3..4);
    let mut client = site.cluster.client();
    (0..100).for_each(|number| _ = client.put(format!("unwatched{number}"), large_text(number)).unwrap());
    site.cluster.await_log(1, EVICTION, 1);
}

#[test]
fn a_small_node_offers_the_full_window_to_each_of_many_new_connections() {
    let site = small_node(&[]);
    let call = |_| {
        let mut client = GrpcClient::to(&site.http(1));
        client.call::<RangeResponse>(RANGE, &range_of("k"));
        client
    };
    // Shortly after its start, the node still leaves its spare memory to the replay of the log.
    crate::common::eventually("all new connections get the full window", || {
        let clients = Vec::from_iter((0..250).map(call));
        clients.iter().all(|client| client.initial_window_bytes == GRPC_STREAM_WINDOW_BYTES as i64)
    });
}

#[test]
fn all_of_many_large_writes_succeed_within_the_memory() {
    let _turn = turn_for_heavy_load();
    let (site, value) = (small_node(&[]), large_text(0));
    let (own, http) = (site.cluster.address(1), site.http(1));
    let set = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${}\r\n{value}\r\n", value.len());
    let put = http_request("PUT /v1/kv/k", &value);
    at_once(300, |number| match number % 3 {
        0 => assert_eq!(first_line(&mut send(&own, &set)), "+OK"),
        1 => assert!(first_line(&mut send(&http, &put)).starts_with("HTTP/1.1 20")),
        _ => _ = GrpcClient::to(&http).put("k", &value),
    });
    assert_leaves_memory_for_data(&site);
}

#[test]
fn all_of_many_large_reads_get_their_values_within_the_memory() {
    let _turn = turn_for_heavy_load();
    let site = small_node(&[]);
    let (own, http) = (site.cluster.address(1), site.http(1));
    let values = Vec::from_iter((0..37).map(large_text));
    for (key, value) in values.iter().enumerate() {
        site.cluster.client().put(key.to_string(), value.clone()).unwrap();
    }
    at_once(300, |number| {
        let (key, value) = ((number % values.len()).to_string(), &values[number % values.len()]);
        match number % 4 {
            0 => assert!(first_line(&mut send(&own, &format!("GET {key}\n"))) == *value),
            1 => {
                let mut response = String::new();
                send(&http, &format!("GET /v1/kv/{key} HTTP/1.0\r\n\r\n")).read_to_string(&mut response).unwrap();
                assert!(response.ends_with(value));
            }
            2 => {
                let body = format!(r#"{{"key":"{}"}}"#, BASE64_STANDARD.encode(key));
                await_line_with(&mut send(&http, &http_request("POST /v3/kv/range", &body)), r#""count":"1""#);
            }
            _ => assert!(GrpcClient::to(&http).call::<RangeResponse>(RANGE, &range_of(&key)).kvs[0].value == value),
        }
    });
    assert_leaves_memory_for_data(&site);
}

#[test]
fn the_largest_requests_complete_beside_each_other_and_beside_abandoned_ones() {
    let _turn = turn_for_heavy_load();
    let site = small_node(&[]);
    let (own, http) = (site.cluster.address(1), site.http(1));
    let line = format!("PUT k \"{}\"\n", "\\x01".repeat(VALUE_BYTES_MAX));
    let json = r#"{"key":"aw=="}"#;
    let put = http_request("POST /v3/kv/put", &format!("{json}{}", " ".repeat(HTTP_BODY_BYTES_MAX - json.len())));
    let _abandoned = [(); 4].map(|()| [send(&own, &line[..line.len() - 1]), send(&http, &put[..put.len() - 1])]);
    at_once(12, |number| match number % 2 {
        0 => assert_eq!(first_line(&mut send(&own, &line)), "OK"),
        _ => assert_eq!(first_line(&mut send(&http, &put)), "HTTP/1.1 200 OK"),
    });
}

#[test]
fn open_transactions_of_redis_do_not_block_each_other() {
    let _turn = turn_for_heavy_load();
    let site = small_node(&[]);
    let own = site.cluster.address(1);
    let set = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$50000\r\n{}\r\n", "v".repeat(50_000));
    let transaction = format!("*1\r\n$5\r\nMULTI\r\n{}*1\r\n$4\r\nEXEC\r\n", set.repeat(20));
    let connected = std::sync::Barrier::new(100);
    at_once(100, |_| {
        let mut link = send(&own, "");
        connected.wait();
        link.get_mut().write_all(transaction.as_bytes()).unwrap();
        await_line_with(&mut link, "*20");
    });
}

#[test]
fn the_buffers_follow_the_memory_unless_an_option_names_them() {
    small_node(&[]).cluster.await_log(1, "and 60 MiB buffered, plus loans of spare memory;", 1);
    small_node(&["--buffered-mib", "256"]).cluster.await_log(1, "and 256 MiB buffered;", 1);
}
