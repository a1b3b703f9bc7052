//! Each simple request means the same as the general parser finds in its bytes, and gets the same reply.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use raftkv_api::redis::Cursor;
use raftkv_api::testing::node;
use raftkv_api::{Leader, Outcome, RecordMaker, Reply, Request, SimpleAction, SimpleRead, SimpleRequest, testing};
use raftkv_base::{Random, Revision};
use raftkv_redis::{Channels, NodeFigures, PlanHost, Resp, RespHost};
use raftkv_wire::protocol::{Frames, Lines, Next, Protocol};

#[derive(Debug)]
struct Host;

impl PlanHost for Host {
    fn unix_ms(&self) -> i64 {
        1 << 41
    }

    fn random_below(&self, _: usize) -> usize {
        0
    }

    fn keep_cursor(&self, _: Cursor, _: &[u8], _: Cursor) {}

    fn key_of_cursor(&self, _: Cursor) -> Option<Bytes> {
        None
    }

    fn receivers(&self, _: &[u8]) -> usize {
        0
    }

    fn flush_policy(&self) -> raftkv_redis::FlushPolicy {
        raftkv_redis::FlushPolicy::default()
    }
}

impl RespHost for Host {
    fn add_client(&self) -> i64 {
        1
    }

    fn remove_client(&self) {}

    fn cluster_name(&self) -> &str {
        "test"
    }

    fn script(&self, _: &[u8]) -> Option<Bytes> {
        None
    }

    fn keep_script(&self, _: String, _: Bytes) {}

    fn forget_scripts(&self) {}

    fn with_channels(&self, _: &mut dyn FnMut(&mut Channels)) {}

    fn figures(&self, _: raftkv_api::access::Caller) -> Option<NodeFigures> {
        None
    }

    fn count(&self, _: &raftkv_api::KeyRange) -> (usize, usize) {
        (0, 0)
    }

    fn count_listing(&self, _: &mut usize, _: usize) -> bool {
        true
    }
}

/// Lets the protocol read and answer a first request.
fn greeted<P: Protocol>(mut protocol: P, greeting: &[u8]) -> P {
    if let Next::Request { .. } = protocol.next(&mut greeting.into(), false) {
        protocol
            .reply(&Reply { result: Ok(Outcome::Put { revision: Revision(1) }), leader: None }, &mut BytesMut::new());
    }
    protocol
}

fn pick<'a>(random: &mut Random, choices: &[&'a str]) -> &'a str {
    choices[random.below(choices.len() as u64) as usize]
}

/// Compares both ways on inputs from `make`, some of them damaged or cut.
fn compare<P: Protocol>(new: impl Fn() -> P, make: impl Fn(&mut Random) -> Vec<u8>) {
    let mut simple_requests = 0;
    for seed in 0..30_000 {
        let random = &mut Random::new(seed);
        let mut input = make(random);
        let at = random.below(input.len() as u64) as usize;
        match random.below(8) {
            0 => input[at] = testing::bytes(random, 1)[0],
            1 => input.truncate(at),
            _ => input.extend_from_slice(&testing::bytes(random, 0)),
        }
        if let Some(simple) = new().simple(&input) {
            compare_one([new(), new()], simple, &input, random);
            simple_requests += 1;
        }
    }
    assert!(simple_requests > 300, "{simple_requests}");
}

