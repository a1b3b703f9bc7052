//! Makes the content of a new data directory from an image, in steps.
//!
//! The result is the directory of a node that has just installed another node's snapshot, and the same code makes it. So a
//! start needs no special case for a restored node.
//!
//! | part of the state | in the new cluster |
//! |---|---|
//! | keys, values and their revisions | as in the image |
//! | last entry, feature level, cluster time | as in the image. The log begins after that entry |
//! | cluster id | new, so that no node of the old cluster talks to this one. Under the old name, it keeps the lineage |
//! | members | the new node alone, with the id of its new directory |
//! | revision | far above that of the image: see [`RevisionFloor`] |
//! | first readable revision | the new revision |
//! | leases | as in the image, with the time that they had left |
//! | TTLs of keys | as in the image, less its [age](Restoring::with_age). The first leader deletes the expired keys |
//! | users, roles, quotas, the mode of authentication | as in the image |
//! | history, sessions | none, as in the image. New session ids follow from the new cluster id |
//!
//! The old cluster went on after the image was taken. So it has used some revisions after that of the image for writes
//! that the new cluster does not have. Thanks to the gap, no revision has a meaning in both clusters. The gap grows with the
//! time, so the same holds for the clusters of two restores.

use std::collections::BTreeSet;
use std::io;
use std::io::Read;
use std::sync::Arc;

use bytes::Bytes;
use raftkv_api::access::AccessMode;
use raftkv_api::restored_revision::RevisionFloor;
use raftkv_base::limits::{ETCD_LEVEL, PEER_PROTOCOL_LEVEL, PROFILES_LEVEL};
use raftkv_base::{ClusterId, EntryId, HardState, Member, Members, Revision};
use raftkv_disk::{
    ChunkSink, DataDir, ImageError, Incoming, IncomingStep, OpenError, OpenedLog, SnapshotAbout, WalSettings,
    random_u128,
};
use raftkv_kv::{BackupItem, Digest, History};
use raftkv_raft::{Install, Persist, SnapshotPart};

use super::{ImagePart, ImageReader};

#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The image is damaged, unreadable, or of an unknown format.
    #[error(transparent)]
    Image(#[from] ImageError),
    /// The data directory can't be made.
    #[error(transparent)]
    Directory(#[from] OpenError),
}

impl From<io::Error> for RestoreError {
    fn from(error: io::Error) -> RestoreError {
        RestoreError::Directory(error.into())
    }
}

/// The first state of the new cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restored {
    pub cluster: ClusterId,
    /// The first revision that the cluster has.
    pub revision: Revision,
    pub keys: u64,
}

/// A restore in progress.
pub struct Restoring<R: Read> {
    image: ImageReader<R>,
    data_dir: DataDir,
    log: OpenedLog,
    /// Describes the state of the new cluster.
    about: SnapshotAbout,
    incoming: Incoming,
    /// The number of chunks in `incoming`.
    chunks: u32,
    /// Names the keys that the first revision has changed. Without it, a watch can't begin at that revision.
    first_changes_item: Option<Vec<u8>>,
    /// The time by which the TTLs of keys get shorter.
    age_ms: u64,
    /// All chunks are in the directory.
    is_written: bool,
}

impl<R: Read> Restoring<R> {
    /// `data_dir` is new, and `address` is that of its node.
    pub fn begin(
        image: ImageReader<R>,
        data_dir: DataDir,
        address: &str,
        settings: WalSettings,
        floor: RevisionFloor,
    ) -> Result<Restoring<R>, RestoreError> {
        let revision = floor.first_revision(image.about().revision, image.head().taken_ms);
        let cluster = new_cluster_id(&image, &data_dir)?;
        let about = in_new_cluster(image.about(), cluster, revision, &data_dir, address)?;
        Restoring::begin_as(image, data_dir, settings, about, Some(&BTreeSet::new()))
    }

    /// Like [`Restoring::begin`], for one of the `members` that replace a stopped cluster. The image has the last state of that
    /// cluster, so the revisions go on without a gap. The members have profiles. `last_changes` are the keys that the last revision
    /// has put or deleted, if they are known.
    pub fn begin_as_successor(
        image: ImageReader<R>,
        data_dir: DataDir,
        settings: WalSettings,
        members: Members,
        last_changes: Option<&BTreeSet<Box<[u8]>>>,
    ) -> Result<Restoring<R>, RestoreError> {
        let old = image.about();
        check_level(old)?;
        // Members at index 1 would mark a cluster that has formed on empty directories.
        let last = EntryId { index: old.last.index.next(), term: old.last.term };
        let about = SnapshotAbout {
            last,
            readable_from: old.revision,
            level: old.level.max(PROFILES_LEVEL),
            members: (last.index, Arc::new(members)),
            ..*old
        };
        Restoring::begin_as(image, data_dir, settings, about, last_changes)
    }

