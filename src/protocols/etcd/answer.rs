//! Builds the responses of etcd's API that may hold many key-value pairs, and writes them in pieces. Runs on an event
//! loop of the HTTP port.
//!
//! A message of gRPC begins with its length, so a read must find all its pairs before it can send the first byte.
//! Encoding them all at once could take gigabytes. So [`Pairs`] holds only a reference to each stored record, and adds
//! up the encoded length. [`ChunkedMessage`] then copies the values into the output as fast as the client reads them,
//! and decompresses each value just before it is copied.
//!
//! The references keep old records alive. So a message parks its pairs while it waits for its client (`list_memory`).

use std::collections::VecDeque;

use bytes::BytesMut;
use raftkv_api::access::Home;
use raftkv_api::protobuf::fields::{Append, Fields, Measured, Message};
use raftkv_api::{Record, RecordParts};
use raftkv_base::LeaseId;
use raftkv_interthread::memory_shares::SMALL_REPLY_BYTES;
use raftkv_interthread::open_lists::ListPart;
use raftkv_kv::{DeltaChain, RevisionError};

use crate::call::{ClientLibrary, OUTPUT_BYTES_TARGET};
use crate::encoding::{Output, PairView, nested_bytes, put_nested, put_prefix};
use crate::list_memory::park;
use crate::messages::etcdserverpb::ResponseHeader;
use crate::messages::mvccpb::KeyValue;
use crate::padding::PaddedRest;
use crate::status::{CallError, Code};
use crate::step::{Context, HandlerStep, StepResult, WakeOn, wait};

/// The longest message that gRPC's clients accept. etcd has the same limit.
pub(crate) const MESSAGE_BYTES_MAX: usize = i32::MAX as usize;
/// One step of the call fills the output up to this size. Only a single large pair can exceed it.
const STEP_BYTES_MAX: usize = 2 * OUTPUT_BYTES_TARGET;
/// The memory of a record beside its key and value.
const RECORD_OVERHEAD_BYTES: usize = 48;

/// How far one step fills the output. Below `bytes_target`, it adds a pair of any size.
#[derive(Clone, Copy, PartialEq, Eq)]
struct StepSize {
    bytes_target: usize,
    bytes_max: usize,
}

const FULL_STEP: StepSize = StepSize { bytes_target: OUTPUT_BYTES_TARGET, bytes_max: STEP_BYTES_MAX };
/// While the port is short of memory, a list goes on only with small pairs.
const SHORT_STEP: StepSize = StepSize { bytes_target: 0, bytes_max: SMALL_REPLY_BYTES };

pub(crate) fn too_large(bytes: usize) -> CallError {
    CallError::new(
        Code::ResourceExhausted,
        format!("grpc: trying to send message larger than max ({bytes} vs. {MESSAGE_BYTES_MAX})"),
    )
}

/// One version of a key, with its lease. It stays valid after the lock of the state is released.
pub(crate) struct LeasedRecord {
    pub record: Record,
    pub lease: LeaseId,
}

impl LeasedRecord {
    pub fn record_bytes(&self) -> usize {
        self.record.key().len() + self.record.value().len() + RECORD_OVERHEAD_BYTES
    }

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

/// The key-value pairs of one repeated field, such as the `kvs` of a `RangeResponse`.
#[derive(Default)]
pub(crate) struct Pairs {
    pub content: PairContent,
    /// The length of the user's key prefix (the *home*). Each key begins with that prefix, and the response omits it.
    home_bytes: usize,
    pairs: VecDeque<LeasedRecord>,
    /// The values that are still compressed, in the order of `pairs`. Each entry also holds a record. The key of that
    /// record shows which pair the value belongs to.
    compressed: VecDeque<(Record, DeltaChain)>,
    encoded_bytes: usize,
    /// The size of the values that the response omits. The references keep them alive too. This sum never falls.
    omitted_bytes: usize,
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

    /// An upper estimate of the memory that the pairs refer to. A compressed value refers to buffers and to a newer
    /// record, whose sizes are unknown.
    pub fn record_bytes_max(&self) -> usize {
        if !self.compressed.is_empty() {
            return usize::MAX;
        }
        self.encoded_bytes + self.omitted_bytes + self.len() * (self.home_bytes + RECORD_OVERHEAD_BYTES)
    }

