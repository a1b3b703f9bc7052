//! Judges one stream of etcd's service Watch. Each watch gets exactly the model's changes, in whole revisions and in order.
//! Progress never overtakes an event, and never goes back. An undisturbed node delivers events and progress in time.

use raftkv_etcd::messages::mvccpb::Event;

use super::calls::{HIDDEN, REFUSAL};
use super::prelude::*;
use super::semantics::{NO_END, key_range, pair_at};
use super::users::reading;
use crate::bounds::PROGRESS_DELAY_MAX;

const EVENTS: &str = "etcd: a watch has no gap, repetition or reordering";
const PROGRESS: &str = "etcd: progress neither overtakes an event nor goes back";
const ASKED: &str = "etcd: a stream sends only messages that its client has asked for";
const FRAGMENTS: &str = "etcd: fragments come in a row, and only on request";
const CURRENT: &str = "etcd: a new watch knows the current revision";
pub const TIMELY: &str = "etcd: an undisturbed stream delivers events and progress";

/// The id in a message for the whole stream.
pub const ALL_WATCHES: i64 = -1;

#[derive(Debug)]
struct OpenWatch {
    request: WatchCreateRequest,
    outset: Outset,
    /// The revision in the response to the request.
    created: i64,
    /// The client would resume at this revision.
    next: i64,
    /// The node has had the time to search all revisions before this one. So their compaction must not end the watch.
    searched: i64,
    /// When the client has asked to cancel the watch.
    canceled_at: Option<Time>,
    /// Since when the watch waits for a periodic notification.
    quiet_since: Option<Time>,
}

#[derive(Default)]
pub struct WatchChecker {
    creating: VecDeque<(WatchCreateRequest, Outset)>,
    watches: BTreeMap<i64, OpenWatch>,
    /// The ids in the unanswered cancellations.
    canceling: Vec<i64>,
    /// The floors of the unanswered progress requests. A node without a leader drops such requests.
    progress_floors: VecDeque<i64>,
    /// The requests after which no sufficient progress has come.
    awaited_progress: Vec<Outset>,
    /// The fragments of an incomplete revision, as one response.
    fragments: Option<WatchResponse>,
    progress: i64,
    /// Progress waits until the store reaches the start of each watch.
    latest_start: i64,
}

pub fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |pair| pair.mod_revision)
}

fn is_denial(response: &WatchResponse) -> bool {
    ["permission denied", "user name is empty"].iter().any(|sentence| response.cancel_reason.ends_with(sentence))
}

