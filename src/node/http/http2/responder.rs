//! Gives the connection one interface for both kinds of streams: calls of gRPC, and plain HTTP requests. Runs on an
//! event loop of the HTTP port.

use bytes::BytesMut;
use raftkv_api::{Error, ReplyResult};
use raftkv_http2::{Connection, HeaderBlock, StreamId};

use super::plain::PlainStream;
use super::uploads::Upload;
use crate::etcd_node::EtcdNode;
use crate::grpc::GrpcStream;
use crate::login::HttpUser;

/// The protocol that answers one stream.
#[allow(clippy::large_enum_variant, reason = "a call of gRPC needs no second allocation")]
pub enum Responder {
    Grpc(GrpcStream),
    Plain(Box<PlainStream>),
}

/// Each class has its own limit on unsent output. So a client's large reads never hold up its writes, keep-alives and
/// watches.
#[derive(Clone, Copy)]
pub enum TrafficClass {
    /// Reads and downloads, whose answers can be large.
    Bulk,
    Interactive,
}

/// The inputs and the results of one run of a stream. The last three fields are the results, which the stream sets.
pub struct StreamRun<'a, 'v> {
    pub id: StreamId,
    pub http2: &'a mut Connection,
    pub node: EtcdNode<'a, 'v>,
    /// The user of the connection's last plain request. A request with the same credentials needs no new login.
    pub last_user: &'a mut HttpUser,
    /// The connection has so much unsent output in this stream's class that the stream must not begin an answer.
    pub has_backpressure: bool,
    /// Much of the stream's unsent output lies in the port's pool. The stream runs again when that output is sent.
    pub has_shared_output: bool,
    /// The stream wants to run again after a pause.
    pub must_pause: bool,
    pub is_long_lived: bool,
    /// The bytes that the stream has encoded or decompressed.
    pub work_bytes: usize,
}

impl Responder {
    pub fn class(&self) -> TrafficClass {
        match self {
            Responder::Grpc(stream) => stream.class(),
            Responder::Plain(stream) => stream.class(),
        }
    }

    pub fn is_long_lived(&self) -> bool {
        match self {
            Responder::Grpc(stream) => stream.is_long_lived(),
            Responder::Plain(stream) => stream.is_long_lived(),
        }
    }

    /// Whether the response is a stream of messages or events, and not a single answer.
    pub fn has_output_stream(&self) -> bool {
        match self {
            Responder::Grpc(stream) => stream.has_output_stream(),
            Responder::Plain(stream) => stream.has_output_stream(),
        }
    }

    /// Whether the request is in progress. If the stream closes now, the connection must call [`Responder::cancel`].
    pub fn is_running(&self) -> bool {
        match self {
            Responder::Grpc(stream) => stream.is_running(),
            Responder::Plain(stream) => stream.is_running(),
        }
    }

    pub fn is_ready(&self) -> bool {
        match self {
            Responder::Grpc(stream) => stream.call.is_ready(),
            Responder::Plain(stream) => stream.is_ready(),
        }
    }

    /// Whether the stream waits for the rest of the client's request.
    pub fn owes_input(&self) -> bool {
        match self {
            Responder::Grpc(stream) => stream.owes_input(),
            Responder::Plain(stream) => stream.owes_input(),
        }
    }

    /// The request for which the client may need a wider window.
    #[inline]
    pub fn upload(&self) -> Option<Upload> {
        match self {
            Responder::Grpc(stream) => stream.upload(),
            Responder::Plain(stream) => stream.upload(),
        }
    }

    /// Drops the incomplete request. The next run sends the refusal.
    pub fn refuse(&mut self, refusal: Error, node: &mut EtcdNode<'_, '_>) {
        match self {
            Responder::Grpc(stream) => {
                stream.inbound.abandon();
                stream.call.fail(node, refusal.into());
            }
            Responder::Plain(stream) => stream.refuse(refusal.into()),
        }
    }

    pub fn output(&mut self) -> &mut BytesMut {
        match self {
            Responder::Grpc(stream) => stream.output(),
            Responder::Plain(stream) => stream.output(),
        }
    }

    /// The request's buffer grows no further than `reserved_bytes`, if these suffice.
    pub fn on_data(&mut self, data: &[u8], reserved_bytes: usize) {
        match self {
            Responder::Grpc(stream) => stream.inbound.on_data(data, reserved_bytes),
            Responder::Plain(stream) => stream.on_data(data, reserved_bytes),
        }
    }

    pub fn on_input_end(&mut self) {
        match self {
            Responder::Grpc(stream) => stream.inbound.on_end(),
            Responder::Plain(stream) => stream.on_input_end(),
        }
    }

    pub fn on_reply(&mut self, part: u16, answer: ReplyResult) {
        match self {
            Responder::Grpc(stream) => stream.call.on_reply(part, answer),
            Responder::Plain(stream) => stream.on_reply(part, answer),
        }
    }

    pub fn on_sweep(&mut self, node: &mut EtcdNode<'_, '_>) {
        match self {
            Responder::Grpc(stream) => stream.call.on_sweep(node),
            Responder::Plain(stream) => stream.on_sweep(node.context.port.unpaused_time()),
        }
    }

    /// Whether the stream is a running call of Lock or Campaign.
    pub fn is_contending(&self) -> bool {
        match self {
            Responder::Grpc(stream) => stream.call.is_contending(),
            Responder::Plain(stream) => stream.is_contending(),
        }
    }

    /// The node is about to stop, or has been removed.
    pub fn on_drain(&mut self, node: &mut EtcdNode<'_, '_>) {
        match self {
            Responder::Grpc(stream) => stream.on_drain(node),
            Responder::Plain(stream) => stream.on_drain(),
        }
    }

    /// All output has gone out. If the answer is complete, this calls `end` with its trailers.
    pub fn on_output_sent(&mut self, end: &mut dyn FnMut(HeaderBlock<'_>)) {
        match self {
            Responder::Grpc(stream) => stream.on_output_sent(end),
            Responder::Plain(stream) => stream.on_output_sent(end),
        }
    }

    pub fn run(&mut self, run: &mut StreamRun<'_, '_>) {
        match self {
            Responder::Grpc(stream) => stream.run(run),
            Responder::Plain(stream) => stream.run(run),
        }
    }

    pub fn cancel(self, node: &mut EtcdNode<'_, '_>) {
        match self {
            Responder::Grpc(stream) => stream.cancel(node),
            Responder::Plain(mut stream) => stream.cancel(node),
        }
    }
}

#[cfg(feature = "mutants")]
impl Responder {
    pub fn output_bytes(&self) -> usize {
        match self {
            Responder::Grpc(stream) => stream.call.output_bytes(),
            Responder::Plain(stream) => stream.output_bytes(),
        }
    }

    /// Whether the stream has work that no further event would start. Such a stream must be ready or pausing.
    pub fn needs_run(&self) -> bool {
        match self {
            Responder::Grpc(stream) => stream.needs_run(),
            Responder::Plain(stream) => stream.needs_run(),
        }
    }

    pub fn check_invariants(&self, site: &crate::Site) {
        match self {
            Responder::Grpc(stream) => stream.check_invariants(),
            Responder::Plain(stream) => stream.check_invariants(site),
        }
    }
}
