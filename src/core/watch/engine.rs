//! The watch engine, which answers the requests of watchers in bounded batches. Runs on an event loop, or on the thread
//! of an embedded client. Each batch holds the read lock of the state, so consensus waits for the batch.
//!
//! A *poll* is one request of a watch: it waits for changes, and gets a *page* of events. Each poll waits for a *set*
//! of key ranges. A poll without events is *parked*. When a key of the set changes, consensus sends a *signal* through
//! the watch index. The poll then becomes *due*, and a batch searches the history for its events.
//!
//! The engine passes four kinds of requests on to consensus:
//!
//! | request | reason |
//! |---|---|
//! | a call that adds or removes watches | Consensus confirms the call like a read. The engine then changes the set. |
//! | a poll without the right to read | This node may lag behind a new grant. Consensus also audits the refusal. |
//! | a poll that this node's state can't serve | Consensus knows the cause, and builds the error. |
//! | a poll from beyond this node's next revision | This node may lag. Consensus answers like a read, and refuses the poll only if the cluster lacks that revision too. |

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftkv_api::access::AccessMode;
use raftkv_api::{
    CapacityLimit, Error, ErrorCode, IfNotLeading, Outcome, Reply, ReplyResult, Request, WatchPoll, WatchSetCall,
};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{POLL_WAIT_MAX, SCAN_VISITS_MAX};
use raftkv_base::{Moment, Revision, lowered};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{Deliver, FromNet, Origin, ReplyAddress, result_cost_bytes};
use raftkv_interthread::reads::Permit;
use raftkv_interthread::watch_index::{EngineId, WatchMode, WatchStatus};
use raftkv_kv::View;

use crate::connection_sets::ConnectionSets;
use crate::polls::{DuePoll, Poll, PollId, PollKind, Polls};
use crate::route::EngineRequest;
use crate::search::{PollSearch, Verdict};
use crate::set_changes::SetChanges;
use crate::shared_pages::SharedPages;
use crate::single::SingleWatches;

/// The fair queue measures all work in bytes. A poll costs the bytes of its page, plus this overhead.
const POLL_COST_BYTES: usize = 1024;
/// The cost of visiting one change in the history.
const VISIT_COST_BYTES: usize = 16;

/// If the state is unreadable, or a poll waits for memory, the engine tries again after this pause.
const RETRY_PAUSE: Duration = Duration::from_millis(2);
/// One batch resumes this many polls that have waited for memory. More would only be searched, and postponed again.
const RESUMED_POLLS_MAX: usize = 4;

/// Limits one batch of [`WatchEngine::serve`]. A batch also ends after it has visited [`SCAN_VISITS_MAX`] changes.
#[derive(Clone, Copy, Debug)]
pub struct WatchBudget {
    pub polls_max: usize,
    /// The batch ends with the answer that reaches this size.
    pub bytes_max: usize,
    /// The owner has no memory for a larger page. Such a page stays in the history, and its poll waits.
    pub page_bytes_max: usize,
}

impl WatchBudget {
    /// For a caller that has no other clients.
    pub const UNLIMITED: WatchBudget =
        WatchBudget { polls_max: usize::MAX, bytes_max: usize::MAX, page_bytes_max: usize::MAX };
}

