//! Compares the fast path with prost.

use prost::Message as _;
use raftkv_base::Random;

use super::*;
use crate::protobuf::by_prost::{decode_reply, decode_request};
use crate::protobuf::envelope::{LoggedCommand, encode_by_prost, read_usual};
use crate::protobuf::generated::raft_message::Type;
use crate::protobuf::{by_prost, convert, decode_envelope, fast, generated as proto};
use crate::testing::{node, only_frame};
use crate::{Leader, Outcome, ReadBy, Reply, SimpleAction, SimpleRequest, WriteGroup, testing};

const ROUNDS: u64 = 3000;

fn frame_of(put: impl FnOnce(&mut BytesMut) -> bool) -> Option<Bytes> {
    let mut out = BytesMut::new();
    let is_here = put(&mut out);
    assert_eq!(is_here, !out.is_empty());
    is_here.then(|| only_frame(out))
}

/// Makes up to two changes: a byte is changed, inserted or removed, or the end is cut off.
fn damaged(random: &mut Random, bytes: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for _ in 0..random.below(3) {
        let at = random.below(bytes.len() as u64) as usize;
        match random.below(5) {
            0 => bytes[at] = random.next() as u8,
            1 => bytes[at] ^= 1 << random.below(8),
            2 => bytes.insert(at, random.next() as u8),
            3 if bytes.len() > 1 => drop(bytes.remove(at)),
            _ => bytes.truncate(at.max(1)),
        }
    }
    bytes
}

/// Decodes a frame as a connection does, but without prost.
fn decode_fast(frame: &[u8]) -> Option<ClientRequest> {
    let input = [&u32::try_from(frame.len()).unwrap().to_be_bytes(), frame].concat();
    let found = simple::simple_request(&input);
    assert_eq!(simple::simple_get(&input), found.filter(|found| matches!(found.action, SimpleAction::Get(_))));
    let Some(SimpleRequest { action, if_not_leading, id, .. }) = found else {
        return fast::decode_request(frame);
    };
    Some(ClientRequest { id, style: Style::Typed, if_not_leading, request: Ok(action.to_request()) })
}

/// A request of any kind. The fast path writes some kinds, and prost writes the others.
fn request(random: &mut Random) -> (u64, Request, IfNotLeading) {
    let request = testing::request(random);
    let if_not_leading = testing::if_not_leading(random, &request);
    (testing::number(random), request, if_not_leading)
}

#[test]
fn the_fast_encoders_write_the_same_bytes_as_prost() {
    for seed in 0..ROUNDS {
        let random = &mut Random::new(seed);
        let (id, request, if_not_leading) = request(random);
        if let Some(frame) = frame_of(|out| encode_request(id, &request, if_not_leading, out)) {
            let message = proto::RaftMessage {
                r#type: Type::ClientRequest.into(),
                client_req: Some(convert::request_to_proto(id, &request, if_not_leading)),
                ..Default::default()
            };
            assert_eq!(frame, message.encode_to_vec(), "seed {seed}: {request:?}");
        }
        let reply = testing::reply(random);
        if let Some(frame) = frame_of(|out| encode_reply(id, &reply, node(300), out)) {
            let message = proto::RaftMessage {
                r#type: Type::ClientResponse.into(),
                sender_id: 300,
                client_resp: convert::reply_to_proto(id, &reply),
                ..Default::default()
            };
            assert_eq!(frame, message.encode_to_vec(), "seed {seed}: {reply:?}");
        }
        let envelope = testing::envelope(random);
        assert_eq!(crate::protobuf::encode_envelope(&envelope), encode_by_prost(&envelope), "seed {seed}");
    }
}

#[test]
fn a_shared_page_is_written_with_the_same_bytes_as_any_other() {
    for seed in 0..ROUNDS {
        let random = &mut Random::new(seed);
        let (mut page, leader) = (testing::change_page(random), testing::reply(random).leader);
        let frame = |id, page: &crate::ChangePage| {
            let result = Ok(Outcome::Changes { revision: Revision(seed), page: Box::new(page.clone()) });
            let mut out = BytesMut::new();
            crate::protobuf::encode_reply(
                id,
                Style::Typed,
                &Reply { result, leader: leader.clone() },
                node(3),
                &mut out,
            );
            out
        };
        let by_prost = [1, 300].map(|id| frame(id, &page));
        let _encodings = page.share();
        assert_eq!([1, 300].map(|id| frame(id, &page)), by_prost, "seed {seed}");
    }
}

