//! Encodes keys straight from the store's records, and writes a large message in pieces.
//!
//! ```text
//! each message   | is compressed u8 | length u32, big-endian | protobuf |
//! ```
//!
//! The length comes first, so an answer must be complete before its first byte. It therefore holds one reference for each key,
//! and copies a value only when the client can take it.

use std::collections::VecDeque;

use bytes::{BufMut, BytesMut};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};
use raftkv_api::access::Home;
use raftkv_api::{Record, RecordParts};
use raftkv_base::LeaseId;

use crate::call::OUTPUT_BYTES_TARGET;
use crate::messages::mvccpb::KeyValue;
use crate::status::{CallError, Code};
use crate::step::{Context, HandlerStep, StepResult, WakeOn, wait};

pub const PREFIX_BYTES: usize = 5;
/// gRPC's clients take no longer message, and etcd sends none.
pub(crate) const MESSAGE_BYTES_MAX: usize = i32::MAX as usize;

/// Begins a message of `bytes`, and reserves room for the first `ready_bytes` of them.
pub(crate) fn put_prefix(bytes: usize, ready_bytes: usize, out: &mut BytesMut) {
    out.reserve(PREFIX_BYTES + ready_bytes);
    out.put_u8(0);
    out.put_u32(u32::try_from(bytes).expect("the caller has checked the length"));
}

pub(crate) fn too_large(bytes: usize) -> CallError {
    CallError::new(
        Code::ResourceExhausted,
        format!("grpc: trying to send message larger than max ({bytes} vs. {MESSAGE_BYTES_MAX})"),
    )
}

/// The length of a field whose content has `bytes`.
pub(crate) fn nested_bytes(field: u32, bytes: usize) -> usize {
    key_len(field) + encoded_len_varint(bytes as u64) + bytes
}

/// Begins a field whose content has `bytes`.
pub(crate) fn put_nested(field: u32, bytes: usize, out: &mut impl BufMut) {
    encode_key(field, WireType::LengthDelimited, out);
    encode_varint(bytes as u64, out);
}

/// A `KeyValue` that borrows its key and value.
#[derive(Clone, Copy)]
pub(crate) struct PairView<'a> {
    pub parts: RecordParts<'a>,
    pub lease: LeaseId,
}

impl PairView<'_> {
    fn numbers(&self) -> [(u32, u64); 3] {
        [(2, self.parts.create_revision.0), (3, self.parts.mod_revision.0), (4, self.parts.version)]
    }

    fn content_bytes(&self) -> usize {
        let of_number = |number: u64| if number == 0 { 0 } else { 1 + encoded_len_varint(number) };
        let of_bytes = |bytes: &[u8]| if bytes.is_empty() { 0 } else { nested_bytes(1, bytes.len()) };
        let numbers: usize = self.numbers().iter().map(|(_, number)| of_number(*number)).sum();
        of_bytes(self.parts.key) + numbers + of_bytes(self.parts.value) + of_number(self.lease.0)
    }

    /// Its length as a field with a number below 16.
    pub fn field_bytes(&self) -> usize {
        nested_bytes(1, self.content_bytes())
    }

    pub fn put(&self, field: u32, out: &mut impl BufMut) {
        put_nested(field, self.content_bytes(), out);
        put_bytes(1, self.parts.key, out);
        self.numbers().into_iter().for_each(|(field, number)| put_number(field, number, out));
        put_bytes(5, self.parts.value, out);
        put_number(6, self.lease.0, out);
    }
}

pub(crate) fn put_number(field: u32, number: u64, out: &mut impl BufMut) {
    if number != 0 {
        encode_key(field, WireType::Varint, out);
        encode_varint(number, out);
    }
}

fn put_bytes(field: u32, bytes: &[u8], out: &mut impl BufMut) {
    if !bytes.is_empty() {
        put_nested(field, bytes.len(), out);
        out.put_slice(bytes);
    }
}

/// A version that outlives the lock of the state.
pub(crate) struct LeasedRecord {
    pub record: Record,
    pub lease: LeaseId,
}

