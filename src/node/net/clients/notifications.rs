//! Delivers published messages and the changes of keys to the subscribers of Redis's channels.
//!
//! Consensus sends each notification to all event loops with clients. Each loop queues the notifications, and writes
//! them to its own subscribers. A work budget limits how much the loop writes in one turn.
//!
//! A subscriber never misses a notification silently: the loop ends its connection instead. This happens if the
//! subscriber reads too slowly, or loses its permission to read. It also happens if the node itself has missed
//! notifications. Redis's clients then connect and subscribe again.

use std::collections::VecDeque;

use raftkv_api::CloseReason;
use raftkv_api::access::Need;
use raftkv_base::limits::SMALL_CLIENT_BYTES;
use raftkv_base::lowered;
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{ConnectionId, LoopId};
use raftkv_interthread::memory_shares::SMALL_REPLY_BYTES;
use raftkv_interthread::subscribers::Notification;
use raftkv_redis::Delivery;
use raftkv_redis::SharedRedis;

use crate::clients::Clients;
use crate::clients::budget::TurnBudget;
use crate::connections::ConnectionTable;
use crate::connections::connection::OpenConnection;
use crate::limits::TURN_READ_COST_BYTES;
use crate::{MemoryPressure, OrderedClient};

/// The limit on the memory of queued notifications. The queue grows while the publishers are faster than this loop.
const WAITING_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The limit on the output that one subscriber has not read yet.
const UNREAD_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Matching one byte against a pattern takes as long as copying this many bytes.
const MATCHED_BYTE_COST: usize = 8;
/// Skipping a subscriber of another loop takes as long as copying this many bytes.
const SKIPPED_SUBSCRIBER_COST_BYTES: usize = 8;

/// The notifications that the loop has not delivered yet, oldest first.
#[derive(Debug, Default)]
pub struct NotificationQueue {
    waiting: VecDeque<Notification>,
    /// The memory of `waiting`.
    bytes: usize,
}

impl NotificationQueue {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Appends notifications. If the queue is over its limit, drops the old and the new notifications, and queues a
    /// `Notification::Gap` instead. Delivering the gap ends the subscribers' connections.
    pub fn add(&mut self, mut notifications: Vec<Notification>, budget_bytes: usize) {
        if self.bytes > lowered!(WAITING_BYTES_MAX).min(budget_bytes) {
            *self = NotificationQueue::default();
            notifications = vec![Notification::Gap];
        }
        self.bytes += notifications.iter().map(Notification::held_bytes).sum::<usize>();
        self.waiting.extend(notifications);
    }

    pub fn take(&mut self) -> Option<Notification> {
        self.waiting.pop_front().inspect(|notification| self.bytes -= notification.held_bytes())
    }
}

impl Clients {
    pub fn add_notifications(&mut self, table: &ConnectionTable, notifications: Vec<Notification>) {
        self.notifications.add(notifications, table.backpressure.ledger.port.assured_bytes);
    }

    /// Delivers the waiting notifications, until the work budget of this turn is spent.
    #[inline]
    pub fn serve_subscribers(&mut self, table: &mut ConnectionTable) {
        if self.notifications.is_empty() {
            return;
        }
        self.budget.renew();
        while !self.budget.is_spent()
            && let Some(notification) = self.notifications.take()
        {
            let lost = deliver_notification(
                table,
                self.dispatcher.loop_id(),
                self.dispatcher.shared(),
                &self.redis,
                &notification,
                &mut self.budget,
            );
            lost.into_iter().for_each(|(id, reason)| self.end_subscriber(table, id, reason));
        }
        self.update_memory_pressure(table);
    }
}

/// The number that identifies a connection in the table of channels. All loops share that table, so the number includes
/// the loop's id. The generation and the slot are the two fields of the `ConnectionId`.
///
/// ```text
/// | 32 bits: the generation | 8 bits: the loop | 24 bits: the slot |
/// ```
pub fn subscriber_number(loop_id: LoopId, connection: ConnectionId) -> u64 {
    assert!(connection.slot < 1 << 24, "descriptors and budgets allow far fewer connections");
    u64::from(connection.generation) << 32 | u64::from(loop_id.0) << 24 | u64::from(connection.slot)
}

