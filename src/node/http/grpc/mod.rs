//! Carries one call of etcd's services on one stream of HTTP/2, in gRPC. It passes the client's messages to the
//! [`Call`], runs the call, and sends its output and its status. Runs on an event loop of the HTTP port.
//!
//! | file | content |
//! |---|---|
//! | `headers` | reads the headers of a request; writes the headers and trailers of a response |
//! | `inbound` | splits the stream's input into messages, and decompresses them |

mod headers;
mod inbound;

use std::time::Duration;

use bytes::BytesMut;
pub use headers::{GrpcHead, parse_timeout};
use inbound::{Inbound, InputState};
use raftkv_api::{CapacityLimit, ErrorCode};
use raftkv_etcd::{Call, CallError, CallProgress, CallShape, Code, Method};
use raftkv_http2::HeaderBlock;
use raftkv_net::{LACKS_MEMORY, UploadClass};

use super::etcd_node::EtcdNode;
use super::events::check_long_lived_limit;
use super::http2::{StreamRun, TrafficClass, Upload};
use super::metrics::CallMeter;
use super::port::Site;

/// The request of `etcdctl endpoint health`: a Range of the key `health`.
const HEALTH_CHECK_MESSAGE: &[u8] = b"\x0a\x06health";

const TLS_REQUIRED: &str = "this node requires https, and a client's certificate unless it has --tls-mode login: \
     etcdctl --cacert ca.pem --cert cert.pem --key key.pem";

pub struct GrpcStream {
    pub call: Call,
    pub inbound: Inbound,
    shape: CallShape,
    class: TrafficClass,
    needs_certificate: bool,
    /// The client's `grpc-timeout`.
    timeout: Option<Duration>,
    /// Set if the headers are no valid call. `call` is then a placeholder, which fails with this error.
    refusal: Option<Box<headers::Refusal>>,
    phase: CallPhase,
    response: Response,
    /// Measures the call for the metrics while it runs.
    meter: Option<CallMeter>,
}

enum CallPhase {
    /// The stream has not run yet.
    New,
    Running,
    /// The trailers carry this status, after the call's remaining output.
    Ended(Result<(), CallError>),
}

/// How much of the response HTTP/2 has got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Response {
    Unsent,
    /// The headers.
    Begun,
    /// The trailers.
    Complete,
}

/// Refuses a call on a connection that the node can't afford, unless a probe or an operator needs it.
pub fn admit_without_memory(method: Method, site: &Site) -> Result<(), CallError> {
    if method.is_for_operators() {
        return Ok(());
    }
    site.shared.refusals.count(CapacityLimit::Buffers);
    // etcd's clients ask another node after this code.
    Err(CallError::new(Code::Unavailable, LACKS_MEMORY))
}

impl GrpcStream {
    pub fn class(&self) -> TrafficClass {
        self.class
    }

    pub fn is_long_lived(&self) -> bool {
        self.shape.is_endless() || self.shape == CallShape::Dialogue
    }

    fn is_range(&self) -> bool {
        self.call.method().name() == "Range"
    }

    /// A sweep may end the call before its message.
    fn awaits_range_message(&self) -> bool {
        self.is_range() && self.inbound.awaits_first_bytes() && !self.call.has_ended()
    }

    pub fn has_output_stream(&self) -> bool {
        self.shape.has_output_stream()
    }

    pub fn is_running(&self) -> bool {
        matches!(self.phase, CallPhase::Running)
    }

    /// Whether the client still has to send a part of a message, or the only request of its call.
    pub fn owes_input(&self) -> bool {
        self.inbound.is_within_message() || (!self.shape.has_input_stream() && !self.inbound.has_passed())
    }

    /// The incomplete message. It gets no wider window while the call has unread ones.
    #[inline]
    pub fn upload(&self) -> Option<Upload> {
        self.inbound.upload().filter(|_| self.is_running() && self.call.unread_bytes() == 0)
    }

    pub fn output(&mut self) -> &mut BytesMut {
        self.call.output()
    }

