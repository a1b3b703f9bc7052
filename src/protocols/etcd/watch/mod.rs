//! The service Watch: any number of watches on one stream. The history is their only buffer.
//!
//! The stream repeats these steps, and takes the first one that has work:
//!
//! 1. It goes on with a message that is partly written.
//! 2. It takes the client's messages, after a confirmation of the current revision.
//! 3. It sends the events that the last search has found (`delivery`).
//! 4. It searches the history for the next group of watches (`search`). The groups take turns, so no watch starves.
//! 5. It sends progress, and waits for a change in the ranges of its watches.
//!
//! A client resumes after the revision of a progress message. So a watch gets progress only in step 5, when all events up to that
//! revision are written, and never for a revision before its start.

mod delivery;
mod meter;
mod rights;
mod search;

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use raftkv_api::access::{Caller, Home};
use raftkv_api::{ErrorCode, Instruction, KeyRange};
use raftkv_base::limits::WATCH_SET_WATCHES_MAX;
use raftkv_base::{Moment, Revision};
use raftkv_kv::View;
use raftkv_watch::{SetMember, WatchSet};

use self::delivery::{Delivered, Delivery, Writer};
use self::meter::WatchMeter;
use crate::access::ReadNeeds;
use crate::call::OUTPUT_BYTES_TARGET;
use crate::messages::etcdserverpb::watch_create_request::FilterType;
use crate::messages::etcdserverpb::watch_request::RequestUnion;
use crate::messages::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use crate::range::selected_in;
use crate::retries::retry_time;
use crate::state::{Signal, await_set, confirmation, confirmed_revision};
use crate::status::CallError;
use crate::step::{
    Answer, Context, HandlerStep, StepResult, WakeOn, ask, read_state, revision_of, routine_result, wait,
};

/// The id in an answer that belongs to no watch.
const NO_WATCH: i64 = -1;
/// An idle stream checks at least this often that its node still applies the log.
const IDLE_MAX: Duration = Duration::from_secs(5);
/// The stream ends if it can't read the state of its node for this time. A long election timeout extends it.
const STALL_MAX: Duration = Duration::from_secs(30);
/// Most messages of the client that one step takes.
const STEP_MESSAGES_MAX: usize = 1024;

pub(crate) struct Subscription {
    range: KeyRange,
    /// The events leave out this many bytes of each key.
    home_bytes: usize,
    /// No search needs to look at an earlier revision for it.
    from: Revision,
    with_previous: bool,
    with_puts: bool,
    with_deletes: bool,
    with_progress: bool,
    takes_fragments: bool,
    /// It has got no event since the last time for progress.
    is_quiet: bool,
}

impl SetMember for Subscription {
    fn range(&self) -> &KeyRange {
        &self.range
    }

    fn from(&self) -> Revision {
        self.from
    }
}

struct WatchStream {
    caller: Caller,
    /// All watches have passed the rules after this number of changes of the users.
    judged_changes: u64,
    set: WatchSet<Subscription>,
    next_id: i64,
    deliveries: VecDeque<Delivery>,
    /// The number of progress requests without an answer, and the revision that their answers must reach.
    owed_progress: (usize, Revision),
    progress_at: Moment,
    stalled_since: Option<Moment>,
    meter: WatchMeter,
}

pub(crate) fn watch(cx: &mut Context<'_>) -> StepResult {
    let stream = WatchStream {
        caller: cx.caller(),
        judged_changes: 0,
        set: WatchSet::new(&cx.node.watch_index()),
        next_id: 0,
        deliveries: VecDeque::new(),
        owed_progress: (0, Revision::ZERO),
        progress_at: cx.node.now() + cx.node.limits().progress_interval,
        stalled_since: None,
        meter: WatchMeter::new(cx.node.watch_counters()),
    };
    Box::new(stream).go_on(cx)
}

fn answer(id: i64, revision: Revision, cx: &Context<'_>) -> WatchResponse {
    WatchResponse { header: cx.header(revision), watch_id: id, ..WatchResponse::default() }
}

/// Answers the request for a new watch.
fn refuse(cancel_reason: String, revision: Revision, cx: &mut Context<'_>) {
    cx.send(&WatchResponse { created: true, canceled: true, cancel_reason, ..answer(NO_WATCH, revision, cx) });
}

