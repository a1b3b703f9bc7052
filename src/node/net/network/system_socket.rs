//! The non-blocking socket of a connection, and its TCP options. The event loops use it for clients and for peers.
//!
//! A write to a closed socket returns an error and causes no signal: Rust's runtime ignores SIGPIPE, and raftkv does
//! not change that.

use std::io::{self, IoSlice, Read, Write};
use std::net::{IpAddr, Shutdown, SocketAddr};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::time::Duration;

use mio::net::{TcpStream, UnixStream};
use rustix::net::RecvFlags;
use socket2::{SockRef, TcpKeepalive};

use super::Stream;
use crate::memory::socket_buffers::{KernelMemory, SocketBuffers, SocketLimit};
use crate::traffic;

/// Makes the kernel end a connection two minutes after the other side has vanished. After one minute of silence, the
/// kernel sends a keep-alive packet every 15 seconds, and gives up after four packets without a reply. With the
/// system's defaults, a vanished client would keep its connection for more than two hours.
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(60)).with_interval(Duration::from_secs(15)).with_retries(4);
/// While sent data waits for an acknowledgement, the kernel sends no keep-alive packets. It retransmits the data
/// instead, by default for a quarter of an hour. The option `TCP_USER_TIMEOUT` ends the connection after this time
/// without an acknowledgement. Only Linux has the option.
#[cfg(target_os = "linux")]
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(120);
/// The limit on unsent bytes in the kernel's buffer for one peer (`TCP_NOTSENT_LOWAT`). The limit is small, because a
/// heartbeat can't overtake data in that buffer.
const PEER_UNSENT_BYTES: u32 = 128 * 1024;
/// The limit on unsent bytes in the kernel's buffer for an HTTP/2 connection. Without this limit, a small reply would
/// wait behind up to 4 MiB of a large reply.
const MULTIPLEXED_UNSENT_BYTES: u32 = 256 * 1024;

#[derive(Debug)]
pub struct SystemSocket {
    stream: TcpStream,
    buffers: SocketBuffers,
}

impl SystemSocket {
    fn new(stream: TcpStream) -> SystemSocket {
        SystemSocket { stream, buffers: SocketBuffers::default() }
    }

    /// Sets the options of an accepted connection.
    pub fn accepted(stream: TcpStream) -> io::Result<SystemSocket> {
        // The socket keeps the system's defaults for TCP's acknowledgements and congestion control. Other settings
        // change the store's write throughput by at most 5 %.
        stream.set_nodelay(true)?;
        let socket = SockRef::from(&stream);
        socket.set_tcp_keepalive(&KEEPALIVE)?;
        #[cfg(target_os = "linux")]
        socket.set_tcp_user_timeout(Some(UNACKNOWLEDGED_MAX))?;
        Ok(SystemSocket::new(stream))
    }

    /// Wraps a Unix domain socket in the type for TCP. Both kinds take the same system calls for their input and
    /// output.
    pub fn accepted_unix(stream: UnixStream) -> SystemSocket {
        SystemSocket::new(TcpStream::from_std(OwnedFd::from(stream).into()))
    }

    pub fn connect(address: SocketAddr) -> io::Result<SystemSocket> {
        Ok(SystemSocket::new(TcpStream::connect(address)?))
    }
}

impl Stream for SystemSocket {
    fn descriptor(&self) -> RawFd {
        self.stream.as_raw_fd()
    }

    fn local_ip(&self) -> Option<IpAddr> {
        Some(self.stream.local_addr().ok()?.ip().to_canonical())
    }

    /// An error is ignored, because it costs only latency.
    fn prepare_multiplexing(&mut self) {
        self.buffers.set_unsent_bytes_max(self.stream.as_fd(), MULTIPLEXED_UNSENT_BYTES);
    }

    fn limit_buffers(&mut self, limit: Option<SocketLimit>) {
        self.buffers.limit(self.stream.as_fd(), limit);
    }

    fn join_crowd(&mut self) {
        self.buffers.join_crowd();
    }

    fn write_bytes_max(&self) -> usize {
        self.buffers.write_bytes_max().unwrap_or(usize::MAX)
    }

    fn kernel_memory(&self) -> KernelMemory {
        KernelMemory::from_socket(self.as_fd())
    }

    fn discard_output_at_close(&self) {
        let _ = SockRef::from(self).set_linger(Some(Duration::ZERO));
    }