/// Serves the watches of one event loop, or of one embedded client.
///
/// The engine does no input or output, and works only when its owner calls it. The owner's duties:
///
/// 1. Pass each request of a client through [`WatchRoute::from_event`](crate::WatchRoute::from_event). Give the requests for the
///    engine to [`on_request`](Self::on_request). Each request gets exactly one answer, from step 6 or from consensus.
/// 2. Show each reply of consensus to [`takes_reply`](Self::takes_reply) first. If the engine takes the reply, drop it:
///    the client gets its answer from step 6.
/// 3. Call [`on_signal`](Self::on_signal) for each `ToNet::WatchSignal` of consensus.
/// 4. Call [`end_wait`](Self::end_wait) when a client needs the answer to its waiting poll now, for example because it
///    has sent a further request.
/// 5. Call [`close`](Self::close) when a connection closes. `end_wait` is enough if the connection has never begun a
///    set.
/// 6. Call [`serve`](Self::serve) while [`has_work`](Self::has_work) is true, and at the [`deadline`](Self::deadline).
///    Steps 1 to 5 can create work, so check again after them. Don't hold the lock of the state: `serve` takes it.
/// 7. Encode the answers of a batch before the next `serve`. Equal pages share one encoding, and `serve` may free it. A
///    late answer is still correct, but needs its own encoding.
/// 8. When consensus has ended, call [`stop`](Self::stop), and `serve` until no work is left. The open polls then get
///    their last answer. Polls stay open if the state is unreadable at that time. The engine also ignores later
///    requests. The owner must refuse these polls and requests.
///
/// The owner may skip step 6 while [`is_active`](Self::is_active) is false. So a loop without watchers only checks one
/// flag.
pub struct WatchEngine {
    id: EngineId,
    shared: Arc<SharedState>,
    polls: Polls,
    singles: SingleWatches,
    pages: SharedPages,
    connection_sets: ConnectionSets,
    set_changes: SetChanges,
    /// The errors for polls that name an unknown set. The next batch sends these errors.
    refused: Vec<(Origin, Error)>,
    /// The watch index holds signals that the engine has not taken yet.
    has_signals: bool,
    /// The last batch could not read the state. The next batch waits until this time.
    retry_at: Option<Moment>,
    /// Polls wait for memory. No event reports free memory, so the engine needs a batch at this time.
    memory_check_at: Option<Moment>,
    is_active: bool,
    has_stopped: bool,
}

impl WatchEngine {
    pub fn new(id: EngineId, shared: Arc<SharedState>) -> WatchEngine {
        WatchEngine {
            id,
            connection_sets: ConnectionSets::new(shared.watch_index.clone()),
            shared,
            polls: Polls::default(),
            singles: SingleWatches::default(),
            pages: SharedPages::default(),
            set_changes: SetChanges::default(),
            refused: Vec::new(),
            has_signals: false,
            retry_at: None,
            memory_check_at: None,
            is_active: false,
            has_stopped: false,
        }
    }

    /// Accepts a poll, or a call that changes a connection's set.
    pub fn on_request(&mut self, now: Moment, origin: Origin, request: EngineRequest, consensus: &mut dyn Deliver) {
        if self.has_stopped {
            return;
        }
        self.is_active = true;
        // In trial mode, the access rules refuse no poll. Consensus still gets a copy of each poll, so that it can
        // report the polls that violate the rules.
        if self.shared.served.access_mode() == AccessMode::Trial && request.may_wait() {
            consensus.deliver(FromNet::PollInTrial { origin, request: request.clone().into() });
        }
        match request {
            EngineRequest::Poll(poll) => self.add_poll(now + poll.wait.min(POLL_WAIT_MAX), origin, poll),
            EngineRequest::SetCall(call) if call.is_poll() && self.may_poll_here(&origin, &call) => {
                self.add_set_poll(now + call.wait.min(POLL_WAIT_MAX), origin, call)
            }
            EngineRequest::SetCall(call) => {
                let begins_set = call.number == 0;
                if begins_set {
                    self.connection_sets.begin(&origin);
                }
                self.ask_consensus(origin, Request::WatchSet(call), consensus);
            }
        }
    }

    fn add_poll(&mut self, until: Moment, origin: Origin, request: Box<WatchPoll>) {
        if let Some(set) = request.set {
            self.polls.add(origin, PollKind::Signal(request), set, until);
        } else {
            let set = self.singles.join(&request.watch.range, &self.shared.watch_index);
            self.polls.add(origin, PollKind::Single { request, arrival: self.pages.last_number() }, set, until);
        }
    }

    /// Whether the engine may answer this poll of a set without consensus.
    ///
    /// A client loses its set together with its login. The engine could report only the missing set, and not the
    /// missing login. So such a poll goes to consensus, which tells the client to log in.
    fn may_poll_here(&self, origin: &Origin, call: &WatchSetCall) -> bool {
        self.connection_sets.id_of(origin, call.number).is_ok()
            || self.shared.served.enforce(origin.requester.caller, call).is_ok()
    }

    fn add_set_poll(&mut self, until: Moment, origin: Origin, call: Box<WatchSetCall>) {
        match self.connection_sets.id_of(&origin, call.number) {
            Ok(set) => self.polls.add(origin, PollKind::ConnectionSet(call), set, until),
            Err(error) => self.refused.push((origin, error)),
        }
    }

