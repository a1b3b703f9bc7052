//! `watch`: a stream of messages.
//!
//! The body may create several watches. One series of polls covers all their ranges, and each watch takes its changes from it.
//!
//! A client resumes after the revision of a progress message. So that revision lies neither after an unsent event, nor before the
//! start of the watch: a watch gets progress only while its next revision is the store's next one.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_base::api::{Change, ChangePage, Error, ErrorCode, KeyRange, Outcome, Request, Watch, WatchCursor};
use raftkv_base::limits::{ENCODED_BYTES_TARGET, GATEWAY_WATCHES_MAX};
use raftkv_base::{Instruction, Revision, Role, RoutineResult};

use super::super::events::{POLL_WAIT, check_room};
use super::super::request::HttpRequest;
use super::super::routes::{HttpStep, Site};
use super::error::GatewayError;
use super::history::compacted_revision;
use super::message::JsonMessage;
use super::object::JsonObject;
use super::stream::MessageStream;
use super::{GatewayStep, ask, read_revisions};

/// The id in an answer that belongs to no watch.
const NO_WATCH: i64 = -1;

#[derive(Clone, Copy, PartialEq, Eq)]
enum EventKind {
    Put,
    Delete,
}

struct Subscription {
    range: KeyRange,
    /// The first revision that it has not got completely. 0 in a request stands for the next one.
    from: Revision,
    /// It has got the lesser keys of that revision.
    from_key: Bytes,
    owes_last_fragment: bool,
    with_previous: bool,
    with_progress: bool,
    with_puts: bool,
    with_deletes: bool,
}

enum WatchMessage {
    Create(i64, Subscription),
    Cancel(i64),
    Progress,
}

struct WatchStream {
    subscriptions: BTreeMap<i64, Subscription>,
    out: MessageStream,
    /// The number of `progress_request` messages that wait until all watches have caught up.
    owed_progress: usize,
    /// As in etcd, the stream outlasts a time without a leader unless its client asks otherwise.
    requires_leader: bool,
}

pub fn serve(request: &HttpRequest, site: &Site) -> GatewayStep {
    check_room(site)?;
    let messages: Vec<_> =
        JsonMessage::all(&request.body, GATEWAY_WATCHES_MAX)?.into_iter().map(parse).collect::<Result<_, _>>()?;
    let requires_leader = request.header("grpc-metadata-hasleader") == Some("true");
    let version = request.version;
    read_revisions(move |now, site| {
        let out = MessageStream::new(version);
        let mut stream = WatchStream { subscriptions: BTreeMap::new(), out, owed_progress: 0, requires_leader };
        messages.into_iter().for_each(|message| stream.on_message(message, now.revision, site));
        stream.begin(now.oldest, &now, site)
    })
}

fn parse(mut message: JsonMessage) -> Result<WatchMessage, GatewayError> {
    if let Some(mut cancel) = message.message("cancel_request")? {
        return cancel.number("watch_id").map(WatchMessage::Cancel);
    }
    let Some(mut create) = message.message("create_request")? else {
        let missing = || GatewayError::invalid("a message needs create_request, cancel_request or progress_request");
        return message.message("progress_request")?.map(|_| WatchMessage::Progress).ok_or_else(missing);
    };
    let start = create.bytes("key")?.max(Bytes::from_static(&[0]));
    let filtered = create.choices("filters", &[("NOPUT", EventKind::Put), ("NODELETE", EventKind::Delete)])?;
    let subscription = Subscription {
        range: create.range_from(start)?,
        from: Revision(create.number("start_revision")?.max(0).unsigned_abs()),
        from_key: Bytes::new(),
        owes_last_fragment: false,
        with_previous: create.flag("prev_kv")?,
        with_progress: create.flag("progress_notify")?,
        with_puts: !filtered.contains(&EventKind::Put),
        with_deletes: !filtered.contains(&EventKind::Delete),
    };
    WatchCursor::new(subscription.watch()).request(POLL_WAIT).check()?;
    Ok(WatchMessage::Create(create.number("watch_id")?, subscription))
}

