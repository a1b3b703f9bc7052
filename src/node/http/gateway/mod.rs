//! etcd's JSON gateway, which serves `/version` and the paths below `/v3/`. It runs the same [`Call`] as gRPC does, and
//! translates between JSON and that call's protobuf messages. Runs on an event loop of the HTTP port.
//!
//! | file | content |
//! |---|---|
//! | `requests`, `answers` | JSON to protobuf, and back; both follow the protobuf descriptors |
//! | `error` | the JSON of errors |
//!
//! A single answer has a `Content-Length`, unless it is very large or the port is short of memory. Then it goes out in
//! chunks. A stream has exactly one chunk for each message, because some clients parse each chunk by itself. HTTP/1.0
//! has no chunks, so its body ends with the connection. HTTP/2 needs none, because it has frames.

mod answers;
mod error;
mod requests;

use std::fmt::Write;
use std::sync::Arc;

use answers::JsonWriter;
use raftkv_base::limits::{ENCODED_BYTES_TARGET, GATEWAY_OPERATIONS_MAX};
use raftkv_base::{Moment, lowered};
use raftkv_etcd::schema::SCHEMA;
use raftkv_etcd::{
    Call, CallError, CallHost, CallOptions, CallProgress, CallShape, ClientLibrary, Dialect, ETCD_VERSION, Method,
    PREFIX_BYTES, ReplyResult,
};
use raftkv_net::{PortState, ReplyKind};
use raftkv_wire::input::release_drained;

use super::etcd_node::EtcdNode;
use super::events::{check_long_lived_limit, stream_head};
use super::grpc::{admit_without_memory, parse_timeout};
use super::login::is_basic;
use super::metrics::CallMeter;
use super::origin::share_with;
use super::port::{PAUSE, SWEEP_INTERVAL, Site};
use super::request::{HttpRequest, HttpVersion};
use super::response::{HttpProgress, HttpResponse, ResponseSink};
use super::routes::HttpStep;
use crate::limits::{GATEWAY_RANGE_BYTES_MAX, GATEWAY_WATCHES_MAX};

const JSON: &str = "application/json";
/// The longest JSON text that the gateway collects in order to send a `Content-Length`. The factor allows for base64
/// and field names.
const GATHERED_BYTES_MAX: usize = GATEWAY_RANGE_BYTES_MAX / 2 * 3;
const CHUNK_FRAMING_BYTES: usize = 32;

/// The paths that only a listener with [`crate::ListenerRules::has_administration`] serves, each with its method of
/// gRPC.
const ADMINISTRATION: [(&str, &str); 7] = [
    ("cluster/member/add", "/etcdserverpb.Cluster/MemberAdd"),
    ("cluster/member/update", "/etcdserverpb.Cluster/MemberUpdate"),
    ("cluster/member/promote", "/etcdserverpb.Cluster/MemberPromote"),
    ("cluster/member/remove", "/etcdserverpb.Cluster/MemberRemove"),
    ("maintenance/transfer-leadership", "/etcdserverpb.Maintenance/MoveLeader"),
    ("maintenance/snapshot", "/etcdserverpb.Maintenance/Snapshot"),
    ("maintenance/downgrade", "/etcdserverpb.Maintenance/Downgrade"),
];

pub struct GatewayCall {
    /// The foreign origin that may read the answer, by the rules of CORS.
    pub(crate) allowed_origin: Option<Arc<str>>,
    call: Call,
    /// `None` before the first run, and after the end.
    meter: Option<CallMeter>,
    shape: CallShape,
    version: HttpVersion,
    /// The client has sent a password with the scheme Basic. The call treats it as a wrong token, and the error then
    /// explains that.
    has_basic_login: bool,
    writer: JsonWriter,
    /// The JSON that is not in the connection's output yet.
    text: String,
    /// The memory that `text` has got for a whole answer, or 0.
    reserved_text_bytes: usize,
    /// The head of the answer is in the output.
    is_streaming: bool,
    awaits_memory_until: Option<Moment>,
    pauses_until: Option<Moment>,
    sweep_at: Option<Moment>,
    /// The status of the call. The step that sets it also completes the response.
    end: Option<Result<(), CallError>>,
}

/// Returns the part of `path` after the gateway's prefix, or `None` if the path does not belong to the gateway.
pub fn method_of(path: &str) -> Option<&str> {
    path.strip_prefix("/v3/").or(path.strip_prefix("/v3beta/"))
}

fn find_method(path: &str, site: &Site) -> Result<Method, CallError> {
    Method::in_gateway(path).or_else(|unknown| match ADMINISTRATION.iter().find(|(known, _)| *known == path) {
        Some((_, method)) if site.rules.has_administration => Method::at(method.as_bytes()),
        _ => Err(unknown),
    })
}

pub fn version() -> HttpResponse {
    HttpResponse::json(200, &serde_json::json!({ "etcdserver": ETCD_VERSION, "etcdcluster": ETCD_VERSION }))
}