    fn begin_as(
        image: ImageReader<R>,
        data_dir: DataDir,
        settings: WalSettings,
        about: SnapshotAbout,
        first_changes: Option<&BTreeSet<Box<[u8]>>>,
    ) -> Result<Restoring<R>, RestoreError> {
        let log = data_dir.open_log(settings, &mut |_| {})?;
        let first = part_of(&about, 0, raftkv_disk::about_chunk(&about).into());
        let mut incoming = log.snapshots.receive(&first)?;
        incoming.put(&first)?;
        let first_changes_item =
            first_changes.filter(|_| about.level >= ETCD_LEVEL).and_then(History::oldest_keys_item);
        Ok(Restoring {
            image,
            data_dir,
            log,
            about,
            incoming,
            chunks: 1,
            first_changes_item,
            age_ms: 0,
            is_written: false,
        })
    }

    /// Counts the age of the image at the Unix time `now_ms` against the TTLs of keys. Call this before the first step, and only for a
    /// cluster of one node: members that restore at different moments would get different states.
    pub fn with_age(self, now_ms: u64) -> Restoring<R> {
        Restoring { age_ms: now_ms.saturating_sub(self.image.head().taken_ms), ..self }
    }

    /// Writes or checks the next chunk. At the end, the directory is complete and durable.
    pub fn step(&mut self) -> Result<Option<Restored>, RestoreError> {
        if !self.is_written {
            self.write_chunk()?;
            return Ok(None);
        }
        match self.incoming.step()? {
            IncomingStep::More => Ok(None),
            IncomingStep::Ready(_) => self.install().map(Some),
            IncomingStep::Unusable(what) => {
                Err(io::Error::other(format!("the disk has not stored what was written: {what}")).into())
            }
        }
    }

    fn write_chunk(&mut self) -> Result<(), RestoreError> {
        let mut digest = Digest::from_state(self.about.digest, self.about.revision);
        let mut items = Vec::new();
        let has_more = self.image.next_parts(|part| {
            if let ImagePart::Item(item) = part
                && self.age_ms > 0
            {
                items.push(BackupItem::aged(item, self.age_ms, &mut digest));
            }
            Ok(())
        })?;
        self.about.digest = digest.at(self.about.revision);
        let data = if !has_more {
            self.last_chunks()?
        } else if items.is_empty() {
            Bytes::copy_from_slice(self.image.chunk())
        } else {
            raftkv_disk::auxiliary_chunk(self.chunks, &items).into()
        };
        self.incoming.put(&part_of(&self.about, self.incoming.received(), data))?;
        self.chunks += 1;
        if !has_more {
            self.incoming.replace_about(&self.about)?;
            self.incoming.end();
            self.is_written = true;
        }
        Ok(())
    }

    /// Replaces the last chunk of the image, to add the item that no image has.
    fn last_chunks(&self) -> io::Result<Bytes> {
        let mut chunks = ChunkSink::after(Vec::new(), self.chunks, self.about.records);
        if let Some(item) = &self.first_changes_item {
            chunks.add_item(item)?;
        }
        chunks.finish().map(Bytes::from)
    }

    /// The mode of authentication. It is known only after the last step.
    pub fn access_mode(&self) -> AccessMode {
        self.image.access_mode()
    }

    /// The bytes that are written, and those that are checked after that. Both are about the size of the image.
    pub fn bytes_done(&self) -> u64 {
        self.incoming.progress().0
    }

    fn install(&mut self) -> Result<Restored, RestoreError> {
        let SnapshotAbout { last, revision, records, .. } = self.about;
        let cluster = self.about.members.1.cluster;
        self.incoming.keep();
        let hard_state = Some(HardState { term: last.term, vote: None });
        let install = Some(Install { last, replaces_log: true });
        let persist = Persist { install, hard_state, ..Persist::default() };
        self.log.wal.persist(&[persist]).map_err(io::Error::other)?;
        self.data_dir.record_cluster_id(cluster)?;
        Ok(Restored { cluster, revision, keys: records })
    }
}

/// The size of the image is unknown until the end, because an image can come from a pipe.
fn part_of(about: &SnapshotAbout, offset: u64, data: Bytes) -> SnapshotPart {
    SnapshotPart { last: about.last, bytes_total: u64::MAX, offset, data }
}

fn unsuitable(what: String) -> RestoreError {
    RestoreError::Image(ImageError::Unsuitable(what))
}

