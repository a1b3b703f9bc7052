//! Reads an image from one node, chunk by chunk. An *image* is a copy of the cluster's data at one revision, for
//! example for a backup.
//!
//! Any node can send an image, because the leader first tells the node how far to apply the log. `sources.rs` chooses
//! the node. All chunks come from this node. After a broken connection, the client connects to the same node again, and
//! asks for the same chunk.
//!
//! The client prefetches one chunk. So the node already encodes the next chunk while the caller stores the current one.

use std::io;
use std::time::Duration;

use bytes::Bytes;
#[cfg(doc)]
use raftkv_api::ErrorCode;
use raftkv_api::{IfNotLeading, ImageChunk, IntoBytes, Outcome, Reply, Request};
use raftkv_base::{LogIndex, Revision};

use super::channel::ask;
use super::retry::{Failure, RetryPacing, retry};
use super::sources::SourceRound;
use super::{Channel, Client, Deadline, Error};

/// How long a drop waits for the node to acknowledge the release of the image.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// An image of the data at one revision. A node holds the image while the cluster continues to accept writes.
///
/// Dropping the value releases the image on the node. The drop waits up to 1 s for the node's acknowledgement.
///
/// A node holds only a few images. If a new image needs a slot, the node forgets an idle image. If memory is scarce,
/// the node forgets all images. The next call then fails with [`ErrorCode::NoSnapshot`], and the caller begins another
/// image.
#[derive(Debug)]
pub struct Image {
    /// The client that opens new connections to the node. This client knows only the node's address.
    client: Client,
    address: String,
    connection: ImageConnection,
    /// The first chunk without its data. It describes the whole image.
    header: ImageChunk,
    /// The data of the first chunk. It is `None` after `next_chunk` has returned the data.
    first_data: Option<Bytes>,
    /// The number of the next chunk to fetch.
    next_number: u32,
    has_fetched_all: bool,
    /// Whether a drop must tell the node to release the image. It is false after [`Image::confirm`]. It is also false
    /// if the node has failed, or has forgotten the image.
    needs_release: bool,
}

/// The connection to the node that holds the image.
#[derive(Debug, Default)]
enum ImageConnection {
    /// The connection has broken. The next fetch opens a new one.
    #[default]
    Closed,
    /// No request is in flight.
    Idle(Box<dyn Channel>),
    /// The request for the next chunk is in flight.
    Prefetching(Box<dyn Channel>),
}

impl Client {
    /// Begins an image of the keys that start with `prefix`. The image includes every write that was acknowledged
    /// before this call. The client asks one node after the other until a node begins the image.
    ///
    /// If that node restarts before the last chunk, the error is `no_snapshot`, and you must begin a new image. After
    /// you have stored the image, call [`Image::confirm`].
    pub fn image(&mut self, prefix: impl IntoBytes) -> Result<Image, Error> {
        self.image_avoiding(&[], prefix)
    }

    /// Like [`Client::image`], but asks the addresses in `last_resort` last, even after the leader.
    #[doc(hidden)]
    pub fn image_avoiding(&mut self, last_resort: &[String], prefix: impl IntoBytes) -> Result<Image, Error> {
        let request = Request::Image { prefix: prefix.into_bytes() };
        request.check().map_err(Error::Refused)?;
        self.with_retries(|client, deadline| client.begin_image(&request, last_resort, deadline))
    }

    /// Like [`Client::image_avoiding`], but the image has the whole state, with the sessions and the history.
    #[doc(hidden)]
    pub fn whole_image(&mut self, last_resort: &[String]) -> Result<Image, Error> {
        self.with_retries(|client, deadline| client.begin_image(&Request::WholeImage, last_resort, deadline))
    }

