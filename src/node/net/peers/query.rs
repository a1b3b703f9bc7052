//! Asks another node for the members of its cluster, for example before this node joins.
//!
//! The query is a special form of the *hello*, the message that begins a handshake between peers. So the query needs no
//! login, but must pass the TLS rules for peers. The file `report` has the answering side. The functions of this file
//! block, so no event loop may call them.

use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use raftkv_base::limits::FRAME_BYTES_MAX;
use raftkv_base::url::Url;
use raftkv_base::{InstanceId, NodeId};
use raftkv_interthread::events::KnownMembers;
use raftkv_tls::{Certificates, PeerStream};
use raftkv_wire::{ClusterReport, Hello};

use super::handshake::{Me, reason};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// The asking node.
#[derive(Clone, Debug)]
pub struct MemberQuery {
    /// The id of the asking node. The cluster need not know this id.
    pub id: NodeId,
    /// The `HOST:PORT` of the asking node. With TLS, the node's certificate must name this host.
    pub address: Arc<str>,
    pub certificates: Option<Certificates>,
}

#[derive(Clone, Debug)]
pub struct QueryReply {
    pub node: NodeId,
    pub cluster_name: String,
    pub report: ClusterReport,
}

#[derive(Debug)]
pub enum QueryError {
    Unreachable(io::Error),
    /// A process has accepted the connection, but has given no valid reply.
    NoReply(io::Error),
}

impl MemberQuery {
    pub fn ask(&self, url: &Url) -> Result<QueryReply, QueryError> {
        let socket = connect(&url.address).map_err(QueryError::Unreachable)?;
        let socket = TimedSocket { socket, deadline: Instant::now() + REPLY_TIMEOUT };
        let reply = match &self.certificates {
            _ if !url.scheme.has_tls() => self.exchange(socket),
            Some(certificates) => {
                PeerStream::connect(certificates, socket, &url.address).and_then(|stream| self.exchange(stream))
            }
            None => Err(io::Error::other("its URL needs TLS, and this node has no certificate for peers")),
        };
        reply.map_err(QueryError::NoReply)
    }

    /// Asks at all `urls` in parallel, so that the timeouts of silent addresses don't add up. The replies have the
    /// order of the URLs.
    pub fn ask_all(&self, urls: &[Url]) -> Vec<Result<QueryReply, QueryError>> {
        std::thread::scope(|scope| {
            let threads: Vec<_> = urls.iter().map(|url| scope.spawn(move || self.ask(url))).collect();
            threads.into_iter().map(|thread| thread.join().expect("a query does not panic")).collect()
        })
    }

    /// Builds the hello that asks for the members. The hello names the same id as sender and receiver.
    fn hello(&self) -> Hello {
        let me = Me {
            id: self.id,
            instance: InstanceId(0),
            cluster_name: String::new(),
            cluster: None,
            advertise: Arc::clone(&self.address),
            data_bytes_max: 0,
            known: KnownMembers::default(),
            http_url: String::new(),
            hold: None,
        };
        Hello { asks_members: true, ..me.hello(self.id) }
    }

    fn exchange(&self, mut stream: impl Read + Write) -> io::Result<QueryReply> {
        let mut output = BytesMut::new();
        raftkv_wire::encode_hello(&self.hello(), &mut output);
        stream.write_all(&output)?;
        stream.flush()?;
        let mut input = BytesMut::new();
        let reply = raftkv_wire::decode_hello_reply(read_frame(&mut stream, &mut input)?).map_err(not_raftkv)?;
        if let Some(why) = reason(&reply) {
            return Err(io::Error::other(format!("it refuses: {why}")));
        }
        let report = raftkv_wire::decode_cluster_report(read_frame(&mut stream, &mut input)?).map_err(not_raftkv)?;
        Ok(QueryReply { node: reply.from.id, cluster_name: reply.from.cluster_name, report })
    }
}

fn connect(address: &str) -> io::Result<TcpStream> {
    let mut result = Err(io::Error::other("its name has no address"));
    for resolved in address.to_socket_addrs()? {
        result = result.or_else(|_| TcpStream::connect_timeout(&resolved, CONNECT_TIMEOUT));
    }
    result
}

fn read_frame(stream: &mut impl Read, input: &mut BytesMut) -> io::Result<Bytes> {
    let mut chunk = [0; 4096];
    loop {
        if let Some(frame) = raftkv_wire::input::take_frame(input, FRAME_BYTES_MAX).map_err(not_raftkv)? {
            return Ok(frame);
        }
        match stream.read(&mut chunk) {
            Ok(0) => return Err(not_raftkv("it closed the connection")),
            Ok(length) => input.extend_from_slice(&chunk[..length]),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

fn not_raftkv(why: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("it does not answer like raftkv ({why}), and raftkv can't join members of etcd"))
}

/// A socket whose reads all share one deadline. Writes need no deadline, because the few bytes fit the socket's buffer.
struct TimedSocket {
    socket: TcpStream,
    deadline: Instant,
}

impl Read for TimedSocket {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let left = self.deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(io::ErrorKind::TimedOut.into());
        }
        self.socket.set_read_timeout(Some(left))?;
        match self.socket.read(into) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(io::ErrorKind::TimedOut.into()),
            result => result,
        }
    }
}

impl Write for TimedSocket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.socket.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.socket.flush()
    }
}
