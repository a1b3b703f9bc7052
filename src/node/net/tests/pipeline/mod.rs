//! Tests of request pipelines without a socket: the order of replies, pages of listings, the end of a connection,
//! and refused requests.

mod shared_commits;
mod write_groups;

use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use raftkv_api::access::{AccessChange, Caller, NewUser};
use raftkv_api::{CloseReason, Command, CommandKind, IfNotLeading, Operation, Outcome, Reply, Request, Routine};
use raftkv_base::limits::{LINE_BYTES_MAX, SMALL_CLIENT_BYTES};
use raftkv_base::{Random, Revision};
use raftkv_interthread::SharedState;

use super::{Store, node_id, put_done, puts_done, results, value};
use crate::settings::MemoryPressure;
use crate::{Admission, ConnectionProtocol, NetLimits, OtherSide, PendingRequest, RequestPipeline};

struct Talk {
    pipeline: RequestPipeline,
    admission: Admission,
    /// The requests that have no reply yet.
    pending: Vec<PendingRequest>,
    closed: Option<CloseReason>,
}

fn talk_within(limits: NetLimits) -> Talk {
    let admission = Admission::new(limits.requests_max, Default::default());
    Talk {
        pipeline: RequestPipeline::new(node_id(1), Arc::new(limits), crate::resp_host(Default::default(), || 0), 0),
        admission,
        pending: Vec::new(),
        closed: None,
    }
}

fn talk() -> Talk {
    talk_within(NetLimits::default())
}

impl Talk {
    fn advance(&mut self) {
        match self.pipeline.decode_and_dispatch(&mut self.admission, &mut self.pending) {
            Ok(OtherSide::Client) => self.pipeline.check_invariants(),
            Ok(OtherSide::Peer(hello)) => panic!("{hello:?} from a client"),
            Err(reason) => self.closed = Some(reason),
        }
    }

    fn says(&mut self, bytes: impl AsRef<[u8]>) -> &mut Talk {
        self.pipeline.on_bytes(bytes.as_ref());
        self.advance();
        self
    }

    fn ends(&mut self) {
        self.pipeline.input.end();
        self.advance();
    }

    fn on_node_stopping(&mut self) {
        let ConnectionProtocol::Redis(resp) = &mut self.pipeline.protocol else { panic!("no client of Redis") };
        resp.on_node_stopping();
    }

    /// The requests without a reply, each as `verb key`.
    fn asks(&self) -> Vec<String> {
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        let name = |pending: &PendingRequest| match &pending.request {
            Request::Write(Operation::Put { key, .. }) => format!("put {}", text(key)),
            Request::Write(Operation::Delete { key }) => format!("delete {}", text(key)),
            Request::Writes(operations) => format!("{} writes", operations.len()),
            Request::Scan { .. } => "scan".into(),
            Request::Transaction(_) => "transaction".into(),
            Request::Lease(_) | Request::LeaseTimeLeft(_) | Request::KeyTimeLeft(_) => "expiry".into(),
            Request::Changes(_) => "poll".into(),
            Request::OpenSession | Request::Once { .. } => "session".into(),
            Request::Get { key, .. } | Request::GetAt { key, .. } => format!("get {}", text(key)),
            Request::List { after, limit, .. } => {
                format!("list {limit} after {}", after.as_ref().map_or("-".into(), text))
            }
            Request::Status => "status".into(),
            Request::Scrub => "scrub".into(),
            Request::Latency => "latency".into(),
            Request::Snapshot { .. } => "snapshot".into(),
            Request::Image { .. }
            | Request::ExportImage { .. }
            | Request::ImageChunk { .. }
            | Request::WholeImage
            | Request::EtcdImage { .. }
            | Request::Log(_) => "image".into(),
            Request::Storage | Request::OfMember { .. } => "storage".into(),
            Request::Routine(_) => "routine".into(),
            Request::Slow(_) => "slow".into(),
            Request::Trace(_) => "trace".into(),
            Request::Report => "report".into(),
            Request::ChangeMembers { .. } | Request::Members | Request::Transfer { .. } => "members".into(),
            Request::WriteGroup(group) => format!("run of {}", group.len()),
            other => format!("{other:?}"),
        };
        self.pending.iter().map(name).collect()
    }

