//! One stream of HTTP/2 that carries a plain HTTP request instead of gRPC. It collects the request's body, and then
//! lets an [`HttpExchange`] answer it, as a connection in HTTP/1 does. Runs on an event loop of the HTTP port.
//!
//! | phase | event | next phase |
//! |---|---|---|
//! | receiving | the request is complete, or turns out to be invalid | answering |
//! | answering | the answer is complete | answered; the stream closes after its output |
//! | answering | the answer is an error, and the client is still sending | lingering |
//! | lingering | the client stops sending, or [`LINGER_MAX`] passes | answered |
//! | answering | a streamed answer fails after it has begun | aborted; the stream is reset |

use std::mem::{replace, take};
use std::time::Duration;

use bytes::BytesMut;
use raftkv_api::ReplyResult;
use raftkv_base::{Moment, lowered};
use raftkv_http2::{Header, HeaderBlock};
use raftkv_wire::input;

use super::responder::{StreamRun, TrafficClass};
use super::uploads::Upload;
use crate::etcd_node::EtcdNode;
use crate::exchange::HttpExchange;
use crate::limits::HTTP_BODY_BYTES_MAX;
use crate::port::PAUSE;
use crate::request::{HttpRequest, within_limit};
use crate::response::{HttpError, HttpProgress, HttpResponse, ResponseSink};
use crate::routes::{is_probe, is_watch};

/// Closing a stream whose client is still sending resets it. curl drops an answer that arrives together with a reset.
/// So after an early error, the client gets this much time to finish sending.
const LINGER_MAX: Duration = Duration::from_secs(1);
/// This much fits into each initial window.
const SHORT_BODY_BYTES: usize = 8 * 1024;

pub struct PlainStream {
    phase: PlainPhase,
    class: TrafficClass,
    /// The exchange has an open request if and only if `phase` is `Answering`.
    exchange: HttpExchange,
    output: PlainOutput,
    /// False for a request with the method HEAD.
    wants_body: bool,
    has_input_ended: bool,
    /// The time of the next step, unless an event comes first. It is `None` if the stream can take that step at once.
    wakes_at: Option<Moment>,
}

enum PlainPhase {
    Receiving(PartialRequest),
    Answering,
    Lingering,
    Answered,
    Aborted,
}

/// A request whose body is still arriving.
struct PartialRequest {
    request: Result<HttpRequest, HttpError>,
    /// The request's `Content-Length`.
    declared_bytes: Option<usize>,
    /// The client waits for the status 100 before it sends the body.
    owes_continue: bool,
}

#[derive(Default)]
struct PlainOutput {
    /// The run that sets the head also passes it to HTTP/2.
    unsent_head: Option<HttpResponse>,
    body: BytesMut,
}

impl ResponseSink for PlainOutput {
    fn begin(&mut self, head: HttpResponse) {
        raftkv_base::assert_rule!(self.unsent_head.is_none(), "a response gets a second head");
        self.unsent_head = Some(head);
    }

    fn body(&mut self) -> &mut BytesMut {
        &mut self.body
    }
}

impl PartialRequest {
    fn new(request: Result<HttpRequest, HttpError>) -> PartialRequest {
        let mut declared_bytes = None;
        let request = request.and_then(|request| {
            declared_bytes = request.content_length()?;
            Ok(request)
        });
        let owes_continue = request.as_ref().is_ok_and(HttpRequest::expects_continue);
        PartialRequest { request, declared_bytes, owes_continue }
    }

    fn on_data(&mut self, data: &[u8], reserved_bytes: usize) {
        let Ok(request) = &mut self.request else { return };
        match within_limit((request.body.len() + data.len()) as u64) {
            Ok(_) if reserved_bytes > 0 => input::append(&mut request.body, data, reserved_bytes),
            Ok(_) => input::append(&mut request.body, data, self.declared_bytes.unwrap_or(0)),
            Err(error) => self.request = Err(error),
        }
    }

    fn into_request(self) -> Result<HttpRequest, HttpError> {
        let mut request = self.request?;
        if self.declared_bytes.is_some_and(|bytes| bytes != request.body.len()) {
            return Err(HttpError::bad("the length of the body differs from its Content-Length"));
        }
        // The exchange counts only the length of the body.
        if request.body.capacity() > request.body.len() {
            request.body = BytesMut::from(&request.body[..]);
        }
        Ok(request)
    }
}

fn is_bulk_read(request: &HttpRequest) -> bool {
    (request.only_reads() && !is_watch(request) && !is_probe(request)) || request.path.ends_with("/kv/range")
}

