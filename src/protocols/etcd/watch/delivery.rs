//! Writes the events of one watch at some revisions, straight from the history.
//!
//! A message holds whole revisions, because a client resumes after the revision of its last event. A *large* revision does not fit
//! one slice, or one buffer:
//!
//! | the watch | a large revision |
//! |---|---|
//! | takes fragments | goes in several messages |
//! | takes none | is measured in slices, and then written in slices as one message |

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use raftkv_api::protobuf::fields::{Append, Fields};
use raftkv_api::{ErrorCode, KeyRange, RecordParts};
use raftkv_base::limits::SCAN_VISITS_MAX;
use raftkv_base::{LeaseId, Revision};
use raftkv_kv::{KeyChange, PlainRecord, RevisionError, Version, View};

use super::Subscription;
use crate::answer::{MESSAGE_BYTES_MAX, too_large};
use crate::call::{Dialect, OUTPUT_BYTES_TARGET};
use crate::encoding::{Output, PairView, nested_bytes, put_nested, put_prefix};
use crate::messages::etcdserverpb::{ResponseHeader, WatchResponse};
use crate::messages::mvccpb::event::EventType;
use crate::status::CallError;

/// The field `events` of a `WatchResponse`.
const EVENTS: u32 = 11;
/// The most bytes of events in a fragment, unless it has only one. etcd's fragments stay below its limit for requests.
const FRAGMENT_BYTES_MAX: usize = 1535 * 1024;
/// The same for the gateway, whose clients never ask for fragments.
const GATEWAY_FRAGMENT_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The output of one slice.
pub(super) struct Writer<'a> {
    pub header: ResponseHeader,
    pub dialect: Dialect,
    pub out: &'a mut BytesMut,
    pub visits: usize,
    pub sent_events: u64,
    /// The next watch may get the same bytes.
    last: Option<EncodedEvents>,
}

/// The events of one revision for one kind of watch.
struct EncodedEvents {
    revision: Revision,
    range: KeyRange,
    options: [bool; 3],
    events: Vec<u8>,
    count: u64,
}

impl Subscription {
    /// Two watches of a stream with the same range and the same options get the same events.
    fn options(&self) -> [bool; 3] {
        [self.with_previous, self.with_puts, self.with_deletes]
    }
}

impl Writer<'_> {
    pub fn new(header: ResponseHeader, dialect: Dialect, out: &mut BytesMut) -> Writer<'_> {
        Writer { header, dialect, out, visits: 0, sent_events: 0, last: None }
    }

    pub fn has_time(&self) -> bool {
        self.visits < SCAN_VISITS_MAX
    }

    pub fn head(&self, id: i64, revision: Revision) -> WatchResponse {
        let header = Some(ResponseHeader { revision: revision.0.cast_signed(), ..self.header });
        WatchResponse { header, watch_id: id, ..WatchResponse::default() }
    }

    /// Begins a message whose events have `events_bytes`.
    fn begin(&mut self, head: &WatchResponse, events_bytes: usize) {
        let head_bytes = head.encoded_len();
        put_prefix(head_bytes + events_bytes, head_bytes + events_bytes.min(OUTPUT_BYTES_TARGET), self.out);
        head.encode_raw(self.out);
    }

    pub fn send(&mut self, head: &WatchResponse, events: &[u8]) {
        self.begin(head, events.len());
        self.out.put_slice(events);
    }
}

/// An `Event` that borrows its keys and values.
struct EventView<'a> {
    kind: EventType,
    current: PairView<'a>,
    previous: Option<PairView<'a>>,
}

fn without_home<'a>(parts: RecordParts<'a>, watch: &Subscription) -> RecordParts<'a> {
    RecordParts { key: &parts.key[watch.home_bytes..], ..parts }
}

/// A version with its plain value.
struct EventRecord<'a> {
    record: PlainRecord<'a>,
    lease: LeaseId,
}

