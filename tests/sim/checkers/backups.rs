//! An image has exactly the keys of one committed revision, and a page of the log has only committed entries, without a gap.
//!
//! An image also has all writes that were acknowledged before it.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_api::protobuf::version_of_envelope;
use raftkv_api::{Envelope, ImageChunk, LogPage, Request};
use raftkv_base::{EntryKind, LogIndex, Revision};
use raftkv_disk::records_of_chunk;

use super::{Verdict, Violation, ensure};
use crate::checks::Checks;

const IMAGE: &str = "an image equals one committed state";
const LOG: &str = "a backup gets the committed entries in their order";

/// The part of an image that a client has read.
pub struct Image {
    prefix: Bytes,
    first: ImageChunk,
    chunks: u32,
    is_complete: bool,
    /// The value of each key, and the revision of its last change.
    records: BTreeMap<Bytes, (Bytes, Revision)>,
}

impl Image {
    pub fn new(prefix: Bytes, first: &ImageChunk) -> Image {
        Image { prefix, first: first.clone(), chunks: 0, is_complete: false, records: BTreeMap::new() }
    }

    pub fn index(&self) -> LogIndex {
        self.first.index
    }

    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// After the last chunk, this request confirms the image.
    pub fn next_request(&self) -> Request {
        Request::ImageChunk { image: self.first.image, chunk: self.chunks }
    }

    pub fn add(&mut self, checks: &Checks, chunk: &ImageChunk) -> Verdict {
        let is_next =
            (chunk.chunk, chunk.index, chunk.revision) == (self.chunks, self.first.index, self.first.revision);
        ensure(IMAGE, is_next && chunk.index <= checks.commit.last(), || {
            format!("{chunk:?} follows {:?}", self.first)
        })?;
        let content = records_of_chunk(&chunk.data, self.chunks, |record| {
            let value = Bytes::copy_from_slice(record.value);
            self.records.insert(Bytes::copy_from_slice(record.key), (value, record.mod_revision));
        });
        content.map_err(|what| Violation { property: IMAGE, what })?;
        self.chunks += 1;
        self.is_complete = chunk.is_last;
        if self.is_complete { self.compare(checks) } else { Ok(()) }
    }

    fn compare(&self, checks: &Checks) -> Verdict {
        let revision = self.first.revision;
        check_position(checks, IMAGE, self.first.index, revision)?;
        let state = checks.model.state(revision).into_iter().filter(|(key, _)| key.starts_with(&self.prefix));
        let expected = BTreeMap::from_iter(
            state.map(|(key, found)| (key, (Bytes::copy_from_slice(&found.value), found.mod_revision))),
        );
        ensure(IMAGE, self.records == expected, || {
            format!("at revision {revision}, it has {:?}, and the model has {expected:?}", self.records)
        })
    }
}

/// `page` answers a poll for the entries after `after`.
pub fn check_log_page(checks: &Checks, after: LogIndex, page: &LogPage) -> Verdict {
    for (index, entry) in (after.0 + 1..).map(LogIndex).zip(&page.entries) {
        let committed = checks.commit.term(index).and_then(|term| checks.matching.entry(index, term));
        let is_same = committed.is_some_and(|committed| {
            // A node blanks the signing key of the users' tokens in such an entry.
            let may_be_blanked =
                committed.kind == EntryKind::Commands && Envelope::changes_access(version_of_envelope(&committed.data));
            let has_same_data =
                entry.data == committed.data || (may_be_blanked && entry.data.len() == committed.data.len());
            (entry.index, entry.term, entry.kind) == (index, committed.term, committed.kind) && has_same_data
        });
        ensure(LOG, is_same, || format!("in the place of {committed:?}, a page has {entry:?}"))?;
    }
    check_position(checks, LOG, page.applied, page.revision)
}

/// A backup goes on after the entry `index`. With another entry than that of its `revision`, it would repeat or skip a write.
fn check_position(checks: &Checks, property: &'static str, index: LogIndex, revision: Revision) -> Verdict {
    let expected = checks.revision_after(index);
    ensure(property, revision == expected, || {
        format!("entry {index} leads to revision {expected}, and not to {revision}")
    })
}