    /// Like [`Client::image`], but the lifetimes of the keys precede their records, unless the node is of 0.3.5.
    #[doc(hidden)]
    pub fn export_image(&mut self, prefix: impl IntoBytes) -> Result<Image, Error> {
        let request = Request::ExportImage { prefix: prefix.into_bytes() };
        request.check().map_err(Error::Refused)?;
        self.with_retries(|client, deadline| client.begin_image(&request, &[], deadline))
    }

    /// Asks each node once, until a node begins the image.
    fn begin_image(
        &mut self,
        request: &Request,
        last_resort: &[String],
        deadline: Deadline<'_>,
    ) -> Result<Image, Failure> {
        // Connect to any node first. The client then learns the other nodes and the leader from that node's status.
        self.ensure_connected(deadline)?;
        let mut round = SourceRound::new(last_resort);
        while let Some(address) = round.next_address(self) {
            match self.begin_image_at(&address, request, deadline.half()) {
                Ok(image) => return Ok(image),
                Err(error) => round.on_failure(address, error)?,
            }
            if deadline.has_passed() {
                break;
            }
        }
        Err(round.into_failure(self))
    }

    fn begin_image_at(&self, address: &str, request: &Request, deadline: Deadline<'_>) -> Result<Image, Error> {
        let client = self.sibling_at(vec![address.to_string()], self.settings.clone());
        let (mut channel, _) = client.greet_member(address, deadline)?;
        let answer = client.ask_within_rate(channel.as_mut(), request, IfNotLeading::Read, deadline);
        let mut header = client.chunk_from_source(address, answer, deadline)?;
        let first_data = std::mem::take(&mut header.data);
        Ok(Image {
            client,
            address: address.to_string(),
            connection: ImageConnection::Idle(channel),
            first_data: Some(first_data),
            next_number: header.chunk + 1,
            has_fetched_all: header.is_last,
            needs_release: true,
            header,
        })
    }

    fn chunk_from_source(
        &self,
        address: &str,
        answer: io::Result<Reply>,
        deadline: Deadline<'_>,
    ) -> Result<ImageChunk, Error> {
        match self.outcome_from_source(address, answer, deadline)? {
            Outcome::ImageChunk(chunk) => Ok(*chunk),
            other => Err(Error::mismatched_answer(address, &other)),
        }
    }
}

impl Drop for Image {
    fn drop(&mut self) {
        if self.needs_release {
            // If the release fails, the node keeps the image until another image needs its slot.
            let _ = self.release();
        }
    }
}

impl Image {
    /// The last log entry that the image includes.
    pub fn index(&self) -> LogIndex {
        self.header.index
    }

    /// The revision of the data in the image.
    pub fn revision(&self) -> Revision {
        self.header.revision
    }

    /// The number of keys in the cluster at the image's revision. This includes the keys outside the image's prefix.
    pub fn keys(&self) -> u64 {
        self.header.keys
    }

    /// An estimate of the size of all chunks, to show progress.
    pub fn bytes(&self) -> u64 {
        self.header.bytes
    }

    /// The address of the node that sends the image.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns the next chunk, or `None` after the last one. After a broken connection, the client connects to the same
    /// node again, and asks for the same chunk. Each call has the client's [`timeout`](super::ClientSettings::timeout).
    pub fn next_chunk(&mut self) -> Result<Option<Bytes>, Error> {
        let data = match self.first_data.take() {
            Some(first) => first,
            None if self.has_fetched_all => return Ok(None),
            None => {
                let chunk = self.fetch()?;
                self.next_number += 1;
                self.has_fetched_all = chunk.is_last;
                chunk.data
            }
        };
        if !self.has_fetched_all {
            self.prefetch();
        }
        Ok(Some(data))
    }

    /// Tells the node that the whole image is stored durably. The node then forgets the image. If the image has all
    /// keys, the node also reports the time of this backup.
    ///
    /// # Panics
    ///
    /// If [`Image::next_chunk`] has not returned all chunks.
    pub fn confirm(mut self) -> Result<(), Error> {
        assert!(
            self.has_fetched_all && self.first_data.is_none(),
            "an image is confirmed before all its chunks were read"
        );
        // The client confirms the image by asking for the chunk after the last chunk.
        self.fetch()?;
        self.needs_release = false;
        Ok(())
    }

