//! A backup restores to one committed state, with all writes that were acknowledged before it.
//!
//! | request | check |
//! |---|---|
//! | an image of a prefix | It has exactly the model's keys with that prefix. |
//! | an image of all keys | The production code restores it into a new directory, whose store has the contents of the model. |
//! | a stale image for etcd | It names a committed entry with its revision. `restarts` bounds its age. Its bytes are not read. |
//! | a whole image | It loads with its history. Each later page of the log has only committed entries, and leads to the model's state. |

use std::fmt::Display;

use raftkv_api::protobuf::version_of_envelope;
use raftkv_api::restored_revision::RevisionFloor;
use raftkv_api::{Envelope, ImageChunk, LogPage};
use raftkv_backup::{ImageReader, Restoring};
use raftkv_disk::{DataDir, ImageHead, ImageKind, MemoryDisk, WalSettings, Wanted, records_of_chunk};
use raftkv_kv::apply::{Results, apply};
use raftkv_kv::{LoadedState, SnapshotAbout, Store};

use super::contents::{Contents, comparable};
use crate::prelude::*;

const IMAGE: &str = "an image equals one committed state";
const RESTORED: &str = "a restored backup has the contents of the model";
const CONTINUOUS: &str = "a continuous backup has the contents of the model";
const LOG: &str = "a backup gets the committed entries in their order";

fn unusable(error: impl Display) -> Violation {
    Violation { property: IMAGE, what: error.to_string() }
}

/// The part of an image that a client has read.
pub struct Image {
    request: Request,
    /// At least one.
    chunks: Vec<ImageChunk>,
}

impl Image {
    pub fn new(request: Request, first: ImageChunk) -> Image {
        Image { request, chunks: vec![first] }
    }

    pub fn index(&self) -> LogIndex {
        self.chunks[0].index
    }

    pub fn is_complete(&self) -> bool {
        self.chunks.iter().any(|chunk| chunk.is_last)
    }

    /// After the last chunk, this request confirms the image.
    pub fn next_request(&self) -> Request {
        Request::ImageChunk { image: self.chunks[0].image, chunk: self.chunks.len() as u32 }
    }

    pub fn add(&mut self, chunk: ImageChunk) -> Verdict {
        let first = &self.chunks[0];
        let is_next =
            (chunk.chunk as usize, chunk.index, chunk.revision) == (self.chunks.len(), first.index, first.revision);
        ensure(IMAGE, is_next, || format!("{chunk:?} follows {first:?}"))?;
        self.chunks.push(chunk);
        Ok(())
    }

    /// Compares the complete image with the model. Returns the store of a whole image, which pages of the log can continue.
    pub fn compare(&self, checks: &Checks, settings: WalSettings) -> Result<Option<Store>, Violation> {
        check_position(checks, IMAGE, self.index(), self.chunks[0].revision)?;
        match &self.request {
            Request::Image { prefix } if prefix.is_empty() => self.compare_restored(checks, settings).map(|()| None),
            Request::Image { prefix } | Request::ExportImage { prefix } => {
                self.compare_keys(checks, prefix).map(|()| None)
            }
            Request::EtcdImage { .. } => Ok(None),
            _ => {
                let file = self.as_file(ImageKind::Whole);
                let mut reader = ImageReader::open_as(&file[..], ImageKind::Whole).map_err(unusable)?;
                check_time(checks, reader.about())?;
                let store = reader.load(|_| Ok(())).map_err(unusable)?;
                compare_continuous(checks, &store, self.index()).map(|()| Some(store))
            }
        }
    }

    fn as_file(&self, kind: ImageKind) -> Vec<u8> {
        let mut file = ImageHead { taken_ms: 0, cluster_name: "old".to_string() }.encode_as(kind);
        self.chunks.iter().for_each(|chunk| file.extend_from_slice(&chunk.data));
        file
    }

