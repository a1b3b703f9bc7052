//! The fast path for the answers to frequent requests. The rules of `fast/mod.rs` hold here too.

use bytes::{Bytes, BytesMut};
use raftkv_base::{NodeId, Revision};

use super::simple::only;
use super::{encode_frame, transactions};
use crate::protobuf::fields::{Fields, Measured, Message, Reader};
use crate::protobuf::generated::raft_message::Type;
use crate::protobuf::watches::page_to_proto;
use crate::{ActionResult, ChangePage, Found, Leader, Outcome, PageForm, RecordParts, Reply};

struct ReplyMessage<R> {
    answering: NodeId,
    response: R,
}

/// Each kind of result has its own type `D`, so that the code for one answer has no branches for the others.
struct ResponseMessage<'a, D> {
    id: u64,
    leader: Option<&'a Leader>,
    revision: Revision,
    done: Measured<D>,
}

/// A result, which is one field of the `outcome` in a `ClientResponse`.
pub trait Done: Message {
    const FIELD: u32;
}

pub struct PutDone;

pub struct DeleteDone {
    pub existed: bool,
}

/// An answer leaves out the key of the record.
pub struct GetDone<'a>(pub Option<Measured<RecordParts<'a>>>);

struct Committed<'a>(&'a [ActionResult]);

/// The fields of a `ChangePage`, as prost has written them.
struct EncodedPage(Bytes);

impl Done for PutDone {
    const FIELD: u32 = 20;
}

impl Done for DeleteDone {
    const FIELD: u32 = 21;
}

impl Done for GetDone<'_> {
    const FIELD: u32 = 22;
}

impl Done for Committed<'_> {
    const FIELD: u32 = 33;
}

impl Done for EncodedPage {
    const FIELD: u32 = 37;
}

impl<R: Message> Message for ReplyMessage<R> {
    #[inline(always)]
    fn write(&self, out: &mut impl Fields) {
        out.number(1, Type::ClientResponse as u64);
        out.number(2, self.answering.get().into());
        out.message(15, &self.response);
    }
}

impl<D: Done> Message for ResponseMessage<'_, D> {
    #[inline(always)]
    fn write(&self, out: &mut impl Fields) {
        let ResponseMessage { id, leader, revision, done } = self;
        out.number(1, 1); // success
        out.number(4, leader.map_or(0, |leader| leader.id.get().into()));
        out.number(16, *id);
        out.number(17, revision.0);
        out.bytes(19, leader.map_or(&[], |leader| leader.address.as_bytes()));
        out.message(D::FIELD, done);
    }
}

impl Message for PutDone {
    fn write(&self, _: &mut impl Fields) {}
}

impl Message for DeleteDone {
    fn write(&self, out: &mut impl Fields) {
        out.number(1, self.existed.into());
    }
}

impl Message for GetDone<'_> {
    #[inline(always)]
    fn write(&self, out: &mut impl Fields) {
        if let Some(found) = &self.0 {
            out.message(1, found);
        }
    }
}

impl Message for Committed<'_> {
    fn write(&self, out: &mut impl Fields) {
        for result in self.0 {
            match result {
                // These bytes are known at compile time.
                ActionResult::Put => out.message(2, &only::<1, _>(PutDone)),
                _ => out.message(2, result),
            }
        }
    }
}

impl Message for EncodedPage {
    fn write(&self, out: &mut impl Fields) {
        out.raw(&self.0);
    }
}

#[inline(always)]
pub fn encode_done(
    id: u64,
    answering: NodeId,
    leader: Option<&Leader>,
    revision: Revision,
    done: impl Done,
    out: &mut BytesMut,
) -> bool {
    let response = Measured::new(ResponseMessage { id, leader, revision, done: Measured::new(done) });
    encode_frame(&ReplyMessage { answering, response }, out)
}

fn parts_of(found: &Found) -> RecordParts<'_> {
    let Found { ref value, create_revision, mod_revision, version } = *found;
    RecordParts { key: &[], value, create_revision, mod_revision, version }
}

