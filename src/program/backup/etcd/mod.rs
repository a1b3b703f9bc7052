//! Converts a database of etcd into an image, which [`Restoring`](crate::Restoring) takes like any other image.
//!
//! etcd stores its history in the order of the revisions. An image holds only the current keys, in the order of the keys.
//! So the conversion has three steps, and none of them keeps the data in memory:
//!
//! 1. It reads the history, and sorts the locations of the newest changes by their keys.
//! 2. It reads the current versions from these locations, and writes them as chunks into a temporary file.
//! 3. It appends the leases, the keys that have a lease, and the users and roles. If raftkv has written the database, and
//!    etcd has not run on it, they come from the bucket `raftkv`. The result is then the original image.
//!
//! | file | content |
//! |---|---|
//! | `sort` | the external sort |
//! | `users` | users and roles |
//! | `extension` | the bucket `raftkv` |
//! | `snapshot_file` | checks the SHA-256 of a snapshot, and provides the temporary files |
//! | `output`, `spool` | the opposite direction: write an image in etcd's format, through temporary files |
//!
//! The crate `bbolt` reads the database. The image has no history. Only an original image has members.

mod extension;
mod output;
mod snapshot_file;
mod sort;
mod spool;
#[cfg(test)]
mod tests;
mod users;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Chain, Cursor, Read, Seek, Write};

use extension::ExtensionBucket;
pub use output::EtcdOutput;
use raftkv_api::RecordParts;
use raftkv_api::access::AccessMode;
use raftkv_api::packing::Pack;
use raftkv_auth::Access;
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{
    ACCESS_LEVEL, ETCD_LEVEL, EXPIRY_OVERHEAD_BYTES, LEASES_MAX, MANY_LEASES_LEVEL, NUMBERED_ROUTINES_LEVEL,
    OLD_VALUE_BYTES_MAX, TTL_MAX, TTL_MIN,
};
use raftkv_base::{ClusterId, EntryId, LeaseId, LogIndex, Members, Revision, Term, counted, whole_ms};
use raftkv_bbolt::schema::{ChangeKind, KeyVersion, Lease, bucket, decode_revision};
use raftkv_bbolt::{EtcdDatabase, Extent, content};
use raftkv_disk::{ChunkSink, ImageError, ImageHead, SnapshotAbout, WRONG_DIGEST};
use raftkv_kv::{BackupItem, BadRecord, Digest, KEY_WITH_LEASE_ITEM, LEASE_ITEM, record_bytes};
pub use snapshot_file::check_etcd_snapshot;
pub(crate) use snapshot_file::convert_file;
use sort::{Put, SORT_BYTES_MAX, SortedRun, Sorter};
use users::ConvertedUsers;

/// Most bytes of a key that a message shows.
const SHOWN_KEY_BYTES_MAX: usize = 200;
/// Most memory for the keys of the last revision. With more keys, the changes of that revision count as unknown.
const LAST_CHANGES_BYTES_MAX: usize = 1024 * 1024;

/// The feature level of the converted state. The leader of the new cluster raises the level later, as after an upgrade.
fn feature_level(longest_value_bytes: usize, leases: usize, access: &Access) -> u32 {
    if leases > LEASES_MAX {
        MANY_LEASES_LEVEL
    } else if access.is_in_use() {
        ACCESS_LEVEL
    } else if longest_value_bytes > OLD_VALUE_BYTES_MAX {
        ETCD_LEVEL
    } else {
        NUMBERED_ROUTINES_LEVEL
    }
}

/// The services that a conversion needs from its caller.
pub trait Workspace {
    type File: Read + Write + Seek;

    /// Returns an empty file that disappears when it is dropped.
    fn temporary_file(&mut self) -> io::Result<Self::File>;

    /// Reports further bytes that the conversion has read: at most twice the database in all. An error ends the conversion.
    fn on_progress(&mut self, bytes: u64) -> io::Result<()>;
}

/// The result of a conversion.
pub struct EtcdImage<F> {
    /// Reads like a file of `raftkv backup`.
    pub source: Chain<Cursor<Vec<u8>>, F>,
    /// The size of `source`.
    pub bytes: u64,
    pub leases: u64,
    /// One sentence for each way in which the image differs from etcd's state.
    pub warnings: Vec<String>,
    /// The image is that of the raftkv cluster that wrote the database, with its head, its level and its members.
    pub is_original: bool,
    pub content: ImageContent,
}

