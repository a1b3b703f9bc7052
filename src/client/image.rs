//! Reads an image of a cluster's data from one node, chunk by chunk.
//!
//! Any node can give an image, because the leader tells it how far to apply the log first. The client asks the leader
//! last, which has the most work. All chunks come from the node that has begun the image. After a broken connection,
//! the client connects to this node again, and asks for the same chunk.
//!
//! While the caller stores a chunk, the node already makes the next one.

use std::io::{self, ErrorKind};
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftkv_api::{ErrorCode, IfNotLeading, ImageChunk, IntoBytes, Outcome, Reply, Request, Status};
use raftkv_base::{LogIndex, Revision};

use super::call::{another_answer, unreachable_at};
use super::retry::{Failure, RetryPacing, retry};
use super::{Channel, Client, Deadline, Error};

/// Longest wait for the node to hear that an image is released.
const RELEASE_WAIT: Duration = Duration::from_secs(1);

/// An image of the data at one revision, which a node holds while the cluster goes on.
///
/// Dropping the value releases the image on the node, and waits up to 1 s for that.
///
/// A node forgets an idle image when a new one needs its place, and all images when its memory is scarce. The next
/// call then fails with [`ErrorCode::NoSnapshot`], and the caller begins another image.
#[derive(Debug)]
pub struct Image {
    /// Knows only the address of the node that gives the image.
    client: Client,
    address: String,
    channel: Option<Box<dyn Channel>>,
    /// The first chunk, without its data.
    about: ImageChunk,
    /// The data of the first chunk, until the caller takes them.
    first: Option<Bytes>,
    /// The number of the next chunk.
    next: u32,
    /// The channel carries a request for the next chunk.
    is_asked: bool,
    /// All chunks have arrived.
    is_complete: bool,
    /// The node probably holds the image, and answers.
    needs_release: bool,
}

impl Client {
    /// Begins an image of the keys that start with `prefix`. The image includes every write that was acknowledged
    /// before this call. The client asks one node after the other until one of them begins.
    pub fn image(&mut self, prefix: impl IntoBytes) -> Result<Image, Error> {
        self.image_avoiding(&[], prefix)
    }

    /// Like [`Client::image`], but asks the nodes at the `poor` addresses last, even after the leader.
    #[doc(hidden)]
    pub fn image_avoiding(&mut self, poor: &[String], prefix: impl IntoBytes) -> Result<Image, Error> {
        let request = Request::Image { prefix: prefix.into_bytes() };
        request.check().map_err(Error::Refused)?;
        self.with_retries(|client, deadline| client.begin_image(&request, poor, deadline))
    }

    /// Like [`Client::image_avoiding`], but the image has the whole state, with the sessions and the history.
    #[doc(hidden)]
    pub fn whole_image(&mut self, poor: &[String]) -> Result<Image, Error> {
        self.with_retries(|client, deadline| client.begin_image(&Request::WholeImage, poor, deadline))
    }

    fn begin_image(&mut self, request: &Request, poor: &[String], deadline: Deadline<'_>) -> Result<Image, Failure> {
        // The status of any node names the others and the leader.
        self.connected(deadline)?;
        let mut failures: Vec<(String, Error)> = Vec::new();
        while let Some(address) = self.next_giver(poor, &failures) {
            match self.begin_image_at(&address, request, deadline.half()) {
                Ok(image) => return Ok(image),
                Err(Error::Interrupted) => return Err(Failure::Final(Error::Interrupted)),
                Err(error) if error.is_login_refusal() || error.is(ErrorCode::PermissionDenied) => {
                    return Err(Failure::Final(error));
                }
                Err(error) => failures.push((address, error)),
            }
            if Instant::now() >= deadline.until {
                break;
            }
        }
        let may_pass = failures.iter().any(|(_, error)| may_pass(error));
        let error = Error::nobody_serves(failures);
        Err(if may_pass { Failure::Again(error) } else { Failure::Final(error) })
    }

