//! The fast path for nearly all traffic: PUT, DELETE, GET and simple transactions, their answers, and their log entries.
//! It reads and writes fields without prost's structs. `mod.rs` explains its role beside prost.
//!
//! The encoders write the same bytes as prost. The decoders read only messages that are written as prost writes them:
//! the fields are in the order of their numbers, none is repeated, and none is unknown. For all other messages a
//! function here returns `None` or `false`, and its caller uses prost.
//!
//! The numbers in the code are the field numbers of `proto/raftkv.proto`.

mod answers;
pub mod compound;
pub mod simple;
mod transactions;

use bytes::{Bytes, BytesMut};
use raftkv_base::limits::FRAME_BYTES_MAX;
use raftkv_base::{Revision, SessionId};
use smallvec::SmallVec;

pub use self::answers::{decode_reply, encode_reply};
use super::client::{ClientRequest, Style, checked};
use super::fields::{Fields, Message, Reader, write_over};
use super::frame::begin_frame;
use super::generated::raft_message::Type;
use crate::{Command, CommandKind, IfNotLeading, Operation, Request, Transaction, WriteId};

/// Appends `message` as a frame. Returns false if it is too long for one.
#[inline(always)]
fn encode_frame(message: &impl Message, out: &mut BytesMut) -> bool {
    let length = message.length();
    if length > FRAME_BYTES_MAX {
        return false;
    }
    begin_frame(length, out);
    let begin = out.len();
    out.resize(begin + length, 0);
    write_over(&mut out[begin..], message);
    true
}

/// The client's request inside a `RaftMessage`.
struct NestedRequest<'a, T>(&'a T);

// ---- requests ----------------------------------------------------------------------------------------------

struct RequestMessage<'a> {
    id: u64,
    request: FrequentRequest<'a>,
    if_not_leading: IfNotLeading,
}

enum FrequentRequest<'a> {
    Write(FrequentWrite<'a>),
    Once(NumberedWrite<'a>),
    Get(Get<'a>),
}

enum FrequentWrite<'a> {
    Single(&'a Operation),
    Transaction(&'a Transaction),
}

struct NumberedWrite<'a>(WriteId, FrequentWrite<'a>);

/// The fields for a put, a delete and a transaction in a `ClientRequest`, and in a `NumberedWrite`.
const WRITE_FIELDS: [u32; 3] = [16, 17, 34];
const ONCE_FIELDS: [u32; 3] = [4, 5, 7];

impl FrequentWrite<'_> {
    fn from_request(request: &Request) -> Option<FrequentWrite<'_>> {
        match request {
            Request::Write(operation) => Some(FrequentWrite::Single(operation)),
            Request::Transaction(asked) if transactions::is_frequent(asked) => Some(FrequentWrite::Transaction(asked)),
            _ => None,
        }
    }

    #[inline(always)]
    fn write_as(&self, [put, delete, transaction]: [u32; 3], out: &mut impl Fields) {
        match *self {
            FrequentWrite::Single(operation @ Operation::Put { .. }) => out.message(put, &PutOrDelete(operation)),
            FrequentWrite::Single(operation @ Operation::Delete { .. }) => out.message(delete, &PutOrDelete(operation)),
            FrequentWrite::Transaction(asked) => out.message(transaction, asked),
        }
    }
}

impl Message for NumberedWrite<'_> {
    fn write(&self, out: &mut impl Fields) {
        let NumberedWrite(id, write) = self;
        out.number(1, id.session.0);
        out.number(2, id.number);
        out.number(3, id.confirmed);
        write.write_as(ONCE_FIELDS, out);
    }
}

struct Get<'a> {
    key: &'a [u8],
    revision: Option<Revision>,
    by_any: bool,
}

/// The content of an operation. `Put` and `Delete` have the same field for the key.
struct PutOrDelete<'a>(&'a Operation);

impl Message for RequestMessage<'_> {
    fn write(&self, out: &mut impl Fields) {
        out.number(1, Type::ClientRequest as u64);
        out.message(14, &NestedRequest(self));
    }
}

impl Message for NestedRequest<'_, RequestMessage<'_>> {
    fn write(&self, out: &mut impl Fields) {
        let RequestMessage { id, request, if_not_leading } = self.0;
        out.number(2, *id);
        match request {
            FrequentRequest::Write(write) => write.write_as(WRITE_FIELDS, out),
            FrequentRequest::Once(once) => out.message(36, once),
            FrequentRequest::Get(get) => out.message(18, get),
        }
        out.number(21, u64::from(*if_not_leading == IfNotLeading::Refuse));
    }
}

impl Message for PutOrDelete<'_> {
    fn write(&self, out: &mut impl Fields) {
        match self.0 {
            Operation::Put { key, value } => {
                out.bytes(1, key);
                out.bytes(2, value);
            }
            Operation::Delete { key } => out.bytes(1, key),
        }
    }
}

impl Message for Get<'_> {
    fn write(&self, out: &mut impl Fields) {
        out.bytes(1, self.key);
        if let Some(revision) = self.revision {
            out.present_number(2, revision.0);
        }
        out.number(3, u64::from(self.by_any));
    }
}

/// Appends the frame of a request. Returns false if prost must write it.
#[must_use]
pub fn encode_request(id: u64, request: &Request, if_not_leading: IfNotLeading, out: &mut BytesMut) -> bool {
    let by_any = if_not_leading == IfNotLeading::Read;
    let request = match request {
        Request::Get { key, revision } => Some(FrequentRequest::Get(Get { key, revision: *revision, by_any })),
        Request::Once { id, write } => {
            FrequentWrite::from_request(write).map(|write| FrequentRequest::Once(NumberedWrite(*id, write)))
        }
        other => FrequentWrite::from_request(other).map(FrequentRequest::Write),
    };
    request.is_some_and(|request| encode_frame(&RequestMessage { id, request, if_not_leading }, out))
}