    fn reply(&mut self, index: usize, reply: Reply) {
        let pending = self.pending.remove(index);
        self.admission.release(pending.admitted as usize);
        self.pipeline.on_reply(pending.sequence, reply, &mut self.admission);
        self.advance();
    }

    /// Reads all replies that are ready.
    fn hears(&mut self) -> String {
        let output = self.pipeline.requests.output();
        let all = String::from_utf8(output.to_vec()).unwrap();
        output.advance(all.len());
        self.pipeline.shrink_buffers();
        self.advance();
        all
    }
}

fn keys(keys: &[&str], more: bool) -> Reply {
    let keys = keys.iter().map(|key| Bytes::copy_from_slice(key.as_bytes())).collect();
    Reply { result: Ok(Outcome::Keys { revision: Revision(1), keys, more }), leader: None }
}

#[test]
fn a_read_waits_for_earlier_writes_and_a_write_for_earlier_reads() {
    let mut talk = talk();
    talk.says("PUT a 1\nPUT b 2\nGET a\nGET b\nDELETE a\nSTATUS\n");
    assert_eq!(talk.asks(), ["run of 2"], "writes go together");
    talk.reply(0, puts_done(2));
    assert_eq!(talk.asks(), ["get a", "get b"], "reads go together");
    talk.reply(0, value(&"1".into()));
    assert_eq!(talk.asks(), ["get b"], "one read is not answered yet");
    talk.reply(0, value(&"2".into()));
    assert_eq!(talk.asks(), ["run of 1"]);
    talk.reply(0, results(vec![Ok(Outcome::Deleted { revision: Revision(2), existed: false })]));
    assert_eq!(talk.asks(), ["status"], "a status is a read");
    assert_eq!(talk.hears(), "OK\nOK\n1\n2\n(nil)\n");
}

fn large() -> Reply {
    value(&"x".repeat(SMALL_CLIENT_BYTES).into())
}

#[test]
fn under_high_memory_pressure_a_large_reply_is_dropped_and_read_again_before_later_requests() {
    let mut talk = talk();
    talk.admission.set_memory_pressure(MemoryPressure::High);
    talk.says("GET a\nGET b\nGET c\n");
    assert_eq!(talk.asks(), ["get a"], "the first answer may have the largest size");
    talk.reply(0, large());
    assert_eq!((talk.hears(), talk.asks()), (String::new(), Vec::new()), "the read waits for memory");
    talk.admission.set_memory_pressure(MemoryPressure::Low);
    talk.advance();
    assert_eq!(talk.asks(), ["get a"]);
    talk.admission.set_memory_pressure(MemoryPressure::High);
    talk.reply(0, large());
    assert_eq!(talk.asks(), [""; 0], "the client has not read the first answer yet");
    assert!(talk.hears().starts_with("xxx"));
    assert_eq!(talk.asks(), ["get b"]);
    talk.admission.set_memory_pressure(MemoryPressure::Low);
    talk.advance();
    assert_eq!(talk.asks(), ["get b", "get c"]);
}

#[test]
fn under_high_memory_pressure_only_a_moderate_reply_can_be_admitted() {
    for (value_bytes, expected) in [(100_000, &["get a"][..]), (1_000_000, &[])] {
        let mut talk = talk();
        talk.admission.set_memory_pressure(MemoryPressure::High);
        talk.says("GET a\n");
        talk.asks();
        talk.reply(0, value(&"x".repeat(value_bytes).into()));
        assert_eq!(talk.asks(), [""; 0]);
        talk.pipeline.requests.admit_moderate_reply();
        talk.advance();
        assert_eq!(talk.asks(), expected);
    }
}

