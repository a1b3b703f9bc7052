//! Log entries, and the polls and pages with which a continuous backup reads them.

use std::time::Duration;

use bytes::Bytes;
use raftkv_base::{ClusterId, Entry, EntryId, EntryKind, LogIndex, Revision, Term, whole_ms};

use super::convert::counter;
use super::frame::BadFrame;
use super::generated as proto;
use crate::{LogPage, LogPoll};

pub fn entry_id_to_proto(EntryId { index, term }: EntryId) -> proto::EntryId {
    proto::EntryId { index: index.0, term: term.0 }
}

pub fn entry_to_proto(entry: &Entry) -> proto::Entry {
    proto::Entry { index: entry.index.0, term: entry.term.0, kind: entry.kind as u32, data: entry.data.clone() }
}

pub fn entry_from_proto(entry: proto::Entry) -> Result<Entry, BadFrame> {
    let kind = EntryKind::from_number(entry.kind)
        .ok_or_else(|| BadFrame::new(format!("an entry of kind {}, which this version does not know", entry.kind)))?;
    let (index, term) = (LogIndex(counter("log index", entry.index)?), Term(counter("term", entry.term)?));
    Ok(Entry { index, term, kind, data: entry.data })
}

pub(super) fn poll_to_proto(poll: &LogPoll) -> proto::LogPoll {
    proto::LogPoll { after: Some(entry_id_to_proto(poll.after)), lag_ms: whole_ms(poll.lag), is_last: poll.is_last }
}

pub(super) fn poll_from_proto(poll: proto::LogPoll) -> LogPoll {
    let proto::EntryId { index, term } = poll.after.unwrap_or_default();
    LogPoll {
        after: EntryId { index: LogIndex(index), term: Term(term) },
        lag: Duration::from_millis(poll.lag_ms),
        is_last: poll.is_last,
    }
}

pub(super) fn page_to_proto(page: &LogPage) -> proto::LogPage {
    proto::LogPage {
        cluster: Bytes::copy_from_slice(&page.cluster.0.to_be_bytes()),
        entries: page.entries.iter().map(entry_to_proto).collect(),
        applied: page.applied.0,
        digest: page.digest,
        date_ms: page.date_ms,
        is_gone: page.is_gone,
        after_checksum: page.after_checksum,
    }
}

pub(super) fn page_from_proto(revision: Revision, page: proto::LogPage) -> Result<LogPage, BadFrame> {
    let cluster = page.cluster[..].try_into().map_err(|_| BadFrame::new("the id of a cluster without 16 bytes"))?;
    Ok(LogPage {
        cluster: ClusterId(u128::from_be_bytes(cluster)),
        entries: page.entries.into_iter().map(entry_from_proto).collect::<Result<_, _>>()?,
        applied: LogIndex(page.applied),
        revision,
        digest: page.digest,
        date_ms: page.date_ms,
        is_gone: page.is_gone,
        after_checksum: page.after_checksum,
    })
}