/// The facts that a conversion has collected, so that nobody must read the image for them.
#[derive(Default)]
pub struct ImageContent {
    pub revision: Revision,
    pub keys: u64,
    /// Covers only the keys and their values.
    pub keys_digest: Digest,
    /// The memory for the keys, their values and the leases.
    pub data_bytes: u64,
    pub has_authentication: bool,
    /// The keys that the last revision has put or deleted. `None`: they are unknown.
    pub last_changes: Option<BTreeSet<Box<[u8]>>>,
}

/// Converts the database in the first `bytes` of `file`.
pub fn convert_etcd<W: Workspace>(
    file: impl Read + Seek,
    bytes: u64,
    head: &ImageHead,
    workspace: &mut W,
) -> Result<EtcdImage<W::File>, ImageError> {
    let mut database = EtcdDatabase::open(file, bytes)?;
    let converted = convert(&mut database, head, Sorter::new(SORT_BYTES_MAX), workspace);
    // A file that changes looks damaged, so this cause goes before the conversion's own error.
    database.check_unchanged()?;
    converted
}

fn convert<W: Workspace>(
    database: &mut EtcdDatabase<impl Read + Seek>,
    head: &ImageHead,
    mut sorter: Sorter<W::File>,
    workspace: &mut W,
) -> Result<EtcdImage<W::File>, ImageError> {
    let least_revision = content::least_revision(database)?;
    let history = read_history(database, &mut sorter, workspace)?;
    let extension = ExtensionBucket::open(database, history.last_change)?;
    let mut newest = sorter.finish(workspace)?;

    let mut state = ConvertedState::new(workspace.temporary_file()?, history.last_entry.max(least_revision));
    // A compaction up to the last revision can have removed the deletes of that revision.
    if history.last_change == history.last_entry
        && (least_revision < history.last_change || mutant(Guard::EtcdLastRevisionWatched))
    {
        state.content.last_changes = history.last_keys;
    }
    while let Some((_, put)) = newest.next()? {
        let Some(Put { extent, .. }) = put else { continue };
        workspace.on_progress(extent.bytes)?;
        state.add_record(content::read_version(database, extent)?.record, extent)?;
    }
    match extension {
        Some(extension) => finish_original(database, state, &extension),
        None => finish_translated(database, state, head, newest),
    }
}

/// Takes the auxiliary state from the bucket `raftkv`.
fn finish_original<F: Read + Write + Seek>(
    database: &mut EtcdDatabase<impl Read + Seek>,
    mut state: ConvertedState<F>,
    extension: &ExtensionBucket,
) -> Result<EtcdImage<F>, ImageError> {
    let leases = extension.try_each_item(database, |item| state.add_item(item))?;
    if state.digest != extension.digest() {
        return Err(ImageError::damaged(0, WRONG_DIGEST));
    }
    let about = extension.about(state.content.revision);
    Ok(EtcdImage { is_original: true, ..state.into_image(&extension.head, &about, leases)? })
}

/// Makes the auxiliary state from etcd's leases and users.
fn finish_translated<F: Read + Write + Seek>(
    database: &mut EtcdDatabase<impl Read + Seek>,
    mut state: ConvertedState<F>,
    head: &ImageHead,
    mut newest: SortedRun<F>,
) -> Result<EtcdImage<F>, ImageError> {
    let leases = content::read_leases(database)?;
    let ConvertedUsers { access, mut warnings, .. } = ConvertedUsers::read(database)?;
    if database.bucket(raftkv_bbolt::extension::BUCKET)?.is_some() {
        warnings.push(extension::STALE.to_string());
    }
    warnings.extend(state.add_leases(&leases)?);
    newest.rewind()?;
    warnings.extend(state.attach_keys(&mut newest, &leases)?);
    access.items().try_for_each(|item| state.add_item(item))?;
    let about = state.about(feature_level(state.longest_value_bytes, leases.len(), &access));
    Ok(EtcdImage { warnings, ..state.into_image(head, &about, leases.len() as u64)? })
}

