//! Copies an image of the cluster's data from a node to a file or a pipe, and checks every byte on the way.
//!
//! A part is written only after it was checked. If the node fails in the middle, the copy begins again from the start,
//! because each node makes its own image.

use std::fs::File;
use std::io::{Read, Write};
use std::path::Path;
use std::time::SystemTime;
use std::{fmt, io};

use bytes::Bytes;
use raftkv_base::{ClusterId, EntryId, LogIndex, Revision, counted};
use raftkv_client::{Client, Error, Image};
use raftkv_clock::unix_ms;
use raftkv_disk::{ChunkContent, ImageHead, ImageKind, records_of_chunk};
use raftkv_kv::Store;

use crate::encryption::Encryption;
use crate::error::{BackupError, ReadError};
use crate::etcd::EtcdOutput;
use crate::host::{Cancellation, ProgressReporter};
use crate::image::ImageReader;
use crate::inventory::Fingerprint;
use crate::new_file::{IfExists, NewFile};

/// How often a copy begins again after a node has failed in the middle.
const RETRIES_MAX: usize = 5;
const READ_BYTES: usize = 256 * 1024;

/// A complete backup.
pub struct Backup {
    pub file: String,
    pub index: LogIndex,
    pub revision: Revision,
    pub keys: u64,
    pub bytes: u64,
    /// The node that gave the image, or the backup that was converted.
    pub address: String,
    /// For etcd's format: one sentence for each way in which etcd will differ.
    pub warnings: Vec<&'static str>,
    /// The CRC-32 of the file.
    pub(crate) checksum: u32,
}

impl fmt::Display for Backup {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Backup { file, index, revision, bytes, .. } = self;
        let keys = counted(self.keys, "key", "keys");
        write!(out, "{file}: backup after entry {index}, revision {revision}, {keys}, {bytes} bytes")
    }
}

/// Calls `attempt` again after each failure of a node. Before that, `warn` gets a message. `attempt` gets the addresses of
/// the nodes that have failed. Otherwise a node with damaged memory could fail each time, although the other nodes are healthy.
pub fn retry_on_node_failure<T>(
    warn: impl Fn(&str),
    mut attempt: impl FnMut(&[String]) -> Result<T, BackupError>,
) -> Result<T, BackupError> {
    let mut failed = Vec::new();
    for _ in 0..RETRIES_MAX {
        match attempt(&failed) {
            Err(failure @ BackupError::Node { .. }) => {
                warn(&format!("{failure}; the backup begins again"));
                if let BackupError::Node { address, .. } = failure {
                    failed.push(address);
                }
            }
            result => return result,
        }
    }
    attempt(&failed)
}

/// An image that a node has begun to send.
pub struct Download {
    image: Image,
    kind: ImageKind,
    head: ImageHead,
    /// The first chunk, which names the cluster.
    first: Bytes,
    pub(crate) cluster: ClusterId,
    /// The last entry that the image includes.
    pub(crate) last: EntryId,
}

impl Download {
    /// Asks the nodes at the addresses in `failed` last.
    pub fn begin(client: &mut Client, failed: &[String]) -> Result<Download, BackupError> {
        let image = client.image_avoiding(failed, "")?;
        Download::describe(client, image, ImageKind::Backup)
    }

    /// Begins the base of a continuous backup. `date_ms` gives the cluster's date after the image has begun.
    pub(crate) fn begin_whole(
        client: &mut Client,
        avoided: &[String],
        date_ms: impl FnOnce() -> u64,
    ) -> Result<Download, BackupError> {
        let image = client.whole_image(avoided)?;
        let mut download = Download::describe(client, image, ImageKind::Whole)?;
        download.head.taken_ms = date_ms();
        Ok(download)
    }

    fn describe(client: &mut Client, mut image: Image, kind: ImageKind) -> Result<Download, BackupError> {
        let status = client.status(image.address()).map_err(|error| transfer_error(&image, &error))?;
        let first = image.next_chunk().map_err(|error| transfer_error(&image, &error))?.unwrap_or_default();
        let (cluster, last) = match records_of_chunk(&first, 0, |_| ()) {
            Ok(ChunkContent::About(about)) => (about.members.1.cluster, about.last),
            Ok(_) => return Err(damaged(&image, "its first chunk does not describe it")),
            Err(why) => return Err(damaged(&image, &why)),
        };
        let head = ImageHead { taken_ms: unix_ms(SystemTime::now()), cluster_name: name_of(&status.cluster, cluster) };
        Ok(Download { image, kind, head, first, cluster, last })
    }

    pub(crate) fn head(&self) -> &ImageHead {
        &self.head
    }

    pub(crate) fn index(&self) -> LogIndex {
        self.image.index()
    }

