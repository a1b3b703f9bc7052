//! Reads the keys of an export with their values and TTLs, as of one revision.
//!
//! | source | is used for | because |
//! |---|---|---|
//! | an image of the prefix | a user who may take images | it needs no history, and the audit log notes it |
//! | pages at one revision | other users, and a prefix at a node of 0.3.5 | that node's image of a prefix lacks the TTLs |
//! | an image of all keys | a prefix at such a node, if the cluster refuses the pages | |
//! | a backup | `--from` | |
//!
//! A backup and an image of 0.3.5 state the TTLs after their last value. A plain file lets the export read these TTLs first. In the
//! other cases, the keys wait in a [`Spool`]. All other keys go to the sink as they arrive. Only the expiring keys stay in memory.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use raftkv_api::past::{Difference, KeyState, PastExpiry};
use raftkv_api::{ErrorCode, KeyRange};
use raftkv_backup::{BackupFile, ImagePart};
use raftkv_base::limits::{TTL_MAX, TTL_MIN};
use raftkv_base::{LeaseId, Revision};
use raftkv_client::{Client, Error, Image};
use raftkv_clock::unix_ms;
use raftkv_disk::{ChunkContent, auxiliary_of_image, records_of_chunk};
use raftkv_kv::{BackupItem, BadRecord, KeyExpiry};

use super::spool::Spool;
use crate::access::own;
use crate::backup::file::Refusal;
use crate::failure::Failure;
use crate::input::interrupt::stop_if_interrupted;
use crate::output::progress::{Progress, Waiting};
use crate::past::{keys_at, unexpected};

pub enum SourceError {
    Cluster(Error),
    /// The backup or the temporary file has failed.
    File(Refusal),
    Sink(io::Error),
}

impl From<Error> for SourceError {
    fn from(error: Error) -> SourceError {
        SourceError::Cluster(error)
    }
}

impl From<SourceError> for Failure {
    fn from(error: SourceError) -> Failure {
        match error {
            SourceError::Cluster(error) => error.into(),
            SourceError::File(refusal) => refusal.into(),
            SourceError::Sink(error) => Failure::new("output", error.to_string()),
        }
    }
}

#[derive(Clone, Copy)]
pub struct ExportedKey<'a> {
    pub key: &'a [u8],
    pub value: &'a [u8],
    /// The time that the key or its lease had left. `None`: the key is permanent.
    pub ttl: Option<Duration>,
}

