//! Makes a snapshot as a stream, in bounded steps. It keeps no copy of the keys or values.
//!
//! The first page of the file names the last page. So the writer passes over the buckets twice, and only counts at first.
//!
//! | phase | each step | next phase |
//! |---|---|---|
//! | translate | reads some leases, users and roles | sort |
//! | sort | sorts some records by their revisions | count |
//! | count | counts some pages | write |
//! | write | returns some pages | hash |
//! | hash | returns the SHA-256 of all pages | complete |

use std::{fmt, io, mem};

use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use bytes::Bytes;
use raftkv_auth::Access;
use raftkv_disk::limits::SNAPSHOT_CHUNK_BYTES;
use raftkv_disk::{ImageHead, SnapshotAbout, about_chunk};
use raftkv_kv::{BackupItem, BadRecord};

use crate::buckets::{BucketInput, BucketPass};
use crate::leases::EtcdLeases;
use crate::order::SortedRuns;
use crate::source::SnapshotSource;
use crate::tree::{FileLayout, PageSink};
use crate::users::EtcdUsers;

enum WriterPhase<S: SnapshotSource> {
    Translate(S::ItemCursor, Box<Access>),
    Sort,
    Count(Box<BucketPass<S>>),
    Write(Box<BucketPass<S>>),
    Hash,
    Complete,
}

/// A snapshot in etcd's format whose next bytes are still to be made.
pub struct SnapshotWriter<S: SnapshotSource> {
    input: BucketInput<S>,
    records: u64,
    phase: WriterPhase<S>,
    layout: Option<FileLayout>,
    hasher: Context,
    written_bytes: u64,
}

impl<S: SnapshotSource> SnapshotWriter<S> {
    /// `head` and `about` are those of a backup of `source`.
    pub fn new(head: &ImageHead, about: &SnapshotAbout, source: S) -> SnapshotWriter<S> {
        let input = BucketInput {
            source,
            revision: about.revision,
            head: [head.encode(), about_chunk(about)].concat(),
            runs: SortedRuns::default(),
            leases: EtcdLeases::new(about.cluster_time_ms),
            users: EtcdUsers::default(),
        };
        let phase = WriterPhase::Translate(S::ItemCursor::default(), Box::default());
        let hasher = Context::new(&SHA256);
        SnapshotWriter { input, records: about.records, phase, layout: None, hasher, written_bytes: 0 }
    }

    /// Returns the next bytes of the file: at most 256 KiB, and none in the first steps. An error ends the snapshot.
    pub fn step(&mut self) -> io::Result<Bytes> {
        let input = &mut self.input;
        let mut bytes = Bytes::new();
        match &mut self.phase {
            WriterPhase::Translate(cursor, access) => {
                if !translate_items(input, cursor, access)? {
                    input.users = EtcdUsers::new(mem::take(access));
                    self.phase = WriterPhase::Sort;
                }
            }
            WriterPhase::Sort => {
                if !input.runs.sort_next(&mut input.source, self.records)? {
                    self.phase = WriterPhase::Count(Box::new(BucketPass::begin(input, PageSink::counting())));
                }
            }
            WriterPhase::Count(pass) => {
                self.layout = pass.step(input, SNAPSHOT_CHUNK_BYTES)?;
                if let Some(layout) = self.layout {
                    self.phase = WriterPhase::Write(Box::new(BucketPass::begin(input, PageSink::writing(layout))));
                }
            }
            WriterPhase::Write(pass) => {
                let layout = pass.step(input, SNAPSHOT_CHUNK_BYTES)?;
                if layout.is_some() && layout != self.layout {
                    return Err(io::Error::other("the state has changed between two passes"));
                }
                bytes = pass.sink.take(SNAPSHOT_CHUNK_BYTES);
                self.hasher.update(&bytes);
                if layout.is_some() && pass.sink.pending_bytes() == 0 {
                    self.phase = WriterPhase::Hash;
                }
            }
            WriterPhase::Hash => {
                bytes = Bytes::copy_from_slice(self.hasher.clone().finish().as_ref());
                self.phase = WriterPhase::Complete;
            }
            WriterPhase::Complete => {}
        }
        self.written_bytes += bytes.len() as u64;
        Ok(bytes)
    }

    pub fn is_complete(&self) -> bool {
        matches!(self.phase, WriterPhase::Complete)
    }

    pub fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    /// The size of the whole file. It is 0 until the pages are counted, which precedes the first byte.
    pub fn total_bytes(&self) -> u64 {
        self.layout.map_or(0, |layout| layout.bytes() + SHA256_OUTPUT_LEN as u64)
    }

    /// One sentence for each way in which etcd will differ from this state. The list is whole once the pages are counted.
    pub fn differences(&self) -> Vec<&'static str> {
        let of_keys = "in etcd, keys with a TTL of their own share new leases, which begin when etcd starts";
        self.input.users.differences().chain(self.input.leases.has_substitutes().then_some(of_keys)).collect()
    }

    pub fn into_source(self) -> S {
        self.input.source
    }
}

impl<S: SnapshotSource> fmt::Debug for SnapshotWriter<S> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} of {} bytes of a snapshot", self.written_bytes, self.total_bytes())
    }
}

/// Reads the next items of the auxiliary state. Returns false if none was left.
fn translate_items<S: SnapshotSource>(
    input: &mut BucketInput<S>,
    cursor: &mut S::ItemCursor,
    access: &mut Access,
) -> io::Result<bool> {
    let mut bytes = 0;
    let mut is_intact = true;
    input.source.items(cursor, |item| {
        if bytes >= SNAPSHOT_CHUNK_BYTES {
            return false;
        }
        bytes += item.len();
        is_intact = match BackupItem::unpack(item) {
            Some(BackupItem::Lease(lease)) => input.leases.add(lease).is_some(),
            Some(BackupItem::Expiring(..) | BackupItem::RedisOnly) => true,
            Some(BackupItem::Access) => access.restore(item).is_some(),
            None => false,
        };
        is_intact
    })?;
    if is_intact { Ok(bytes > 0) } else { Err(io::Error::new(io::ErrorKind::InvalidData, BadRecord::Auxiliary)) }
}