    pub(crate) fn revision(&self) -> Revision {
        self.image.revision()
    }

    pub(crate) fn address(&self) -> &str {
        self.image.address()
    }

    /// Like [`Download::save`], for a service: creates the file, and compares it with the written bytes afterwards.
    pub(crate) fn save_and_read_back(
        &mut self,
        path: &Path,
        encryption: &Encryption,
        cancellation: &Cancellation,
        progress: Option<ProgressReporter>,
    ) -> Result<(Backup, Fingerprint), BackupError> {
        let file = NewFile::create(path, IfExists::Refuse)?;
        let backup = self.save(file, path.display().to_string(), encryption, cancellation, progress)?;
        let fingerprint = read_back(path, backup.checksum, cancellation)?;
        Ok((backup, fingerprint))
    }

    /// Writes the whole image to `file`, and publishes the file. `name` names the file in the result.
    pub fn save(
        &mut self,
        file: NewFile,
        name: String,
        encryption: &Encryption,
        cancellation: &Cancellation,
        progress: Option<ProgressReporter>,
    ) -> Result<Backup, BackupError> {
        let mut writer = encryption.begin(ChecksumWriter::new(file))?;
        self.read_image(&mut writer, cancellation, progress, |image| {
            image.verify(|_| Ok(())).map_err(|error| ReadError::in_file(&name, error).into())
        })?;
        let ChecksumWriter { output, bytes, checksum } = writer.finish()?;
        output.publish()?;
        Ok(Backup {
            file: name,
            index: self.index(),
            revision: self.revision(),
            keys: self.image.keys(),
            bytes,
            address: self.address().to_string(),
            warnings: Vec::new(),
            checksum: checksum.finalize(),
        })
    }

    /// Like [`Download::save`], in etcd's format. The node sends its usual image, so it may run an older version.
    pub fn save_for_etcd(
        &mut self,
        output: EtcdOutput<'_>,
        cancellation: &Cancellation,
    ) -> Result<Backup, BackupError> {
        let address = self.address().to_string();
        let image_bytes = self.image.bytes();
        self.read_image(&mut io::sink(), cancellation, None, |image| output.save(image, &address, image_bytes))
    }

    /// Builds the state of the image in memory, and stores nothing.
    pub(crate) fn load(mut self, cancellation: &Cancellation) -> Result<Store, BackupError> {
        self.read_image(&mut io::sink(), cancellation, None, |image| {
            image.load(|_| Ok(())).map_err(|error| ReadError::in_file("the image", error).into())
        })
    }

    /// Lets `read` read the image, and copies the checked parts to `output`. Damage counts as a failure of the node.
    fn read_image<T>(
        &mut self,
        output: &mut impl Write,
        cancellation: &Cancellation,
        progress: Option<ProgressReporter>,
        read: impl FnOnce(&mut ImageReader<&mut dyn Read>) -> Result<T, BackupError>,
    ) -> Result<T, BackupError> {
        let mut copy = CheckedCopy {
            image: &mut self.image,
            output,
            part: self.head.encode_as(self.kind).into(),
            left: Bytes::new(),
            next: Some(self.first.clone()),
            done: 0,
            cancellation,
            progress,
            failure: None,
        };
        copy.left = copy.part.clone();
        let result = ImageReader::open_as(&mut copy as &mut dyn Read, self.kind).map(|mut image| read(&mut image));
        let failure = copy.failure.take();
        drop(copy);
        if let Some(failure) = failure {
            return Err(failure);
        }
        match result {
            Err(source) | Ok(Err(BackupError::Input(ReadError::Image { source, .. }))) => {
                Err(damaged(&self.image, &source.to_string()))
            }
            Ok(result) => result,
        }
    }

    /// Tells the node that the backup is durable.
    pub fn confirm(self) -> Result<(), Error> {
        self.image.confirm()
    }
}

/// A status names a cluster by its name and its id.
fn name_of(shown: &str, id: ClusterId) -> String {
    shown.trim_suffix(&format!(" {id}")).to_string()
}

fn transfer_error(image: &Image, error: &Error) -> BackupError {
    match error {
        Error::Interrupted => BackupError::Interrupted,
        error if error.is_denial() => BackupError::NoImage(error.clone()),
        error => BackupError::Node { address: image.address().to_string(), why: error.why() },
    }
}

fn damaged(image: &Image, why: &str) -> BackupError {
    BackupError::Node { address: image.address().to_string(), why: format!("it sent a damaged image: {why}") }
}