fn answer(site: &Site, revision: Revision, id: i64) -> JsonObject {
    JsonObject::answer(site, revision).number("watch_id", id)
}

impl WatchStream {
    fn on_message(&mut self, message: WatchMessage, now: Revision, site: &Site) {
        let answer = match message {
            WatchMessage::Create(id, subscription) => match self.create(id, subscription, now) {
                Ok(id) => answer(site, now, id).flag("created", true),
                Err(reason) => answer(site, now, NO_WATCH)
                    .flag("created", true)
                    .flag("canceled", true)
                    .text("cancel_reason", reason),
            },
            WatchMessage::Cancel(id) if self.subscriptions.remove(&id).is_some() => {
                answer(site, now, id).flag("canceled", true)
            }
            WatchMessage::Cancel(_) => return,
            WatchMessage::Progress => {
                self.owed_progress += 1;
                return self.maybe_answer_progress(now, site);
            }
        };
        self.out.write(answer.in_stream());
    }

    /// The answer to a `progress_request` speaks for all watches of the stream.
    fn maybe_answer_progress(&mut self, now: Revision, site: &Site) {
        if self.subscriptions.values().all(|subscription| subscription.is_at(now)) {
            for _ in 0..std::mem::take(&mut self.owed_progress) {
                self.out.write(answer(site, now, NO_WATCH).in_stream());
            }
        }
    }

    fn create(&mut self, wanted: i64, mut subscription: Subscription, now: Revision) -> Result<i64, &'static str> {
        if !subscription.range.contains(&subscription.range.start) {
            return Err("mvcc: watcher range is empty");
        }
        let mut ids = if wanted == 0 { 0..=i64::MAX } else { wanted..=wanted };
        let id = ids
            .find(|id| !self.subscriptions.contains_key(id))
            .ok_or("mvcc: duplicate watch ID provided on the WatchStream")?;
        if subscription.from == Revision::ZERO {
            subscription.from = now.next();
        }
        self.subscriptions.insert(id, subscription);
        Ok(id)
    }

    /// Cancels the watches that need a revision before `first`, and polls for the others.
    fn begin(mut self, first: Revision, now: &RoutineResult, site: &Site) -> GatewayStep {
        let compacted = compacted_revision(now);
        for (id, _) in self.subscriptions.extract_if(.., |_, subscription| subscription.from < first) {
            let canceled =
                answer(site, Revision::ZERO, id).flag("canceled", true).number("compact_revision", compacted.0);
            self.out.write(canceled.in_stream());
        }
        self.maybe_answer_progress(now.revision, site);
        let covering = self.subscriptions.values().map(Subscription::watch).reduce(|one, other| {
            let start = one.range.start.min(other.range.start);
            let end = one.range.end.zip(other.range.end).map(|(one, other)| one.max(other));
            Watch::new(KeyRange { start, end }, one.from.min(other.from), one.with_previous || other.with_previous)
        });
        match covering {
            Some(watch) => self.poll(WatchCursor::new(watch).with_leases()),
            None => self.end(None),
        }
    }

    fn poll(mut self, mut cursor: WatchCursor) -> GatewayStep {
        let (written, request) = (self.out.take_unsent(), cursor.request(POLL_WAIT));
        let has_waited = request.describe().wait().is_some();
        let next = ask(request, move |outcome, site| match outcome {
            Ok(Outcome::Changes { revision, page }) => {
                if self.deliver(&page, revision, has_waited, site) {
                    cursor.advance(revision, &page);
                }
                self.poll(cursor)
            }
            Err(error) if cursor.survive(&error) => self.poll(cursor),
            Err(error @ Error { code: ErrorCode::NoLeader, .. }) if !self.requires_leader => {
                self.poll_later(cursor, error)
            }
            Err(Error { code: ErrorCode::RevisionCompacted, .. }) => self.on_compacted(cursor.next_revision()),
            other => self.end(other.err()),
        })?;
        Ok(HttpStep::Stream(written, Some(Box::new(next))))
    }

    /// The history lacks the changes of the revision `refused`. Only a poll shows whether it has those of its oldest revision.
    fn on_compacted(self, refused: Option<Revision>) -> GatewayStep {
        ask(Instruction::nothing().into(), move |now, site| match now {
            Ok(Outcome::Routine(now)) => self.begin(now.oldest.max(refused.unwrap_or(now.oldest).next()), &now, site),
            other => self.end(other.err()),
        })
    }

    /// A removed node never gets a leader again, so its streams end with `error`.
    fn poll_later(self, cursor: WatchCursor, error: Error) -> GatewayStep {
        let step = ask(Request::Status, |status, _| match status {
            Ok(Outcome::Status(status)) if status.role != Role::Uncounted => self.poll(cursor),
            _ => self.end(Some(error)),
        })?;
        Ok(HttpStep::Later(Box::new(step)))
    }

    /// Returns whether all watches have got the page. Otherwise the output is full, and the next poll repeats the page.
    fn deliver(&mut self, page: &ChangePage, now: Revision, has_waited: bool, site: &Site) -> bool {
        let complete = page.next.prev().min(now);
        for (id, subscription) in &mut self.subscriptions {
            if self.out.unsent_bytes() >= ENCODED_BYTES_TARGET {
                return false;
            }
            let message = subscription.take(page, |last| answer(site, complete.max(last), *id));
            let shows_progress = subscription.with_progress && has_waited && subscription.is_at(now);
            if let Some(message) = message.or_else(|| shows_progress.then(|| answer(site, now, *id))) {
                self.out.write(message.in_stream());
            }
        }
        self.maybe_answer_progress(now, site);
        true
    }

    fn end(mut self, error: Option<Error>) -> GatewayStep {
        if let Some(error) = error {
            self.out.write(GatewayError::from(error).in_stream());
        }
        Ok(HttpStep::Stream(self.out.end(), None))
    }
}

