//! The open streams of one connection: which of them are ready to run, and how much memory they hold. Runs on an event
//! loop of the HTTP port.
//!
//! libnghttp2 calls this code through the trait [`Streams`] while it receives or sends. These callbacks only note
//! events, and mark the stream as ready. The connection runs the ready streams afterwards.

use std::collections::VecDeque;

use bytes::BytesMut;
use raftkv_base::lowered;
use raftkv_http2::{Connection, HeaderBlock, StreamId, Streams};
use raftkv_net::{OutputPool, PortState, ReadSilence, ReplyKind, SharedOutput};

use super::DATA_FRAME_BYTES_MAX;
use super::head::RequestHead;
use super::responder::{Responder, TrafficClass};
use super::round_robin::{Quantum, Round};
use super::table::StreamTable;
use super::uploads::{AdmittedUpload, Uploads};
use crate::limits::GRPC_CONNECTION_BYTES_MAX;

/// The estimated memory of a stream in the library and in the table here.
const STREAM_OVERHEAD_BYTES: usize = 768;
/// The answer to a plain request is encoded all at once, and can be very large. For the backpressure, it counts as at
/// most this much unsent output. Otherwise a single answer would hold up all others.
const PLAIN_UNSENT_BYTES_MAX: usize = GRPC_CONNECTION_BYTES_MAX / 4;
/// While the port is short of memory, the backpressure on bulk reads already begins at this much unsent output.
const SCARCE_UNSENT_BYTES_MAX: usize = 512 * 1024;

#[derive(Default)]
pub struct OpenStreams {
    all: StreamTable<Box<Stream>>,
    /// Collects the headers of the stream that the client is opening.
    pub head: RequestHead,
    /// A ready stream may have closed meanwhile. The code that takes a stream from here clears its [`Stream::is_ready`].
    pub ready: VecDeque<StreamId>,
    /// The calls that were still running when their streams closed. The connection must cancel them.
    pub canceled: Vec<(StreamId, Responder)>,
    /// The sums of [`Stream::counted`], for each [`TrafficClass`].
    totals: [StreamMemory; 2],
    /// The number of streams that may stay open for ever, such as watches.
    long_lived: usize,
    pub uploads: Uploads,
    round: Round,
    /// All streams that open from now on are ignored. The library keeps opening streams until its GOAWAY is sent, but the
    /// client will repeat those requests at another node. Running them here too would apply their writes twice.
    pub has_gone_away: bool,
    /// A stream has sent output since the last sweep.
    pub has_sent: bool,
}

pub struct Stream {
    pub responder: Responder,
    pub class: TrafficClass,
    /// The stream is in the connection's list of pausing streams.
    pub is_pausing: bool,
    pub is_long_lived: bool,
    /// The stream is in [`OpenStreams::ready`].
    pub is_ready: bool,
    pub upload: AdmittedUpload,
    /// See `stalls.rs`.
    pub owing_sweeps: u32,
    pub read_silence: ReadSilence,
    /// The output that comes before the bytes in the responder's buffer. That buffer is not empty while this output waits.
    pub shared_output: SharedOutput,
    /// The bytes that were sent from the responder's buffer. They take memory until that buffer is empty.
    sent_bytes: usize,
    quantum: Quantum,
    /// The memory that this stream has added to the totals. It equals [`Stream::memory`], except that a new stream counts nothing
    /// until its first input or run.
    pub counted: StreamMemory,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamMemory {
    bytes: usize,
    /// The part of `bytes` for the answer.
    pub reply_bytes: usize,
    pub unsent_bytes: usize,
    /// The memory of an incomplete request, beyond its reservation.
    pub unreserved_bytes: usize,
}

impl StreamMemory {
    #[inline(always)]
    fn replace(&mut self, old: StreamMemory, new: StreamMemory) {
        self.bytes = self.bytes + new.bytes - old.bytes;
        self.reply_bytes = self.reply_bytes + new.reply_bytes - old.reply_bytes;
        self.unsent_bytes = self.unsent_bytes + new.unsent_bytes - old.unsent_bytes;
        self.unreserved_bytes = self.unreserved_bytes + new.unreserved_bytes - old.unreserved_bytes;
    }
}

impl Stream {
    pub fn share_output(&mut self, pool: &OutputPool) {
        if self.sent_bytes + self.responder.output().len() > DATA_FRAME_BYTES_MAX {
            self.shared_output.take_from(self.responder.output(), pool);
            self.sent_bytes = 0;
        }
    }