/// The last revisions in the bucket `key`.
#[derive(Default)]
struct HistoryEnd {
    last_entry: Revision,
    /// The last entry that names a key.
    last_change: Revision,
    /// The keys that `last_change` has changed. `None`: they exceed their bound.
    last_keys: Option<BTreeSet<Box<[u8]>>>,
    last_keys_bytes: usize,
}

impl HistoryEnd {
    fn add_change(&mut self, revision: Revision, key: &[u8]) {
        if revision != self.last_change {
            self.last_change = revision;
            self.last_keys = Some(BTreeSet::new());
            self.last_keys_bytes = 0;
        }
        self.last_keys_bytes = self.last_keys_bytes.saturating_add(key.len() + size_of::<Box<[u8]>>());
        if self.last_keys_bytes > LAST_CHANGES_BYTES_MAX {
            self.last_keys = None;
        }
        if let Some(keys) = &mut self.last_keys {
            keys.insert(key.into());
        }
    }
}

/// Passes each change to `sorter`.
fn read_history<W: Workspace>(
    database: &mut EtcdDatabase<impl Read + Seek>,
    sorter: &mut Sorter<W::File>,
    workspace: &mut W,
) -> Result<HistoryEnd, ImageError> {
    let history = content::required_bucket(database, bucket::KEY)?;
    let mut cursor = database.cursor(history)?;
    let mut end = HistoryEnd::default();
    let mut reported_bytes = 0;
    while let Some(pair) = cursor.next(database)? {
        workspace.on_progress(cursor.visited_bytes() - reported_bytes)?;
        reported_bytes = cursor.visited_bytes();
        let extent = pair.value;
        let (revision, kind) = decode_revision(&pair.key, extent.at)?;
        end.last_entry = revision;
        // `etcdutl snapshot restore --bump-revision` and raftkv's writer raise the revision by an empty entry.
        if extent.bytes == 0 {
            continue;
        }
        let KeyVersion { record, lease } = content::read_version(database, extent)?;
        let put = match kind {
            ChangeKind::Put => Some(Put { extent, lease }),
            ChangeKind::Delete => None,
        };
        if record.key.is_empty() || (put.is_some() && record.mod_revision != revision) {
            return Err(ImageError::damaged(
                extent.at,
                format!("the change at revision {revision} lacks its key or its revision"),
            ));
        }
        end.add_change(revision, record.key);
        sorter.add(record.key, put, workspace)?;
    }
    Ok(end)
}

/// The chunks so far, and the facts about them that the first chunk states.
struct ConvertedState<F> {
    chunks: ChunkSink<F>,
    content: ImageContent,
    digest: Digest,
    longest_value_bytes: usize,
}

impl<F: Read + Write + Seek> ConvertedState<F> {
    fn new(file: F, revision: Revision) -> ConvertedState<F> {
        let chunks = ChunkSink::new(file);
        let content = ImageContent { revision, ..ImageContent::default() };
        ConvertedState { chunks, content, digest: Digest::default(), longest_value_bytes: 0 }
    }

    fn add_record(&mut self, record: RecordParts<'_>, extent: Extent) -> Result<(), ImageError> {
        BadRecord::check(record, self.content.revision, None).map_err(|error| match error {
            BadRecord::KeyLength { .. } | BadRecord::ValueTooLarge { .. } => ImageError::Unsuitable(format!(
                "the key {} does not fit into raftkv: {error}; delete the key in etcd, and save a new snapshot",
                shown(record.key)
            )),
            _ => ImageError::damaged(extent.at, error.to_string()),
        })?;
        self.digest.add(record);
        // All records come before the first item.
        self.content.keys_digest = self.digest;
        self.content.keys += 1;
        self.content.data_bytes += record_bytes(record.key.len(), record.value.len());
        self.longest_value_bytes = self.longest_value_bytes.max(record.value.len());
        Ok(self.chunks.add_record(record)?)
    }

