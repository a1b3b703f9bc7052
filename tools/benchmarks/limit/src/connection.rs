//! One connection of a minimal server, with its unread input and its unsent output.

use std::io::{self, ErrorKind, Read, Write};

use mio::net::{TcpListener, TcpStream};
use mio::{Interest, Registry, Token};

const READ_BYTES: usize = 64 * 1024;

pub struct Connection {
    stream: TcpStream,
    pub incoming: Vec<u8>,
    pub outgoing: Vec<u8>,
    buffer: Vec<u8>,
}

impl Connection {
    fn new(mut stream: TcpStream, registry: &Registry, token: Token) -> io::Result<Connection> {
        stream.set_nodelay(true)?;
        registry.register(&mut stream, token, Interest::READABLE | Interest::WRITABLE)?;
        Ok(Connection { stream, incoming: Vec::new(), outgoing: Vec::new(), buffer: vec![0; READ_BYTES] })
    }

    pub fn from_std(stream: std::net::TcpStream, registry: &Registry, token: Token) -> io::Result<Connection> {
        stream.set_nonblocking(true)?;
        Connection::new(TcpStream::from_std(stream), registry, token)
    }

    /// Accepts all waiting connections. The token of a connection is its index in `connections`.
    pub fn accept_all(
        listener: &TcpListener,
        registry: &Registry,
        connections: &mut Vec<Option<Connection>>,
    ) -> io::Result<()> {
        loop {
            match listener.accept() {
                Ok((stream, _)) => {
                    let token = Token(connections.len());
                    connections.push(Some(Connection::new(stream, registry, token)?));
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads everything that has arrived. False: the other side has closed the connection.
    pub fn read(&mut self) -> io::Result<bool> {
        loop {
            match self.stream.read(&mut self.buffer) {
                Ok(0) => return Ok(false),
                Ok(read) => {
                    self.incoming.extend_from_slice(&self.buffer[..read]);
                    // A short read has emptied the socket. New bytes bring a new event.
                    if read < READ_BYTES {
                        return Ok(true);
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(true),
                Err(error) => return Err(error),
            }
        }
    }

    /// Writes as much as the system takes. An event follows when it takes more.
    pub fn flush(&mut self) -> io::Result<()> {
        while !self.outgoing.is_empty() {
            match self.stream.write(&self.outgoing) {
                Ok(written) => drop(self.outgoing.drain(..written)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
