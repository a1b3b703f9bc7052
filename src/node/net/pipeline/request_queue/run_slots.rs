//! Gives a run of consecutive writes one slot. Pure. The dispatcher's `runs` joins the writes, and splits the answer.
//!
//! A write joins the run in the last slot until that run is dispatched, so no write ever waits for a later one. Each write
//! still counts against the limit of its connection.
//!
//! Each write also counts against the limit of the node, except under [`Pacing::Strict`]. Those clients retry nothing, so a
//! bulk load must not get `busy`.

use bytes::BytesMut;
use raftkv_api::protobuf::BorrowedWrite;
use raftkv_api::{IfNotLeading, Operation, Reply, Request, WriteRun};
use raftkv_base::Step;
use raftkv_wire::protocol::{AnswerLength, AnswerRemainder, Pacing, Protocol};

use super::{RequestState, Slot};
use crate::dispatcher::runs;
use crate::dispatcher::runs::Joined;
use crate::limits::RESP_MERGED_SETS_MAX;
use crate::{Admission, RequestQueue};

impl RequestQueue {
    /// `admission` must have room. `writes_ahead` guesses how many such writes come next.
    #[inline]
    pub fn join_simple(
        &mut self,
        write: &impl BorrowedWrite,
        if_not_leading: IfNotLeading,
        admission: &mut Admission,
        writes_ahead: impl Fn() -> usize,
    ) {
        let joined = runs::join_simple(self.open_run(if_not_leading), write, writes_ahead);
        self.count_joined(joined, if_not_leading, admission);
    }

    /// Like [`RequestQueue::join_simple`]. Returns the request if no run can hold it.
    #[inline]
    pub fn join(
        &mut self,
        write: Request,
        if_not_leading: IfNotLeading,
        admission: &mut Admission,
    ) -> Result<(), Request> {
        let joined = runs::join(self.open_run(if_not_leading), write)?;
        self.count_joined(joined, if_not_leading, admission);
        Ok(())
    }

    /// Whether `request` is a put that counts as one request with the put before it. So large puts, and all puts while the
    /// cluster has an older member, count as they would in a run.
    pub(super) fn shares_admission_with_last_put(&mut self, request: &Request) -> bool {
        let is_put = |request: &Request| matches!(request, Request::Write(Operation::Put { .. }));
        if self.pacing == Pacing::Eager || !is_put(request) {
            return false;
        }
        let last = self.slots.back().map(|slot| &slot.state);
        let is_free =
            self.free_puts_left > 0 && matches!(last, Some(RequestState::Waiting { request, .. }) if is_put(request));
        self.free_puts_left = if is_free { self.free_puts_left - 1 } else { RESP_MERGED_SETS_MAX - 1 };
        is_free
    }

    /// Frees the memory that the last run has reserved in vain.
    pub fn fit_last_run(&mut self) {
        if let Some(Slot { state: RequestState::Waiting { request: Request::Run(run), .. }, .. }) =
            self.slots.back_mut()
        {
            run.release_unused();
        }
    }

    /// The run in the last slot, if a write with this mode may still join it.
    #[inline(always)]
    fn open_run(&mut self, mode: IfNotLeading) -> Option<&mut WriteRun> {
        let Slot { state, run_writes: 1.., .. } = self.slots.back_mut()? else { return None };
        let RequestState::Waiting { request: Request::Run(run), if_not_leading } = state else { return None };
        (*if_not_leading == mode).then_some(run)
    }

    #[inline(always)]
    fn count_joined(&mut self, run: Joined, if_not_leading: IfNotLeading, admission: &mut Admission) {
        match run {
            Joined::Open { added_bytes } => self.held_bytes += added_bytes,
            Joined::New(run) => return self.push_run(run, if_not_leading, admission),
        }
        let Slot { run_writes, admitted, .. } = self.slots.back_mut().expect("the open run has the last slot");
        self.requests += 1;
        if self.pacing == Pacing::Eager || (*run_writes as usize).is_multiple_of(RESP_MERGED_SETS_MAX) {
            admission.take();
            *admitted += 1;
        }
        *run_writes += 1;
    }

    fn push_run(&mut self, run: Box<WriteRun>, if_not_leading: IfNotLeading, admission: &mut Admission) {
        admission.take();
        Step::Decoded.pass(format_args!("a run that begins with {} bytes", run.cost_bytes()));
        self.fit_last_run();
        let request = Request::Run(run);
        self.held_bytes += request.describe().memory_bytes();
        let state = RequestState::Waiting { request, if_not_leading };
        self.slots.push_back(Slot {
            state,
            length: AnswerLength::Whole,
            has_parts_in_flight: false,
            run_writes: 1,
            admitted: 1,
        });
        self.requests += 1;
    }
}

/// Gives the protocol one answer for each of the `writes` of a run. Takes the results out of `reply`.
pub(super) fn answer_each(
    writes: u32,
    reply: &mut Reply,
    protocol: &mut dyn Protocol,
    out: &mut BytesMut,
) -> AnswerRemainder {
    let mut results = runs::split(&mut reply.result, writes as usize).unwrap_or_default().into_iter();
    for _ in 0..writes {
        if let Some(result) = results.next() {
            reply.result = result;
        }
        if let rest @ (AnswerRemainder::Close | AnswerRemainder::Part { .. }) = protocol.answer(reply, out) {
            return rest;
        }
    }
    AnswerRemainder::Nothing
}