/// The connection with this subscriber number, or `None` if it belongs to another loop.
fn connection_of(number: u64, loop_id: LoopId) -> Option<ConnectionId> {
    let connection = ConnectionId { slot: number as u32 & 0xff_ffff, generation: (number >> 32) as u32 };
    (LoopId((number >> 24) as u8) == loop_id).then_some(connection)
}

/// Writes a notification to the subscribers of this loop, and returns the connections that must end. This function
/// can't end the connections itself. It holds the lock on the channels, and ending a subscription needs that lock too.
fn deliver_notification(
    table: &mut ConnectionTable,
    loop_id: LoopId,
    shared: &SharedState,
    redis: &SharedRedis,
    notification: &Notification,
    budget: &mut TurnBudget,
) -> Vec<(ConnectionId, CloseReason)> {
    let channels = redis.channels();
    let mut lost = Vec::new();
    if let Notification::Message { channel: name, .. } | Notification::Key { key: name, .. } = notification {
        budget.spend(TURN_READ_COST_BYTES + MATCHED_BYTE_COST * channels.work_bytes(name));
    }
    channels.deliver(notification, &mut |number, delivery| {
        if let Some(id) = connection_of(number, loop_id) {
            budget.spend(TURN_READ_COST_BYTES + delivery.message.len());
            lost.extend(push(table, shared, id, notification, delivery).err().map(|reason| (id, reason)));
        } else {
            budget.spend(SKIPPED_SUBSCRIBER_COST_BYTES);
        }
    });
    let missing = channels.lost_by(notification).into_iter().filter_map(|number| connection_of(number, loop_id));
    lost.extend(missing.map(|id| (id, CloseReason::MessagesLost)));
    lost
}

/// Writes one message to one subscriber. After an error, the caller must end the connection with the returned reason.
fn push(
    table: &mut ConnectionTable,
    shared: &SharedState,
    id: ConnectionId,
    notification: &Notification,
    delivery: &Delivery<'_>,
) -> Result<(), CloseReason> {
    let bytes_max = if table.backpressure.ledger.port.pressure() == MemoryPressure::Critical {
        SMALL_CLIENT_BYTES
    } else {
        lowered!(UNREAD_BYTES_MAX)
    };
    let Some(OrderedClient { pipeline, .. }) = table.get_mut(id).and_then(OpenConnection::ordered) else {
        return Ok(());
    };
    if let Notification::Message { channel: key, .. } | Notification::Key { key, .. } = notification
        && shared.served.access_changes() > 0
        && shared.served.enforce(pipeline.caller(), &Need::get(key)).is_err()
    {
        // The subscriber has no permission to read this key or channel. Some subscriptions are open to all users, for
        // example a subscription to the changes of keys. Such a subscription only skips this message. Any other
        // subscriber has lost a permission that it had before, so its connection ends. The connection also ends if the
        // subscriber now needs a login.
        let is_kept = delivery.is_filtered() && !shared.served.access().is_unauthenticated(pipeline.caller());
        return if is_kept { Ok(()) } else { Err(CloseReason::MessagesLost) };
    }

    if pipeline.requests.pending_bytes() + delivery.message.len() > bytes_max {
        return Err(CloseReason::TooMuchUnread);
    }
    pipeline.push_delivery(delivery);
    if delivery.message.len() > lowered!(SMALL_REPLY_BYTES) && table.backpressure.ledger.port.should_share_output() {
        table.share_output(id);
    }
    table.recount_memory(id);
    table.schedule_write(id);
    Ok(())
}

#[cfg(any(test, feature = "mutants"))]
impl NotificationQueue {
    pub fn check_invariants(&self) {
        let bytes: usize = self.waiting.iter().map(Notification::held_bytes).sum();
        assert_eq!(self.bytes, bytes, "the bytes of {} queued notifications", self.waiting.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_beyond_its_budget_is_replaced_by_a_gap() {
        let message = || vec![Notification::Message { channel: "news".into(), message: "text".into() }];
        let budget_bytes = message()[0].held_bytes();
        let mut queue = NotificationQueue::default();
        for length in [1, 2, 1] {
            queue.add(message(), budget_bytes);
            queue.check_invariants();
            assert_eq!(queue.waiting.len(), length);
        }
        assert!(matches!(queue.take(), Some(Notification::Gap)));
    }
}
