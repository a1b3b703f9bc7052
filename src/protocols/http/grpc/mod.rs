//! One stream of HTTP/2 that carries a call of `raftkv_etcd` in gRPC.
//!
//! | file | content |
//! |---|---|
//! | `inbound` | finds the messages in the input of a stream, and decompresses them |
//! | `headers` | the headers of a request, and the trailers of an answer |

mod headers;
mod inbound;

use std::time::Duration;

use bytes::BytesMut;
pub use headers::{GrpcHead, parse_timeout};
use inbound::{Inbound, InputState};
use raftkv_api::ErrorCode;
use raftkv_etcd::{Call, CallError, CallProgress, CallShape};
use raftkv_http2::HeaderBlock;

use super::etcd_node::EtcdNode;
use super::events::check_room;
use super::http2::{StreamTurn, TrafficClass};
use super::metrics::CallMeter;

const TLS_REQUIRED: &str = "this node requires https, and a client's certificate unless it has --tls-mode login: \
     etcdctl --cacert ca.pem --cert cert.pem --key key.pem";

pub struct GrpcStream {
    pub call: Call,
    pub inbound: Inbound,
    shape: CallShape,
    class: TrafficClass,
    needs_certificate: bool,
    timeout: Option<Duration>,
    refusal: Option<Box<headers::Refusal>>,
    response: Response,
    /// The result of the call, which follows its output.
    end: Option<Result<(), CallError>>,
    is_admitted: bool,
    /// `None` before the first run, after the end, and if the headers begin no call.
    meter: Option<CallMeter>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Response {
    Unsent,
    Begun,
    Complete,
}

impl GrpcStream {
    pub fn class(&self) -> TrafficClass {
        self.class
    }

    pub fn is_long_lived(&self) -> bool {
        self.shape.is_endless() || self.shape == CallShape::Dialogue
    }

    pub fn has_output_stream(&self) -> bool {
        self.shape.has_output_stream()
    }

    pub fn is_running(&self) -> bool {
        self.end.is_none() && self.is_admitted
    }

    pub fn owes_input(&self) -> bool {
        self.inbound.is_within_message() || (!self.shape.has_input_stream() && !self.inbound.has_passed())
    }

    pub fn output(&mut self) -> &mut BytesMut {
        self.call.output()
    }

    pub fn on_output_sent(&mut self, end: &mut dyn FnMut(HeaderBlock<'_>)) {
        if let Some(result) = &self.end {
            self.response = Response::Complete;
            headers::with_trailers(result, end);
        }
    }

    /// The node is about to stop. A stream that would never end does so now.
    pub fn on_drain(&mut self, node: &mut EtcdNode<'_, '_>) {
        if matches!(self.shape, CallShape::Watch | CallShape::Subscription | CallShape::Dialogue) {
            self.call.fail(node, CallError::of(ErrorCode::ShuttingDown, "this node is stopping; ask another one"));
        }
    }

    /// The stream has closed before the end of its call.
    pub fn cancel(self, node: &mut EtcdNode<'_, '_>) {
        if let Some(meter) = self.meter {
            meter.cancel(node.context);
        }
        self.call.cancel(node);
    }

    /// Runs the call, and tells HTTP/2 what it has done.
    pub fn run(&mut self, turn: &mut StreamTurn<'_, '_>) {
        if let Err(status) = self.admit(&turn.node) {
            self.call.fail(&mut turn.node, status);
        }
        let received_bytes = self.inbound.take_uncounted_bytes();
        self.pass_input(turn);
        let before = self.call.output().len();
        let must_wait = turn.has_backpressure && before == 0 && !self.call.has_ended();
        let progress = if must_wait { CallProgress::Pauses } else { self.call.run(&mut turn.node) };
        match progress {
            CallProgress::Waits => {}
            CallProgress::Pauses => turn.must_pause = true,
            CallProgress::Ended(end) => {
                if let Some(meter) = self.meter.take() {
                    meter.end(&end, turn.node.context);
                }
                self.end = Some(end);
            }
        }
        if self.shape.has_input_stream() && self.call.unread_bytes() == 0 {
            turn.http2.consume(turn.id, self.inbound.take_passed_bytes());
        }
        let sent_bytes = self.call.output().len() - before;
        turn.work_bytes += sent_bytes;
        turn.node.context.call_counters().count_traffic(received_bytes, sent_bytes);
        self.pass_output(turn);
    }

    /// Checks a new stream against the rules of the port, and starts its timeout.
    fn admit(&mut self, node: &EtcdNode<'_, '_>) -> Result<(), CallError> {
        if std::mem::replace(&mut self.is_admitted, true) {
            return Ok(());
        }
        if let Some(refusal) = &self.refusal {
            return Err(refusal.status.clone());
        }
        node.site.rules.check_grpc()?;
        self.meter = Some(CallMeter::start(self.call.method(), node.context));
        if node.context.port.lacks_certificate && (self.needs_certificate || node.site.rules.has_strict_probes) {
            return Err(CallError::of(ErrorCode::TlsRequired, TLS_REQUIRED));
        }
        if self.is_long_lived() {
            check_room(self.shape, &node.context.port, node.site)?;
        }
        if let Some(timeout) = self.timeout {
            self.call.set_deadline(node.context.port.now + timeout);
        }
        Ok(())
    }

    /// Gives the complete messages to the call, and the window for a large one to the client.
    fn pass_input(&mut self, turn: &mut StreamTurn<'_, '_>) {
        loop {
            match self.inbound.pass_to(&mut self.call, &mut turn.work_bytes) {
                Ok(InputState::Empty) => return,
                Ok(InputState::NeedsMemory) if turn.room.try_take(&turn.node) => {
                    turn.http2.set_window(turn.id, self.inbound.reserve())
                }
                Ok(InputState::NeedsMemory | InputState::NeedsTurn) => break,
                Err(status) => return self.call.fail(&mut turn.node, status),
            }
        }
        turn.must_pause = true;
    }

    fn pass_output(&mut self, StreamTurn { id, http2, .. }: &mut StreamTurn<'_, '_>) {
        match (self.response, self.call.output().is_empty(), &self.end) {
            (Response::Complete, ..) | (_, true, None) => {}
            (Response::Begun, ..) => http2.resume(*id),
            (Response::Unsent, false, _) => {
                self.response = Response::Begun;
                http2.respond(*id, headers::RESPONSE);
            }
            (Response::Unsent, true, Some(end)) => {
                self.response = Response::Complete;
                let http_status = self.refusal.as_ref().map_or("200", |refusal| refusal.http_status);
                headers::with_whole_response(http_status, end, |headers| http2.respond_and_end(*id, headers));
            }
        }
    }
}