    /// Takes pairs without counting them. Only [`Pairs::free_some`] may follow.
    pub fn add_for_freeing(&mut self, pairs: impl Iterator<Item = LeasedRecord>) {
        self.pairs.extend(pairs);
    }

    /// See [`ListPart::free_some`].
    pub fn free_some(&mut self, count: &mut usize) {
        let freed = self.len().min(*count);
        *count -= freed;
        self.pairs.truncate(self.len() - freed);
        self.compressed.truncate(self.len());
    }

    #[inline(always)]
    fn count(&mut self, pair: &LeasedRecord) {
        self.encoded_bytes += self.view(pair).field_bytes();
        if self.content == PairContent::WithoutValue {
            self.omitted_bytes += pair.record.value().len();
        }
    }

    pub fn push_back(&mut self, pair: LeasedRecord) {
        self.count(&pair);
        self.pairs.push_back(pair);
    }

    /// Appends a `pair` whose value is compressed in `chain`. `value_bytes` is the length after decompression.
    pub fn push_compressed(&mut self, pair: LeasedRecord, value_bytes: usize, chain: DeltaChain) {
        self.encoded_bytes += self.view(&pair).field_bytes_with_value(value_bytes);
        self.compressed.push_back((pair.record.clone(), chain));
        self.pairs.push_back(pair);
    }

    /// Decompresses the value of the first pair, if it is compressed.
    #[cold]
    fn decompress_front(&mut self) -> Result<(), RevisionError> {
        if let (Some(pair), Some((record, chain))) = (self.pairs.front_mut(), self.compressed.front())
            && pair.record.key() == record.key()
        {
            pair.record = chain.decompress()?;
            self.compressed.pop_front();
        }
        Ok(())
    }

    pub fn push_front(&mut self, pair: LeasedRecord) {
        self.count(&pair);
        self.pairs.push_front(pair);
    }

    pub fn pop_front(&mut self) -> Option<LeasedRecord> {
        assert!(self.compressed.is_empty(), "only the pairs of a ranking are taken back");
        let pair = self.pairs.pop_front()?;
        self.encoded_bytes -= self.view(&pair).field_bytes();
        Some(pair)
    }

    /// Encodes pairs into `out` until it is full, or until no pair is left.
    fn write_some(&mut self, field: u32, step: StepSize, out: &mut BytesMut) -> Result<(), RevisionError> {
        loop {
            if !self.compressed.is_empty() {
                if out.len() >= step.bytes_target {
                    return Ok(());
                }
                self.decompress_front()?;
            }
            let Some(pair) = self.pairs.front() else { return Ok(()) };
            let view = Measured::new(self.view(pair));
            if out.len() >= step.bytes_target && out.len() + nested_bytes(field, view.length()) > step.bytes_max {
                return Ok(());
            }
            Output(out).message(field, &view);
            self.pairs.pop_front();
        }
    }
}

/// A protobuf message whose pairs are not encoded yet. Add its fields in the order of their numbers.
#[derive(Default)]
pub(crate) struct ChunkedMessage {
    /// The encoding of all fields except the pairs.
    encoded: Vec<u8>,
    lists: UnsentPairs,
    /// The encoded length of these lists.
    pairs_bytes: usize,
    /// The number of bytes of `encoded` that have gone into the output.
    written_bytes: usize,
    kind: ResponseKind,
}

/// Decides how a call fails if it can't complete its message.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ResponseKind {
    /// The client should repeat the call. See `padding`.
    UnaryRead,
    /// The client must not repeat the call.
    AfterWrite,
    #[default]
    Other,
}

impl ResponseKind {
    fn adapt(self, status: CallError) -> CallError {
        if self == ResponseKind::AfterWrite { status.after_write() } else { status }
    }
}

/// The lists of pairs that are not written yet.
#[derive(Default)]
pub(crate) struct UnsentPairs(VecDeque<PairList>);

impl ListPart for UnsentPairs {
    fn kept_bytes_max(&self) -> usize {
        let bytes_of =
            |pairs: &Pairs| pairs.record_bytes_max().saturating_add(pairs.pairs.capacity() * size_of::<LeasedRecord>());
        self.0.iter().map(|list| bytes_of(&list.pairs)).fold(0, usize::saturating_add)
    }

