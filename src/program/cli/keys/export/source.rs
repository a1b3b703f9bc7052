//! Collects the keys of an export with their values and TTLs, as of one revision.
//!
//! | source | is used for | because |
//! |---|---|---|
//! | an image of the prefix | a user who may take images | it needs no history, and the audit log notes it |
//! | pages at one revision | other users, and a prefix at a node of 0.3.5 | that node's image of a prefix lacks the TTLs |
//! | an image of all keys | a prefix at such a node, if the cluster refuses the pages | |
//! | a backup | `--from` | |
//!
//! An image may state the TTLs after its last value. So the values wait in a temporary file without a name, and only the expiring
//! keys stay in memory. A slow reader of the export therefore holds no image, and needs no history.

use std::collections::HashMap;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use raftkv_api::past::{Difference, KeyState, PastExpiry};
use raftkv_api::{ErrorCode, KeyRange};
use raftkv_backup::{BackupFile, ImagePart};
use raftkv_base::limits::{TTL_MAX, TTL_MIN};
use raftkv_base::{LeaseId, Revision};
use raftkv_client::{Client, Error};
use raftkv_clock::unix_ms;
use raftkv_disk::{ChunkContent, records_of_chunk};
use raftkv_kv::{BackupItem, BadRecord, KeyExpiry};
use tempfile::SpooledTempFile;

use crate::access::own;
use crate::backup::file::Refusal;
use crate::failure::Failure;
use crate::input::interrupt::stop_if_interrupted;
use crate::output::progress::{Progress, Waiting};
use crate::past::{keys_at, unexpected};

/// A smaller export needs no temporary file.
const MEMORY_BYTES_MAX: usize = 32 * 1024 * 1024;

pub enum SourceError {
    Cluster(Error),
    /// The backup or the temporary file has failed.
    File(Refusal),
}

impl From<Error> for SourceError {
    fn from(error: Error) -> SourceError {
        SourceError::Cluster(error)
    }
}

impl From<io::Error> for SourceError {
    fn from(error: io::Error) -> SourceError {
        let folder = std::env::temp_dir();
        let message = format!(
            "the export's temporary file in {}: {error}; set TMPDIR to a folder with space for all exported keys",
            folder.display()
        );
        SourceError::File(Refusal { code: "output", message })
    }
}

impl From<SourceError> for Failure {
    fn from(error: SourceError) -> Failure {
        match error {
            SourceError::Cluster(error) => error.into(),
            SourceError::File(refusal) => refusal.into(),
        }
    }
}

pub struct ExportedKey {
    pub key: Vec<u8>,
    pub value: Vec<u8>,
    /// The time that the key or its lease had left. `None`: the key is permanent.
    pub ttl: Option<Duration>,
}

/// The keys of an export, in their order.
pub struct ExportedKeys {
    pub revision: Revision,
    /// The number of keys that the iterator has not returned yet.
    left: u64,
    pairs: BufReader<SpooledTempFile>,
    lifetimes: Lifetimes,
}

impl ExportedKeys {
    /// Pages and images are linearizable. So the command of a watch sees the change for which it runs.
    pub fn from_cluster(
        client: &mut Client,
        prefix: &[u8],
        progress: Option<Progress>,
    ) -> Result<ExportedKeys, SourceError> {
        let waiting = Waiting::new(client);
        let may_take_image = !own::lacks_right_to_images(client)?;
        drop(waiting);
        if !may_take_image {
            return Collector::new(prefix, progress).read_pages(client);
        }
        match Collector::new(prefix, progress).read_image(client, prefix) {
            Ok(Some(keys)) => Ok(keys),
            Ok(None) => ExportedKeys::from_older_node(client, prefix),
            Err(SourceError::Cluster(error)) if error.is(ErrorCode::PermissionDenied) => {
                Collector::new(prefix, None).read_pages(client)
            }
            Err(error) => Err(error),
        }
    }

    fn from_older_node(client: &mut Client, prefix: &[u8]) -> Result<ExportedKeys, SourceError> {
        // The role `backup` grants only images, and a refused read would appear in the audit log.
        if own::may_read(client, prefix).is_ok_and(|may_read| may_read) {
            match Collector::new(prefix, None).read_pages(client) {
                Err(SourceError::Cluster(Error::Refused(_))) => {}
                read => return read,
            }
        }
        Ok(Collector::new(prefix, None).read_image(client, b"")?.expect("an image of all keys has their TTLs"))
    }

