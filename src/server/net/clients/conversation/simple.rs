//! Takes the simple requests at the front of the input in batches (`base::simple`). Pure.
//!
//! Writes join a run. Reads need no slot at all if no earlier request is open. They take these steps:
//!
//! 1. [`Conversation::answer_reads`] writes their answers into the output, under one lock. The input stays.
//! 2. The caller confirms the lease, once, with a new sample of the clock.
//! 3. [`Conversation::keep_reads`] takes the requests off the input. Without a lease, [`Conversation::withdraw_reads`] takes
//!    the answers off the output, and the requests then go the general way.

use bytes::Buf;
use raftkv_base::api::{IfNotLeading, Request};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::{SIMPLE_BYTES_MAX, SimpleAction, SimpleRead, SimpleRequest};

use super::Conversation;
use crate::net::clients::admission::Admission;
use crate::net::limits::Memory;
use crate::reads::{AppliedState, Served, Unconfirmed};

/// Most reads under one lock. Consensus can't apply entries meanwhile.
const READS_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct AnsweredReads {
    count: usize,
    input_bytes: usize,
    /// The length of the output before the answers.
    output_start: usize,
}

impl Conversation {
    /// Answers the simple reads at the front of the input, if this node has published a lease. After `Some`, the caller must
    /// keep or withdraw the reads before it uses the conversation again.
    pub fn answer_reads(&mut self, served: &Served, admission: &Admission) -> Option<Unconfirmed<()>> {
        let is_next = self.ending.is_none() && self.requests.is_idle();
        if !is_next || !admission.has_room() || admission.memory() != Memory::Free {
            return None;
        }
        let Conversation { protocol, input, requests, limits, .. } = self;
        let first = protocol.simple(input).filter(|first| matches!(first.action, SimpleAction::Get(_)))?;
        let out = requests.output();
        let mut reads = AnsweredReads { count: 0, input_bytes: 0, output_start: out.len() };
        let unconfirmed = served.read(|AppliedState { store, me }| {
            let (view, mut next) = (store.view(), Some(first));
            while let Some(SimpleRequest { action: SimpleAction::Get(key), id, input_bytes, .. }) = next
                && reads.count < READS_MAX
                && out.len() < limits.encoded_bytes_target
                && let record = view.get(key)
                && record.is_none_or(|record| record.value().len() <= SIMPLE_BYTES_MAX)
            {
                protocol.answer_simple(id, &SimpleRead { record, revision: view.revision(), leader: me.as_ref() }, out);
                reads.count += 1;
                reads.input_bytes += input_bytes;
                if reads.count == 1 {
                    // The next requests and answers are probably like the first. The output would otherwise move many times.
                    let reads_ahead = (input.len() - input_bytes) / input_bytes;
                    let room_bytes = limits.encoded_bytes_target.saturating_sub(out.len());
                    out.reserve(room_bytes.min(reads_ahead * (out.len() - reads.output_start)));
                }
                next = protocol.simple(&input[reads.input_bytes..]);
            }
        })?;
        self.unconfirmed = (reads.count > 0).then_some(reads);
        self.unconfirmed.as_ref().map(|_| unconfirmed)
    }

    /// The lease has covered the reads. Returns their number.
    pub fn keep_reads(&mut self) -> usize {
        let reads = self.unconfirmed.take().expect("answer_reads has answered some");
        self.input.advance(reads.input_bytes);
        self.units += reads.count as u64;
        reads.count
    }

    /// The lease has ended too early, so the answers may be out of date.
    pub fn withdraw_reads(&mut self) {
        if !holds(Guard::UnconfirmedReadsWithdrawn) {
            self.keep_reads();
            return;
        }
        let reads = self.unconfirmed.take().expect("answer_reads has answered some");
        self.requests.output().truncate(reads.output_start);
    }

    /// Joins the simple writes at the front of the input into runs. Returns whether there were any.
    pub(super) fn join_simple_writes(&mut self, admission: &mut Admission) -> bool {
        let mut rest = &self.input[..];
        while admission.has_room()
            && self.requests.has_room_for_request()
            && let Some(SimpleRequest { action: SimpleAction::Write(write), if_not_leading, id, input_bytes }) =
                self.protocol.simple(rest)
        {
            rest = &rest[input_bytes..];
            self.protocol.open_simple(id);
            self.requests.join_simple(&write, if_not_leading, admission, || rest.len() / input_bytes);
            self.units += 1;
        }
        let taken_bytes = self.input.len() - rest.len();
        if taken_bytes > 0 {
            self.input.advance(taken_bytes);
            self.requests.fit_last_run();
        }
        taken_bytes > 0
    }

    /// Joins any other small write into a run. Returns the request if it needs a slot of its own.
    pub(super) fn try_join(
        &mut self,
        request: Request,
        if_not_leading: IfNotLeading,
        admission: &mut Admission,
    ) -> Result<(), Request> {
        let is_small_write = request.is_write() && request.describe().memory_bytes() <= SIMPLE_BYTES_MAX;
        if !self.joins_writes || !is_small_write || !admission.has_room() {
            return Err(request);
        }
        self.requests.join(request, if_not_leading, admission)
    }
}