#[test]
fn under_critical_memory_pressure_large_reads_that_cannot_wait_are_refused_but_no_write() {
    let mut talk = talk();
    talk.says("GET a\nGET b\nGET c\n");
    talk.admission.set_memory_pressure(MemoryPressure::Critical);
    let half = value(&"x".repeat(SMALL_CLIENT_BYTES / 2).into());
    talk.reply(2, value(&"the newest".into()));
    talk.reply(1, half);
    talk.reply(0, large());
    // While memory is short, a reply is encoded only after the client has read the earlier output.
    let heard = talk.hears() + &talk.hears();
    let lines: Vec<&str> = heard.lines().map(|line| &line[..9]).collect();
    assert_eq!(lines, ["ERR busy ", "xxxxxxxxx", "the newes"], "only the largest answer is refused");
    talk.says("PUT a 1\nSTATUS\n");
    talk.reply(0, puts_done(1));
    assert_eq!(talk.hears(), "OK\n");
}

#[test]
fn under_critical_memory_pressure_a_listing_goes_on_in_small_pages() {
    let mut talk = talk();
    talk.admission.set_memory_pressure(MemoryPressure::Critical);
    talk.says("LIST\n");
    assert_eq!(talk.asks(), ["list 64 after -"]);
    let long: Vec<String> = (10..74).map(|number| format!("{number}{}", "k".repeat(50))).collect();
    talk.reply(0, keys(&long.iter().map(|key| &**key).collect::<Vec<_>>(), true));
    assert_eq!(talk.hears(), long.join("\n") + "\n");
    assert!(talk.asks()[0].starts_with("list 64 after 73k"), "{:?}", talk.asks());
    talk.admission.set_memory_pressure(MemoryPressure::Low);
    talk.reply(0, keys(&["z"], true));
    assert_eq!(talk.asks(), ["list 1000 after z"]);
}

/// Each kind of read is linearizable by itself. But if both kinds ran at the same time, an earlier read could return a
/// newer state than a later read.
#[test]
fn reads_by_any_node_and_reads_by_the_leader_wait_for_each_other() {
    let mut talk = talk();
    talk.says("PUT a 1\nANY GET a\nANY LIST LIMIT 1\nGET b\nGET c\nANY GET d\n");
    assert_eq!(talk.asks(), ["run of 1"], "reads wait for earlier writes of their connection");
    talk.reply(0, puts_done(1));
    assert_eq!(talk.asks(), ["get a", "list 1 after -"]);
    assert!(talk.pending.iter().all(|pending| pending.if_not_leading == IfNotLeading::Read));
    talk.reply(1, keys(&["a"], true));
    assert_eq!(talk.asks(), ["get a"]);
    talk.reply(0, value(&"1".into()));
    assert_eq!(talk.asks(), ["get b", "get c"]);
    assert!(talk.pending.iter().all(|pending| pending.if_not_leading == IfNotLeading::Forward));
    talk.reply(0, value(&"2".into()));
    assert_eq!(talk.asks(), ["get c"]);
    talk.reply(0, value(&"3".into()));
    assert_eq!(talk.asks(), ["get d"]);
}

#[test]
fn replies_leave_in_the_order_of_the_requests_whatever_order_they_come_in() {
    let mut talk = talk();
    talk.says("GET a\nPING\nGET b\nFLY\nGET c\n");
    talk.reply(2, value(&"3".into()));
    talk.reply(1, value(&"2".into()));
    assert_eq!(talk.hears(), "", "the first request has no answer yet");
    talk.reply(0, value(&"1".into()));
    let heard = talk.hears();
    let lines: Vec<&str> = heard.lines().collect();
    assert_eq!((lines[0], lines[1], lines[2], lines[4]), ("1", "PONG", "2", "3"));
    assert!(lines[3].starts_with("ERR unknown_command"), "{}", lines[3]);
}

#[test]
fn quoted_text_reaches_the_store_as_bytes_and_comes_back_quoted() {
    let mut talk = talk();
    talk.says("PUT \"a b\" \"\\x00\\n\"\r\n");
    let Request::WriteGroup(group) = &talk.pending[0].request else { panic!() };
    let Operation::Put { key, value: stored } = group.commands()[0].operations[0].clone() else { panic!() };
    assert_eq!((&key[..], &stored[..]), (&b"a b"[..], &b"\x00\n"[..]));
    talk.reply(0, puts_done(1));
    talk.says("GET \"a b\"\n");
    talk.reply(0, value(&stored));
    let heard = talk.hears();
    assert!(heard.starts_with("OK\n\"") && heard.ends_with("\"\n"), "{heard:?}");
}

