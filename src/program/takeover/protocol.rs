//! The protocol between members that take over, and its dialing side. Each connection carries one request.
//!
//! ```text
//! request                                     answer
//! | "TAKEOVER/1 status\r\n" |                 | "TAKEOVER" | length u32, big-endian | TakeoverStatus |
//! | "TAKEOVER/1 upload\r\n" | an image |      the same, after the image is stored
//! ```
//!
//! A member believes only answers from the URLs in etcd's data, and sends its image only there. No request fetches data.
//! A running etcd takes the request for bad HTTP, and its answer reveals it.
//!
//! A member also sends the hello of a node: to ask a node for its members, to report that etcd lists that node, and to report
//! the fences.

use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use bytes::BytesMut;
use prost::Message;
use raftkv_base::limits::PEER_PROTOCOL_LEVEL;
use raftkv_base::url::Url;
use raftkv_base::{ClusterId, InstanceId, LogIndex, NodeId};
use raftkv_net::MemberQuery;
use raftkv_tls::{Certificates, PeerStream};
use raftkv_wire::{ClusterReport, Hello, Identity};

use crate::image::ImageFile;
use crate::report::{EtcdMember, MemberReport, TakeoverStatus};

pub(crate) const STATUS_REQUEST: &[u8; 19] = b"TAKEOVER/1 status\r\n";
pub(crate) const UPLOAD_REQUEST: &[u8; 19] = b"TAKEOVER/1 upload\r\n";
/// The error of [`ask_status`] if a node answers.
pub(crate) const RUNS_AS_NODE: io::ErrorKind = io::ErrorKind::Unsupported;
const ANSWER_MAGIC: &[u8; 8] = b"TAKEOVER";
const STATUS_BYTES_MAX: usize = 64 * 1024;
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit for one read or write.
pub(crate) const IO_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection, with or without TLS.
pub(crate) trait Stream: Read + Write {}

impl<S: Read + Write> Stream for S {}

pub(crate) fn configure(socket: &TcpStream) -> io::Result<()> {
    socket.set_nonblocking(false)?;
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(IO_TIMEOUT))?;
    socket.set_write_timeout(Some(IO_TIMEOUT))
}

pub(crate) fn ask_status(peer: &EtcdMember, certificates: Option<&Certificates>) -> io::Result<TakeoverStatus> {
    let mut stream = first_success(peer.urls(), |url| dial(&url, certificates))?;
    stream.write_all(STATUS_REQUEST)?;
    read_status(&mut *stream)
}

pub(crate) fn upload(peer: &EtcdMember, certificates: Option<&Certificates>, image: &ImageFile) -> io::Result<()> {
    let mut stream = first_success(peer.urls(), |url| dial(&url, certificates))?;
    stream.write_all(UPLOAD_REQUEST)?;
    image.write_to(&mut stream)?;
    read_status(&mut *stream).map(|_| ())
}

/// Asks the node at `peer` for the members of its cluster. `None`: it does not tell.
pub(crate) fn ask_node(
    own: &MemberReport,
    peer: &EtcdMember,
    certificates: Option<&Certificates>,
) -> Option<ClusterReport> {
    let Identity { id, address, .. } = hello_of(own, ClusterId(0)).from;
    let query = MemberQuery { id, address, certificates: certificates.cloned() };
    peer.urls().iter().find_map(|url| query.ask(url).ok()).map(|answer| answer.report)
}

/// Tells the node at `peer` that etcd's cluster lists it. If it has formed a cluster alone on an empty directory, its guard against
/// the wrong cluster stops it.
pub(crate) fn report_listing(
    own: &MemberReport,
    peer: &EtcdMember,
    certificates: Option<&Certificates>,
) -> io::Result<()> {
    send_hello(
        &Hello { expects_directory: true, ..hello_of(own, ClusterId(own.etcd_cluster.into())) },
        peer,
        certificates,
    )
}

