//! Implements etcd's service Watch. One stream carries any number of watches. Runs on an event loop of the HTTP port.
//!
//! The stream buffers no events. It reads them from the store's history when the client can take them, so a slow client
//! costs no memory. [`WatchStream::advance`] checks the following jobs in order, and does the first job that is due:
//!
//! 1. Finish a revision whose events are only partly sent.
//! 2. Take the client's messages, which create and cancel watches, or ask for progress.
//! 3. Send the events that the last search has found.
//! 4. Search the history for further events.
//! 5. Send progress notifications, and wait for a change in the watched ranges.
//!
//! One slice of the later jobs follows each job 2. Otherwise a client that keeps sending messages would get no events.
//!
//! After a broken connection, a client resumes after the last revision that it has seen. That revision may come from a
//! progress notification. So the stream sends progress only in job 5, when it has sent all events up to that revision.
//!
//! Jobs 1, 3 and 4 run in short *slices*. Each slice holds the read lock of the state, and visits a limited number of
//! changes. A *confirmation* is a linearizable read without a key, which tells the stream the cluster's current
//! revision.
//!
//! | file | content |
//! |---|---|
//! | `subscription` | one watch, with its options |
//! | `rights` | checks the user's right to read the watched keys |
//! | `search` | finds the revisions at which each watch has events |
//! | `delivery` | packs the events of one watch into responses |
//! | `events`, `writer` | encodes events; writes responses |
//! | `meter` | the stream's share of the metrics |

mod delivery;
mod events;
mod meter;
mod rights;
mod search;
mod subscription;
mod writer;

use std::collections::VecDeque;
use std::time::Duration;

use raftkv_api::access::Caller;
use raftkv_api::{ErrorCode, Instruction, KeyRange};
use raftkv_base::limits::WATCH_SET_WATCHES_MAX;
use raftkv_base::{Moment, Revision, lowered};
use raftkv_interthread::watch_index::WatchIndex;
use raftkv_kv::View;
use raftkv_watch::{WatchSet, watch_bytes};

use self::delivery::{Delivered, Delivery};
use self::events::EventSource;
use self::meter::WatchMeter;
use self::subscription::{Subscription, watched_range};
use self::writer::Writer;
use crate::access::ReadNeeds;
use crate::call::OUTPUT_BYTES_TARGET;
use crate::messages::etcdserverpb::watch_request::RequestUnion;
use crate::messages::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use crate::redirection::{accepts_redirection, should_redirect, stream_status, watch_hold};
use crate::retries::retry_time;
use crate::state::{Signal, await_set_change, confirmed_revision, request_confirmation};
use crate::status::CallError;
use crate::step::{Context, HandlerStep, StepResult, WakeOn, ask, read_state, revision_of, routine_result, wait};

/// The `watch_id` of a response that belongs to the whole stream, or to a refused watch.
const NO_WATCH: i64 = -1;
/// An idle stream checks at least this often that its node still applies the log.
const IDLE_MAX: Duration = Duration::from_secs(5);
/// The stream ends if the node's state stays unreadable for this time. A long election timeout extends it.
const STALL_MAX: Duration = Duration::from_secs(30);
/// One step handles at most this many messages of the client.
const STEP_MESSAGES_MAX: usize = 1024;

/// One Watch call. Each step is a function:
///
/// | step | waits for | next step |
/// |---|---|---|
/// | `advance` | nothing | `confirm_messages`; else `send_slice` |
/// | `send_slice` | the next turn, while events are left | `advance`; `on_caught_up`; `await_memory` |
/// | `await_memory` | memory for large events, or a message of the client | `advance` |
/// | `confirm_messages` | a confirmation, or the authorization of a new watch | `take_messages` |
/// | `take_messages` | the next turn | `send_slice` |
/// | `on_caught_up` | the next turn, if it has sent progress or has messages | `advance`; else `await_events`; `send_elsewhere` if this member is cut off |
/// | `await_events` | a change, a message of the client, or a timeout | `on_signal` |
/// | `on_signal` | a confirmation, if the node has been idle for long | `advance` |
struct WatchStream {
    caller: Caller,
    /// The node counts the changes of users and roles. This field holds that count from the stream's last check of all
    /// watches' rights.
    checked_access_changes: u64,
    /// The stream's watches, by their ids.
    set: WatchSet<Subscription>,
    /// Holds the node's budget for the memory of all watches.
    index: WatchIndex,
    /// The search for an unused watch id begins here.
    next_id: i64,
    /// The unsent events from the last search, with one entry for each watch that has events.
    deliveries: VecDeque<Delivery>,
    progress_requests: ProgressRequests,
    /// The time for the next periodic progress notifications.
    progress_at: Moment,
    /// The node's state has been unreadable since this time.
    stalled_since: Option<Moment>,
    opened_at: Moment,
    meter: WatchMeter,
}

