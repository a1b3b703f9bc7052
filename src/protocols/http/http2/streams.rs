//! The open streams of a connection. HTTP/2 calls this code, which only notes events: the calls run later.

use std::collections::VecDeque;

use bytes::BytesMut;
use raftkv_http2::{Connection, HeaderBlock, StreamId, Streams};
use raftkv_net::{PortState, RequestContext};

use super::head::RequestHead;
use super::responder::{Responder, TrafficClass};
use super::table::StreamTable;
use super::turns::{Quantum, Round};
use super::uploads::UploadRoom;
use crate::limits::GRPC_CONNECTION_BYTES_MAX;
use crate::port::has_memory;

/// An estimate of the memory of a stream in the library, and in the table here.
const STREAM_OVERHEAD_BYTES: usize = 768;
/// A plain answer is encoded at once. It counts as at most this much unsent output, so that it can't hold up all other answers.
const PLAIN_UNSENT_BYTES_MAX: usize = GRPC_CONNECTION_BYTES_MAX / 4;
/// While the port is short of memory, a connection makes no further bulk answer above this unsent output.
const SCARCE_UNSENT_BYTES_MAX: usize = 512 * 1024;

#[derive(Default)]
pub struct OpenStreams {
    all: StreamTable<Box<Stream>>,
    /// The headers of the next stream.
    head: RequestHead,
    ready: VecDeque<StreamId>,
    /// The calls whose streams have closed before their end.
    pub canceled: Vec<(StreamId, Responder)>,
    /// The sum of [`Stream::counted`] in each [`TrafficClass`].
    totals: [StreamMemory; 2],
    long_lived: usize,
    /// The oldest stream whose large request waits for memory. Younger streams get none before it.
    first_awaiting_room: Option<StreamId>,
    round: Round,
    has_gone_away: bool,
}

pub struct Stream {
    pub responder: Responder,
    pub class: TrafficClass,
    pub is_pausing: bool,
    is_long_lived: bool,
    /// The stream is in the queue of the ready ones.
    pub is_ready: bool,
    stuck_sweeps: u32,
    quantum: Quantum,
    counted: StreamMemory,
}

#[derive(Clone, Copy, Default)]
struct StreamMemory {
    bytes: usize,
    unsent_bytes: usize,
    reserved_bytes: usize,
}

impl StreamMemory {
    fn replace(&mut self, old: StreamMemory, new: StreamMemory) {
        self.bytes = self.bytes + new.bytes - old.bytes;
        self.unsent_bytes = self.unsent_bytes + new.unsent_bytes - old.unsent_bytes;
        self.reserved_bytes = self.reserved_bytes + new.reserved_bytes - old.reserved_bytes;
    }
}

impl Stream {
    /// Returns the number of sweeps for which the client has neither continued its request, nor read its pending output.
    /// A throttled client can't continue its request, and its window updates may lie unread.
    pub fn count_stalled(&mut self, has_backpressure: bool, context: &RequestContext<'_>) -> u32 {
        let owes_input = self.responder.owes_input();
        let owes_reading =
            !self.responder.output().is_empty() && (has_backpressure || !self.responder.has_output_stream());
        let is_stuck = (owes_input || owes_reading) && !context.is_throttled();
        self.stuck_sweeps = if is_stuck { self.stuck_sweeps + 1 } else { 0 };
        self.stuck_sweeps
    }

    fn recount(&mut self, totals: &mut [StreamMemory; 2]) {
        let held = match &mut self.responder {
            Responder::Grpc(stream) => StreamMemory {
                bytes: STREAM_OVERHEAD_BYTES + stream.call.held_bytes() + stream.inbound.held_bytes(),
                unsent_bytes: stream.output().len(),
                reserved_bytes: stream.inbound.reserved_bytes(),
            },
            Responder::Plain(stream) => StreamMemory {
                bytes: STREAM_OVERHEAD_BYTES + stream.held_bytes(),
                unsent_bytes: stream.output().len().min(PLAIN_UNSENT_BYTES_MAX),
                reserved_bytes: stream.reserved_bytes(),
            },
        };
        totals[self.class as usize].replace(std::mem::replace(&mut self.counted, held), held);
    }

    /// Counts the memory after a change, and returns whether the stream must join the ready ones.
    fn after_change(&mut self, totals: &mut [StreamMemory; 2]) -> bool {
        self.recount(totals);
        let becomes_ready = !self.is_ready && !self.is_pausing && self.responder.is_ready();
        self.is_ready |= becomes_ready;
        becomes_ready
    }
}

impl OpenStreams {
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub fn has_long_lived(&self) -> bool {
        self.long_lived > 0
    }

    pub fn has_short_lived(&self) -> bool {
        self.all.len() > self.long_lived
    }

    pub fn held_bytes(&self) -> usize {
        self.totals.iter().map(|total| total.bytes).sum::<usize>() + self.canceled.len() * STREAM_OVERHEAD_BYTES
    }

    /// For each [`TrafficClass`], whether the client reads too little for further answers.
    pub fn backpressure(&self, port: &PortState) -> [bool; 2] {
        let [bulk, interactive] = &self.totals;
        let bulk_bytes_max = if has_memory(port) { GRPC_CONNECTION_BYTES_MAX } else { SCARCE_UNSENT_BYTES_MAX };
        [bulk.unsent_bytes >= bulk_bytes_max, interactive.unsent_bytes >= GRPC_CONNECTION_BYTES_MAX]
    }

