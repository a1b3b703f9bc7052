//! Sends the events of one watch to a client of etcd's service Watch. A search of the history has already found the
//! revisions with events. A *delivery* reads these events only when the client can take them. Runs on an event loop of
//! the HTTP port, in short *slices*. Each slice holds the read lock of the state, and visits a limited number of
//! changes.
//!
//! A client resumes after the revision of its last event, so a response must hold whole revisions. Usually one response
//! holds several revisions. A client that takes *fragments* also accepts one revision in several responses. A revision
//! is *large* if its events do not fit into one slice or one fragment. A large revision goes through these stages:
//!
//! | stage | for a watch that | work | next stage |
//! |---|---|---|---|
//! | fragments | takes fragments | sends the revision in several responses | done |
//! | measuring | takes no fragments | adds up the length of all events, and then sends that length | writing |
//! | writing | takes no fragments | appends the events to that one response | done |

use std::collections::VecDeque;

use bytes::Bytes;
use prost::Message;
use raftkv_api::ErrorCode;
use raftkv_api::protobuf::fields::Append;
use raftkv_base::{Revision, lowered};

use super::events::{DamagedRevision, EventSource, EventView};
use super::subscription::Subscription;
use super::writer::{EncodedEvents, Writer};
use crate::answer::{MESSAGE_BYTES_MAX, too_large};
use crate::call::{Dialect, OUTPUT_BYTES_TARGET};
use crate::encoding::Output;
use crate::messages::etcdserverpb::WatchResponse;
use crate::status::CallError;

/// The maximum size of the events in a fragment. Only a single large event can exceed it. As in etcd, this is just
/// below the limit for requests.
const FRAGMENT_BYTES_MAX: usize = 1535 * 1024;
/// The maximum size of the events in a fragment of the JSON gateway. The gateway sends fragments although its clients
/// never ask for them.
const GATEWAY_FRAGMENT_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The unsent events of one watch.
pub(super) struct Delivery {
    pub watch_id: i64,
    /// The revisions that have changed a key of the watch, in ascending order.
    revisions: VecDeque<Revision>,
    /// The search has covered all revisions up to this one, and has found no other events for the watch.
    complete: Revision,
    /// The progress within the first of the `revisions`, if that revision is large.
    large: Option<LargeRevision>,
}

struct LargeRevision {
    stage: LargeStage,
    /// The stage continues with the event of this key, or else begins with the first event.
    next_key: Option<Bytes>,
}

enum LargeStage {
    Fragments {
        /// The events for the next fragment.
        events: Vec<u8>,
        /// The client has got a fragment of this revision.
        has_sent: bool,
    },
    Measuring {
        bytes: usize,
    },
    Writing {
        bytes_left: usize,
    },
}

/// The result of [`Delivery::write_some`].
pub(super) enum Delivered {
    Partly,
    Wholly,
    /// The next events are large, and stay in the history until there is memory.
    AwaitsMemory,
    /// The history no longer has the events, so the stream must cancel the watch. A new watch can begin at this
    /// revision.
    Compacted(Revision),
}

enum DeliveryError {
    NoMemory,
    Damaged(Revision),
    Call(CallError),
}

impl From<DamagedRevision> for DeliveryError {
    fn from(DamagedRevision(revision): DamagedRevision) -> DeliveryError {
        DeliveryError::Damaged(revision)
    }
}

/// An error that ends the whole stream. The stream can't cancel only the watch, because no response may interrupt a
/// partly sent revision.
fn history_changed() -> CallError {
    CallError::from_code(ErrorCode::Timeout, "the history has changed within a message; watch again")
}

impl Delivery {
    pub fn new(watch_id: i64, revisions: VecDeque<Revision>, complete: Revision) -> Delivery {
        Delivery { watch_id, revisions, complete, large: None }
    }