    /// Lets `take` remove the bytes for one frame from the output. Returns their number.
    #[inline]
    fn send_frame(&mut self, take: &mut dyn FnMut(&mut BytesMut)) -> usize {
        let mut take_from = |output: &mut BytesMut| {
            let unsent_bytes = output.len();
            take(output);
            unsent_bytes - output.len()
        };
        if !self.shared_output.is_empty() {
            let bytes = take_from(&mut self.shared_output.copy_front(DATA_FRAME_BYTES_MAX));
            self.shared_output.advance(bytes);
            return bytes;
        }
        let bytes = take_from(self.responder.output());
        self.sent_bytes += bytes;
        bytes
    }

    #[inline(always)]
    fn memory(&self) -> StreamMemory {
        let own_bytes = STREAM_OVERHEAD_BYTES + self.sent_bytes;
        let mut held = match &self.responder {
            Responder::Grpc(stream) => StreamMemory {
                bytes: own_bytes + stream.call.held_bytes() + stream.inbound.held_bytes(),
                reply_bytes: self.sent_bytes + stream.call.reply_bytes(),
                unsent_bytes: self.shared_output.len() + stream.call.output_bytes(),
                unreserved_bytes: stream.inbound.incomplete_bytes(),
            },
            Responder::Plain(stream) => StreamMemory {
                bytes: own_bytes + stream.held_bytes(),
                reply_bytes: self.sent_bytes + stream.reply_bytes(),
                unsent_bytes: (self.shared_output.len() + stream.output_bytes()).min(PLAIN_UNSENT_BYTES_MAX),
                unreserved_bytes: stream.incomplete_bytes(),
            },
        };
        if self.upload.reserved_bytes > 0 {
            let request_bytes = held.bytes - own_bytes;
            held.bytes += self.upload.reserved_bytes.saturating_sub(request_bytes);
            held.unreserved_bytes = request_bytes.saturating_sub(self.upload.reserved_bytes);
        }
        held
    }

    fn recount(&mut self, totals: &mut [StreamMemory; 2]) {
        let held = self.memory();
        totals[self.class as usize].replace(std::mem::replace(&mut self.counted, held), held);
    }

    fn make_ready(&mut self, id: StreamId, ready: &mut VecDeque<StreamId>) {
        if !std::mem::replace(&mut self.is_ready, true) {
            ready.push_back(id);
        }
    }