fn compare_one<P: Protocol>(
    [mut quick, mut general]: [P; 2],
    simple: SimpleRequest<'_>,
    input: &[u8],
    random: &mut Random,
) {
    let (shown, mut rest) = (input.escape_ascii(), BytesMut::from(input));
    let Next::Request { request, if_not_leading, .. } = general.next(&mut rest, false) else { panic!("{shown}") };
    assert_eq!((simple.if_not_leading, simple.input_bytes), (if_not_leading, input.len() - rest.len()), "{shown}");
    let (revision, leader) = (Revision(9), Some(Leader { id: node(1), address: "h:1".into() }));
    let [mut quick_output, mut general_output] = [BytesMut::new(), BytesMut::new()];
    assert_eq!(request, simple.action.to_request(), "{shown}");
    let reply = match simple.action {
        SimpleAction::Get(key) => {
            let record = testing::maybe(random, |random| {
                RecordMaker::default().create(key, &testing::bytes(random, 0), revision)
            });
            let read = SimpleRead { record: record.as_ref(), revision, leader: leader.as_ref() };
            let found = record.as_ref().map(|record| record.found());
            let reply = Reply { result: Ok(Outcome::Value { revision, found }), leader: leader.clone() };
            if testing::flag(random) {
                quick.reply_to_simple(simple.id, &read, &mut quick_output);
            } else {
                quick.open_simple(simple.id);
                quick.reply(&reply, &mut quick_output);
            }
            reply
        }
        SimpleAction::Write(_) => {
            let reply = Reply { result: Ok(Outcome::Deleted { revision, existed: true }), leader };
            quick.open_simple(simple.id);
            quick.reply(&reply, &mut quick_output);
            reply
        }
    };
    general.reply(&reply, &mut general_output);
    assert_eq!(quick_output, general_output, "{shown}");
}

#[test]
fn a_simple_line_means_the_same_as_in_the_general_parser() {
    let line = |random: &mut Random| {
        let mut line = pick(random, &["GET", "get", "PUT", "Put", "DELETE", "STAT", "ANY GET"]).to_string();
        for _ in 0..random.below(4) {
            line += pick(random, &[" ", " ", " ", "  ", "\t"]);
            line += pick(random, &["k", "key", "\"k\"", "a\"", "", "\r", "é", "IF", "\u{feff}"]);
        }
        (line + pick(random, &["\n", "\r\n", "\r\r\n", " \n"])).into_bytes()
    };
    compare(|| greeted(Lines::new(10), b"PING\n"), line);
}

#[test]
fn a_simple_command_of_redis_means_the_same_as_in_the_general_parser() {
    const NAMES: [&str; 9] = ["GET", "set", "SeT", "SETEX", "del", "INCR", "decr", "INCRBY", "GETX"];
    const WORDS: [&str; 11] = ["k", "", "EX", "px", "NX", "1", "0", "-5", "01", "9223372036854775807", "0123456789ab"];
    let command = |random: &mut Random| {
        let mut words = vec![pick(random, &NAMES)];
        words.extend((0..random.below(5)).map(|_| pick(random, &WORDS)));
        let bulks: String = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
        format!("*{}\r\n{bulks}", words.len()).into_bytes()
    };
    compare(|| Resp::new(Arc::new(Host), 0), command);
    compare(|| greeted(Resp::new(Arc::new(Host), 0), b"*2\r\n$5\r\nHELLO\r\n$1\r\n3\r\n"), command);
}

#[test]
fn a_simple_frame_means_the_same_as_in_the_general_parser() {
    let frame = |random: &mut Random, request: &Request| {
        let mut out = BytesMut::new();
        raftkv_wire::encode_request(
            testing::number(random),
            request,
            testing::if_not_leading(random, request),
            &mut out,
        );
        out.to_vec()
    };
    let greeting = frame(&mut Random::new(0), &Request::Status);
    compare(
        || greeted(Frames::new(node(1)), &greeting),
        |random| {
            let (key, value) = (testing::bytes(random, 1), testing::bytes(random, 0));
            let simple = testing::simple_write(random, &key, &value).to_command().into_request();
            let request = if testing::flag(random) { simple } else { testing::request(random) };
            frame(random, &request)
        },
    );
}

#[test]
fn no_request_is_simple_as_the_first_line_or_within_a_transaction() {
    let get = b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n";
    assert!(Resp::new(Arc::new(Host), 0).simple(get).is_some());
    assert_eq!(greeted(Resp::new(Arc::new(Host), 0), b"*1\r\n$5\r\nMULTI\r\n").simple(get), None);
    assert_eq!(Lines::new(10).simple(b"PUT / HTTP/1.1\r\n"), None);
    assert_eq!(greeted(Lines::new(10), b"TXN\n").simple(b"PUT k v\n"), None);
}
