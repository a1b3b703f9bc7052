//! One stream of HTTP/2 that is no call of gRPC. It gathers the request, and carries the answer of its [`HttpExchange`].
//!
//! | phase | event | next phase |
//! |---|---|---|
//! | receiving | the end of the request, or a fault in it | answering |
//! | answering | the end of the answer | answered; the stream closes after its output |
//! | answering | the refusal of an incomplete request | lingering |
//! | lingering | the end of the request, or the deadline | answered |
//! | answering | a failure within a streamed answer | aborted; the stream is reset |

use std::mem::{replace, take};
use std::time::Duration;

use bytes::BytesMut;
use raftkv_api::Answer;
use raftkv_base::Moment;
use raftkv_http2::{Header, HeaderBlock};

use super::responder::{StreamTurn, TrafficClass};
use crate::etcd_node::EtcdNode;
use crate::exchange::HttpExchange;
use crate::limits::{GRPC_STREAM_WINDOW_BYTES, HTTP_BODY_BYTES_MAX};
use crate::port::PAUSE;
use crate::request::{HttpRequest, within_limit};
use crate::response::{HttpError, HttpProgress, HttpResponse, ResponseSink};
use crate::routes::{is_probe, is_watch};

/// A refused request has this time to end. Then its stream is reset. curl drops an answer that arrives together with a reset.
const LINGER_MAX: Duration = Duration::from_secs(1);

pub struct PlainStream {
    phase: PlainPhase,
    class: TrafficClass,
    exchange: HttpExchange,
    output: PlainOutput,
    wants_body: bool,
    input_ended: bool,
    /// `None`: the next step needs no further event.
    wakes_at: Option<Moment>,
}

enum PlainPhase {
    Receiving(Upload),
    Answering,
    Lingering,
    Answered,
    Aborted,
}

struct Upload {
    request: Result<HttpRequest, HttpError>,
    declared_bytes: Option<usize>,
    /// The length of a large body that has got its window.
    reserved_bytes: usize,
    owes_continue: bool,
}

#[derive(Default)]
struct PlainOutput {
    unsent_head: Option<HttpResponse>,
    body: BytesMut,
}

impl ResponseSink for PlainOutput {
    fn begin(&mut self, head: HttpResponse) {
        self.unsent_head = Some(head);
    }

    fn body(&mut self) -> &mut BytesMut {
        &mut self.body
    }
}

impl Upload {
    fn new(request: Result<HttpRequest, HttpError>) -> Upload {
        let mut declared_bytes = None;
        let request = request.and_then(|request| {
            declared_bytes = request.content_length()?;
            Ok(request)
        });
        let owes_continue = request.as_ref().is_ok_and(HttpRequest::expects_continue);
        Upload { request, declared_bytes, reserved_bytes: 0, owes_continue }
    }

    fn on_data(&mut self, data: &[u8]) {
        let Ok(request) = &mut self.request else { return };
        match within_limit((request.body.len() + data.len()) as u64) {
            Ok(_) => request.body.extend_from_slice(data),
            Err(error) => self.request = Err(error),
        }
    }

    /// Lets the client send the rest of the body. A large body gets its window only when the port has memory.
    fn open_body_window(&mut self, turn: &mut StreamTurn<'_, '_>) {
        let Ok(request) = &mut self.request else { return };
        if take(&mut self.owes_continue) {
            turn.http2.send_continue(turn.id);
        }
        if self.reserved_bytes > 0 || 2 * request.body.len() < GRPC_STREAM_WINDOW_BYTES {
            return;
        }
        if turn.room.try_take(&turn.node) {
            self.reserved_bytes = self.declared_bytes.unwrap_or(HTTP_BODY_BYTES_MAX).max(request.body.len());
            request.body.reserve(self.reserved_bytes - request.body.len());
            turn.http2.set_window(turn.id, 2 * self.reserved_bytes as u32);
        } else {
            turn.must_pause = true;
        }
    }

