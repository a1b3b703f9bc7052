//! The watch engine of one event loop, or of one embedded client. It holds a read lock of the state for one bounded batch.
//!
//! The engine passes these requests on to consensus:
//!
//! | request | reason |
//! |---|---|
//! | a change of a connection's set | it is confirmed like a read; the engine applies it afterwards |
//! | a poll that the applied rules refuse | a right that this node lacks yet counts after a confirmation; the audit log names each refusal |
//! | a poll that this node's state can't serve | consensus knows the reason and the way out |

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftkv_api::access::AccessMode;
use raftkv_api::{CapacityLimit, ChangePage, Error, ErrorCode, IfNotLeading, Outcome, Reply, Request, WatchSetCall};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::{POLL_WAIT_MAX, SCAN_VISITS_MAX};
use raftkv_base::{Moment, Revision};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{Deliver, FromNet, Origin, ReplyAddress, result_cost_bytes};
use raftkv_interthread::reads::Permit;
use raftkv_interthread::watch_index::{EngineId, WatchMode, WatchStatus};
use raftkv_kv::View;

use crate::connection_sets::{ConnectionSets, Polled, TURN_INDEXED_WATCHES_MAX};
use crate::polls::{Poll, PollId, PollKind, Polls};
use crate::route::{EngineRequest, WatchRoute};
use crate::shared_pages::{SearchedSet, SharedPages};
use crate::single::SingleWatches;
use crate::work_queue::WorkQueue;

/// In the fair shares, the work for a poll, for a visit and for a changed watch counts as this many bytes of a page.
const POLL_COST_BYTES: usize = 1024;
const VISIT_COST_BYTES: usize = 16;
const WATCH_COST_BYTES: usize = 1024;
/// Each change of a set takes a batch of its own.
const CHANGE_COST_BYTES: usize = TURN_INDEXED_WATCHES_MAX * WATCH_COST_BYTES;

/// The pause before the engine looks again at a state that it could not read.
const RETRY_PAUSE: Duration = Duration::from_millis(2);

/// The work of one [`WatchEngine::serve`]. A batch also ends after [`SCAN_VISITS_MAX`] visits, because consensus waits for it.
#[derive(Clone, Copy, Debug)]
pub struct WatchBudget {
    pub polls_max: usize,
    /// The batch ends with the answer that reaches this size.
    pub bytes_max: usize,
}

impl WatchBudget {
    /// For a caller that has no other clients.
    pub const UNLIMITED: WatchBudget = WatchBudget { polls_max: usize::MAX, bytes_max: usize::MAX };
}

/// The result of one search for a poll.
enum Verdict {
    Answer(Result<Outcome, Error>),
    Park,
    AskConsensus,
}