#[test]
fn frames_are_answered_in_order_under_their_own_ids() {
    let mut talk = talk();
    let mut bytes = BytesMut::new();
    for id in [7, 3, 9] {
        let request = Request::Get { key: format!("k{id}").into(), revision: None };
        raftkv_wire::encode_request(id, &request, IfNotLeading::Forward, &mut bytes);
    }
    for chunk in bytes.chunks(3) {
        talk.says(chunk);
    }
    assert_eq!(talk.asks(), ["get k7", "get k3", "get k9"]);
    for index in [2, 0, 0] {
        let Request::Get { key, .. } = &talk.pending[index].request else { panic!() };
        let reply = value(&key.clone());
        talk.reply(index, reply);
    }
    let output = talk.pipeline.requests.output();
    let mut ids = Vec::new();
    while let Some((id, reply)) = raftkv_wire::take_reply(output, &mut None).unwrap() {
        assert_eq!(reply.result, value(&format!("k{id}").into()).result);
        ids.push(id);
    }
    assert_eq!(ids, [7, 3, 9]);
}

#[test]
fn a_listing_goes_page_by_page_and_no_write_passes_between_its_pages() {
    let mut talk = talk_within(NetLimits { page_keys: 2, ..NetLimits::default() });
    talk.says("LIST\nPUT z 1\nLIST LIMIT 3\n");
    assert_eq!(talk.asks(), ["list 2 after -"]);
    talk.reply(0, keys(&["a", "b"], true));
    assert_eq!(talk.asks(), ["list 2 after b"]);
    talk.reply(0, keys(&["c"], false));
    assert_eq!(talk.asks(), ["run of 1"]);
    talk.reply(0, puts_done(1));
    assert_eq!(talk.asks(), ["list 2 after -"]);
    talk.reply(0, keys(&["a", "b"], true));
    assert_eq!(talk.asks(), ["list 1 after b"], "the limit applies to all pages together");
    talk.reply(0, keys(&["c"], true));
    assert_eq!(talk.hears(), "a\nb\nc\nEND\nOK\na\nb\nc\nEND\n");
    assert_eq!(talk.admission.requests(), 0);
}

#[test]
fn a_page_is_asked_for_only_when_the_pages_before_it_were_taken() {
    let mut talk = talk_within(NetLimits { page_keys: 2, encoded_bytes_target: 4, ..NetLimits::default() });
    talk.says("LIST\nPING\n");
    talk.reply(0, keys(&["aa", "bb"], true));
    assert!(talk.asks().is_empty(), "the client has not read the first page yet");
    assert_eq!(talk.hears(), "aa\nbb\n");
    assert_eq!(talk.asks(), ["list 2 after bb"]);
    let refused = Reply::refused(raftkv_api::ErrorCode::NoLeader, "nobody leads", None);
    talk.reply(0, refused);
    assert_eq!(talk.hears(), "ERR no_leader nobody leads\n", "the error replaces END");
    assert_eq!(talk.hears(), "PONG\n");
}

#[test]
fn a_page_without_keys_that_promises_more_ends_the_listing() {
    let mut talk = talk();
    talk.says("LIST\n");
    talk.reply(0, keys(&[], true));
    assert_eq!(talk.hears(), "END\n");
}

#[test]
fn after_the_end_of_input_everything_asked_is_answered_also_a_last_line_without_its_end() {
    let mut talk = talk();
    talk.says("\r\n\nPUT a 1\nGET a");
    talk.ends();
    assert_eq!(talk.asks(), ["run of 1"]);
    assert_eq!(talk.pipeline.finished(), None);
    talk.reply(0, puts_done(1));
    assert_eq!(talk.asks(), ["get a"]);
    talk.reply(0, value(&"1".into()));
    assert_eq!(talk.pipeline.finished(), None, "the answers are not written yet");
    assert_eq!(talk.hears(), "OK\n1\n");
    assert_eq!(talk.pipeline.finished(), Some(CloseReason::Finished));
}

