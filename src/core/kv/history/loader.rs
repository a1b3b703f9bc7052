//! Fills the history of a loaded state from those blocks that a node can still read. Pure.
//!
//! A read walks back from the current records, so only a suffix of the versions is of use. After a gap in the running totals, the
//! loader drops all earlier versions. The node's oldest revision is then later than the cluster's last trim.

use raftkv_api::RecordMaker;
use raftkv_base::Revision;

use super::block::{BlockVersion, HistoryBlock};
use super::index::VersionIndex;
use super::index_page::{IndexEntry, PageWriter};
use super::{History, PastVersions};
use crate::auxiliary::version_digest;
use crate::digest::Digest;

/// The versions that a node had when it froze its state.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HistoryExtent {
    pub oldest: Revision,
    /// Later revisions have only created keys, so reads from this revision on need no past version. It is not before `oldest`.
    pub last_replacement: Revision,
    /// The running totals before the first version, and after the last one.
    pub total_before: Digest,
    pub total: Digest,
}

/// The pages whose entries are unpacked and sorted together.
const BATCH_PAGES: usize = 64;

#[derive(Debug)]
pub(crate) struct HistoryLoader {
    extent: HistoryExtent,
    index_entries: PageWriter,
}

impl HistoryLoader {
    pub fn begin(history: &mut History, extent: HistoryExtent) -> HistoryLoader {
        history.restart_after(extent.oldest, extent.total_before);
        HistoryLoader { extent, index_entries: PageWriter::default() }
    }

    pub fn add_index_entry(&mut self, key: &[u8], revision: Revision) {
        self.index_entries.push(IndexEntry { key, revision, record: None });
    }

    pub fn add_block(&self, history: &mut History, block: HistoryBlock<'_>, maker: &mut RecordMaker) {
        let mut previous = block.after;
        let mut compressed_records = block.compressed_records();
        for BlockVersion { replacement, parts, encoding, hash, total_before } in block.versions {
            let compressed = encoding.and_then(|_| compressed_records.next());
            if replacement.revision > self.extent.last_replacement || history.versions.digest() == self.extent.total {
                return;
            }
            if total_before != history.versions.digest() && history.may_follow(replacement.revision, parts.key) {
                history.restart_after(previous, total_before);
            }
            if history.may_follow(replacement.revision, parts.key) {
                match compressed {
                    Some(record) => history.push_compressed(record, replacement),
                    None => history.push(parts, hash, replacement, || maker.restore(parts)),
                }
            } else if history.versions.is_empty() && replacement.revision > self.extent.oldest {
                // The load skips this version. The next file may begin some revisions later, and must not look like a gap.
                history.versions = PastVersions::following(total_before.plus(version_digest(replacement, hash)));
            }
            previous = replacement.revision;
        }
    }

    /// Follows the last block. Drops all versions unless they lead to the current records.
    pub fn drop_unjoined(&self, history: &mut History) {
        if history.versions.digest() != self.extent.total {
            history.restart_after(self.extent.last_replacement, self.extent.total);
        }
    }

    /// Keeps the index of the versions that the history lacks.
    pub fn finish(self, history: &mut History) {
        if history.trimmed == history.oldest {
            return;
        }
        let mut pages = self.index_entries.finish().into_iter();
        while pages.len() > 0 {
            let mut lost: Vec<(Box<[u8]>, Revision)> = Vec::new();
            for page in pages.by_ref().take(BATCH_PAGES) {
                let mut reader = page.reader();
                while let Some(entry) = reader.next_entry() {
                    if entry.revision <= history.oldest {
                        lost.push((entry.key.into(), entry.revision));
                    }
                }
            }
            let entries = lost.iter().map(|(key, revision)| IndexEntry { key, revision: *revision, record: None });
            history.lost_index.extend(entries.collect(), history.trimmed);
        }
    }
}

impl History {
    /// Drops all versions. The next one follows the running `total`.
    fn restart_after(&mut self, oldest: Revision, total: Digest) {
        self.versions = PastVersions::following(total);
        self.index = VersionIndex::default();
        if oldest > self.oldest {
            self.oldest = oldest;
            self.oldest_keys = None;
        }
    }
}
