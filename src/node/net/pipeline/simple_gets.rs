//! The fast path for gets. It decodes the gets at the front of a connection's input, and encodes their replies, in one pass.
//!
//! A *simple get* reads one key, and is decoded directly from the input buffer. It needs no allocation, and no slot in
//! the connection's request queue. It stays in the input until it is confirmed. `Dispatcher::read_gets` then supplies the state.
//!
//! The connection's event loop runs this code. The code does no I/O and reads no clock.

use bytes::BytesMut;
use raftkv_api::access::Home;
use raftkv_api::{IfNotLeading, Record, Request, SIMPLE_BYTES_MAX, SimpleAction, SimpleRead, SimpleRequest};
use raftkv_interthread::reads::{CallerView, ReadSamples};
use raftkv_wire::input;
use raftkv_wire::protocol::Protocol;

use crate::RequestPipeline;
use crate::dispatcher::local_reads::BATCH_KEYS_MAX;
use crate::dispatcher::read_rounds::Confirmation;

/// The gets whose replies are in the output.
#[derive(Debug, Default)]
pub(crate) struct RepliedGets {
    pub count: usize,
    /// The total length of these gets in the input.
    input_bytes: usize,
}

/// Borrows parts of a pipeline in order to answer the pipeline's simple gets.
pub(crate) struct SimpleGets<'a> {
    codec: GetCodec<'a>,
    home: &'a Home,
    whole_key: &'a mut Vec<u8>,
}

/// Decodes gets from `input`, beginning with `first`. Writes their replies to `out`, until `out` contains
/// `bytes_target` bytes.
struct GetCodec<'a> {
    protocol: &'a mut dyn Protocol,
    input: &'a [u8],
    first: SimpleRequest<'a>,
    out: &'a mut BytesMut,
    bytes_target: usize,
}

impl RequestPipeline {
    /// Whether the connection has input, no earlier request is open, and the prefixes of the keys are known. Only then may gets bypass
    /// the request queue.
    #[inline]
    pub(crate) fn may_have_simple_gets(&self) -> bool {
        !self.input.bytes.is_empty() && self.requests.is_idle() && self.prefix_wait.is_none()
    }

    /// Prepares to answer the simple gets at the front of the input. Returns `None` if an earlier request is still
    /// open, or if the input does not begin with a simple get.
    #[inline(always)]
    pub(crate) fn simple_gets(&mut self) -> Option<SimpleGets<'_>> {
        if self.phase.is_closing() || self.has_script_in_doubt || !self.requests.is_idle() {
            return None;
        }
        let RequestPipeline { protocol, input, requests, limits, whole_key, .. } = self;
        let protocol = protocol.codec()?;
        let input = &input.bytes;
        let first = protocol.simple_get(input).filter(|first| matches!(first.action, SimpleAction::Get(_)))?;
        let bytes_target = limits.encoded_bytes_target.saturating_sub(requests.shared_output_bytes);
        let (out, user) = requests.output_and_user();
        let codec = GetCodec { protocol, input, first, out, bytes_target };
        Some(SimpleGets { codec, home: user.home(), whole_key })
    }

    /// Removes the answered gets from the input.
    #[inline]
    pub(crate) fn on_gets_replied(&mut self, gets: &RepliedGets) {
        self.has_unconfirmed_get = false;
        input::consume(&mut self.input.bytes, gets.input_bytes);
        self.decoded_requests += gets.count as u64;
    }
}

impl SimpleGets<'_> {
    /// The length of the first get in the input.
    #[inline(always)]
    pub fn first_bytes(&self) -> usize {
        self.codec.first.input_bytes
    }

    /// The first get, with the home of its user. `None`: the key does not fit that home.
    pub fn first_request(self) -> Option<(Request, IfNotLeading)> {
        let SimpleRequest { action, if_not_leading, .. } = self.codec.first;
        Some((self.home.enter_simple(action, self.whole_key).ok()?.to_request(), if_not_leading))
    }

    /// Answers as many gets of the first `confirmed_bytes` as fit one batch. Returns `None` if the first get must go through the
    /// request queue.
    #[inline(always)]
    pub fn reply(
        self,
        confirmed_bytes: usize,
        view: &CallerView<'_>,
        confirmation: &Confirmation,
        samples: &ReadSamples,
    ) -> Option<RepliedGets> {
        let SimpleGets { mut codec, home, whole_key } = self;
        codec.input = &codec.input[..confirmed_bytes.min(codec.input.len())];
        let is_sampled = samples.are_wanted();
        let is_plain = home.is_none() && !is_sampled;
        // The first arm checks nothing. The second arm checks the caller's rights. The third arm also adds the user's
        // key prefix (`home`), and offers each key to the sampler of reads while that sampler wants keys.
        match view.unguarded().filter(|_| is_plain) {
            Some(whole) => codec.reply(view, confirmation, |key| Some(whole.get(key))),
            None if is_plain => codec.reply(
                view,
                confirmation,
                #[inline(always)]
                |key| view.get(key),
            ),
            None => codec.reply(view, confirmation, |key| {
                let key = home.whole_key(key, whole_key);
                if is_sampled {
                    samples.offer(key);
                }
                view.get(key)
            }),
        }
    }
}

impl GetCodec<'_> {
    /// `find` looks up a key like [`CallerView::get`]. The compiler makes a separate loop for each closure, so a
    /// cluster without users pays for no check of rights.
    #[inline(always)]
    fn reply<'r>(
        self,
        view: &CallerView<'_>,
        confirmation: &Confirmation,
        mut find: impl FnMut(&[u8]) -> Option<Option<&'r Record>>,
    ) -> Option<RepliedGets> {
        let GetCodec { protocol, input, first, out, bytes_target } = self;
        let output_start = out.len();
        let revision = view.revision();
        let Confirmation::Given { leader, .. } = confirmation else { return None };
        let leader = leader.as_ref();
        let mut next = Some(first);
        let mut batch = RepliedGets::default();
        while let Some(SimpleRequest { action: SimpleAction::Get(key), if_not_leading, id, input_bytes }) = next
            && confirmation.covers_rule(if_not_leading)
            && batch.count < BATCH_KEYS_MAX
            && out.len() < bytes_target
            && let Some(record) = find(key)
            && record.is_none_or(|record| record.value().len() <= SIMPLE_BYTES_MAX)
        {
            protocol.reply_to_simple(id, &SimpleRead { record, revision, leader }, out);
            batch.count += 1;
            batch.input_bytes += input_bytes;
            if batch.count == 1 {
                // Reserve the output once, assuming that the other gets and replies are like the first. The buffer
                // would otherwise grow and move many times.
                let gets_ahead = (input.len() - input_bytes) / input_bytes;
                let free_bytes = bytes_target.saturating_sub(out.len());
                out.reserve(free_bytes.min(gets_ahead * (out.len() - output_start)));
            }
            next = protocol.simple_get(&input[batch.input_bytes..]);
        }
        (batch.count > 0).then_some(batch)
    }
}
