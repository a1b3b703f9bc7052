//! The interface between [`super::Client`] and its connections: TCP by default, an embedded cluster in tests.
//!
//! [`super::Client`] chooses the node, and decides what to repeat and for how long. A [`Dialer`] only opens
//! connections, and a [`Channel`] only carries requests and answers. So a program that takes a `&mut Client` runs
//! unchanged with TCP and in tests.
//!
//! For another kind of connection, implement both traits, and pass the dialer to [`super::Client::over`].

use std::fmt::Debug;
use std::io;
use std::time::Duration;

use raftkv_api::{IfNotLeading, Reply, Request};

use super::Deadline;

/// Opens connections to nodes. The client calls the dialer from several threads at once during
/// `Client::cluster_status`.
pub trait Dialer: Debug + Send + Sync {
    /// Opens a new connection to the node at `address`. The address comes from the caller, or from the status of
    /// a node. Returns when the connection is open, or with an error at the `deadline`. A dialer must not retry.
    fn dial(&self, address: &str, deadline: Deadline<'_>) -> io::Result<Box<dyn Channel>>;

    /// Opens a connection, and sends `greeting` as its first request. Returns the connection and the answer, even if
    /// the answer is a refusal. Connecting may take `step_timeout`. The wait for the answer may take another
    /// `step_timeout`.
    ///
    /// The dialer for TCP overrides this method, because a host name may have several addresses. It greets those
    /// addresses until a node accepts the client.
    fn greet(
        &self,
        address: &str,
        greeting: &Request,
        step_timeout: Duration,
        deadline: Deadline<'_>,
    ) -> io::Result<(Box<dyn Channel>, Reply)> {
        let mut channel = self.dial(address, deadline.at_most(step_timeout))?;
        let answer = ask(channel.as_mut(), greeting, IfNotLeading::Forward, deadline.at_most(step_timeout))?;
        Ok((channel, answer))
    }

    /// Whether a node may take the user of a connection from a certificate.
    #[doc(hidden)]
    fn may_show_certificate(&self) -> bool {
        false
    }
}

/// An open connection to one node.
///
/// The contract:
///
/// 1. Each request gets exactly one answer. Answers arrive in the order of the requests.
/// 2. Requests take effect in the order in which they were queued. Each request sees the effects of all earlier ones.
/// 3. If [`Channel::flush`] fails, the last queued request never takes effect. The client may then send that request to
///    another node. If [`Channel::receive`] fails, the outcome of a write is unknown. The client then repeats the write
///    only if the write belongs to a session.
/// 4. A wait ends with its [`Deadline`]: with [`io::ErrorKind::TimedOut`] when the time is over, and with
///    [`io::ErrorKind::Interrupted`] soon after the interrupt flag is set.
/// 5. After any error the client drops the channel.
/// 6. The client sends [`Request::OpenSession`] before its first write, and then wraps each write in [`Request::Once`].
///    If the channel refuses the session with `bad_frame`, the client sends its writes unwrapped.
/// 7. A client with credentials sends [`Request::Login`] first. The login holds for all later requests of the channel.
pub trait Channel: Debug + Send + Sync {
    /// Queues a request, which [`Channel::flush`] sends. Returns the id that the answer will carry.
    fn queue(&mut self, request: &Request, if_not_leading: IfNotLeading) -> u64;

    /// Sends all queued requests.
    fn flush(&mut self, deadline: Deadline<'_>) -> io::Result<()>;

    /// Waits for the answer to the oldest unanswered request. Returns the request's id and the answer. The error
    /// [`io::ErrorKind::InvalidData`] means that the other side does not speak raftkv's protocol.
    fn receive(&mut self, deadline: Deadline<'_>) -> io::Result<(u64, Reply)>;

    /// Whether the client can send the next request. The connection must be open, and must have no unexpected input.
    /// The client calls this method only while no request waits for an answer. The method must not block.
    fn is_quiet(&self) -> bool;
}

/// Sends `request`, and waits for its answer. All earlier requests on `channel` must have their answers already.
pub(super) fn ask(
    channel: &mut dyn Channel,
    request: &Request,
    if_not_leading: IfNotLeading,
    deadline: Deadline<'_>,
) -> io::Result<Reply> {
    channel.queue(request, if_not_leading);
    channel.flush(deadline)?;
    let (_, reply) = channel.receive(deadline)?;
    Ok(reply)
}
