//! Targets for frames and for the data of log entries.

use std::fmt::Debug;

use bytes::{Bytes, BytesMut};
use raftkv::api::{Reply, Request};
use raftkv::base::{Entry, InstanceId, LogIndex, Members, NodeId, Operation};
use raftkv::raft::Body;
use raftkv::wire::{self, BadFrame, ClientRequest, FirstFrame, PeerFrame, Style, by_prost};

use super::within_memory;

/// The link on which the peer's frames arrive.
pub const FROM: NodeId = NodeId::new(2).unwrap();
pub const TO: NodeId = NodeId::new(300).unwrap();
pub const INSTANCE: InstanceId = InstanceId(7 << 90);
/// The beginning of a handshake and of its answer.
pub const MAGIC: &[u8] = b"\x09raftkv\0P";

/// A small limit, so that damaged lengths are often on either side of it.
const FRAMES_BYTES_MAX: usize = 16;

fn frame(encode: impl FnOnce(&mut BytesMut)) -> Bytes {
    let mut out = BytesMut::new();
    encode(&mut out);
    let frame = wire::take_frame(&mut out, usize::MAX).unwrap().expect("an encoder writes a whole frame");
    assert!(out.is_empty(), "an encoder writes one frame");
    frame
}

/// Decodes `bytes`. An accepted value must stay the same when it is encoded and decoded again.
fn decode<T: Debug + PartialEq, E: Debug + PartialEq>(
    bytes: &[u8],
    decode: impl Fn(Bytes) -> Result<T, E>,
    encode: impl FnOnce(&T) -> Option<Bytes>,
) -> Option<T> {
    let input = Bytes::copy_from_slice(bytes);
    let value = within_memory(bytes, || decode(input)).ok()?;
    if let Some(again) = encode(&value) {
        assert_eq!(decode(again).as_ref(), Ok(&value), "the value changed when it was encoded and decoded again");
    }
    Some(value)
}

fn encode_client_request(asked: &ClientRequest) -> Option<Bytes> {
    match (asked.style, &asked.request) {
        (Style::Typed, Ok(request)) => {
            Some(frame(|out| wire::encode_request(asked.id, request, asked.if_not_leading, out)))
        }
        // There is no encoder for the original program's commands, nor for refused requests.
        _ => None,
    }
}

fn check_client_request(asked: &ClientRequest) {
    match &asked.request {
        Ok(request) => assert_eq!(request.check(), Ok(()), "the decoder lets only valid requests pass"),
        Err(error) => {
            let reply = Reply { result: Err(error.clone()), leader: None };
            let mut answer = BytesMut::new();
            wire::encode_reply(asked.id, asked.style, &reply, TO, &mut answer);
            assert!(asked.style == Style::Legacy || take_reply(&mut answer) == Ok(Some((asked.id, reply))));
        }
    }
}

/// Gives `take` the buffer of a connection that has received one frame.
fn from_connection<T>(
    take: impl Fn(&mut BytesMut) -> Result<Option<T>, BadFrame>,
) -> impl Fn(Bytes) -> Result<T, BadFrame> {
    move |frame| {
        let length = u32::try_from(frame.len()).expect("inputs are short");
        let mut buffer = BytesMut::from(&[&length.to_be_bytes()[..], &frame].concat()[..]);
        take(&mut buffer).map(|taken| taken.expect("the frame is complete"))
    }
}

fn take_reply(buffer: &mut BytesMut) -> Result<Option<(u64, Reply)>, BadFrame> {
    wire::take_reply(buffer, &mut None)
}

pub fn client_frame(bytes: &[u8]) -> bool {
    let asked = decode(bytes, from_connection(wire::take_request), encode_client_request);
    let general = by_prost::decode_request(Bytes::copy_from_slice(bytes)).ok();
    assert_eq!(asked, general, "the fast decoder returns another value");
    let input = [&u32::try_from(bytes.len()).unwrap().to_be_bytes(), bytes].concat();
    if let Some(simple) = wire::simple_request(&input) {
        let general = general.expect("prost reads each simple request");
        let found = (simple.id, simple.if_not_leading, Ok(simple.action.to_request()));
        assert_eq!(found, (general.id, general.if_not_leading, general.request), "the simple request differs");
    }
    asked.inspect(check_client_request).is_some_and(|asked| asked.request.is_ok())
}

pub fn first_frame(bytes: &[u8]) -> bool {
    let encode = |first: &FirstFrame| match first {
        FirstFrame::Client(asked) => encode_client_request(asked),
        FirstFrame::Hello(hello) => Some(frame(|out| wire::encode_hello(hello, out))),
    };
    match decode(bytes, from_connection(wire::take_first), encode) {
        Some(FirstFrame::Client(asked)) => {
            check_client_request(&asked);
            asked.request.is_ok()
        }
        other => other.is_some(),
    }
}