#[test]
fn the_fast_decoders_read_the_output_of_the_fast_encoders() {
    let mut read = [0; 3];
    for seed in 0..ROUNDS {
        let random = &mut Random::new(seed);
        let (id, request, if_not_leading) = request(random);
        let is_past_read = matches!(request, Request::Get { revision: Some(_), .. });
        if let Some(frame) = frame_of(|out| encode_request(id, &request, if_not_leading, out)).filter(|_| !is_past_read)
        {
            let asked = ClientRequest { id, style: Style::Typed, if_not_leading, request: Ok(request) };
            assert_eq!(decode_fast(&frame), Some(asked), "seed {seed}");
            read[0] += 1;
        }
        let reply = testing::reply(random);
        if let Some(frame) = frame_of(|out| encode_reply(id, &reply, node(3), out)) {
            assert_eq!(fast::decode_reply(&frame, &mut None), Some((id, reply)), "seed {seed}");
            read[1] += 1;
        }
        let envelope = testing::envelope(random);
        let data = crate::protobuf::encode_envelope(&envelope);
        let commands = read_usual(&data).expect("raftkv has written it").commands;
        read[2] += u64::from(commands.iter().any(|command| matches!(command, LoggedCommand::Simple(_))));
        assert!(commands.into_iter().map(LoggedCommand::into_command).eq(envelope.commands), "seed {seed}");
    }
    assert!(read.iter().all(|count| *count > ROUNDS / 10), "{read:?}");
}

#[test]
fn a_damaged_message_means_the_same_to_both_decoders() {
    // Counts the damaged messages that the fast path accepts, for each kind of message.
    let mut read = [0; 3];
    for seed in 0..25 * ROUNDS {
        let random = &mut Random::new(seed);
        let (id, request, if_not_leading) = request(random);
        if let Some(frame) = frame_of(|out| encode_request(id, &request, if_not_leading, out)) {
            let bytes = damaged(random, &frame);
            if let Some(asked) = decode_fast(&bytes) {
                assert_eq!(decode_request(bytes.clone().into()), Ok(asked), "seed {seed}: {bytes:?}");
                read[0] += u64::from(bytes != frame);
            }
        }
        let reply = testing::reply(random);
        if let Some(frame) = frame_of(|out| encode_reply(id, &reply, node(3), out)) {
            let bytes = damaged(random, &frame);
            if let Some(answer) = fast::decode_reply(&bytes, &mut None) {
                assert_eq!(decode_reply(bytes.clone().into()), Ok(answer), "seed {seed}: {bytes:?}");
                read[1] += u64::from(bytes != frame);
            }
        }
        let written = crate::protobuf::encode_envelope(&testing::envelope(random));
        let bytes = Bytes::from(damaged(random, &written));
        let (short, general) = (decode_envelope(bytes.clone()), by_prost::decode_envelope(bytes.clone()));
        assert_eq!(short.ok(), general.ok(), "seed {seed}: {bytes:?}");
        read[2] += u64::from(bytes != written && read_usual(&bytes).is_some());
    }
    assert!(read.iter().all(|count| *count > ROUNDS / 10), "{read:?}");
}

#[test]
fn messages_in_another_form_are_left_to_prost() {
    let get = |bytes: &'static [u8]| {
        let asked = decode_request(Bytes::from_static(bytes)).expect("it is understood");
        assert_eq!(asked.request, Ok(Request::Get { key: "k".into(), revision: None }));
        decode_fast(bytes).is_some()
    };
    assert!(get(b"\x08\x04\x72\x08\x10\x07\x92\x01\x03\x0a\x01k"));
    assert!(!get(b"\x72\x08\x10\x07\x92\x01\x03\x0a\x01k\x08\x04"), "the type is last");
    assert!(!get(b"\x08\x04\x72\x08\x92\x01\x03\x0a\x01k\x10\x07"), "the id is last");
    assert!(!get(b"\x08\x04\x10\x01\x72\x08\x10\x07\x92\x01\x03\x0a\x01k"), "a client names itself");
    assert!(!get(b"\x08\x04\x72\x0b\x10\x07\x92\x01\x06\x0a\x01j\x0a\x01k"), "of two keys, the last counts");
    assert!(!get(b"\x08\x04\x72\x0b\x10\x07\x92\x01\x03\x0a\x01k\xa0\x06\x01"), "field 100 of a later version");
    // The fast path accepts numbers that have more bytes than they need.
    assert!(get(b"\x08\x04\x72\x0a\x10\x87\x00\x92\x01\x04\x0a\x81\x00k"));
    assert!(get(b"\x08\x04\x72\x0b\x10\x07\x92\x01\x03\x0a\x01k\xa8\x01\x00"), "a flag that is false");
}