    /// Counts the stream's memory again, and queues the stream if it has become ready.
    #[inline(always)]
    fn after_change(&mut self, id: StreamId, totals: &mut [StreamMemory; 2], ready: &mut VecDeque<StreamId>) {
        self.recount(totals);
        if !self.is_ready && !self.is_pausing && self.shared_output.is_empty() && self.responder.is_ready() {
            self.make_ready(id, ready);
        }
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

    /// Whether a call of Lock or Campaign is running. It visits all streams.
    pub fn has_contender(&self) -> bool {
        self.all.values().any(|stream| stream.responder.is_contending())
    }

    /// The memory of all streams.
    #[inline(always)]
    pub fn total(&self) -> StreamMemory {
        let [mut total, interactive] = self.totals;
        total.replace(StreamMemory::default(), interactive);
        total
    }

    pub fn held_bytes(&self) -> usize {
        self.total().bytes + self.canceled.len() * STREAM_OVERHEAD_BYTES
    }

    /// For each [`TrafficClass`], whether the connection has so much unsent output that further answers must wait.
    pub fn backpressure(&self, port: &PortState) -> [bool; 2] {
        let [bulk, interactive] = &self.totals;
        let bulk_bytes_max = if port.memory.has_memory_for(ReplyKind::Read) {
            lowered!(GRPC_CONNECTION_BYTES_MAX)
        } else {
            lowered!(SCARCE_UNSENT_BYTES_MAX)
        };
        [bulk.unsent_bytes >= bulk_bytes_max, interactive.unsent_bytes >= lowered!(GRPC_CONNECTION_BYTES_MAX)]
    }

    /// Counts a stream as long-lived after it was opened. A plain request turns out to be a watch only when it is
    /// routed.
    pub fn mark_long_lived(&mut self, id: StreamId) {
        if self.all.get_mut(id).is_some_and(|stream| !std::mem::replace(&mut stream.is_long_lived, true)) {
            self.long_lived += 1;
        }
    }

    /// Whether streams have yielded, and the round is over: every stream has had its quantum, or no other stream has
    /// output.
    pub fn needs_new_round(&self, http2: &Connection) -> bool {
        self.round.has_yielded_streams() && (self.round.is_complete() || (http2.has_window() && !http2.wants_to_send()))
    }

    /// Gives each stream that has yielded a new quantum.
    pub fn begin_round(&mut self, http2: &mut Connection) {
        for id in self.round.end() {
            if let Some(stream) = self.all.get_mut(id) {
                stream.quantum = Quantum::default();
                http2.resume(id);
            }
        }
    }

    pub fn make_ready(&mut self, id: StreamId) {
        if let Some(stream) = self.all.get_mut(id) {
            stream.make_ready(id, &mut self.ready);
        }
    }

    /// Calls `work` with the stream, if it is open. Afterwards it counts the stream's memory, and queues the stream if
    /// it is ready.
    pub fn with_stream<T>(&mut self, id: StreamId, work: impl FnOnce(&mut Stream) -> T) -> Option<T> {
        self.with_stream_and_uploads(id, |stream, _| work(stream))
    }

    pub fn with_stream_and_uploads<T>(
        &mut self,
        id: StreamId,
        work: impl FnOnce(&mut Stream, &mut Uploads) -> T,
    ) -> Option<T> {
        let stream = self.all.get_mut(id)?;
        let result = work(stream, &mut self.uploads);
        stream.after_change(id, &mut self.totals, &mut self.ready);
        Some(result)
    }

    pub fn with_each_stream(&mut self, mut work: impl FnMut(StreamId, &mut Stream)) {
        for (id, stream) in self.all.iter_mut() {
            work(id, stream);
            stream.after_change(id, &mut self.totals, &mut self.ready);
        }
    }

    pub fn close_all(&mut self) {
        while let Some(id) = self.all.first_id() {
            self.on_close(id);
        }
    }

    fn on_input(&mut self, id: StreamId, note: impl FnOnce(&mut Stream, &mut Uploads)) {
        let Some(stream) = self.all.get_mut(id) else { return };
        note(stream, &mut self.uploads);
        stream.recount(&mut self.totals);
        stream.make_ready(id, &mut self.ready);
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
            upload: AdmittedUpload::default(),
            owing_sweeps: 0,
            read_silence: ReadSilence::default(),
            shared_output: SharedOutput::default(),
            sent_bytes: 0,
            quantum: Quantum::default(),
            counted: StreamMemory::default(),
        });
        self.long_lived += usize::from(stream.is_long_lived);
        self.round.on_open(id);
        self.all.insert(id, stream);
        self.ready.push_back(id);
    }

    fn on_data(&mut self, id: StreamId, data: &[u8]) {
        self.on_input(id, |stream, uploads| {
            stream.responder.on_data(data, stream.upload.reserved_bytes);
            if stream.upload.exists() {
                uploads.on_data(id, &mut stream.upload, data.len());
            }
        });
    }