    fn connected(&self, silence: Duration) -> io::Result<bool> {
        let SystemSocket { stream, .. } = self;
        if let Some(error) = stream.take_error()? {
            return Err(error);
        }
        match stream.peer_addr() {
            Ok(peer) if stream.local_addr()? == peer => {
                // If no process listens on a loopback port, TCP can connect a socket to itself. That connection would
                // occupy the port, and the peer could then not start on that port.
                let _ = SockRef::from(stream).set_linger(Some(Duration::ZERO));
                Err(io::Error::new(io::ErrorKind::ConnectionRefused, "no process listens there"))
            }
            Ok(_) => {
                stream.set_nodelay(true)?;
                let socket = SockRef::from(stream);
                socket.set_tcp_keepalive(&KEEPALIVE)?;
                #[cfg(target_os = "linux")]
                {
                    socket.set_tcp_user_timeout(Some(silence))?;
                    socket.set_tcp_notsent_lowat(PEER_UNSENT_BYTES)?;
                }
                Ok(true)
            }
            Err(error) if error.kind() == io::ErrorKind::NotConnected => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn peek(&self) -> io::Result<u8> {
        let mut byte = [0];
        rustix::net::recv(self, &mut byte, RecvFlags::PEEK)?;
        Ok(byte[0])
    }

    fn end_output(&self) -> io::Result<()> {
        SockRef::from(self).shutdown(Shutdown::Write)
    }
}

impl AsFd for SystemSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.as_fd()
    }
}

impl Read for SystemSocket {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let bytes = (&*SockRef::from(&*self)).read(into)?;
        traffic::count(bytes);
        self.buffers.on_read(self.stream.as_fd(), bytes);
        Ok(bytes)
    }
}

impl Write for SystemSocket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    /// Writes a single slice with `send`. That is faster than `writev`, which passes through the kernel's layer for
    /// files.
    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let written = match slices {
            _ if self.buffers.write_bytes_max().is_some() => {
                SockRef::from(&*self).send_vectored_with_flags(slices, libc::MSG_EOR | libc::MSG_NOSIGNAL)
            }
            [only] => self.stream.write(only),
            _ => self.stream.write_vectored(slices),
        };
        written.inspect(|bytes| traffic::count(*bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(all(test, any(target_os = "linux", target_os = "macos")))]
mod tests {
    use std::net::TcpListener;

    use super::*;
    use crate::network::{Interest, Network, SystemNetwork, Token};

    /// How long the kernel waits for a silent side, according to the options of the socket.
    fn silence_timeout(socket: &SystemSocket) -> Duration {
        let SystemSocket { stream, .. } = socket;
        let socket = SockRef::from(stream);
        assert!(socket.keepalive().unwrap(), "no keep-alive packets are sent");
        let retry_time = socket.tcp_keepalive_interval().unwrap() * socket.tcp_keepalive_retries().unwrap();
        socket.tcp_keepalive_time().unwrap() + retry_time
    }

    #[test]
    fn a_side_that_vanished_is_noticed_within_two_minutes_by_both_kinds_of_connections() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let dialed = SystemSocket::connect(listener.local_addr().unwrap()).unwrap();
        let (mut poller, _) = SystemNetwork.poller(Token(1)).unwrap();
        poller.register(dialed.descriptor(), Token(0), Interest::WRITABLE).unwrap();
        let silence = Duration::from_secs(3);
        while !dialed.connected(silence).unwrap() {
            poller.wait(&mut Vec::new(), None).unwrap();
        }
        let (stream, _) = listener.accept().unwrap();
        stream.set_nonblocking(true).unwrap();
        let accepted = SystemSocket::accepted(TcpStream::from_std(stream)).unwrap();
        let two_minutes = Duration::from_secs(120);
        assert!(silence_timeout(&accepted) <= two_minutes && silence_timeout(&dialed) <= two_minutes);
        #[cfg(target_os = "linux")]
        for (socket, longest) in [(&accepted, two_minutes), (&dialed, silence)] {
            let SystemSocket { stream, .. } = socket;
            let unacknowledged = SockRef::from(stream).tcp_user_timeout().unwrap();
            assert!(unacknowledged.is_some_and(|time| time <= longest), "{unacknowledged:?}");
        }
    }
}
