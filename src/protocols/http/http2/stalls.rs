//! Decides when the connection resets a stream whose client has stopped. Time is counted in the connection's *sweeps*. Pure.
//!
//! | the client | is reset after | or, while others wait for the stream's memory, after |
//! |---|---|---|
//! | does not finish its request | [`HTTP_DEADLINE`] | the port's deadline for a sender |
//! | does not read an answer | [`HTTP_DEADLINE`] | its deadline for a reader |
//! | does not read its events | [`HTTP_DEADLINE`], and only if it holds up other calls of its connection | its deadline for a watcher |

use std::time::Duration;

use raftkv_net::StalledClient;
use raftkv_net::limits::JAM_DEADLINE;

use crate::limits::HTTP_DEADLINE;
use crate::port::SWEEP_INTERVAL;

/// The state of one stream at a sweep.
pub struct StreamDebt {
    /// The client must send or read. It owes nothing while the node itself holds it back.
    pub is_owing: bool,
    /// The stream holds much memory that others wait for, and only its client can free it.
    pub blocks_others: bool,
    pub client: StalledClient,
}

#[derive(Default)]
pub struct StallTimer {
    owing_sweeps: u32,
    blocking_sweeps: u32,
}

fn sweeps_in(time: Duration) -> u32 {
    time.div_duration_f32(SWEEP_INTERVAL) as u32
}

impl StallTimer {
    #[inline]
    pub fn on_output_taken(&mut self) {
        *self = StallTimer::default();
    }

    /// Counts a sweep. Returns true at the sweep at which the stream must be reset.
    pub fn has_expired(&mut self, debt: &StreamDebt) -> bool {
        self.owing_sweeps = if debt.is_owing { self.owing_sweeps + 1 } else { 0 };
        self.blocking_sweeps = if debt.blocks_others { self.blocking_sweeps + 1 } else { 0 };
        let deadline = debt.client.deadline(JAM_DEADLINE);
        // The first sweep may come right after the last progress.
        self.owing_sweeps == sweeps_in(HTTP_DEADLINE) || self.blocking_sweeps == sweeps_in(deadline) + 1
    }
}
