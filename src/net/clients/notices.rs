//! Delivers messages and the changes of keys to the subscribers of Redis's channels. Each loop of clients gets all notices, and serves
//! its own subscribers.
//!
//! No subscriber misses a notice in silence. If it reads too slowly, loses its right, or if the node has missed notices, its connection
//! ends. Redis's clients then connect and subscribe again.

use std::collections::VecDeque;
use std::sync::Arc;

use raftkv_api::CloseReason;
use raftkv_api::access::Need;
use raftkv_base::limits::{SMALL_CLIENT_BYTES, TURN_READ_COST_BYTES};
use raftkv_redis::{Delivery, Notice};
use raftkv_shared::events::{ConnectionId, LoopId};

use crate::Net;
use crate::event_loop::connection::ConnectionRole;
use crate::limits::Memory;

/// The notices that wait because the publishers are faster than this thread.
const WAITING_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The unread output of one subscriber.
const UNREAD_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The comparison of a byte with a pattern takes as long as the copy of this many bytes.
const MATCHED_BYTE_COST: usize = 8;
/// The same for a look at a subscriber of another loop.
const SKIPPED_SUBSCRIBER_COST_BYTES: usize = 8;

#[derive(Debug, Default)]
pub struct Notices {
    waiting: VecDeque<Notice>,
    bytes: usize,
}

impl Notices {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub fn add(&mut self, mut notices: Vec<Notice>) {
        if self.bytes > WAITING_BYTES_MAX {
            *self = Notices::default();
            notices = vec![Notice::Gap];
        }
        self.bytes += notices.iter().map(Notice::held_bytes).sum::<usize>();
        self.waiting.extend(notices);
    }

    fn take(&mut self) -> Option<Notice> {
        self.waiting.pop_front().inspect(|notice| self.bytes -= notice.held_bytes())
    }
}

/// Names a connection in the table of channels, which all loops share.
///
/// ```text
/// | 32 bits: the generation | 8 bits: the loop | 24 bits: the slot |
/// ```
pub fn subscriber_number(loop_id: LoopId, connection: ConnectionId) -> u64 {
    assert!(connection.slot < 1 << 24, "descriptors and budgets allow far fewer connections");
    u64::from(connection.generation) << 32 | u64::from(loop_id.0) << 24 | u64::from(connection.slot)
}

/// `None`: the subscriber belongs to another loop.
fn connection_of(number: u64, loop_id: LoopId) -> Option<ConnectionId> {
    let connection = ConnectionId { slot: number as u32 & 0xff_ffff, generation: (number >> 32) as u32 };
    (LoopId((number >> 24) as u8) == loop_id).then_some(connection)
}

impl Net {
    #[inline]
    pub(crate) fn deliver_notices(&mut self) {
        if !self.notices.is_empty() {
            self.deliver_some_notices();
        }
    }

    fn deliver_some_notices(&mut self) {
        let (served, mut work_bytes) = (Arc::clone(&self.served), 0);
        while work_bytes < self.limits.turn_client_bytes_max
            && let Some(notice) = self.notices.take()
        {
            let (channels, mut lost) = (served.redis.channels(), Vec::new());
            if let Notice::Message { channel: name, .. } | Notice::Key { key: name, .. } = &notice {
                work_bytes += TURN_READ_COST_BYTES + MATCHED_BYTE_COST * channels.work_bytes(name);
            }
            channels.deliver(&notice, &mut |number, delivery| {
                if let Some(id) = connection_of(number, self.id) {
                    work_bytes += TURN_READ_COST_BYTES + delivery.message.len();
                    lost.extend(self.push(id, &notice, delivery).err().map(|reason| (id, reason)));
                } else {
                    work_bytes += SKIPPED_SUBSCRIBER_COST_BYTES;
                }
            });
            let missing = channels.lost_by(&notice).into_iter().filter_map(|number| connection_of(number, self.id));
            lost.extend(missing.map(|id| (id, CloseReason::MessagesLost)));
            // A closed connection ends its subscriptions, which needs the lock.
            drop(channels);
            lost.into_iter().for_each(|(id, reason)| self.end_subscriber(id, reason));
        }
    }

    /// After an error, the connection must end.
    fn push(&mut self, id: ConnectionId, notice: &Notice, delivery: &Delivery<'_>) -> Result<(), CloseReason> {
        let Some(ConnectionRole::Client(conversation)) =
            self.connections.get_mut(id).map(|connection| &mut connection.role)
        else {
            return Ok(());
        };
        if let Notice::Message { channel: key, .. } | Notice::Key { key, .. } = notice
            && self.served.access_changes() > 0
            && self.served.enforce(conversation.caller(), &Need::get(key)).is_err()
        {
            let is_kept = delivery.is_filtered() && !self.served.access().is_stranger(conversation.caller());
            return if is_kept { Ok(()) } else { Err(CloseReason::MessagesLost) };
        }
        let bytes_max = if self.admission.memory() == Memory::Short { SMALL_CLIENT_BYTES } else { UNREAD_BYTES_MAX };
        if conversation.requests().pending_bytes() + delivery.message.len() > bytes_max {
            return Err(CloseReason::TooMuchUnread);
        }
        conversation.push(delivery);
        self.account(id);
        self.touch(id);
        Ok(())
    }
}