    fn on_input_end(&mut self, id: StreamId) {
        self.on_input(id, |stream, _| stream.responder.on_input_end());
    }

    /// A fall of the initial window narrows the windows of the open streams too.
    fn on_settings_acknowledged(&mut self) {
        for (id, stream) in self.all.iter_mut().filter(|(_, stream)| stream.responder.owes_input()) {
            stream.make_ready(id, &mut self.ready);
        }
    }

    fn on_close(&mut self, id: StreamId) {
        let Some(mut stream) = self.all.remove(id) else { return };
        self.totals[stream.class as usize].replace(stream.counted, StreamMemory::default());
        self.uploads.end(id, &mut stream.upload);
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
        stream.owing_sweeps = 0;
        stream.read_silence.on_progress();
        self.has_sent = true;
        if !self.round.admit(id, &mut stream.quantum) {
            return true;
        }
        let sent_bytes = stream.send_frame(take);
        stream.quantum.spend(sent_bytes);
        let output = stream.responder.output();
        if output.is_empty() {
            // Free the buffer, because a connection can have thousands of idle watches.
            *output = BytesMut::new();
            stream.sent_bytes = 0;
            stream.responder.on_output_sent(end);
        }
        stream.after_change(id, &mut self.totals, &mut self.ready);
        true
    }
}

#[cfg(feature = "mutants")]
impl Stream {
    /// Whether the stream will run again without a further event.
    pub fn is_scheduled(&self) -> bool {
        self.is_ready || self.is_pausing
    }

    fn check_invariants(&self, id: StreamId, site: &crate::Site) {
        let responder = &self.responder;
        responder.check_invariants(site);
        assert_eq!(self.class as usize, responder.class() as usize, "stream {id} has changed its class");
        assert!(self.is_long_lived || !responder.is_long_lived(), "stream {id} does not count as long-lived");
        let is_new = self.is_ready && self.counted == StreamMemory::default();
        if !is_new {
            assert_eq!(self.counted, self.memory(), "the memory of stream {id} differs from a recount");
        }
        assert!(self.counted.reply_bytes <= self.counted.bytes, "stream {id} counts {:?}", self.counted);
        if responder.output_bytes() == 0 {
            assert_eq!(self.sent_bytes, 0, "stream {id} counts the sent bytes of an empty buffer");
            assert_eq!(self.shared_output.len(), 0, "stream {id} would end before its shared output");
        }
        let has_work = responder.needs_run() || (responder.is_ready() && self.shared_output.is_empty());
        assert!(self.is_scheduled() || !has_work, "stream {id} has work, and is neither ready nor pausing");
    }
}

#[cfg(feature = "mutants")]
impl OpenStreams {
    pub fn check_invariants(&self, pausing: &[StreamId], site: &crate::Site) {
        self.all.check_invariants();
        self.all.check_list("ready", &self.ready, |stream| stream.is_ready);
        self.all.check_list("pausing", pausing, |stream| stream.is_pausing);
        self.head.check_invariants();
        self.uploads.check_invariants(&self.all);
        self.round.check_invariants(&self.all, |stream| &stream.quantum);
        let (mut totals, mut long_lived) = ([StreamMemory::default(); 2], 0);
        for (id, stream) in self.all.iter() {
            stream.check_invariants(id, site);
            totals[stream.class as usize].replace(StreamMemory::default(), stream.counted);
            long_lived += usize::from(stream.is_long_lived);
        }
        assert_eq!(self.totals, totals, "the memory of the streams differs from a recount");
        assert_eq!(self.long_lived, long_lived, "the long-lived streams differ from a recount");
        for (id, responder) in &self.canceled {
            assert!(responder.is_running() && self.all.get(*id).is_none(), "stream {id} is canceled by mistake");
            assert_eq!(responder.output_bytes(), 0, "the closed stream {id} keeps its output");
        }
    }
}