    fn ask_consensus(&mut self, origin: Origin, request: Request, consensus: &mut dyn Deliver) {
        if let Request::WatchSet(call) = &request {
            self.set_changes.await_confirmation(&origin, call.clone());
        }
        let if_not_leading = IfNotLeading::Read;
        consensus.deliver(FromNet::Request { origin, request, if_not_leading, delivered_at: Moment::ZERO });
    }

    /// Returns true if the reply of consensus confirms a call for a watch set. The engine then continues that call, and
    /// answers it later.
    #[inline]
    pub fn takes_reply(&mut self, origin: &Origin, reply: &Reply) -> bool {
        self.set_changes.has_unconfirmed() && self.on_reply(origin, reply)
    }

    fn on_reply(&mut self, origin: &Origin, reply: &Reply) -> bool {
        let Some(call) = self.set_changes.take_unconfirmed(origin) else { return false };
        if reply.result.is_err() {
            return false;
        }
        self.is_active = true;
        if call.is_poll() {
            // The owner may have called `end_wait` while consensus had the poll. So the poll must not wait any more,
            // and gets a deadline in the past.
            self.add_set_poll(Moment::ZERO, *origin, call);
        } else {
            self.set_changes.push_confirmed(*origin, call);
        }
        true
    }

    /// Notes that the watch index has new signals for this engine.
    pub fn on_signal(&mut self) {
        self.is_active = true;
        self.has_signals = true;
        self.retry_at = None;
    }

    /// Makes the waiting poll of this address due, so that it gets an answer even without an event.
    pub fn end_wait(&mut self, address: ReplyAddress) {
        self.polls.end_wait(address);
    }

    /// Ends the wait of all polls, and ignores all later requests.
    pub fn stop(&mut self) {
        self.has_stopped = true;
        self.polls.end_all_waits();
        self.retry_at = None;
    }

    /// Ends the wait of the connection's poll, and drops the connection's set.
    pub fn close(&mut self, address: ReplyAddress) {
        self.polls.end_wait(address);
        self.connection_sets.close(address);
        self.is_active |= self.connection_sets.has_closed();
    }

    /// Whether the engine may have work or a deadline.
    #[inline]
    pub fn is_active(&self) -> bool {
        self.is_active
    }

    /// Whether [`WatchEngine::serve`] has work now.
    #[inline]
    pub fn has_work(&self) -> bool {
        self.is_active && self.retry_at.is_none() && (self.needs_state() || self.has_memory_to_free())
    }

    pub fn awaits_memory(&self) -> bool {
        self.polls.has_postponed()
    }

    fn needs_state(&self) -> bool {
        self.has_signals || self.polls.has_due() || self.set_changes.has_work() || !self.refused.is_empty()
    }

    fn has_memory_to_free(&self) -> bool {
        self.connection_sets.has_closed() || !self.pages.is_empty()
    }

    /// The time at which [`WatchEngine::serve`] has work without a further event.
    pub fn deadline(&self) -> Option<Moment> {
        self.retry_at.or_else(|| {
            self.polls.deadline().into_iter().chain(self.singles.deadline()).chain(self.memory_check_at).min()
        })
    }

    /// Does one batch of work, and appends its answers to `answers`.
    pub fn serve(
        &mut self,
        now: Moment,
        budget: WatchBudget,
        answers: &mut Vec<(Origin, Reply)>,
        consensus: &mut dyn Deliver,
    ) {
        if self.retry_at.is_some_and(|at| now < at) {
            return;
        }
        self.retry_at = None;
        self.polls.end_overdue(now);
        if budget.page_bytes_max == usize::MAX && self.awaits_memory() {
            self.polls.resume_postponed(lowered!(RESUMED_POLLS_MAX));
        }
        self.free_memory(now);
        if self.needs_state() {
            let shared = Arc::clone(&self.shared);
            let store = shared.served.store();
            // An unsettled store has applied only a part of a long command, and must not be read.
            if store.is_settled() {
                self.serve_batch(now, store.view(), budget, answers, consensus);
            } else {
                self.retry_at = Some(now + RETRY_PAUSE);
            }
        }
        self.memory_check_at = self.awaits_memory().then(|| now + RETRY_PAUSE);
        self.is_active =
            !self.polls.is_empty() || !self.singles.is_empty() || self.needs_state() || self.has_memory_to_free();
    }