/// The client may have died while it wrote the line. If `DELETE user12` is cut short, it names another key.
#[test]
fn a_write_without_its_line_end_is_refused() {
    for cut in ["PUT doc BBB", "delete user1", "PUT a \"b\"\r"] {
        let mut talk = talk();
        talk.says(format!("GET a\n{cut}"));
        talk.ends();
        assert_eq!(talk.asks(), ["get a"], "{cut}");
        talk.reply(0, value(&"1".into()));
        assert!(talk.hears().starts_with("1\nERR bad_arguments the connection ended within this line"), "{cut}");
        assert_eq!(talk.pipeline.finished(), Some(CloseReason::Finished));
    }
}

#[test]
fn quit_answers_the_earlier_requests_and_no_later_request() {
    let mut talk = talk();
    talk.says("GET a\nQUIT\nPUT a 1\n").says("PUT a 2\n");
    assert_eq!(talk.asks(), ["get a"]);
    talk.reply(0, value(&"1".into()));
    assert_eq!(talk.hears(), "1\n");
    assert_eq!(talk.pipeline.finished(), Some(CloseReason::Finished));
}

#[test]
fn nothing_of_an_http_request_runs_not_even_the_lines_that_came_with_it() {
    let attacks = [
        "POST /x HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\nPUT a 1\r\n",
        "PUT /a HTTP/1.1\r\nPUT a 1\r\n",
        "GET /?a HTTP/1.0\nPUT a 1\n",
        "POST \nPUT a 1\n",
        "Host: x\nPUT a 1\n",
        "OPTIONS * HTTP/1.1",
        "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\u{8}\0\u{1}\0\0\0\u{1}\nPUT a 1\n",
    ];
    for attack in attacks {
        for step in [1, 7, attack.len()] {
            let mut talk = talk();
            for chunk in attack.as_bytes().chunks(step) {
                if talk.closed.is_none() {
                    talk.says(chunk);
                }
            }
            if talk.closed.is_none() {
                talk.ends();
            }
            assert!(talk.asks().is_empty(), "{attack:?} ran {:?}", talk.asks());
            assert!(talk.hears().starts_with("HTTP/1.1 400 Bad Request\r\n"), "{attack:?}");
            assert_eq!(talk.pipeline.finished(), Some(CloseReason::Http), "{attack:?}");
        }
    }
}

#[test]
fn a_later_line_may_look_like_http() {
    let mut talk = talk();
    talk.says("PUT a 1\nPUT request GET /x HTTP/1.1\nPUT b 1\n");
    assert_eq!(talk.asks(), ["run of 3"]);
}

#[test]
fn no_value_of_another_protocol_runs_after_a_line_of_text() {
    const RESP: &str = "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$18\r\nCOMMIT\r\nDELETE a\r\n\r\n";
    for (text, other) in [
        ("SELECT 0\r\n", RESP),
        ("\r\n", RESP),
        ("SELECT 0", RESP),
        ("TXN\r\n", RESP),
        ("SELECT 0\r\n", "SET k \"a\nABORT\nDELETE a\n\"\r\n"),
        ("", "PUT note \"first line\nABORT\nDELETE a\nlast\"\n"),
        ("", "set k 0 0 15\r\nABORT\r\nDELETE a\r\n"),
        ("SELECT 0\r\n", "\0\0\0\u{b}\nDELETE a\n\n"),
        ("SELECT 0\r\n", "POST /v1/txn HTTP/1.1\r\nHost: a\r\n\r\nDELETE a\r\n"),
        ("PROXY TCP4 127.0.0.1 127.0.0.1 40000 5001\r\n", "PUT /v1/kv/a HTTP/1.1\r\n"),
    ] {
        let input = [text, other].concat();
        for step in [1, 7, input.len()] {
            let mut talk = talk();
            for chunk in input.as_bytes().chunks(step) {
                talk.says(chunk);
            }
            assert!(talk.asks().is_empty(), "{input:?} ran {:?}", talk.asks());
            assert!(talk.hears().contains("none of them runs"), "{input:?}");
            assert_eq!(talk.pipeline.finished(), Some(CloseReason::UnknownProtocol), "{input:?}");
        }
    }
}