pub fn serve(request: &HttpRequest, port: &PortState, site: &Site) -> HttpStep {
    match GatewayCall::new(request, port, site) {
        Ok(call) => HttpStep::Call(Box::new(call)),
        Err(status) => HttpStep::Respond(error::response(&status)),
    }
}

impl GatewayCall {
    fn new(request: &HttpRequest, port: &PortState, site: &Site) -> Result<GatewayCall, CallError> {
        let method = find_method(method_of(&request.path).unwrap_or_default(), site)?;
        if port.lacks_memory {
            admit_without_memory(method, site)?;
        }
        let [request_type, response_type] =
            SCHEMA.messages_of(method.path()).expect("the schema has each method of the table");
        let shape = method.shape();
        if shape.is_endless() {
            check_long_lived_limit(shape, port, site)?;
        }
        let count_max = match shape {
            CallShape::Watch => GATEWAY_WATCHES_MAX,
            CallShape::Dialogue => GATEWAY_OPERATIONS_MAX,
            _ => 1,
        };
        let mut messages = requests::encode_all(&request.body, request_type, count_max)?;
        if messages.is_empty() && shape != CallShape::Dialogue {
            messages.push(Default::default());
        }
        let requires_leader = request.header("grpc-metadata-hasleader") == Some("true");
        let token = request.header("authorization").map(|value| Call::token_in(value.as_bytes()));
        let options = CallOptions { dialect: Dialect::Gateway, requires_leader, library: ClientLibrary::Other };
        let mut call = Call::new(method, options, token);
        if let Some(timeout) = request.header("grpc-timeout").and_then(|value| parse_timeout(value.as_bytes())) {
            call.set_deadline(port.now + timeout);
        }
        messages.into_iter().for_each(|message| call.on_message(message));
        call.on_input_end();
        Ok(GatewayCall {
            allowed_origin: None,
            call,
            meter: None,
            shape,
            version: request.version,
            has_basic_login: request.header("authorization").is_some_and(is_basic),
            writer: JsonWriter::new(response_type, shape.has_output_stream()),
            text: String::new(),
            reserved_text_bytes: 0,
            is_streaming: false,
            awaits_memory_until: None,
            pauses_until: None,
            sweep_at: None,
            end: None,
        })
    }

    pub fn is_long_lived(&self) -> bool {
        self.shape.is_endless()
    }

    pub fn is_blocking(&self) -> bool {
        self.shape == CallShape::Blocking
    }

    pub fn is_streaming(&self) -> bool {
        self.is_streaming
    }

    pub fn held_bytes(&self) -> usize {
        self.call.held_bytes() + self.text.capacity()
    }

    pub fn reply_bytes(&self) -> usize {
        self.call.reply_bytes() + self.text.capacity()
    }

    pub fn on_reply(&mut self, part: u16, answer: ReplyResult) {
        self.call.on_reply(part, answer);
    }

    pub fn cancel(self, node: &mut EtcdNode<'_, '_>) {
        if let Some(meter) = self.meter {
            meter.cancel(node.context);
        }
        self.call.cancel(node);
    }

    /// Runs the call once, and translates its new output into JSON.
    pub fn advance(&mut self, out: &mut dyn ResponseSink, node: &mut EtcdNode<'_, '_>) -> HttpProgress {
        // The call must not run while its answer waits for memory, because it would copy values into its output.
        if self.must_await_memory(node) {
            return HttpProgress::Waits(node.now() + PAUSE);
        }
        let wakes_at = self.run(node);
        // This run may have begun a large answer.
        if self.must_await_memory(node) {
            return HttpProgress::Waits(node.now() + PAUSE);
        }
        while self.writer.write_some(self.call.output(), &mut self.text) {
            if matches!(self.shape, CallShape::Download | CallShape::Subscription | CallShape::Watch) {
                self.send_text(out);
            }
        }
        release_drained(self.call.output());
        if let Some(end) = self.end.take() {
            return self.finish(end, out);
        }
        // Text without a reservation must leave before the call waits for memory, or else calls could wait for each other.
        let may_gather = self.reserved_text_bytes > 0
            && (self.text.len() <= self.reserved_text_bytes
                || (self.text.len() <= lowered!(GATHERED_BYTES_MAX)
                    && node.context.port.memory.has_memory_for(ReplyKind::Read)));
        if !self.text.is_empty() && self.writer.is_within_message() && !may_gather && !self.shape.has_output_stream() {
            self.reserved_text_bytes = 0;
            self.send_text(out);
        }
        if self.call.is_ready() { HttpProgress::Works } else { HttpProgress::Waits(wakes_at) }
    }

