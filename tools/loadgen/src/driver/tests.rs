//! The driver against scripted servers.

use std::io::{Read, Write};
use std::net::TcpListener;

use bytes::BytesMut;
use raftkv_api::{ErrorCode, Outcome, Reply};
use raftkv_base::{NodeId, Revision};

use super::*;
use crate::history::Recorder;
use crate::plan::{Distribution, Plan};

/// Answers every write, but closes a connection once, in place of answer number `hang_up_at`. 0: never.
fn server(hang_up_at: u64) -> String {
    server_with(hang_up_at, |revision| Reply { result: Ok(Outcome::Put { revision }), leader: None })
}

fn server_with(hang_up_at: u64, reply_at: fn(Revision) -> Reply) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (mut left, mut revision) = (hang_up_at, Revision(0));
    std::thread::spawn(move || {
        // The driver under test has one connection at a time.
        for stream in listener.incoming() {
            let (mut stream, mut incoming, mut buffer) = (stream.unwrap(), BytesMut::new(), [0; 4096]);
            'connection: while let Ok(read @ 1..) = stream.read(&mut buffer) {
                incoming.extend_from_slice(&buffer[..read]);
                while let Some(asked) = raftkv_wire::take_request(&mut incoming).unwrap() {
                    left = left.wrapping_sub(1);
                    if left == 0 {
                        break 'connection;
                    }
                    revision = revision.next();
                    let reply = reply_at(revision);
                    let mut out = BytesMut::new();
                    raftkv_wire::encode_reply(asked.id, asked.style, &reply, NodeId::new(1).unwrap(), &mut out);
                    stream.write_all(&out).unwrap();
                }
            }
        }
    });
    address
}

fn settings(addresses: Vec<String>, rate: Option<f64>) -> Settings {
    Settings {
        certificates: None,
        addresses,
        leader: None,
        connections: 1,
        depth: 8,
        rate,
        protocol: Protocol::Frames,
        timeout: Duration::from_secs(60),
    }
}

fn plan() -> Plan {
    Plan { keys: 10, value_bytes: 10, distribution: Distribution::Uniform, read_share: 0.0, seed: 1, run: None }
}

fn drive(address: String, rate: Option<f64>, count: u64) -> serde_json::Value {
    drive_all(vec![address], rate, count)
}

fn drive_all(addresses: Vec<String>, rate: Option<f64>, count: u64) -> serde_json::Value {
    let (mut mixer, mut report) = (Mixer::new(plan()), Report::default());
    let mut driver = Driver::new(settings(addresses, rate), &mut mixer, &mut report, Until::Count(count)).unwrap();
    let elapsed = driver.run(|_| ()).unwrap();
    report.json(serde_json::json!({}), elapsed)
}

#[test]
fn a_closed_loop_sends_exactly_the_planned_requests() {
    let report = drive(server(0), None, 5000);
    assert_eq!(report["writes"]["count"], 5000);
    assert_eq!(report["errors"], serde_json::json!({}));
}

#[test]
fn the_load_leaves_a_former_leader_that_knows_no_successor() {
    let removed = server_with(0, |_| Reply::refused(ErrorCode::NoLeader, "the cluster has removed this node", None));
    let settings = Settings { leader: Some(removed.clone()), ..settings(vec![removed, server(0)], None) };
    let (mut mixer, mut report) = (Mixer::new(plan()), Report::default());
    let elapsed = Driver::new(settings, &mut mixer, &mut report, Until::Count(200)).unwrap().run(|_| ()).unwrap();
    let report = report.json(serde_json::json!({}), elapsed);
    assert!(report["writes"]["count"].as_u64().unwrap() > 150, "{report}");
}

#[test]
fn an_open_loop_keeps_its_rate() {
    let report = drive(server(0), Some(2000.0), 400);
    assert_eq!(report["writes"]["count"], 400);
    let rate = report["writes"]["per_second"].as_f64().unwrap();
    assert!(rate < 2100.0, "it can't be faster than asked, and is {rate}");
}

#[test]
fn a_latency_counts_from_the_planned_moment_although_the_connection_is_full() {
    #[derive(Default)]
    struct Ends(Vec<Instant>);
    impl Witness for Ends {
        fn record(&mut self, _: usize, _: &Asked, _: End, now: Instant) {
            self.0.push(now);
        }
    }
    // All requests are due within a millisecond, and each waits for the answer to the one before.
    let (rate, arrivals) = (1e6, Arrivals::Poisson { seed: 1 });
    let settings = Settings { depth: 1, ..settings(vec![server(0)], Some(rate)) };
    let (mut mixer, mut report, mut ends) = (Mixer::new(plan()), Report::default(), Ends::default());
    let driver = Driver::new(settings, &mut mixer, &mut report, Until::Count(200)).unwrap();
    let start = driver.start;
    let elapsed = driver.arriving(arrivals).watched_by(Some(&mut ends)).run(|_| ()).unwrap();
    let (mut schedule, mut expected) = (Schedule::new(rate, arrivals), Report::default());
    for end in ends.0 {
        expected.on_done(true, end - start - schedule.due());
        schedule.advance();
    }
    let writes = |report: &Report| report.json(serde_json::json!({}), elapsed)["writes"].clone();
    assert_eq!(writes(&report), writes(&expected));
}

#[test]
fn writes_in_flight_on_a_broken_connection_are_unknown_and_the_load_goes_on() {
    let report = drive(server(100), None, 1000);
    let unknown = report["unknown"]["connection_broke"].as_u64().unwrap();
    assert!((1..=8).contains(&unknown), "{report}");
    assert_eq!(report["writes"]["count"].as_u64().unwrap() + unknown, 1000);
}

#[test]
fn requests_for_a_refused_connection_count_as_not_sent() {
    let unused_address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let report = drive_all(vec![unused_address, server(0)], None, 1000);
    let refused = report["errors"]["connection_refused"].as_u64().unwrap();
    assert!(refused > 0, "{report}");
    assert_eq!(report["unknown"], serde_json::json!({}), "{report}");
    assert_eq!(report["writes"]["count"].as_u64().unwrap() + refused, 1000);
}

#[test]
fn writes_in_flight_on_a_broken_connection_are_open_in_the_history() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let plan = Plan { run: Some("run".to_string()), ..plan() };
    let (mut mixer, mut report) = (Mixer::new(plan), Report::default());
    let mut recorder = Recorder::create(file.path().to_str().unwrap()).unwrap();
    let driver = Driver::new(settings(vec![server(100)], None), &mut mixer, &mut report, Until::Count(1000)).unwrap();
    driver.watched_by(Some(&mut recorder)).run(|_| ()).unwrap();
    recorder.finish().unwrap();
    let history = linearizability::read(std::io::BufReader::new(file.reopen().unwrap())).unwrap();
    let open = history.records().iter().filter(|record| record.completed_ns.is_none()).count();
    assert_eq!(history.records().len(), 1000);
    assert_eq!(open as u64, report.json(serde_json::json!({}), SWEEP)["unknown"]["connection_broke"]);
    assert!(linearizability::check(&history, linearizability::Limits::default()).is_ok());
}
