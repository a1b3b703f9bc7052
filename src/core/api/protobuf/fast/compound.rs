//! Compound writes: a put or a delete in a session, and a small transaction of puts and deletes.
//!
//! Like a simple write, a compound write goes from the input into its write group without an allocation. The rules of `fast/mod.rs` hold
//! here too: the same bytes as prost, and `None` for every other form.

use bytes::Bytes;
use raftkv_base::SessionId;
use raftkv_base::limits::{
    COMMAND_OVERHEAD_BYTES, KEY_BYTES_MAX, SESSION_OVERHEAD_BYTES, TRANSACTIONS_ENVELOPE_VERSION,
};

use super::simple::{self, BorrowedWrite, KeyAndValue, append, first_frame, only};
use super::transactions::{self, ConditionOn};
use super::{ONCE_FIELDS, client_request, if_not_leading};
use crate::protobuf::fields::{Fields, Measured, Message, Reader};
use crate::protobuf::frame::FRAME_HEADER_BYTES;
use crate::{Command, IfNotLeading, SIMPLE_BYTES_MAX, SimpleExpected, SimpleWrite, WriteId};

// The limit on the cost of a compound request also keeps its keys and values within their limits.
const _: () = assert!(SIMPLE_BYTES_MAX <= KEY_BYTES_MAX);

/// A valid request at the front of a connection's input. [`SimpleRequest`](crate::SimpleRequest) describes the fields.
#[derive(Clone, Copy, Debug)]
pub struct CompoundRequest<'a> {
    pub write: CompoundWrite<'a>,
    pub if_not_leading: IfNotLeading,
    pub id: u64,
    pub input_bytes: usize,
}

#[derive(Clone, Copy, Debug)]
pub struct CompoundWrite<'a> {
    id: Option<WriteId>,
    content: CompoundContent<'a>,
    cost_bytes: usize,
    keys: usize,
}

#[derive(Clone, Copy, Debug)]
enum CompoundContent<'a> {
    Operation(BorrowedOperation<'a>),
    /// The fields of a `Transaction`, which are the same in a frame and in the log.
    Transaction(&'a [u8]),
}

/// An `Operation` or an `Action`. Both have the same fields for a put and a delete.
#[derive(Clone, Copy, Debug)]
struct BorrowedOperation<'a> {
    key: &'a [u8],
    /// `None`: a delete.
    value: Option<&'a [u8]>,
}

/// A put or a delete in a session, in the bytes of a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NumberedOperation<'a> {
    pub id: WriteId,
    pub key: &'a [u8],
    /// `None`: a delete.
    pub value: Option<&'a [u8]>,
}

impl<'a> NumberedOperation<'a> {
    #[inline]
    pub fn without_session(&self) -> SimpleWrite<'a> {
        match self.value {
            Some(value) => SimpleWrite::Put { key: self.key, value },
            None => SimpleWrite::Delete { key: self.key },
        }
    }

    /// The general form. It has the same bytes in the log, and the same effect.
    pub fn to_command(&self) -> Command {
        let WriteId { session, number, confirmed } = self.id;
        Command { session: session.0, sequence: number, confirmed, ..self.without_session().to_command() }
    }

    /// `None`: no client may use these numbers.
    #[inline(always)]
    pub(crate) fn to_write(self) -> Option<CompoundWrite<'a>> {
        let operation = BorrowedOperation { key: self.key, value: self.value };
        let cost_bytes = operation.cost_bytes() + SESSION_OVERHEAD_BYTES;
        CompoundWrite { id: None, content: CompoundContent::Operation(operation), cost_bytes, keys: 1 }
            .numbered(self.id)
    }
}

impl CompoundWrite<'_> {
    #[inline(always)]
    fn numbered(self, id: WriteId) -> Option<Self> {
        (id.session.0 != 0 && id.number > id.confirmed).then_some(CompoundWrite { id: Some(id), ..self })
    }
}

impl BorrowedOperation<'_> {
    #[inline(always)]
    fn cost_bytes(&self) -> usize {
        self.key.len() + self.value.unwrap_or_default().len() + COMMAND_OVERHEAD_BYTES
    }
}

// ---- reading -----------------------------------------------------------------------------------------------

/// The request in the first frame of `input`, if the frame is complete and holds a compound write.
#[inline]
pub fn compound_request(input: &[u8]) -> Option<CompoundRequest<'_>> {
    let frame = first_frame(input).filter(|frame| frame.len() <= SIMPLE_BYTES_MAX)?;
    let (id, mut asked) = client_request(frame)?;
    let write = match asked.message(36)? {
        Some(fields) => numbered_write(fields)?,
        None => transaction(asked.message(34)??)?,
    };
    let if_not_leading = if_not_leading(asked.flag(21)?, false);
    asked.end()?;
    let input_bytes = FRAME_HEADER_BYTES + frame.len();
    (write.cost_bytes <= SIMPLE_BYTES_MAX).then_some(CompoundRequest { write, if_not_leading, id, input_bytes })
}

