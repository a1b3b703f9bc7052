//! The open streams of a connection. HTTP/2 calls this code, which only notes events: the calls run later.

use std::collections::{BTreeMap, VecDeque};

use bytes::BytesMut;
use raftkv_base::limits::GRPC_CONNECTION_BYTES_MAX;
use raftkv_etcd::{Call, CallError, Shape};
use raftkv_http2::{Header, StreamId, Streams};

use super::headers::{self, RequestHead};
use super::inbound::Inbound;

/// An estimate of the memory of a stream in the library, and in the table here.
const STREAM_OVERHEAD_BYTES: usize = 768;

#[derive(Default)]
pub struct OpenStreams {
    all: BTreeMap<StreamId, Box<Stream>>,
    /// The headers of the next stream.
    head: RequestHead,
    ready: VecDeque<StreamId>,
    /// The calls whose streams have closed before their end.
    pub canceled: Vec<(StreamId, Call)>,
    /// The sum of [`Stream::counted`].
    total: Held,
    endless: usize,
}

pub struct Stream {
    pub call: Call,
    pub shape: Shape,
    pub needs_certificate: bool,
    pub http_status: &'static str,
    pub inbound: Inbound,
    pub response: Response,
    /// The result of the call, which follows its output.
    pub end: Option<Result<(), CallError>>,
    pub is_admitted: bool,
    pub is_pausing: bool,
    is_ready: bool,
    stuck_sweeps: u32,
    counted: Held,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Response {
    Unsent,
    Begun,
    Complete,
}

#[derive(Clone, Copy, Default)]
struct Held {
    bytes: usize,
    unsent_bytes: usize,
    reserved_bytes: usize,
}

impl Held {
    fn replace(&mut self, old: Held, new: Held) {
        self.bytes = self.bytes + new.bytes - old.bytes;
        self.unsent_bytes = self.unsent_bytes + new.unsent_bytes - old.unsent_bytes;
        self.reserved_bytes = self.reserved_bytes + new.reserved_bytes - old.reserved_bytes;
    }
}

impl Stream {
    pub fn is_endless(&self) -> bool {
        self.shape.is_endless() || self.shape == Shape::Dialogue
    }

    /// Returns the number of sweeps for which the client has neither sent what it owes, nor read what waits for it.
    pub fn count_stuck(&mut self, is_jammed: bool) -> u32 {
        let owes_input =
            self.inbound.is_within_message() || (!self.shape.has_input_stream() && !self.inbound.has_passed());
        let owes_reading = !self.call.output().is_empty() && (is_jammed || !self.shape.has_output_stream());
        self.stuck_sweeps = if owes_input || owes_reading { self.stuck_sweeps + 1 } else { 0 };
        self.stuck_sweeps
    }

    fn recount(&mut self, total: &mut Held) {
        let held = Held {
            bytes: STREAM_OVERHEAD_BYTES + self.call.held_bytes() + self.inbound.held_bytes(),
            unsent_bytes: self.call.output().len(),
            reserved_bytes: self.inbound.reserved_bytes(),
        };
        total.replace(std::mem::replace(&mut self.counted, held), held);
    }

    /// Counts the memory after a change, and returns whether the stream must join the ready ones.
    fn after_change(&mut self, total: &mut Held) -> bool {
        self.recount(total);
        let becomes_ready = !self.is_ready && !self.is_pausing && self.call.is_ready();
        self.is_ready |= becomes_ready;
        becomes_ready
    }
}

impl OpenStreams {
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub fn has_endless(&self) -> bool {
        self.endless > 0
    }

    pub fn has_finite(&self) -> bool {
        self.all.len() > self.endless
    }

    pub fn held_bytes(&self) -> usize {
        self.total.bytes + self.canceled.len() * STREAM_OVERHEAD_BYTES
    }

    /// Whether the client reads too little for further answers.
    pub fn is_jammed(&self) -> bool {
        self.total.unsent_bytes >= GRPC_CONNECTION_BYTES_MAX
    }

