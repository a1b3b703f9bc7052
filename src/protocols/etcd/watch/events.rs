//! Turns the changes in the history into etcd's events for one watch, and encodes them without copying their values
//! first. Runs on an event loop of the HTTP port, under the read lock of the state.

use bytes::Bytes;
use raftkv_api::RecordParts;
use raftkv_api::protobuf::fields::Fields;
use raftkv_base::{LeaseId, Revision};
use raftkv_kv::{KeyChange, PlainRecord, RevisionError, Version, View};

use super::subscription::Subscription;
use crate::encoding::{PairView, nested_bytes, put_nested};
use crate::messages::mvccpb::event::EventType;
use crate::state::slice_visits_max;

/// The field `events` of a `WatchResponse`.
const EVENTS_FIELD: u32 = 11;
// The fields of an `Event`.
const TYPE_FIELD: u32 = 1;
const KV_FIELD: u32 = 2;
const PREV_KV_FIELD: u32 = 3;

/// The history, as one watch sees it.
#[derive(Clone, Copy)]
pub(super) struct EventSource<'a> {
    pub view: View<'a>,
    pub watch: &'a Subscription,
}

/// A compressed value of this revision can't be read.
pub(super) struct DamagedRevision(pub Revision);

/// An `Event` that borrows its keys and values.
pub(super) struct EventView<'a> {
    kind: EventType,
    current: PairView<'a>,
    previous: Option<PairView<'a>>,
}

/// One version of a key, with its decompressed value.
struct EventRecord<'a> {
    record: PlainRecord<'a>,
    lease: LeaseId,
}

impl EventSource<'_> {
    /// Passes the events of `revision` to `take`, in the order in which a Txn has written their keys. The events of
    /// other writes come in the order of their keys. Begins with the event of the key `from`, or else with the first
    /// event. Stops when `take` declines an event by returning false. Also stops after [`slice_visits_max`] steps in the
    /// history, so that the caller can release the lock. Each step increments `visits`.
    ///
    /// Returns the key at which to continue, or `None` after the last event of the revision.
    pub fn offer_events(
        self,
        revision: Revision,
        from: Option<&[u8]>,
        visits: &mut usize,
        mut take: impl FnMut(&EventView<'_>) -> bool,
    ) -> Result<Option<Bytes>, DamagedRevision> {
        let visits_max = *visits + slice_visits_max();
        let range = &self.watch.range;
        let written_parts = self.view.write_order(revision, range);
        let parts = written_parts.as_deref().unwrap_or(std::slice::from_ref(range));
        for part in parts.iter().skip_while(|part| from.is_some_and(|key| !part.contains(key))) {
            let first_key = from.filter(|key| part.contains(key)).unwrap_or(&part.start);
            let is_in_part = |change: &KeyChange<'_>| change.revision == revision && part.contains(change.key);
            for change in self.view.changes_from(revision, first_key).take_while(is_in_part) {
                *visits += 1;
                if *visits > visits_max
                    || !self.offer_event(change, visits, &mut take).map_err(|_| DamagedRevision(revision))?
                {
                    return Ok(Some(Bytes::copy_from_slice(change.key)));
                }
            }
        }
        Ok(None)
    }

    /// Passes the event for `change` to `take`, unless the watch filters it out. Returns false if `take` declines it.
    fn offer_event(
        self,
        change: KeyChange<'_>,
        visits: &mut usize,
        take: &mut dyn FnMut(&EventView<'_>) -> bool,
    ) -> Result<bool, RevisionError> {
        let EventSource { view, watch } = self;
        let current = view.version_at(change.key, change.revision, visits);
        let is_wanted = if current.is_some() { watch.options.with_puts } else { watch.options.with_deletes };
        if !is_wanted {
            return Ok(true);
        }
        let current = EventRecord::read(current, view, visits)?;
        let previous = EventRecord::read(change.previous.filter(|_| watch.options.with_previous), view, visits)?;
        let previous = previous.as_ref().map(|previous| previous.pair(watch));
        let event = match &current {
            Some(current) => EventView { kind: EventType::Put, current: current.pair(watch), previous },
            None => EventView { kind: EventType::Delete, current: deleted_pair(change, watch), previous },
        };
        Ok(take(&event))
    }
}

/// The key-value pair for the event of a deletion. This pair has only the key and the revision.
fn deleted_pair<'a>(change: KeyChange<'a>, watch: &Subscription) -> PairView<'a> {
    let key = &change.key[watch.home_bytes..];
    let parts =
        RecordParts { key, value: &[], create_revision: Revision::ZERO, mod_revision: change.revision, version: 0 };
    PairView { parts, lease: LeaseId(0) }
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

    /// The key-value pair as the client sees it: the key lacks the user's key prefix (the *home*).
    #[inline]
    fn pair(&self, watch: &Subscription) -> PairView<'_> {
        let parts = self.record.parts();
        PairView { parts: RecordParts { key: &parts.key[watch.home_bytes..], ..parts }, lease: self.lease }
    }
}

impl EventView<'_> {
    pub fn is_creation(&self) -> bool {
        self.current.parts.create_revision == self.current.parts.mod_revision
    }

    #[inline]
    fn content_bytes(&self) -> usize {
        // The type `Put` is 0, and protobuf omits a field with the value 0.
        let kind_bytes = if self.kind == EventType::Delete { 2 } else { 0 };
        kind_bytes + self.current.field_bytes() + self.previous.as_ref().map_or(0, PairView::field_bytes)
    }

    /// The number of bytes that [`EventView::encode`] appends.
    #[inline]
    pub fn field_bytes(&self) -> usize {
        nested_bytes(EVENTS_FIELD, self.content_bytes())
    }

    /// Appends the event as a field of a `WatchResponse`.
    pub fn encode(&self, out: &mut impl Fields) {
        put_nested(EVENTS_FIELD, self.content_bytes(), out);
        out.number(TYPE_FIELD, self.kind as u64);
        out.message(KV_FIELD, &self.current);
        if let Some(previous) = &self.previous {
            out.message(PREV_KV_FIELD, previous);
        }
    }
}