    /// As after a restart of etcd, a lease without a checkpoint gets its whole TTL again. Returns a warning.
    fn add_leases(&mut self, leases: &BTreeMap<LeaseId, Lease>) -> io::Result<Option<String>> {
        let in_ms = |seconds: i64| seconds.max(0).unsigned_abs().saturating_mul(1000);
        let mut shortened = 0;
        for (id, lease) in leases {
            let ttl_ms = in_ms(lease.ttl_s).clamp(whole_ms(TTL_MIN), whole_ms(TTL_MAX));
            shortened += u64::from(ttl_ms < in_ms(lease.ttl_s));
            let deadline_ms = if lease.remaining_s > 0 { in_ms(lease.remaining_s).min(ttl_ms) } else { ttl_ms };
            self.add_item(Vec::new().tag(LEASE_ITEM).number(id.0).number(ttl_ms).number(deadline_ms))?;
        }
        Ok((shortened > 0).then(|| {
            let leases = counted(shortened, "lease gets", "leases get");
            format!("{leases} a TTL of {} s, because raftkv allows no longer one", TTL_MAX.as_secs())
        }))
    }

    /// A key whose lease is missing stays for ever, as it does in etcd. Returns a warning. It names no key, because a
    /// takeover writes it into the node's log.
    fn attach_keys(
        &mut self,
        newest: &mut SortedRun<F>,
        leases: &BTreeMap<LeaseId, Lease>,
    ) -> io::Result<Option<String>> {
        let mut orphans = 0;
        let mut first_orphan = None;
        while let Some((key, put)) = newest.next()? {
            let Some(lease) = put.and_then(|put| put.lease) else { continue };
            if leases.contains_key(&lease) {
                self.add_item(Vec::new().tag(KEY_WITH_LEASE_ITEM).number(lease.0).sized(&key))?;
            } else {
                orphans += 1;
                first_orphan.get_or_insert(lease);
            }
        }
        Ok(first_orphan.map(|lease| {
            let keys = counted(orphans, "key names", "keys name");
            format!(
                "{keys} a lease that etcd no longer had; such a key never expires; the first lease is {:016x}",
                lease.0
            )
        }))
    }

    fn add_item(&mut self, item: &[u8]) -> io::Result<()> {
        self.digest.add_backup_item(item).expect("the item is a valid auxiliary item");
        self.content.data_bytes += match BackupItem::unpack(item) {
            Some(BackupItem::Lease(_)) => EXPIRY_OVERHEAD_BYTES,
            Some(BackupItem::Expiring(_, key)) => EXPIRY_OVERHEAD_BYTES + key.len(),
            _ => 0,
        } as u64;
        if let Some(mode) = Access::mode_in(item) {
            self.content.has_authentication = mode == AccessMode::On;
        }
        self.chunks.add_item(item)
    }

    fn into_image(mut self, head: &ImageHead, about: &SnapshotAbout, leases: u64) -> io::Result<EtcdImage<F>> {
        self.content.revision = about.revision;
        let beginning = [head.encode(), raftkv_disk::about_chunk(about)].concat();
        let mut chunks = self.chunks.finish()?;
        let bytes = beginning.len() as u64 + chunks.stream_position()?;
        chunks.rewind()?;
        let source = Cursor::new(beginning).chain(chunks);
        Ok(EtcdImage { source, bytes, leases, warnings: Vec::new(), is_original: false, content: self.content })
    }

    /// A restore replaces the cluster id and the members. The deadlines of etcd's leases count from the cluster time 0.
    fn about(&self, level: u32) -> SnapshotAbout {
        let last = EntryId { index: LogIndex(1), term: Term(1) };
        let revision = self.content.revision;
        SnapshotAbout {
            last,
            level,
            cluster_time_ms: 0,
            revision,
            readable_from: revision,
            digest: self.digest.at(revision),
            records: self.content.keys,
            members: (last.index, Members::new(ClusterId(0), Vec::new()).into()),
        }
    }
}

fn shown(key: &[u8]) -> String {
    let rest = if key.len() > SHOWN_KEY_BYTES_MAX { "..." } else { "" };
    format!("\"{}{rest}\"", key[..key.len().min(SHOWN_KEY_BYTES_MAX)].escape_ascii())
}

fn be_u64(bytes: &[u8], at: usize) -> u64 {
    u64::from_be_bytes(bytes[at..at + 8].try_into().expect("these are eight bytes"))
}