impl<'a> EventRecord<'a> {
    #[inline]
    fn read(
        version: Option<Version<'a>>,
        view: View<'a>,
        visits: &mut usize,
    ) -> Result<Option<EventRecord<'a>>, RevisionError> {
        let Some(version) = version else { return Ok(None) };
        Ok(Some(EventRecord { record: view.plain(version, visits)?, lease: view.lease_of_version(version) }))
    }

    #[inline]
    fn pair(&self, watch: &Subscription) -> PairView<'_> {
        PairView { parts: without_home(self.record.parts(), watch), lease: self.lease }
    }
}

/// Offers the event of `change` to `take`, unless the watch filters it out. Returns false if `take` declines it.
fn offer_event(
    change: KeyChange<'_>,
    (view, watch): (View<'_>, &Subscription),
    visits: &mut usize,
    take: &mut dyn FnMut(&EventView<'_>) -> bool,
) -> Result<bool, RevisionError> {
    let current = view.version_at(change.key, change.revision, visits);
    let is_wanted = if current.is_some() { watch.with_puts } else { watch.with_deletes };
    if !is_wanted {
        return Ok(true);
    }
    let current = EventRecord::read(current, view, visits)?;
    let previous = EventRecord::read(change.previous.filter(|_| watch.with_previous), view, visits)?;
    let previous = previous.as_ref().map(|previous| previous.pair(watch));
    let event = match &current {
        Some(current) => EventView { kind: EventType::Put, current: current.pair(watch), previous },
        None => {
            let (key, mod_revision) = (&change.key[watch.home_bytes..], change.revision);
            let parts = RecordParts { key, value: &[], create_revision: Revision::ZERO, mod_revision, version: 0 };
            EventView { kind: EventType::Delete, current: PairView { parts, lease: LeaseId(0) }, previous }
        }
    };
    Ok(take(&event))
}

impl EventView<'_> {
    fn is_creation(&self) -> bool {
        self.current.parts.create_revision == self.current.parts.mod_revision
    }

    fn content_bytes(&self) -> usize {
        let kind_bytes = if self.kind == EventType::Delete { 2 } else { 0 };
        kind_bytes + self.current.field_bytes() + self.previous.as_ref().map_or(0, PairView::field_bytes)
    }

    fn field_bytes(&self) -> usize {
        nested_bytes(EVENTS, self.content_bytes())
    }

    fn put(&self, out: &mut impl Fields) {
        put_nested(EVENTS, self.content_bytes(), out);
        out.number(1, self.kind as u64);
        out.message(2, &self.current);
        self.previous.iter().for_each(|previous| out.message(3, previous));
    }
}

pub(super) enum Delivered {
    Partly,
    Wholly,
    /// The history lacks what the watch needs. A watch can begin at this revision at the earliest.
    Compacted(Revision),
}

enum DeliveryError {
    /// A compressed value of this revision can't be read.
    Damaged(Revision),
    Call(CallError),
}

fn history_changed() -> CallError {
    CallError::of(ErrorCode::Timeout, "the history has changed within a message; watch again")
}

pub(super) struct Delivery {
    pub id: i64,
    /// The revisions that change a key of the watch, ascending.
    revisions: VecDeque<Revision>,
    /// The watch has no other events up to this revision.
    complete: Revision,
    /// The first revision is large, and goes on with this key.
    large: Option<(LargeStage, Bytes)>,
}

enum LargeStage {
    /// With the events for the next fragment, and whether a fragment has gone.
    Fragments {
        events: Vec<u8>,
        has_sent: bool,
    },
    Measuring {
        bytes: usize,
    },
    Writing {
        bytes_left: usize,
    },
}

/// Offers the events of one revision from the key `from` on to `take`, until it declines one or the slice has had its visits.
/// Returns the key with which the revision goes on.
fn offer_events(
    (view, watch): (View<'_>, &Subscription),
    (revision, from): (Revision, &[u8]),
    visits: &mut usize,
    mut take: impl FnMut(&EventView<'_>) -> bool,
) -> Result<Option<Bytes>, DeliveryError> {
    let visits_max = *visits + SCAN_VISITS_MAX;
    let is_wanted = |change: &KeyChange<'_>| change.revision == revision && watch.range.contains(change.key);
    for change in view.changes_from(revision, from).take_while(is_wanted) {
        *visits += 1;
        if *visits > visits_max
            || !offer_event(change, (view, watch), visits, &mut take).map_err(|_| DeliveryError::Damaged(revision))?
        {
            return Ok(Some(Bytes::copy_from_slice(change.key)));
        }
    }
    Ok(None)
}

impl Delivery {
    pub fn new(id: i64, revisions: VecDeque<Revision>, complete: Revision) -> Delivery {
        Delivery { id, revisions, complete, large: None }
    }

    /// Whether no other message may come before the next bytes of this delivery.
    pub fn has_begun(&self) -> bool {
        matches!(self.large, Some((LargeStage::Writing { .. } | LargeStage::Fragments { has_sent: true, .. }, _)))
    }

    pub fn write_some(
        &mut self,
        view: View<'_>,
        watch: &Subscription,
        writer: &mut Writer<'_>,
    ) -> Result<Delivered, CallError> {
        let Some(&first) = self.revisions.front() else { return Ok(Delivered::Wholly) };
        let lacks_previous = first <= view.oldest_revision() && self.misses_previous(view, watch, writer);
        // A state from another node's snapshot may lag.
        if first < view.first_watchable() || first > view.revision() || lacks_previous {
            if self.has_begun() || first > view.revision() {
                return Err(history_changed());
            }
            return Ok(Delivered::Compacted(first.next()));
        }
        let had_begun = self.has_begun();
        let written = match self.large.take() {
            None => self.write_small(view, watch, writer),
            Some((stage, from)) => self.write_large(stage, &from, (view, watch), writer).map(|next| self.large = next),
        };
        match written {
            Ok(()) if self.revisions.is_empty() => Ok(Delivered::Wholly),
            Ok(()) => Ok(Delivered::Partly),
            Err(DeliveryError::Damaged(_)) if had_begun => Err(history_changed()),
            Err(DeliveryError::Damaged(revision)) => Ok(Delivered::Compacted(revision.next())),
            Err(DeliveryError::Call(error)) => Err(error),
        }
    }

    /// Whether an event of the history's oldest revision needs its replaced version, which is gone. The gateway leaves it out.
    fn misses_previous(&self, view: View<'_>, watch: &Subscription, writer: &mut Writer<'_>) -> bool {
        let place = (self.revisions[0], &watch.range.start[..]);
        let is_strict = writer.dialect == Dialect::Grpc || self.large.is_some();
        watch.with_previous
            && is_strict
            && offer_events((view, watch), place, &mut 0, |event| event.is_creation())
                .is_ok_and(|declined| declined.is_some())
    }

    /// The revision for the header of a message that ends with the revision `last`.
    fn header_revision(&self, last: Revision) -> Revision {
        if self.revisions.is_empty() { last.max(self.complete) } else { last }
    }

    /// Writes one message with the next revisions, or finds that the first one is large.
    fn write_small(
        &mut self,
        view: View<'_>,
        watch: &Subscription,
        writer: &mut Writer<'_>,
    ) -> Result<(), DeliveryError> {
        let only = self.revisions.front().copied().filter(|_| self.revisions.len() == 1);
        let is_same = |last: &mut EncodedEvents| {
            Some(last.revision) == only && last.options == watch.options() && last.range == watch.range
        };
        if let Some(encoded) = writer.last.take_if(is_same) {
            self.revisions.clear();
            writer.visits += 1;
            writer.sent_events += encoded.count;
            writer.send(&writer.head(self.id, self.header_revision(encoded.revision)), &encoded.events);
            writer.last = Some(encoded);
            return Ok(());
        }
        let (mut events, mut last) = (Vec::new(), None);
        let mut count = 0;
        while let Some(&revision) = self.revisions.front()
            && (last.is_none() || (events.len() < OUTPUT_BYTES_TARGET && writer.has_time()))
        {
            let whole_bytes = events.len();
            let place = (revision, &watch.range.start[..]);
            let mut offered = 0;
            let take = |event: &EventView<'_>| {
                offered += 1;
                add(event, &mut events, writer.dialect)
            };
            if offer_events((view, watch), place, &mut writer.visits, take)?.is_some() {
                events.truncate(whole_bytes);
                if last.is_none() {
                    let fragments = LargeStage::Fragments { events: Vec::new(), has_sent: false };
                    let stage = if watch.takes_fragments { fragments } else { LargeStage::Measuring { bytes: 0 } };
                    self.large = Some((stage, watch.range.start.clone()));
                }
                break;
            }
            count += offered;
            last = self.revisions.pop_front();
        }
        if let Some(last) = last.filter(|_| !events.is_empty()) {
            writer.send(&writer.head(self.id, self.header_revision(last)), &events);
            writer.sent_events += count;
            writer.last = only.map(|revision| EncodedEvents {
                revision,
                range: watch.range.clone(),
                options: watch.options(),
                events,
                count,
            });
        }
        Ok(())
    }

    /// Returns the next stage and its first key. `None`: the revision is written.
    fn write_large(
        &mut self,
        stage: LargeStage,
        from: &[u8],
        source @ (_, watch): (View<'_>, &Subscription),
        writer: &mut Writer<'_>,
    ) -> Result<Option<(LargeStage, Bytes)>, DeliveryError> {
        let place @ (revision, _) = (self.revisions[0], from);
        let head = writer.head(self.id, revision);
        let next = match stage {
            LargeStage::Fragments { mut events, has_sent } => {
                let mut is_full = false;
                let next = offer_events(source, place, &mut writer.visits, |event| {
                    is_full = !add(event, &mut events, writer.dialect);
                    writer.sent_events += u64::from(!is_full);
                    !is_full
                })?;
                if is_full || (next.is_none() && !events.is_empty()) {
                    writer.send(&WatchResponse { fragment: is_full, ..head }, &std::mem::take(&mut events));
                }
                next.map(|next| (LargeStage::Fragments { events, has_sent: has_sent || is_full }, next))
            }
            LargeStage::Measuring { mut bytes } => {
                let next = offer_events(source, place, &mut writer.visits, |event| {
                    bytes += event.field_bytes();
                    true
                })?;
                match next {
                    Some(next) => Some((LargeStage::Measuring { bytes }, next)),
                    None if bytes == 0 => None,
                    None if bytes + head.encoded_len() > MESSAGE_BYTES_MAX => {
                        return Err(DeliveryError::Call(too_large(bytes)));
                    }
                    None => {
                        writer.begin(&head, bytes);
                        Some((LargeStage::Writing { bytes_left: bytes }, watch.range.start.clone()))
                    }
                }
            }
            LargeStage::Writing { bytes_left } => write_measured(bytes_left, source, place, writer)?,
        };
        if next.is_none() {
            self.revisions.pop_front();
        }
        Ok(next)
    }
}

/// Appends `event` to `events`. Returns false if they would be too large for one buffer.
fn add(event: &EventView<'_>, events: &mut Vec<u8>, dialect: Dialect) -> bool {
    let bytes_max = if dialect == Dialect::Grpc { FRAGMENT_BYTES_MAX } else { GATEWAY_FRAGMENT_BYTES_MAX };
    let fits = events.is_empty() || events.len() + event.field_bytes() <= bytes_max;
    if fits {
        event.put(&mut Append(events));
    }
    fits
}

/// Writes the next events of a message whose length has gone out.
fn write_measured(
    bytes_left: usize,
    source: (View<'_>, &Subscription),
    place: (Revision, &[u8]),
    Writer { out, visits, sent_events, .. }: &mut Writer<'_>,
) -> Result<Option<(LargeStage, Bytes)>, DeliveryError> {
    let mut left = Some(bytes_left);
    let next = offer_events(source, place, visits, |event| {
        if out.len() >= 2 * OUTPUT_BYTES_TARGET {
            return false;
        }
        left = left.and_then(|left| left.checked_sub(event.field_bytes()));
        *sent_events += u64::from(left.is_some());
        left.inspect(|_| event.put(&mut Output(out))).is_some()
    })?;
    match (left, next) {
        (Some(0), None) => Ok(None),
        (Some(bytes_left), Some(next)) => Ok(Some((LargeStage::Writing { bytes_left }, next))),
        // Below `ETCD_LEVEL`, a version loses its lease when it is replaced.
        _ => Err(DeliveryError::Call(history_changed())),
    }
}