#[inline(always)]
fn numbered_write(mut message: Reader<'_>) -> Option<CompoundWrite<'_>> {
    let id =
        WriteId { session: SessionId(message.number(1)?), number: message.number(2)?, confirmed: message.number(3)? };
    let [put, delete, transaction_field] = ONCE_FIELDS;
    if let Some(fields) = message.message(transaction_field)? {
        message.end()?;
        return transaction(fields)?.numbered(id);
    }
    let BorrowedOperation { key, value } = last_operation(message, [put, delete])?;
    NumberedOperation { id, key, value }.to_write()
}

/// Reads the last field of `message`, which must be a put or a delete with a key.
#[inline(always)]
fn last_operation(mut message: Reader<'_>, fields: [u32; 2]) -> Option<BorrowedOperation<'_>> {
    let write = simple::operation(&mut message, fields)?;
    message.end()?;
    let value = if let SimpleWrite::Put { value, .. } = write { Some(value) } else { None };
    (!write.key().is_empty()).then_some(BorrowedOperation { key: write.key(), value })
}

/// The log gets the client's own bytes. So they must be as short as those of prost: a padded number could exceed the cost.
fn transaction(mut message: Reader<'_>) -> Option<CompoundWrite<'_>> {
    let fields = message.rest();
    let mut shortest_bytes = 0;
    let mut cost_bytes = SESSION_OVERHEAD_BYTES;
    let mut keys = 0;
    while let Some(mut condition) = message.message(1)? {
        let key = condition.bytes(1).filter(|key| !key.is_empty())?;
        let expected = transactions::expected(&mut condition, |_| Bytes::new())?;
        SimpleExpected::from_expected(&expected).and(condition.end())?;
        shortest_bytes += only::<1, _>(ConditionOn(key, &expected)).length();
        cost_bytes += key.len() + COMMAND_OVERHEAD_BYTES;
        keys += 1;
    }
    let conditions = keys;
    while let Some(action) = message.message(2)? {
        let operation = last_operation(action, [1, 2])?;
        shortest_bytes += only::<2, _>(operation).length();
        cost_bytes += operation.cost_bytes();
        keys += 1;
    }
    message.end()?;
    let write = CompoundWrite { id: None, content: CompoundContent::Transaction(fields), cost_bytes, keys };
    (keys > conditions && shortest_bytes == fields.len()).then_some(write)
}

/// The put or delete in a `Command` with a session, if it is within the limits of every feature level.
#[inline(never)]
pub fn numbered_command(mut message: Reader<'_>) -> Option<NumberedOperation<'_>> {
    let session = SessionId(message.number(2).filter(|session| *session != 0)?);
    let number = message.number(3)?;
    let BorrowedOperation { key, value } = last_operation(message.message(6)??, [1, 2])?;
    let operation = NumberedOperation { id: WriteId { session, number, confirmed: message.number(7)? }, key, value };
    message.end()?;
    operation.without_session().is_valid().then_some(operation)
}

// ---- writing -----------------------------------------------------------------------------------------------

impl BorrowedWrite for CompoundWrite<'_> {
    #[inline]
    fn cost_bytes(&self) -> usize {
        self.cost_bytes
    }

    #[inline]
    fn keys_max(&self) -> usize {
        self.keys
    }

    #[inline]
    fn version(&self) -> u32 {
        TRANSACTIONS_ENVELOPE_VERSION
    }

    #[inline]
    fn is_numbered(&self) -> bool {
        self.id.is_some()
    }

    fn append_to(&self, out: &mut Vec<u8>) {
        append(*self, out);
    }
}

/// The fields of a `Command`.
impl Message for CompoundWrite<'_> {
    #[inline(always)]
    fn write(&self, out: &mut impl Fields) {
        let id = self.id.unwrap_or(WriteId { session: SessionId(0), number: 0, confirmed: 0 });
        out.number(2, id.session.0);
        out.number(3, id.number);
        if let CompoundContent::Operation(operation) = &self.content {
            out.message(6, operation);
        }
        out.number(7, id.confirmed);
        if let CompoundContent::Transaction(fields) = self.content {
            out.present_bytes(9, fields);
        }
    }
}

impl Message for BorrowedOperation<'_> {
    #[inline(always)]
    fn write(&self, out: &mut impl Fields) {
        let content = Measured::new(KeyAndValue(self.key, self.value.unwrap_or_default()));
        out.message(if self.value.is_some() { 1 } else { 2 }, &content);
    }
}