fn watched_by(asked: &WatchCreateRequest, home: &Home) -> KeyRange {
    // The copies let the message go.
    let [key, range_end] = [&asked.key, &asked.range_end].map(|bytes| Bytes::copy_from_slice(bytes));
    let mut range = selected_in(home, &key.max(Bytes::from_static(&[0])), &range_end);
    // The range of one key ends with that key and a zero, so both ends can share their memory.
    if let Some(end) = range.end.as_ref().filter(|end| end.starts_with(&range.start)) {
        range.start = end.slice(..range.start.len());
    }
    range
}

impl WatchStream {
    fn go_on(mut self: Box<Self>, cx: &mut Context<'_>) -> StepResult {
        cx.call.gathered_bytes = self.set.bytes();
        if !cx.call.inbox.is_empty() && !self.deliveries.front().is_some_and(Delivery::has_begun) {
            return self.confirm_messages(cx);
        }
        if self.set.watches().is_empty() && cx.is_gateway() {
            return Ok(HandlerStep::Done);
        }
        let (header, dialect) = (cx.node.header(), cx.call.options.dialect);
        let mut writer = Writer::new(header, dialect, &mut cx.call.out);
        // `work` judges the range of each watch.
        let work = read_state(&*cx.node, self.caller, &ReadNeeds::Login, |view| self.work(view, &mut writer))?;
        cx.node.count_visits(self.caller, writer.visits);
        self.meter.count_events(writer.sent_events);
        self.meter.set_watches(self.set.watches().len(), self.deliveries.len());
        match work.transpose()? {
            None => self.await_state(cx, |stream, cx| stream.go_on(cx)),
            Some(work) => {
                self.stalled_since = None;
                match work {
                    Work::Left => wait(WakeOn::Turn, |cx| self.go_on(cx)),
                    Work::Done => self.rest(cx),
                }
            }
        }
    }