/// The client's unanswered progress requests.
#[derive(Default)]
struct ProgressRequests {
    count: usize,
    /// The cluster's revision at the time of the last request. The responses wait until the stream has sent all events
    /// up to this revision.
    needed: Revision,
}

/// The result of one slice of sending events.
enum EventsState {
    MoreToSend,
    AwaitsMemory,
    CaughtUp,
}

pub(crate) fn watch(cx: &mut Context<'_>) -> StepResult {
    let stream = WatchStream {
        caller: cx.caller(),
        checked_access_changes: 0,
        set: WatchSet::new(&cx.node.watch_index()),
        index: cx.node.watch_index(),
        next_id: 0,
        deliveries: VecDeque::new(),
        progress_requests: ProgressRequests::default(),
        progress_at: cx.node.now() + cx.node.limits().progress_interval,
        stalled_since: None,
        opened_at: cx.node.now(),
        meter: WatchMeter::new(cx.node.watch_counters()),
    };
    cx.call.handler_redirects = accepts_redirection(cx.call.options);
    Box::new(stream).advance(cx)
}

fn response_to(id: i64, revision: Revision, cx: &Context<'_>) -> WatchResponse {
    WatchResponse { header: cx.header(revision), watch_id: id, ..WatchResponse::default() }
}

/// Refuses a new watch. As in etcd, the response is marked as both created and canceled.
fn refuse(cancel_reason: String, revision: Revision, cx: &mut Context<'_>) {
    cx.send(&WatchResponse { created: true, canceled: true, cancel_reason, ..response_to(NO_WATCH, revision, cx) });
}

/// Serves a stream whose token is invalid. As in etcd, the stream refuses each new watch, and stays open until the client
/// leaves. jetcd would take the end of the stream for the end of its watch.
pub(crate) fn refuse_each(cancel_reason: String, cx: &mut Context<'_>) -> StepResult {
    let Some(WatchRequest { request_union }) = cx.next_message()? else {
        let until = if cx.call.has_input_ended { WakeOn::Sweep } else { WakeOn::Input };
        return wait(until, |cx| refuse_each(cancel_reason, cx));
    };
    if let Some(RequestUnion::CreateRequest(_)) = request_union {
        refuse(cancel_reason.clone(), cx.local_revision(), cx);
    }
    wait(WakeOn::NextTurn, |cx| refuse_each(cancel_reason, cx))
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        self.index.lock().release_bytes(self.set.bytes());
    }
}

impl WatchStream {
    fn advance(self: Box<Self>, cx: &mut Context<'_>) -> StepResult {
        if !cx.call.inbox.is_empty() && !self.deliveries.front().is_some_and(Delivery::is_within_revision) {
            return self.confirm_messages(cx);
        }
        self.send_slice(cx)
    }

    fn send_slice(mut self: Box<Self>, cx: &mut Context<'_>) -> StepResult {
        if self.is_finished(cx) {
            return Ok(HandlerStep::Done);
        }
        let mut writer = Writer::new(cx.node.header(), cx.call.options.dialect, &mut cx.call.out);
        writer.event_bytes_max = cx.node.event_bytes_max();
        // The read demands only a login here, because `send_events` checks the rights of each watch itself.
        let sent = read_state(&*cx.node, self.caller, &ReadNeeds::Login, |view| self.send_events(view, &mut writer))?;
        cx.node.count_visits(self.caller, writer.visits);
        self.meter.count_events(writer.sent_events);
        self.meter.set_watches(self.set.watches().len(), self.deliveries.len());
        cx.call.collected_bytes = self.deliveries.front().map_or(0, Delivery::collected_bytes);
        let Some(state) = sent.transpose()? else { return self.await_state(cx, WatchStream::advance) };
        self.stalled_since = None;
        match state {
            EventsState::MoreToSend => self.advance_in_next_turn(),
            EventsState::AwaitsMemory => self.await_memory(cx),
            EventsState::CaughtUp => self.on_caught_up(cx),
        }
    }

