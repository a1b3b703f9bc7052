//! Makes the streams of a connection send in round-robin order. Runs on an event loop of the HTTP port. Pure.
//!
//! libnghttp2 always serves the oldest stream that has output, so one large download would block all younger streams.
//! Here, each stream may send one *quantum* of bytes in each *round*. It then *yields*: it tells the library that it
//! has no output until the round ends. A round ends when no other stream can send. It also ends when the library
//! reaches a stream that was opened after the round's first yield, or else a steady flow of new streams would keep the
//! round open for ever.
//!
//! The library's own "incremental" priority is no alternative, because it puts each new stream first. On a saturated
//! link, short calls would then starve a watch.

use raftkv_base::lowered;
use raftkv_http2::StreamId;

const QUANTUM_BYTES: usize = 32 * 1024;

#[derive(Default)]
pub struct Round {
    /// Lists each stream with [`Quantum::has_yielded`] once. A listed stream may have closed meanwhile.
    yielded: Vec<StreamId>,
    newest_stream: StreamId,
    /// The newest stream at the time of the round's first yield. Later streams belong to the next round.
    last_member: StreamId,
    is_complete: bool,
}

/// How much one stream has sent in the current round.
#[derive(Default)]
pub struct Quantum {
    sent_bytes: usize,
    has_yielded: bool,
}

impl Quantum {
    pub fn spend(&mut self, bytes: usize) {
        self.sent_bytes += bytes;
    }
}

impl Round {
    pub fn on_open(&mut self, id: StreamId) {
        self.newest_stream = id;
    }

    /// Returns whether the stream may send a frame. If not, the stream has yielded until [`Round::end`].
    pub fn admit(&mut self, id: StreamId, quantum: &mut Quantum) -> bool {
        self.is_complete |= id > self.last_member;
        if quantum.sent_bytes < lowered!("stream_quantum_bytes", QUANTUM_BYTES) {
            return true;
        }
        if self.yielded.is_empty() {
            self.last_member = self.newest_stream;
            self.is_complete = false;
        }
        if !std::mem::replace(&mut quantum.has_yielded, true) {
            self.yielded.push(id);
        }
        false
    }

    pub fn has_yielded_streams(&self) -> bool {
        !self.yielded.is_empty()
    }

    /// Whether the library has offered each stream of the round its quantum.
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Ends the round. Returns the streams that have yielded, and so need a new quantum.
    pub fn end(&mut self) -> Vec<StreamId> {
        std::mem::take(&mut self.yielded)
    }
}

#[cfg(feature = "mutants")]
impl Round {
    pub fn check_invariants<T>(&self, streams: &super::table::StreamTable<T>, quantum_of: impl Fn(&T) -> &Quantum) {
        let newest = self.newest_stream;
        assert!(self.last_member <= newest, "the round ends with stream {}, after {newest}", self.last_member);
        streams.check_list("yielded", &self.yielded, |stream| quantum_of(stream).has_yielded);
        let quantum_bytes = lowered!("stream_quantum_bytes", QUANTUM_BYTES);
        for (id, stream) in streams.iter() {
            let Quantum { sent_bytes, has_yielded } = *quantum_of(stream);
            assert!(id <= newest, "the round knows only the streams up to {newest}, and {id} is open");
            assert!(!has_yielded || sent_bytes >= quantum_bytes, "stream {id} has yielded after {sent_bytes} bytes");
        }
    }
}