impl LeasedRecord {
    pub fn to_message(&self, home: &Home) -> KeyValue {
        let RecordParts { key, value, create_revision, mod_revision, version } = self.record.parts();
        KeyValue {
            key: key[home.0.len()..].to_vec().into(),
            create_revision: create_revision.0.cast_signed(),
            mod_revision: mod_revision.0.cast_signed(),
            version: version.cast_signed(),
            value: value.to_vec().into(),
            lease: self.lease.0.cast_signed(),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum PairContent {
    #[default]
    Whole,
    WithoutValue,
}

/// The elements of a repeated field.
#[derive(Default)]
pub(crate) struct Pairs {
    pub content: PairContent,
    /// Each key begins with the home of the caller, which the answer leaves out.
    home_bytes: usize,
    pairs: VecDeque<LeasedRecord>,
    encoded_bytes: usize,
}

impl Pairs {
    pub fn new(content: PairContent, home_bytes: usize) -> Pairs {
        Pairs { content, home_bytes, ..Pairs::default() }
    }

    fn view<'a>(&self, pair: &'a LeasedRecord) -> PairView<'a> {
        let parts = pair.record.parts();
        let value = if self.content == PairContent::Whole { parts.value } else { &[] };
        PairView { parts: RecordParts { key: &parts.key[self.home_bytes..], value, ..parts }, lease: pair.lease }
    }

    pub fn len(&self) -> usize {
        self.pairs.len()
    }

    pub fn encoded_bytes(&self) -> usize {
        self.encoded_bytes
    }

    pub fn push_back(&mut self, pair: LeasedRecord) {
        self.encoded_bytes += self.view(&pair).field_bytes();
        self.pairs.push_back(pair);
    }

    pub fn push_front(&mut self, pair: LeasedRecord) {
        self.encoded_bytes += self.view(&pair).field_bytes();
        self.pairs.push_front(pair);
    }

    pub fn pop_front(&mut self) -> Option<LeasedRecord> {
        let pair = self.pairs.pop_front()?;
        self.encoded_bytes -= self.view(&pair).field_bytes();
        Some(pair)
    }
}

/// A message that is not encoded yet.
#[derive(Default)]
pub(crate) struct ChunkedMessage {
    pieces: VecDeque<MessageChunk>,
    bytes: usize,
}

enum MessageChunk {
    Encoded(Vec<u8>),
    Pairs(u32, Pairs),
}

impl ChunkedMessage {
    /// The fields of `message`. Later fields must have higher numbers.
    pub fn of(message: &impl Message) -> ChunkedMessage {
        ChunkedMessage::default().with_fields(message)
    }

    fn with_encoded(mut self, put: impl FnOnce(&mut Vec<u8>)) -> ChunkedMessage {
        if !matches!(self.pieces.back(), Some(MessageChunk::Encoded(_))) {
            self.pieces.push_back(MessageChunk::Encoded(Vec::with_capacity(64)));
        }
        if let Some(MessageChunk::Encoded(encoded)) = self.pieces.back_mut() {
            let before = encoded.len();
            put(encoded);
            self.bytes += encoded.len() - before;
        }
        self
    }

    pub fn with_fields(self, message: &impl Message) -> ChunkedMessage {
        self.with_encoded(|out| message.encode_raw(out))
    }

    pub fn with_pairs(mut self, field: u32, pairs: Pairs) -> ChunkedMessage {
        if pairs.len() > 0 {
            self.bytes += pairs.encoded_bytes;
            self.pieces.push_back(MessageChunk::Pairs(field, pairs));
        }
        self
    }

    pub fn with_nested(self, field: u32, inner: ChunkedMessage) -> ChunkedMessage {
        let mut outer = self.with_encoded(|out| put_nested(field, inner.bytes, out));
        outer.bytes += inner.bytes;
        outer.pieces.extend(inner.pieces);
        outer
    }

    /// Sends the last message of a call.
    pub fn finish(self, cx: &mut Context<'_>) -> StepResult {
        self.send(cx, |_| Ok(HandlerStep::Done))
    }

    pub fn send(
        self,
        cx: &mut Context<'_>,
        then: impl FnOnce(&mut Context<'_>) -> StepResult + Send + 'static,
    ) -> StepResult {
        if self.bytes > MESSAGE_BYTES_MAX {
            return Err(too_large(self.bytes));
        }
        if cx.is_gateway() && self.bytes > 2 * OUTPUT_BYTES_TARGET {
            // The gateway may first wait for the memory of the whole text. Meanwhile the call must hold no copy of a value.
            put_prefix(self.bytes, 0, &mut cx.call.out);
            return wait(WakeOn::Turn, |cx| self.send_rest(cx, then));
        }
        put_prefix(self.bytes, self.bytes.min(2 * OUTPUT_BYTES_TARGET), &mut cx.call.out);
        self.send_rest(cx, then)
    }

    fn send_rest(
        mut self,
        cx: &mut Context<'_>,
        then: impl FnOnce(&mut Context<'_>) -> StepResult + Send + 'static,
    ) -> StepResult {
        let out = &mut cx.call.out;
        while let Some(piece) = self.pieces.front_mut() {
            match piece {
                MessageChunk::Encoded(encoded) => out.put_slice(encoded),
                MessageChunk::Pairs(field, pairs) => {
                    while out.len() < 2 * OUTPUT_BYTES_TARGET
                        && let Some(pair) = pairs.pairs.pop_front()
                    {
                        pairs.view(&pair).put(*field, out);
                    }
                    if pairs.len() > 0 {
                        return wait(WakeOn::Turn, |cx| self.send_rest(cx, then));
                    }
                }
            }
            self.pieces.pop_front();
        }
        then(cx)
    }
}