    #[cold]
    fn await_memory(self: Box<Self>, cx: &Context<'_>) -> StepResult {
        let bytes_max = cx.node.event_bytes_max();
        // Small events wait only until the client has read the earlier ones.
        let has_output = !cx.call.out.is_empty();
        if !has_output {
            cx.node.count_memory_wait();
        }
        wait(WakeOn::Pause, move |cx| {
            let may_advance = cx.node.event_bytes_max() > bytes_max
                || !cx.call.inbox.is_empty()
                || (has_output && cx.call.out.is_empty());
            if may_advance { self.advance_in_next_turn() } else { self.await_memory(cx) }
        })
    }

    fn advance_in_next_turn(self: Box<Self>) -> StepResult {
        wait(WakeOn::NextTurn, |cx| self.advance(cx))
    }

    /// A client of the gateway sends all its messages at the start. So its stream ends with its last watch.
    fn is_finished(&self, cx: &Context<'_>) -> bool {
        self.set.watches().is_empty() && cx.is_gateway() && cx.call.inbox.is_empty()
    }

    /// The node's state is unreadable. Calls `then` after a pause, or ends the stream after [`STALL_MAX`].
    fn await_state(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        then: impl FnOnce(Box<Self>, &mut Context<'_>) -> StepResult + Send + 'static,
    ) -> StepResult {
        let now = cx.node.now();
        if now.since(*self.stalled_since.get_or_insert(now)) >= STALL_MAX.max(retry_time(cx.node)) {
            let stalled = CallError::from_code(ErrorCode::Timeout, "this node can't read its data; ask another node");
            return self.send_elsewhere(stalled, cx);
        }
        if self.must_redirect(cx) {
            return self.send_elsewhere(stream_status(cx.call.options), cx);
        }
        wait(WakeOn::Pause, |cx| then(self, cx))
    }

    // ---- the client's messages ---------------------------------------------------------------------------------

    /// Gets a confirmed revision for the messages that have arrived so far. The client may have seen a newer revision
    /// at another node. A watch "from now" must not begin before that revision, and a progress notification must not
    /// name an older revision.
    fn confirm_messages(self: Box<Self>, cx: &mut Context<'_>) -> StepResult {
        let count = cx.call.inbox.len().min(lowered!(STEP_MESSAGES_MAX));
        // As in etcd, a client of gRPC can create and cancel watches without a leader.
        if cx.node.leaderless_since().is_some() && !cx.is_gateway() {
            return self.take_messages(count, None, cx);
        }
        let count = match rights::first_watch_for_consensus(count, cx) {
            Some((0, range)) => return self.authorize_by_consensus(range),
            // Take only the messages before that watch. The watch is then the first message in the next call of this
            // function.
            Some((position, _)) => position,
            None => count,
        };
        request_confirmation(move |answer, cx| self.on_confirmation(count, confirmed_revision(answer), cx))
    }

    /// Asks consensus to authorize the client's next message, which creates a watch of `range`. A refusal affects only
    /// that watch, and the stream continues.
    fn authorize_by_consensus(self: Box<Self>, range: KeyRange) -> StepResult {
        ask(Instruction::RequireRead(range).into(), |answer, cx| match answer {
            Err(error) if matches!(error.code, ErrorCode::PermissionDenied | ErrorCode::RateLimited) => {
                cx.call.inbox.pop_front();
                refuse(CallError::from(error).as_cancel_reason(), cx.local_revision(), cx);
                self.advance_in_next_turn()
            }
            answer => self.on_confirmation(1, routine_result(answer).map(|result| result.revision), cx),
        })
    }

    /// Handles the result of the confirmation. If the confirmation has failed, a stream of the JSON gateway ends, but a
    /// gRPC stream continues without a confirmed revision. Revision 0, which a new store has, also counts as
    /// unconfirmed.
    fn on_confirmation(
        self: Box<Self>,
        count: usize,
        confirmed: Result<Revision, CallError>,
        cx: &mut Context<'_>,
    ) -> StepResult {
        match confirmed {
            Err(status) if cx.is_gateway() => Err(status),
            confirmed => self.take_messages(count, confirmed.ok().filter(|revision| *revision > Revision::ZERO), cx),
        }
    }

    /// Handles the client's next `count` messages. `confirmed` is `None` if the confirmation has failed or was skipped.
    fn take_messages(
        mut self: Box<Self>,
        count: usize,
        confirmed: Option<Revision>,
        cx: &mut Context<'_>,
    ) -> StepResult {
        let Some((local, compacted)) = cx.read(&ReadNeeds::Login, |view| (view.revision(), view.compacted()))? else {
            return self.await_state(cx, move |stream, cx| stream.take_messages(count, confirmed, cx));
        };
        let present = local.max(confirmed.unwrap_or_default()).max(Revision(1));
        self.set.restart_if_empty(local);
        // As in etcd, a watch that starts before the last compaction is first created, and then canceled.
        let mut too_old = Vec::new();
        for _ in 0..count {
            match cx.next_message::<WatchRequest>()?.and_then(|message| message.request_union) {
                Some(RequestUnion::CreateRequest(request)) => {
                    let is_compacted = revision_of(request.start_revision).is_some_and(|from| Some(from) < compacted);
                    too_old.extend(self.on_create(&request, present, cx).filter(|_| is_compacted));
                }
                Some(RequestUnion::CancelRequest(request)) => self.on_cancel(request.watch_id, present, cx),
                Some(RequestUnion::ProgressRequest(_)) => self.on_progress_request(confirmed),
                None if cx.is_gateway() => {
                    return Err(CallError::invalid(
                        "a message needs create_request, cancel_request or progress_request",
                    ));
                }
                None => {}
            }
        }
        let mut writer = Writer::new(cx.node.header(), cx.call.options.dialect, &mut cx.call.out);
        for id in too_old {
            self.cancel_compacted(id, compacted.unwrap_or_default(), &mut writer);
        }
        self.meter.set_watches(self.set.watches().len(), self.deliveries.len());
        wait(WakeOn::NextTurn, |cx| self.send_slice(cx))
    }

    /// Creates a watch or refuses it, and responds. Returns the id of the new watch.
    fn on_create(&mut self, request: &WatchCreateRequest, present: Revision, cx: &mut Context<'_>) -> Option<i64> {
        match self.create(request, present, cx) {
            Ok(id) => {
                cx.send(&WatchResponse { created: true, ..response_to(id, present, cx) });
                Some(id)
            }
            Err(reason) => {
                refuse(reason, present, cx);
                None
            }
        }
    }

    fn on_cancel(&mut self, id: i64, present: Revision, cx: &mut Context<'_>) {
        let has_existed = self.remove(id);
        if has_existed {
            cx.send(&WatchResponse { canceled: true, ..response_to(id, present, cx) });
        }
    }

    /// Records a request for progress. Without a confirmed revision, the stream ignores the request. The client may
    /// have seen a newer revision at another node, and the response could then name an older revision. A client that
    /// needs progress asks again.
    fn on_progress_request(&mut self, confirmed: Option<Revision>) {
        if let Some(needed) = confirmed {
            self.progress_requests.count += 1;
            self.progress_requests.needed = needed;
        }
    }

    /// Adds a watch to the set, and returns its id. An error is the `cancel_reason` for the client.
    fn create(&mut self, request: &WatchCreateRequest, present: Revision, cx: &Context<'_>) -> Result<i64, String> {
        let range = watched_range(request, cx.home());
        cx.enforce(&ReadNeeds::Range(range.clone())).map_err(|refusal| refusal.as_cancel_reason())?;
        if request.start_revision < 0 && !cx.is_gateway() {
            return Err("etcdserver: mvcc: required revision has been compacted".into());
        }
        if !range.contains(&range.start) {
            return Err("mvcc: watcher range is empty".into());
        }
        if self.set.watches().len() >= WATCH_SET_WATCHES_MAX {
            const { assert!(WATCH_SET_WATCHES_MAX == 100_000, "the message names the limit") };
            cx.node.count_refusal(raftkv_api::CapacityLimit::Watches);
            return Err("raftkv: a stream has at most 100000 watches; open another stream".into());
        }
        let id = if request.watch_id == 0 { self.allocate_id() } else { request.watch_id };
        if self.set.watches().contains_key(&id) {
            return Err("mvcc: duplicate watch ID provided on the WatchStream".into());
        }
        if !self.index.lock().reserve_bytes(watch_bytes(&range)) {
            cx.node.count_refusal(raftkv_api::CapacityLimit::Watches);
            return Err("raftkv: the watches of this node take their share of its memory; ask another node".into());
        }
        self.set.add(id, Subscription::new(request, range, present, cx));
        Ok(id)
    }

    fn allocate_id(&mut self) -> i64 {
        let id = (self.next_id..).find(|id| !self.set.watches().contains_key(id)).expect("most ids are free");
        self.next_id = id + 1;
        id
    }

    /// Returns whether the watch existed.
    fn remove(&mut self, id: i64) -> bool {
        let bytes_before = self.set.bytes();
        if !self.set.remove(id) {
            return false;
        }
        self.index.lock().release_bytes(bytes_before - self.set.bytes());
        // Drop the unsent events too. Otherwise a new watch with the same id would get them.
        self.deliveries.retain(|delivery| delivery.watch_id != id);
        true
    }

    /// Cancels a watch whose events the history has dropped. The response tells the client that a new watch can begin
    /// at `first`.
    fn cancel_compacted(&mut self, id: i64, first: Revision, writer: &mut Writer<'_>) {
        if self.remove(id) {
            let compact_revision = first.0.cast_signed();
            let canceled = WatchResponse { canceled: true, compact_revision, ..writer.head(id, Revision::ZERO) };
            writer.send(&canceled, &[]);
        }
    }

    // ---- events ------------------------------------------------------------------------------------------------

    /// Searches for events and sends them, for one slice. The slice ends when it has visited its maximum number of
    /// changes, or when the output is full.
    fn send_events(&mut self, view: View<'_>, writer: &mut Writer<'_>) -> Result<EventsState, CallError> {
        let first_watchable = view.first_watchable().max(view.compacted().unwrap_or_default());
        while writer.has_visits_left() && writer.out.len() < lowered!(OUTPUT_BYTES_TARGET) {
            if self.checked_access_changes != view.access().changes() {
                self.recheck_rights(view, writer)?;
            }
            if let Some(delivery) = self.deliveries.front_mut() {
                if writer.out.len() >= writer.event_bytes_max {
                    return Ok(EventsState::AwaitsMemory);
                }
                let id = delivery.watch_id;
                let watch = self.set.get_mut(id).expect("a removed watch loses its deliveries");
                watch.is_quiet = false;
                match delivery.write_some(EventSource { view, watch }, writer)? {
                    Delivered::Partly => {}
                    Delivered::AwaitsMemory => return Ok(EventsState::AwaitsMemory),
                    Delivered::Wholly => drop(self.deliveries.pop_front()),
                    Delivered::Compacted(first) => self.cancel_compacted(id, first.max(first_watchable), writer),
                }
                continue;
            }
            let Some(found) = search::find_events(&mut self.set, view, &mut writer.visits) else {
                return Ok(EventsState::CaughtUp);
            };
            self.deliveries = found.deliveries;
            for id in found.compacted {
                self.cancel_compacted(id, first_watchable, writer);
            }
        }
        Ok(EventsState::MoreToSend)
    }

    // ---- progress and waiting ----------------------------------------------------------------------------------

    /// The stream has sent all events up to the node's revision, so it may report progress.
    fn on_caught_up(mut self: Box<Self>, cx: &mut Context<'_>) -> StepResult {
        let complete = self.set.complete_revision().max(Revision(1));
        if self.may_answer_progress_requests(complete) {
            self.answer_progress_requests(complete, cx);
            return self.advance_in_next_turn();
        }
        let now = cx.node.now();
        if now >= self.progress_at {
            self.progress_at = now + cx.node.limits().progress_interval;
            self.notify_quiet_watches(complete, cx);
            return self.advance_in_next_turn();
        }
        if !cx.call.inbox.is_empty() {
            return self.advance_in_next_turn();
        }
        if self.is_finished(cx) {
            return Ok(HandlerStep::Done);
        }
        if self.must_redirect(cx) {
            return self.send_elsewhere(stream_status(cx.call.options), cx);
        }
        self.await_events(now)
    }

    /// Whether the client should resume its watches at another member, because this member gets no further changes.
    #[inline]
    fn must_redirect(&self, cx: &Context<'_>) -> bool {
        cx.call.handler_redirects
            && should_redirect(cx.node)
            && cx.node.now().since(self.opened_at) >= watch_hold(self.set.watches().len())
    }

    /// Ends the stream with `status`, after which the client resumes its watches at another member.
    ///
    /// Go's client resumes each watch after its last event. The other members may have compacted that revision without this
    /// member's knowledge, and would cancel the watch. So each watch first gets a progress notification, even if it has asked for
    /// none. A watch with an event at that very revision gets none, because older clients would get that event again.
    #[cold]
    fn send_elsewhere(&self, status: CallError, cx: &mut Context<'_>) -> StepResult {
        let has_sent_all = self.deliveries.is_empty() && self.set.lagging_groups() == 0;
        if cx.call.handler_redirects && has_sent_all {
            let complete = self.set.complete_revision();
            for (id, _) in self.set.watches().iter().filter(|(_, watch)| watch.from <= complete) {
                cx.send(&response_to(*id, complete, cx));
            }
        }
        Err(status)
    }

    fn may_answer_progress_requests(&self, complete: Revision) -> bool {
        self.progress_requests.count > 0
            && complete >= self.progress_requests.needed
            && self.set.watches().values().all(|watch| watch.may_get_progress(complete))
    }

    fn answer_progress_requests(&mut self, complete: Revision, cx: &mut Context<'_>) {
        let count = self.progress_requests.count.min(lowered!(STEP_MESSAGES_MAX));
        self.progress_requests.count -= count;
        for _ in 0..count {
            cx.send(&response_to(NO_WATCH, complete, cx));
        }
    }

    /// Sends the periodic progress notifications. A watch gets a notification if it has asked for them, and has had no
    /// event in this interval.
    fn notify_quiet_watches(&mut self, complete: Revision, cx: &mut Context<'_>) {
        for (id, watch) in self.set.iter_mut() {
            if watch.is_quiet && watch.with_progress && watch.may_get_progress(complete) {
                cx.send(&response_to(id, complete, cx));
            }
            watch.is_quiet = true;
        }
    }

    fn await_events(mut self: Box<Self>, now: Moment) -> StepResult {
        // An unanswered progress request waits until the node reaches a certain revision, which may change no key.
        if self.progress_requests.count > 0 {
            self.set.await_any_revision();
        }
        let from = self.set.complete_revision().next();
        let until = self.progress_at.min(now + IDLE_MAX);
        await_set_change(self.set.hull(), Some(self.set.id()), from, until.since(now), move |signal, cx| {
            self.on_signal(signal, from, until, cx)
        })
    }

    /// Continues after the wait for a change. `signal` is the result of the wait, `from` was its first revision, and
    /// `until` was its deadline.
    fn on_signal(
        mut self: Box<Self>,
        signal: Signal,
        from: Revision,
        until: Moment,
        cx: &mut Context<'_>,
    ) -> StepResult {
        self.set.skip_to(signal.quiet_before);
        let has_applied_nothing = signal.revision.is_some_and(|revision| revision < from);
        if has_applied_nothing && cx.node.now() >= until { self.check_node_applies(from) } else { self.advance(cx) }
    }

    /// Checks whether the node still applies the log. The last wait has timed out, and the node has applied no new
    /// revision meanwhile. Either the cluster is idle, or this node has stopped applying the log. If the node has
    /// stopped applying, a confirmation times out. The stream then ends, and the client moves to another node.
    fn check_node_applies(self: Box<Self>, from: Revision) -> StepResult {
        request_confirmation(move |answer, cx| match answer {
            Err(error)
                if error.code == ErrorCode::Timeout && cx.node.intact_revision().is_some_and(|own| own < from) =>
            {
                self.send_elsewhere(error.into(), cx)
            }
            _ => self.advance(cx),
        })
    }
}