impl PlainStream {
    pub fn new(request: Result<HttpRequest, HttpError>) -> PlainStream {
        PlainStream {
            class: if request.as_ref().is_ok_and(is_bulk_read) {
                TrafficClass::Bulk
            } else {
                TrafficClass::Interactive
            },
            wants_body: request.as_ref().ok().is_none_or(|request| request.method != "HEAD"),
            phase: PlainPhase::Receiving(PartialRequest::new(request)),
            exchange: HttpExchange::default(),
            output: PlainOutput::default(),
            has_input_ended: false,
            wakes_at: None,
        }
    }

    pub fn class(&self) -> TrafficClass {
        self.class
    }

    pub fn is_long_lived(&self) -> bool {
        self.exchange.has_watch()
    }

    pub fn has_output_stream(&self) -> bool {
        self.exchange.has_watch()
    }

    pub fn is_running(&self) -> bool {
        matches!(self.phase, PlainPhase::Answering)
    }

    pub fn is_ready(&self) -> bool {
        matches!(self.phase, PlainPhase::Answering | PlainPhase::Lingering)
            && self.wakes_at.is_none()
            && self.output.body.is_empty()
    }

    pub fn owes_input(&self) -> bool {
        !self.has_input_ended
    }

    pub fn output(&mut self) -> &mut BytesMut {
        &mut self.output.body
    }

    pub fn output_bytes(&self) -> usize {
        self.output.body.len()
    }

    pub fn held_bytes(&self) -> usize {
        let of_request = match &self.phase {
            PlainPhase::Receiving(partial) => partial.request.as_ref().map_or(0, HttpRequest::held_bytes),
            _ => self.exchange.held_bytes(),
        };
        size_of::<PlainStream>() + of_request + self.output.body.capacity()
    }

    pub fn reply_bytes(&self) -> usize {
        self.exchange.reply_bytes() + self.output.body.capacity()
    }

    /// The incomplete body. If it has no length and is not short, it counts as one byte above the limit. The client can then send
    /// enough to get the error for an oversized body.
    pub fn upload(&self) -> Option<Upload> {
        let PlainPhase::Receiving(PartialRequest { request: Ok(request), declared_bytes, .. }) = &self.phase else {
            return None;
        };
        let arrived_bytes = request.body.len();
        let is_long = arrived_bytes >= lowered!("stream_window_bytes", SHORT_BODY_BYTES);
        let bytes = declared_bytes.or(is_long.then_some(HTTP_BODY_BYTES_MAX + 1))?;
        (1..bytes).contains(&arrived_bytes).then_some(Upload { bytes, arrived_bytes })
    }

    pub fn refuse(&mut self, refusal: HttpError) {
        if let PlainPhase::Receiving(partial) = &mut self.phase {
            partial.request = Err(refusal);
        }
    }

    pub fn incomplete_bytes(&self) -> usize {
        if let PlainPhase::Receiving(PartialRequest { request: Ok(request), .. }) = &self.phase {
            request.body.len()
        } else {
            0
        }
    }

    pub fn on_data(&mut self, data: &[u8], reserved_bytes: usize) {
        if let PlainPhase::Receiving(partial) = &mut self.phase {
            partial.on_data(data, reserved_bytes);
        }
    }

    pub fn on_input_end(&mut self) {
        self.has_input_ended = true;
    }

    pub fn on_reply(&mut self, part: u16, answer: ReplyResult) {
        self.wakes_at = None;
        self.exchange.on_reply(part, answer);
    }

    pub fn on_sweep(&mut self, now: Moment) {
        self.wakes_at.take_if(|at| *at <= now);
    }

    pub fn is_contending(&self) -> bool {
        self.exchange.is_contending()
    }

    /// A call of Lock or Campaign notices the drain at its next step.
    pub fn on_drain(&mut self) {
        if self.is_contending() {
            self.wakes_at = None;
        }
    }

