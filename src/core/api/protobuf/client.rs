//! Requests of clients, and the answers. The net thread and the client library use both directions.
//!
//! A request with a text `command` comes from a client of the original program (`legacy.rs`). All other requests are
//! typed, and their answers repeat the request's id.

use bytes::{Bytes, BytesMut};
use prost::Message;
use raftkv_base::NodeId;
use raftkv_base::limits::{
    CHANGE_PAGE_CHANGES_MAX, ENVELOPE_OPERATIONS_MAX, FRAME_BYTES_MAX, RESULT_KEYS_MAX, SCAN_VISITS_MAX,
    TRANSACTION_KEYS_MAX, WATCH_SET_CALL_WATCHES_MAX, WRITES_MAX,
};

use super::fields::{Bound, check_counts, fields};
use super::frame::{BadFrame, put_frame, put_frame_of, take_decoded};
use super::generated::raft_message::Type;
use super::generated::{self as proto};
use super::{convert, fast, legacy};
use crate::limits::{LATENCY_STAGES_MAX, REPORT_LINES_MAX, STATUS_PEERS_MAX};
use crate::{
    Error, ErrorCode, GROUP_WRITES_MAX, IfNotLeading, Leader, Reply, Request, SLOW_REQUESTS_MAX, TIMELINE_SPANS_MAX,
    TRACE_TIMELINES_MAX,
};

// Field numbers that the decoders look for before prost decodes.
const CLIENT_REQ: u32 = 14;
const CLIENT_RESP: u32 = 15;
/// The first typed field of `ClientRequest`.
const TYPED_FIELDS: u32 = 16;

/// A request as it arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientRequest {
    /// The client chooses the id.
    pub id: u64,
    pub style: Style,
    pub if_not_leading: IfNotLeading,
    /// A valid request, or the error to answer. The connection stays open in both cases.
    pub request: Result<Request, Error>,
}

/// The form of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    Typed,
    /// The text of the original program.
    Legacy,
}

/// Takes the next request off `buffer`. `None`: the request has not arrived in full.
pub fn take_request(buffer: &mut BytesMut) -> Result<Option<ClientRequest>, BadFrame> {
    take_decoded(buffer, fast::decode_request, decode_request)
}

