//! Nodes with `--net-threads`: each protocol works across the loops, and the figures and limits cover all of them.

use std::io::BufReader;
use std::net::TcpStream;

use raftkv::api::ReadBy;
use raftkv::base::limits::DESCRIPTORS_RESERVED;

use crate::common::site::{Site, connect};
use crate::common::talk::Talk;
use crate::common::{WAIT_MAX, require};

const THREE_LOOPS: [&str; 2] = ["--net-threads", "3"];

fn talk(address: &str) -> Talk<TcpStream> {
    Talk(BufReader::new(connect(address)))
}

#[test]
fn each_loop_of_each_node_reads_the_last_write_through_tls() {
    require!("curl");
    let mut site = Site::prepare(3).secured().start(&THREE_LOOPS);
    site.cluster.leader();
    let mut readers: Vec<_> = (1..=3).cycle().take(9).map(|node| site.cluster.client_of(&[node], WAIT_MAX)).collect();
    readers.iter_mut().for_each(|reader| reader.set_read_by(ReadBy::Any));
    let mut writer = site.cluster.client();
    for value in (0..50).map(|number| number.to_string()) {
        writer.put("k", value.clone()).unwrap();
        readers.iter_mut().for_each(|reader| assert_eq!(reader.get("k").unwrap().unwrap().value, value));
    }
    assert_eq!(site.succeed("curl -f $AS_CLIENT https://$HTTP/v1/kv/k"), "49");
    assert_eq!(site.cluster.stop(1), Some(0));
}

#[test]
fn a_message_reaches_the_subscribers_of_all_loops_once_and_the_metrics_count_all_loops() {
    require!("curl");
    let site = Site::prepare(1).start(&THREE_LOOPS);
    let mut subscribers: Vec<_> = (0..6).map(|_| talk(&site.cluster.address(1))).collect();
    let last_of = |talk: &mut Talk<TcpStream>, lines| (0..lines).map(|_| talk.line()).last().unwrap();
    for subscriber in &mut subscribers {
        subscriber.say("*2\r\n$9\r\nSUBSCRIBE\r\n$1\r\nc\r");
        assert_eq!(last_of(subscriber, 6), ":1");
    }
    let mut publisher = talk(&site.cluster.address(1));
    for message in ["a", "b"] {
        assert_eq!(publisher.say(&format!("*3\r\n$7\r\nPUBLISH\r\n$1\r\nc\r\n$1\r\n{message}\r")).line(), ":6");
        subscribers.iter_mut().for_each(|subscriber| assert_eq!(last_of(subscriber, 7), message));
    }
    let connections = site.succeed("curl -f $HTTP/metrics | sed -n 's/^raftkv_connections //p'");
    assert!(connections.trim().parse::<u32>().unwrap() >= 8, "{connections}");
}

#[test]
fn a_new_connection_displaces_the_longest_idle_one_of_any_loop() {
    const SLOTS: u64 = 8;
    const OF_FURTHER_LOOPS: u64 = 16;
    let mut site = Site::prepare(1);
    site.cluster
        .put_before(1, &["prlimit", &format!("--nofile={}", DESCRIPTORS_RESERVED + OF_FURTHER_LOOPS + 6 * SLOTS)]);
    let site = site.start(&THREE_LOOPS);
    let check = |talk: &mut Talk<TcpStream>| {
        assert_eq!(talk.say("HEAD /health HTTP/1.1\n").line(), "HTTP/1.1 200 OK");
        while !talk.line().is_empty() {}
    };
    let mut talks = Vec::new();
    for opened in 0..2 * SLOTS {
        talks.push(talk(&site.http(1)));
        check(talks.last_mut().unwrap());
        if opened >= SLOTS {
            assert_eq!(talks.remove(0).line(), "");
        }
    }
    talks.iter_mut().for_each(check);
}

#[test]
fn the_option_takes_auto_in_any_case_and_names_its_range() {
    let site = Site::prepare(1);
    site.succeed("raftkv config check --id 1 --net-threads AUTO");
    for wrong in ["0", "65", "many"] {
        let (status, output) = site.shell(&format!("raftkv config check --id 1 --net-threads {wrong}"));
        assert!(status != 0 && output.contains("from 1 to 64, or auto"), "{output}");
    }
}