    /// Completes the HTTP response of a call that has ended.
    fn finish(&mut self, end: Result<(), CallError>, out: &mut dyn ResponseSink) -> HttpProgress {
        if !self.is_streaming {
            let response = match end {
                Ok(()) => HttpResponse::new(200, JSON, std::mem::take(&mut self.text)),
                Err(status) => error::response(&status),
            };
            return HttpProgress::Responds(self.with_origin(response));
        }
        if let Err(status) = end {
            // The HTTP status has gone out already. An error can follow only as a further message of a stream.
            if !self.shape.has_output_stream() || self.writer.is_within_message() {
                return HttpProgress::Aborted;
            }
            self.text.push_str(&error::in_stream(&status));
        }
        self.send_text(out);
        if self.version == HttpVersion::Http11 {
            out.body().extend_from_slice(b"0\r\n\r\n");
        }
        HttpProgress::Streamed
    }

    fn with_origin(&self, response: HttpResponse) -> HttpResponse {
        match &self.allowed_origin {
            Some(origin) => share_with(origin, response),
            None => response,
        }
    }

    /// Reserves the memory for the whole text of a large answer. Returns true if the port has no memory, and the call
    /// must wait. After the node's timeout, the call continues without a reservation, and sends its answer in chunks.
    fn must_await_memory(&mut self, node: &EtcdNode<'_, '_>) -> bool {
        let text_bytes = self.writer.next_bytes(self.call.output()).map_or(0, |bytes| bytes / 2 * 3);
        let bytes_max = lowered!(GATHERED_BYTES_MAX).min(node.context.port.memory.reply_bytes_max(ReplyKind::Read));
        // A short answer needs a reservation only if the call has written nothing but its length.
        let is_complete = text_bytes < ENCODED_BYTES_TARGET && self.call.output().len() != PREFIX_BYTES;
        if self.shape.has_output_stream()
            || self.reserved_text_bytes > 0
            || is_complete
            || self.call.has_ended()
            || text_bytes > bytes_max
        {
            return false;
        }
        if node.request_answer_memory(text_bytes) {
            self.text.reserve_exact(text_bytes);
            self.reserved_text_bytes = text_bytes;
            return false;
        }
        node.now() < *self.awaits_memory_until.get_or_insert(node.now() + node.answers_within())
    }

    /// Runs the call, and returns the time for its next pause or sweep.
    fn run(&mut self, node: &mut EtcdNode<'_, '_>) -> Moment {
        if self.meter.is_none() && !self.call.has_ended() {
            self.meter = Some(CallMeter::start(self.call.method(), node.context));
        }
        let now = node.now();
        if self.pauses_until.take_if(|until| *until <= now).is_some() {
            self.call.on_pause_end();
        }
        if self.sweep_at.take_if(|at| *at <= now).is_some() {
            self.call.on_sweep(node);
        }
        if node.context.port.is_draining {
            self.call.on_drain(node);
        }
        self.call.set_has_reservation(self.reserved_text_bytes > 0);
        match self.call.run(node) {
            CallProgress::Waits => {}
            CallProgress::Pauses => _ = self.pauses_until.get_or_insert(now + PAUSE),
            CallProgress::Ended(end) if self.has_basic_login => self.end = Some(end.map_err(error::about_basic_login)),
            CallProgress::Ended(end) => self.end = Some(end),
        }
        if let Some(end) = &self.end
            && let Some(meter) = self.meter.take()
        {
            meter.end(end, node.context);
        }
        let sweep_at = *self.sweep_at.get_or_insert(now + SWEEP_INTERVAL);
        self.pauses_until.unwrap_or(sweep_at)
    }

    /// Moves the text into the output, as one chunk.
    fn send_text(&mut self, out: &mut dyn ResponseSink) {
        let has_chunks = self.version == HttpVersion::Http11;
        if !std::mem::replace(&mut self.is_streaming, true) {
            let head = self.with_origin(stream_head(JSON));
            out.begin(if has_chunks { head.with("Transfer-Encoding", "chunked") } else { head });
        }
        let text = std::mem::take(&mut self.text);
        if has_chunks && !text.is_empty() {
            // Without this, the last two bytes would double the buffer.
            out.body().reserve(text.len() + CHUNK_FRAMING_BYTES);
            write!(out.body(), "{:x}\r\n{text}\r\n", text.len()).expect("the buffer grows");
        } else {
            out.body().extend_from_slice(text.as_bytes());
        }
    }
}

#[cfg(feature = "mutants")]
impl GatewayCall {
    /// Call this only while the response is incomplete.
    pub fn check_invariants(&self) {
        let method = self.call.method().name();
        self.writer.check_invariants();
        assert!(self.end.is_none(), "{method} has ended with {:?}, and its response is open", self.end);
        assert!(self.meter.is_some(), "{method} runs without a meter");
        assert!(self.sweep_at.is_some(), "{method} runs without a sweep");
        assert!(!self.call.has_ended() || self.call.is_ready(), "{method} has lost its status");
        let (reserved_bytes, capacity) = (self.reserved_text_bytes, self.text.capacity());
        assert!(reserved_bytes <= capacity, "{method} has reserved {reserved_bytes} bytes, and counts {capacity}");
        if self.shape.has_output_stream() {
            assert_eq!((reserved_bytes, self.awaits_memory_until), (0, None), "the stream {method} gathers its text");
        }
    }
}
