//! Asks a running node to stop, from any thread.

use std::fmt;
use std::sync::Arc;

use raftkv_net::{LoopMessage, Mailboxes};
use raftkv_threads::InboxSender;
use raftkv_workers::consensus::ConsensusEvent;

/// Asks a running node to stop. Any thread may use it, any number of times.
#[derive(Clone)]
pub struct Stopper {
    pub(super) entrance: InboxSender<ConsensusEvent>,
    pub(super) mailboxes: Arc<Mailboxes>,
}

impl Stopper {
    pub fn stop(&self) {
        match self.mailboxes.http.get() {
            Some(http) => http.iter().for_each(|mailbox| _ = mailbox.send(LoopMessage::Drain)),
            None => _ = self.entrance.send(ConsensusEvent::Stop),
        }
    }
}

impl fmt::Debug for Stopper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stopper").finish_non_exhaustive()
    }
}