    /// The next address that has not failed yet. The leader's address comes after the others, and the `poor` ones come
    /// last.
    pub(super) fn next_giver(&self, poor: &[String], failures: &[(String, Error)]) -> Option<String> {
        let has_failed = |address: &String| failures.iter().any(|(failed, _)| failed == address);
        let leads = |address: &String| self.leader().is_some_and(|leader| *leader.address == **address);
        let left = self.addresses().iter().filter(|address| !has_failed(address));
        left.min_by_key(|address| (poor.contains(address), leads(address))).cloned()
    }

    fn begin_image_at(&self, address: &str, request: &Request, deadline: Deadline<'_>) -> Result<Image, Error> {
        let client = self.only(address);
        let mut channel = client.greeted(address, deadline)?;
        let answer = client.ask_within_rate(channel.as_mut(), request, IfNotLeading::Read, deadline);
        let mut about = client.chunk_in(address, answer, deadline)?;
        let first = std::mem::take(&mut about.data);
        let (next, is_complete) = (about.chunk + 1, about.is_last);
        let (address, channel, first) = (address.to_string(), Some(channel), Some(first));
        Ok(Image { client, address, channel, about, first, next, is_asked: false, is_complete, needs_release: true })
    }

    /// Connects to a node that has room for this client.
    fn greeted(&self, address: &str, deadline: Deadline<'_>) -> Result<Box<dyn Channel>, Error> {
        self.greeted_with_status(address, deadline).map(|(channel, _)| channel)
    }

    pub(super) fn greeted_with_status(
        &self,
        address: &str,
        deadline: Deadline<'_>,
    ) -> Result<(Box<dyn Channel>, Box<Status>), Error> {
        let (channel, greeted) = self.greet(address, &Request::Status, deadline)?;
        match greeted.result.map_err(Error::Refused)? {
            Outcome::Status(status) => Ok((channel, status)),
            other => Err(another_answer(address, &other)),
        }
    }

    fn chunk_in(&self, address: &str, answer: io::Result<Reply>, deadline: Deadline<'_>) -> Result<ImageChunk, Error> {
        match self.outcome_in(address, answer, deadline)? {
            Outcome::ImageChunk(chunk) => Ok(*chunk),
            other => Err(another_answer(address, &other)),
        }
    }

    pub(super) fn outcome_in(
        &self,
        address: &str,
        answer: io::Result<Reply>,
        deadline: Deadline<'_>,
    ) -> Result<Outcome, Error> {
        let address = || address.to_string();
        match answer {
            Ok(reply) => reply.result.map_err(Error::Refused),
            Err(_) if deadline.is_interrupted() => Err(Error::Interrupted),
            Err(error) => Err(match error.kind() {
                ErrorKind::InvalidData => Error::BadAnswer { address: address(), why: error.to_string() },
                ErrorKind::TimedOut => Error::Timeout { address: address(), after: self.settings().timeout },
                _ => unreachable_at(&address(), &error),
            }),
        }
    }
}

/// Whether another attempt at the same node may help.
pub(super) fn may_pass(error: &Error) -> bool {
    match error {
        Error::Refused(refusal) => refusal.code.worth_a_retry(),
        Error::Unreachable { .. } | Error::Timeout { .. } => true,
        Error::OutcomeUnknown { .. } | Error::Interrupted | Error::BadAnswer { .. } => false,
    }
}

impl Drop for Image {
    fn drop(&mut self) {
        if self.needs_release {
            // After a failure, the image stays until the node needs its place.
            let _ = self.release();
        }
    }
}

impl Image {
    /// The last log entry that the image includes.
    pub fn index(&self) -> LogIndex {
        self.about.index
    }

    /// The revision of the data in the image.
    pub fn revision(&self) -> Revision {
        self.about.revision
    }

    /// The number of all keys at this revision, whatever the prefix of the image.
    pub fn keys(&self) -> u64 {
        self.about.keys
    }

    /// An estimate of the size of all chunks, to show progress.
    pub fn bytes(&self) -> u64 {
        self.about.bytes
    }