    pub fn from_backup(
        backup: BackupFile,
        prefix: &[u8],
        progress: Option<Progress>,
    ) -> Result<ExportedKeys, SourceError> {
        Collector::new(prefix, progress).read_backup(backup)
    }

    fn read_key(&mut self) -> Result<ExportedKey, SourceError> {
        stop_if_interrupted()?;
        let key = read_sized(&mut self.pairs)?;
        Ok(ExportedKey { ttl: self.lifetimes.ttl_of(&key), key, value: read_sized(&mut self.pairs)? })
    }
}

impl Iterator for ExportedKeys {
    type Item = Result<ExportedKey, SourceError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        Some(self.read_key())
    }
}

/// All times are in cluster time.
#[derive(Default)]
struct Lifetimes {
    now_ms: u64,
    keys: HashMap<Vec<u8>, KeyExpiry>,
    lease_deadlines_ms: HashMap<LeaseId, u64>,
}

impl Lifetimes {
    /// An expired key gets the shortest TTL that a put accepts.
    fn ttl_of(&self, key: &[u8]) -> Option<Duration> {
        let deadline_ms = match *self.keys.get(key)? {
            KeyExpiry::DeadlineMs(deadline_ms) => deadline_ms,
            KeyExpiry::Lease(id) => self.lease_deadlines_ms.get(&id).copied().unwrap_or(0),
        };
        Some(Duration::from_millis(deadline_ms.saturating_sub(self.now_ms)).clamp(TTL_MIN, TTL_MAX))
    }
}

struct Collector<'a> {
    prefix: &'a [u8],
    progress: Option<Progress>,
    /// Each key and each value follows its length.
    pairs: BufWriter<SpooledTempFile>,
    count: u64,
    /// The first failed write to `pairs`. The readers of chunks can't pass it on.
    failure: Option<io::Error>,
    lifetimes: Lifetimes,
}