    /// The node lacks its data, or works on a long command.
    fn await_state(
        mut self: Box<Self>,
        cx: &mut Context<'_>,
        then: impl FnOnce(Box<Self>, &mut Context<'_>) -> StepResult + Send + 'static,
    ) -> StepResult {
        let now = cx.node.now();
        if now.since(*self.stalled_since.get_or_insert(now)) >= STALL_MAX.max(retry_time(cx.node)) {
            return Err(CallError::of(ErrorCode::Timeout, "this node can't read its data; ask another node"));
        }
        wait(WakeOn::Pause, |cx| then(self, cx))
    }

    // ---- the client's messages ---------------------------------------------------------------------------------

    /// A new watch and a progress message must not lag behind a revision that the client has seen at another node.
    fn confirm_messages(self: Box<Self>, cx: &mut Context<'_>) -> StepResult {
        let count = cx.call.inbox.len().min(STEP_MESSAGES_MAX);
        if cx.node.leaderless_since().is_some() && !cx.is_gateway() {
            return self.take_messages(count, Revision::ZERO, cx);
        }
        let count = match rights::first_for_verdict(count, cx) {
            Some((0, range)) => return self.ask_verdict(range),
            Some((earlier, _)) => earlier,
            None => count,
        };
        confirmation(move |answer, cx| self.on_confirmation(count, confirmed_revision(answer), cx))
    }

    /// The client's next message creates a watch of `range`.
    fn ask_verdict(self: Box<Self>, range: KeyRange) -> StepResult {
        ask(Instruction::RequireRead(range).into(), |answer, cx| match answer {
            Err(error) if matches!(error.code, ErrorCode::PermissionDenied | ErrorCode::RateLimited) => {
                cx.call.inbox.pop_front();
                refuse(CallError::from(error).as_cancel_reason(), cx.local_revision(), cx);
                wait(WakeOn::Turn, |cx| self.go_on(cx))
            }
            answer => self.on_confirmation(1, routine_result(answer).map(|result| result.revision), cx),
        })
    }

    fn on_confirmation(
        self: Box<Self>,
        count: usize,
        confirmed: Result<Revision, CallError>,
        cx: &mut Context<'_>,
    ) -> StepResult {
        match confirmed {
            Err(status) if cx.is_gateway() => Err(status),
            confirmed => self.take_messages(count, confirmed.unwrap_or_default(), cx),
        }
    }

    fn take_messages(mut self: Box<Self>, count: usize, confirmed: Revision, cx: &mut Context<'_>) -> StepResult {
        let Some((local, compacted)) = cx.read(&ReadNeeds::Login, |view| (view.revision(), view.compacted()))? else {
            return self.await_state(cx, move |stream, cx| stream.take_messages(count, confirmed, cx));
        };
        let now = local.max(confirmed).max(Revision(1));
        self.set.restart_if_empty(local);
        let mut too_old = Vec::new();
        for _ in 0..count {
            match cx.next_message::<WatchRequest>()?.and_then(|message| message.request_union) {
                Some(RequestUnion::CreateRequest(asked)) => {
                    let is_compacted = revision_of(asked.start_revision).is_some_and(|from| Some(from) < compacted);
                    too_old.extend(self.on_create(&asked, now, cx).filter(|_| is_compacted));
                }
                Some(RequestUnion::CancelRequest(asked)) => {
                    let has_existed = self.remove(asked.watch_id);
                    if has_existed {
                        cx.send(&WatchResponse { canceled: true, ..answer(asked.watch_id, now, cx) });
                    }
                }
                // Without a confirmation, the answer could lag behind other nodes. A client that needs progress asks again.
                Some(RequestUnion::ProgressRequest(_)) if confirmed == Revision::ZERO => {}
                Some(RequestUnion::ProgressRequest(_)) => self.owed_progress = (self.owed_progress.0 + 1, confirmed),
                None if cx.is_gateway() => {
                    return Err(CallError::invalid(
                        "a message needs create_request, cancel_request or progress_request",
                    ));
                }
                None => {}
            }
        }
        let (header, dialect) = (cx.node.header(), cx.call.options.dialect);
        let mut writer = Writer::new(header, dialect, &mut cx.call.out);
        too_old.into_iter().for_each(|id| self.cancel_compacted(id, compacted.unwrap_or_default(), &mut writer));
        self.meter.set_watches(self.set.watches().len(), self.deliveries.len());
        wait(WakeOn::Turn, |cx| self.go_on(cx))
    }

    /// Returns the id of the new watch.
    fn on_create(&mut self, asked: &WatchCreateRequest, now: Revision, cx: &mut Context<'_>) -> Option<i64> {
        let range = watched_by(asked, cx.home());
        let created = match cx.enforce(&ReadNeeds::Range(range.clone())) {
            Err(refusal) => Err(refusal.as_cancel_reason()),
            Ok(()) => self.create(asked, range, now, cx).map_err(str::to_string),
        };
        let id = created.map_err(|reason| refuse(reason, now, cx)).ok()?;
        cx.send(&WatchResponse { created: true, ..answer(id, now, cx) });
        Some(id)
    }

    fn create(
        &mut self,
        asked: &WatchCreateRequest,
        range: KeyRange,
        now: Revision,
        cx: &Context<'_>,
    ) -> Result<i64, &'static str> {
        if asked.start_revision < 0 && !cx.is_gateway() {
            return Err("etcdserver: mvcc: required revision has been compacted");
        }
        if !range.contains(&range.start) {
            return Err("mvcc: watcher range is empty");
        }
        if self.set.watches().len() >= WATCH_SET_WATCHES_MAX {
            const { assert!(WATCH_SET_WATCHES_MAX == 100_000, "the message names the limit") };
            cx.node.count_refusal(raftkv_api::CapacityLimit::Watches);
            return Err("raftkv: a stream has at most 100000 watches; open another stream");
        }
        let id = if asked.watch_id == 0 { self.free_id() } else { asked.watch_id };
        if self.set.watches().contains_key(&id) {
            return Err("mvcc: duplicate watch ID provided on the WatchStream");
        }
        let lacks = |filter: FilterType| !asked.filters.contains(&filter.into());
        let subscription = Subscription {
            range,
            home_bytes: cx.home().0.len(),
            from: revision_of(asked.start_revision).unwrap_or(now.next()),
            with_previous: asked.prev_kv,
            with_puts: lacks(FilterType::Noput),
            with_deletes: lacks(FilterType::Nodelete),
            with_progress: asked.progress_notify,
            takes_fragments: asked.fragment || cx.is_gateway(),
            is_quiet: true,
        };
        self.set.add(id, subscription);
        Ok(id)
    }

    fn free_id(&mut self) -> i64 {
        let id = (self.next_id..).find(|id| !self.set.watches().contains_key(id)).expect("most ids are free");
        self.next_id = id + 1;
        id
    }

