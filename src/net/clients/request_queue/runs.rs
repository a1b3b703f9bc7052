//! Joins consecutive writes into a run, which takes one slot, and splits the answer to the run again. Pure.
//!
//! A write joins the run in the last slot until that run is dispatched, so no write ever waits for a later one. Each write
//! still counts against the limit of its connection. `base::run` describes runs.
//!
//! Each write also counts against the limit of the node, except under [`Pacing::Strict`]. Those clients retry nothing, so a
//! bulk load must not get `busy`.

use bytes::BytesMut;
use raftkv_api::{Error, IfNotLeading, Operation, Outcome, RUN_WRITES_MAX, Reply, Request, SimpleWrite, WriteRun};
use raftkv_base::Step;
use raftkv_base::limits::RESP_MERGED_SETS_MAX;
use raftkv_wire::protocol::{Length, Pacing, Protocol, Rest};

use super::{RequestQueue, RequestState, Slot};
use crate::clients::admission::Admission;

impl RequestQueue {
    /// `admission` must have room. `writes_ahead` guesses how many such writes come next.
    #[inline]
    pub fn join_simple(
        &mut self,
        write: &SimpleWrite<'_>,
        if_not_leading: IfNotLeading,
        admission: &mut Admission,
        writes_ahead: impl Fn() -> usize,
    ) {
        let joined = self.try_join(if_not_leading, admission, (), |run, ()| {
            if run.len() == 1 {
                run.reserve(write.cost_bytes() * (writes_ahead() + 1).min(RUN_WRITES_MAX));
            }
            run.push_simple(write).then_some(()).ok_or(())
        });
        if joined.is_err() {
            let mut run = WriteRun::default();
            assert!(run.push_simple(write), "a simple request fits into an empty run");
            self.push_run(run, if_not_leading, admission);
        }
    }

    /// Like [`RequestQueue::join_simple`]. Returns the request if no run can hold it.
    pub fn join(
        &mut self,
        write: Request,
        if_not_leading: IfNotLeading,
        admission: &mut Admission,
    ) -> Result<(), Request> {
        self.try_join(if_not_leading, admission, write, WriteRun::push).or_else(|write| {
            let mut run = WriteRun::default();
            run.push(write).map(|()| self.push_run(run, if_not_leading, admission))
        })
    }

    /// Whether `request` is a put that counts as one request with the put before it. So large puts, and all puts while the
    /// cluster has an older member, count as they would in a run.
    pub(super) fn take_covered_put(&mut self, request: &Request) -> bool {
        let is_put = |request: &Request| matches!(request, Request::Write(Operation::Put { .. }));
        if self.pacing == Pacing::Eager || !is_put(request) {
            return false;
        }
        let last = self.slots.back().map(|slot| &slot.state);
        let is_covered =
            self.covered_puts > 0 && matches!(last, Some(RequestState::Waiting { request, .. }) if is_put(request));
        self.covered_puts = if is_covered { self.covered_puts } else { RESP_MERGED_SETS_MAX } - 1;
        is_covered
    }

    /// Frees the memory that the last run has reserved in vain.
    pub fn fit_last_run(&mut self) {
        if let Some(Slot { state: RequestState::Waiting { request: Request::Run(run), .. }, .. }) =
            self.slots.back_mut()
        {
            run.release_unused();
        }
    }

    /// Lets `push` add `write` to the run in the last slot. Returns `write` if there is no such run, or if `push` declines.
    #[inline(always)]
    fn try_join<W>(
        &mut self,
        if_not_leading: IfNotLeading,
        admission: &mut Admission,
        write: W,
        push: impl FnOnce(&mut WriteRun, W) -> Result<(), W>,
    ) -> Result<(), W> {
        let Some(Slot { state, joined: joined @ 1.., admitted, .. }) = self.slots.back_mut() else { return Err(write) };
        let RequestState::Waiting { request: Request::Run(run), if_not_leading: of_run } = state else {
            return Err(write);
        };
        if *of_run != if_not_leading {
            return Err(write);
        }
        let bytes_before = run.cost_bytes();
        push(run, write)?;
        self.held_bytes += run.cost_bytes() - bytes_before;
        self.requests += 1;
        if self.pacing == Pacing::Eager || (*joined as usize).is_multiple_of(RESP_MERGED_SETS_MAX) {
            admission.take();
            *admitted += 1;
        }
        *joined += 1;
        Ok(())
    }

    fn push_run(&mut self, run: WriteRun, if_not_leading: IfNotLeading, admission: &mut Admission) {
        admission.take();
        Step::Decoded.pass(format_args!("a run that begins with {} bytes", run.cost_bytes()));
        self.fit_last_run();
        let request = Request::Run(Box::new(run));
        self.held_bytes += request.describe().memory_bytes();
        let state = RequestState::Waiting { request, if_not_leading };
        self.slots.push_back(Slot { state, length: Length::Whole, is_in_flight: false, joined: 1, admitted: 1 });
        self.requests += 1;
    }
}

/// Gives the protocol one answer for each of the `writes` of a run. Takes the results out of `reply`.
pub(super) fn answer_each(writes: u32, reply: &mut Reply, protocol: &mut dyn Protocol, out: &mut BytesMut) -> Rest {
    let mut results = Vec::new().into_iter();
    match &mut reply.result {
        Ok(Outcome::Run(all)) if all.len() == writes as usize => results = std::mem::take(all).into_iter(),
        Ok(_) => reply.result = Err(Error::unexpected_answer()),
        // The error holds for each write.
        Err(_) => {}
    }
    for _ in 0..writes {
        if let Some(result) = results.next() {
            reply.result = result;
        }
        if let rest @ (Rest::Close | Rest::Part { .. }) = protocol.answer(reply, out) {
            return rest;
        }
    }
    Rest::Nothing
}
