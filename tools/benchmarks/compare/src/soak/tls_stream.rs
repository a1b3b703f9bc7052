//! Blocking TLS connections to a node's HTTP port.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use raftkv_tls::{Certificates, TlsSession};

/// The address of a replaced machine never answers, so each step needs a limit.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const IO_TIMEOUT: Duration = Duration::from_secs(30);
const HANDSHAKE_CHUNK_BYTES: usize = 16 * 1024;

pub struct TlsStream {
    socket: TcpStream,
    session: TlsSession,
}

impl TlsStream {
    pub fn connect(address: &str, certificates: &Certificates) -> io::Result<TlsStream> {
        let mut socket = TcpStream::connect_timeout(&address.parse().map_err(io::Error::other)?, CONNECT_TIMEOUT)?;
        socket.set_nodelay(true)?;
        socket.set_write_timeout(Some(IO_TIMEOUT))?;
        socket.set_read_timeout(Some(CONNECT_TIMEOUT))?;
        let mut session = certificates.dial(address)?;
        // Without input, this call only sends the first message of the handshake.
        session.begin_with(&mut socket, &[])?;
        let mut chunk = vec![0; HANDSHAKE_CHUNK_BYTES];
        while session.is_handshaking() {
            session.receive(&mut socket, &mut chunk)?;
        }
        socket.set_read_timeout(Some(IO_TIMEOUT))?;
        Ok(TlsStream { socket, session })
    }
}

impl Read for TlsStream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        loop {
            if !self.session.holds_input() {
                // A timeout must end the read here. Below, it would look like an unfinished record.
                self.socket.peek(&mut [0])?;
            }
            match self.session.read(&mut self.socket, into) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                result => return result,
            }
        }
    }
}

impl Write for TlsStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.session.write(&mut self.socket, &[IoSlice::new(bytes)])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