fn check_level(image: &SnapshotAbout) -> Result<(), RestoreError> {
    if image.level > PEER_PROTOCOL_LEVEL {
        return Err(unsuitable(format!(
            "its cluster had feature level {}, and this program knows only levels up to {PEER_PROTOCOL_LEVEL}; use the \
             version of raftkv that the cluster ran, or a later one",
            image.level
        )));
    }
    Ok(())
}

/// A copy with another name, such as a drill, replaces no cluster. etcd's snapshots name no cluster, and all have the id 0.
fn new_cluster_id(image: &ImageReader<impl Read>, data_dir: &DataDir) -> io::Result<ClusterId> {
    let (old, random) = (image.about().members.1.cluster, random_u128()?);
    let is_successor = old != ClusterId(0) && data_dir.cluster_name() == image.head().cluster_name;
    Ok(if is_successor { old.for_successor(random) } else { ClusterId(random) })
}

fn in_new_cluster(
    image: &SnapshotAbout,
    cluster: ClusterId,
    revision: Option<Revision>,
    data_dir: &DataDir,
    address: &str,
) -> Result<SnapshotAbout, RestoreError> {
    check_level(image)?;
    let revision = revision.ok_or_else(|| unsuitable(format!("no cluster reaches its revision {}", image.revision)))?;
    let own = Member { id: data_dir.node(), instance: Some(data_dir.instance()), address: address.into() };
    let members = Members::new(cluster, vec![own]);
    let about = SnapshotAbout {
        revision,
        readable_from: revision,
        digest: Digest::from_state(image.digest, image.revision).at(revision),
        members: (image.members.0, Arc::new(members)),
        ..*image
    };
    #[cfg(feature = "mutants")]
    let about = mutant_about(about, image);
    Ok(about)
}

/// Plants the bugs by which a restored cluster passes for the cluster of the `image`.
#[cfg(feature = "mutants")]
fn mutant_about(mut about: SnapshotAbout, image: &SnapshotAbout) -> SnapshotAbout {
    use raftkv_base::guard::{Guard, mutant};
    if mutant(Guard::RestoredRevisionsNew) {
        about.revision = image.revision;
        about.readable_from = image.revision;
        about.digest = image.digest;
    }
    if mutant(Guard::RestoredClusterNew) {
        Arc::make_mut(&mut about.members.1).cluster = image.members.1.cluster;
    }
    if mutant(Guard::RestoredPastHidden) {
        about.readable_from = Revision::ZERO;
    }
    about
}

#[cfg(test)]
mod tests {
    use raftkv_api::{Command, Operation};
    use raftkv_base::{InstanceId, LogIndex, NodeId, Term};
    use raftkv_disk::{ImageHead, MemoryDisk, Wanted};
    use raftkv_kv::Store;

    use super::*;
    use crate::ImageSource;

    #[test]
    fn a_watch_can_begin_at_the_first_revision_of_a_restore_and_not_at_the_revision_of_its_image() {
        for level in [ETCD_LEVEL - 1, PEER_PROTOCOL_LEVEL] {
            let mut store = Store::new();
            let operations = vec![Operation::Put { key: "a".into(), value: "1".into() }].into();
            store.apply(&Command { operations, ..Command::default() });
            let last = EntryId { index: LogIndex(2), term: Term(1) };
            let members = (LogIndex(1), Members::new(ClusterId(7), Vec::new()).into());
            let about = SnapshotAbout::new(&store.freeze(), last, level, 0, members);
            let head = ImageHead { taken_ms: 0, cluster_name: "old".into() };
            let image = ImageReader::open(ImageSource::new(&head, about, store.freeze())).unwrap();

            let disk = MemoryDisk::new();
            let wanted = Wanted { node: NodeId::new(1).unwrap(), cluster_name: "new".into() };
            let open = || DataDir::on(disk.attach(), &wanted, InstanceId(5)).unwrap();
            let settings =
                WalSettings { segment_bytes: raftkv_base::limits::SEGMENT_BYTES_MIN, ..WalSettings::default() };
            let floor = RevisionFloor { now_ms: 0, above: Revision::ZERO };
            let mut restoring = Restoring::begin(image, open(), "host:5001", settings.clone(), floor).unwrap();
            let restored = std::iter::repeat_with(|| restoring.step().unwrap()).flatten().next().unwrap();
            drop(restoring);

            let state = open().open_log(settings, &mut |_| {}).unwrap().state.unwrap();
            assert!(restored.revision > store.view().revision());
            assert_eq!(state.store.view().first_watchable(), restored.revision, "level {level}");
        }
    }
}