/// Decodes a request without the fast path.
pub fn decode_request(frame: Bytes) -> Result<ClientRequest, BadFrame> {
    if fields(&frame).any(|field| field.number == CLIENT_RESP) {
        return Err(BadFrame::new("a client's request that carries an answer"));
    }
    check_request_counts(&frame, &[CLIENT_REQ])?;
    let message = proto::RaftMessage::decode(frame.clone())?;
    if message.r#type != i32::from(Type::ClientRequest) {
        return Err(BadFrame::new(format!("message type {}, where clients send 4", message.r#type)));
    }
    let request = message.client_req.ok_or_else(|| BadFrame::new("a client's message without a request"))?;
    if request.operation.is_none() && !has_typed_field(&frame) {
        let parsed = legacy::parse(&request.command).and_then(checked);
        let (id, if_not_leading) = (request.request_id, IfNotLeading::Refuse);
        return Ok(ClientRequest { id, style: Style::Legacy, if_not_leading, request: parsed });
    }
    let (id, if_not_leading) = (request.request_id, convert::if_not_leading(&request));
    Ok(ClientRequest { id, style: Style::Typed, if_not_leading, request: typed_request(request).and_then(checked) })
}

fn has_typed_field(frame: &[u8]) -> bool {
    let requests = fields(frame).filter(|field| field.number == CLIENT_REQ).filter_map(|field| field.content);
    requests.flat_map(fields).any(|field| field.number >= TYPED_FIELDS)
}

/// Returns the operation of a typed request, before the check of its limits.
pub fn typed_request(request: proto::ClientRequest) -> Result<Request, Error> {
    let Some(asked) = request.operation.and_then(convert::request_from_proto) else {
        let message = "the request carries no operation that this version knows; ask a newer node";
        return Err(Error::new(ErrorCode::BadFrame, message));
    };
    if !request.command.is_empty() {
        let message = "the request carries a text command and a typed operation; send one of them";
        return Err(Error::new(ErrorCode::BadArguments, message));
    }
    Ok(asked)
}

/// Limits the memory that prost allocates for the `ClientRequest` at `parents` in `frame`.
pub fn check_request_counts(frame: &[u8], parents: &[u32]) -> Result<(), BadFrame> {
    let writes = |path| Bound { path, elements: "writes", max: WRITES_MAX };
    let parts = |path| Bound { path, elements: "conditions or actions", max: TRANSACTION_KEYS_MAX };
    let bounds = [
        writes(&[24, 1]),
        parts(&[34, 1]),
        parts(&[34, 2]),
        parts(&[34, 3]),
        Bound { path: &[72, 2], elements: "watches", max: WATCH_SET_CALL_WATCHES_MAX },
        // The same in a session.
        writes(&[36, 6, 1]),
        parts(&[36, 7, 1]),
        parts(&[36, 7, 2]),
        parts(&[36, 7, 3]),
    ];
    check_counts(frame, parents, bounds).map_err(|many| BadFrame::new(format!("a list of {many}; send several lists")))
}

pub fn checked(request: Request) -> Result<Request, Error> {
    request.check().map(|()| request)
}

/// Appends a typed request.
pub fn encode_request(id: u64, request: &Request, if_not_leading: IfNotLeading, out: &mut BytesMut) {
    if fast::encode_request(id, request, if_not_leading, out) {
        return;
    }
    let message = proto::RaftMessage {
        r#type: Type::ClientRequest.into(),
        sender_id: 0,
        client_req: Some(convert::request_to_proto(id, request, if_not_leading)),
        client_resp: None,
    };
    put_frame(&message, out);
}

/// Appends the answer of node `answering`. If the answer passes a limit, the frame says `result_too_large` instead.
pub fn encode_reply(id: u64, style: Style, reply: &Reply, answering: NodeId, out: &mut BytesMut) {
    if style == Style::Typed && fast::encode_reply(id, reply, answering, out) {
        return;
    }
    let message = |reply: &Reply| {
        let response = match style {
            Style::Typed => convert::reply_to_proto(id, reply)?,
            Style::Legacy => legacy::answer(reply)?,
        };
        Some(proto::RaftMessage {
            r#type: Type::ClientResponse.into(),
            sender_id: answering.get(),
            client_req: None,
            client_resp: Some(response),
        })
    };
    put_reply(reply, &message, out);
}

/// Appends the frame that `message` makes of `reply`. If the frame is too long, or `message` returns `None`, the frame
/// says `result_too_large` instead.
pub fn put_reply<M: Message>(reply: &Reply, message: &dyn Fn(&Reply) -> Option<M>, out: &mut BytesMut) {
    let sized = message(reply).map(|message| (message.encoded_len(), message));
    match sized.filter(|(length, _)| *length <= FRAME_BYTES_MAX) {
        Some((length, message)) => put_frame_of(length, &message, out),
        None => put_reply(&convert::result_too_large(reply), message, out),
    }
}

/// Takes the next answer and its request's id off `buffer`. `None`: the answer has not arrived in full. The caller
/// passes the same `known_leader` for all answers of a connection, so that answers that name one leader share its
/// address.
pub fn take_reply(buffer: &mut BytesMut, known_leader: &mut Option<Leader>) -> Result<Option<(u64, Reply)>, BadFrame> {
    take_decoded(buffer, |frame| fast::decode_reply(frame, known_leader), decode_reply)
}

/// Decodes an answer and its request's id without the fast path.
pub fn decode_reply(frame: Bytes) -> Result<(u64, Reply), BadFrame> {
    check_request_counts(&frame, &[CLIENT_REQ])?;
    check_response_counts(&frame, &[CLIENT_RESP])?;
    let message = proto::RaftMessage::decode(frame)?;
    if message.r#type != i32::from(Type::ClientResponse) {
        return Err(BadFrame::new(format!("message type {}, where nodes answer 5", message.r#type)));
    }
    let response = message.client_resp.ok_or_else(|| BadFrame::new("a node's message without an answer"))?;
    convert::reply_from_proto(response)
}

/// Limits the memory that prost allocates for the `ClientResponse` at `parents` in `frame`.
pub fn check_response_counts(frame: &[u8], parents: &[u32]) -> Result<(), BadFrame> {
    let bounds = [
        Bound { path: &[23, 1], elements: "keys", max: RESULT_KEYS_MAX },
        Bound { path: &[24, 12], elements: "peers", max: STATUS_PEERS_MAX },
        Bound { path: &[24, 15], elements: "problems", max: STATUS_PEERS_MAX },
        Bound { path: &[25, 2], elements: "stages", max: LATENCY_STAGES_MAX },
        Bound { path: &[29, 20], elements: "rejoins", max: STATUS_PEERS_MAX },
        Bound { path: &[29, 24, 2], elements: "problems", max: STATUS_PEERS_MAX },
        Bound { path: &[31, 1], elements: "members", max: STATUS_PEERS_MAX },
        Bound { path: &[30, 1], elements: "facts", max: REPORT_LINES_MAX },
        Bound { path: &[30, 2], elements: "lines of a log", max: REPORT_LINES_MAX },
        Bound { path: &[32, 2], elements: "pairs", max: SCAN_VISITS_MAX },
        Bound { path: &[37, 1], elements: "changes", max: CHANGE_PAGE_CHANGES_MAX },
        Bound { path: &[72, 1], elements: "events", max: 2 * SCAN_VISITS_MAX },
        Bound { path: &[72, 4], elements: "ended watches", max: WATCH_SET_CALL_WATCHES_MAX },
        Bound { path: &[39, 1, 72], elements: "pages of watches", max: 0 },
        Bound { path: &[60, 2], elements: "entries", max: crate::LogPage::ENTRIES_MAX },
        Bound { path: &[39, 1, 60, 2], elements: "entries", max: 0 },
        Bound { path: &[33, 2], elements: "results", max: TRANSACTION_KEYS_MAX },
        Bound { path: &[33, 2, 6, 2], elements: "pairs", max: TRANSACTION_KEYS_MAX },
        Bound { path: &[39, 1], elements: "results", max: GROUP_WRITES_MAX },
        Bound { path: &[39, 1, 33, 2], elements: "results", max: ENVELOPE_OPERATIONS_MAX },
        Bound { path: &[39, 1, 33, 2, 6, 2], elements: "pairs", max: 0 },
        Bound { path: &[70, 3], elements: "slow requests", max: SLOW_REQUESTS_MAX },
        Bound { path: &[70, 3, 9, 2], elements: "spans", max: SLOW_REQUESTS_MAX * TIMELINE_SPANS_MAX },
        Bound { path: &[80, 3], elements: "samples", max: crate::LOAD_SAMPLES_MAX },
        Bound { path: &[71, 1], elements: "timelines", max: TRACE_TIMELINES_MAX },
        Bound { path: &[71, 1, 2], elements: "spans", max: TRACE_TIMELINES_MAX * TIMELINE_SPANS_MAX },
    ];
    check_counts(frame, parents, bounds).map_err(|many| BadFrame::new(format!("an answer of {many}")))
}

#[cfg(test)]
mod tests {
    use raftkv_base::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
    use raftkv_base::{Random, Revision};

    use super::*;
    use crate::testing::{node, only_frame};
    use crate::{Found, Operation, Outcome, testing};

    fn request_frame(id: u64, request: &Request, if_not_leading: IfNotLeading) -> Bytes {
        let mut out = BytesMut::new();
        encode_request(id, request, if_not_leading, &mut out);
        only_frame(out)
    }

    fn reply_frame(id: u64, style: Style, reply: &Reply) -> Bytes {
        let mut out = BytesMut::new();
        encode_reply(id, style, reply, node(3), &mut out);
        only_frame(out)
    }

    fn put(key: Bytes, value: Bytes) -> Request {
        Request::Write(Operation::Put { key, value })
    }

    fn value_reply(value: Bytes) -> Reply {
        let revision = Revision(9);
        let found = Found { value: value.into(), create_revision: revision, mod_revision: revision, version: 1 };
        Reply { result: Ok(Outcome::Value { revision, found: Some(found) }), leader: None }
    }

    #[test]
    fn only_the_leader_may_answer_a_read_unless_the_read_allows_any_node() {
        let key = || Bytes::from_static(b"k");
        for (by, no_forward, meant) in [
            (0, false, IfNotLeading::Forward),
            (0, true, IfNotLeading::Refuse),
            (1, false, IfNotLeading::Read),
            (1, true, IfNotLeading::Read),
            (2, false, IfNotLeading::Forward),
        ] {
            let get = proto::Get { key: key(), revision: None, by, strict: false };
            let list = proto::List { prefix: key(), after: None, limit: 1, revision: None, by };
            for operation in [proto::client_request::Operation::Get(get), proto::client_request::Operation::List(list)]
            {
                let request = proto::ClientRequest { no_forward, operation: Some(operation), ..Default::default() };
                let message = proto::RaftMessage {
                    r#type: Type::ClientRequest.into(),
                    client_req: Some(request),
                    ..Default::default()
                };
                assert_eq!(
                    decode_request(message.encode_to_vec().into()).unwrap().if_not_leading,
                    meant,
                    "{message:?}"
                );
            }
        }
    }

    #[test]
    fn requests_and_replies_arrive_as_they_were_sent() {
        for seed in 0..2000 {
            let random = &mut Random::new(seed);
            let (id, request) = (random.next(), testing::request(random));
            let if_not_leading = testing::if_not_leading(random, &request);
            let sent = ClientRequest { id, style: Style::Typed, if_not_leading, request: Ok(request.clone()) };
            assert_eq!(decode_request(request_frame(id, &request, if_not_leading)), Ok(sent), "seed {seed}");
            let reply = testing::reply(random);
            assert_eq!(decode_reply(reply_frame(id, Style::Typed, &reply)), Ok((id, reply)), "seed {seed}");
        }
    }

    /// The bytes follow from the field numbers and wire types that clients of the original program use.
    #[test]
    fn the_original_programs_bytes_stay_unchanged() {
        let request = b"\x08\x04\x72\x09\x0a\x05GET k\x10\x07";
        let expected = ClientRequest {
            id: 7,
            style: Style::Legacy,
            if_not_leading: IfNotLeading::Refuse,
            request: Ok(Request::Get { key: "k".into(), revision: None }),
        };
        assert_eq!(decode_request(Bytes::from_static(request)), Ok(expected));

        let frame = reply_frame(7, Style::Legacy, &value_reply("v w".into()));
        assert_eq!(&frame[..], b"\x08\x05\x10\x03\x7a\x07\x08\x01\x12\x03v w");

        let leader = crate::Leader { id: node(300), address: "host:1".into() };
        let refused = Reply::refused(ErrorCode::NotLeader, "node 300 leads", Some(leader));
        let frame = reply_frame(7, Style::Legacy, &refused);
        assert_eq!(&frame[..], b"\x08\x05\x10\x03\x7a\x0f\x1a\x0aNot leader\x20\xac\x02");

        let list = Request::List { prefix: Bytes::new(), after: None, limit: 0, revision: None };
        let asked = decode_request(Bytes::from_static(b"\x08\x04\x72\x06\x0a\x04LIST")).unwrap();
        assert_eq!((asked.id, asked.style, asked.request), (0, Style::Legacy, Ok(list)));
    }

    #[test]
    fn typed_fields_stand_beside_the_originals() {
        let frame = request_frame(5, &put("k".into(), "".into()), IfNotLeading::Refuse);
        assert_eq!(&frame[..], b"\x08\x04\x72\x0b\x10\x05\x82\x01\x03\x0a\x01k\xa8\x01\x01");
        let frame = reply_frame(5, Style::Typed, &value_reply("".into()));
        let found = b"\xb2\x01\x08\x0a\x06\x10\x09\x18\x09\x20\x01";
        let head = b"\x08\x05\x10\x03\x7a\x13\x08\x01\x80\x01\x05\x88\x01\x09";
        assert_eq!(frame, [&head[..], found].concat());
    }

    #[test]
    fn an_empty_value_is_told_from_an_absent_key() {
        let empty = value_reply("".into());
        let absent = Outcome::Value { revision: Revision(9), found: None };
        let absent = Reply { result: Ok(absent), leader: None };
        assert_eq!(decode_reply(reply_frame(1, Style::Typed, &empty)), Ok((1, empty)));
        assert_eq!(decode_reply(reply_frame(1, Style::Typed, &absent)), Ok((1, absent)));
    }

    #[test]
    fn a_readable_but_invalid_request_gets_an_answer_and_keeps_its_connection() {
        let code = |frame: Bytes| {
            let asked = decode_request(frame).unwrap();
            (asked.style, asked.request.unwrap_err().code)
        };
        let long = |bytes| Bytes::from(vec![b'x'; bytes]);
        let frame = request_frame(1, &put(long(KEY_BYTES_MAX + 1), long(1)), IfNotLeading::Forward);
        assert_eq!(code(frame), (Style::Typed, ErrorCode::KeyTooLarge));
        let frame = request_frame(1, &put(long(KEY_BYTES_MAX), long(VALUE_BYTES_MAX + 1)), IfNotLeading::Forward);
        assert_eq!(code(frame), (Style::Typed, ErrorCode::ValueTooLarge));
        assert!(
            decode_request(request_frame(1, &put(long(KEY_BYTES_MAX), long(VALUE_BYTES_MAX)), IfNotLeading::Forward))
                .is_ok()
        );
        // The unknown operation 1000, then a frame with both `GET k` and a typed put.
        let frame = Bytes::from_static(b"\x08\x04\x72\x03\xc2\x3e\x00");
        assert_eq!(code(frame), (Style::Typed, ErrorCode::BadFrame));
        let frame = Bytes::from_static(b"\x08\x04\x72\x0d\x0a\x05GET k\x82\x01\x03\x0a\x01k");
        assert_eq!(code(frame), (Style::Typed, ErrorCode::BadArguments));
        let frame = Bytes::from_static(b"\x08\x04\x72\x00");
        assert_eq!(code(frame), (Style::Legacy, ErrorCode::UnknownCommand));
    }

    #[test]
    fn a_message_that_no_client_sends_is_a_bad_frame() {
        for frame in
            [&b""[..], b"\x72\x00", b"\x08\x05\x72\x00", b"\x08\x04", b"\x08\x04\x72\x00\x7a\x00", b"GET / HTTP"]
        {
            assert!(decode_request(Bytes::copy_from_slice(frame)).is_err(), "{frame:?}");
        }
    }

    #[test]
    fn an_answer_that_passes_a_limit_says_so_instead() {
        let keys = |keys: Vec<Bytes>| Reply {
            result: Ok(Outcome::Keys { revision: Revision(1), keys, more: false }),
            leader: None,
        };
        let many = keys(vec![Bytes::from_static(b"k"); RESULT_KEYS_MAX + 1]);
        let long = keys(vec![Bytes::from(vec![b'k'; KEY_BYTES_MAX]); FRAME_BYTES_MAX / KEY_BYTES_MAX]);
        for reply in [&many, &long] {
            let (id, answered) = decode_reply(reply_frame(8, Style::Typed, reply)).unwrap();
            assert_eq!((id, answered.result.unwrap_err().code), (8, ErrorCode::ResultTooLarge));
        }
        let legacy = reply_frame(8, Style::Legacy, &long);
        assert!(legacy.windows(16).any(|window| window == b"result_too_large"));
        let fits = keys(vec![Bytes::from_static(b"k"); RESULT_KEYS_MAX]);
        assert_eq!(decode_reply(reply_frame(8, Style::Typed, &fits)), Ok((8, fits)));
    }

    #[test]
    fn a_list_of_writes_has_bounds() {
        let decode = |count, value_bytes| {
            let operation = Operation::Put { key: "k".into(), value: vec![b'v'; value_bytes].into() };
            decode_request(request_frame(1, &Request::Writes(vec![operation; count]), IfNotLeading::Forward))
        };
        let refused = |count, value_bytes| decode(count, value_bytes).unwrap().request.err().map(|error| error.code);
        assert_eq!(refused(WRITES_MAX, 100), None);
        assert_eq!(refused(1, VALUE_BYTES_MAX), None, "a single write may be as large as without a list");
        assert_eq!(refused(2, VALUE_BYTES_MAX / 2), Some(ErrorCode::BadArguments));
        assert_eq!(refused(0, 0), Some(ErrorCode::BadArguments));
        assert_eq!(refused(2, VALUE_BYTES_MAX + 1), Some(ErrorCode::ValueTooLarge));
        let error = decode(WRITES_MAX + 1, 1).unwrap_err().to_string();
        assert!(error.contains("a list of 1025 writes, the limit is 1024"), "{error}");
    }

    /// Two bytes in the frame can make the decoder hold a hundred.
    #[test]
    fn an_answer_of_more_stages_than_a_node_can_have_is_a_bad_frame() {
        let reply = |stages| {
            let said = proto::Latency { id: 7, stages: vec![proto::StageLatency::default(); stages] };
            let outcome = Some(proto::client_response::Outcome::Latency(said));
            let response = proto::ClientResponse { success: true, outcome, ..proto::ClientResponse::default() };
            let (r#type, client_resp) = (Type::ClientResponse.into(), Some(response));
            decode_reply(
                proto::RaftMessage { r#type, client_resp, ..proto::RaftMessage::default() }.encode_to_vec().into(),
            )
        };
        assert!(reply(LATENCY_STAGES_MAX).is_ok());
        let error = reply(LATENCY_STAGES_MAX + 1).unwrap_err();
        assert!(error.to_string().contains("257 stages, the limit is 256"), "{error}");
    }

    #[test]
    fn a_code_that_is_not_known_here_promises_nothing() {
        let frame = Bytes::from_static(b"\x08\x05\x7a\x0a\x1a\x04oops\x90\x01\xe7\x07");
        let error = decode_reply(frame).unwrap().1.result.unwrap_err();
        assert_eq!(error.code, ErrorCode::OutcomeUnknown);
        assert_eq!(error.message, "error 999, unknown to this version: oops");
    }

    #[test]
    fn keys_and_values_are_slices_of_the_frame() {
        let frame = request_frame(1, &put("key".into(), "value".into()), IfNotLeading::Forward);
        let memory = frame.as_ptr_range();
        let Ok(Request::Write(Operation::Put { key, value })) = decode_request(frame.clone()).unwrap().request else {
            panic!("a put");
        };
        assert!(memory.contains(&key.as_ptr()) && memory.contains(&value.as_ptr()));
    }
}