    /// All output has gone out. If the call has ended, this passes its trailers to `end`.
    pub fn on_output_sent(&mut self, end: &mut dyn FnMut(HeaderBlock<'_>)) {
        if let CallPhase::Ended(result) = &self.phase {
            self.response = Response::Complete;
            headers::with_trailers(result, end);
        }
    }

    /// The node is about to stop, or has been removed. Ends a call that would otherwise stay open for ever.
    pub fn on_drain(&mut self, node: &mut EtcdNode<'_, '_>) {
        if matches!(self.shape, CallShape::Watch | CallShape::Subscription | CallShape::Dialogue) {
            self.call
                .fail(node, CallError::from_code(ErrorCode::ShuttingDown, "this node is stopping; ask another one"));
        } else if node.context.port.is_draining {
            self.call.on_drain(node);
        }
    }

    /// Cancels a running call whose stream has closed.
    pub fn cancel(self, node: &mut EtcdNode<'_, '_>) {
        if let Some(meter) = self.meter {
            meter.cancel(node.context);
        }
        self.call.cancel(node);
    }

    /// Gives the call its input, runs it, and tells HTTP/2 about its new output.
    pub fn run(&mut self, run: &mut StreamRun<'_, '_>) {
        if let CallPhase::New = self.phase {
            // Only its message tells etcdctl's health check from other reads.
            if run.node.context.port.lacks_memory && self.awaits_range_message() {
                return;
            }
            self.phase = CallPhase::Running;
            if let Err(status) = self.admit(&run.node) {
                self.call.fail(&mut run.node, status);
            }
        }
        let received_bytes = self.inbound.take_uncounted_bytes();
        self.pass_input(run);
        let unsent_bytes = self.call.output().len();
        // Under backpressure, a call must not begin new output. A call that is in the middle of its output may
        // continue.
        let must_wait = run.has_backpressure && unsent_bytes == 0 && !self.call.has_ended();
        let progress = if run.has_shared_output {
            CallProgress::Waits
        } else if must_wait {
            CallProgress::Pauses
        } else {
            self.call.run(&mut run.node)
        };
        match progress {
            CallProgress::Waits => {}
            CallProgress::Pauses => run.must_pause = true,
            CallProgress::Ended(end) => {
                raftkv_base::assert_rule!(self.is_running(), "stream {} gets a second status", run.id);
                if let Some(meter) = self.meter.take() {
                    meter.end(&end, run.node.context);
                }
                self.phase = CallPhase::Ended(end);
            }
        }
        // Renew the client's flow-control window only when the call has read all messages. That bounds the unread
        // input.
        if self.shape.has_input_stream() && self.call.unread_bytes() == 0 {
            run.http2.consume(run.id, self.inbound.take_passed_bytes());
        }
        let sent_bytes = self.call.output().len() - unsent_bytes;
        raftkv_base::assert_rule!(
            sent_bytes == 0 || !(must_wait || self.response == Response::Complete),
            "stream {} writes {sent_bytes} bytes under backpressure or after its trailers",
            run.id
        );
        run.work_bytes += sent_bytes;
        run.node.context.call_counters().count_traffic(received_bytes, sent_bytes);
        self.pass_output(run);
    }

    /// Checks a new stream against the rules of the port, and starts its timeout.
    fn admit(&mut self, node: &EtcdNode<'_, '_>) -> Result<(), CallError> {
        if let Some(refusal) = &self.refusal {
            return Err(refusal.status.clone());
        }
        node.site.rules.check_grpc()?;
        self.meter = Some(CallMeter::start(self.call.method(), node.context));
        if node.context.port.lacks_certificate && (self.needs_certificate || node.site.rules.has_strict_probes) {
            return Err(CallError::from_code(ErrorCode::TlsRequired, TLS_REQUIRED));
        }
        if node.context.port.lacks_memory && !(self.is_range() && self.inbound.holds_only(HEALTH_CHECK_MESSAGE)) {
            admit_without_memory(self.call.method(), node.site)?;
        }
        if self.is_long_lived() {
            check_long_lived_limit(self.shape, &node.context.port, node.site)?;
        }
        if let Some(timeout) = self.timeout {
            self.call.set_deadline(node.context.port.now + timeout);
        }
        Ok(())
    }

    /// Gives the complete messages to the call. A large result of decompression needs memory, as an upload does.
    fn pass_input(&mut self, run: &mut StreamRun<'_, '_>) {
        let context = &run.node.context;
        let class = UploadClass { is_large: true, is_slow: false };
        let has_memory = || context.port.memory.admits_first_upload(class, 0) && context.may_receive_large();
        match self.inbound.pass_to(&mut self.call, has_memory, &mut run.work_bytes) {
            Ok(InputState::Empty) => {}
            Ok(InputState::NeedsPause) => {
                run.must_pause = true;
                if !context.port.memory.admits_first_upload(class, 0) {
                    context.note_memory_wait();
                }
            }
            Err(status) => self.call.fail(&mut run.node, status),
        }
    }

    fn pass_output(&mut self, StreamRun { id, http2, .. }: &mut StreamRun<'_, '_>) {
        let has_output = !self.call.output().is_empty();
        let end = if let CallPhase::Ended(end) = &self.phase { Some(end) } else { None };
        match (self.response, end) {
            (Response::Complete, _) => {}
            (_, None) if !has_output => {}
            (Response::Begun, _) => http2.resume(*id),
            // The call has ended without a message, so one header block is the whole response.
            (Response::Unsent, Some(end)) if !has_output => {
                self.response = Response::Complete;
                let http_status = self.refusal.as_ref().map_or("200", |refusal| refusal.http_status);
                headers::with_whole_response(http_status, end, |headers| http2.respond_and_end(*id, headers));
            }
            (Response::Unsent, _) => {
                self.response = Response::Begun;
                http2.respond(*id, headers::RESPONSE);
            }
        }
    }
}

#[cfg(feature = "mutants")]
impl GrpcStream {
    /// Whether the stream has work that no further event would start.
    pub fn needs_run(&self) -> bool {
        self.inbound.needs_run() || (matches!(self.phase, CallPhase::New) && !self.awaits_range_message())
    }

    pub fn check_invariants(&self) {
        let (method, response, unsent_bytes) = (self.call.method().name(), self.response, self.call.output_bytes());
        self.inbound.check_invariants();
        assert!(unsent_bytes == 0 || response == Response::Begun, "{method} has {unsent_bytes} bytes in {response:?}");
        assert!(self.is_running() || self.meter.is_none(), "{method} has a meter, and does not run");
        match &self.phase {
            CallPhase::New => assert_eq!(response, Response::Unsent, "{method} has responded before its first run"),
            CallPhase::Running => self.check_running(),
            CallPhase::Ended(end) => {
                assert!(self.call.has_ended(), "{method} runs after its status {end:?}");
                assert_ne!(response, Response::Unsent, "{method} withholds its status {end:?}");
            }
        }
    }

    fn check_running(&self) {
        let method = self.call.method().name();
        assert_ne!(self.response, Response::Complete, "{method} runs after its trailers");
        if self.call.has_ended() {
            return assert!(self.call.is_ready(), "{method} has lost its status");
        }
        assert!(self.meter.is_some() && self.refusal.is_none(), "{method} runs without admission");
        if self.shape.has_input_stream() && self.call.unread_bytes() == 0 {
            assert_eq!(self.inbound.passed_bytes(), 0, "{method} has read its messages, and renews no window");
        }
    }
}
