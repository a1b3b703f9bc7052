//! The notifications that consensus sends to the subscribers of channels, and the summary of the subscriptions that it reads.
//!
//! The protocol owns the subscriptions (`raftkv_redis::SharedRedis`), and publishes their summary here. Consensus reads the
//! summary without a lock, and builds only the notifications that a subscriber wants.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use raftkv_base::Moment;

/// The time between two exchanges of the numbers of subscribers.
const ROUND_INTERVAL: Duration = Duration::from_millis(50);

/// An event of the cluster, on its way to subscribers. All nodes have the first two kinds in the same order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notification {
    Message {
        channel: Bytes,
        message: Bytes,
    },
    Key {
        key: Bytes,
        event: &'static str,
    },
    Leader(Box<LeaderChange>),
    /// This node has missed notifications, or can't expect further ones. Its subscribers must connect again.
    Gap,
    /// This node has missed changes of keys. Only their subscribers must connect again.
    GapInKeys,
}

/// Another node has become the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderChange {
    pub cluster_name: String,
    pub old_address: String,
    pub new_address: String,
}

impl Notification {
    pub fn held_bytes(&self) -> usize {
        let content = match self {
            Notification::Message { channel, message } => channel.len() + message.len(),
            Notification::Key { key, .. } => key.len(),
            Notification::Leader(change) => {
                change.cluster_name.len() + change.old_address.len() + change.new_address.len()
            }
            Notification::Gap | Notification::GapInKeys => 0,
        };
        content + size_of::<Notification>()
    }
}

/// The summary of a node's subscriptions.
#[derive(Clone, Copy, Debug)]
pub struct Interest {
    pub has_subscribers: bool,
    pub wants_messages: bool,
    pub wants_keys: bool,
    /// This node must exchange the numbers of subscribers with its peers.
    pub needs_rounds: bool,
}

/// The latest [`Interest`] of this node.
#[derive(Debug, Default)]
pub struct SubscriberInterest {
    has_subscribers: AtomicBool,
    wants_messages: AtomicBool,
    wants_keys: AtomicBool,
    needs_rounds: AtomicBool,
    /// A [`Moment`]. Only consensus uses it.
    next_round: AtomicU64,
}

impl SubscriberInterest {
    /// The caller holds the lock of the subscriptions, so that an older summary can't overwrite a newer one.
    pub fn publish(&self, interest: Interest) {
        self.wants_messages.store(interest.wants_messages, Ordering::SeqCst);
        self.wants_keys.store(interest.wants_keys, Ordering::SeqCst);
        self.has_subscribers.store(interest.has_subscribers, Ordering::SeqCst);
        self.needs_rounds.store(interest.needs_rounds, Ordering::Relaxed);
    }

    /// Returns whether an exchange of the numbers of subscribers is due. A cluster without subscribers needs none.
    pub fn begin_round(&self, now: Moment) -> bool {
        let is_due = self.needs_rounds.load(Ordering::Relaxed) && now.0 >= self.next_round.load(Ordering::Relaxed);
        if is_due {
            self.next_round.store((now + ROUND_INTERVAL).0, Ordering::Relaxed);
        }
        is_due
    }

    #[inline]
    pub fn has_subscribers(&self) -> bool {
        self.has_subscribers.load(Ordering::SeqCst)
    }

    pub fn wants_messages(&self) -> bool {
        self.wants_messages.load(Ordering::SeqCst)
    }

    pub fn wants_keys(&self) -> bool {
        self.wants_keys.load(Ordering::SeqCst)
    }
}