#[test]
fn answers_that_name_one_leader_share_its_address() {
    let leader = |id, address: &str| Some(Leader { id: node(id), address: address.into() });
    let mut named = None;
    let mut read = |leader: Option<Leader>| {
        let reply = Reply { result: Ok(Outcome::Put { revision: Revision(1) }), leader };
        let frame = frame_of(|out| encode_reply(1, &reply, node(3), out)).unwrap();
        let (_, read) = fast::decode_reply(&frame, &mut named).unwrap();
        assert_eq!(read, reply);
        read.leader
    };
    let first = read(leader(1, "a:1")).unwrap();
    assert!(std::sync::Arc::ptr_eq(&first.address, &read(leader(1, "a:1")).unwrap().address));
    read(leader(2, "a:1"));
    read(leader(2, "a:2"));
    read(None);
    assert!(!std::sync::Arc::ptr_eq(&first.address, &read(leader(1, "a:1")).unwrap().address));
}

#[test]
fn a_request_that_is_too_large_for_a_frame_is_not_written() {
    let request = |bytes| Request::Get { key: vec![b'k'; bytes].into(), revision: None };
    let mut out = BytesMut::new();
    let forward = ReadBy::Leader.if_not_leading(&request(1));
    assert!(!encode_request(1, &request(FRAME_BYTES_MAX), forward, &mut out));
    assert!(out.is_empty());
}

#[test]
fn a_compound_write_makes_the_same_group_as_the_request_that_prost_finds() {
    let mut read = 0;
    for seed in 0..4 * ROUNDS {
        let random = &mut Random::new(seed);
        let mut transaction = testing::transaction(random);
        if random.below(4) > 0 {
            transaction.then = testing::several(random, |random| testing::operation(random).into());
            transaction.otherwise.clear();
        }
        let write = if testing::flag(random) { transaction.into() } else { Request::Write(testing::operation(random)) };
        let [session, number, confirmed] = [(); 3].map(|()| testing::number(random));
        let write =
            write.numbered(testing::maybe(random, |_| WriteId { session: SessionId(session), number, confirmed }));
        let mode = testing::if_not_leading(random, &write);
        let Some(frame) = frame_of(|out| encode_request(seed, &write, mode, out)) else { continue };
        let bytes = damaged(random, &frame);
        let input = testing::framed(&bytes);
        let Some(found) = compound::compound_request(&input) else { continue };
        let asked = decode_request(bytes.clone().into()).unwrap();
        assert_eq!((found.id, found.if_not_leading, found.input_bytes), (asked.id, asked.if_not_leading, input.len()));
        let (mut quick, mut general) = (WriteGroup::default(), WriteGroup::default());
        assert!(quick.push_simple(&found.write));
        general.push(asked.request.unwrap()).unwrap();
        assert_eq!(quick, general, "seed {seed}");
        assert_eq!(WriteGroup::decode(&quick.encoded().to_vec().into(), quick.admission), Some(general), "seed {seed}");
        read += 1;
    }
    assert!(read > ROUNDS / 4, "{read}");
}

#[test]
fn a_transaction_in_other_bytes_than_those_of_prost_is_no_compound_write() {
    let is_compound = |fields: &[u8]| {
        let length = fields.len() as u8;
        let frame = [&[0x08, 0x04, 0x72, length + 3, 0x92, 0x02, length], fields].concat();
        compound::compound_request(&testing::framed(&frame)).is_some()
    };
    assert!(is_compound(b"\x0a\x05\x0a\x01k\x18\x01\x12\x05\x0a\x03\x0a\x01k"));
    assert!(!is_compound(b"\x0a\x05\x0a\x01k\x18\x02\x12\x05\x0a\x03\x0a\x01k"), "a flag of 2");
    assert!(!is_compound(b"\x12\x06\x0a\x04\x0a\x81\x00k"), "a padded length");
    assert!(!is_compound(b"\x12\x07\x0a\x05\x0a\x01k\x12\x00"), "an empty value that is written");
    assert!(!is_compound(b"\x12\x02\x0a\x00"), "no key");
}