impl Subscription {
    fn watch(&self) -> Watch {
        Watch::new(self.range.clone(), Some(self.from), self.with_previous)
    }

    /// Whether the watch has got all events up to `revision`, and needs all later ones.
    fn is_at(&self, revision: Revision) -> bool {
        self.from == revision.next() && self.from_key.is_empty()
    }

    /// The message with its events in `page`, or with the end of its fragments. `head` gets the revision of the last event.
    fn take(&mut self, page: &ChangePage, head: impl FnOnce(Revision) -> JsonObject) -> Option<JsonObject> {
        let is_wanted = |change: &&Change| {
            let has_kind = if change.current.is_some() { self.with_puts } else { self.with_deletes };
            has_kind
                && (change.revision, &change.key) >= (self.from, &self.from_key)
                && self.range.contains(&change.key)
        };
        let changes: Vec<_> = page.changes.iter().filter(is_wanted).collect();
        let closed = (self.owes_last_fragment && page.next > self.from).then_some(self.from);
        if (page.next, &page.next_key) > (self.from, &self.from_key) {
            (self.from, self.from_key) = (page.next, Bytes::copy_from_slice(&page.next_key));
        }
        let last = changes.last().map(|change| change.revision).or(closed)?;
        self.owes_last_fragment = last == page.next;
        Some(
            head(last)
                .flag("fragment", self.owes_last_fragment)
                .list("events", changes.into_iter().map(|change| self.event(change))),
        )
    }

    fn event(&self, Change { revision, key, current, previous, lease, .. }: &Change) -> JsonObject {
        let event = match current {
            Some(found) => JsonObject::default().raw("kv", JsonObject::pair(key, found, *lease)),
            None => JsonObject::default()
                .text("type", "DELETE")
                .raw("kv", JsonObject::default().bytes("key", key).number("mod_revision", revision.0)),
        };
        event.optional(
            "prev_kv",
            previous.as_ref().filter(|_| self.with_previous).map(|found| JsonObject::pair(key, found, None)),
        )
    }
}
