//! Gathers the keys of an answer, and writes a large message in pieces.
//!
//! The length comes first, so an answer must be complete before its first byte. It therefore holds one reference for each key,
//! and copies a value only when the client can take it.

use std::collections::VecDeque;

use bytes::BytesMut;
use raftkv_api::access::Home;
use raftkv_api::protobuf::fields::{Append, Fields, Measured, Message};
use raftkv_api::{Record, RecordParts};
use raftkv_base::LeaseId;

use crate::call::OUTPUT_BYTES_TARGET;
use crate::encoding::{Output, PairView, nested_bytes, put_nested, put_prefix};
use crate::messages::etcdserverpb::ResponseHeader;
use crate::messages::mvccpb::KeyValue;
use crate::status::{CallError, Code};
use crate::step::{Context, HandlerStep, StepResult, WakeOn, wait};

/// gRPC's clients take no longer message, and etcd sends none.
pub(crate) const MESSAGE_BYTES_MAX: usize = i32::MAX as usize;
/// One step fills the output up to this size, or with one larger pair.
const STEP_BYTES_MAX: usize = 2 * OUTPUT_BYTES_TARGET;

pub(crate) fn too_large(bytes: usize) -> CallError {
    CallError::new(
        Code::ResourceExhausted,
        format!("grpc: trying to send message larger than max ({bytes} vs. {MESSAGE_BYTES_MAX})"),
    )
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

    #[inline(always)]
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

    /// Moves pairs to the output until it is full.
    fn write_some(&mut self, field: u32, out: &mut BytesMut) {
        while let Some(pair) = self.pairs.front() {
            let view = Measured::new(self.view(pair));
            if out.len() >= OUTPUT_BYTES_TARGET && out.len() + nested_bytes(field, view.length()) > STEP_BYTES_MAX {
                return;
            }
            Output(out).message(field, &view);
            self.pairs.pop_front();
        }
    }
}

/// A message whose pairs are not encoded yet. Add its fields in the order of their numbers.
#[derive(Default)]
pub(crate) struct ChunkedMessage {
    /// All fields but the pairs.
    encoded: Vec<u8>,
    lists: VecDeque<PairList>,
    pairs_bytes: usize,
    /// The part of `encoded` that is in the output.
    written_bytes: usize,
}

struct PairList {
    /// Its place in [`ChunkedMessage::encoded`].
    offset: usize,
    field: u32,
    pairs: Pairs,
}

impl ChunkedMessage {
    /// The header is the first field of each response.
    pub fn after(header: ResponseHeader) -> ChunkedMessage {
        let mut encoded = Vec::with_capacity(64);
        Append(&mut encoded).message(1, &header);
        ChunkedMessage { encoded, ..ChunkedMessage::default() }
    }

    fn bytes(&self) -> usize {
        self.encoded.len() + self.pairs_bytes
    }

    pub fn with_number(mut self, field: u32, number: u64) -> ChunkedMessage {
        Append(&mut self.encoded).number(field, number);
        self
    }

    pub fn with_pairs(mut self, field: u32, pairs: Pairs) -> ChunkedMessage {
        if pairs.len() > 0 {
            self.pairs_bytes += pairs.encoded_bytes;
            self.lists.push_back(PairList { offset: self.encoded.len(), field, pairs });
        }
        self
    }

    pub fn with_nested(mut self, field: u32, inner: ChunkedMessage) -> ChunkedMessage {
        put_nested(field, inner.bytes(), &mut Append(&mut self.encoded));
        for list in inner.lists {
            self.lists.push_back(PairList { offset: self.encoded.len() + list.offset, ..list });
        }
        self.encoded.extend_from_slice(&inner.encoded);
        self.pairs_bytes += inner.pairs_bytes;
        self
    }

    /// Adds a message that has only `inner`, as its field `choice`.
    pub fn with_oneof(mut self, field: u32, choice: u32, inner: ChunkedMessage) -> ChunkedMessage {
        put_nested(field, nested_bytes(choice, inner.bytes()), &mut Append(&mut self.encoded));
        self.with_nested(choice, inner)
    }

    /// Returns whether the message is complete.
    fn write_some(&mut self, out: &mut BytesMut) -> bool {
        let left_bytes = self.bytes() - self.written_bytes;
        out.reserve(left_bytes.min(STEP_BYTES_MAX.saturating_sub(out.len())));
        while let Some(list) = self.lists.front_mut() {
            out.extend_from_slice(&self.encoded[self.written_bytes..list.offset]);
            self.written_bytes = list.offset;
            let before = out.len();
            list.pairs.write_some(list.field, out);
            self.pairs_bytes -= out.len() - before;
            if list.pairs.len() > 0 {
                return false;
            }
            self.lists.pop_front();
        }
        out.extend_from_slice(&self.encoded[self.written_bytes..]);
        true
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
        let bytes = self.bytes();
        if bytes > MESSAGE_BYTES_MAX {
            return Err(too_large(bytes));
        }
        if cx.is_gateway() && bytes > STEP_BYTES_MAX {
            // The gateway may first wait for the memory of the whole text. Meanwhile the call must hold no copy of a value.
            put_prefix(bytes, 0, &mut cx.call.out);
            return wait(WakeOn::Turn, |cx| self.send_rest(cx, then));
        }
        put_prefix(bytes, bytes.min(STEP_BYTES_MAX), &mut cx.call.out);
        self.send_rest(cx, then)
    }

    fn send_rest(
        mut self,
        cx: &mut Context<'_>,
        then: impl FnOnce(&mut Context<'_>) -> StepResult + Send + 'static,
    ) -> StepResult {
        if self.write_some(&mut cx.call.out) { then(cx) } else { wait(WakeOn::Turn, |cx| self.send_rest(cx, then)) }
    }
}
