//! Conversion of polls and their pages between the program's types and prost's structs.

use std::time::Duration;

use bytes::Bytes;
use raftkv_base::{LeaseId, Revision, whole_ms};

use super::generated as proto;
use super::transactions::{found_from_proto, found_to_proto};
use crate::{Change, ChangePage, Error, ErrorCode, KeyRange, Watch, WatchPoll, WatchSetCall, WatchSetPage};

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
    let watch =
        Watch { range: copied_range(poll.range), from: poll.from.map(Revision), with_previous: poll.with_previous };
    WatchPoll {
        watch,
        with_leases: poll.with_leases,
        only_signals: false,
        set: None,
        from_key: Bytes::copy_from_slice(&poll.from_key),
        wait: Duration::from_millis(poll.wait_ms),
    }
}

fn copied_range(range: Option<proto::KeyRange>) -> KeyRange {
    let proto::KeyRange { start, end } = range.unwrap_or_default();
    KeyRange { start: Bytes::copy_from_slice(&start), end: end.as_deref().map(Bytes::copy_from_slice) }
}

fn change_to_proto(change: &Change) -> proto::Change {
    proto::Change {
        revision: change.revision.0,
        key: change.key.clone(),
        lease: change.lease.map(|id| id.0),
        current: change.current.as_ref().map(found_to_proto),
        previous: change.previous.as_ref().map(found_to_proto),
    }
}

fn change_from_proto(change: proto::Change) -> Change {
    Change {
        revision: Revision(change.revision),
        key: change.key,
        lease: change.lease.map(LeaseId),
        current: change.current.map(found_from_proto),
        previous: change.previous.map(found_from_proto),
    }
}

pub fn page_to_proto(page: &ChangePage) -> proto::ChangePage {
    let changes = page.changes.iter().map(change_to_proto).collect();
    proto::ChangePage { changes, next: page.next.0, next_key: page.next_key.clone() }
}

pub fn page_from_proto(page: proto::ChangePage) -> ChangePage {
    let changes = page.changes.into_iter().map(change_from_proto).collect();
    ChangePage::new(changes, Revision(page.next), page.next_key)
}

pub fn set_call_to_proto(call: &WatchSetCall) -> proto::WatchSetCall {
    let add = call.add.iter().cloned().map(|(id, Watch { range: KeyRange { start, end }, from, with_previous })| {
        proto::NewWatch {
            id,
            range: Some(proto::KeyRange { start, end }),
            from: from.map(|from| from.0),
            with_previous,
        }
    });
    let (number, wait_ms) = (call.number, whole_ms(call.wait));
    proto::WatchSetCall { number, add: add.collect(), remove: call.remove.clone(), wait_ms }
}

pub fn set_call_from_proto(call: proto::WatchSetCall) -> WatchSetCall {
    let add = call.add.into_iter().map(|proto::NewWatch { id, range, from, with_previous }| {
        (id, Watch { range: copied_range(range), from: from.map(Revision), with_previous })
    });
    let (number, wait) = (call.number, Duration::from_millis(call.wait_ms));
    WatchSetCall { number, add: add.collect(), remove: call.remove, wait }
}

pub fn set_page_to_proto(page: &WatchSetPage) -> proto::WatchSetPage {
    let event = |(change, ids): &(Change, Vec<u64>)| proto::WatchEvent {
        change: Some(change_to_proto(change)),
        watches: ids.clone(),
    };
    let ended = |(id, error): &(u64, Error)| proto::EndedWatch {
        id: *id,
        error_code: error.code as u32,
        error: error.message.clone(),
    };
    proto::WatchSetPage {
        events: page.events.iter().map(event).collect(),
        is_unfinished: page.is_unfinished,
        complete: page.complete.0,
        ended: page.ended.iter().map(ended).collect(),
    }
}

pub fn set_page_from_proto(page: proto::WatchSetPage) -> WatchSetPage {
    let event = |event: proto::WatchEvent| (change_from_proto(event.change.unwrap_or_default()), event.watches);
    let ended = |proto::EndedWatch { id, error_code, error }| {
        (id, Error::new(ErrorCode::from_number(error_code).unwrap_or(ErrorCode::BadFrame), error))
    };
    WatchSetPage {
        events: page.events.into_iter().map(event).collect(),
        is_unfinished: page.is_unfinished,
        complete: Revision(page.complete),
        ended: page.ended.into_iter().map(ended).collect(),
    }
}