impl Collector<'_> {
    fn new(prefix: &[u8], progress: Option<Progress>) -> Collector<'_> {
        let pairs = BufWriter::new(SpooledTempFile::new(MEMORY_BYTES_MAX));
        Collector { prefix, progress, pairs, count: 0, failure: None, lifetimes: Lifetimes::default() }
    }

    /// Fails if the history drops the revision of the first page before the last page.
    fn read_pages(mut self, client: &mut Client) -> Result<ExportedKeys, SourceError> {
        let mut unread = Some(KeyRange::prefix(self.prefix));
        let mut revision = None;
        let mut key_of_lease = HashMap::new();
        while let Some(range) = unread {
            let (page, page_revision) = keys_at(client, range.clone(), revision)?;
            if revision.is_none() {
                revision = Some(page_revision);
                self.lifetimes.now_ms = page.cluster_time_ms;
            }
            for Difference { key, new, .. } in page.differences {
                let KeyState { value, expiry } = new.ok_or_else(unexpected)?;
                self.add_pair(&key, &value);
                match expiry {
                    PastExpiry::Never => {}
                    PastExpiry::DeadlineMs(deadline_ms) => self.add_expiry(&key, KeyExpiry::DeadlineMs(deadline_ms)),
                    PastExpiry::Lease(id) => {
                        self.add_expiry(&key, KeyExpiry::Lease(id));
                        key_of_lease.entry(id).or_insert_with(|| Bytes::copy_from_slice(&key));
                    }
                }
            }
            self.check()?;
            unread = page.next.map(|start| KeyRange { start, ..range });
        }
        for (id, key) in key_of_lease {
            let left_ms = lease_time_left(client, id, key)?.as_millis() as u64;
            self.lifetimes.lease_deadlines_ms.insert(id, self.lifetimes.now_ms.saturating_add(left_ms));
        }
        self.finish(revision.expect("each range has a first page"))
    }

    /// `None`: the node has left out the TTLs. In the image of a prefix, they begin with the second chunk.
    fn read_image(mut self, client: &mut Client, prefix: &[u8]) -> Result<Option<ExportedKeys>, SourceError> {
        let waiting = Waiting::new(client);
        let mut image = client.image(prefix.to_vec())?;
        drop(waiting);
        let (mut number, mut done) = (0, 0);
        while let Some(chunk) = image.next_chunk()? {
            let content = self
                .add_chunk(&chunk, number)
                .map_err(|why| Error::BadAnswer { address: image.address().to_string(), why })?;
            if number == 1 && !prefix.is_empty() && !matches!(content, ChunkContent::Auxiliary(_)) {
                return Ok(None);
            }
            self.check()?;
            number += 1;
            done += chunk.len() as u64;
            self.report(done, image.bytes());
        }
        self.finish(image.revision()).map(Some)
    }

    fn read_backup(
        mut self,
        BackupFile { name, bytes, mut image, .. }: BackupFile,
    ) -> Result<ExportedKeys, SourceError> {
        // Otherwise an import would revive the keys that have expired since the backup.
        let age_ms = unix_ms(SystemTime::now()).saturating_sub(image.head().taken_ms);
        self.lifetimes.now_ms = image.about().cluster_time_ms.saturating_add(age_ms);
        let refuse = |error| SourceError::File(Refusal::new(&name, error));
        while image.next_parts(|part| self.add_part(part)).map_err(refuse)? {
            self.check()?;
            self.report(image.bytes_read(), bytes);
        }
        self.finish(image.about().revision)
    }

    fn add_chunk(&mut self, chunk: &[u8], number: u32) -> Result<ChunkContent, String> {
        let content = records_of_chunk(chunk, number, |record| self.add_pair(record.key, record.value))?;
        match &content {
            ChunkContent::About(about) => self.lifetimes.now_ms = about.cluster_time_ms,
            ChunkContent::Auxiliary(items) => {
                items.try_for_each(|item| self.add_part(ImagePart::Item(item))).map_err(|error| error.to_string())?;
            }
            ChunkContent::Records | ChunkContent::End { .. } => {}
        }
        Ok(content)
    }

    fn add_part(&mut self, part: ImagePart<'_>) -> Result<(), BadRecord> {
        match part {
            ImagePart::Record(record) => self.add_pair(record.key, record.value),
            ImagePart::Item(item) => match BackupItem::unpack(item).ok_or(BadRecord::Auxiliary)? {
                BackupItem::Expiring(expiry, key) => self.add_expiry(key, expiry),
                BackupItem::Lease(lease) => {
                    self.lifetimes.lease_deadlines_ms.insert(lease.id, lease.deadline_ms);
                }
                BackupItem::Access | BackupItem::RedisOnly => {}
            },
        }
        Ok(())
    }

    fn add_pair(&mut self, key: &[u8], value: &[u8]) {
        if key.starts_with(self.prefix) && self.failure.is_none() {
            self.count += 1;
            self.failure = [key, value].into_iter().try_for_each(|bytes| write_sized(&mut self.pairs, bytes)).err();
        }
    }

    fn add_expiry(&mut self, key: &[u8], expiry: KeyExpiry) {
        if key.starts_with(self.prefix) {
            self.lifetimes.keys.insert(key.to_vec(), expiry);
        }
    }

    /// Call this after each page or chunk.
    fn check(&mut self) -> Result<(), SourceError> {
        if let Some(error) = self.failure.take() {
            return Err(error.into());
        }
        Ok(stop_if_interrupted()?)
    }

    fn report(&mut self, done: u64, total: u64) {
        if let Some(progress) = &mut self.progress {
            progress.at(done, total);
        }
    }

    fn finish(self, revision: Revision) -> Result<ExportedKeys, SourceError> {
        let mut pairs = self.pairs.into_inner().map_err(io::Error::from)?;
        pairs.rewind()?;
        Ok(ExportedKeys { revision, left: self.count, pairs: BufReader::new(pairs), lifetimes: self.lifetimes })
    }
}

/// Asks through one of the lease's keys first, because a question about the lease needs the right to read all its keys.
fn lease_time_left(client: &mut Client, id: LeaseId, key: Bytes) -> Result<Duration, Error> {
    if let Some(left) = client.key_time_left(key)?.filter(|left| left.lease == Some(id)) {
        return Ok(left.time);
    }
    match client.lease_time_left(id) {
        Err(error) if error.is(ErrorCode::PermissionDenied) => Ok(Duration::ZERO),
        left => Ok(left?.unwrap_or_default().time),
    }
}

fn write_sized(out: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    out.write_all(&bytes.len().to_ne_bytes())?;
    out.write_all(bytes)
}

fn read_sized(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; size_of::<usize>()];
    input.read_exact(&mut length)?;
    let mut bytes = vec![0; usize::from_ne_bytes(length)];
    input.read_exact(&mut bytes)?;
    Ok(bytes)
}
