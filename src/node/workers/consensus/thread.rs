//! The loop of the consensus thread. It owns the channels and reads the clock; the simulator runs [`Consensus`] without it.

use raftkv_threads::{Gone, Inbox, TimeSlice};

use super::{AfterTurn, Consensus, ConsensusEvent};
use crate::end::ShutdownHandle;
use crate::event_sink::Channels;

/// The thread's struct with its channels.
pub struct ConsensusLoop {
    pub consensus: Consensus,
    pub inbox: Inbox<ConsensusEvent>,
    pub outbox: Channels,
    pub shutdown: ShutdownHandle,
}

impl ConsensusLoop {
    pub fn run(mut self) {
        let mut time_slice = TimeSlice::default();
        loop {
            time_slice.update();
            if self.wait().is_err() {
                return; // all senders are gone, because the node is being dropped
            }
            match self.consensus.turn(raftkv_clock::now, self.inbox.drain(), &mut self.outbox) {
                AfterTurn::Another => {}
                AfterTurn::Abandoned => return,
                AfterTurn::End(end) => return self.shutdown.end(end),
            }
        }
    }

    fn wait(&mut self) -> Result<(), Gone> {
        let Some(wake_at) = self.consensus.sleeps_until() else { return Ok(()) };
        // After a follower has deferred entries, the leader's next append arrives only after an fsync. That is too long to spin for.
        if !self.consensus.effects.raft.committed.is_empty() {
            self.inbox.skip_spin();
        }
        self.inbox.wait(self.consensus.woken_by(), Some(wake_at))
    }
}
