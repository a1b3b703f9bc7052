//! Conversion of polls and their pages between the program's types and prost's structs.

use std::time::Duration;

use bytes::Bytes;

use super::generated as proto;
use super::transactions::{found_from_proto, found_to_proto};
use crate::{Change, ChangePage, KeyRange, LeaseId, Revision, Watch, WatchPoll, whole_ms};

pub fn poll_to_proto(poll: &WatchPoll) -> proto::WatchPoll {
    let WatchPoll {
        watch: Watch { range: KeyRange { start, end }, from, with_previous },
        from_key,
        wait,
        with_leases,
        ..
    } = poll.clone();
    let (range, from) = (Some(proto::KeyRange { start, end }), from.map(|from| from.0));
    proto::WatchPoll { range, from, from_key, with_previous, with_leases, wait_ms: whole_ms(wait) }
}

/// Copies the keys, so that a waiting poll does not keep a large frame in memory.
pub fn poll_from_proto(poll: proto::WatchPoll) -> WatchPoll {
    let proto::KeyRange { start, end } = poll.range.unwrap_or_default();
    let range = KeyRange { start: Bytes::copy_from_slice(&start), end: end.as_deref().map(Bytes::copy_from_slice) };
    let watch = Watch { range, from: poll.from.map(Revision), with_previous: poll.with_previous };
    WatchPoll {
        watch,
        with_leases: poll.with_leases,
        only_signals: false,
        from_key: Bytes::copy_from_slice(&poll.from_key),
        wait: Duration::from_millis(poll.wait_ms),
    }
}

pub fn page_to_proto(page: &ChangePage) -> proto::ChangePage {
    let changes = page.changes.iter().map(|change| proto::Change {
        revision: change.revision.0,
        key: change.key.clone(),
        lease: change.lease.map(|id| id.0),
        current: change.current.as_ref().map(found_to_proto),
        previous: change.previous.as_ref().map(found_to_proto),
    });
    proto::ChangePage { changes: changes.collect(), next: page.next.0, next_key: page.next_key.clone() }
}

pub fn page_from_proto(page: proto::ChangePage) -> ChangePage {
    let changes = page.changes.into_iter().map(|change| Change {
        revision: Revision(change.revision),
        key: change.key,
        lease: change.lease.map(LeaseId),
        current: change.current.map(found_from_proto),
        previous: change.previous.map(found_from_proto),
    });
    ChangePage { changes: changes.collect(), next: Revision(page.next), next_key: page.next_key }
}