    fn into_request(self) -> Result<HttpRequest, HttpError> {
        let mut request = self.request?;
        if self.declared_bytes.is_some_and(|bytes| bytes != request.body.len()) {
            return Err(HttpError::bad("the length of the body differs from its Content-Length"));
        }
        // The exchange counts only the length of the body.
        if self.reserved_bytes > request.body.len() {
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
            phase: PlainPhase::Receiving(Upload::new(request)),
            exchange: HttpExchange::default(),
            output: PlainOutput::default(),
            input_ended: false,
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
        !self.input_ended
    }

    pub fn output(&mut self) -> &mut BytesMut {
        &mut self.output.body
    }

    pub fn held_bytes(&self) -> usize {
        let of_request = match &self.phase {
            PlainPhase::Receiving(upload) => upload.request.as_ref().map_or(0, HttpRequest::held_bytes),
            _ => self.exchange.held_bytes(),
        };
        size_of::<PlainStream>() + of_request + self.output.body.capacity()
    }

    pub fn reserved_bytes(&self) -> usize {
        if let PlainPhase::Receiving(upload) = &self.phase { upload.reserved_bytes } else { 0 }
    }

    pub fn on_data(&mut self, data: &[u8]) {
        if let PlainPhase::Receiving(upload) = &mut self.phase {
            upload.on_data(data);
        }
    }

    pub fn on_input_end(&mut self) {
        self.input_ended = true;
    }

    pub fn on_answer(&mut self, part: u16, answer: Answer) {
        self.wakes_at = None;
        self.exchange.on_answer(part, answer);
    }

    pub fn on_sweep(&mut self, now: Moment) {
        self.wakes_at.take_if(|at| *at <= now);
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
    pub fn run(&mut self, turn: &mut StreamTurn<'_, '_>) {
        let held_bytes = self.held_bytes();
        match &mut self.phase {
            PlainPhase::Receiving(upload) if upload.request.is_ok() && !self.input_ended => {
                upload.open_body_window(turn)
            }
            PlainPhase::Lingering if self.input_ended || self.wakes_at.is_none() => {
                self.phase = PlainPhase::Answered;
                turn.http2.resume(turn.id);
            }
            PlainPhase::Lingering | PlainPhase::Answered | PlainPhase::Aborted => {}
            _ if !self.output.body.is_empty() => {}
            _ if turn.has_backpressure => turn.must_pause = true,
            _ => {
                let progress = self.step(turn);
                self.on_progress(progress, turn);
                self.pass_output(turn);
            }
        }
        turn.is_long_lived = self.is_long_lived();
        // The loop counts the connection only after its turn. The next stream must see this memory before that.
        turn.node.context.port.buffered_bytes += self.held_bytes().saturating_sub(held_bytes);
    }

    fn step(&mut self, turn: &mut StreamTurn<'_, '_>) -> HttpProgress {
        let PlainPhase::Receiving(upload) = replace(&mut self.phase, PlainPhase::Answering) else {
            return self.exchange.step(&mut self.output, &mut turn.node);
        };
        let request = upload.into_request();
        turn.work_bytes += request.as_ref().map_or(0, |request| request.body.len());
        self.exchange = HttpExchange::after(turn.last_user.clone());
        self.exchange.begin(request, &mut self.output, &mut turn.node)
    }

    fn on_progress(&mut self, progress: HttpProgress, turn: &mut StreamTurn<'_, '_>) {
        self.wakes_at = None;
        match progress {
            HttpProgress::Works => {}
            HttpProgress::Waits(until) => {
                self.wakes_at = Some(until);
                turn.must_pause = until <= turn.node.context.port.running_time() + PAUSE;
            }
            HttpProgress::Responds(mut response) => {
                self.output.body = response.body.take().filter(|_| self.wants_body).unwrap_or_default().into();
                self.output.begin(response);
                self.phase = if self.input_ended { PlainPhase::Answered } else { PlainPhase::Lingering };
                self.wakes_at = Some(turn.node.context.port.running_time() + LINGER_MAX);
            }
            HttpProgress::Streamed => self.phase = PlainPhase::Answered,
            HttpProgress::Aborted => {
                self.phase = PlainPhase::Aborted;
                turn.http2.reset(turn.id);
            }
        }
    }

    fn pass_output(&mut self, turn: &mut StreamTurn<'_, '_>) {
        turn.work_bytes += self.output.body.len();
        let Some(head) = self.output.unsent_head.take() else { return turn.http2.resume(turn.id) };
        turn.last_user.clone_from(self.exchange.user());
        let fields = head.http2_fields();
        let headers: Vec<Header<'_>> = fields.iter().map(|(name, value)| (&**name, &**value)).collect();
        if matches!(self.phase, PlainPhase::Answered) && self.output.body.is_empty() {
            turn.http2.respond_and_end(turn.id, &headers);
        } else {
            turn.http2.respond(turn.id, HeaderBlock::Borrowed(&headers));
        }
    }
}