/// Passes an image from the node to the output. The check reads each part here. It asks for the next part only after it has
/// found the last one intact, so the output gets only intact parts.
struct CheckedCopy<'a, W> {
    image: &'a mut Image,
    output: &'a mut W,
    /// The part that is being checked. Empty after the last one.
    part: Bytes,
    /// The end of `part`, which the check has not read yet.
    left: Bytes,
    /// The chunk that has arrived already.
    next: Option<Bytes>,
    done: u64,
    cancellation: &'a Cancellation,
    progress: Option<ProgressReporter>,
    /// The reason why reading has failed.
    failure: Option<BackupError>,
}

impl<W: Write> CheckedCopy<'_, W> {
    fn advance(&mut self) -> Result<(), BackupError> {
        if self.cancellation.is_set() {
            return Err(BackupError::Interrupted);
        }
        self.output.write_all(&self.part)?;
        self.done += self.part.len() as u64;
        if let Some(progress) = &mut self.progress {
            progress(self.done, self.image.bytes());
        }
        let next = match self.next.take() {
            Some(next) => Some(next),
            None => self.image.next_chunk().map_err(|error| transfer_error(self.image, &error))?,
        };
        self.part = next.unwrap_or_default();
        self.left = self.part.clone();
        Ok(())
    }
}

impl<W: Write> Read for CheckedCopy<'_, W> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.left.is_empty()
            && let Err(failure) = self.advance()
        {
            self.failure = Some(failure);
            return Err(io::Error::other("the copy has failed"));
        }
        let part = self.left.split_to(buffer.len().min(self.left.len()));
        buffer[..part.len()].copy_from_slice(&part);
        Ok(part.len())
    }
}

/// Compares the file on the disk with what was written. Removes it if it differs, because it would replace an
/// older and intact backup.
fn read_back(path: &Path, written: u32, cancellation: &Cancellation) -> Result<Fingerprint, BackupError> {
    let fingerprint = Fingerprint::from_path(path)?;
    let why = match checksum_on_disk(path, cancellation) {
        Ok(read) if read == written => return Ok(fingerprint),
        Err(BackupError::Output(error)) => error.to_string(),
        Err(failure) => return Err(failure),
        Ok(_) => "it holds other bytes than were written".to_string(),
    };
    std::fs::remove_file(path)?;
    Err(io::Error::other(format!("{}: {why}; check this disk", path.display())).into())
}

fn checksum_on_disk(path: &Path, cancellation: &Cancellation) -> Result<u32, BackupError> {
    let mut file = File::open(path)?;
    // Without this, the page cache would answer. The file is durable, so nothing is lost.
    #[cfg(target_os = "linux")]
    let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed);
    let (mut writer, mut buffer) = (ChecksumWriter::new(io::sink()), vec![0; READ_BYTES]);
    loop {
        if cancellation.is_set() {
            return Err(BackupError::Interrupted);
        }
        match file.read(&mut buffer)? {
            0 => return Ok(writer.checksum.finalize()),
            count => writer.write_all(&buffer[..count])?,
        }
    }
}

/// Counts the bytes on their way to `output`, and remembers their checksum.
pub(crate) struct ChecksumWriter<W> {
    pub output: W,
    pub bytes: u64,
    pub checksum: crc32fast::Hasher,
}

impl<W> ChecksumWriter<W> {
    pub fn new(output: W) -> ChecksumWriter<W> {
        ChecksumWriter { output, bytes: 0, checksum: crc32fast::Hasher::new() }
    }
}

impl<W: Write> Write for ChecksumWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.output.write(bytes)?;
        self.checksum.update(&bytes[..written]);
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_attempt_knows_the_nodes_that_have_failed() {
        let attempt = |failed: &[String]| match failed.len() {
            2 => Ok(failed.join(" ")),
            number => Err(BackupError::Node { address: format!("node{number}"), why: "as a test".to_string() }),
        };
        assert_eq!(retry_on_node_failure(|_| (), attempt).unwrap(), "node0 node1");
    }

    #[test]
    fn a_backup_has_the_name_of_its_cluster_without_the_id() {
        let id = ClusterId(7);
        assert_eq!(name_of(&format!("my cluster {id}"), id), "my cluster");
        assert_eq!(name_of("raftkv", id), "raftkv");
    }

    #[test]
    fn a_file_that_the_disk_has_changed_is_removed() {
        let folder = tempfile::tempdir().unwrap();
        let cancellation = Cancellation::default();
        let path = folder.path().join("backup");
        std::fs::write(&path, "content").unwrap();
        let written = crc32fast::hash(b"content");
        read_back(&path, written, &cancellation).unwrap();
        assert!(
            read_back(&path, written ^ 1, &cancellation)
                .unwrap_err()
                .to_string()
                .contains("other bytes than were written")
        );
        assert!(!path.exists());
    }
}