    /// Tells the node to forget the image. This method ignores the interrupt flag, because the image must also be
    /// released after an interrupt.
    fn release(&mut self) -> io::Result<()> {
        let deadline = Deadline::until(raftkv_clock::instant() + RELEASE_TIMEOUT);
        let mut channel = match std::mem::take(&mut self.connection) {
            ImageConnection::Idle(channel) | ImageConnection::Prefetching(channel) => channel,
            ImageConnection::Closed => self.reconnect(deadline).map_err(io::Error::other)?,
        };
        let request = Request::ImageChunk { image: self.header.image, chunk: ImageChunk::RELEASE };
        let release_id = channel.queue(&request, IfNotLeading::Refuse);
        channel.flush(deadline)?;
        // Read all answers, including a prefetched chunk. Closing a socket with unread data resets the connection, and the
        // node could then lose the release.
        loop {
            let (answered_id, _) = channel.receive(deadline)?;
            if answered_id == release_id {
                return Ok(());
            }
        }
    }

    fn reconnect(&self, deadline: Deadline<'_>) -> Result<Box<dyn Channel>, Error> {
        let (channel, _) = self.client.greet_for_status(&self.address, deadline)?;
        Ok(channel)
    }

    /// Asks for the next chunk before the caller wants it. If the sending fails, the next fetch connects again.
    fn prefetch(&mut self) {
        let ImageConnection::Idle(mut channel) = std::mem::take(&mut self.connection) else { return };
        channel.queue(&self.next_request(), IfNotLeading::Refuse);
        if channel.flush(self.client.settings().deadline()).is_ok() {
            self.connection = ImageConnection::Prefetching(channel);
        }
    }

    fn next_request(&self) -> Request {
        Request::ImageChunk { image: self.header.image, chunk: self.next_number }
    }

    /// Asks for the next chunk until the node sends it, or the client's timeout is over.
    fn fetch(&mut self) -> Result<ImageChunk, Error> {
        let settings = self.client.settings().clone();
        let deadline = settings.deadline();
        let fetched =
            retry(deadline, RetryPacing::Steady, || self.fetch_once(deadline).map_err(Failure::retry_if_temporary));
        self.needs_release = matches!(fetched, Ok(_) | Err(Error::Interrupted));
        fetched
    }

    fn fetch_once(&mut self, deadline: Deadline<'_>) -> Result<ImageChunk, Error> {
        // An existing connection may be dead without any sign. So it gets half of the time, and the rest is left for a
        // new connection.
        let deadline = match self.connection {
            ImageConnection::Closed => deadline,
            ImageConnection::Idle(_) | ImageConnection::Prefetching(_) => deadline.half(),
        };
        let request = self.next_request();
        let (answer, channel) = match std::mem::take(&mut self.connection) {
            ImageConnection::Prefetching(mut channel) => (channel.receive(deadline).map(|(_, reply)| reply), channel),
            ImageConnection::Idle(mut channel) => {
                (ask(channel.as_mut(), &request, IfNotLeading::Refuse, deadline), channel)
            }
            ImageConnection::Closed => {
                let mut channel = self.reconnect(deadline)?;
                (ask(channel.as_mut(), &request, IfNotLeading::Refuse, deadline), channel)
            }
        };
        if answer.is_ok() {
            self.connection = ImageConnection::Idle(channel);
        }
        let chunk = self.client.chunk_from_source(&self.address, answer, deadline)?;
        if chunk.image != self.header.image || chunk.chunk != self.next_number {
            let why = format!("it gave chunk {} of image {}, which nobody has asked for", chunk.chunk, chunk.image);
            return Err(Error::BadAnswer { address: self.address.clone(), why });
        }
        Ok(chunk)
    }
}
