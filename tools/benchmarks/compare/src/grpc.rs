//! Watches and puts in etcd's gRPC, on a socket of the caller. The messages have only the fields that these calls need.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use loadgen::grpc::{CallResult, Calls, Responses};
use prost::Message;
use raftkv_api::{Operation, Request};

pub const READ_BYTES: usize = 4096;
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
const WATCH_PATH: &str = "/etcdserverpb.Watch/Watch";
const IDLE_CONNECTIONS: u32 = 100;

pub struct GrpcConnection(Calls);

impl Default for GrpcConnection {
    fn default() -> GrpcConnection {
        GrpcConnection(Calls::new(None, Responses::Keep))
    }
}

impl GrpcConnection {
    /// Watches each key, all on one stream. Returns after all watches have begun, so the socket must block.
    pub fn watch(
        socket: &mut (impl Read + Write),
        keys: impl IntoIterator<Item = String>,
    ) -> io::Result<GrpcConnection> {
        let request = |key| WatchRequest { create: WatchCreateRequest { key } }.encode_to_vec();
        let requests = Vec::from_iter(keys.into_iter().map(request));
        let mut connection = GrpcConnection::default();
        connection.0.queue_stream(WATCH_PATH, &requests);
        connection.send(socket)?;
        let mut created = 0;
        while created < requests.len() {
            connection.read(socket)?;
            created += connection.take_responses(socket)?.iter().filter(|response| response.created).count();
        }
        Ok(connection)
    }

    /// Empties a socket that does not block, and returns the revisions of the events.
    pub fn receive_events(&mut self, socket: &mut (impl Read + Write)) -> io::Result<Vec<u64>> {
        loop {
            match self.read(socket) {
                Ok(READ_BYTES) => {}
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
                _ => break,
            }
        }
        let events = self.take_responses(socket)?.into_iter().flat_map(|response| response.events);
        Ok(events.map(|event| event.pair.revision).collect())
    }

    /// Returns the revision of the put. The socket must block.
    pub fn put(&mut self, socket: &mut (impl Read + Write), key: &'static str, value: Vec<u8>) -> io::Result<u64> {
        self.0.queue_request(&Request::Write(Operation::Put { key: key.into(), value: value.into() }));
        loop {
            self.send(socket)?;
            self.read(socket)?;
            match self.0.take_ended().map_err(io::Error::other)?.map(|ended| ended.result) {
                Some(CallResult::Response(response)) => return Ok(PutResponse::decode(&*response)?.header.revision),
                Some(failure) => return Err(io::Error::other(format!("a put has failed: {failure:?}"))),
                None => {}
            }
        }
    }

    /// Also answers the server's pings and settings.
    fn take_responses(&mut self, socket: &mut impl Write) -> io::Result<Vec<WatchResponse>> {
        let has_ended = self.0.take_ended().map_err(io::Error::other)?.is_some();
        self.send(socket)?;
        let responses = self.0.take_streamed().into_iter().map(|message| WatchResponse::decode(&*message));
        let responses = responses.collect::<Result<Vec<_>, _>>()?;
        if has_ended || responses.iter().any(|response| response.canceled) {
            return Err(io::Error::other("the server has ended a watch"));
        }
        Ok(responses)
    }

    fn send(&mut self, socket: &mut impl Write) -> io::Result<()> {
        socket.write_all(&self.0.outgoing.split())
    }

    fn read(&mut self, socket: &mut impl Read) -> io::Result<usize> {
        let mut chunk = [0; READ_BYTES];
        let read = read_some(socket, &mut chunk)?;
        self.0.incoming.extend_from_slice(read);
        Ok(read.len())
    }
}

pub fn connect(address: &str) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
    Ok(stream)
}

pub fn read_some<'a>(stream: &mut impl Read, chunk: &'a mut [u8]) -> io::Result<&'a [u8]> {
    match stream.read(chunk)? {
        0 => Err(io::Error::other("the node closed the connection")),
        length => Ok(&chunk[..length]),
    }
}

/// Begins `count` watches of keys that never change, on up to 100 connections. They last as long as the returned sockets.
pub fn open_idle_watches<S: Read + Write>(count: u32, connect: impl Fn() -> io::Result<S>) -> io::Result<Vec<S>> {
    // These keys lie between those of a load.
    let key = |number: u32| format!("load/{:011}/{}", number / 10, number % 10);
    let open = |first: u32| {
        let mut socket = connect()?;
        GrpcConnection::watch(&mut socket, (first..count).step_by(IDLE_CONNECTIONS as usize).map(key))?;
        Ok(socket)
    };
    (0..count.min(IDLE_CONNECTIONS)).map(open).collect()
}

#[derive(Message)]
struct WatchRequest {
    #[prost(message, required, tag = "1")]
    create: WatchCreateRequest,
}

#[derive(Message)]
struct WatchCreateRequest {
    #[prost(string, tag = "1")]
    key: String,
}

#[derive(Message)]
struct WatchResponse {
    #[prost(bool, tag = "3")]
    created: bool,
    #[prost(bool, tag = "4")]
    canceled: bool,
    #[prost(message, repeated, tag = "11")]
    events: Vec<WatchEvent>,
}

#[derive(Message)]
struct WatchEvent {
    #[prost(message, required, tag = "2")]
    pair: WithRevision,
}

#[derive(Message)]
struct PutResponse {
    #[prost(message, required, tag = "1")]
    header: WithRevision,
}

/// `ResponseHeader` has its revision, and `KeyValue` its mod revision, in the same field.
#[derive(Message)]
struct WithRevision {
    #[prost(uint64, tag = "3")]
    revision: u64,
}
