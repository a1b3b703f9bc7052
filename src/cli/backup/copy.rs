//! Copies an image of the cluster's data from a node to a file or a pipe, and checks every byte on the way.
//!
//! A part is written only after it was checked. If the node fails in the middle, the copy begins again from the start,
//! because each node makes its own image.

use std::io::{self, Read, Write};
use std::time::SystemTime;

use bytes::Bytes;
use raftkv_base::{ClusterId, EntryId, LogIndex, Revision};
use raftkv_client::{Client, Error, Image};
use raftkv_clock::unix_ms;
use raftkv_disk::{ChunkContent, ImageError, ImageHead, ImageKind, ImageReader, records_of_chunk};

use super::crypt::Encryption;
use crate::Exit;
use crate::exit::is_denial;
use crate::input::interrupt::Interrupt;
use crate::output::progress::{Progress, Waiting};
use crate::output::{error_json, is_from_older_node, local_error_json, sentence};

/// How often a copy begins again after a node has failed in the middle.
const BEGIN_AGAIN_MAX: usize = 5;

/// Why there is no backup.
#[derive(Debug)]
pub enum Failure {
    /// No node has begun an image, or the user may no longer read it.
    NoImage(Error),
    /// The node that gave the image failed in the middle. Another one may give it.
    Node {
        address: String,
        why: String,
    },
    /// The backup can't be written.
    Output(io::Error),
    Interrupted,
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        Failure::Output(error)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        match error {
            Error::Interrupted => Failure::Interrupted,
            error => Failure::NoImage(error),
        }
    }
}

impl Failure {
    pub fn exit(&self) -> Exit {
        match self {
            Failure::NoImage(error) => Exit::from(error),
            Failure::Output(_) => Exit::Refused,
            Failure::Node { .. } | Failure::Interrupted => Exit::Unreachable,
        }
    }

    pub fn is_login_refusal(&self) -> bool {
        matches!(self, Failure::NoImage(error) if error.is_login_refusal())
    }

    pub fn sentence(&self) -> String {
        match self {
            Failure::NoImage(error) if is_from_older_node(error) => {
                "the nodes run an older version of raftkv, which gives no backups; update them".to_string()
            }
            Failure::NoImage(error @ Error::Refused(_)) => format!("{}: {}", error.code(), sentence(error)),
            Failure::NoImage(error) => sentence(error),
            Failure::Node { address, why } => format!("{address} failed in the middle of the backup: {why}"),
            Failure::Output(error) => error.to_string(),
            Failure::Interrupted => "interrupted; there is no new backup".to_string(),
        }
    }

    /// In the form of the errors of all commands.
    pub fn json(&self) -> serde_json::Value {
        let code = match self {
            Failure::NoImage(error) => return error_json(error),
            Failure::Node { .. } => "node_failed",
            Failure::Output(_) => "output",
            Failure::Interrupted => "interrupted",
        };
        local_error_json(code, &self.sentence())
    }
}

/// Calls `attempt` again after each failure of a node. Before that, `warn` gets a message. `attempt` gets the addresses of
/// the nodes that have failed. Otherwise a node with damaged memory could fail each time, although the others are sound.
pub fn begin_again<T>(
    warn: impl Fn(&str),
    mut attempt: impl FnMut(&[String]) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let mut failed = Vec::new();
    for _ in 0..BEGIN_AGAIN_MAX {
        match attempt(&failed) {
            Err(failure @ Failure::Node { .. }) => {
                warn(&format!("{}; the backup begins again", failure.sentence()));
                if let Failure::Node { address, .. } = failure {
                    failed.push(address);
                }
            }
            result => return result,
        }
    }
    attempt(&failed)
}

/// An image that a node has begun.
pub struct Begun {
    image: Image,
    kind: ImageKind,
    head: ImageHead,
    /// The first chunk, which names the cluster.
    first: Bytes,
    pub cluster: ClusterId,
    /// The last entry that the image includes.
    pub last: EntryId,
}

impl Begun {
    /// Asks the nodes at the addresses in `failed` last.
    pub fn begin(client: &mut Client, failed: &[String]) -> Result<Begun, Failure> {
        let _waiting = Waiting::of(client);
        let image = client.image_avoiding(failed, "")?;
        Begun::describe(client, image, ImageKind::Backup)
    }

    /// The same for the base of a continuous backup. `date_ms` gives the cluster's date after the image has begun.
    pub fn begin_whole(client: &mut Client, poor: &[String], date_ms: impl FnOnce() -> u64) -> Result<Begun, Failure> {
        let image = client.whole_image(poor)?;
        let mut begun = Begun::describe(client, image, ImageKind::Whole)?;
        begun.head.taken_ms = date_ms();
        Ok(begun)
    }