#[test]
fn a_line_that_never_ends_is_answered_and_ends_the_connection() {
    let mut talk = talk();
    talk.says("PING\nPUT a ");
    let chunk = [b'x'; 64 * 1024];
    let mut sent = 0;
    while talk.pipeline.wants_input() {
        talk.says(chunk);
        sent += chunk.len();
        assert!(sent <= LINE_BYTES_MAX + 2 * chunk.len());
        assert!(talk.pipeline.buffered_bytes() <= 3 * LINE_BYTES_MAX);
    }
    let heard = talk.hears();
    assert!(heard.starts_with("PONG\nERR line_too_long "), "{heard}");
    assert_eq!(talk.pipeline.finished(), Some(CloseReason::LineTooLong));
}

#[test]
fn the_longest_line_is_taken_and_one_byte_more_is_not() {
    for (bytes, taken) in [(LINE_BYTES_MAX, true), (LINE_BYTES_MAX + 1, false)] {
        let mut talk = talk();
        let line = [&b"FLY "[..], &vec![b'x'; bytes - 4], b"\r\nPING\n"].concat();
        talk.says(line);
        let heard = talk.hears();
        assert_eq!(heard.starts_with("ERR unknown_command"), taken, "{}", &heard[..60]);
        assert_eq!(heard.ends_with("PONG\n"), taken);
    }
}

#[test]
fn above_the_bound_of_all_a_request_is_refused_in_its_order() {
    let mut talk = talk_within(NetLimits { requests_max: 1, ..NetLimits::default() });
    talk.says("GET a\nLIST\n");
    assert_eq!(talk.asks(), ["get a"]);
    assert_eq!(talk.hears(), "");
    talk.reply(0, value(&"1".into()));
    let heard = talk.hears();
    let lines: Vec<&str> = heard.lines().collect();
    assert_eq!(lines[0], "1");
    assert!(lines[1..].iter().all(|line| line.starts_with("ERR busy ")), "{heard}");
    assert_eq!(lines.len(), 2);
    talk.says("PUT c 1\n");
    assert_eq!(talk.asks(), ["run of 1"], "a refused listing was never in flight");
}

#[test]
fn a_full_connection_is_not_read_and_goes_on_when_it_is_answered() {
    let mut talk = talk_within(NetLimits { connection_requests_max: 2, ..NetLimits::default() });
    talk.says("GET a\nGET b\nGET c\nGET d\n");
    assert_eq!(talk.asks(), ["get a", "get b"]);
    assert!(!talk.pipeline.wants_input());
    assert_eq!(
        talk.pipeline.incomplete_request(),
        None,
        "the node has not read the rest, so the client has no deadline for it"
    );
    talk.reply(1, value(&"2".into()));
    assert!(!talk.pipeline.wants_input(), "the first request still has no answer");
    talk.reply(0, value(&"1".into()));
    assert_eq!(talk.asks(), ["get c", "get d"]);
    talk.reply(0, value(&"3".into()));
    talk.reply(0, value(&"4".into()));
    assert!(talk.pipeline.wants_input());
    assert_eq!(talk.hears(), "1\n2\n3\n4\n");
}

#[test]
fn large_replies_slow_down_the_reads_that_ask_for_them() {
    let bound = 1_000_000;
    let mut talk = talk_within(NetLimits { connection_buffered_bytes_max: bound, ..NetLimits::default() });
    for _ in 0..500 {
        talk.says("GET a\n");
    }
    let large = Bytes::from(vec![b'x'; 100_000]);
    let mut replied = 0;
    while !talk.pending.is_empty() {
        assert!(talk.pending.len() * large.len() <= bound + large.len(), "{} reads in flight", talk.pending.len());
        talk.reply(0, value(&large));
        replied += 1;
        talk.hears();
    }
    assert_eq!(replied, 500);
    for _ in 0..500 {
        talk.says("GET a\n");
    }
    while talk.pending.len() < 400 {
        talk.reply(0, value(&"small".into()));
        talk.hears();
    }
}