    fn free_some(&mut self, count: &mut usize) {
        self.0.iter_mut().for_each(|list| list.pairs.free_some(count));
    }
}

struct PairList {
    /// The list belongs at this offset of [`ChunkedMessage::encoded`].
    offset: usize,
    field: u32,
    pairs: Pairs,
}

impl ChunkedMessage {
    /// Begins a response. The header is field 1 of every response.
    pub fn with_header(header: ResponseHeader) -> ChunkedMessage {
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
            self.lists.0.push_back(PairList { offset: self.encoded.len(), field, pairs });
        }
        self
    }

    pub fn with_nested(mut self, field: u32, inner: ChunkedMessage) -> ChunkedMessage {
        put_nested(field, inner.bytes(), &mut Append(&mut self.encoded));
        for list in inner.lists.0 {
            self.lists.0.push_back(PairList { offset: self.encoded.len() + list.offset, ..list });
        }
        self.encoded.extend_from_slice(&inner.encoded);
        self.pairs_bytes += inner.pairs_bytes;
        self
    }

    /// Adds a nested message that consists of one `oneof`. `choice` is the number of the chosen field, and `inner` is
    /// its value.
    pub fn with_oneof(mut self, field: u32, choice: u32, inner: ChunkedMessage) -> ChunkedMessage {
        put_nested(field, nested_bytes(choice, inner.bytes()), &mut Append(&mut self.encoded));
        self.with_nested(choice, inner)
    }

    /// Writes the next piece of the message. Returns whether the message is complete.
    fn write_some(&mut self, step: StepSize, out: &mut BytesMut) -> Result<bool, RevisionError> {
        let left_bytes = self.bytes() - self.written_bytes;
        // A short step may write nothing. The empty buffers of many waiting lists would fill the awaited memory.
        if step == FULL_STEP {
            out.reserve(left_bytes.min(step.bytes_max.saturating_sub(out.len())));
        }
        while let Some(list) = self.lists.0.front_mut() {
            out.extend_from_slice(&self.encoded[self.written_bytes..list.offset]);
            self.written_bytes = list.offset;
            let before = out.len();
            list.pairs.write_some(list.field, step, out)?;
            self.pairs_bytes -= out.len() - before;
            list.pairs.encoded_bytes -= out.len() - before;
            if list.pairs.len() > 0 {
                return Ok(false);
            }
            self.lists.0.pop_front();
        }
        out.extend_from_slice(&self.encoded[self.written_bytes..]);
        Ok(true)
    }

    /// Sends the message, and ends the call.
    pub fn finish(self, cx: &mut Context<'_>) -> StepResult {
        self.send(cx, |_| Ok(HandlerStep::Done))
    }

    pub fn finish_as(self, kind: ResponseKind, cx: &mut Context<'_>) -> StepResult {
        ChunkedMessage { kind, ..self }.finish(cx)
    }

    /// Sends the message, over several turns of the loop if it is large, and then calls `then`.
    pub fn send(
        self,
        cx: &mut Context<'_>,
        then: impl FnOnce(&mut Context<'_>) -> StepResult + Send + 'static,
    ) -> StepResult {
        let bytes = self.bytes();
        if bytes > MESSAGE_BYTES_MAX {
            return Err(self.kind.adapt(too_large(bytes)));
        }
        if (cx.is_gateway() && bytes > STEP_BYTES_MAX) || !cx.has_memory_for(bytes) {
            // Write only the length for now. The gateway reads it, and may then wait until there is memory for the
            // whole JSON text. The call must not copy values before that wait, because the copies would use up the
            // awaited memory.
            put_prefix(bytes, 0, &mut cx.call.out);
            return self.await_client(WakeOn::NextTurn, cx, then);
        }
        put_prefix(bytes, bytes.min(STEP_BYTES_MAX), &mut cx.call.out);
        self.send_rest(cx, then)
    }

    fn send_rest(
        mut self,
        cx: &mut Context<'_>,
        then: impl FnOnce(&mut Context<'_>) -> StepResult + Send + 'static,
    ) -> StepResult {
        let pairs_bytes = self.pairs_bytes;
        let step = if cx.has_memory_for(pairs_bytes) { FULL_STEP } else { SHORT_STEP };
        match self.write_some(step, &mut cx.call.out) {
            Ok(true) => then(cx),
            Ok(false) if self.pairs_bytes == pairs_bytes => self.await_client(WakeOn::Pause, cx, then),
            Ok(false) => self.await_client(WakeOn::NextTurn, cx, then),
            Err(error) => Err(self.kind.adapt(error.into())),
        }
    }

    fn await_client(
        mut self,
        until: WakeOn,
        cx: &mut Context<'_>,
        then: impl FnOnce(&mut Context<'_>) -> StepResult + Send + 'static,
    ) -> StepResult {
        let gaps = Vec::from_iter(self.lists.0.iter().map(|list| (list.offset, list.pairs.encoded_bytes)));
        let parked = park(std::mem::take(&mut self.lists), cx);
        wait(until, move |cx| match parked.take(cx) {
            Ok(lists) => ChunkedMessage { lists, ..self }.send_rest(cx, then),
            Err(status) if self.kind == ResponseKind::UnaryRead && cx.call.options.library == ClientLibrary::Go => {
                self.padded_rest(&gaps).send_and_fail(status, cx)
            }
            Err(status) => Err(self.kind.adapt(status)),
        })
    }

    /// `gaps` has the offset and the encoded length of each lost list.
    fn padded_rest(&self, gaps: &[(usize, usize)]) -> PaddedRest {
        let mut rest = PaddedRest::default();
        let mut start = self.written_bytes;
        for &(offset, bytes) in gaps {
            rest.push_encoded(&self.encoded[start..offset]);
            rest.push_padding(bytes);
            start = offset;
        }
        rest.push_encoded(&self.encoded[start..]);
        rest
    }
}

#[cfg(test)]
mod tests {
    use raftkv_api::Operation;
    use raftkv_base::limits::LEAN_STORAGE_LEVEL;
    use raftkv_kv::{CompressionPolicy, HistoryCompressor, Store};

    use super::*;
    use crate::call::Dialect;
    use crate::messages::etcdserverpb::RangeRequest;
    use crate::messages::etcdserverpb::range_request::{SortOrder, SortTarget};
    use crate::range::read::RangeRead;
    use crate::state::SlicedRead;

    /// The message, and the memory that the call has gathered for it.
    fn answer(store: &Store, asked: &RangeRequest) -> (BytesMut, usize) {
        let mut read = RangeRead::new(asked, Dialect::Grpc, &Home::default()).unwrap();
        while !read.read_some(store.view(), &mut 0).unwrap() {}
        let gathered_bytes = read.gathered_bytes();
        let mut message = read.into_response(ResponseHeader::default());
        let announced_bytes = message.bytes();
        let (mut whole, mut out) = (BytesMut::new(), BytesMut::new());
        while !message.write_some(FULL_STEP, &mut out).unwrap() {
            whole.unsplit(out.split());
        }
        whole.unsplit(out);
        assert_eq!(whole.len(), announced_bytes);
        (whole, gathered_bytes)
    }

    #[test]
    fn a_range_of_compressed_versions_has_the_same_answer_and_gathers_no_values() {
        let mut store = Store::new();
        store.on_level(LEAN_STORAGE_LEVEL);
        for number in 0..150_u8 {
            let value = vec![number.wrapping_mul(37); if number % 7 == 0 { 10 } else { 16_000 }];
            store.apply(&Operation::Put { key: vec![b'k', number % 50].into(), value: value.into() }.into());
        }
        let all = RangeRequest { key: "k".into(), range_end: "l".into(), revision: 60, ..RangeRequest::default() };
        let mut requests = vec![all.clone()];
        for target in [SortTarget::Key, SortTarget::Mod, SortTarget::Value] {
            for keys_only in [false, true] {
                let (sort_target, sort_order) = (target as i32, SortOrder::Descend as i32);
                requests.push(RangeRequest { sort_target, sort_order, keys_only, limit: 20, ..all.clone() });
            }
        }
        let expected = Vec::from_iter(requests.iter().map(|asked| answer(&store, asked).0));
        let mut compressor = HistoryCompressor::new(CompressionPolicy::default());
        while let Some(batch) = compressor.step(store.view(), u64::MAX) {
            store.take_compressed(batch);
        }
        for (asked, expected) in requests.iter().zip(&expected) {
            assert!(answer(&store, asked).0 == expected, "{asked:?}");
        }
        assert!(answer(&store, &all).1 < expected[0].len() / 20);
    }
}
