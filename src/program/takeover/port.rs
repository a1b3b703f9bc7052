//! Serves the peer port during a takeover. The thread `takeover` accepts, and each connection gets a short-lived thread.
//!
//! These threads take no step of the takeover. They only exchange facts with the starting thread, through [`TakeoverPortState`].

use std::io::{self, Read};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use parking_lot::{Mutex, MutexGuard};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{HELLO_BYTES_MAX, WARNING_PAUSE};
use raftkv_tls::{Certificates, PeerStream};
use raftkv_wire::{FirstFrame, take_first};

use crate::image::ImageFile;
use crate::protocol::{IO_TIMEOUT, STATUS_REQUEST, Stream, UPLOAD_REQUEST, configure, write_status};
use crate::report::{EtcdMember, TakeoverStatus, WideId};

/// Further connections are closed.
const CONNECTIONS_MAX: usize = 64;
const ACCEPT_PAUSE: Duration = Duration::from_millis(2);
/// Time limit for a connection while an image arrives. At other times, it is [`IO_TIMEOUT`].
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(3600);

#[derive(Default)]
pub(crate) struct TakeoverPortState {
    pub status: TakeoverStatus,
    pub received_image: Option<ImageFile>,
    /// The staged cluster, once a member that has finished has called. That member has seen the fences of all members.
    pub running_cluster: Option<WideId>,
    warned_at: Option<Instant>,
}

/// Dropping it frees the port for the node.
pub(crate) struct TakeoverPort {
    responder: Arc<Responder>,
    acceptor: Option<JoinHandle<()>>,
}

pub(crate) struct Responder {
    pub state: Mutex<TakeoverPortState>,
    certificates: Option<Certificates>,
    peer_addresses: Vec<String>,
    temporary_folder: PathBuf,
    /// Allows one upload at a time, which bounds the temporary files.
    upload: Mutex<()>,
    is_closing: AtomicBool,
}

/// Dropping it ends the connection, and so its thread.
struct ServedConnection {
    socket: TcpStream,
    thread: JoinHandle<()>,
    accepted_at: Instant,
}

impl Drop for ServedConnection {
    fn drop(&mut self) {
        let _ = self.socket.shutdown(Shutdown::Both);
    }
}

impl TakeoverPort {
    pub fn serve(
        listeners: Vec<TcpListener>,
        certificates: Option<Certificates>,
        status: TakeoverStatus,
        temporary_folder: PathBuf,
    ) -> io::Result<TakeoverPort> {
        listeners.iter().try_for_each(|listener| listener.set_nonblocking(true))?;
        let responder = Arc::new(Responder::new(certificates, status, temporary_folder));
        let accepting = Arc::clone(&responder);
        let acceptor = thread::Builder::new().name("takeover".into()).spawn(move || accepting.accept(&listeners))?;
        Ok(TakeoverPort { responder, acceptor: Some(acceptor) })
    }

    pub fn state(&self) -> MutexGuard<'_, TakeoverPortState> {
        self.responder.state.lock()
    }
}

impl Drop for TakeoverPort {
    fn drop(&mut self) {
        self.responder.is_closing.store(true, Ordering::Relaxed);
        if let Some(acceptor) = self.acceptor.take() {
            let _ = acceptor.join();
        }
    }
}

impl Responder {
    pub fn new(certificates: Option<Certificates>, status: TakeoverStatus, temporary_folder: PathBuf) -> Responder {
        let peer_addresses = status.report.peers().flat_map(EtcdMember::urls).map(|url| url.address).collect();
        Responder {
            state: Mutex::new(TakeoverPortState { status, ..TakeoverPortState::default() }),
            certificates,
            peer_addresses,
            temporary_folder,
            upload: Mutex::new(()),
            is_closing: AtomicBool::new(false),
        }
    }

    fn accept(self: &Arc<Self>, listeners: &[TcpListener]) {
        let mut connections: Vec<ServedConnection> = Vec::new();
        while !self.is_closing.load(Ordering::Relaxed) {
            let timeout = if self.upload.is_locked() { UPLOAD_TIMEOUT } else { IO_TIMEOUT };
            connections.retain(|served| !served.thread.is_finished() && served.accepted_at.elapsed() < timeout);
            for listener in listeners {
                for socket in listener.incoming().map_while(Result::ok).take(CONNECTIONS_MAX) {
                    if connections.len() < CONNECTIONS_MAX {
                        // After an error, the peer dials again.
                        connections.extend(self.spawn(socket).ok());
                    }
                }
            }
            thread::sleep(ACCEPT_PAUSE);
        }
    }

