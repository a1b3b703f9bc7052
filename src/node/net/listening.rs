//! The sockets on which a port listens, and the settings in which they differ.
//!
//! The node binds these sockets while it starts, and hands them to the port's first event loop, which accepts the
//! connections.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::path::{Path, PathBuf};

use crate::NodeTls;
use crate::memory::socket_buffers::prepare_listener;
use crate::network::system_socket::SystemSocket;
use crate::network::{Acceptor, Socket};

/// The maximum number of listeners of one port. With more listeners, the node does not start.
pub const LISTENERS_MAX: usize = 64;
/// The maximum number of connections in [`ConnectionPool::Monitoring`]. At this limit, a new connection displaces the
/// oldest idle connection. If no connection is idle, the oldest connection closes.
pub const MONITORING_CONNECTIONS_MAX: usize = 32;
/// The maximum size of the buffers of one monitoring connection. At this limit, the node closes the connection.
pub const MONITORING_BUFFERED_BYTES_MAX: usize = 1024 * 1024;

/// Selects the connection limit that applies to a listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionPool {
    /// The port's limit, [`crate::NetLimits::connections_max`].
    Clients,
    /// A small, separate pool for health probes and metrics. Anyone may reach such a listener, so its connections must
    /// not displace clients. Clients must not block the probes either, because a supervisor restarts a node whose probe
    /// fails.
    Monitoring,
}

/// One listener of the HTTP port.
#[derive(Debug)]
pub struct ListenerSettings {
    pub socket: Box<dyn Acceptor>,
    /// All listeners with TLS have the same certificates, but their modes may differ.
    pub tls: Option<NodeTls>,
    pub pool: ConnectionPool,
}

/// A bound socket that does not block. Dropping a Unix domain socket removes its file.
#[derive(Debug)]
pub enum ListeningSocket {
    Tcp(mio::net::TcpListener),
    Unix(mio::net::UnixListener, PathBuf),
}

impl ListeningSocket {
    pub fn tcp(listener: TcpListener) -> io::Result<ListeningSocket> {
        listener.set_nonblocking(true)?;
        Ok(ListeningSocket::Tcp(mio::net::TcpListener::from_std(listener)))
    }

    pub fn bind_unix(path: &Path) -> io::Result<ListeningSocket> {
        Ok(ListeningSocket::Unix(mio::net::UnixListener::bind(path)?, path.to_path_buf()))
    }

    /// The bound address. Returns `None` for a Unix domain socket.
    pub fn address(&self) -> Option<SocketAddr> {
        match self {
            ListeningSocket::Tcp(listener) => listener.local_addr().ok(),
            ListeningSocket::Unix(..) => None,
        }
    }
}

impl Acceptor for ListeningSocket {
    fn descriptor(&self) -> RawFd {
        self.as_fd().as_raw_fd()
    }

    fn fit_buffers(&self, share_bytes: usize) {
        prepare_listener(self.as_fd(), share_bytes);
    }

    /// The client of a Unix domain socket is on this machine, so it gets the loopback address and port 0.
    fn accept(&self) -> io::Result<(Socket, SocketAddr)> {
        match self {
            ListeningSocket::Tcp(listener) => {
                let (stream, remote) = listener.accept()?;
                // On some systems, setting the options fails if the connection has ended already.
                let socket = SystemSocket::accepted(stream).map_err(|_| io::ErrorKind::ConnectionAborted)?;
                Ok((Box::new(socket), remote))
            }
            ListeningSocket::Unix(listener, _) => {
                let (stream, _) = listener.accept()?;
                Ok((Box::new(SystemSocket::accepted_unix(stream)), (Ipv4Addr::LOCALHOST, 0).into()))
            }
        }
    }
}

impl AsFd for ListeningSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            ListeningSocket::Tcp(listener) => listener.as_fd(),
            ListeningSocket::Unix(listener, _) => listener.as_fd(),
        }
    }
}

impl Drop for ListeningSocket {
    fn drop(&mut self) {
        if let ListeningSocket::Unix(_, path) = self {
            // If the file can't be removed, the next start replaces it.
            let _ = std::fs::remove_file(path);
        }
    }
}
