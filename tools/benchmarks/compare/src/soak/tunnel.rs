//! Blocking TLS connections to a node's HTTP port, and a tunnel on loopback for `compare-etcd`, which has no TLS.
//! Each direction of a tunnelled connection has a thread.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

use raftkv_tls::{Certificates, TlsSession};

/// The address of a replaced machine never answers, so each step needs a limit.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const IO_TIMEOUT: Duration = Duration::from_secs(30);
const HANDSHAKE_CHUNK_BYTES: usize = 16 * 1024;

/// One thread may read while another thread writes.
pub struct TlsStream {
    socket: TcpStream,
    session: Mutex<TlsSession>,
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
        Ok(TlsStream { socket, session: Mutex::new(session) })
    }

    fn session(&self) -> MutexGuard<'_, TlsSession> {
        self.session.lock().expect("no holder panics")
    }
}

impl Read for &TlsStream {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        loop {
            let holds_input = self.session().holds_input();
            if !holds_input {
                // The wait happens without the lock, so that the other thread can write meanwhile.
                self.socket.peek(&mut [0])?;
            }
            match self.session().read(&mut &self.socket, into) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                result => return result,
            }
        }
    }
}

impl Write for &TlsStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.session().write(&mut &self.socket, &[IoSlice::new(bytes)])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Accepts plain connections until it is dropped, and forwards them with TLS.
pub struct Tunnel {
    pub address: SocketAddr,
    is_open: Arc<AtomicBool>,
}

impl Tunnel {
    pub fn start(server: String, certificates: Certificates) -> io::Result<Tunnel> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let is_open = Arc::new(AtomicBool::new(true));
        let tunnel = Tunnel { address: listener.local_addr()?, is_open: Arc::clone(&is_open) };
        thread::spawn(move || {
            for client in listener.incoming().take_while(|_| is_open.load(Ordering::SeqCst)).flatten() {
                let (server, certificates) = (server.clone(), certificates.clone());
                // After an error, the client sees a closed connection.
                thread::spawn(move || forward(&client, &TlsStream::connect(&server, &certificates)?));
            }
        });
        Ok(tunnel)
    }
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        self.is_open.store(false, Ordering::SeqCst);
        // Wakes the thread that accepts.
        let _ = TcpStream::connect(self.address);
    }
}

/// Copies in both directions, until one side closes its connection.
fn forward(client: &TcpStream, server: &TlsStream) -> io::Result<()> {
    client.set_nodelay(true)?;
    thread::scope(|scope| {
        scope.spawn(|| {
            let _ = io::copy(&mut &*client, &mut &*server);
            let _ = server.socket.shutdown(Shutdown::Both);
        });
        let _ = io::copy(&mut &*server, &mut &*client);
        client.shutdown(Shutdown::Both)
    })
}
