//! The backpressure on peers, which keeps their messages from filling the inbox of consensus.
//!
//! *Credit* is a budget in bytes for the peers' messages that wait for consensus. The first event loop takes credit for
//! each message that it passes to consensus. Consensus gives the credit back when it handles the message. The loop
//! stops reading from all peers when the taken credit reaches [`crate::NetLimits::peer_credit_bytes_max`].

use std::time::Instant;

use raftkv_interthread::events::{ConnectionId, PeerCredit};

use crate::connections::ConnectionTable;
use crate::limits::PEER_CREDIT_RETRY;

pub struct InboundCredit {
    credit: PeerCredit,
    bytes_max: usize,
    /// The connections that wait for credit before the loop reads from them again. Each is listed once, and may have
    /// ended meanwhile.
    waiting: Vec<ConnectionId>,
    /// The bytes of the messages that the loop has passed to consensus in its latest turn (one pass through the loop).
    turn_bytes: usize,
}

impl InboundCredit {
    pub fn new(credit: PeerCredit, bytes_max: usize) -> InboundCredit {
        InboundCredit { credit, bytes_max, waiting: Vec::new(), turn_bytes: 0 }
    }

    pub fn begin_turn(&mut self) {
        self.turn_bytes = 0;
    }

    pub fn turn_bytes(&self) -> usize {
        self.turn_bytes
    }

    /// Takes credit for a peer's message. Consensus gives the credit back.
    pub fn take(&mut self, bytes: usize) {
        self.turn_bytes += bytes;
        self.credit.take(bytes);
    }

    fn is_used_up(&self) -> bool {
        self.credit.taken_bytes() >= self.bytes_max
    }

    /// Returns true if the credit is used up. The loop must then stop reading from this peer, and the connection waits
    /// for [`InboundCredit::resume_waiting`].
    pub fn must_wait(&mut self, id: ConnectionId) -> bool {
        let must_wait = self.is_used_up();
        if must_wait && !self.is_waiting(id) {
            self.waiting.push(id);
        }
        must_wait
    }

    pub fn is_waiting(&self, id: ConnectionId) -> bool {
        self.waiting.contains(&id)
    }

    #[inline]
    pub fn resume_waiting(&mut self, table: &mut ConnectionTable) {
        if !self.waiting.is_empty() && !self.is_used_up() {
            self.waiting.drain(..).for_each(|id| table.make_ready(id));
        }
    }

    /// The time at which the loop must check the credit again, if a connection waits for it. No event reports that
    /// consensus has given credit back.
    #[inline]
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        (!self.waiting.is_empty()).then(|| now + PEER_CREDIT_RETRY)
    }
}

#[cfg(any(test, feature = "mutants"))]
impl InboundCredit {
    pub(super) fn check_invariants(&self, table: &ConnectionTable) {
        use crate::connections::connection::ConnectionRole;

        for (position, id) in self.waiting.iter().enumerate() {
            assert!(!self.waiting[..position].contains(id), "{id:?} waits twice for credit");
            let role = table.get(*id).map(|connection| &connection.role);
            assert!(
                matches!(role, None | Some(ConnectionRole::Peer(_) | ConnectionRole::Lingering { .. })),
                "{id:?} waits for credit in the role {role:?}"
            );
        }
        let has_retry = self.deadline(table.now()).is_some();
        assert_eq!(has_retry, !self.waiting.is_empty(), "the retry disagrees with the waiting {:?}", self.waiting);
    }
}