    pub fn on_output_sent(&self, end: &mut dyn FnMut(HeaderBlock<'_>)) {
        if matches!(self.phase, PlainPhase::Answered) {
            end(HeaderBlock::Static(&[]));
        }
    }

    pub fn cancel(&mut self, node: &mut EtcdNode<'_, '_>) {
        self.exchange.cancel(node);
    }

    #[inline(never)]
    pub fn run(&mut self, run: &mut StreamRun<'_, '_>) {
        match &mut self.phase {
            PlainPhase::Receiving(partial) if partial.request.is_ok() && !self.has_input_ended => {
                if take(&mut partial.owes_continue) {
                    run.http2.send_continue(run.id);
                }
            }
            PlainPhase::Lingering if self.has_input_ended || self.wakes_at.is_none() => {
                self.phase = PlainPhase::Answered;
                run.http2.resume(run.id);
            }
            PlainPhase::Lingering | PlainPhase::Answered | PlainPhase::Aborted => {}
            // The exchange takes its next step only when all earlier output has gone out.
            _ if !self.output.body.is_empty() => {}
            _ if run.has_backpressure => run.must_pause = true,
            _ => {
                let progress = self.step(run);
                self.on_progress(progress, run);
                self.pass_output(run);
            }
        }
        run.is_long_lived = self.is_long_lived();
    }

    /// Begins the exchange if the request has just arrived, and otherwise continues it.
    fn step(&mut self, run: &mut StreamRun<'_, '_>) -> HttpProgress {
        let PlainPhase::Receiving(partial) = replace(&mut self.phase, PlainPhase::Answering) else {
            return self.exchange.step(&mut self.output, &mut run.node);
        };
        let request = partial.into_request();
        run.work_bytes += request.as_ref().map_or(0, |request| request.body.len());
        self.exchange = HttpExchange::after(run.last_user.clone());
        self.exchange.begin(request, &mut self.output, &mut run.node)
    }

    fn on_progress(&mut self, progress: HttpProgress, run: &mut StreamRun<'_, '_>) {
        self.wakes_at = None;
        match progress {
            HttpProgress::Works => {}
            HttpProgress::Waits(until) => {
                self.wakes_at = Some(until);
                run.must_pause = until <= run.node.context.port.unpaused_time() + PAUSE;
            }
            HttpProgress::Responds(mut response) => {
                raftkv_base::assert_rule!(
                    self.output.body.is_empty() && !self.exchange.is_streaming(),
                    "stream {} gets a second response",
                    run.id
                );
                self.output.body = response.body.take().filter(|_| self.wants_body).unwrap_or_default().into();
                self.output.begin(response);
                self.phase = if self.has_input_ended { PlainPhase::Answered } else { PlainPhase::Lingering };
                self.wakes_at = Some(run.node.context.port.unpaused_time() + LINGER_MAX);
            }
            HttpProgress::Streamed => self.phase = PlainPhase::Answered,
            HttpProgress::Aborted => {
                self.phase = PlainPhase::Aborted;
                run.http2.reset(run.id);
            }
        }
    }

    fn pass_output(&mut self, run: &mut StreamRun<'_, '_>) {
        run.work_bytes += self.output.body.len();
        let Some(head) = self.output.unsent_head.take() else { return run.http2.resume(run.id) };
        run.last_user.clone_from(self.exchange.user());
        let fields = head.http2_fields();
        let headers: Vec<Header<'_>> = fields.iter().map(|(name, value)| (&**name, &**value)).collect();
        if matches!(self.phase, PlainPhase::Answered) && self.output.body.is_empty() {
            run.http2.respond_and_end(run.id, &headers);
        } else {
            run.http2.respond(run.id, HeaderBlock::Borrowed(&headers));
        }
    }
}

#[cfg(feature = "mutants")]
impl PlainStream {
    pub fn check_invariants(&self, site: &crate::Site) {
        assert!(self.output.unsent_head.is_none(), "the head of a response is not passed to HTTP/2");
        match &self.phase {
            PlainPhase::Receiving(partial) => {
                self.exchange.check_unused();
                let body_bytes = self.incomplete_bytes().max(partial.declared_bytes.unwrap_or(0));
                assert!(body_bytes <= HTTP_BODY_BYTES_MAX, "a stream takes a body of {body_bytes} bytes");
                assert_eq!((self.output_bytes(), self.wakes_at), (0, None), "an answer precedes its request");
            }
            PlainPhase::Answering => {
                self.exchange.check_open(site);
                assert!(
                    self.wakes_at.is_none() || !self.exchange.can_step(),
                    "a request can continue, and waits until {:?}",
                    self.wakes_at
                );
            }
            PlainPhase::Lingering | PlainPhase::Answered | PlainPhase::Aborted => self.exchange.check_ended(),
        }
    }

    /// Whether the stream has work that no further event would start.
    pub fn needs_run(&self) -> bool {
        match &self.phase {
            PlainPhase::Receiving(partial) => self.has_input_ended || partial.request.is_err() || partial.owes_continue,
            PlainPhase::Answering => self.exchange.awaits_memory(),
            PlainPhase::Lingering => self.has_input_ended,
            PlainPhase::Answered | PlainPhase::Aborted => false,
        }
    }
}