impl Message for RecordParts<'_> {
    #[inline(always)]
    fn write(&self, out: &mut impl Fields) {
        out.bytes(1, self.value);
        out.number(2, self.create_revision.0);
        out.number(3, self.mod_revision.0);
        out.number(4, self.version);
    }
}

/// Appends the frame of an answer to a typed request. Returns false if prost must write it.
#[must_use]
pub fn encode_reply(id: u64, reply: &Reply, answering: NodeId, out: &mut BytesMut) -> bool {
    let leader = reply.leader.as_ref();
    match reply.result {
        Ok(Outcome::Put { revision }) => encode_done(id, answering, leader, revision, PutDone, out),
        Ok(Outcome::Deleted { revision, existed }) => {
            encode_done(id, answering, leader, revision, DeleteDone { existed }, out)
        }
        Ok(Outcome::Value { revision, ref found }) => {
            encode_done(id, answering, leader, revision, GetDone(found.as_ref().map(parts_of).map(Measured::new)), out)
        }
        Ok(Outcome::Transaction(ref result)) if transactions::is_frequent_result(result) => {
            encode_done(id, answering, leader, result.revision, Committed(&result.results), out)
        }
        Ok(Outcome::Changes { revision, ref page }) => encode_shared_page(id, answering, leader, revision, page, out),
        _ => false,
    }
}

/// Returns false for a page that has only one watcher.
#[inline(never)]
fn encode_shared_page(
    id: u64,
    answering: NodeId,
    leader: Option<&Leader>,
    revision: Revision,
    page: &ChangePage,
    out: &mut BytesMut,
) -> bool {
    let encode = |out: &mut BytesMut| prost::Message::encode(&page_to_proto(page), out).expect("the buffer grows");
    page.shared_encoding(PageForm::Protobuf, encode)
        .is_some_and(|encoded| encode_done(id, answering, leader, revision, EncodedPage(encoded), out))
}

/// Returns the request's id and the answer. `known_leader` is the leader that the last answer named. If this answer
/// names the same leader, both share the memory of its address.
pub fn decode_reply(frame: &[u8], known_leader: &mut Option<Leader>) -> Option<(u64, Reply)> {
    let mut message = Reader::new(frame);
    if message.number(1)? != Type::ClientResponse as u64 {
        return None;
    }
    message.number_32(2)?;
    let mut response = message.message(15)??;
    message.end()?;
    if !response.flag(1)? {
        return None;
    }
    let leader = response.number_32(4)?;
    let id = response.number(16)?;
    let revision = Revision(response.number(17)?);
    let address = response.bytes(19)?;
    let outcome = if let Some(put) = response.message(20)? {
        put.end()?;
        Outcome::Put { revision }
    } else if let Some(mut deleted) = response.message(21)? {
        let existed = deleted.flag(1)?;
        deleted.end()?;
        Outcome::Deleted { revision, existed }
    } else if let Some(done) = response.message(33)? {
        Outcome::Transaction(Box::new(transactions::result(revision, done)?))
    } else {
        let mut got = response.message(22)??;
        let found = match got.message(1)? {
            Some(message) => Some(found(message)?),
            None => None,
        };
        got.end()?;
        Outcome::Value { revision, found }
    };
    response.end()?;
    Some((id, Reply { result: Ok(outcome), leader: leader_at(leader, address, known_leader)? }))
}

fn found(mut message: Reader<'_>) -> Option<Found> {
    let value = message.bytes(1)?.into();
    let create_revision = Revision(message.number(2)?);
    let mod_revision = Revision(message.number(3)?);
    let version = message.number(4)?;
    message.end()?;
    Some(Found { value, create_revision, mod_revision, version })
}

/// The id 0 stands for no leader. `None`: the address is not UTF-8.
fn leader_at(id: u32, address: &[u8], known: &mut Option<Leader>) -> Option<Option<Leader>> {
    let address = std::str::from_utf8(address).ok()?;
    let Some(id) = NodeId::new(id) else { return Some(None) };
    if known.as_ref().is_none_or(|leader| leader.id != id || *leader.address != *address) {
        *known = Some(Leader { id, address: address.into() });
    }
    Some(known.clone())
}