    fn free_memory(&mut self, now: Moment) {
        self.singles.free_idle(now);
        if !self.polls.has_due() || self.pages.is_full(self.shared.memory.shares()) {
            self.pages.clear();
        }
        self.connection_sets.free_some();
    }

    fn serve_batch(
        &mut self,
        now: Moment,
        view: View<'_>,
        budget: WatchBudget,
        answers: &mut Vec<(Origin, Reply)>,
        consensus: &mut dyn Deliver,
    ) {
        let WatchStatus { mode, leader, .. } = self.take_signals();
        let mut answer = |origin, result| answers.push((origin, Reply { result, leader: leader.clone() }));
        self.refused.drain(..).for_each(|(origin, error)| answer(origin, Err(error)));
        if let Some((origin, result)) = self.advance_set_change(view) {
            answer(origin, result);
        }
        if mode == WatchMode::CatchingUp {
            return self.postpone_polls(now, consensus);
        }
        let mut visits = 0;
        let mut answered_bytes = 0;
        let mut charged_bytes = 0;
        self.polls.begin_batch(budget.polls_max, view);
        for _ in 0..budget.polls_max {
            let Some(DuePoll { id, was_parked }) = self.polls.next_due() else { return };
            if was_parked {
                // The poll's wait has ended without a signal, so its keys are unchanged up to the present revision.
                skip_to(self.polls.get_mut(id), view.revision().next(), &mut self.connection_sets);
            }
            match self.search(id, view, mode, budget, &mut visits) {
                Verdict::Park => self.polls.park(id),
                Verdict::Postpone => self.polls.postpone(id),
                Verdict::Answer(result) => {
                    let poll = self.polls.remove(id);
                    self.leave_set(now, &poll);
                    answered_bytes += result_cost_bytes(&result);
                    answer(poll.origin, result);
                }
                Verdict::AskConsensus => {
                    let poll = self.polls.remove(id);
                    self.pass_to_consensus(now, poll, consensus);
                }
            }
            let batch_cost_bytes = answered_bytes + visits * VISIT_COST_BYTES;
            self.polls.charge(POLL_COST_BYTES + batch_cost_bytes - charged_bytes);
            charged_bytes = batch_cost_bytes;
            if visits >= lowered!(SCAN_VISITS_MAX) || answered_bytes >= budget.bytes_max {
                return;
            }
        }
    }

    /// Wakes the polls whose sets have changed.
    ///
    /// The caller holds the lock of the state, so consensus can apply nothing meanwhile. If a poll is still parked
    /// afterwards, its keys are unchanged up to the present revision.
    fn take_signals(&mut self) -> WatchStatus {
        self.has_signals = false;
        let mut index = self.shared.watch_index.lock();
        let signals = index.take_signals(self.id);
        let status = index.status().clone();
        drop(index);
        for (set, first_change) in signals.changed {
            self.polls.wake(set, |poll| skip_to(poll, first_change, &mut self.connection_sets));
        }
        if signals.ends_all_waits {
            // A snapshot may have replaced the state from which the shared pages were read.
            self.pages.clear();
            self.polls.end_all_waits();
        }
        status
    }

    /// Handles the due polls while the node catches up after its start. Its access rules may be out of date, so the
    /// node must show no event.
    ///
    /// A poll stays due until its wait is over. The engine then passes the poll to consensus, and consensus refuses the
    /// poll.
    fn postpone_polls(&mut self, now: Moment, consensus: &mut dyn Deliver) {
        for poll in self.polls.take_ended() {
            self.pass_to_consensus(now, poll, consensus);
        }
        self.retry_at = self.polls.has_due().then(|| now + RETRY_PAUSE);
    }

    fn pass_to_consensus(&mut self, now: Moment, poll: Poll, consensus: &mut dyn Deliver) {
        self.leave_set(now, &poll);
        self.ask_consensus(poll.origin, poll.kind.into_request(), consensus);
    }

    fn leave_set(&mut self, now: Moment, poll: &Poll) {
        if let PollKind::Single { .. } = poll.kind {
            self.singles.leave(now, poll.set);
        }
    }

    /// Does a bounded part of one call that changes a set. Returns the call's answer once the change is complete.
    fn advance_set_change(&mut self, view: View<'_>) -> Option<(Origin, ReplyResult)> {
        if let Some((origin, call)) = self.set_changes.pop_confirmed(view) {
            let answer = self.change_set(&origin, &call, view);
            self.set_changes.begin(origin, answer);
        }
        self.set_changes.advance(&mut self.connection_sets)
    }

