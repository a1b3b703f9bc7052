//! Decides when the connection resets a stream whose client has stopped. Time is counted in the connection's *sweeps*. Pure.
//!
//! | the client | is reset after | or, while others wait for the stream's memory, after |
//! |---|---|---|
//! | does not finish its request | [`HTTP_DEADLINE`] | the event loop's deadline for a sender (`net/clients/eviction.rs`) |
//! | does not read an answer | [`HTTP_DEADLINE`] | the port's deadline for a reader |
//! | does not read its events | [`HTTP_DEADLINE`], and only if it holds up other calls of its connection | its deadline for a watcher |
//!
//! Earlier pauses of a slow reader extend the last two deadlines ([`ReadSilence`]).

use raftkv_net::limits::JAM_DEADLINE;
use raftkv_net::{ReadSilence, StalledClient};

use crate::limits::HTTP_DEADLINE;
use crate::port::SWEEP_INTERVAL;

/// The state of one stream at a sweep. The client owes nothing while the node itself holds it back.
#[derive(Default)]
pub struct StreamDebt {
    /// The client must send or read.
    pub is_owing: bool,
    /// The stream holds much memory that only the client's reading can free.
    pub has_unread_output: bool,
}

#[derive(Default)]
pub struct StallTimer {
    owing_sweeps: u32,
    read_silence: ReadSilence,
}

impl StallTimer {
    #[inline]
    pub fn on_output_taken(&mut self) {
        self.owing_sweeps = 0;
        self.read_silence.on_progress();
    }

    pub fn count_sweep(&mut self, debt: StreamDebt) {
        self.owing_sweeps = if debt.is_owing { self.owing_sweeps + 1 } else { 0 };
        if debt.has_unread_output {
            self.read_silence.on_silence();
        } else {
            self.read_silence.on_progress();
        }
    }

    /// Whether the deadline has passed with the last sweep.
    pub fn has_expired(&self) -> bool {
        SWEEP_INTERVAL * self.owing_sweeps == HTTP_DEADLINE
    }

    pub fn has_stopped_reading(&self, reader: StalledClient) -> bool {
        self.read_silence.is_stall(reader, JAM_DEADLINE, SWEEP_INTERVAL)
    }
}