    /// A plain request turns out to be a watch only when it is routed.
    pub fn mark_long_lived(&mut self, id: StreamId) {
        if self.all.get_mut(id).is_some_and(|stream| !std::mem::replace(&mut stream.is_long_lived, true)) {
            self.long_lived += 1;
        }
    }

    pub fn has_gone_away(&self) -> bool {
        self.has_gone_away
    }

    /// Runs no further stream. The library opens streams until its GOAWAY has left, but the client will repeat those.
    pub fn go_away(&mut self) {
        self.has_gone_away = true;
    }

    /// Whether streams wait for the end of a round that is over.
    pub fn needs_new_round(&self, http2: &Connection) -> bool {
        self.round.has_yielded_streams() && (self.round.is_complete() || (http2.has_window() && !http2.wants_to_send()))
    }

    pub fn begin_round(&mut self, http2: &mut Connection) {
        for id in self.round.end() {
            if let Some(stream) = self.all.get_mut(id) {
                stream.quantum = Quantum::default();
                http2.resume(id);
            }
        }
    }

    pub fn unsent_bytes(&self) -> usize {
        self.totals.iter().map(|total| total.unsent_bytes).sum()
    }

    pub fn reserved_bytes(&self) -> usize {
        self.totals.iter().map(|total| total.reserved_bytes).sum()
    }

    /// The stream is about to run. It keeps its place only by another call of [`OpenStreams::await_room`].
    pub fn offer_room(&mut self, id: StreamId) -> UploadRoom {
        self.first_awaiting_room.take_if(|first| *first == id);
        UploadRoom::new(self.reserved_bytes(), self.first_awaiting_room.filter(|first| *first < id))
    }

    pub fn await_room(&mut self, id: StreamId) {
        self.first_awaiting_room = Some(self.first_awaiting_room.map_or(id, |first| first.min(id)));
    }

    pub fn ready_count(&self) -> usize {
        self.ready.len()
    }

    pub fn make_ready(&mut self, id: StreamId) {
        if self.all.get_mut(id).is_some_and(|stream| !std::mem::replace(&mut stream.is_ready, true)) {
            self.ready.push_back(id);
        }
    }

    /// The caller clears [`Stream::is_ready`]. The stream may be closed.
    pub fn next_ready(&mut self) -> Option<StreamId> {
        self.ready.pop_front()
    }

    /// Changes a stream, if it is open. It becomes ready if its call can go on.
    pub fn change<T>(&mut self, id: StreamId, change: impl FnOnce(&mut Stream) -> T) -> Option<T> {
        let stream = self.all.get_mut(id)?;
        let result = change(stream);
        if stream.after_change(&mut self.totals) {
            self.ready.push_back(id);
        }
        Some(result)
    }

    pub fn change_all(&mut self, mut change: impl FnMut(StreamId, &mut Stream)) {
        for (id, stream) in self.all.iter_mut() {
            change(id, stream);
            if stream.after_change(&mut self.totals) {
                self.ready.push_back(id);
            }
        }
    }

    pub fn close_all(&mut self) {
        while let Some(id) = self.all.first_id() {
            self.on_close(id);
        }
    }

    fn on_input(&mut self, id: StreamId, note: impl FnOnce(&mut Responder)) {
        let Some(stream) = self.all.get_mut(id) else { return };
        note(&mut stream.responder);
        stream.recount(&mut self.totals);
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
        if self.has_gone_away {
            return;
        }
        let responder = self.head.open(id);
        let stream = Box::new(Stream {
            class: responder.class(),
            is_long_lived: responder.is_long_lived(),
            responder,
            is_pausing: false,
            is_ready: true,
            stuck_sweeps: 0,
            quantum: Quantum::default(),
            counted: StreamMemory::default(),
        });
        self.long_lived += usize::from(stream.is_long_lived);
        self.round.on_open(id);
        self.all.insert(id, stream);
        self.ready.push_back(id);
    }

    fn on_data(&mut self, id: StreamId, data: &[u8]) {
        self.on_input(id, |responder| responder.on_data(data));
    }

    fn on_input_end(&mut self, id: StreamId) {
        self.on_input(id, Responder::on_input_end);
    }

    fn on_close(&mut self, id: StreamId) {
        let Some(mut stream) = self.all.remove(id) else { return };
        self.totals[stream.class as usize].replace(stream.counted, StreamMemory::default());
        self.first_awaiting_room.take_if(|first| *first == id);
        self.long_lived -= usize::from(stream.is_long_lived);
        if stream.responder.is_running() {
            *stream.responder.output() = BytesMut::new();
            self.canceled.push((id, stream.responder));
        }
    }

    fn send_body(
        &mut self,
        id: StreamId,
        take: &mut dyn FnMut(&mut BytesMut),
        end: &mut dyn FnMut(HeaderBlock<'_>),
    ) -> bool {
        let Some(stream) = self.all.get_mut(id) else { return false };
        stream.stuck_sweeps = 0;
        if !self.round.admit(id, &mut stream.quantum) {
            return true;
        }
        let output = stream.responder.output();
        let unsent_bytes = output.len();
        take(output);
        stream.quantum.spend(unsent_bytes - output.len());
        if output.is_empty() {
            // A quiet stream holds no buffer.
            *output = BytesMut::new();
            stream.responder.on_output_sent(end);
        }
        if stream.after_change(&mut self.totals) {
            self.ready.push_back(id);
        }
        true
    }
}