/// Decodes a transaction, or a write in a session. `simple` decodes the other frequent requests. Copies the keys and the values,
/// so that the buffer behind `frame` can be reused.
pub fn decode_request(frame: &[u8]) -> Option<ClientRequest> {
    let (id, mut asked) = client_request(frame)?;
    let request = match asked.message(34)? {
        Some(fields) => transactions::transaction(fields, Bytes::copy_from_slice)?.into(),
        None => once(asked.message(36)??)?,
    };
    let if_not_leading = if_not_leading(asked.flag(21)?, false);
    asked.end()?;
    Some(ClientRequest { id, style: Style::Typed, if_not_leading, request: checked(request) })
}

/// The id of the `ClientRequest` in `frame`, and its later fields.
#[inline(always)]
fn client_request(frame: &[u8]) -> Option<(u64, Reader<'_>)> {
    let mut message = Reader::new(frame);
    if message.number(1)? != Type::ClientRequest as u64 {
        return None;
    }
    let mut asked = message.message(14)??;
    message.end()?;
    Some((asked.number(2)?, asked))
}

#[inline(always)]
fn if_not_leading(no_forward: bool, by_any: bool) -> IfNotLeading {
    match (no_forward, by_any) {
        (_, true) => IfNotLeading::Read,
        (true, false) => IfNotLeading::Refuse,
        (false, false) => IfNotLeading::Forward,
    }
}

fn once(mut message: Reader<'_>) -> Option<Request> {
    let id =
        WriteId { session: SessionId(message.number(1)?), number: message.number(2)?, confirmed: message.number(3)? };
    let [put, delete, transaction] = ONCE_FIELDS;
    let write = match operation(&mut message, [put, delete], Bytes::copy_from_slice)? {
        Some(operation) => Request::Write(operation),
        None => transactions::transaction(message.message(transaction)??, Bytes::copy_from_slice)?.into(),
    };
    message.end()?;
    Some(Request::Once { id, write: Box::new(write) })
}

/// Reads the next field of `message` if it is the field `put` or `delete`. `own` turns a part of the message into the
/// operation's own bytes.
#[inline(always)]
fn operation(
    message: &mut Reader<'_>,
    [put, delete]: [u32; 2],
    own: impl Fn(&[u8]) -> Bytes,
) -> Option<Option<Operation>> {
    if let Some(mut fields) = message.message(put)? {
        let (key, value) = (fields.bytes(1)?, fields.bytes(2)?);
        fields.end()?;
        return Some(Some(Operation::Put { key: own(key), value: own(value) }));
    }
    let Some(mut fields) = message.message(delete)? else { return Some(None) };
    let key = fields.bytes(1)?;
    fields.end()?;
    Some(Some(Operation::Delete { key: own(key) }))
}

// ---- the data of log entries -------------------------------------------------------------------------------

impl Message for Command {
    fn write(&self, out: &mut impl Fields) {
        out.number(1, self.group);
        out.number(2, self.session);
        out.number(3, self.sequence);
        out.bytes(4, &self.principal);
        out.number(5, self.auth_revision);
        self.operations.iter().for_each(|operation| out.message(6, operation));
        out.number(7, self.confirmed);
        match &self.kind {
            CommandKind::List => out.number(8, 1),
            CommandKind::Transaction(transaction) => out.message(9, &**transaction),
            _ => {}
        }
    }
}

impl Message for Operation {
    #[inline]
    fn write(&self, out: &mut impl Fields) {
        match self {
            Operation::Put { .. } => out.message(1, &PutOrDelete(self)),
            Operation::Delete { .. } => out.message(2, &PutOrDelete(self)),
        }
    }
}

/// Whether this file can write the command.
pub fn is_frequent(command: &Command) -> bool {
    match &command.kind {
        CommandKind::Plain | CommandKind::List => true,
        CommandKind::Transaction(transaction) => transactions::is_frequent(transaction),
        CommandKind::OpenSession { .. }
        | CommandKind::Trim { .. }
        | CommandKind::Lease { .. }
        | CommandKind::Routine(_)
        | CommandKind::Expire
        | CommandKind::Caller(_) => false,
    }
}

/// Keys and values share the memory of `data`, which contains `message`. The caller checks the limits.
pub fn command(data: &Bytes, mut message: Reader<'_>) -> Option<Command> {
    let group = message.number(1)?;
    let session = message.number(2)?;
    let sequence = message.number(3)?;
    let principal = data.slice_ref(message.bytes(4)?);
    let auth_revision = message.number(5)?;
    // Most commands have one operation, which needs no memory of its own.
    let mut operations = SmallVec::new();
    while let Some(mut fields) = message.message(6)? {
        operations.push(operation(&mut fields, [1, 2], |bytes| data.slice_ref(bytes))??);
        fields.end()?;
    }
    let confirmed = message.number(7)?;
    let kind = match (message.flag(8)?, message.message(9)?) {
        (_, Some(fields)) => {
            CommandKind::Transaction(transactions::transaction(fields, |bytes| data.slice_ref(bytes))?.into())
        }
        (true, None) => CommandKind::List,
        (false, None) => CommandKind::Plain,
    };
    message.end()?;
    Some(Command { group, session, sequence, confirmed, kind, principal, auth_revision, operations })
}

#[cfg(test)]
mod tests;