    fn spawn(self: &Arc<Self>, socket: TcpStream) -> io::Result<ServedConnection> {
        configure(&socket)?;
        let remote = socket.peer_addr()?;
        let served_socket = socket.try_clone()?;
        let responder = Arc::clone(self);
        let thread = thread::Builder::new().name("takeover peer".into()).spawn(move || {
            let Err(error) = responder.admit(served_socket).and_then(|mut stream| responder.answer(&mut *stream))
            else {
                return;
            };
            let mut state = responder.state.lock();
            let is_due = state.warned_at.is_none_or(|at| at.elapsed() >= WARNING_PAUSE);
            if is_due && error.kind() != io::ErrorKind::UnexpectedEof {
                state.warned_at = Some(Instant::now());
                log::warn!("takeover: a connection from {remote} has failed: {error}");
            }
        })?;
        Ok(ServedConnection { socket, thread, accepted_at: Instant::now() })
    }

    fn admit(&self, socket: TcpStream) -> io::Result<Box<dyn Stream>> {
        let Some(certificates) = &self.certificates else { return Ok(Box::new(socket)) };
        let stream = PeerStream::accept(certificates, socket)?;
        stream.check_peer(&Vec::from_iter(self.peer_addresses.iter().map(String::as_str)))?;
        Ok(Box::new(stream))
    }

    pub fn answer(&self, stream: &mut dyn Stream) -> io::Result<()> {
        let mut request = [0; STATUS_REQUEST.len()];
        stream.read_exact(&mut request)?;
        let _upload = match &request {
            STATUS_REQUEST => None,
            UPLOAD_REQUEST => Some(self.receive_image(stream)?),
            _ => return self.read_hello(&request, stream),
        };
        let status = self.state.lock().status.clone();
        write_status(stream, &status)
    }

    /// The plan names the image by its hash, so it does not matter who sends it. The guard keeps the longer time limit.
    fn receive_image(&self, stream: &mut dyn Stream) -> io::Result<MutexGuard<'_, ()>> {
        let awaited = self.state.lock().status.awaited_image.clone();
        let (Some(awaited), Some(upload)) = (awaited, self.upload.try_lock()) else {
            return Err(io::Error::other("it sends a database that this member does not wait for"));
        };
        let image = ImageFile::store(stream.take(awaited.bytes), &self.temporary_folder)?;
        if image.id != awaited && !mutant(Guard::TakeoverImageChecked) {
            return Err(io::Error::other("its database is incomplete, or is not the chosen one"));
        }
        let mut state = self.state.lock();
        state.status.awaited_image = None;
        state.received_image = Some(image);
        Ok(upload)
    }

    /// A member that has finished no longer tells its status, but sends a hello, and so does its node. Ignores other callers, such as
    /// etcd.
    fn read_hello(&self, beginning: &[u8], stream: &mut dyn Stream) -> io::Result<()> {
        let mut input = BytesMut::from(beginning);
        let mut buffer = [0; 1024];
        let hello = loop {
            match take_first(&mut input) {
                Ok(Some(FirstFrame::Hello(hello))) => break hello,
                Ok(None) if input.len() <= HELLO_BYTES_MAX => match stream.read(&mut buffer)? {
                    0 => return Ok(()),
                    count => input.extend_from_slice(&buffer[..count]),
                },
                _ => return Ok(()),
            }
        };
        let cluster = hello.from.cluster.map(|cluster| WideId::new(cluster.0));
        let mut state = self.state.lock();
        if cluster == state.status.staged && state.status.is_fenced {
            state.running_cluster = cluster;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::upload;

    #[test]
    fn only_the_awaited_image_is_stored() {
        let folder = tempfile::tempdir().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let peer_urls = vec![format!("http://{}", listener.local_addr().unwrap())];
        let peer = EtcdMember { peer_urls, ..EtcdMember::default() };
        let port = TakeoverPort::serve(vec![listener], None, TakeoverStatus::default(), folder.path().into()).unwrap();
        let [right, wrong] = [b"right", b"wrong"].map(|bytes| ImageFile::store(&bytes[..], folder.path()).unwrap());
        assert!(upload(&peer, None, &right).is_err());
        port.state().status.awaited_image = Some(right.id.clone());
        assert!(upload(&peer, None, &wrong).is_err());
        assert!(port.state().received_image.is_none());
        upload(&peer, None, &right).unwrap();
        assert!(port.state().received_image.is_some());
    }
}