    /// The address of the node that gives the image.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns the next chunk, or `None` after the last one. After a broken connection, the client connects to the same
    /// node again, and goes on there. Each call has the client's [`timeout`](super::ClientSettings::timeout).
    pub fn next_chunk(&mut self) -> Result<Option<Bytes>, Error> {
        let data = match self.first.take() {
            Some(first) => first,
            None if self.is_complete => return Ok(None),
            None => {
                let chunk = self.fetch()?;
                self.next += 1;
                self.is_complete = chunk.is_last;
                chunk.data
            }
        };
        if !self.is_complete {
            self.ask_ahead();
        }
        Ok(Some(data))
    }

    /// Tells the node that the whole image is stored durably. The node then forgets the image, and shows the time of
    /// this backup if the image has all keys.
    ///
    /// # Panics
    ///
    /// If [`Image::next_chunk`] has not returned all chunks.
    pub fn confirm(mut self) -> Result<(), Error> {
        assert!(self.is_complete && self.first.is_none(), "an image is confirmed before all its chunks were read");
        self.fetch()?;
        self.needs_release = false;
        Ok(())
    }

    /// Also works after an interrupt. Waits for the answer, because closing a socket with unread data resets the
    /// connection, and the node could lose the request.
    fn release(&mut self) -> io::Result<()> {
        let deadline = Deadline::until(Instant::now() + RELEASE_WAIT);
        let mut channel = match self.channel.take() {
            Some(channel) => channel,
            None => self.client.greeted(&self.address, deadline).map_err(io::Error::other)?,
        };
        let request = Request::ImageChunk { image: self.about.image, chunk: ImageChunk::RELEASE };
        let id = channel.queue(&request, IfNotLeading::Refuse);
        channel.flush(deadline)?;
        while channel.receive(deadline)?.0 != id {}
        Ok(())
    }

    /// Asks for the next chunk before the caller wants it. If that fails, the next call connects again.
    fn ask_ahead(&mut self) {
        let Some(mut channel) = self.channel.take() else { return };
        let deadline = self.client.settings().deadline();
        channel.queue(&self.request(), IfNotLeading::Refuse);
        self.is_asked = channel.flush(deadline).is_ok();
        self.channel = self.is_asked.then_some(channel);
    }

    fn request(&self) -> Request {
        Request::ImageChunk { image: self.about.image, chunk: self.next }
    }

    /// Asks for the next chunk until the node gives it, or the time is over.
    fn fetch(&mut self) -> Result<ImageChunk, Error> {
        let settings = self.client.settings().clone();
        let deadline = settings.deadline();
        let fetched = retry(deadline, RetryPacing::Steady, || {
            self.attempt(deadline)
                .map_err(|error| if may_pass(&error) { Failure::Again(error) } else { Failure::Final(error) })
        });
        self.needs_release = matches!(fetched, Ok(_) | Err(Error::Interrupted));
        fetched
    }

    fn attempt(&mut self, deadline: Deadline<'_>) -> Result<ImageChunk, Error> {
        // A connection may be dead without a sign. So the first attempt leaves time for another connection.
        let deadline = if self.channel.is_some() { deadline.half() } else { deadline };
        let mut channel = match self.channel.take() {
            Some(channel) => channel,
            None => {
                self.is_asked = false;
                self.client.greeted(&self.address, deadline)?
            }
        };
        let asked = match std::mem::take(&mut self.is_asked) {
            true => Ok(()),
            false => {
                channel.queue(&self.request(), IfNotLeading::Refuse);
                channel.flush(deadline)
            }
        };
        let answer = asked.and_then(|()| channel.receive(deadline)).map(|(_, reply)| reply);
        if answer.is_ok() {
            self.channel = Some(channel);
        }
        let chunk = self.client.chunk_in(&self.address, answer, deadline)?;
        if (chunk.image, chunk.chunk) != (self.about.image, self.next) {
            let why = format!("it gave chunk {} of image {}, which nobody has asked for", chunk.chunk, chunk.image);
            return Err(Error::BadAnswer { address: self.address.clone(), why });
        }
        Ok(chunk)
    }
}