impl OpenWatch {
    /// The missing events up to the revision `last`. The events of one revision are sorted by key.
    fn events_until(&self, checks: &Checks, last: i64) -> Vec<Event> {
        let watch = Watch::range(key_range(&self.request.key, &self.request.range_end));
        let mut events = Vec::new();
        for change in checks.model.changes(&watch, unsigned(self.next)..unsigned(self.next.max(last + 1))) {
            let (key, mod_revision) = (change.key, signed(change.revision));
            let prev_kv = pair_at(&checks.model, &key, mod_revision - 1).filter(|_| self.request.prev_kv);
            let (kind, filter, kv) = match pair_at(&checks.model, &key, mod_revision) {
                Some(pair) => (EventType::Put, FilterType::Noput, pair),
                None => (EventType::Delete, FilterType::Nodelete, KeyValue { key, mod_revision, ..Default::default() }),
            };
            if !self.request.filters.contains(&filter.into()) {
                events.push(Event { r#type: kind.into(), kv: Some(kv), prev_kv });
            }
        }
        events
    }

    fn check_uncompacted(&self) -> Verdict {
        ensure(HIDDEN, self.next >= self.outset.compacted, || format!("{self:?} is served"))
    }

    fn on_events(&mut self, checks: &Checks, revision: i64, events: &[Event]) -> Verdict {
        self.check_uncompacted()?;
        let last = events.last().map_or(0, revision_of);
        self.outset.on_allowed(checks, &reading(&self.request.key, &self.request.range_end).into(), last)?;
        let mut expected = self.events_until(checks, last);
        // As in etcd, the events of a compacted revision lack `prev_kv` once a trim has dropped those values.
        let dropped = self.outset.oldest(checks).min(checks.model.latest.compacted.map_or(0, signed));
        for event in expected.iter_mut().filter(|event| revision_of(event) <= dropped) {
            if events.iter().any(|sent| sent.kv == event.kv && sent.prev_kv.is_none()) {
                event.prev_kv = None;
            }
        }
        let key_of = |event: &Event| event.kv.as_ref().map(|pair| pair.key.clone());
        let is_in_order = events.is_sorted_by_key(|event| {
            let order = checks.etcd.write_orders.get(&revision_of(event)).zip(key_of(event));
            (revision_of(event), order.map(|(order, key)| order.iter().position(|written| *written == key)))
        });
        let mut sorted = events.to_vec();
        sorted.sort_by_key(|event| (revision_of(event), key_of(event)));
        ensure(EVENTS, is_in_order && sorted == expected && last <= revision, || {
            format!("{self:?} got {events:?} at revision {revision}; the model has {expected:?}")
        })?;
        self.next = last + 1;
        Ok(())
    }

    fn on_progress(&mut self, checks: &Checks, revision: i64) -> Verdict {
        self.check_uncompacted()?;
        let missing = self.events_until(checks, revision);
        ensure(PROGRESS, missing.is_empty() && revision + 1 >= self.next, || {
            format!("{self:?} got progress to revision {revision}, and lacks {missing:?}")
        })?;
        self.next = revision + 1;
        Ok(())
    }

    /// A watch may begin at a compaction. After a trim, it also needs the revision before its start.
    fn on_compacted(&self, checks: &Checks, compact_revision: i64) -> Verdict {
        let first = self.outset.first_readable(checks).max(self.outset.oldest(checks) + 1);
        let holds = self.next.max(self.searched) < compact_revision && compact_revision <= first;
        ensure("etcd: only a compaction of its events ends a watch", holds, || {
            format!("{self:?} is told to begin at {compact_revision}; its node can serve a watch from {first}")
        })
    }
}

impl WatchChecker {
    pub fn ids(&self) -> impl Iterator<Item = i64> {
        self.watches.keys().copied()
    }

    pub fn is_creating(&self, id: i64) -> bool {
        self.creating.iter().any(|(request, _)| request.watch_id == id)
    }

    pub fn on_sent(&mut self, request: RequestUnion, outset: Outset) {
        match request {
            RequestUnion::CreateRequest(request) => {
                self.latest_start = self.latest_start.max(request.start_revision);
                self.creating.push_back((request, outset));
            }
            RequestUnion::CancelRequest(request) => {
                self.canceling.push(request.watch_id);
                if let Some(watch) = self.watches.get_mut(&request.watch_id) {
                    watch.canceled_at.get_or_insert(outset.at);
                }
            }
            RequestUnion::ProgressRequest(_) => {
                self.progress_floors.push_back(outset.floor);
                self.awaited_progress.push(outset);
            }
        }
    }

    /// Returns a response once it is complete. Go's client loses events if another watch's response comes between two fragments.
    pub fn join_fragments(&mut self, mut response: WatchResponse) -> Result<Option<WatchResponse>, Violation> {
        if let Some(earlier) = self.fragments.take() {
            ensure(FRAGMENTS, earlier.watch_id == response.watch_id, || format!("{response:?} follows {earlier:?}"))?;
            response.events.splice(..0, earlier.events);
        }
        if !response.fragment {
            return Ok(Some(response));
        }
        let is_allowed = self.watches.get(&response.watch_id).is_some_and(|watch| watch.request.fragment);
        ensure(FRAGMENTS, is_allowed, || format!("the stream sends {response:?}"))?;
        self.fragments = Some(response);
        Ok(None)
    }

    /// `troubled_at`: the last time at which the node could not confirm a revision.
    pub fn on_response(&mut self, checks: &Checks, response: &WatchResponse, troubled_at: Time) -> Verdict {
        let id = response.watch_id;
        let is_expected = match id {
            _ if response.created => !self.creating.is_empty() && !self.watches.contains_key(&id),
            ALL_WATCHES => !self.progress_floors.is_empty() && response.events.is_empty(),
            _ => self.watches.contains_key(&id),
        };
        ensure(ASKED, is_expected, || format!("the stream sends {response:?}"))?;
        if response.created {
            return self.on_created(checks, response, troubled_at);
        }
        if response.canceled {
            return self.on_canceled(checks, response);
        }
        let Some(watch) = self.watches.get_mut(&id) else {
            return self.on_progress(checks, response.header.unwrap_or_default().revision);
        };
        watch.quiet_since = None;
        let revision = watch.outset.revision_in(checks, response.header)?;
        if response.events.is_empty() {
            watch.on_progress(checks, revision)
        } else {
            watch.on_events(checks, revision, &response.events)
        }
    }

    fn on_created(&mut self, checks: &Checks, response: &WatchResponse, troubled_at: Time) -> Verdict {
        let (request, mut outset) = self.creating.pop_front().expect("the message was expected");
        // As in etcd, a node without a leader creates the watch on its own state.
        if troubled_at >= outset.at {
            excuse(CURRENT)?;
            outset = outset.unconfirmed(0);
        }
        // As in etcd, a node that lags uses its own rules and compaction. It sends only events from before their change.
        if outset.applied < outset.acknowledged {
            excuse(CURRENT)?;
            outset.acknowledged = outset.applied;
            outset.compacted =
                outset.compacted.min(signed(checks.model.after(outset.applied).compacted.unwrap_or_default()));
        }
        let read = reading(&request.key, &request.range_end).into();
        if is_denial(response) {
            return outset.on_denied(checks, &read);
        }
        let told = || format!("{request:?} from {outset:?} got {response:?}");
        let is_empty = !request.range_end.is_empty() && request.range_end != NO_END && request.range_end <= request.key;
        if response.canceled {
            let is_duplicate = request.watch_id != 0 && self.watches.contains_key(&request.watch_id);
            return ensure(REFUSAL, is_empty || is_duplicate, told);
        }
        ensure(ASKED, !is_empty && [0, response.watch_id].contains(&request.watch_id), told)?;
        let revision = outset.revision_in(checks, response.header)?;
        outset.on_allowed(checks, &read, 0)?;
        if outset.floor > 0 {
            ensure(CURRENT, revision >= outset.floor, told)?;
        }
        let next = if request.start_revision == 0 { revision + 1 } else { request.start_revision };
        let watch =
            OpenWatch { request, outset, created: revision, next, searched: 0, canceled_at: None, quiet_since: None };
        self.watches.insert(response.watch_id, watch);
        Ok(())
    }

    /// Within a revision, a stream can't cancel a single watch. So it ends if the receiving watch has lost its right.
    pub fn has_denied_watch(&self, checks: &Checks) -> bool {
        let mut watches = self.watches.values();
        watches.any(|OpenWatch { request, outset, .. }| {
            outset.on_denied(checks, &reading(&request.key, &request.range_end).into()).is_ok()
        })
    }

    fn on_canceled(&mut self, checks: &Checks, response: &WatchResponse) -> Verdict {
        let watch = self.watches.remove(&response.watch_id);
        if let Some(OpenWatch { request, outset, .. }) = watch.as_ref().filter(|_| is_denial(response)) {
            return outset.on_denied(checks, &reading(&request.key, &request.range_end).into());
        }
        if let Some(watch) = watch.filter(|_| response.compact_revision != 0) {
            return watch.on_compacted(checks, response.compact_revision);
        }
        let position = self.canceling.iter().position(|id| *id == response.watch_id);
        let asked = position.map(|position| self.canceling.remove(position));
        ensure(ASKED, asked.is_some(), || format!("the stream sends {response:?}"))
    }

    fn on_progress(&mut self, checks: &Checks, revision: i64) -> Verdict {
        let floor = self.progress_floors.pop_front().expect("the message was expected");
        let possible = floor.max(self.progress)..=signed(checks.model.revision());
        ensure(PROGRESS, possible.contains(&revision), || format!("progress names {revision}, outside {possible:?}"))?;
        self.progress = revision;
        self.awaited_progress.retain(|outset| outset.floor > revision);
        self.watches.values_mut().try_for_each(|watch| watch.on_progress(checks, revision))
    }

    /// As in etcd, a progress request gets no answer while a watch of its stream is behind.
    pub fn on_lag(&mut self, now: Time) {
        self.awaited_progress.iter_mut().for_each(|outset| outset.at = now);
    }

    /// The node may have dropped the progress requests so far, and the position of its search.
    pub fn on_disturbance(&mut self) {
        self.awaited_progress.clear();
        for watch in self.watches.values_mut() {
            watch.searched = 0;
            watch.quiet_since = None;
        }
    }

    /// Kubernetes' bookmarks need the periodic notifications. An event skips the next one, even if a filter drops that event.
    /// The node is undisturbed, and has had `revision` for a while.
    pub fn check_notified(&mut self, now: Time, interval: Duration, revision: i64) -> Verdict {
        for watch in self.watches.values_mut() {
            if watch.request.progress_notify
                && watch.request.filters.is_empty()
                && watch.request.start_revision.max(watch.created) <= revision
            {
                let deadline =
                    *watch.quiet_since.get_or_insert(now) + 5 * interval.as_nanos() as Time / 2 + PROGRESS_DELAY_MAX;
                ensure("etcd: a quiet watch gets periodic progress", now <= deadline, || {
                    format!("{watch:?} gets none")
                })?;
            }
        }
        Ok(())
    }

    /// The node had `revision` at the time `then`, and has since had enough undisturbed time.
    pub fn check_delivered(&mut self, checks: &Checks, then: Time, revision: i64) -> Verdict {
        let uncreated = self.creating.front().filter(|(_, outset)| outset.at < then);
        ensure(TIMELY, uncreated.is_none(), || format!("{uncreated:?} has no answer"))?;
        let unanswered =
            self.awaited_progress.first().filter(|outset| outset.at < then && self.latest_start <= revision + 1);
        ensure(TIMELY, unanswered.is_none(), || format!("the progress request from {unanswered:?} has no answer"))?;
        for watch in self.watches.values_mut().filter(|watch| watch.outset.at < then) {
            watch.check_uncompacted()?;
            let missing = watch.events_until(checks, revision);
            ensure(TIMELY, missing.is_empty(), || format!("{watch:?} lacks {missing:?} since {then} ns"))?;
            ensure(TIMELY, watch.canceled_at.is_none_or(|at| at >= then), || format!("{watch:?} is still open"))?;
            watch.searched = revision + 1;
        }
        Ok(())
    }
}