    fn compare_keys(&self, checks: &Checks, prefix: &[u8]) -> Verdict {
        let mut pairs = Vec::new();
        for chunk in &self.chunks {
            let content = records_of_chunk(&chunk.data, chunk.chunk, |record| {
                let (create_revision, mod_revision, version) =
                    (record.create_revision, record.mod_revision, record.version);
                let found = Found { value: record.value.into(), create_revision, mod_revision, version };
                pairs.push(comparable(&Bytes::copy_from_slice(record.key), found));
            });
            content.map_err(unusable)?;
        }
        let (range, revision) = (range_of_prefix(prefix), self.chunks[0].revision);
        let expected =
            Vec::from_iter(checks.model.pairs(&range, revision).map(|(key, found)| comparable(key, found.clone())));
        ensure(IMAGE, pairs == expected, || {
            format!("at revision {revision}, it has {pairs:?}, and the model has {expected:?}")
        })
    }

    fn compare_restored(&self, checks: &Checks, settings: WalSettings) -> Verdict {
        let LoadedState { about, store } = self.restore(settings).map_err(unusable)?;
        check_time(checks, &about)?;
        let first = store.view().oldest_revision();
        ensure("a restored cluster gives no revision a second meaning", first > checks.model.revision(), || {
            format!("it can read revision {first}, and the old cluster has reached {}", checks.model.revision())
        })?;
        // Like a new leader, a backup does not know the last keep-alives.
        let mut state = checks.model.after(self.index()).clone();
        state.lifetimes.remove_all_marks();
        let name = &format!("the backup of entry {}", self.index());
        Contents { property: RESTORED, name, store: store.view(), model: &checks.model, state: &state }
            .compare_current()
    }

    /// The state with which a node starts on the restored directory, after a loss of power.
    fn restore(&self, settings: WalSettings) -> Result<LoadedState, Box<dyn std::error::Error>> {
        let (disk, file) = (MemoryDisk::new(), self.as_file(ImageKind::Backup));
        let wanted = Wanted { node: NodeId::new(1).expect("it is not 0"), cluster_name: "new".to_string() };
        let open = || DataDir::on(disk.attach(), &wanted, InstanceId(1));
        let floor = RevisionFloor { now_ms: 0, above: Revision::ZERO };
        let mut restoring = Restoring::begin(ImageReader::open(&file[..])?, open()?, "new:1", settings.clone(), floor)?;
        while restoring.step()?.is_none() {}
        drop(restoring);
        disk.lose_power();
        Ok(open()?.open_log(settings, &mut |_| {})?.state.ok_or("the restored directory has no state")?)
    }
}

/// A state has absolute deadlines. With another cluster time, all its lifetimes would be too long or too short.
pub fn check_time(checks: &Checks, about: &SnapshotAbout) -> Verdict {
    let (stored_ms, expected_ms) = (about.cluster_time_ms, checks.model.after(about.last.index).lifetimes.time_ms);
    ensure("a stored state has the cluster time of its last entry", stored_ms == expected_ms, || {
        format!("after entry {}, it has {stored_ms} ms, and the model has {expected_ms} ms", about.last.index)
    })
}

/// Continues the store of a whole image with the next page of the log.
pub fn replay(checks: &Checks, store: &mut Store, page: &LogPage) -> Verdict {
    for entry in &page.entries {
        apply(store, entry, Results::Unwanted).map_err(unusable)?;
    }
    page.entries.last().map_or(Ok(()), |last| compare_continuous(checks, store, last.index))
}

fn compare_continuous(checks: &Checks, store: &Store, index: LogIndex) -> Verdict {
    let (name, state) = (&format!("the backup up to entry {index}"), checks.model.after(index));
    Contents { property: CONTINUOUS, name, store: store.view(), model: &checks.model, state }.compare_all()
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
    ensure(property, index <= checks.commit.last(), || format!("entry {index} is not committed"))?;
    let expected = checks.model.after(index).revision;
    ensure(property, revision == expected, || {
        format!("entry {index} leads to revision {expected}, and not to {revision}")
    })
}
