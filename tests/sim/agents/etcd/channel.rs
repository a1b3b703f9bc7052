//! A connection to the HTTP port of some node, in gRPC or through the JSON gateway. It carries encoded messages.

use bytes::{Bytes, BytesMut};
use raftkv_etcd::Dialect;

use super::gateway;
use super::http2::Http2Client;
use crate::agents::FIRST_AGENT;
use crate::chance::Chance;
use crate::client::Parcel;
use crate::world::World;

pub type StreamId = u32;

#[derive(Debug)]
pub struct Status {
    pub code: u64,
    pub message: String,
    /// raftkv's own error.
    pub cause: String,
    /// The node forbids the client to repeat the call.
    pub is_in_doubt: bool,
}

pub enum Received {
    Message(Bytes),
    End(Result<(), Status>),
    Reset,
}

enum Transport {
    Grpc(Http2Client),
    /// With the path of the last call.
    Gateway(&'static str),
}

pub struct Channel {
    pub conn: u32,
    transport: Transport,
    input: BytesMut,
    last_stream: StreamId,
    /// Without a token, the connection has root's certificate.
    token: Option<String>,
    /// A node that is cut off sends only the callers with Go's library elsewhere.
    is_go: bool,
}

impl Channel {
    pub fn open(world: &mut World, who: usize, dialect: Dialect, token: Option<String>) -> Channel {
        let allowed = world.reachable();
        let at = allowed[world.random.index(allowed.len())];
        let certificate = world.root_certificate().filter(|_| token.is_none());
        let transport = match dialect {
            Dialect::Grpc => Transport::Grpc(Http2Client::open()),
            Dialect::Gateway => Transport::Gateway(""),
        };
        Channel {
            conn: world.open_connection_as(FIRST_AGENT + who, at, certificate),
            transport,
            input: BytesMut::new(),
            last_stream: 1,
            token,
            is_go: world.random.below(4) > 0,
        }
    }

    pub fn dialect(&self) -> Dialect {
        if matches!(self.transport, Transport::Grpc(_)) { Dialect::Grpc } else { Dialect::Gateway }
    }

    pub fn has_gone_away(&self) -> bool {
        matches!(&self.transport, Transport::Grpc(client) if client.has_gone_away)
    }

    /// Call [`Channel::flush`] after its use.
    pub fn grpc(&mut self) -> &mut Http2Client {
        let Transport::Grpc(client) = &mut self.transport else { unreachable!("the gateway gets only unary calls") };
        client
    }

    /// Opens a stream of gRPC.
    pub fn begin(&mut self, world: &mut World, path: &str, timeout_ms: Option<u64>) -> StreamId {
        self.last_stream += 2;
        let (stream, token) = (self.last_stream, self.token.clone());
        let timeout = timeout_ms.map(|ms| format!("{ms}m"));
        let metadata = [
            self.is_go.then_some(("client-api-version", "3.5")),
            (world.random.below(3) == 0).then_some(("hasleader", "true")),
            timeout.as_deref().map(|timeout| ("grpc-timeout", timeout)),
            token.as_deref().map(|token| ("token", token)),
        ];
        self.grpc().begin(stream, path, &Vec::from_iter(metadata.into_iter().flatten()));
        stream
    }

    /// Sends a whole call.
    pub fn call(
        &mut self,
        world: &mut World,
        path: &'static str,
        messages: &[Vec<u8>],
        timeout_ms: Option<u64>,
    ) -> StreamId {
        if let Transport::Gateway(last_path) = &mut self.transport {
            *last_path = path;
            let request = gateway::request(path, self.token.as_deref(), &messages[0]);
            world.send_to_server(self.conn, Parcel::Bytes(request.into()));
            return self.last_stream;
        }
        let stream = self.begin(world, path, timeout_ms);
        messages.iter().for_each(|message| self.grpc().send(stream, message));
        self.grpc().end(stream);
        self.flush(world);
        stream
    }

    pub fn flush(&mut self, world: &mut World) {
        let output = self.grpc().output.split().freeze();
        if !output.is_empty() {
            world.send_to_server(self.conn, Parcel::Bytes(output));
        }
    }

    pub fn on_bytes(&mut self, bytes: &[u8]) -> Vec<(StreamId, Received)> {
        self.input.extend_from_slice(bytes);
        match &mut self.transport {
            Transport::Grpc(client) => client.receive(&mut self.input),
            Transport::Gateway(path) => {
                let received = gateway::receive(path, &mut self.input).unwrap_or_default();
                received.into_iter().map(|received| (self.last_stream, received)).collect()
            }
        }
    }
}