    fn describe(client: &mut Client, mut image: Image, kind: ImageKind) -> Result<Begun, Failure> {
        let status = client.status(image.address()).map_err(|error| broken(&image, &error))?;
        let first = image.next_chunk().map_err(|error| broken(&image, &error))?.unwrap_or_default();
        let (cluster, last) = match records_of_chunk(&first, 0, |_| ()) {
            Ok(ChunkContent::About(about)) => (about.members.1.cluster, about.last),
            Ok(_) => return Err(damaged(&image, "its first chunk does not describe it")),
            Err(why) => return Err(damaged(&image, &why)),
        };
        let head = ImageHead { taken_ms: unix_ms(SystemTime::now()), cluster_name: name_of(&status.cluster, cluster) };
        Ok(Begun { image, kind, head, first, cluster, last })
    }

    pub fn head(&self) -> &ImageHead {
        &self.head
    }

    pub fn index(&self) -> LogIndex {
        self.image.index()
    }

    pub fn revision(&self) -> Revision {
        self.image.revision()
    }

    pub fn keys(&self) -> u64 {
        self.image.keys()
    }

    pub fn address(&self) -> &str {
        self.image.address()
    }

    /// Writes the whole image to `output`, encrypted if `encryption` says so.
    pub fn write_to<W: Write>(
        &mut self,
        output: W,
        encryption: &Encryption,
        interrupt: &Interrupt,
        progress: Option<Progress>,
    ) -> Result<Tally<W>, Failure> {
        let mut sealed = encryption.begin(Tally::new(output))?;
        let mut passing = Passing {
            image: &mut self.image,
            output: &mut sealed,
            part: self.head.encode_as(self.kind).into(),
            left: Bytes::new(),
            next: Some(self.first.clone()),
            done: 0,
            interrupt,
            progress,
            failure: None,
        };
        passing.left = passing.part.clone();
        let checked = check(&mut passing, self.kind);
        let failure = passing.failure.take();
        drop(passing);
        if let Some(failure) = failure {
            return Err(failure);
        }
        checked.map_err(|error| damaged(&self.image, &error.to_string()))?;
        Ok(sealed.finish()?)
    }

    /// Tells the node that the backup is durable.
    pub fn confirm(self) -> Result<(), Error> {
        self.image.confirm()
    }
}

/// A status names a cluster by its name and its id.
fn name_of(shown: &str, id: ClusterId) -> String {
    shown.strip_suffix(&format!(" {id}")).unwrap_or(shown).to_string()
}

fn broken(image: &Image, error: &Error) -> Failure {
    match error {
        Error::Interrupted => Failure::Interrupted,
        error if is_denial(error) => Failure::NoImage(error.clone()),
        error => Failure::Node { address: image.address().to_string(), why: error.why() },
    }
}

fn damaged(image: &Image, why: &str) -> Failure {
    Failure::Node { address: image.address().to_string(), why: format!("it sent a damaged image: {why}") }
}

/// Reads the whole image, and checks every byte.
fn check(source: impl Read, kind: ImageKind) -> Result<(), ImageError> {
    let mut reader = ImageReader::open_as(source, kind)?;
    while reader.next(|_| ())? {}
    Ok(())
}

/// Passes an image from the node to the output. The check reads each part here. It asks for the next part only after it has
/// found the last one intact, so the output gets only intact parts.
struct Passing<'a, W> {
    image: &'a mut Image,
    output: &'a mut W,
    /// The part that is being checked. Empty after the last one.
    part: Bytes,
    /// The end of `part`, which the check has not read yet.
    left: Bytes,
    /// The chunk that has arrived already.
    next: Option<Bytes>,
    done: u64,
    interrupt: &'a Interrupt,
    progress: Option<Progress>,
    /// The reason why reading has failed.
    failure: Option<Failure>,
}

impl<W: Write> Passing<'_, W> {
    fn advance(&mut self) -> Result<(), Failure> {
        if self.interrupt.is_set() {
            return Err(Failure::Interrupted);
        }
        self.output.write_all(&self.part)?;
        self.done += self.part.len() as u64;
        if let Some(progress) = &mut self.progress {
            progress.at(self.done, self.image.bytes());
        }
        let next = match self.next.take() {
            Some(next) => Some(next),
            None => self.image.next_chunk().map_err(|error| broken(self.image, &error))?,
        };
        self.part = next.unwrap_or_default();
        self.left = self.part.clone();
        Ok(())
    }
}

impl<W: Write> Read for Passing<'_, W> {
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

/// Counts the bytes on their way to `output`, and remembers their checksum.
pub struct Tally<W> {
    pub output: W,
    pub bytes: u64,
    checksum: crc32fast::Hasher,
}

impl<W> Tally<W> {
    pub fn new(output: W) -> Tally<W> {
        Tally { output, bytes: 0, checksum: crc32fast::Hasher::new() }
    }

    pub fn checksum(&self) -> u32 {
        self.checksum.clone().finalize()
    }
}

impl<W: Write> Write for Tally<W> {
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
            number => Err(Failure::Node { address: format!("node{number}"), why: "as a test".to_string() }),
        };
        assert_eq!(begin_again(|_| (), attempt).unwrap(), "node0 node1");
    }

    #[test]
    fn a_backup_has_the_name_of_its_cluster_without_the_id() {
        let id = ClusterId(7);
        assert_eq!(name_of(&format!("my cluster {id}"), id), "my cluster");
        assert_eq!(name_of("raftkv", id), "raftkv");
    }
}
