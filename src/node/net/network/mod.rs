//! The seam between the event loops and the operating system: sockets, their poll, the look-up of names, and the
//! random number of a handshake.
//!
//! A loop reaches the network only through these traits, as storage goes only through `Disk`. A node runs on [`SystemNetwork`]. The
//! simulator runs the same loops on `tests/sockets`, whose tests hold both implementations to the rules below.
//!
//! 1. No call blocks, except [`Poller::wait`].
//! 2. Events are edge-triggered. A registration reports the socket's present state once. Later, only new input, an end, or new space
//!    after a short or refused write is sure to cause an event.
//! 3. A read that does not fill its buffer has emptied the socket. The end of the input may still be unread.
//!
//! | file | content |
//! |---|---|
//! | `system` | mio's poll, and the system's resolver |
//! | `system_socket` | the socket of a connection, with its TCP options |

mod system;
pub(crate) mod system_socket;

use std::fmt::Debug;
use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::RawFd;
use std::sync::Arc;
use std::time::Duration;

pub use mio::{Interest, Token};
pub use raftkv_threads::Wake;

pub use self::system::SystemNetwork;
pub use crate::memory::socket_buffers::{KernelMemory, SocketLimit};

/// Takes the addresses of a name, or the reason why it has none.
pub type OnResolved = Arc<dyn Fn(Result<Vec<SocketAddr>, String>) + Send + Sync>;

/// The network as one process sees it.
pub trait Network: Send + Sync {
    /// A new poll, and its waker. A wake ends [`Poller::wait`] with an event for `waker_token`.
    fn poller(&self, waker_token: Token) -> io::Result<(Box<dyn Poller>, Waker)>;

    /// Begins to connect. The socket becomes writable when the attempt has ended. [`Stream::connected`] then returns the result.
    fn connect(&self, address: SocketAddr) -> io::Result<Socket>;

    /// Looks up `HOST:PORT`, and calls `on_resolved` exactly once, on any thread.
    fn look_up(&self, address: &Arc<str>, on_resolved: OnResolved);

    /// A number by which peers can tell this process from all others, even from one with the same settings.
    fn draw_process_nonce(&self) -> u64;
}

/// Reports the events of the sockets of one loop. Closing a socket ends its registration.
pub trait Poller: Send {
    fn register(&self, socket: RawFd, token: Token, interest: Interest) -> io::Result<()>;

    /// Reports the present state of a registered socket again.
    fn reregister(&self, socket: RawFd, token: Token, interest: Interest) -> io::Result<()>;

    fn deregister(&self, socket: RawFd) -> io::Result<()>;

    /// Replaces `events` with the next events. It may wait slightly longer than `timeout`.
    fn wait(&mut self, events: &mut Vec<SocketEvent>, timeout: Option<Duration>) -> io::Result<()>;
}

/// The state of a socket at the time of [`Poller::wait`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SocketEvent {
    pub token: Token,
    /// A read or an accept would not return `WouldBlock`.
    pub is_readable: bool,
    /// A write would not return `WouldBlock`.
    pub is_writable: bool,
    /// No further input will arrive.
    pub has_ended: bool,
    pub has_error: bool,
}

/// Ends the wait of a [`Poller`], from any thread.
pub struct Waker(pub Box<dyn Wake>);

impl Wake for Waker {
    fn wake(&self) {
        self.0.wake();
    }
}

impl Debug for Waker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Waker").finish_non_exhaustive()
    }
}

/// A listening socket.
pub trait Acceptor: Debug + Send {
    fn descriptor(&self) -> RawFd;

    /// Gives the future connections small buffers, if the port's share of the memory for sockets is small.
    fn fit_buffers(&self, share_bytes: usize);

    /// Returns the next connection, with the address of its other side.
    fn accept(&self) -> io::Result<(Socket, SocketAddr)>;
}

pub type Socket = Box<dyn Stream>;

/// One end of a connection. Dropping it closes the connection, with a reset if input is unread.
pub trait Stream: Read + Write + Debug + Send {
    fn descriptor(&self) -> RawFd;

    /// Whether the attempt to connect has succeeded. Returns `Ok(false)` while it continues.
    ///
    /// The connection breaks when the peer does not acknowledge data within `silence`. Without this limit, TCP could
    /// wait a minute after a network partition before it retransmits. A new connection would work at once.
    fn connected(&self, silence: Duration) -> io::Result<bool>;

    /// The address to which the other side has connected. `None` for a Unix domain socket.
    fn local_ip(&self) -> Option<IpAddr>;

    /// Returns the next byte, and leaves it in the socket. Returns 0 at the end of the input.
    fn peek(&self) -> io::Result<u8>;

    /// The other side sees the end after it has read everything. This side can still read.
    fn end_output(&self) -> io::Result<()>;

    /// Makes the close reset the connection. After an ordinary close, the kernel keeps the unsent output for minutes.
    fn discard_output_at_close(&self);

    /// Keeps the kernel's send queue short, so that HTTP/2 can choose which stream sends next.
    fn prepare_multiplexing(&mut self);

    /// Limits the kernel's buffer for each direction. `None` lifts the limit.
    fn limit_buffers(&mut self, limit: Option<SocketLimit>);

    /// Keeps the small initial window of a new socket for longer, because the port has many sockets.
    fn join_crowd(&mut self) {}

    /// The most bytes that one write may offer without exceeding that limit.
    fn write_bytes_max(&self) -> usize;

    fn kernel_memory(&self) -> KernelMemory;
}