    /// Returns whether the watch existed.
    fn remove(&mut self, id: i64) -> bool {
        if !self.set.remove(id) {
            return false;
        }
        // A later watch may get the same id.
        self.deliveries.retain(|delivery| delivery.id != id);
        true
    }

    /// A watch can begin again at the revision `first`.
    fn cancel_compacted(&mut self, id: i64, first: Revision, writer: &mut Writer<'_>) {
        if self.remove(id) {
            let compact_revision = first.0.cast_signed();
            let canceled = WatchResponse { canceled: true, compact_revision, ..writer.head(id, Revision::ZERO) };
            writer.send(&canceled, &[]);
        }
    }

    // ---- events ------------------------------------------------------------------------------------------------

    /// Does one slice of steps 1, 3 and 4.
    fn work(&mut self, view: View<'_>, writer: &mut Writer<'_>) -> Result<Work, CallError> {
        let first = view.first_watchable().max(view.compacted().unwrap_or_default());
        while writer.has_time() && writer.out.len() < OUTPUT_BYTES_TARGET {
            if self.judged_changes != view.access().changes() {
                self.judge_again(view, writer)?;
            }
            if let Some(delivery) = self.deliveries.front_mut() {
                let (id, watch) = (delivery.id, self.set.get_mut(delivery.id).expect("its end removes its deliveries"));
                watch.is_quiet = false;
                match delivery.write_some(view, watch, writer)? {
                    Delivered::Partly => {}
                    Delivered::Wholly => drop(self.deliveries.pop_front()),
                    Delivered::Compacted(needed) => self.cancel_compacted(id, first.max(needed), writer),
                }
                continue;
            }
            let Some((deliveries, compacted)) = search::find_events(&mut self.set, view, &mut writer.visits) else {
                return Ok(Work::Done);
            };
            self.deliveries = deliveries;
            compacted.into_iter().for_each(|id| self.cancel_compacted(id, first, writer));
        }
        Ok(Work::Left)
    }

    // ---- progress ----------------------------------------------------------------------------------------------

    /// All events up to the revision of the node are written.
    fn rest(mut self: Box<Self>, cx: &mut Context<'_>) -> StepResult {
        let complete = self.set.complete_revision().max(Revision(1));
        let (owed, needed) = &mut self.owed_progress;
        if *owed > 0 && complete >= *needed && self.set.watches().values().all(|watch| watch.from <= complete.next()) {
            let count = STEP_MESSAGES_MAX.min(*owed);
            *owed -= count;
            (0..count).for_each(|_| cx.send(&answer(NO_WATCH, complete, cx)));
            return wait(WakeOn::Turn, |cx| self.go_on(cx));
        }
        let now = cx.node.now();
        if now >= self.progress_at {
            self.progress_at = now + cx.node.limits().progress_interval;
            for (id, watch) in self.set.iter_mut() {
                if std::mem::replace(&mut watch.is_quiet, true) && watch.with_progress && watch.from <= complete.next()
                {
                    cx.send(&answer(id, complete, cx));
                }
            }
            return wait(WakeOn::Turn, |cx| self.go_on(cx));
        }
        if self.set.watches().is_empty() && cx.is_gateway() {
            return Ok(HandlerStep::Done);
        }
        // Progress that waits for a revision must notice the changes of all keys.
        let set = (self.owed_progress.0 == 0).then(|| self.set.id());
        let range = if set.is_some() { self.set.hull() } else { KeyRange::default() };
        let from = self.set.complete_revision().next();
        let until = self.progress_at.min(now + IDLE_MAX);
        await_set(range, set, from, until.since(now), move |signal, cx| self.on_signal(signal, from, until, cx))
    }

    fn on_signal(
        mut self: Box<Self>,
        signal: Signal,
        from: Revision,
        until: Moment,
        cx: &mut Context<'_>,
    ) -> StepResult {
        self.set.skip_to(signal.quiet_before);
        if signal.revision.is_none_or(|revision| revision >= from) || cx.node.now() < until {
            return self.go_on(cx);
        }
        // A node that has stopped applying the log looks like an idle one. Only a read exposes it.
        let on_answer = move |answer: Answer, cx: &mut Context<'_>| match answer {
            Err(error)
                if error.code == ErrorCode::Timeout && cx.node.intact_revision().is_some_and(|own| own < from) =>
            {
                Err(error.into())
            }
            _ => self.go_on(cx),
        };
        confirmation(on_answer)
    }
}

enum Work {
    Left,
    Done,
}
