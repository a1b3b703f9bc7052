//! A connection to the HTTP port of some node, in gRPC or through the JSON gateway. It carries encoded messages.

use super::gateway;
use super::http2::Http2Client;
use super::prelude::*;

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
    /// After some error codes, a client sends the call again.
    Reset {
        may_repeat: bool,
    },
}

#[derive(Clone, Copy)]
pub struct CallMetadata {
    pub timeout_ms: Option<u64>,
    /// The client wants an error from a node that has no leader.
    pub requires_leader: bool,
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
    /// The streams that the client has not ended yet, with their further messages.
    unsent: BTreeMap<StreamId, Vec<Vec<u8>>>,
    token: Option<String>,
    /// A node that is cut off sends only the callers with Go's library elsewhere.
    pub is_go: bool,
}

impl Channel {
    pub fn open(world: &mut World, who: usize, dialect: Dialect, user: &EtcdUser) -> Channel {
        let allowed = world.reachable();
        // After the faults, an agent stays with one node, so that a method can't pass by working only on the leader.
        let at = allowed[if world.faults_are_on { world.random.index(allowed.len()) } else { who % allowed.len() }];
        let certificate = world.root_certificate().filter(|_| user.is_root());
        // Such a window lets a byte pass in each 4 µs.
        let small_window_bytes = world.random.one_in(4).then_some((world.plan.network.delay.high / 2000) as u32);
        let transport = match dialect {
            Dialect::Grpc => Transport::Grpc(Http2Client::open(small_window_bytes)),
            Dialect::Gateway => Transport::Gateway(""),
        };
        Channel {
            conn: world.open_connection_as(FIRST_AGENT + who, at, certificate),
            transport,
            input: BytesMut::new(),
            last_stream: 1,
            unsent: BTreeMap::new(),
            token: user.token.clone(),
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
    pub fn begin(&mut self, path: &str, options: CallMetadata) -> StreamId {
        self.last_stream += 2;
        let (stream, token) = (self.last_stream, self.token.clone());
        let timeout = options.timeout_ms.map(|ms| format!("{ms}m"));
        let metadata = [
            self.is_go.then_some(("client-api-version", "3.5")),
            options.requires_leader.then_some(("hasleader", "true")),
            timeout.as_deref().map(|timeout| ("grpc-timeout", timeout)),
            token.as_deref().map(|token| ("token", token)),
        ];
        self.grpc().begin(stream, path, &Vec::from_iter(metadata.into_iter().flatten()));
        stream
    }

    /// Sends a call. Of several messages, some may wait for [`Channel::end_calls`].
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
            world.send_to_server(self.conn, request.as_bytes());
            return self.last_stream;
        }
        let stream = self.begin(path, CallMetadata { timeout_ms, requires_leader: world.random.one_in(3) });
        let (first, later) = messages.split_at(1 + world.random.index(messages.len()));
        first.iter().for_each(|message| self.grpc().send(stream, message));
        if later.is_empty() {
            self.grpc().end(stream);
        } else {
            self.unsent.insert(stream, later.to_vec());
        }
        self.flush(world);
        stream
    }

    /// Go's client sends all its keep-alives on one stream, with pauses between them.
    pub fn end_calls(&mut self, world: &mut World, is_open: impl Fn(StreamId) -> bool) {
        for (stream, messages) in std::mem::take(&mut self.unsent).into_iter().filter(|(stream, _)| is_open(*stream)) {
            messages.iter().for_each(|message| self.grpc().send(stream, message));
            self.grpc().end(stream);
            self.flush(world);
        }
    }

    pub fn flush(&mut self, world: &mut World) {
        let output = self.grpc().output.split().freeze();
        if !output.is_empty() {
            world.send_to_server(self.conn, &output);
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
