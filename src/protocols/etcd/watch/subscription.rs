//! One watch in a stream of etcd's service Watch, with the options from its `WatchCreateRequest`. Runs on an event loop
//! of the HTTP port.

use bytes::Bytes;
use raftkv_api::KeyRange;
use raftkv_api::access::Home;
use raftkv_base::Revision;
use raftkv_watch::SetMember;

use crate::messages::etcdserverpb::WatchCreateRequest;
use crate::messages::etcdserverpb::watch_create_request::FilterType;
use crate::range::key_range_in;
use crate::step::{Context, revision_of};

pub(super) struct Subscription {
    /// The watched keys. They begin with the user's key prefix (the *home*).
    pub range: KeyRange,
    /// The length of the home. The events omit the home from each key.
    pub home_bytes: usize,
    /// The search of the history queues this watch's events only from this revision on. Earlier events are already
    /// queued, or lie before the watch's start.
    pub from: Revision,
    pub options: EventOptions,
    /// The client wants a progress notification after each interval without an event.
    pub with_progress: bool,
    /// The client accepts the events of one revision in several messages.
    pub takes_fragments: bool,
    /// The watch has had no event in the current interval of progress notifications.
    pub is_quiet: bool,
}

/// The options that shape the events. Two watches of a stream with equal ranges and equal options get equal events.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct EventOptions {
    pub with_previous: bool,
    pub with_puts: bool,
    pub with_deletes: bool,
}

impl Subscription {
    /// A watch without a start revision begins after the revision `present`.
    pub fn new(request: &WatchCreateRequest, range: KeyRange, present: Revision, cx: &Context<'_>) -> Subscription {
        let has_filter = |filter: FilterType| request.filters.contains(&filter.into());
        Subscription {
            range,
            home_bytes: cx.home().0.len(),
            from: revision_of(request.start_revision).unwrap_or(present.next()),
            options: EventOptions {
                with_previous: request.prev_kv,
                with_puts: !has_filter(FilterType::Noput),
                with_deletes: !has_filter(FilterType::Nodelete),
            },
            with_progress: request.progress_notify,
            takes_fragments: request.fragment || cx.is_gateway(),
            is_quiet: true,
        }
    }

    /// Whether a progress notification may name `revision`. A client resumes after that revision. A watch may start at
    /// a future revision. An early notification would make its client resume before that start, and get unwanted
    /// events.
    pub fn may_get_progress(&self, revision: Revision) -> bool {
        self.from <= revision.next()
    }
}

impl SetMember for Subscription {
    fn range(&self) -> &KeyRange {
        &self.range
    }

    fn from(&self) -> Revision {
        self.from
    }
}

/// The keys that `request` wants to watch, with the user's home before them.
pub(super) fn watched_range(request: &WatchCreateRequest, home: &Home) -> KeyRange {
    // Copy the keys. They point into the client's message, which the watch would otherwise keep alive.
    let [key, range_end] = [&request.key, &request.range_end].map(|bytes| Bytes::copy_from_slice(bytes));
    // As in etcd, an empty key stands for the smallest key.
    let key = key.max(Bytes::from_static(&[0]));
    let mut range = key_range_in(home, &key, &range_end);
    // The range of a single key ends with that key plus a zero byte. So the start can share the allocation of the end,
    // which saves memory.
    if let Some(end) = range.end.as_ref().filter(|end| end.starts_with(&range.start)) {
        range.start = end.slice(..range.start.len());
    }
    range
}
