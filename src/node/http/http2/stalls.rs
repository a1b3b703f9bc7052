//! Decides when the connection resets a stream whose client has stopped. Time is counted in the connection's *sweeps*. Pure.
//!
//! | the client | is reset after | or, while others wait for the stream's memory, after |
//! |---|---|---|
//! | does not finish its request | [`HTTP_DEADLINE`] | the event loop's deadline for a sender (`net/clients/eviction.rs`), if its upload is admitted |
//! | does not read an answer | [`HTTP_DEADLINE`] | the port's deadline for a reader |
//! | does not read its events | [`HTTP_DEADLINE`], and only if it holds up other calls of its connection | its deadline for a watcher |
//!
//! Earlier pauses of a slow reader extend the last two deadlines ([`raftkv_net::ReadSilence`]).

use raftkv_base::lowered;
use raftkv_http2::StreamId;
use raftkv_interthread::memory_shares::SMALL_REPLY_BYTES;
use raftkv_net::StalledClient;
use raftkv_net::limits::JAM_DEADLINE;

use super::streams::Stream;
use crate::limits::HTTP_DEADLINE;
use crate::port::SWEEP_INTERVAL;

/// The state of a connection and of its port at a sweep.
pub struct SweepFacts {
    /// See [`super::streams::OpenStreams::backpressure`].
    pub backpressure: [bool; 2],
    /// The node does not read from the client. So the client can't send, and its window updates may be unread.
    pub is_throttled: bool,
    pub awaiting_increment: Option<StreamId>,
    /// The client reads, and the connection's streams merely wait for their turn to send.
    pub is_taking_turns: bool,
    /// Answers wait for the port's memory.
    pub needs_answer_memory: bool,
    /// The kind of client that a stream of events counts as.
    pub watcher: StalledClient,
}

impl Stream {
    /// Counts a sweep, and returns whether the stream must be reset now.
    pub fn has_stalled(&mut self, id: StreamId, facts: &SweepFacts) -> bool {
        let awaits_admission = self.is_pausing && !self.upload.exists();
        let owes_input = self.responder.owes_input() && !awaits_admission && facts.awaiting_increment != Some(id);
        let may_stay_unread = self.responder.has_output_stream() && !facts.backpressure[self.class as usize];
        let owes_reading = self.counted.unsent_bytes > 0 && !may_stay_unread;
        let has_large_output = self.counted.unsent_bytes > 0
            && self.counted.reply_bytes + self.shared_output.len() > lowered!(SMALL_REPLY_BYTES);
        self.owing_sweeps = if (owes_input || owes_reading) && !facts.is_throttled { self.owing_sweeps + 1 } else { 0 };
        if has_large_output && !facts.is_taking_turns && !facts.is_throttled {
            self.read_silence.sweeps += 1;
        } else {
            self.read_silence.on_progress();
        }
        let reader = if self.is_long_lived { facts.watcher } else { StalledClient::Reader };
        SWEEP_INTERVAL * self.owing_sweeps == HTTP_DEADLINE
            || (facts.needs_answer_memory && self.read_silence.is_stall(reader, JAM_DEADLINE, SWEEP_INTERVAL))
    }
}
