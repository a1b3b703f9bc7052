//! Consecutive writes travel as a write group, and the client notices nothing of it.

use raftkv_api::{Action, Error, ErrorCode, GROUP_WRITES_MAX, Transaction, WriteId};
use raftkv_base::SessionId;

use super::*;

/// A pipeline in lines, after its first line.
fn joining(limits: NetLimits) -> Talk {
    let mut talk = talk_within(limits);
    assert_eq!(talk.says("PING\n").hears(), "PONG\n");
    talk
}

#[test]
fn a_group_ends_at_a_read_or_at_a_reply_of_the_protocol() {
    let mut talk = joining(NetLimits::default());
    talk.says("PUT a 1\nDELETE b\nTTL 9s PUT c 1\nPING\nPUT d 1\nGET a\nPUT e 1\nPUT f 1\n");
    assert_eq!(talk.asks(), ["run of 3", "run of 1"]);
    talk.reply(1, puts_done(1));
    let absent = Ok(Outcome::Deleted { revision: Revision(2), existed: false });
    talk.reply(0, results(vec![put_done().result, absent, Err(Error::new(ErrorCode::NoSpace, "full"))]));
    assert_eq!(talk.asks(), ["get a"]);
    talk.reply(0, value(&"1".into()));
    assert_eq!(talk.asks(), ["run of 2"]);
    talk.reply(0, puts_done(2));
    assert_eq!(talk.hears(), "OK\n(nil)\nERR no_space full\nPONG\nOK\n1\nOK\nOK\n");
    assert_eq!(talk.admission.requests(), 0);
}

#[test]
fn an_error_for_a_group_and_a_reply_of_another_length_hold_for_each_write() {
    for (reply, start) in [
        (Reply::refused(ErrorCode::NoLeader, "none", None), "ERR no_leader"),
        (puts_done(3), "ERR outcome_unknown"),
        (put_done(), "ERR outcome_unknown"),
    ] {
        let mut talk = joining(NetLimits::default());
        talk.says("PUT a 1\nPUT b 1\n").reply(0, reply);
        let heard = talk.hears();
        assert_eq!(heard.lines().map(|line| line.starts_with(start)).collect::<Vec<_>>(), [true; 2], "{heard}");
    }
}

#[test]
fn each_write_of_a_group_counts_against_the_limits_on_requests() {
    let mut talk = joining(NetLimits { requests_max: 3, ..NetLimits::default() });
    assert_eq!(talk.says("PUT a 1\n".repeat(4)).asks(), ["run of 3"]);
    assert!(!talk.pipeline.wants_input(), "backpressure comes before a refusal");
    talk.reply(0, puts_done(3));
    assert_eq!(talk.hears(), "OK\nOK\nOK\n");
    assert_eq!(talk.asks(), ["run of 1"]);

    let mut talk = joining(NetLimits { connection_requests_max: GROUP_WRITES_MAX + 2, ..NetLimits::default() });
    assert_eq!(talk.says("PUT a 1\n".repeat(GROUP_WRITES_MAX + 5)).asks(), ["run of 256", "run of 2"]);
    assert!(!talk.pipeline.wants_input());
    talk.reply(0, puts_done(GROUP_WRITES_MAX));
    assert_eq!(talk.asks(), ["run of 2", "run of 3"]);
}

#[test]
fn many_writes_of_a_redis_client_count_as_one_request_of_the_node() {
    let mut talk = talk_within(NetLimits::default());
    talk.says("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n".repeat(129));
    assert_eq!((talk.asks(), talk.admission.requests()), (vec!["run of 129".to_string()], 3));
    assert_eq!(talk.pending[0].requests, 129, "the metrics count each write");
    talk.reply(0, puts_done(129));
    assert_eq!((talk.hears(), talk.admission.requests()), ("+OK\r\n".repeat(129), 0));
}

#[test]
fn a_waiting_group_is_given_back_when_its_connection_closes() {
    let mut talk = joining(NetLimits::default());
    talk.says("GET a\nPUT a 1\nPUT b 1\n").says("PUT c 1\n");
    assert_eq!((talk.admission.requests(), talk.pipeline.requests.undispatched()), (4, 3));
}

#[test]
fn a_write_that_arrives_in_parts_joins_the_group_and_leaves_no_trace_in_the_protocol() {
    let set = "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n";
    for (greeting, write, ping, replies) in [
        ("PING\n", "PUT key value\n", "PING\n", "PONG\nOK\nPONG\n"),
        ("", set, "*1\r\n$4\r\nPING\r\n", "+OK\r\n+PONG\r\n"),
    ] {
        for cut in 1..write.len() {
            let mut talk = talk();
            talk.says(greeting).says(&write[..cut]).says([&write[cut..], ping].concat()).reply(0, puts_done(1));
            assert_eq!(talk.hears(), replies, "cut at {cut}");
        }
    }
}

#[test]
fn simple_compound_and_other_writes_in_frames_share_a_group_in_their_order() {
    let put = Request::Write(Operation::Put { key: "a".into(), value: "1".into() });
    let numbered = put.clone().numbered(Some(WriteId { session: SessionId(7), number: 2, confirmed: 1 }));
    let [deletes, adds] =
        [Action::delete("b"), Action::add("b", 1)].map(|action| Transaction::new().then(action).into());
    let writes = [put.clone(), numbered.clone(), deletes, put, adds, numbered];
    let mut input = BytesMut::new();
    let mut expected = raftkv_api::WriteGroup::default();
    for (id, write) in (1..).zip(writes) {
        raftkv_wire::encode_request(id, &write, IfNotLeading::Forward, &mut input);
        expected.push(write).unwrap();
    }
    let mut talk = talk();
    assert_eq!(talk.says(input).pending[0].request, Request::WriteGroup(Box::new(expected)));
    talk.reply(0, puts_done(6));
    for id in 1..=6 {
        let reply = raftkv_wire::take_reply(talk.pipeline.requests.output(), &mut None);
        assert_eq!(reply, Ok(Some((id, put_done()))));
    }
    assert_eq!(talk.admission.requests(), 0);
}