/// Takes the keys of an export, in their order.
pub trait KeySink {
    fn add(&mut self, key: ExportedKey<'_>);

    /// Follows each page or chunk of keys.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the revision of the keys. Pages and images are linearizable, so the command of a watch sees the change for which it runs.
pub fn export_cluster(
    client: &mut Client,
    prefix: &[u8],
    progress: Option<Progress>,
    sink: &mut impl KeySink,
) -> Result<Revision, SourceError> {
    let waiting = Waiting::new(client);
    let may_take_image = !own::lacks_right_to_images(client)?;
    drop(waiting);
    if !may_take_image {
        return KeyReader::new(prefix, progress, sink).read_pages(client);
    }
    let waiting = Waiting::new(client);
    let image = client.export_image(prefix.to_vec());
    drop(waiting);
    match image {
        Ok(image) => match KeyReader::new(prefix, progress, sink).read_image(image, prefix)? {
            Some(revision) => Ok(revision),
            None => export_older_node(client, prefix, sink),
        },
        Err(error) if error.is(ErrorCode::PermissionDenied) => KeyReader::new(prefix, None, sink).read_pages(client),
        Err(error) => Err(error.into()),
    }
}

fn export_older_node(client: &mut Client, prefix: &[u8], sink: &mut impl KeySink) -> Result<Revision, SourceError> {
    // The role `backup` grants only images, and a refused read would appear in the audit log.
    if own::may_read(client, prefix).is_ok_and(|may_read| may_read) {
        match KeyReader::new(prefix, None, sink).spooled().read_pages(client) {
            Err(SourceError::Cluster(Error::Refused(_))) => {}
            read => return read,
        }
    }
    let revision = KeyReader::new(prefix, None, sink).read_image(client.export_image("")?, b"")?;
    Ok(revision.expect("an image of all keys has their TTLs"))
}

/// Returns the revision of the keys.
pub fn export_backup(
    backup: BackupFile,
    prefix: &[u8],
    progress: Option<Progress>,
    sink: &mut impl KeySink,
) -> Result<Revision, SourceError> {
    let mut reader = KeyReader::new(prefix, progress, sink);
    let knows_lifetimes = backup.plain_file.as_ref().is_some_and(|file| reader.read_lifetimes_ahead(file));
    if knows_lifetimes { reader } else { reader.spooled() }.read_backup(backup)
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

struct KeyReader<'a, S> {
    prefix: &'a [u8],
    progress: Option<Progress>,
    sink: &'a mut S,
    /// `None`: each key's lifetime is known before its value arrives.
    spool: Option<Spool>,
    lifetimes: Lifetimes,
}

impl<'a, S: KeySink> KeyReader<'a, S> {
    fn new(prefix: &'a [u8], progress: Option<Progress>, sink: &'a mut S) -> Self {
        KeyReader { prefix, progress, sink, spool: None, lifetimes: Lifetimes::default() }
    }

    /// The sink gets no key before the source has ended.
    fn spooled(self) -> Self {
        KeyReader { spool: Some(Spool::default()), ..self }
    }

    /// Fails if the history drops the revision of the first page before the last page.
    fn read_pages(mut self, client: &mut Client) -> Result<Revision, SourceError> {
        let mut unread = Some(KeyRange::prefix(self.prefix));
        let mut revision = None;
        while let Some(range) = unread {
            let (page, page_revision) = keys_at(client, range.clone(), revision)?;
            if revision.is_none() {
                revision = Some(page_revision);
                self.lifetimes.now_ms = page.cluster_time_ms;
            }
            for Difference { key, new, .. } in page.differences {
                let KeyState { value, expiry } = new.ok_or_else(unexpected)?;
                match expiry {
                    PastExpiry::Never => {}
                    PastExpiry::DeadlineMs(deadline_ms) => self.add_expiry(&key, KeyExpiry::DeadlineMs(deadline_ms)),
                    PastExpiry::Lease(id) => self.add_leased_key(client, &key, id)?,
                }
                self.add_pair(&key, &value);
            }
            self.flush()?;
            unread = page.next.map(|start| KeyRange { start, ..range });
        }
        self.finish(revision.expect("each range has a first page"))
    }

    fn add_leased_key(&mut self, client: &mut Client, key: &[u8], id: LeaseId) -> Result<(), Error> {
        self.add_expiry(key, KeyExpiry::Lease(id));
        if !self.lifetimes.lease_deadlines_ms.contains_key(&id) {
            let left_ms = lease_time_left(client, id, Bytes::copy_from_slice(key))?.as_millis() as u64;
            self.lifetimes.lease_deadlines_ms.insert(id, self.lifetimes.now_ms.saturating_add(left_ms));
        }
        Ok(())
    }

    /// `None`: a node of 0.3.5 has left the TTLs out of the image of a `prefix`. The sink has got no key then.
    fn read_image(mut self, mut image: Image, prefix: &[u8]) -> Result<Option<Revision>, SourceError> {
        self = self.spooled();
        let (mut number, mut done) = (0, 0);
        while let Some(chunk) = image.next_chunk()? {
            let content = self
                .add_chunk(&chunk, number)
                .map_err(|why| Error::BadAnswer { address: image.address().to_string(), why })?;
            match (number, content) {
                (1, ChunkContent::Auxiliary(_)) => self.spool = None,
                (1, _) if !prefix.is_empty() => return Ok(None),
                _ => {}
            }
            self.flush()?;
            number += 1;
            done += chunk.len() as u64;
            self.report(done, image.bytes());
        }
        let revision = image.revision();
        drop(image);
        self.finish(revision).map(Some)
    }

    /// Returns whether it has succeeded. Otherwise, the reading of the whole backup names the damage.
    fn read_lifetimes_ahead(&mut self, file: &File) -> bool {
        auxiliary_of_image(|buffer, offset| file.read_exact_at(buffer, offset)).is_some_and(|chunks| {
            chunks.iter().all(|items| items.try_for_each(|item| self.add_part(ImagePart::Item(item))).is_ok())
        })
    }

    fn read_backup(mut self, BackupFile { name, bytes, mut image, .. }: BackupFile) -> Result<Revision, SourceError> {
        // Otherwise an import would revive the keys that have expired since the backup.
        let age_ms = unix_ms(SystemTime::now()).saturating_sub(image.head().taken_ms);
        self.lifetimes.now_ms = image.about().cluster_time_ms.saturating_add(age_ms);
        let refuse = |error| SourceError::File(Refusal::new(&name, error));
        while image.next_parts(|part| self.add_part(part)).map_err(refuse)? {
            self.flush()?;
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

    /// On some processors, `memcmp` is very slow for an empty slice, whose address is not mapped.
    fn is_exported(&self, key: &[u8]) -> bool {
        self.prefix.is_empty() || key.starts_with(self.prefix)
    }

    fn add_pair(&mut self, key: &[u8], value: &[u8]) {
        if !self.is_exported(key) {
            return;
        }
        match &mut self.spool {
            Some(spool) => spool.add(key, value),
            None => self.sink.add(ExportedKey { key, value, ttl: self.lifetimes.ttl_of(key) }),
        }
    }

    fn add_expiry(&mut self, key: &[u8], expiry: KeyExpiry) {
        if self.is_exported(key) {
            self.lifetimes.keys.insert(key.to_vec(), expiry);
        }
    }

    /// Call this after each page or chunk.
    fn flush(&mut self) -> Result<(), SourceError> {
        match &mut self.spool {
            Some(spool) => spool.end_block().map_err(SourceError::File)?,
            None => self.sink.flush().map_err(SourceError::Sink)?,
        }
        Ok(stop_if_interrupted()?)
    }

    fn report(&mut self, done: u64, total: u64) {
        if let Some(progress) = &mut self.progress {
            progress.at(done, total);
        }
    }

    fn finish(mut self, revision: Revision) -> Result<Revision, SourceError> {
        if let Some(mut spool) = self.spool.take() {
            while spool.take_block(|key, value| self.add_pair(key, value)).map_err(SourceError::File)? {
                self.flush()?;
            }
        }
        Ok(revision)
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
