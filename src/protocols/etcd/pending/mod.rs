//! Each step of a [`Call`](crate::Call) may send requests to the node. This file tracks these requests, and collects
//! their answers. A call is one invocation of a method of etcd. Runs on an event loop of the HTTP port.
//!
//! The call keeps each request until the step is complete, so that it can send the request again after a transient
//! error. Under load, a request first waits until the event loop's *scheduler* admits it.
//!
//! `overtaking` has the further rules for a stream of keep-alives.

mod overtaking;

use raftkv_api::access::Caller;
use raftkv_api::{ErrorCode, Outcome, ReplyResult, Request};
use raftkv_base::Moment;

pub(crate) use self::overtaking::KeepAliveBatch;
use crate::host::CallHost;
use crate::step::{Context, StepResult, Then};

pub(crate) struct PendingRequests {
    caller: Caller,
    /// The position of a request in this list is its `part` in [`CallHost::ask`].
    parts: Vec<SentRequest>,
    /// The number of requests that the node has not answered yet.
    open: usize,
    then: Resumption,
    /// The time limit for retries starts at this moment.
    retries_since: Moment,
    /// If an answer is still missing at this time, the call concludes that the node hangs.
    overdue_at: Moment,
    /// Whether the step's only request is a *poll* that still waits. A poll waits for keys to change. `end_wait` ends
    /// that wait early, and clears this flag.
    has_waiting_poll: bool,
    /// Whether a request may have waited for the scheduler since `on_sweep` last ran.
    was_queued: bool,
}

pub(crate) struct SentRequest {
    request: Request,
    answer: Option<ReplyResult>,
}

impl SentRequest {
    #[inline]
    pub fn new(request: Request) -> SentRequest {
        SentRequest { request, answer: None }
    }

    #[inline]
    fn error_code(&self) -> Option<ErrorCode> {
        match &self.answer {
            Some(Ok(Outcome::ChangeRefused(refused))) => Some(refused.error.code),
            Some(Err(error)) => Some(error.code),
            _ => None,
        }
    }
}

/// The handler's next step, which takes the answers.
pub(crate) enum Resumption {
    One(Then<ReplyResult>),
    KeepAlives(Box<KeepAliveBatch>),
}

impl PendingRequests {
    #[inline]
    pub fn new(caller: Caller, parts: Vec<SentRequest>, then: Resumption, now: Moment) -> PendingRequests {
        PendingRequests {
            caller,
            parts,
            open: 0,
            then,
            retries_since: now,
            overdue_at: now,
            has_waiting_poll: false,
            was_queued: false,
        }
    }

    #[inline]
    pub fn open_count(&self) -> usize {
        self.open
    }

    #[inline]
    pub fn has_waiting_poll(&self) -> bool {
        self.has_waiting_poll
    }

    pub fn retries_since(&self) -> Moment {
        self.retries_since
    }

    pub fn is_overdue(&self, now: Moment) -> bool {
        self.open > 0 && now >= self.overdue_at
    }

    #[inline]
    pub fn has_error(&self) -> bool {
        self.parts.iter().any(|sent| sent.error_code().is_some())
    }

    /// Whether the node has answered all requests, and each of them has failed for lack of a leader.
    pub fn all_lack_leader(&self) -> bool {
        self.parts.iter().all(|sent| matches!(sent.error_code(), Some(ErrorCode::NoLeader | ErrorCode::NotLeader)))
    }

    pub fn has_write(&self) -> bool {
        self.parts.iter().any(|sent| sent.request.is_write())
    }

    pub fn unanswered_writes(&self) -> u32 {
        self.parts.iter().map(|sent| u32::from(sent.answer.is_none() && sent.request.is_write())).sum()
    }

    /// Sends each request that has no answer. The scheduler drops a request that still waits at the time `drop_at`.
    #[inline]
    pub fn send(&mut self, now: Moment, drop_at: Option<Moment>, node: &mut dyn CallHost) {
        let poll_wait = self.parts.first().and_then(|first| first.request.describe().wait());
        for (part, sent) in (0..).zip(&mut self.parts).filter(|(_, sent)| sent.answer.is_none()) {
            sent.answer = node.ask(part, self.caller, sent.request.clone(), drop_at);
            self.open += usize::from(sent.answer.is_none());
        }
        self.has_waiting_poll = poll_wait.is_some();
        self.was_queued = self.open > 0 && node.is_queued();
        self.overdue_at = now + node.answers_within() + poll_wait.unwrap_or_default();
    }

    #[inline]
    pub fn on_reply(&mut self, part: u16, answer: ReplyResult) {
        if let Some(sent) = self.parts.get_mut(usize::from(part))
            && sent.answer.is_none()
        {
            sent.answer = Some(answer);
            self.open -= 1;
        }
    }

    /// Runs about twice a second. While a request waits for the scheduler, this function postpones `overdue_at` and
    /// `retries_since`. An overloaded node must not count as hung, and the wait for admission must not use up the time
    /// for retries.
    pub fn on_sweep(&mut self, now: Moment, node: &dyn CallHost) {
        if !self.was_queued {
            return;
        }
        self.overdue_at = self.overdue_at.max(now + node.answers_within());
        self.was_queued = node.is_queued();
        if self.was_queued {
            self.retries_since = now;
        }
    }

    /// Makes the node answer the waiting poll now.
    pub fn end_wait(&mut self, node: &mut dyn CallHost) {
        node.end_wait();
        self.has_waiting_poll = false;
    }

    /// Discards the errors that `must_repeat` selects, so that [`PendingRequests::send`] sends those requests again.
    /// Returns whether it has discarded an error. A poll keeps its error, because its handler decides how to continue.
    pub fn discard_errors(&mut self, must_repeat: impl Fn(ErrorCode, &Request) -> bool) -> bool {
        let mut has_discarded = false;
        for sent in &mut self.parts {
            if let Some(code) = sent.error_code()
                && must_repeat(code, &sent.request)
                && sent.request.describe().wait().is_none()
            {
                sent.answer = None;
                has_discarded = true;
            }
        }
        has_discarded
    }

    /// Passes the answers to the handler's next step.
    #[inline(always)]
    pub fn resume_handler(self, cx: &mut Context<'_>) -> StepResult {
        match self.then {
            Resumption::One(then) => {
                then(self.parts.into_iter().find_map(|sent| sent.answer).expect("it has one part"), cx)
            }
            Resumption::KeepAlives(batch) => batch.finish(self.parts, cx),
        }
    }
}
