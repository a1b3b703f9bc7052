//! Writes the responses of a stream of etcd's service Watch into the call's output. Runs on an event loop of the HTTP
//! port.
//!
//! The stream sends its events in short *slices*, each under the read lock of the state. The writer counts the work of
//! a slice in `visits`, so that the stream releases the lock in time.
//!
//! A response consists of a *head* and of events. The head is a `WatchResponse` without events, which prost encodes.
//! The events follow as further fields of the same message, and the module `events` encodes them.

use bytes::{BufMut, BytesMut};
use prost::Message;
use raftkv_api::KeyRange;
use raftkv_base::Revision;

use super::subscription::EventOptions;
use crate::call::{Dialect, OUTPUT_BYTES_TARGET};
use crate::encoding::put_prefix;
use crate::messages::etcdserverpb::{ResponseHeader, WatchResponse};
use crate::state::slice_visits_max;

pub(super) struct Writer<'a> {
    header: ResponseHeader,
    pub dialect: Dialect,
    pub out: &'a mut BytesMut,
    /// The number of changes and versions that this slice has visited.
    pub visits: usize,
    pub sent_events: u64,
    /// See [`crate::CallHost::event_bytes_max`].
    pub event_bytes_max: usize,
    /// The events of the last response. Many watches of a stream may cover the same keys, and can then reuse this
    /// encoding.
    pub last: Option<EncodedEvents>,
}

/// The encoded events of one revision, for the watches with this range and these options.
pub(super) struct EncodedEvents {
    pub revision: Revision,
    pub range: KeyRange,
    pub options: EventOptions,
    pub events: Vec<u8>,
    pub count: u64,
}

impl Writer<'_> {
    pub fn new(header: ResponseHeader, dialect: Dialect, out: &mut BytesMut) -> Writer<'_> {
        Writer { header, dialect, out, visits: 0, sent_events: 0, event_bytes_max: usize::MAX, last: None }
    }

    #[inline]
    pub fn has_visits_left(&self) -> bool {
        self.visits < slice_visits_max()
    }

    #[inline]
    pub fn has_memory(&self) -> bool {
        self.event_bytes_max == usize::MAX
    }

    /// The head of a response for the watch `id`.
    #[inline]
    pub fn head(&self, id: i64, revision: Revision) -> WatchResponse {
        let header = Some(ResponseHeader { revision: revision.0.cast_signed(), ..self.header });
        WatchResponse { header, watch_id: id, ..WatchResponse::default() }
    }

    /// Writes the length and the head of a response. The caller must then append exactly `events_bytes` of events.
    pub fn begin(&mut self, head: &WatchResponse, events_bytes: usize) {
        let head_bytes = head.encoded_len();
        put_prefix(head_bytes + events_bytes, head_bytes + events_bytes.min(OUTPUT_BYTES_TARGET), self.out);
        head.encode_raw(self.out);
    }

    /// Writes a whole response.
    pub fn send(&mut self, head: &WatchResponse, events: &[u8]) {
        self.begin(head, events.len());
        self.out.put_slice(events);
    }
}
