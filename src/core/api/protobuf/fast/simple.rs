//! Simple requests in frames and in log entries, read and written where their bytes lie. `crate::requests::simple` describes them.
//!
//! The rules of `fast/mod.rs` hold here too: the same bytes as prost, and `None` for every other form.

use bytes::{Bytes, BytesMut};
use raftkv_base::NodeId;

use super::answers::{GetDone, encode_done};
use super::transactions::{self, ConditionOn};
use super::{client_request, if_not_leading};
use crate::protobuf::fields::{Fields, Measured, Message, Reader, write_over};
use crate::protobuf::frame::FRAME_HEADER_BYTES;
use crate::protobuf::routines::{SimpleRoutine, decode_simple};
use crate::{Record, SimpleAction, SimpleExpected, SimpleRead, SimpleRequest, SimpleWrite};

/// The request in the first frame of `input`, if the frame is complete and the request is simple.
#[inline]
pub fn simple_request(input: &[u8]) -> Option<SimpleRequest<'_>> {
    let frame = first_frame(input)?;
    let (id, mut asked) = client_request(frame)?;
    let (action, by_any) = match asked.message(18)? {
        Some(fields) => get(fields)?,
        None => match asked.message(34)? {
            Some(transaction) => (SimpleAction::Write(put_if(transaction)?), false),
            None => (SimpleAction::Write(operation(&mut asked, [16, 17])?), false),
        },
    };
    let if_not_leading = if_not_leading(asked.flag(21)?, by_any);
    asked.end()?;
    Some(SimpleRequest { id, ..SimpleRequest::checked(action, if_not_leading, FRAME_HEADER_BYTES + frame.len())? })
}

/// Like [`simple_request`], but declines a write before it reads its fields.
#[inline]
pub fn simple_get(input: &[u8]) -> Option<SimpleRequest<'_>> {
    let frame = first_frame(input)?;
    let (id, mut asked) = client_request(frame)?;
    let (action, by_any) = get(asked.message(18)??)?;
    let if_not_leading = if_not_leading(asked.flag(21)?, by_any);
    asked.end()?;
    Some(SimpleRequest { id, ..SimpleRequest::checked(action, if_not_leading, FRAME_HEADER_BYTES + frame.len())? })
}

#[inline(always)]
pub(super) fn first_frame(input: &[u8]) -> Option<&[u8]> {
    let (header, rest) = input.split_first_chunk::<FRAME_HEADER_BYTES>()?;
    rest.get(..u32::from_be_bytes(*header) as usize)
}

/// Also returns whether any node may answer.
#[inline(always)]
fn get(mut fields: Reader<'_>) -> Option<(SimpleAction<'_>, bool)> {
    let (key, by_any) = (fields.bytes(1)?, fields.flag(3)?);
    fields.end().map(|()| (SimpleAction::Get(key), by_any))
}

/// Reads the next field of `message`, which must be the field `put` or `delete`.
#[inline(always)]
pub(super) fn operation<'a>(message: &mut Reader<'a>, [put, delete]: [u32; 2]) -> Option<SimpleWrite<'a>> {
    if let Some(mut fields) = message.message(put)? {
        let write = SimpleWrite::Put { key: fields.bytes(1)?, value: fields.bytes(2)? };
        return fields.end().map(|()| write);
    }
    let mut fields = message.message(delete)??;
    let write = SimpleWrite::Delete { key: fields.bytes(1)? };
    fields.end().map(|()| write)
}

