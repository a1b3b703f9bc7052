//! Lets the keep-alives of a gRPC stream overtake a keep-alive that is blocked. Runs on an event loop of the HTTP port.
//!
//! A stream sends its keep-alives in batches, and responds in their order. But the first keep-alive of a lease needs a write.
//! Go's client renews all its leases on one stream, so that write could cost it all of them while the disks stall.
//!
//! | batch | event | next state |
//! |---|---|---|
//! | in order | a sweep finds it older than [`BLOCKED_AFTER`] | due |
//! | due | the call adds the client's new keep-alives to the batch | overtaking |
//! | overtaking | a keep-alive has its result | overtaking; the call responds at once, and the response names its lease |
//! | overtaking | the next sweep | due |
//! | any | all keep-alives have their answers | the batch ends |
//!
//! Only sweeps add keep-alives. So the batch ends soon after the disks work again, however busy the stream is.

use std::collections::BTreeSet;
use std::time::Duration;

use raftkv_api::ErrorCode;
use raftkv_base::{Moment, lowered};

use super::{PendingRequests, Resumption, SentRequest};
use crate::call::OUTPUT_BYTES_TARGET;
use crate::host::CallHost;
use crate::lease::{keep_alive, respond_to_keep_alive, take_keep_alives};
use crate::retries::retry_time;
use crate::status::CallError;
use crate::step::{Context, StepResult, WakeOn, wait};

/// A write takes less time on a working disk.
const BLOCKED_AFTER: Duration = Duration::from_millis(200);
/// Most keep-alives of a blocked batch that have no response yet. Reached: further messages wait.
const UNRESPONDED_MAX: usize = 2048;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BatchState {
    InOrder { since: Moment },
    Due,
    Overtaking,
}

pub(crate) struct KeepAliveBatch {
    state: BatchState,
    /// The parts that have their response already. New keep-alives use these parts again.
    responded: BTreeSet<usize>,
}

impl KeepAliveBatch {
    pub fn new(now: Moment) -> KeepAliveBatch {
        KeepAliveBatch { state: BatchState::InOrder { since: now }, responded: BTreeSet::new() }
    }

    /// Responds to the remaining keep-alives, and continues with the client's next messages.
    pub(super) fn finish(self, parts: Vec<SentRequest>, cx: &mut Context<'_>) -> StepResult {
        for (part, SentRequest { request, answer }) in parts.into_iter().enumerate() {
            if !self.responded.contains(&part) {
                respond_to_keep_alive(&request, answer.expect("the batch is complete"), cx)?;
            }
        }
        wait(WakeOn::NextTurn, keep_alive)
    }

    /// Whether the keep-alive `part` has a result, and no response yet. Other errors wait for the end of the batch, which
    /// repeats the request or ends the stream.
    fn is_respondable(&self, part: usize, sent: &SentRequest) -> bool {
        let has_result = match &sent.answer {
            Some(Ok(_)) => true,
            Some(Err(error)) => error.code == ErrorCode::LeaseExpired,
            None => false,
        };
        has_result && !self.responded.contains(&part)
    }
}

impl PendingRequests {
    /// Runs with each sweep of a gRPC call. Lets a blocked batch of keep-alives take new ones. An error ends the call.
    pub fn note_blockage(&mut self, now: Moment, node: &dyn CallHost) -> Result<(), CallError> {
        let Resumption::KeepAlives(batch) = &mut self.then else { return Ok(()) };
        if matches!(batch.state, BatchState::InOrder { since } if now.since(since) < BLOCKED_AFTER) {
            return Ok(());
        }
        // Each added keep-alive postpones the time at which the node counts as hung, so the batch needs a limit of its own.
        if now.since(self.retries_since) >= retry_time(node) + node.answers_within() {
            return Err(CallError::from_code(ErrorCode::OutcomeUnknown, "the node has renewed no lease in time"));
        }
        batch.state = BatchState::Due;
        Ok(())
    }

    /// Whether [`PendingRequests::overtake`] has work.
    #[inline]
    pub fn can_overtake(&self) -> bool {
        let Resumption::KeepAlives(batch) = &self.then else { return false };
        match batch.state {
            BatchState::InOrder { .. } => false,
            BatchState::Due => true,
            BatchState::Overtaking => {
                self.parts.iter().enumerate().any(|(part, sent)| batch.is_respondable(part, sent))
            }
        }
    }

    /// Responds to the keep-alives that have their results. After a sweep, it also sends the client's new keep-alives, and
    /// returns their number.
    #[cold]
    pub fn overtake(&mut self, cx: &mut Context<'_>) -> Result<u32, CallError> {
        let Resumption::KeepAlives(batch) = &mut self.then else { return Ok(0) };
        let now = cx.node.now();
        for (part, sent) in self.parts.iter().enumerate() {
            if batch.is_respondable(part, sent) {
                respond_to_keep_alive(&sent.request, sent.answer.clone().expect("it has a result"), cx)?;
                batch.responded.insert(part);
                // The stream is of use to its client, so it outlasts the blocked keep-alive's time for retries.
                self.retries_since = now;
            }
        }
        let is_due = std::mem::replace(&mut batch.state, BatchState::Overtaking) == BatchState::Due;
        if !is_due || cx.call.out.len() >= lowered!(OUTPUT_BYTES_TARGET) {
            return Ok(0);
        }
        let requests = take_keep_alives(lowered!(UNRESPONDED_MAX) - (self.parts.len() - batch.responded.len()), cx)?;
        let added = requests.len() as u32;
        for request in requests {
            let part = batch.responded.pop_first().unwrap_or(self.parts.len());
            let answer = cx.node.ask(part as u16, self.caller, request.clone(), None);
            self.open += usize::from(answer.is_none());
            self.overdue_at = now + cx.node.answers_within();
            match self.parts.get_mut(part) {
                Some(reused) => *reused = SentRequest { request, answer },
                None => self.parts.push(SentRequest { request, answer }),
            }
        }
        Ok(added)
    }
}