    fn change_set(&mut self, origin: &Origin, call: &WatchSetCall, view: View<'_>) -> ReplyResult {
        // End the wait of the set's poll. A parked poll would miss the past events of the new watches.
        self.polls.end_wait(origin.address);
        let set = self.connection_sets.id_of(origin, call.number)?;
        // Advance the existing watches before adding new ones. A new watch may start at an older revision, and would
        // otherwise lose those events.
        self.polls.wake(set, |poll| skip_to(poll, view.revision().next(), &mut self.connection_sets));
        // Check the caller's rights again, because the rules may have changed since consensus confirmed the call.
        let permit = Permit::new(view, origin.requester.caller, call)?;
        self.connection_sets.change(origin, &permit).inspect_err(|error| {
            if matches!(error.code, ErrorCode::Busy | ErrorCode::TooManyKeys) {
                self.shared.refusals.count(CapacityLimit::Watches);
            }
        })?;
        Ok(Outcome::WatchSet { revision: view.revision(), page: Box::default() })
    }

    fn search(
        &mut self,
        id: PollId,
        view: View<'_>,
        mode: WatchMode,
        budget: WatchBudget,
        visits: &mut usize,
    ) -> Verdict {
        let poll = &*self.polls.get_mut(id);
        // In the mode `Closed`, the node expects no further change. A poll that has waited gets a last page. A new poll
        // goes to consensus, which refuses it.
        if mode == WatchMode::Unreadable || (mode == WatchMode::Closed && !poll.has_waited()) {
            return Verdict::AskConsensus;
        }
        if self.shared.served.check_gate(view, poll.origin.requester.caller).is_err() {
            return Verdict::AskConsensus;
        }
        if self.set_changes.is_in_progress() {
            // A client may poll while the engine is still adding its new watches. Add all remaining watches now.
            // Otherwise the search would skip their events.
            self.connection_sets.add_some(poll.origin.address, usize::MAX);
        }
        let quiet_after = self.shared.watch_index.lock().follow(poll.set, view.revision(), self.id);
        let set_exists = quiet_after.is_some();
        let search = PollSearch {
            poll,
            view,
            quiet_after: quiet_after.unwrap_or(view.revision()),
            may_park: poll.may_wait() && set_exists,
            page_bytes_max: budget.page_bytes_max,
        };
        match &poll.kind {
            PollKind::Single { request, arrival } => {
                search.for_single_watch(request, *arrival, &self.singles, &mut self.pages, visits)
            }
            PollKind::ConnectionSet(call) => search.for_connection_set(call, &mut self.connection_sets, visits),
            PollKind::Signal(request) => search.for_signal(request),
        }
    }
}

/// Moves the start of a parked poll forward to `revision`. The caller knows that the poll has no event before
/// `revision`.
///
/// Without this move, the poll would fail as soon as the node trims the poll's old start revision from the history.
fn skip_to(poll: &mut Poll, revision: Revision, connection_sets: &mut ConnectionSets) {
    if mutant(Guard::PollFollowsRevision) {
        return;
    }
    match &mut poll.kind {
        PollKind::Single { request, .. } | PollKind::Signal(request) => {
            if request.watch.from < Some(revision) {
                request.watch.from = Some(revision);
                request.from_key = Bytes::new();
            }
        }
        PollKind::ConnectionSet(_) => connection_sets.skip_to(poll.origin.address, poll.set, revision),
    }
}

impl Drop for WatchEngine {
    fn drop(&mut self) {
        self.shared.watch_index.lock().remove_engine(self.id);
    }
}

#[cfg(any(test, feature = "mutants"))]
impl WatchEngine {
    /// Panics if an invariant is violated. It holds between any two calls of the owner.
    pub fn check_invariants(&self) {
        self.polls.check_invariants();
        let singles = self.polls.iter().filter(|(_, poll)| matches!(poll.kind, PollKind::Single { .. }));
        self.singles.check_invariants(singles.count());
        let has_state = !self.polls.is_empty() || !self.singles.is_empty() || self.needs_state();
        assert!(self.is_active || !has_state, "the owner will not serve {:?}", self.polls);
    }
}