/// Tells `peer` that all members of `cluster` have a fence. A node takes this hello for a question, and so logs no refusal.
pub(crate) fn report_fences(
    own: &MemberReport,
    peer: &EtcdMember,
    certificates: Option<&Certificates>,
    cluster: ClusterId,
) -> io::Result<()> {
    send_hello(&Hello { asks_members: true, ..hello_of(own, cluster) }, peer, certificates)
}

/// No node gives this hello a link, because the sender and the receiver have the same id.
fn hello_of(own: &MemberReport, cluster: ClusterId) -> Hello {
    let id = NodeId::new(((own.member >> 32) as u32).max(1)).expect("the number is not 0");
    let own_url = own.sender().into_iter().flat_map(EtcdMember::urls).next();
    let from = Identity {
        id,
        level: PEER_PROTOCOL_LEVEL,
        level_min: PEER_PROTOCOL_LEVEL,
        hold: None,
        cluster_name: String::new(),
        cluster: Some(cluster),
        instance: InstanceId(own.instance.get()),
        address: own_url.map(|url| url.address).unwrap_or_default().into(),
        data_bytes_max: 0,
        members_index: LogIndex(1),
        founders: Vec::new(),
        http_url: String::new(),
        takes_addresses: false,
    };
    Hello::new(from, id)
}

fn send_hello(hello: &Hello, peer: &EtcdMember, certificates: Option<&Certificates>) -> io::Result<()> {
    let mut bytes = BytesMut::new();
    raftkv_wire::encode_hello(hello, &mut bytes);
    let mut stream = first_success(peer.urls(), |url| dial(&url, certificates))?;
    stream.write_all(&bytes)?;
    stream.flush()?;
    stream.read_exact(&mut [0])
}

pub(crate) fn write_status(stream: &mut dyn Stream, status: &TakeoverStatus) -> io::Result<()> {
    let message = status.encode_to_vec();
    stream.write_all(&[&ANSWER_MAGIC[..], &(message.len() as u32).to_be_bytes(), &message].concat())?;
    stream.flush()
}

pub(crate) fn read_status(stream: &mut dyn Stream) -> io::Result<TakeoverStatus> {
    stream.flush()?;
    let mut magic = [0; ANSWER_MAGIC.len()];
    stream.read_exact(&mut magic).map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => io::Error::other("it closes the connection; its log may say why"),
        io::ErrorKind::WouldBlock => io::Error::other("it does not answer; it may still be reading its database"),
        _ => error,
    })?;
    if magic.starts_with(b"HTTP/") {
        return Err(io::Error::other("etcd still runs there; all members must stop, and then start as raftkv"));
    }
    if magic != *ANSWER_MAGIC {
        let why = "it runs without a takeover: it has finished, or has found no data of etcd";
        return Err(io::Error::new(RUNS_AS_NODE, why));
    }
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length) as usize;
    if length > STATUS_BYTES_MAX {
        return Err(io::Error::other(format!("its answer has {length} bytes, and the limit is {STATUS_BYTES_MAX}")));
    }
    let mut message = Vec::new();
    if stream.take(length as u64).read_to_end(&mut message)? < length {
        return Err(io::Error::other("its answer ends early"));
    }
    Ok(TakeoverStatus::decode(&message[..])?)
}

fn dial(url: &Url, certificates: Option<&Certificates>) -> io::Result<Box<dyn Stream>> {
    let addresses = url.address.to_socket_addrs()?;
    let socket = first_success(addresses, |address| TcpStream::connect_timeout(&address, DIAL_TIMEOUT))?;
    configure(&socket)?;
    if !url.scheme.has_tls() {
        return Ok(Box::new(socket));
    }
    let certificates = certificates.ok_or_else(|| io::Error::other("its URL needs --peer-cert-file"))?;
    Ok(Box::new(PeerStream::connect(certificates, socket, &url.address)?))
}

fn first_success<A, T>(addresses: impl IntoIterator<Item = A>, attempt: impl Fn(A) -> io::Result<T>) -> io::Result<T> {
    let mut last_error = io::Error::other("it has no address");
    for address in addresses {
        match attempt(address) {
            Ok(connection) => return Ok(connection),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}