    /// Whether the client has got only a part of a revision. The stream must send the rest before any other response.
    pub fn is_within_revision(&self) -> bool {
        let stage = self.large.as_ref().map(|large| &large.stage);
        matches!(stage, Some(LargeStage::Writing { .. } | LargeStage::Fragments { has_sent: true, .. }))
    }

    /// The memory for a fragment that has begun. It counts in full, because the fragment is completed in any case.
    pub fn collected_bytes(&self) -> usize {
        match self.large.as_ref().map(|large| &large.stage) {
            Some(LargeStage::Fragments { events, .. }) if !events.is_empty() => GATEWAY_FRAGMENT_BYTES_MAX,
            _ => 0,
        }
    }

    /// Sends one response, or does one slice of a large revision.
    pub fn write_some(&mut self, source: EventSource<'_>, writer: &mut Writer<'_>) -> Result<Delivered, CallError> {
        let Some(&first) = self.revisions.front() else { return Ok(Delivered::Wholly) };
        // Since the search, a snapshot from another node may have taken this node back to an older revision.
        if first > source.view.revision() {
            return Err(history_changed());
        }
        let was_within_revision = self.is_within_revision();
        if first < source.view.first_watchable() || self.lacks_previous_value(first, source, writer.dialect) {
            return if was_within_revision { Err(history_changed()) } else { Ok(Delivered::Compacted(first.next())) };
        }
        if !writer.has_memory() && self.large.is_some() && self.collected_bytes() == 0 {
            return Ok(Delivered::AwaitsMemory);
        }
        let written = match self.large.take() {
            None => self.write_whole_revisions(source, writer),
            Some(large) => self.write_large(first, large, source, writer),
        };
        match written {
            Ok(()) if self.revisions.is_empty() => Ok(Delivered::Wholly),
            Ok(()) => Ok(Delivered::Partly),
            Err(DeliveryError::NoMemory) => Ok(Delivered::AwaitsMemory),
            Err(DeliveryError::Damaged(_)) if was_within_revision => Err(history_changed()),
            Err(DeliveryError::Damaged(revision)) => Ok(Delivered::Compacted(revision.next())),
            Err(DeliveryError::Call(error)) => Err(error),
        }
    }

    /// Whether an event of `revision` needs a `prev_kv` that the history has dropped. The history still has the changes
    /// of its oldest revision, but lacks the previous values of the changed keys. The creation of a key needs no
    /// previous value.
    ///
    /// The events of a client's compacted revision go without `prev_kv`, as in etcd. If another previous value is
    /// missing, the gateway sends that event without `prev_kv` too. Within a large revision, the gateway behaves like
    /// gRPC.
    fn lacks_previous_value(&self, revision: Revision, source: EventSource<'_>, dialect: Dialect) -> bool {
        let needs_previous = source.watch.options.with_previous && (dialect == Dialect::Grpc || self.large.is_some());
        if !needs_previous || revision > source.view.oldest_revision() || source.view.compacted() == Some(revision) {
            return false;
        }
        let first_replacement = source.offer_events(revision, None, &mut 0, |event| event.is_creation());
        matches!(first_replacement, Ok(Some(_)))
    }

    /// Sends a response whose events end with the revision `last`. If the delivery has no further events, the header
    /// names the last revision that the search has covered.
    fn send(&self, last: Revision, events: &[u8], writer: &mut Writer<'_>) {
        let revision = if self.revisions.is_empty() { last.max(self.complete) } else { last };
        writer.send(&writer.head(self.watch_id, revision), events);
    }