pub fn client_reply(bytes: &[u8]) -> bool {
    let answer = decode(bytes, from_connection(take_reply), |(id, reply)| {
        Some(frame(|out| wire::encode_reply(*id, Style::Typed, reply, FROM, out)))
    });
    let general = by_prost::decode_reply(Bytes::copy_from_slice(bytes)).ok();
    assert_eq!(answer, general, "the fast decoder returns another value");
    answer.is_some()
}

pub fn hello(bytes: &[u8]) -> bool {
    let bytes = [MAGIC, bytes].concat();
    let hello = decode(&bytes, from_connection(wire::take_first), |first| match first {
        FirstFrame::Hello(hello) => Some(frame(|out| wire::encode_hello(hello, out))),
        FirstFrame::Client(_) => panic!("a frame with the magic is a handshake or invalid"),
    });
    hello.is_some()
}

pub fn hello_reply(bytes: &[u8]) -> bool {
    let bytes = [MAGIC, bytes].concat();
    decode(&bytes, wire::decode_hello_reply, |reply| Some(frame(|out| wire::encode_hello_reply(reply, out)))).is_some()
}

pub fn peer_frame(bytes: &[u8]) -> bool {
    let decoder = |bytes| wire::decode_peer(bytes, FROM, TO, INSTANCE);
    match decode(bytes, decoder, |peer| Some(frame(|out| wire::encode_peer(peer, out)))) {
        Some(PeerFrame::Raft(message)) => {
            assert_eq!((message.from, message.to, message.instance), (FROM, TO, INSTANCE));
            if let Body::Append { prev_index, entries, .. } = &message.body {
                assert!(are_consecutive(*prev_index, entries), "the entries are not consecutive");
            }
            true
        }
        Some(PeerFrame::Forward { request, .. }) => {
            assert_eq!(request.check(), Ok(()), "the decoder lets only valid requests pass");
            true
        }
        other => other.is_some(),
    }
}

fn are_consecutive(before: LogIndex, entries: &[Entry]) -> bool {
    entries.iter().zip(before.0 + 1..).all(|(entry, index)| entry.index.0 == index)
}

pub fn envelope(bytes: &[u8]) -> bool {
    let envelope = decode(bytes, wire::decode_envelope, |envelope| Some(wire::encode_envelope(envelope)));
    let general = by_prost::decode_envelope(Bytes::copy_from_slice(bytes)).ok();
    assert_eq!(envelope, general, "the fast decoder returns another value");
    for operation in envelope.iter().flat_map(|envelope| &envelope.commands).flat_map(|command| &command.operations) {
        let key_or_value_is_too_large = Request::Write(operation.clone()).check().is_err();
        assert!(!key_or_value_is_too_large, "no client may request this operation: {:?}", kind(operation));
    }
    envelope.is_some()
}

fn kind(operation: &Operation) -> &'static str {
    match operation {
        Operation::Put { .. } => "put",
        Operation::Delete { .. } => "delete",
        _ => "unknown",
    }
}

pub fn members(bytes: &[u8]) -> bool {
    decode(bytes, |data| Members::decode(&data), |members| Some(members.encode())).is_some()
}

/// The first byte is the size of the pieces in which the other bytes arrive. Frames have at most 16 bytes here. No
/// bytes may be lost, invented or reordered.
pub fn frames(bytes: &[u8]) -> bool {
    let Some((piece_bytes, said)) = bytes.split_first() else { return false };
    let (mut buffer, mut seen, mut whole) = (BytesMut::new(), Vec::new(), 0);
    for piece in said.chunks(usize::from(*piece_bytes).max(1)) {
        buffer.extend_from_slice(piece);
        loop {
            match wire::take_frame(&mut buffer, FRAMES_BYTES_MAX) {
                Ok(Some(frame)) => {
                    assert!((1..=FRAMES_BYTES_MAX).contains(&frame.len()));
                    seen.extend_from_slice(&(frame.len() as u32).to_be_bytes());
                    seen.extend_from_slice(&frame);
                    whole += 1;
                }
                Ok(None) => break,
                Err(_) => {
                    assert!(said.starts_with(&[&seen[..], &buffer[..]].concat()), "bytes were lost or invented");
                    return false;
                }
            }
        }
    }
    assert_eq!([&seen[..], &buffer[..]].concat(), said, "bytes were lost or invented");
    whole > 0
}
