//! Decodes the simple gets at the front of the input, and encodes their answers, in one pass and without slots. Pure.
//!
//! The dispatcher supplies the state, and checks the lease afterwards. Until then, the gets stay in the input, and their answers must
//! not leave the output.

use bytes::BytesMut;
use raftkv_api::access::Home;
use raftkv_api::{Record, SIMPLE_BYTES_MAX, SimpleAction, SimpleRead, SimpleRequest};
use raftkv_interthread::reads::{CallerView, ReadSamples};
use raftkv_wire::input;
use raftkv_wire::protocol::Protocol;

use crate::RequestPipeline;
use crate::dispatcher::local_reads::BATCH_KEYS_MAX;

/// The gets whose answers are in the output.
#[derive(Debug, Default)]
pub struct AnsweredGets {
    pub count: usize,
    input_bytes: usize,
}

/// The simple gets at the front of the input.
pub struct SimpleGets<'a> {
    codec: GetCodec<'a>,
    home: &'a Home,
    whole_key: &'a mut Vec<u8>,
    unconfirmed_from: &'a mut Option<usize>,
}

struct GetCodec<'a> {
    protocol: &'a mut dyn Protocol,
    input: &'a [u8],
    first: SimpleRequest<'a>,
    out: &'a mut BytesMut,
    bytes_target: usize,
}

impl RequestPipeline {
    /// Whether the oldest open request is still in the input.
    #[inline]
    pub(crate) fn may_have_simple_gets(&self) -> bool {
        !self.input.is_empty() && self.requests.is_idle()
    }

    /// `None`: the oldest open request is no simple get in the input.
    #[inline(always)]
    pub(crate) fn simple_gets(&mut self) -> Option<SimpleGets<'_>> {
        if self.phase.is_closing() || !self.requests.is_idle() {
            return None;
        }
        let RequestPipeline { protocol, input, requests, limits, whole_key, unconfirmed_from, .. } = self;
        let first = protocol.simple_get(input).filter(|first| matches!(first.action, SimpleAction::Get(_)))?;
        let (out, user) = requests.output_and_user();
        let codec =
            GetCodec { protocol: &mut **protocol, input, first, out, bytes_target: limits.encoded_bytes_target };
        Some(SimpleGets { codec, home: user.home(), whole_key, unconfirmed_from })
    }

    /// The answers may leave. Takes their gets off the input.
    #[inline]
    pub(crate) fn confirm_gets(&mut self, gets: &AnsweredGets) {
        self.unconfirmed_from = None;
        input::consume(&mut self.input, gets.input_bytes);
        self.decoded_requests += gets.count as u64;
    }

    /// The answers may be out of date. Their gets will get slots like other requests.
    pub(crate) fn withdraw_gets(&mut self) {
        if let Some(start) = self.unconfirmed_from.take() {
            self.requests.output().truncate(start);
        }
    }
}

impl SimpleGets<'_> {
    /// Answers as many gets as fit one batch. `None`: the first get needs a slot.
    #[inline(always)]
    pub fn answer(self, view: &CallerView<'_>, samples: &ReadSamples) -> Option<AnsweredGets> {
        let SimpleGets { codec, home, whole_key, unconfirmed_from } = self;
        let output_start = codec.out.len();
        let is_sampled = samples.are_wanted();
        let is_plain = home.is_none() && !is_sampled;
        let answered = match view.unguarded().filter(|_| is_plain) {
            Some(whole) => codec.answer(view, |key| Some(whole.get(key))),
            None if is_plain => codec.answer(
                view,
                #[inline(always)]
                |key| view.get(key),
            ),
            None => codec.answer(view, |key| {
                let key = home.whole_key(key, whole_key);
                if is_sampled {
                    samples.offer(key);
                }
                view.get(key)
            }),
        }?;
        *unconfirmed_from = Some(output_start);
        Some(answered)
    }
}

impl GetCodec<'_> {
    /// `find` is like [`CallerView::get`]. Each closure gets its own loop, so a cluster without users pays for no check.
    #[inline(always)]
    fn answer<'r>(
        self,
        view: &CallerView<'_>,
        mut find: impl FnMut(&[u8]) -> Option<Option<&'r Record>>,
    ) -> Option<AnsweredGets> {
        let GetCodec { protocol, input, first, out, bytes_target } = self;
        let output_start = out.len();
        let revision = view.revision();
        let leader = view.leader;
        let mut next = Some(first);
        let mut batch = AnsweredGets::default();
        while let Some(SimpleRequest { action: SimpleAction::Get(key), id, input_bytes, .. }) = next
            && batch.count < BATCH_KEYS_MAX
            && out.len() < bytes_target
            && let Some(record) = find(key)
            && record.is_none_or(|record| record.value().len() <= SIMPLE_BYTES_MAX)
        {
            protocol.answer_simple(id, &SimpleRead { record, revision, leader }, out);
            batch.count += 1;
            batch.input_bytes += input_bytes;
            if batch.count == 1 {
                // The next requests and answers are probably like the first. The output would otherwise move many times.
                let gets_ahead = (input.len() - input_bytes) / input_bytes;
                let free_bytes = bytes_target.saturating_sub(out.len());
                out.reserve(free_bytes.min(gets_ahead * (out.len() - output_start)));
            }
            next = protocol.simple_get(&input[batch.input_bytes..]);
        }
        (batch.count > 0).then_some(batch)
    }
}