#[test]
fn a_read_that_waits_for_buffer_space_goes_when_the_replies_before_it_were_taken() {
    let mut talk = talk_within(NetLimits { connection_buffered_bytes_max: 1000, ..NetLimits::default() });
    talk.says("GET a\nGET b\n");
    assert_eq!(talk.asks(), ["get a"], "the size of the answers is not known yet");
    talk.reply(0, value(&Bytes::from(vec![b'x'; 900])));
    assert!(talk.asks().is_empty(), "the client has not read the first answer yet");
    let output = talk.pipeline.requests.output();
    output.advance(output.len());
    assert!(talk.pipeline.requests.has_work(&talk.admission));
    talk.advance();
    assert_eq!(talk.asks(), ["get b"]);
}

#[test]
fn buffers_of_an_idle_connection_are_given_back() {
    let mut talk = talk();
    let line = format!("PUT a {}\n", "x".repeat(900_000));
    talk.says(line);
    talk.reply(0, put_done());
    talk.says("GET a\n");
    talk.reply(0, value(&Bytes::from(vec![b'x'; 900_000])));
    talk.hears();
    assert!(talk.pipeline.buffered_bytes() <= 16 * 1024, "{} bytes", talk.pipeline.buffered_bytes());
    // The buffer is also free of memory that `buffered_bytes` does not count.
    assert!(!talk.pipeline.requests.output().try_reclaim(16 * 1024));
}

#[test]
fn an_idle_connection_frees_the_slots_of_its_earlier_requests() {
    let mut talk = talk();
    talk.says("PUT a x\nPING\n".repeat(500));
    assert!(talk.pipeline.buffered_bytes() > 100 * 1024, "the slots are counted: {}", talk.pipeline.buffered_bytes());
    while !talk.pending.is_empty() {
        talk.reply(0, puts_done(1));
    }
    talk.hears();
    assert!(talk.pipeline.buffered_bytes() <= 16 * 1024, "{} bytes", talk.pipeline.buffered_bytes());
}

/// One client sends its requests in random pieces without waiting, and gets its replies in a random order. It must read
/// the same text as a client that waits for each reply.
#[test]
fn pipelining_changes_nothing_that_a_client_can_see() {
    for seed in 0..200 {
        let mut random = Random::new(seed);
        let line = |random: &mut Random| match random.below(6) {
            0 | 1 => format!("PUT k{} {}\n", random.below(4), random.below(100)),
            2 => format!("DELETE k{}\n", random.below(4)),
            3 => "LIST\n".to_string(),
            4 => "PING\n".to_string(),
            _ => format!("GET k{}\n", random.below(4)),
        };
        let script: Vec<String> = (0..40).map(|_| line(&mut random)).collect();
        let limits = NetLimits {
            connection_requests_max: 1 + random.below(20) as usize,
            page_keys: 1 + random.below(3) as usize,
            encoded_bytes_target: 1 + random.below(30) as usize,
            ..NetLimits::default()
        };

        let (mut one_by_one, mut store, mut expected) = (talk_within(limits.clone()), Store::default(), String::new());
        for line in &script {
            one_by_one.says(line);
            while !one_by_one.pending.is_empty() || one_by_one.pipeline.requests.has_output() {
                if !one_by_one.pending.is_empty() {
                    let reply = store.reply(one_by_one.pending[0].request.clone());
                    one_by_one.reply(0, reply);
                }
                expected += &one_by_one.hears();
            }
        }

        let (mut piped, mut store, mut heard) = (talk_within(limits), Store::default(), String::new());
        let mut input = script.concat().into_bytes();
        // The requests take effect in the order in which the pipeline hands them over. The replies come in any
        // order.
        let mut replies: Vec<(u64, usize, Reply)> = Vec::new();
        loop {
            for pending in piped.pending.drain(..) {
                replies.push((pending.sequence, pending.admitted as usize, store.reply(pending.request)));
            }
            match random.below(3) {
                0 if !input.is_empty() && piped.pipeline.wants_input() => {
                    let length = 1 + random.below(30.min(input.len() as u64)) as usize;
                    let chunk: Vec<u8> = input.drain(..length).collect();
                    piped.says(chunk);
                }
                1 if !replies.is_empty() => {
                    let (sequence, admitted, reply) = replies.remove(random.below(replies.len() as u64) as usize);
                    piped.admission.release(admitted);
                    piped.pipeline.on_reply(sequence, reply, &mut piped.admission);
                    piped.advance();
                }
                _ => heard += &piped.hears(),
            }
            let quiet = !piped.pipeline.requests.has_output() && piped.pending.is_empty() && replies.is_empty();
            if input.is_empty() && quiet && !piped.pipeline.requests.has_work(&piped.admission) {
                break;
            }
        }
        assert_eq!(heard, expected, "seed {seed}");
        assert_eq!(piped.admission.requests(), 0, "seed {seed}");
    }
}