    /// Sends one response with as many whole revisions as fit. If the first revision does not fit, this function sends
    /// nothing, and marks that revision as large.
    fn write_whole_revisions(&mut self, source: EventSource<'_>, writer: &mut Writer<'_>) -> Result<(), DeliveryError> {
        let watch = source.watch;
        let only_revision = self.revisions.front().copied().filter(|_| self.revisions.len() == 1);
        if only_revision.is_some_and(|revision| self.reuse_last_events(revision, watch, writer)) {
            return Ok(());
        }
        let mut events = Vec::new();
        let mut count = 0;
        let mut last = None;
        while let Some(&revision) = self.revisions.front()
            && (last.is_none() || (events.len() < lowered!(OUTPUT_BYTES_TARGET) && writer.has_visits_left()))
        {
            let Some(appended) = append_revision(revision, source, &mut events, writer)? else {
                if last.is_none() && !writer.has_memory() {
                    return Err(DeliveryError::NoMemory);
                }
                if last.is_none() {
                    self.large = Some(LargeRevision::new(watch));
                }
                break;
            };
            count += appended;
            last = self.revisions.pop_front();
        }
        // The watch's filters may have removed all events.
        if let Some(last) = last.filter(|_| !events.is_empty()) {
            self.send(last, &events, writer);
            writer.sent_events += count;
            writer.last = only_revision.map(|revision| EncodedEvents {
                revision,
                range: watch.range.clone(),
                options: watch.options,
                events,
                count,
            });
        }
        Ok(())
    }

    /// The writer's last response may have had the same events that this watch needs. In that case, this function sends
    /// those encoded events again, and returns true.
    fn reuse_last_events(&mut self, revision: Revision, watch: &Subscription, writer: &mut Writer<'_>) -> bool {
        let is_same = |last: &mut EncodedEvents| {
            last.revision == revision && last.options == watch.options && last.range == watch.range
        };
        let Some(encoded) = writer.last.take_if(is_same) else { return false };
        self.revisions.clear();
        writer.visits += 1;
        writer.sent_events += encoded.count;
        self.send(revision, &encoded.events, writer);
        writer.last = Some(encoded);
        true
    }

    /// Does one slice of a large revision.
    fn write_large(
        &mut self,
        revision: Revision,
        LargeRevision { stage, next_key }: LargeRevision,
        source: EventSource<'_>,
        writer: &mut Writer<'_>,
    ) -> Result<(), DeliveryError> {
        let slice = LargeSlice { watch_id: self.watch_id, revision, from: next_key.as_deref(), source };
        self.large = match stage {
            LargeStage::Fragments { events, has_sent } => slice.write_fragment(events, has_sent, writer)?,
            LargeStage::Measuring { bytes } => slice.measure(bytes, writer)?,
            LargeStage::Writing { bytes_left } => slice.write_measured(bytes_left, writer)?,
        };
        if self.large.is_none() {
            self.revisions.pop_front();
        }
        Ok(())
    }
}

impl LargeRevision {
    fn new(watch: &Subscription) -> LargeRevision {
        let stage = if watch.takes_fragments {
            LargeStage::Fragments { events: Vec::new(), has_sent: false }
        } else {
            LargeStage::Measuring { bytes: 0 }
        };
        LargeRevision { stage, next_key: None }
    }
}

/// One slice of a large revision, from the key `from` on. Each stage returns the remaining work, or `None` after the
/// last event.
struct LargeSlice<'a> {
    watch_id: i64,
    revision: Revision,
    from: Option<&'a [u8]>,
    source: EventSource<'a>,
}

type RemainingWork = Result<Option<LargeRevision>, DeliveryError>;