/// Reads a `Transaction` with one condition and one put, both on the same key.
fn put_if(mut transaction: Reader<'_>) -> Option<SimpleWrite<'_>> {
    let (mut condition, mut action) = (transaction.message(1)??, transaction.message(2)??);
    transaction.end()?;
    let SimpleWrite::Put { key, value } = operation(&mut action, [1, 2])? else { return None };
    action.end()?;
    condition.bytes(1).filter(|of_condition| *of_condition == key)?;
    // A condition on the value is not simple, so its value needs no copy.
    let expected = SimpleExpected::from_expected(&transactions::expected(&mut condition, |_| Bytes::new())?)?;
    condition.end().map(|()| SimpleWrite::PutIf { key, value, expected })
}

/// Appends the frame of the answer to a simple read.
pub fn encode_simple_read(id: u64, read: &SimpleRead<'_>, answering: NodeId, out: &mut BytesMut) {
    let found = read.record.map(Record::parts).map(Measured::new);
    let fits = encode_done(id, answering, read.leader, read.revision, GetDone(found), out);
    assert!(fits, "a value fits into a frame");
}

/// The simple write in a `Command`. The caller checks the limits.
#[inline(always)]
pub fn command(mut message: Reader<'_>) -> Option<SimpleWrite<'_>> {
    let write = match message.message(6)? {
        Some(mut fields) => operation(&mut fields, [1, 2]).filter(|_| fields.end().is_some())?,
        None => match message.message(9)? {
            Some(transaction) => put_if(transaction)?,
            None => decode_simple(message.present_bytes(14)??)?,
        },
    };
    message.end().map(|()| write)
}

/// A valid write that a write group takes without an allocation. Its figures equal those of its [`Command`](crate::Command).
pub trait BorrowedWrite {
    fn cost_bytes(&self) -> usize;
    fn keys_max(&self) -> usize;
    fn version(&self) -> u32;
    /// Whether the write has a number in a session.
    fn is_numbered(&self) -> bool;
    /// Appends the write as one of the `commands` of an envelope.
    fn append_to(&self, out: &mut Vec<u8>);
}

impl BorrowedWrite for SimpleWrite<'_> {
    #[inline(always)]
    fn cost_bytes(&self) -> usize {
        SimpleWrite::cost_bytes(self)
    }

    #[inline(always)]
    fn keys_max(&self) -> usize {
        SimpleWrite::keys_max(self)
    }

    #[inline(always)]
    fn version(&self) -> u32 {
        SimpleWrite::version(self)
    }

    #[inline(always)]
    fn is_numbered(&self) -> bool {
        false
    }

    #[inline(always)]
    fn append_to(&self, out: &mut Vec<u8>) {
        append_simple(self, out);
    }
}

/// Appends `write` as one of the `commands` of an envelope.
#[inline]
pub fn append_simple(write: &SimpleWrite<'_>, out: &mut Vec<u8>) {
    match *write {
        SimpleWrite::Put { key, value } => append(only::<6, _>(only::<1, _>(KeyAndValue(key, value))), out),
        SimpleWrite::Delete { key } => append(only::<6, _>(only::<2, _>(KeyAndValue(key, &[]))), out),
        SimpleWrite::PutIf { key, value, expected } => {
            let expected = expected.to_expected();
            let condition = only::<1, _>(ConditionOn(key, &expected));
            append(only::<9, _>((condition, only::<2, _>(only::<1, _>(KeyAndValue(key, value))))), out);
        }
        SimpleWrite::PutExpiring { key, value, ttl_ms } => {
            append(only::<14, _>(SimpleRoutine::PutExpiring { key, value, ttl_ms }), out)
        }
        SimpleWrite::Add { key, amount } => append(only::<14, _>(SimpleRoutine::Add { key, amount }), out),
    }
}

#[inline(always)]
pub(super) fn append(command: impl Message, out: &mut Vec<u8>) {
    let (field, begin) = (only::<3, _>(command), out.len());
    out.resize(begin + field.length(), 0);
    write_over(&mut out[begin..], &field);
}

/// A message with a single field.
pub(super) struct SingleField<const FIELD: u32, M>(Measured<M>);

#[inline(always)]
pub(super) fn only<const FIELD: u32, M: Message>(inner: M) -> SingleField<FIELD, M> {
    SingleField(Measured::new(inner))
}

impl<const FIELD: u32, M: Message> Message for SingleField<FIELD, M> {
    #[inline(always)]
    fn write(&self, out: &mut impl Fields) {
        out.message(FIELD, &self.0);
    }
}

/// The fields of two messages, one after the other.
impl<A: Message, B: Message> Message for (A, B) {
    #[inline(always)]
    fn write(&self, out: &mut impl Fields) {
        self.0.write(out);
        self.1.write(out);
    }
}

/// A `Put`, or with an empty value a `Delete`.
pub(super) struct KeyAndValue<'a>(pub &'a [u8], pub &'a [u8]);

impl Message for KeyAndValue<'_> {
    #[inline(always)]
    fn write(&self, out: &mut impl Fields) {
        out.bytes(1, self.0);
        out.bytes(2, self.1);
    }
}