pub struct WatchEngine {
    id: EngineId,
    shared: Arc<SharedState>,
    polls: Polls,
    singles: SingleWatches,
    pages: SharedPages,
    connection_sets: ConnectionSets,
    /// The calls of sets that consensus has, by their address and sequence.
    unconfirmed: BTreeMap<(ReplyAddress, u64), Box<WatchSetCall>>,
    /// The changes of sets that consensus has confirmed.
    confirmed: WorkQueue<(Origin, Box<WatchSetCall>)>,
    /// The change that still adds its watches, with its answer.
    changing: Option<(Origin, Result<Outcome, Error>)>,
    refused: Vec<(Origin, Error)>,
    has_signals: bool,
    /// The state could not be read. All work waits until this time.
    retry_at: Option<Moment>,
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
            unconfirmed: BTreeMap::new(),
            confirmed: WorkQueue::default(),
            changing: None,
            refused: Vec::new(),
            has_signals: false,
            retry_at: None,
            is_active: false,
            has_stopped: false,
        }
    }

    /// Whether the request must go to [`WatchEngine::submit`] instead of consensus.
    #[inline]
    pub fn takes(request: &Request) -> bool {
        match request {
            Request::Changes(poll) => poll.waits() || !holds(Guard::WatchNowConfirmed),
            Request::WatchSet(_) => true,
            _ => false,
        }
    }

    /// Like [`WatchEngine::on_request`], for a caller that has asked [`WatchEngine::takes`].
    pub fn submit(&mut self, now: Moment, origin: Origin, request: Request, consensus: &mut dyn Deliver) {
        let if_not_leading = IfNotLeading::Read;
        match WatchRoute::of(FromNet::Request { origin, request, if_not_leading, handed_on: Moment::ZERO }) {
            WatchRoute::Engine(origin, request) => self.on_request(now, origin, request, consensus),
            WatchRoute::Consensus(event) => consensus.deliver(event),
        }
    }

    /// The request gets exactly one answer: from [`WatchEngine::serve`], or from consensus.
    pub fn on_request(&mut self, now: Moment, origin: Origin, request: EngineRequest, consensus: &mut dyn Deliver) {
        if self.has_stopped {
            return;
        }
        self.is_active = true;
        if self.shared.served.access_mode() == AccessMode::Trial && request.may_wait() {
            consensus.deliver(FromNet::PollInTrial { origin, request: request.clone().into() });
        }
        match request {
            EngineRequest::Poll(poll) => {
                let until = now + poll.wait.min(POLL_WAIT_MAX);
                if let Some(set) = poll.set {
                    self.polls.add(origin, PollKind::Signal(poll), set, until);
                } else {
                    let set = self.singles.join(&poll.watch.range, &self.shared.watch_index);
                    self.polls.add(origin, PollKind::Single(poll, self.pages.last_number()), set, until);
                }
            }
            EngineRequest::SetCall(call) if call.is_poll() && self.may_poll_here(&origin, &call) => {
                self.add_set_poll(now + call.wait.min(POLL_WAIT_MAX), origin, call)
            }
            EngineRequest::SetCall(call) => {
                if call.number == 0 {
                    self.connection_sets.begin(&origin);
                }
                self.ask_consensus(origin, Request::WatchSet(call), consensus);
            }
        }
    }

    /// A client without a login must learn of that, and not of its missing set.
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
            self.unconfirmed.insert((origin.address, origin.sequence), call.clone());
        }
        let if_not_leading = IfNotLeading::Read;
        consensus.deliver(FromNet::Request { origin, request, if_not_leading, handed_on: Moment::ZERO });
    }

    /// Each reply of consensus must pass here. Returns whether it only confirms the call of a set. The client then gets its answer
    /// from [`WatchEngine::serve`] instead.
    #[inline]
    pub fn takes_reply(&mut self, origin: &Origin, reply: &Reply) -> bool {
        !self.unconfirmed.is_empty() && self.on_confirmation(origin, reply)
    }

    fn on_confirmation(&mut self, origin: &Origin, reply: &Reply) -> bool {
        let call = self.unconfirmed.remove(&(origin.address, origin.sequence));
        let Some(call) = call.filter(|_| reply.result.is_ok()) else { return false };
        self.is_active = true;
        if call.is_poll() {
            // Its wait may have ended meanwhile, so it must not begin one.
            self.add_set_poll(Moment::ZERO, *origin, call);
        } else {
            self.confirmed.push((*origin, call));
        }
        true
    }

    /// Consensus has sent a `ToNet::WatchSignal`.
    pub fn on_signal(&mut self) {
        self.is_active = true;
        self.has_signals = true;
        self.retry_at = None;
    }

    /// The waiting poll of this address needs its answer now: the client has left, or has sent a further request.
    pub fn end_wait(&mut self, address: ReplyAddress) {
        self.polls.end_wait(address);
    }

    /// Consensus has ended, and the caller refuses all new polls itself. The open polls get their last answer.
    pub fn stop(&mut self) {
        self.has_stopped = true;
        self.polls.end_all_waits();
        self.retry_at = None;
    }

    /// The connection at this address has closed.
    pub fn close(&mut self, address: ReplyAddress) {
        self.polls.end_wait(address);
        self.connection_sets.close(address);
        self.is_active |= self.connection_sets.has_closed();
    }

    /// Whether the engine may have work or a deadline. A loop without watchers asks nothing else.
    #[inline]
    pub fn is_active(&self) -> bool {
        self.is_active
    }

    /// Whether [`WatchEngine::serve`] has work before the [deadline](WatchEngine::deadline).
    #[inline]
    pub fn has_work(&self) -> bool {
        self.is_active && self.retry_at.is_none() && (self.needs_state() || self.has_memory_to_free())
    }

    fn needs_state(&self) -> bool {
        let has_changes = !self.confirmed.is_empty() || self.changing.is_some();
        self.has_signals || self.polls.has_due() || has_changes || !self.refused.is_empty()
    }

    fn has_memory_to_free(&self) -> bool {
        self.connection_sets.has_closed() || !self.pages.is_empty()
    }

    /// The time at which [`WatchEngine::serve`] has work without a further event.
    pub fn deadline(&self) -> Option<Moment> {
        self.retry_at.or_else(|| self.polls.deadline().into_iter().chain(self.singles.deadline()).min())
    }

    /// Does one batch of work, and appends its answers. Encode them before the next call, which may free their shared encodings.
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
        self.free_memory(now);
        if self.needs_state() {
            let shared = Arc::clone(&self.shared);
            let store = shared.served.store();
            if store.is_settled() {
                self.serve_from(now, store.view(), budget, answers, consensus);
            } else {
                self.retry_at = Some(now + RETRY_PAUSE);
            }
        }
        self.is_active =
            !self.polls.is_empty() || !self.singles.is_empty() || self.needs_state() || self.has_memory_to_free();
    }

    fn free_memory(&mut self, now: Moment) {
        self.singles.free_idle(now);
        if !self.polls.has_due() || self.pages.is_full() {
            self.pages.clear();
        }
        self.connection_sets.free_some();
    }

    fn serve_from(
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
        if let Some((origin, result)) = self.advance_change(view) {
            answer(origin, result);
        }
        if mode == WatchMode::CatchingUp {
            return self.postpone_polls(now, consensus);
        }
        let (mut visits, mut bytes) = (0, 0);
        let mut charged_bytes = 0;
        self.polls.begin_batch(budget.polls_max, view);
        for _ in 0..budget.polls_max {
            let Some((id, was_parked)) = self.polls.next_due() else { return };
            if was_parked {
                skip_to(self.polls.get_mut(id), view.revision().next(), &mut self.connection_sets);
            }
            match self.search(id, view, mode, &mut visits) {
                Verdict::Park => self.polls.park(id),
                Verdict::Answer(result) => {
                    let poll = self.polls.remove(id);
                    self.leave_set(now, &poll);
                    bytes += result_cost_bytes(&result);
                    answer(poll.origin, result);
                }
                Verdict::AskConsensus => {
                    let poll = self.polls.remove(id);
                    self.pass_to_consensus(now, poll, consensus);
                }
            }
            let cost_bytes = bytes + visits * VISIT_COST_BYTES;
            self.polls.charge(POLL_COST_BYTES + cost_bytes - charged_bytes);
            charged_bytes = cost_bytes;
            if visits >= SCAN_VISITS_MAX || bytes >= budget.bytes_max {
                return;
            }
        }
    }

    /// The caller holds the lock of the state. Until it lets go, the set of each parked poll has had no change.
    fn take_signals(&mut self) -> WatchStatus {
        self.has_signals = false;
        let mut index = self.shared.watch_index.lock();
        let signals = index.take_signals(self.id);
        let status = index.status().clone();
        drop(index);
        for (set, first) in signals.changed {
            self.polls.wake(set, |poll| skip_to(poll, first, &mut self.connection_sets));
        }
        if signals.ends_all_waits {
            // A snapshot may have replaced the state.
            self.pages.clear();
            self.polls.end_all_waits();
        }
        status
    }

    /// Consensus refuses the polls whose wait is over. The others stay due until this node has caught up.
    fn postpone_polls(&mut self, now: Moment, consensus: &mut dyn Deliver) {
        self.polls.take_ended().into_iter().for_each(|poll| self.pass_to_consensus(now, poll, consensus));
        self.retry_at = self.polls.has_due().then(|| now + RETRY_PAUSE);
    }

    fn pass_to_consensus(&mut self, now: Moment, poll: Poll, consensus: &mut dyn Deliver) {
        self.leave_set(now, &poll);
        self.ask_consensus(poll.origin, poll.kind.into_request(), consensus);
    }

    fn leave_set(&mut self, now: Moment, poll: &Poll) {
        if let PollKind::Single(..) = poll.kind {
            self.singles.leave(now, poll.set);
        }
    }

    /// Does a bounded part of the next change of a set. Returns the answer of a complete change.
    fn advance_change(&mut self, view: View<'_>) -> Option<(Origin, Result<Outcome, Error>)> {
        if self.changing.is_none() && !self.confirmed.is_empty() {
            self.confirmed.begin_batch(1, view, |(origin, _)| origin.requester);
            let (origin, call) = self.confirmed.pop()?;
            self.confirmed.charge(CHANGE_COST_BYTES + (call.add.len() + call.remove.len()) * WATCH_COST_BYTES);
            self.changing = Some((origin, self.change_set(&origin, &call, view)));
        }
        self.changing.take_if(|(origin, _)| self.connection_sets.add_some(origin.address, TURN_INDEXED_WATCHES_MAX))
    }

    fn change_set(&mut self, origin: &Origin, call: &WatchSetCall, view: View<'_>) -> Result<Outcome, Error> {
        // A parked poll would miss the changes of the new watches. It skips first, because an older watch must not skip with it.
        self.polls.end_wait(origin.address);
        let set = self.connection_sets.id_of(origin, call.number)?;
        self.polls.wake(set, |poll| skip_to(poll, view.revision().next(), &mut self.connection_sets));
        // The rules may have changed since the confirmation.
        let permit = Permit::new(view, origin.requester.caller, call)?;
        self.connection_sets.change(origin, &permit).inspect_err(|error| {
            if matches!(error.code, ErrorCode::Busy | ErrorCode::TooManyKeys) {
                self.shared.refusals.count(CapacityLimit::Watches);
            }
        })?;
        Ok(Outcome::WatchSet { revision: view.revision(), page: Box::default() })
    }

    fn search(&mut self, id: PollId, view: View<'_>, mode: WatchMode, visits: &mut usize) -> Verdict {
        let poll = self.polls.get_mut(id);
        if mode == WatchMode::Unreadable || (mode == WatchMode::Closed && !poll.has_waited()) {
            return Verdict::AskConsensus;
        }
        if self.changing.is_some() {
            // The client may poll without awaiting the answer to its change. The search must see the whole change.
            self.connection_sets.add_some(poll.origin.address, usize::MAX);
        }
        let (caller, present) = (poll.origin.requester.caller, view.revision());
        let quiet_after = self.shared.watch_index.lock().follow(poll.set, present, self.id);
        let may_park = poll.may_wait() && quiet_after.is_some();
        let quiet_after = quiet_after.unwrap_or(present);
        let result = match &poll.kind {
            PollKind::Single(asked, arrival) => {
                let Ok(permit) = Permit::new(view, caller, &**asked) else { return Verdict::AskConsensus };
                // A client's compaction refuses a new poll even if the index knows that it misses nothing.
                let is_compacted = !poll.has_waited() && asked.watch.from < view.compacted();
                let quiet_after = if is_compacted { present } else { quiet_after };
                let set =
                    SearchedSet { id: poll.set, quiet_after, has_other_polls: self.singles.polls_of(poll.set) > 1 };
                match self.pages.page(&permit, *arrival, set, visits) {
                    Ok((_, page)) if may_park && page.changes.is_empty() && page.next > present => {
                        return Verdict::Park;
                    }
                    read => read.map(|(revision, page)| Outcome::Changes { revision, page: Box::new(page) }),
                }
            }
            PollKind::ConnectionSet(call) => {
                let Ok(permit) = Permit::new(view, caller, &**call) else { return Verdict::AskConsensus };
                match self.connection_sets.poll(poll.origin.address, poll.set, &permit, quiet_after, visits) {
                    Ok(Polled::Nothing(_)) if may_park => return Verdict::Park,
                    Ok(Polled::Nothing(page) | Polled::Page(page)) => {
                        self.connection_sets.count_page(poll.origin.address);
                        Ok(Outcome::WatchSet { revision: present, page: Box::new(page) })
                    }
                    Err(error) => Err(error),
                }
            }
            PollKind::Signal(asked) => {
                let Ok(_) = Permit::new(view, caller, &**asked) else { return Verdict::AskConsensus };
                let from = asked.watch.from.expect("a poll for a signal has a revision");
                let is_quiet = from > quiet_after;
                if is_quiet && may_park {
                    return Verdict::Park;
                }
                let next = if is_quiet { from.max(present.next()) } else { from };
                Ok(Outcome::Changes {
                    revision: present,
                    page: Box::new(ChangePage::new(Vec::new(), next, Bytes::new())),
                })
            }
        };
        Verdict::Answer(result)
    }
}

/// The set of a parked poll has had no change before `revision`. The history may be trimmed up to there.
fn skip_to(poll: &mut Poll, revision: Revision, connection_sets: &mut ConnectionSets) {
    if !holds(Guard::PollFollowsRevision) {
        return;
    }
    match &mut poll.kind {
        PollKind::Single(asked, _) | PollKind::Signal(asked) => {
            if asked.watch.from < Some(revision) {
                asked.watch.from = Some(revision);
                asked.from_key = Bytes::new();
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