impl LargeSlice<'_> {
    /// Appends further events to `events`, the next fragment. Sends the fragment when it is full, or when the revision
    /// has no further event.
    fn write_fragment(self, mut events: Vec<u8>, has_sent: bool, writer: &mut Writer<'_>) -> RemainingWork {
        let mut is_full = false;
        let next_key = self.source.offer_events(self.revision, self.from, &mut writer.visits, |event| {
            is_full = !append_if_fits(event, &mut events, writer.dialect);
            writer.sent_events += u64::from(!is_full);
            !is_full
        })?;
        if is_full || (next_key.is_none() && !events.is_empty()) {
            // In etcd, `fragment` means that a further fragment follows.
            let head = WatchResponse { fragment: is_full, ..writer.head(self.watch_id, self.revision) };
            writer.send(&head, &std::mem::take(&mut events));
        }
        let stage = LargeStage::Fragments { events, has_sent: has_sent || is_full };
        Ok(next_key.is_some().then_some(LargeRevision { stage, next_key }))
    }

    /// Adds the length of further events to `bytes`. After the last event, it begins the response with the total
    /// length.
    fn measure(self, mut bytes: usize, writer: &mut Writer<'_>) -> RemainingWork {
        let next_key = self.source.offer_events(self.revision, self.from, &mut writer.visits, |event| {
            bytes += event.field_bytes();
            true
        })?;
        if next_key.is_some() {
            return Ok(Some(LargeRevision { stage: LargeStage::Measuring { bytes }, next_key }));
        }
        if bytes == 0 {
            return Ok(None);
        }
        let head = writer.head(self.watch_id, self.revision);
        if bytes + head.encoded_len() > MESSAGE_BYTES_MAX {
            return Err(DeliveryError::Call(too_large(bytes)));
        }
        writer.begin(&head, bytes);
        Ok(Some(LargeRevision { stage: LargeStage::Writing { bytes_left: bytes }, next_key: None }))
    }

    /// Appends further events to the response that [`LargeSlice::measure`] has begun.
    fn write_measured(self, mut bytes_left: usize, writer: &mut Writer<'_>) -> RemainingWork {
        let mut exceeds_length = false;
        let next_key = self.source.offer_events(self.revision, self.from, &mut writer.visits, |event| {
            if writer.out.len() >= 2 * lowered!(OUTPUT_BYTES_TARGET) {
                return false;
            }
            let Some(rest) = bytes_left.checked_sub(event.field_bytes()) else {
                exceeds_length = true;
                return false;
            };
            bytes_left = rest;
            writer.sent_events += 1;
            event.encode(&mut Output(writer.out));
            true
        })?;
        // The events can differ from the events that `measure` has seen. Below the feature level `ETCD_LEVEL`, a
        // version loses its lease when a write replaces that version.
        if exceeds_length || (next_key.is_none() && bytes_left > 0) {
            return Err(DeliveryError::Call(history_changed()));
        }
        Ok(next_key.is_some().then_some(LargeRevision { stage: LargeStage::Writing { bytes_left }, next_key }))
    }
}

/// Appends all events of `revision` to `events`, and returns their number. If the events don't fit into one fragment,
/// the slice or the memory, this function appends nothing, and returns `None`.
fn append_revision(
    revision: Revision,
    source: EventSource<'_>,
    events: &mut Vec<u8>,
    writer: &mut Writer<'_>,
) -> Result<Option<u64>, DamagedRevision> {
    let has_any_memory = writer.has_memory();
    let bytes_before = events.len();
    let mut count = 0;
    let next_key = source.offer_events(revision, None, &mut writer.visits, |event| {
        count += 1;
        let has_memory = has_any_memory || events.len() + event.field_bytes() <= writer.event_bytes_max;
        has_memory && append_if_fits(event, events, writer.dialect)
    })?;
    if next_key.is_some() {
        events.truncate(bytes_before);
        return Ok(None);
    }
    Ok(Some(count))
}

/// Appends `event` to `events`, unless `events` would become too large for one fragment. The first event always fits.
fn append_if_fits(event: &EventView<'_>, events: &mut Vec<u8>, dialect: Dialect) -> bool {
    let bytes_max = if dialect == Dialect::Grpc { FRAGMENT_BYTES_MAX } else { GATEWAY_FRAGMENT_BYTES_MAX };
    let bytes_max = lowered!("FRAGMENT_BYTES_MAX", bytes_max);
    let fits = events.is_empty() || events.len() + event.field_bytes() <= bytes_max;
    if fits {
        event.encode(&mut Append(events));
    }
    fits
}