    pub fn has_room_for_message(&self) -> bool {
        self.total.reserved_bytes < GRPC_CONNECTION_BYTES_MAX
    }

    pub fn ready_count(&self) -> usize {
        self.ready.len()
    }

    pub fn make_ready(&mut self, id: StreamId) {
        if self.all.get_mut(&id).is_some_and(|stream| !std::mem::replace(&mut stream.is_ready, true)) {
            self.ready.push_back(id);
        }
    }

    pub fn next_ready(&mut self) -> Option<StreamId> {
        let id = self.ready.pop_front()?;
        self.all.get_mut(&id)?.is_ready = false;
        Some(id)
    }

    /// Changes a stream, if it is open. It becomes ready if its call can go on.
    pub fn change<T>(&mut self, id: StreamId, change: impl FnOnce(&mut Stream) -> T) -> Option<T> {
        let stream = self.all.get_mut(&id)?;
        let result = change(stream);
        if stream.after_change(&mut self.total) {
            self.ready.push_back(id);
        }
        Some(result)
    }

    pub fn change_all(&mut self, mut change: impl FnMut(StreamId, &mut Stream)) {
        for (&id, stream) in &mut self.all {
            change(id, stream);
            if stream.after_change(&mut self.total) {
                self.ready.push_back(id);
            }
        }
    }

    pub fn close_all(&mut self) {
        while let Some((&id, _)) = self.all.first_key_value() {
            self.on_close(id);
        }
    }

    fn on_input(&mut self, id: StreamId, note: impl FnOnce(&mut Inbound)) {
        let Some(stream) = self.all.get_mut(&id) else { return };
        note(&mut stream.inbound);
        stream.recount(&mut self.total);
        if !std::mem::replace(&mut stream.is_ready, true) {
            self.ready.push_back(id);
        }
    }
}

impl Streams for OpenStreams {
    fn on_header(&mut self, stream: StreamId, name: &[u8], value: &[u8]) {
        self.head.note(stream, name, value);
    }

    fn on_open(&mut self, id: StreamId) {
        let opened = std::mem::take(&mut self.head).open();
        let stream = Box::new(Stream {
            call: opened.call,
            shape: opened.shape,
            needs_certificate: opened.needs_certificate,
            http_status: opened.http_status,
            inbound: Inbound::default(),
            response: Response::Unsent,
            end: None,
            is_admitted: false,
            is_pausing: false,
            is_ready: true,
            stuck_sweeps: 0,
            counted: Held::default(),
        });
        self.endless += usize::from(stream.is_endless());
        self.all.insert(id, stream);
        self.ready.push_back(id);
    }

    fn on_data(&mut self, id: StreamId, data: &[u8]) {
        self.on_input(id, |inbound| inbound.on_data(data));
    }

    fn on_input_end(&mut self, id: StreamId) {
        self.on_input(id, Inbound::on_end);
    }

    fn on_close(&mut self, id: StreamId) {
        let Some(mut stream) = self.all.remove(&id) else { return };
        self.total.replace(stream.counted, Held::default());
        self.endless -= usize::from(stream.is_endless());
        if stream.end.is_none() && stream.is_admitted {
            *stream.call.output() = BytesMut::new();
            self.canceled.push((id, stream.call));
        }
    }

    fn send_body(
        &mut self,
        id: StreamId,
        take: &mut dyn FnMut(&mut BytesMut),
        end: &mut dyn FnMut(&[Header<'_>]),
    ) -> bool {
        let sent = self.change(id, |stream| {
            let output = stream.call.output();
            take(output);
            stream.stuck_sweeps = 0;
            if output.is_empty() {
                // A quiet stream holds no buffer.
                *output = BytesMut::new();
                if let Some(result) = &stream.end {
                    stream.response = Response::Complete;
                    headers::with_trailers(result, end);
                }
            }
        });
        sent.is_some()
    }
}