#[test]
fn a_connection_has_a_bounded_number_of_copying_commands_in_flight() {
    let mut talk = talk();
    talk.says("*3\r\n$6\r\nAPPEND\r\n$1\r\nk\r\n$1\r\nv\r\n".repeat(100));
    assert_eq!(talk.pending.len(), 43, "the largest copies take 64 MiB");
    talk.reply(0, Reply::refused(raftkv_api::ErrorCode::Busy, "try again", None));
    assert_eq!((talk.pending.len(), talk.pending[42].sequence), (43, 43));
}

#[test]
fn a_client_of_redis_gets_its_earlier_replies_and_no_error_that_a_stop_has_caused() {
    use raftkv_api::ErrorCode::{NoLeader, ShuttingDown, Timeout};
    for code in [ShuttingDown, NoLeader, Timeout] {
        let mut talk = talk();
        let get = "*2\r\n$3\r\nGET\r\n$1\r\nk\r\n";
        talk.says([get, get, "*1\r\n$4\r\nPING\r\n*2\r\n$3\r\nDEL\r\n$1\r\nk\r\n"].concat());
        if code != ShuttingDown {
            talk.on_node_stopping();
        }
        talk.reply(1, Reply::refused(code, "", None));
        talk.reply(0, value(&"v".into()));
        assert_eq!(talk.pipeline.finished(), None, "an answer is unwritten");
        assert_eq!(talk.hears(), "$1\r\nv\r\n");
        assert_eq!((talk.pipeline.finished(), talk.pending.len()), (Some(CloseReason::Stopping), 0));
        assert_eq!(talk.admission.requests(), talk.pipeline.requests.undispatched());
    }
}

#[test]
fn a_client_of_redis_learns_of_an_unknown_outcome_at_a_stop() {
    let mut talk = talk();
    talk.says("*2\r\n$4\r\nINCR\r\n$1\r\nk\r\n").on_node_stopping();
    talk.reply(0, Reply::refused(raftkv_api::ErrorCode::OutcomeUnknown, "", None));
    assert!(talk.hears().starts_with("-ERR outcome_unknown"));
}

#[test]
fn a_published_message_behind_a_login_does_not_keep_the_login_open() {
    let mut talk = talk();
    talk.says("*3\r\n$4\r\nAUTH\r\n$3\r\nann\r\n$6\r\nsecret\r\n");
    assert!(matches!(talk.pending[..], [PendingRequest { request: Request::Login(_), .. }]), "{:?}", talk.asks());
    talk.pipeline.requests.push_encoded("message\r\n".into());
    talk.reply(0, Reply { result: Ok(Outcome::LoggedIn(Default::default())), leader: None });
    assert!(talk.hears().ends_with("message\r\n"));
    assert_eq!(talk.says("*1\r\n$4\r\nPING\r\n").hears(), "+PONG\r\n");
}

#[test]
fn a_login_that_gets_busy_has_failed() {
    let shared = SharedState::default();
    let change = AccessChange::AddUser(NewUser { name: "ann".into(), ..NewUser::default() });
    shared.served.write().store.apply(&Command::from(CommandKind::Routine(Arc::new(Routine::new(change.into())))));
    shared.served.publish_access(&shared.served.access());
    let mut talk = talk();
    talk.pipeline.refresh_user(&shared, None);
    while talk.admission.try_take(&Request::Status) {}
    assert!(talk.says("LOGIN ann secret\n").hears().starts_with("ERR busy"));
    assert_eq!(talk.pipeline.caller(), Caller::FAILED);
}
