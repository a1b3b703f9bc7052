//! The two protocols that a stream can carry, as its connection sees them.

use bytes::BytesMut;
use raftkv_api::Answer;
use raftkv_http2::{Connection, HeaderBlock, StreamId};

use super::plain::PlainStream;
use super::uploads::UploadRoom;
use crate::etcd_node::EtcdNode;
use crate::grpc::GrpcStream;
use crate::login::HttpUser;

#[allow(clippy::large_enum_variant, reason = "a call of gRPC needs no second allocation")]
pub enum Responder {
    Grpc(GrpcStream),
    Plain(Box<PlainStream>),
}

/// Each class has its own limit on unsent output. So large reads hold up no write, keep-alive or watch.
#[derive(Clone, Copy)]
pub enum TrafficClass {
    Bulk,
    Interactive,
}

/// The inputs and results of one run of a stream. The stream sets the last three fields.
pub struct StreamTurn<'a, 'v> {
    pub id: StreamId,
    pub http2: &'a mut Connection,
    pub node: EtcdNode<'a, 'v>,
    /// The user of the last plain request. A request with the same credentials needs no new login.
    pub last_user: &'a mut HttpUser,
    /// The client reads too little for further answers of this stream's class.
    pub has_backpressure: bool,
    pub room: UploadRoom,
    /// The stream must run again after a pause.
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

    pub fn has_output_stream(&self) -> bool {
        match self {
            Responder::Grpc(stream) => stream.has_output_stream(),
            Responder::Plain(stream) => stream.has_output_stream(),
        }
    }

    /// Whether a close of the stream needs [`Responder::cancel`].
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

    pub fn owes_input(&self) -> bool {
        match self {
            Responder::Grpc(stream) => stream.owes_input(),
            Responder::Plain(stream) => stream.owes_input(),
        }
    }

    pub fn output(&mut self) -> &mut BytesMut {
        match self {
            Responder::Grpc(stream) => stream.output(),
            Responder::Plain(stream) => stream.output(),
        }
    }

    pub fn on_data(&mut self, data: &[u8]) {
        match self {
            Responder::Grpc(stream) => stream.inbound.on_data(data),
            Responder::Plain(stream) => stream.on_data(data),
        }
    }

    pub fn on_input_end(&mut self) {
        match self {
            Responder::Grpc(stream) => stream.inbound.on_end(),
            Responder::Plain(stream) => stream.on_input_end(),
        }
    }

    pub fn on_answer(&mut self, part: u16, answer: Answer) {
        match self {
            Responder::Grpc(stream) => stream.call.on_answer(part, answer),
            Responder::Plain(stream) => stream.on_answer(part, answer),
        }
    }

    pub fn on_sweep(&mut self, node: &mut EtcdNode<'_, '_>) {
        match self {
            Responder::Grpc(stream) => stream.call.on_sweep(node),
            Responder::Plain(stream) => stream.on_sweep(node.context.port.running_time()),
        }
    }

    /// Calls `end` with the trailers, if the answer is complete.
    pub fn on_output_sent(&mut self, end: &mut dyn FnMut(HeaderBlock<'_>)) {
        match self {
            Responder::Grpc(stream) => stream.on_output_sent(end),
            Responder::Plain(stream) => stream.on_output_sent(end),
        }
    }

    pub fn run(&mut self, turn: &mut StreamTurn<'_, '_>) {
        match self {
            Responder::Grpc(stream) => stream.run(turn),
            Responder::Plain(stream) => stream.run(turn),
        }
    }

    pub fn cancel(self, node: &mut EtcdNode<'_, '_>) {
        match self {
            Responder::Grpc(stream) => stream.cancel(node),
            Responder::Plain(mut stream) => stream.cancel(node),
        }
    }
}
